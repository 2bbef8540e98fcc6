//! `highwater dev`: a whole cluster in this process, for trying things.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use highwater::Node;
use highwater::config::Config;
use highwater::setup::{
    CA_FILE, CONFIG_FILE, ClusterPlan, ReservedPorts, make_cluster, reserve_ports,
};
use highwater_client::{Admin, Client, StartAt, TopicPartition};
use indicatif::{DecimalBytes, HumanCount};
use serde_json::{Value, json};

use super::key_value;
use crate::exit::Failure;
use crate::local;
use crate::print::Printer;
use crate::{interrupt, nodes};

/// How long the end waits for the totals.
const TOTALS_MAX: Duration = Duration::from_millis(1_500);

/// How long the greeting waits for the nodes to meet. After that it is better to see what is there.
const MEETING_MAX: Duration = Duration::from_secs(15);

/// How often it is looked whether they have.
const MEETING_POLL: Duration = Duration::from_millis(20);

/// Something to print, as text and as JSON.
type Line = (String, Value);

/// Run a cluster in this process: three nodes on loopback, topics made when they are asked for.
///
/// The folder is made by the first run and used again by the next. Everything is as in a real
/// cluster: every acknowledged record is on disk on two of the three.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  highwater dev                            Kafka on 9092 to 9094, data in ./highwater-dev
  highwater dev --nodes 1 --port 0         one node, on a free port
  highwater dev --set node.shards=2")]
pub(crate) struct Arguments {
    /// Where the cluster lives.
    #[arg(long, default_value = "highwater-dev")]
    dir: PathBuf,
    /// How many nodes, when the folder is made.
    #[arg(long, default_value_t = 3)]
    nodes: u32,
    /// Kafka's port of node 0, the others follow; 0 takes free ones.
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// Set one option of all nodes, as in --set node.shards=2; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

impl Arguments {
    /// Runs the cluster until it is told to end.
    ///
    /// # Errors
    /// When it cannot start, or a disk fails.
    pub(crate) fn run(self, printer: &Printer) -> Result<(), Failure> {
        crate::logs::begin("warn")?;
        let folders = self.folders()?;
        let nodes = u32::try_from(folders.len()).unwrap_or(u32::MAX);
        let reserved = match self.port {
            0 => Some(reserve_ports(nodes)?),
            _ => None,
        };
        let port = reserved.as_ref().map_or(self.port, ReservedPorts::base);
        let configs = self.configs(&folders, port)?;
        let ca = self.dir.join(CA_FILE);
        let printer = printer.outliving_reader();
        interrupt::run(|interrupt| async move {
            let started: Vec<_> = configs
                .into_iter()
                .map(nodes::start)
                .collect::<Result<_, _>>()?;
            let addresses = started.iter().map(|node| node.kafka_address().to_string());
            let bootstrap = addresses.collect::<Vec<_>>().join(",");
            let metrics: Vec<_> = started.iter().map(Node::metrics_address).collect();
            let ended = tokio::select! {
                () = meet(&bootstrap, started.len()) => None,
                failure = nodes::run(&started, &interrupt) => Some(failure),
            };
            let failure = match ended {
                Some(failure) => failure,
                None => {
                    printer.line(
                        || greeting(&bootstrap, &ca),
                        || json!({ "event": "ready", "bootstrap": bootstrap, "ca": ca, "metrics": metrics }),
                    )?;
                    nodes::run(&started, &interrupt).await
                }
            };
            // A broken cluster may not answer, and the user wants an end.
            let mut lines = Vec::new();
            let summed = sum_up(&started, &bootstrap, &mut lines);
            let _ = tokio::time::timeout(TOTALS_MAX, summed).await;
            // The stop does not wait for a reader, who may be gone or may not read.
            let stopped = nodes::stop(started, failure).await;
            let print = |(text, object)| printer.line(|| text, || object);
            stopped.and(lines.into_iter().try_for_each(print))
        })
    }

