//! The embedded node: a replica of the cluster inside the process that uses it.

mod read;
#[cfg(test)]
mod tests;
mod topics;

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{SystemTime, UNIX_EPOCH};

use highwater_engine::{
    Batch, GroupId, Op, OpError, Outcome, Produce, ReplicaStatus, ShardId, Ticket,
};
use highwater_protocol::ErrorCode;
use highwater_record::{BatchHeader, BufferMut, Offset, PlainBatch, TopicPartition};
use tokio::sync::oneshot;

pub use self::read::Follow;
#[cfg(feature = "testing")]
pub(crate) use self::read::{BUSY_PAUSE, FOLLOW_BYTES, records_of};
use crate::config::Config;
use crate::counters::NodeCounters;
use crate::mailbox::{Closed, Mail};
use crate::metrics::exposition;
use crate::shares::Share;
use crate::start::{Common, Running, StartError, start};

/// A batch that [`Node::append`] builds is no larger, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A node of a Highwater cluster, in this process.
///
/// It serves Kafka's clients on its listeners, and the process that embeds it by the methods
/// here, which need no particular runtime: their futures can be awaited on any. Dropping the last
/// handle stops the node as [`stop`](Node::stop) does.
///
/// A node never ends its host: when its disk fails, or an invariant of its own is broken, it
/// closes for good and every later call returns [`NodeError::Failed`].
#[derive(Clone)]
pub struct Node {
    owner: Arc<Owner>,
}

struct Owner {
    common: Arc<Common>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    tickets: AtomicU64,
}

/// A record to be appended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// Groups records and, in compacted topics, replaces older ones.
    pub key: Option<Vec<u8>>,
    /// What is said; none is a tombstone.
    pub value: Option<Vec<u8>>,
}

/// A record that is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its place in the partition.
    pub offset: Offset,
    /// When it was made, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Its value.
    pub value: Option<Vec<u8>>,
}

/// Why a call of a [`Node`] did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// There is no such topic or partition, as far as this node knows. Just after a start a node
    /// may not know yet; [`Node::ensure_topic`] waits until it does.
    #[error("no partition {0}")]
    NotFound(TopicPartition),
    /// The partition's replicas are on other nodes. Nothing was done; ask one of those.
    #[error("this node has no replica of {0}")]
    NoReplica(TopicPartition),
    /// Another replica leads the partition. Nothing was done; ask that node. If no leader is
    /// known, an election is under way: [`Node::leader`] waits for its end.
    #[error("not the leader: {}", match leader {
        Some(node) => format!("node {node} leads"),
        None => "none is known".to_owned(),
    })]
    NotLeader {
        /// The leader's id, if known.
        leader: Option<u32>,
    },
    /// Leadership was lost, or the node ended, while the records were on their way: they may be committed, or not,
    /// and which of both is seen only by reading on. Whoever appends them again may append them
    /// twice, so either a record may be applied twice without harm, or it carries an id by which
    /// the second is known.
    #[error("leadership was lost before the outcome was known")]
    Indefinite,
    /// Memory or disk is full at the moment. Nothing was done; try again later.
    #[error("busy: {0}")]
    Busy(String),
    /// The offset is before the log's start or behind its end.
    #[error("offset {offset} is outside of {log_start_offset}..{log_end_offset}")]
    OutOfRange {
        /// The offset asked for.
        offset: Offset,
        /// The first one there.
        log_start_offset: Offset,
        /// The one behind the last.
        log_end_offset: Offset,
    },
    /// The records cannot be one batch.
    #[error("{0}")]
    Records(String),
    /// A producer has sent a compressed batch that cannot be decoded; brokers do not look into such.
    /// It is the same on every replica. Who can do without it reads on from `offsets.end`.
    #[error("the batch at offsets {}..{} cannot be decoded: {reason}", offsets.start, offsets.end)]
    Undecodable {
        /// Those of the batch.
        offsets: Range<Offset>,
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster refuses: a topic that exists, a value out of range.
    #[error("{code:?}: {message}")]
    Refused {
        /// Kafka's code.
        code: ErrorCode,
        /// What a person is told.
        message: String,
    },
    /// The disk cannot give what was asked for.
    #[error("storage: {0}")]
    Storage(String),
    /// The node has stopped, or has closed itself for good.
    #[error("the node has failed: {0}")]
    Failed(String),
    /// The node has ended because its configuration does not fit its cluster.
    #[error("{0}")]
    Misconfigured(String),
}

