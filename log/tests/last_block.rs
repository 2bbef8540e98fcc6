//! A write has its first block's earlier bytes again. An idle group among many has to read them for that.

use std::cell::Cell;
use std::time::Duration;

use crate::common::meddling::{Fate, Meddling};
use crate::common::{GROUP, HALF_BYTES, Node, config, format, open_disk, open_store_with, pool};
use highwater_log::storage::{MemoryDisk, MemoryStorage, Op, Storage};
use highwater_log::{Directory, Expected, GroupId, LogIndex, StoreConfig};
use highwater_record::BufferPool;

const OTHER: GroupId = GroupId(GROUP.0 + 1);

fn disk() -> MemoryDisk {
    let disk = MemoryDisk::new();
    format(&disk);
    disk
}

/// A store for which two groups are many. It has both, and an entry in one, which is idle.
fn idle_among_many<S: Storage>(mut storage: S, pool: BufferPool) -> Node<S> {
    let config = StoreConfig {
        tail_cache_bytes: 16 * storage.alignment(),
        tail_cache_idle: Some(Duration::from_secs(60)),
        ..config()
    };
    let directory = Directory::open(&mut storage, &Expected::default(), 1, HALF_BYTES).unwrap();
    let (mut node, _) = open_store_with(storage, pool, config, &directory, &[]).unwrap();
    node.create(GROUP);
    node.create(OTHER);
    write(&mut node, 1_000);
    pass(&mut node, 1);
    node
}

fn write<S: Storage>(node: &mut Node<S>, bytes: usize) {
    let write = node.append_sized(GROUP, 1, bytes);
    node.settle();
    assert!(node.is_persisted(GROUP, write));
}

fn pass<S: Storage>(node: &mut Node<S>, seconds: u64) {
    node.now += Duration::from_secs(seconds);
    node.settle();
}

fn entries_at_a_start(disk: &MemoryDisk) -> usize {
    let (mut node, recovered) = open_disk(disk);
    assert_eq!(recovered.alarms, []);
    node.read_all(GROUP).len()
}

#[test]
fn the_file_becomes_what_it_would_without_any_pause() {
    let [(busy, few), (paused, many)] = [0, 60].map(|pause| {
        let disk = disk();
        let mut node = idle_among_many(MemoryStorage::new(&disk), pool());
        for bytes in (100..3_000).step_by(300) {
            write(&mut node, bytes);
            pass(&mut node, pause);
        }
        let reads = node.store.counters().last_block_reads;
        (disk.contents(&first_file(&disk)).unwrap(), reads)
    });
    assert_eq!((few, many), (1, 10));
    assert!(busy == paused);
}

fn first_file(disk: &MemoryDisk) -> String {
    let files = disk.files().into_iter();
    files
        .filter(|it| it.starts_with("groups/") && it.ends_with(".log"))
        .min()
        .unwrap()
}

#[test]
fn who_writes_every_other_second_reads_only_the_first_time() {
    let mut node = idle_among_many(MemoryStorage::new(&disk()), pool());
    for _ in 0..80 {
        write(&mut node, 100);
        pass(&mut node, 2);
    }
    assert_eq!(node.store.counters().last_block_reads, 1);
}

#[test]
fn one_of_few_groups_never_reads() {
    let mut node = idle_among_many(MemoryStorage::new(&disk()), pool());
    node.store.drop_group(OTHER).unwrap();
    for _ in 0..3 {
        write(&mut node, 100);
        pass(&mut node, 60);
    }
    assert_eq!(
        node.store.counters().last_block_reads,
        1,
        "while they were many"
    );
}

#[test]
fn a_block_that_has_rotted_is_not_written_again_and_becomes_a_hole() {
    let disk = disk();
    let mut node = idle_among_many(MemoryStorage::new(&disk), pool());
    let path = first_file(&disk);
    disk.flip_bit(&path, (4_096 + 500) * 8).unwrap();
    let rotten = disk.contents(&path).unwrap();
    write(&mut node, 1_000);
    assert!(disk.contents(&path).unwrap() == rotten);
    node.commit_and_seal(GROUP);
    assert_eq!(node.store.first_hole(GROUP), Some(LogIndex(1)));
    assert!(node.alarms()[0].contains(&path));
}

#[test]
fn a_read_that_fails_once_costs_a_file_and_no_entry() {
    let (disk, fails) = (disk(), Cell::new(false));
    let storage = Meddling::new(&disk, |op| match op {
        Op::Read { .. } if fails.take() => Fate::Fails,
        _ => Fate::Done,
    });
    let mut node = idle_among_many(storage, pool());
    fails.set(true);
    write(&mut node, 1_000);
    node.commit_and_seal(GROUP);
    assert_eq!(node.store.counters().files_sealed, 1);
    drop(node);
    assert_eq!(entries_at_a_start(&disk), 2);
}

#[test]
fn a_read_without_memory_is_tried_again_when_the_cache_has_given_way() {
    let (disk, pool) = (disk(), pool());
    let storage = Meddling::new(&disk, |op| match op {
        Op::Read { len, .. } if pool.get(*len).is_err() => Fate::LacksMemory,
        _ => Fate::Done,
    });
    let mut node = idle_among_many(storage, pool.clone());
    let budget = pool.budget();
    let _others = budget.charge(budget.limit() - budget.used()).unwrap();
    let write = node.append_sized(GROUP, 1, 100);
    node.turn();
    pass(&mut node, 1);
    assert!(node.is_persisted(GROUP, write));
    let counters = node.store.counters();
    assert_eq!((counters.last_block_reads, counters.files_begun), (2, 1));
}

#[test]
fn a_cut_and_a_removal_may_overtake_the_read() {
    for removes in [false, true] {
        let (disk, is_late) = (disk(), Cell::new(false));
        let storage = Meddling::new(&disk, |op| match op {
            Op::Read { .. } if is_late.take() => Fate::Late,
            _ => Fate::Done,
        });
        let mut node = idle_among_many(storage, pool());
        is_late.set(true);
        node.append_sized(GROUP, 1, 100);
        node.turn();
        assert!(!is_late.get(), "it is under way");
        if removes {
            node.store.drop_group(GROUP).unwrap();
            node.settle();
            assert!(!node.failed);
            assert!(disk.files().iter().all(|it| !it.ends_with(".log")));
        } else {
            node.cut(GROUP, 1);
            (0..3).for_each(|_| write(&mut node, 200));
            drop(node);
            assert_eq!(entries_at_a_start(&disk), 3);
        }
    }
}
