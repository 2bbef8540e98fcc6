//! One group's log in memory: what is staged, what is on its way to the disk, what is synced,
//! and in which files it lies. Decides; does no I/O.

pub(crate) mod cache;
mod chores;
mod cut;
mod damage;
pub(crate) mod descriptors;
pub(crate) mod epochs;
pub(crate) mod gathered;
pub(crate) mod last_block;
pub(crate) mod marks;
pub(crate) mod next;
pub(crate) mod segment;
pub(crate) mod stage;
pub(crate) mod write;
pub(crate) mod writes;
pub(crate) mod written;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_record::{Buffer, Offset, OnDemand};

use crate::config::GroupConfig;
use crate::entry::Position;
use crate::format::begin::{Begin, Reason};
use crate::format::frame::frame_len;
use crate::format::journal::{GroupRecord, QuarantineRecord, SyncedPosition};
use crate::ids::{GroupId, LogIndex, Sequence, WriteId};
use crate::prepare::Preparing;
use crate::storage::FileId;
use crate::store::tail::Shared;
use cache::EntryCache;
use chores::Chores;
use damage::KnownDamage;
use descriptors::Permit;
use epochs::Epochs;
use last_block::LastBlock;
use marks::Marks;
use segment::Segment;
use stage::Staged;
use write::Write;
use writes::Writes;
use written::WrittenSums;

/// A group's log.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) config: GroupConfig,
    /// What the journal holds of it, or will once what is staged there is written.
    pub(crate) record: GroupRecord,
    /// Where the log begins: before the first entry of its lowest file.
    pub(crate) start: Position,
    pub(crate) log_start_offset: Offset,
    /// The end of the log, staged entries included.
    pub(crate) end: Position,
    /// The end of what is laid out in writes.
    pub(crate) submitted: Position,
    /// The last entry that is durable together with all before it.
    pub(crate) synced: LogIndex,
    /// What the owner said is committed: never cut.
    pub(crate) commit: LogIndex,
    pub(crate) epochs: Epochs,
    pub(crate) marks: Marks,
    pub(crate) cache: EntryCache,
    /// Whether it was used since it shrank last, so that the store will look for a short pause.
    pub(crate) is_shrinking: bool,
    /// Whether it has shrunk since it expired last, so that the store will look for a long one.
    pub(crate) is_expiring: bool,
    /// Bytes of entries that are not synced.
    pub(crate) unsynced_bytes: usize,
    /// The files that hold entries of the log, ascending.
    pub(crate) segments: Vec<Segment>,
    base_state: Option<Box<Buffer>>,
    /// The file that is being written.
    pub(crate) active: Option<Box<Active>>,
    pub(crate) permit: Permit,
    /// The number of the next file to be made.
    pub(crate) next_sequence: Sequence,
    /// The next file in the making.
    pub(crate) preparing: Preparing,
    /// Since when there is something to write and no file to write it to.
    pub(crate) waits_since: Option<Duration>,
    pub(crate) staged: OnDemand<VecDeque<Staged>>,
    /// Whether it waits for its turn at the disk.
    pub(crate) is_queued: bool,
    pub(crate) in_flight: Option<Box<Write>>,
    /// The write behind that one, as far as it is laid out. Nothing is taken back of it: to cuts and bases it
    /// is on its way, too.
    pub(crate) next: Option<Box<Write>>,
    pub(crate) writes: Writes,
    /// Through where the log is synced, and in which file: what the journal is told.
    pub(crate) position: Option<SyncedPosition>,
    /// When the last write completed.
    pub(crate) idle_since: Duration,
    pub(crate) damage: OnDemand<KnownDamage>,
    /// Counts cuts and bases, so that reads that were under way notice.
    pub(crate) cuts: u32,
    pub(crate) chores: OnDemand<Chores>,
    /// Whether its owner was told that there is no room.
    pub(crate) no_space: bool,
    /// Whether it is to be removed, files and all.
    pub(crate) dropping: bool,
    /// Whether the journal durably says that it was dropped.
    pub(crate) forgotten: bool,
    /// Whether its directory is there, durably.
    pub(crate) has_directory: bool,
    /// When entries were read last.
    pub(crate) read_at: Option<Duration>,
    /// Whether it was [read in turn](crate::Store::read_in_turn) since it expired last.
    pub(crate) has_consumer: bool,
}

