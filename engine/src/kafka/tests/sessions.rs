//! Fetch sessions (KIP-227).

use highwater_protocol::ForgottenTopic;

use super::polls::{Partitions, from, told};
use super::*;

/// A request with this id and epoch, for partitions by number and offset.
fn of((session_id, session_epoch): (i32, i32), named: &[(i32, i64)]) -> FetchRequest {
    let mut request = from(&vec![0; named.len()]);
    for (partition, &named) in request.topics[0].partitions.iter_mut().zip(named) {
        (partition.index, partition.fetch_offset) = named;
    }
    FetchRequest {
        session_id,
        session_epoch,
        ..request
    }
}

/// Four partitions, and the id of a session at the ends of the first three.
fn opened() -> (Partitions, i32) {
    let mut partitions = Partitions::new(4, 1);
    let answer = partitions.poll(&of((0, 0), &[(0, 5), (1, 5), (2, 5)]));
    assert_eq!(told(&answer).len(), 3);
    (partitions, answer.session_id)
}

#[test]
fn a_session_tells_what_has_changed_and_records_until_they_are_passed() {
    let (mut partitions, id) = opened();
    assert_eq!(partitions.poll(&of((id, 1), &[])).topics, []);
    partitions.append(1);
    for epoch in [2, 3] {
        assert_eq!(
            told(&partitions.poll(&of((id, epoch), &[]))),
            [(1, 6, true)]
        );
    }
    let answer = partitions.poll(&of((id, 4), &[(1, 6)]));
    assert_eq!((answer.session_id, told(&answer)), (id, vec![]));
}

#[test]
fn partitions_join_and_leave_a_session_and_errors_are_told_each_time() {
    let (mut partitions, id) = opened();
    partitions.append(1);
    let mut request = of((id, 1), &[(9, 0), (3, 5), (3, 5)]);
    let name = request.topics[0].name.clone();
    request.forgotten_topics = vec![ForgottenTopic {
        name,
        partitions: vec![1],
    }];
    assert_eq!(
        told(&partitions.poll(&request)),
        [(9, -1, false), (3, 5, false)]
    );
    assert_eq!(told(&partitions.poll(&of((id, 2), &[]))), [(9, -1, false)]);
}

#[test]
fn partitions_of_a_session_take_turns_at_a_small_response() {
    let (mut partitions, id) = opened();
    (0..3).for_each(|it| partitions.append(it));
    let served = [1, 2, 3, 4].map(|epoch| {
        let request = FetchRequest {
            max_bytes: 5,
            ..of((id, epoch), &[])
        };
        told(&partitions.poll(&request))[0]
    });
    assert_eq!(served, [0, 1, 2, 0].map(|it| (it, 6, true)));
}

#[test]
fn a_session_is_gone_after_its_last_request_a_wrong_epoch_or_a_new_one() {
    for (epoch, code, has_another) in [
        (-1, ErrorCode::None, false),
        (0, ErrorCode::None, true),
        (7, ErrorCode::InvalidFetchSessionEpoch, false),
    ] {
        let (mut partitions, id) = opened();
        let answer = partitions.poll(&of((id, epoch), &[(0, 5)]));
        assert_eq!((answer.error, answer.session_id != 0), (code, has_another));
        let answer = partitions.poll(&of((id, 1), &[]));
        assert_eq!(answer.error, ErrorCode::FetchSessionIdNotFound);
    }
}

#[test]
fn f75_a_session_has_one_request_under_way_and_ends_with_its_connection() {
    let (mut partitions, id) = opened();
    partitions.bench.send(&of((id, 1), &[]), 12, 1);
    assert_eq!(partitions.poll(&of((id, 2), &[])).error, ErrorCode::None);
    assert_eq!(partitions.wait().error, ErrorCode::FetchSessionIdNotFound);
    let bench = &mut partitions.bench;
    bench.service.handle_closed(bench.now, CONN, &mut bench.ops);
    let answer = partitions.poll(&of((id, 2), &[]));
    assert_eq!(answer.error, ErrorCode::FetchSessionIdNotFound);
}

#[test]
fn f75_who_finds_no_room_for_a_session_is_served_without() {
    let mut partitions = Partitions::new(1, 1);
    let mut large = |epoch| {
        let id = partitions.poll(&of((0, 0), &[(0, 5)])).session_id;
        let mut request = of((id, epoch), &Vec::from_iter((0..3_000).map(|it| (it, 0))));
        request.topics[0].name = StrBytes::from_string("t".repeat(30_000));
        let answer = partitions.poll(&request);
        (answer.error, answer.session_id, told(&answer).len())
    };
    assert_eq!(large(0), (ErrorCode::None, 0, 3_000));
    assert_eq!(large(1), (ErrorCode::FetchSessionIdNotFound, 0, 0));
}

#[test]
fn f75_small_requests_of_a_large_session_leave_no_more_lying_than_any_others() {
    let mut partitions = Partitions::new(0, 1);
    let unknown = Vec::from_iter((0..30_000).map(|it| (it, 0)));
    let id = partitions.poll(&of((0, 0), &unknown)).session_id;
    let bench = &mut partitions.bench;
    for epoch in 1..40 {
        bench.send(&of((id, epoch), &[]), 12, epoch);
        bench.pass(Duration::ZERO);
    }
    assert!((1..35).any(|_| bench.is_closed()));
}
