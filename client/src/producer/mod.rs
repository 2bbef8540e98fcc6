//! Sending records.

mod accumulator;
mod batch;
mod fate;
mod holdings;
mod lane;
mod lent;
mod partitioner;
mod sender;
mod spacing;
mod topics;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use highwater_record::{
    Compression, Header, Offset, RecordBatchBuilder, TopicName, TopicPartition,
};
use tokio::sync::SemaphorePermit;

use crate::cluster::{Cluster, WAIT_MAX};
use crate::error::ProduceError;

use accumulator::{Accumulator, NewRecord};
use fate::{Fate, Place};
use sender::Sender;

pub use lent::{LentRecord, Stretch};
pub use partitioner::partition_of_key;

/// A record to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Record {
    topic: TopicName,
    partition: Option<u32>,
    timestamp_ms: Option<i64>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

impl Record {
    /// A record for a topic, so far without key, value and headers.
    pub fn new(topic: &TopicName) -> Self {
        Self {
            topic: topic.clone(),
            partition: None,
            timestamp_ms: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key: records of one key go to one partition, in order.
    ///
    /// Those without one go to one partition after the other, a batch to each. They pass over those of a broker
    /// that is slower than others, while it holds a quarter more than its share of [`ProducerBuilder::memory_bytes`].
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value. A record without one is a tombstone in compacted topics.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Adds a header. Keys may repeat; the order is kept.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// Sends the record to this partition, whatever its key.
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the time, in milliseconds since the Unix epoch. Default: when it is sent.
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    fn lend<'a>(&'a self, headers: &'a [Header<'a>]) -> LentRecord<'a> {
        LentRecord {
            partition: self.partition,
            timestamp_ms: self.timestamp_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
        }
    }
}

/// Where an acknowledged record is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// In which partition.
    pub partition: TopicPartition,
    /// At which offset.
    pub offset: Offset,
    /// The broker's time of the append, in milliseconds since the Unix epoch, where the topic
    /// stamps records so.
    pub log_append_time_ms: Option<i64>,
}

/// The future of a record that was taken for sending. Dropping it does not take the record back.
#[derive(Debug)]
#[must_use = "without it nobody learns whether the record was acknowledged"]
pub struct Delivery {
    batch: Arc<Fate>,
    /// The record's place in it.
    index: u32,
    waits_at: Place,
}

impl Delivery {
    /// Where the record is going.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.batch.partition
    }

    fn new(batch: &Arc<Fate>, index: u32) -> Delivery {
        Delivery {
            batch: Arc::clone(batch),
            index,
            waits_at: Place::default(),
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.batch.leave(&self.waits_at);
    }
}

impl Future for Delivery {
    type Output = Result<Receipt, ProduceError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Delivery {
            batch,
            index,
            waits_at,
        } = self.get_mut();
        batch.poll(waits_at, context).map(|outcome| {
            let receipt = outcome.as_ref().map_err(Clone::clone)?;
            Ok(Receipt {
                partition: batch.partition.clone(),
                offset: receipt.base_offset.advance((*index).into()),
                log_append_time_ms: receipt.log_append_time_ms,
            })
        })
    }
}

/// Who must have a batch before it is acknowledged.
///
/// Highwater acknowledges what a quorum has on disk, whatever is chosen. There is no choice of nobody,
/// Kafka's `acks=0`: without an answer nothing could be told of a record, and nothing measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// Every replica that is in sync.
    #[default]
    All,
    /// The partition's leader alone: Kafka's `acks=1`. **An acknowledged record may be lost with it.** To
    /// its successor what follows is out of sequence then: what was on the way ends as
    /// [`ProduceError::OutcomeUnknown`], and the rest is sent under a new producer id. Only as long as the
    /// leader stays is nothing doubled or out of order.
    Leader,
}

impl Acks {
    fn to_wire(self) -> highwater_protocol::Acks {
        match self {
            Self::All => highwater_protocol::Acks::All,
            Self::Leader => highwater_protocol::Acks::Leader,
        }
    }
}

/// Configures a producer. Made by [`crate::Client::producer`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ProducerBuilder {
    cluster: Arc<Cluster>,
    options: ProducerOptions,
}

