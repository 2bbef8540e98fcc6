//! Footers that go bad while a store runs: the file is copied without, and sealed anew.

use std::cell::Cell;
use std::time::Duration;

use super::scrub::{fast, pass, scrubbing};
use super::{
    IMAGES_MAX, Rot, files_with, is_whole, place_of, rot, sealed_files, sealed_paths, take_wanted,
};
use crate::common::meddling::{Fate, Meddling};
use crate::common::{GROUP, Node, open_disk, open_with};
use highwater_log::storage::{CrashImages, Granularity, MemoryDisk, MemoryStorage, Op, Storage};
use highwater_log::{Damage, Event, LogIndex, StoreConfig, Ticket};

const BLOCK: u64 = 4_096;

/// The ways in which a footer goes bad.
const DAMAGES: [fn(&MemoryDisk, &str); 4] = [
    |disk, path| disk.flip_bit(path, (len_of(disk, path) - 1) * 8).unwrap(),
    flip_in_body,
    |disk, path| {
        let last = len_of(disk, path) - 1;
        disk.set_bad_sector(path, last, true).unwrap();
    },
    |disk, path| disk.resize_file(path, len_of(disk, path) - 100).unwrap(),
];

fn flip_in_body(disk: &MemoryDisk, path: &str) {
    disk.flip_bit(path, (len_of(disk, path) - 100) * 8).unwrap();
}

fn len_of(disk: &MemoryDisk, path: &str) -> u64 {
    disk.contents(path).unwrap().len() as u64
}

/// Lets it repair and seal what it will; then the disk is as good as it was.
fn ends_whole<S: Storage>(mut node: Node<S>, disk: &MemoryDisk, healthy: &MemoryDisk, of: &str) {
    for _ in 0..3 {
        pass(&mut node, healthy, Duration::from_secs(12));
        node.commit_and_seal(GROUP);
    }
    assert!(!node.failed, "{of}: {:?}", node.events);
    assert!(!node.store.has_repairs(), "{of}");
    assert_eq!(node.store.counters().repaired_files, 1, "{of}");
    assert_eq!(node.read_all(GROUP).len(), 40, "{of}");
    drop(node);
    is_whole(disk, healthy, of);
    let sealed = sealed_paths(disk);
    let is_sealed = |path| sealed.contains(path);
    assert!(sealed_paths(healthy).iter().all(is_sealed), "{of}");
}

#[test]
fn a_footer_that_the_scrubber_finds_bad_is_named_and_written_anew() {
    let healthy = sealed_files();
    for path in sealed_paths(&healthy) {
        for (number, damage) in DAMAGES.iter().enumerate() {
            let (disk, context) = (healthy.fork(), format!("{path}, damage {number}"));
            let mut node = scrubbing(&disk);
            damage(&disk, &path);
            pass(&mut node, &healthy, Duration::from_secs(3));
            let found = node.events.iter().find_map(|event| match event {
                Event::Alarm(alarm) => Some((alarm.path.clone(), alarm.damage)),
                _ => None,
            });
            assert_eq!(found, Some((path.clone(), Damage::Footer)), "{context}");
            let copy = disk.contents(&path).unwrap();
            let has_trailer = copy.windows(4).any(|it| it == b"HWFT");
            assert!(!has_trailer, "{context}");
            ends_whole(node, &disk, &healthy, &context);
        }
    }
}

#[test]
fn a_hole_is_filled_though_its_files_footer_is_bad_too() {
    let healthy = sealed_files();
    let sealed = sealed_paths(&healthy);
    let in_sealed = (1..=40).filter(|&index| sealed.contains(&place_of(&healthy, index).0));
    for (index, what) in in_sealed.flat_map(|it| [(it, Rot::Header), (it, Rot::Body)]) {
        let (disk, context) = (healthy.fork(), format!("{what:?} of {index}"));
        rot(&disk, index, what);
        let (mut node, _) = open_with(MemoryStorage::new(&disk), fast()).unwrap();
        flip_in_body(&disk, &place_of(&healthy, index).0);
        assert!(node.read(GROUP, index, 1).is_err(), "{context}");
        ends_whole(node, &disk, &healthy, &context);
    }
}

