//! The file that holds a cut: it may hold nothing else, and it may be damaged or lost.

use crate::common::{GROUP, Node, Recover, format, open_disk, small_files};
use highwater_log::storage::{Keep, MemoryDisk};
use highwater_log::{Base, LogIndex, RecoveredGroup, Sequence, Snapshot};
use highwater_record::Buffer;

const CUT: &str = "groups/7/0000000002.log";

/// File 1 has ten entries. File 2 cuts them to five, and has so many others in its one write.
fn with_a_cut(entries: u64) -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create_with(GROUP, small_files());
    node.append(GROUP, 1, 10);
    node.promise(GROUP, 2);
    node.settle();
    node.cut(GROUP, 6);
    (0..entries).for_each(|_| _ = node.append(GROUP, 2, 1));
    node.idle();
    (disk, node)
}

/// By an entry that fits into no file that is there.
fn roll(node: &mut Node) {
    node.append_sized(GROUP, 2, 500_000);
    node.idle();
}

fn nothing_is_believed(disk: &MemoryDisk) {
    let (_, recovered) = open_disk(disk);
    let found = recovered.group(GROUP);
    assert_eq!(found.last.index, LogIndex::ZERO);
    assert_eq!(found.epochs, []);
    assert!(found.quarantine.as_ref().is_some_and(|it| it.reaches_end));
}

fn restart(disk: &MemoryDisk, mut node: Node) -> (Node, RecoveredGroup) {
    node.idle();
    drop(node);
    disk.power_cut(|_| Keep::Nothing);
    let (node, recovered) = open_disk(disk);
    assert_eq!(recovered.alarms, []);
    (node, recovered.group(GROUP).clone())
}

#[test]
fn what_was_cut_does_not_come_back_when_the_begin_rots() {
    for is_sealed in [false, true] {
        let (disk, mut node) = with_a_cut(8);
        if is_sealed {
            node.commit_and_seal(GROUP);
        }
        roll(&mut node);
        drop(node);
        disk.flip_bit(CUT, 4_100 * 8).unwrap();
        nothing_is_believed(&disk);
        assert!(disk.contents(CUT).is_ok(), "its entries are kept");
    }
}

#[test]
fn f18_nor_when_the_file_is_removed() {
    let (disk, mut node) = with_a_cut(8);
    roll(&mut node);
    drop(node);
    disk.remove(CUT).unwrap();
    nothing_is_believed(&disk);
}

#[test]
fn f18_nor_when_that_was_the_last() {
    let (disk, _) = with_a_cut(3);
    disk.remove(CUT).unwrap();
    nothing_is_believed(&disk);
}

#[test]
fn retention_after_a_start_leaves_no_hole_behind_a_file_without_entries() {
    let (disk, mut node) = with_a_cut(0);
    (0..3).for_each(|_| roll(&mut node));
    node.commit_and_seal(GROUP);
    let (mut node, found) = restart(&disk, node);
    node.store.set_log_start(GROUP, found.end_offset).unwrap();
    assert_eq!(restart(&disk, node).1.start.first(), LogIndex(7));
}

#[test]
fn retention_does_not_leave_the_owners_state_to_a_file_without_entries() {
    for is_cut_again in [false, true] {
        let (disk, mut node) = with_a_cut(0);
        roll(&mut node);
        let snapshot = Snapshot {
            at: LogIndex(5),
            state: Buffer::from(b"state".to_vec()),
        };
        node.store.commit(GROUP, snapshot.at);
        for file in [1, 2].map(Sequence) {
            node.store.seal(GROUP, file, snapshot.clone()).unwrap();
        }
        node.settle();
        let start = node.consume(GROUP, 6).base_offset;
        node.store.set_log_start(GROUP, start).unwrap();
        if is_cut_again {
            node.cut(GROUP, 6);
        }
        assert_eq!(restart(&disk, node).1.snapshot, Some(snapshot));
    }
}

#[test]
fn nor_does_it_take_a_base_without_entries_before_another_file_has_the_state() {
    let (disk, mut node) = with_a_cut(1);
    let start = node.store.end(GROUP).unwrap();
    let base = Base {
        start,
        log_start_offset: start.offset,
        epochs: node.store.epochs(GROUP).unwrap().to_vec(),
        state: Buffer::from(b"state".to_vec()),
    };
    let snapshot = Snapshot {
        at: start.before.index,
        state: base.state.clone(),
    };
    node.base(GROUP, base);
    node.settle();
    roll(&mut node);
    node.store
        .seal(GROUP, Sequence(3), snapshot.clone())
        .unwrap();
    node.settle();
    node.store.set_log_start(GROUP, start.offset).unwrap();
    node.cut(GROUP, start.first().0);
    assert_eq!(restart(&disk, node).1.snapshot, Some(snapshot));
}