impl NewRecord {
    /// A record with a key and a value.
    #[must_use]
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        Self {
            key: Some(key.into()),
            value: Some(value.into()),
        }
    }

    fn key_and_value(&self) -> KeyAndValue<'_> {
        (self.key.as_deref(), self.value.as_deref())
    }
}

impl Node {
    /// Starts a node on a formatted data directory ([`make_cluster`](crate::setup::make_cluster)).
    /// When this returns it takes part in its cluster and accepts clients.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs then.
    pub fn start(config: Config) -> Result<Node, StartError> {
        let Running { common, threads } = start(config)?;
        let owner = Owner {
            common,
            threads: Mutex::new(threads),
            tickets: AtomicU64::new(0),
        };
        Ok(Node {
            owner: Arc::new(owner),
        })
    }

    /// This node's id in its cluster.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.owner.common.config.node.id
    }

    /// Where Kafka's clients reach it.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        self.owner.common.kafka
    }

    /// Where its metrics are served, in Prometheus' text format over HTTP.
    #[must_use]
    pub fn metrics_address(&self) -> SocketAddr {
        self.owner.common.metrics
    }

    /// Appends records to a partition that this node leads, as one batch, and ends when they are
    /// on disk on a quorum. Gives the first one's offset; the others follow it. Calls that are under
    /// way at the same time share writes, and may be appended in any order.
    ///
    /// Any number of tasks may call it. While a partition has a thirty-second of `limits.memory_bytes` under way, each
    /// append counting in whole blocks of the disk, further ones wait their turn. While all partitions together have
    /// three eighths, they are refused as [`NodeError::Busy`]. As with a bounded channel, a future that was begun keeps
    /// its turn: poll it or drop it, or it holds up those behind it.
    ///
    /// # Errors
    /// [`NodeError`]. After [`NodeError::Indefinite`], and if the future is dropped, the records
    /// may be there or not; after every other error they are not.
    pub async fn append(
        &self,
        partition: &TopicPartition,
        records: &[NewRecord],
    ) -> Result<Offset, NodeError> {
        let group = self.locate(partition).await?;
        let batch = plain_batch(records, wall_ms())?;
        let (share, room) = self.room(group, batch.size()).await?;
        let batch = write_batch(batch, room)?;
        let produce = Produce {
            batches: vec![batch],
        };
        match self
            .ask_with(group, Op::Produce(produce), Some(share))
            .await?
        {
            Outcome::Produced { base_offset, .. } => Ok(base_offset),
            other => unreachable!("a produce is answered by Produced, not {other:?}"),
        }
    }

    /// Establishes a read point (linearizable; read index, Raft thesis 6.4): every append that
    /// was acknowledged before this call lies before the offset that it gives. Apply records up
    /// to there, then read. Only the partition's leader can give it.
    ///
    /// # Errors
    /// [`NodeError::NotLeader`] names who can.
    pub async fn barrier(&self, partition: &TopicPartition) -> Result<Offset, NodeError> {
        let group = self.locate(partition).await?;
        match self.ask(group, Op::Barrier).await? {
            Outcome::Barrier { high_watermark, .. } => Ok(high_watermark),
            other => unreachable!("a barrier is answered by Barrier, not {other:?}"),
        }
    }

    /// How this node's replica of a partition stands, and who leads.
    ///
    /// # Errors
    /// [`NodeError::NoReplica`] if it has none, [`NodeError::NotFound`] if it knows of no such partition.
    pub async fn replica(&self, partition: &TopicPartition) -> Result<ReplicaStatus, NodeError> {
        let group = self.locate(partition).await?;
        match self.ask(group, Op::Status).await? {
            Outcome::Status(status) => Ok(status),
            other => unreachable!("a status is answered by Status, not {other:?}"),
        }
    }

    /// What this node has done since it was started, in numbers. Each shard is asked between two
    /// of its turns, so it costs nothing while nobody asks; the numbers of different shards may
    /// be a turn apart.
    ///
    /// # Errors
    /// [`NodeError::Failed`] once the node has stopped.
    pub async fn counters(&self) -> Result<NodeCounters, NodeError> {
        let gathered = NodeCounters::gather(&self.owner.common).await;
        gathered.map_err(|Closed| self.owner.gone())
    }

    /// [`counters`](Node::counters) in Prometheus' text format, each labelled with the node's id:
    /// what a scrape of `listen.metrics` gives.
    ///
    /// # Errors
    /// [`NodeError::Failed`] once the node has stopped.
    pub async fn metrics(&self) -> Result<String, NodeError> {
        Ok(exposition(self.id(), &self.counters().await?))
    }

    /// Stops: leadership is handed over, writes under way are finished, and large files are sealed, so that the
    /// next start need not read them. What of that is not done after eight seconds is left to it. Blocks until all
    /// threads have ended; appends that are still undecided then end with [`NodeError::Indefinite`], other
    /// calls with [`NodeError::Failed`]. Its directory and ports are free then, though handles are left.
    ///
    /// # Errors
    /// If the node had failed before: why.
    pub fn stop(&self) -> Result<(), NodeError> {
        self.owner.end(|| Mail::Stop)
    }

    /// Stops at once, as a crash would: nothing is flushed, nothing handed over.
    ///
    /// # Errors
    /// If the node had failed before: why.
    pub fn abort(&self) -> Result<(), NodeError> {
        self.owner.end(|| Mail::Abort)
    }

    /// Why the node has closed itself, if it has.
    #[must_use]
    pub fn failure(&self) -> Option<NodeError> {
        self.owner.failure()
    }

    /// Memory of the node for a batch, on the terms of any client's: it leaves the log what that needs to
    /// write it.
    async fn room(&self, group: GroupId, bytes: usize) -> Result<(Share, BufferMut), NodeError> {
        let common = &self.owner.common;
        let blocks = bytes.next_multiple_of(common.pool.alignment());
        if let Some(share) = common.shares.take(group, blocks).await
            && let Some(room) = common.requests.try_get(bytes)
        {
            return Ok((share, room));
        }
        // A caller who tries again at once would else never leave its thread to others.
        self.pause(read::BUSY_PAUSE).await?;
        Err(NodeError::Busy("the memory budget is exhausted".to_owned()))
    }

    /// Asks an operation of a group, wherever it lives on this node.
    async fn ask(&self, group: GroupId, op: Op) -> Result<Outcome, NodeError> {
        self.ask_with(group, op, None).await
    }

    async fn ask_with(
        &self,
        group: GroupId,
        op: Op,
        share: Option<Share>,
    ) -> Result<Outcome, NodeError> {
        let shard = self.shard_of(group);
        let ticket = Ticket(self.owner.tickets.fetch_add(1, Ordering::Relaxed));
        let (reply, answer) = oneshot::channel();
        let writes = matches!(op, Op::Produce(_));
        let mail = Mail::Ask {
            ticket,
            group,
            op,
            reply,
            share,
        };
        self.send(shard, mail).await?;
        let mut forget = Forget {
            node: self,
            shard,
            ticket,
            group,
            is_answered: false,
        };
        let result = answer.await.map_err(|_| match writes {
            // Its disk or a follower may have the records.
            true => NodeError::Indefinite,
            false => self.owner.gone(),
        })?;
        forget.is_answered = true;
        result.map_err(NodeError::from)
    }

    fn shard_of(&self, group: GroupId) -> usize {
        let shards = self.owner.common.mailboxes.len();
        let shards = u16::try_from(shards).expect("shards are counted in u16");
        usize::from(ShardId::of_group(group, shards).0)
    }

    async fn send(&self, shard: usize, mail: Mail) -> Result<(), NodeError> {
        let delivered = self.owner.common.mailboxes[shard].deliver(mail).await;
        delivered.map_err(|Closed| self.owner.gone())
    }
}

