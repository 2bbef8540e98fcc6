//! What clients ask for, and do not take.

use super::*;
use crate::memory::left_for_clients;

#[test]
fn f75_copies_of_small_batches_count_until_they_are_taken() {
    let mut bench = Bench::new(1);
    bench.send(&fetch(0, 1 << 20, &[0]), 12, 1);
    let (id, ..) = bench.asked()[0];
    bench.answer(id, fetched(&[&[7; 500][..]; 1_000], 1_000));
    let answer = bench.service.poll_output();
    assert!((500_000..700_000).contains(&bench.budget.used()));
    drop(answer);
    assert_eq!(bench.budget.used(), 0);
}

#[test]
fn f75_a_response_leaves_most_of_the_memory_to_others() {
    for (left_mib, mib) in [(400, 50), (40, 10), (1, 1)] {
        let mut bench = Bench::new(60);
        let _held = bench
            .budget
            .charge(left_for_clients(&bench.budget) - (left_mib << 20));
        let mut request = fetch(500, i32::MAX, &[0; 60]);
        request.min_bytes = i32::MAX;
        bench.send(&request, 12, 1);
        let mut asked = bench.asked();
        while let Some((id, _, Op::Fetch(op))) = asked.pop() {
            bench.answer(id, fetched(&[&vec![0; op.max_bytes]], 1));
            asked.extend(bench.asked());
        }
        assert_eq!(bench.response().unwrap().1.len() >> 20, mib);
    }
}

#[test]
fn a_poll_does_not_wait_for_its_minimum_with_the_last_of_the_memory() {
    for (left_mib, waits) in [(8, true), (1, false)] {
        let mut bench = Bench::new(1);
        let _held = bench
            .budget
            .charge(left_for_clients(&bench.budget) - (left_mib << 20));
        let mut request = fetch(500, 1 << 20, &[0]);
        request.min_bytes = 1_000;
        bench.send(&request, 12, 1);
        let (id, ..) = bench.asked()[0];
        bench.answer(id, fetched(&[b"little"], 1));
        assert_eq!(bench.response().is_none(), waits);
    }
}

#[test]
fn a_poll_that_waits_already_gives_up_what_it_holds_when_memory_runs_out() {
    let mut bench = Bench::new(1);
    let mut request = fetch(60_000, 1 << 20, &[0]);
    request.min_bytes = 1 << 20;
    bench.send(&request, 12, 1);
    let (id, ..) = bench.asked()[0];
    bench.answer(id, fetched(&[&[7; 10_000]], 1));
    bench.pass(Duration::from_secs(1));
    assert!(bench.response().is_none());
    let _held = bench.budget.charge(left_for_clients(&bench.budget));
    bench.pass(Duration::from_secs(1));
    assert!(bench.response().is_some());
}

#[test]
fn a_poll_that_had_no_memory_does_not_wait_for_further_records() {
    for (high_watermark, waits) in [(0, true), (5, false)] {
        let mut bench = Bench::new(1);
        bench.send(&fetch(500, 1 << 20, &[0]), 12, 1);
        let (id, ..) = bench.asked()[0];
        let nothing = Fetched {
            spans: Vec::new(),
            next_offset: Offset::ZERO,
            high_watermark: Offset(high_watermark),
            log_start_offset: Offset::ZERO,
            leader_epoch: LeaderEpoch::ZERO,
        };
        bench.answer(id, Ok(Outcome::Fetched(nothing)));
        assert!(bench.response().is_none(), "its client would spin");
        bench.pass(Duration::from_millis(10));
        assert_eq!(bench.response().is_none(), waits);
    }
}

#[test]
fn f75_who_leaves_many_large_answers_lying_is_closed() {
    let keys = vec![StrBytes::from_string("k".repeat(30_000)); 400];
    let request = FindCoordinatorRequest::default().with_coordinator_keys(keys);
    let mut bench = Bench::new(1);
    for number in 0..4 {
        bench.send(&request, 4, number);
        assert_eq!(bench.response().unwrap().0, number);
    }
    (0..3).for_each(|number| bench.send(&request, 4, number));
    assert!(bench.response().is_some() && bench.response().is_some());
    assert!(bench.is_closed());
}
