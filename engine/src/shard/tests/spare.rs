//! Followers that the quorum does without get small appends in rounds.

use std::time::Duration;

use super::cluster::Cluster;
use super::{SECOND, node, produce};
use crate::Ticket;
use crate::ops::Op;
use crate::shard::Timing;

fn interval() -> Duration {
    Timing::default().spare_follower_interval
}

/// Turns enough for all that needs no time.
pub(super) fn at_once(cluster: &mut Cluster) {
    for _ in 0..20 {
        cluster.round();
    }
}

fn pass(cluster: &mut Cluster, time: Duration) {
    cluster.turn_after(1, time);
    at_once(cluster);
}

pub(super) fn ask(cluster: &mut Cluster, leader: u32, op: Op) -> Ticket {
    let ticket = cluster.push(leader, op);
    at_once(cluster);
    ticket
}

fn commits_at_once(cluster: &mut Cluster, leader: u32, value: &str) {
    let ticket = ask(cluster, leader, produce(value));
    let answer = cluster.answer(ticket);
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

/// How many records each node has.
fn ends<const NODES: usize>(cluster: &Cluster) -> [u64; NODES] {
    let end = |at| {
        cluster
            .status(u32::try_from(at).unwrap() + 1)
            .log_end_offset
            .0
    };
    std::array::from_fn(end)
}

/// A round has just begun, and has a second record. Those with the lowest numbers lose a tie.
fn within_a_round(nodes: u32, leader: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.elect(leader);
    commits_at_once(&mut cluster, leader, "first");
    commits_at_once(&mut cluster, leader, "second");
    cluster
}

#[test]
fn a_spare_follower_gets_a_round_in_one_append() {
    let mut cluster = within_a_round(3, 1);
    commits_at_once(&mut cluster, 1, "third");
    assert_eq!(ends(&cluster), [3, 1, 3]);
    assert_eq!(cluster.turn_after(1, Duration::ZERO), interval());
    let before = cluster.report(1).partitions.appends_sent;
    pass(&mut cluster, interval());
    assert_eq!(ends(&cluster), [3, 3, 3]);
    assert_eq!(cluster.report(1).partitions.appends_sent, before + 1);
}

#[test]
fn of_five_two_are_spare_and_of_two_none() {
    assert_eq!(ends(&within_a_round(5, 1)), [2, 1, 1, 2, 2]);
    assert_eq!(ends(&within_a_round(2, 1)), [2, 2]);
}

#[test]
fn what_comes_seldom_goes_to_all_at_once() {
    let mut cluster = within_a_round(3, 1);
    cluster.run(SECOND);
    for end in 3..6 {
        commits_at_once(&mut cluster, 1, "seldom");
        assert_eq!(ends(&cluster), [end; 3]);
        pass(&mut cluster, interval());
    }
}

#[test]
fn a_large_append_goes_to_all_at_once() {
    let mut cluster = within_a_round(3, 1);
    commits_at_once(&mut cluster, 1, &"x".repeat(256 << 10));
    assert_eq!(ends(&cluster), [3, 3, 3]);
}

#[test]
fn a_follower_that_fails_holds_up_one_round_and_no_more() {
    let mut cluster = within_a_round(3, 1);
    cluster.cut(3);
    let held_up = ask(&mut cluster, 1, produce("third"));
    assert!(cluster.answer(held_up).is_none(), "it is on one disk");
    pass(&mut cluster, interval());
    assert!(matches!(cluster.answer(held_up), Some(Ok(_))));
    for _ in 0..10 {
        commits_at_once(&mut cluster, 1, "later");
        pass(&mut cluster, interval() / 3);
    }
}

#[test]
fn nobody_is_spare_while_commits_take_longer_than_a_round() {
    let mut cluster = within_a_round(5, 1);
    (3..=5).for_each(|number| cluster.cut(number));
    for _ in 0..2 {
        ask(&mut cluster, 1, produce("not committed"));
        pass(&mut cluster, interval());
    }
    ask(&mut cluster, 1, produce("nor this"));
    assert_eq!(ends(&cluster), [5, 5]);
}

#[test]
fn a_successor_does_not_wait_for_the_next_round() {
    let mut cluster = within_a_round(3, 1);
    ask(&mut cluster, 1, Op::Transfer { to: Some(node(2)) });
    assert!(cluster.status(2).is_leader);
    let sleep = cluster.turn_after(1, interval());
    assert!(!sleep.is_zero(), "a follower has no rounds to wake up for");
}

#[test]
fn the_preferred_leader_is_not_spare() {
    assert_eq!(ends(&within_a_round(3, 2)), [2, 2, 1]);
}
