//! Sealing: a closed file, all of whose entries are committed and synced, gets its footer, ends
//! with it, and never changes again. What the footer says of its bytes was summed while they were
//! written; a file that another life has written, or a repair, is read for it once more.

use highwater_record::{Buffer, Offset, crc32c};

use super::again::pause_after;
use super::{Action, Store};
use crate::alarm::{Alarm, Damage};
use crate::entry::{Epoch, Snapshot};
use crate::event::Event;
use crate::format::footer::{FOOTER_VERSION, Footer, VERIFIED_BLOCK};
use crate::group::segment::{Segment, SegmentState};
use crate::group::written::FileSums;
use crate::ids::{GroupId, LogIndex, Sequence};
use crate::paths;
use crate::ranges::RangeSums;
use crate::storage::{FileId, Op, Output, Storage, StorageError};

/// How much of a file one step of a seal reads, in bytes: few enough to be verified within a
/// turn. A multiple of the verified block.
const STEP_BYTES: usize = 4 * VERIFIED_BLOCK as usize;

/// How many zeros a footer is padded with at most to end where its file does. To trim the file instead takes
/// a sync, and where the file system discards what is freed, a request that other writes wait behind. But
/// each start reads all footers.
const PADDING_BYTES_MAX: u64 = 64 << 10;

/// Nor with more than this part of the file, which may have been left with hardly anything in it.
const PADDING_PART_MAX: u64 = 8;

/// A file that is being sealed.
#[derive(Debug)]
pub(super) struct SealJob {
    sequence: Sequence,
    snapshot: Snapshot,
    phase: Phase,
    /// How far the file was read.
    position: u64,
    /// How long the file is, or is being made.
    len: u64,
    /// Where the footer goes.
    footer_at: u64,
    /// Of the blocks that were read.
    blocks: Vec<u32>,
    /// Of the frames that were read.
    sums: RangeSums,
    /// Of all of it, once known.
    known: Option<FileSums>,
    footer: Buffer,
}

/// What is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Its footer was bad: it is taken back among the files that are written.
    Unprotecting,
    Opening,
    /// It ends within the block of its last frame, since something has cut it short: it gets
    /// the zeros back that were there.
    Filling,
    Reading,
    Growing,
    Writing,
    Trimming,
    Protecting,
}

impl<S: Storage> Store<S> {
    /// Starts the next seal that is due, one a group at a time; none while a file of the group is
    /// copied for its repair, which takes it as it is.
    pub(super) fn drive_seals(&mut self, group: GroupId) {
        if self.is_repairing(group) {
            return;
        }
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        if state.chores.sealing || state.dropping {
            return;
        }
        let Some(sealable) = state.first_sealable() else {
            return;
        };
        for passed in &mut state.segments[..sealable] {
            // Should it be repaired after all, its owner is asked again.
            passed.announced = false;
            state
                .chores
                .to_seal
                .retain(|(it, _)| *it != passed.sequence);
        }
        let Some((sequence, snapshot)) = state.chores.to_seal.front() else {
            return;
        };
        let (sequence, at) = (*sequence, snapshot.at);
        let settled = state.commit.min(state.synced);
        let is_being_cut = state.is_being_cut();
        let segment = state
            .segments
            .iter_mut()
            .find(|segment| segment.sequence == sequence);
        let Some(segment) = segment.filter(|it| it.state == SegmentState::Closed) else {
            state.chores.to_seal.pop_front();
            self.dirty.insert(group);
            return;
        };
        if segment.last().max(at) > settled || (is_being_cut && !mutant!(SealBeforeCut)) {
            return;
        }
        let job = new_job(segment, state.chores.to_seal[0].1.clone(), self.align);
        let is_ready = segment.file.is_some() && !segment.protected;
        state.chores.to_seal.pop_front();
        state.chores.sealing = true;
        self.seals.insert(group, job);
        match is_ready {
            true => self.seal_begins(group),
            false => self.seal_goes_on(group),
        }
    }

