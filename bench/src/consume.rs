//! Reading a topic from its beginning to what is its end now.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use highwater_client::{Client, Consumer, Offset, StartAt, TopicName, TopicPartition};
use serde::Serialize;
use tokio::time::timeout;

use crate::cpu::{Cpus, Usage};
use crate::limits::per_second;
use crate::progress::Progress;

/// How long nothing may come before it is given up, at least; at most it is twice that.
const PATIENCE: Duration = Duration::from_secs(30);

/// What to read.
#[derive(Debug, Clone)]
pub struct ConsumeLoad {
    /// From where.
    pub topic: TopicName,
    /// How many bytes of one partition a fetch asks for at most; nothing for the client's default.
    pub fetch_bytes: Option<usize>,
    /// Processes of the cluster whose processor time counts.
    pub server_pids: Vec<u32>,
    /// Told what is read, while it runs.
    pub progress: Arc<Progress>,
}

/// A consumer whose fetches ask for so many bytes of one partition at most.
pub(crate) fn consumer(client: &Client, fetch_bytes: Option<usize>) -> Consumer {
    let builder = client.consumer();
    match fetch_bytes {
        Some(bytes) => builder.partition_bytes_max(bytes).build(),
        None => builder.build(),
    }
}

/// What came of it.
#[derive(Debug, Clone, Serialize)]
pub struct ConsumeReport {
    /// How many records.
    pub records: u64,
    /// Their keys and values, in bytes.
    pub bytes: u64,
    /// How long it took, from the first request.
    pub seconds: f64,
    /// Records a second.
    pub records_per_second: u64,
    /// Bytes of keys and values a second.
    pub bytes_per_second: u64,
    /// What that took.
    #[serde(flatten)]
    pub usage: Usage,
}

/// Reads it.
///
/// # Errors
/// When it cannot be read, there is nothing in it, or its end is not reached.
pub async fn consume(client: &Client, load: &ConsumeLoad) -> Result<ConsumeReport> {
    let mut ends = ends(client, &load.topic).await?;
    let mut consumer = consumer(client, load.fetch_bytes);
    for partition in ends.keys() {
        consumer
            .assign(partition.clone(), StartAt::Earliest)
            .await?;
    }
    load.progress.begin("consume");
    let cpus = Cpus::start(&load.server_pids)?;
    let start = Instant::now();
    let mut read = Read::default();
    // One timer for many records.
    while !ends.is_empty() {
        let before = read.records;
        match timeout(
            PATIENCE,
            read.until(&mut ends, &mut consumer, &load.progress),
        )
        .await
        {
            Ok(ended) => ended?,
            Err(_) if read.records > before => {}
            Err(_) => bail!(
                "nothing came for {PATIENCE:?}, {} partitions are not read",
                ends.len()
            ),
        }
    }
    let Read { records, bytes } = read;
    let elapsed = start.elapsed();
    let used = cpus.used()?;
    Ok(ConsumeReport {
        records,
        bytes,
        seconds: elapsed.as_secs_f64(),
        records_per_second: per_second(records, elapsed),
        bytes_per_second: per_second(bytes, elapsed),
        usage: Usage {
            // Nothing was produced.
            disk_bytes_per_byte: None,
            ..used.by(records, bytes)
        },
    })
}

/// How much has come.
#[derive(Debug, Default)]
struct Read {
    records: u64,
    bytes: u64,
}

impl Read {
    /// Goes on to these ends, and removes each that it reaches. May be dropped and called again.
    async fn until(
        &mut self,
        ends: &mut BTreeMap<TopicPartition, Offset>,
        consumer: &mut Consumer,
        progress: &Progress,
    ) -> Result<()> {
        while !ends.is_empty() {
            let batch = consumer.recv_batch().await?;
            let fields = batch.iter().flat_map(|record| [record.key, record.value]);
            let bytes = u64::try_from(fields.flatten().map(<[u8]>::len).sum::<usize>())?;
            self.bytes += bytes;
            self.records += u64::try_from(batch.len())?;
            progress.add(bytes);
            let end = ends.get(batch.partition());
            if end.is_some_and(|end| batch.end_offset() >= *end) {
                ends.remove(batch.partition());
            }
        }
        Ok(())
    }
}

/// The ends of the partitions that hold anything.
async fn ends(client: &Client, topic: &TopicName) -> Result<BTreeMap<TopicPartition, Offset>> {
    let admin = client.admin().leader_wait(PATIENCE);
    let described = admin.describe_topic(topic).await?;
    let of = |&partition: &u32| TopicPartition {
        topic: topic.clone(),
        partition,
    };
    let partitions: Vec<TopicPartition> = described.partitions.keys().map(of).collect();
    let starts = admin.offsets(&partitions, StartAt::Earliest).await;
    let latest = admin.offsets(&partitions, StartAt::Latest).await;
    let mut ends = BTreeMap::new();
    for (partition, (start, end)) in partitions.into_iter().zip(starts.into_iter().zip(latest)) {
        let end = end?;
        if start? < end {
            ends.insert(partition, end);
        }
    }
    if ends.is_empty() {
        bail!("topic {topic} is empty; `highwater bench produce` fills it");
    }
    Ok(ends)
}
