//! A stop in order: what it waits for, and what it leaves.

use std::time::Duration;

use super::cluster::Cluster;
use super::{SECOND, produce, produce_as, produced};

const FIRST_FILE: &str = "groups/5/0000000001.log";

/// As the least that is worth a seal.
const ALL: u64 = 0;
const NONE: u64 = u64::MAX;

const STEP: Duration = Duration::from_millis(10);

fn led_by_1(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.elect(1);
    cluster.ask(1, produce_as(5, 0));
    cluster
}

/// How long it takes.
fn stop(cluster: &mut Cluster, number: u32, seal_bytes_min: u64) -> Duration {
    cluster.stop(number, seal_bytes_min);
    let mut steps = 1..1_000;
    let steps = steps.find(|_| {
        cluster.run(STEP);
        cluster.has_stopped(number)
    });
    STEP * steps.expect("it stops")
}

fn sealed(cluster: &Cluster, number: u32) -> u64 {
    cluster.report(number).log.files_sealed
}

#[test]
fn a_write_under_way_is_acknowledged_and_rot_in_it_is_noticed() {
    let mut cluster = led_by_1(1);
    cluster.stall(1, true);
    let last = cluster.submit(1, produce("the last"));
    cluster.stop(1, NONE);
    cluster.run(SECOND);
    assert!(!cluster.has_stopped(1));
    cluster.stall(1, false);
    stop(&mut cluster, 1, NONE);
    assert_eq!(produced(cluster.answer(last)), 1);
    assert_eq!(sealed(&cluster, 1), 0);
    cluster.restart_rotten(1, FIRST_FILE, b"the last");
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
}

#[test]
fn nothing_more_is_appended_and_producers_are_known_from_the_footer() {
    let mut cluster = led_by_1(1);
    cluster.push(1, produce("too late"));
    stop(&mut cluster, 1, ALL);
    assert_eq!(sealed(&cluster, 1), 1);
    cluster.restart(1);
    assert_eq!(produced(cluster.ask(1, produce_as(5, 1))), 1);
    assert_eq!(produced(cluster.ask(1, produce_as(5, 0))), 0);
}

#[test]
fn a_follower_seals_all_that_it_has_while_the_others_go_on() {
    let mut cluster = led_by_1(3);
    cluster.stop(2, ALL);
    let mut tickets = Vec::new();
    for _ in 0..50 {
        tickets.push(cluster.push(1, produce("a")));
        cluster.round_after(STEP);
    }
    assert!(cluster.has_stopped(2));
    assert_eq!(cluster.report(2).log.files_begun, 1);
    assert_eq!(sealed(&cluster, 2), 1);
    assert_eq!(produced(cluster.answer(tickets[30])), 31);
    cluster.restart(2);
    cluster.run(SECOND);
    assert_eq!(cluster.status(2).high_watermark.0, 51);
}

#[test]
fn a_leader_hands_over_and_stays_to_say_so() {
    let mut cluster = led_by_1(3);
    let took = stop(&mut cluster, 1, ALL);
    assert!((SECOND / 5..SECOND / 2).contains(&took), "{took:?}");
    assert!(cluster.status(2).is_leader || cluster.status(3).is_leader);
    assert_eq!(sealed(&cluster, 1), 1);
}

#[test]
fn nodes_that_stop_together_do_not_wait_for_one_another() {
    let mut cluster = led_by_1(3);
    (1..=3).for_each(|number| cluster.stop(number, ALL));
    cluster.run(SECOND * 3 / 5);
    for number in 1..=3 {
        assert!(cluster.has_stopped(number), "{number}");
        assert_eq!(sealed(&cluster, number), 1, "{number}");
    }
}

#[test]
fn a_commit_that_cannot_come_is_not_waited_for_long() {
    let mut cluster = led_by_1(3);
    cluster.end(2);
    cluster.end(3);
    cluster.submit(1, produce("alone"));
    assert!(stop(&mut cluster, 1, ALL) < SECOND);
    assert_eq!(sealed(&cluster, 1), 0);
}

#[test]
fn a_disk_that_stands_still_is_given_up() {
    let mut cluster = led_by_1(1);
    cluster.stall(1, true);
    cluster.submit(1, produce("a"));
    assert_eq!(stop(&mut cluster, 1, ALL), 8 * SECOND);
}

#[test]
fn a_file_that_a_cut_has_shortened_keeps_none_from_its_seal() {
    let mut cluster = led_by_1(3);
    cluster.cut(1);
    cluster.submit_together(1, (0..20).map(|_| produce("never committed")));
    // Its next life hears that the file is closed, with all of them.
    cluster.restart(1);
    cluster.run_until_led_by_other(1);
    cluster.mend(1);
    cluster.run(SECOND);
    stop(&mut cluster, 1, ALL);
    assert_eq!(sealed(&cluster, 1), 2);
}