#[derive(Debug, Clone)]
struct ProducerOptions {
    linger: Duration,
    batch_bytes: usize,
    record_bytes_max: usize,
    memory_bytes: usize,
    compression: Compression,
    acks: Acks,
    idempotent: bool,
    delivery_timeout: Duration,
    seed: u64,
}

impl ProducerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            options: ProducerOptions {
                linger: Duration::from_millis(5),
                batch_bytes: 256 << 10,
                record_bytes_max: 1 << 20,
                memory_bytes: 64 << 20,
                compression: Compression::None,
                acks: Acks::All,
                idempotent: true,
                delivery_timeout: Duration::from_secs(120),
                seed: fastrand::u64(..),
            },
        }
    }

    /// How long a batch waits for more records before it is sent, unless it is full, or
    /// [`memory_bytes`](Self::memory_bytes) are used up and batches that wait hold half of them.
    /// Default: 5 ms. Zero sends at once; what comes while requests are on the way is batched anyway.
    ///
    /// Where answers take 12 ms and more, and as many requests are on the way as may be, a batch that is not
    /// full may wait for a sixth of that time in any case: the next ones wait the less for it.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.options.linger = linger.min(WAIT_MAX);
        self
    }

    /// Bytes of records, before compression, at which a batch is full. A larger record travels
    /// alone. Default: 256 KiB.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.options.batch_bytes = bytes;
        self
    }

    /// The largest record that is taken, in bytes, before compression; brokers refuse larger
    /// batches than their own limit. Less than 512 MiB; default: 1 MiB.
    pub fn record_bytes_max(mut self, bytes: usize) -> Self {
        self.options.record_bytes_max = bytes.min(MEMORY_BYTES_CEILING - RECORD_OVERHEAD_BYTES_MAX);
        self
    }

    /// Bytes of records that are held until they are acknowledged; [`Producer::send`] waits when
    /// they are used up. At least one largest record fits, and at most 512 MiB are used. Default:
    /// 64 MiB.
    pub fn memory_bytes(mut self, bytes: usize) -> Self {
        self.options.memory_bytes = bytes;
        self
    }

    /// How batches are compressed. Default: not at all.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.options.compression = compression;
        self
    }

    /// Who must have a batch before it is acknowledged. Default: every replica that is in sync.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.options.acks = acks;
        self
    }

    /// Whether the broker drops what a retry repeats and refuses what comes out of order. Without
    /// it a retry may double records, and one batch at a time is on the way to each partition.
    /// Default: yes.
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.options.idempotent = idempotent;
        self
    }

    /// How long a record is tried, from when it was taken, before it is given up. An attempt that
    /// is on the way then is still awaited, for up to
    /// [`crate::ClientBuilder::request_timeout`]. Default: 120 s.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.options.delivery_timeout = timeout.min(WAIT_MAX);
        self
    }

    /// Seeds the choice of the partition that records without a key begin with, to repeat it: they go
    /// to one after the other. Default: chance.
    pub fn seed(mut self, seed: u64) -> Self {
        self.options.seed = seed;
        self
    }

    /// Starts the producer on the calling tokio runtime.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn build(self) -> Producer {
        let mut options = self.options;
        options.memory_bytes = options
            .memory_bytes
            .max(options.record_bytes_max + RECORD_OVERHEAD_BYTES_MAX)
            .min(MEMORY_BYTES_CEILING);
        let accumulator = Arc::new(Accumulator::new(&options, Arc::clone(&self.cluster.latest)));
        let sender = Sender::new(
            Arc::clone(&self.cluster),
            Arc::clone(&accumulator),
            options.clone(),
        );
        tokio::spawn(sender.run());
        Producer {
            inner: Arc::new(Inner {
                cluster: self.cluster,
                accumulator,
                options,
            }),
        }
    }
}

/// What a record can weigh beyond its key, value and headers.
const RECORD_OVERHEAD_BYTES_MAX: usize = 64;

/// What [`Producer::send_some`] takes at once, in bytes, unless one record has more. The task that sends and
/// all other callers wait meanwhile, for some ten microseconds, or a hundred with the smallest records.
const TOGETHER_BYTES_MAX: usize = 64 << 10;

/// Permits of the memory semaphore are counted in 32 bits.
const MEMORY_BYTES_CEILING: usize = u32::MAX as usize >> 3;