    fn seal_enters(&mut self, group: GroupId, phase: Phase) {
        let job = self.seals.get_mut(&group).expect("the caller looked it up");
        job.phase = phase;
        self.seal_goes_on(group);
    }

    /// Asks the disk for what is under way. The seal ends if a base or a cut has taken the file
    /// meanwhile, or the group is to be removed.
    pub(super) fn seal_goes_on(&mut self, group: GroupId) {
        let job = &self.seals[&group];
        let state = self.groups.get_mut(&group).filter(|state| !state.dropping);
        let segment = state.and_then(|state| state.segment_mut(job.sequence));
        let Some(segment) = segment else {
            return self.end_seal(group);
        };
        let path = paths::segment(group, job.sequence);
        let file = || segment.file.expect("it was opened first");
        let op = match job.phase {
            Phase::Unprotecting | Phase::Protecting => Op::Protect {
                path,
                read_only: job.phase == Phase::Protecting,
            },
            Phase::Opening => Op::Open { path, write: true },
            Phase::Filling | Phase::Growing | Phase::Trimming => Op::Truncate {
                file: file(),
                len: job.len,
            },
            Phase::Reading => Op::Read {
                file: file(),
                offset: job.position,
                len: job.next_step(),
            },
            Phase::Writing => Op::Write {
                file: file(),
                offset: job.footer_at,
                data: job.footer.clone(),
            },
        };
        self.submit(Action::Seal(group), op);
    }

    pub(super) fn seal_completed(&mut self, group: GroupId, result: Result<Output, StorageError>) {
        self.dirty.insert(group);
        let job = self
            .seals
            .get(&group)
            .expect("a seal is known while it is under way");
        let output = match result {
            Ok(output) => output,
            Err(error) => return self.seal_refused(group, job.phase, error),
        };
        let sequence = job.sequence;
        if job.phase == Phase::Unprotecting {
            return self.seal_enters(group, Phase::Opening);
        }
        if let (Phase::Opening, Output::Opened { file, .. }) = (job.phase, &output) {
            self.seal_keeps_open(group, sequence, *file);
        }
        let file = self
            .groups
            .get_mut(&group)
            .and_then(|state| state.segment_mut(sequence));
        let Some(file) = file.and_then(|segment| segment.file) else {
            // A base or a cut took the file meanwhile.
            return self.end_seal(group);
        };
        self.seal_step(group, file, output);
    }

    fn seal_keeps_open(&mut self, group: GroupId, sequence: Sequence, file: FileId) {
        let state = self.groups.get_mut(&group);
        let surplus = match state.and_then(|state| state.segment_mut(sequence)) {
            Some(segment) => {
                segment.protected = false;
                segment.file.replace(file)
            }
            None => Some(file),
        };
        if let Some(surplus) = surplus {
            self.close(surplus);
        }
    }

    fn seal_step(&mut self, group: GroupId, file: FileId, output: Output) {
        let job = self.seals.get_mut(&group).expect("the caller looked it up");
        match job.phase {
            Phase::Unprotecting | Phase::Opening => self.seal_begins(group),
            Phase::Filling => {
                self.seal_grew(group);
                self.seal_enters(group, Phase::Reading);
            }
            Phase::Reading => {
                let Output::Read(bytes) = output else {
                    unreachable!("a read answered {output:?}");
                };
                self.seal_verifies(group, &bytes);
            }
            Phase::Growing => {
                self.seal_grew(group);
                self.seal_enters(group, Phase::Writing);
            }
            Phase::Writing => {
                let end = job.footer_at + u64::try_from(job.footer.len()).expect("at most 128 MiB");
                match std::mem::replace(&mut job.len, end) == end {
                    true => self.seal_enters(group, Phase::Protecting),
                    false => self.seal_enters(group, Phase::Trimming),
                }
            }
            Phase::Trimming => self.seal_enters(group, Phase::Protecting),
            Phase::Protecting => self.sealed(group, file),
        }
    }

