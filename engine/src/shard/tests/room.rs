//! F23 and F28: disks that are full. Node 1 leads at first.

use highwater_record::Offset;

use super::cluster::{Cluster, RESERVE_BYTES};
use super::{SECOND, fetch, list, node, produce, produced};
use crate::ops::{GroupConfig, OffsetSpec, Op, OpError, Outcome};

const RECORD_BYTES: usize = 20_000;
const RECORDS: u64 = 200;

/// Too little room to lead, even once the next file is given up.
const ONLY_TO_FOLLOW: u64 = RESERVE_BYTES / 4 * 3;

fn record() -> Op {
    produce(&"x".repeat(RECORD_BYTES))
}

fn config(retention_bytes: Option<u64>) -> GroupConfig {
    GroupConfig {
        segment_bytes: 128 << 10,
        max_message_bytes: 2 * RECORD_BYTES,
        retention_bytes,
        retention_ms: None,
        ..GroupConfig::default()
    }
}

/// With some files of records, and then with only so much `room` on those nodes.
fn filled(full: &[u32], room: u64) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.configure(config(None));
    cluster.elect(1);
    for offset in 0..RECORDS {
        assert_eq!(produced(cluster.ask(1, record())), offset);
    }
    cluster.run(2 * SECOND);
    for &number in full {
        cluster.leave_room(number, room);
    }
    cluster
}

/// Asks node 1 ten times a second, whatever it answers.
fn keep_producing(cluster: &mut Cluster, seconds: u32) {
    for _ in 0..10 * seconds {
        cluster.submit(1, record());
        cluster.run(SECOND / 10);
    }
}

fn has_caught_up(cluster: &Cluster, number: u32) -> bool {
    cluster.status(number).high_watermark == cluster.status(1).log_end_offset
}

#[track_caller]
fn delete_before(cluster: &mut Cluster, offset: u64) {
    let before = Some(Offset(offset));
    let answer = cluster.ask(1, Op::DeleteRecords { before });
    assert!(
        matches!(answer, Some(Ok(Outcome::LogStart { .. }))),
        "{answer:?}"
    );
}

#[test]
fn f23_a_full_leader_hands_over_and_leads_again_when_there_is_room() {
    let mut cluster = filled(&[1], ONLY_TO_FOLLOW);
    keep_producing(&mut cluster, 2);
    let leader = cluster.status(1).leader.unwrap().0;
    assert_ne!(leader, 1);
    produced(cluster.ask(leader, record()));
    cluster.run(50 * SECOND);
    assert!(cluster.status(leader).is_leader);
    cluster.leave_room(1, 1 << 30);
    cluster.run(200 * SECOND);
    produced(cluster.ask(1, record()));
}

#[test]
fn f23_a_full_leaders_offer_leaves_with_the_refusal_that_brings_it_about() {
    let mut cluster = filled(&[1], ONLY_TO_FOLLOW);
    let has_offered = (0..20).any(|_| {
        cluster.run(SECOND / 10);
        cluster.submit(1, record());
        cluster.report(1).partitions.full_disk_handovers > 0
    });
    assert!(has_offered);
    let elections = |number| cluster.report(number).partitions.elections;
    assert_eq!(elections(2) + elections(3), 1);
}

#[test]
fn f23_leadership_finds_the_one_that_has_room() {
    for (full, free) in [(2, 3), (3, 2)] {
        let mut cluster = filled(&[1, full], ONLY_TO_FOLLOW);
        keep_producing(&mut cluster, 5);
        assert!(cluster.status(free).is_leader);
        assert_eq!(cluster.report(full).partitions.elections, 0);
    }
}

#[test]
fn f23_where_all_are_full_the_leader_stays_and_records_can_be_deleted() {
    let mut cluster = filled(&[1, 2, 3], ONLY_TO_FOLLOW);
    keep_producing(&mut cluster, 40);
    assert_eq!(cluster.status(1).leader_epoch.get(), 1);
    assert_eq!(cluster.report(1).partitions.full_disk_handovers, 5);
    assert!(matches!(
        cluster.ask(1, record()),
        Some(Err(OpError::Busy(_)))
    ));
    assert!(matches!(
        cluster.ask(1, list(OffsetSpec::Latest)),
        Some(Ok(_))
    ));
    delete_before(&mut cluster, RECORDS);
    keep_producing(&mut cluster, 1);
    produced(cluster.ask(1, record()));
}

