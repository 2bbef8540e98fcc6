//! Reading records.

mod batch;
mod buffer;
mod fetcher;
mod position;

use std::iter::zip;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use highwater_record::{Offset, TopicName, TopicPartition};

use crate::admin::Admin;
use crate::cluster::{Cluster, WAIT_MAX};
use crate::error::{ConsumeError, MetadataError};

use fetcher::Fetcher;

pub use batch::{BorrowedRecord, ConsumedBatch, ConsumedRecord};
pub use position::StartAt;

/// What happens when a position is outside of what its partition holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OutOfRange {
    /// [`ConsumeError::OffsetOutOfRange`]: records may have been missed, somebody must decide.
    #[default]
    Fail,
    /// Goes on with the first record there is.
    Earliest,
    /// Goes on with the next record that comes.
    Latest,
}

/// Configures a consumer. Made by [`crate::Client::consumer`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ConsumerBuilder {
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
}

#[derive(Debug, Clone)]
struct ConsumerOptions {
    max_wait: Duration,
    min_bytes: usize,
    partition_bytes_max: usize,
    request_bytes_max: usize,
    prefetch_bytes: usize,
    out_of_range: OutOfRange,
}

impl ConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            options: ConsumerOptions {
                max_wait: Duration::from_millis(500),
                min_bytes: 1,
                partition_bytes_max: 2 << 20,
                request_bytes_max: 16 << 20,
                prefetch_bytes: 32 << 20,
                out_of_range: OutOfRange::Fail,
            },
        }
    }

    /// How long a broker waits for [`ConsumerBuilder::min_bytes`] before it answers. It is asked nothing
    /// else meanwhile, so a seek or an assignment may take as long to bring records. Default: 500 ms.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.options.max_wait = wait.min(WAIT_MAX);
        self
    }

    /// With how many bytes of records a broker answers at once. Default: 1.
    pub fn min_bytes(mut self, bytes: usize) -> Self {
        self.options.min_bytes = bytes;
        self
    }

    /// Bytes of one partition in one answer; a larger batch comes alone. Default: 2 MiB, so that
    /// an answer holds more than one batch of the size that busy producers send: a busy broker takes
    /// as long for a small one. Larger ones cost more, since they do not lie in a processor's cache.
    pub fn partition_bytes_max(mut self, bytes: usize) -> Self {
        self.options.partition_bytes_max = bytes;
        self
    }

    /// Bytes of records in one answer. Default: 16 MiB.
    pub fn request_bytes_max(mut self, bytes: usize) -> Self {
        self.options.request_bytes_max = bytes;
        self
    }

    /// Bytes that may lie here, as they came, before the next are asked for; what is asked for
    /// meanwhile comes on top, one answer from each broker. Default: 32 MiB.
    pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
        self.options.prefetch_bytes = bytes.max(1);
        self
    }

    /// What happens when a position is outside of what its partition holds. Default: an error.
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.options.out_of_range = policy;
        self
    }

    /// A consumer to which nothing is assigned yet.
    #[must_use]
    pub fn build(self) -> Consumer {
        Consumer {
            cluster: Arc::clone(&self.cluster),
            fetcher: Fetcher::new(self.cluster, self.options),
        }
    }
}

/// Reads partitions that it was told to read, each in order.
///
/// Nothing is fetched in the background: requests for more go out while records are taken, and their
/// answers arrive meanwhile. It may be left alone for any time, and holds up nobody else of its client then.
///
/// ```no_run
/// # async fn run(client: highwater_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_client::{StartAt, TopicName};
///
/// let mut consumer = client.consumer().build();
/// consumer.assign_topic(&TopicName::new("flights")?, StartAt::Earliest).await?;
/// loop {
///     let record = consumer.recv().await?;
///     println!("{} {}: {:?}", record.partition, record.offset, record.value);
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    cluster: Arc<Cluster>,
    fetcher: Fetcher,
}

