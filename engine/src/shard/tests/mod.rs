//! Shards over instant disks, their frames carried by hand: what each operation answers, and
//! when.

mod awaited;
mod backlog;
mod behind;
mod cluster;
mod counters;
mod failover;
mod first;
mod holes;
mod memory;
mod preferred;
mod quorum;
mod reads;
mod remote;
mod repeats;
mod restarts;
mod resumption;
mod retention;
mod room;
mod searches;
mod spare;
mod stalling;
mod stop;
mod turns;
mod windows;

use std::time::Duration;

use highwater_consensus::{LogIndex, Message, NodeId, Term};
use highwater_log::{Chain, Entry, EntryId, EntryKind};
use highwater_record::{Budget, BufferPool, LeaderEpoch, Offset};

use self::cluster::{Cluster, batch, batch_of};
use crate::Ticket;
use crate::ops::{
    Fetch, GroupConfig, GroupId, OffsetSpec, Op, OpError, Outcome, Produce, ReadFrom, ReplicaStatus,
};

const SECOND: Duration = Duration::from_secs(1);

fn node(number: u32) -> NodeId {
    NodeId(number)
}

fn produce(value: &str) -> Op {
    Op::Produce(Produce {
        batches: vec![batch(value)],
    })
}

fn produce_as(producer: i64, sequence: i32) -> Op {
    Op::Produce(Produce {
        batches: vec![batch_of("value", Some((producer, sequence)))],
    })
}

fn fetch(offset: u64) -> Op {
    Op::Fetch(Fetch {
        offset: Offset(offset),
        max_bytes: 1 << 20,
        must_progress: true,
        current_leader_epoch: None,
        from: ReadFrom::Leader,
    })
}

fn list(spec: OffsetSpec) -> Op {
    Op::ListOffset {
        spec,
        current_leader_epoch: None,
    }
}

fn produced(answer: Option<crate::OpResult>) -> u64 {
    match answer {
        Some(Ok(Outcome::Produced { base_offset, .. })) => base_offset.0,
        other => panic!("not produced: {other:?}"),
    }
}

#[test]
fn a_group_of_one_acknowledges_what_is_on_its_disk() {
    let mut cluster = Cluster::new(1);
    assert_eq!(produced(cluster.ask(1, produce("a"))), 0);
    assert_eq!(produced(cluster.ask(1, produce("b"))), 1);
    let Some(Ok(Outcome::Fetched(fetched))) = cluster.ask(1, fetch(1)) else {
        panic!("fetched")
    };
    assert_eq!(fetched.high_watermark, Offset(2));
    assert_eq!(fetched.next_offset, Offset(2));
    assert_eq!(fetched.spans.len(), 1);
}

#[test]
fn a_group_that_nobody_asks_elects_nobody_until_the_first_request() {
    let mut cluster = Cluster::new(3);
    cluster.run(20 * SECOND);
    for number in 1..=3 {
        let status = cluster.status(number);
        assert_eq!(status.leader, None);
        assert_eq!(status.leader_epoch, LeaderEpoch::ZERO);
    }
    assert_eq!(produced(cluster.ask(2, produce("a"))), 0);
    assert!(cluster.status(2).is_leader, "whoever is asked first leads");
}

/// Clients are sent to the same replica for as long as nobody has led.
#[test]
fn a_group_elects_though_who_was_asked_first_cannot_lead() {
    let stall = |cluster: &mut Cluster, number| cluster.stall(number, true);
    for disable in [stall, Cluster::restart_without_promises] {
        let mut cluster = Cluster::new(3);
        disable(&mut cluster, 1);
        cluster.submit(1, produce("a"));
        let leader = cluster.run_until_led_by_other(1);
        cluster.run(20 * SECOND);
        assert_eq!(produced(cluster.ask(leader, produce("a"))), 0);
    }
}

