//! A poll that waits for its `min_bytes`, while batches come one by one.

use super::*;

/// One that wants more than its partition's MiB, and has read a first batch.
fn holding(batch: &[u8]) -> Bench {
    let mut bench = Bench::new(1);
    let request = FetchRequest {
        min_bytes: 2 << 20,
        ..fetch(500, i32::MAX, &[0])
    };
    bench.send(&request, 12, 1);
    let (id, ..) = bench.asked()[0];
    bench.answer(id, fetched(&[batch], 1));
    bench
}

/// Wakes it, and gives from where it reads, and how much.
fn wake(bench: &mut Bench, result: OpResult) -> (u64, usize) {
    let (watch, ..) = bench.asked()[0];
    bench.answer(watch, Ok(Outcome::Moved));
    bench.pass(Duration::ZERO);
    let (id, _, Op::Fetch(op)) = bench.asked().remove(0) else {
        panic!("it does not read")
    };
    bench.answer(id, result);
    (op.offset.0, op.max_bytes)
}

#[test]
fn each_batch_is_read_once() {
    let mut bench = holding(b"a");
    assert_eq!(wake(&mut bench, fetched(&[b"b"], 2)), (1, (1 << 20) - 1));
    assert_eq!(wake(&mut bench, fetched(&[b"c"], 3)), (2, (1 << 20) - 2));
    bench.pass(Duration::from_secs(1));
    let answer = bench.expect::<FetchRequest>(12);
    let records = answer.topics[0].partitions[0].records.as_deref();
    assert_eq!(records, Some(&b"abc"[..]));
}

#[test]
fn a_partition_that_has_given_its_share_is_asked_for_its_offsets_only() {
    let mut bench = holding(&vec![0; 600_000]);
    assert_eq!(wake(&mut bench, fetched(&[], 1)), (1, 0));
}

#[test]
fn what_is_deleted_meanwhile_is_not_sent() {
    let mut bench = holding(b"a");
    let mut later = fetched(&[b"b"], 2);
    if let Ok(Outcome::Fetched(fetched)) = &mut later {
        fetched.log_start_offset = Offset(1);
    }
    wake(&mut bench, later);
    let (id, _, Op::Fetch(again)) = bench.asked().remove(0) else {
        panic!("it does not read")
    };
    assert_eq!(again.offset, Offset::ZERO);
    let gone = OpError::OffsetOutOfRange {
        offset: Offset::ZERO,
        log_start_offset: Offset(1),
        log_end_offset: Offset(2),
    };
    bench.answer(id, Err(gone));
    let answer = bench.expect::<FetchRequest>(12);
    assert_eq!(
        answer.topics[0].partitions[0].error,
        ErrorCode::OffsetOutOfRange
    );
}

#[test]
fn f75_many_small_reads_count_together() {
    let mut bench = holding(b"a");
    for end in 2..102 {
        wake(&mut bench, fetched(&[&[7; 500]], end));
    }
    assert!((50_000..70_000).contains(&bench.budget.used()));
}

#[test]
fn polls_with_thousands_of_batches_end_one_in_a_turn() {
    let mut bench = Bench::new(1);
    let request = FetchRequest {
        min_bytes: 1 << 20,
        ..fetch(500, i32::MAX, &[0])
    };
    for number in 0..3 {
        bench.send(&request, 12, number);
    }
    for (id, ..) in bench.asked() {
        bench.answer(id, fetched(&[&[7; 70][..]; 3_000], 3_000));
    }
    for _ in 0..3 {
        bench.pass(Duration::from_secs(1));
        assert!(bench.response().is_some());
        assert!(bench.response().is_none());
    }
}