impl Consumer {
    /// Reads a partition too, from `start`; one that is read already goes there.
    ///
    /// [`StartAt::Latest`] is asked of the leader before this returns, so whatever is written afterwards is read.
    /// For many partitions [`assign_topic`](Consumer::assign_topic) and [`Admin::offsets`] ask in one go.
    ///
    /// # Errors
    /// [`ConsumeError::Metadata`] if there is no such partition; [`ConsumeError::Call`] if its end is
    /// wanted and not told, as by [`Admin::offset`]. Nothing has changed then.
    pub async fn assign(
        &mut self,
        partition: TopicPartition,
        start: StartAt,
    ) -> Result<(), ConsumeError> {
        // What the client remembers may be of an earlier topic of that name.
        let is_read = self.fetcher.reads(&partition.topic);
        let known = self.cluster.metadata().topic(&partition.topic).cloned();
        let topic = match known {
            Some(it) if is_read && it.partitions.contains_key(&partition.partition) => it,
            _ => self.cluster.fetch_topic(&partition.topic).await?,
        };
        if !topic.partitions.contains_key(&partition.partition) {
            return Err(ConsumeError::Metadata(MetadataError::UnknownPartition {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                partitions: topic.partition_count(),
            }));
        }
        self.assign_all(vec![partition], start).await
    }

    /// Reads all partitions that a topic has now, too, as by [`assign`](Consumer::assign).
    ///
    /// # Errors
    /// [`ConsumeError::Metadata`] if there is no such topic; [`ConsumeError::Call`] if the ends are
    /// wanted and one is not told. Nothing has changed then.
    pub async fn assign_topic(
        &mut self,
        topic: &TopicName,
        start: StartAt,
    ) -> Result<(), ConsumeError> {
        let description = self.cluster.fetch_topic(topic).await?;
        let of = |&partition| TopicPartition {
            topic: topic.clone(),
            partition,
        };
        let partitions = description.partitions.keys().map(of).collect();
        self.assign_all(partitions, start).await
    }

    async fn assign_all(
        &mut self,
        partitions: Vec<TopicPartition>,
        start: StartAt,
    ) -> Result<(), ConsumeError> {
        let mut starts = vec![start; partitions.len()];
        // Other places may be looked up when records are wanted. The end has moved on by then.
        if start == StartAt::Latest {
            let admin = Admin::new(Arc::clone(&self.cluster));
            for (start, end) in zip(&mut starts, admin.offsets(&partitions, start).await) {
                *start = StartAt::Offset(end.map_err(ConsumeError::Call)?);
            }
        }
        for (partition, start) in zip(partitions, starts) {
            self.fetcher.assign(partition, start);
        }
        Ok(())
    }

    /// Does not read a partition any more.
    pub fn unassign(&mut self, partition: &TopicPartition) {
        self.fetcher.unassign(partition);
    }

    /// What is read.
    pub fn assigned(&self) -> impl Iterator<Item = &TopicPartition> {
        self.fetcher.assigned()
    }

    /// Goes on at another place. What was fetched before it is dropped.
    ///
    /// The place is looked up only when records are next asked for: [`StartAt::Latest`] passes over what is
    /// written until then. [`assign`](Consumer::assign) does not.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`] if the partition is not read.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartAt) -> Result<(), ConsumeError> {
        self.fetcher.seek(partition, to)
    }

    /// The offset of the next record that is given out, if it is known yet: a place that is to be
    /// looked up is not, until [`recv`](Consumer::recv) has had the answer.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.fetcher.position(partition)
    }

    /// The end of what is committed in a partition, as of the last answer about it.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.fetcher.high_watermark(partition)
    }

    /// The next record; waits for one. May be dropped and called again without missing any.
    ///
    /// # Errors
    /// [`ConsumeError`]; unless it says otherwise the consumer stays usable and the next call
    /// tries again. Brokers that cannot be reached are no error here: they are tried again
    /// for ever. A topic that was deleted is waited for alike.
    pub async fn recv(&mut self) -> Result<ConsumedRecord, ConsumeError> {
        std::future::poll_fn(|context| self.fetcher.poll_record(context)).await
    }

    /// The next records of one partition, at least one: what is left of a batch. The position is behind them then.
    ///
    /// For whoever only looks at records: they are not made one by one, which is most of what a small one costs.
    /// It may be dropped and called again, and take turns with [`recv`](Consumer::recv), without missing any.
    ///
    /// ```no_run
    /// # async fn run(mut consumer: highwater_client::Consumer) -> Result<(), highwater_client::ConsumeError> {
    /// let batch = consumer.recv_batch().await?;
    /// let tombstones = batch.iter().filter(|record| record.value.is_none()).count();
    /// println!("{tombstones} in {} before {}", batch.partition(), batch.end_offset());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`recv`](Consumer::recv).
    pub async fn recv_batch(&mut self) -> Result<ConsumedBatch, ConsumeError> {
        std::future::poll_fn(|context| self.fetcher.poll_batch(context)).await
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    /// Never ends.
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().fetcher.poll_record(context).map(Some)
    }
}
