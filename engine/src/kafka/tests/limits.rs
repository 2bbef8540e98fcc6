//! Fetches of more than a response takes.

use super::*;

const MIB: usize = 1 << 20;

/// Partitions with one batch of these sizes each, or none, of which the last answer first. Gives the
/// bytes that the response has of each, and how many had to look at their batch.
fn fetch_of(sizes: &[usize], max_bytes: usize) -> (Vec<usize>, usize) {
    let mut bench = Bench::new(sizes.len().try_into().unwrap());
    let request = fetch(500, max_bytes.try_into().unwrap(), &vec![0; sizes.len()]);
    bench.send(&request, 12, 1);
    let (mut asked, mut looks) = (bench.asked(), 0);
    while let Some((id, group, op)) = asked.pop() {
        let Op::Fetch(op) = op else {
            assert!(matches!(op, Op::WatchTail(_)), "{op:?}");
            continue;
        };
        looks += usize::from(op.must_progress || op.max_bytes > 0);
        let result = match sizes[usize::try_from(group.0 - 1).unwrap()] {
            0 => fetched(&[], 0),
            size if op.must_progress || size <= op.max_bytes => fetched(&[&vec![0; size]], 1),
            _ => fetched(&[], 1),
        };
        bench.answer(id, result);
        asked.extend(bench.asked());
    }
    let answer = bench.expect::<FetchRequest>(12);
    let parts = answer.topics[0].partitions.iter();
    let bytes = parts.map(|part| part.records.as_ref().map_or(0, Bytes::len));
    (bytes.collect(), looks)
}

#[test]
fn partitions_behind_a_full_response_are_not_read() {
    let (bytes, looks) = fetch_of(&[1_000_000; 100], 4 * MIB);
    assert_eq!(bytes[..4], [1_000_000; 4]);
    assert_eq!((bytes.iter().sum::<usize>(), looks), (4_000_000, 4));
}

/// One that answers from memory would starve one that waits for the disk.
#[test]
fn the_large_batch_that_goes_is_the_first_of_the_request_not_the_first_to_come() {
    let sizes = [0, 3 * MIB, 2 * MIB, MIB, 10];
    assert_eq!(fetch_of(&sizes, 50 * MIB).0, [0, 3 * MIB, 0, MIB, 10]);
    assert_eq!(fetch_of(&sizes, 4 * MIB).0, [0, 3 * MIB, 0, MIB, 0]);
    assert_eq!(fetch_of(&sizes, 0).0, [0, 3 * MIB, 0, 0, 0]);
}

#[test]
fn a_partition_that_waits_below_its_log_start_keeps_no_large_batch_of_another_back() {
    let mut bench = Bench::new(2);
    bench.send(&fetch(500, 4 << 20, &[0, 0]), 12, 1);
    let asked = bench.asked();
    let mut waits = fetched(&[], 9);
    if let Ok(Outcome::Fetched(nothing)) = &mut waits {
        (nothing.next_offset, nothing.log_start_offset) = (Offset::ZERO, Offset(5));
    }
    bench.answer(asked[0].0, waits);
    bench.answer(asked[1].0, fetched(&[], 1));
    let again = bench.asked();
    let [(_, group, Op::Fetch(op))] = &again[..] else {
        panic!("{again:?}");
    };
    assert!(*group == asked[1].1 && op.must_progress);
}
