//! Reads: from memory at once; from unsealed files by direct reads; from sealed files by
//! mappings whose windows are brought into memory first, or by direct reads.
//!
//! Whatever comes from a disk is verified, header and body, before anyone sees it.

mod ahead;
mod maps;
mod walk;

use std::sync::Arc;
use std::time::Duration;

use highwater_record::{Buffer, Offset};

use super::bookmarks::{Bookmark, LastRead, Name};
use super::pace::{self, PIECE_BYTES, UnderWay};
use super::stalls::LOOK_INTERVAL;
use super::{Action, Store};
use crate::alarm::{Alarm, Damage};
use crate::entry::Entry;
use crate::error::ReadError;
use crate::event::{Event, Read, TimestampOffset};
use crate::format::frame::HEADER_LEN;
use crate::group::Group;
use crate::group::segment::{Segment, SegmentState};
use crate::ids::{GroupId, LogIndex, Sequence, Ticket};
use crate::paths;
use crate::storage::{FileId, Mapping, Op, Output, Storage, StorageError};
use ahead::StreamId;
pub(super) use ahead::Streams;
use walk::{Walk, Walked, Wanted};

/// The least that is read from a disk at a time, in bytes, unless frames are known to end sooner.
const READ_BYTES_MIN: usize = 64 << 10;

/// The most that is read from a disk at a time, in bytes, unless one entry is larger.
const READ_BYTES_MAX: usize = 8 << 20;

/// For how long after a write another one is expected, so that reads leave it room on the disk.
pub(super) const WRITES_GO_ON: Duration = Duration::from_secs(1);

/// A read that is under way.
#[derive(Debug)]
pub(super) struct ReadJob {
    group: GroupId,
    asker: Asker,
    goal: Goal,
    begin: Begin,
    /// The file it reads.
    sequence: Sequence,
    salt: u64,
    /// How often the group had been cut when the read began.
    cuts: u32,
    /// What was synced before the disk was last asked. Its answer may lack what was synced since.
    synced: LogIndex,
    /// Where the file's index says to begin.
    point: u64,
    /// Where the next frame starts.
    position: u64,
    /// Whether only a [bookmark](super::bookmarks) says so.
    is_guess: bool,
    /// What its goal was at first, which may have been cut to a piece since.
    asked_bytes: usize,
    /// Whether its reader is worth [reading ahead](ahead) of.
    is_sequel: bool,
    /// Where a header was passed that does not hold.
    bad_at: Option<u64>,
    /// How much to read from there.
    len: usize,
    /// The open file it reads from, which stays open until the read has ended.
    file: Option<FileId>,
    source: SourceState,
}

/// Who gets what is read.
#[derive(Debug, Clone, Copy)]
enum Asker {
    Owner(Ticket),
    Stream(StreamId),
}

/// When a read of a file begins.
#[derive(Debug, Clone, Copy)]
enum Begin {
    AtOnce,
    InTurn,
}

/// What a read looks for.
#[derive(Debug, Clone, Copy)]
enum Goal {
    Entries(Wanted),
    /// The first entry at or above a timestamp.
    Timestamp(i64),
}

/// Where a read reads from, and how far that is.
#[derive(Debug, Clone)]
enum SourceState {
    Opening { write: bool },
    Reading { start: u64 },
    Mapping,
    Populating(Arc<dyn Mapping>),
}

