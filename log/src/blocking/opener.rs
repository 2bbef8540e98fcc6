//! Many files, opened some at a time.
//!
//! A start looks at the two ends of each file, and a node may have tens of thousands. One after the
//! other, it would do little but wait for threads and for the disk.

use std::collections::VecDeque;

use super::{Blocking, OpenFile, SIDE_BY_SIDE, bytes_of};
use crate::format::BLOCK;
use crate::storage::{Op, Storage, StorageError};

/// An unsealed file of so many bytes at most is read whole at once, as those of quiet groups are.
const SMALL_BYTES: usize = 128 << 10;

/// What is read of a file as soon as it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peek {
    /// Its first block.
    Identity,
    /// What tells where it begins and whether it is sealed.
    Ends,
}

impl Peek {
    /// Offsets and lengths.
    fn ranges(self, open: &OpenFile, block: usize) -> Vec<(u64, usize)> {
        let last = open.len.saturating_sub(1);
        match self {
            Peek::Identity => vec![(0, block)],
            Peek::Ends if !open.read_only && open.len <= SMALL_BYTES as u64 => {
                vec![(0, SMALL_BYTES)]
            }
            Peek::Ends => vec![(0, 2 * block), (last - last % block as u64, block)],
        }
    }
}

/// Opens files for reading, in the order of their paths.
pub(crate) struct Opener {
    peek: Peek,
    paths: VecDeque<String>,
    open: Vec<OpenFile>,
    /// How many of `open` were handed out.
    given: usize,
}

impl Opener {
    pub(crate) fn new(paths: impl IntoIterator<Item = String>, peek: Peek) -> Opener {
        Opener {
            peek,
            paths: paths.into_iter().collect(),
            open: Vec::new(),
            given: 0,
        }
    }

    /// The next file.
    ///
    /// # Panics
    ///
    /// If there is none.
    pub(crate) fn next<S: Storage>(
        &mut self,
        io: &mut Blocking<'_, S>,
    ) -> Result<&OpenFile, StorageError> {
        if self.given == self.open.len() {
            io.close_all(std::mem::take(&mut self.open))?;
            let paths = self.paths.drain(..SIDE_BY_SIDE.min(self.paths.len()));
            (self.open, self.given) = (io.open_all(paths, false)?, 0);
            self.read_ends(io);
        }
        self.given += 1;
        Ok(&self.open[self.given - 1])
    }

    pub(crate) fn close<S: Storage>(self, io: &mut Blocking<'_, S>) -> Result<(), StorageError> {
        io.close_all(self.open)
    }

    fn read_ends<S: Storage>(&mut self, io: &mut Blocking<'_, S>) {
        let block = io.alignment().max(BLOCK);
        let (mut places, mut reads) = (Vec::new(), Vec::new());
        for (at, open) in self.open.iter().enumerate() {
            for (offset, len) in self.peek.ranges(open, block) {
                let file = open.file;
                places.push((at, offset));
                reads.push(Op::Read { file, offset, len });
            }
        }
        for ((at, offset), read) in places.into_iter().zip(io.run_each(reads)) {
            // Whoever needs what has failed reads it again, and judges that.
            if let Ok(read) = read {
                self.open[at].peeked.push((offset, bytes_of(read)));
            }
        }
    }
}
