//! Read-only mappings of sealed files.
//!
//! A page of a mapping that the disk cannot deliver kills the process (SIGBUS) when it is
//! touched. So a window is populated first, by a thread that may block, with a call that
//! reports the error instead; and what is mapped is never cut, punched or written
//! (RULES.md G-21 to G-23).
#![expect(
    unsafe_code,
    reason = "a mapping is sound only while nobody changes its file; rustix has no getrusage(2)"
)]

use std::hint::black_box;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use memmap2::{Advice, Mmap, MmapOptions};

use super::lending::Listed;
use super::{LARGE_FILE_BYTES, MappedFiles, Mapping, StorageError, check};

/// How much of a file is read at once while writes go on, in bytes. Less keeps those waiting for
/// hardly less, and takes readers more (`docs/performance/readers.md`).
const PIECE_BYTES: usize = 512 << 10;

/// The smallest page that a machine has.
pub(super) const PAGE_BYTES: usize = 4 << 10;

/// A whole sealed file, mapped.
#[derive(Debug)]
pub(super) struct SealedMapping {
    path: String,
    /// Dropped before the mapping.
    listed: Option<Listed>,
    map: Mmap,
}

impl SealedMapping {
    /// Maps the first `len` bytes of `file`, all there are.
    pub(super) fn new(path: String, file: &OwnedFd, len: usize) -> Result<Self, StorageError> {
        let mut options = MmapOptions::new();
        // SAFETY: the bytes must not change, and the file not shrink, while they are borrowed.
        // Only sealed files are mapped (the contract of `Op::Map`): this process writes or cuts
        // one only after its last mapping has ended, the directory's lock keeps other instances of it away,
        // and modes 0700 and 0400 everybody else. A rename or unlink leaves the mapped inode
        // as it is. Root with an editor is beyond what we can exclude; the bytes are plain
        // `u8`s under a checksum, so torn contents are detected and invalid ones impossible.
        let map = unsafe { options.len(len).map(file) };
        let map = map.map_err(|error| failed(path.clone(), "mmap", &error))?;
        if len as u64 >= LARGE_FILE_BYTES {
            // Where the file system has large folios, a page is brought in and looked up once for 2 MiB
            // instead of 512 times. A kernel without huge pages refuses.
            let _ = map.advise(Advice::HugePage);
        }
        Ok(Self {
            path,
            listed: None,
            map,
        })
    }

    /// Lets sockets borrow its pages.
    pub(super) fn lend(&mut self, files: &MappedFiles) {
        self.listed = Some(files.add(&self.map));
    }

    fn advise(&self, advice: Advice, offset: usize, len: usize) -> Result<(), StorageError> {
        let advised = self.map.advise_range(advice, offset, len);
        advised.map_err(|error| failed(self.path.clone(), "madvise", &error))
    }
}

impl Mapping for SealedMapping {
    fn bytes(&self) -> &[u8] {
        &self.map
    }

    fn populate(
        &self,
        offset: usize,
        len: usize,
        beside_writes: bool,
    ) -> Result<u64, StorageError> {
        check::window(&self.path, offset, len, self.map.len())?;
        if len == 0 {
            return Ok(0);
        }
        let (end, before) = (offset + len, read_by_this_thread());
        // PopulateRead needs Linux 5.14 or later. Its EFAULT stands for the SIGBUS that a touch
        // would have met.
        if beside_writes {
            // By itself the kernel reads ahead, as far as its settings for the disk go: with 8 MiB,
            // as some images have it, a write waits for tens of milliseconds.
            self.advise(Advice::Random, 0, self.map.len())?;
            for from in (offset..end).step_by(PIECE_BYTES) {
                let len = PIECE_BYTES.min(end - from);
                self.advise(Advice::WillNeed, from, len)?;
                self.advise(Advice::PopulateRead, from, len)?;
            }
        } else {
            self.advise(Advice::Normal, 0, self.map.len())?;
            self.advise(Advice::PopulateRead, offset, len)?;
        }
        touch(&self.map[offset..end]);
        Ok(read_by_this_thread().saturating_sub(before))
    }
}

/// Looks at each page. A host may give a virtual machine its memory at the first touch, and take back what is free.
/// The guest's kernel knows nothing of that fault, which else the shard would meet: 2 ms for a MiB
/// (`docs/performance/readers.md`, "The second reader").
fn touch(bytes: &[u8]) {
    let of_each_page = bytes.iter().step_by(PAGE_BYTES).chain(bytes.last());
    black_box(of_each_page.fold(0, |seen, byte| seen | byte));
}

/// How many bytes the calling thread has had disks read (`ru_inblock`, getrusage(2)).
fn read_by_this_thread() -> u64 {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes no more than a `rusage`. That is all integers, so its zeros are valid, too,
    // should the call be refused.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr());
        usage.assume_init()
    };
    u64::try_from(usage.ru_inblock).unwrap_or(0) * 512
}

fn failed(path: String, call: &'static str, error: &std::io::Error) -> StorageError {
    let reason = error.to_string();
    match error.kind() {
        std::io::ErrorKind::OutOfMemory => StorageError::Resources { path, reason },
        _ => StorageError::Io { path, call, reason },
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd;
    use std::os::unix::fs::FileExt;

    use super::*;

    /// Anonymous memory stands in for what a host keeps back: it, too, comes at the first touch.
    #[test]
    fn each_page_of_a_window_is_touched_and_no_other() {
        let page = rustix::param::page_size();
        let map = MmapOptions::new().len(6 * page).map_anon().unwrap();
        // A kernel without huge pages refuses.
        let _ = map.advise(Advice::NoHugePage);
        touch(&map[2 * page - 1..=4 * page]);
        // Eight bytes for each page, the highest bit of which says that it is there (proc_pid_pagemap(5)).
        let (pages, mut entries) = (File::open("/proc/self/pagemap").unwrap(), [[0; 8]; 6]);
        let at = map.as_ptr().addr() / page * 8;
        pages
            .read_exact_at(entries.as_flattened_mut(), at as u64)
            .unwrap();
        let present = entries.map(|it| u64::from_ne_bytes(it) >> 63);
        assert_eq!(present, [0, 1, 1, 1, 1, 0]);
    }

    /// What a failing disk or a cut file does to a mapping, and what makes it an error.
    #[test]
    fn populate_reports_what_a_touch_would_die_of() {
        let mut file = tempfile::tempfile().unwrap();
        std::io::Write::write_all(&mut file, &[7; 64 << 10]).unwrap();
        let fd = file.as_fd().try_clone_to_owned().unwrap();
        let mapping = SealedMapping::new("a".to_owned(), &fd, 64 << 10).unwrap();
        for beside_writes in [false, true] {
            mapping.populate(0, 64 << 10, beside_writes).unwrap();
        }
        assert!(mapping.bytes().iter().all(|byte| *byte == 7));
        File::set_len(&file, 8 << 10).unwrap();
        for beside_writes in [false, true] {
            mapping.populate(0, 8 << 10, beside_writes).unwrap();
            let populated = mapping.populate(32 << 10, 4096, beside_writes);
            assert!(
                matches!(populated, Err(StorageError::Io { .. })),
                "{populated:?}"
            );
        }
    }
}
