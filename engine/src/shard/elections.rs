//! Partitions elect a few at a time, and those first that are in use (FAULTS.md, F05 and F68).
//!
//! An election takes each replica a vote and an entry on the disk, and after a start a new file and a seal too.
//! Thousands side by side would all end last, the busy partitions with them. Where processors are short, turns would
//! outlast election timeouts, and each election cause more, without end.
//!
//! So there are lines. Replicas that were found on the disk stand in one before they campaign (`partition/dormant.rs`).
//! Any other asks for pre-votes when it likes, and lines up with the one that completes a quorum (`partition/candidacy.rs`): who
//! gets too few takes nobody's place. Each voter has a line of its own, so one whose disk stands still holds up only
//! those who need it. Whoever hears of a leader meanwhile has no need of its turn, and a winner
//! gives it up when all that is left is a follower's catching up, which [windows](crate::windows) bound.
//!
//! Where nodes are far apart, most of a turn is waiting that costs nothing, and more go at a time ([`Window`]).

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

/// How many times as many as configured may be on their way besides.
const WIDENING_MAX: usize = 15;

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
    /// The earliest first.
    under_way: Vec<Turn>,
    window: Window,
}

#[derive(Debug, Clone, Copy)]
struct Turn {
    group: GroupId,
    urgency: Urgency,
    /// When it ends at the latest.
    until: Duration,
    /// Nothing if it did not wait: that saves a round trip, so it is no measure for the others.
    probe: Option<Probe>,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    begun: Duration,
    /// How many were under way then, this one among them.
    among: usize,
}

/// Tells elections that wait for distance from those that wait for each other, as TCP Vegas does with packets (Brakmo
/// and Peterson, 1995). The shortest turn is taken for what one needs by itself; the rest of a longer one was a queue.
#[derive(Debug, Default)]
struct Window {
    shortest: Option<Duration>,
    /// How many can be under way without a queue, by the last turn that was won.
    unqueued: usize,
}

impl Window {
    fn note_win(&mut self, now: Duration, probe: Probe) {
        let took = now.saturating_sub(probe.begun);
        let shortest = self.shortest.map_or(took, |it| it.min(took));
        let unqueued = (probe.among as u128 * shortest.as_nanos()).checked_div(took.as_nanos());
        self.shortest = Some(shortest);
        self.unqueued = unqueued.and_then(|it| it.try_into().ok()).unwrap_or(0);
    }

    fn size(&self, at_once: usize) -> usize {
        at_once.saturating_add(self.unqueued.min(at_once.saturating_mul(WIDENING_MAX)))
    }
}

impl Elections {
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        let lines = self.lines.values().filter(|it| !it.waiting.is_empty());
        lines
            .filter_map(|it| Some(it.under_way.first()?.until))
            .min()
    }
}

impl Line {
    /// Who is in use need not wait for one of the others to end, also where the window has shrunk since those began.
    fn has_room(&self, urgency: Urgency, at_once: usize) -> bool {
        let size = self.window.size(at_once);
        if !urgency.is_in_use() {
            return self.under_way.len() < size;
        }
        let in_use = self.under_way.iter().filter(|it| it.urgency.is_in_use());
        self.under_way.len() < size.saturating_add(at_once) || in_use.count() < at_once
    }

    fn is_next(&self, urgency: Urgency, at_once: usize) -> bool {
        let first = self.waiting.keys().next();
        first.is_none_or(|first| urgency < first.0) && self.has_room(urgency, at_once)
    }

    fn take_next(&mut self, at_once: usize) -> Option<(Urgency, GroupId)> {
        let (&first, &group) = self.waiting.first_key_value()?;
        let has_room = self.has_room(first.0, at_once);
        has_room.then(|| {
            self.waiting.remove(&first);
            (first.0, group)
        })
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
                    line.under_way.retain(|it| it.group != group);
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
            line.under_way.push(Turn {
                group,
                urgency,
                until,
                probe: None,
            });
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
            self.end_turns(now.monotonic, line);
            while let Some((urgency, group)) = line.take_next(self.config.elections_at_once.get()) {
                if self.give_turn(now, id, group) {
                    let (begun, among) = (now.monotonic, line.under_way.len() + 1);
                    line.under_way.push(Turn {
                        group,
                        urgency,
                        until: self.end_of_turn(now),
                        probe: Some(Probe { begun, among }),
                    });
                }
            }
            !line.under_way.is_empty()
        });
        self.elections.lines = lines;
    }

    fn end_turns(&self, now: Duration, line: &mut Line) {
        line.under_way
            .retain(|turn| match self.partitions.get(&turn.group) {
                Some(_) if now >= turn.until => {
                    line.window.unqueued = 0;
                    false
                }
                Some(partition) if partition.is_election_over() => {
                    // Another's election may have begun long before.
                    if let Some(probe) = turn.probe.filter(|_| partition.leads_in().is_some()) {
                        line.window.note_win(now, probe);
                    }
                    false
                }
                Some(it) => !self.by_hearing(turn.group, |by| it.waits_for_catching_up(by)),
                None => false,
            });
        // Waits for a processor look like distance, but here more at a time would delay those in use.
        if self.lateness.is_late(now) {
            line.window.unqueued = 0;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after many rounds, in each of which all end together.
    fn settled(took_ms: impl Fn(u64) -> u64) -> usize {
        let (mut window, mut now) = (Window::default(), Duration::ZERO);
        for _ in 0..100 {
            let (begun, among) = (now, window.size(64));
            now += Duration::from_millis(took_ms(among as u64));
            window.note_win(now, Probe { begun, among });
        }
        window.size(64)
    }

    #[test]
    fn who_is_in_use_has_room_in_a_window_that_has_shrunk() {
        let turn = |urgency| Turn {
            group: GroupId(1),
            urgency,
            until: Duration::MAX,
            probe: None,
        };
        let mut line = Line::default();
        line.under_way
            .resize(10, turn(Urgency::Unasked { rank: 0 }));
        for has_room in [true, true, false] {
            assert_eq!(line.has_room(Urgency::Written, 2), has_room);
            line.under_way.push(turn(Urgency::Written));
        }
    }

    #[test]
    fn a_window_grows_for_as_long_as_turns_take_no_longer() {
        assert_eq!(settled(|_| 240), 1_024);
        assert_eq!(settled(|among| among.max(240)), 240 + 64);
        assert_eq!(settled(|among| among * 10), 128);
        assert_eq!(settled(|_| 0), 64);
    }
}
