//! A consumer's way to its place in a file.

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
    rot(&disk, 9, Rot::Header);
    rot(&disk, 5, Rot::Header);
    let entries = node.fetch(GROUP, Offset(95), 1).unwrap();
    assert_eq!(entries[0].id.index, LogIndex(10));
    assert_eq!(node.store.counters().direct_bytes, 100);
}

#[test]
fn a_bad_entry_is_one_alarm_however_often_it_is_fetched() {
    for what in [Rot::Header, Rot::Body] {
        let (mut node, disk) = running(&one_file());
        rot(&disk, 10, what);
        rot(&disk, 3, Rot::Header);
        for _ in 0..3 {
            assert!(node.fetch(GROUP, Offset(95), 1).is_err());
        }
        assert_eq!(node.consume(GROUP, 11).id.index, LogIndex(11));
        assert_eq!(node.store.counters().alarms, 2, "one is of the third");
    }
}

#[test]
fn a_bad_header_on_the_way_is_one_alarm_and_has_its_file_repaired() {
    for by_time in [false, true] {
        let (mut node, disk) = running(&one_file());
        rot(&disk, 1, Rot::Header);
        for _ in 0..3 {
            match by_time {
                true => drop(
                    node.store
                        .offset_for_timestamp(GROUP, 0, highwater_log::Ticket(0)),
                ),
                false => drop(node.consume(GROUP, 10)),
            }
            node.settle();
        }
        let counters = node.store.counters();
        assert_eq!((counters.alarms, counters.repairs_begun), (1, 1));
    }
}

#[test]
fn a_known_hole_is_not_served_and_hides_nothing_behind_it() {
    // The first is a point of the file's index.
    for (index, what) in [(1, Rot::Header), (1, Rot::Body), (4, Rot::Body)] {
        let (mut node, disk) = running(&one_file());
        let offset = Offset(10 * index - 5);
        let (path, _) = place_of(&disk, index);
        let good = disk.contents(&path).unwrap();
        rot(&disk, index, what);
        assert!(node.fetch(GROUP, offset, 1).is_err());
        assert_eq!(node.consume(GROUP, 9).id.index, LogIndex(9));
        // The bit flips back: such a disk is not believed.
        disk.corrupt(&path, 0, &good).unwrap();
        assert!(node.fetch(GROUP, offset, 1).is_err());
    }
}

#[test]
fn a_bookmark_of_other_bytes_is_not_believed() {
    // It lies amid a frame then, at an earlier one, and at a later one.
    for (before, after) in [(128, 104), (128, 320), (320, 128)] {
        let disk = MemoryDisk::new();
        format(&disk);
        let config = StoreConfig {
            tail_cache_bytes: 0,
            ..crate::common::config()
        };
        let (mut node, _) = open_with(MemoryStorage::new(&disk), config).unwrap();
        for (bytes, index) in [(before, 4), (after, 5)] {
            node.create(GROUP);
            for _ in 0..20 {
                node.append_sized(GROUP, 1, bytes);
            }
            node.settle();
            assert_eq!(node.consume(GROUP, index).id.index.0, index);
            node.store.drop_group(GROUP).unwrap();
            node.idle();
        }
    }
}
