//! A node's heap does not grow with the batches that its logs have, and little with the partitions that were written.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use std::path::Path;
use std::time::Duration;

use highwater::config::Config;
use highwater::setup::make_cluster;
use highwater::{NewRecord, Node, Offset, TopicPartition};
use peak_alloc::PeakAlloc;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

mod common;

/// Counts for the whole process, whose tests therefore [take turns](ALONE).
#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;
static ALONE: Mutex<()> = Mutex::const_new(());

const PARTITIONS: u32 = 24;
const TASKS: usize = 250;
/// Of each partition.
const BATCHES: usize = 80 * TASKS;
const ALL_BATCHES: usize = BATCHES * PARTITIONS as usize;

fn partition(number: u32) -> TopicPartition {
    TopicPartition::new("events", number).unwrap()
}

fn config(root: &Path) -> Config {
    let folder = root.join("log");
    make_cluster(&folder, &common::plan(1)).unwrap();
    let mut config = Config::read(&folder.join("node-0/highwater.toml")).unwrap();
    config.limits.tail_cache_bytes = 2 << 20;
    config.node.shards = 1;
    config
}

async fn fill(node: &Node, number: u32) {
    let mut tasks = JoinSet::new();
    for _ in 0..TASKS {
        let node = node.clone();
        tasks.spawn(async move {
            let (partition, records) = (partition(number), [NewRecord::new("k", "v")]);
            for _ in 0..BATCHES / TASKS {
                node.append(&partition, &records).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
}

#[tokio::test]
async fn small_batches_to_one_partition_after_the_other_leave_little_in_memory() {
    let _alone = ALONE.lock().await;
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path());
    let node = Node::start(config.clone()).unwrap();
    node.create_topic("events", PARTITIONS, &[]).await.unwrap();

    let empty = HEAP.current_usage();
    for number in 0..PARTITIONS {
        fill(&node, number).await;
    }
    let kept = HEAP.current_usage().saturating_sub(empty) / ALL_BATCHES;
    assert!(kept < 20, "{kept} bytes are kept for each batch");

    node.abort().unwrap();
    drop(node);
    HEAP.reset_peak_usage();
    let node = Node::start(config).unwrap();
    let peak = HEAP.peak_usage().saturating_sub(empty) / ALL_BATCHES;
    assert!(peak < 60, "a start takes {peak} bytes for each batch");
    node.ensure_topic("events", PARTITIONS, &[]).await.unwrap();
    for number in 0..PARTITIONS {
        let end = node.barrier(&partition(number)).await;
        assert_eq!(end.unwrap(), Offset(BATCHES as u64));
    }
}

#[tokio::test]
async fn a_partition_that_is_idle_again_keeps_little_more_than_before_it_was_written() {
    const MANY: u32 = 300;
    /// Its leader and its file take three quarters of that, and the last block alone would take as much again.
    const KEPT_MAX: usize = 2_500;
    let _alone = ALONE.lock().await;
    let root = tempfile::tempdir().unwrap();
    let mut config = config(root.path());
    config.limits.release_after_s = 1;
    let node = Node::start(config).unwrap();
    node.create_topic("events", MANY, &[]).await.unwrap();
    let before = HEAP.current_usage();
    let kept = || HEAP.current_usage().saturating_sub(before) / MANY as usize;

    for round in 1..=2 {
        for partition in (0..MANY).map(partition) {
            let records = [NewRecord::new("k", vec![7; 1_500])];
            node.append(&partition, &records).await.unwrap();
            let read = node.read(&partition, Offset(0), 1 << 20).await.unwrap();
            assert_eq!(read.len(), round);
        }
        let shrunk = async {
            while kept() > KEPT_MAX {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let shrunk = tokio::time::timeout(Duration::from_secs(60), shrunk).await;
        assert!(shrunk.is_ok(), "{} bytes are kept for each", kept());
    }
}
