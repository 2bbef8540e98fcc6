//! More groups have something to write than the disk is given at once.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::common::{Node, Recover, config, format, open_disk, open_with};
use highwater_log::storage::{MemoryDisk, MemoryStorage};
use highwater_log::{GroupId, LogIndex, StoreConfig, WriteId};

const GROUPS: [u64; 6] = [1, 2, 3, 4, 5, 6];

const LARGE_BYTES: usize = 40_000;

/// It has two writes under way at once, and one of [`LARGE_BYTES`]; each group has a file, and an entry in it.
fn node_on(disk: &MemoryDisk) -> Node {
    format(disk);
    let config = StoreConfig {
        writes_at_once: NonZeroU32::new(2).unwrap(),
        large_bytes_at_once: LARGE_BYTES,
        ..config()
    };
    let (mut node, _) = open_with(MemoryStorage::new(disk), config).unwrap();
    for group in GROUPS.map(GroupId) {
        node.create(group);
        node.append(group, 1, 1);
        node.settle();
    }
    node
}

fn append_to(node: &mut Node, groups: &[u64]) -> Vec<(GroupId, WriteId)> {
    let append = |&group: &u64| (GroupId(group), node.append(GroupId(group), 1, 1));
    groups.iter().map(append).collect()
}

/// The groups of these writes that are persisted.
fn persisted(node: &Node, writes: &[(GroupId, WriteId)]) -> Vec<u64> {
    let writes = writes.iter().filter(|it| node.is_persisted(it.0, it.1));
    writes.map(|(group, _)| group.0).collect()
}

#[test]
fn who_waits_takes_along_what_comes_meanwhile() {
    let mut node = node_on(&MemoryDisk::new());
    let before = node.store.counters().writes;
    let first = append_to(&mut node, &GROUPS);
    node.turn();
    assert_eq!(persisted(&node, &first), [1, 2]);
    let second = append_to(&mut node, &[3, 4, 5, 6]);
    node.settle();
    assert_eq!(persisted(&node, &second), [3, 4, 5, 6]);
    let counters = node.store.counters();
    assert_eq!(counters.writes - before, 6, "for ten appends");
    assert_eq!(counters.writes_in_flight_max, 2);
}

#[test]
fn those_that_write_all_the_time_keep_nobody_from_its_turn() {
    let mut node = node_on(&MemoryDisk::new());
    let writes = append_to(&mut node, &GROUPS);
    for through in [2, 4, 6] {
        node.turn();
        assert_eq!(persisted(&node, &writes), GROUPS[..through]);
        append_to(&mut node, &[1, 2]);
    }
}

#[test]
fn a_disk_that_takes_long_for_its_fastest_write_is_given_more_at_once() {
    let mut node = node_on(&MemoryDisk::new());
    node.now += Duration::from_secs(60);
    node.idle();
    node.append(GroupId(1), 1, 1);
    node.store.flush(node.now);
    node.now += Duration::from_micros(2_500);
    node.settle();
    let writes = append_to(&mut node, &GROUPS);
    node.turn();
    assert_eq!(persisted(&node, &writes), [1, 2, 3, 4, 5]);
}

#[test]
fn a_group_may_be_cut_or_go_while_it_waits() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk);
    let writes = append_to(&mut node, &GROUPS);
    node.store.flush(node.now);
    node.cut(GroupId(3), 2);
    let needs_a_file = node.cut(GroupId(4), 1);
    node.store.drop_group(GroupId(5)).unwrap();
    node.settle();
    assert_eq!(persisted(&node, &writes), [1, 2, 3, 4, 6]);
    assert!(node.is_persisted(GroupId(4), needs_a_file));
    drop(node);
    let (_, recovered) = open_disk(&disk);
    for (group, last) in [(1, 2), (3, 1), (4, 0), (6, 2)] {
        assert_eq!(recovered.group(GroupId(group)).last.index, LogIndex(last));
    }
}

#[test]
fn large_writes_take_turns_and_a_small_one_passes_them() {
    let mut node = node_on(&MemoryDisk::new());
    let large = |group| (group, node.append_sized(group, 1, LARGE_BYTES));
    let mut writes = [1, 2, 3].map(GroupId).map(large).to_vec();
    writes.push((GroupId(4), node.append_sized(GroupId(4), 1, 10)));
    for through in [&[1, 4][..], &[1, 2, 4], &[1, 2, 3, 4]] {
        node.turn();
        assert_eq!(persisted(&node, &writes), through);
    }
}

#[test]
fn a_write_that_has_become_large_while_it_waited_passes_nobody() {
    let mut node = node_on(&MemoryDisk::new());
    let small = |group| (group, node.append_sized(group, 1, 10));
    let writes = GROUPS.map(GroupId).map(small);
    node.turn();
    for group in [3, 4] {
        node.append_sized(GroupId(group), 1, LARGE_BYTES);
    }
    node.turn();
    assert_eq!(persisted(&node, &writes), [1, 2, 3, 5]);
}
