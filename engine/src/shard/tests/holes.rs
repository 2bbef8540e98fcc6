//! Who leads while a replica's log is not whole.

use std::time::Duration;

use highwater_consensus::LogIndex;
use highwater_record::Offset;

use super::cluster::{Cluster, batch_at, batch_of};
use super::{fetch, list, node, produce, produce_as, produced};
use crate::ops::{GroupConfig, OffsetSpec, Op, OpError, Outcome, Produce};

const SECOND: Duration = Duration::from_secs(1);

/// Records in several files, whose times are their offsets, led by node 3; of the others one file each is gone, and what would
/// mend it does not arrive.
fn damaged(numbers: &[u32]) -> Cluster {
    damaged_among(3, numbers)
}

/// The same in a cluster of any size, whose last node leads.
fn damaged_among(nodes: u32, numbers: &[u32]) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.elect(nodes);
    cluster.configure(GroupConfig {
        segment_bytes: 64 << 10,
        ..GroupConfig::default()
    });
    for time in 0..40 {
        let batches = vec![batch_at(time, &"x".repeat(5_000))];
        produced(cluster.ask(nodes, Op::Produce(Produce { batches })));
    }
    cluster.drop_supplies(true);
    for &number in numbers {
        cluster.restart_without(number, "groups/5/0000000002.log");
        assert_eq!(cluster.report(number).gauges.quarantined, 1);
    }
    cluster.run(2 * SECOND);
    cluster
}

fn let_lead(cluster: &mut Cluster, number: u32) {
    let leader = (1..=3).find(|&it| cluster.status(it).is_leader).unwrap();
    let to = Some(node(number));
    cluster.ask(leader, Op::Transfer { to });
    cluster.run(SECOND);
    assert!(cluster.status(number).is_leader);
}

/// Whether all that is committed can be had of who leads.
fn serves_all(cluster: &mut Cluster, number: u32) -> bool {
    let end = cluster.status(number).high_watermark.0;
    let served = |answer| matches!(answer, Some(Ok(Outcome::Fetched(it))) if !it.spans.is_empty());
    (0..end).all(|offset| served(cluster.ask(number, fetch(offset))))
}

#[test]
fn a_leader_whose_log_is_not_whole_makes_way() {
    let mut cluster = damaged(&[1]);
    let_lead(&mut cluster, 1);
    assert!(!serves_all(&mut cluster, 1));
    let leader = cluster.run_until_led_by_other(1);
    assert!(serves_all(&mut cluster, leader));
    cluster.run(60 * SECOND);
    assert!(cluster.status(leader).is_leader, "it has no reason to go");
}

/// The times of what is gone are not known, so a search would pass it.
#[test]
fn a_leader_whose_log_is_not_whole_leaves_searches_to_the_next() {
    let mut cluster = damaged(&[1]);
    let_lead(&mut cluster, 1);
    // Whether it is answered, which must then be right.
    let search = |cluster: &mut Cluster, leader, time| match cluster
        .ask(leader, list(OffsetSpec::Timestamp(time)))
    {
        Some(Ok(Outcome::Listed { offset, .. })) => {
            assert_eq!(offset, Offset::from_wire(time));
            true
        }
        Some(Err(OpError::Storage(_))) => false,
        other => panic!("{other:?}"),
    };
    (0..40).for_each(|time| _ = search(&mut cluster, 1, time));
    assert!(cluster.status(1).is_leader);
    let leader = cluster.run_until_led_by_other(1);
    cluster.run(SECOND);
    assert!((0..40).all(|time| search(&mut cluster, leader, time)));
}

/// Nobody will fill it, and a consumer has no other way to find where the log goes on.
#[test]
fn the_only_replica_searches_past_a_hole() {
    let mut cluster = damaged_among(1, &[1]);
    assert!(!serves_all(&mut cluster, 1));
    let answer = cluster.ask(1, list(OffsetSpec::Timestamp(39)));
    assert!(
        matches!(answer, Some(Ok(Outcome::Listed { offset, .. })) if offset == Some(Offset(39))),
        "{answer:?}"
    );
}

#[test]
fn planted_a_search_passes_holes() {
    crate::mutants::is_found(
        crate::mutants::Mutant::SearchPassesHoles,
        a_leader_whose_log_is_not_whole_leaves_searches_to_the_next,
    );
}

