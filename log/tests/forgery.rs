//! A producer's bytes lie where a start looks for the log's own: at the end of a file that they have
//! filled, and anywhere in one that was recycled. A producer can compute checksums, but knows no salt.

use crate::common::{GROUP, Recover, format, open_disk};
use highwater_log::storage::MemoryDisk;

#[test]
fn what_claims_a_newer_version_without_the_salt_prevents_no_start() {
    // Both a trailer and a frame's header.
    let mut forged = [0; 64];
    forged[4..13].copy_from_slice(b"HWFT\x09\0\0\0\x09");
    let crc = crc32fast::hash(&forged[4..]);
    forged[..4].copy_from_slice(&crc.to_le_bytes());

    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    node.create(GROUP);
    node.append(GROUP, 1, 3);
    node.idle();
    drop(node);
    let path = format!("groups/{}/0000000001.log", GROUP.0);
    let file = disk.contents(&path).unwrap();
    let written = file.iter().rposition(|&byte| byte != 0).unwrap() + 1;
    for at in [written.next_multiple_of(8), file.len() - forged.len()] {
        let disk = disk.fork();
        disk.corrupt(&path, at as u64, &forged).unwrap();
        let (mut node, recovered) = open_disk(&disk);
        assert_eq!(recovered.group(GROUP).quarantine, None);
        assert_eq!(node.serve(GROUP), 3);
    }
}
