//! Operations that are waited for: start-up and tools only.

mod opener;
mod salvage;

use std::collections::BTreeMap;

use highwater_record::Buffer;

use crate::ids::GroupId;
use crate::paths;
use crate::scan::ReadAt;
use crate::storage::{Completion, DirEntry, FileId, Op, Output, Storage, StorageError, Token};

pub(crate) use opener::{Opener, Peek};
pub(crate) use salvage::BadBlocks;
use salvage::Salvage;

/// So many files or directories are worked on at a time: the storage on io_uring has as many threads.
pub(crate) const SIDE_BY_SIDE: usize = 16;

/// How much one read asks for at most, in bytes.
const READ_BYTES: usize = 8 << 20;

/// How many reads a [`ReadAhead`] has under way behind the one that is waited for.
const READS_AHEAD: usize = 3;

/// Runs operations to their end.
pub(crate) struct Blocking<'a, S> {
    storage: &'a mut S,
    completions: Vec<Completion>,
    salvage: Option<Salvage>,
}

impl<'a, S: Storage> Blocking<'a, S> {
    /// Takes the storage over for a while.
    ///
    /// # Panics
    ///
    /// If something is in flight on it.
    pub(crate) fn new(storage: &'a mut S) -> Blocking<'a, S> {
        assert_eq!(storage.in_flight(), 0, "nothing may be in flight");
        Blocking {
            storage,
            completions: Vec::new(),
            salvage: None,
        }
    }

    pub(crate) fn alignment(&self) -> usize {
        self.storage.alignment()
    }

    /// Runs operations side by side, and gives the first error if any fails.
    pub(crate) fn run_all(
        &mut self,
        ops: impl IntoIterator<Item = Op>,
    ) -> Result<Vec<Output>, StorageError> {
        self.run_each(ops).into_iter().collect()
    }

    fn run_each(&mut self, ops: impl IntoIterator<Item = Op>) -> Vec<Result<Output, StorageError>> {
        let mut results = Vec::new();
        for (op, number) in ops.into_iter().zip(0..) {
            self.storage.submit(Token(number), op);
            results.push(None);
        }
        while results.iter().any(Option::is_none) {
            self.storage.wait();
            self.storage.poll(&mut self.completions);
            for Completion { token, result } in self.completions.drain(..) {
                let at = usize::try_from(token.0).expect("tokens count what was submitted");
                results[at] = Some(result);
            }
        }
        let all = results.into_iter().flatten();
        all.collect()
    }

    pub(crate) fn run(&mut self, op: Op) -> Result<Output, StorageError> {
        let mut outputs = self.run_all([op])?;
        Ok(outputs.pop().expect("one operation gives one output"))
    }

    /// Runs an operation that answers nothing but that it is done.
    pub(crate) fn done(&mut self, op: Op) -> Result<(), StorageError> {
        self.run(op).map(|_| ())
    }

    pub(crate) fn list(&mut self, path: &str) -> Result<Vec<DirEntry>, StorageError> {
        let path = path.to_owned();
        self.run(Op::List { path }).map(entries_of)
    }

    /// What each group's directory holds; nothing where there is none.
    pub(crate) fn list_groups(
        &mut self,
        groups: &[GroupId],
    ) -> Result<Vec<Vec<DirEntry>>, StorageError> {
        let listed = groups.chunks(SIDE_BY_SIDE).flat_map(|some| {
            let paths = some.iter().copied().map(paths::group_dir);
            self.run_each(paths.map(|path| Op::List { path }))
        });
        let listed = listed.map(|result| match result {
            Err(StorageError::NotFound { .. }) => Ok(Vec::new()),
            other => other.map(entries_of),
        });
        listed.collect()
    }

    pub(crate) fn open(&mut self, path: &str, write: bool) -> Result<OpenFile, StorageError> {
        let path = path.to_owned();
        self.run(Op::Open { path, write }).map(file_of)
    }

    pub(crate) fn open_all(
        &mut self,
        paths: impl Iterator<Item = String>,
        write: bool,
    ) -> Result<Vec<OpenFile>, StorageError> {
        let opened = self.run_all(paths.map(|path| Op::Open { path, write }))?;
        Ok(opened.into_iter().map(file_of).collect())
    }

    pub(crate) fn close_all(&mut self, files: Vec<OpenFile>) -> Result<(), StorageError> {
        let closes = files.into_iter().map(|it| Op::Close { file: it.file });
        self.run_all(closes).map(drop)
    }

    pub(crate) fn close(&mut self, file: FileId) -> Result<(), StorageError> {
        self.done(Op::Close { file })
    }

    pub(crate) fn sync_dir(&mut self, path: &str) -> Result<(), StorageError> {
        let path = path.to_owned();
        self.done(Op::SyncDir { path })
    }

    pub(crate) fn unlink(&mut self, path: &str) -> Result<(), StorageError> {
        let path = path.to_owned();
        self.done(Op::Unlink { path })
    }

    /// A whole file; nothing if it is not there.
    pub(crate) fn read_whole(&mut self, path: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let open = match self.open(path, false) {
            Ok(open) => open,
            Err(StorageError::NotFound { .. }) => return Ok(None),
            Err(other) => return Err(other),
        };
        let len = usize::try_from(open.len.max(1)).unwrap_or(usize::MAX / 2);
        let read = self
            .reader(&open)
            .read_at(0, len.next_multiple_of(READ_BYTES));
        self.close(open.file)?;
        Ok(Some(read?.to_vec()))
    }

    pub(crate) fn reader<'b>(&'b mut self, open: &'b OpenFile) -> FileReader<'b, 'a, S> {
        FileReader { io: self, open }
    }