/// In one of the turns the node becomes the leader, and then meets a request that nobody held.
#[test]
fn what_comes_in_the_turn_of_the_first_election_stays_behind_what_was_held() {
    let mut cluster = Cluster::new(3);
    let mut tickets = Vec::new();
    while cluster.status(1).high_watermark == Offset::ZERO {
        assert!(tickets.len() < 100, "nobody is elected");
        tickets.push(cluster.push(1, produce("next")));
        cluster.round();
    }
    cluster.run(SECOND);
    let answers = tickets.into_iter().map(|ticket| cluster.answer(ticket));
    let offsets: Vec<u64> = answers.map(produced).collect();
    let expected: Vec<u64> = (0..).take(offsets.len()).collect();
    assert_eq!(offsets, expected);
}

#[test]
fn an_entry_is_stamped_with_offset_and_epoch_once_for_all_replicas() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.ask(1, produce("b"));
    cluster.run(SECOND);
    let bodies: Vec<Vec<u8>> = (1..=3).map(|number| cluster.bodies(number)).collect();
    assert!(!bodies[0].is_empty());
    assert!(bodies.iter().all(|other| *other == bodies[0]));
    let second = highwater_record::BatchHeader::read(&bodies[0][bodies[0].len() / 2..]).unwrap();
    assert_eq!(second.base_offset(), Offset(1));
    assert_eq!(second.leader_epoch(), Some(cluster.status(1).leader_epoch));
}

#[test]
fn a_follower_sends_producers_to_the_leader() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let Some(Err(OpError::NotLeader { leader, .. })) = cluster.ask(2, produce("a")) else {
        panic!("refused")
    };
    assert_eq!(leader, Some(node(1)));
}

#[test]
fn nothing_is_acknowledged_without_a_quorum_and_step_down_admits_either_outcome() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.cut(1);
    let ticket = cluster.submit(1, produce("a"));
    cluster.run(SECOND / 2);
    assert_eq!(cluster.answer(ticket), None);
    cluster.run(4 * SECOND);
    assert_eq!(cluster.answer(ticket), Some(Err(OpError::Indefinite)));
    assert!(!cluster.status(1).is_leader);
}

#[test]
fn s7_a_leader_that_is_cut_off_tells_no_latest_offset_and_gives_no_barrier() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.cut(1);
    let latest = cluster.submit(1, list(OffsetSpec::Latest));
    let barrier = cluster.submit(1, Op::Barrier);
    let beyond = cluster.submit(1, fetch(1_000));
    cluster.run(4 * SECOND);
    for ticket in [latest, barrier, beyond] {
        let answer = cluster.answer(ticket);
        assert!(
            matches!(answer, Some(Err(OpError::NotLeader { .. }))),
            "{answer:?}"
        );
    }
}

/// Its successor may have deleted records, and told a consumer that it is out of range.
#[test]
fn a_leader_that_is_cut_off_does_not_say_where_the_log_starts() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.cut(1);
    let answer = cluster.ask(1, list(OffsetSpec::Earliest));
    assert!(!matches!(answer, Some(Ok(_))), "{answer:?}");
}

#[test]
fn only_who_still_leads_says_that_there_is_no_later_epoch() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    let own = cluster.status(1).leader_epoch;
    let later = own.next().unwrap();
    let end_of = |epoch| Op::EpochEnd {
        epoch,
        current_leader_epoch: Some(own),
    };
    let own_end = Some(Ok(Outcome::EpochEnd {
        epoch: Some(own),
        end_offset: Some(Offset(1)),
    }));
    let none = Outcome::EpochEnd {
        epoch: None,
        end_offset: None,
    };
    assert_eq!(cluster.ask(1, end_of(later)), Some(Ok(none)));

    cluster.cut(1);
    let [of_own, of_later] = [own, later].map(|epoch| cluster.submit(1, end_of(epoch)));
    cluster.run(4 * SECOND);
    assert_eq!(cluster.answer(of_own), own_end);
    let answer = cluster.answer(of_later);
    assert!(
        matches!(answer, Some(Err(OpError::NotLeader { .. }))),
        "{answer:?}"
    );
}

