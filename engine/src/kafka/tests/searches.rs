//! Many searches by time at once: each reads a batch.

use super::*;
use crate::kafka::lines::{PAUSE_MAX, SEARCH_PATIENCE};
use crate::memory::left_for_clients;

const END: i64 = -1;
const TIME: i64 = 65;

impl Bench {
    /// A client asks for a time of each partition, from the first on.
    fn list(&mut self, client: u64, times: &[i64]) {
        let partitions = times.iter().zip(0..).map(|(&time, index)| {
            let partition = ListOffsetsPartition::default().with_partition_index(index);
            partition.with_timestamp(time)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(StrBytes::from_static_str("flights").into())
            .with_partitions(partitions.collect());
        self.conn = ConnId(client);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        self.send(&request, 7, 1);
    }

    /// Refuses what has been asked, and says how much that was.
    fn refuse_all(&mut self) -> usize {
        let asked = self.asked();
        for &(id, ..) in &asked {
            self.answer(id, Err(OpError::Busy("reading")));
        }
        self.pass(Duration::ZERO);
        asked.len()
    }

    /// Has one search find the batch at offset 0, which is then asked for.
    fn find_batch(&mut self) -> OpId {
        self.list(1, &[TIME]);
        let (id, ..) = self.asked()[0];
        let found = Outcome::Listed {
            offset: Some(Offset::ZERO),
            timestamp: 80,
            leader_epoch: None,
        };
        self.answer(id, Ok(found));
        self.asked()[0].0
    }

    fn listed(&mut self) -> (ErrorCode, i64) {
        let answer = self.expect::<ListOffsetsRequest>(7);
        let found = &answer.topics[0].partitions[0];
        (ErrorCode::from_code(found.error_code), found.offset)
    }
}

#[test]
fn searches_by_time_take_turns_and_other_questions_do_not() {
    let mut bench = Bench::new(100);
    bench.list(1, &[END, TIME].repeat(50));
    assert_eq!([(); 4].map(|()| bench.refuse_all()), [50 + 16, 16, 16, 2]);
    for part in &bench.expect::<ListOffsetsRequest>(7).topics[0].partitions {
        assert_eq!(part.error_code, ErrorCode::OffsetNotAvailable.code());
    }
}

#[test]
fn f75_all_clients_together_search_no_more_partitions_than_one() {
    let mut bench = Bench::new(5);
    (0..8).for_each(|client| bench.list(client, &[TIME; 5]));
    bench.pass(Duration::ZERO);
    assert_eq!([(); 4].map(|()| bench.refuse_all()), [15, 15, 10, 0]);
    assert_eq!(std::iter::from_fn(|| bench.response()).count(), 8);
}

#[test]
fn who_searches_many_partitions_lets_others_in_between() {
    let mut bench = Bench::new(100);
    bench.list(1, &[TIME; 100]);
    bench.pass(Duration::from_millis(1));
    bench.list(2, &[TIME]);
    bench.pass(Duration::from_millis(1));
    assert_eq!([(); 2].map(|()| bench.refuse_all()), [16, 1]);
    assert!(bench.response().is_some());
}

#[test]
fn searches_that_hang_keep_others_waiting_for_a_second() {
    let mut bench = Bench::new(16);
    (0..3).for_each(|client| bench.list(client, &[TIME; 16]));
    for _ in 0..2 {
        assert_eq!(bench.asked().len(), 16);
        let due = bench.now.monotonic + SEARCH_PATIENCE;
        assert_eq!(bench.service.next_timeout(), Some(due));
        bench.pass(SEARCH_PATIENCE);
    }
    assert_eq!(bench.asked().len(), 16);
}

#[test]
fn a_search_that_has_no_memory_for_its_batch_waits_for_it() {
    let mut bench = Bench::new(1);
    let mut id = bench.find_batch();
    let _held = bench.budget.charge(left_for_clients(&bench.budget));
    for _ in 0..3 {
        bench.answer(id, fetched(&[], 3));
        assert!(bench.response().is_none() && bench.asked().is_empty());
        bench.pass(PAUSE_MAX);
        let (again, _, op) = bench.asked().remove(0);
        assert!(matches!(op, Op::Fetch(_)), "{op:?}");
        id = again;
    }
    let mut builder = RecordBatchBuilder::new(Compression::None, 1 << 20);
    for timestamp in [50, 70, 80] {
        builder.append(timestamp, None, Some(b"x"), &[]).unwrap();
    }
    bench.answer(id, fetched(&[&builder.seal().unwrap()], 3));
    assert_eq!(bench.listed(), (ErrorCode::None, 1));
}

#[test]
fn it_does_not_wait_for_ever() {
    let mut bench = Bench::new(1);
    let id = bench.find_batch();
    let _held = bench.budget.charge(left_for_clients(&bench.budget));
    bench.answer(id, fetched(&[], 3));
    bench.pass(Duration::from_secs(30));
    assert!(bench.asked().is_empty());
    assert_eq!(bench.listed(), (ErrorCode::RequestTimedOut, -1));
}

#[test]
fn the_first_offset_of_the_batch_is_told_only_if_asking_again_would_not_help() {
    let deposed = OpError::NotLeader {
        leader: None,
        epoch: LeaderEpoch::ZERO,
    };
    let busy = OpError::Busy("reading");
    for (read, expected) in [
        (Err(busy), (ErrorCode::OffsetNotAvailable, -1)),
        (Err(deposed), (ErrorCode::NotLeaderOrFollower, -1)),
        (Err(OpError::Storage("rot".into())), (ErrorCode::None, 0)),
        (fetched(&[], 0), (ErrorCode::None, 0)),
    ] {
        let mut bench = Bench::new(1);
        let id = bench.find_batch();
        bench.answer(id, read);
        assert_eq!(bench.listed(), expected);
    }
}
