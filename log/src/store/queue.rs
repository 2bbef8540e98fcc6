//! Groups take turns at the disk when many have something to write.
//!
//! A write costs the kernel about the same whatever its size: three requests to the disk, and a thread
//! that sleeps for each. What the disk cannot take at once waits in any case. In the kernel it stays the
//! write that it was; here it takes along whatever comes for its group meanwhile. So the further a store is
//! behind, the fewer writes it needs (`docs/performance/thousand.md`).
//!
//! How many a disk can take at once goes by how long it needs for one (Little's law): one whose sync takes
//! 5 ms does them side by side, and would rest for most of the time with as few as fill a fast one.
//!
//! Large writes are bounded by their bytes as well. A few keep a disk busy; more only stand in its queue, in front of
//! every small write of other groups and of the journal. Here small ones pass them (`docs/performance/overload.md`, "Too much").
//! That bound does not go by the fastest write, which may have stood in the very queue that it allows.

use std::time::Duration;

use super::Store;
use crate::group::next::Need;
use crate::ids::GroupId;
use crate::storage::Storage;

/// For each such time that the fastest write of late has taken, a store has
/// [so many](crate::StoreConfig::writes_at_once) under way.
const SHORT_WRITE: Duration = Duration::from_millis(1);

/// From what part of [all their bytes](crate::StoreConfig::large_bytes_at_once) on a write is a large one: 256 KiB by
/// default, which take longer than their sync.
const LARGE_DIVISOR: usize = 40;

/// A group that waits for its turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Queued {
    group: GroupId,
    /// When it was looked at last: it grows while it waits.
    is_large: bool,
}

impl<S: Storage> Store<S> {
    /// Begins a group's next write, or has it wait behind those that do.
    pub(super) fn write_in_turn(&mut self, group: GroupId) {
        if self.groups[&group].is_queued {
            return;
        }
        let is_large = self.has_large_write(group);
        let is_taken = self.disk_takes_more() && (!is_large || self.disk_takes_large());
        if is_taken && !self.has_due_writes() {
            return self.submit_write(group);
        }
        let state = self.groups.get_mut(&group);
        state.expect("the caller looked it up").is_queued = true;
        self.queued.push_back(Queued { group, is_large });
        self.counters.queued_writes += 1;
    }

    /// Whether a write waits that could begin.
    pub(super) fn has_due_writes(&self) -> bool {
        self.first_due().is_some()
    }

    fn first_due(&self) -> Option<usize> {
        if self.queued.is_empty() || !self.disk_takes_more() {
            return None;
        }
        let takes_large = self.disk_takes_large();
        self.queued
            .iter()
            .position(|it| takes_large || !it.is_large)
    }

    pub(super) fn start_due_writes(&mut self) {
        let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
        while let Some(at) = self.first_due() {
            let group = self.queued[at].group;
            if !self.disk_takes_large() && self.has_large_write(group) {
                self.queued[at].is_large = true;
                continue;
            }
            self.queued.remove(at);
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            state.is_queued = false;
            self.dirty.insert(group);
            // A cut or a removal may have taken back what it had, and another group its permit.
            if state.permit.is_ready() && state.need(self.now, align) == Need::Write {
                self.submit_write(group);
            }
        }
    }

    fn disk_takes_more(&self) -> bool {
        let at_once = self.config.writes_at_once.get();
        let more = || self.commons.disk().write_times.fastest() * at_once;
        self.writes_in_flight < at_once || SHORT_WRITE * self.writes_in_flight < more()
    }

    fn disk_takes_large(&self) -> bool {
        self.large_bytes_in_flight <= self.config.large_bytes_at_once
    }

    fn has_large_write(&self, group: GroupId) -> bool {
        let state = self.groups.get(&group);
        state.is_some_and(|it| self.large_bytes(it.unsynced_bytes) > 0)
    }

    /// What a write of so many bytes counts for among the large ones.
    pub(super) fn large_bytes(&self, bytes: usize) -> usize {
        let is_large = bytes >= self.config.large_bytes_at_once / LARGE_DIVISOR;
        if is_large { bytes } else { 0 }
    }
}