#[test]
fn f23_room_that_comes_while_nobody_asks_is_there_for_the_next_record() {
    let mut cluster = filled(&[1, 2, 3], ONLY_TO_FOLLOW);
    keep_producing(&mut cluster, 2);
    cluster.run(5 * SECOND);
    cluster.leave_room(1, 1 << 30);
    cluster.run(2 * SECOND);
    produced(cluster.ask(1, record()));
}

#[test]
fn f23_a_full_leader_that_the_others_cannot_do_without_stays() {
    let mut cluster = filled(&[1], 0);
    cluster.cut(3);
    keep_producing(&mut cluster, 10);
    assert_eq!(cluster.report(1).partitions.full_disk_handovers, 0);
}

#[test]
fn f23_a_follower_keeps_some_of_its_reserve_and_is_not_sent_the_same_again() {
    let mut cluster = filled(&[3], RESERVE_BYTES);
    keep_producing(&mut cluster, 10);
    assert!(!has_caught_up(&cluster, 3));
    assert!(cluster.room(3) > RESERVE_BYTES / 4, "{}", cluster.room(3));
    // Idle, it gives up its next file, and takes a little more.
    cluster.run(30 * SECOND);
    let sent = cluster.report(1).partitions.appends_sent;
    cluster.run(5 * SECOND);
    assert_eq!(cluster.report(1).partitions.appends_sent, sent);
    cluster.leave_room(3, 1 << 30);
    cluster.run_until(|cluster| has_caught_up(cluster, 3));
}

#[test]
fn f28_a_full_follower_lets_go_of_what_is_deleted_and_catches_up() {
    // Within its log, and far beyond that.
    for offset in [RECORDS, RECORDS + 50] {
        let mut cluster = filled(&[3], 0);
        keep_producing(&mut cluster, 5);
        assert!(!has_caught_up(&cluster, 3));
        delete_before(&mut cluster, offset);
        cluster.run_until(|cluster| has_caught_up(cluster, 3));
        cluster.run(SECOND);
        assert_eq!(cluster.status(3).log_start_offset, Offset(offset));
    }
}

#[test]
fn f28_retention_frees_a_quorum_that_can_commit_nothing() {
    for full in [&[2, 3][..], &[1, 2, 3]] {
        let mut cluster = filled(full, 0);
        // More than the files have room for, before the leader knows.
        cluster.submit_together(1, (0..20).map(|_| record()));
        keep_producing(&mut cluster, 2);
        assert!(!has_caught_up(&cluster, 1));
        cluster.configure(config(Some(256 << 10)));
        cluster.run_until(|cluster| (1..=3).all(|number| has_caught_up(cluster, number)));
    }
}

/// The leader's log starts there, and no other does.
fn moved_in_need() -> (Cluster, Offset) {
    move_in_need(filled(&[], 0))
}

fn move_in_need(mut cluster: Cluster) -> (Cluster, Offset) {
    cluster.keep_full(1);
    cluster.cut(2);
    cluster.submit_together(1, (0..20).map(|_| record()));
    cluster.run(SECOND);
    cluster.configure(config(Some(256 << 10)));
    cluster.run_until(|cluster| cluster.status(1).log_start_offset > Offset::ZERO);
    let start = cluster.status(1).log_start_offset;
    cluster.configure(config(None));
    cluster.run(5 * SECOND);
    assert_eq!(cluster.status(3).log_start_offset, Offset::ZERO);
    (cluster, start)
}

#[test]
fn a_log_start_that_was_moved_in_need_is_committed_later() {
    let (mut cluster, start) = moved_in_need();
    cluster.leave_room(1, 1 << 30);
    cluster.run_until(|cluster| cluster.status(3).log_start_offset == start);
}

#[test]
fn deleting_what_only_the_leader_has_let_go_of_needs_a_commit() {
    let (mut cluster, start) = moved_in_need();
    let before = Some(start);
    let answer = cluster.ask(1, Op::DeleteRecords { before });
    assert!(!matches!(answer, Some(Ok(_))), "{answer:?}");
}

