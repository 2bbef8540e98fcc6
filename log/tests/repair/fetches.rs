//! A consumer's way to its place in a file. Rot shows which frames it looks at.

use super::*;

/// A running node with a copy of a disk, and no entry in memory.
fn running(healthy: &MemoryDisk) -> (Node, MemoryDisk) {
    let disk = healthy.fork();
    (open_disk(&disk).0, disk)
}

#[test]
fn a_fetch_passes_what_lies_before_its_offset_in_one_read() {
    let (mut node, disk) = running(&one_file());
    rot(&disk, 3, Rot::Body);
    let entries = node.fetch(GROUP, Offset(95), 1).unwrap();
    assert_eq!(entries[0].id.index, LogIndex(10));
    assert_eq!(node.store.counters().direct_bytes, 100);
}

#[test]
fn a_bad_header_on_the_way_is_one_alarm_however_often_it_is_met() {
    let (mut node, disk) = running(&one_file());
    rot(&disk, 3, Rot::Header);
    for _ in 0..3 {
        assert!(node.fetch(GROUP, Offset(95), 1).is_err());
    }
    assert_eq!(node.store.counters().alarms, 1);
}
