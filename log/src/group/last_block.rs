//! What was written of the block that a file's next frame begins in.
//!
//! A disk takes whole blocks, so the next write has those bytes again, and they must be the same: they were
//! acknowledged. Among thousands, an idle group keeps only their checksum, and reads them back when it is written again.

use highwater_record::crc32c;

/// Where those bytes are.
#[derive(Debug)]
pub(crate) enum LastBlock {
    Held(Vec<u8>),
    OnDisk(Sum),
    /// The disk has been asked for them.
    Reading(Sum),
    /// It has given others, or none. The file is not written again.
    Lost,
}

/// What they are known by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sum {
    pub(crate) len: usize,
    crc: u32,
}

impl Sum {
    fn of(bytes: &[u8]) -> Sum {
        Sum {
            len: bytes.len(),
            crc: crc32c(bytes),
        }
    }
}

impl LastBlock {
    /// From what the disk has given for the block.
    pub(crate) fn verified(block: &[u8], sum: Sum) -> LastBlock {
        match block.get(..sum.len) {
            Some(bytes) if Sum::of(bytes) == sum => LastBlock::Held(bytes.to_vec()),
            _ => LastBlock::Lost,
        }
    }

    /// For a write that [can be made](super::next::Need::Write).
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            LastBlock::Held(bytes) => bytes,
            other => unreachable!("a write is laid out, and its first block is {other:?}"),
        }
    }

    /// A write was laid out that ends so.
    pub(super) fn replace(&mut self, bytes: &[u8]) {
        match self {
            LastBlock::Held(held) => bytes.clone_into(held),
            other => unreachable!("a write was laid out, and its first block is {other:?}"),
        }
    }

    pub(crate) const fn is_lost(&self) -> bool {
        matches!(self, LastBlock::Lost)
    }

    /// Keeps no room for more.
    pub(super) fn shrink(&mut self) {
        if let LastBlock::Held(bytes) = self {
            bytes.shrink_to_fit();
        }
    }

    /// Leaves them to the disk, which must have them by now.
    pub(super) fn release(&mut self) {
        if let LastBlock::Held(bytes) = self
            && !bytes.is_empty()
        {
            *self = LastBlock::OnDisk(Sum::of(bytes));
        }
    }
}
