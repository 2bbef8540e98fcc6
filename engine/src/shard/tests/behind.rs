//! Node 3 comes back far behind in many groups, and another is lost before it has caught up: restarts in a hurry.

use std::ops::Range;

use highwater_record::Offset;

use super::cluster::Cluster;
use super::{SECOND, produce, produced};
use crate::counters::count;
use crate::ops::{GroupId, Op};

/// More than elect at a time.
const GROUPS: Range<u64> = 10..22;
const ALL: u64 = GROUPS.end - GROUPS.start;

/// It lacks one small record only, and is the last where all else is equal.
const MODEST: GroupId = GroupId(GROUPS.end - 1);

const BUSY: GroupId = GroupId(MODEST.0 - 1);

/// What each of the others lacks is more than a peer's window.
const VALUE_BYTES: usize = 256 << 10;
const VALUES: u64 = 9;

/// Node 1 leads all, and `lose` has taken node 3 away.
fn left_behind(lose: fn(&mut Cluster, u32)) -> Cluster {
    let mut cluster = Cluster::new(3);
    for group in GROUPS.map(GroupId) {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, produce("a"));
    }
    cluster.elect(1);
    lose(&mut cluster, 3);
    for group in GROUPS.map(GroupId).filter(|&it| it != MODEST) {
        for _ in 0..VALUES {
            cluster.submit_to(1, group, produce(&"v".repeat(VALUE_BYTES)));
        }
    }
    cluster.submit_to(1, MODEST, produce(&"v".repeat(2_000)));
    cluster.run(3 * SECOND);
    cluster
}

/// Nothing gets through to node 3 yet that has to be read for it.
fn returned() -> Cluster {
    let mut cluster = left_behind(Cluster::end);
    cluster.drop_supplies(true);
    cluster.mend(3);
    cluster.restart(3);
    GROUPS.for_each(|group| cluster.host_everywhere(GroupId(group)));
    cluster
}

fn caught_up_percent(cluster: &Cluster) -> u64 {
    100 * cluster.report(3).log.written_bytes / ((ALL - 1) * VALUES * count(VALUE_BYTES))
}

fn under_replicated(cluster: &Cluster) -> u64 {
    cluster.report(1).gauges.under_replicated
}

#[test]
fn leaders_that_wait_for_a_follower_to_catch_up_keep_nobody_from_electing() {
    let mut cluster = returned();
    cluster.cut(1);
    cluster.run(3 * SECOND);
    for group in GROUPS.map(GroupId) {
        assert!(cluster.leads(2, group), "{group}");
    }
}

#[test]
fn a_group_whose_producer_waits_for_the_follower_catches_up_first() {
    for lose in [Cluster::end, Cluster::cut] {
        let mut cluster = returned();
        lose(&mut cluster, 2);
        cluster.run(SECOND);
        cluster.drop_supplies(false);
        // Amid a round of all, which ends at about half.
        cluster.run_until(|it| caught_up_percent(it) > 0);
        let ticket = cluster.push_to(1, BUSY, produce("b"));
        cluster.run_until(|it| it.answer(ticket).is_some());
        assert_eq!(produced(cluster.answer(ticket)), 1 + VALUES);
        let percent = caught_up_percent(&cluster);
        assert!(percent < 30, "{percent}");
    }
}

#[test]
fn so_does_one_whose_new_leader_is_asked_for_a_read_point() {
    let mut cluster = returned();
    cluster.cut(1);
    cluster.run(5 * SECOND);
    let ticket = cluster.push_to(2, BUSY, Op::Barrier);
    cluster.drop_supplies(false);
    cluster.run_until(|it| it.answer(ticket).is_some());
    assert!(matches!(cluster.answer(ticket), Some(Ok(_))));
    let percent = caught_up_percent(&cluster);
    assert!(percent < 30, "{percent}");
}

#[test]
fn producers_that_do_without_the_follower_change_no_order() {
    let progress = |is_written: bool| {
        let mut cluster = returned();
        cluster.drop_supplies(false);
        cluster.run_until(|it| caught_up_percent(it) > 0);
        // After a pause, in which the leader was not told of the other follower's answers.
        if is_written {
            cluster.push_to(1, BUSY, produce("b"));
        }
        cluster.run_until(|it| it.status_of(3, BUSY).log_end_offset > Offset(1));
        caught_up_percent(&cluster)
    };
    assert_eq!(progress(true), progress(false));
}

#[test]
fn partitions_are_under_replicated_until_all_followers_have_caught_up() {
    let mut cluster = returned();
    cluster.run(SECOND);
    assert_eq!(under_replicated(&cluster), ALL);
    cluster.drop_supplies(false);
    cluster.run_until(|it| under_replicated(it) == 0);
    assert!(caught_up_percent(&cluster) >= 100);
    cluster.run(5 * SECOND);
    assert_eq!(under_replicated(&cluster), 0, "idle");
    cluster.cut(2);
    cluster.run(2 * SECOND);
    assert_eq!(under_replicated(&cluster), ALL + 1);
}

#[test]
fn so_they_are_where_the_link_has_outlived_the_silence() {
    let mut cluster = left_behind(Cluster::cut);
    cluster.mend(3);
    cluster.run_until(|it| under_replicated(it) == 0);
    let percent = caught_up_percent(&cluster);
    assert!(percent > 80, "all but a window: {percent}");
}

#[test]
fn a_follower_that_waits_for_the_next_round_is_not_behind() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let before = cluster.report(1).partitions.waits_for_round;
    for _ in 0..3 {
        cluster.submit(1, produce("a"));
        assert_eq!(under_replicated(&cluster), 0);
    }
    assert!(cluster.report(1).partitions.waits_for_round > before);
}

#[test]
fn a_group_that_lacks_little_does_not_wait_for_those_that_lack_much() {
    let mut cluster = returned();
    cluster.drop_supplies(false);
    cluster.run_until(|it| it.status_of(3, MODEST).log_end_offset == Offset(2));
    let percent = caught_up_percent(&cluster);
    assert!(percent < 20, "{percent}");
}
