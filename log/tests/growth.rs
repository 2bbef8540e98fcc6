//! A small file grows instead of being left, where its group's writes are large.

use std::time::Duration;

use crate::common::{GROUP, Node, Recover, format, open_disk};
use highwater_log::storage::{Keep, MemoryDisk};
use highwater_log::{Event, GroupConfig, GroupId, LogIndex};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn node_with(config: GroupConfig) -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create_with(GROUP, config);
    (disk, node)
}

fn write(node: &mut Node, entries: usize, bytes: usize) {
    for _ in 0..entries {
        node.append_sized(GROUP, 1, bytes);
        node.settle();
    }
}

/// Of the group's files, ascending by their numbers.
fn lengths(disk: &MemoryDisk) -> Vec<usize> {
    let mut files = disk.files();
    files.retain(|path| path.starts_with("groups/"));
    files.sort_unstable();
    let len = |path: &String| disk.contents(path).unwrap().len();
    files.iter().map(len).collect()
}

/// The power is cut, and nothing is kept that need not be.
fn comes_up_with(disk: &MemoryDisk, entries: usize) {
    disk.power_cut(|_| Keep::Nothing);
    let (mut node, recovered) = open_disk(disk);
    assert_eq!(recovered.alarms, []);
    assert_eq!(recovered.group(GROUP).last.index, LogIndex(entries as u64));
    assert_eq!(node.read_all(GROUP).len(), entries);
}

/// A node whose first file is being made longer.
fn amid_growth() -> (MemoryDisk, Node) {
    let (disk, mut node) = node_with(GroupConfig::default());
    write(&mut node, 1, 20 * KIB);
    node.append_sized(GROUP, 1, 20 * KIB);
    node.store.flush(node.now);
    assert_eq!(lengths(&disk), [4 * MIB]);
    assert_eq!(node.store.counters().files_grown, 0);
    (disk, node)
}

#[test]
fn a_file_grows_once_ahead_of_its_writes_and_is_sealed_when_it_is_full() {
    let (disk, mut node) = node_with(GroupConfig::default());
    write(&mut node, 180, 16 * KIB);
    assert_eq!(lengths(&disk), [4 * MIB]);
    write(&mut node, 100, 16 * KIB);
    node.commit_and_seal(GROUP);
    let counters = node.store.counters();
    assert_eq!((counters.files_begun, counters.files_sealed), (2, 1));
    assert_eq!(counters.file_waits, 1, "for the first");
    assert_eq!(lengths(&disk)[1..], [32 * MIB]);
    comes_up_with(&disk, 280);
}

#[test]
fn many_files_grow_no_further_than_all_of_them_could() {
    let (disk, mut node) = node_with(GroupConfig::default());
    disk.set_capacity(1 << 30);
    (1..64).for_each(|other| node.create(GroupId(GROUP.0 + other)));
    node.store.reserve(GROUP, 1).unwrap();
    node.settle();
    write(&mut node, 3, 16 * KIB);
    // An eighth of the disk in equal parts.
    let grown = lengths(&disk)[0] - 128 * KIB;
    assert!((2 * MIB - 8 * KIB..=2 * MIB).contains(&grown), "{grown}");
}

#[test]
fn a_file_grows_no_longer_than_its_group_wants_files() {
    let (disk, mut node) = node_with(GroupConfig {
        segment_bytes: 300 << 10,
        ..GroupConfig::default()
    });
    write(&mut node, 20, 16 * KIB);
    assert_eq!(lengths(&disk), [300 * KIB; 2]);
    comes_up_with(&disk, 20);
}

#[test]
fn the_file_of_a_slow_group_becomes_twice_as_long() {
    let (disk, mut node) = node_with(GroupConfig::default());
    for _ in 0..8 {
        write(&mut node, 1, 16 * KIB);
        node.now += Duration::from_secs(60);
    }
    assert_eq!(lengths(&disk), [256 * KIB]);
}

