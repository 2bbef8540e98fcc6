//! F19: sectors that the disk refuses to read.

use std::cell::Cell;

use crate::common::damage::{LAST, written_disk};
use crate::common::meddling::{Fate, Meddling};
use crate::common::{
    GROUP, HALF_BYTES, Recover, config, open_disk, open_store, open_with, small_files,
};
use crate::recycling::retain_little;
use highwater_log::storage::{Faults, FaultyStorage, MemoryDisk, MemoryStorage, Op};
use highwater_log::{Damage, Directory, Expected, OpenError, Term, Wal};
use highwater_record::{Budget, BufferPool};

/// Reads of the byte `at` fail, in files whose paths begin so.
fn start(disk: &MemoryDisk, files: &str, at: u64) -> Result<Directory, OpenError> {
    let mut is_bad = false;
    let mut storage = Meddling::new(disk, |op| {
        match op {
            Op::Open { path, .. } => is_bad = path.starts_with(files),
            &Op::Read { offset, len, .. }
                if is_bad && (offset..offset + len as u64).contains(&at) =>
            {
                return Fate::Fails;
            }
            _ => {}
        }
        Fate::Done
    });
    Directory::open(&mut storage, &Expected::default(), 1, HALF_BYTES)
}

#[test]
fn a_bad_sector_in_one_copy_of_the_journal_costs_nothing() {
    let disk = written_disk();
    for at in (0..2 * HALF_BYTES).step_by(4096) {
        for path in ["journal/0000-a", "journal/0000-b"] {
            let disk = disk.fork();
            let directory = start(&disk, path, at).unwrap();
            let alarm = &directory.alarms()[0];
            assert_eq!((alarm.offset, alarm.damage), (at, Damage::JournalCopy));
            let storage = Meddling::new(&disk, |_| Fate::Done);
            let (_, recovered) = open_store(storage, config(), &directory).unwrap();
            assert_eq!(recovered.group(GROUP).hard_state.term, Term(2));
        }
        // It might be the last promise, and would pass for one that was never made.
        assert!(start(&disk.fork(), "journal/", at).is_err());
    }
}

#[test]
fn a_file_that_a_reader_cannot_read_does_not_wait_for_the_scrubber() {
    let fails = Cell::new(false);
    let storage = Meddling::new(&written_disk(), |op| match op {
        Op::Read { .. } | Op::Populate { .. } if fails.take() => Fate::Fails,
        _ => Fate::Done,
    });
    let (mut node, _) = open_with(storage, config()).unwrap();
    fails.set(true);
    assert!(node.read(GROUP, 1, 1).is_err());
    node.settle();
    assert_eq!(node.store.counters().repaired_files, 1);
    assert_eq!(node.serve(GROUP), LAST);
}

/// The start once went by the file's frames alone, and so without the state in its footer.
#[test]
fn a_hole_that_is_not_there_at_the_next_start_costs_no_footer() {
    let disk = written_disk();
    let storage = FaultyStorage::new(&disk, Faults::default(), 1);
    let (mut node, _) = open_with(storage, config()).unwrap();
    node.commit_and_seal(GROUP);
    retain_little(&mut node);
    let snapshot = open_disk(&disk.fork()).1.group(GROUP).snapshot.clone();
    assert!(snapshot.is_some());
    node.store.storage().control().set_faults(Faults {
        read_flip: 1.0,
        ..Faults::default()
    });
    assert!((0..100).any(|_| node.read(GROUP, LAST, 1).is_err()));
    node.settle();
    assert_eq!(node.store.quarantined(), 1);
    drop(node);
    let (_, recovered) = open_disk(&disk);
    assert_eq!(recovered.group(GROUP).quarantine, None);
    assert_eq!(recovered.group(GROUP).snapshot, snapshot);
}

#[test]
fn a_write_ahead_log_forgets_nothing_before_its_checkpoint_is_durable() {
    let (disk, is_broken) = (MemoryDisk::new(), Cell::new(false));
    let pool = BufferPool::new(Budget::new(64 << 20), 4096);
    let storage = Meddling::new(&disk, |op| match op {
        Op::Write { .. } if is_broken.get() => Fate::Fails,
        _ => Fate::Done,
    });
    let mut wal = Wal::create(storage, pool.clone(), 1).unwrap();
    wal.configure(small_files()).unwrap();
    (0..100).for_each(|_| _ = wal.append(&[7; 3_000]).unwrap());
    wal.rest().unwrap();
    is_broken.set(true);
    let checkpoint = wal.append(b"all so far").unwrap();
    wal.forget_before(checkpoint).unwrap_err();
    drop(wal);
    let wal = Wal::open(MemoryStorage::new(&disk), pool, 2).unwrap();
    assert_eq!((wal.first().0, wal.last().0), (1, 100));
}
