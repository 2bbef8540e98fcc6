//! Operations that wait: for a commit, for records, for a leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use highwater_consensus::{LogIndex, ReadId};
use highwater_record::{Buffer, LeaderEpoch, Offset, shrink_if_sparse};

use super::watches::Watches;
use super::{Effects, Origin, shrink_map};
use crate::ops::{Batch, Op, OpError, Outcome};
use crate::producer_state::ProducerError;

/// How many operations of one kind may wait in a partition; more are refused as busy.
pub(super) const WAITING_MAX: usize = 16_384;

/// How many retries of one batch wait for its commit. Its producer has given up all but the last.
const RETRIES_MAX: usize = 4;

/// Something to be appended that has not been admitted yet.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) origin: Origin,
    pub(super) what: Proposal,
}

/// What is to be appended.
#[derive(Debug)]
pub(super) enum Proposal {
    /// Batches of a producer.
    Batches(Vec<Batch>),
    /// An entry of the group's owner.
    Owner(Buffer),
    /// A move of the log start.
    LogStart(Offset),
}

impl Proposal {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Proposal::Batches(batches) => batches.iter().map(|batch| batch.bytes.len()).sum(),
            Proposal::Owner(body) => body.len(),
            Proposal::LogStart(_) => size_of::<Offset>(),
        }
    }
}

/// What a confirmed read point is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPoint {
    /// [`Op::Barrier`].
    Barrier,
    /// [`Op::ListOffset`] of the earliest.
    Earliest,
    /// [`Op::ListOffset`] of the latest.
    Latest,
    /// [`Op::ListOffset`] of a timestamp, or of the largest.
    Search(Option<i64>),
    /// An [`Op::Fetch`] from beyond the log's end.
    Beyond(Offset),
    /// An [`Op::DeleteRecords`] that reached beyond the high watermark when it came.
    Undeletable(Offset),
    /// An [`Op::EpochEnd`] that a deposed leader might answer wrongly.
    EpochEnd(LeaderEpoch),
    /// A batch that does not follow its producer's last one here.
    Refused(ProducerError),
}

/// Something appended that waits for its commit.
#[derive(Debug)]
struct Uncommitted {
    last: LogIndex,
    /// `None` if nobody asked: a retention of the leader's own.
    origin: Option<Origin>,
    outcome: Outcome,
}