impl<S: Storage> Store<S> {
    /// Reads entries from an index on: at least one, and more up to `max_bytes` of bodies. What
    /// is staged or in the tail cache is given at once.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    pub fn read(
        &mut self,
        group: GroupId,
        from: LogIndex,
        max_bytes: usize,
        ticket: Ticket,
    ) -> Result<Read, ReadError> {
        let wanted = Wanted {
            from,
            offset: None,
            max_bytes,
        };
        self.read_entries(group, wanted, ticket, Begin::AtOnce)
    }

    /// As [`read`](Store::read), from the entry that holds an offset, and for those whom no write waits for.
    /// While writes queue, and beside writes after the store was polled milliseconds too late, what lies in files comes
    /// in smaller pieces and later, down to
    /// [`replay_bytes_per_second`](crate::StoreConfig::replay_bytes_per_second): time has to pass, as
    /// [`next_deadline`](Store::next_deadline) says. Of one who soon goes on where it has stopped, files are
    /// [read ahead](crate::StoreConfig::read_ahead_bytes).
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    pub fn read_in_turn(
        &mut self,
        group: GroupId,
        offset: Offset,
        max_bytes: usize,
        ticket: Ticket,
    ) -> Result<Read, ReadError> {
        let wanted = self.wanted_at(group, offset, max_bytes)?;
        self.read_entries(group, wanted, ticket, Begin::InTurn)
    }

    /// How many bytes of its file the entry that holds an offset may keep in the pool once it is read, however few
    /// were asked for: it is read whole, and so are small neighbours. The disk's blocks and the pool's sizes round
    /// that up. 0 if no file holds it, or one that is always mapped.
    #[must_use]
    pub fn bytes_to_read(&self, group: GroupId, offset: Offset) -> usize {
        let Ok(index) = self.index_of_offset(group, offset) else {
            return 0;
        };
        let segment = self.groups[&group].segment_of(index);
        let Some(segment) = segment.filter(|it| !self.is_always_mapped(it)) else {
            return 0;
        };
        let end = segment.written_end;
        let around = segment.points.around(index, segment.first_frame..end);
        let least = to_usize(end.saturating_sub(around.start)).min(READ_BYTES_MIN);
        to_usize(around.end.saturating_sub(around.start)).max(least)
    }

    fn wanted_at(
        &self,
        group: GroupId,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Wanted, ReadError> {
        Ok(Wanted {
            from: self.index_of_offset(group, offset)?,
            offset: Some(offset),
            max_bytes,
        })
    }

    fn read_entries(
        &mut self,
        group: GroupId,
        wanted: Wanted,
        ticket: Ticket,
        begin: Begin,
    ) -> Result<Read, ReadError> {
        if self.failed {
            return Err(ReadError::Failed);
        }
        let state = self.groups.get_mut(&group).filter(|it| !it.dropping);
        let state = state.ok_or(ReadError::UnknownGroup(group))?;
        check_range(state, wanted)?;
        state.read_at = Some(self.now);
        state.has_consumer |= matches!(begin, Begin::InTurn);
        self.expiring.watch(state, self.now);
        if let Some(entries) = state.cache.read(wanted.from, wanted.max_bytes) {
            let bytes: usize = entries.iter().map(|entry| entry.body.len()).sum();
            self.counters.cache_hits += 1;
            self.counters.cache_bytes += u64_of(bytes);
            return Ok(Read::Ready(entries));
        }
        let job = self.job_for(group, wanted, Asker::Owner(ticket), begin)?;
        self.counters.cache_misses += 1;
        let Some(read) = self.ask_stream(&job, wanted, ticket) else {
            self.begin_read(job);
            return Ok(Read::Pending);
        };
        let segment = self.segment_of_job(&job);
        job.note_in(segment.expect("the read was to begin in this file"));
        Ok(read)
    }

    /// The read of the file that has what is wanted.
    fn job_for(
        &self,
        group: GroupId,
        mut wanted: Wanted,
        asker: Asker,
        begin: Begin,
    ) -> Result<ReadJob, ReadError> {
        let (state, from) = (&self.groups[&group], wanted.from);
        check_range(state, wanted)?;
        let Some(segment) = state.segment_of(from) else {
            return Err(ReadError::Damaged {
                index: from,
                reason: "no file holds it".to_owned(),
            });
        };
        let asked_bytes = wanted.max_bytes;
        if self.has_to_wait(begin) {
            wanted.max_bytes = wanted.max_bytes.min(PIECE_BYTES);
        }
        let goal = Goal::Entries(wanted);
        let position = segment.points.for_index(from).map(|point| point.position);
        let mut job = new_job(state, segment, asker, goal, begin, position);
        let bookmark = self.bookmarks.get((group, segment.sequence, wanted.name()));
        let last = bookmark.and_then(|it| it.left_by);
        job.asked_bytes = asked_bytes;
        job.is_sequel = last.is_some_and(|it| ahead::is_sequel(it, self.now, asked_bytes));
        if let Some(Bookmark { position, .. }) = bookmark
            && (job.point + 1..segment.written_end).contains(&position)
        {
            (job.position, job.is_guess) = (position, true);
            job.len = first_len(segment, position, wanted);
        }
        Ok(job)
    }

    fn begin_read(&mut self, job: ReadJob) {
        if self.has_to_wait(job.begin) {
            self.counters.spaced_reads += 1;
            let bytes = job.len;
            self.spaced.push(job, bytes);
        } else {
            self.start_read(job);
        }
    }

    fn has_to_wait(&self, begin: Begin) -> bool {
        matches!(begin, Begin::InTurn) && !self.read_spacing().is_zero()
    }

    fn read_spacing(&self) -> Duration {
        if !self.writes_go_on() {
            return Duration::ZERO;
        }
        let under_way = match self.writes_in_flight == 0 && self.jobs.is_empty() {
            true => UnderWay::Nothing,
            false => UnderWay::ReadsOrWrites,
        };
        let for_writes = self.commons.disk().write_times.spacing(under_way);
        let for_stalls = self.stalls.limit(self.now).map(pace::spacing_at);
        let most = pace::spacing_at(self.read_rate_min());
        for_writes.max(for_stalls.unwrap_or_default()).min(most)
    }

    fn read_rate_min(&self) -> u64 {
        let written = self.write_rate.at(self.now);
        pace::read_rate_min(self.config.replay_bytes_per_second, written)
    }

    /// Only while consumers could be slowed down, and somebody writes who would gain by it.
    fn looks_for_stalls(&self) -> bool {
        let rate = self.stalls.read_rate(self.now);
        rate > 0 && rate > self.read_rate_min() && self.writes_go_on()
    }

    /// Before the store's time moves on to `now`.
    pub(super) fn look_for_stall(&mut self, now: Duration) {
        if self.looks_for_stalls() && self.stalls.note_poll(self.now, now) {
            self.counters.read_stalls += 1;
        }
    }

    /// When the next [read in turn](Store::read_in_turn) is due, if one waits, and within 2 ms while those are fast
    /// beside writes. It is part of [`next_deadline`](Store::next_deadline): that part which slows consumers if it is
    /// put off.
    #[must_use]
    pub fn read_deadline(&self) -> Option<Duration> {
        let read = (!self.spaced.is_empty()).then(|| self.spaced.free_at(self.read_spacing()));
        let look = self.looks_for_stalls().then(|| self.now + LOOK_INTERVAL);
        read.into_iter().chain(look).min()
    }

    /// Begins the reads whose turn has come. They have kept no file from going meanwhile.
    pub(super) fn start_due_reads(&mut self) {
        while !self.spaced.is_empty()
            && let Some(job) = self.spaced.pop(self.now, self.read_spacing())
        {
            if self.is_cut(&job) || self.segment_of_job(&job).is_none() {
                self.finish_read(&job, Err(ReadError::Cut));
            } else {
                self.start_read(job);
            }
        }
    }

    fn is_cut(&self, job: &ReadJob) -> bool {
        let state = self.groups.get(&job.group);
        state.is_none_or(|state| state.dropping || state.cuts != job.cuts)
    }

    pub(super) fn search_timestamp(
        &mut self,
        group: GroupId,
        sequence: Sequence,
        timestamp: i64,
        ticket: Ticket,
    ) {
        let state = &self.groups[&group];
        let segment = state.segment(sequence);
        let segment = segment.expect("the caller chose one of the group's files");
        let point = segment.points.for_timestamp(timestamp);
        let start = segment.points.for_offset(state.log_start_offset);
        let point = point.into_iter().chain(start).max_by_key(|it| it.index);
        if point.is_some_and(|it| it.index > state.synced) {
            return self.search_behind(group, sequence, timestamp, ticket);
        }
        // The index lacks a first entry that was a hole at a start.
        let position = point.map(|it| it.position).or(segment.first_entry_at());
        let goal = Goal::Timestamp(timestamp);
        let job = new_job(
            state,
            segment,
            Asker::Owner(ticket),
            goal,
            Begin::AtOnce,
            position,
        );
        self.start_read(job);
    }

    pub(super) fn readable(&self, group: GroupId) -> Result<&Group, ReadError> {
        if self.failed {
            return Err(ReadError::Failed);
        }
        let state = self.groups.get(&group).filter(|group| !group.dropping);
        state.map(Box::as_ref).ok_or(ReadError::UnknownGroup(group))
    }

    fn start_read(&mut self, mut job: ReadJob) {
        let id = self.next_job;
        self.next_job += 1;
        if matches!(job.begin, Begin::InTurn) {
            self.stalls.note_read(self.now, u64_of(job.len));
        }
        self.read_clock += 1;
        let clock = self.read_clock;
        let mapped = self.choose_mapping(&job);
        let group = job.group;
        let segment = self
            .segment_of_job(&job)
            .expect("the read begins in this file");
        segment.reads.last_read = clock;
        job.note_in(segment);
        let (mapping, file) = (segment.reads.mapping.clone(), segment.file);
        // Whoever seals it later writes by the same id.
        let write = !segment.protected;
        let path = paths::segment(group, segment.sequence);
        let op = match (mapped, mapping, file) {
            (true, Some(mapping), _) => self.populate(&mut job, mapping),
            (true, None, _) => {
                job.source = SourceState::Mapping;
                Op::Map { path }
            }
            (false, _, Some(file)) => {
                self.hold(&mut job, file);
                self.read_op(&mut job, file)
            }
            (false, _, None) => {
                job.source = SourceState::Opening { write };
                Op::Open { path, write }
            }
        };
        self.jobs.insert(id, job);
        self.submit(Action::Read(id), op);
    }

    /// Whether a store of this node has begun to write entries within the second before this one's last turn.
    /// Another write is expected then, and what is done for consumers should give way to it.
    #[must_use]
    pub fn writes_go_on(&self) -> bool {
        let wrote_at = self.commons.disk().wrote_at;
        wrote_at.is_some_and(|at| self.now < at + WRITES_GO_ON)
    }

    fn segment_of_job(&mut self, job: &ReadJob) -> Option<&mut Segment> {
        let state = self.groups.get_mut(&job.group)?;
        state.segment_mut(job.sequence)
    }

    fn read_op(&self, job: &mut ReadJob, file: FileId) -> Op {
        let align = u64_of(self.align);
        let offset = job.position - job.position % align;
        let lead = usize::try_from(job.position - offset).expect("shorter than the alignment");
        job.source = SourceState::Reading { start: offset };
        Op::Read {
            file,
            offset,
            len: (lead + job.len).next_multiple_of(self.align),
        }
    }

    pub(super) fn read_completed(&mut self, id: u64, result: Result<Output, StorageError>) {
        let mut job = self
            .jobs
            .remove(&id)
            .expect("a read is known while it is under way");
        let is_gone = self.is_cut(&job);
        let output = match result {
            Ok(output) => output,
            Err(StorageError::ReadOnly { path }) if job.opens_for_writing() => {
                // It was sealed meanwhile.
                job.source = SourceState::Opening { write: false };
                self.jobs.insert(id, job);
                return self.submit(Action::Read(id), Op::Open { path, write: false });
            }
            Err(StorageError::NotFound { .. })
                if !is_gone && self.segment_of_job(&job).is_some() =>
            {
                let error = self.missed(&job);
                return self.finish_read(&job, Err(error));
            }
            Err(error) => {
                self.suspect(&job, &error);
                return self.finish_read(&job, Err(read_error(&job, error)));
            }
        };
        let next = match (job.source.clone(), output) {
            (SourceState::Opening { write }, Output::Opened { file, .. }) => {
                self.hold(&mut job, file);
                self.keep_open(&job, file, write);
                if is_gone {
                    return self.finish_read(&job, Err(ReadError::Cut));
                }
                self.read_op(&mut job, file)
            }
            (SourceState::Mapping, Output::Mapped(mapping)) => {
                self.keep_mapped(&job, &mapping);
                self.populate(&mut job, mapping)
            }
            (SourceState::Reading { start }, Output::Read(bytes)) if !is_gone => {
                match self.parse(&mut job, &bytes, start) {
                    Parsed::Done(found) => return self.finish_read(&job, found),
                    Parsed::More => {
                        let file = job.file.expect("it was just read from");
                        self.read_op(&mut job, file)
                    }
                }
            }
            (SourceState::Populating(mapping), Output::Populated { from_disk }) if !is_gone => {
                self.note_populated(&job, from_disk);
                let (window, start) = (job.window(&mapping), job.position);
                match self.parse(&mut job, &window, start) {
                    Parsed::Done(found) => return self.finish_read(&job, found),
                    Parsed::More => self.populate(&mut job, mapping),
                }
            }
            _ => return self.finish_read(&job, Err(ReadError::Cut)),
        };
        self.jobs.insert(id, job);
        self.submit(Action::Read(id), next);
    }

    /// Makes what it can of the bytes that were read, which start at `start` in the file.
    fn parse(&mut self, job: &mut ReadJob, bytes: &Buffer, start: u64) -> Parsed {
        let state = &self.groups[&job.group];
        let Some(segment) = state.segment(job.sequence) else {
            return Parsed::Done(Err(ReadError::Cut));
        };
        let last = segment.last().min(job.synced);
        let has_grown = last < segment.last().min(state.synced);
        job.synced = state.synced;
        let mut walk = Walk {
            bytes,
            start,
            salt: job.salt,
            last,
            position: job.position,
            bad_at: job.bad_at,
            passed_bad_at: None,
        };
        let parsed = match job.goal {
            Goal::Entries(ref mut wanted) => {
                if std::mem::take(&mut job.is_guess) && !walk.resume(wanted) {
                    job.position = job.point;
                    return Parsed::More;
                }
                walk.entries(wanted)
            }
            Goal::Timestamp(timestamp) => walk.timestamp(timestamp, state.log_start_offset),
        };
        let position = walk.position;
        job.bad_at = walk.bad_at;
        let bad_at = walk.bad_at.unwrap_or(position);
        if let Some(position) = walk.passed_bad_at {
            self.suspect_header(job, position);
        }
        match parsed {
            Walked::Entries(entries) => {
                // Which entry holds an offset was not known when the read began.
                if let Some(first) = self.groups[&job.group].hole_at(entries[0].id.index) {
                    return Parsed::Done(Err(ReadError::Quarantined { first }));
                }
                self.count_read(job, &entries);
                if let Goal::Entries(next) = job.goal {
                    let read = LastRead {
                        ended_at: self.now,
                        asked_bytes: job.asked_bytes,
                    };
                    self.bookmarks.set(
                        (job.group, job.sequence, next.name()),
                        position,
                        Some(read),
                    );
                }
                Parsed::Done(Ok(Found::Entries(entries)))
            }
            // What came meanwhile may have left the cache already.
            Walked::Timestamp(None) if has_grown => {
                job.position = position;
                Parsed::More
            }
            Walked::Timestamp(found) => {
                if let Some(name) = found.map(|it| Name::Offset(it.offset)) {
                    self.bookmarks
                        .set((job.group, job.sequence, name), position, None);
                }
                Parsed::Done(Ok(Found::Timestamp(found)))
            }
            Walked::Needs(len) => {
                let grown = position > job.position || len > job.len;
                job.position = position;
                job.len = len.max(READ_BYTES_MIN);
                if grown {
                    Parsed::More
                } else {
                    self.damaged(job, walk_index(job), bad_at)
                }
            }
            Walked::Bad(index) => self.damaged(job, index, bad_at),
        }
    }

    fn count_read(&mut self, job: &ReadJob, entries: &[Entry]) {
        let bytes = u64_of(entries.iter().map(|entry| entry.body.len()).sum());
        match job.source {
            SourceState::Populating(_) => self.counters.mapped_bytes += bytes,
            _ => self.counters.direct_bytes += bytes,
        }
    }

    /// A frame that was good once does not verify: reported by name and offset, quarantined,
    /// never served.
    fn damaged(&mut self, job: &ReadJob, index: LogIndex, position: u64) -> Parsed {
        // Who asks by offset meets a hole that is known only here, and again each time.
        if let Some(first) = self.groups[&job.group].hole_at(index) {
            return Parsed::Done(Err(ReadError::Quarantined { first }));
        }
        if index == LogIndex::ZERO {
            self.suspect_header(job, position);
        } else if let Some(state) = self.groups.get_mut(&job.group) {
            state.note_hole(index);
            self.alarm(job.alarm(position, Damage::Frame { index }));
            self.journal.stage(job.group, None);
            self.note_damaged(job.group);
        }
        Parsed::Done(Err(ReadError::Damaged {
            index,
            reason: "its frame does not verify".to_owned(),
        }))
    }

    /// A header does not hold, and so does not say whose it was. A repair finds that out, unless one is due anyway.
    fn suspect_header(&mut self, job: &ReadJob, position: u64) {
        if let Some(state) = self.groups.get_mut(&job.group)
            && !state.has_hole_in(job.sequence)
            && state.damage.suspects.insert(job.sequence)
        {
            self.alarm(job.alarm(position, Damage::Header));
            self.note_damaged(job.group);
        }
    }

    /// A sector that the disk refuses stops whoever has to pass it, and the scrubber may be days away.
    /// A repair finds out what is lost.
    fn suspect(&mut self, job: &ReadJob, error: &StorageError) {
        let was_read = matches!(
            job.source,
            SourceState::Reading { .. } | SourceState::Populating(_)
        );
        if was_read
            && matches!(error, StorageError::Io { .. })
            && let Some(state) = self.groups.get_mut(&job.group)
            && state.damage.suspects.insert(job.sequence)
        {
            tracing::warn!(group = job.group.0, %error, "a file is to be repaired");
            self.note_damaged(job.group);
        }
    }

    /// Somebody else has removed a file. Whether that has left a hole or a shorter log, only a start
    /// finds out, which sees all of them.
    fn missed(&mut self, job: &ReadJob) -> ReadError {
        let state = self.groups.get_mut(&job.group);
        if state.is_some_and(|state| state.damage.suspects.insert(job.sequence)) {
            self.alarm(job.alarm(0, Damage::Gone));
        }
        ReadError::Damaged {
            index: walk_index(job),
            reason: "its file is gone".to_owned(),
        }
    }

    pub(super) fn alarm(&mut self, alarm: Alarm) {
        self.counters.alarms += 1;
        self.events.push(Event::Alarm(alarm));
    }

    fn finish_read(&mut self, job: &ReadJob, found: Result<Found, ReadError>) {
        self.let_go(job);
        let (group, ticket) = match job.asker {
            Asker::Owner(ticket) => (job.group, ticket),
            Asker::Stream(id) => return self.stream_has_read(id, found.map(Found::into_entries)),
        };
        let event = match (job.goal, found) {
            (Goal::Entries(next), found) => {
                if let Some(offset) = next.offset.filter(|_| job.is_sequel && found.is_ok()) {
                    self.begin_stream(job, offset, next.max_bytes);
                }
                Event::ReadDone {
                    group,
                    ticket,
                    result: found.map(Found::into_entries),
                }
            }
            (Goal::Timestamp(timestamp), Ok(Found::Timestamp(None))) => {
                // Not in this file, though its largest timestamp promised it: what had it was cut,
                // or is no batch. Later files may have one.
                return self.search_behind(group, job.sequence, timestamp, ticket);
            }
            (Goal::Timestamp(_), found) => Event::TimestampDone {
                group,
                ticket,
                result: found.map(|found| match found {
                    Found::Timestamp(found) => found,
                    Found::Entries(_) => unreachable!("a timestamp was searched"),
                }),
            },
        };
        self.events.push(event);
    }

    /// Keeps a file open until the read has ended.
    fn hold(&mut self, job: &mut ReadJob, file: FileId) {
        job.file = Some(file);
        self.readers.begin(file);
    }

    fn let_go(&mut self, job: &ReadJob) {
        if let Some(file) = job.file
            && self.readers.end(file)
        {
            self.close(file);
        }
    }

    /// Leaves an opened file to later reads, unless the segment has one, or is to be written by
    /// one that this cannot write.
    fn keep_open(&mut self, job: &ReadJob, file: FileId, write: bool) {
        match self.segment_of_job(job) {
            Some(segment) if segment.file.is_none() && (write || segment.protected) => {
                segment.file = Some(file);
            }
            _ => self.close(file),
        }
        self.limit_open_files();
    }

    /// Whether any read of this file is under way.
    pub(super) fn is_being_read(&self, group: GroupId, sequence: Sequence) -> bool {
        let mut jobs = self.jobs.values();
        jobs.any(|job| (job.group, job.sequence) == (group, sequence))
    }

    /// Lets go of the files that were read least recently, if too many are open for that alone. To know that
    /// takes a look at every file of every group, so room is made for many at a time.
    fn limit_open_files(&mut self) {
        let most = self.config.open_files_max;
        self.open_files_at_most += 1;
        if self.open_files_at_most <= most {
            return;
        }
        let open = self.groups.values().flat_map(|it| open_for_reads(it));
        let mut open: Vec<(u64, GroupId, Sequence)> = open
            .map(|segment| (segment.reads.last_read, segment.group, segment.sequence))
            .collect();
        self.open_files_at_most = open.len().min(most - most / 8);
        let surplus = open.len() - self.open_files_at_most;
        open.sort_unstable();
        for (_, group, sequence) in open.into_iter().take(surplus) {
            let state = self.groups.get_mut(&group).expect("it was just listed");
            let segment = state.segment_mut(sequence).expect("it was just listed");
            segment.unmap();
            if let Some(file) = segment.file.take() {
                self.close(file);
            }
        }
    }
}

