//! A node's heap does not grow with the batches that its logs have.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use highwater::config::Config;
use highwater::setup::make_cluster;
use highwater::{NewRecord, Node, Offset, TopicPartition};
use peak_alloc::PeakAlloc;
use tokio::task::JoinSet;

mod common;

/// Counts for the whole process, which therefore has one test.
#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const PARTITIONS: u32 = 24;
const TASKS: usize = 250;
/// Of each partition.
const BATCHES: usize = 80 * TASKS;
const ALL_BATCHES: usize = BATCHES * PARTITIONS as usize;

fn partition(number: u32) -> TopicPartition {
    TopicPartition::new("events", number).unwrap()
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
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("log");
    make_cluster(&folder, &common::plan(1)).unwrap();
    let mut config = Config::read(&folder.join("node-0/highwater.toml")).unwrap();
    config.limits.tail_cache_bytes = 2 << 20;
    config.node.shards = 1;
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
