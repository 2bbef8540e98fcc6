//! What an owner that is about to end can do for its next life.
//!
//! None of it is needed for recovery, and none of it is final: each step leaves what a running store may leave
//! too, and a group that is written to afterwards begins a new file, as after a start.

use super::Store;
use crate::group::segment::SegmentState;
use crate::ids::GroupId;
use crate::storage::Storage;

impl<S: Storage> Store<S> {
    /// Pushes all synced positions to the journal, without waiting for groups to have been idle. Gives whether
    /// nothing more is to be written and all of them are durable: from then on damage to any entry is told from an
    /// interrupted write. To be called between turns until then. Groups that wait for room are not waited for.
    pub fn push_positions(&mut self) -> bool {
        let mut is_written = true;
        for state in self.groups.values().filter(|it| !it.dropping) {
            is_written &= state.is_idle() || state.no_space;
            if state.has_moved() {
                self.journal.stage(state.id, None);
            }
        }
        is_written && self.journal.is_idle()
    }

    /// How many bytes a start reads of the files that a group could seal or give up, written or not.
    /// 0 of one that is unknown, or in quarantine.
    #[must_use]
    pub fn unsealed_bytes(&self, group: GroupId) -> u64 {
        let state = self.group(group).ok();
        let Some(state) = state.filter(|it| it.record.quarantine.is_none()) else {
            return 0;
        };
        let files = state.segments.iter();
        let unsealed = files.filter(|it| it.state != SegmentState::Sealed && it.end != it.start);
        unsealed.map(|it| it.len).sum::<u64>() + state.preparing.bytes()
    }

    /// Ends the file that a group writes, which is then [announced](crate::Event::Closed) to be
    /// [sealed](Store::seal), and gives up its next one. Gives whether all that is done, or cannot be
    /// for damage or want of room. To be called between turns until then.
    pub fn finish_files(&mut self, group: GroupId) -> bool {
        let state = self.group_mut(group).ok();
        let Some(state) = state.filter(|it| it.record.quarantine.is_none()) else {
            return true;
        };
        if !state.is_idle() {
            return state.no_space;
        }
        state.finish_files();
        let is_unlinking = state.chores.given_up.is_some();
        if is_unlinking {
            self.dirty.insert(group);
            self.hasten_unlink(group);
        }
        self.announce_closed_of(group);
        !is_unlinking && self.unsealed_bytes(group) == 0
    }
}
