//! A batch on its way: from the first record to the outcome.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use highwater_record::{
    AppendError, Compression, ProducerStamp, RecordBatchBuilder, SealError, TopicPartition,
    set_producer,
};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::accumulator::NewRecord;
use super::fate::{BatchOutcome, Fate};
use crate::error::ProduceError;

/// Numbers batches in the order in which they were begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchId(pub(super) u64);

/// Numbers the partitions that a producer has sent to, in the order in which it met them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) usize);

/// What is known about a batch's earlier attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempts {
    /// None, or all were refused: it is not in the log.
    NotWritten,
    /// One got no answer: it may be in the log, so its sequence must never change.
    Unknown,
}

#[derive(Debug)]
enum Body {
    /// Not sealed yet: without a stamp, not compressed.
    Records(RecordBatchBuilder),
    Sealed(Bytes),
    /// Sealing failed; the batch is about to be given up.
    Gone,
}

/// Memory that a batch's records have reserved, given back when this is dropped. One for all of
/// them: each record would share the semaphore else.
#[derive(Debug)]
struct Reserved {
    memory: Arc<Semaphore>,
    bytes: usize,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.memory.add_permits(self.bytes);
    }
}

/// The wall clock, for records that are taken together: read when the first asks, and once.
#[derive(Debug, Default)]
pub(super) struct Moment(OnceCell<Option<Duration>>);

impl Moment {
    fn since_epoch(&self) -> Option<Duration> {
        let read = || SystemTime::now().duration_since(UNIX_EPOCH).ok();
        *self.0.get_or_init(read)
    }
}

/// Records that travel together.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) id: BatchId,
    pub(super) slot: Slot,
    pub(super) partition: TopicPartition,
    pub(super) begun: Instant,
    /// Who led the partition then.
    pub(super) first_leader: Option<i32>,
    pub(super) attempts: Attempts,
    /// What went wrong last.
    pub(super) last_error: Option<String>,
    body: Body,
    records_count: u32,
    /// What the wall clock said when it was first and last read for a record.
    stamped: Option<(Duration, Duration)>,
    stamp: Option<ProducerStamp>,
    memory: Reserved,
    fate: Deciding,
}

/// The fate of a batch that is on its way. If nobody decides it, the runtime has ended.
#[derive(Debug)]
struct Deciding(Arc<Fate>);

impl Drop for Deciding {
    fn drop(&mut self) {
        self.0.decide(|partition| {
            Err(ProduceError::OutcomeUnknown {
                partition: partition.clone(),
                reason: "the producer's runtime has ended".to_owned(),
            })
        });
    }
}

impl Batch {
    pub(super) fn new(
        id: BatchId,
        (slot, partition): (Slot, TopicPartition),
        compression: Compression,
        bytes_max: usize,
        begun: Instant,
        memory: Arc<Semaphore>,
    ) -> Self {
        Self {
            fate: Deciding(Arc::new(Fate::new(partition.clone()))),
            id,
            slot,
            partition,
            begun,
            first_leader: None,
            attempts: Attempts::NotWritten,
            last_error: None,
            body: Body::Records(RecordBatchBuilder::new(compression, bytes_max)),
            records_count: 0,
            stamped: None,
            stamp: None,
            memory: Reserved { memory, bytes: 0 },
        }
    }

    /// What becomes of it, for its records.
    pub(super) fn fate(&self) -> &Arc<Fate> {
        &self.fate.0
    }

    /// Adds a record, whose memory stays reserved until the batch's outcome is known. Gives its place.
    pub(super) fn append(
        &mut self,
        record: &NewRecord<'_>,
        moment: &Moment,
    ) -> Result<u32, AppendError> {
        let Body::Records(builder) = &mut self.body else {
            unreachable!("a sealed batch has left the accumulator");
        };
        let index = builder.records_count();
        let timestamp_ms = record.lent.timestamp_ms.or_else(|| {
            let now = moment.since_epoch()?;
            self.stamped.get_or_insert((now, now)).1 = now;
            i64::try_from(now.as_millis()).ok()
        });
        builder.append(
            timestamp_ms.unwrap_or(-1),
            record.lent.key,
            record.lent.value,
            record.lent.headers,
        )?;
        self.records_count = builder.records_count();
        self.memory.bytes += record.bytes;
        Ok(index)
    }

    /// For how long records have been coming, as far as is known without another look at a clock. A
    /// hint: wall clocks jump, and records that bring a timestamp tell nothing.
    pub(super) fn filled_for(&self) -> Duration {
        self.stamped
            .map_or(Duration::ZERO, |(first, last)| last.saturating_sub(first))
    }

    /// The memory that its records have reserved.
    pub(super) fn reserved_bytes(&self) -> usize {
        self.memory.bytes
    }

    pub(super) fn records_count(&self) -> u32 {
        self.records_count
    }

    pub(super) fn stamp(&self) -> Option<ProducerStamp> {
        self.stamp
    }

    /// Takes the sequence back, so that another one can be given.
    ///
    /// # Panics
    /// If the batch may be in the log under it.
    pub(super) fn clear_stamp(&mut self) {
        assert_eq!(
            self.attempts,
            Attempts::NotWritten,
            "a batch that may be in the log keeps its sequence"
        );
        self.stamp = None;
    }

    /// Sets who sends the batch and where in the sequence it stands.
    pub(super) fn set_stamp(&mut self, stamp: ProducerStamp) {
        assert!(self.stamp.is_none(), "a sequence is given once");
        self.stamp = Some(stamp);
        match &mut self.body {
            Body::Records(builder) => builder.set_producer(stamp),
            Body::Sealed(bytes) => {
                let mut owned = Vec::from(std::mem::take(bytes));
                set_producer(&mut owned, stamp);
                *bytes = Bytes::from(owned);
            }
            Body::Gone => {}
        }
    }

    /// The batch's bytes; compresses it at the first call.
    pub(super) fn bytes(&mut self) -> Result<Bytes, SealError> {
        if let Body::Records(_) = self.body {
            let Body::Records(builder) = std::mem::replace(&mut self.body, Body::Gone) else {
                unreachable!("just looked");
            };
            self.body = Body::Sealed(Bytes::from(builder.seal()?));
        }
        match &self.body {
            Body::Sealed(bytes) => Ok(bytes.clone()),
            Body::Records(_) | Body::Gone => Err(SealError::Empty),
        }
    }

    /// Tells everybody who waits. Why the last attempt failed says nothing about an earlier one that got
    /// no answer.
    pub(super) fn finish(self, outcome: BatchOutcome) {
        let attempts = self.attempts;
        self.fate.0.decide(|partition| match outcome {
            Err(error) if attempts == Attempts::Unknown => Err(error.or_delivered(partition)),
            outcome => outcome,
        });
    }
}
