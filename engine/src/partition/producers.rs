//! The state of idempotent producers as the *appended* log has it.
//!
//! A leader must refuse what does not follow what it has appended, committed or not, so the
//! state runs ahead of the commits; a cut takes it back to what is committed and replays what is
//! left of the rest (DESIGN.md section 3). Nothing is read from the disk for that: what is not
//! committed is small, and its facts are kept.

use std::collections::{BTreeMap, VecDeque};

use highwater_consensus::LogIndex;
use highwater_record::{BatchHeader, Offset, OnDemand, shrink_if_sparse};

use crate::producer_state::{
    Packable, Pair, ProducerCount, ProducerError, ProducerFacts, ProducerSnapshotError,
    ProducerStates, Verdict,
};

/// A batch that is appended and not known to be committed.
#[derive(Debug, Clone, Copy)]
struct Appended {
    index: LogIndex,
    facts: Option<ProducerFacts>,
    base_offset: Offset,
    max_timestamp: i64,
    append_time: u32,
}

impl Appended {
    fn tell(&self, states: &mut ProducerStates) {
        let facts = self.facts.as_ref();
        states.appended(
            facts,
            self.base_offset,
            self.max_timestamp,
            self.append_time,
        );
    }
}

/// Producers as of the last commit, and as of the last append.
#[derive(Debug)]
pub(crate) struct Producers {
    /// The last entry that the committed state includes.
    at: LogIndex,
    states: Packable,
    tail: OnDemand<VecDeque<Appended>>,
    /// What was told since the snapshot, while the log has holes.
    mending: Option<Box<Mending>>,
}

/// What it takes to tell the batches behind a snapshot again, in order, once those in holes are
/// known.
#[derive(Debug)]
struct Mending {
    at: LogIndex,
    snapshot: Vec<u8>,
    batches: BTreeMap<LogIndex, Appended>,
    /// Whether a hole lies behind the snapshot.
    lacks_batches: bool,
}

/// How many batches are remembered while a log has holes. With more, what producers have written
/// in holes stays unknown until the next start.
const MENDING_BATCHES_MAX: usize = 1 << 20;

impl Producers {
    /// Nobody has written yet.
    pub(crate) fn new(count: ProducerCount) -> Producers {
        Producers {
            at: LogIndex::ZERO,
            states: Packable::new(count),
            tail: OnDemand::default(),
            mending: None,
        }
    }

    /// The same, of a log with holes up to `last`: what is appended from now on is remembered until
    /// [`mended`](Producers::mended).
    pub(super) fn with_holes(mut self, snapshot: &[u8], last: LogIndex) -> Producers {
        self.mending = Some(Box::new(Mending {
            at: self.at,
            snapshot: snapshot.to_vec(),
            batches: BTreeMap::new(),
            lacks_batches: last > self.at,
        }));
        self
    }

    /// As a snapshot has them that includes everything up to `at`; no bytes: nobody has written.
    pub(crate) fn restored(
        at: LogIndex,
        snapshot: &[u8],
        count: ProducerCount,
    ) -> Result<Producers, ProducerSnapshotError> {
        let mut states = Packable::from(Pair::decode(snapshot, &count)?);
        states.pack();
        Ok(Producers {
            at,
            states,
            tail: OnDemand::default(),
            mending: None,
        })
    }

    /// What the shard's count is of.
    pub(crate) fn counted(&mut self) -> [&mut ProducerStates; 2] {
        let pair = self.states.open();
        [&mut pair.committed, &mut pair.appended]
    }

    /// The shard's count, for a state that replaces this one.
    pub(super) fn count(&self) -> ProducerCount {
        self.states.count().clone()
    }

    /// Whether a batch that seems new may be one that lies in a hole.
    pub(super) fn is_incomplete(&self) -> bool {
        self.mending.as_ref().is_some_and(|it| it.lacks_batches)
    }

