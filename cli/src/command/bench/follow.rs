//! `highwater bench follow`: how soon a service that embeds a node has a record, at each replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use highwater::{NewRecord, Node, NodeError, Offset, TopicPartition};
use highwater_bench::{CpuMeter, Latencies, Pacer, Percentiles, Progress};
use serde::Serialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::embedded::Site;
use super::progress::Bar;
use super::{broken, percentiles_text, print_durability, seconds, some_seconds, with_kind};
use crate::exit::Failure;
use crate::print::Printer;

const DURABILITY: &str = "on disk (synced) on 2 of 3 before the acknowledgement; 3 nodes, in this \
                          process and on one disk; files fresh";

const TOPIC: &str = "bench";
const NODES: u32 = 3;
const RECORD_BYTES: usize = 1_024;

/// With so many appends unanswered the rate is taken to be too high.
const APPENDS_MAX: usize = 100_000;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Where to make a temporary folder.
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    dir: PathBuf,
    /// Appends a second, each of one record of 1 KiB. Latency counts from when it was due.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// How long it is counted, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 5.0, value_parser = some_seconds)]
    seconds: f64,
    /// How long it runs before, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0, value_parser = seconds)]
    warm_up: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    rate: u32,
    /// Until `Node::follow` gives a record there.
    at_leader: Percentiles,
    at_followers: [Percentiles; 2],
    /// What the whole process took, the warm-up included.
    processors: f64,
}

impl Arguments {
    pub(super) async fn run(self, printer: Printer) -> Result<(), Failure> {
        print_durability(DURABILITY, printer)?;
        let progress = Arc::default();
        let report = Bar::new(None)
            .watch(&progress, self.measure(&progress))
            .await;
        let report = report.map_err(|error| broken(&error))?;
        printer.line(|| text(&report), || with_kind("follow", json!(report)))
    }

    async fn measure(&self, progress: &Progress) -> Result<Report> {
        let mut site = Site::start(&self.dir, NODES)?;
        let partition = TopicPartition::new(TOPIC, 0)?;
        for node in &site.nodes {
            node.ensure_topic(TOPIC, 1, &[]).await?;
        }
        // Who is asked first leads. A cluster's first partition prefers this node, so it goes on leading.
        let leader = site.nodes[0].leader(&partition).await?;
        site.nodes.sort_by_key(|node| node.id() != leader);
        let interval = Duration::from_secs(1) / self.rate;
        let records_in = |seconds| {
            let time = Duration::from_secs_f64(seconds);
            u32::try_from(time.as_nanos().div_ceil(interval.as_nanos())).ok()
        };
        let warm_up = records_in(self.warm_up).context("--warm-up is too long")?;
        let records = records_in(self.seconds).and_then(|it| it.checked_add(warm_up));
        let load = Load {
            partition,
            start: Instant::now(),
            interval,
            warm_up,
            records: records.context("--seconds is too long")?,
        };
        let cpu = CpuMeter::start(&[std::process::id()])?;
        let ((), at_leader, one, other) = tokio::try_join!(
            load.append(&site.nodes[0], progress),
            load.follow(&site.nodes[0]),
            load.follow(&site.nodes[1]),
            load.follow(&site.nodes[2]),
        )?;
        Ok(Report {
            rate: self.rate,
            at_leader,
            at_followers: [one, other],
            processors: cpu.used()?.div_duration_f64(load.start.elapsed()),
        })
    }
}

/// Records that begin with their numbers, and are due by them.
struct Load {
    partition: TopicPartition,
    start: Instant,
    interval: Duration,
    /// So many of the `records` are not counted.
    warm_up: u32,
    records: u32,
}

impl Load {
    fn due(&self, number: u32) -> Instant {
        self.start + self.interval * number
    }

    async fn append(&self, leader: &Node, progress: &Progress) -> Result<()> {
        let mut pacer = Pacer::new()?;
        let mut appends = JoinSet::<Result<Offset, NodeError>>::new();
        let mut now = self.start;
        for number in 0..self.records {
            if self.due(number) > now {
                // The pacer does not yield to a load that is behind.
                tokio::task::yield_now().await;
                pacer.until(self.due(number)).await?;
                now = Instant::now();
            }
            while let Some(done) = appends.try_join_next() {
                done?.context("an append has failed")?;
                progress.add(RECORD_BYTES as u64);
            }
            ensure!(
                appends.len() < APPENDS_MAX,
                "the nodes do not keep up: choose a lower --rate"
            );
            let mut value = number.to_le_bytes().to_vec();
            value.resize(RECORD_BYTES, 0);
            let records = [NewRecord {
                key: None,
                value: Some(value),
            }];
            let (leader, partition) = (leader.clone(), self.partition.clone());
            appends.spawn(async move { leader.append(&partition, &records).await });
        }
        while let Some(done) = appends.join_next().await {
            done?.context("an append has failed")?;
        }
        Ok(())
    }

    async fn follow(&self, node: &Node) -> Result<Percentiles> {
        let mut follow = node.follow(self.partition.clone(), Offset::ZERO);
        let mut latencies = Latencies::default();
        while follow.position() < Offset(self.records.into()) {
            for record in follow.next().await? {
                let number = record.value.as_deref().and_then(<[u8]>::first_chunk);
                let number = u32::from_le_bytes(*number.context("somebody else has appended")?);
                if number >= self.warm_up {
                    latencies.record(self.due(number).elapsed());
                }
            }
        }
        Ok(latencies.percentiles())
    }
}

fn text(report: &Report) -> String {
    let [one, other] = report.at_followers.each_ref().map(percentiles_text);
    format!(
        "{} appends/s take {:.2} processors\nat the leader: {}\nat a follower: {one}\nat the other:  {other}",
        report.rate,
        report.processors,
        percentiles_text(&report.at_leader),
    )
}
