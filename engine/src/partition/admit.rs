//! What is to be appended: queued when it comes, admitted in order once a turn.

use std::time::Duration;

use highwater_consensus::{EntryKind, LogIndex, ProposeError, ProposedEntry};
use highwater_log::storage::Storage;
use highwater_log::{self as log, NewEntry};
use highwater_record::{
    BATCH_PREFIX_BYTES, BatchHeader, Buffer, LeaderEpoch, Offset, body_crc, crc32c,
    set_log_append_time, shrink_if_sparse, stamp,
};

use super::waiting::{Proposal, Queued, ReadPoint};
use super::{Arriving, Effects, Env, Origin, Partition};
use crate::counters::count;
use crate::io::Now;
use crate::memory::queued_bytes_max;
use crate::ops::{Batch, OpError, Outcome};
use crate::positions::{self, Control};
use crate::producer_state::{ProducerFacts, RememberedBatch, Verdict};

/// After how long without room for anything the queue is refused, and all that comes until there is some. Else
/// a few partitions whose followers are full or stalled would keep the memory that all requests need.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The largest entry of a group's owner, in bytes.
const OWNER_BYTES_MAX: usize = 8 << 20;

/// What became of the proposal at the front of the queue.
enum Admitted {
    /// It is proposed.
    Proposed,
    /// It is answered, or waits for the original of which it is a duplicate.
    Answered,
    /// There is no room now; it stays where it is.
    NoRoom,
}

