//! From a producer to a consumer, at a fixed rate: how long a record takes from when it was to be
//! sent until it is read.

use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use highwater_client::{ClientBuilder, TopicName};
use serde::Serialize;

use crate::batching::Batching;
use crate::content::Content;
use crate::cpu::Usage;
use crate::latency::Percentiles;
use crate::limits::per_second;
use crate::mixed::{self, MixedLoad};
use crate::produce::ProduceLoad;
use crate::progress::Progress;

/// What to send and to read.
#[derive(Debug, Clone)]
pub struct EndToEndLoad {
    /// Through which topic. What others write to it is read too, and not counted.
    pub topic: TopicName,
    /// What records hold; values have at least [`STAMP_BYTES`](crate::STAMP_BYTES).
    pub content: Content,
    /// Records a second.
    pub rate: u32,
    /// How they are batched.
    pub batching: Batching,
    /// How long nothing is counted.
    pub warm_up: Duration,
    /// How long is counted.
    pub duration: Duration,
    /// Seeds the values and the number of the run.
    pub seed: u64,
    /// Processes of the cluster whose processor time counts.
    pub server_pids: Vec<u32>,
    /// Told what is acknowledged, while it runs.
    pub progress: Arc<Progress>,
}

/// What came of it.
#[derive(Debug, Clone, Serialize)]
pub struct EndToEndReport {
    /// Records that were to be sent while it counted, however late they were.
    pub records: u64,
    /// How many of them never were: the load had fallen too far behind. Each is among the latencies, as
    /// late as it was then. All others were acknowledged and read.
    pub unsent: u64,
    /// How long it counted.
    pub seconds: f64,
    /// Records read a second, while it counted.
    pub records_per_second: u64,
    /// Bytes of their values a second.
    pub bytes_per_second: u64,
    /// From when a record was to be sent to when it was read.
    pub read: Percentiles,
    /// From when a record was to be sent to its acknowledgement.
    pub acknowledged: Percentiles,
    /// What that took, for what was acknowledged.
    #[serde(flatten)]
    pub usage: Usage,
}

/// Sends, reads and counts.
///
/// # Errors
/// When a record is not acknowledged or not read, or nothing is to be sent while it counts.
pub async fn end_to_end(cluster: &ClientBuilder, load: &EndToEndLoad) -> Result<EndToEndReport> {
    let run = mixed::run(cluster, &load.mixed()).await?;
    let records = run.read.latencies.count();
    if records == 0 {
        bail!("nothing was to be sent within {:?}", load.duration);
    }
    Ok(EndToEndReport {
        records,
        unsent: run.unsent,
        seconds: load.duration.as_secs_f64(),
        records_per_second: per_second(run.read.records, load.duration),
        bytes_per_second: per_second(run.read.bytes, load.duration),
        read: run.read.latencies.percentiles(),
        acknowledged: run.acknowledged.latencies.percentiles(),
        usage: run.usage(),
    })
}

impl EndToEndLoad {
    /// One producer, and one consumer of all partitions.
    fn mixed(&self) -> MixedLoad {
        let produce = ProduceLoad {
            topic: self.topic.clone(),
            content: self.content,
            producers: 1,
            batching: self.batching,
            rate: Some(self.rate),
            warm_up: self.warm_up,
            duration: self.duration,
            seed: self.seed,
            server_pids: self.server_pids.clone(),
            progress: Arc::clone(&self.progress),
        };
        MixedLoad {
            produce,
            consumers: 1,
            fan_out: NonZeroU8::MIN,
            fetch_bytes: None,
        }
    }
}
