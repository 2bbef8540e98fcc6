//! Retention by time, and clocks that jump (F30).

use std::time::Duration;

use highwater_record::Offset;

use super::cluster::{Cluster, batch_at};
use super::{list, produce};
use crate::ops::{GroupConfig, OffsetSpec, Op, Outcome, Produce};

const MINUTE: Duration = Duration::from_secs(60);

/// Ten years, in milliseconds.
const YEARS_MS: i64 = 10 * 365 * 24 * 3_600_000;

/// Some full files, which may go when they are so old.
fn filled(retention: Duration) -> Cluster {
    filled_while_off_by(0, retention)
}

/// The same, all of it written while the clocks were off by so much.
fn filled_while_off_by(ms: i64, retention: Duration) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.jump(ms);
    cluster.elect(1);
    cluster.configure(GroupConfig {
        retention_ms: Some(u64::try_from(retention.as_millis()).unwrap()),
        segment_bytes: 64 << 10,
        log_append_time: true,
        ..GroupConfig::default()
    });
    for _ in 0..40 {
        let answer = cluster.ask(1, produce(&"x".repeat(5_000)));
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    }
    cluster.jump(-ms);
    cluster
}

fn is_whole(cluster: &Cluster) -> bool {
    (1..=3).all(|number| cluster.status(number).log_start_offset == Offset::ZERO)
}

fn is_suspended(cluster: &Cluster) -> bool {
    (1..=3).all(|number| cluster.report(number).gauges.retention_suspended == 1)
}

#[test]
fn what_has_grown_old_is_removed() {
    let mut cluster = filled(3 * MINUTE);
    cluster.run(2 * MINUTE);
    assert!(is_whole(&cluster));
    cluster.run(2 * MINUTE);
    assert!(!is_whole(&cluster));
}

/// Else what a busy topic lets go of would come to half a minute of its writes at once, and its next
/// files could not be made of it.
#[test]
fn what_is_too_much_is_removed_as_files_fill_up() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.configure(GroupConfig {
        retention_bytes: Some(100 << 10),
        segment_bytes: 64 << 10,
        ..GroupConfig::default()
    });
    for written in 1..=60 {
        let answer = cluster.ask(1, produce(&"x".repeat(5_000)));
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
        cluster.run(Duration::from_millis(10));
        for number in 1..=3 {
            let Offset(start) = cluster.status(number).log_start_offset;
            let kept = 5_000 * (written - start);
            assert!(
                kept <= (100 + 64 + 64) << 10,
                "{kept} bytes on node {number}"
            );
        }
    }
}

/// What a producer claims is kept as it is; a file is no younger than its last entry for it.
#[test]
fn f32_records_from_the_future_are_removed_in_time() {
    for timestamp in [i64::MAX, YEARS_MS * 1_000] {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        cluster.configure(GroupConfig {
            retention_ms: Some(180_000),
            segment_bytes: 64 << 10,
            ..GroupConfig::default()
        });
        for _ in 0..40 {
            let batches = vec![batch_at(timestamp, &"x".repeat(5_000))];
            let answer = cluster.ask(1, Op::Produce(Produce { batches }));
            assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
        }
        cluster.run(2 * MINUTE);
        assert!(is_whole(&cluster), "{timestamp}");
        cluster.run(2 * MINUTE);
        assert!(!is_whole(&cluster), "{timestamp}");
    }
}

#[test]
fn f30_a_clock_that_is_years_ahead_removes_nothing() {
    let mut cluster = filled(60 * MINUTE);
    cluster.jump(YEARS_MS);
    cluster.run(2 * MINUTE);
    assert!(is_suspended(&cluster));
    assert!(is_whole(&cluster));
    cluster.jump(-YEARS_MS);
    cluster.run(2 * MINUTE);
    assert!(!is_suspended(&cluster));
    assert!(is_whole(&cluster));
}

#[test]
fn f30_nor_does_it_after_a_restart() {
    let mut cluster = filled(60 * MINUTE);
    cluster.jump(YEARS_MS);
    (1..=3).for_each(|number| cluster.restart(number));
    cluster.run(2 * MINUTE);
    assert!(is_suspended(&cluster));
    assert!(is_whole(&cluster));
}

#[test]
fn f30_what_was_written_under_a_clock_that_was_years_behind_is_not_old() {
    let mut cluster = filled_while_off_by(-YEARS_MS, 60 * MINUTE);
    cluster.run(2 * MINUTE);
    assert!(!is_suspended(&cluster));
    assert!(is_whole(&cluster));
}

#[test]
fn a_clock_that_goes_on_is_believed_in_the_end() {
    let mut cluster = filled(12 * MINUTE);
    let ten_minutes_ms = 600_000;
    cluster.jump(ten_minutes_ms);
    cluster.run(9 * MINUTE);
    assert!(is_suspended(&cluster));
    assert!(is_whole(&cluster), "though the clock calls it old");
    cluster.run(2 * MINUTE);
    assert!(!is_suspended(&cluster));
    assert!(!is_whole(&cluster));
}

