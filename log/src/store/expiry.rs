//! A group that nobody uses gives its memory back, even if no other needs it: else a store would hold
//! a full cache for as long as it lives, after one busy second, and the queues of every group that was ever used.
//!
//! That takes two steps. In each pause it soon *shrinks*, and so does its owner: a page of the heap goes back to the
//! system only with the last piece in it, so those have to be free before the next groups are busy. Much later it
//! *expires*, and leaves the cache. Among many groups, one that no consumer reads leaves it with the first step: its
//! entries are such pieces, too. So is its last block, but that takes a read to get back: a group that is written
//! again keeps it until it expires. Then it [closes its files](super::descriptors), too.
//!
//! When groups expire, their burst is long over: then the queues shrink that all have in common.
//!
//! Reads and writes only note their time. A group is looked at when a step would be due had there been none
//! since the last look, and one that has expired not at all.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Store;
use crate::event::Event;
use crate::group::Group;
use crate::ids::GroupId;
use crate::storage::Storage;

/// How many groups are looked at in one flush: thousands may have been written at once.
const LOOKS_PER_FLUSH_MAX: usize = 256;

/// After what part of the time that it takes to expire a group shrinks: a second of a minute.
const SHRINK_DIVISOR: u32 = 60;

/// By what part of that time a look may be late. It is not worth waking up for one group.
const SLACK_DIVISOR: u32 = 10 * SHRINK_DIVISOR;

/// While a block for each group is no more than this part of a store's share of the tail cache, all keep their
/// [last one](crate::group::last_block): so little memory is not worth a read before a write.
const LAST_BLOCKS_DIVISOR: usize = 16;

/// How many of the tail's writes may be looked through for each group that has left the cache.
const SWEPT_PER_GROUP: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Shrink,
    Expire,
}

/// Groups that have been used since they expired last.
#[derive(Debug)]
pub(super) struct Expiring {
    /// [`StoreConfig::tail_cache_idle`](crate::StoreConfig::tail_cache_idle).
    after: Option<Duration>,
    /// When to look at which, and what for. Once for each step at most.
    looks: BTreeSet<(Duration, GroupId, Step)>,
    /// How many have left the cache since the last [sweep](Store::sweep_tail).
    left: usize,
    /// The store's own queues do not shrink before this: they may be in use, and grow again.
    next_shrink: Duration,
}

impl Expiring {
    pub(super) const fn new(after: Option<Duration>) -> Expiring {
        Expiring {
            after,
            looks: BTreeSet::new(),
            left: 0,
            next_shrink: Duration::ZERO,
        }
    }

    /// A group is read or written.
    pub(super) fn watch(&mut self, group: &mut Group, now: Duration) {
        if let Some(after) = self.after
            && !std::mem::replace(&mut group.is_shrinking, true)
        {
            let at = now + after / SHRINK_DIVISOR;
            self.looks.insert((at, group.id, Step::Shrink));
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let (at, ..) = self.looks.first()?;
        Some(at.saturating_add(self.after? / SLACK_DIVISOR))
    }

    fn take_due(&mut self, now: Duration) -> Option<(GroupId, Step)> {
        self.looks.first().filter(|(at, ..)| *at <= now)?;
        self.looks.pop_first().map(|(_, group, step)| (group, step))
    }
}

impl<S: Storage> Store<S> {
    pub(super) fn expire_unused(&mut self) {
        let Some(after) = self.expiring.after else {
            return;
        };
        for _ in 0..LOOKS_PER_FLUSH_MAX {
            let Some((group, step)) = self.expiring.take_due(self.now) else {
                return;
            };
            if let Some((at, next)) = self.look_at_use(group, step, after) {
                self.expiring.looks.insert((at, group, next));
            }
            let is_worth_it = self.expiring.left * SWEPT_PER_GROUP > self.tail.writes();
            if is_worth_it || self.expiring.looks.is_empty() {
                self.sweep_tail();
            }
        }
    }

    /// Until this, the [tail](super::tail) counts what has left the cache out of turn.
    fn sweep_tail(&mut self) {
        self.expiring.left = 0;
        self.tail.retain(|kept| {
            let first = self.groups.get(&kept.group).and_then(|it| it.cache.first());
            first.is_some_and(|first| first <= kept.through)
        });
    }

    /// Takes a step if it is due, and gives the look that follows from this one.
    fn look_at_use(
        &mut self,
        group: GroupId,
        step: Step,
        after: Duration,
    ) -> Option<(Duration, Step)> {
        let are_many =
            self.groups.len() > self.tail.even_share() / LAST_BLOCKS_DIVISOR / self.align;
        let state = self.groups.get_mut(&group)?;
        let used_at = state.idle_since.max(state.read_at.unwrap_or_default());
        let expires_at = used_at.saturating_add(after);
        let due = match step {
            Step::Shrink => used_at + after / SHRINK_DIVISOR,
            Step::Expire => expires_at,
        };
        if self.now < due {
            return Some((due, step));
        }
        let is_first_pause = step == Step::Shrink && !state.is_expiring;
        let first_cached = state.cache.first();
        match step {
            Step::Shrink => {
                (state.is_shrinking, state.is_expiring) = (false, true);
                if are_many && !state.has_consumer {
                    // What is not committed has yet to be sent to somebody.
                    state.cache.evict_through(state.synced.min(state.commit));
                }
            }
            Step::Expire => {
                (state.is_expiring, state.has_consumer) = (false, false);
                state.cache.evict_through(state.synced);
            }
        }
        self.expiring.left += usize::from(state.cache.first() != first_cached);
        if are_many && (is_first_pause || step == Step::Expire) {
            state.release_last_block();
        }
        state.shrink();
        self.events.push(Event::Idle { group });
        if are_many && step == Step::Expire && self.can_give_way(group) {
            self.give_way(group);
        }
        if step == Step::Expire && self.now >= self.expiring.next_shrink {
            self.expiring.next_shrink = self.now + after / SHRINK_DIVISOR;
            self.shrink_queues();
        }
        is_first_pause.then_some((expires_at, Step::Expire))
    }

    fn shrink_queues(&mut self) {
        self.storage.shrink();
        self.actions.shrink_to_fit();
        self.completions.shrink_to_fit();
        self.waiting.shrink_to_fit();
        self.idle.shrink_to_fit();
        self.queued.shrink_to_fit();
        self.events.shrink_to_fit();
        self.events.push(Event::Shrunk);
    }
}
