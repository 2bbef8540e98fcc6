//! `highwater bench embedded`: one node in this process, in turns with the disk alone.
//!
//! It is here, not in `highwater-bench`, which must not know the server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater::config::Config;
use highwater::setup::{CONFIG_FILE, ClusterPlan, ReservedPorts, make_cluster, reserve_ports};
use highwater::{NewRecord, Node, NodeError, TopicPartition};
use highwater_bench::limits::disk;
use highwater_bench::{CpuMeter, Progress, Spread};
use serde::Serialize;
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::limits::in_scratch;
use super::progress::Bar;
use super::{broken, megabytes, print_durability, seconds, some_seconds, spread_text, with_kind};
use crate::exit::Failure;
use crate::print::Printer;

const DURABILITY: &str =
    "on disk (synced) before the acknowledgement; 1 node, in this process; files fresh";

const TOPIC: &str = "bench";

/// A record and what its batch says of it fit into the MiB of an append.
const RECORD_BYTES_MAX: i64 = 1_000_000;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Where to make a temporary folder. A run writes for all of its time, and is removed behind it.
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    dir: PathBuf,
    /// How many tasks append side by side, each one record after the other. They wait while their partition has
    /// 8 MiB under way. More than 96 MiB in all partitions together are refused, and that ends the run.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    tasks: u32,
    /// The size of a record's value, in bytes. Half of the tasks are in a write while the others gather for
    /// the next, so the defaults make writes of a MiB.
    #[arg(long, value_name = "BYTES", default_value_t = 32 << 10, value_parser = clap::value_parser!(u32).range(1..=RECORD_BYTES_MAX))]
    record_bytes: u32,
    /// Partitions of the topic, among which the tasks are divided.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
    /// How often each is measured; the median counts.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// How long each run is counted, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = some_seconds)]
    seconds: f64,
    /// How long the node is loaded before, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0, value_parser = seconds)]
    warm_up: f64,
}

/// What the node did while it counted.
#[derive(Debug)]
struct Run {
    /// Of values.
    bytes: u64,
    writes: u64,
    time: Duration,
    cpu: Duration,
}

impl Run {
    fn mb_per_second(&self) -> f64 {
        megabytes(self.bytes) / self.time.as_secs_f64()
    }
}

#[derive(Debug, Serialize)]
struct Report {
    record_bytes: u32,
    partitions: u32,
    /// Of values that were acknowledged.
    mb_per_second: Spread,
    appends_per_second: Spread,
    /// Of the whole process.
    cpu_seconds_per_gb: Spread,
    /// Of values, in KiB.
    kib_per_write: Spread,
    /// The disk alone, in synced writes of a MiB.
    disk_mb_per_second: Spread,
    /// Of each run, to the disk's right before it.
    ratio_to_disk: Spread,
}

impl Arguments {
    pub(super) async fn run(self, printer: Printer) -> Result<(), Failure> {
        print_durability(DURABILITY, printer)?;
        let progress = Arc::default();
        let report = Bar::new(None).watch(&progress, self.turns(&progress)).await;
        let report = report.map_err(|error| broken(&error))?;
        printer.line(|| text(&report), || with_kind("embedded", json!(report)))
    }

    async fn turns(&self, progress: &Arc<Progress>) -> Result<Report> {
        let mut turns = Vec::new();
        for _ in 0..self.runs {
            let time = Duration::from_secs_f64(self.seconds);
            let disk = in_scratch(&self.dir, move |dir| disk::large_writes(dir, time)).await?;
            let site = Site::start(&self.dir, 1)?;
            turns.push((self.load(&site.nodes[0], progress).await?, megabytes(disk)));
        }
        let of_node = |of: &dyn Fn(&Run) -> f64| Spread::of(turns.iter().map(|(run, _)| of(run)));
        Ok(Report {
            record_bytes: self.record_bytes,
            partitions: self.partitions,
            mb_per_second: of_node(&Run::mb_per_second),
            appends_per_second: of_node(&|it| {
                it.mb_per_second() * 1e6 / f64::from(self.record_bytes)
            }),
            cpu_seconds_per_gb: of_node(&|it| it.cpu.as_secs_f64() * 1e3 / megabytes(it.bytes)),
            kib_per_write: of_node(&|it| it.bytes as f64 / 1024.0 / it.writes.max(1) as f64),
            disk_mb_per_second: Spread::of(turns.iter().map(|(_, disk)| *disk)),
            ratio_to_disk: Spread::of(turns.iter().map(|(run, disk)| run.mb_per_second() / disk)),
        })
    }

