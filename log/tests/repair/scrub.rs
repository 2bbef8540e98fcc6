//! The scrubber finds what nobody reads.

use std::cell::Cell;
use std::time::Duration;

use super::{files_of, is_whole, place_of, repair, sealed_files, sealed_paths};
use crate::common::meddling::{Fate, Meddling};
use crate::common::{GROUP, Node, Recover, open_disk, open_with};
use highwater_log::StoreConfig;
use highwater_log::storage::{MemoryDisk, MemoryStorage, Op, Storage};

/// A store that scrubs fast, and looks at each file once in ten seconds.
pub(crate) fn scrubbing(disk: &MemoryDisk) -> Node {
    open_with(MemoryStorage::new(disk), fast()).unwrap().0
}

pub(super) fn fast() -> StoreConfig {
    StoreConfig {
        scrub_bytes_per_second: 1 << 20,
        scrub_interval: Duration::from_secs(10),
        ..crate::common::in_place()
    }
}

pub(crate) fn pass<S: Storage>(node: &mut Node<S>, healthy: &MemoryDisk, time: Duration) {
    let until = node.now + time;
    while node.now < until {
        assert_eq!(repair(node, healthy), []);
        node.now += Duration::from_millis(50);
    }
}
#[test]
fn f29_rot_that_nobody_reads_is_found_and_mended() {
    let healthy = sealed_files();
    let sealed = sealed_paths(&healthy);
    let mut rng = fastrand::Rng::with_seed(2);
    for round in 0..40 {
        let disk = healthy.fork();
        // Anywhere before the footer of any sealed file: identity, begin, frames, padding.
        let path = &sealed[rng.usize(..sealed.len())];
        let data = disk.contents(path).unwrap().len() as u64 - 2 * 4_096;
        let bit = match round {
            0 => 100 * 8,
            1 => (4_096 + 20) * 8,
            _ => rng.u64(..data * 8),
        };
        let context = format!("bit {bit} of {path}");
        let mut node = scrubbing(&disk);
        pass(&mut node, &healthy, Duration::from_secs(3));
        assert_eq!(node.store.counters().scrub_findings, 0, "{context}");
        disk.flip_bit(path, bit).unwrap();
        pass(&mut node, &healthy, Duration::from_secs(25));
        let counters = *node.store.counters();
        assert_eq!(counters.scrub_findings, 1, "{context}: {counters:?}");
        assert_eq!(counters.repaired_files, 1, "{context}: {counters:?}");
        assert!(counters.scrub_passes >= 2, "{context}: {counters:?}");
        assert_eq!(node.store.quarantined(), 0, "{context}");
        drop(node);
        is_whole(&disk, &healthy, &context);
    }
}

/// What a disk has written to a wrong place (F15) are frames of the same file, good but for where
/// they lie. Of a file that is not sealed the front is spared: its loss is another matter.
#[test]
fn f15_blocks_that_lie_where_others_should_are_found_and_mended() {
    let healthy = files_of(500, 200);
    let sealed = sealed_paths(&healthy);
    let files = healthy.files().into_iter();
    // The last one is made ahead, and nothing was written to it yet.
    let written = |path: &String| healthy.contents(path).unwrap()[4_096..] != [0; 60 << 10];
    let files = files.filter(|path| path.ends_with(".log") && written(path));
    let files: Vec<String> = files.collect();
    let mut rng = fastrand::Rng::with_seed(3);
    let mut mended = 0;
    for round in 0..150 {
        let disk = healthy.fork();
        let path = &files[rng.usize(..files.len())];
        let bytes = disk.contents(path).unwrap();
        let (front, footer) = match sealed.contains(path) {
            true => (0, 2),
            false => (2, 0),
        };
        let written = bytes.iter().rposition(|&byte| byte != 0).unwrap() / 4_096;
        let blocks = front..written + 1 - footer;
        let (from, to) = (rng.usize(blocks.clone()), rng.usize(blocks));
        if from == to {
            continue;
        }
        let context = format!("round {round}: block {from} at {to} of {path}");
        let block = &bytes[from * 4_096..(from + 1) * 4_096];
        disk.corrupt(path, to as u64 * 4_096, block).unwrap();
        if reaches_end(&disk.fork()) {
            // Then nothing but its peers' appends mends it.
            continue;
        }
        mended += 1;
        let mut node = scrubbing(&disk);
        pass(&mut node, &healthy, Duration::from_secs(25));
        let counters = *node.store.counters();
        assert_eq!(counters.repaired_files, 1, "{context}: {counters:?}");
        assert_eq!(node.store.quarantined(), 0, "{context}");
        finds_each_entry(&mut node, &context);
        drop(node);
        is_whole(&disk, &healthy, &context);
    }
    assert!(mended > 100, "{mended} files were mended");
}

/// Seeds 95000493 of the simulator's profile `disk`, and 2492 of `holes`.
/// A copy of what a hole lacks, or ends with, lies elsewhere in the
/// file; and then that is damaged too.
#[test]
fn f15_so_are_they_beside_another_hole() {
    // The first file is sealed, or the only one.
    for healthy in [files_of(500, 200), files_of(100, 200)] {
        let path = &place_of(&healthy, 1).0;
        let bytes = healthy.contents(path).unwrap();
        for (lost, from, to) in [(2, 3, 5), (2, 2, 3), (3, 3, 5), (4, 5, 2), (3, 4, 5)] {
            let (disk, context) = (
                healthy.fork(),
                format!("{lost} lost, {from} at {to} of {path}"),
            );
            disk.corrupt(path, lost * 4_096 + 1_000, &[0; 3_096])
                .unwrap();
            let block = &bytes[from * 4_096..(from + 1) * 4_096];
            disk.corrupt(path, to * 4_096, block).unwrap();
            assert!(!reaches_end(&disk.fork()), "{context}");
            let mut node = scrubbing(&disk);
            while node.now < Duration::from_secs(40) {
                repair(&mut node, &healthy);
                node.now += Duration::from_millis(50);
            }
            finds_each_entry(&mut node, &context);
            drop(node);
            is_whole(&disk, &healthy, &context);
        }
    }
}