    /// Whether batches may be appended one behind the other, or repeat what was appended before.
    ///
    /// Kafka's clients send one batch for a partition in a request. Of several, the first
    /// decides whether they are a duplicate, and each must follow the one before it.
    pub(super) fn check<'a>(
        &mut self,
        headers: impl Iterator<Item = &'a BatchHeader>,
    ) -> Result<Verdict, ProducerError> {
        let appended = &self.states.open().appended;
        let mut last: Option<ProducerFacts> = None;
        for header in headers {
            let Some(facts) = ProducerFacts::of(header) else {
                continue;
            };
            if let Some(before) = last {
                let expected = highwater_record::sequence_after(before.last_sequence, 1);
                if before.id != facts.id || expected != facts.base_sequence {
                    return Err(ProducerError::OutOfOrderSequence {
                        id: facts.id,
                        got: facts.base_sequence,
                        expected,
                    });
                }
            } else if let duplicate @ Verdict::Duplicate(_) = appended.check(&facts)? {
                return Ok(duplicate);
            }
            last = Some(facts);
        }
        Ok(Verdict::Append)
    }

    /// Where a producer's last batch begins, if it is known.
    pub(super) fn last_offset_of(&mut self, id: i64) -> Option<Offset> {
        let last = self.states.open().appended.last_batch_of(id);
        last.map(|it| it.base_offset)
    }

    /// See [`ProducerStates::may_have_forgotten`].
    pub(super) fn may_have_forgotten(&mut self) -> bool {
        self.is_incomplete() || self.states.open().appended.may_have_forgotten()
    }

    /// A batch is appended at `index`.
    pub(crate) fn append(
        &mut self,
        index: LogIndex,
        base_offset: Offset,
        header: &BatchHeader,
        append_time: u32,
    ) {
        // A base's or footer's state may include entries that follow it here: it was taken at a
        // commit index above them.
        if index <= self.at {
            return;
        }
        let batch = Appended {
            index,
            facts: ProducerFacts::of(header),
            base_offset,
            max_timestamp: header.max_timestamp(),
            append_time,
        };
        batch.tell(&mut self.states.open().appended);
        self.tail.push_back(batch);
        self.remember(batch);
    }

    /// A batch in a hole is known again.
    pub(super) fn learn(
        &mut self,
        index: LogIndex,
        base_offset: Offset,
        header: &BatchHeader,
        append_time: u32,
    ) {
        self.remember(Appended {
            index,
            facts: ProducerFacts::of(header),
            base_offset,
            max_timestamp: header.max_timestamp(),
            append_time,
        });
    }

    fn remember(&mut self, batch: Appended) {
        let Some(mending) = &mut self.mending else {
            return;
        };
        if batch.index > mending.at {
            mending.batches.insert(batch.index, batch);
        }
        if mending.batches.len() > MENDING_BATCHES_MAX {
            self.mending = None;
        }
    }

    /// The log has no holes any more: everything behind the snapshot is told again, in order, as
    /// on a replica that never had any.
    pub(super) fn mended(&mut self) {
        let Some(mending) = self.mending.take() else {
            return;
        };
        let Ok(mut pair) = Pair::decode(&mending.snapshot, self.states.count()) else {
            return;
        };
        self.tail.clear();
        for (&index, batch) in &mending.batches {
            batch.tell(&mut pair.appended);
            if index <= self.at {
                batch.tell(&mut pair.committed);
            } else {
                self.tail.push_back(*batch);
            }
        }
        self.states = pair.into();
    }

    /// Everything up to and with `index` is committed.
    pub(super) fn commit(&mut self, index: LogIndex) {
        while self.tail.front().is_some_and(|batch| batch.index <= index) {
            let batch = self.tail.pop_front().expect("there is a front");
            batch.tell(&mut self.states.open().committed);
        }
        self.tail.if_present().map(shrink_if_sparse);
        self.at = self.at.max(index);
    }

    /// Everything from `first` on is gone.
    pub(super) fn cut(&mut self, first: LogIndex) {
        if let Some(mending) = &mut self.mending {
            mending.batches.split_off(&first);
        }
        if self.tail.back().is_none_or(|batch| batch.index < first) {
            return;
        }
        self.tail.retain(|batch| batch.index < first);
        let count = self.count();
        let pair = self.states.open();
        pair.appended = ProducerStates::decode(&pair.committed.encode(), count)
            .expect("a state reads what it has written");
        for batch in self.tail.iter() {
            batch.tell(&mut pair.appended);
        }
    }

    /// The committed state as bytes, and the last entry that it includes.
    pub(super) fn snapshot(&self) -> (LogIndex, Vec<u8>) {
        (self.at, self.states.snapshot())
    }

    /// Keeps no room for more.
    pub(super) fn shrink(&mut self) {
        self.tail.shrink();
        self.states.pack();
    }
}

#[cfg(test)]
mod tests {
    use highwater_record::{Compression, ProducerStamp, RecordBatchBuilder};

    use super::*;

    fn first_batch_of(producer_id: i64) -> BatchHeader {
        let mut builder = RecordBatchBuilder::new(Compression::None, 1 << 10);
        builder.set_producer(ProducerStamp {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
        });
        builder.append(0, None, Some(b"value"), &[]).unwrap();
        BatchHeader::read(&builder.seal().unwrap()).unwrap()
    }

    /// Two have written, and the first so many batches are committed.
    fn shrunk(committed: u64) -> (Producers, ProducerCount) {
        let count = ProducerCount::new(2);
        let mut producers = Producers::new(count.clone());
        producers.append(LogIndex(1), Offset(0), &first_batch_of(1), 0);
        producers.append(LogIndex(2), Offset(1), &first_batch_of(2), 0);
        producers.commit(LogIndex(committed));
        let before = (producers.snapshot(), count.get());
        producers.shrink();
        assert_eq!((producers.snapshot(), count.get()), before);
        (producers, count)
    }

    #[test]
    fn a_retry_is_known_after_a_pause_whether_it_was_committed_or_not() {
        for committed in 0..=2 {
            let (mut producers, _) = shrunk(committed);
            assert_eq!(
                matches!(producers.states, Packable::Packed(_)),
                committed == 2
            );
            let verdict = producers.check([first_batch_of(2)].iter());
            assert!(matches!(verdict, Ok(Verdict::Duplicate(it)) if it.base_offset == Offset(1)));
        }
    }

    #[test]
    fn packed_producers_count_until_they_are_forgotten() {
        let (mut producers, count) = shrunk(2);
        count.make_room(producers.counted().into());
        producers.shrink();
        assert_eq!(count.get(), 2);
        drop(producers);
        assert_eq!(count.get(), 0);
    }

    /// Any client may invent them.
    #[test]
    fn producers_are_bounded_as_of_the_last_commit_too() {
        let count = ProducerCount::new(16);
        let mut producers = Producers::new(count.clone());
        for (index, id) in (1..=100).zip(0..) {
            let header = first_batch_of(id);
            producers.append(LogIndex(index), Offset(index), &header, 0);
            producers.commit(LogIndex(index));
        }
        count.make_room(producers.counted().into());
        assert_eq!(producers.counted().map(|it| it.len()), [8, 8]);
    }
}