// A node has thousands: what an idle one has no use for belongs into an `OnDemand`.
#[cfg(test)]
const _: () = assert!(size_of::<Group>() <= 512);

/// The file that a group is writing.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) sequence: Sequence,
    /// Nothing while its group has no [`Permit`].
    pub(crate) file: Option<FileId>,
    pub(crate) salt: u64,
    /// Up to where frames go, in bytes: its length, unless it [is longer](Active::is_longer).
    pub(crate) len: u64,
    /// Whether it was another file before, and is longer than its group's become.
    pub(crate) is_longer: bool,
    /// Where the next frame goes.
    pub(crate) position: u64,
    /// Whether it is longer than it was made.
    pub(crate) has_grown: bool,
    pub(crate) last_block: LastBlock,
    /// What its footer will say of what was written so far.
    pub(crate) sums: WrittenSums,
    /// How many writes have gone into it.
    pub(crate) writes: u64,
    /// When it was begun.
    pub(crate) begun_at: Duration,
}

impl Active {
    /// Of a group whose permit [is ready](Permit::is_ready).
    pub(crate) fn open_file(&self) -> FileId {
        self.file.expect("its group has its files open")
    }
}

impl Group {
    /// A group that has never been written.
    pub(crate) fn new(id: GroupId, config: GroupConfig) -> Group {
        let record = GroupRecord {
            group: id,
            sequence: 0,
            hard: crate::entry::HardState::default(),
            position: None,
            commit: LogIndex::ZERO,
            quarantine: None,
            dropped: false,
        };
        Group {
            id,
            config,
            record,
            start: Position::ZERO,
            log_start_offset: Offset::ZERO,
            end: Position::ZERO,
            submitted: Position::ZERO,
            synced: LogIndex::ZERO,
            commit: LogIndex::ZERO,
            epochs: Epochs::default(),
            marks: Marks::new(Position::ZERO),
            cache: EntryCache::default(),
            is_shrinking: false,
            is_expiring: false,
            unsynced_bytes: 0,
            segments: Vec::new(),
            base_state: None,
            active: None,
            permit: Permit::None,
            next_sequence: Sequence::FIRST,
            preparing: Preparing::Idle,
            waits_since: None,
            staged: OnDemand::default(),
            is_queued: false,
            in_flight: None,
            next: None,
            writes: Writes::default(),
            position: None,
            idle_since: Duration::ZERO,
            damage: OnDemand::default(),
            cuts: 0,
            chores: OnDemand::default(),
            no_space: false,
            dropping: false,
            forgotten: false,
            has_directory: false,
            read_at: None,
            has_consumer: false,
        }
    }