    pub(crate) fn read_ahead<'b>(&'b mut self, open: &'b OpenFile) -> ReadAhead<'b, 'a, S> {
        ReadAhead {
            io: self,
            open,
            reads: BTreeMap::new(),
        }
    }
}

/// An open file.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) file: FileId,
    pub(crate) len: u64,
    pub(crate) read_only: bool,
    /// What an [`Opener`] has read of it, and where.
    peeked: Vec<(u64, Buffer)>,
}

impl OpenFile {
    /// What a read would give, if that is here already.
    fn peeked(&self, offset: u64, len: usize) -> Option<Buffer> {
        let end = self.len.min(offset + len as u64);
        self.peeked.iter().find_map(|(start, bytes)| {
            let within = |at: u64| usize::try_from(at.checked_sub(*start)?).ok();
            let range = within(offset)?..within(end)?;
            bytes.get(range.clone()).map(|_| bytes.slice(range))
        })
    }
}

/// Reads one file, waiting for each read.
pub(crate) struct FileReader<'b, 'a, S> {
    io: &'b mut Blocking<'a, S>,
    open: &'b OpenFile,
}

impl<S: Storage> FileReader<'_, '_, S> {
    fn read_once(&mut self, offset: u64, len: usize) -> Result<Buffer, StorageError> {
        if let Some(bytes) = self.open.peeked(offset, len) {
            return Ok(bytes);
        }
        let file = self.open.file;
        let read = self.io.run(Op::Read { file, offset, len }).map(bytes_of);
        read.or_else(|error| self.io.read_around(self.open, offset, len, error))
    }
}

impl<S: Storage> ReadAt for FileReader<'_, '_, S> {
    fn read_at(&mut self, offset: u64, len: usize) -> Result<Buffer, StorageError> {
        if len <= READ_BYTES {
            return self.read_once(offset, len);
        }
        let mut bytes = Vec::new();
        while bytes.len() < len {
            let done = u64::try_from(bytes.len()).expect("a length fits into 64 bits");
            let part = self.read_once(offset + done, READ_BYTES.min(len - bytes.len()))?;
            if part.is_empty() {
                break;
            }
            bytes.extend_from_slice(&part);
            if part.len() % self.align() != 0 {
                break;
            }
        }
        Ok(Buffer::from(bytes))
    }

    fn align(&self) -> usize {
        self.io.alignment()
    }
}

/// Reads one file in pieces of one length, and asks for the next ones before they are wanted.
pub(crate) struct ReadAhead<'b, 'a, S: Storage> {
    io: &'b mut Blocking<'a, S>,
    open: &'b OpenFile,
    /// By offset, which is their token; nothing while under way.
    reads: BTreeMap<u64, Option<Result<Output, StorageError>>>,
}

impl<S: Storage> ReadAhead<'_, '_, S> {
    /// Waits for the reads up to and with that at `offset`.
    fn wait_through(&mut self, offset: u64) {
        while self.reads.range(..=offset).any(|(_, it)| it.is_none()) {
            self.io.storage.wait();
            self.io.storage.poll(&mut self.io.completions);
            for Completion { token, result } in self.io.completions.drain(..) {
                self.reads.insert(token.0, Some(result));
            }
        }
    }
}

impl<S: Storage> ReadAt for ReadAhead<'_, '_, S> {
    fn read_at(&mut self, offset: u64, len: usize) -> Result<Buffer, StorageError> {
        if let Some(bytes) = self.open.peeked(offset, len) {
            return Ok(bytes);
        }
        let (file, storage) = (self.open.file, &mut self.io.storage);
        for offset in (offset..self.open.len).step_by(len).take(1 + READS_AHEAD) {
            self.reads.entry(offset).or_insert_with(|| {
                storage.submit(Token(offset), Op::Read { file, offset, len });
                None
            });
        }
        storage.flush();
        self.wait_through(offset);
        self.reads.retain(|&at, _| at >= offset);
        match self.reads.remove(&offset).flatten() {
            Some(Ok(read)) => Ok(bytes_of(read)),
            Some(Err(error)) => {
                self.wait_through(u64::MAX);
                self.io.read_around(self.open, offset, len, error)
            }
            None => Ok(Buffer::new()),
        }
    }

    fn align(&self) -> usize {
        self.io.alignment()
    }
}

impl<S: Storage> Drop for ReadAhead<'_, '_, S> {
    fn drop(&mut self) {
        self.wait_through(u64::MAX);
    }
}

fn bytes_of(output: Output) -> Buffer {
    match output {
        Output::Read(bytes) => bytes,
        other => unreachable!("a read answered {other:?}"),
    }
}

fn entries_of(output: Output) -> Vec<DirEntry> {
    match output {
        Output::Listed(entries) => entries,
        other => unreachable!("a listing answered {other:?}"),
    }
}

fn file_of(output: Output) -> OpenFile {
    match output {
        Output::Opened {
            file,
            len,
            read_only,
        } => OpenFile {
            file,
            len,
            read_only,
            peeked: Vec::new(),
        },
        other => unreachable!("opening answered {other:?}"),
    }
}
