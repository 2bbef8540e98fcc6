//! A producer's first batch to a new leader may have overtaken the one before it.
//!
//! librdkafka (2.16.1) has a thread for each broker. That of the last leader stops counting a refused batch as under way
//! before it has put it back into the queue, and that of the new one may send the next batch in between. Told that this
//! is out of order, the producer begins a new epoch and sends all that is open as new, in all partitions: what a dead
//! leader had replicated is then there twice. Told that it is unknown, because the overtaken batch was its first
//! here, it does the same or gives up for good. Told to try again, it sends both in their order.

use std::collections::BTreeSet;

use highwater_record::Offset;

use super::Partition;
use crate::producer_state::ProducerError;

/// How many producers that it does not know a leader asks to try again. Any client may invent them; those
/// beyond are told at once.
pub(crate) const STRANGERS_MAX: usize = 64;

/// What a leader has taken over.
#[derive(Debug)]
pub(super) struct Succession {
    /// The end of what earlier leaders have appended.
    end_offset: Offset,
    /// The producers that were asked to try again. No more than were known at that end, and the strangers.
    excused: BTreeSet<i64>,
    /// How many of them were not known.
    strangers: usize,
}

impl Succession {
    pub(super) fn at(end_offset: Offset) -> Succession {
        Succession {
            end_offset,
            excused: BTreeSet::new(),
            strangers: 0,
        }
    }

    fn excuse_stranger(&mut self, id: i64) -> bool {
        let is_excused = self.strangers < STRANGERS_MAX && self.excused.insert(id);
        self.strangers += usize::from(is_excused);
        is_excused
    }
}

impl Partition {
    /// Whether a producer is asked to try again instead of being told of its error: once in a term, so that a
    /// gap that stays costs it one retry.
    ///
    /// librdkafka survives being unknown only if it is told at the first try. So that is not put off where it
    /// may be the truth, nor at a partition's first leader: there the producer wrote to a deleted topic of this name.
    pub(super) fn excuses(&mut self, error: ProducerError) -> bool {
        let has_moved = self.raft.term().get() > 1 || self.rank(self.raft.node()) > 0;
        let Some(succession) = self.succession.as_mut().filter(|_| self.replicas.len() > 1) else {
            return false;
        };
        match error {
            ProducerError::OutOfOrderSequence { id, .. } => {
                let last = self.producers.last_offset_of(id);
                last.is_some_and(|last| last < succession.end_offset)
                    && succession.excused.insert(id)
            }
            ProducerError::UnknownProducer { id } => {
                has_moved && !self.producers.may_have_forgotten() && succession.excuse_stranger(id)
            }
            ProducerError::InvalidEpoch { .. } => false,
        }
    }
}
