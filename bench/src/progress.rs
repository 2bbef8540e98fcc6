//! What a load has got through so far, for whoever watches it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Counts what is acknowledged or read while a load runs, whether it counts for the report or not.
#[derive(Debug, Default)]
pub struct Progress {
    step: Mutex<&'static str>,
    bytes: AtomicU64,
}

impl Progress {
    /// What is done now, as `produce`; empty before anything is.
    #[must_use]
    pub fn step(&self) -> &'static str {
        *self.step.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin(&self, step: &'static str) {
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = step;
    }

    /// Bytes of values that have got through.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// So many more have got through.
    pub fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}
