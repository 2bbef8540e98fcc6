//! What a store that ends in order leaves to the next start.

use crate::common::{GROUP, Node, Recover, format, open_disk};
use highwater_log::storage::{Keep, MemoryDisk, Storage};
use highwater_log::{GroupConfig, LogIndex, Recovered};

fn new_node() -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    let config = GroupConfig {
        segment_bytes: 2 << 20,
        ..GroupConfig::default()
    };
    node.create_with(GROUP, config);
    (disk, node)
}

fn finish_files(node: &mut Node) {
    for _ in 0..5 {
        if node.store.finish_files(GROUP) {
            return;
        }
        node.commit_and_seal(GROUP);
    }
    panic!("its files are not finished");
}

fn restart(disk: &MemoryDisk, node: Node) -> (Node, Recovered) {
    drop(node);
    disk.power_cut(|_| Keep::Nothing);
    open_disk(disk)
}

#[test]
fn rot_in_the_last_write_is_no_torn_tail_once_positions_are_pushed() {
    let (disk, mut node) = new_node();
    node.append_sized(GROUP, 1, 2_000);
    while !node.store.push_positions() {
        node.turn();
    }
    let path = "groups/7/0000000001.log";
    disk.corrupt(path, 5_000, &[0xff; 8]).unwrap();
    let (_, recovered) = restart(&disk, node);
    assert!(recovered.group(GROUP).quarantine.is_some());
}

/// After any number of turns, so that files are being written, made and made longer.
#[test]
fn of_finished_files_a_start_reads_the_ends_only() {
    for entries in 1..25 {
        let (disk, mut node) = new_node();
        for _ in 0..entries {
            node.append_sized(GROUP, 1, 200_000);
            (0..3).for_each(|_| node.turn());
        }
        finish_files(&mut node);
        let (mut node, recovered) = restart(&disk, node);
        assert!(recovered.group(GROUP).replay.is_empty());
        let read = node.store.storage().counters().bytes_read;
        assert!(read < 700_000, "{read} bytes for {entries} entries");
        assert_eq!(node.read_all(GROUP).len(), entries);
    }
}

#[test]
fn what_is_not_committed_is_not_sealed_and_can_be_cut() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.store.commit(GROUP, LogIndex(5));
    for _ in 0..3 {
        node.settle();
        assert!(!node.store.finish_files(GROUP));
    }
    node.promise(GROUP, 2);
    node.cut(GROUP, 6);
    node.append(GROUP, 2, 2);
    finish_files(&mut node);
    let (mut node, recovered) = restart(&disk, node);
    assert_eq!(recovered.alarms, []);
    assert_eq!(node.read_all(GROUP).len(), 7);
}

#[test]
fn the_owners_state_is_not_left_in_a_file_without_entries() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.settle();
    node.cut(GROUP, 6);
    finish_files(&mut node);
    node.commit_and_seal(GROUP);
    let end = node.store.end(GROUP).unwrap().offset;
    node.store.set_log_start(GROUP, end).unwrap();
    node.settle();
    let (_, recovered) = restart(&disk, node);
    let snapshot = recovered.group(GROUP).snapshot.as_ref();
    assert_eq!(snapshot.map(|it| it.at), Some(LogIndex(5)));
}

#[test]
fn a_write_that_finds_no_room_is_not_waited_for() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 1);
    node.idle();
    disk.set_capacity(0);
    node.append_sized(GROUP, 1, 1_000_000);
    (0..20).for_each(|_| node.turn());
    assert!(node.store.push_positions());
    assert!(node.store.finish_files(GROUP));
}