    /// The state that the lowest file's base carries; no bytes if there is none.
    pub(crate) fn base_state(&self) -> Buffer {
        self.base_state.as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn set_base_state(&mut self, state: Buffer) {
        self.base_state = (!state.is_empty()).then(|| Box::new(state));
    }

    /// The file that holds an entry.
    pub(crate) fn segment_of(&self, index: LogIndex) -> Option<&Segment> {
        let at = self
            .segments
            .partition_point(|segment| segment.last() < index);
        self.segments.get(at).filter(|segment| segment.holds(index))
    }

    /// A file by its number.
    pub(crate) fn segment(&self, sequence: Sequence) -> Option<&Segment> {
        self.place_of(sequence).map(|at| &self.segments[at])
    }

    pub(crate) fn segment_mut(&mut self, sequence: Sequence) -> Option<&mut Segment> {
        self.place_of(sequence).map(|at| &mut self.segments[at])
    }

    fn place_of(&self, sequence: Sequence) -> Option<usize> {
        self.segments
            .binary_search_by_key(&sequence, |it| it.sequence)
            .ok()
    }

    /// Takes a file that was made anew in between those beside it. Whether there is a place for it.
    pub(crate) fn take_made(&mut self, made: Segment) -> bool {
        let at = self
            .segments
            .partition_point(|segment| segment.sequence < made.sequence);
        let below = at.checked_sub(1).map(|below| self.segments[below].end);
        let behind = self.segments.get(at).map_or(self.end, |above| above.start);
        let fits = below == Some(made.start) && behind == made.end;
        if fits {
            self.segments.insert(at, made);
        }
        fits
    }

    /// Whether there is, or may be, a file of this number.
    pub(crate) fn names(&self, sequence: Sequence) -> bool {
        let staged = self.staged.iter().filter_map(|staged| match staged {
            Staged::Begin(plan) => Some(plan),
            Staged::Entry { .. } => None,
        });
        let in_flight = self.in_flight.iter().filter_map(|it| it.begin.as_ref());
        let mut begins = staged.chain(in_flight);
        let mut segments = self.segments.iter();
        segments.any(|segment| segment.sequence == sequence)
            || begins.any(|plan| plan.hides.contains(&sequence))
            || self.chores.unused.contains(&sequence)
            || self.damage.kept.contains(&sequence)
            || self.chores.hidden.contains(&sequence)
            || self.chores.retired.contains(&sequence)
            || sequence >= self.next_sequence
    }

    /// The oldest write of the log that is not durable.
    fn log_front(&self) -> Option<WriteId> {
        let in_flight = self.in_flight.as_ref().filter(|_| !mutant!(AckBeforeWrite));
        let laid_out = in_flight.or(self.next.as_ref()).map(|it| it.first_write);
        laid_out.or_else(|| self.staged.front().map(Staged::first_write))
    }

    /// The highest write that is newly persisted.
    pub(crate) fn persisted(&mut self) -> Option<WriteId> {
        let front = self.log_front();
        self.writes.persisted(front)
    }

    /// How much of its files is made and not written: of the one that it writes to, and of the next.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let of_active = self.active.as_ref();
        let of_active = of_active.map_or(0, |active| active.len.saturating_sub(active.position));
        of_active + self.preparing.bytes()
    }

