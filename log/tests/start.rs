//! What a start reads, and what it knows then.

use crate::common::{GROUP, Node, format, open_disk, small_files};
use highwater_log::storage::{MemoryDisk, Storage};

fn new_node() -> (MemoryDisk, Node) {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create_with(GROUP, small_files());
    (disk, node)
}

#[test]
fn of_a_sealed_file_a_few_blocks_are_read() {
    let [few, many] = [4, 14].map(|files| {
        let (disk, mut node) = new_node();
        for _ in 0..files {
            node.append_sized(GROUP, 1, 50_000);
            node.commit_and_seal(GROUP);
        }
        drop(node);
        open_disk(&disk).0.store.storage().counters().bytes_read
    });
    assert!(many - few <= 10 * 6 * 4096, "{few} bytes, and {many}");
}
