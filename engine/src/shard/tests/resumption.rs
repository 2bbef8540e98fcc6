//! A whole cluster is started again, with more partitions than elect at a time. Node 1 is to lead them all.

use std::ops::Range;

use highwater_consensus::NodeId;

use super::cluster::{Cluster, ELECTIONS_AT_ONCE};
use super::spare::at_once;
use super::{SECOND, node, produce, produced};
use crate::counters::count;
use crate::ops::{GroupId, Op, OpError};

pub(super) const GROUPS: Range<u64> = 10..50;
pub(super) const ALL: u64 = GROUPS.end - GROUPS.start;

/// Far from both ends of the line.
pub(super) const MIDDLE: GroupId = GroupId(30);

pub(super) fn used() -> Cluster {
    used_by(3)
}

pub(super) fn used_by(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    for group in GROUPS.map(GroupId) {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, produce("a"));
    }
    cluster.run(SECOND);
    cluster
}

fn restart(cluster: &mut Cluster) {
    (1..=3).rev().for_each(|number| cluster.restart(number));
    GROUPS.for_each(|group| cluster.host_everywhere(GroupId(group)));
}

fn leaders(cluster: &Cluster) -> u64 {
    (1..=3).map(|it| cluster.report(it).gauges.leaders).sum()
}

/// Whom a node names that is asked and does not come to lead.
fn sent_on_by(cluster: &mut Cluster, number: u32) -> NodeId {
    let asked = cluster.submit_to(number, MIDDLE, produce("c"));
    cluster.run(2 * SECOND);
    match cluster.answer(asked) {
        Some(Err(OpError::NotLeader { leader, .. })) => leader.unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn all_are_led_again_though_nobody_asks() {
    let mut cluster = used();
    restart(&mut cluster);
    cluster.run(5 * SECOND / 2);
    assert_eq!(leaders(&cluster), ALL);
}

#[test]
fn the_next_ones_wait_for_a_commit_but_not_for_ever() {
    let mut cluster = used();
    restart(&mut cluster);
    cluster.drop_appends(true);
    cluster.run(2 * SECOND);
    assert!((1..=3 * count(ELECTIONS_AT_ONCE.get())).contains(&leaders(&cluster)));
    cluster.run_until(|cluster| leaders(cluster) == ALL);
}

#[test]
fn who_is_asked_goes_ahead() {
    let mut cluster = used();
    // The last start finds the first files gone, and so knows of a commit.
    for offset in 1..=4 {
        restart(&mut cluster);
        let asked = cluster.submit_to(1, MIDDLE, produce("b"));
        at_once(&mut cluster);
        assert_eq!(produced(cluster.answer(asked)), offset);
        assert_eq!(leaders(&cluster), 1);
        cluster.submit_to(1, MIDDLE, Op::DeleteRecords { before: None });
        cluster.run(3 * SECOND);
    }
}

#[test]
fn who_is_asked_before_the_others_have_found_the_group_leads_as_soon_as_one_has() {
    let mut cluster = used();
    (1..=3).rev().for_each(|number| cluster.restart(number));
    cluster.host_group(node(1), MIDDLE);
    let asked = cluster.submit_to(1, MIDDLE, produce("b"));
    cluster.host_group(node(2), MIDDLE);
    at_once(&mut cluster);
    assert_eq!(produced(cluster.answer(asked)), 1);
}

#[test]
fn a_reader_of_all_has_them_elect_in_turn_and_a_writer_passes_it() {
    let mut cluster = used();
    restart(&mut cluster);
    for group in GROUPS.map(GroupId) {
        cluster.push_to(1, group, Op::Barrier);
    }
    cluster.round();
    let written = cluster.push_to(1, MIDDLE, produce("b"));
    cluster.run_until(|cluster| cluster.answer(written).is_some());
    assert_eq!(produced(cluster.answer(written)), 1);
    assert!(leaders(&cluster) < ALL / 2);
}

#[test]
fn who_is_asked_and_cannot_win_wakes_the_others() {
    let mut cluster = used();
    cluster.cut(2);
    cluster.submit_to(1, MIDDLE, produce("b"));
    cluster.run(SECOND / 2);
    cluster.restart(1);
    cluster.mend(2);
    restart(&mut cluster);
    cluster.drop_appends(true);
    assert_eq!(sent_on_by(&mut cluster, 2), node(1));
}

/// As when nodes were stopped one after the other: the first has missed its successor's entry.
#[test]
fn those_who_refuse_the_one_that_is_asked_elect_without_a_timeout() {
    for nodes in [3, 5] {
        let mut cluster = used_by(nodes);
        cluster.end(1);
        cluster.run(5 * SECOND);
        (1..=nodes).for_each(|number| cluster.restart(number));
        cluster.mend(1);
        cluster.host_everywhere(MIDDLE);
        let asked = cluster.push_to(1, MIDDLE, produce("b"));
        at_once(&mut cluster);
        let Some(Err(OpError::NotLeader { leader, .. })) = cluster.answer(asked) else {
            panic!("{nodes} nodes: {:?}", cluster.answer(asked));
        };
        assert_eq!(leader, Some(node(2)));
    }
}

/// As by a service that follows its topic on every node.
#[test]
fn replicas_that_are_all_asked_at_the_same_time_do_not_split_their_votes() {
    let mut cluster = used();
    restart(&mut cluster);
    let asked = [1, 2, 3].map(|number| cluster.push_to(number, MIDDLE, Op::Barrier));
    at_once(&mut cluster);
    assert!(matches!(cluster.answer(asked[0]), Some(Ok(_))));
}

#[test]
fn who_goes_on_asks_again_a_rival_that_has_not_heard_it() {
    let mut cluster = used();
    restart(&mut cluster);
    (2..=3).for_each(|number| cluster.cut(number));
    let asked = cluster.submit_to(1, MIDDLE, produce("b"));
    cluster.mend(2);
    cluster.push_to(2, MIDDLE, Op::Barrier);
    at_once(&mut cluster);
    assert_eq!(produced(cluster.answer(asked)), 1);
}

#[test]
fn a_node_that_was_alone_for_long_still_has_its_line() {
    let mut cluster = used();
    restart(&mut cluster);
    (2..=3).for_each(|number| cluster.end(number));
    cluster.run(100 * SECOND);
    cluster.restart(2);
    GROUPS.for_each(|group| cluster.host_group(node(2), GroupId(group)));
    cluster.mend(2);
    cluster.drop_appends(true);
    cluster.run(2 * SECOND);
    let led = cluster.report(1).gauges.leaders;
    assert!(
        (1..=2 * count(ELECTIONS_AT_ONCE.get())).contains(&led),
        "{led}"
    );
    cluster.drop_appends(false);
    cluster.run_until(|cluster| leaders(cluster) == ALL);
    assert!(cluster.report(1).gauges.leaders > led);
}

#[test]
fn a_damaged_replica_that_is_asked_lets_a_whole_one_lead() {
    let mut cluster = used();
    for value in ["rotten", "behind"] {
        cluster.submit_to(1, MIDDLE, produce(value));
        cluster.run(SECOND);
    }
    cluster.drop_appends(true);
    cluster.rot(1, "groups/30/0000000001.log", b"rotten");
    restart(&mut cluster);
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
    assert_ne!(sent_on_by(&mut cluster, 1), node(1));
}
