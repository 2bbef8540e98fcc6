//! A group that nobody has used elects nobody, so that thousands of them cost nothing (DESIGN.md section 4, Size).
//!
//! The replica that is asked first campaigns. It may be unable to win, if its disk stands still, say; and
//! clients ask no other while nobody has led. So its pre-vote wakes the others, who give it a head start.
//!
//! A service that runs on every node asks all replicas at the same moment, and their votes would split. So for a
//! short while a replica that has heard of a campaign begins none, and of two that have crossed the preferred goes on.

use std::time::Duration;

use highwater_consensus::{EntryId, Lane, Message, NodeId, RoleKind, Term};
use highwater_log::storage::Storage;

use super::{Env, Partition};
use crate::ops::CONTROLLER;

/// Enough for an election while thousands of others go on.
const HEAD_START: Duration = Duration::from_secs(2);

/// Each replica waits so much longer than the one before it, or votes would split.
const STAGGER: Duration = Duration::from_millis(250);

/// For how long rivals give way. Not for good: the other may reach no quorum.
const DEFERENCE: Duration = Duration::from_millis(250);

impl Partition {
    /// Nothing was ever written here and nobody has asked. The controller's group never sleeps.
    fn is_dormant(&self) -> bool {
        self.group != CONTROLLER
            && self.raft.term() == Term::ZERO
            && self.raft.last() == EntryId::ZERO
            && self.raft.role() == RoleKind::Follower
            && self.waiting.held.is_empty()
    }

    /// When consensus is to be told that time has passed.
    pub(super) fn raft_timeout(&self) -> Option<Duration> {
        let at = self.raft.next_timeout()?;
        let not_before = match self.is_dormant() {
            true => self.campaign_heard_at? + HEAD_START + STAGGER * self.rank(self.raft.node()),
            false => self.defers_until(),
        };
        Some(at.max(not_before))
    }

    /// How many replicas are preferred to this one.
    fn rank(&self, node: NodeId) -> u32 {
        let replicas = self.spec.replicas.iter();
        replicas.take_while(|&&it| it != node).map(|_| 1).sum()
    }

    fn defers_until(&self) -> Duration {
        let heard_at = self.campaign_heard_at.filter(|_| self.was_never_led());
        heard_at.map_or(Duration::ZERO, |at| at + DEFERENCE)
    }

    /// Somebody wants a leader, and there has been none.
    pub(super) fn wake<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if env.now.monotonic < self.defers_until() {
            return;
        }
        if !self.raft.has_lost_promises() {
            return self.raft.campaign(env.now.monotonic);
        }
        // It may not campaign. Nobody grants a pre-vote for no term, but it wakes them.
        let (term, last) = (Term::ZERO, EntryId::ZERO);
        for to in self.spec.replicas.clone() {
            if let Some(session) = self.raft.session_of(to) {
                self.send(
                    env,
                    to,
                    session,
                    Lane::Control,
                    Message::PreVote { term, last },
                );
            }
        }
    }

    /// Another replica asks for a pre-vote. Whether it is to be answered.
    pub(super) fn hear_campaign(&mut self, now: Duration, from: NodeId) -> bool {
        self.campaign_heard_at.get_or_insert(now);
        let is_rival = self.raft.role() == RoleKind::PreCandidate
            && self.raft.term() == Term::ZERO
            && now < self.defers_until();
        !is_rival || self.rank(from) < self.rank(self.raft.node())
    }
}
