//! A store that nothing goes wrong with: appending, rolling, cutting, sealing, reading, restarting.

use std::time::Duration;

use crate::common::{
    GROUP, Node, Recover, format, in_place, open_disk, open_store_with, open_with, small_files,
};
use highwater_log::storage::{MemoryDisk, MemoryStorage, Op, Storage, Token};
use highwater_log::{
    Directory, EntryId, Event, Expected, GroupConfig, GroupId, LogIndex, ReadError, StoreConfig,
    Term, Ticket,
};
use highwater_record::{Budget, BufferMut, BufferPool, Offset};

fn new_node() -> (MemoryDisk, Node) {
    new_node_with(GroupConfig::default())
}

fn new_node_with(config: GroupConfig) -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, recovered) = open_disk(&disk);
    assert!(recovered.groups.is_empty());
    node.create_with(GROUP, config);
    (disk, node)
}

fn id(index: u64, term: u32) -> EntryId {
    EntryId {
        index: LogIndex(index),
        term: Term(term),
    }
}

#[test]
fn what_is_appended_is_persisted_and_read() {
    let (_, mut node) = new_node();
    let write = node.append(GROUP, 1, 10);
    assert!(!node.is_persisted(GROUP, write));
    assert_eq!(node.read_all(GROUP).len(), 10, "before it is synced");
    node.settle();
    assert!(node.is_persisted(GROUP, write));
    assert_eq!(node.read_all(GROUP).len(), 10);
    assert_eq!(node.store.synced(GROUP).unwrap(), LogIndex(10));
    let counters = node.store.counters();
    assert_eq!((counters.writes, counters.written_entries), (1, 10));
    assert_eq!(counters.entries_per_write_max, 10);
    assert!(counters.cache_hits > 0);
    assert_eq!(counters.cache_misses, 0);
}

/// Requests and peers have taken all memory but what the cache holds: they are freed by writes alone.
#[test]
fn the_cache_gives_way_to_writes_where_memory_is_short() {
    gives_way(usize::MAX);
}

/// And where it holds what they came in, since that was written from where it lay.
#[test]
fn the_cache_gives_way_where_it_holds_requests() {
    gives_way(0);
}

/// Memory for all that waits would never come: it is what waits that holds it.
#[test]
fn a_write_takes_less_where_memory_is_short() {
    let pool = BufferPool::new(Budget::new(4 << 20), 4096);
    let mut node = open_with_pool(&pool, crate::common::config());
    let _others = pool.budget().charge((4 << 20) - (100 << 10)).unwrap();
    let writes = (0..100).map(|_| {
        let (write, entry) = (node.write_id(), node.next_entry(GROUP, 1, 30_000));
        node.store.append(GROUP, write, &[entry]).unwrap();
        write
    });
    let last = writes.last().unwrap();
    node.idle();
    assert!(node.is_persisted(GROUP, last));
}

fn open_with_pool(pool: &BufferPool, config: StoreConfig) -> Node<MemoryStorage> {
    let disk = MemoryDisk::new();
    format(&disk);
    let mut storage = MemoryStorage::new(&disk);
    let directory = Directory::open(
        &mut storage,
        &Expected::default(),
        1,
        crate::common::HALF_BYTES,
    )
    .unwrap();
    let (mut node, _) = open_store_with(storage, pool.clone(), config, &directory, &[]).unwrap();
    node.create(GROUP);
    node
}

fn gives_way(in_place_bytes: usize) {
    let pool = BufferPool::new(Budget::new(4 << 20), 4096);
    let config = StoreConfig {
        in_place_bytes,
        ..crate::common::config()
    };
    let mut node = open_with_pool(&pool, config);
    let request = || {
        let mut request = pool.get(100_500).unwrap();
        request.put_zeros(500);
        request
    };
    let append = |node: &mut Node<MemoryStorage>, mut request: BufferMut| {
        let write = node.write_id();
        let mut entry = node.next_entry(GROUP, 1, 100_000);
        request.extend_from_slice(&entry.body);
        entry.body = request.freeze().slice(500..);
        node.store.append(GROUP, write, &[entry]).unwrap();
        write
    };
    for _ in 0..8 {
        append(&mut node, request());
        node.settle();
    }
    let requests: Vec<BufferMut> = (0..8).map(|_| request()).collect();
    let mut others = Vec::new();
    while let Ok(buffer) = pool.get(64 << 10) {
        others.push(buffer);
    }
    let writes = requests.into_iter().map(|it| append(&mut node, it));
    let last = writes.last().unwrap();
    node.idle();
    assert!(node.is_persisted(GROUP, last));
    drop(others);
    assert_eq!(node.read_all(GROUP).len(), 16);
}

