//! How much of a producer's memory waits for each broker.
//!
//! Given equal parts, a slow broker soon holds all of it, and sets the pace of the others. So records that may go
//! anywhere pass it over, as in KIP-794. That weighs each partition's queue, which tells nothing where there are
//! more partitions than batches; and here all get equal parts for as long as memory is plentiful.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::{Batch, BatchId};

/// How many times its share a broker may hold. Slow ones that lead two thirds of a topic leave a sixth to the rest.
const TOLERANCE: f64 = 1.25;

#[derive(Debug)]
pub(super) struct Holdings {
    memory_bytes: usize,
    by_leader: BTreeMap<i32, Holding>,
}

#[derive(Debug, Default)]
struct Holding {
    batches: BTreeSet<BatchId>,
    bytes: usize,
    newest_finished: Option<BatchId>,
}

impl Holdings {
    pub(super) const fn new(memory_bytes: usize) -> Self {
        Self {
            memory_bytes,
            by_leader: BTreeMap::new(),
        }
    }

    /// A batch takes no more records.
    pub(super) fn add(&mut self, batch: &Batch) {
        if let Some(leader) = batch.first_leader {
            let holding = self.by_leader.entry(leader).or_default();
            holding.batches.insert(batch.id);
            holding.bytes += batch.reserved_bytes();
        }
    }

    /// Its outcome is known.
    pub(super) fn remove(&mut self, batch: &Batch) {
        if let Some(holding) = batch
            .first_leader
            .and_then(|it| self.by_leader.get_mut(&it))
        {
            holding.batches.remove(&batch.id);
            holding.bytes -= batch.reserved_bytes();
            holding.newest_finished = holding.newest_finished.max(Some(batch.id));
        }
    }

    /// Whether a broker that leads `share` of a topic, from 0 to 1, holds too much and was overtaken by another.
    /// Much alone may only say that it leads several partitions in a row.
    pub(super) fn is_slow(&self, leader: i32, share: f64) -> bool {
        let Some(holding) = self.by_leader.get(&leader) else {
            return false;
        };
        let oldest = holding.batches.first().copied();
        let mut others = self.by_leader.iter().filter(|(id, _)| **id != leader);
        holding.bytes as f64 > self.memory_bytes as f64 * share * TOLERANCE
            && others.any(|(_, other)| other.newest_finished > oldest)
    }
}
