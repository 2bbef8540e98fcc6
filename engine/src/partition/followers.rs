//! Which followers keep up with their leader, and which of the others its commits wait for.

use std::time::Duration;

use highwater_consensus::{NodeId, Term};

use super::Partition;

/// What a shard knows of who answers the leader of one group.
#[derive(Clone, Copy)]
pub(crate) struct Hearing<'a> {
    pub(crate) now: Duration,
    /// Whether its row of that term stands at a peer. Consensus is not told of each answer then.
    pub(crate) stands_at: &'a dyn Fn(NodeId, Term) -> bool,
}

impl Partition {
    /// Whether it leads, and a follower is not heard or has to catch up.
    pub(crate) fn is_under_replicated(&self, hearing: Hearing<'_>) -> bool {
        let lags = |it| !self.keeps_up(hearing, it) || self.is_owed_commits(it);
        self.is_leader() && self.followers().any(lags)
    }

    /// Whether it has won, and its first commit only waits for a follower to catch up. That may take any time.
    pub(crate) fn waits_for_catching_up(&self, hearing: Hearing<'_>) -> bool {
        let is_of_this_term = |index| self.raft.term_at(index) == Some(self.raft.term());
        let holds_up = |follower| {
            let unsent = self.raft.first_unsent(follower);
            unsent.is_some_and(|it| !is_of_this_term(it)) && self.needs(hearing, follower)
        };
        is_of_this_term(self.raft.synced_index()) && self.followers().any(holds_up)
    }

    /// Whether the others that keep up are no quorum with it.
    pub(super) fn needs(&self, hearing: Hearing<'_>, follower: NodeId) -> bool {
        !self.is_quorum(|other| other != follower && self.keeps_up(hearing, other))
    }

    fn keeps_up(&self, hearing: Hearing<'_>, follower: NodeId) -> bool {
        self.raft.is_replicating(follower)
            && (self.raft.has_heard(hearing.now, follower)
                || (hearing.stands_at)(follower, self.raft.term()))
    }

    /// Whether it has not been sent all that is committed, and not just for being [spare](super::spare).
    fn is_owed_commits(&self, follower: NodeId) -> bool {
        let (unsent, wanted) = (
            self.raft.first_unsent(follower),
            self.raft.allowance_wanted(follower),
        );
        unsent.is_some_and(|it| it <= self.raft.commit_index())
            && !wanted.is_some_and(|bytes| self.waits_for_round(follower, bytes))
    }

    fn followers(&self) -> impl Iterator<Item = NodeId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|&it| it != self.raft.node())
    }
}