/// The cache has what the disk was given: the body itself, or its copy.
#[test]
fn a_body_is_copied_only_if_it_is_small_beside_the_frame_that_it_came_in() {
    const MIB: usize = 1 << 20;
    let pool = BufferPool::new(Budget::new(64 * MIB), 4096);
    let mut node = open_with_pool(&pool, StoreConfig::default());
    // A full frame from a leader has four MiB, and the append that made it full.
    for (body_bytes, is_copied) in [(MIB - 1_000, false), (MIB / 4, true)] {
        let mut entry = node.next_entry(GROUP, 1, body_bytes);
        let mut frame = pool.get(5 * MIB).unwrap();
        frame.extend_from_slice(&entry.body);
        entry.body = frame.freeze();
        let came = entry.body.clone();
        let write = node.write_id();
        node.store.append(GROUP, write, &[entry]).unwrap();
        node.settle();
        let cached = node.read_all(GROUP).pop().unwrap().body;
        assert_eq!(cached.as_ptr() != came.as_ptr(), is_copied, "{body_bytes}");
    }
}

/// More bodies at once than a system call takes pieces: what is too many for one write goes into the next.
#[test]
fn a_write_has_no_more_pieces_than_may_be() {
    let disk = MemoryDisk::with_alignment(512);
    format(&disk);
    let (mut node, _) = open_with(MemoryStorage::new(&disk), in_place()).unwrap();
    node.create(GROUP);
    let last = (0..1_500)
        .map(|_| node.append_sized(GROUP, 1, 1_200))
        .last();
    node.idle();
    assert!(node.is_persisted(GROUP, last.unwrap()));
    drop(node);
    assert_eq!(open_disk(&disk).0.read_all(GROUP).len(), 1_500);
}

/// A hundred groups are written to, one each millisecond.
#[test]
fn groups_that_fall_idle_share_the_journals_writes() {
    let (_disk, mut node) = new_node();
    let groups = (100..200).map(GroupId);
    groups.clone().for_each(|group| node.create(group));
    node.idle();
    let writes = |node: &Node| node.store.counters().journal_writes;
    let before = writes(&node);
    for group in groups.map(Some).chain([None; 75]) {
        node.now += Duration::from_millis(1);
        if let Some(group) = group {
            node.append(group, 1, 1);
        }
        node.settle();
    }
    assert_eq!(writes(&node) - before, 5);
    node.idle();
    assert_eq!(writes(&node) - before, 5, "none was left after 75 ms");
}

/// Of two groups that are written alike the one that somebody reads stays in memory for longer.
#[test]
fn what_nobody_reads_leaves_the_cache_first() {
    let disk = MemoryDisk::new();
    format(&disk);
    let config = highwater_log::StoreConfig {
        tail_cache_bytes: 240_000,
        ..crate::common::config()
    };
    let (mut node, _) = crate::common::open_with(MemoryStorage::new(&disk), config).unwrap();
    let unread = GroupId(GROUP.0 + 1);
    node.create(GROUP);
    node.create(unread);
    let is_in_memory = |node: &mut Node, group, index| {
        let read = node.store.read(group, index, 1, Ticket(9)).unwrap();
        matches!(read, highwater_log::Read::Ready(_))
    };
    for _ in 0..15 {
        for group in [GROUP, unread] {
            node.append_sized(group, 1, 10_000);
            node.settle();
        }
        // As one does who follows the log.
        let last = node.store.end(GROUP).unwrap().before.index;
        assert!(is_in_memory(&mut node, GROUP, last));
    }
    assert!(is_in_memory(&mut node, GROUP, LogIndex(2)));
    assert!(!is_in_memory(&mut node, unread, LogIndex(12)));
    assert!(is_in_memory(&mut node, unread, LogIndex(15)));
}

const CACHE_IDLE: Duration = Duration::from_secs(60);

