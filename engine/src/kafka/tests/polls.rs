//! One poll after the other: what is remembered between them.

use highwater_protocol::FetchResponse;

use super::*;
use crate::kafka::tails::KEPT_MAX;

pub(super) type Answer = FetchResponse<Option<Bytes>>;

/// Partitions that answer at once. Each ends at offset 5 to begin with.
pub(super) struct Partitions {
    pub(super) bench: Bench,
    ends: BTreeMap<GroupId, u64>,
    watches: BTreeMap<GroupId, OpId>,
    /// Those that the last poll has read, by number.
    read: Vec<u64>,
}

impl Partitions {
    pub(super) fn new(count: i32, shards: u16) -> Self {
        Self {
            bench: Bench::with_shards(count, shards),
            ends: BTreeMap::new(),
            watches: BTreeMap::new(),
            read: Vec::new(),
        }
    }

    pub(super) fn serve(&mut self) {
        while let Some(asked) = self.bench.ops.take() {
            match asked {
                Asked::Op {
                    id,
                    group,
                    op: Op::Fetch(op),
                } => {
                    self.read.push(group.0 - 1);
                    let end = *self.ends.entry(group).or_insert(5);
                    let has_one = op.offset.0 < end && op.max_bytes > 0;
                    let spans = has_one.then_some(&b"batch"[..]);
                    self.bench.answer(id, fetched(spans.as_slice(), end));
                }
                Asked::Op {
                    id,
                    group,
                    op: Op::WatchTail(_),
                } => assert_eq!(self.watches.insert(group, id), None),
                Asked::Cancel { id, group } => assert_eq!(self.watches.remove(&group), Some(id)),
                other => panic!("{other:?}"),
            }
        }
    }

    pub(super) fn append(&mut self, partition: u64) {
        let group = GroupId(partition + 1);
        *self.ends.entry(group).or_insert(5) += 1;
        if let Some(id) = self.watches.remove(&group) {
            self.bench.answer(id, Ok(Outcome::Moved));
        }
    }

    pub(super) fn poll(&mut self, request: &FetchRequest) -> Answer {
        self.bench.send(request, 12, 1);
        self.wait()
    }

    pub(super) fn wait(&mut self) -> Answer {
        self.read.clear();
        self.serve();
        self.bench.pass(Duration::from_secs(1));
        self.serve();
        self.bench.expect::<FetchRequest>(12)
    }
}

pub(super) fn from(offsets: &[i64]) -> FetchRequest {
    fetch(500, i32::MAX, offsets)
}

/// Of each partition in it: number, high watermark, and whether it has records.
pub(super) fn told(answer: &Answer) -> Vec<(i32, i64, bool)> {
    let parts = answer.topics.iter().flat_map(|it| &it.partitions);
    let has_any = |records: &Bytes| !records.is_empty();
    parts
        .map(|it| (it.index, it.high_watermark, it.records.iter().any(has_any)))
        .collect()
}

#[test]
fn what_has_not_moved_is_not_read_again_but_one_partition_of_each_shard() {
    let mut partitions = Partitions::new(6, 2);
    let first = partitions.poll(&from(&[5; 6]));
    assert_eq!(partitions.poll(&from(&[5; 6])), first);
    assert_eq!(partitions.read, [0, 1]);
    partitions.append(4);
    assert_eq!(told(&partitions.poll(&from(&[5; 6])))[4], (4, 6, true));
    assert_eq!(partitions.read, [0, 1, 4]);
}

#[test]
fn nor_is_it_for_a_consumer_that_never_waits() {
    let mut partitions = Partitions::new(4, 1);
    for read in [&[0, 1, 2, 3][..], &[0, 2]] {
        partitions.poll(&from(&[5, 5, 0, 5]));
        assert_eq!(partitions.read, read);
    }
}

#[test]
fn another_offset_or_epoch_is_for_the_partition_to_judge() {
    let mut partitions = Partitions::new(5, 1);
    partitions.poll(&from(&[5; 5]));
    let mut request = from(&[5, 4, 6, 5, 5]);
    request.topics[0].partitions[3].current_leader_epoch = 0;
    request.topics[0].partitions[4].current_leader_epoch = 1;
    partitions.poll(&request);
    assert_eq!(partitions.read, [0, 1, 2, 4]);
}

#[test]
fn news_that_are_on_their_way_when_a_poll_comes_are_in_its_answer() {
    let mut partitions = Partitions::new(2, 1);
    partitions.poll(&from(&[5, 5]));
    partitions.bench.send(&fetch(0, i32::MAX, &[5, 5]), 12, 1);
    partitions.append(1);
    assert_eq!(told(&partitions.wait()), [(0, 5, false), (1, 6, true)]);
}

#[test]
fn polls_share_a_watch_and_all_are_woken() {
    let mut partitions = Partitions::new(1, 1);
    (0..3).for_each(|it| partitions.bench.send(&from(&[5]), 12, it));
    partitions.serve();
    partitions.append(0);
    partitions.serve();
    for _ in 0..3 {
        assert_eq!(
            told(&partitions.bench.expect::<FetchRequest>(12)),
            [(0, 6, true)]
        );
    }
}

#[test]
fn a_poll_that_has_read_an_older_tail_does_not_wait_for_the_newer_to_move() {
    let mut bench = Bench::new(1);
    bench.send(&from(&[5]), 12, 1);
    bench.send(&from(&[6]), 12, 2);
    for ((id, ..), end) in bench.asked().into_iter().zip([5, 6]).rev() {
        bench.answer(id, fetched(&[], end));
        assert!(
            matches!(bench.asked()[..], [(_, _, Op::WatchTail(it))] if it.high_watermark.0 == end)
        );
    }
}

#[test]
fn watches_that_outlast_their_polls_have_a_bound() {
    for wait_ms in [0, 500] {
        let mut partitions = Partitions::new(i32::MAX, 1);
        partitions.poll(&fetch(wait_ms, i32::MAX, &vec![5; KEPT_MAX + 10]));
        assert_eq!(partitions.watches.len(), KEPT_MAX);
    }
}
