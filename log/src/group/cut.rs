//! Cuts and bases: the log ends earlier, or begins anew elsewhere. Either is a `begin` in a new file, which
//! hides what it replaces.

use highwater_record::{Buffer, Offset};

use super::Group;
use super::stage::{BeginPlan, Staged};
use crate::config::SNAPSHOT_BYTES_MAX;
use crate::entry::{Base, Position};
use crate::error::CutError;
use crate::format::begin::{Begin, EPOCHS_MAX, Reason};
use crate::group::marks::Marks;
use crate::ids::{LogIndex, Sequence, Term, WriteId};

/// What was taken back before it was written.
#[derive(Debug, Default)]
struct Unstaged {
    /// The oldest write among it: persisted only with what takes its place.
    first_write: Option<WriteId>,
    /// Whether a `begin` was among it.
    begin: bool,
    /// What that was to hide.
    hides: Vec<Sequence>,
}

impl Group {
    /// Cuts the log so that `first` is the next entry.
    pub(crate) fn stage_cut(&mut self, write: WriteId, first: LogIndex) -> Result<(), CutError> {
        let last = self.writes.last();
        if write <= last {
            return Err(CutError::WriteId { write, last });
        }
        if first <= self.commit {
            return Err(CutError::Committed {
                first,
                commit: self.commit,
            });
        }
        if first < self.start.first() || first > self.end.first() {
            return Err(CutError::Outside {
                first,
                start: self.start.first(),
                last: self.end.before.index,
            });
        }
        let before = self
            .position_before(first)
            .ok_or(CutError::Unknown { first })?;
        self.writes.push(write);
        let replaced = self.unstage_from(first);
        if first <= self.submitted.before.index {
            let first_write = replaced.first_write.unwrap_or(write);
            let mut hides = replaced.hides;
            hides.extend(self.hide_behind(&before));
            if mutant!(UnlinkBeforeBegin) {
                self.chores.hidden.extend(hides.drain(..));
            }
            let begin = self.begin_at(before, Reason::Cut);
            self.staged.push_back(Staged::Begin(BeginPlan {
                write,
                first_write,
                begin,
                hides,
            }));
            self.submitted = before;
        } else {
            assert!(!replaced.begin, "what was never written needs no cut");
        }
        self.forget_from(first, &before);
        Ok(())
    }

    /// Replaces the log.
    pub(crate) fn stage_base(&mut self, write: WriteId, base: Base) -> Result<(), CutError> {
        let last = self.writes.last();
        if write <= last {
            return Err(CutError::WriteId { write, last });
        }
        check_base(&base)?;
        self.writes.push(write);
        let replaced = self.unstage_from(LogIndex::ZERO);
        let first_write = replaced.first_write.unwrap_or(write);
        let mut hides = replaced.hides;
        hides.extend(self.leave_segments(0));
        for write in self.in_flight.iter_mut().chain(&mut self.next) {
            write.through = None;
        }
        self.position = None;
        self.synced = LogIndex::ZERO;
        self.cuts += 1;
        self.damage.holes.clear();
        self.forget_mended();
        self.start = base.start;
        self.end = base.start;
        self.submitted = base.start;
        self.log_start_offset = base.log_start_offset;
        self.marks = Marks::new(base.start);
        self.cache.cut(LogIndex::ZERO);
        self.chores.to_seal.clear();
        self.commit = self.commit.max(base.start.before.index);
        self.set_base_state(base.state.clone());
        self.epochs = super::Epochs::new(base.epochs.clone());
        let begin = Begin {
            reason: Reason::Base,
            start: base.start,
            log_start_offset: base.log_start_offset,
            epochs: base.epochs,
            state: base.state,
        };
        self.staged.push_back(Staged::Begin(BeginPlan {
            write,
            first_write,
            begin,
            hides,
        }));
        Ok(())
    }

    /// The group is to be removed: what is staged is not written any more. Files that it would
    /// have hidden go with the others.
    pub(crate) fn forget_staged(&mut self) {
        let Unstaged { hides, .. } = self.unstage_from(LogIndex::ZERO);
        self.chores.unused.extend(hides);
        self.next = None;
    }

    /// Where the entry before `first` ends, if that is known: not in a hole.
    fn position_before(&self, first: LogIndex) -> Option<Position> {
        if first == self.start.first() {
            return Some(self.start);
        }
        self.marks.at(first.before())
    }