    fn seal_begins(&mut self, group: GroupId) {
        let job = self.seals.get_mut(&group).expect("the caller looked it up");
        if job.len >= job.footer_at {
            return match job.known {
                Some(_) => self.seal_grows(group),
                None => self.seal_enters(group, Phase::Reading),
            };
        }
        // Something else than this program has changed it.
        job.known = None;
        job.len = job.footer_at;
        self.seal_enters(group, Phase::Filling);
    }

    /// The file is as long now as the seal has made it.
    fn seal_grew(&mut self, group: GroupId) {
        let job = &self.seals[&group];
        let (sequence, len) = (job.sequence, job.len);
        let state = self.groups.get_mut(&group);
        if let Some(segment) = state.and_then(|state| state.segment_mut(sequence)) {
            segment.len = len;
        }
    }

    /// Checks every frame of a step, and notes the checksums of its blocks.
    fn seal_verifies(&mut self, group: GroupId, bytes: &Buffer) {
        let job = self.seals.get_mut(&group).expect("the caller looked it up");
        let block = usize::try_from(VERIFIED_BLOCK).expect("64 KiB");
        job.blocks.extend(bytes.chunks(block).map(crc32c));
        let fed = job.sums.feed(bytes);
        job.position += u64::try_from(bytes.len()).expect("a step's length");
        let short = bytes.is_empty();
        if let Err(bad) = fed {
            return self.seal_finds_damage(group, bad.position, bad.index);
        }
        if job.position < job.footer_at && !short {
            return self.seal_goes_on(group);
        }
        if !job.sums.is_complete() {
            let (position, index) = job.sums.missing();
            return self.seal_finds_damage(group, position, index);
        }
        job.known = Some(FileSums {
            blocks: std::mem::take(&mut job.blocks),
            ranges: job.sums.ranges().to_vec(),
            data_end: job.sums.data_end(),
        });
        self.seal_grows(group);
    }

    /// What was written does not verify: the file is not sealed, and the damage is quarantined.
    /// Its owner hears of the file again once it is repaired.
    fn seal_finds_damage(&mut self, group: GroupId, offset: u64, index: LogIndex) {
        let sequence = self.seals[&group].sequence;
        let path = paths::segment(group, sequence);
        self.alarm(Alarm {
            group: Some(group),
            path,
            offset,
            damage: Damage::Frame { index },
        });
        if let Some(state) = self.groups.get_mut(&group)
            && let Some(segment) = state.segment_mut(sequence)
        {
            segment.announced = false;
            // A bad sector may lie behind all entries, and the next index is another file's.
            let index = index.min(segment.last());
            state.note_hole(index);
            state.damage.suspects.insert(sequence);
            self.journal.stage(group, None);
            self.note_damaged(group);
        }
        self.end_seal(group);
    }

    /// Makes room for the footer behind the frames, if the file ends before.
    fn seal_grows(&mut self, group: GroupId) {
        let state = &self.groups[&group];
        let job = self.seals.get_mut(&group).expect("the caller looked it up");
        let segment = state.segments.iter().find(|it| it.sequence == job.sequence);
        let segment = segment.expect("the caller looked it up");
        let epochs = epochs_through(state.epochs.as_slice(), segment.last());
        let mut footer = footer_of(job, segment, epochs, state.log_start_offset);
        job.pad(&mut footer, self.align);
        let bytes = footer.encode(&segment.footer_of(), self.align);
        job.footer = Buffer::aligned_copy(&bytes, self.align);
        let len = job.footer_at + u64::try_from(bytes.len()).expect("at most 128 MiB");
        if len <= job.len {
            return self.seal_enters(group, Phase::Writing);
        }
        job.len = len;
        self.seal_enters(group, Phase::Growing);
    }

    fn sealed(&mut self, group: GroupId, file: FileId) {
        let job = &self.seals[&group];
        let (sequence, at) = (job.sequence, job.snapshot.at);
        let state = self
            .groups
            .get_mut(&group)
            .expect("a group outlives its operations");
        let segment = state
            .segment_mut(sequence)
            .expect("the caller looked it up");
        segment.state = SegmentState::Sealed;
        segment.protected = true;
        segment.snapshot_at = (at > LogIndex::ZERO).then_some(at);
        segment.file = None;
        self.close(file);
        self.counters.files_sealed += 1;
        self.events.push(Event::Sealed { group, sequence });
        self.end_seal(group);
    }

