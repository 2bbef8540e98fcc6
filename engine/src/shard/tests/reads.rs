//! Fetches that the disk answers, since nothing of what they want is in memory.

use std::time::Duration;

use highwater_consensus::LogIndex;
use highwater_record::{Buffer, Offset};

use super::cluster::{CACHE_IDLE, Cluster, batch};
use super::{SECOND, fetch, list, produce};
use crate::ops::{Fetch, Fetched, OffsetSpec, Op, OpError, Outcome, ReadFrom};

/// A node with eight batches of one size, all on disk only. Gives the size too.
fn on_disk() -> (Cluster, usize) {
    so_many_on_disk(8)
}

fn so_many_on_disk(count: usize) -> (Cluster, usize) {
    let value = "v".repeat(1_000);
    let mut cluster = Cluster::new(1);
    for _ in 0..count {
        cluster.ask(1, produce(&value));
    }
    cluster.restart(1);
    cluster.elect(1);
    (cluster, batch(&value).bytes.len())
}

fn fetch_of(offset: u64, max_bytes: usize, must_progress: bool) -> Op {
    Op::Fetch(Fetch {
        offset: Offset(offset),
        max_bytes,
        must_progress,
        current_leader_epoch: None,
        from: ReadFrom::Leader,
    })
}

fn fetched(cluster: &mut Cluster, offset: u64, max_bytes: usize) -> Fetched {
    fetched_by(cluster, offset, max_bytes, true)
}

fn fetched_by(
    cluster: &mut Cluster,
    offset: u64,
    max_bytes: usize,
    must_progress: bool,
) -> Fetched {
    match cluster.ask(1, fetch_of(offset, max_bytes, must_progress)) {
        Some(Ok(Outcome::Fetched(fetched))) => fetched,
        other => panic!("not fetched: {other:?}"),
    }
}

#[test]
fn what_would_likely_not_fit_is_not_read() {
    let (mut cluster, size) = on_disk();
    for (max_bytes, batches) in [(size * 3 / 2, 1), (size * 13 / 4, 3)] {
        let before = cluster.report(1).log;
        assert_eq!(fetched(&mut cluster, 0, max_bytes).spans.len(), batches);
        let after = cluster.report(1).log;
        assert!(after.direct_bytes > before.direct_bytes, "it lies on disk");
        assert_eq!(after.cache_misses - before.cache_misses, 1, "{max_bytes}");
    }
}

#[test]
fn a_small_rest_is_not_worth_another_read() {
    let (mut cluster, size) = so_many_on_disk(90);
    let before = cluster.report(1).log.cache_misses;
    assert!(fetched(&mut cluster, 0, 80 * size).spans.len() >= 70);
    assert_eq!(cluster.report(1).log.cache_misses - before, 1);
}

#[test]
fn what_is_known_not_to_fit_is_not_read() {
    let (mut cluster, size) = on_disk();
    let mut batches_and_reads = |max_bytes| {
        let before = cluster.report(1).log.cache_misses;
        let fetched = fetched_by(&mut cluster, 0, max_bytes, false);
        assert_eq!(fetched.high_watermark, Offset(8));
        (
            fetched.spans.len(),
            cluster.report(1).log.cache_misses > before,
        )
    };
    assert_eq!(batches_and_reads(0), (0, false));
    assert_eq!(batches_and_reads(size - 1), (0, true));
    assert_eq!(batches_and_reads(size - 1), (0, false));
    assert_eq!(batches_and_reads(size), (1, true));
    assert_eq!(fetched(&mut cluster, 0, size - 1).spans.len(), 1);
}

/// The way to the wanted batch leads past others, which are nothing that the fetch could have.
#[test]
fn the_first_batch_is_found_even_by_who_wants_no_bytes() {
    let (mut cluster, _) = on_disk();
    for offset in 0..8 {
        let before = cluster.report(1).log.cache_misses;
        let fetched = fetched(&mut cluster, offset, 0);
        assert_eq!(cluster.report(1).log.cache_misses - before, 1);
        assert_eq!(fetched.spans.len(), 1);
        assert_eq!(fetched.next_offset, Offset(offset + 1));
    }
}

#[test]
fn who_waits_for_the_disk_is_answered_when_the_group_is_dropped() {
    let (mut cluster, _) = on_disk();
    let entries = Op::ReadEntries {
        from: LogIndex(1),
        max_bytes: 1,
    };
    let asked = [fetch(0), entries, list(OffsetSpec::Timestamp(1))];
    cluster.stall(1, true);
    let tickets = asked.map(|op| cluster.submit(1, op));
    cluster.drop_group();
    let answers = tickets.map(|ticket| cluster.answer(ticket));
    assert_eq!(answers, [const { Some(Err(OpError::UnknownGroup)) }; 3]);
}