/// Seed 710475 of the simulator, and figure 8 of the Raft paper: its successor may commit more of that epoch.
#[test]
fn a_new_leader_says_where_an_earlier_epoch_ends_once_it_has_committed_in_its_own() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    let epoch = cluster.status(1).leader_epoch;
    cluster.run(SECOND);
    cluster.drop_appends(true);
    cluster.cut(1);
    let leader = cluster.run_until_led_by_other(1);
    let op = Op::EpochEnd {
        epoch,
        current_leader_epoch: None,
    };
    let asked = cluster.submit(leader, op);
    cluster.run(SECOND / 5);
    assert_eq!(cluster.answer(asked), None);
    cluster.drop_appends(false);
    cluster.run_until(|cluster| cluster.answer(asked).is_some());
    let end = Outcome::EpochEnd {
        epoch: Some(epoch),
        end_offset: Some(Offset(1)),
    };
    assert_eq!(cluster.answer(asked), Some(Ok(end)));
}

#[test]
fn a_new_leader_knows_no_latest_offset_before_it_has_committed_in_its_term() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.run(SECOND);
    // Its appends no longer arrive, so that its no-op is not committed.
    cluster.drop_appends(true);
    cluster.cut(1);
    let leader = cluster.run_until_led_by_other(1);
    let latest = cluster.ask(leader, list(OffsetSpec::Latest));
    assert_eq!(latest, Some(Err(OpError::OffsetNotAvailable)));
    // Beyond its log end a consumer may only be ahead of what it knows: it waits.
    let Some(Ok(Outcome::Fetched(fetched))) = cluster.ask(leader, fetch(50)) else {
        panic!("fetched")
    };
    assert!(fetched.spans.is_empty());
    cluster.drop_appends(false);
    cluster.run(3 * SECOND);
    let Some(Ok(Outcome::Listed { offset, .. })) = cluster.ask(leader, list(OffsetSpec::Latest))
    else {
        panic!("listed")
    };
    assert_eq!(offset, Some(Offset(1)));
    let beyond = cluster.ask(leader, fetch(50));
    assert!(matches!(
        beyond,
        Some(Err(OpError::OffsetOutOfRange { .. }))
    ));
}

#[test]
fn a_duplicate_has_the_originals_answer_and_not_before_it_is_committed() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 0))), 0);
    cluster.drop_appends(true);
    let original = cluster.submit(1, produce_as(7, 1));
    let duplicate = cluster.submit(1, produce_as(7, 1));
    cluster.run(SECOND / 4);
    assert_eq!(cluster.answer(original), None);
    assert_eq!(cluster.answer(duplicate), None);
    cluster.drop_appends(false);
    cluster.run(SECOND);
    assert_eq!(produced(cluster.answer(original)), 1);
    assert_eq!(produced(cluster.answer(duplicate)), 1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 0))), 0);
    let gap = cluster.ask(1, produce_as(7, 5));
    assert!(matches!(gap, Some(Err(OpError::Producer(_)))), "{gap:?}");
}

#[test]
fn a_leader_that_lost_its_quorum_and_is_elected_again_knows_what_it_had_appended() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 0))), 0);
    cluster.cut(2);
    cluster.cut(3);
    let ticket = cluster.submit(1, produce_as(7, 1));
    cluster.run(4 * SECOND);
    assert_eq!(cluster.answer(ticket), Some(Err(OpError::Indefinite)));
    assert!(!cluster.status(1).is_leader);
    // Node 2 lacks what is not committed: with its vote node 1 leads, and nobody else can.
    cluster.mend(2);
    cluster.run(4 * SECOND);
    cluster.elect(1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 1))), 1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 2))), 2);
}

/// Every start of a client is one more producer, and nothing is written to old partitions that would
/// make them forget any.
#[test]
fn producers_are_remembered_in_a_new_partition_though_old_ones_have_had_many() {
    let mut cluster = Cluster::new(1);
    let (old, new) = (GroupId(10), GroupId(11));
    cluster.limit_producers(1, 16);
    cluster.host_everywhere(old);
    cluster.host_everywhere(new);
    let mut write = |group, producer, sequence| {
        let ticket = cluster.submit_to(1, group, produce_as(producer, sequence));
        cluster.run(SECOND);
        produced(cluster.answer(ticket))
    };
    for producer in 0..20 {
        write(old, producer, 0);
    }
    for sequence in 0..3 {
        let offset = write(new, 100, sequence);
        write(new, 101, sequence);
        assert_eq!(write(new, 100, sequence), offset, "it is sent again");
    }
}

