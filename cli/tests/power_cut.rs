//! All processes of a cluster are killed at once in the middle of a load, and started again:
//! every acknowledged record is there once, in order.

#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

mod cluster;

use std::process::Command;

use cluster::{Cluster, Load, check_records, say, wait_for};

const ROUNDS: usize = 4;
const PARTITIONS: u32 = 4;

/// How many records are acknowledged between two kills, at least.
const RECORDS_A_ROUND: usize = 1_000;

/// Small enough that files are full and begun between the kills too.
const SEGMENT: &str = "segment.bytes=1048576";

#[test]
fn all_die_at_once_with_one_shard() {
    all_die_at_once("node.shards=1");
}

#[test]
fn all_die_at_once_with_two_shards() {
    all_die_at_once("node.shards=2");
}

fn all_die_at_once(shards: &str) {
    let mut cluster = Cluster::start(&[shards]);
    let topic = cluster.create_topic("load", PARTITIONS, &[SEGMENT]);
    let load = Load::start(cluster.quic(), &topic, PARTITIONS);
    for round in 1..=ROUNDS {
        wait_for("the load to go on", || {
            (load.count() >= round * RECORDS_A_ROUND).then_some(())
        });
        cluster.kill_all();
        cluster.start_all();
    }
    let before = load.count();
    wait_for("the load to go on after the last kill", || {
        (load.count() > before).then_some(())
    });
    let acknowledged = load.finish();
    let records = check_records(&cluster.client(), &topic, &acknowledged);
    assert_eq!(records, u64::try_from(acknowledged.len()).unwrap());
    cluster.verify_stopped();
}

/// A kill leaves the page cache, so it does not show this.
#[test]
fn init_syncs_what_a_start_needs() {
    let traced = Command::new("strace").arg("true").output();
    if !traced.is_ok_and(|it| it.status.success()) {
        return say("no strace here: what `init` syncs is not looked at");
    }
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let traced = Command::new("strace")
        .args(["-y", "-e", "trace=fsync", env!("CARGO_BIN_EXE_highwater")])
        .args(["init", "--nodes", "1", "new/cluster"])
        .current_dir(&root)
        .output()
        .unwrap();
    assert!(traced.status.success(), "{traced:?}");
    let calls = String::from_utf8(traced.stderr).unwrap();
    let last_sync = |path: &str| {
        let at = calls.rfind(&format!("<{}{path}>", root.display()));
        at.unwrap_or_else(|| panic!("{path:?} is not synced: {calls}"))
    };
    for path in [
        "/new/cluster/ca.key",
        "/new/cluster/node-0/ca.pem",
        "/new/cluster/node-0/highwater.toml",
    ] {
        let (parent, _) = path.rsplit_once('/').unwrap();
        assert!(last_sync(path) < last_sync(parent), "{path}: {calls}");
    }
    last_sync("/new");
    last_sync("");
}
