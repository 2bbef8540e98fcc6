//! Sockets borrow the pages of mapped files instead of a copy: vmsplice(2) puts them into a pipe, and splice(2)
//! from there into the socket. Frames' headers lie between a file's batches, so sendfile(2) would take a call, and a
//! TCP segment, for each.
//!
//! A socket keeps such pages until its peer has them, and on loopback until that has read them. Nobody is
//! told when. So they must never change: the log does not recycle a file of [`LARGE_FILE_BYTES`] or more
//! that it has mapped. A later life cannot know of that; but only those files are lent that are written past the
//! page cache, which takes pages from a file and leaves them as they are.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::io::{Errno, writev};
use rustix::pipe::{self, IoSliceRaw, PipeFlags, SpliceFlags};

/// From which size on a sealed file is read directly first, and lent later, in bytes.
pub(crate) const LARGE_FILE_BYTES: u64 = 16 << 20;

/// How many bytes chunks in a row must have to be lent: they take system calls of their own.
const RUN_BYTES_MIN: usize = 48 << 10;

/// How many they must have on average: to look up a page costs about as much as to copy half of one.
const CHUNK_BYTES_MIN: usize = 4 << 10;

/// The most that Linux lets anybody's pipe hold by default (`pipe-max-size`, pipe(7)).
const PIPE_BYTES: usize = 1 << 20;

/// The most that the page cache keeps in one piece, in bytes (`MAX_PAGECACHE_ORDER` in Linux's `pagemap.h`).
///
/// A file that is cut at a multiple of it loses its pages as one that is unlinked does: borrowers keep them. A cut
/// through such a piece zeroes the rest of it, for borrowers too.
pub(crate) fn folio_bytes_max() -> u64 {
    (rustix::param::page_size() as u64) << 11
}

/// The large files of a [`DataDirectory`](super::DataDirectory) that are mapped. Clones are the same list.
#[derive(Debug, Clone, Default)]
pub struct MappedFiles(Arc<Mutex<Lengths>>);

/// Of mappings, by where they begin.
type Lengths = BTreeMap<Address, usize>;

type Address = usize;

/// Keeps a mapping on the list. It must be dropped before that is unmapped: the address may come again.
#[derive(Debug)]
pub(super) struct Listed {
    files: MappedFiles,
    start: Address,
}

impl MappedFiles {
    /// Whether these bytes lie in the mapping of one.
    #[must_use]
    pub fn contains(&self, bytes: &[u8]) -> bool {
        let address = bytes.as_ptr().addr();
        let list = self.list();
        let mapping = list.range(..=address).next_back();
        mapping.is_some_and(|(start, len)| address + bytes.len() <= start + len)
    }

    /// The first chunks in a row that may be lent, and are worth it.
    fn first_run(&self, chunks: &[IoSlice<'_>]) -> Option<Range<usize>> {
        let mut start = 0;
        for run in chunks.split(|chunk| !self.contains(chunk)) {
            let bytes: usize = run.iter().map(|chunk| chunk.len()).sum();
            if bytes >= RUN_BYTES_MIN.max(run.len() * CHUNK_BYTES_MIN) {
                return Some(start..start + run.len());
            }
            start += run.len() + 1;
        }
        None
    }

    pub(super) fn add(&self, mapping: &[u8]) -> Listed {
        let start = mapping.as_ptr().addr();
        self.list().insert(start, mapping.len());
        let files = self.clone();
        Listed { files, start }
    }

    fn list(&self) -> MutexGuard<'_, Lengths> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.files.list().remove(&self.start);
    }
}

/// Writes to sockets, any number of them, and lends them what lies in [`MappedFiles`].
#[derive(Debug)]
pub struct Lender {
    files: MappedFiles,
    /// Empty. One with anything left in it is closed, or the next socket would get another's bytes.
    pipe: Option<Pipe>,
}

impl Lender {
    /// It takes two descriptors when it first lends.
    #[must_use]
    pub fn new(files: MappedFiles) -> Lender {
        Lender { files, pipe: None }
    }

    /// As writev(2): gives the socket some of the first bytes, and says how many. **Blocks** where pages have left
    /// the memory since they were populated.
    ///
    /// # Errors
    ///
    /// Those of writev(2), [`io::ErrorKind::WouldBlock`] among them. What cannot be lent, for want of a pipe or because
    /// a sandbox refuses the calls, is copied.
    pub fn write(&mut self, socket: impl AsFd, chunks: &[IoSlice<'_>]) -> io::Result<usize> {
        let socket = socket.as_fd();
        let written = match self.files.first_run(chunks) {
            Some(run) if run.start == 0 => match self.lend(socket, &chunks[run]) {
                Err(error) if error != Errno::AGAIN => writev(socket, chunks),
                lent => lent,
            },
            Some(run) => writev(socket, &chunks[..run.start]),
            None => writev(socket, chunks),
        };
        Ok(written?)
    }

    /// The socket has got nothing if it fails.
    fn lend(&mut self, socket: BorrowedFd<'_>, chunks: &[IoSlice<'_>]) -> Result<usize, Errno> {
        let pipe = self.pipe.take().map_or_else(Pipe::new, Ok)?;
        let held = pipe.fill(chunks)?;
        let sent = pipe::splice(&pipe.reader, None, socket, None, held, SpliceFlags::empty())?;
        self.pipe = (sent == held).then_some(pipe);
        Ok(sent)
    }
}

