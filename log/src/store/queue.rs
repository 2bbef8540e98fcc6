//! Groups take turns at the disk when many have something to write.
//!
//! A write costs the kernel about the same whatever its size: three requests to the disk, and a thread
//! that sleeps for each. What the disk cannot take at once waits in any case. In the kernel it stays the
//! write that it was; here it takes along whatever comes for its group meanwhile. So the further a store is
//! behind, the fewer writes it needs (`docs/performance.md`, "A thousand partitions").
//!
//! How many a disk can take at once goes by how long it needs for one (Little's law): one whose sync takes
//! 5 ms does them side by side, and would rest for most of the time with as few as fill a fast one.

use std::time::Duration;

use super::Store;
use crate::group::next::Need;
use crate::ids::GroupId;
use crate::storage::Storage;

/// For each such time that the fastest write of late has taken, a store has
/// [so many](crate::StoreConfig::writes_at_once) under way.
const SHORT_WRITE: Duration = Duration::from_millis(1);

impl<S: Storage> Store<S> {
    /// Begins a group's next write, or has it wait behind those that do.
    pub(super) fn write_in_turn(&mut self, group: GroupId) {
        if self.queued.is_empty() && self.disk_takes_more() {
            return self.submit_write(group);
        }
        let state = self.groups.get_mut(&group);
        let state = state.expect("the caller looked it up");
        if !std::mem::replace(&mut state.is_queued, true) {
            self.queued.push_back(group);
            self.counters.queued_writes += 1;
        }
    }

    /// Whether a write waits that could begin.
    pub(super) fn has_due_writes(&self) -> bool {
        !self.queued.is_empty() && self.disk_takes_more()
    }

    pub(super) fn start_due_writes(&mut self) {
        let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
        while self.has_due_writes() {
            let group = self.queued.pop_front().expect("one is due");
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            state.is_queued = false;
            self.dirty.insert(group);
            // A cut or a removal may have taken back what it had.
            if state.need(self.now, align) == Need::Write {
                self.submit_write(group);
            }
        }
    }

    fn disk_takes_more(&self) -> bool {
        let at_once = self.config.writes_at_once.get();
        let more = || self.write_times.fastest() * at_once;
        self.writes_in_flight < at_once || SHORT_WRITE * self.writes_in_flight < more()
    }
}
