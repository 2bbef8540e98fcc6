//! Producers and consumers at once: what both sides get through, and how long a record takes from
//! one to the other.

use std::num::NonZeroU8;
use std::time::Duration;

use anyhow::{Result, bail};
use highwater_client::ClientBuilder;
use serde::Serialize;
use tokio::time::Instant;

use crate::counted::{Counted, Counting};
use crate::cpu::{Cpus, Usage, Used};
use crate::latency::Percentiles;
use crate::limits::per_second;
use crate::pace::Window;
use crate::produce::ProduceLoad;
use crate::producers::Producers;
use crate::readers::{Assigned, Readers};
use crate::stamp::Stamps;

/// What to send and to read.
#[derive(Debug, Clone)]
pub struct MixedLoad {
    /// What to send. Records have at least [`STAMP_BYTES`](crate::STAMP_BYTES). What others write to
    /// the topic is read too, and not counted.
    pub produce: ProduceLoad,
    /// How many consumers read side by side, each its share of the partitions.
    pub consumers: usize,
    /// How many times each record is read: there are as many sets of consumers, each with a client and a
    /// thread of its own, as programs would be that follow the same topic.
    pub fan_out: NonZeroU8,
    /// How many bytes of one partition a fetch asks for at most; nothing for the client's default.
    pub fetch_bytes: Option<usize>,
}

/// What one side got through while it counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Side {
    /// How many records.
    pub records: u64,
    /// Their values, in bytes.
    pub bytes: u64,
    /// Records a second.
    pub records_per_second: u64,
    /// Bytes of values a second.
    pub bytes_per_second: u64,
}

/// What came of it. All that was sent was acknowledged and read in the end. What was to be sent at a
/// fixed rate and never was is among the latencies, as late as it was then.
#[derive(Debug, Clone, Serialize)]
pub struct MixedReport {
    /// How long it counted.
    pub seconds: f64,
    /// What was acknowledged.
    pub produced: Side,
    /// What was read; a record counts as often as it was.
    pub consumed: Side,
    /// Records that were to be sent while it counted and never were.
    pub unsent: u64,
    /// From when a record was to be sent to its acknowledgement. At a fixed rate that is the time
    /// that the rate says, however late it was sent; otherwise when it was handed to its producer.
    pub acknowledged: Percentiles,
    /// From when a record was to be sent to when it was read.
    pub read: Percentiles,
    /// What that took, for what was acknowledged.
    #[serde(flatten)]
    pub usage: Usage,
}

/// Sends, reads and counts. The producers get a client of the cluster, and each set of consumers a client
/// and a thread.
///
/// # Errors
/// When a record is not acknowledged or not read, or there are none while it counts.
pub async fn mixed(cluster: &ClientBuilder, load: &MixedLoad) -> Result<MixedReport> {
    let duration = load.produce.duration;
    let run = run(cluster, load).await?;
    if run.acknowledged.records == 0 || run.read.records == 0 {
        bail!("nothing was acknowledged, or nothing read, within {duration:?}");
    }
    Ok(MixedReport {
        seconds: duration.as_secs_f64(),
        produced: Side::of(&run.acknowledged, duration),
        consumed: Side::of(&run.read, duration),
        unsent: run.unsent,
        acknowledged: run.acknowledged.latencies.percentiles(),
        read: run.read.latencies.percentiles(),
        usage: run.usage(),
    })
}

impl Side {
    fn of(counted: &Counted, duration: Duration) -> Side {
        Side {
            records: counted.records,
            bytes: counted.bytes,
            records_per_second: per_second(counted.records, duration),
            bytes_per_second: per_second(counted.bytes, duration),
        }
    }
}

/// What both sides have counted.
pub(crate) struct Run {
    pub(crate) acknowledged: Counted,
    pub(crate) read: Counted,
    /// Records that were due while it counted and never sent.
    pub(crate) unsent: u64,
    used: Used,
}

impl Run {
    /// What it took, for what was acknowledged.
    pub(crate) fn usage(&self) -> Usage {
        self.used
            .by(self.acknowledged.records, self.acknowledged.bytes)
    }
}

pub(crate) async fn run(cluster: &ClientBuilder, load: &MixedLoad) -> Result<Run> {
    let produce = &load.produce;
    let client = &cluster.clone().connect().await?;
    let mut consumers = Vec::new();
    for _ in 0..load.fan_out.get() {
        consumers.push(Assigned::at_the_end(cluster, load).await?);
    }
    produce.progress.begin("produce");
    let window = Window::new(Instant::now(), produce.warm_up, produce.duration);
    let counting = Counting::new(window, produce);
    let stamps = Stamps::new(produce.seed, window.start);
    let mut producers = Producers::start(client, produce, counting, Some(stamps))?;
    let readers = Readers::start(consumers, counting, stamps);
    producers.until(window.from).await?;
    let cpus = Cpus::start(&produce.server_pids)?;
    producers.until(window.to).await?;
    let used = cpus.used()?;
    let (acknowledged, sent) = producers.drain().await?;
    let mut read = readers.finish(&sent).await?;
    read.latencies.merge(&sent.unsent);
    Ok(Run {
        acknowledged: acknowledged.within,
        read,
        unsent: sent.unsent.count(),
        used,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_side_is_what_was_counted_by_its_time() {
        let counted = Counted {
            records: 3_000,
            bytes: 6_000_000,
            ..Counted::default()
        };
        let side = Side::of(&counted, Duration::from_secs(2));
        assert_eq!(side.records_per_second, 1_500);
        assert_eq!(side.bytes_per_second, 3_000_000);
    }
}
