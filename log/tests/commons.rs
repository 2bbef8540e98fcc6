//! The shards of a node have one disk, one cache, and one heap of old files.

use std::time::Duration;

use highwater_log::storage::{Keep, MemoryDisk, MemoryStorage};
use highwater_log::{Directory, Expected, GroupId, LogIndex, Read, StoreConfig, Ticket};
use highwater_record::Offset;

use crate::common::{
    GROUP, HALF_BYTES, Node, config, format, open_disk, open_store_of, small_files,
};
use crate::recycling::{fill, retain_little};

const BUSY: GroupId = GroupId(8);
const STEP: Duration = Duration::from_millis(10);

/// The first has `BUSY`, the second `GROUP`.
fn shards<const N: usize>(disk: &MemoryDisk, config: &StoreConfig) -> [Node; N] {
    format(disk);
    let (mut front, count) = (MemoryStorage::new(disk), N.try_into().unwrap());
    let directory = Directory::open(&mut front, &Expected::default(), count, HALF_BYTES).unwrap();
    let mut nodes: [Node; N] = std::array::from_fn(|shard| {
        let mut config = config.clone();
        config.shard = shard.try_into().unwrap();
        let opened = open_store_of(MemoryStorage::new(disk), config, &directory, &[]);
        opened.unwrap().0
    });
    nodes[0].create_with(BUSY, small_files());
    nodes[1].create_with(GROUP, small_files());
    nodes
}

/// The first writes so many bytes, and whatever any of them asks of the disk takes so long.
fn step(nodes: &mut [Node], bytes: usize, takes: Duration) {
    let now = nodes.iter().map(|it| it.now).max().unwrap();
    nodes[0].append_sized(BUSY, 1, bytes);
    nodes.iter_mut().for_each(|it| it.store.flush(now));
    for node in nodes {
        node.now = now + takes;
        node.store.poll(node.now, &mut Vec::new());
    }
}

/// For so long that what the others have written is forgotten.
fn only_the_first_writes(nodes: &mut [Node]) {
    nodes[0].now = nodes.iter().map(|it| it.now).max().unwrap() + Duration::from_secs(10);
    (0..20).for_each(|_| step(nodes, 100, STEP));
}

#[test]
fn shards_that_do_not_write_unlink_no_faster_together_than_one_that_does() {
    let config = StoreConfig {
        recycle_bytes: 0,
        ..config()
    };
    let mut nodes: [Node; 4] = shards(&MemoryDisk::new(), &config);
    let dropped = || (1..4).cycle().zip((100..190).map(GroupId));
    for (shard, group) in dropped() {
        nodes[shard].create_with(group, small_files());
        fill(&mut nodes[shard], group, 1);
    }
    only_the_first_writes(&mut nodes);
    dropped().for_each(|(shard, group)| nodes[shard].store.drop_group(group).unwrap());
    (0..72).for_each(|_| step(&mut nodes, 100, STEP));
    let gone = nodes.map(|it| it.store.counters().files_unlinked);
    assert_eq!(gone, [0, 6, 6, 6], "a quarter of the disk's time");
}

#[test]
fn files_of_one_shard_go_faster_than_those_of_another_come() {
    let config = StoreConfig {
        recycle_bytes: 1,
        shrink_bytes: 16 << 10,
        ..config()
    };
    let is_gone_beside = |bytes| {
        let disk = MemoryDisk::new();
        let mut nodes: [Node; 2] = shards(&disk, &config);
        nodes[1].append_sized(GROUP, 1, 1 << 20);
        nodes[1].settle();
        only_the_first_writes(&mut nodes);
        nodes[1].store.drop_group(GROUP).unwrap();
        (0..100).for_each(|_| step(&mut nodes, bytes, STEP));
        let is_its = |it: &String| it.starts_with("groups/7/") || it.contains(".spare");
        !disk.files().iter().any(is_its)
    };
    assert_eq!([100, 20_000].map(is_gone_beside), [false, true]);
}

#[test]
fn a_reader_gives_way_to_the_writes_of_another_shard() {
    let config = StoreConfig {
        tail_cache_bytes: 0,
        ..config()
    };
    let spaced_beside = |takes| {
        let mut nodes: [Node; 2] = shards(&MemoryDisk::new(), &config);
        fill(&mut nodes[1], GROUP, 3);
        only_the_first_writes(&mut nodes);
        (0..20).for_each(|_| step(&mut nodes, 100, takes));
        let store = &mut nodes[1].store;
        store.read_in_turn(GROUP, Offset(0), 1, Ticket(1)).unwrap();
        store.counters().spaced_reads
    };
    assert_eq!([STEP, 8 * STEP].map(spaced_beside), [0, 1]);
}

#[test]
fn what_one_shard_frees_becomes_the_files_of_another() {
    let disk = MemoryDisk::new();
    let [mut busy, mut other] = shards(&disk, &config());
    fill(&mut other, GROUP, 60);
    retain_little(&mut other);
    fill(&mut busy, BUSY, 60);
    assert!(busy.store.counters().files_recycled >= 8);
    drop((busy, other));
    disk.power_cut(|_| Keep::Nothing);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!((node.read_all(BUSY).len(), recovered.alarms), (60, vec![]));
}

/// How many entries of a group are in memory.
fn cached(node: &mut Node, group: GroupId) -> usize {
    let last = node.store.end(group).unwrap().before.index.0;
    let reads = (1..=last)
        .rev()
        .map(|it| node.store.read(group, LogIndex(it), 1, Ticket(0)));
    reads
        .take_while(|it| matches!(it, Ok(Read::Ready(_))))
        .count()
}

/// The second has all of it.
fn with_a_full_cache(tail_cache_idle: Option<Duration>) -> [Node; 2] {
    let config = StoreConfig {
        tail_cache_bytes: 512 << 10,
        tail_cache_idle,
        ..config()
    };
    let mut nodes = shards(&MemoryDisk::new(), &config);
    fill(&mut nodes[1], GROUP, 60);
    nodes[1].idle();
    nodes
}

#[test]
fn a_shard_that_rests_gives_back_what_another_needs_of_the_cache() {
    let [mut busy, mut resting] = with_a_full_cache(None);
    let all = cached(&mut resting, GROUP);
    resting.settle();
    fill(&mut busy, BUSY, 60);
    resting.store.flush(resting.store.next_deadline().unwrap());
    for held in [cached(&mut busy, BUSY), cached(&mut resting, GROUP)] {
        assert!(held.abs_diff(all / 2) <= 1, "{held} of {all}");
    }
}

#[test]
fn what_has_expired_at_one_shard_is_room_for_another() {
    let idle = Duration::from_secs(60);
    let [mut busy, mut resting] = with_a_full_cache(Some(idle));
    let all = cached(&mut resting, GROUP);
    resting.now += idle;
    resting.settle();
    assert_eq!(resting.store.next_deadline(), None);
    fill(&mut busy, BUSY, 60);
    assert_eq!(cached(&mut busy, BUSY), all);
}