/// Seed 501591 of the profile `holes`: by the file's index, and not by where the read before has ended.
fn finds_each_entry(node: &mut Node, context: &str) {
    let alarms = node.alarms().len();
    for index in (1..=node.last(GROUP).index.0).rev() {
        let found = node.read(GROUP, index, 1).map(|it| it[0].id.index.0);
        assert_eq!(found, Ok(index), "{context}");
    }
    assert_eq!(node.alarms().len(), alarms, "{context}");
}

/// Whether a start finds the log's end in doubt.
fn reaches_end(disk: &MemoryDisk) -> bool {
    let (_, recovered) = open_disk(disk);
    let quarantine = recovered.group(GROUP).quarantine.as_ref();
    quarantine.is_some_and(|it| it.reaches_end)
}

#[test]
fn the_scrubber_keeps_to_its_rate() {
    let disk = sealed_files();
    let config = StoreConfig {
        scrub_bytes_per_second: 10_000,
        ..crate::common::config()
    };
    let (mut node, _) = open_with(MemoryStorage::new(&disk), config).unwrap();
    for _ in 0..100 {
        node.settle();
        node.now += Duration::from_millis(100);
    }
    let read = node.store.counters().scrubbed_bytes;
    // One step may have been read ahead of time.
    assert!(read > 50_000 && read <= 10_000 * 10 + (256 << 10), "{read}");
}

#[test]
fn f19_a_sector_that_stays_unreadable_is_mended_wherever_it_lies_before_the_footer() {
    let healthy = files_of(5, 7_000);
    let [path] = &sealed_paths(&healthy)[..] else {
        panic!("one file is sealed");
    };
    let file = healthy.contents(path).unwrap();
    // As the trailer says.
    let footer = u64::from_le_bytes(*file[file.len() - 48..].first_chunk().unwrap());
    let data = file.len() as u64 - footer;
    for at in (0..data).step_by(4_096) {
        let (disk, is_bad) = (healthy.fork(), Cell::new(false));
        let storage = Meddling::new(&disk, |op| {
            match *op {
                Op::Rename { ref to, .. } if to == path => is_bad.set(false),
                Op::Read { offset, len, .. }
                    if is_bad.get() && (offset..offset + len as u64).contains(&at) =>
                {
                    return Fate::Fails;
                }
                _ => {}
            }
            Fate::Done
        });
        let (mut node, _) = open_with(storage, fast()).unwrap();
        is_bad.set(true);
        pass(&mut node, &healthy, Duration::from_secs(3));
        assert_eq!(node.store.counters().repaired_files, 1, "at {at}");
        drop(node);
        is_whole(&disk, &healthy, &format!("at {at}"));
    }
}

#[test]
fn f19_a_bad_sector_that_is_not_mended_yet_stops_no_start() {
    let healthy = files_of(5, 7_000);
    let (disk, path) = (healthy.fork(), &sealed_paths(&healthy)[0]);
    // Reads do not name their file: they are taken for those of the one that was opened last.
    let (at, is_bad, is_open) = (40_000, Cell::new(true), Cell::new(false));
    let fate = |op: &Op| {
        match *op {
            Op::Open {
                path: ref opened, ..
            } => is_open.set(opened == path),
            Op::Rename { ref to, .. } if to == path => is_bad.set(false),
            Op::Read { offset, len, .. }
                if is_bad.get() && is_open.get() && (offset..offset + len as u64).contains(&at) =>
            {
                return Fate::Fails;
            }
            _ => {}
        }
        Fate::Done
    };
    let (mut node, _) = open_with(Meddling::new(&disk, fate), fast()).unwrap();
    for _ in 0..60 {
        node.now += Duration::from_millis(50);
        node.settle();
    }
    assert_eq!(node.store.counters().repairs_begun, 1);
    drop(node);
    let unscrubbed = StoreConfig {
        scrub_bytes_per_second: 0,
        ..fast()
    };
    // A life that ends at once does not forget it.
    drop(open_with(Meddling::new(&disk, fate), fast()).unwrap());
    let (mut node, _) = open_with(Meddling::new(&disk, fate), unscrubbed).unwrap();
    pass(&mut node, &healthy, Duration::from_secs(3));
    assert_eq!(node.store.counters().repaired_files, 1);
    drop(node);
    is_whole(&disk, &healthy, "after a start");
}

#[test]
fn lives_that_are_too_short_for_a_pass_do_not_all_look_at_the_same() {
    let healthy = sealed_files();
    for path in sealed_paths(&healthy) {
        let disk = healthy.fork();
        disk.flip_bit(&path, 20_000 * 8).unwrap();
        let is_found_first = |seed| {
            let config = StoreConfig { seed, ..fast() };
            let (mut node, _) = open_with(MemoryStorage::new(&disk.fork()), config).unwrap();
            while node.store.counters().scrubbed_files == 0 {
                node.now += Duration::from_millis(10);
                node.turn();
            }
            node.store.counters().scrub_findings == 1
        };
        assert!((0..30).any(is_found_first), "{path}");
    }
}
