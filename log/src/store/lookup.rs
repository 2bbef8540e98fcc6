//! Lookups by offset, by timestamp, by epoch and by index.

use highwater_record::Offset;

use super::Store;
use crate::entry::EntryKind;
use crate::error::ReadError;
use crate::event::{Event, Lookup, TimestampOffset};
use crate::group::Group;
use crate::group::segment::Segment;
use crate::ids::{GroupId, LogIndex, Sequence, Term, Ticket};
use crate::scan::timestamp_of;
use crate::storage::Storage;

impl<S: Storage> Store<S> {
    /// An entry at or before the one that holds an offset: near it for old entries, exact for
    /// those in memory. Reading on from there and skipping what ends at or before the offset
    /// finds it.
    ///
    /// # Errors
    ///
    /// [`ReadError::BelowStart`] and [`ReadError::BeyondEnd`] if the log does not hold it,
    /// [`ReadError::Quarantined`] if it lies in a hole at the end of a file, or between two.
    pub fn index_of_offset(&self, group: GroupId, offset: Offset) -> Result<LogIndex, ReadError> {
        let state = self.readable(group)?;
        if offset < state.start.offset {
            return Err(ReadError::BelowStart {
                start: state.start.first(),
                offset: state.start.offset,
            });
        }
        if offset >= state.end.offset {
            return Err(ReadError::BeyondEnd {
                last: state.end.before.index,
                offset: state.end.offset,
            });
        }
        if let Some(index) = state.cache.index_of(offset) {
            return Ok(index);
        }
        let at = state
            .segments
            .partition_point(|segment| segment.end.offset <= offset);
        let segment = state.segments.get(at);
        let Some(segment) = segment.filter(|it| it.start.offset <= offset) else {
            // It was at the end of the file below, or in a file that is gone. What follows it
            // is not what was asked for.
            let below = at.checked_sub(1).map(|below| state.segments[below].end);
            let first = below.unwrap_or(state.start).first();
            return Err(ReadError::Quarantined { first });
        };
        let point = segment.points.for_offset(offset);
        Ok(point.map_or(segment.start.first(), |point| point.index))
    }

