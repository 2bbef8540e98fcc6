//! Searches by time. A consumer that is told of no record, or of too late a one, skips what it has asked for.

use highwater_log::storage::Storage;
use highwater_log::{self as log, Lookup, ReadError, TimestampOffset};

use super::read::{PendingRead, READS_MAX};
use super::{Effects, Env, Origin, Partition};
use crate::ops::{OpError, Outcome};
use crate::positions;

impl Partition {
    /// Looks for the first batch at or after `timestamp`; without one, for that with the largest.
    pub(super) fn search<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        timestamp: Option<i64>,
    ) {
        let begun = self
            .check_times_are_known(env)
            .and_then(|()| match timestamp {
                Some(timestamp) => self.find_first(env, origin, timestamp),
                None => self.find_largest(env, origin),
            });
        if let Err(error) = begun {
            env.effects.done.push((origin, Err(error)));
        }
    }

    /// The log may pass what lies in a hole. Another replica will fill that, or lead. Where there is no
    /// other it is lost, and a search is a way to get past it.
    fn check_times_are_known<S: Storage>(&self, env: &Env<'_, S>) -> Result<(), OpError> {
        match env.store.first_hole(self.group) {
            Some(first) if self.replicas.len() > 1 && !mutant!(SearchPassesHoles) => {
                Err(self.read_failed(ReadError::Quarantined { first }))
            }
            _ => Ok(()),
        }
    }

    fn find_first<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        timestamp: i64,
    ) -> Result<(), OpError> {
        if self.pending.reads.len() >= READS_MAX {
            return Err(OpError::Busy("too many reads are under way"));
        }
        let ticket = self.new_ticket();
        let lookup = env
            .store
            .offset_for_timestamp(self.group, timestamp, ticket);
        match lookup.map_err(|error| self.read_failed(error))? {
            Lookup::Ready(found) => {
                let outcome = self.listed_if_committed(found);
                env.effects.done.push((origin, Ok(outcome)));
            }
            Lookup::Pending => {
                let read = PendingRead::Timestamp { origin };
                self.pending.reads.insert(ticket.0, read);
            }
        }
        Ok(())
    }

    /// The disk has delivered what a search was waiting for.
    pub(crate) fn handle_timestamp_done(
        &mut self,
        effects: &mut Effects,
        ticket: log::Ticket,
        result: Result<Option<TimestampOffset>, ReadError>,
    ) {
        if let Some(PendingRead::Timestamp { origin }) = self.pending.reads.remove(&ticket.0) {
            let result = result
                .map(|found| self.listed_if_committed(found))
                .map_err(|error| self.read_failed(error));
            effects.done.push((origin, result));
        }
    }

    /// While producers write, that is mostly a batch which is not committed yet. The log does not keep which
    /// was the largest before it, so the answer waits for that commit.
    fn find_largest<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
    ) -> Result<(), OpError> {
        let found = env.store.max_timestamp(self.group);
        let found = found.map_err(|error| self.read_failed(error))?;
        let index = found.map(|it| positions::index_from_log(it.index));
        match index.filter(|&it| it > self.positions.committed()) {
            Some(index) if !mutant!(LatestRecordNotAwaited) => {
                let outcome = self.listed(found);
                self.pending.waiting.await_found(index, origin, outcome)
            }
            _ => {
                let outcome = self.listed_if_committed(found);
                env.effects.done.push((origin, Ok(outcome)));
                Ok(())
            }
        }
    }

    fn listed_if_committed(&self, found: Option<TimestampOffset>) -> Outcome {
        let end = match mutant!(SearchFindsUncommitted) {
            false => self.positions.high_watermark(),
            true => self.positions.end_offset(),
        };
        self.listed(found.filter(|it| it.offset.max(self.log_start_offset) < end))
    }

    fn listed(&self, found: Option<TimestampOffset>) -> Outcome {
        let term = found.and_then(|it| self.raft.term_at(positions::index_from_log(it.index)));
        Outcome::Listed {
            // The log may start amid the batch.
            offset: found.map(|found| found.offset.max(self.log_start_offset)),
            timestamp: found.map_or(-1, |found| found.timestamp),
            leader_epoch: term.map(positions::epoch),
        }
    }
}