    /// No room for a footer, say: the seal goes on from there when there is some, since retention
    /// lets go of sealed files only. What cannot be read is damaged.
    fn seal_refused(&mut self, group: GroupId, phase: Phase, error: StorageError) {
        let sequence = self.seals[&group].sequence;
        let state = self.groups.get_mut(&group);
        let is_taken = state.and_then(|it| it.segment_mut(sequence)).is_none();
        if is_taken && matches!(error, StorageError::NotFound { .. }) {
            // By a base or a cut, whose unlink has overtaken this.
            return self.end_seal(group);
        }
        if phase == Phase::Reading && pause_after(&error).is_none() {
            let job = &self.seals[&group];
            let (position, index) = job.sums.missing();
            return self.seal_finds_damage(group, position, index);
        }
        self.try_later(Action::Seal(group), error);
    }

    fn end_seal(&mut self, group: GroupId) {
        self.seals.remove(&group);
        if let Some(state) = self.groups.get_mut(&group) {
            state.chores.sealing = false;
            self.dirty.insert(group);
        }
    }
}

impl SealJob {
    /// How much of the file is read next, in bytes.
    fn next_step(&self) -> usize {
        let left = usize::try_from(self.footer_at - self.position).unwrap_or(usize::MAX);
        left.min(STEP_BYTES)
    }

    /// Has `footer` end where the file does, if little is missing for that.
    fn pad(&self, footer: &mut Footer, align: usize) {
        let room = self.len.saturating_sub(self.footer_at);
        let needed = u64::try_from(footer.encoded_len(align)).expect("at most 128 MiB");
        if room.saturating_sub(needed) <= PADDING_BYTES_MAX.min(self.len / PADDING_PART_MAX) {
            footer.len_min = usize::try_from(room).expect("about as long as the footer");
        }
    }
}

fn new_job(segment: &mut Segment, snapshot: Snapshot, align: usize) -> SealJob {
    let align = u64::try_from(align).expect("an alignment fits into 64 bits");
    let footer_at = segment.written_end.next_multiple_of(align);
    segment.points.pin_largest();
    let written = segment.sums.take();
    let known = written.and_then(|sums| sums.finish(segment.last(), footer_at));
    SealJob {
        sequence: segment.sequence,
        snapshot,
        phase: if segment.protected {
            Phase::Unprotecting
        } else {
            Phase::Opening
        },
        position: 0,
        len: segment.len,
        footer_at,
        known,
        blocks: Vec::new(),
        sums: RangeSums::new(
            segment.group,
            segment.salt,
            segment.first_frame,
            segment.start.first(),
            segment.last(),
        ),
        footer: Buffer::new(),
    }
}

fn epochs_through(epochs: &[Epoch], last: LogIndex) -> Vec<Epoch> {
    let begun = epochs.partition_point(|epoch| epoch.first_index <= last);
    epochs[..begun].to_vec()
}

fn footer_of(
    job: &SealJob,
    segment: &Segment,
    epochs: Vec<Epoch>,
    log_start_offset: Offset,
) -> Footer {
    let snapshot = &job.snapshot;
    let known = job.known.as_ref().expect("it was read or summed before");
    Footer {
        version: FOOTER_VERSION,
        reason: segment.reason,
        start: segment.start,
        end: segment.end,
        log_start_offset,
        largest_timestamp: segment.points.largest_timestamp(),
        largest_append_time: segment.points.largest_append_time(),
        data_end: known.data_end,
        epochs,
        points: segment.points.as_slice().to_vec(),
        ranges: known.ranges.clone(),
        blocks: known.blocks.clone(),
        snapshot: (snapshot.at > LogIndex::ZERO).then(|| snapshot.clone()),
        len_min: 0,
    }
}
