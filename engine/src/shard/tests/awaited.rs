//! Commits that somebody waits for at a follower. Node 1 leads, and no time passes: so no beat is due.

use highwater_record::Offset;

use super::cluster::Cluster;
use super::spare::{ask, at_once};
use super::{SECOND, produce};
use crate::Ticket;
use crate::ops::{Op, Outcome};

fn quiet(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.elect(1);
    cluster.run(5 * SECOND);
    cluster
}

fn watch(cluster: &mut Cluster, number: u32) -> Ticket {
    let above = cluster.status(number).high_watermark;
    ask(cluster, number, Op::WatchOffset { above })
}

#[test]
fn only_a_follower_at_which_somebody_waits_is_told_of_a_commit_at_once() {
    let mut cluster = quiet(3);
    for end in (1..4).map(Offset) {
        let waits = watch(&mut cluster, 2);
        let rows = cluster.report(1).shard.beat_rows_sent;
        ask(&mut cluster, 1, produce("a"));
        assert_eq!(cluster.answer(waits), Some(Ok(Outcome::Moved)));
        assert_eq!(cluster.status(2).high_watermark, end);
        assert!(cluster.status(3).high_watermark < end);
        assert_eq!(cluster.report(1).shard.beat_rows_sent, rows + 1);
        cluster.run(SECOND);
    }
}

#[test]
fn who_begins_to_wait_after_the_append_is_told_too() {
    let mut cluster = quiet(3);
    ask(&mut cluster, 1, produce("a"));
    let above = cluster.status(3).commit_index;
    let by_index = ask(&mut cluster, 3, Op::WatchIndex { above });
    for waits in [by_index, watch(&mut cluster, 2)] {
        assert_eq!(cluster.answer(waits), Some(Ok(Outcome::Moved)));
    }
}

#[test]
fn a_follower_that_is_ahead_of_the_quorum_asks_once_and_is_told_later() {
    let mut cluster = quiet(5);
    (3..=5).for_each(|number| cluster.stall(number, true));
    let waits = watch(&mut cluster, 2);
    ask(&mut cluster, 1, produce("a"));
    let frames = cluster.report(2).shard.frames_sent;
    watch(&mut cluster, 2);
    assert_eq!(cluster.report(2).shard.frames_sent, frames);
    assert_eq!(cluster.answer(waits), None);
    cluster.stall(3, false);
    at_once(&mut cluster);
    assert_eq!(cluster.answer(waits), Some(Ok(Outcome::Moved)));
}