    /// The nodes' folders, made if there are none.
    fn folders(&self) -> Result<Vec<PathBuf>, Failure> {
        let first = self.dir.join("node-0").join(CONFIG_FILE);
        if !first.exists() {
            let plan = ClusterPlan {
                nodes: self.nodes,
                ..ClusterPlan::default()
            };
            return Ok(make_cluster(&self.dir, &plan)?);
        }
        let folders = (0..).map(|id| self.dir.join(format!("node-{id}")));
        Ok(folders.take_while(|folder| folder.is_dir()).collect())
    }

    /// The nodes' configurations, with the ports of this run.
    fn configs(&self, folders: &[PathBuf], port: u16) -> Result<Vec<Config>, Failure> {
        let set = self.set.iter().map(|(key, value)| (&**key, &**value));
        let options: Vec<_> = [("topics.auto_create", "true")]
            .into_iter()
            .chain(set)
            .collect();
        local::configs(folders, port, &options)
    }
}

/// Waits until all nodes have joined: before that a topic with as many replicas is refused.
async fn meet(bootstrap: &str, nodes: usize) {
    let deadline = Instant::now() + MEETING_MAX;
    while Instant::now() < deadline && joined(bootstrap).await < Some(nodes) {
        tokio::time::sleep(MEETING_POLL).await;
    }
}

/// How many nodes have joined, as far as one of them knows. The controller knows no fewer.
async fn joined(bootstrap: &str) -> Option<usize> {
    let client = Client::builder().bootstrap(bootstrap).tcp().connect().await;
    let cluster = client.ok()?.admin().describe_cluster().await;
    Some(cluster.ok()?.brokers.len())
}

/// Finds out how far each partition is acknowledged, and what was written and read in this run. What
/// the cluster does not tell any more is left out.
async fn sum_up(nodes: &[Node], bootstrap: &str, lines: &mut Vec<Line>) {
    if let Ok(client) = Client::builder().bootstrap(bootstrap).tcp().connect().await {
        find_ends(&client.admin().leader_wait(Duration::ZERO), lines).await;
    }
    let (mut written, mut bytes, mut read) = (0, 0, 0);
    for node in nodes {
        if let Ok(counters) = node.counters().await {
            written += counters.produced_records;
            bytes += counters.produced_bytes;
            read += counters.fetched_records;
        }
    }
    lines.push((
        format!(
            "{} records, {} written; {} records read",
            HumanCount(written),
            DecimalBytes(bytes),
            HumanCount(read)
        ),
        json!({ "event": "ended", "produced": written, "bytes": bytes, "consumed": read }),
    ));
}

async fn find_ends(admin: &Admin, lines: &mut Vec<Line>) {
    for topic in admin.list_topics().await.unwrap_or_default() {
        let numbers = topic.partitions.keys();
        let partitions: Vec<_> = numbers
            .map(|&partition| TopicPartition {
                topic: topic.name.clone(),
                partition,
            })
            .collect();
        let ends = admin.offsets(&partitions, StartAt::Latest).await;
        for (of, end) in partitions.iter().zip(ends) {
            // A partition without records has no last one.
            if let Some(last) = end.ok().and_then(|end| end.0.checked_sub(1)) {
                lines.push((
                    format!("{of}: last offset {last}"),
                    json!({
                        "topic": of.topic.as_str(),
                        "partition": of.partition,
                        "last_offset": last,
                    }),
                ));
            }
        }
    }
}

fn greeting(bootstrap: &str, ca: &Path) -> String {
    let first = bootstrap.split(',').next().unwrap_or(bootstrap);
    format!(
        "Highwater runs: Kafka on {bootstrap}\n\
         Paste into another terminal:\n  \
         export HIGHWATER_BOOTSTRAP={bootstrap} HIGHWATER_CA={}\n  \
         echo hello | kcat -P -b {first} -t greetings\n  \
         kcat -C -b {first} -t greetings -e\n\
         Ctrl-C ends it.",
        ca.display()
    )
}
