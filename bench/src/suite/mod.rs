//! The suite that `bench cluster` runs: the machine's own rates, then the cluster's, in one run.

mod ceilings;
mod variants;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use highwater_client::{Acks, Client, Compression, Datagrams, NewTopic, TopicName};
use serde::Serialize;

use crate::batching::Batching;
use crate::cluster::LocalCluster;
use crate::consume::{ConsumeLoad, ConsumeReport, consume};
use crate::cpu::{StealMeter, Usage};
use crate::latency::Percentiles;
use crate::limits::Ceiling;
use crate::limits::disk::Limit;
use crate::pipeline::{
    self, BLOCK_BYTES, BarePath, Files, PeerTransport, PipelineLoad, PipelineReport,
};
use crate::probe::DiskProbe;
use crate::produce::{ProduceLoad, ProduceReport, produce};
use crate::progress::Progress;
use crate::spread::Spread;

use ceilings::{Ceilings, REPLICAS};

/// Bytes of a topic's log files: what is prepared ahead for all replicas must find room on one
/// disk.
const SEGMENT_BYTES: u64 = 128 << 20;

/// What a partition retains where nothing is read back, and files are steady or it is written to in many turns:
/// one sealed file stays beside the one that is written.
const RETENTION_BYTES: u64 = SEGMENT_BYTES / 2;

/// What the nodes keep to be recycled where files are steady, in bytes: all that a run writes at a
/// gigabyte a second and more.
const RECYCLE_BYTES: u64 = 16 << 30;

/// But no more than this part of the disk's free room each. Beside what three nodes keep lie the files of the bare
/// path, and those of a thousand partitions, which have no use for large ones.
const RECYCLE_DIVISOR: u64 = 12;

/// What to measure.
#[derive(Debug, Clone)]
pub struct Suite {
    /// How often each; the median counts.
    pub runs: usize,
    /// How long each produces.
    pub duration: Duration,
    /// How long nothing is counted before.
    pub warm_up: Duration,
    /// The size of a record, in bytes.
    pub record_bytes: usize,
    /// Partitions of the topics.
    pub partitions: u32,
    /// Producers side by side, where as much is sent as is acknowledged.
    pub producers: usize,
    /// Rates for latency, in records a second.
    pub rates: Vec<u32>,
    /// Milliseconds that a batch waits for more, at those of them at which more comes so soon.
    pub linger_ms: f64,
    /// Clients over QUIC, or over TCP.
    pub quic: bool,
    /// What carries the links between nodes, and those of the bare path.
    pub peer_transport: PeerTransport,
    /// The largest UDP payload that QUIC tries; nothing: what loopback takes.
    pub datagram_bytes: Option<u16>,
    /// Whether files are made for each run, or were those of the run before.
    pub files: Files,
    /// Whether other loads are measured too: one producer, small records, many partitions.
    pub variants: bool,
    /// Told what gets through, while it runs.
    pub progress: Arc<Progress>,
}

/// What is sent, and where to.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Shape {
    /// Partitions of the topic.
    pub partitions: u32,
    /// Producers side by side.
    pub producers: usize,
    /// The size of a record, in bytes.
    pub record_bytes: usize,
    /// The most that a batch holds, in bytes.
    pub batch_bytes: usize,
    /// The most that a producer has under way, in bytes.
    pub memory_bytes: usize,
    /// Milliseconds that a batch waits for more.
    pub linger_ms: f64,
    /// How long nothing is counted before.
    #[serde(skip)]
    pub warm_up: Duration,
}

impl Suite {
    /// Its own load.
    fn shape(&self) -> Shape {
        Shape {
            partitions: self.partitions,
            producers: self.producers,
            record_bytes: self.record_bytes,
            batch_bytes: 1 << 20,
            memory_bytes: 16 << 20,
            linger_ms: 5.0,
            warm_up: self.warm_up,
        }
    }

    /// The load at so many records a second.
    fn paced_shape(&self, rate: u32) -> Shape {
        let more_comes = f64::from(rate) * self.linger_ms >= 1e3;
        Shape {
            producers: 1,
            batch_bytes: 256 << 10,
            linger_ms: if more_comes { self.linger_ms } else { 0.0 },
            ..self.shape()
        }
    }
}