    /// Takes back what is staged from `first` on.
    fn unstage_from(&mut self, first: LogIndex) -> Unstaged {
        let mut unstaged = Unstaged::default();
        while let Some(last) = self.staged.back() {
            let goes = match last {
                Staged::Entry { header, .. } => header.index >= first,
                Staged::Begin(plan) => plan.begin.start.first() > first,
            };
            if !goes {
                break;
            }
            unstaged.first_write = Some(last.first_write());
            match self.staged.pop_back() {
                Some(Staged::Begin(plan)) => {
                    unstaged.begin = true;
                    unstaged.hides.extend(plan.hides);
                }
                Some(Staged::Entry { body, .. }) => self.unsynced_bytes -= body.len(),
                None => {}
            }
        }
        unstaged
    }

    /// Hides entries behind `end` in the files. Gives those that hold nothing then.
    fn hide_behind(&mut self, end: &Position) -> Vec<Sequence> {
        let hidden_from = self
            .segments
            .partition_point(|segment| segment.start.before.index < end.before.index);
        // The lowest file stays if the cut keeps no entry: the base that is written then hides
        // it.
        let hides = self.leave_segments(hidden_from);
        if let Some(last) = self.segments.last_mut() {
            last.hide_behind(end);
        }
        hides
    }

    /// Takes files out of the log, from a place in their list on. What is open of them is
    /// closed, but for the file that may still be written.
    pub(crate) fn leave_segments(&mut self, from: usize) -> Vec<Sequence> {
        let active = self.active.as_ref().and_then(|active| active.file);
        let mut left = Vec::new();
        for segment in self.segments.drain(from..) {
            self.chores
                .to_close
                .extend(segment.file.filter(|&file| Some(file) != active));
            left.push(segment.sequence);
        }
        left
    }

    fn forget_from(&mut self, first: LogIndex, before: &Position) {
        self.end = *before;
        if self.marks.at(before.before.index).is_some() {
            self.marks.cut(first);
        } else {
            self.marks = Marks::new(*before);
        }
        self.epochs.cut(first);
        self.cache.cut(first);
        self.cuts += 1;
        self.synced = self.synced.min(before.before.index);
        if let Some(position) = &mut self.position {
            position.index = position.index.min(before.before.index);
        }
        let writes = self.in_flight.iter_mut().chain(&mut self.next);
        for through in writes.filter_map(|write| write.through.as_mut()) {
            if through.before.index >= first {
                *through = *before;
            }
        }
        self.damage.holes.retain(|&(hole, _)| hole < first);
        if let Some((_, last)) = self.damage.holes.last_mut() {
            *last = (*last).min(first.before());
        }
        self.forget_mended();
        let end = self.end.before.index;
        self.chores
            .to_seal
            .retain(|(_, snapshot)| snapshot.at <= end);
    }

    /// A `begin` at a place of the log. One that keeps no entry is a base of the same position.
    pub(super) fn begin_at(&self, start: Position, reason: Reason) -> Begin {
        if start.before.index > self.start.before.index {
            return Begin {
                reason,
                start,
                log_start_offset: self.log_start_offset,
                epochs: Vec::new(),
                state: Buffer::new(),
            };
        }
        Begin {
            reason: Reason::Base,
            start,
            log_start_offset: self.log_start_offset,
            epochs: self.epochs.before(start.first()).to_vec(),
            state: self.base_state(),
        }
    }
}

fn check_base(base: &Base) -> Result<(), CutError> {
    let invalid = |reason| Err(CutError::Base { reason });
    let offsets = base.start.offset.max(base.log_start_offset);
    if offsets > Offset::MAX || base.start.before.term > Term::MAX {
        return invalid("the position is out of range");
    }
    if base.state.len() > SNAPSHOT_BYTES_MAX || base.epochs.len() > EPOCHS_MAX {
        return invalid("the state or the epoch history is too large");
    }
    let ascends = base.epochs.is_sorted_by(|a, b| {
        a.term < b.term && a.first_index < b.first_index && a.first_offset <= b.first_offset
    });
    let before = base
        .epochs
        .iter()
        .all(|epoch| epoch.first_index < base.start.first());
    if !ascends || !before {
        return invalid("the epoch history does not ascend to the first entry");
    }
    Ok(())
}
