//! Spare followers: those that a quorum does without are sent small appends in rounds.
//!
//! A small append costs a follower two packets, two turns and a sync, whatever it holds, and of two
//! followers only the faster one decides when it is committed. So a busy leader sends to *all* only
//! once in an interval, which begins a round. Those who commit the round's last entry are sent each
//! further entry at once; the others are spare, and get all of these together with the next round.
//!
//! Each round is a race, so a replica that becomes slow or fails, the leader's own disk among them,
//! holds up entries for one interval and is not counted on after that. Nobody is spare while commits
//! take longer than the interval, and in a group that is written to less often each append is a round.
//!
//! To consensus all of this is a network that delays messages: what counts as committed is the same.

use std::sync::LazyLock;
use std::time::Duration;

use highwater_consensus::{LogIndex, Membership, NodeId, NodeSet};
use highwater_record::Vacant;

use super::Partition;
use crate::ops::CONTROLLER;

/// An append of so many bytes does not wait: its bytes cost more than it does.
const LARGE_APPEND_BYTES: u64 = 256 << 10;

/// A leader's current round, and who has to wait for the next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Round {
    /// Entries up to here go to all.
    last: LogIndex,
    /// When the next round may begin.
    ends_at: Duration,
    /// `last` is not known to be committed, so `spare` is as the round before has left it.
    is_racing: bool,
    spare: NodeSet,
}

impl Vacant for Round {
    fn vacant() -> &'static Round {
        static VACANT: LazyLock<Round> = LazyLock::new(Round::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        self == Round::vacant()
    }
}

impl Partition {
    /// Names the spare followers when the round is committed, and begins the next when it is time.
    pub(super) fn advance_round(&mut self, now: Duration, interval: Duration) {
        // Every node acts on what the controller commits, and clients go to any of them next.
        if self.group == CONTROLLER {
            return;
        }
        if self.round.is_racing && self.raft.commit_index() >= self.round.last {
            self.round.spare = self.losers();
            self.round.is_racing = false;
        }
        let (round, last) = (&mut *self.round, self.raft.last().index);
        if last > round.last && now >= round.ends_at {
            if round.is_racing {
                round.spare = NodeSet::default();
            }
            (round.last, round.ends_at, round.is_racing) = (last, now + interval, true);
        }
    }

    /// When entries that spare followers lack are to be sent.
    pub(super) fn next_round(&self) -> Option<Duration> {
        let is_owed = !self.round.spare.is_empty() && self.raft.last().index > self.round.last;
        is_owed.then_some(self.round.ends_at)
    }

    /// Whether an append of so many bytes to `follower` is left to the next round.
    pub(super) fn waits_for_round(&self, follower: NodeId, bytes: u64) -> bool {
        self.round.spare.contains(follower)
            && self.next_round().is_some()
            && bytes < LARGE_APPEND_BYTES
            && !self.raft.is_transferring()
    }

    /// The followers that the round's commit has not needed. Who was spare stays so in a tie. The
    /// preferred leader never is, or it would never have all that it needs to lead again.
    fn losers(&self) -> NodeSet {
        let (own, preferred) = (self.raft.node(), self.stands_in_for());
        let has_synced = |node| match node == own {
            true => self.raft.synced_index() >= self.round.last,
            false => self.raft.match_index(node) >= Some(self.round.last),
        };
        let replicas = self.replicas.iter().copied();
        let followers = replicas.filter(|&node| node != own && Some(node) != preferred);
        let candidates = self.round.spare.iter().chain(followers);
        not_needed(self.raft.membership(), candidates, has_synced)
    }
}

/// As many of `candidates`, from the first on, as leave a quorum of those that have synced.
fn not_needed(
    membership: &Membership,
    candidates: impl Iterator<Item = NodeId>,
    has_synced: impl Fn(NodeId) -> bool,
) -> NodeSet {
    let mut spare = NodeSet::default();
    for candidate in candidates {
        let counts = |node| node != candidate && !spare.contains(node) && has_synced(node);
        if !spare.contains(candidate) && membership.has_quorum(counts) {
            spare.insert(candidate);
        }
    }
    spare
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads.
    fn spare(candidates: &[u32], synced: &[u32]) -> Vec<u32> {
        let candidates = candidates.iter().copied().map(NodeId);
        let membership = Membership::of_voters(candidates.clone().chain([NodeId(1)]));
        let spare = not_needed(&membership, candidates, |node| synced.contains(&node.0));
        spare.iter().map(|node| node.0).collect()
    }

    #[test]
    fn whoever_has_not_synced_is_spare() {
        assert_eq!(spare(&[2, 3], &[1, 2]), [3]);
        assert_eq!(spare(&[2, 3], &[1, 3]), [2]);
        assert_eq!(spare(&[2, 3, 4, 5], &[1, 3, 5]), [2, 4]);
    }

    #[test]
    fn a_tie_leaves_a_bare_quorum() {
        assert_eq!(spare(&[2], &[1, 2]), [0; 0]);
        assert_eq!(spare(&[3, 2], &[1, 2, 3]), [3]);
        assert_eq!(spare(&[4, 2, 3, 5], &[1, 2, 3, 4, 5]), [2, 4]);
    }

    #[test]
    fn a_leader_whose_disk_is_slow_needs_one_follower_more() {
        assert_eq!(spare(&[2, 3], &[2, 3]), [0; 0]);
        assert_eq!(spare(&[2, 3, 4, 5], &[2, 3, 4, 5]), [2]);
    }
}
