//! How much the embedding service's appends may have under way.
//!
//! Its tasks may be any number, and have no sockets to wait in. So they wait here, in turn, before their records are
//! copied; and only for earlier appends to the same partition, so that one which stands still holds up no other.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use highwater_engine::GroupId;
use highwater_record::{Budget, Charge};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What part of the memory one partition's appends may have: of the usual, two of the log's largest writes.
const PARTITION_DIVISOR: usize = 32;

/// How many eighths all of them may have. Reads end at five.
const ALL_EIGHTHS: usize = 3;

/// Those of one node.
#[derive(Debug)]
pub(crate) struct Shares {
    all: Budget,
    partition_bytes: u32,
    partitions: Mutex<HashMap<GroupId, Arc<Semaphore>>>,
}

/// That of one append. It lasts until the shard has answered, whether the caller waits for that or not.
#[derive(Debug)]
pub(crate) struct Share {
    // First, so that who is woken by the permit finds this given back.
    _of_all: Charge,
    _of_partition: OwnedSemaphorePermit,
}

impl Shares {
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self {
            all: Budget::new(memory_bytes / 8 * ALL_EIGHTHS),
            partition_bytes: u32::try_from(memory_bytes / PARTITION_DIVISOR).unwrap_or(u32::MAX),
            partitions: Mutex::default(),
        }
    }

    /// Waits until the partition has room for `bytes`, or nothing else under way. None if the others have all
    /// there is, or the node has ended.
    pub(crate) async fn take(&self, group: GroupId, bytes: usize) -> Option<Share> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permits = permits.min(self.partition_bytes);
        let of_partition = self.of(group).acquire_many_owned(permits).await.ok()?;
        Some(Share {
            _of_all: self.all.charge(bytes.min(self.all.limit())).ok()?,
            _of_partition: of_partition,
        })
    }

    /// The node has ended. Nobody is to wait on behind a future that is not polled.
    pub(crate) fn close(&self) {
        self.partitions().values().for_each(|it| it.close());
    }

    fn partitions(&self) -> MutexGuard<'_, HashMap<GroupId, Arc<Semaphore>>> {
        self.partitions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn of(&self, group: GroupId) -> Arc<Semaphore> {
        let mut partitions = self.partitions();
        if partitions.len() == partitions.capacity() && !partitions.contains_key(&group) {
            // Nobody tells of topics that are deleted.
            partitions.retain(|_, it| Arc::strong_count(it) > 1);
            let in_use = partitions.len();
            partitions.reserve(in_use);
        }
        let new = || Arc::new(Semaphore::new(self.partition_bytes as usize));
        Arc::clone(partitions.entry(group).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_append_waits_for_its_own_partition_only() {
        let shares = Shares::new(32 << 20);
        let take = |group| shares.take(GroupId(group), 1 << 20).now_or_never();
        let mut held: Vec<_> = (0..12).map(|it| take(it).unwrap().unwrap()).collect();
        assert!(matches!(take(12), Some(None)), "it is refused");
        held.pop();
        assert!((12..1_000).all(|it| take(it).unwrap().is_some()));
        assert!(shares.partitions().len() < 100);
        assert!(take(0).is_none(), "it waits");
        held.clear();
        assert!(take(0).unwrap().is_some());
    }
}
