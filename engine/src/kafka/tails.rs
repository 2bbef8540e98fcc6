//! Where partitions end that polls have read to their ends, and which polls wait there.
//!
//! Of a consumer's many partitions few move between two polls. So a watch outlasts the poll that began it, and
//! is shared by all of this shard: while it is unanswered, its partition would tell a fetch what it told last.
//!
//! An answer may be on its way from another shard, though. Shards answer in order, so a poll that has joined
//! watches reads one partition of each shard all the same. With that it has heard of all that moved before it came,
//! unless that read is refused as busy before it leaves this shard: then the next poll hears of it.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;

use super::connection::RequestId;
use crate::io::ShardId;
use crate::ops::{GroupId, Op, OpId, OpQueue, Tail};

/// Beyond so many watches, one ends with its last poll: each takes memory, and one of the places for
/// what is under way on other shards.
pub(crate) const KEPT_MAX: usize = 16_384;

/// The watches of one shard's service.
#[derive(Debug)]
pub(crate) struct Tails {
    shards: u16,
    watches: FxHashMap<GroupId, Watch>,
    groups: FxHashMap<OpId, GroupId>,
}

#[derive(Debug)]
struct Watch {
    id: OpId,
    tail: Tail,
    /// Who waits, and for which place in its request.
    polls: BTreeMap<RequestId, usize>,
}

/// The watches that a request has joined at some time, by place.
#[derive(Debug)]
pub(crate) struct Joined {
    request: RequestId,
    groups: Vec<Option<GroupId>>,
}

impl Joined {
    pub(crate) fn new(request: RequestId) -> Self {
        let groups = Vec::new();
        Self { request, groups }
    }
}

impl Tails {
    pub(crate) fn new(shards: u16) -> Self {
        Self {
            shards,
            watches: FxHashMap::default(),
            groups: FxHashMap::default(),
        }
    }

    /// Who answers for a group.
    pub(crate) fn shard(&self, group: GroupId) -> ShardId {
        ShardId::of_group(group, self.shards)
    }

    /// Where a group ends, as far as its shard has been heard.
    pub(crate) fn get(&self, group: GroupId) -> Option<Tail> {
        self.watches.get(&group).map(|watch| watch.tail)
    }

    /// Watches a group for polls to come, if there is room.
    pub(crate) fn keep(&mut self, group: GroupId, tail: Tail, ops: &mut OpQueue) {
        if self.watches.len() < KEPT_MAX {
            self.watch(group, tail, ops);
        }
    }

    /// Lets a place of a request wait until `tail` is the group's no more. `false` if another tail is
    /// watched: one of the two is old.
    pub(crate) fn join(
        &mut self,
        (joined, place): (&mut Joined, usize),
        group: GroupId,
        tail: Tail,
        ops: &mut OpQueue,
    ) -> bool {
        let watch = self.watch(group, tail, ops);
        if watch.tail != tail {
            return false;
        }
        watch.polls.insert(joined.request, place);
        if joined.groups.len() <= place {
            joined.groups.resize(place + 1, None);
        }
        joined.groups[place] = Some(group);
        true
    }

    fn watch(&mut self, group: GroupId, tail: Tail, ops: &mut OpQueue) -> &mut Watch {
        self.watches.entry(group).or_insert_with(|| {
            let id = ops.submit(group, Op::WatchTail(tail));
            self.groups.insert(id, group);
            let polls = BTreeMap::new();
            Watch { id, tail, polls }
        })
    }

    /// A request is over.
    pub(crate) fn leave(&mut self, joined: &Joined, ops: &mut OpQueue) {
        for &group in joined.groups.iter().flatten() {
            let Entry::Occupied(mut watch) = self.watches.entry(group) else {
                continue;
            };
            watch.get_mut().polls.remove(&joined.request);
            if self.groups.len() > KEPT_MAX && watch.get().polls.is_empty() {
                let id = watch.remove().id;
                self.groups.remove(&id);
                ops.cancel(group, id);
            }
        }
    }

    /// An operation is answered. If it was a watch: who waited for it, and for which place.
    pub(crate) fn take(&mut self, id: OpId) -> Option<BTreeMap<RequestId, usize>> {
        let group = self.groups.remove(&id)?;
        self.watches.remove(&group).map(|watch| watch.polls)
    }
}
