//! A search by time beside the write that has what it looks for.

use std::cell::Cell;

use crate::common::meddling::{Fate, Meddling};
use crate::common::{GROUP, config, format, open_with};
use highwater_log::storage::{MemoryDisk, Op};

/// The index of a file knows of entries as soon as they are laid out.
#[test]
fn what_is_not_written_yet_is_not_taken_for_damage() {
    let disk = MemoryDisk::new();
    format(&disk);
    let is_slow = Cell::new(false);
    let storage = Meddling::new(&disk, |op: &Op| match op {
        Op::Write { .. } | Op::Gather { .. } if is_slow.get() => Fate::Late,
        _ => Fate::Done,
    });
    let (mut node, _) = open_with(storage, config()).unwrap();
    node.create(GROUP);
    node.append(GROUP, 1, 1);
    node.settle();
    is_slow.set(true);
    (0..4).for_each(|_| _ = node.append_sized(GROUP, 1, 5_000));
    node.turn();
    assert_eq!(node.search(GROUP, 5_000), Ok(Some(5)));
    assert_eq!(node.store.counters().alarms, 0);
}