/// All that waits in one partition.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// In the order of their indexes.
    uncommitted: VecDeque<Uncommitted>,
    /// Duplicates of what is not committed yet, by the offset behind the original.
    duplicates: BTreeMap<Offset, Vec<(Origin, Outcome)>>,
    /// Searches that have found a batch which is not committed yet, with its index.
    found: Vec<(LogIndex, Origin, Outcome)>,
    /// Of the high watermark.
    pub(super) offsets: Watches<Offset>,
    /// Of the commit index.
    pub(super) indexes: Watches<LogIndex>,
    pub(super) barriers: BTreeMap<ReadId, (Origin, ReadPoint)>,
    /// Asked while nobody had been elected yet, until when they wait for a leader.
    pub(super) held: VecDeque<(Origin, Op, Duration)>,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        let Waiting {
            uncommitted,
            duplicates,
            found,
            offsets,
            indexes,
            barriers,
            held,
        } = self;
        uncommitted.is_empty()
            && duplicates.is_empty()
            && found.is_empty()
            && offsets.is_empty()
            && indexes.is_empty()
            && barriers.is_empty()
            && held.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.uncommitted.len() >= WAITING_MAX
    }

    /// Whether anybody waits for the next commit, whatever it holds.
    pub(super) fn is_watched(&self) -> bool {
        !self.offsets.is_empty() || !self.indexes.is_empty()
    }

    /// Whether anybody who has asked waits for a certain commit.
    pub(super) fn wants_commit(&self) -> bool {
        self.uncommitted.iter().any(|it| it.origin.is_some())
            || !self.duplicates.is_empty()
            || !self.barriers.is_empty()
    }

    /// `outcome` is the answer once everything up to `last` is committed.
    pub(super) fn await_commit(
        &mut self,
        last: LogIndex,
        origin: Option<Origin>,
        outcome: Outcome,
    ) {
        let in_order = self.uncommitted.back().is_none_or(|back| back.last < last);
        assert!(in_order, "appends wait in the order of their indexes");
        self.uncommitted.push_back(Uncommitted {
            last,
            origin,
            outcome,
        });
    }

    /// `outcome` is the answer once the high watermark has reached `end`.
    pub(super) fn await_original(
        &mut self,
        end: Offset,
        origin: Origin,
        outcome: Outcome,
        effects: &mut Effects,
    ) {
        let retries = self.duplicates.entry(end).or_default();
        if retries.len() == RETRIES_MAX {
            let (oldest, _) = retries.remove(0);
            effects.done.push((oldest, Err(OpError::Indefinite)));
        }
        retries.push((origin, outcome));
    }

    /// `outcome` is the answer to a search once the entry at `index` is committed.
    pub(super) fn await_found(
        &mut self,
        index: LogIndex,
        origin: Origin,
        outcome: Outcome,
    ) -> Result<(), OpError> {
        if self.found.len() >= WAITING_MAX {
            return Err(OpError::Busy("too many searches wait"));
        }
        self.found.push((index, origin, outcome));
        Ok(())
    }

    /// Everything up to `index` is committed, and the high watermark is there.
    pub(super) fn committed(
        &mut self,
        index: LogIndex,
        high_watermark: Offset,
        effects: &mut Effects,
    ) {
        while self.uncommitted.front().is_some_and(|it| it.last <= index) {
            let front = self.uncommitted.pop_front().expect("there is a front");
            if let Some(origin) = front.origin {
                effects.done.push((origin, Ok(front.outcome)));
            }
        }
        shrink_if_sparse(&mut self.uncommitted);
        while let Some(entry) = self.duplicates.first_entry() {
            if *entry.key() > high_watermark {
                break;
            }
            let answers = entry.remove().into_iter();
            effects
                .done
                .extend(answers.map(|(origin, outcome)| (origin, Ok(outcome))));
        }
        for (_, origin, outcome) in self.found.extract_if(.., |(at, ..)| *at <= index) {
            effects.done.push((origin, Ok(outcome)));
        }
        effects.moved(self.offsets.take_passed(high_watermark));
        effects.moved(self.indexes.take_passed(index));
    }

    /// The term or the leader has changed. What was appended here and is not committed may be
    /// yet, by another leader: the answer admits either outcome. Who watches looks again.
    pub(super) fn leadership_lost(&mut self, effects: &mut Effects) {
        let appended = self.uncommitted.drain(..).filter_map(|it| it.origin);
        let duplicates = std::mem::take(&mut self.duplicates).into_values();
        let duplicates = duplicates.flatten().map(|(origin, _)| origin);
        let error = match mutant!(DefiniteErrorAfterAppend) {
            false => OpError::Indefinite,
            true => OpError::NotLeader {
                leader: None,
                epoch: LeaderEpoch::ZERO,
            },
        };
        for origin in appended.chain(duplicates) {
            effects.done.push((origin, Err(error.clone())));
        }
        for (_, origin, _) in self.found.drain(..) {
            let again = OpError::OffsetNotAvailable;
            effects.done.push((origin, Err(again)));
        }
    }

    /// Something that watchers cannot see in offsets has changed.
    pub(super) fn wake_watchers(&mut self, effects: &mut Effects) {
        effects.moved(self.offsets.take_all());
    }

    /// `origin` no longer waits, if it only waited.
    pub(super) fn cancel(&mut self, origin: Origin, effects: &mut Effects) {
        if self.offsets.cancel(origin) || self.indexes.cancel(origin) || self.cancel_held(origin) {
            effects.done.push((origin, Err(OpError::Cancelled)));
        }
    }

    fn cancel_held(&mut self, origin: Origin) -> bool {
        let place = self.held.iter().position(|(other, ..)| *other == origin);
        place.and_then(|at| self.held.remove(at)).is_some()
    }

    /// When the first of those that wait for a leader gives up.
    pub(super) fn held_until(&self) -> Option<Duration> {
        self.held.front().map(|(_, _, until)| *until)
    }

    /// Those whose patience for a leader has ended are told so.
    pub(super) fn expire_held(
        &mut self,
        now: Duration,
        effects: &mut Effects,
        error: impl Fn() -> OpError,
    ) {
        while self.held.front().is_some_and(|(_, _, until)| *until <= now) {
            let (origin, ..) = self.held.pop_front().expect("there is a front");
            effects.done.push((origin, Err(error())));
        }
    }

    /// Nothing of this partition is answered by itself any more: it is dropped, or frozen. `error`
    /// says so.
    pub(super) fn end(&mut self, effects: &mut Effects, error: &OpError) {
        self.leadership_lost(effects);
        self.wake_watchers(effects);
        effects.moved(self.indexes.take_all());
        let barriers = std::mem::take(&mut self.barriers).into_values();
        let barriers = barriers.map(|(origin, _)| origin);
        let held = self.held.drain(..).map(|(origin, ..)| origin);
        for origin in barriers.chain(held) {
            effects.done.push((origin, Err(error.clone())));
        }
    }

    /// Keeps no room for more.
    pub(super) fn shrink(&mut self) {
        self.uncommitted.shrink_to_fit();
        self.found.shrink_to_fit();
        self.held.shrink_to_fit();
        self.offsets.shrink();
        self.indexes.shrink();
        shrink_map(&mut self.duplicates);
        shrink_map(&mut self.barriers);
    }
}

