//! Consumers side by side at the tail of a topic.
//!
//! They have a client and a thread of their own, as they would in a program of their own. On the thread of
//! producers at full load each step of a fetch waits for milliseconds, and they fall behind any broker.

use anyhow::{Context, Result, bail};
use highwater_client::{ClientBuilder, Consumer, StartAt, TopicName, TopicPartition};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::apart::Apart;
use crate::consume::consumer;
use crate::counted::{Counted, Counting};
use crate::mixed::MixedLoad;
use crate::pace::DRAIN;
use crate::producers::Sent;
use crate::stamp::Stamps;

/// Consumers that read what comes from now on, each its share of the partitions.
#[derive(Debug)]
pub(crate) struct Readers {
    readers: Vec<Reader>,
    _threads: Vec<Apart>,
}

#[derive(Debug)]
struct Reader {
    partitions: Vec<u32>,
    /// Told how many records there are for it in all.
    expect: oneshot::Sender<u64>,
    task: JoinHandle<Result<Counted>>,
}

/// Consumers that share all partitions among them, and do not read yet.
#[derive(Debug)]
pub(crate) struct Assigned {
    consumers: Vec<(Consumer, Vec<u32>)>,
    thread: Apart,
}

impl Assigned {
    /// Consumers of all that comes from now on: where each partition begins is asked for now, not with
    /// the first fetch, or what is sent before that would be missed.
    pub(crate) async fn at_the_end(cluster: &ClientBuilder, load: &MixedLoad) -> Result<Assigned> {
        let thread = Apart::start("consumers").await?;
        let (cluster, topic) = (cluster.clone(), load.produce.topic.clone());
        let consumers = consumers_at_the_end(cluster, topic, load.consumers, load.fetch_bytes);
        let consumers = thread.runtime.spawn(consumers).await??;
        Ok(Assigned { consumers, thread })
    }
}

async fn consumers_at_the_end(
    cluster: ClientBuilder,
    topic: TopicName,
    number: usize,
    fetch_bytes: Option<usize>,
) -> Result<Vec<(Consumer, Vec<u32>)>> {
    let client = &cluster.connect().await?;
    let described = client.admin().describe_topic(&topic).await?;
    let partitions: Vec<u32> = described.partitions.keys().copied().collect();
    let mut consumers = Vec::new();
    for share in shares(&partitions, number)? {
        let mut consumer = consumer(client, fetch_bytes);
        let partitions: Vec<TopicPartition> = share
            .iter()
            .map(|&partition| TopicPartition {
                topic: topic.clone(),
                partition,
            })
            .collect();
        let ends = client.admin().offsets(&partitions, StartAt::Latest).await;
        for (partition, end) in partitions.into_iter().zip(ends) {
            consumer.assign(partition, StartAt::Offset(end?)).await?;
        }
        consumers.push((consumer, share));
    }
    Ok(consumers)
}

/// Each has as many partitions as the others, or one more.
fn shares(partitions: &[u32], number: usize) -> Result<Vec<Vec<u32>>> {
    if number == 0 || number > partitions.len() {
        bail!(
            "{number} consumers cannot share {} partitions: each reads at least one",
            partitions.len()
        );
    }
    let share = |nth| partitions.iter().copied().skip(nth).step_by(number);
    Ok((0..number).map(|nth| share(nth).collect()).collect())
}

impl Readers {
    /// Starts them; what is not of this run is read, and not counted.
    pub(crate) fn start(sets: Vec<Assigned>, counting: Counting, stamps: Stamps) -> Readers {
        let (mut readers, mut threads) = (Vec::new(), Vec::new());
        for Assigned { consumers, thread } in sets {
            for (consumer, partitions) in consumers {
                let (expect, expected) = oneshot::channel();
                let reading = read(consumer, counting, stamps, expected);
                readers.push(Reader {
                    partitions,
                    expect,
                    task: thread.runtime.spawn(reading),
                });
            }
            threads.push(thread);
        }
        Readers {
            readers,
            _threads: threads,
        }
    }

    /// Waits until all that was sent is read.
    pub(crate) async fn finish(self, sent: &Sent) -> Result<Counted> {
        let mut counted = Counted::default();
        let of = |partition: &u32| {
            sent.acknowledged
                .get(partition)
                .copied()
                .unwrap_or_default()
        };
        let mut tasks = Vec::new();
        for reader in self.readers {
            // If the reader is gone, it says why.
            let _ = reader.expect.send(reader.partitions.iter().map(of).sum());
            tasks.push(reader.task);
        }
        for task in tasks {
            counted.merge(&task.await??);
        }
        Ok(counted)
    }
}

/// Reads until as many are there as were sent.
async fn read(
    mut consumer: Consumer,
    counting: Counting,
    stamps: Stamps,
    mut expected: oneshot::Receiver<u64>,
) -> Result<Counted> {
    let mut counted = Counted::default();
    let (mut seen, mut sent, mut deadline) = (0_u64, None, Instant::now());
    while sent.is_none_or(|sent| seen < sent) {
        let batch = tokio::select! {
            told = &mut expected, if sent.is_none() => {
                // The sender says why it has ended without a number.
                sent = Some(told.context("sending has failed")?);
                deadline = Instant::now() + DRAIN;
                continue;
            }
            () = sleep_until(deadline), if sent.is_some() => {
                bail!("{seen} records were read, of {}", sent.unwrap_or_default());
            }
            batch = consumer.recv_batch() => batch?,
        };
        let now = Instant::now();
        for value in batch.iter().filter_map(|record| record.value) {
            let Some(intended) = stamps.read(value) else {
                continue;
            };
            seen += 1;
            let bytes = u64::try_from(value.len()).expect("lengths fit into 64 bits");
            counted.add(&counting, (intended, now), 1, bytes);
        }
    }
    Ok(counted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_share_all_partitions_and_none_is_idle() {
        let partitions = [0, 1, 2, 3, 4];
        assert_eq!(shares(&partitions, 2).unwrap(), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(shares(&partitions, 5).unwrap().len(), 5);
        assert!(shares(&partitions, 6).is_err());
        assert!(shares(&partitions, 0).is_err());
    }
}