/// With one entry in its cache, and the pool that it lies in.
fn node_whose_cache_expires() -> (Node, BufferPool) {
    let config = StoreConfig {
        tail_cache_idle: Some(CACHE_IDLE),
        ..crate::common::config()
    };
    let pool = BufferPool::new(Budget::new(64 << 20), 4096);
    let mut node = open_with_pool(&pool, config);
    node.append_sized(GROUP, 1, 1_000);
    node.idle();
    (node, pool)
}

#[test]
fn a_group_leaves_the_cache_when_it_is_neither_read_nor_written() {
    let (mut node, pool) = node_whose_cache_expires();
    let is_held_after = |node: &mut Node, time| {
        node.now += time;
        node.settle();
        pool.budget().used() > 0
    };
    let most = CACHE_IDLE * 3 / 4;
    for round in 0..2 {
        assert!(is_held_after(&mut node, most));
        node.append_sized(GROUP, 1, 1_000);
        node.idle();
        assert!(is_held_after(&mut node, most), "it was written");
        node.read(GROUP, node.last(GROUP).index.0, 1).unwrap();
        assert!(is_held_after(&mut node, most), "it was read");
        let left = node.store.next_deadline().unwrap() - node.now;
        assert!(left <= CACHE_IDLE - most + CACHE_IDLE / 600);
        assert!(!is_held_after(&mut node, left), "round {round}");
        assert_eq!(node.store.next_deadline(), None);
        assert_eq!(node.read(GROUP, 1, 1).unwrap()[0].body.len(), 1_000);
        node.append_sized(GROUP, 1, 1_000);
        node.idle();
    }
}

#[test]
fn the_owner_hears_that_a_group_is_idle_after_writes_and_after_reads() {
    let (mut node, _) = node_whose_cache_expires();
    let is_told_after = |node: &mut Node, ms| {
        node.now += Duration::from_millis(ms);
        node.settle();
        node.events
            .drain(..)
            .any(|it| matches!(it, Event::Idle { group: GROUP }))
    };
    for _ in 0..5 {
        assert!(!is_told_after(&mut node, 700), "it is busy");
        node.append_sized(GROUP, 1, 1_000);
        node.settle();
    }
    assert!(is_told_after(&mut node, 1_000));
    assert!(is_told_after(&mut node, 60_000));
    assert!(!is_told_after(&mut node, 60_000), "it has expired");
    node.read(GROUP, 1, 1).unwrap();
    assert!(is_told_after(&mut node, 1_000));
}

#[test]
fn what_is_not_synced_does_not_expire() {
    let (mut node, _) = node_whose_cache_expires();
    node.append_sized(GROUP, 1, 1_000);
    node.store.flush(node.now + CACHE_IDLE);
    let in_memory = [1, 2].map(|index| {
        let read = node.store.read(GROUP, LogIndex(index), 1, Ticket(index));
        matches!(read.unwrap(), highwater_log::Read::Ready(_))
    });
    assert_eq!(in_memory, [false, true]);
}

/// With so many groups from [`GROUP`] on. More than four are many for its cache.
fn node_with_groups(groups: u64) -> Node {
    let config = StoreConfig {
        tail_cache_bytes: 256 << 10,
        tail_cache_idle: Some(CACHE_IDLE),
        ..crate::common::config()
    };
    let mut node = open_with_pool(&crate::common::pool(), config);
    (1..groups).for_each(|nth| node.create(GroupId(GROUP.0 + nth)));
    node
}

fn write_committed(node: &mut Node, group: GroupId, bytes: usize) {
    node.append_sized(group, 1, bytes);
    node.settle();
    node.store.commit(group, node.last(group).index);
}

fn consume(node: &mut Node) {
    node.store
        .read_in_turn(GROUP, Offset(0), 1, Ticket(0))
        .unwrap();
}

/// Whether an entry of [`GROUP`] is in the cache when that has been idle. It is read as for a follower.
fn outlasts_a_pause(node: &mut Node, index: u64) -> bool {
    node.now += CACHE_IDLE / 60;
    node.settle();
    let read = node.store.read(GROUP, LogIndex(index), 1, Ticket(index));
    matches!(read.unwrap(), highwater_log::Read::Ready(_))
}

#[test]
fn among_many_an_idle_group_without_a_consumer_keeps_only_what_is_not_committed() {
    for (groups, kept) in [(2, [true, true]), (100, [false, true])] {
        let mut node = node_with_groups(groups);
        write_committed(&mut node, GROUP, 1_000);
        node.append_sized(GROUP, 1, 1_000);
        node.settle();
        node.read(GROUP, 1, 1).unwrap();
        assert_eq!([1, 2].map(|it| outlasts_a_pause(&mut node, it)), kept);
    }
}

