//! More groups than may have their files open.

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::time::Duration;

use crate::common::meddling::{Fate, Meddling};
use crate::common::{GROUP, Node, config, format, open_disk, open_with, small_files};
use highwater_log::storage::{Faults, FaultyStorage, Keep, MemoryDisk, Op, Storage};
use highwater_log::{GroupId, StoreConfig};

const OTHER: GroupId = GroupId(GROUP.0 + 1);

fn groups(count: u64) -> impl Iterator<Item = GroupId> {
    (GROUP.0..GROUP.0 + count).map(GroupId)
}

fn disk() -> MemoryDisk {
    let disk = MemoryDisk::new();
    format(&disk);
    disk
}

fn sound(disk: &MemoryDisk) -> FaultyStorage {
    FaultyStorage::new(disk, Faults::default(), 1)
}

fn open_groups(most: usize) -> StoreConfig {
    StoreConfig {
        open_groups_max: NonZeroUsize::new(most).unwrap(),
        open_files_max: 2,
        tail_cache_bytes: 0,
        ..config()
    }
}

/// With so many groups, which were written to one after the other.
fn node_with<S: Storage>(storage: S, config: StoreConfig, count: u64) -> Node<S> {
    let (mut node, _) = open_with(storage, config).unwrap();
    for group in groups(count) {
        node.create_with(group, small_files());
        write(&mut node, group, 100);
    }
    node
}

fn write<S: Storage>(node: &mut Node<S>, group: GroupId, bytes: usize) {
    let write = node.append_sized(group, 1, bytes);
    node.settle();
    assert!(node.is_persisted(group, write));
}

fn open_files(node: &Node<FaultyStorage>) -> usize {
    let paths = node.store.storage().open_paths();
    paths.filter(|path| path.starts_with("groups/")).count()
}

fn entries_after_a_power_cut(disk: &MemoryDisk, group: GroupId) -> usize {
    disk.power_cut(|_| Keep::Nothing);
    let (mut node, recovered) = open_disk(disk);
    assert_eq!(recovered.alarms, []);
    node.read_all(group).len()
}

#[test]
fn all_are_written_at_once_with_the_files_of_few() {
    let disk = disk();
    let mut node = node_with(sound(&disk), open_groups(3), 40);
    let writes: Vec<_> = groups(40).map(|it| (it, node.append(it, 1, 2))).collect();
    for _ in 0..200 {
        node.turn();
        assert!(open_files(&node) <= 3);
    }
    assert!(writes.iter().all(|it| node.is_persisted(it.0, it.1)));
    assert_eq!(node.store.counters().files_begun, 40);
    assert_eq!(entries_after_a_power_cut(&disk, OTHER), 3);
}

#[test]
fn files_become_what_they_would_if_they_stayed_open() {
    let [(open, none), (closed, many)] = [2, 1].map(|most| {
        let disk = disk();
        let mut node = node_with(sound(&disk), open_groups(most), 2);
        for group in groups(2).collect::<Vec<_>>().repeat(60) {
            write(&mut node, group, 3_000);
        }
        assert!(node.store.counters().files_begun > 4);
        let files = disk.files().into_iter();
        let files = files.filter(|it| it.starts_with("groups/"));
        let contents: Vec<_> = files.map(|it| disk.contents(&it).unwrap()).collect();
        (contents, node.store.counters().files_reopened)
    });
    assert_eq!(none, 0);
    assert!(many > 120, "next files too: {many}");
    assert!(open == closed);
}

#[test]
fn one_that_is_never_idle_gives_way_between_its_writes() {
    let mut node = node_with(sound(&disk()), open_groups(1), 2);
    node.append(OTHER, 1, 1);
    node.turn();
    let write = node.append(GROUP, 1, 1);
    for _ in 0..10 {
        node.append(OTHER, 1, 1);
        node.turn();
    }
    assert!(node.is_persisted(GROUP, write));
}

#[test]
fn what_readers_open_is_bounded_too_and_written_to_later() {
    let disk = disk();
    let mut node = node_with(sound(&disk), open_groups(1), 20);
    for group in groups(20) {
        assert_eq!(node.read_all(group).len(), 1);
        node.settle();
        assert!(open_files(&node) <= 1 + 2);
    }
    for group in groups(20).collect::<Vec<_>>().into_iter().rev() {
        write(&mut node, group, 100);
    }
    assert_eq!(open_files(&node), 1);
    assert_eq!(entries_after_a_power_cut(&disk, GroupId(GROUP.0 + 18)), 2);
}

#[test]
fn among_many_a_group_closes_its_files_when_it_expires() {
    // A store has room for the last blocks of four.
    for (count, open) in [(4, 4), (5, 0)] {
        let storage = sound(&disk());
        let config = StoreConfig {
            tail_cache_bytes: 4 * 16 * storage.alignment(),
            tail_cache_idle: Some(Duration::from_secs(60)),
            ..config()
        };
        let mut node = node_with(storage, config, count);
        node.now += Duration::from_secs(59);
        node.settle();
        assert_eq!(open_files(&node) as u64, count);
        node.now += Duration::from_secs(2);
        node.settle();
        assert_eq!(open_files(&node), open);
        write(&mut node, GROUP, 100);
    }
}

/// The next file that is opened has this fate.
fn next_open(fate: &Cell<Option<Fate>>) -> impl FnMut(&Op) -> Fate {
    |op| match op {
        Op::Open { .. } => fate.take().unwrap_or(Fate::Done),
        _ => Fate::Done,
    }
}

#[test]
fn a_file_that_finds_no_descriptor_is_opened_later() {
    let (disk, fate) = (disk(), Cell::new(None));
    let mut node = node_with(Meddling::new(&disk, next_open(&fate)), open_groups(1), 2);
    fate.set(Some(Fate::LacksMemory));
    let write = node.append(GROUP, 1, 1);
    (0..10).for_each(|_| node.turn());
    assert!(!node.is_persisted(GROUP, write));
    node.now += Duration::from_millis(10);
    node.settle();
    assert!(node.is_persisted(GROUP, write));
}

#[test]
fn a_file_that_is_gone_is_not_written_as_if_it_were_there() {
    let disk = disk();
    let mut node = node_with(sound(&disk), open_groups(1), 2);
    let path = format!("groups/{GROUP}/0000000001.log");
    disk.remove(&path).unwrap();
    let write = node.append(GROUP, 1, 1);
    node.settle();
    assert!(node.failed);
    assert!(!node.is_persisted(GROUP, write));
}

#[test]
fn a_removal_waits_for_the_file_that_is_being_opened() {
    let (disk, fate) = (disk(), Cell::new(None));
    let mut node = node_with(Meddling::new(&disk, next_open(&fate)), open_groups(1), 2);
    fate.set(Some(Fate::Late));
    node.append(GROUP, 1, 1);
    node.turn();
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert!(!node.failed);
    let folder = format!("groups/{GROUP}/");
    assert!(!disk.files().iter().any(|it| it.starts_with(&folder)));
    write(&mut node, OTHER, 100);
}
