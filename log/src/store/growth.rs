//! A small file grows, where the next one would only be reserved anew.
//!
//! To leave a file for another takes six syncs at least: of the new file and two directories, and of the old
//! one's footer, length and mode. That is nothing for 100 MB, and a third of all work where a thousand
//! groups have files of a few. To grow takes one call and no sync, for the same blocks.
//!
//! It grows once. An inode of ext4 has room for four extents, two of which a write into reserved blocks
//! takes: a file of three stretches has them in a block of their own, and each sync writes that, too.

use super::again::pause_after;
use super::{Action, Store};
use crate::ids::GroupId;
use crate::prepare::Preparing;
use crate::storage::{Op, Output, Storage, StorageError};

impl<S: Storage> Store<S> {
    /// Has the file that a group writes made as long as it [can be](crate::group::Group::grown_len). It is
    /// not left before that is over, since no other is made meanwhile.
    pub(super) fn grow_file(&mut self, group: GroupId, len: u64) {
        let state = self.groups.get_mut(&group);
        let state = state.expect("the caller looked it up");
        let active = state.active.as_ref().expect("it can grow");
        let (file, by) = (active.open_file(), len - active.len);
        state.preparing = Preparing::Growing { by };
        self.making += 1;
        self.submit(Action::Grow(group), Op::Grow { file, len });
    }

    pub(super) fn growth_completed(
        &mut self,
        group: GroupId,
        result: Result<Output, StorageError>,
    ) {
        self.dirty.insert(group);
        match result {
            Ok(_) => {}
            Err(error) if pause_after(&error).is_some() => {
                return self.prepare_later(group, &error);
            }
            Err(error) => return self.fail(error),
        }
        self.making -= 1;
        self.counters.files_grown += 1;
        let state = self.groups.get_mut(&group);
        state.expect("a group outlives its operations").grew();
    }
}
