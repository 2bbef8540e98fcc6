//! A group that nobody has used elects nobody, so that thousands of them cost nothing (DESIGN.md section 4, Size).
//!
//! The replica that is asked first campaigns. It may be unable to win, if its disk stands still, say; and
//! clients ask no other while nobody has led. So its pre-vote wakes the others, who give it a head start.

use std::time::Duration;

use highwater_consensus::{EntryId, Lane, Message, RoleKind, Term};
use highwater_log::storage::Storage;

use super::{Env, Partition};
use crate::ops::CONTROLLER;

/// Enough for an election while thousands of others go on.
const HEAD_START: Duration = Duration::from_secs(2);

/// Each replica waits so much longer than the one before it, or votes would split.
const STAGGER: Duration = Duration::from_millis(250);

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
        match self.is_dormant() {
            true => Some(at.max(self.wakes_at?)),
            false => Some(at),
        }
    }

    /// Somebody wants a leader, and there has been none.
    pub(super) fn wake<S: Storage>(&mut self, env: &mut Env<'_, S>) {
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

    /// Another replica wants a leader.
    pub(super) fn note_campaign(&mut self, now: Duration) {
        let replicas = self.spec.replicas.iter();
        let before = replicas.take_while(|&&it| it != self.raft.node());
        let stagger: Duration = before.map(|_| STAGGER).sum();
        self.wakes_at.get_or_insert(now + HEAD_START + stagger);
    }
}
