//! F19: sectors that cannot be read, met by a start or in the file that is being written.

use std::time::Duration;

use super::scrub::pass;
use super::{files_of, holes, is_whole, one_file, place_of, sealed_paths};
use crate::common::damage::look;
use crate::common::{GROUP, Node, Recover, config, format, open_disk, open_with};
use highwater_log::storage::{MemoryDisk, MemoryStorage};
use highwater_log::{Damage, LogIndex, OpenError, Read, Recovered, StoreConfig, Ticket};

const BLOCK: u64 = 4_096;

fn start(disk: &MemoryDisk, bad_blocks_max: u64) -> Result<(Node, Recovered), OpenError> {
    let config = StoreConfig {
        unreadable_bytes_max: bad_blocks_max * BLOCK,
        scrub_bytes_per_second: 1 << 20,
        ..config()
    };
    open_with(MemoryStorage::new(disk), config)
}

fn with_bad_sector(healthy: &MemoryDisk, path: &str, at: u64) -> MemoryDisk {
    let disk = healthy.fork();
    disk.set_bad_sector(path, at, true).unwrap();
    disk
}

fn must_rejoin(recovered: &Recovered) -> bool {
    let quarantine = recovered.group(GROUP).quarantine.as_ref();
    quarantine.is_some_and(|it| it.reaches_end)
}

fn blocks_of(disk: &MemoryDisk, path: &str) -> impl Iterator<Item = u64> {
    (0..disk.contents(path).unwrap().len() as u64 / BLOCK).map(|block| block * BLOCK)
}

/// Whether the block at `at` holds a part of a file's last frame, which starts at `from`.
fn is_in_last_frame(disk: &MemoryDisk, (path, from): &(String, u64), at: u64) -> bool {
    let bytes = disk.contents(path).unwrap();
    let last = bytes.iter().rposition(|&it| it != 0).unwrap() as u64;
    *from < at + BLOCK && at <= last
}

#[test]
fn any_block_is_named_and_mended_and_only_fronts_and_the_end_cost_the_vote() {
    let healthy = files_of(6, 7_000);
    let (sealed, last) = (&sealed_paths(&healthy)[0], place_of(&healthy, 12));
    for path in [sealed, &last.0] {
        for at in blocks_of(&healthy, path) {
            let (disk, context) = (
                with_bad_sector(&healthy, path, at),
                format!("{path} at {at}"),
            );
            let named = look(&disk)
                .into_iter()
                .find(|it| it.damage == Damage::Unreadable);
            assert_eq!(
                named.map(|it| (it.path, it.offset)),
                Some((path.clone(), at))
            );

            let (mut node, recovered) = start(&disk, 1).unwrap();
            let is_begin_or_end = at == BLOCK || is_in_last_frame(&healthy, &last, at);
            let is_vital = at == 0 || (path != sealed && is_begin_or_end);
            assert_eq!(must_rejoin(&recovered), is_vital, "{context}");
            if !is_vital {
                pass(&mut node, &healthy, Duration::from_secs(1));
                node.commit_and_seal(GROUP);
                drop(node);
                is_whole(&disk, &healthy, &context);
            }
        }
    }
}

/// Nothing else on the disk knows of it, and it may have been acknowledged.
#[test]
fn the_last_write_does_not_pass_for_a_torn_one() {
    // The first write of a file, and a later one.
    for writes in [1, 3] {
        let healthy = one_file();
        let (mut node, _) = open_disk(&healthy);
        for _ in 0..writes {
            node.append_sized(GROUP, 2, 9_000);
            node.settle();
        }
        drop(node);
        let last = place_of(&healthy, 20 + writes);
        for at in blocks_of(&healthy, &last.0).filter(|&at| is_in_last_frame(&healthy, &last, at)) {
            let (_, recovered) = start(&with_bad_sector(&healthy, &last.0, at), 1).unwrap();
            assert!(must_rejoin(&recovered), "{writes} writes, at {at}");
        }
    }
}

