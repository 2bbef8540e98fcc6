//! From bytes of a mapping back to their file, so that a socket can borrow its pages instead of a copy
//! (sendfile(2)).
//!
//! A socket keeps such pages until its peer has them, and on loopback until that has read them. Nobody is
//! told when. So they must never change: the log does not recycle a file of [`LARGE_FILE_BYTES`] or more
//! that it has mapped. A later life cannot know of that; but only those files are lent that are written past the
//! page cache, which takes pages from a file and leaves them as they are.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// From which size on a sealed file is worth a descriptor beside its mapping, in bytes: to be read directly first,
/// and to be lent.
pub(crate) const LARGE_FILE_BYTES: u64 = 16 << 20;

/// The large files of a [`DataDirectory`](super::DataDirectory) that are mapped. Clones are the same list.
#[derive(Debug, Clone, Default)]
pub struct MappedFiles(Arc<Mutex<BTreeMap<Address, Mapped>>>);

type Address = usize;

#[derive(Debug)]
struct Mapped {
    len: usize,
    file: Arc<OwnedFd>,
}

/// Bytes of a mapping, as a part of their file.
#[derive(Debug)]
pub struct FileSpan<'a> {
    bytes: &'a [u8],
    file: Arc<OwnedFd>,
    offset: u64,
}

/// Keeps a mapping on the list. It must be dropped before that is unmapped: the address may come again.
#[derive(Debug)]
pub(super) struct Listed {
    files: MappedFiles,
    start: Address,
}

impl MappedFiles {
    /// Where these bytes lie in a file, if they are of a mapping of one.
    #[must_use]
    pub fn find<'a>(&self, bytes: &'a [u8]) -> Option<FileSpan<'a>> {
        let address = bytes.as_ptr().addr();
        let list = self.list();
        let (start, mapped) = list.range(..=address).next_back()?;
        let offset = address - start;
        (offset + bytes.len() <= mapped.len).then(|| FileSpan {
            bytes,
            file: Arc::clone(&mapped.file),
            offset: offset as u64,
        })
    }

    /// `mapping` is all of `file`.
    pub(super) fn add(&self, mapping: &[u8], file: OwnedFd) -> Listed {
        let (start, len, file) = (mapping.as_ptr().addr(), mapping.len(), Arc::new(file));
        self.list().insert(start, Mapped { len, file });
        let files = self.clone();
        Listed { files, start }
    }

    fn list(&self) -> MutexGuard<'_, BTreeMap<Address, Mapped>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        // To close a file that was unlinked frees its blocks: not under the lock.
        let mapped = self.files.list().remove(&self.start);
        drop(mapped);
    }
}

impl FileSpan<'_> {
    /// Lends the socket as many of the bytes as it takes, and says how many. **Blocks** where pages have left
    /// the memory since they were populated.
    ///
    /// # Errors
    ///
    /// Those of sendfile(2), [`io::ErrorKind::WouldBlock`] among them.
    pub fn send(&self, socket: impl AsFd) -> io::Result<usize> {
        let mut offset = self.offset;
        let sent = rustix::fs::sendfile(socket, &self.file, Some(&mut offset), self.bytes.len());
        Ok(sent?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Else whatever gets that address next would be sent from the wrong file.
    #[test]
    fn bytes_are_found_within_their_mapping_and_while_it_is_listed() {
        let (files, memory) = (MappedFiles::default(), [0; 300]);
        let listed = files.add(&memory[100..200], tempfile::tempfile().unwrap().into());
        let offset = |bytes| files.find(bytes).map(|span| span.offset);
        assert_eq!(offset(&memory[100..200]), Some(0));
        assert_eq!(offset(&memory[150..160]), Some(50));
        assert_eq!(offset(&memory[99..150]), None);
        assert_eq!(offset(&memory[150..201]), None);
        drop(listed);
        assert_eq!(offset(&memory[150..160]), None);
    }
}
