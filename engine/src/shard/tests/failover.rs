//! Node 1 leads more partitions than elect at a time, and is lost, or late.

use std::time::Duration;

use super::cluster::{Cluster, ELECTIONS_AT_ONCE};
use super::resumption::{ALL, GROUPS, MIDDLE, used, used_by};
use super::{SECOND, node, produce};
use crate::counters::count;
use crate::ops::GroupId;

/// Longer than the shortest election timeout, and two of them longer than the longest.
const SLOW_TURN: Duration = SECOND;

fn idle() -> Cluster {
    let mut cluster = used();
    cluster.run(11 * SECOND);
    assert_eq!(cluster.report(1).gauges.leaders, ALL);
    cluster
}

fn taken_over(cluster: &Cluster) -> u64 {
    (2..=3).map(|it| cluster.report(it).gauges.leaders).sum()
}

/// No election ends, so all but the first stand in line.
fn stuck(mut cluster: Cluster) -> Cluster {
    cluster.cut(1);
    cluster.drop_appends(true);
    cluster.run(2 * SECOND);
    cluster
}

#[test]
fn few_elect_at_a_time_and_the_next_when_those_are_done() {
    let mut cluster = stuck(idle());
    assert_eq!(taken_over(&cluster), 2 * count(ELECTIONS_AT_ONCE.get()));
    cluster.drop_appends(false);
    cluster.run(3 * SECOND);
    assert_eq!(taken_over(&cluster), ALL);
}

#[test]
fn elections_that_never_end_do_not_hold_the_line_for_ever() {
    stuck(idle()).run_until(|cluster| taken_over(cluster) > ALL / 2);
}

#[test]
fn what_was_written_to_goes_ahead() {
    let mut cluster = idle();
    let written = [21, 22, 23].map(GroupId);
    for group in written {
        cluster.submit_to(1, group, produce("b"));
    }
    cluster.run(SECOND);
    let cluster = stuck(cluster);
    for group in written {
        assert!(
            cluster.leads(2, group) || cluster.leads(3, group),
            "{group}"
        );
    }
}

#[test]
fn a_leader_that_is_back_keeps_those_who_stood_in_line() {
    let mut cluster = idle();
    cluster.cut(1);
    cluster.drop_appends(true);
    cluster.run(SECOND * 11 / 10);
    cluster.mend(1);
    cluster.run(SECOND / 2);
    cluster.drop_appends(false);
    cluster.run(10 * SECOND);
    assert_eq!(taken_over(&cluster), 2 * count(ELECTIONS_AT_ONCE.get()));
}

#[test]
fn a_voter_whose_disk_stands_still_holds_up_only_those_who_need_it() {
    let mut cluster = Cluster::new(4);
    let mut healthy = 0;
    for group in GROUPS.map(GroupId) {
        let replicas = match group.0 % 3 {
            0 => [1, 2, 3],
            1 => [1, 2, 4],
            _ => [1, 3, 4],
        };
        healthy += u64::from(!replicas.contains(&4));
        let replicas = replicas.map(node);
        for id in replicas {
            cluster.host_among(id, group, replicas.to_vec());
        }
        cluster.submit_to(1, group, produce("a"));
    }
    cluster.run(SECOND);
    cluster.stall(4, true);
    cluster.cut(1);
    cluster.run(4 * SECOND);
    assert_eq!(taken_over(&cluster), healthy);
}

#[test]
fn those_who_are_granted_too_few_pre_votes_hold_up_nobody() {
    let mut cluster = Cluster::new(5);
    for group in GROUPS.map(GroupId) {
        let replicas = if group.0 % 4 == 0 { 3 } else { 5 };
        let replicas: Vec<_> = (1..=replicas).map(node).collect();
        for &id in &replicas {
            cluster.host_among(id, group, replicas.clone());
        }
        cluster.submit_to(1, group, produce("a"));
    }
    cluster.run(SECOND);
    for lost in [1, 4, 5] {
        cluster.cut(lost);
    }
    cluster.run(3 * SECOND);
    assert_eq!(taken_over(&cluster), ALL / 4);
}

#[test]
fn few_elect_at_a_time_of_five_replicas_too() {
    let mut cluster = used_by(5);
    cluster.run(11 * SECOND);
    cluster.cut(5);
    let mut cluster = stuck(cluster);
    let led = |cluster: &Cluster| taken_over(cluster) + cluster.report(4).gauges.leaders;
    // Three nodes have two lines each.
    assert!((1..=6 * count(ELECTIONS_AT_ONCE.get())).contains(&led(&cluster)));
    cluster.drop_appends(false);
    cluster.run(3 * SECOND);
    assert_eq!(led(&cluster), ALL);
}

/// How many elections node 2 wins in one turn at most, if each message takes so long.
fn most_at_a_time(way: Duration) -> u64 {
    let mut cluster = idle();
    cluster.cut(1);
    let mut most = 0;
    for _ in 0..200 {
        let before = cluster.report(2).gauges.leaders;
        cluster.round_after(way);
        most = most.max(cluster.report(2).gauges.leaders.saturating_sub(before));
    }
    assert_eq!(taken_over(&cluster), ALL);
    most
}

#[test]
fn more_elect_at_a_time_where_nodes_are_far_apart_but_not_where_they_are_late() {
    let at_once = count(ELECTIONS_AT_ONCE.get());
    assert!(most_at_a_time(Duration::from_millis(30)) > at_once);
    assert_eq!(most_at_a_time(SECOND / 4), at_once);
}

#[test]
fn nodes_that_are_all_late_depose_nobody_and_are_as_quick_as_ever_afterwards() {
    let mut cluster = idle();
    let before = cluster.report(1);
    for _ in 0..20 {
        cluster.submit_to(1, MIDDLE, produce("b"));
        (0..4).for_each(|_| cluster.round_after(SLOW_TURN));
        assert_eq!(cluster.report(1).gauges.leaders, ALL);
    }
    assert_eq!(
        cluster.report(1).partitions.elections,
        before.partitions.elections
    );
    assert_eq!(cluster.report(2).shard.repeats_missed, 0);
    cluster.run(3 * SECOND);
    cluster.cut(1);
    cluster.run(SECOND);
    assert!(taken_over(&cluster) > 0);
}

#[test]
fn nodes_that_stay_late_still_replace_a_lost_leader() {
    let mut cluster = idle();
    cluster.cut(1);
    (0..120).for_each(|_| cluster.round_after(SLOW_TURN));
    assert_eq!(taken_over(&cluster), ALL);
}