/// The files of a group that are open or mapped, and that no write or seal needs so.
fn open_for_reads(state: &Group) -> impl Iterator<Item = &Segment> {
    let is_needed = |segment: &Segment| match segment.state {
        SegmentState::Active => state.active.as_ref().is_some_and(|it| it.file.is_some()),
        SegmentState::Closed => state.chores.sealing || state.permit.is_ready(),
        SegmentState::Sealed => false,
    };
    let is_open = |segment: &Segment| segment.reads.mapping.is_some() || segment.file.is_some();
    let segments = state.segments.iter();
    segments.filter(move |it| is_open(it) && !is_needed(it))
}

/// Refuses what the log does not hold.
fn check_range(state: &Group, Wanted { from, offset, .. }: Wanted) -> Result<(), ReadError> {
    if from <= state.start.before.index {
        return Err(ReadError::BelowStart {
            start: state.start.first(),
            offset: state.start.offset,
        });
    }
    if from > state.end.before.index {
        return Err(ReadError::BeyondEnd {
            last: state.end.before.index,
            offset: state.end.offset,
        });
    }
    match state.hole_at(from) {
        Some(_) if offset.is_some() && is_way_past_hole(state, from) => Ok(()),
        Some(first) => Err(ReadError::Quarantined { first }),
        None => Ok(()),
    }
}

