//! Reads back the [last block](LastBlock) of a file, for the first write of a group that had let go of it.

use super::again::pause_after;
use super::{Action, Store};
use crate::group::last_block::LastBlock;
use crate::ids::GroupId;
use crate::storage::{FileId, Op, Output, Storage, StorageError};

impl<S: Storage> Store<S> {
    /// Asks for it, unless that was done.
    pub(super) fn read_last_block(&mut self, group: GroupId) {
        let state = self.groups.get_mut(&group);
        let active = state.and_then(|state| state.active.as_mut());
        let active = active.expect("the caller has a write for it");
        let LastBlock::OnDisk(sum) = active.last_block else {
            return;
        };
        active.last_block = LastBlock::Reading(sum);
        let (file, len) = (active.open_file(), self.align);
        let offset = active.position - u64::try_from(sum.len).expect("less than a block");
        self.readers.begin(file);
        self.counters.last_block_reads += 1;
        self.submit(
            Action::LastBlock(group, file),
            Op::Read { file, offset, len },
        );
    }

    pub(super) fn last_block_completed(
        &mut self,
        group: GroupId,
        file: FileId,
        result: Result<Output, StorageError>,
    ) {
        if self.readers.end(file) {
            self.close(file);
        }
        let state = self.groups.get_mut(&group);
        let active = state.and_then(|state| state.active.as_mut());
        // A cut, a base or a removal does not wait for it.
        let Some(active) = active.filter(|active| active.file == Some(file)) else {
            return;
        };
        let LastBlock::Reading(sum) = active.last_block else {
            unreachable!("the file was written without its last block");
        };
        if let Some(pause) = result.as_ref().err().and_then(pause_after) {
            active.last_block = LastBlock::OnDisk(sum);
            // The cache gives way to it as to the write.
            drop(self.buffer_before_cache(self.align));
            return self.wait_for(group, pause);
        }
        active.last_block = match &result {
            Ok(Output::Read(block)) => LastBlock::verified(block, sum),
            _ => LastBlock::Lost,
        };
        if active.last_block.is_lost() {
            let (file, error) = (active.sequence.0, result.err());
            tracing::warn!(
                group = group.0,
                file,
                ?error,
                "a file is left: its last block is bad"
            );
        }
        self.dirty.insert(group);
    }
}