#[test]
fn planted_clocks_are_believed() {
    use crate::mutants::{Mutant, is_found};
    let ahead = f30_a_clock_that_is_years_ahead_removes_nothing;
    let restarted = f30_nor_does_it_after_a_restart;
    let behind = f30_what_was_written_under_a_clock_that_was_years_behind_is_not_old;
    is_found(Mutant::RetentionBelievesClock, ahead);
    is_found(Mutant::StartBelievesClock, restarted);
    is_found(Mutant::StampsGoBack, behind);
}

#[test]
fn the_last_records_of_an_idle_partition_grow_old_too() {
    let mut cluster = filled(3 * MINUTE);
    cluster.run(8 * MINUTE);
    for number in 1..=3 {
        assert_eq!(cluster.status(number).log_start_offset, Offset(40));
    }
    let last = cluster.status(1).last_index;
    cluster.run(4 * MINUTE);
    assert_eq!(cluster.status(1).last_index, last, "it is said once");
    cluster.ask(1, produce("new")).unwrap().unwrap();
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.status(1).log_start_offset, Offset(40));
}

/// Who loads history has its retention to read it, at least where it fills no file.
#[test]
fn old_timestamps_do_not_empty_the_file_that_is_being_written() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.configure(GroupConfig {
        retention_ms: Some(180_000),
        ..GroupConfig::default()
    });
    cluster.run(4 * MINUTE);
    produce_at(&mut cluster, 1);
    cluster.run(2 * MINUTE);
    assert!(is_whole(&cluster));
}

fn produce_at(cluster: &mut Cluster, timestamp: i64) {
    let batches = vec![batch_at(timestamp, "x")];
    cluster
        .ask(1, Op::Produce(Produce { batches }))
        .unwrap()
        .unwrap();
}

fn listed(cluster: &mut Cluster, leader: u32, spec: OffsetSpec) -> Option<u64> {
    match cluster.ask(leader, list(spec)) {
        Some(Ok(Outcome::Listed { offset, .. })) => offset.map(|it| it.0),
        other => panic!("{other:?}"),
    }
}

/// A consumer that is sent there is out of range, and by default skips to the end.
#[test]
fn no_time_leads_to_what_was_removed() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for timestamp in [90, 10, 20, 30] {
        produce_at(&mut cluster, timestamp);
    }
    let before = Some(Offset(1));
    cluster
        .ask(1, Op::DeleteRecords { before })
        .unwrap()
        .unwrap();
    for (time, offset) in [(0, Some(1)), (25, Some(3)), (50, None)] {
        assert_eq!(listed(&mut cluster, 1, OffsetSpec::Timestamp(time)), offset);
    }
    assert!(listed(&mut cluster, 1, OffsetSpec::MaxTimestamp) >= Some(1));
}

#[test]
fn an_election_is_not_the_latest_record() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for timestamp in [10, 90, 20] {
        produce_at(&mut cluster, timestamp);
    }
    (1..=3).for_each(|number| cluster.restart(number));
    cluster.run(MINUTE);
    let leader = cluster.status(1).leader.unwrap().0;
    assert_eq!(
        listed(&mut cluster, leader, OffsetSpec::MaxTimestamp),
        Some(1)
    );
}

fn first_file(cluster: &Cluster) -> String {
    let files = cluster.disk(2).files().into_iter();
    files
        .filter(|it| it.starts_with("groups/5/"))
        .min()
        .unwrap()
}

#[test]
fn a_file_that_was_kept_for_its_footer_goes_with_the_next_one() {
    let mut cluster = filled(60 * MINUTE);
    cluster.ask(1, Op::DeleteRecords { before: None });
    cluster.run(MINUTE);
    let (kept, older) = (first_file(&cluster), cluster.disk(2));
    for _ in 0..40 {
        cluster.ask(1, produce(&"x".repeat(5_000)));
    }
    cluster.run_until(|cluster| first_file(cluster) != kept);
    // And again, if a crash has brought it back.
    cluster.restart_with(2, &kept, &older);
    cluster.run_until(|cluster| first_file(cluster) != kept);
}

#[test]
fn the_latest_record_is_known_of_a_file_that_an_earlier_life_has_sealed() {
    let mut cluster = Cluster::new(1);
    for timestamp in [10, 90, 20, 90] {
        produce_at(&mut cluster, timestamp);
    }
    // The first start has it sealed, the second reads its footer.
    for _ in 0..2 {
        cluster.restart(1);
        cluster.run(MINUTE);
    }
    assert_eq!(listed(&mut cluster, 1, OffsetSpec::MaxTimestamp), Some(1));
    produce_at(&mut cluster, 91);
    assert_eq!(listed(&mut cluster, 1, OffsetSpec::MaxTimestamp), Some(4));
}