#[test]
fn a_file_that_is_gone_is_made_anew_from_what_peers_have() {
    let mut cluster = damaged(&[1, 2]);
    cluster.drop_supplies(false);
    cluster.run_until(|cluster| (1..=2).all(|it| cluster.report(it).gauges.quarantined == 0));
    for number in 1..=2 {
        let_lead(&mut cluster, number);
        assert!(serves_all(&mut cluster, number));
    }
}

/// Seed 700312 of the simulator. Until a file is sealed, only that entry says where the log starts.
#[test]
fn a_deletion_that_lay_in_a_hole_counts_once_that_is_mended() {
    // It learns of the entry before it knows that it is committed, or after.
    for is_mended_first in [true, false] {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        let [before, after] = ["before the deletion", "after the deletion"];
        produced(cluster.ask(1, produce(before)));
        cluster.ask(1, Op::DeleteRecords { before: None });
        produced(cluster.ask(1, produce(&"x".repeat(500))));
        produced(cluster.ask(1, produce(after)));
        cluster.run(SECOND);
        assert_eq!(cluster.status(3).log_start_offset, Offset(1));
        cluster.drop_supplies(!is_mended_first);
        if is_mended_first {
            cluster.cut(1);
        }
        cluster.restart_without_between(3, before, after);
        cluster.run(SECOND / 2);
        cluster.drop_supplies(false);
        cluster.run_until(|cluster| cluster.report(3).gauges.quarantined == 0);
        cluster.mend(1);
        cluster.run(5 * SECOND);
        assert_eq!(cluster.status(3).log_start_offset, Offset(1));
        cluster.restart(3);
        cluster.run(5 * SECOND);
        assert_eq!(cluster.status(3).log_start_offset, Offset(1));
    }
}

