//! A partition's producers by id, and in the order in which they last wrote.
//!
//! Few write to a partition at a time, however many it remembers. Those lie in a list, so that their batches touch
//! no tree. Nor has a partition of few producers any: a tree's first leaf has room for eleven, and thousands of such
//! leaves leave the heap full of gaps when their partitions [are packed](super::pair).

use std::collections::BTreeMap;

use highwater_record::Offset;

use super::Producer;

/// How many are looked through one by one.
const RECENT_MAX: usize = 8;

/// Each producer is either recent or earlier.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Those that wrote last, in that order. Empty only if there are no earlier ones.
    recent: Vec<Producer>,
    earlier: BTreeMap<i64, Producer>,
    /// The earlier ones by the base offset of their last batch, which no other producer's batch can have.
    by_last_batch: BTreeMap<Offset, i64>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.recent.len() + self.earlier.len()
    }

    pub(super) fn get(&self, id: i64) -> Option<&Producer> {
        let recent = self.recent.iter().find(|it| it.id == id);
        recent.or_else(|| self.earlier.get(&id))
    }

    /// From the one that has been idle for longest to the one that wrote last.
    pub(super) fn by_age(&self) -> impl Iterator<Item = &Producer> {
        let earlier = self.by_last_batch.values().map(|id| &self.earlier[id]);
        earlier.chain(&self.recent)
    }

    /// Ascending by id.
    pub(super) fn by_id(&self) -> Vec<&Producer> {
        let mut all: Vec<_> = self.earlier.values().chain(&self.recent).collect();
        // The stable sort takes linear time for what is sorted but for its end.
        all.sort_by_key(|it| it.id);
        all
    }

    /// The one that wrote last.
    pub(super) fn newest(&self) -> Option<&Producer> {
        self.recent.last()
    }

    /// Adds one that is not there, as the newest.
    pub(super) fn push(&mut self, producer: Producer) {
        if self.recent.len() == RECENT_MAX {
            let oldest = self.recent.remove(0);
            self.by_last_batch
                .insert(oldest.last().base_offset, oldest.id);
            self.earlier.insert(oldest.id, oldest);
        }
        self.recent.reserve_exact(1);
        self.recent.push(producer);
    }

    /// Makes one the newest, if it is there, for the caller to add the log's last batch to it.
    pub(super) fn renew(&mut self, id: i64) -> Option<&mut Producer> {
        if let Some(at) = self.recent.iter().position(|it| it.id == id) {
            self.recent[at..].rotate_left(1);
        } else {
            let producer = self.earlier.remove(&id)?;
            self.by_last_batch.remove(&producer.last().base_offset);
            self.push(producer);
        }
        self.recent.last_mut()
    }

    /// Takes out the one that has been idle for longest.
    pub(super) fn pop_oldest(&mut self) -> Option<Producer> {
        match self.by_last_batch.pop_first() {
            Some((_, id)) => self.earlier.remove(&id),
            None => (!self.recent.is_empty()).then(|| self.recent.remove(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::producer_state::RememberedBatch;

    const IDS: std::ops::Range<i64> = 0..3 * RECENT_MAX as i64;

    fn write(table: &mut Table, id: i64, offset: u64) {
        if table.get(id).is_none() {
            table.push(Producer::new(id, 0));
        }
        let batch = RememberedBatch {
            base_offset: Offset(offset),
            ..RememberedBatch::default()
        };
        table.renew(id).unwrap().add(0, batch);
    }

    proptest! {
        /// A step is who writes; if nobody, the oldest is forgotten.
        #[test]
        fn agrees_with_a_list(steps in prop::collection::vec(prop::option::weighted(0.8, IDS), 0..200)) {
            let (mut table, mut list) = (Table::default(), Vec::new());
            for (offset, step) in (0..).zip(steps) {
                if let Some(id) = step {
                    write(&mut table, id, offset);
                    list.retain(|&it| it != id);
                    list.push(id);
                } else {
                    let oldest = (!list.is_empty()).then(|| list.remove(0));
                    prop_assert_eq!(table.pop_oldest().map(|it| it.id), oldest);
                }
                prop_assert_eq!(table.len(), list.len());
                prop_assert_eq!(table.newest().map(|it| &it.id), list.last());
                prop_assert!(table.by_age().map(|it| &it.id).eq(&list));
                let known = || IDS.filter(|id| list.contains(id));
                prop_assert!(table.by_id().iter().map(|it| it.id).eq(known()));
                prop_assert!(IDS.filter_map(|id| table.get(id)).map(|it| it.id).eq(known()));
            }
        }
    }
}
