//! Many who read at once.

use std::ops::Range;

use super::polls::{Partitions, from, told};
use super::*;
use crate::kafka::lines::{PATIENCE, PAUSE_MAX, READING_MAX};
use crate::memory::left_for_clients;

/// Consumer n has connection n and reads from offset n, by which its reads are known.
impl Bench {
    fn poll(&mut self, consumers: Range<u64>) {
        for number in consumers {
            self.conn = ConnId(number);
            self.send(&from(&[number.cast_signed()]), 12, 1);
        }
    }

    /// Whose reads have been asked. Each finds `spans`, with `more` records behind them.
    fn read(&mut self, spans: &[&[u8]], more: u64) -> Vec<u64> {
        let mut consumers = Vec::new();
        for (id, _, op) in self.asked() {
            if let Op::Fetch(op) = op {
                consumers.push(op.offset.0);
                let mut found = fetched(spans, op.offset.0 + spans.len() as u64);
                if let Ok(Outcome::Fetched(found)) = &mut found {
                    found.high_watermark.0 += more;
                }
                self.answer(id, found);
            }
        }
        consumers
    }

    fn turn(&mut self) {
        self.pass(Duration::ZERO);
    }

    fn wants_turn(&self) -> bool {
        let due = self.service.next_timeout();
        due.is_some_and(|due| due <= self.now.monotonic)
    }

    fn responses(&mut self) -> usize {
        std::iter::from_fn(|| self.response()).count()
    }
}

const BATCH: &[&[u8]] = &[b"batch"];

/// More records than anybody has to go who is near the tail.
const FAR: u64 = 1 << 30;

/// These consumers are known to be behind.
fn behind(consumers: Range<u64>) -> Bench {
    let mut bench = Bench::new(1);
    for number in consumers {
        bench.poll(number..number + 1);
        bench.read(BATCH, FAR);
        bench.turn();
    }
    bench.responses();
    bench
}

#[test]
fn a_crowd_is_served_in_order_and_a_producer_before_it() {
    let mut bench = Bench::new(1);
    bench.poll(0..19);
    assert_eq!(bench.read(BATCH, 0), Vec::from_iter(0..8));
    bench.send(&produce(Acks::All, &[(0, batch(WALL_MS))]), 9, 7);
    assert!(matches!(bench.asked()[..], [(_, _, Op::Produce(_))]));
    (bench.service).handle_closed(bench.now, ConnId(8), &mut bench.ops);
    for served in [9..17, 17..19] {
        assert!(bench.wants_turn());
        bench.turn();
        assert_eq!(bench.read(BATCH, 0), Vec::from_iter(served));
    }
    assert!(!bench.wants_turn());
}

/// Forty polls that wait at offset 5, and their watch.
fn waiting() -> (Bench, OpId) {
    let (mut bench, mut watches) = (Bench::new(1), Vec::new());
    for number in 0..40 {
        bench.conn = ConnId(number);
        bench.send(&from(&[5]), 12, 1);
        bench.read(&[], 0);
        watches.extend(bench.asked());
        bench.turn();
    }
    (bench, watches[0].0)
}

#[test]
fn those_whom_a_record_wakes_get_it_in_turns_though_their_time_ends() {
    let (mut bench, watch) = waiting();
    bench.answer(watch, Ok(Outcome::Moved));
    for _ in 0..5 {
        assert_eq!((bench.read(BATCH, 0).len(), bench.responses()), (8, 8));
        bench.pass(Duration::from_secs(1));
    }
    assert_eq!(bench.service.next_timeout(), None);
}

#[test]
fn polls_whose_time_ends_together_are_answered_in_turns() {
    let (mut bench, _) = waiting();
    for answers in [16, 16, 8] {
        bench.pass(Duration::from_secs(1));
        assert_eq!(bench.responses(), answers);
    }
}

#[test]
fn who_keeps_up_passes_those_behind_and_so_does_who_has_caught_up() {
    let mut bench = behind(0..6);
    bench.poll(0..7);
    assert_eq!(bench.read(BATCH, 0), [0, 1, 6]);
    bench.poll(0..1);
    assert_eq!(bench.read(BATCH, 0), [0]);
}

#[test]
fn those_behind_leave_the_last_of_the_memory_to_others() {
    let mut bench = behind(0..9);
    let held = (bench.budget).charge(left_for_clients(&bench.budget) - (8 << 20));
    bench.poll(0..10);
    assert_eq!(bench.read(BATCH, FAR), [0, 9]);
    // A quarter of the last 32 MiB is left.
    let pause = Duration::from_millis(6);
    let due = bench.now.monotonic + pause;
    assert_eq!(bench.service.next_timeout(), Some(due));
    bench.pass(pause);
    assert_eq!(bench.read(BATCH, FAR), [1]);
    drop(held);
    bench.turn();
    assert_eq!(bench.read(BATCH, FAR), [2, 3]);
}

