//! A producer's first batch to a new leader may have overtaken the one before it.
//!
//! librdkafka (2.16.1) has a thread for each broker. That of the last leader stops counting a refused batch as under way
//! before it has put it back into the queue, and that of the new one may send the next batch in between. Told that this
//! is out of order, the producer begins a new epoch and sends all that is open as new, in all partitions: what a dead
//! leader had replicated is then there twice. Told to try again, it sends both in their order.

use std::collections::BTreeSet;

use highwater_record::Offset;

use super::Partition;
use crate::producer_state::ProducerError;

/// What a leader has taken over.
#[derive(Debug)]
pub(super) struct Succession {
    /// The end of what earlier leaders have appended.
    end_offset: Offset,
    /// The producers that were asked to try again. No more than were known at that end.
    excused: BTreeSet<i64>,
}

impl Succession {
    pub(super) fn at(end_offset: Offset) -> Succession {
        Succession {
            end_offset,
            excused: BTreeSet::new(),
        }
    }
}

impl Partition {
    /// Whether a producer is asked to try again instead of being told of its error: once in a term, so that a
    /// gap that stays costs it one retry. Not one that is unknown, which librdkafka survives only at the first try.
    pub(super) fn excuses(&mut self, error: ProducerError) -> bool {
        let ProducerError::OutOfOrderSequence { id, .. } = error else {
            return false;
        };
        let last = self.producers.last_offset_of(id);
        let Some(succession) = &mut self.succession else {
            return false;
        };
        self.replicas.len() > 1
            && last.is_some_and(|last| last < succession.end_offset)
            && succession.excused.insert(id)
    }
}
