//! What a start reads, and what it knows then.

use std::time::Duration;

use crate::common::{GROUP, Node, Recover, format, open_disk, small_files};
use highwater_log::storage::{MemoryDisk, Storage};
use highwater_log::{CutError, LogIndex};

fn new_node() -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create_with(GROUP, small_files());
    (disk, node)
}

#[test]
fn of_a_sealed_file_a_few_blocks_are_read() {
    let [few, many] = [4, 14].map(|files| {
        let (disk, mut node) = new_node();
        for _ in 0..files {
            node.append_sized(GROUP, 1, 50_000);
            node.commit_and_seal(GROUP);
        }
        drop(node);
        open_disk(&disk).0.store.storage().counters().bytes_read
    });
    // The identity twice, the begin, the last block, and a footer of two.
    assert!(many - few <= 10 * 6 * 4096, "{few} bytes, and {many}");
}

#[test]
fn an_unsealed_file_is_read_once_however_large_its_entries_are() {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create(GROUP);
    for _ in 0..30 {
        node.append_sized(GROUP, 1, 600_000);
        node.settle();
    }
    drop(node);
    let (node, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).replay.len(), 30);
    let files = (1..).map_while(|it| disk.contents(&format!("groups/7/{it:010}.log")).ok());
    let held: u64 = files.map(|bytes| bytes.len() as u64).sum();
    let read = node.store.storage().counters().bytes_read;
    assert!(read < held + (1 << 20), "{read} bytes of {held}");
}

#[test]
fn what_was_committed_when_a_group_fell_idle_is_not_cut_in_any_later_life() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.store.commit(GROUP, LogIndex(7));
    node.idle();
    drop(node);
    for _ in 0..2 {
        let (mut node, recovered) = open_disk(&disk);
        assert_eq!(recovered.group(GROUP).commit, LogIndex(7));
        let write = node.write_id();
        let refused = node.store.cut(GROUP, write, LogIndex(7));
        assert!(matches!(refused, Err(CutError::Committed { .. })));
        node.cut(GROUP, 8);
    }
}

#[test]
fn a_group_that_is_never_idle_tells_of_its_commits_now_and_then() {
    let (disk, mut node) = new_node();
    for _ in 0..300 {
        node.append(GROUP, 1, 10);
        node.now += Duration::from_millis(10);
        node.settle();
        node.store.commit(GROUP, node.last(GROUP).index);
    }
    assert!(node.store.counters().journal_writes < 5);
    drop(node);
    assert!(open_disk(&disk).1.group(GROUP).commit > LogIndex(2_000));
}

#[test]
fn entries_whose_cut_did_not_reach_the_disk_are_not_taken_for_committed() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.idle();
    node.promise(GROUP, 2);
    node.cut(GROUP, 4);
    node.append(GROUP, 2, 5);
    node.store.commit(GROUP, LogIndex(8));
    node.turn();
    drop(node);
    let (_, recovered) = open_disk(&disk);
    let group = recovered.group(GROUP);
    assert_eq!(
        (group.last.index, group.commit),
        (LogIndex(10), LogIndex(3))
    );
}

#[test]
fn of_a_damaged_log_nothing_is_known_to_be_committed() {
    let (disk, mut node) = new_node();
    node.append(GROUP, 1, 10);
    node.store.commit(GROUP, LogIndex(10));
    node.idle();
    drop(node);
    let path = "groups/7/0000000001.log";
    disk.corrupt(path, 5_000, &[0xff; 8]).unwrap();
    let (mut node, recovered) = open_disk(&disk);
    assert!(recovered.group(GROUP).quarantine.is_some());
    assert_eq!(recovered.group(GROUP).commit, LogIndex::ZERO);
    node.cut(GROUP, 2);
}