impl Effects {
    fn moved(&mut self, origins: impl Iterator<Item = Origin>) {
        let answers = origins.map(|origin| (origin, Ok(Outcome::Moved)));
        self.done.extend(answers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Ticket;

    /// Most long polls end in vain. If each looked at all others, this would take seconds.
    #[test]
    fn who_gives_up_leaves_the_others_where_they_are() {
        let mut waiting = Waiting::default();
        let mut effects = Effects::default();
        let watchers = || (0..).map(|it| Origin::Local(Ticket(it))).take(WAITING_MAX);
        for origin in watchers() {
            waiting.offsets.watch(Offset(5), origin).unwrap();
        }
        let one_more = Origin::Local(Ticket(u64::MAX));
        assert!(waiting.offsets.watch(Offset(5), one_more).is_err());
        let (last, others) = (watchers().last().unwrap(), watchers().take(WAITING_MAX - 1));
        for origin in others {
            waiting.cancel(origin, &mut effects);
        }
        let cancelled = std::mem::take(&mut effects.done);
        assert_eq!(cancelled.len(), WAITING_MAX - 1);
        waiting.committed(LogIndex(9), Offset(5), &mut effects);
        assert_eq!(effects.done, []);
        waiting.committed(LogIndex(10), Offset(6), &mut effects);
        assert_eq!(effects.done, [(last, Ok(Outcome::Moved))]);
    }

    #[test]
    fn searches_that_wait_for_a_commit_are_bounded() {
        let mut waiting = Waiting::default();
        let mut effects = Effects::default();
        let search = |waiting: &mut Waiting, number: usize| {
            let origin = Origin::Local(Ticket(number as u64));
            waiting.await_found(LogIndex(7), origin, Outcome::Moved)
        };
        (0..WAITING_MAX).for_each(|number| search(&mut waiting, number).unwrap());
        let refused = search(&mut waiting, WAITING_MAX);
        assert!(matches!(refused, Err(OpError::Busy(_))), "{refused:?}");
        waiting.committed(LogIndex(7), Offset(1), &mut effects);
        assert_eq!(effects.done.len(), WAITING_MAX);
        assert_eq!(search(&mut waiting, WAITING_MAX), Ok(()));
    }
}