/// What was taken of processors and disks for what was acknowledged.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Cost {
    /// Processor seconds of the servers for each 10^9 bytes.
    pub server_cpu_seconds_per_gb: Spread,
    /// The same of the client.
    pub client_cpu_seconds_per_gb: Spread,
    /// Processor seconds of the servers for a million records.
    pub server_cpu_seconds_per_million: Spread,
    /// The same of the client.
    pub client_cpu_seconds_per_million: Spread,
    /// Bytes that the servers sent to a disk for each byte of values.
    pub disk_bytes_per_byte: Spread,
}

impl Cost {
    fn of<'a>(reports: impl IntoIterator<Item = &'a ProduceReport>) -> Cost {
        let usages: Vec<&Usage> = reports.into_iter().map(|it| &it.usage).collect();
        // The servers are named, and belong to the same user.
        let known =
            |of: fn(&Usage) -> Option<f64>| spread(&usages, |it| of(it).unwrap_or_default());
        Cost {
            server_cpu_seconds_per_gb: known(|it| it.server_cpu_seconds_per_gb),
            client_cpu_seconds_per_gb: spread(&usages, |it| it.client_cpu_seconds_per_gb),
            server_cpu_seconds_per_million: known(|it| it.server_cpu_seconds_per_million),
            client_cpu_seconds_per_million: spread(&usages, |it| it.client_cpu_seconds_per_million),
            disk_bytes_per_byte: known(|it| it.disk_bytes_per_byte),
        }
    }
}

/// A figure of the suite, as it is there.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "figure", rename_all = "snake_case")]
pub enum Figure {
    /// The disk alone, one synced write after the other.
    Disk(Limit),
    /// Loopback alone, by what clients talk.
    Loopback(Ceiling),
    /// The bare replicated path; there is none beside a cluster of fewer than three nodes.
    Pipeline(PipelineReport),
    /// As much as is acknowledged.
    Throughput {
        /// Values acknowledged, in 10^6 bytes a second.
        mb_per_second: Spread,
        /// What that took.
        #[serde(flatten)]
        cost: Cost,
        /// What all replicas wrote together, by what the disk alone took in synced writes of
        /// 1 MiB into files prepared alike.
        ratio_to_disk: f64,
        /// What is acknowledged, by what the bare path acknowledged right before: the median of the
        /// runs' ratios. None if it was not measured.
        ratio_to_pipeline: Option<f64>,
    },
    /// As much as is acknowledged of another load.
    Variant {
        /// The load.
        shape: Shape,
        /// Values acknowledged, in 10^6 bytes a second.
        mb_per_second: Spread,
        /// Records acknowledged a second.
        records_per_second: Spread,
        /// What that took.
        #[serde(flatten)]
        cost: Cost,
        /// By the load that it takes turns with, in bytes a second: the median of the turns' ratios.
        ratio: f64,
        /// That load.
        of: Shape,
        /// What was acknowledged of that one, in 10^6 bytes a second.
        of_mb_per_second: Spread,
        /// By what the bare path acknowledged of as large batches to as many partitions: the median of
        /// the turns' ratios. None if it was not measured.
        ratio_to_pipeline: Option<f64>,
    },
    /// Acknowledgements at a fixed rate, from when each record was to be sent.
    Latency {
        /// Records a second.
        rate: u32,
        /// Milliseconds that a batch waited for more.
        linger_ms: f64,
        /// In milliseconds.
        p50_ms: Spread,
        /// 99 of 100.
        p99_ms: Spread,
        /// 999 of 1,000.
        p999_ms: Spread,
        /// The median by that of one synced write of 4 KiB.
        ratio_to_disk: f64,
        /// The median by that of the bare path, whose batches are of 4 KiB, at the same rate; none
        /// where the disk could not write each record by itself, and the path would only queue.
        ratio_to_pipeline: Option<f64>,
        /// One synced write of 4 KiB beside it, 200 of them a second, in milliseconds.
        disk_p50_ms: Spread,
        /// 99 of 100 of these.
        disk_p99_ms: Spread,
        /// The longest of these.
        disk_max_ms: Spread,
        /// What part of the processors' time the machine was not given, from 0 to 1.
        stolen: Spread,
    },
    /// Reading back what was produced.
    Consume {
        /// 10^6 bytes a second.
        mb_per_second: Spread,
        /// Processor seconds of the servers for each 10^9 bytes.
        server_cpu_seconds_per_gb: Spread,
        /// By what one connection carries over loopback.
        ratio_to_loopback: f64,
    },
}