/// Whether entries behind a hole are found from this point of a file's index, which lies in it.
fn is_way_past_hole(state: &Group, point: LogIndex) -> bool {
    let hole = state.damage.holes.iter().find(|&&(_, last)| point <= last);
    let (Some(&(_, last)), Some(segment)) = (hole, state.segment_of(point)) else {
        return false;
    };
    let way = segment.points.for_index(last.next());
    last < segment.last()
        && way.is_some_and(|it| it.index == point)
        && state.cache.get(point).is_none()
}

fn new_job(
    state: &Group,
    segment: &Segment,
    asker: Asker,
    goal: Goal,
    begin: Begin,
    position: Option<u64>,
) -> ReadJob {
    let position = position.unwrap_or(segment.first_frame);
    let len = match goal {
        Goal::Entries(wanted) => first_len(segment, position, wanted),
        Goal::Timestamp(_) => READ_BYTES_MIN,
    };
    ReadJob {
        group: state.id,
        asker,
        goal,
        begin,
        sequence: segment.sequence,
        salt: segment.salt,
        cuts: state.cuts,
        synced: state.synced,
        point: position,
        position,
        is_guess: false,
        asked_bytes: 0,
        is_sequel: false,
        bad_at: None,
        len,
        file: None,
        source: SourceState::Opening { write: false },
    }
}

