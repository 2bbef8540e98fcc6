//! Producing as fast as it goes, or at a fixed rate.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use highwater_client::{Client, TopicName};
use serde::Serialize;
use tokio::time::Instant;

use crate::batching::Batching;
use crate::content::Content;
use crate::counted::Counting;
use crate::cpu::{Cpus, Usage};
use crate::latency::{Latencies, Percentiles};
use crate::limits::per_second;
use crate::pace::Window;
use crate::producers::{Acknowledged, Producers};
use crate::progress::Progress;

/// What to send.
#[derive(Debug, Clone)]
pub struct ProduceLoad {
    /// Where to.
    pub topic: TopicName,
    /// What records hold.
    pub content: Content,
    /// How many producers send side by side, each with an identity of its own.
    pub producers: usize,
    /// How each of them batches.
    pub batching: Batching,
    /// Records a second of all producers together; nothing: each sends when there is room.
    pub rate: Option<u32>,
    /// How long nothing is counted.
    pub warm_up: Duration,
    /// How long is counted.
    pub duration: Duration,
    /// Seeds the values.
    pub seed: u64,
    /// Processes of the cluster whose processor time counts.
    pub server_pids: Vec<u32>,
    /// Told what is acknowledged, while it runs.
    pub progress: Arc<Progress>,
}

/// What came of it.
#[derive(Debug, Clone, Serialize)]
pub struct ProduceReport {
    /// Records acknowledged while it counted.
    pub records: u64,
    /// Their values, in bytes.
    pub bytes: u64,
    /// How long it counted.
    pub seconds: f64,
    /// Records a second.
    pub records_per_second: u64,
    /// Bytes of values a second.
    pub bytes_per_second: u64,
    /// Records that were to be sent while it counted, at a fixed rate, and never were: the load had
    /// fallen too far behind. Each is among the latencies, as late as it was then.
    pub unsent: u64,
    /// From when a record was to be sent to its acknowledgement. At a fixed rate that is the time
    /// that the rate says, however late it was sent: no coordinated omission.
    #[serde(flatten)]
    pub latency: Percentiles,
    /// What that took.
    #[serde(flatten)]
    pub usage: Usage,
}

/// Sends the load and counts. Without a fixed rate, a run in which nothing was acknowledged counts on
/// until its last records are: a cluster that stands still for some seconds has a rate too.
///
/// # Errors
/// When a record is not acknowledged, or at a fixed rate none was due while it counted.
pub async fn produce(client: &Client, load: &ProduceLoad) -> Result<ProduceReport> {
    Ok(measure(client, load).await?.0)
}

/// The same, with all latencies.
pub(crate) async fn measure(
    client: &Client,
    load: &ProduceLoad,
) -> Result<(ProduceReport, Latencies)> {
    load.progress.begin("produce");
    let window = Window::new(Instant::now(), load.warm_up, load.duration);
    let mut producers = Producers::start(client, load, Counting::new(window, load), None)?;
    producers.until(window.from).await?;
    let cpus = Cpus::start(&load.server_pids)?;
    producers.until(window.to).await?;
    let used = cpus.used()?;
    let (Acknowledged { within, behind }, sent) = producers.drain().await?;
    let (counted, duration, used) = match load.rate {
        None if within.records == 0 => (behind, window.from.elapsed(), cpus.used()?),
        _ => (within, load.duration, used),
    };
    // At a fixed rate the late ones have latencies, too: then it was too high.
    if counted.latencies.count() == 0 {
        bail!("no record was due within {duration:?}: give a higher rate, or a longer run");
    }
    let report = ProduceReport {
        records: counted.records,
        bytes: counted.bytes,
        seconds: duration.as_secs_f64(),
        records_per_second: per_second(counted.records, duration),
        bytes_per_second: per_second(counted.bytes, duration),
        unsent: sent.unsent.count(),
        latency: counted.latencies.percentiles(),
        usage: used.by(counted.records, counted.bytes),
    };
    Ok((report, counted.latencies))
}