/// Seed 1963 of the simulator. A disk has put frames of the file in the place of its footer, and lost others.
#[test]
fn frames_in_the_place_of_a_footer_end_no_hole() {
    let healthy = files_with(20, |index| if index == 2 { 100 } else { 7_000 });
    let (path, from) = place_of(&healthy, 2);
    let [from, to] = [from, place_of(&healthy, 3).1].map(|at| usize::try_from(at).unwrap());
    let (disk, contents) = (healthy.fork(), healthy.contents(&path).unwrap());
    rot(&disk, 1, Rot::Header);
    let mut node = scrubbing(&disk);
    let last_block = len_of(&disk, &path) - BLOCK;
    disk.corrupt(&path, last_block, &[0; 4_096]).unwrap();
    disk.corrupt(&path, last_block, &contents[from..to])
        .unwrap();
    assert!(node.read(GROUP, 1, 1).is_err());
    ends_whole(node, &disk, &healthy, &path);
}

/// The seal writes into the copy and trims it, which a mapping of it would forbid. The mapping is made as late as
/// can be, for a read that begins before the repair or at any step of it.
#[test]
fn the_copy_is_not_mapped() {
    let healthy = sealed_files();
    let (path, _) = place_of(&healthy, 1);
    let mapped = Cell::new(0);
    for steps in 0..40 {
        let disk = healthy.fork();
        let storage = Meddling::new(&disk, |op| match op {
            Op::Map { .. } => {
                mapped.set(mapped.get() + 1);
                Fate::Late
            }
            _ => Fate::Done,
        });
        let config = StoreConfig {
            map_sealed: true,
            scrub_bytes_per_second: u64::MAX,
            ..fast()
        };
        let (mut node, _) = open_with(storage, config).unwrap();
        flip_in_body(&disk, &path);
        (0..steps).for_each(|_| node.turn());
        let read = node.store.read(GROUP, LogIndex(1), 1, Ticket(u64::MAX));
        let held = node.finish(read.unwrap(), Ticket(u64::MAX)).unwrap();
        ends_whole(node, &disk, &healthy, &format!("after {steps} steps"));
        drop(held);
    }
    assert!(mapped.get() > 0);
}

/// It may be all that knows of the owner's state.
#[test]
fn a_footer_that_cannot_be_read_once_is_kept() {
    let healthy = sealed_files();
    let (disk, (path, _)) = (healthy.fork(), place_of(&healthy, 12));
    rot(&disk, 12, Rot::Body);
    let (last, fails) = (len_of(&disk, &path) - BLOCK, Cell::new(0));
    let storage = Meddling::new(&disk, |op| match *op {
        Op::Read { offset, .. } if offset == last && fails.get() > 0 => {
            fails.set(fails.get() - 1);
            Fate::Fails
        }
        _ => Fate::Done,
    });
    let (mut node, _) = open_with(storage, crate::common::config()).unwrap();
    // As a whole, and block by block.
    fails.set(2);
    assert!(node.read(GROUP, 12, 1).is_err());
    pass(&mut node, &healthy, Duration::from_secs(1));
    assert_eq!((fails.get(), node.store.counters().repaired_files), (0, 1));
    drop(node);
    assert!(sealed_paths(&disk).contains(&path));
}

#[test]
fn a_crash_at_any_step_leaves_the_file_with_its_bad_footer_or_without() {
    let healthy = sealed_files();
    let (disk, (path, _)) = (healthy.fork(), place_of(&healthy, 12));
    let (mut donor, _) = open_disk(&healthy.fork());
    rot(&disk, 12, Rot::Body);
    let (mut node, _) = open_disk(&disk);
    flip_in_body(&disk, &path);
    let _ = node.store.read(GROUP, LogIndex(12), 1, Ticket(u64::MAX));
    let mut opened = 0;
    while node.store.counters().repaired_files == 0 {
        node.store.flush(node.now);
        let images = CrashImages::new(&disk, Granularity::Subsets { unit: 4_096 });
        for number in 0..images.count().unwrap_or(u128::MAX).min(IMAGES_MAX) {
            let image = images.image(number);
            let (mut next, _) = open_disk(&image);
            pass(&mut next, &healthy, Duration::from_secs(1));
            next.commit_and_seal(GROUP);
            drop(next);
            is_whole(&image, &healthy, &format!("image {opened}"));
            opened += 1;
        }
        node.turn();
        if let Some(from) = take_wanted(&mut node) {
            let entries = donor.read(GROUP, from.0, 1).unwrap();
            node.store.supply(GROUP, &entries).unwrap();
        }
        assert!(opened < 10_000, "the repair does not end");
    }
    assert!(opened > 50, "{opened} images");
}
