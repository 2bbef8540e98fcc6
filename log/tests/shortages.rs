//! Room, memory and descriptors that run short hold up what needs them, and end nothing.

use std::time::Duration;

use crate::common::{GROUP, config, format, open_with, small_files};
use crate::recycling::{fill, retain_little};
use highwater_log::StoreConfig;
use highwater_log::storage::{Faults, FaultyStorage, MemoryDisk};

type Node = crate::common::Node<FaultyStorage>;

fn no_room() -> Faults {
    Faults {
        no_space: 1.0,
        write_no_space: 1.0,
        ..Faults::default()
    }
}

fn no_descriptors() -> Faults {
    Faults {
        no_resources: 1.0,
        ..Faults::default()
    }
}

fn node_on(disk: &MemoryDisk) -> Node {
    format(disk);
    let storage = FaultyStorage::new(disk, Faults::default(), 1);
    let (mut node, _) = open_with(storage, config()).unwrap();
    node.create_with(GROUP, small_files());
    node
}

fn begin(node: &Node, shortage: Faults) {
    node.store.storage().control().set_faults(shortage);
}

/// There is enough of everything again, and time to notice.
fn end_shortage(node: &mut Node) {
    begin(node, Faults::default());
    for _ in 0..4 {
        node.now += Duration::from_secs(1);
        node.settle();
    }
    assert!(!node.failed, "{:?}", node.events);
}

fn files_of_groups(disk: &MemoryDisk) -> usize {
    let files = disk.files();
    files.iter().filter(|at| at.starts_with("groups/")).count()
}

#[test]
fn a_leader_leaves_the_reserve_alone_and_a_follower_half_of_it() {
    const RESERVE: u64 = 1 << 20;
    let disk = MemoryDisk::new();
    format(&disk);
    let config = StoreConfig {
        reserve_bytes: RESERVE,
        ..config()
    };
    let storage = FaultyStorage::new(&disk, Faults::default(), 1);
    let (mut node, _) = open_with(storage, config).unwrap();
    node.create_with(GROUP, small_files());
    node.append_sized(GROUP, 1, 100);
    node.settle();
    let used = u64::MAX - disk.available();
    let ask = |node: &mut Node| {
        let may_lead = node.store.reserve(GROUP, 100).is_ok();
        (may_lead, node.store.has_room_to_follow())
    };
    for (room, expected) in [
        (RESERVE, (true, true)),
        (RESERVE / 4 * 3, (false, true)),
        (RESERVE / 4, (false, false)),
        (2 * RESERVE, (true, true)),
    ] {
        disk.set_capacity(used + room);
        // So little room is soon filled: what was known of it is not believed for long.
        node.now += Duration::from_millis(10);
        node.settle();
        ask(&mut node);
        node.settle();
        assert_eq!(ask(&mut node), expected, "{room}");
    }
    node.now += Duration::from_secs(5);
    node.settle();
    let soon = node.now + Duration::from_secs(2);
    let due = node.store.next_deadline();
    assert!(due.is_none_or(|at| at > soon), "it still looks for room");
}

#[test]
fn retention_needs_no_room() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk);
    fill(&mut node, GROUP, 60);
    begin(&node, no_room());
    retain_little(&mut node);
    assert!(!node.failed, "{:?}", node.events);
    assert!(files_of_groups(&disk) <= 3, "{:?}", disk.files());
}

#[test]
fn retention_waits_for_descriptors() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk);
    fill(&mut node, GROUP, 60);
    begin(&node, no_descriptors());
    retain_little(&mut node);
    end_shortage(&mut node);
    assert!(files_of_groups(&disk) <= 3, "{:?}", disk.files());
}

/// A node whose group has several closed files, of which nobody has asked for a seal yet.
fn with_closed_files(disk: &MemoryDisk) -> Node {
    let mut node = node_on(disk);
    for _ in 0..30 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    drop(node);
    let storage = FaultyStorage::new(disk, Faults::default(), 1);
    open_with(storage, config()).unwrap().0
}

/// Retention lets go of sealed files only, and nobody asks for a seal twice.
#[test]
fn a_seal_goes_on_after_a_shortage() {
    for shortage in [no_room(), no_descriptors()] {
        for steps in 0..12 {
            let disk = MemoryDisk::new();
            let mut node = with_closed_files(&disk);
            node.ask_for_seals(GROUP);
            (0..steps).for_each(|_| node.turn());
            begin(&node, shortage.clone());
            node.settle();
            end_shortage(&mut node);
            retain_little(&mut node);
            let left = files_of_groups(&disk);
            assert!(left <= 2, "{left} files, {shortage:?} after {steps} steps");
        }
    }
}

/// Who deletes a topic to make room has it deleted, though its writes and seals wait for that room.
#[test]
fn a_group_goes_that_waits_for_room() {
    for shortage in [no_room(), no_descriptors()] {
        for steps in 0..12 {
            let disk = MemoryDisk::new();
            let mut node = with_closed_files(&disk);
            node.ask_for_seals(GROUP);
            node.append_sized(GROUP, 1, 10_000);
            (0..steps).for_each(|_| node.turn());
            begin(&node, shortage.clone());
            node.append_sized(GROUP, 1, 10_000);
            (0..5).for_each(|_| node.turn());
            node.store.drop_group(GROUP).unwrap();
            end_shortage(&mut node);
            let left = files_of_groups(&disk);
            assert_eq!(left, 0, "{shortage:?} after {steps} steps");
            assert_eq!(node.store.groups().count(), 0);
        }
    }
}

#[test]
fn a_file_is_made_and_removed_whatever_its_making_has_waited_for() {
    for steps in 0..12 {
        let disk = MemoryDisk::new();
        let mut node = node_on(&disk);
        let write = node.append_sized(GROUP, 1, 100);
        (0..steps).for_each(|_| node.turn());
        begin(&node, no_descriptors());
        (0..5).for_each(|_| node.turn());
        end_shortage(&mut node);
        assert!(node.is_persisted(GROUP, write), "after {steps} steps");
        node.store.drop_group(GROUP).unwrap();
        node.settle();
        assert!(!node.failed, "after {steps} steps: {:?}", node.events);
        assert_eq!(files_of_groups(&disk), 0, "after {steps} steps");
    }
}

/// Each try once set a timer of its own, and each of those the next.
#[test]
fn a_write_is_tried_no_more_often_for_all_that_has_come_behind_it() {
    let mut node = node_on(&MemoryDisk::new());
    node.append_sized(GROUP, 1, 100);
    node.idle();
    begin(&node, no_room());
    let pass = |node: &mut Node| {
        node.now += Duration::from_millis(1);
        node.turn();
    };
    for _ in 0..100 {
        node.append_sized(GROUP, 1, 100);
        pass(&mut node);
    }
    let tries = |node: &Node| node.store.storage().control().counts().write_no_space;
    let before = tries(&node);
    (0..5_000).for_each(|_| pass(&mut node));
    assert_eq!(tries(&node) - before, 10);
}

#[test]
fn a_file_for_whose_name_there_is_no_room_gives_its_own_back() {
    for steps in 0..12 {
        let disk = MemoryDisk::new();
        let mut node = node_on(&disk);
        node.append_sized(GROUP, 1, 100);
        (0..steps).for_each(|_| node.turn());
        begin(&node, no_room());
        (0..5).for_each(|_| node.turn());
        let left = disk
            .files()
            .into_iter()
            .find(|it| it.starts_with("prepare/"));
        assert_eq!(left, None, "after {steps} steps");
    }
}
