//! Which group a partition is, for callers on other threads: to ask shard 0 each time would double the
//! messages and wake-ups of an append.
//!
//! Shard 0's thread alone writes here. It forgets all after a turn that has changed the cluster's
//! metadata, before anything of that turn is delivered: so whoever has heard from shard 0 that a
//! topic was deleted does not find it here.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

use highwater_engine::{GroupId, NodeId};
use highwater_record::TopicPartition;

/// Where a partition is, as the cluster has decided.
#[derive(Debug, Clone)]
pub(crate) struct Located {
    /// Its group.
    pub(crate) group: GroupId,
    /// The nodes that have a replica of it.
    pub(crate) replicas: Arc<[NodeId]>,
}

/// The partitions that were asked for, of those that there are. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Places(Arc<RwLock<HashMap<TopicPartition, Located>>>);

impl Places {
    pub(crate) fn get(&self, partition: &TopicPartition) -> Option<Located> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        known.get(partition).cloned()
    }

    pub(crate) fn remember(&self, partition: TopicPartition, located: Located) {
        self.write().insert(partition, located);
    }

    pub(crate) fn forget_all(&self) {
        self.write().clear();
    }

    /// Every change is one step, so what a panic leaves is whole.
    fn write(&self) -> RwLockWriteGuard<'_, HashMap<TopicPartition, Located>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}