    /// Whether nothing is staged or on its way.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.next.is_none() && self.staged.is_empty()
    }

    /// Gives back the room for what is written next: thousands of groups may be idle at a time.
    pub(crate) fn rest(&mut self) {
        self.staged.shrink();
        self.segments.shrink_to_fit();
        if let Some(active) = &mut self.active {
            active.last_block.shrink();
        }
    }

    /// Gives back the room of its small queues and lists, too, which is not worth it between two writes.
    pub(crate) fn shrink(&mut self) {
        self.cache.shrink();
        self.writes.shrink();
        self.marks.shrink();
        self.epochs.shrink();
        self.release_vacant();
        if let Some(last) = self.segments.last_mut() {
            last.points.shrink();
        }
        if let Some(active) = &mut self.active {
            active.sums.shrink();
        }
    }

    /// Leaves the [last block](LastBlock) of its file to the disk, unless a write has it or needs it.
    pub(crate) fn release_last_block(&mut self) {
        if self.is_idle()
            && let Some(active) = &mut self.active
        {
            active.last_block.release();
        }
    }

    /// Gives back the room for damage and chores, if there are none.
    pub(crate) fn release_vacant(&mut self) {
        self.damage.release();
        self.chores.release();
    }

    /// Whether a cut or a base is not durable yet: a crash would bring back what it takes away, so
    /// nothing else on the disk may know of it.
    pub(crate) fn is_being_cut(&self) -> bool {
        let begin = self.in_flight.as_ref().and_then(|it| it.begin.as_ref());
        let cuts = begin.is_some_and(|plan| plan.begin.reason != Reason::Roll);
        cuts || self.has_staged_begin()
    }

    fn has_staged_begin(&self) -> bool {
        let is_begin = |staged: &Staged| matches!(staged, Staged::Begin(_));
        self.staged.iter().any(is_begin)
    }

    /// Whether the log's end is quarantined.
    pub(crate) fn is_quarantined_to_end(&self) -> bool {
        self.record
            .quarantine
            .is_some_and(|quarantine| quarantine.reaches_end)
    }

    /// From which of its files on they may be sealed. A footer has the owner's state, which may lack what
    /// lay in a hole: so none is, until all holes are filled or lie below the log start.
    pub(crate) fn first_sealable(&self) -> Option<usize> {
        let Some(quarantine) = self.record.quarantine else {
            return Some(0);
        };
        let last = self.damage.holes.iter().map(|&(_, last)| last).max()?;
        let behind = self.segments.partition_point(|it| it.start.first() <= last);
        let start = self.log_start_offset;
        // A log without records is at offset 0 throughout, and nothing of it has expired.
        let has_expired = start > Offset::ZERO && self.segments.get(behind)?.start.offset <= start;
        (has_expired && !quarantine.reaches_end).then_some(behind)
    }

    /// The first hole at or behind `index`, if `index` lies in one.
    pub(crate) fn hole_at(&self, index: LogIndex) -> Option<LogIndex> {
        let in_hole = |&&(first, last): &&(LogIndex, LogIndex)| first <= index && index <= last;
        self.damage.holes.iter().find(in_hole).map(|_| index)
    }

    /// Those of the start's holes that are still there.
    pub(crate) fn unseen(&self) -> Vec<(LogIndex, LogIndex)> {
        let all = self.damage.unseen.iter().copied();
        all.filter(|&(from, to)| {
            self.damage
                .holes
                .iter()
                .any(|it| it.0 <= to && from <= it.1)
        })
        .collect()
    }

    /// The runs of entries whose terms are still guesses, ascending and apart.
    pub(crate) fn guessed(&self) -> Vec<RangeInclusive<LogIndex>> {
        let mut runs: Vec<RangeInclusive<LogIndex>> = Vec::new();
        for &(first, last) in &self.damage.guessed {
            for &(from, to) in &self.damage.holes {
                let (from, to) = (from.max(first), to.min(last));
                match runs.last_mut() {
                    _ if from > to => {}
                    Some(run) if from <= run.end().next() => {
                        *run = *run.start()..=to.max(*run.end());
                    }
                    _ => runs.push(from..=to),
                }
            }
        }
        runs
    }

    /// Notes that an entry turned out to be bad. It had been durable: never cut, quarantined.
    pub(crate) fn note_hole(&mut self, index: LogIndex) {
        if index == LogIndex::ZERO || self.hole_at(index).is_some() {
            return;
        }
        self.damage.holes.push((index, index));
        self.damage.holes.sort_unstable();
        let first = self.damage.holes[0].0;
        let quarantine = self.record.quarantine.get_or_insert(QuarantineRecord {
            first,
            reaches_end: false,
        });
        quarantine.first = quarantine.first.min(first);
    }

    /// Whether a file's entries have a hole among them.
    pub(crate) fn has_hole_in(&self, sequence: Sequence) -> bool {
        if self.damage.holes.is_empty() {
            return false;
        }
        let mut segments = self.segments.iter();
        let segment = segments.find(|segment| segment.sequence == sequence);
        segment.is_some_and(|segment| {
            let mut holes = self.damage.holes.iter();
            holes.any(|&(first, last)| first <= segment.last() && segment.start.first() <= last)
        })
    }

    /// What a file's `begin` said, but for where the log started then: that may be said too high,
    /// since it only rises. Nothing if more is not known: a base's state lies nowhere else on the
    /// disk, and is remembered only by who has read or written it in this life.
    pub(crate) fn begin_of(&self, segment: &Segment) -> Option<Begin> {
        let is_base = segment.reason == Reason::Base;
        let mut begin = Begin {
            reason: segment.reason,
            start: segment.start,
            log_start_offset: self.log_start_offset,
            epochs: Vec::new(),
            state: Buffer::new(),
        };
        if is_base {
            begin.epochs = self.epochs.before(segment.start.first()).to_vec();
            begin.state = self.base_state();
        }
        let is_of_nothing = segment.start.before.index == LogIndex::ZERO;
        let is_known = !is_base || is_of_nothing || !begin.state.is_empty();
        // The first entry lies behind the `begin`, so its length was this and no other.
        let room = segment.first_entry_at().map(|at| at - segment.first_frame);
        let len = u64::try_from(frame_len(begin.body_len())).expect("a length in memory");
        let fits = room.map_or(!is_base, |room| room == len);
        (is_known && fits).then_some(begin)
    }

    /// Notes what a look through a file has found bad of the entries that it should hold, first
    /// and last. Whether that changes what the journal is to hold.
    pub(crate) fn set_holes(
        &mut self,
        (first, last): (LogIndex, LogIndex),
        found: &[(LogIndex, LogIndex)],
    ) -> bool {
        let before = self.record.quarantine;
        let mut holes: Vec<(LogIndex, LogIndex)> = found.to_vec();
        for &(from, to) in &self.damage.holes {
            holes.push((from, to.min(first.before())));
            holes.push((from.max(last.next()), to));
        }
        holes.retain(|(from, to)| from <= to);
        holes.sort_unstable();
        holes.dedup();
        self.damage.holes = holes;
        self.forget_mended();
        if !self.is_quarantined_to_end() {
            self.record.quarantine = self.quarantine_of_holes();
        }
        self.record.quarantine != before
    }

    /// Holes were filled or cut. One that comes in their place is of entries that were seen.
    fn forget_mended(&mut self) {
        if self.damage.holes.is_empty() {
            self.damage.replayed = None;
        }
        self.damage.unseen = self.unseen();
        self.damage.guessed = self
            .guessed()
            .into_iter()
            .map(|it| it.into_inner())
            .collect();
    }

    fn quarantine_of_holes(&self) -> Option<QuarantineRecord> {
        let lowest = self.damage.holes.first();
        lowest.map(|&(first, _)| QuarantineRecord {
            first,
            reaches_end: false,
        })
    }

    /// The write is durable. Gives the files that its `begin` hides.
    pub(crate) fn write_done(&mut self, now: Duration) -> WriteDone {
        let write = self.in_flight.take().expect("a write was in flight");
        self.idle_since = now;
        self.unsynced_bytes -= write.body_bytes;
        if let Some(through) = write.through {
            self.synced = self.synced.max(through.before.index);
            self.position = Some(SyncedPosition {
                sequence: write.sequence,
                index: through.before.index,
            });
        }
        let mut done = WriteDone {
            evictable: self.synced,
            buffer_bytes: write.buffer_bytes,
            shared: write.shared,
            begun: write.begin.is_some(),
        };
        if let Some(begin) = write.begin {
            self.hide(begin.hides);
            done.evictable = self.synced;
        }
        done
    }

    /// Files that a durable `begin` hides are unlinked, newest first; or kept until the replica
    /// has rejoined.
    pub(crate) fn hide(&mut self, mut hides: Vec<Sequence>) {
        if self.is_quarantined_to_end() {
            self.damage.kept.append(&mut hides);
            return;
        }
        hides.extend(self.chores.hidden.drain(..));
        hides.sort_unstable();
        hides.dedup();
        hides.reverse();
        self.chores.hidden = hides.into();
    }

    /// Whether the journal is yet to be told of its synced position.
    pub(crate) fn has_moved(&self) -> bool {
        !self.is_quarantined_to_end() && self.record.position != self.position
    }

    /// What the journal is to hold now.
    pub(crate) fn next_record(&mut self) -> GroupRecord {
        self.record.sequence += 1;
        // Beside a hole it goes on acknowledging, and nothing else vouches for its last write.
        if !self.is_quarantined_to_end() {
            self.record.position = self.position;
        }
        self.record.commit = self.durable_commit();
        self.record
    }

    /// Through where the entries on the disk are known to be committed. Behind the synced position the disk
    /// may still have others, which a cut or a base is about to hide.
    pub(crate) fn durable_commit(&self) -> LogIndex {
        let position = self.position.filter(|_| self.record.quarantine.is_none());
        position.map_or(LogIndex::ZERO, |synced| synced.index.min(self.commit))
    }

    /// The replica has rejoined: what was kept is unlinked. Holes below, or found meanwhile, stay.
    pub(crate) fn end_quarantine(&mut self) {
        self.record.quarantine = self.quarantine_of_holes();
        let kept = std::mem::take(&mut self.damage.kept);
        self.hide(kept);
    }
}

/// What a completed write leaves to do.
#[derive(Debug)]
pub(crate) struct WriteDone {
    /// Entries up to here may leave the cache when it is full.
    pub(crate) evictable: LogIndex,
    /// How many bytes of memory the written entries hold alone.
    pub(crate) buffer_bytes: usize,
    /// What they hold together with others.
    pub(crate) shared: Vec<Shared>,
    /// Whether a file was begun by it.
    pub(crate) begun: bool,
}