    /// The first batch from the log start on whose largest timestamp is at or above `timestamp`; nothing if all are
    /// older. Batches in a hole that a start has found may be passed, since their times are not known.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    pub fn offset_for_timestamp(
        &mut self,
        group: GroupId,
        timestamp: i64,
        ticket: Ticket,
    ) -> Result<Lookup<Option<TimestampOffset>>, ReadError> {
        let state = self.readable(group)?;
        match file_with(state, timestamp, None) {
            Some(sequence) => {
                self.search_timestamp(group, sequence, timestamp, ticket);
                Ok(Lookup::Pending)
            }
            None => Ok(Lookup::Ready(in_cache(state, timestamp))),
        }
    }

    /// Goes on with a search behind a file that did not have it after all.
    pub(super) fn search_behind(
        &mut self,
        group: GroupId,
        behind: Sequence,
        timestamp: i64,
        ticket: Ticket,
    ) {
        let Some(state) = self.groups.get(&group) else {
            return;
        };
        match file_with(state, timestamp, Some(behind)) {
            Some(sequence) => self.search_timestamp(group, sequence, timestamp, ticket),
            None => {
                let result = Ok(in_cache(state, timestamp));
                self.events.push(Event::TimestampDone {
                    group,
                    ticket,
                    result,
                });
            }
        }
    }

    /// The batch with the largest timestamp. In a file that was cut or repaired, or sealed by an earlier version,
    /// it may be known only among the points of its index. In a file that the log starts amid, it may lie before the start.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    pub fn max_timestamp(&self, group: GroupId) -> Result<Option<TimestampOffset>, ReadError> {
        let state = self.readable(group)?;
        let in_files = state
            .segments
            .iter()
            .filter(|segment| has_records(state, segment))
            .flat_map(|segment| segment.points.largest());
        let staged = state
            .cache
            .iter()
            .filter(|entry| entry.id.index > state.synced);
        let in_memory = staged
            .filter(|entry| entry.kind == EntryKind::Data)
            .map(|entry| TimestampOffset {
                index: entry.id.index,
                offset: entry.base_offset,
                timestamp: timestamp_of(entry.kind, &entry.body, entry.append_time),
            });
        let all = in_files.chain(in_memory);
        // Of equal timestamps the first one counts.
        Ok(all.max_by_key(|found| (found.timestamp, std::cmp::Reverse(found.index))))
    }

    /// The offset at which an entry begins; behind the log, where it ends. Exact for what is in
    /// memory; of other entries that of the nearest point of the file's index before it, so that
    /// the answer is at once and never too high.
    ///
    /// # Errors
    ///
    /// [`ReadError::UnknownGroup`] or [`ReadError::Failed`].
    pub fn offset_of_index(&self, group: GroupId, index: LogIndex) -> Result<Offset, ReadError> {
        let state = self.readable(group)?;
        if index > state.end.before.index {
            return Ok(state.end.offset);
        }
        if let Some(entry) = state.cache.get(index) {
            return Ok(entry.base_offset);
        }
        let segment = state.segment_of(index).or(state.segments.first());
        Ok(segment.map_or(state.end.offset, |segment| {
            let point = segment.points.for_index(index);
            point.map_or(segment.start.offset, |point| point.offset)
        }))
    }

    /// About how many bytes the entries from `index` on have, but no more than `max`. All that is not durable counts,
    /// and so may what lies in a file up to a point of its index before that entry.
    ///
    /// # Errors
    ///
    /// [`ReadError::UnknownGroup`] or [`ReadError::Failed`].
    pub fn bytes_from(&self, group: GroupId, index: LogIndex, max: u64) -> Result<u64, ReadError> {
        let state = self.readable(group)?;
        let mut bytes = u64::try_from(state.unsynced_bytes).unwrap_or(max);
        for segment in state.segments.iter().rev() {
            if segment.last() < index || bytes >= max {
                break;
            }
            let frames = segment.first_frame..segment.written_end;
            let start = segment.points.around(index, frames).start;
            bytes += segment.written_end.saturating_sub(start);
        }
        Ok(bytes.min(max))
    }

    /// The largest term at or below `term` in the log, and the offset at which it ends (KIP-279). If
    /// the log begins later, `term` and where the first known one begins; nothing if none is known.
    ///
    /// # Errors
    ///
    /// [`ReadError::UnknownGroup`] or [`ReadError::Failed`]; [`ReadError::Quarantined`] if it ends among entries
    /// whose terms are [guessed](Store::guessed): an end that is too low would be a truncation to who asks.
    pub fn epoch_end(
        &self,
        group: GroupId,
        term: Term,
    ) -> Result<Option<(Term, Offset)>, ReadError> {
        let state = self.readable(group)?;
        for run in state.guessed() {
            let (first, last) = run.into_inner();
            let [before, behind] = [first.before(), last.next()].map(|it| state.epochs.term_at(it));
            if (before..behind).contains(&Some(term)) {
                return Err(ReadError::Quarantined { first });
            }
        }
        Ok(state.epochs.end_of(term, state.end.offset))
    }
}

/// The first file, behind another if one is named, that has a timestamp at or above the given
/// one.
fn file_with(state: &Group, timestamp: i64, behind: Option<Sequence>) -> Option<Sequence> {
    let mut files = state.segments.iter().filter(|segment| {
        let later = behind.is_none_or(|behind| segment.sequence > behind);
        let synced = segment.start.before.index < state.synced;
        later && synced && has_records(state, segment)
    });
    let found = files.find(|segment| segment.points.largest_timestamp() >= timestamp);
    found.map(|segment| segment.sequence)
}

/// Whether a file has any from the log start on.
fn has_records(state: &Group, segment: &Segment) -> bool {
    segment.start.offset.max(state.log_start_offset) < segment.end.offset
}

/// The first batch in memory at or above a timestamp.
fn in_cache(state: &Group, timestamp: i64) -> Option<TimestampOffset> {
    let batches = state.cache.iter().filter(|entry| {
        entry.kind == EntryKind::Data && entry.end_offset() > state.log_start_offset
    });
    let mut found = batches.filter_map(|entry| {
        let largest = timestamp_of(entry.kind, &entry.body, entry.append_time);
        (largest >= timestamp).then_some(TimestampOffset {
            index: entry.id.index,
            offset: entry.base_offset,
            timestamp: largest,
        })
    });
    found.next()
}