#[test]
fn a_batch_above_the_limit_is_refused_and_one_at_it_is_not() {
    let mut cluster = Cluster::new(1);
    let large = batch(&"x".repeat(5_000));
    let bytes = large.bytes.len();
    let produce = Op::Produce(Produce {
        batches: vec![large],
    });
    let limited = |max_message_bytes| GroupConfig {
        max_message_bytes,
        ..GroupConfig::default()
    };
    cluster.configure(limited(bytes - 1));
    let limit = bytes - 1;
    let expected = Some(Err(OpError::TooLarge { bytes, limit }));
    assert_eq!(cluster.ask(1, produce.clone()), expected);
    cluster.configure(limited(bytes));
    assert_eq!(produced(cluster.ask(1, produce)), 0);
}

#[test]
fn what_was_read_for_a_follower_in_vain_takes_no_memory() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let budget = Budget::new(1 << 20);
    let entry = Entry {
        id: EntryId::default(),
        kind: EntryKind::Data,
        base_offset: Offset::ZERO,
        offset_span: 0,
        append_time: 0,
        chain: Chain::ZERO,
        body_crc: 0,
        body: BufferPool::new(budget.clone(), 4096)
            .get(1)
            .unwrap()
            .freeze(),
    };
    assert!(budget.used() > 0);
    // Node 2 is not far behind any more.
    cluster.chunk_read(1, 2, vec![entry]);
    assert_eq!(budget.used(), 0);
}

#[test]
fn an_exhausted_memory_budget_refuses_and_recovers() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce("a"));
    let charge = cluster.exhaust_budget(1);
    let busy = cluster.ask(1, produce("b"));
    assert!(matches!(busy, Some(Err(OpError::Busy(_)))), "{busy:?}");
    drop(charge);
    assert_eq!(produced(cluster.ask(1, produce("b"))), 1);
}

#[test]
fn a_watcher_is_woken_by_the_commit_that_it_waits_for_or_cancelled() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce("a"));
    let above = Offset(1);
    let waits = cluster.submit(1, Op::WatchOffset { above });
    let cancelled = cluster.submit(1, Op::WatchOffset { above });
    cluster.run(SECOND);
    assert_eq!(cluster.answer(waits), None);
    cluster.cancel(1, cancelled);
    assert_eq!(cluster.answer(cancelled), Some(Err(OpError::Cancelled)));
    cluster.ask(1, produce("b"));
    assert_eq!(cluster.answer(waits), Some(Ok(Outcome::Moved)));
}

#[test]
fn deleted_records_are_out_of_range_on_every_replica() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for value in ["a", "b", "c"] {
        cluster.ask(1, produce(value));
    }
    let before = Some(Offset(2));
    let deleted = cluster.ask(1, Op::DeleteRecords { before });
    let log_start_offset = Offset(2);
    assert_eq!(deleted, Some(Ok(Outcome::LogStart { log_start_offset })));
    let too_far = Some(Offset(9));
    let refused = cluster.ask(1, Op::DeleteRecords { before: too_far });
    assert!(matches!(
        refused,
        Some(Err(OpError::OffsetOutOfRange { .. }))
    ));
    cluster.run(SECOND);
    for number in 1..=3 {
        assert_eq!(cluster.status(number).log_start_offset, log_start_offset);
    }
    let below = cluster.ask(1, fetch(1));
    assert!(matches!(below, Some(Err(OpError::OffsetOutOfRange { .. }))));
}

/// Who deletes what it has read would be told that it was never there, and not ask again.
#[test]
fn a_deposed_leader_calls_no_deletion_out_of_range() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    produced(cluster.ask(1, produce("a")));
    cluster.cut(1);
    let before = Some(Offset(2));
    let asked = cluster.submit(1, Op::DeleteRecords { before });
    cluster.run_until(|cluster| cluster.answer(asked).is_some());
    let answer = cluster.answer(asked);
    assert!(
        matches!(answer, Some(Err(OpError::NotLeader { .. }))),
        "{answer:?}"
    );
}

#[test]
fn planted_a_deposed_leader_refuses_a_deletion() {
    crate::mutants::is_found(
        crate::mutants::Mutant::DeletionRefusedWithoutReadPoint,
        a_deposed_leader_calls_no_deletion_out_of_range,
    );
}