/// Seed 503891 of the simulator. The replica has an entry that nobody else has, right behind one
/// that rots.
#[test]
fn what_follows_a_hole_is_cut_with_the_hole() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let large = "held by all, and rotten on one".repeat(50);
    let answer = cluster.ask(1, produce(&large));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    cluster.drop_appends(true);
    cluster.submit(1, produce("held by one"));
    cluster.cut(1);
    cluster.drop_appends(false);
    cluster.drop_supplies(true);
    cluster.restart_rotten(1, "groups/5/0000000001.log", b"rotten on one");
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
    let leader = cluster.run_until_led_by_other(1);
    let answer = cluster.ask(leader, produce("after"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    cluster.mend(1);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
    cluster.run(2 * SECOND);
    assert_eq!(
        cluster.status(1).commit_index,
        cluster.status(leader).commit_index
    );
    let_lead(&mut cluster, 1);
    assert!(serves_all(&mut cluster, 1));
}

/// Seed 501 of the simulator. No entry lies before that hole, whose term it could be taken to have.
#[test]
fn a_replica_whose_very_first_entry_is_rotten_takes_part_and_is_mended() {
    // What follows it is of its term, or of a later one.
    for leader in [1, 2] {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        cluster.run(SECOND);
        if leader != 1 {
            let_lead(&mut cluster, leader);
        }
        let answer = cluster.ask(leader, produce("a"));
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
        cluster.run(SECOND);
        cluster.restart_with_first_entry_rotten(3, "groups/5/0000000001.log");
        assert_eq!(cluster.report(3).gauges.quarantined, 1);
        assert_eq!(cluster.report(3).gauges.replicas, 1);
        cluster.run_until(|cluster| cluster.report(3).gauges.quarantined == 0);
        let_lead(&mut cluster, 3);
        assert!(serves_all(&mut cluster, 3), "led by {leader}");
    }
}

#[test]
fn it_is_each_ones_turn_until_one_is_whole() {
    let mut cluster = damaged(&[1, 2]);
    let_lead(&mut cluster, 2);
    cluster.run(60 * SECOND);
    assert!(cluster.status(3).is_leader);
    assert!(serves_all(&mut cluster, 3));
}

#[test]
fn without_another_that_could_lead_it_goes_on() {
    let mut cluster = damaged(&[1, 2]);
    let_lead(&mut cluster, 2);
    cluster.cut(3);
    cluster.run(60 * SECOND);
    let leader = (1..=2).find(|&it| cluster.status(it).is_leader).unwrap();
    let answer = cluster.ask(leader, produce("a"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

#[test]
fn a_leader_that_can_bring_nobody_past_a_hole_falls_silent() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let answer = cluster.ask(1, produce("kept"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    cluster.drop_appends(true);
    cluster.submit(1, produce("lost before anybody else had it"));
    // It leads again, and its memory of what it has not sent is gone.
    cluster.restart(1);
    cluster.elect(1);
    cluster.rot(1, "groups/5/0000000001.log", b"before anybody");
    cluster.drop_appends(false);
    let leader = cluster.run_until_led_by_other(1);
    let answer = cluster.ask(leader, produce("after"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    cluster.run(10 * SECOND);
    assert!(cluster.status(leader).is_leader);
    assert!(serves_all(&mut cluster, leader));
    assert_eq!(
        cluster.status(1).commit_index,
        cluster.status(leader).commit_index
    );
    assert_eq!(cluster.report(1).gauges.quarantined, 0, "it was cut");
}

#[test]
fn a_replica_on_its_way_back_is_there_after_a_restart() {
    // In one of these turns what was missing is on the disk again, and has not been agreed on.
    for turns in 0..12 {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        for _ in 0..40 {
            let answer = cluster.ask(1, produce(&"x".repeat(100_000)));
            assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
        }
        cluster.drop_appends(true);
        cluster.restart_with_zeros(2, "groups/5/0000000001.log");
        assert_eq!(cluster.status(2).last_index, LogIndex(0));
        cluster.drop_appends(false);
        cluster.run_until(|cluster| cluster.status(2).last_index > LogIndex(0));
        (0..turns).for_each(|_| _ = cluster.round());
        cluster.restart(2);
        cluster.run_until(|cluster| cluster.report(2).gauges.quarantined == 0);
        assert_eq!(cluster.status(2).last_index, cluster.status(1).last_index);
    }
}

/// What is missing had been acknowledged, so the replica promises nothing until it has it again.
#[test]
fn f17_a_replica_with_a_file_rolled_back_does_not_count_until_it_has_rejoined() {
    let path = "groups/5/0000000001.log";
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let answer = cluster.ask(1, produce("kept"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    cluster.run(SECOND);
    let older = cluster.disk(2);
    for _ in 0..3 {
        let answer = cluster.ask(1, produce("rolled back"));
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    }
    cluster.run(SECOND);
    cluster.cut(1);
    cluster.restart_rolled_back(2, path, &older);
    assert_eq!(cluster.report(2).gauges.quarantined, 1);
    cluster.run(30 * SECOND);
    assert!(!cluster.status(2).is_leader && !cluster.status(3).is_leader);
    cluster.mend(1);
    cluster.run_until(|cluster| cluster.report(2).gauges.quarantined == 0);
    let leader = (1..=3).find(|&it| cluster.status(it).is_leader).unwrap();
    assert!(serves_all(&mut cluster, leader));
    let_lead(&mut cluster, 2);
    assert_eq!(cluster.status(2).high_watermark.0, 4);
    assert!(serves_all(&mut cluster, 2));
}

#[test]
fn a_leader_makes_way_though_something_is_always_in_flight() {
    let mut cluster = damaged(&[1]);
    let_lead(&mut cluster, 1);
    for _ in 0..1_000 {
        cluster.push(1, produce("more"));
        cluster.turn_after(1, SECOND / 100);
        cluster.round();
    }
    assert!(!cluster.status(1).is_leader);
}

#[test]
fn a_batch_in_a_hole_is_not_appended_again() {
    let batches = vec![batch_of(&"value".repeat(500), Some((7, 0)))];
    let batch = Op::Produce(Produce { batches });
    let mut cluster = Cluster::new(3);
    cluster.elect(3);
    assert_eq!(produced(cluster.ask(3, batch.clone())), 0);
    produced(cluster.ask(3, produce("behind it")));
    cluster.run(SECOND);
    cluster.drop_supplies(true);
    cluster.restart_rotten(1, "groups/5/0000000001.log", b"value");
    cluster.run(SECOND);
    let_lead(&mut cluster, 1);
    let again = cluster.ask(1, batch.clone());
    assert!(matches!(again, Some(Err(OpError::Busy(_)))), "{again:?}");
    cluster.drop_supplies(false);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
    assert_eq!(produced(cluster.ask(1, batch)), 0);
}

fn keeping(retention_bytes: Option<u64>) -> GroupConfig {
    GroupConfig {
        segment_bytes: 64 << 10,
        retention_bytes,
        ..GroupConfig::default()
    }
}

/// A record a second, each with its offset in it.
fn write(cluster: &mut Cluster, records: usize) {
    for _ in 0..records {
        let leader = cluster.status(1).leader.map_or(1, |it| it.0);
        let offset = cluster.status(leader).log_end_offset.0;
        let value = format!("record {offset};{}", "x".repeat(5_000));
        produced(cluster.ask(leader, produce(&value)));
        cluster.run(SECOND);
    }
}

/// Node 1 becomes whole, and small, and stays so.
fn outgrows_its_hole(mut cluster: Cluster) {
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
    cluster.configure(keeping(Some(128 << 10)));
    write(&mut cluster, 150);
    for _ in 0..2 {
        assert_eq!(cluster.report(1).gauges.quarantined, 0);
        let mut files = cluster.disk(1).files();
        files.retain(|path| path.starts_with("groups/"));
        assert!(files.len() <= 6, "{files:?}");
        cluster.restart(1);
    }
}

#[test]
fn a_hole_that_no_peer_fills_goes_with_retention() {
    outgrows_its_hole(damaged(&[1]));
}

/// In an old file, in the last one that is sealed, and in the one that is written.
#[test]
fn an_only_replica_serves_all_but_its_hole_until_that_expires() {
    for (file, offset) in [(1, 5), (3, 27), (4, 37)] {
        let mut cluster = Cluster::new(1);
        cluster.configure(keeping(None));
        write(&mut cluster, 40);
        let path = format!("groups/5/{file:010}.log");
        cluster.rot(1, &path, format!("record {offset};").as_bytes());
        // A hole in a sealed file is known only to the second start.
        for _ in 0..2 {
            cluster.restart(1);
            cluster.run(10 * SECOND);
            for at in 0..40 {
                let answer = cluster.ask(1, fetch(at));
                let is_served =
                    matches!(&answer, Some(Ok(Outcome::Fetched(it))) if !it.spans.is_empty());
                assert_eq!(is_served, at != offset, "{offset}, {at}: {answer:?}");
            }
            cluster.run(SECOND);
        }
        produced(cluster.ask(1, produce_as(7, 0)));
        outgrows_its_hole(cluster);
    }
}

/// Node 1 leads. It takes one more batch that all have, and two that only it has; then it is cut off.
fn left_with_a_tail(cluster: &mut Cluster) {
    produced(cluster.ask(1, produce_as(7, 0)));
    cluster.drop_appends(true);
    cluster.submit(1, produce(&"lost, and held by one".repeat(10)));
    cluster.submit(1, produce("behind the hole"));
    cluster.cut(1);
    cluster.run(SECOND);
    cluster.drop_appends(false);
}

/// Seeds 2345 and 12596 of the simulator. Nobody can fill that hole to its end.
#[test]
fn a_hole_across_the_end_of_what_others_have_is_cut() {
    let mut cluster = Cluster::new(3);
    produced(cluster.ask(1, produce("before the hole")));
    left_with_a_tail(&mut cluster);
    cluster.restart_without_between(1, "before the hole", "behind the hole");
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
    let leader = cluster.run_until_led_by_other(1);
    cluster.mend(1);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
    assert_eq!(produced(cluster.ask(leader, produce("after"))), 2);
    for _ in 0..2 {
        cluster.run(SECOND);
        let_lead(&mut cluster, 1);
        assert_eq!(produced(cluster.ask(1, produce_as(7, 0))), 1, "a retry");
        assert_eq!(cluster.status(1).high_watermark.0, 3);
        assert!(serves_all(&mut cluster, 1));
        let_lead(&mut cluster, leader);
        cluster.restart(1);
        assert_eq!(cluster.report(1).gauges.quarantined, 0);
    }
}

#[test]
fn so_is_one_that_hides_an_election_too() {
    let mut cluster = Cluster::new(3);
    produced(cluster.ask(1, produce("before the hole")));
    let_lead(&mut cluster, 2);
    let_lead(&mut cluster, 1);
    left_with_a_tail(&mut cluster);
    cluster.restart_without_between(1, "before the hole", "behind the hole");
    let leader = cluster.run_until_led_by_other(1);
    cluster.mend(1);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
    produced(cluster.ask(leader, produce("after")));
    let_lead(&mut cluster, 1);
    assert_eq!(cluster.status(1).high_watermark.0, 3);
    assert!(serves_all(&mut cluster, 1));
}

/// The entries of that hole are committed, and only one other replica has them. The power fails in each of the
/// turns that follow the cut.
#[test]
fn a_replica_that_has_cut_a_hole_votes_for_nobody_who_lacks_what_it_held() {
    for turns in 0..8 {
        let mut cluster = Cluster::new(3);
        let large = "x".repeat(400_000);
        // Files become large enough for a hole of more than one append.
        for _ in 0..8 {
            produced(cluster.ask(1, produce(&large)));
        }
        produced(cluster.ask(1, produce("before the hole")));
        cluster.cut(3);
        let_lead(&mut cluster, 2);
        let_lead(&mut cluster, 1);
        for _ in 0..3 {
            produced(cluster.ask(1, produce(&large)));
        }
        let committed = cluster.status(1).commit_index;
        cluster.drop_appends(true);
        cluster.submit(1, produce("behind the hole"));
        cluster.cut(1);
        cluster.restart_without_between(1, "before the hole", "behind the hole");
        cluster.mend(3);
        assert_eq!(cluster.run_until_led_by_other(1), 2);
        cluster.cut(3);
        cluster.drop_appends(false);
        cluster.mend(1);
        cluster.run_until(|cluster| cluster.status(1).last_index < committed);
        cluster.cut(2);
        (0..turns).for_each(|_| _ = cluster.round());
        cluster.restart(1);
        cluster.mend(3);
        cluster.run(30 * SECOND);
        for number in [1, 3] {
            let status = cluster.status(number);
            assert!(!status.is_leader || status.last_index > committed);
        }
        cluster.mend(2);
        cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
        cluster.run(5 * SECOND);
        let_lead(&mut cluster, 1);
        assert!(cluster.status(1).high_watermark.0 >= 12);
        assert!(serves_all(&mut cluster, 1));
    }
}

/// Node 1 lacks a file, and a later entry with one behind it that nobody else has.
#[test]
fn a_hole_below_one_that_is_cut_is_filled_after_that() {
    let mut cluster = Cluster::new(3);
    cluster.configure(keeping(None));
    write(&mut cluster, 40);
    left_with_a_tail(&mut cluster);
    cluster.drop_supplies(true);
    cluster.rot(1, "groups/5/0000000004.log", b"lost, and held by one");
    cluster.restart_without(1, "groups/5/0000000002.log");
    let leader = cluster.run_until_led_by_other(1);
    cluster.mend(1);
    produced(cluster.ask(leader, produce("after")));
    cluster.run(5 * SECOND);
    let commits = [1, leader].map(|it| cluster.status(it).commit_index);
    assert_eq!(commits[0], commits[1]);
    assert_eq!(cluster.report(1).gauges.quarantined, 1);
    cluster.drop_supplies(false);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
    let_lead(&mut cluster, 1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 0))), 40, "a retry");
    assert!(serves_all(&mut cluster, 1));
}

/// A consumer has read into what is a hole now, and asks a new leader where the epoch of that has ended.
#[test]
fn an_epoch_that_ends_in_a_hole_is_not_said_to_end_before_it() {
    let mut cluster = Cluster::new(3);
    produced(cluster.ask(1, produce("before the hole")));
    produced(cluster.ask(1, produce(&"in the hole".repeat(100))));
    let first = cluster.status(1).leader_epoch;
    let_lead(&mut cluster, 2);
    let second = cluster.status(2).leader_epoch;
    produced(cluster.ask(2, produce("behind the hole")));
    cluster.run(SECOND);
    cluster.drop_supplies(true);
    cluster.restart_without_between(3, "before the hole", "behind the hole");
    cluster.run(SECOND);
    let_lead(&mut cluster, 3);
    let end_of = |cluster: &mut Cluster, epoch| {
        let op = Op::EpochEnd {
            epoch,
            current_leader_epoch: None,
        };
        match cluster.ask(3, op) {
            Some(Ok(Outcome::EpochEnd { end_offset, .. })) => end_offset.map(|it| it.0),
            Some(Err(OpError::Storage(_))) => None,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(end_of(&mut cluster, first), None);
    assert_eq!(end_of(&mut cluster, second), Some(3));
    cluster.drop_supplies(false);
    cluster.run_until(|cluster| cluster.report(3).gauges.quarantined == 0);
    assert_eq!(end_of(&mut cluster, first), Some(2));
}

#[test]
fn a_log_is_whole_when_one_hole_is_filled_and_the_other_cut() {
    let mut cluster = Cluster::new(3);
    cluster.configure(keeping(None));
    write(&mut cluster, 40);
    cluster.drop_appends(true);
    cluster.submit(1, produce("rotten, and held by one"));
    cluster.submit(1, produce("held by one"));
    cluster.cut(1);
    cluster.run(SECOND);
    cluster.rot(1, "groups/5/0000000004.log", b"rotten");
    cluster.restart_without(1, "groups/5/0000000002.log");
    cluster.run_until_led_by_other(1);
    cluster.mend(1);
    cluster.run_until(|cluster| cluster.report(1).log.repaired_files == 1);
    cluster.drop_appends(false);
    cluster.run_until(|cluster| cluster.report(1).gauges.quarantined == 0);
}

#[test]
fn replicas_that_lack_the_same_take_turns_ever_more_slowly() {
    let mut cluster = damaged(&[1, 2]);
    cluster.cut(3);
    cluster.run(600 * SECOND);
    let terms = cluster.status(1).leader_epoch.get();
    assert!((10..40).contains(&terms), "{terms}");
}

/// Node 1 is cut off with an entry that only it has. In its place the others have an election, and two entries behind
/// that. Also gives who leads them.
fn deposed_with(held_by_one: Op) -> (Cluster, u32) {
    let mut cluster = Cluster::new(3);
    produced(cluster.ask(1, produce("before the hole")));
    cluster.drop_appends(true);
    cluster.submit(1, held_by_one);
    cluster.cut(1);
    cluster.drop_appends(false);
    let leader = cluster.run_until_led_by_other(1);
    for value in [&"in the hole".repeat(100), "behind the hole"] {
        produced(cluster.ask(leader, produce(value)));
    }
    cluster.run(3 * SECOND);
    (cluster, leader)
}

/// The leader's hole begins with an election, so its entries there are taken for ones of the term before. Of
/// that term a deposed leader has one in the same place, which was never committed.
#[test]
fn a_leader_vouches_for_no_entry_by_a_term_that_it_has_guessed() {
    let (mut cluster, leader) = deposed_with(produce("held by one"));
    let damaged = 5 - leader;
    cluster.drop_supplies(true);
    cluster.restart_without_between(damaged, "before the hole", "behind the hole");
    cluster.run(SECOND);
    let_lead(&mut cluster, damaged);
    let committed = cluster.bodies(1);
    cluster.mend(1);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.bodies(1), committed);
    cluster.drop_supplies(false);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.bodies(1), cluster.bodies(leader));
    assert!((1..=3).all(|it| cluster.report(it).gauges.frozen == 0));
}

/// Seed 1519 of the simulator's profile `holes`. The deposed leader has a batch where the hole has a no-op, and gives that
/// before anybody gives what was there.
#[test]
fn what_a_peer_has_given_in_vain_is_no_batch_of_this_log() {
    let (mut cluster, leader) = deposed_with(produce_as(7, 0));
    let damaged = 5 - leader;
    cluster.cut(leader);
    cluster.drop_appends(true);
    cluster.mend(1);
    cluster.restart_without_between(damaged, "before the hole", "behind the hole");
    cluster.run_until(|cluster| cluster.report(1).partitions.entries_supplied > 0);
    cluster.round();
    cluster.cut(1);
    cluster.drop_appends(false);
    cluster.mend(leader);
    cluster.run_until(|cluster| cluster.report(damaged).gauges.quarantined == 0);
    cluster.run(10 * SECOND);
    let_lead(&mut cluster, damaged);
    assert_eq!(produced(cluster.ask(damaged, produce_as(7, 0))), 3);
}