#[test]
fn a_file_of_which_nothing_can_be_read_does_not_pass_for_an_unused_one() {
    let disk = one_file();
    let (mut node, _) = open_disk(&disk);
    node.append_sized(GROUP, 2, 100);
    node.settle();
    drop(node);
    let (path, at) = place_of(&disk, 21);
    disk.set_bad_sector(&path, 0, true).unwrap();
    let (_, recovered) = start(&with_bad_sector(&disk, &path, at), 2).unwrap();
    assert!(must_rejoin(&recovered));
}

#[test]
fn more_than_is_allowed_stops_the_start_and_leaves_no_quarantine() {
    let healthy = files_of(6, 7_000);
    let disk = healthy.fork();
    let paths = [1, 12].map(|index| place_of(&disk, index).0);
    for (allowed, path) in (0..).zip(&paths) {
        disk.set_bad_sector(path, 0, true).unwrap();
        assert!(matches!(start(&disk, allowed), Err(OpenError::Storage(_))));
    }
    for path in &paths {
        disk.set_bad_sector(path, 0, false).unwrap();
    }
    is_whole(&disk, &healthy, "when the disk is back");
}

#[test]
fn what_only_the_start_could_not_read_is_learnt_all_the_same() {
    let healthy = one_file();
    let (mut node, _) = open_disk(&healthy);
    for term in 3..6 {
        node.promise(GROUP, term);
        node.append_sized(GROUP, term, 9_000);
    }
    node.idle();
    let epochs = node.store.epochs(GROUP).unwrap().to_vec();
    drop(node);
    let (path, at) = place_of(&healthy, 22);
    let disk = with_bad_sector(&healthy, &path, at + BLOCK);
    let (mut node, recovered) = start(&disk, 1).unwrap();
    assert_eq!(holes(&recovered), [(22, 22)]);
    disk.set_bad_sector(&path, at + BLOCK, false).unwrap();
    pass(&mut node, &healthy, Duration::from_secs(1));
    assert_eq!(node.store.epochs(GROUP).unwrap(), epochs);
}

#[test]
fn a_seal_that_cannot_read_what_was_cut_has_its_own_file_copied() {
    let healthy = one_file();
    let (mut node, _) = open_disk(&healthy);
    // So much that the seal has seen all entries before it gets there.
    node.append_sized(GROUP, 2, 100);
    node.append_sized(GROUP, 2, 400_000);
    node.idle();
    let (path, at) = place_of(&healthy.fork(), 22);
    assert_eq!(path, place_of(&healthy.fork(), 21).0);
    node.cut(GROUP, 22);
    node.append(GROUP, 2, 1);
    node.idle();
    drop(node);
    let disk = healthy.fork();
    let (mut node, _) = open_disk(&disk);
    disk.set_bad_sector(&path, at + 390_000, true).unwrap();
    for _ in 0..2 {
        node.commit_and_seal(GROUP);
        pass(&mut node, &healthy, Duration::from_secs(10));
    }
    drop(node);
    assert!(sealed_paths(&disk).contains(&path));
}

/// Ten entries in the file that is being written, none of them in memory.
fn being_written(disk: &MemoryDisk) -> Node {
    format(disk);
    let config = StoreConfig {
        tail_cache_bytes: 0,
        ..config()
    };
    let (mut node, _) = open_with(MemoryStorage::new(disk), config).unwrap();
    node.create(GROUP);
    node.promise(GROUP, 1);
    for _ in 0..10 {
        node.append_sized(GROUP, 1, 3_000);
        node.settle();
    }
    node.idle();
    node
}