#[derive(Debug)]
struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
}

impl Pipe {
    fn new() -> Result<Pipe, Errno> {
        let (reader, writer) = pipe::pipe_with(PipeFlags::CLOEXEC)?;
        pipe::fcntl_setpipe_size(&writer, PIPE_BYTES)?;
        Ok(Pipe { reader, writer })
    }

    /// Takes as many of the pages as it has room for, and says how many bytes those are.
    #[expect(
        unsafe_code,
        reason = "the same call writes to memory, at a pipe's other end"
    )]
    fn fill(&self, chunks: &[IoSlice<'_>]) -> Result<usize, Errno> {
        let chunks: Vec<_> = chunks.iter().map(|it| IoSliceRaw::from_slice(it)).collect();
        // SAFETY: at the end that is written to the chunks are only read, and nothing is gifted. The kernel holds
        // their pages by references of its own, so they may be unmapped afterwards.
        unsafe { pipe::vmsplice(&self.writer, &chunks, SpliceFlags::NONBLOCK) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Else whatever gets that address next would be lent, and may change.
    #[test]
    fn bytes_are_found_within_their_mapping_and_while_it_is_listed() {
        let (files, memory) = (MappedFiles::default(), [0; 300]);
        let listed = files.add(&memory[100..200]);
        let found = [100..200, 150..160, 99..150, 150..201].map(|it| files.contains(&memory[it]));
        assert_eq!(found, [true, true, false, false]);
        drop(listed);
        assert!(!files.contains(&memory[150..160]));
    }

    #[test]
    fn a_run_is_of_mapped_chunks_that_are_enough_and_not_tiny() {
        let (files, memory) = (MappedFiles::default(), vec![0; 2 * RUN_BYTES_MIN]);
        let (mapped, other) = memory.split_at(RUN_BYTES_MIN);
        let _listed = files.add(mapped);
        let (half, tiny) = (&mapped[RUN_BYTES_MIN / 2..], &mapped[1..CHUNK_BYTES_MIN]);
        let [other, half, tiny] = [other, half, tiny].map(IoSlice::new);
        assert_eq!(files.first_run(&[half, tiny, half, other]), Some(0..3));
        assert_eq!(
            files.first_run(&[other, half, other, half, half]),
            Some(3..5)
        );
        assert_eq!(files.first_run(&[half, other, half]), None);
        assert_eq!(files.first_run(&[tiny; 64]), None);
    }

    /// What a new socket gets of one write.
    fn sent(lender: &mut Lender, bytes: &[u8]) -> Vec<u8> {
        let (sending, mut receiving) = UnixStream::pair().unwrap();
        sending.set_nonblocking(true).unwrap();
        let written = lender.write(sending, &[IoSlice::new(bytes)]).unwrap();
        let mut received = Vec::new();
        assert_eq!(receiving.read_to_end(&mut received).unwrap(), written);
        received
    }

    #[test]
    fn what_a_full_or_closed_socket_has_not_taken_goes_to_no_other() {
        let files = MappedFiles::default();
        let (first, second) = (vec![1; PIPE_BYTES], vec![2; RUN_BYTES_MIN]);
        let _listed = [files.add(&first), files.add(&second)];
        let mut lender = Lender::new(files);
        let (socket, peer) = UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut write_until_refused = || loop {
            let written = lender.write(&socket, &[IoSlice::new(&first)]);
            assert!(sent(&mut lender, &second) == second);
            if let Err(error) = written {
                return error.kind();
            }
        };
        assert_eq!(write_until_refused(), io::ErrorKind::WouldBlock);
        drop(peer);
        assert_eq!(write_until_refused(), io::ErrorKind::BrokenPipe);
    }

    #[test]
    fn what_the_kernel_does_not_lend_is_copied() {
        let (files, bytes) = (MappedFiles::default(), vec![1; RUN_BYTES_MIN]);
        let _listed = files.add(&bytes);
        let [reader, writer] = [(); 2].map(|()| tempfile::tempfile().unwrap().into());
        let pipe = Some(Pipe { reader, writer });
        assert!(sent(&mut Lender { files, pipe }, &bytes) == bytes);
    }
}
