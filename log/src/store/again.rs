//! What found no room, memory or descriptors is no failure: the same is asked for again, later.
//! Each operation can be told from what it was for and from the state of its group.

use std::time::Duration;

use super::{Action, Store};
use crate::prepare::NO_SPACE_RETRY;
use crate::storage::{Storage, StorageError};

/// How long something waits for memory or descriptors before it is tried again.
pub(super) const BUSY_RETRY: Duration = Duration::from_millis(10);

/// How long to wait before the same is tried again; nothing if the error is final, since nobody
/// knows what reached the disk.
pub(super) const fn pause_after(error: &StorageError) -> Option<Duration> {
    match error {
        StorageError::NoSpace { .. } => Some(NO_SPACE_RETRY),
        StorageError::Resources { .. } => Some(BUSY_RETRY),
        _ => None,
    }
}

impl<S: Storage> Store<S> {
    /// Has an operation tried again that was refused, if that can help.
    pub(super) fn try_later(&mut self, action: Action, error: StorageError) {
        match pause_after(&error) {
            Some(pause) => self.refused.push((self.now + pause, action)),
            None => self.fail(error),
        }
    }

    /// Tries again what has waited for long enough.
    pub(super) fn try_again(&mut self) {
        if self.refused.is_empty() {
            return;
        }
        let now = self.now;
        let refused = std::mem::take(&mut self.refused).into_iter();
        let (due, later): (Vec<_>, Vec<_>) = refused.partition(|&(at, _)| at <= now);
        self.refused = later;
        for (_, action) in due {
            match action {
                Action::Journal(copy) => self.write_journal_again(copy),
                Action::Prepare(group, step) => self.prepare_again(group, step),
                Action::Unlink(group, step) => self.unlink_step(group, step),
                Action::Spare(step) => self.spare_step(step),
                Action::Seal(group) => self.seal_goes_on(group),
                Action::Repair => self.repair_again(),
                other => unreachable!("{other:?} does not wait here"),
            }
        }
    }
}