/// Sends records. Cheap to clone; when the last clone is dropped, what was taken is still sent
/// (while the runtime lives), but nobody waits for it: see [`Producer::flush`].
#[derive(Debug, Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    cluster: Arc<Cluster>,
    accumulator: Arc<Accumulator>,
    options: ProducerOptions,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.accumulator.close();
    }
}

impl Inner {
    /// Takes a record, if there is memory for it and its topic is known.
    fn try_take(&self, record: &Record) -> Result<Option<Delivery>, ProduceError> {
        let headers = headers_of(record);
        let lent = record.lend(&headers);
        let new = self.weigh(&lent)?;
        let Some(memory) = self.accumulator.try_reserve(new.bytes) else {
            return self.accumulator.refuse(new.bytes).map(|()| None);
        };
        self.take_one(&record.topic, new, memory)
    }

    /// Waits for memory and for the topic.
    async fn take(&self, record: &Record) -> Result<Delivery, ProduceError> {
        let headers = headers_of(record);
        let lent = record.lend(&headers);
        let new = self.weigh(&lent)?;
        loop {
            let memory = self.accumulator.reserve(new.bytes).await?;
            if let Some(delivery) = self.take_one(&record.topic, new, memory)? {
                return Ok(delivery);
            }
            self.cluster.topic(&record.topic).await?;
        }
    }

    /// Takes a record that has its memory, if its topic is known.
    fn take_one(
        &self,
        topic: &TopicName,
        record: NewRecord<'_>,
        memory: SemaphorePermit<'_>,
    ) -> Result<Option<Delivery>, ProduceError> {
        let mut delivery = None;
        let taken = |batch: &_, index| delivery = Some(Delivery::new(batch, index));
        self.accumulator.append(topic, &[record], memory, taken)?;
        Ok(delivery)
    }

    /// The same, with as many of the `others` as need not wait.
    fn take_some<'a>(
        &'a self,
        topic: &TopicName,
        first: NewRecord<'_>,
        others: &[LentRecord<'_>],
        mut memory: SemaphorePermit<'a>,
    ) -> Result<Vec<Stretch>, ProduceError> {
        let records = self.reserve_more(first, others, &mut memory);
        let mut stretches: Vec<Stretch> = Vec::new();
        let taken = |batch: &_, index| match stretches.last_mut() {
            Some(last) if Arc::ptr_eq(&last.delivery.batch, batch) => last.records_count += 1,
            _ => stretches.push(Stretch {
                records_count: 1,
                delivery: Delivery::new(batch, index),
            }),
        };
        match self.accumulator.append(topic, &records, memory, taken) {
            Err(error) if stretches.is_empty() => Err(error),
            // A record that was refused comes first in the next call.
            Ok(()) | Err(_) => Ok(stretches),
        }
    }

    /// A record that has its memory, and the first of the `others`, for which what is free is added to that.
    fn reserve_more<'a, 'r>(
        &'a self,
        first: NewRecord<'r>,
        others: &'r [LentRecord<'r>],
        memory: &mut SemaphorePermit<'a>,
    ) -> Vec<NewRecord<'r>> {
        let room = TOGETHER_BYTES_MAX.saturating_sub(first.bytes);
        let room = room.min(self.accumulator.free_bytes());
        let mut records = Vec::with_capacity(1 + others.len().min(room / first.bytes));
        records.push(first);
        let mut bytes = 0;
        for record in others.iter().map_while(|record| self.weigh(record).ok()) {
            if bytes + record.bytes > room {
                break;
            }
            bytes += record.bytes;
            records.push(record);
        }
        match self.accumulator.try_reserve(bytes) {
            Some(more) => memory.merge(more),
            // Another caller was quicker.
            None => records.truncate(1),
        }
        records
    }

    #[inline]
    fn weigh<'a>(&self, lent: &'a LentRecord<'a>) -> Result<NewRecord<'a>, ProduceError> {
        let bytes = RecordBatchBuilder::size_estimate(lent.key, lent.value, lent.headers);
        let bytes_max = self.options.record_bytes_max;
        if bytes > bytes_max {
            return Err(ProduceError::RecordTooLarge { bytes, bytes_max });
        }
        Ok(NewRecord { lent, bytes })
    }
}