/// Seed 91008380 of the simulator: a leader never brought a follower past it.
#[test]
fn a_bad_sector_in_the_file_that_is_written_is_mended_though_nothing_is_appended() {
    for (index, is_sealed) in (1..=10).flat_map(|index| [(index, false), (index, true)]) {
        let context = format!("entry {index}, sealed: {is_sealed}");
        let disk = MemoryDisk::new();
        let mut node = being_written(&disk);
        let healthy = disk.fork();
        let (path, at) = place_of(&healthy.fork(), index);
        disk.set_bad_sector(&path, at + 1_000, true).unwrap();
        assert!(node.read(GROUP, index, 1).is_err(), "{context}");
        if is_sealed {
            node.settle();
            node.commit_and_seal(GROUP);
        }
        pass(&mut node, &healthy, Duration::from_secs(10));
        assert_eq!(node.store.counters().repaired_files, 1, "{context}");
        assert_eq!(node.read_all(GROUP).len(), 10, "{context}");
        is_whole(&disk.fork(), &healthy, &context);
        node.append(GROUP, 1, 1);
        node.idle();
        drop(node);
        assert_eq!(open_disk(&disk).0.read_all(GROUP).len(), 11, "{context}");
    }
}

#[test]
fn an_unsealed_file_is_mended_though_its_identity_is_bad_too() {
    let disk = MemoryDisk::new();
    let mut node = being_written(&disk);
    let healthy = disk.fork();
    let (path, at) = place_of(&healthy.fork(), 4);
    for at in [0, at + 1_000] {
        disk.set_bad_sector(&path, at, true).unwrap();
    }
    assert!(node.read(GROUP, 4, 1).is_err());
    pass(&mut node, &healthy, Duration::from_secs(10));
    drop(node);
    is_whole(&disk, &healthy, "with a new identity");
}

#[test]
fn a_damaged_file_takes_no_more_writes() {
    for is_readable in [false, true] {
        let disk = MemoryDisk::new();
        let mut node = being_written(&disk);
        let (path, at) = place_of(&disk.fork(), 4);
        let damage = |is_bad| match is_readable {
            true => disk.flip_bit(&path, (at + 1_000) * 8).unwrap(),
            false => disk.set_bad_sector(&path, at + 1_000, is_bad).unwrap(),
        };
        damage(true);
        let read = node.store.read(GROUP, LogIndex(4), 1, Ticket(u64::MAX));
        assert!(matches!(read, Ok(Read::Pending)));
        // It is never idle, as under load.
        for _ in 0..5 {
            node.append(GROUP, 1, 1);
            node.turn();
        }
        node.append(GROUP, 1, 1);
        node.settle();
        damage(false);
        let (last, _) = place_of(&disk.fork(), node.last(GROUP).index.0);
        assert_ne!(last, path, "readable: {is_readable}");
    }
}

/// Seed 283 of the simulator's profile `holes`. The footers have the owner's state as of entries that the quarantine gives
/// up, so their files are replayed; and what a replay passes, the owner does not know.
#[test]
fn a_quarantine_reaches_down_to_damage_in_a_sealed_file_that_it_has_replayed() {
    let healthy = files_of(20, 7_000);
    let ((path, at), last) = (place_of(&healthy, 15), place_of(&healthy, 40));
    assert!(sealed_paths(&healthy).contains(&path));
    for is_refused in [true, false] {
        let disk = healthy.fork();
        disk.corrupt(&last.0, last.1, &[0; 64]).unwrap();
        match is_refused {
            true => disk.set_bad_sector(&path, at + BLOCK, true).unwrap(),
            false => disk.corrupt(&path, at, &[0; 64]).unwrap(),
        }
        for _ in 0..2 {
            let (_, recovered) = start(&disk, 1).unwrap();
            assert!(must_rejoin(&recovered));
            let found = recovered.group(GROUP);
            let replayed: Vec<u64> = found.replay.iter().map(|it| it.id.index.0).collect();
            assert_eq!(found.last.index, LogIndex(14));
            assert_eq!(replayed, Vec::from_iter(1..=14));
        }
    }
}
