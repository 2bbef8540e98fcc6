//! A group that nobody uses leaves the tail cache, even if no other needs the room: else a store would
//! hold a full cache for as long as it lives, after one busy second.
//!
//! Reads and writes only note their time. A group is looked at when it would expire had there been none since
//! the last look, so a busy one costs one look in each such span, and one that has expired none.

use std::time::Duration;

use super::Store;
use crate::storage::Storage;

/// How many groups are looked at in one flush: thousands may have been written at once.
const LOOKS_PER_FLUSH_MAX: usize = 256;

impl<S: Storage> Store<S> {
    pub(super) fn expiry_deadline(&self) -> Option<Duration> {
        self.expiring.first().map(|&(at, _)| at)
    }

    /// The [tail](super::tail) goes on counting what has expired, until its turn to leave comes.
    pub(super) fn expire_cached(&mut self) {
        let Some(idle) = self.config.tail_cache_idle else {
            return;
        };
        for _ in 0..LOOKS_PER_FLUSH_MAX {
            if self.expiry_deadline().is_none_or(|at| at > self.now) {
                return;
            }
            let (_, group) = self.expiring.pop_first().expect("one is due");
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            let used_at = state.idle_since.max(state.read_at.unwrap_or_default());
            let due = used_at.saturating_add(idle);
            if due > self.now {
                self.expiring.insert((due, group));
            } else {
                state.is_expiring = false;
                state.cache.evict_through(state.synced);
                state.cache.shrink_to_fit();
            }
        }
    }
}
