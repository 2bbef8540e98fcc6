//! A group that nobody has used elects nobody, so that thousands of them cost nothing (DESIGN.md section 4, Size).
//!
//! The replica that is asked first campaigns. It may be unable to win, if its disk stands still, say; and
//! clients ask no other while nobody has led. So its pre-vote wakes the others, who give it a head start.
//!
//! A service that runs on every node asks all replicas at the same moment, and their votes would split. So for a
//! short while a replica that has heard of a campaign begins none, and of two that have crossed the preferred goes on.
//!
//! A group that was used sleeps after a start too, until its turn comes (`shard/elections.rs`). Its logs may differ, and
//! the replica that is asked be unable to win: then those campaign at once who have to refuse it.

use std::time::Duration;

use highwater_consensus::{EntryId, Lane, Message, NodeId, RoleKind, Term};
use highwater_log::Store;
use highwater_log::storage::Storage;

use super::candidacy::{Candidacy, Urgency};
use super::{Env, Partition};
use crate::ops::{CONTROLLER, Op};
use crate::shard::Lateness;

/// Enough for an election while thousands of others go on.
const HEAD_START: Duration = Duration::from_secs(2);

/// Each replica waits so much longer than the one before it, or votes would split.
const STAGGER: Duration = Duration::from_millis(250);

/// For how long rivals give way. Not for good: the other may reach no quorum.
const DEFERENCE: Duration = Duration::from_millis(250);

/// How a replica that was found on the disk comes by a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resumption {
    /// It does not campaign unless another has.
    InLine(Urgency),
    /// It campaigns by its timeouts.
    Electing,
}

impl Partition {
    /// Nothing was ever written here and nobody has asked. The controller's group never sleeps.
    fn is_dormant(&self) -> bool {
        self.group != CONTROLLER
            && self.raft.term() == Term::ZERO
            && self.raft.last() == EntryId::ZERO
            && self.raft.role() == RoleKind::Follower
            && self.pending.waiting.held.is_empty()
    }

    /// When consensus is to be told that time has passed.
    pub(super) fn raft_timeout(&self, lateness: &Lateness) -> Option<Duration> {
        let at = self.raft.next_timeout()?;
        let after = |head_start| {
            Some(self.campaign_heard_at? + head_start + STAGGER * self.rank(self.raft.node()))
        };
        let not_before = if let Candidacy::InLine { until } = self.candidacy {
            until
        } else if self.is_dormant() {
            after(HEAD_START)?
        } else if self.urgency().is_some() {
            // No longer: the other's log may well be too short to win.
            after(DEFERENCE)?
        } else {
            self.defers_until()
        };
        Some(lateness.put_off(at.max(not_before)))
    }

    /// How many replicas are preferred to this one.
    pub(super) fn rank(&self, node: NodeId) -> u32 {
        let replicas = self.replicas.iter();
        replicas.take_while(|&&it| it != node).map(|_| 1).sum()
    }

    fn defers_until(&self) -> Duration {
        let heard_at = self.campaign_heard_at.filter(|_| self.was_never_led());
        heard_at.map_or(Duration::ZERO, |at| at + DEFERENCE)
    }

    /// Somebody wants a leader, and there has been none.
    pub(super) fn wake<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.urgency().is_some() || env.now.monotonic < self.defers_until() {
            return;
        }
        if !self.raft.has_lost_promises() && env.store.first_hole(self.group).is_none() {
            return self.raft.campaign(env.now.monotonic);
        }
        // It may not campaign, or is to be the last who does. Nobody grants a pre-vote for no term, but it wakes them.
        let (term, last) = (Term::ZERO, EntryId::ZERO);
        for to in self.replicas.clone() {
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

    /// For the controller's group, which everybody wants. Should it have a leader, the pre-vote is refused.
    /// In a new cluster the first replica is waited for.
    pub(crate) fn wake_at_start<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.raft.term() > Term::ZERO || self.rank(self.raft.node()) == 0 {
            self.wake(env);
        }
    }

    /// Whether consensus is to be given this message. To it, one that is not was lost.
    pub(super) fn heeds<S: Storage>(
        &mut self,
        store: &Store<S>,
        now: Duration,
        from: NodeId,
        message: &Message,
    ) -> bool {
        match *message {
            Message::PreVote { term, last } => {
                self.campaign_heard_at.get_or_insert(now);
                if self.is_ahead_of(term, last) && store.first_hole(self.group).is_none() {
                    self.raft.campaign(now);
                }
                !self.is_rival(now, term, last) || self.gives_way_to(now, from, last)
            }
            Message::PreVoteReply { granted: true, .. } => {
                !self.has_given_way || now >= self.defers_until()
            }
            _ => true,
        }
    }

    /// Whether, after a start, it must refuse such a pre-vote and would be granted its own.
    fn is_ahead_of(&self, term: Term, last: EntryId) -> bool {
        let own = self.raft.last();
        self.resumption.is_some()
            && own.is_up_to_date_with(last)
            && (own != last || term <= self.raft.term())
    }

    /// Whether such a pre-vote has crossed its own, and both might lead to an election.
    fn is_rival(&self, now: Duration, term: Term, last: EntryId) -> bool {
        self.raft.role() == RoleKind::PreCandidate
            && now < self.defers_until()
            && Some(term) == self.raft.term().next()
            && last.is_up_to_date_with(self.raft.last())
    }

    /// Settles who of two goes on. Each can do so alone: a rival that was not started gives way to nobody.
    fn gives_way_to(&mut self, now: Duration, rival: NodeId, last: EntryId) -> bool {
        let gives_way = last != self.raft.last() || self.rank(rival) < self.rank(self.raft.node());
        self.has_given_way |= gives_way;
        if !self.has_given_way {
            // The rival may have missed its question, or refused it while it still heard a leader.
            self.raft.campaign_again(now);
        }
        gives_way
    }
}

/// After a start.
impl Partition {
    /// Has a replica that was just made wait for its turn. Not one that nobody has used, nor the controller's,
    /// nor an only one, which is a candidate already.
    pub(crate) fn line_up<S: Storage>(&mut self, store: &Store<S>) {
        if self.is_dormant() || self.raft.role() != RoleKind::Follower {
            return;
        }
        if self.group == CONTROLLER {
            self.resumption = Some(Resumption::Electing);
            return;
        }
        let rank = match store.first_hole(self.group) {
            None => self.rank(self.raft.node()),
            Some(_) => u32::MAX,
        };
        self.resumption = Some(Resumption::InLine(Urgency::Unasked { rank }));
    }

    /// Nothing unless it waits for its turn.
    pub(crate) fn urgency(&self) -> Option<Urgency> {
        match self.resumption? {
            Resumption::InLine(urgency) => Some(urgency),
            Resumption::Electing => None,
        }
    }

    pub(super) fn move_up_for(&mut self, op: &Op) {
        if let Some(Resumption::InLine(urgency)) = &mut self.resumption {
            *urgency = Urgency::of(op).min(*urgency);
        }
    }

    /// Its turn has come. Unasked it goes by its timeout, which for all but the first has passed.
    pub(crate) fn resume<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        self.resumption = Some(Resumption::Electing);
        self.campaign_again(env);
        if !self.pending.waiting.held.is_empty() {
            self.wake(env);
        }
    }
}
