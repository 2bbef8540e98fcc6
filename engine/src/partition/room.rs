//! A replica whose disk is full (FAULTS.md, F23).
//!
//! Records do not get the log's reserve: that is for elections, moves of the log start, the controller and
//! the next start, which are the ways out. A leader that has to refuse records offers leadership to the
//! others in turn. Only one that has room takes it, so where all are full it leads on, and serves readers.

use std::time::Duration;

use highwater_consensus::{EntryKind, Message, NodeId};
use highwater_log::storage::Storage;
use highwater_log::{ReserveError, Store};
use highwater_record::OnDemand;

use super::{Env, Partition};
use crate::ops::{CONTROLLER, OpError};

/// For how long a leader refuses before its first offer: the log may find room by giving up spare files.
const PATIENCE: Duration = Duration::from_secs(1);

/// Producers get no answer while an offer stands. So each that was in vain doubles the wait, so often at most.
const DOUBLINGS_MAX: usize = 5;

const FULL: OpError = OpError::Busy("the disk is full");

/// What a replica has refused for want of room, under the present leader.
#[derive(Debug, Clone, Copy)]
pub(super) enum Refusals {
    /// Its leader's records.
    AsFollower,
    /// Its producers', without a break.
    AsLeader { offers: usize, next_offer: Duration },
}

/// As a leader.
impl Partition {
    /// Whether an entry may be proposed.
    pub(super) fn reserve<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        kind: EntryKind,
        bytes: usize,
    ) -> Result<(), OpError> {
        if kind == EntryKind::LogStart || self.group == CONTROLLER {
            return if self.is_disk_full { Err(FULL) } else { Ok(()) };
        }
        match env.store.reserve(self.group, bytes) {
            Ok(()) => {
                self.refusals = OnDemand::default();
                Ok(())
            }
            Err(ReserveError::NoSpace { .. }) => {
                self.offer_leadership(env);
                Err(FULL)
            }
            Err(error) => Err(OpError::Storage(error.to_string())),
        }
    }

    fn offer_leadership<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        let now = env.now.monotonic;
        let offers = match *self.refusals {
            Some(Refusals::AsLeader { next_offer, .. }) if now < next_offer => return,
            Some(Refusals::AsLeader { offers, .. }) => offers + 1,
            Some(Refusals::AsFollower) | None => 0,
        };
        let next_offer = now + PATIENCE * (1 << offers.min(DOUBLINGS_MAX));
        *self.refusals = Some(Refusals::AsLeader { offers, next_offer });
        if offers > 0
            && let Some(to) = self.successor_without_me(offers)
            && self.hand_over(now, to).is_ok()
        {
            env.effects.counters.full_disk_handovers += 1;
            tracing::warn!(
                group = self.group.0,
                to = to.0,
                "no room: offering leadership"
            );
        }
    }

    /// Nobody, unless the others are a quorum: a leader that cannot commit does not even serve readers.
    fn successor_without_me(&self, turn: usize) -> Option<NodeId> {
        let (replicas, commit) = (&self.replicas, self.raft.commit_index());
        let has_all = |&node: &NodeId| self.raft.match_index(node) >= Some(commit);
        let others: Vec<NodeId> = replicas.iter().copied().filter(has_all).collect();
        (others.len() > replicas.len() / 2).then(|| self.in_turn(&others, turn))
    }
}

/// As a follower.
impl Partition {
    /// Whether this is an offer of leadership that is better not taken.
    pub(super) fn declines<S: Storage>(&self, store: &mut Store<S>, message: &Message) -> bool {
        let bytes = self.config.max_message_bytes;
        matches!(message, Message::TimeoutNow { .. })
            && self.group != CONTROLLER
            && store.reserve(self.group, bytes).is_err()
    }

    /// Whether this is an append for which there is no room.
    pub(super) fn lacks_room<S: Storage>(
        &mut self,
        store: &mut Store<S>,
        message: &Message,
    ) -> bool {
        let Message::Append {
            previous, entries, ..
        } = message
        else {
            return false;
        };
        if store.has_room_to_follow() {
            self.refusals = OnDemand::default();
            return false;
        }
        if entries.iter().any(|entry| entry.kind == EntryKind::Data) {
            *self.refusals = Some(Refusals::AsFollower);
        }
        // Probes too, or each would bring the same records again. But not those beyond its end: they may
        // bring a base, which frees all that it has.
        matches!(*self.refusals, Some(Refusals::AsFollower))
            && previous.index <= self.raft.last().index
    }
}