    async fn load(&self, node: &Node, progress: &Arc<Progress>) -> Result<Run> {
        let segment_bytes = disk::FILE_BYTES.to_string();
        let configs = [("segment.bytes", segment_bytes.as_str())];
        node.ensure_topic(TOPIC, self.partitions, &configs).await?;
        let mut value = vec![0; usize::try_from(self.record_bytes)?];
        fastrand::Rng::with_seed(1).fill(&mut value);
        let records: Arc<[NewRecord]> = Arc::new([NewRecord {
            key: None,
            value: Some(value),
        }]);
        let bytes = u64::from(self.record_bytes);
        let mut tasks = JoinSet::<NodeError>::new();
        // Before the load: under that of thousands of tasks, one such call for each took many minutes.
        for partition in 0..self.partitions {
            node.leader(&TopicPartition::new(TOPIC, partition)?).await?;
        }
        for task in 0..self.tasks {
            let partition = TopicPartition::new(TOPIC, task % self.partitions)?;
            let (node, records, progress) = (node.clone(), records.clone(), progress.clone());
            tasks.spawn(async move {
                loop {
                    match node.append(&partition, &records).await {
                        Ok(_) => progress.add(bytes),
                        Err(error) => return error,
                    }
                }
            });
        }
        tokio::select! {
            run = self.count(node, progress) => run,
            Some(ended) = tasks.join_next() => Err(ended?).context("an append has failed"),
        }
    }

    async fn count(&self, node: &Node, progress: &Progress) -> Result<Run> {
        sleep(Duration::from_secs_f64(self.warm_up)).await;
        let writes = node.counters().await?.log_writes;
        let cpu = CpuMeter::start(&[std::process::id()])?;
        let (bytes, start) = (progress.bytes(), Instant::now());
        sleep(Duration::from_secs_f64(self.seconds)).await;
        let run = Run {
            bytes: progress.bytes() - bytes,
            time: start.elapsed(),
            cpu: cpu.used()?,
            writes: node.counters().await?.log_writes - writes,
        };
        ensure!(
            run.bytes > 0,
            "nothing was acknowledged within {} s",
            self.seconds
        );
        Ok(run)
    }
}

/// A cluster in this process and a temporary folder, on whichever ports are free.
pub(super) struct Site {
    pub(super) nodes: Vec<Node>,
    _ports: ReservedPorts,
    _folder: TempDir,
}

impl Site {
    pub(super) fn start(within: &Path, nodes: u32) -> Result<Site> {
        let (folder, ports) = (disk::scratch(within)?, reserve_ports(nodes)?);
        let plan = ClusterPlan {
            nodes,
            base_port: ports.base(),
            ..ClusterPlan::default()
        };
        let homes = make_cluster(&folder.path().join("cluster"), &plan)?;
        let start = |home: &PathBuf| Ok(Node::start(Config::read(&home.join(CONFIG_FILE))?)?);
        Ok(Site {
            nodes: homes.iter().map(start).collect::<Result<_>>()?,
            _ports: ports,
            _folder: folder,
        })
    }
}

/// Tasks that were told to end hold a node a little longer, and it would make files while its folder goes.
impl Drop for Site {
    fn drop(&mut self) {
        for node in &self.nodes {
            // Had it failed while it counted, a call has said so.
            let _ = node.abort();
        }
    }
}

fn text(report: &Report) -> String {
    format!(
        "appended {} MB/s, {:.0} appends/s, {:.0} KiB a write; CPU seconds per GB: {}; {} of the \
         disk's {} MB/s in synced writes of 1 MiB, in turns with it",
        spread_text(&report.mb_per_second),
        report.appends_per_second.median,
        report.kib_per_write.median,
        spread_text(&report.cpu_seconds_per_gb),
        spread_text(&report.ratio_to_disk),
        spread_text(&report.disk_mb_per_second),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_takes_some_time() {
        assert!(some_seconds("0").is_err());
        assert_eq!(some_seconds("0.5"), Ok(0.5));
    }
}
