//! What the stores of one data directory have in common.
//!
//! A node has one disk, however many shards it has. A store that knew only of its own writes would take a busy
//! disk for an idle one. And what is divided evenly is too little for the shard that has all the load.
//!
//! No store wakes another one or waits for it, and no lock is held while another is taken.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use super::pace::WriteTimes;
use super::tail::Holdings;
use crate::prepare::{FileSource, RecycledFiles};

/// Those of one life of a node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Commons {
    disk: Arc<Mutex<DiskUse>>,
    files: Arc<OnceLock<Arc<Mutex<RecycledFiles>>>>,
    pub(super) cached: Holdings,
}

/// What all stores do with the disk.
#[derive(Debug, Default)]
pub(super) struct DiskUse {
    pub(super) write_times: WriteTimes,
    /// When a write of a group was last begun.
    pub(super) wrote_at: Option<Duration>,
    /// When room was last short.
    pub(super) short_at: Option<Duration>,
    /// How many stores have files to [unlink](super::unlinks).
    pub(super) unlinking: u32,
    /// Bytes written since none had, for which no [cuts](super::shrinking) have made up.
    pub(super) to_make_up_for: u64,
}

impl DiskUse {
    /// A write of a group is begun.
    pub(super) fn note_write(&mut self, now: Duration, bytes: u64) {
        self.wrote_at = self.wrote_at.max(Some(now));
        if self.unlinking > 0 {
            self.to_make_up_for += bytes;
        }
    }
}

impl Commons {
    pub(super) fn disk(&self) -> MutexGuard<'_, DiskUse> {
        lock(&self.disk)
    }

    /// Where new files come from. The first to ask says how many bytes of old ones are kept.
    pub(super) fn files(&self, recycle_bytes: u64) -> Arc<Mutex<dyn FileSource + Send>> {
        let new = || Arc::new(Mutex::new(RecycledFiles::new(recycle_bytes)));
        self.files.get_or_init(new).clone()
    }
}

pub(super) fn lock<T: ?Sized>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared
        .lock()
        .expect("a node ends when one of its stores panics")
}
