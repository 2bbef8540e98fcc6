//! A log that was repaired knows all that a sound one does, without another start.

use std::time::Duration;

use super::{Rot, holes, one_file, place_of, repair, rot, sealed_files, take_wanted};
use crate::common::{GROUP, Node, open_disk};
use highwater_log::storage::MemoryDisk;
use highwater_log::{Event, LogIndex, ReadError};
use highwater_record::Offset;

/// An attempt that a cut has met is given up, and the next one comes after a pause.
fn repair_later(node: &mut Node, healthy: &MemoryDisk) {
    assert_eq!(repair(node, healthy), []);
    node.now += Duration::from_secs(10);
    assert_eq!(repair(node, healthy), []);
    assert_eq!(node.store.quarantined(), 0);
}

fn knows_the_terms(node: &Node, healthy: &MemoryDisk) {
    assert_eq!(
        node.store.epochs(GROUP),
        open_disk(healthy).0.store.epochs(GROUP)
    );
}

/// Entries 1 to 20 in a sealed file, 21 to 24 in the next, and a third that has only cut 25.
fn ending_with_a_cut() -> MemoryDisk {
    let disk = one_file();
    let (mut node, _) = open_disk(&disk);
    node.commit_and_seal(GROUP);
    node.append(GROUP, 2, 5);
    node.settle();
    node.cut(GROUP, 25);
    node.idle();
    disk
}

/// The entries that a repair tells the log's owner of.
fn told_by_repair(node: &mut Node, healthy: &MemoryDisk) -> Vec<u64> {
    repair_later(node, healthy);
    let told = node.events.iter().flat_map(|event| match event {
        Event::Repaired { filled, .. } => &filled[..],
        _ => &[],
    });
    told.map(|entry| entry.id.index.0).collect()
}

#[test]
fn a_repair_tells_what_the_start_could_not_replay() {
    let healthy = one_file();
    let disk = healthy.fork();
    rot(&disk, 7, Rot::Body);
    rot(&disk, 12, Rot::Header);
    assert_eq!(told_by_repair(&mut open_disk(&disk).0, &healthy), [7, 12]);
}

/// A file may have millions of entries.
#[test]
fn a_repair_keeps_nothing_of_what_a_later_footer_covers() {
    let healthy = sealed_files();
    let disk = healthy.fork();
    disk.remove(&place_of(&disk, 15).0).unwrap();
    assert_eq!(told_by_repair(&mut open_disk(&disk).0, &healthy), [0; 0]);
}

#[test]
fn a_repair_keeps_nothing_of_what_the_start_has_replayed() {
    let healthy = one_file();
    let disk = healthy.fork();
    let (mut node, _) = open_disk(&disk);
    rot(&disk, 7, Rot::Body);
    assert!(node.read(GROUP, 7, 1).is_err());
    assert_eq!(told_by_repair(&mut node, &healthy), [0; 0]);
}

#[test]
fn a_files_first_entry_is_found_by_its_time() {
    let healthy = one_file();
    let disk = healthy.fork();
    rot(&disk, 1, Rot::Body);
    let (mut node, _) = open_disk(&disk);
    repair_later(&mut node, &healthy);
    assert_eq!(node.search(GROUP, 0), Ok(Some(1)));
}

#[test]
fn a_cut_behind_the_hole_at_any_step_leaves_its_terms_known() {
    let healthy = one_file();
    for turns in 0..12 {
        let disk = healthy.fork();
        rot(&disk, 11, Rot::Body);
        let (mut node, _) = open_disk(&disk);
        node.settle();
        assert_eq!(take_wanted(&mut node), Some(LogIndex(11)));
        let entries = open_disk(&healthy).0.read(GROUP, 11, 1).unwrap();
        node.store.supply(GROUP, &entries).unwrap();
        (0..turns).for_each(|_| node.turn());
        node.cut(GROUP, 18);
        repair_later(&mut node, &healthy);
        knows_the_terms(&node, &healthy);
        node.cut(GROUP, 12);
    }
}

/// The first has the file looked through again, and the second ends that when it was found whole.
#[test]
fn two_cuts_at_any_steps_leave_the_files_end_known() {
    let healthy = ending_with_a_cut();
    let entries = open_disk(&healthy).0.read(GROUP, 24, 1).unwrap();
    for turns in (0..8).flat_map(|first| (0..12).map(move |second| [first, second])) {
        let disk = healthy.fork();
        rot(&disk, 24, Rot::Body);
        let (mut node, _) = open_disk(&disk);
        node.settle();
        node.store.supply(GROUP, &entries).unwrap();
        for count in turns {
            for _ in 0..count {
                node.now += Duration::from_secs(10);
                node.turn();
            }
            node.cut(GROUP, 25);
        }
        repair_later(&mut node, &healthy);
        assert_eq!(node.read_all(GROUP).len(), 24, "{turns:?}");
    }
}

#[test]
fn f15_a_later_frame_in_the_wrong_place_hides_none_before_it() {
    let healthy = one_file();
    let disk = healthy.fork();
    let (path, at) = place_of(&disk, 3);
    let [from, to] = [17, 18].map(|it| usize::try_from(place_of(&disk, it).1).unwrap());
    disk.corrupt(&path, at, &disk.contents(&path).unwrap()[from..to])
        .unwrap();
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(holes(&recovered), [(3, 3)]);
    repair_later(&mut node, &healthy);
    knows_the_terms(&node, &healthy);
}

#[test]
fn an_offset_in_a_hole_that_ends_the_log_is_refused() {
    let disk = ending_with_a_cut();
    rot(&disk, 24, Rot::Body);
    let first = LogIndex(24);
    let found = open_disk(&disk).0.store.index_of_offset(GROUP, Offset(235));
    assert_eq!(found, Err(ReadError::Quarantined { first }));
}

#[test]
fn a_hole_that_ends_the_log_is_not_forgotten_over_an_append() {
    let healthy = ending_with_a_cut();
    let disk = healthy.fork();
    rot(&disk, 24, Rot::Body);
    let (mut node, _) = open_disk(&disk);
    node.append(GROUP, 2, 1);
    repair_later(&mut node, &healthy);
    assert_eq!(node.read_all(GROUP).len(), 25);
}

#[test]
fn the_file_that_ended_the_log_is_made_anew_without_an_append() {
    let healthy = ending_with_a_cut();
    let disk = healthy.fork();
    disk.remove(&place_of(&disk, 24).0).unwrap();
    let (mut node, _) = open_disk(&disk);
    repair_later(&mut node, &healthy);
    drop(node);
    super::is_whole(&disk, &healthy, "made anew");
}
