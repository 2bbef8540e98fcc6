//! Reading around what a disk refuses (F19).

use std::ops::Range;

use highwater_record::Buffer;

use super::{Blocking, OpenFile, bytes_of};
use crate::storage::{Op, Storage, StorageError};

/// The blocks of one file that the disk did not deliver. A block is as long as the storage's alignment.
#[derive(Debug, Clone, Default)]
pub(crate) struct BadBlocks(Vec<Range<u64>>);

impl BadBlocks {
    /// Where the first one starts.
    pub(crate) fn first(&self) -> Option<u64> {
        self.0.iter().map(|block| block.start).min()
    }

    pub(crate) fn touch(&self, bytes: Range<u64>) -> bool {
        let mut blocks = self.0.iter();
        blocks.any(|block| block.start < bytes.end && bytes.start < block.end)
    }
}

/// A [salvage](Blocking::salvage) that is under way.
pub(super) struct Salvage {
    bytes_left: u64,
    bad: BadBlocks,
}

impl<S: Storage> Blocking<'_, S> {
    /// Has `read` read one file, with zeros for blocks that the disk refuses, as long as `bytes_left` pays for them.
    /// Those zeros do not say that nothing was written there: the caller has to judge that.
    pub(crate) fn salvage<T, E>(
        &mut self,
        bytes_left: &mut u64,
        read: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<(T, BadBlocks), E> {
        self.salvage = Some(Salvage {
            bytes_left: *bytes_left,
            bad: BadBlocks::default(),
        });
        let result = read(self);
        let salvage = self.salvage.take().expect("they are not nested");
        *bytes_left = salvage.bytes_left;
        Ok((result?, salvage.bad))
    }

    /// Makes up for a read that has failed, block by block. Nothing may be in flight.
    pub(super) fn read_around(
        &mut self,
        open: &OpenFile,
        offset: u64,
        len: usize,
        error: StorageError,
    ) -> Result<Buffer, StorageError> {
        if self.salvage.is_none() || !matches!(error, StorageError::Io { .. }) {
            return Err(error);
        }
        let mut bytes = Vec::new();
        for at in (offset..open.len.min(offset + len as u64)).step_by(self.alignment()) {
            bytes.extend_from_slice(&self.block_or_zeros(open, at)?);
        }
        Ok(Buffer::from(bytes))
    }

    fn block_or_zeros(&mut self, open: &OpenFile, offset: u64) -> Result<Buffer, StorageError> {
        let (file, len) = (open.file, self.alignment());
        let read = || Op::Read { file, offset, len };
        let error = match self.run(read()).or_else(|_| self.run(read())) {
            Err(error @ StorageError::Io { .. }) => error,
            other => return other.map(bytes_of),
        };
        let salvage = self.salvage.as_mut().expect("the caller has asked");
        let block = offset..offset + len as u64;
        if !salvage.bad.0.contains(&block) {
            salvage.bytes_left = salvage.bytes_left.checked_sub(len as u64).ok_or(error)?;
            salvage.bad.0.push(block);
        }
        let rest = usize::try_from(open.len - offset).unwrap_or(len);
        Ok(Buffer::from(vec![0; len.min(rest)]))
    }
}