#[test]
fn small_writes_go_on_in_a_file_that_is_zeroed() {
    let (_, mut node) = node_with(GroupConfig::default());
    write(&mut node, 200, KIB);
    let counters = node.store.counters();
    assert_eq!((counters.files_grown, counters.files_begun), (0, 2));
    assert!(counters.zeroed_bytes > 0);
}

#[test]
fn an_entry_waits_for_its_file_to_grow_if_it_fits_then() {
    let (disk, mut node) = node_with(GroupConfig::default());
    write(&mut node, 1, 100);
    write(&mut node, 1, 2 * MIB);
    assert_eq!(node.store.counters().files_begun, 1);
    write(&mut node, 1, 15 * MIB);
    assert_eq!(node.store.counters().files_begun, 2);
    comes_up_with(&disk, 3);
}

#[test]
fn a_file_that_is_too_old_does_not_grow() {
    let config = GroupConfig::default();
    let (disk, mut node) = node_with(config);
    write(&mut node, 1, 20 * KIB);
    node.now += config.segment_age;
    write(&mut node, 1, 20 * KIB);
    assert_eq!(lengths(&disk)[0], 128 * KIB);
    assert_eq!(node.store.counters().files_begun, 2);
}

#[test]
fn growth_that_no_write_has_needed_may_be_lost() {
    let (disk, mut node) = amid_growth();
    node.settle();
    comes_up_with(&disk, 2);
    assert_eq!(lengths(&disk), [128 * KIB]);
}

#[test]
fn a_cut_amid_growth_begins_a_file_of_its_own() {
    let (disk, mut node) = amid_growth();
    node.cut(GROUP, 2);
    write(&mut node, 1, 20 * KIB);
    node.commit_and_seal(GROUP);
    let counters = node.store.counters();
    assert_eq!((counters.files_grown, counters.files_sealed), (1, 1));
    assert!(lengths(&disk)[0] < 128 * KIB, "it is trimmed");
    comes_up_with(&disk, 2);
}

#[test]
fn a_group_may_go_amid_growth() {
    let (disk, mut node) = amid_growth();
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert_eq!(lengths(&disk), []);
    assert!(!node.failed);
}

#[test]
fn a_file_that_finds_no_room_grows_when_there_is_some() {
    let (disk, mut node) = node_with(GroupConfig::default());
    write(&mut node, 1, 20 * KIB);
    disk.set_capacity(0);
    write(&mut node, 1, 20 * KIB);
    let is_full = |event: &Event| matches!(event, Event::NoSpace { .. });
    assert!(!node.events.iter().any(is_full), "nobody has missed it");
    let waits = node.append_sized(GROUP, 1, 100 * KIB);
    for (capacity, is_written) in [(0, false), (u64::MAX, true)] {
        disk.set_capacity(capacity);
        node.now += Duration::from_secs(1);
        (0..50).for_each(|_| node.turn());
        assert_eq!(node.is_persisted(GROUP, waits), is_written);
    }
    assert!(node.events.iter().any(is_full));
    node.store.reserve(GROUP, 10 * MIB).unwrap();
    assert_eq!(lengths(&disk).len(), 1);
    comes_up_with(&disk, 3);
}

/// Its new identity says how long it is, so that has to be durable.
#[test]
fn a_file_that_has_grown_in_vain_is_recycled_with_its_length() {
    let (disk, mut node) = node_with(GroupConfig {
        segment_bytes: 256 << 10,
        ..GroupConfig::default()
    });
    write(&mut node, 2, 20 * KIB);
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    let other = GroupId(GROUP.0 + 1);
    node.create(other);
    node.append(other, 1, 1);
    node.settle();
    assert_eq!(node.store.counters().files_recycled, 1);
    disk.power_cut(|_| Keep::Nothing);
    assert_eq!(open_disk(&disk).1.alarms, []);
    assert_eq!(lengths(&disk), [256 * KIB]);
}