/// Cancels an operation whose future is dropped.
struct Forget<'a> {
    node: &'a Node,
    shard: usize,
    ticket: Ticket,
    group: GroupId,
    is_answered: bool,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            let (ticket, group) = (self.ticket, self.group);
            // A thread that has ended waits for nothing.
            let _ =
                self.node.owner.common.mailboxes[self.shard].send(Mail::Forget { ticket, group });
        }
    }
}

impl Owner {
    fn end(&self, mail: impl Fn() -> Mail) -> Result<(), NodeError> {
        self.common.tell_all(mail);
        // Locked meanwhile, so that a second caller waits too.
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for thread in threads.drain(..) {
            if thread.join().is_err() {
                let reason = "a shard has panicked at its end".to_owned();
                self.common.fail(NodeError::Failed(reason));
            }
        }
        self.failure().map_or(Ok(()), Err)
    }

    fn failure(&self) -> Option<NodeError> {
        self.common.failure.get().cloned()
    }

    fn gone(&self) -> NodeError {
        let failure = self.failure();
        failure.unwrap_or_else(|| NodeError::Failed("it has stopped".to_owned()))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // Nobody is left to be told how it ended.
        let _ = self.end(|| Mail::Stop);
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.id())
    }
}

fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}

type KeyAndValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// One batch of records that are made `now`, in milliseconds since the Unix epoch.
pub(crate) fn plain_batch(
    records: &[NewRecord],
    now: i64,
) -> Result<PlainBatch<impl Iterator<Item = KeyAndValue<'_>> + Clone + Send>, NodeError> {
    let records = records.iter().map(NewRecord::key_and_value);
    PlainBatch::new(now, records, BATCH_BYTES_MAX)
        .map_err(|error| NodeError::Records(error.to_string()))
}