#[test]
fn a_group_shrinks_in_each_of_its_pauses() {
    let mut node = node_with_groups(100);
    for index in 1..100 {
        write_committed(&mut node, GROUP, 1_000);
        node.events.clear();
        assert!(!outlasts_a_pause(&mut node, index), "entry {index}");
        let is_idle = |it: &Event| matches!(it, Event::Idle { group: GROUP });
        assert!(node.events.iter().any(is_idle), "after entry {index}");
    }
}

#[test]
fn the_store_shrinks_once_for_groups_that_expire_together_though_another_stays_busy() {
    let mut node = node_with_groups(100);
    for _ in 0..2 {
        (1..100).for_each(|nth| write_committed(&mut node, GroupId(GROUP.0 + nth), 100));
        let mut shrunk_at = Vec::new();
        for tenths in 1..=20 {
            node.now += CACHE_IDLE / 10;
            write_committed(&mut node, GROUP, 100);
            let events = node.events.drain(..);
            shrunk_at.extend(events.filter_map(|it| matches!(it, Event::Shrunk).then_some(tenths)));
        }
        assert_eq!(shrunk_at, [10]);
    }
}

#[test]
fn groups_that_fall_idle_one_after_the_other_do_not_each_wake_the_store() {
    let mut node = node_with_groups(100);
    for nth in 0..100 {
        write_committed(&mut node, GroupId(GROUP.0 + nth), 100);
        node.now += Duration::from_millis(1);
    }
    let mut wakes = 0;
    while let Some(due) = node.store.next_deadline() {
        node.now = node.now.max(due);
        node.settle();
        wakes += 1;
        assert!(wakes < 20);
    }
}

#[test]
fn a_consumer_keeps_its_group_in_the_cache_until_that_expires() {
    let mut node = node_with_groups(100);
    write_committed(&mut node, GROUP, 1_000);
    consume(&mut node);
    assert!(outlasts_a_pause(&mut node, 1));
    node.now += CACHE_IDLE;
    node.settle();
    write_committed(&mut node, GROUP, 1_000);
    assert!(!outlasts_a_pause(&mut node, 2));
}

#[test]
fn what_has_left_the_cache_out_of_turn_pushes_nothing_out() {
    let mut node = node_with_groups(100);
    write_committed(&mut node, GROUP, 1_000);
    consume(&mut node);
    for nth in 1..30 {
        write_committed(&mut node, GroupId(GROUP.0 + nth), 30_000);
        assert!(outlasts_a_pause(&mut node, 1), "after {nth} others");
    }
}

#[test]
fn a_restart_finds_everything() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 5);
    node.promise(GROUP, 3);
    node.append(GROUP, 3, 5);
    node.settle();
    let end = node.store.end(GROUP).unwrap();
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    let group = recovered.group(GROUP);
    assert_eq!(recovered.alarms, []);
    assert_eq!(group.last, id(10, 3));
    assert_eq!(group.end_offset, Offset(100));
    assert_eq!(group.hard_state.term, Term(3));
    assert_eq!(group.epochs.len(), 2);
    assert_eq!(group.replay.len(), 10);
    assert_eq!(group.quarantine, None);
    assert_eq!(node.store.end(GROUP).unwrap(), end);
    assert_eq!(node.read_all(GROUP).len(), 10);
    node.append(GROUP, 3, 5);
    node.settle();
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).last, id(15, 3));
    assert_eq!(node.read_all(GROUP).len(), 15);
}

#[test]
fn files_roll_when_they_are_full() {
    let (disk, mut node) = new_node_with(small_files());
    for _ in 0..40 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    assert!(node.store.counters().files_begun >= 2);
    assert_eq!(node.read_all(GROUP).len(), 40);
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).last, id(40, 1));
    assert_eq!(node.read_all(GROUP).len(), 40);
}

