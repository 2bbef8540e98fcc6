//! How the embedding service reads: batches come from the shard, and are decoded on the caller's thread.

use std::time::Duration;

use highwater_engine::{Fetch, Fetched, GroupId, Op, Outcome, ReadFrom};
use highwater_record::{BatchError, BatchLimits, Offset, RecordBatch, TopicPartition};

use super::{Node, NodeError, Record};

/// How much is read at once for who follows, in bytes.
pub(crate) const FOLLOW_BYTES: usize = 1 << 20;

/// How long who follows waits when the node has no room to read.
pub(crate) const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// How many times what was asked for may be decompressed before the other batches are left to the next read.
/// A mebibyte of them can hold tens of gigabytes; ordinary ones should not be read twice.
const EXPANSION_MAX: usize = 8;

impl Node {
    /// Reads committed records from this node's own replica, leader or not: whole batches from
    /// `from` on, about `max_bytes` of them as they are stored, and none beyond the one with which they
    /// decompress to eight times that. Empty only if there is nothing there yet.
    ///
    /// # Errors
    /// [`NodeError::OutOfRange`] before the log's start; [`NodeError::Busy`] while the node has no memory
    /// to read with; [`NodeError::Undecodable`] if the first batch is; others as the replica stands.
    pub async fn read(
        &self,
        partition: &TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Record>, NodeError> {
        let group = self.locate(partition).await?;
        self.read_group(group, from, max_bytes).await
    }

    /// Follows a partition's commits on this node's own replica, in order, from `from` on. What it gives
    /// is a handle of the node, and keeps it running as any does.
    #[must_use]
    pub fn follow(&self, partition: TopicPartition, from: Offset) -> Follow {
        Follow {
            node: self.clone(),
            partition,
            group: None,
            next: from,
        }
    }

    async fn read_group(
        &self,
        group: GroupId,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Record>, NodeError> {
        let fetch = Fetch {
            offset,
            max_bytes,
            must_progress: true,
            current_leader_epoch: None,
            from: ReadFrom::AnyReplica,
        };
        match self.ask(group, Op::Fetch(fetch)).await? {
            Outcome::Fetched(fetched) => records_of(&fetched, offset, max_bytes),
            other => unreachable!("a fetch is answered by Fetched, not {other:?}"),
        }
    }
}

/// The commits of one partition, in order. Made by [`Node::follow`].
#[derive(Debug, Clone)]
pub struct Follow {
    node: Node,
    partition: TopicPartition,
    /// What the name meant at first. In a topic that is made anew the position would mean nothing.
    group: Option<GroupId>,
    next: Offset,
}

impl Follow {
    /// The offset that the next records begin at.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.next
    }

    /// Waits for the next committed records, also while the node is busy: one batch at least, and at most what
    /// a [`read`](Node::read) of a mebibyte gives. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// [`NodeError`]; [`NodeError::OutOfRange`] if retention has overtaken the position;
    /// [`NodeError::NotFound`] once the topic is deleted, even if another has its name.
    pub async fn next(&mut self) -> Result<Vec<Record>, NodeError> {
        loop {
            match self.read_or_wait().await {
                Ok(Some(records)) => return Ok(records),
                // The second: nobody leads yet. There may be commits all the same.
                Ok(None) | Err(NodeError::NotLeader { .. }) => {}
                Err(NodeError::Busy(_)) => self.node.pause(BUSY_PAUSE).await?,
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_or_wait(&mut self) -> Result<Option<Vec<Record>>, NodeError> {
        let group = self.node.locate(&self.partition).await?;
        if *self.group.get_or_insert(group) != group {
            return Err(NodeError::NotFound(self.partition.clone()));
        }
        let records = self.node.read_group(group, self.next, FOLLOW_BYTES).await?;
        if let Some(last) = records.last() {
            self.next = last.offset.next();
            return Ok(Some(records));
        }
        let above = self.next;
        self.node.ask(group, Op::WatchOffset { above }).await?;
        Ok(None)
    }
}

/// What [`Node::read`] gives of a fetch with these arguments.
pub(crate) fn records_of(
    fetched: &Fetched,
    from: Offset,
    max_bytes: usize,
) -> Result<Vec<Record>, NodeError> {
    if fetched.spans.is_empty() && from < fetched.high_watermark {
        return Err(NodeError::Busy("no memory is free to read with".to_owned()));
    }
    let (mut records, mut bytes) = (Vec::new(), 0);
    for span in &fetched.spans {
        let whole = records.len();
        match decode(span, &mut records) {
            Ok(more) => bytes += more,
            Err(error) if whole == 0 => return Err(error),
            // It is met again at the front of the next read.
            Err(_) => {
                records.truncate(whole);
                break;
            }
        }
        if bytes / EXPANSION_MAX >= max_bytes {
            break;
        }
    }
    records.retain(|it| it.offset >= from);
    Ok(records)
}

/// Appends the records of a batch, and gives their bytes.
fn decode(batch: &[u8], records: &mut Vec<Record>) -> Result<usize, NodeError> {
    let limits = BatchLimits::consumer();
    let batch = RecordBatch::parse(batch, &limits);
    let batch = batch.map_err(|error| NodeError::Storage(error.to_string()))?;
    let undecodable = |error: BatchError| NodeError::Undecodable {
        offsets: batch.base_offset()..batch.end_offset(),
        reason: error.to_string(),
    };
    let body = batch.decompressed(&limits).map_err(undecodable)?;
    for record in batch.records_in(&body, &limits) {
        let record = record.map_err(undecodable)?;
        records.push(Record {
            offset: batch.base_offset().advance(u64::from(record.offset_delta)),
            timestamp: record.timestamp,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
        });
    }
    Ok(body.len())
}