/// Writes a batch into a buffer that has room for it. That and the sums are the caller's work, whose cache has
/// the bytes, and not the shard's.
pub(crate) fn write_batch<'a>(
    batch: PlainBatch<impl Iterator<Item = KeyAndValue<'a>> + Clone>,
    mut buffer: BufferMut,
) -> Result<Batch, NodeError> {
    let size = batch.size();
    batch.write(&mut buffer.spare_mut()[..size]);
    buffer.advance(size);
    buffer.sum_written();
    let bytes = buffer.freeze();
    let header =
        BatchHeader::read(&bytes).map_err(|error| NodeError::Records(error.to_string()))?;
    Ok(Batch { bytes, header })
}

impl From<OpError> for NodeError {
    fn from(error: OpError) -> Self {
        match error {
            OpError::NotLeader { leader, .. } => Self::NotLeader {
                leader: leader.map(|node| node.0),
            },
            // It is asked only where there is to be one.
            OpError::UnknownGroup => Self::Busy("the replica is not open yet".to_owned()),
            OpError::Indefinite | OpError::Cancelled => Self::Indefinite,
            OpError::Busy(what) => Self::Busy(what.to_owned()),
            OpError::OffsetNotAvailable => Self::Busy(OpError::OffsetNotAvailable.to_string()),
            OpError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            } => Self::OutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            },
            OpError::TooLarge { .. } => Self::Records(error.to_string()),
            OpError::Storage(what) => Self::Storage(what),
            OpError::BelowLogStart { .. }
            | OpError::FencedLeaderEpoch { .. }
            | OpError::UnknownLeaderEpoch { .. }
            | OpError::Producer(_) => Self::Storage(error.to_string()),
        }
    }
}