/// How much to read at `position` for about `max_bytes` of entries: no part of a frame, which would be
/// read again, and nothing behind the last. A guess: where it is too little, the read goes on.
fn first_len(
    segment: &Segment,
    position: u64,
    Wanted {
        from, max_bytes, ..
    }: Wanted,
) -> usize {
    let wanted = u64_of(max_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
    let near = position.saturating_add(wanted).min(segment.written_end);
    let end = match segment
        .points
        .frame_at(near, segment.last(), segment.written_end)
    {
        Some((index, frame)) if index <= from => frame.end,
        Some((_, frame)) => frame.start,
        None => near,
    };
    to_usize(end.saturating_sub(position)).clamp(HEADER_LEN, READ_BYTES_MAX)
}

impl ReadJob {
    fn alarm(&self, offset: u64, damage: Damage) -> Alarm {
        Alarm {
            group: Some(self.group),
            path: paths::segment(self.group, self.sequence),
            offset,
            damage,
        }
    }

    fn opens_for_writing(&self) -> bool {
        matches!(self.source, SourceState::Opening { write: true })
    }
}

fn walk_index(job: &ReadJob) -> LogIndex {
    match job.goal {
        Goal::Entries(wanted) => wanted.from,
        Goal::Timestamp(_) => LogIndex::ZERO,
    }
}

/// What was made of what was read.
enum Parsed {
    Done(Result<Found, ReadError>),
    /// More bytes are needed, from the job's position on.
    More,
}

enum Found {
    Entries(Vec<Entry>),
    Timestamp(Option<TimestampOffset>),
}

impl Found {
    fn into_entries(self) -> Vec<Entry> {
        match self {
            Found::Entries(entries) => entries,
            Found::Timestamp(_) => unreachable!("entries were read, not searched"),
        }
    }
}

fn read_error(job: &ReadJob, error: StorageError) -> ReadError {
    match error {
        StorageError::Resources { reason, .. } => ReadError::Busy { reason },
        StorageError::NotFound { .. } => ReadError::Cut,
        other => ReadError::Damaged {
            index: walk_index(job),
            reason: other.to_string(),
        },
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

fn u64_of(len: usize) -> u64 {
    u64::try_from(len).expect("a length in memory fits into 64 bits")
}