/// How long the longest file becomes while a megabyte is appended, on a disk of this size.
fn longest_file(capacity: u64) -> usize {
    let (disk, mut node) = new_node();
    disk.set_capacity(capacity);
    let reserved = node.store.reserve(GROUP, 1);
    reserved.expect("nothing is known of the disk yet");
    node.settle();
    for _ in 0..50 {
        node.append_sized(GROUP, 1, 20_000);
        node.settle();
    }
    assert_eq!(node.read_all(GROUP).len(), 50);
    let groups = disk.files().into_iter().filter(|it| it.contains("groups/"));
    let lengths = groups.map(|path| disk.contents(&path).expect("it was listed").len());
    lengths.max().expect("the group has files")
}

#[test]
fn files_take_no_more_than_their_share_of_the_room() {
    assert!(longest_file(u64::MAX) >= 4 << 20);
    assert!(longest_file(8 << 20) <= 2 << 20);
}

#[test]
fn what_is_made_ahead_for_many_groups_leaves_most_of_the_room() {
    const CAPACITY: usize = 64 << 20;
    let (disk, mut node) = new_node();
    disk.set_capacity(u64::try_from(CAPACITY).unwrap());
    let groups = (1..=8).map(|number| GroupId(GROUP.0 + number));
    let groups: Vec<GroupId> = groups.collect();
    groups.iter().for_each(|&group| node.create(group));
    let mut written = 0;
    for _ in 0..60 {
        for &group in &groups {
            // Asks how much room there is, once a second.
            node.store.reserve(group, 1).expect("there is room");
            node.append_sized(group, 1, 40_000);
            written += 40_000;
        }
        node.settle();
        node.now += Duration::from_millis(500);
        let files = disk.files().into_iter().filter(|it| it.contains("groups/"));
        let made: usize = files.map(|path| disk.contents(&path).unwrap().len()).sum();
        let ahead = made.saturating_sub(written);
        assert!(ahead <= CAPACITY / 4, "{ahead} bytes, {written} written");
    }
}

#[test]
fn an_entry_larger_than_a_file_gets_a_file_that_holds_it() {
    let (disk, mut node) = new_node();
    node.append_sized(GROUP, 1, 100);
    node.append_sized(GROUP, 1, 9 << 20);
    node.append_sized(GROUP, 1, 100);
    node.settle();
    drop(node);
    let (mut node, _) = open_disk(&disk);
    assert_eq!(node.read_all(GROUP).len(), 3);
}

#[test]
fn a_cut_replaces_the_tail() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.settle();
    node.promise(GROUP, 2);
    let cut = node.cut(GROUP, 6);
    node.append(GROUP, 2, 2);
    node.settle();
    assert!(node.is_persisted(GROUP, cut));
    assert_eq!(node.last(GROUP), id(7, 2));
    assert_eq!(node.read_all(GROUP)[5].id, id(6, 2));
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.alarms, []);
    assert_eq!(recovered.group(GROUP).last, id(7, 2));
    assert_eq!(node.read_all(GROUP).len(), 7);
    assert_eq!(recovered.group(GROUP).end_offset, Offset(70));
}

#[test]
fn a_cut_that_keeps_nothing_is_a_base_of_the_same_position() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 3);
    node.settle();
    node.promise(GROUP, 2);
    node.cut(GROUP, 1);
    node.settle();
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).last, id(0, 0));
    node.append(GROUP, 2, 1);
    node.settle();
    drop(node);
    let (_, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).last, id(1, 2));
}

#[test]
fn a_cut_of_what_was_never_written_needs_no_file() {
    let (_, mut node) = new_node();
    node.append(GROUP, 1, 3);
    node.settle();
    let files = node.store.counters().files_begun;
    node.append(GROUP, 1, 3);
    let cut = node.cut(GROUP, 4);
    node.append(GROUP, 1, 1);
    node.settle();
    assert!(node.is_persisted(GROUP, cut));
    assert_eq!(node.store.counters().files_begun, files);
    assert_eq!(node.read_all(GROUP).len(), 4);
}

#[test]
fn sealed_files_are_read_and_survive_a_restart() {
    let (disk, mut node) = new_node_with(small_files());
    for _ in 0..60 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    node.commit_and_seal(GROUP);
    assert!(node.store.counters().files_sealed >= 1);
    assert_eq!(node.read_all(GROUP).len(), 60);
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    let group = recovered.group(GROUP);
    assert_eq!(recovered.alarms, []);
    assert_eq!(group.last, id(60, 1));
    let snapshot = group.snapshot.as_ref().unwrap();
    assert_eq!(&snapshot.state[..], b"state at 60");
    assert_eq!(group.replay.len(), 0, "the snapshot includes everything");
    assert_eq!(node.read_all(GROUP).len(), 60);
    assert!(node.store.counters().direct_bytes > 0);
    assert!(node.store.counters().cache_misses > 0);
}