/// What is run.
#[derive(Debug, Clone, Copy)]
pub struct Processes<'a> {
    /// The server, as `highwater`.
    pub executable: &'a Path,
    /// The words with which it is a node of the [bare path](crate::pipeline::measure).
    pub node_words: &'a [&'a str],
}

impl Processes<'_> {
    async fn pipeline(&self, folder: &Path, load: &PipelineLoad) -> Result<PipelineReport> {
        pipeline::measure(self.executable, self.node_words, folder, load).await
    }

    async fn bare_path(&self, folder: &Path, load: &PipelineLoad) -> Result<BarePath> {
        BarePath::start(self.executable, self.node_words, folder, load).await
    }
}

/// Runs the suite on a cluster of `nodes` processes below `folder`, and shows each figure.
///
/// # Errors
/// When a node does not start, a record is not acknowledged, or the disk cannot be measured.
pub async fn run(
    processes: &Processes<'_>,
    folder: &Path,
    nodes: u16,
    set: &[String],
    suite: &Suite,
    mut show: impl FnMut(Figure) -> Result<()>,
) -> Result<()> {
    let ceilings = Ceilings::measure(folder, suite, &mut show).await?;
    let transport = match suite.peer_transport {
        PeerTransport::Quic => "quic",
        PeerTransport::Tcp => "tcp",
    };
    let recycle_bytes = match suite.files {
        Files::Fresh => 0,
        Files::Steady => {
            let volume = rustix::fs::statvfs(folder)?;
            RECYCLE_BYTES.min(volume.f_bavail * volume.f_frsize / RECYCLE_DIVISOR)
        }
    };
    let own = [
        format!("peer_transport={transport}"),
        format!("node.recycle_bytes={recycle_bytes}"),
    ];
    let datagrams = suite
        .datagram_bytes
        .map(|bytes| format!("quic.loopback_datagram_bytes={bytes}"));
    let set = [&own, datagrams.as_slice(), set].concat();
    let cluster = LocalCluster::start(processes.executable, folder, nodes, &set)?;
    let datagrams = suite
        .datagram_bytes
        .map_or_else(Datagrams::default, Datagrams::of);
    let client = cluster.connect(suite.quic, datagrams).await?;
    let mut measured = Measured {
        client,
        processes,
        folder,
        cluster: &cluster,
        pids: cluster.pids(),
        suite,
        ceilings,
        topics: 0,
    };
    let shape = suite.shape();
    if suite.files == Files::Steady {
        // Twice as long as a run: new blocks are slower, and that would run out of written ones.
        let warm_up = 2 * shape.warm_up + suite.duration;
        let filling = Shape { warm_up, ..shape };
        measured.run(filling, Goal::Fill).await?;
    }
    measured.throughput(shape, nodes, &mut show).await?;
    for &rate in &suite.rates {
        let bare = measured.bare_latency(rate, nodes, &mut show).await?;
        show(measured.latency(rate, bare).await?)?;
    }
    if suite.variants {
        measured.variants(nodes, &mut show).await?;
    }
    drop(measured);
    cluster.stop()
}

struct Measured<'a> {
    client: Client,
    processes: &'a Processes<'a>,
    /// On the nodes' disk.
    folder: &'a Path,
    cluster: &'a LocalCluster,
    pids: Vec<u32>,
    suite: &'a Suite,
    ceilings: Ceilings,
    topics: u32,
}

/// What a run is to measure.
#[derive(Debug, Clone, Copy)]
enum Goal {
    /// Nothing: it leaves files to the next. With retention it would write the same few over and over.
    Fill,
    /// How much is acknowledged.
    Produce,
    /// That, and how fast it is read back.
    ProduceAndConsume,
    /// How long acknowledgements take at so many records a second.
    Latency { rate: u32 },
}