#[test]
fn to_find_no_memory_puts_a_newcomer_far_from_the_end_behind_but_not_who_kept_up() {
    let mut bench = behind(2..4);
    bench.poll(0..1);
    bench.read(BATCH, 0);
    bench.poll(0..2);
    assert_eq!(bench.read(&[], FAR), [0, 1]);
    bench.pass(Duration::from_secs(1));
    bench.poll(2..4);
    bench.poll(0..2);
    assert_eq!(bench.read(BATCH, 0), [2, 3, 0]);
}

#[test]
fn a_burst_puts_nobody_behind_but_a_long_way_to_go_does() {
    let mut bench = behind(2..4);
    bench.poll(0..2);
    bench.read(BATCH, 0);
    for (consumer, more) in [(0, 10), (1, FAR)] {
        bench.poll(consumer..consumer + 1);
        bench.read(BATCH, more);
    }
    bench.poll(2..4);
    bench.poll(0..2);
    assert_eq!(bench.read(BATCH, 0), [2, 3, 0]);
}

/// A turn in the line of those behind takes seconds where they are thousands.
#[test]
fn who_is_near_the_end_stays_at_the_tail_however_little_memory_lets_it_read() {
    // Polls that bring so much, and leave so many records.
    let is_at_tail_after = |polls: &[(&[&[u8]], u64)]| {
        let mut bench = behind(2..4);
        for &(spans, more) in polls {
            bench.poll(0..1);
            bench.read(spans, more);
            bench.pass(Duration::from_secs(1));
        }
        bench.poll(2..4);
        bench.poll(0..1);
        bench.read(BATCH, 0).contains(&0)
    };
    let kibibyte: &[&[u8]] = &[&[0; 1 << 10]];
    for spans in [kibibyte, &[]] {
        assert!(is_at_tail_after(&[(spans, 1_000)]));
        assert!(!is_at_tail_after(&[(spans, 2_000)]));
    }
    assert!(is_at_tail_after(&[(kibibyte, 0), (kibibyte, 1_000)]));
    assert!(!is_at_tail_after(&[(kibibyte, 0), (kibibyte, 2_000)]));
    let large: &[&[u8]] = &[&[0; 256 << 10]];
    assert!(is_at_tail_after(&[(large, 0), (large, 16)]));
    assert!(!is_at_tail_after(&[(large, 16)]), "it has not kept up");
}

#[test]
fn reads_that_hang_slow_the_line_down_and_do_not_stop_it() {
    let mut bench = behind(0..30);
    bench.poll(0..30);
    let mut begun_after = |time| {
        bench.pass(time);
        (0..30).for_each(|_| bench.turn());
        bench.asked().len()
    };
    assert_eq!(begun_after(Duration::ZERO), READING_MAX);
    assert_eq!(begun_after(PAUSE_MAX), 1);
    assert_eq!(begun_after(PATIENCE), 29 - READING_MAX);
}

#[test]
fn who_has_read_makes_room_whether_it_is_answered_or_waits() {
    for spans in [BATCH, &[]] {
        let mut bench = behind(0..30);
        bench.poll(0..30);
        for _ in 0..15 {
            assert_eq!(bench.read(spans, 0).len(), 2);
            bench.turn();
        }
    }
}

/// Each may bring a MiB, and the response has room for two.
#[test]
fn many_partitions_that_move_at_once_all_bring_their_little() {
    let mut partitions = Partitions::new(6, 1);
    partitions.bench.send(&fetch(500, 2 << 20, &[5; 6]), 12, 1);
    partitions.serve();
    (0..6).for_each(|number| partitions.append(number));
    assert!(told(&partitions.wait()).iter().all(|it| it.2));
}

#[test]
fn wide_questions_have_a_turn_each_and_narrow_ones_pass_them() {
    let mut bench = Bench::new(300);
    for count in [300, 299, 1] {
        let partitions = (0..count).map(|index| {
            let partition = ListOffsetsPartition::default().with_partition_index(index);
            partition.with_timestamp(-1)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(StrBytes::from_static_str("flights").into())
            .with_partitions(partitions.collect());
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        bench.send(&request, 7, 1);
    }
    assert_eq!(bench.asked().len(), 301);
    bench.turn();
    assert_eq!(bench.asked().len(), 299);
}
