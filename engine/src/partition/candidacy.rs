//! Between pre-vote and election a replica may have to wait for its turn (`shard/elections.rs`).
//!
//! To consensus the grant that came too early is a lost message. It is not kept, since the leader may be back by
//! then: the replica asks again.

use std::time::Duration;

use highwater_consensus::{NodeId, RoleKind, Term};
use highwater_log::storage::Storage;

use super::{Env, Partition};
use crate::ops::{CONTROLLER, Op};

/// For how long after its last record a partition counts as written to. Nobody asks a follower, so that is all it knows.
const WRITTEN_FOR: Duration = Duration::from_secs(10);

/// Whether a replica may stand for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidacy {
    /// It has not been granted a quorum of pre-votes.
    Open,
    /// It has, and asks for no more `until` then.
    InLine { until: Duration },
    /// It may, as often as it takes: those that fail again and again would else keep the line to themselves.
    Nominated,
}

/// Who goes first, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Written,
    /// One consumer may ask for thousands that have nothing new.
    Read,
    /// `rank` replicas are preferred to this one: so little has to be given back later.
    Unasked {
        rank: u32,
    },
}

impl Urgency {
    pub(crate) fn is_in_use(self) -> bool {
        !matches!(self, Urgency::Unasked { .. })
    }

    pub(super) fn of(op: &Op) -> Urgency {
        match op {
            Op::Produce(_) => Urgency::Written,
            _ => Urgency::Read,
        }
    }
}

impl Partition {
    /// Whether a pre-vote is of use to it only with its turn. The controller's group never waits.
    pub(crate) fn needs_nomination(&self) -> bool {
        self.raft.role() == RoleKind::PreCandidate
            && self.candidacy != Candidacy::Nominated
            && self.group != CONTROLLER
            && !self.is_frozen()
    }

    pub(crate) fn is_deciding_pre_vote(&self, from: NodeId, term: Term) -> bool {
        self.raft.is_deciding_pre_vote(from, term)
    }

    pub(crate) fn urgency_of_campaign(&self, now: Duration) -> Urgency {
        if self.written_at.is_some_and(|at| now < at + WRITTEN_FOR) {
            return Urgency::Written;
        }
        let held = self.pending.waiting.held.iter();
        let asked = held.map(|(_, op, _)| Urgency::of(op));
        let rank = self.rank(self.raft.node());
        asked.min().unwrap_or(Urgency::Unasked { rank })
    }

    pub(crate) fn wait_for_nomination(&mut self, until: Duration) {
        self.candidacy = Candidacy::InLine { until };
    }

    pub(crate) fn nominate(&mut self) {
        self.candidacy = Candidacy::Nominated;
    }

    /// Its turn has come.
    pub(crate) fn campaign_again<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        self.nominate();
        self.raft.campaign_again(env.now.monotonic);
    }

    /// After each change of its role.
    pub(super) fn review_candidacy(&mut self, is_led: bool) {
        if is_led || self.candidacy != Candidacy::Nominated {
            self.candidacy = Candidacy::Open;
        }
    }

    /// Whether it knows of a leader whose first entry is committed, and on this disk.
    pub(crate) fn is_election_over(&self) -> bool {
        let settled = self.raft.commit_index().min(self.raft.synced_index());
        self.raft.leader().is_some() && self.raft.term_at(settled) == Some(self.raft.term())
    }
}