#[test]
fn a_read_that_gives_way_to_writes_does_not_wait_for_housekeeping() {
    let (mut cluster, _) = on_disk();
    for write_takes in [Duration::ZERO, Duration::from_millis(500)] {
        cluster.push(1, produce("live"));
        cluster.round();
        cluster.turn_after(1, write_takes);
    }
    for _ in 0..100 {
        cluster.push(1, fetch_of(0, 8_000, true));
    }
    let sleep = cluster.turn_after(1, Duration::ZERO);
    assert_eq!(cluster.report(1).log.spaced_reads, 100);
    assert!(
        Duration::ZERO < sleep && sleep < Duration::from_millis(1),
        "{sleep:?}"
    );
}

#[test]
fn f75_many_small_batches_are_charged_while_they_are_held() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce(&"large".repeat(1_000)));
    (0..100).for_each(|_| _ = cluster.ask(1, produce("a")));
    let before = cluster.memory_used(1);
    let mut held = fetched(&mut cluster, 0, 1 << 20);
    cluster.forget_answers();
    assert!(cluster.memory_used(1) > before + 100 * 128);
    // As an answer does, which has copied the small ones.
    held.spans.truncate(1);
    assert_eq!(cluster.memory_used(1), before);
}

/// The first batch comes whatever its size (KIP-74).
#[test]
fn f75_reads_under_way_count_for_their_batches_however_little_was_asked() {
    const LARGE: usize = 500_000;
    // The sizes of a partition's batches, and which of them is wanted.
    let cases: [(&[usize], u64); 3] = [
        (&[LARGE, LARGE], 0),
        (&[100, LARGE, 100], 1),
        (&[100, LARGE], 1),
    ];
    for (sizes, offset) in cases {
        let mut cluster = Cluster::new(1);
        for &size in sizes {
            cluster.ask(1, produce(&"v".repeat(size)));
        }
        // After a start the file would be sealed, and its mapping costs no memory.
        cluster.run(2 * CACHE_IDLE);
        let before = cluster.report(1).log.cache_misses;
        cluster.submit_together(1, (0..200).map(|_| fetch_of(offset, 1, true)));
        let reads = cluster.report(1).log.cache_misses - before;
        // Reads end at 40 MiB, and one that is under way counts twice.
        assert!((40..=42).contains(&reads), "{sizes:?}: {reads}");
    }
}

#[test]
fn a_tail_is_watched_until_a_fetch_would_tell_anything_else() {
    let changes: [fn(&mut Cluster); 5] = [
        |it| drop(it.ask(1, produce("b"))),
        |it| drop(it.ask(1, Op::DeleteRecords { before: None })),
        |it| drop(it.ask(1, Op::Transfer { to: None })),
        |it| it.cut(1),
        Cluster::drop_group,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        cluster.ask(1, produce("a"));
        let watch = Op::WatchTail(fetched(&mut cluster, 1, 1).tail());
        let early = cluster.submit(1, watch.clone());
        cluster.run(Duration::from_secs(5));
        assert_eq!(cluster.answer(early), None);
        change(&mut cluster);
        cluster.run(Duration::from_secs(5));
        assert_eq!(cluster.answer(early), Some(Ok(Outcome::Moved)), "{number}");
        let late = cluster.submit(1, watch);
        assert!(cluster.answer(late).is_some(), "{number}");
    }
}

/// Consensus knows of a commit as soon as it has the append. The log is cut later in that turn.
#[test]
fn an_entry_that_is_replaced_in_this_turn_is_not_read_as_committed() {
    let propose = |text: &str| Op::Propose {
        body: Buffer::from(text.as_bytes().to_vec()),
    };
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.cut(1);
    cluster.submit(1, propose("lost"));
    cluster.run(5 * SECOND);
    let leader = if cluster.status(2).is_leader { 2 } else { 3 };
    cluster.ask(leader, propose("kept"));
    let (from, commit) = (LogIndex(1), cluster.status(leader).commit_index);
    assert_eq!(cluster.status(1).last_index, LogIndex(2), "it has its own");

    cluster.mend(1);
    let mut asked = Vec::new();
    while cluster.status(1).commit_index < commit {
        assert!(asked.len() < 1_000, "it does not catch up");
        let max_bytes = 1 << 20;
        asked.push(cluster.push(1, Op::ReadEntries { from, max_bytes }));
        cluster.round_after(SECOND / 100);
    }
    cluster.run(SECOND);
    for ticket in asked {
        let Some(Ok(Outcome::Entries { entries, .. })) = cluster.answer(ticket) else {
            panic!("a read fails");
        };
        assert!(entries.iter().all(|it| *it.body != *b"lost"), "{entries:?}");
    }
    assert_eq!(cluster.owner_entries(1), ["kept"]);
}