#[test]
fn of_two_deletions_that_commit_together_the_greater_counts() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for value in ["a", "b", "c"] {
        cluster.ask(1, produce(value));
    }
    let befores = [2, 1].map(|it| Some(Offset(it)));
    cluster.submit_together(1, befores.map(|before| Op::DeleteRecords { before }));
    cluster.run(SECOND);
    for number in 1..=3 {
        assert_eq!(cluster.status(number).log_start_offset, Offset(2));
    }
}

#[test]
fn leadership_is_handed_over_on_request() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    let to = Some(node(3));
    let begun = cluster.ask(1, Op::Transfer { to });
    assert_eq!(begun, Some(Ok(Outcome::Transferring { to: node(3) })));
    cluster.run(SECOND);
    assert!(cluster.status(3).is_leader);
    assert_eq!(produced(cluster.ask(3, produce("b"))), 1);
}

/// Else the client would look for another leader before there is one, and wait before it looks again.
#[test]
fn what_comes_while_leadership_changes_hands_is_told_to_whom() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    let to = Some(node(3));
    cluster.push(1, Op::Transfer { to });
    let late = cluster.push(1, produce("late"));
    cluster.run(SECOND);
    match cluster.answer(late) {
        Some(Err(OpError::NotLeader { leader, .. })) => assert_eq!(leader, to),
        other => panic!("{other:?}"),
    }
    assert_eq!(produced(cluster.ask(3, produce("b"))), 1);
}

#[test]
fn what_comes_while_nobody_takes_over_is_appended_after_all() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.run(SECOND);
    cluster.cut(3);
    let to = Some(node(3));
    cluster.push(1, Op::Transfer { to });
    let waits = cluster.push(1, produce("b"));
    cluster.run(SECOND);
    assert_eq!(cluster.answer(waits), None);
    cluster.run(SECOND);
    assert_eq!(produced(cluster.answer(waits)), 1);
}

#[test]
fn what_waits_for_a_successor_that_is_lost_is_refused_on_time() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.push(1, Op::Transfer { to: None });
    let waits = cluster.push(1, produce("a"));
    cluster.run_until(|cluster| cluster.status(1).leader.is_none());
    cluster.cut(1);
    cluster.run(SECOND / 100 * 295);
    assert_eq!(cluster.answer(waits), None);
    cluster.run(SECOND / 100 * 5);
    let answer = cluster.answer(waits);
    assert!(matches!(answer, Some(Err(OpError::NotLeader { .. }))));
}

#[test]
fn who_takes_over_is_there_to_do_so() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.run(SECOND);
    assert!(!cluster.is_alone(1));
    cluster.end(3);
    let begun = cluster.ask(1, Op::Transfer { to: None });
    assert_eq!(begun, Some(Ok(Outcome::Transferring { to: node(2) })));
    cluster.run(SECOND);
    assert!(cluster.status(2).is_leader);
    cluster.end(1);
    assert!(cluster.is_alone(2));
}

#[test]
fn what_one_node_led_is_left_to_all_others_alike() {
    let mut cluster = Cluster::new(3);
    let mut successors = Vec::new();
    // Every third is led by the same node.
    for group in (10..28).step_by(3).map(GroupId) {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, Op::Barrier);
        cluster.run(SECOND);
        let asked = cluster.submit_to(1, group, Op::Transfer { to: None });
        match cluster.answer(asked) {
            Some(Ok(Outcome::Transferring { to })) => successors.push(to),
            other => panic!("{group}: {other:?}"),
        }
    }
    successors.sort_unstable();
    assert_eq!(successors, [2, 2, 2, 3, 3, 3].map(node));
}

#[test]
fn an_asker_that_believes_in_another_epoch_is_told() {
    let mut cluster = Cluster::new(1);
    let asked = |epoch: u32| Op::ListOffset {
        spec: OffsetSpec::Earliest,
        current_leader_epoch: LeaderEpoch::new(epoch),
    };
    cluster.ask(1, produce("first"));
    let first = cluster.ask(1, asked(0));
    assert!(matches!(first, Some(Ok(Outcome::Listed { .. }))));

    cluster.restart(1);
    cluster.ask(1, produce("a"));
    let current = cluster.status(1).leader_epoch;
    for older in [0, current.get() - 1] {
        assert!(matches!(
            cluster.ask(1, asked(older)),
            Some(Err(OpError::FencedLeaderEpoch { .. }))
        ));
    }
    let newer = cluster.ask(1, asked(current.get() + 1));
    assert!(matches!(
        newer,
        Some(Err(OpError::UnknownLeaderEpoch { .. }))
    ));
    let same = cluster.ask(1, asked(current.get()));
    assert!(matches!(same, Some(Ok(Outcome::Listed { .. }))));
}

