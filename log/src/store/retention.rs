//! Retention: which files are too many or too old, and letting go of them.

use highwater_record::Offset;

use super::Store;
use crate::config::Retention;
use crate::error::GroupError;
use crate::group::Group;
use crate::group::segment::{Segment, SegmentState};
use crate::ids::{GroupId, LogIndex};
use crate::storage::Storage;

impl<S: Storage> Store<S> {
    /// Where the log should start by these settings, if that is later than now: the offset of
    /// the first file to be kept. Files count whole. One that is not sealed counts only when nothing was
    /// appended to it for longer than the age, and stays on the disk; or when only a hole keeps it from its seal.
    ///
    /// The owner decides: it has the move committed, then calls
    /// [`set_log_start`](Store::set_log_start). `wall_ms` is the time in milliseconds since the
    /// Unix epoch; a file is as old as its largest timestamp, but no younger than its last
    /// entry's append time allows.
    #[must_use]
    pub fn retention_start(
        &self,
        group: GroupId,
        retention: &Retention,
        wall_ms: i64,
    ) -> Option<Offset> {
        let state = self.group(group).ok()?;
        let mut left: u64 = state.segments.iter().map(bytes_of).sum();
        let mut start = None;
        for segment in &state.segments {
            let is_sealed = segment.state == SegmentState::Sealed;
            if !is_sealed && state.is_quarantined_to_end() {
                break;
            }
            left -= bytes_of(segment);
            let waits_for_repair = !is_sealed && state.record.quarantine.is_some();
            // A hole is no younger than what follows it, and more is not known.
            if waits_for_repair && segment.end == segment.start {
                continue;
            }
            let is_full = is_sealed || (waits_for_repair && segment.state == SegmentState::Closed);
            let too_many = is_full && retention.bytes.is_some_and(|bytes| left >= bytes);
            let too_old = retention
                .age_ms
                .is_some_and(|age| is_older(segment, age, wall_ms));
            if !too_many && !too_old {
                break;
            }
            start = Some(segment.end.offset);
        }
        start.filter(|&start| start > state.log_start_offset)
    }

    /// Moves the log start to a committed offset, and lets go of whole sealed files below
    /// it, oldest first. The newest file with entries and a snapshot stays: what it carries is needed at
    /// the next start. Gives the log's first index then.
    ///
    /// Files with holes go too, once all holes are below the log start and a file behind them is sealed. That
    /// ends the quarantine. So the same start may free more when it is stated again after a seal.
    ///
    /// Entries without offsets lie where the next record does: so those of files that end at the log
    /// start go too, even if that is where the log started before.
    ///
    /// # Errors
    ///
    /// [`GroupError::UnknownGroup`] or [`GroupError::Failed`].
    pub fn set_log_start(
        &mut self,
        group: GroupId,
        offset: Offset,
    ) -> Result<LogIndex, GroupError> {
        self.check_open()?;
        let state = self.group_mut(group)?;
        state.log_start_offset = state.log_start_offset.max(offset);
        let count = files_to_retire(state, offset);
        let retired: Vec<Segment> = state.segments.drain(..count).collect();
        if let Some(last) = retired.last() {
            // A hole may lie between the two.
            state.start = state.segments.first().map_or(last.end, |it| it.start);
            state.set_base_state(highwater_record::Buffer::new());
            state.epochs.forget_before(state.start.first());
        }
        let first = state.start.first();
        let mut spares = Vec::new();
        for mut segment in retired {
            state.chores.to_close.extend(segment.file);
            state.chores.retired.push_back(segment.sequence);
            // What has rotted is not written to again.
            let is_sound =
                !state.damage.suspects.remove(&segment.sequence) && state.damage.holes.is_empty();
            spares.extend(segment.let_go().filter(|_| is_sound));
        }
        if !state.damage.holes.is_empty() {
            if state.set_holes((LogIndex(1), first.before()), &[]) {
                self.journal.stage(group, None);
            }
            self.announce_closed_of(group);
        }
        self.note_spares(group, spares);
        self.dirty.insert(group);
        Ok(first)
    }
}

fn files_to_retire(state: &Group, offset: Offset) -> usize {
    let segments = &state.segments;
    // A cut right behind a file without entries hides that, sealed or not.
    let is_lasting = |it: &Segment| it.snapshot_at.is_some() && it.end != it.start;
    let newest_snapshot = segments.iter().rposition(is_lasting);
    let is_spoken_for = |&behind: &usize| newest_snapshot >= Some(behind) && !state.chores.sealing;
    let (least, most) = match state.record.quarantine {
        None => (0, segments.len()),
        Some(quarantine) if quarantine.reaches_end => return 0,
        Some(quarantine) => match state.first_sealable().filter(is_spoken_for) {
            Some(behind_holes) => (behind_holes, segments.len()),
            None => {
                // The file before the damaged one stays: a start goes by its footer.
                let begun = segments.partition_point(|it| it.start.first() <= quarantine.first);
                (0, begun.saturating_sub(2))
            }
        },
    };
    let below = segments[least..most].iter().take_while(|segment| {
        segment.state == SegmentState::Sealed && segment.end.offset <= offset
    });
    let needed = newest_snapshot.or(segments.iter().position(|it| it.snapshot_at.is_some()));
    (least + below.count()).min(needed.unwrap_or(usize::MAX))
}

fn bytes_of(segment: &Segment) -> u64 {
    segment.written_end.saturating_sub(segment.first_frame)
}

fn is_older(segment: &Segment, age_ms: u64, wall_ms: i64) -> bool {
    let appended = i64::from(segment.points.largest_append_time()) * 1_000 + 999;
    let newest = match segment.state {
        SegmentState::Sealed => segment.points.largest_timestamp().min(appended),
        SegmentState::Active | SegmentState::Closed => appended,
    };
    let age = wall_ms.saturating_sub(newest);
    u64::try_from(age).is_ok_and(|age| age > age_ms)
}