#[test]
fn sealed_files_are_read_from_mappings_if_asked_for() {
    let (disk, mut node) = new_node_with(small_files());
    for _ in 0..60 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    node.commit_and_seal(GROUP);
    drop(node);
    let storage = highwater_log::storage::MemoryStorage::new(&disk);
    let config = highwater_log::StoreConfig {
        map_sealed: true,
        ..crate::common::config()
    };
    let (mut node, _) = crate::common::open_with(storage, config).unwrap();
    assert_eq!(node.read_all(GROUP).len(), 60);
    assert!(node.store.counters().mapped_bytes > 0);
}

#[test]
fn an_index_has_its_offset_in_memory_and_the_nearest_points_behind_it() {
    let (disk, mut node) = new_node_with(small_files());
    for _ in 0..60 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    let exact: Vec<Offset> = (node.read_all(GROUP).iter())
        .map(|entry| entry.base_offset)
        .collect();
    let end = node.store.end(GROUP).unwrap().offset;
    let at = |node: &crate::common::Node, index| node.store.offset_of_index(GROUP, index).unwrap();
    assert_eq!(at(&node, LogIndex(60)), exact[59], "in the tail cache");
    assert_eq!(at(&node, LogIndex(61)), end, "behind the log");
    node.commit_and_seal(GROUP);
    drop(node);
    let (node, _) = open_disk(&disk);
    for (index, exact) in (1..).map(LogIndex).zip(exact) {
        let told = at(&node, index);
        let below = told.distance_to(exact);
        let is_near = below.is_some_and(|below| below <= 20);
        assert!(is_near, "{index:?}: {told:?} for {exact:?}");
    }
}

#[test]
fn what_follows_an_index_is_known_to_a_point_of_its_file() {
    let (disk, mut node) = new_node_with(small_files());
    for _ in 0..60 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    node.commit_and_seal(GROUP);
    drop(node);
    let (mut node, _) = open_disk(&disk);
    node.append_sized(GROUP, 1, 10_000);
    let from = |index, max| node.store.bytes_from(GROUP, LogIndex(index), max).unwrap();
    for index in 1..=61 {
        let (told, exact) = (from(index, u64::MAX), (62 - index) * 10_000);
        // Headers come on top, and less than one more entry: each is large enough for a point.
        let most = exact + exact / 25 + 5_000;
        assert!((exact..most).contains(&told), "{index}: {told}");
    }
    assert_eq!(from(1, 50_000), 50_000);
}

#[test]
fn retention_lets_go_of_the_oldest_files() {
    let (disk, mut node) = new_node();
    node.store.configure_group(GROUP, small_files()).unwrap();
    for _ in 0..60 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    node.commit_and_seal(GROUP);
    let retention = highwater_log::Retention {
        bytes: Some(200 << 10),
        age_ms: None,
    };
    let start = node.store.retention_start(GROUP, &retention, 0).unwrap();
    let first = node.store.set_log_start(GROUP, start).unwrap();
    assert!(first > LogIndex(1));
    node.settle();
    let files = disk.files();
    assert!(!files.contains(&"groups/7/0000000001.log".to_owned()));
    assert!(files.contains(&"prepare/7-0000000001.spare".to_owned()));
    assert!(matches!(
        node.read(GROUP, 1, 1),
        Err(ReadError::BelowStart { .. })
    ));
    let kept = node.read_all(GROUP).len();
    drop(node);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.alarms, []);
    assert_eq!(recovered.group(GROUP).start.first(), first);
    assert_eq!(node.read_all(GROUP).len(), kept);
}