#[test]
fn the_owners_entries_are_read_on_every_replica_in_order() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let propose = |text: &str| Op::Propose {
        body: highwater_record::Buffer::from(text.as_bytes().to_vec()),
    };
    let above = LogIndex(2);
    let watcher = cluster.submit(2, Op::WatchIndex { above });
    for text in ["one", "two"] {
        let answer = cluster.ask(1, propose(text));
        assert!(matches!(answer, Some(Ok(Outcome::Proposed { .. }))));
    }
    cluster.run(SECOND);
    assert_eq!(cluster.answer(watcher), Some(Ok(Outcome::Moved)));
    for number in 1..=3 {
        assert_eq!(cluster.owner_entries(number), ["one", "two"]);
    }
}

#[test]
fn frames_that_cannot_be_believed_are_dropped_and_counted() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.hostile_frame(2, 1, vec![0; 200]);
    cluster.hostile_frame(2, 1, Vec::new());
    assert_eq!(cluster.frames_refused(1), 2);
    assert_eq!(produced(cluster.ask(1, produce("a"))), 0);
}

#[test]
fn a_replica_that_starts_again_has_what_it_had() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce_as(7, 0));
    cluster.ask(1, produce_as(7, 1));
    let before: ReplicaStatus = cluster.status(1);
    cluster.restart(1);
    cluster.run(SECOND);
    let after = cluster.status(1);
    assert_eq!(after.log_end_offset, before.log_end_offset);
    assert!(after.leader_epoch > before.leader_epoch);
    // The producers are known again, before anything new is admitted.
    assert_eq!(produced(cluster.ask(1, produce_as(7, 1))), 1);
    assert_eq!(produced(cluster.ask(1, produce_as(7, 2))), 2);
}

#[test]
fn a_replica_that_has_lost_its_promises_keeps_a_copy_and_helps_nobody_to_lead() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    assert_eq!(produced(cluster.ask(1, produce("a"))), 0);
    // Twice: what was lost is not found again by starting again.
    cluster.restart_without_promises(3);
    cluster.restart(3);
    assert_eq!(produced(cluster.ask(1, produce("b"))), 1);
    cluster.run(SECOND);
    assert_eq!(cluster.status(3).log_end_offset, Offset(2));
    cluster.cut(1);
    cluster.run(60 * SECOND);
    for number in 2..=3 {
        assert!(!cluster.status(number).is_leader, "n{number} leads");
    }
}

#[test]
fn a_group_that_is_new_to_a_directory_without_promises_does_not_vote() {
    let mut cluster = Cluster::new(1);
    cluster.run(SECOND);
    assert!(cluster.status(1).is_leader, "it is alone, and needs nobody");
    let mut cluster = Cluster::new(1);
    cluster.restart_without_promises(1);
    cluster.run(20 * SECOND);
    assert!(!cluster.status(1).is_leader);
}

#[test]
fn a_dropped_group_answers_what_waits_and_is_gone() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce("a"));
    let watcher = cluster.submit(1, Op::WatchOffset { above: Offset(9) });
    cluster.drop_group();
    assert_eq!(cluster.answer(watcher), Some(Ok(Outcome::Moved)));
    let gone = cluster.ask(1, produce("b"));
    assert_eq!(gone, Some(Err(OpError::UnknownGroup)));
}

#[test]
fn who_watches_a_replica_that_freezes_is_woken_and_told_why() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce("a"));
    cluster.run(SECOND);
    let watcher = cluster.submit(2, Op::WatchOffset { above: Offset(9) });
    let contradiction = cluster.contradiction(1);
    cluster.forge(1, 2, &contradiction);
    assert_eq!(cluster.report(2).gauges.frozen, 1);
    assert_eq!(cluster.answer(watcher), Some(Ok(Outcome::Moved)));
    let asked = cluster.ask(2, fetch(0));
    assert!(matches!(asked, Some(Err(OpError::Storage(_)))), "{asked:?}");
}

