//! Searches by time. A consumer that is told of nothing, or of too late a record, skips what it has asked for.

use std::time::Duration;

use highwater_record::Offset;

use super::cluster::{Cluster, batch_at};
use super::{list, produced};
use crate::io::Ticket;
use crate::ops::{OffsetSpec, Op, OpError, OpResult, Outcome, Produce};

const SECOND: Duration = Duration::from_secs(1);

fn produce_at(timestamp: i64) -> Op {
    let batches = vec![batch_at(timestamp, "x")];
    Op::Produce(Produce { batches })
}

#[track_caller]
fn found(answer: Option<OpResult>) -> (Option<Offset>, i64) {
    match answer {
        Some(Ok(Outcome::Listed {
            offset, timestamp, ..
        })) => (offset, timestamp),
        other => panic!("{other:?}"),
    }
}

/// Its successor may have acknowledged the record that is looked for.
#[test]
fn s7_a_leader_that_is_cut_off_answers_no_search() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    produced(cluster.ask(1, produce_at(10)));
    cluster.cut(1);
    let specs = [OffsetSpec::Timestamp(20), OffsetSpec::MaxTimestamp];
    let tickets = specs.map(|spec| cluster.submit(1, list(spec)));
    cluster.run(4 * SECOND);
    for answer in tickets.map(|ticket| cluster.answer(ticket)) {
        assert!(
            matches!(answer, Some(Err(OpError::NotLeader { .. }))),
            "{answer:?}"
        );
    }
}

/// A record of time 10 is committed, one of time 20 is not, and the largest timestamp is asked for.
fn asked_amid_a_write() -> (Cluster, Ticket) {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    produced(cluster.ask(1, produce_at(10)));
    cluster.drop_appends(true);
    cluster.submit(1, produce_at(20));
    let asked = cluster.submit(1, list(OffsetSpec::MaxTimestamp));
    cluster.run(SECOND / 5);
    assert_eq!(cluster.answer(asked), None);
    (cluster, asked)
}

/// So it nearly always is while producers write.
#[test]
fn the_latest_record_is_told_once_it_is_committed() {
    let (mut cluster, asked) = asked_amid_a_write();
    cluster.drop_appends(false);
    cluster.run_until(|cluster| cluster.answer(asked).is_some());
    assert_eq!(found(cluster.answer(asked)), (Some(Offset(1)), 20));
}

#[test]
fn who_waits_for_the_latest_record_asks_again_when_its_leader_is_deposed() {
    let (mut cluster, asked) = asked_amid_a_write();
    cluster.cut(1);
    cluster.run_until(|cluster| !cluster.status(1).is_leader);
    let again = Some(Err(OpError::OffsetNotAvailable));
    assert_eq!(cluster.answer(asked), again);
}

#[test]
fn a_search_by_time_does_not_wait_for_what_is_not_committed() {
    let (mut cluster, _) = asked_amid_a_write();
    let mut search = |time| found(cluster.ask(1, list(OffsetSpec::Timestamp(time))));
    assert_eq!(search(5), (Some(Offset(0)), 10));
    assert_eq!(search(15), (None, -1));
}
