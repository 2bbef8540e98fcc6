//! The next write is laid out while the one before it is on its way. A flush without a poll leaves that
//! one there.

use std::sync::Arc;

use crate::common::{GROUP, Node, config, format, open_disk, open_with};
use highwater_log::storage::{MemoryDisk, MemoryStorage};
use highwater_log::{LogIndex, StoreConfig, Term, WRITE_BYTES_MAX, WriteId};
use highwater_record::Buffer;

/// Two are worth being laid out, and each is copied.
const BODY_BYTES: usize = 3_000;

/// Entry 1 is durable, in a file with room for `room` bytes and more; entry 2 is on its way.
fn writing(disk: &MemoryDisk, room: usize) -> Node {
    format(disk);
    let config = StoreConfig {
        in_place_bytes: 2 * BODY_BYTES,
        ..config()
    };
    let (mut node, _) = open_with(MemoryStorage::new(disk), config).unwrap();
    node.create(GROUP);
    node.append_sized(GROUP, 1, room);
    node.settle();
    node.append_sized(GROUP, 1, 5_000);
    node.store.flush(node.now);
    node
}

/// Entries that come one a turn. Gives the last one's write.
fn trickle(node: &mut Node, entries: usize) -> WriteId {
    let writes = (0..entries).map(|_| {
        let write = node.append_sized(GROUP, 1, BODY_BYTES);
        node.store.flush(node.now);
        write
    });
    writes.last().unwrap()
}

fn terms_after_a_start(disk: &MemoryDisk, node: Node) -> Vec<u32> {
    drop(node);
    let (mut node, recovered) = open_disk(disk);
    assert_eq!(recovered.alarms, []);
    let entries = node.read_all(GROUP);
    entries.iter().map(|entry| entry.id.term.0).collect()
}

#[test]
fn bodies_are_copied_while_they_wait_and_go_in_one_write() {
    let disk = MemoryDisk::new();
    let mut node = writing(&disk, 30_000);
    let (write, mut entry) = (node.write_id(), node.next_entry(GROUP, 1, BODY_BYTES));
    let body: Arc<[u8]> = entry.body[..].into();
    entry.body = Buffer::from_owner(Arc::clone(&body));
    node.store.append(GROUP, write, &[entry]).unwrap();
    node.store.flush(node.now);
    assert!(Arc::strong_count(&body) > 1, "too little for a copy");
    let last = trickle(&mut node, 6);
    assert_eq!(Arc::strong_count(&body), 1);

    let writes = node.store.counters().writes;
    node.turn();
    assert_eq!(node.store.synced(GROUP).unwrap(), LogIndex(2));
    assert!(!node.is_persisted(GROUP, write));
    node.settle();
    assert!(node.is_persisted(GROUP, last));
    assert_eq!(node.store.counters().writes, writes + 1);
    assert_eq!(terms_after_a_start(&disk, node), [1; 9]);
}

/// The bound on what a crash can tear.
#[test]
fn it_grows_no_larger_than_a_write_may_be() {
    let disk = MemoryDisk::new();
    let mut node = writing(&disk, WRITE_BYTES_MAX);
    let entries = 3 * WRITE_BYTES_MAX / 2 / BODY_BYTES;
    trickle(&mut node, entries);
    node.settle();
    let most = usize::try_from(node.store.counters().entries_per_write_max).unwrap();
    assert!(most * BODY_BYTES <= WRITE_BYTES_MAX, "{most} entries");
    assert_eq!(terms_after_a_start(&disk, node).len(), 2 + entries);
}

#[test]
fn what_is_cut_of_it_never_counts_as_synced() {
    for first in 2..=6 {
        let disk = MemoryDisk::new();
        let mut node = writing(&disk, 30_000);
        trickle(&mut node, 4);
        node.promise(GROUP, 2);
        node.cut(GROUP, first);
        let replaced = node.append_sized(GROUP, 2, 100);
        while !node.is_persisted(GROUP, replaced) {
            assert!(node.store.synced(GROUP).unwrap() < LogIndex(first));
            node.turn();
        }
        let mut terms = vec![1; usize::try_from(first).unwrap() - 1];
        terms.push(2);
        assert_eq!(terms_after_a_start(&disk, node), terms);
    }
}

#[test]
fn entries_of_a_term_that_is_not_durable_stay_out_of_it() {
    let disk = MemoryDisk::new();
    let mut node = writing(&disk, 30_000);
    trickle(&mut node, 2);
    let mut events = Vec::new();
    node.store.poll(node.now, &mut events);
    node.promise(GROUP, 2);
    node.append_sized(GROUP, 2, BODY_BYTES);
    node.turn();
    let synced = node.store.synced(GROUP).unwrap();
    assert_eq!(node.store.term_at(GROUP, synced).unwrap(), Some(Term(1)));
}

/// Else damage to the last write but one could pass for a torn tail, too.
#[test]
fn it_vouches_for_the_write_that_it_waited_for() {
    let disk = MemoryDisk::new();
    let mut node = writing(&disk, 30_000);
    trickle(&mut node, 2);
    node.settle();
    drop(node);
    let text = b"entry 2 of term 1";
    for path in disk.files() {
        let contents = disk.contents(&path).unwrap();
        if let Some(at) = contents.windows(text.len()).position(|it| it == text) {
            disk.flip_bit(&path, 8 * at as u64).unwrap();
        }
    }
    assert_eq!(open_disk(&disk).1.alarms.len(), 1);
}

#[test]
fn it_goes_with_its_group() {
    let disk = MemoryDisk::new();
    let mut node = writing(&disk, 30_000);
    trickle(&mut node, 4);
    let writes = node.store.counters().writes;
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert_eq!(node.store.counters().writes, writes);
    assert!(!disk.files().iter().any(|path| path.starts_with("groups/")));
}
