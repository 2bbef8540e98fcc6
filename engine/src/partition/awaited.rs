//! Commits that somebody waits for at a follower.
//!
//! A follower hears of a commit with the next append, or else with the next beat. That is soon enough for one
//! that only keeps a copy, but not where a service follows the log, or a client waits for the controller. Such
//! a follower names the last entry that it has synced, mostly in the frame that acknowledges it, and the leader
//! sends it a beat out of turn when that is committed. If either is lost, the regular beat tells.

use highwater_consensus::{Lane, LogIndex, NodeId};

use super::{Effects, Partition, PeerSend};
use crate::peer::Section;

/// What is waited for under the present leader.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    /// As a follower: the last entry that it has named.
    named: LogIndex,
    /// As a leader: what followers have named last and were not told of yet.
    untold: Vec<(NodeId, LogIndex)>,
}

impl Partition {
    /// Asks the leader to tell when what is synced here is committed, if anybody waits for that.
    pub(super) fn name_awaited(&mut self, effects: &mut Effects) {
        if self.is_leader() || !self.pending.waiting.is_watched() || self.is_silent() {
            return;
        }
        let (group, index) = (self.group, self.raft.synced_index());
        if index > self.raft.commit_index()
            && self.awaited.as_ref().is_none_or(|it| it.named != index)
            && let Some(to) = self.raft.leader()
            && let Some(session) = self.raft.session_of(to)
        {
            self.awaited.get_or_insert_default().named = index;
            effects.sends.push(PeerSend {
                to,
                session,
                lane: Lane::Control,
                section: Section::Awaited { group, index },
            });
        }
    }

    /// A follower asks. Its earlier question is dropped: while appends keep coming, they tell of commits.
    pub(super) fn handle_awaited(&mut self, from: NodeId, index: LogIndex) {
        if self.is_leader() && self.is_on(from) {
            let untold = &mut self.awaited.get_or_insert_default().untold;
            untold.retain(|&(follower, _)| follower != from);
            untold.push((from, index));
        }
    }

    /// Has beats sent to the followers that wait for what is committed now.
    pub(super) fn tell_awaited(&mut self, effects: &mut Effects) {
        let Some(awaited) = &mut self.awaited else {
            return;
        };
        // A beat tells of no commit beyond what its follower is known to have.
        let can_be_told = |&mut (follower, index): &mut (NodeId, LogIndex)| {
            self.raft.commit_index() >= index && self.raft.match_index(follower) >= Some(index)
        };
        for (to, _) in awaited.untold.extract_if(.., can_be_told) {
            effects.commits.entry(to).or_default().push(self.group);
        }
    }
}