impl Producer {
    /// Takes a record for sending. The first wait, here, is for memory and for metadata; the
    /// second, for the acknowledgement, is the [`Delivery`]'s.
    ///
    /// Records of one partition are sent in the order in which these calls returned.
    ///
    /// # Errors
    /// [`ProduceError`] if the topic or partition is not there, the record is too large, or the runtime
    /// on which the producer was built has ended.
    pub async fn send(&self, record: Record) -> Result<Delivery, ProduceError> {
        match self.inner.try_take(&record)? {
            Some(delivery) => Ok(delivery),
            // In a box: it is large, and the future of each record is moved around.
            None => Box::pin(self.inner.take(&record)).await,
        }
    }

    /// Takes a record for sending if nothing has to be waited for. Nothing if the topic is not known
    /// yet, as it is with its first record, or the memory is used up: [`send`](Producer::send) waits
    /// then. For those who cannot wait, or send so many that a future for each is too much.
    ///
    /// Only `send` asks the cluster about a topic: to try again and again does not make it known.
    ///
    /// # Errors
    /// As [`send`](Producer::send).
    pub fn try_send(&self, record: &Record) -> Result<Option<Delivery>, ProduceError> {
        self.inner.try_take(record)
    }

    /// Takes records from the front of `records`, which is left with the others: call it until that is
    /// empty. It waits for the first, as [`send`](Producer::send) does, and takes those behind it for which
    /// there is memory, up to 64 KiB in all. The stretches stand for those that were taken, in their order.
    ///
    /// They go where they would have gone one by one, in the same batches. But they share the lock, the
    /// look at the clock and, as far as they follow each other in a batch, one [`Delivery`]. Nothing is taken
    /// if the future is dropped.
    ///
    /// ```no_run
    /// # use highwater_client::{LentRecord, ProduceError, Producer, TopicName};
    /// # async fn send(producer: Producer, topic: TopicName, text: &str) -> Result<(), ProduceError> {
    /// let lines = text.lines().map(|line| LentRecord::of_value(line.as_bytes()));
    /// let records: Vec<_> = lines.collect();
    /// let (mut rest, mut stretches) = (&records[..], Vec::new());
    /// while !rest.is_empty() {
    ///     stretches.extend(producer.send_some(&topic, &mut rest).await?);
    /// }
    /// for stretch in stretches {
    ///     let first = stretch.delivery.await?;
    ///     println!("{} records in {} from {}", stretch.records_count, first.partition, first.offset);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`send`](Producer::send), of the first record; none is taken then. Before a later one that is
    /// refused this stops, and the next call tells why.
    pub async fn send_some(
        &self,
        topic: &TopicName,
        records: &mut &[LentRecord<'_>],
    ) -> Result<Vec<Stretch>, ProduceError> {
        let Some((first, others)) = records.split_first() else {
            return Ok(Vec::new());
        };
        let inner = &*self.inner;
        let first = inner.weigh(first)?;
        loop {
            let memory = inner.accumulator.reserve(first.bytes).await?;
            let stretches = inner.take_some(topic, first, others, memory)?;
            let taken: usize = stretches.iter().map(|it| it.records_count).sum();
            if taken > 0 {
                *records = &records[taken..];
                return Ok(stretches);
            }
            // In a box: it is large, and seldom needed.
            Box::pin(inner.cluster.topic(topic)).await?;
        }
    }

    /// Sends everything taken so far without lingering, and waits until each record is
    /// acknowledged or given up. What became of them, their [`Delivery`]s say.
    pub async fn flush(&self) {
        for batch in self.inner.accumulator.flush() {
            // Errors belong to the records' own futures.
            let _ = batch.await;
        }
    }

    /// Bytes of records that were taken and are not yet acknowledged or given up.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.inner.options.memory_bytes - self.inner.accumulator.free_bytes()
    }
}

fn headers_of(record: &Record) -> Vec<Header<'_>> {
    // Most have none, and to collect nothing takes some fifty instructions.
    if record.headers.is_empty() {
        return Vec::new();
    }
    let headers = record.headers.iter();
    headers
        .map(|(key, value)| Header::new(key, value.as_deref()))
        .collect()
}