#[test]
fn what_waits_to_be_appended_is_bounded_and_the_rest_is_refused() {
    const MIB: usize = 1 << 20;
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.drop_appends(true);
    let large = "x".repeat(MIB - 1_000);
    let tickets: Vec<Ticket> = (0..48)
        .map(|_| cluster.submit(1, produce(&large)))
        .collect();
    let is_refused = |ticket: &&Ticket| match cluster.answer(**ticket) {
        None => false,
        Some(Err(OpError::Busy(_))) => true,
        other => panic!("{other:?}"),
    };
    // 16 MiB are proposed, 16 MiB wait to be.
    let refused = tickets.iter().filter(is_refused).count();
    assert!((14..=16).contains(&refused), "{refused} are refused");
    cluster.drop_appends(false);
    cluster.run(Duration::from_secs(5));
    let is_done = |ticket: &&Ticket| matches!(cluster.answer(**ticket), Some(Ok(_)));
    assert_eq!(tickets.iter().filter(is_done).count() + refused, 48);
}

#[test]
fn planted_a_queue_has_no_bound() {
    crate::mutants::is_found(
        crate::mutants::Mutant::QueueUnbounded,
        what_waits_to_be_appended_is_bounded_and_the_rest_is_refused,
    );
}

#[test]
fn a_leader_that_contradicts_what_is_committed_raises_one_alarm() {
    let mut cluster = Cluster::new(3);
    produced(cluster.ask(1, produce("a")));
    cluster.run(SECOND);
    let (term, commit) = (Term::new(9).unwrap(), cluster.status(2).commit_index);
    let message = Message::Append {
        term,
        window: u64::MAX,
        previous: highwater_consensus::EntryId {
            term,
            index: commit,
        },
        entries: Vec::new(),
        commit,
    };
    let (group, entries) = (cluster::GROUP, Vec::new());
    let section = crate::peer::Section::Append {
        group,
        message,
        entries,
    };
    (0..3).for_each(|_| cluster.forge(1, 2, &section));
    assert_eq!(cluster.report(2).shard.contradicted, 1);
}

#[test]
fn a_partition_that_was_never_used_tells_its_offsets_at_the_first_question() {
    for (spec, expected) in [
        (OffsetSpec::Earliest, Some(Offset(0))),
        (OffsetSpec::Latest, Some(Offset(0))),
        (OffsetSpec::Timestamp(1), None),
        (OffsetSpec::MaxTimestamp, None),
    ] {
        let answer = Cluster::new(3).ask(1, list(spec));
        assert!(
            matches!(answer, Some(Ok(Outcome::Listed { offset, .. })) if offset == expected),
            "{spec:?}: {answer:?}"
        );
    }
}

/// Whichever turn it comes in, also that of the first commit.
#[test]
fn a_new_leader_does_not_answer_by_what_it_has_yet_to_apply() {
    for op in [
        list(OffsetSpec::MaxTimestamp),
        Op::DeleteRecords { before: None },
    ] {
        let mut cluster = Cluster::new(3);
        produced(cluster.ask(1, produce("a")));
        cluster.drop_appends(true);
        cluster.restart(1);
        cluster.elect(1);
        cluster.drop_appends(false);
        let mut asked = Vec::new();
        while cluster.status(1).high_watermark == Offset::ZERO {
            asked.push(cluster.push(1, op.clone()));
            cluster.turn_after(1, SECOND / 100);
            cluster.round();
        }
        cluster.run(SECOND);
        for answer in asked.into_iter().map(|it| cluster.answer(it).unwrap()) {
            match answer {
                Ok(Outcome::Listed { offset, .. }) => assert_eq!(offset, Some(Offset(0))),
                Ok(Outcome::LogStart { log_start_offset }) => assert_eq!(log_start_offset.0, 1),
                other => assert_eq!(other, Err(OpError::OffsetNotAvailable)),
            }
        }
    }
}