/// Whether node 1 says that the first record is gone; else it has the consumer wait.
#[track_caller]
fn says_out_of_range(cluster: &mut Cluster) -> bool {
    match cluster.ask(1, fetch(0)) {
        Some(Err(OpError::OffsetOutOfRange { .. })) => true,
        Some(Ok(Outcome::Fetched(fetched))) if fetched.spans.is_empty() => false,
        other => panic!("{other:?}"),
    }
}

/// Else it could ask the next leader where the log starts, and be sent back.
#[test]
fn a_consumer_is_out_of_range_only_below_a_log_start_that_is_committed() {
    let (mut cluster, start) = moved_in_need();
    assert!(!says_out_of_range(&mut cluster));
    cluster.leave_room(1, 1 << 30);
    cluster.run(3 * SECOND);
    assert_eq!(cluster.status(3).log_start_offset, start);
    assert!(says_out_of_range(&mut cluster));
}

#[test]
fn a_log_start_that_was_moved_in_need_is_committed_after_a_restart() {
    let (mut cluster, start) = moved_in_need();
    cluster.leave_room(1, 1 << 30);
    cluster.restart(1);
    cluster.submit(1, Op::Barrier);
    cluster.run_until(|cluster| cluster.status(1).is_leader);
    cluster.run(SECOND);
    assert_eq!(cluster.status(3).log_start_offset, start);
    assert!(says_out_of_range(&mut cluster));
}

#[test]
fn a_log_start_that_came_with_a_base_is_committed_by_who_got_it() {
    let mut cluster = filled(&[], 0);
    cluster.cut(2);
    (0..RECORDS).for_each(|_| _ = produced(cluster.ask(1, record())));
    let (mut cluster, start) = move_in_need(cluster);
    assert!(cluster.status(2).log_end_offset < start);
    cluster.mend(2);
    cluster.run_until(|cluster| cluster.status(2).log_start_offset == start);
    cluster.cut(1);
    let leader = cluster.run_until_led_by_other(1);
    cluster.run(SECOND);
    if leader == 3 {
        assert_eq!(cluster.status(3).log_start_offset, Offset::ZERO);
        cluster.ask(3, Op::Transfer { to: Some(node(2)) });
    }
    cluster.run_until(|cluster| cluster.status(3).log_start_offset == start);
}

/// Its no-op lies behind records for which nobody has room.
#[test]
fn f28_a_new_leader_that_can_commit_nothing_makes_way() {
    let mut cluster = filled(&[2, 3], 0);
    keep_producing(&mut cluster, 2);
    assert!(!has_caught_up(&cluster, 1));
    let committed = cluster.status(1).high_watermark;
    cluster.restart(1);
    cluster.elect(1);
    cluster.configure(config(Some(256 << 10)));
    cluster.run(60 * SECOND);
    let leader = cluster.status(1).leader.unwrap().0;
    assert!(produced(cluster.ask(leader, record())) >= committed.0);
}

#[test]
fn what_is_queued_while_nothing_commits_gives_its_memory_back() {
    let mut cluster = filled(&[2, 3], 0);
    cluster.submit_together(1, (0..800).map(|_| record()));
    cluster.submit_together(1, (0..100).map(|_| record()));
    let queued = cluster.submit(1, record());
    cluster.run(5 * SECOND);
    assert_eq!(cluster.answer(queued), None);
    cluster.run(6 * SECOND);
    for answer in [cluster.answer(queued), cluster.ask(1, record())] {
        assert!(matches!(answer, Some(Err(OpError::Busy(_)))), "{answer:?}");
    }
    (2..=3).for_each(|number| cluster.leave_room(number, 1 << 30));
    cluster.run_until(|cluster| has_caught_up(cluster, 1));
    produced(cluster.ask(1, record()));
}

#[test]
fn retries_of_what_is_not_committed_do_not_pile_up() {
    let mut cluster = filled(&[2, 3], 0);
    keep_producing(&mut cluster, 2);
    let tries = (0..100).map(|_| cluster.submit(1, super::produce_as(7, 0)));
    let mut waiting: Vec<_> = tries.collect();
    let last = waiting[99];
    waiting.retain(|&it| cluster.answer(it) != Some(Err(OpError::Indefinite)));
    assert!(waiting.len() < 10 && waiting.contains(&last), "{waiting:?}");
}
