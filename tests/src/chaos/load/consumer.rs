//! Consumers of ours: all partitions, from the beginning, without an end.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::FutureExt;
use highwater_client::{Admin, ConsumeError, ConsumedRecord, Consumer, StartAt, TopicPartition};
use highwater_engine::testing::history::ReadRecord;
use highwater_record::Offset;

use super::{FIRST_CONSUMER, Shared, producer::connect, topic_name, topic_partition, value_of};
use crate::chaos::recorder::Recorder;
use crate::clock::now;

/// How long it is waited for a record before it is looked whether this is over.
const GLANCE: Duration = Duration::from_millis(100);

/// How many records are taken at once.
const POLL_RECORDS_MAX: usize = 1_000;

/// How often another partition is replayed.
const REPLAY_INTERVAL: Duration = Duration::from_secs(2);

/// How a consumer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Manner {
    /// Everything once, over QUIC.
    Quic,
    /// The same over TCP.
    Tcp,
    /// Over TCP, and one partition after the other from its start again: so sealed files are mapped, and
    /// lent to sockets, while retention takes them away.
    Replay,
}

pub(super) fn run(
    client: u64,
    manner: Manner,
    shared: &Arc<Shared>,
) -> anyhow::Result<Vec<PathBuf>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let connected = connect(shared.reach.client(manner == Manner::Quic)).await?;
        let mut reader = Reader {
            consumer: connected.consumer().build(),
            admin: connected.admin().leader_wait(Duration::ZERO),
            positions: vec![0; shared.partitions.len()],
            recorder: shared.recorder(client, false),
            number: usize::try_from(client - FIRST_CONSUMER)?,
            shared,
        };
        reader.begin().await?;
        let (mut replays, mut replayed_at) = (0, Instant::now());
        while !shared.is_read.load(Ordering::Relaxed) {
            if manner == Manner::Replay && replayed_at.elapsed() >= REPLAY_INTERVAL {
                reader.replay(replays % shared.partitions.len()).await?;
                (replays, replayed_at) = (replays + 1, Instant::now());
            }
            reader.poll().await?;
        }
        reader.recorder.finish()
    })
}

struct Reader<'a> {
    consumer: Consumer,
    admin: Admin,
    /// The first offset of each partition that was not read.
    positions: Vec<i64>,
    recorder: Recorder,
    number: usize,
    shared: &'a Shared,
}

impl Reader<'_> {
    async fn begin(&mut self) -> anyhow::Result<()> {
        for partition in &self.shared.partitions {
            if partition.index == 0 {
                let topic = topic_name(partition);
                // While the metadata cannot be had, nothing is assigned.
                while self
                    .consumer
                    .assign_topic(&topic, StartAt::Offset(Offset::ZERO))
                    .await
                    .is_err()
                {
                    tokio::time::sleep(GLANCE).await;
                }
            }
        }
        Ok(())
    }

    /// What is there now, and as long for the first record as there is patience.
    async fn poll(&mut self) -> anyhow::Result<()> {
        let Ok(first) = tokio::time::timeout(GLANCE, self.consumer.recv()).await else {
            return Ok(());
        };
        let mut polled: BTreeMap<usize, Vec<ReadRecord>> = BTreeMap::new();
        let mut next = Some(first);
        for left in (0..POLL_RECORDS_MAX).rev() {
            match next {
                None => break,
                Some(Ok(record)) => self.take(&record, &mut polled)?,
                Some(Err(error)) => {
                    self.write(polled)?;
                    return self.meet(error).await;
                }
            }
            // What is taken out is to be looked at.
            next = (left > 0)
                .then(|| self.consumer.recv().now_or_never())
                .flatten();
        }
        self.write(polled)
    }

    fn take(
        &self,
        record: &ConsumedRecord,
        polled: &mut BTreeMap<usize, Vec<ReadRecord>>,
    ) -> anyhow::Result<()> {
        let at = &record.partition;
        let Some(place) = self.shared.place(at.topic.as_str(), at.partition) else {
            bail!("a record of {at}, which nobody asked for");
        };
        let record = ReadRecord {
            offset: i64::try_from(record.offset.0)?,
            value: value_of(record.value.as_deref()),
        };
        polled.entry(place).or_default().push(record);
        Ok(())
    }

    fn write(&mut self, polled: BTreeMap<usize, Vec<ReadRecord>>) -> anyhow::Result<()> {
        for (place, records) in polled {
            let end = records.last().map_or(0, |last| last.offset + 1);
            let from = std::mem::replace(&mut self.positions[place], end);
            // The checker forgives a gap that retention has passed by the end of the run.
            let has_gap = (from..)
                .zip(&records)
                .any(|(offset, it)| it.offset != offset);
            ensure!(
                !(has_gap && self.shared.has_retention),
                "{}: not all from {from} to {end} was given",
                self.shared.partitions[place]
            );
            self.recorder.polled(now(), place, from, records)?;
            if let Some(reading) = self.shared.reads.get(self.number) {
                reading.reached(place, end);
            }
        }
        Ok(())
    }

    /// Goes to the start of a partition's log, and tells where that is; nothing if nobody says so now.
    async fn rewind(&mut self, place: usize) -> anyhow::Result<Option<i64>> {
        let partition = topic_partition(&self.shared.partitions[place]);
        let start = match self.shared.has_retention {
            true => self.admin.offset(&partition, StartAt::Earliest).await.ok(),
            false => Some(Offset::ZERO),
        };
        let Some(start) = start else {
            return Ok(None);
        };
        self.consumer.seek(&partition, StartAt::Offset(start))?;
        self.positions[place] = i64::try_from(start.0)?;
        Ok(Some(self.positions[place]))
    }

    async fn replay(&mut self, place: usize) -> anyhow::Result<()> {
        if let Some(start) = self.rewind(place).await? {
            self.recorder.assigned(now(), place, start)?;
        }
        Ok(())
    }

    /// A position was refused. The checker says whether the log's start is a reason for it.
    async fn refused(&mut self, at: &TopicPartition) -> anyhow::Result<()> {
        let Some(place) = self.shared.place(at.topic.as_str(), at.partition) else {
            bail!("a refusal of {at}, which nobody asked for");
        };
        let from = self.positions[place];
        while !self.shared.is_read.load(Ordering::Relaxed) {
            if let Some(start) = self.rewind(place).await? {
                return self.recorder.out_of_range(now(), place, from, start);
            }
            tokio::time::sleep(GLANCE).await;
        }
        Ok(())
    }

    /// Whatever it is, the consumer goes on; what must not be is written down.
    async fn meet(&mut self, error: ConsumeError) -> anyhow::Result<()> {
        match error {
            ConsumeError::OffsetOutOfRange { partition, .. } => self.refused(&partition).await,
            ConsumeError::CorruptBatch { .. } | ConsumeError::BatchTooLarge { .. } => {
                bail!("a consumer was given what it cannot read: {error}")
            }
            _ => Ok(()),
        }
    }
}