/// As in Kafka. With no more than a file's worth to be kept, a file would else go as soon as it is sealed, and
/// with it records that nobody could have read yet.
#[test]
fn retention_leaves_as_many_bytes_as_it_was_told() {
    const ENTRY_BYTES: usize = 10_000;
    let file_bytes = small_files().segment_bytes;
    for bytes in [file_bytes / 2, file_bytes, 3 * file_bytes] {
        let (_, mut node) = new_node();
        node.store.configure_group(GROUP, small_files()).unwrap();
        let retention = highwater_log::Retention {
            bytes: Some(bytes),
            age_ms: None,
        };
        let mut removals = 0;
        for _ in 0..100 {
            node.append_sized(GROUP, 1, ENTRY_BYTES);
            node.settle();
            node.commit_and_seal(GROUP);
            if let Some(start) = node.store.retention_start(GROUP, &retention, 0) {
                node.store.set_log_start(GROUP, start).unwrap();
                removals += 1;
                // Files hold a little more than their entries' bodies.
                let right = bytes * 9 / 10..bytes + file_bytes;
                let entries = node.read_all(GROUP);
                let served = entries.iter().filter(|entry| entry.base_offset >= start);
                let kept = (served.count() * ENTRY_BYTES) as u64;
                assert!(right.contains(&kept), "{kept} of {bytes}");
            }
        }
        assert!(removals > 1);
    }
}

#[test]
fn lookups_by_time_offset_and_epoch() {
    let (disk, mut node) = new_node();
    for index in 0..60 {
        if index == 30 {
            node.promise(GROUP, 2);
        }
        node.append_sized(GROUP, if index < 30 { 1 } else { 2 }, 10_000);
        node.settle();
    }
    node.commit_and_seal(GROUP);
    drop(node);
    let (mut node, _) = open_disk(&disk);
    for index in [1i64, 2, 17, 45, 60] {
        let found = node
            .store
            .offset_for_timestamp(GROUP, index * 1_000 - 5, Ticket(1))
            .unwrap();
        assert_eq!(found, highwater_log::Lookup::Pending);
        node.settle();
        let event = node.events.pop().unwrap();
        let Event::TimestampDone { result, .. } = event else {
            panic!("{event:?}");
        };
        let found = result.unwrap().unwrap();
        assert_eq!(found.timestamp, index * 1_000);
        assert_eq!(found.offset, Offset(u64::try_from(index - 1).unwrap() * 10));
    }
    for offset in [0, 9, 10, 455, 599] {
        let index = node.store.index_of_offset(GROUP, Offset(offset)).unwrap();
        assert!(index.0 <= offset / 10 + 1);
    }
    assert_eq!(
        node.store.epoch_end(GROUP, Term(1)).unwrap(),
        Some((Term(1), Offset(300)))
    );
    assert_eq!(
        node.store.term_at(GROUP, LogIndex(30)).unwrap(),
        Some(Term(1))
    );
    assert_eq!(
        node.store.term_at(GROUP, LogIndex(31)).unwrap(),
        Some(Term(2))
    );
}

#[test]
fn a_dropped_group_leaves_nothing() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.settle();
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert!(
        disk.files()
            .iter()
            .all(|path| !path.starts_with("groups/7"))
    );
    drop(node);
    let (_, recovered) = open_disk(&disk);
    assert!(recovered.groups.is_empty());
}

#[test]
fn a_group_that_is_dropped_while_a_cut_waits_leaves_nothing() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.settle();
    // No entry stays: so the cut hides the whole file, once it is written.
    node.promise(GROUP, 2);
    node.cut(GROUP, 1);
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert!(!node.failed, "{:?}", node.events);
    let files = disk.files();
    let left: Vec<_> = files
        .iter()
        .filter(|it| it.starts_with("groups/7"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
    node.create(GroupId(9));
    node.settle();
    assert!(!node.failed, "others go on");
}

#[test]
fn a_dropped_group_without_files_leaves_no_directory() {
    let (disk, node) = new_node();
    drop(node);
    // A crash has left the group's directory, and not its first file.
    let mut storage = MemoryStorage::new(&disk);
    let path = "groups/7".to_owned();
    storage.submit(Token(0), Op::MakeDir { path });
    let path = "groups".to_owned();
    storage.submit(Token(1), Op::SyncDir { path });
    storage.flush();
    drop(storage);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.groups.len(), 1);
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    // Until the journal has gone on in its other half, without what is gone.
    for group in 100..200 {
        node.create(GroupId(group));
        node.settle();
    }
    drop(node);
    let (_, recovered) = open_disk(&disk);
    let found = recovered.groups.iter().find(|it| it.group == GROUP);
    assert!(found.is_none(), "{found:?}");
    // One that never had a directory.
    let (mut node, _) = open_disk(&disk);
    node.store.drop_group(GroupId(150)).unwrap();
    node.settle();
    assert!(!node.failed, "{:?}", node.events);
}
