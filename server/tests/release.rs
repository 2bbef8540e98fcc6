//! A node that is left alone gives the memory of its buffers back to the system.
//!
//! Memory is counted for the whole process, which therefore has one test.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use std::time::Duration;

use highwater::config::Config;
use highwater::setup::make_cluster;
use highwater::{NewRecord, Node, Offset, TopicPartition};

mod common;

const VALUE_BYTES: usize = 512 << 10;
const RECORDS: u8 = 128;
const PATIENCE: Duration = Duration::from_secs(60);

/// Memory that no file backs (`proc_pid_status(5)`).
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
    words.nth(1).unwrap().parse::<usize>().unwrap() << 10
}

#[tokio::test]
async fn a_full_cache_goes_back_to_the_system_and_its_records_are_still_read() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("log");
    make_cluster(&folder, &common::plan(1)).unwrap();
    let mut config = Config::read(&folder.join("node-0/highwater.toml")).unwrap();
    config.limits.release_after_s = 1;
    config.node.shards = 1;
    let node = Node::start(config).unwrap();
    node.create_topic("events", 1, &[]).await.unwrap();
    let partition = TopicPartition::new("events", 0).unwrap();

    let little = resident_bytes() + usize::from(RECORDS) * VALUE_BYTES / 2;
    for number in 0..RECORDS {
        let records = [NewRecord::new("k", vec![number; VALUE_BYTES])];
        node.append(&partition, &records).await.unwrap();
    }
    let released = async {
        while resident_bytes() > little {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let released = tokio::time::timeout(PATIENCE, released).await;
    assert!(released.is_ok(), "{} bytes stay", resident_bytes());

    for number in 0..RECORDS {
        let read = node
            .read(&partition, Offset(number.into()), 1)
            .await
            .unwrap();
        assert!(read[0].value.as_deref() == Some(&vec![number; VALUE_BYTES]));
    }
}