/// What a topic was filled with, and what came of it.
struct Run {
    produced: ProduceReport,
    /// If it was read back.
    consumed: Option<ConsumeReport>,
    /// The disk, while that was sent at a rate.
    disk: Option<Percentiles>,
    /// The part of the processors' time that was taken meanwhile.
    stolen: f64,
}

impl Measured<'_> {
    /// A new topic, with files of `segment_bytes`.
    async fn topic(
        &mut self,
        partitions: u32,
        segment_bytes: u64,
        retention_bytes: Option<u64>,
    ) -> Result<TopicName> {
        self.topics += 1;
        let topic = TopicName::new(&format!("bench-{}", self.topics))?;
        let mut new = NewTopic::new(&topic)
            .partitions(partitions)
            .config("segment.bytes", segment_bytes.to_string());
        if let Some(bytes) = retention_bytes {
            new = new.config("retention.bytes", bytes.to_string());
        }
        self.client.admin().create_topic(new).await?;
        Ok(topic)
    }

    fn load(&self, topic: TopicName, shape: Shape, rate: Option<u32>) -> ProduceLoad {
        ProduceLoad {
            topic,
            content: shape.record_bytes.into(),
            producers: shape.producers,
            batching: Batching {
                batch_bytes: shape.batch_bytes,
                linger: Duration::from_secs_f64(shape.linger_ms / 1e3),
                memory_bytes: shape.memory_bytes,
                compression: Compression::None,
                acks: Acks::All,
            },
            rate,
            warm_up: shape.warm_up,
            duration: self.suite.duration,
            seed: 1,
            server_pids: self.pids.clone(),
            progress: Arc::clone(&self.suite.progress),
        }
    }

    /// Fills a topic and deletes it: the next run has its files, if they are kept.
    async fn run(&mut self, shape: Shape, goal: Goal) -> Result<Run> {
        let is_retained = self.suite.files == Files::Steady && matches!(goal, Goal::Produce);
        let retention_bytes = is_retained.then_some(RETENTION_BYTES);
        let topic = self
            .topic(shape.partitions, SEGMENT_BYTES, retention_bytes)
            .await?;
        let rate = match goal {
            Goal::Latency { rate } => Some(rate),
            Goal::Fill | Goal::Produce | Goal::ProduceAndConsume => None,
        };
        let load = self.load(topic.clone(), shape, rate);
        let probe = rate.map(|_| DiskProbe::start(self.folder)).transpose()?;
        let steal = StealMeter::start()?;
        let produced = produce(&self.client, &load).await?;
        let stolen = steal.share()?;
        let disk = probe.map(DiskProbe::end).transpose()?;
        let consumed = match goal {
            Goal::Fill | Goal::Produce | Goal::Latency { .. } => None,
            Goal::ProduceAndConsume => {
                let load = ConsumeLoad {
                    topic: topic.clone(),
                    fetch_bytes: None,
                    server_pids: self.pids.clone(),
                    progress: Arc::clone(&self.suite.progress),
                };
                Some(consume(&self.client, &load).await?)
            }
        };
        self.client.admin().delete_topic(&topic).await?;
        self.cluster.wait_until_empty().await?;
        Ok(Run {
            produced,
            consumed,
            disk: disk.map(|latencies| latencies.percentiles()),
            stolen,
        })
    }

    /// Leaves the disk alone for as long as a run takes. One that is shared may take some 15 GB at full speed and
    /// then a third of that: whoever came right after the other would pay for both.
    async fn rest(&self) {
        tokio::time::sleep(self.suite.warm_up + self.suite.duration).await;
    }

    /// What the bare path acknowledges, in 10^6 bytes a second.
    async fn bare_turn(&self, path: &mut BarePath) -> Result<f64> {
        self.rest().await;
        path.run().await
    }

    /// Shows what is acknowledged, beside the bare path, and what is read.
    /// They take turns, since what a shared disk gives changes by half within minutes.
    async fn throughput(
        &mut self,
        shape: Shape,
        nodes: u16,
        show: &mut impl FnMut(Figure) -> Result<()>,
    ) -> Result<()> {
        let mut path = match nodes >= REPLICAS {
            true => {
                let load = ceilings::pipeline_load(self.suite);
                Some(self.processes.bare_path(self.folder, &load).await?)
            }
            false => None,
        };
        let (mut produced, mut consumed, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..self.suite.runs {
            let bare = match &mut path {
                Some(path) => Some(self.bare_turn(path).await?),
                None => None,
            };
            self.rest().await;
            let run = self.run(shape, Goal::ProduceAndConsume).await?;
            ratios.extend(bare.map(|bare| megabytes(run.produced.bytes_per_second) / bare));
            produced.push(run.produced);
            consumed.extend(run.consumed);
        }
        if let Some(path) = path {
            show(Figure::Pipeline(path.report()))?;
        }
        let mb_per_second = spread(&produced, |it| megabytes(it.bytes_per_second));
        let median = mb_per_second.median;
        show(Figure::Throughput {
            mb_per_second,
            cost: Cost::of(&produced),
            ratio_to_disk: self.ceilings.disk_ratio(median, nodes),
            ratio_to_pipeline: (!ratios.is_empty()).then(|| spread(&ratios, |it| *it).median),
        })?;
        let mb_per_second = spread(&consumed, |it| megabytes(it.bytes_per_second));
        show(Figure::Consume {
            mb_per_second,
            ratio_to_loopback: self.ceilings.link_ratio(mb_per_second.median),
            server_cpu_seconds_per_gb: spread(&consumed, |it| {
                it.usage.server_cpu_seconds_per_gb.unwrap_or_default()
            }),
        })
    }

    /// The median of the bare path at that rate, in milliseconds, with the disk looked at beside it
    /// as beside the cluster's.
    async fn bare_latency(
        &self,
        rate: u32,
        nodes: u16,
        show: &mut impl FnMut(Figure) -> Result<()>,
    ) -> Result<Option<f64>> {
        if nodes < REPLICAS || !self.ceilings.writes_one_by_one(rate) {
            return Ok(None);
        }
        let load = PipelineLoad {
            batch_bytes: BLOCK_BYTES,
            rate: Some(rate),
            ..ceilings::pipeline_load(self.suite)
        };
        let probe = DiskProbe::start(self.folder)?;
        let report = self.processes.pipeline(self.folder, &load).await?;
        probe.end()?;
        let median = milliseconds(report.latency.p50_us);
        show(Figure::Pipeline(report))?;
        Ok(Some(median))
    }

    /// `bare` is the bare path's median.
    async fn latency(&mut self, rate: u32, bare: Option<f64>) -> Result<Figure> {
        let (mut reports, mut disk, mut stolen) = (Vec::new(), Vec::new(), Vec::new());
        let shape = self.suite.paced_shape(rate);
        for _ in 0..self.suite.runs {
            let run = self.run(shape, Goal::Latency { rate }).await?;
            reports.push(run.produced);
            disk.extend(run.disk);
            stolen.push(run.stolen);
        }
        let p50_ms = spread(&reports, |it| milliseconds(it.latency.p50_us));
        Ok(Figure::Latency {
            rate,
            linger_ms: shape.linger_ms,
            p50_ms,
            p99_ms: spread(&reports, |it| milliseconds(it.latency.p99_us)),
            p999_ms: spread(&reports, |it| milliseconds(it.latency.p999_us)),
            ratio_to_disk: self.ceilings.sync_ratio(p50_ms.median),
            ratio_to_pipeline: bare.map(|bare| p50_ms.median / bare),
            disk_p50_ms: spread(&disk, |it| milliseconds(it.p50_us)),
            disk_p99_ms: spread(&disk, |it| milliseconds(it.p99_us)),
            disk_max_ms: spread(&disk, |it| milliseconds(it.max_us)),
            stolen: spread(&stolen, |it| *it),
        })
    }
}

/// 10^6 bytes.
fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

fn milliseconds(micros: u64) -> f64 {
    Duration::from_micros(micros).as_secs_f64() * 1e3
}

fn spread<T>(runs: &[T], of: impl Fn(&T) -> f64) -> Spread {
    Spread::of(runs.iter().map(of))
}
