//! Partitions elect a few at a time, and those first that are in use (FAULTS.md, F05 and F68).
//!
//! An election takes each replica a vote and an entry on the disk, and after a start a new file and a seal too.
//! Thousands side by side would all end last, the busy partitions with them. Where processors are short, turns would
//! outlast election timeouts, and each election cause more, without end.
//!
//! So there are lines. Replicas that were found on the disk stand in one before they campaign (`partition/dormant.rs`).
//! Any other asks for pre-votes when it likes, and lines up with the one that completes a quorum (`partition/candidacy.rs`): who
//! gets too few takes nobody's place. Each voter has a line of its own, so one whose disk stands still holds up only
//! those who need it. Whoever hears of a leader meanwhile has no need of its turn.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_consensus::{Message, NodeId};
use highwater_log::storage::Storage;

use super::Shard;
use crate::io::Now;
use crate::ops::GroupId;
use crate::partition::{Partition, Urgency};
use crate::service::Service;

/// For how many of the longest election timeouts one keeps the next waiting at most: it may never win.
const TIMEOUTS_MAX: u32 = 4;

/// The lines of a shard. One that is empty is not there.
#[derive(Debug, Default)]
pub(super) struct Elections {
    lines: BTreeMap<LineId, Line>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineId {
    Started,
    Voter(NodeId),
}

/// Those who wait, and those who have just gone on.
#[derive(Debug, Default)]
struct Line {
    /// Places that a replica has left, for a better one or for good, are passed over when their turn comes.
    waiting: BTreeMap<(Urgency, u64), GroupId>,
    /// Those whose turn it is, and when that ends at the latest; the earliest first.
    under_way: Vec<(GroupId, Duration)>,
}

impl Elections {
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        let lines = self.lines.values().filter(|it| !it.waiting.is_empty());
        lines.filter_map(|it| Some(it.under_way.first()?.1)).min()
    }
}

impl Line {
    /// Who is in use need not wait for one of the others to end.
    fn has_room(&self, urgency: Urgency, at_once: usize) -> bool {
        let most = match urgency {
            Urgency::Written | Urgency::Read => at_once.saturating_mul(2),
            Urgency::Unasked { .. } => at_once,
        };
        self.under_way.len() < most
    }

    fn is_next(&self, urgency: Urgency, at_once: usize) -> bool {
        let first = self.waiting.keys().next();
        first.is_none_or(|first| urgency < first.0) && self.has_room(urgency, at_once)
    }

    fn take_next(&mut self, at_once: usize) -> Option<GroupId> {
        let &first = self.waiting.keys().next()?;
        let has_room = self.has_room(first.0, at_once);
        has_room.then(|| self.waiting.remove(&first))?
    }
}

impl<S: Storage, V: Service> Shard<S, V> {
    /// The same replica comes to the same place, however often.
    pub(super) fn line_up(&mut self, id: LineId, group: GroupId, urgency: Urgency) {
        // Nodes that went through their groups in one order would split the votes of all.
        let order = fastrand::Rng::with_seed(self.config.seed ^ group.0.rotate_left(32)).u64(..);
        let line = self.elections.lines.entry(id).or_default();
        line.waiting.insert((urgency, order), group);
    }

    /// Whether a replica is to be given this message. A pre-vote that it may not use yet is lost to it.
    pub(super) fn lets_through(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        message: &Message,
    ) -> bool {
        let id = LineId::Voter(from);
        match *message {
            Message::PreVoteReply {
                granted: true,
                term,
            } => {
                let partition = self.partitions.get(&group);
                let decides = partition.is_some_and(|it| it.is_deciding_pre_vote(from, term));
                !decides || self.nominate_or_line_up(now, id, group)
            }
            Message::PreVoteReply { granted: false, .. }
            | Message::VoteReply { granted: false, .. } => {
                if let Some(line) = self.elections.lines.get_mut(&id) {
                    line.under_way.retain(|it| it.0 != group);
                }
                true
            }
            _ => true,
        }
    }

    fn nominate_or_line_up(&mut self, now: Now, id: LineId, group: GroupId) -> bool {
        let until = self.end_of_turn(now);
        let partition = self.partitions.get_mut(&group);
        let Some(partition) = partition.filter(|it| it.needs_nomination()) else {
            return true;
        };
        let urgency = partition.urgency_of_campaign(now.monotonic);
        let line = self.elections.lines.entry(id).or_default();
        let is_next = line.is_next(urgency, self.config.elections_at_once.get());
        if is_next {
            partition.nominate();
            line.under_way.push((group, until));
        } else {
            partition.wait_for_nomination(until);
            self.line_up(id, group, urgency);
        }
        is_next
    }

    fn end_of_turn(&self, now: Now) -> Duration {
        now.monotonic + self.config.timing.election_timeout_max * TIMEOUTS_MAX
    }

    /// Lets as many go on as are done.
    pub(super) fn nominate_next(&mut self, now: Now) {
        if self.elections.lines.is_empty() {
            return;
        }
        let mut lines = std::mem::take(&mut self.elections.lines);
        lines.retain(|&id, line| {
            line.under_way.retain(|(group, until)| {
                let partition = self.partitions.get(group);
                now.monotonic < *until && partition.is_some_and(|it| !it.is_election_over())
            });
            while let Some(group) = line.take_next(self.config.elections_at_once.get()) {
                if self.give_turn(now, id, group) {
                    line.under_way.push((group, self.end_of_turn(now)));
                }
            }
            !line.under_way.is_empty()
        });
        self.elections.lines = lines;
    }

    /// Whether the replica has use for it.
    fn give_turn(&mut self, now: Now, id: LineId, group: GroupId) -> bool {
        let Some(partition) = self.partitions.get(&group) else {
            return false;
        };
        // Let go without links, all would elect when one comes up. That has them line up again.
        let is_linked = |node| self.links.session(node).is_some();
        match id {
            LineId::Started if partition.urgency().is_some() && partition.is_quorum(is_linked) => {
                self.with_partition(now, group, Partition::resume);
            }
            LineId::Voter(voter) if partition.needs_nomination() && is_linked(voter) => {
                self.with_partition(now, group, Partition::campaign_again);
            }
            _ => return false,
        }
        true
    }
}
