//! A write, laid out for the disk.
//!
//! A group has one on its way at a time, and its disk rests until the next is handed over. To copy a MiB of
//! small bodies takes a quarter as long as to write it. So the next write is laid out while they come, in
//! stretches, each as if it were a write of its own.

use highwater_record::Buffer;

use super::stage::BeginPlan;
use crate::entry::Position;
use crate::ids::{Sequence, WriteId};
use crate::storage::{FileId, Op};
use crate::store::tail::Shared;

/// Frames in the memory that the disk takes them from.
#[derive(Debug)]
pub(crate) struct Write {
    /// The file.
    pub(crate) sequence: Sequence,
    /// The oldest write id that it holds anything of.
    pub(crate) first_write: WriteId,
    /// The end of the log once it is durable; a cut lowers it, a base voids it.
    pub(crate) through: Option<Position>,
    /// The `begin` in it, if it is a file's first write.
    pub(crate) begin: Option<BeginPlan>,
    /// How many entries it holds.
    pub(crate) entries: u64,
    /// How many bytes those have.
    pub(crate) body_bytes: usize,
    /// How many bytes of memory it takes up alone.
    pub(crate) buffer_bytes: usize,
    /// Memory that it shares with others, since its entries lie where they came to.
    pub(crate) shared: Vec<Shared>,
    /// What to write, in its pieces, kept in case that there is no room at the first try.
    pub(crate) data: Vec<Buffer>,
    pub(crate) file: FileId,
    pub(crate) offset: u64,
    /// Whether it found no room and waits to be tried again.
    pub(crate) again: bool,
}

impl Write {
    /// What the disk is asked for.
    pub(crate) fn op(&self) -> Op {
        let (file, offset) = (self.file, self.offset);
        match &self.data[..] {
            [data] => Op::Write {
                file,
                offset,
                data: data.clone(),
            },
            pieces => Op::Gather {
                file,
                offset,
                pieces: pieces.to_vec(),
            },
        }
    }

    /// How many bytes go to the disk.
    pub(crate) fn bytes(&self) -> usize {
        self.data.iter().map(|piece| piece.len()).sum()
    }

    /// Goes on with what was laid out right behind it. A block in which this ends and that begins is
    /// taken from there, where it has the bytes of both.
    pub(super) fn extend(&mut self, more: Write) {
        assert_eq!(self.sequence, more.sequence, "a write goes into one file");
        let kept = usize::try_from(more.offset - self.offset).expect("no more than it has");
        let twice = self.bytes() - kept;
        let last = self.data.pop().expect("a write is not empty");
        if twice < last.len() {
            self.data.push(last.slice(..last.len() - twice));
        }
        self.data.extend(more.data);
        self.through = more.through;
        self.entries += more.entries;
        self.body_bytes += more.body_bytes;
        self.buffer_bytes += more.buffer_bytes;
        self.shared.extend(more.shared);
    }
}