impl Partition {
    /// Takes something to be appended, or refuses it at once.
    pub(super) fn enqueue<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        what: Proposal,
    ) {
        let bytes = what.bytes();
        let limit = match what {
            Proposal::Batches(_) => self.config.max_message_bytes,
            Proposal::Owner(_) | Proposal::LogStart(_) => OWNER_BYTES_MAX,
        };
        let error = if bytes > limit {
            OpError::TooLarge { bytes, limit }
        } else if self.pending.queued_bytes.saturating_add(bytes)
            > queued_bytes_max(env.pool.budget())
            && !mutant!(QueueUnbounded)
        {
            OpError::Busy("too much waits to be appended")
        } else {
            self.pending.queued_bytes += bytes;
            self.pending.queued.push_back(Queued { origin, what });
            return;
        };
        env.effects.done.push((origin, Err(error)));
    }

    /// Proposes what is queued, as far as there is room.
    pub(super) fn admit_queued<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.pending.queued.is_empty() {
            return;
        }
        while let Some(mut queued) = self.pending.queued.pop_front() {
            let bytes = queued.what.bytes();
            match self.admit(env, &mut queued) {
                Ok(Admitted::Proposed) => self.pending.stalled_since = None,
                Ok(Admitted::Answered) => {}
                Ok(Admitted::NoRoom) => {
                    let now = env.now.monotonic;
                    if now < *self.pending.stalled_since.get_or_insert(now) + STALL_MAX {
                        self.pending.queued.push_front(queued);
                        break;
                    }
                    let busy = OpError::Busy("nothing could be appended for a long time");
                    env.effects.done.push((queued.origin, Err(busy)));
                }
                Err(error) => env.effects.done.push((queued.origin, Err(error))),
            }
            self.pending.queued_bytes -= bytes;
        }
        shrink_if_sparse(&mut self.pending.queued);
    }

    /// When what is queued has waited for long enough: for a successor, or for room.
    pub(super) fn next_refusal(&self) -> Option<Duration> {
        let is_any_queued = !self.pending.queued.is_empty();
        let since = self.pending.stalled_since.filter(|_| is_any_queued)?;
        Some(match self.is_leader() {
            true => since + STALL_MAX,
            false => self.successor_due,
        })
    }

    fn admit<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        queued: &mut Queued,
    ) -> Result<Admitted, OpError> {
        if self.is_between_leaders(env.now.monotonic) {
            return Ok(Admitted::NoRoom);
        }
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        if env.is_stopping || self.pending.waiting.is_full() || self.waits_for_disk(env.backlogs) {
            return Ok(Admitted::NoRoom);
        }
        match &mut queued.what {
            Proposal::Batches(batches) => self.admit_batches(env, queued.origin, batches),
            Proposal::Owner(body) => {
                let control = Control::Owner(body.clone());
                let Some(index) = self.propose_control(env, EntryKind::Control, &control)? else {
                    return Ok(Admitted::NoRoom);
                };
                let outcome = Outcome::Proposed { index };
                self.pending
                    .waiting
                    .await_commit(index, Some(queued.origin), outcome);
                Ok(Admitted::Proposed)
            }
            &mut Proposal::LogStart(offset) => {
                let control = Control::LogStart(offset);
                let Some(index) = self.propose_control(env, EntryKind::LogStart, &control)? else {
                    return Ok(Admitted::NoRoom);
                };
                let outcome = Outcome::LogStart {
                    log_start_offset: offset,
                };
                self.pending
                    .waiting
                    .await_commit(index, Some(queued.origin), outcome);
                Ok(Admitted::Proposed)
            }
        }
    }

    fn admit_batches<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        batches: &mut [Batch],
    ) -> Result<Admitted, OpError> {
        let headers = batches.iter().map(|batch| &batch.header);
        // An only replica would wait in vain, and so would any for what has expired.
        if self.producers.is_incomplete()
            && self.replicas.len() > 1
            && env.store.has_unexpired_hole(self.group)
            && headers.clone().any(|it| ProducerFacts::of(it).is_some())
        {
            return Err(OpError::Busy(
                "what producers have written is being repaired",
            ));
        }
        match self.producers.check(headers) {
            Ok(Verdict::Append) => {}
            Ok(Verdict::Duplicate(original)) => {
                self.answer_duplicate(env.effects, origin, &original);
                return Ok(Admitted::Answered);
            }
            Err(error) if self.excuses(error) => {
                return Err(OpError::Busy("an earlier batch may still be on its way"));
            }
            // A leader that is deposed and does not know it lacks what the producer has written
            // since; its refusal would be final for many producers.
            Err(error) => {
                self.read_point(env, origin, ReadPoint::Refused(error));
                return Ok(Admitted::Answered);
            }
        }
        let bytes = batches.iter().map(|batch| batch.bytes.len()).sum();
        self.reserve(env, EntryKind::Data, bytes)?;
        let epoch = positions::epoch(self.raft.term());
        let base_offset = self.positions_end();
        let bodies = self.stamp_all(env, batches, base_offset, epoch)?;
        let proposed: Vec<ProposedEntry> = batches
            .iter()
            .map(|batch| ProposedEntry {
                kind: EntryKind::Data,
                size: positions::size(batch.bytes.len()),
            })
            .collect();
        let Some(first) = self.propose(&proposed)? else {
            return Ok(Admitted::NoRoom);
        };
        let append_time = append_time(env.now);
        let mut index = first;
        let mut offset = base_offset;
        let counters = &mut env.effects.counters;
        counters.produces += 1;
        for (body, header) in bodies {
            counters.produced_batches += 1;
            counters.produced_records += u64::from(header.records_count());
            counters.produced_bytes += count(body.len());
            self.producers.append(index, offset, &header, append_time);
            let next = offset.advance(u64::from(header.offset_span()));
            self.arrive_proposal(NewEntry {
                id: positions::id_to_log(highwater_consensus::EntryId {
                    index,
                    term: self.raft.term(),
                }),
                kind: log::EntryKind::Data,
                base_offset: offset,
                offset_span: header.offset_span(),
                append_time,
                body_crc: crc_of(&body, &header),
                body,
                chain: None,
            });
            (index, offset) = (index.next(), next);
        }
        self.admitted_end = Some(offset);
        let outcome = Outcome::Produced {
            base_offset,
            log_append_time_ms: self.config.log_append_time.then_some(env.now.wall_ms),
            log_start_offset: self.log_start_offset,
        };
        if mutant!(AckBeforeCommit) {
            env.effects.done.push((origin, Ok(outcome)));
            return Ok(Admitted::Proposed);
        }
        self.pending
            .waiting
            .await_commit(index.previous(), Some(origin), outcome);
        Ok(Admitted::Proposed)
    }

    /// The batches with their places in them: stamped where they are if nobody else sees them, else in a
    /// copy.
    fn stamp_all<S: Storage>(
        &self,
        env: &Env<'_, S>,
        batches: &mut [Batch],
        base_offset: Offset,
        epoch: LeaderEpoch,
    ) -> Result<Vec<(Buffer, BatchHeader)>, OpError> {
        let mut offset = base_offset;
        let mut stamped = Vec::with_capacity(batches.len());
        for batch in batches {
            let len = batch.bytes.len();
            // What is not changed need not be summed again.
            let changed = match self.config.log_append_time {
                true => len,
                false => BATCH_PREFIX_BYTES,
            };
            let put = |bytes: &mut [u8]| {
                stamp(bytes, offset, epoch);
                if self.config.log_append_time {
                    set_log_append_time(bytes, env.now.wall_ms);
                }
            };
            let body = if let Some(bytes) = batch.bytes.sole_mut(0..changed) {
                put(bytes);
                batch.bytes.clone()
            } else {
                let mut copy = env
                    .pool
                    .get(len)
                    .map_err(|_| OpError::Busy("the memory budget is exhausted"))?;
                copy.extend_from_slice(&batch.bytes);
                put(copy.unshared_mut(0..len));
                copy.freeze()
            };
            let header = BatchHeader::read(&body).expect("a validated batch stays one");
            offset = offset.advance(u64::from(header.offset_span()));
            stamped.push((body, header));
        }
        Ok(stamped)
    }

    /// A duplicate has the original's answer, and has it when the original is committed.
    fn answer_duplicate(
        &mut self,
        effects: &mut Effects,
        origin: Origin,
        original: &RememberedBatch,
    ) {
        let end = original.end_offset();
        let outcome = Outcome::Produced {
            base_offset: original.base_offset,
            log_append_time_ms: self
                .config
                .log_append_time
                .then_some(original.max_timestamp),
            log_start_offset: self.log_start_offset,
        };
        if end <= self.positions.high_watermark() {
            effects.done.push((origin, Ok(outcome)));
        } else {
            self.pending
                .waiting
                .await_original(end, origin, outcome, effects);
        }
    }

    /// Proposes a control entry; `None` if there is no room now.
    pub(super) fn propose_control<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        kind: EntryKind,
        control: &Control,
    ) -> Result<Option<LogIndex>, OpError> {
        let body = control.body();
        self.reserve(env, kind, body.len())?;
        let size = positions::size(body.len());
        let Some(index) = self.propose(&[ProposedEntry { kind, size }])? else {
            return Ok(None);
        };
        let base_offset = self.positions_end();
        let term = self.raft.term();
        let id = highwater_consensus::EntryId { index, term };
        self.arrive_proposal(control_entry(id, base_offset, env.now, body));
        Ok(Some(index))
    }

    fn arrive_proposal(&mut self, entry: NewEntry) {
        self.pending.arriving.push_back(Arriving {
            entry,
            is_proposal: true,
        });
    }

    fn propose(&mut self, entries: &[ProposedEntry]) -> Result<Option<LogIndex>, OpError> {
        match self.raft.propose(entries) {
            Ok(first) => Ok(Some(first.index)),
            Err(ProposeError::Busy { .. }) => Ok(None),
            Err(ProposeError::Transferring { .. }) => {
                Err(OpError::Busy("leadership is being handed over"))
            }
            Err(ProposeError::NotLeader { .. }) => Err(self.not_leader()),
            Err(ProposeError::Malformed) => {
                panic!("a proposal has entries, and none is a no-op")
            }
        }
    }

    /// Where the next proposal of this step begins.
    fn positions_end(&self) -> Offset {
        self.admitted_end
            .unwrap_or_else(|| self.positions.end_offset())
    }

    pub(super) fn not_leader(&self) -> OpError {
        OpError::NotLeader {
            leader: self.raft.leader(),
            epoch: positions::epoch(self.raft.term()),
        }
    }
}

/// A control entry as the leader makes it.
pub(super) fn control_entry(
    id: highwater_consensus::EntryId,
    base_offset: Offset,
    now: Now,
    body: Buffer,
) -> NewEntry {
    NewEntry {
        id: positions::id_to_log(id),
        kind: log::EntryKind::Control,
        base_offset,
        offset_span: 0,
        append_time: append_time(now),
        body_crc: crc32c(&body),
        body,
        chain: None,
    }
}

/// The leader's clock as entries carry it, in seconds. A clock before 1970 or after 2106 gives
/// the nearest that can be said.
fn append_time(now: Now) -> u32 {
    let seconds = now.wall_ms.div_euclid(1_000).max(0);
    u32::try_from(seconds).unwrap_or(u32::MAX)
}

/// The CRC of a stamped batch: only its first bytes are read again.
fn crc_of(body: &Buffer, header: &BatchHeader) -> u32 {
    let prefix: &[u8; BATCH_PREFIX_BYTES] = body.first_chunk().expect("a batch has a header");
    body_crc(prefix, header.crc(), body.len() - BATCH_PREFIX_BYTES)
}
