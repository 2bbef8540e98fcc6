//! Retention: the leader decides what may go and replicates it as a move of the log start.
//!
//! A replica whose disk is full cannot append the entry that would give it room (FAULTS.md, F28). So a follower
//! that says busy is told the log start beside the log. And while any replica is full, what retention lets go of
//! goes at once, since no quorum may be left to commit that. Should another lead before the entry is committed, it
//! may serve those records again, until its own next look; so no consumer is told that they are out of range
//! before that commit. The disk does not say how a log start came about: one that is found there or in a base
//! is committed once more. DeleteRecords always waits for its commit.

use std::time::Duration;

use highwater_consensus::{EntryKind, Lane, NodeId, Session};
use highwater_log::Retention;
use highwater_log::storage::Storage;
use highwater_record::Offset;

use super::{Env, Partition, PeerSend};
use crate::ops::Outcome;
use crate::peer::Section;
use crate::positions::Control;

/// How often a leader looks for what may go though no file is sealed.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);

impl Partition {
    /// Looks for whole files that are too old or too many, when it is time.
    pub(super) fn propose_retention<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if env.now.monotonic >= self.retention_due {
            self.look_for_surplus(env);
        }
    }

    /// Looks for them now.
    pub(super) fn look_for_surplus<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        self.retention_due = env.now.monotonic + INTERVAL;
        let is_any_full = std::mem::take(&mut self.was_follower_busy) || self.is_disk_full;
        if !self.raft.leads_with_commit() || env.is_stopping {
            return;
        }
        let Some(offset) = self.surplus_end(env) else {
            return;
        };
        if is_any_full {
            self.move_log_start_ahead(env, offset);
        }
        self.propose_log_start(env, offset);
    }

    /// A log start that is ahead is committed as soon as there is room: consumers below it wait for that.
    pub(super) fn propose_owed_log_start<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.is_log_start_ahead
            && self.raft.leads_with_commit()
            && !(self.is_frozen() || env.is_stopping)
            && !self.positions.will_start_at(self.log_start_offset)
        {
            self.propose_log_start(env, self.log_start_offset);
        }
    }

    fn propose_log_start<S: Storage>(&mut self, env: &mut Env<'_, S>, offset: Offset) {
        // No room now is no harm: the next look finds the same.
        let control = Control::LogStart(offset);
        if let Ok(Some(index)) = self.propose_control(env, EntryKind::LogStart, &control) {
            let outcome = Outcome::LogStart {
                log_start_offset: offset,
            };
            self.pending.waiting.await_commit(index, None, outcome);
            self.apply_outputs(env);
        }
    }

    /// Where the log is to start, if that is further on.
    fn surplus_end<S: Storage>(&self, env: &Env<'_, S>) -> Option<Offset> {
        let config = &self.config;
        let is_doubted = env.is_wall_doubted && !mutant!(RetentionBelievesClock);
        let retention = Retention {
            bytes: config.retention_bytes,
            // Nothing is deleted on the word of a clock that has jumped.
            age_ms: config.retention_ms.filter(|_| !is_doubted),
        };
        if retention == Retention::default() {
            return None;
        }
        let offset = env
            .store
            .retention_start(self.group, &retention, env.now.wall_ms)?;
        Some(offset.min(self.positions.high_watermark())).filter(|&it| it > self.log_start_offset)
    }

    /// A follower takes no entries just now.
    pub(crate) fn handle_busy<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        session: Session,
    ) {
        if self.is_frozen() || !self.is_leader() {
            return;
        }
        self.was_follower_busy = true;
        self.note_busy(to);
        let (group, offset) = (self.group, self.log_start_offset);
        if offset > Offset::ZERO {
            // A version that does not know this section drops its frame: not one with beats, then.
            env.effects.sends.push(PeerSend {
                to,
                session,
                lane: Lane::Bulk,
                section: Section::LogStart { group, offset },
            });
        }
    }

    /// The answer to having said busy.
    pub(crate) fn handle_log_start<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        from: NodeId,
        offset: Offset,
    ) {
        // What came earlier in this turn may have been a base, which the log does not know of yet.
        self.apply_outputs(env);
        if !self.is_frozen() && self.raft.leader() == Some(from) {
            self.move_log_start_ahead(env, offset.min(self.positions.high_watermark()));
        }
    }

    fn move_log_start_ahead<S: Storage>(&mut self, env: &mut Env<'_, S>, offset: Offset) {
        self.is_log_start_ahead |= offset > self.log_start_offset;
        self.apply_log_start(env, offset);
    }
}
