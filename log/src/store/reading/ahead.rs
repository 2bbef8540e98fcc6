//! What a consumer of files will ask for next is read while it is busy with what it has.
//!
//! A Kafka consumer has one fetch under way to a broker, and nothing but this store reads ahead of a direct read.
//! Without it the disk would rest while an answer is sent and taken in, and the consumer while the disk is at work
//! (`docs/performance/readers.md`, "Reading ahead").
//!
//! A fetch that soon goes on where one has ended begins a *stream*. Its reads are verified as all others are, and give
//! way to writes as those do. It is only ever a guess: it ends when anything is in its way, and its reader then asks
//! the disk, and meets there what is wrong.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_record::{Budget, Charge, Offset};

use super::walk::Wanted;
use super::{Asker, Begin, READ_BYTES_MAX, READ_BYTES_MIN, ReadJob};
use crate::entry::Entry;
use crate::error::ReadError;
use crate::event::{Event, Read};
use crate::ids::{GroupId, Ticket};
use crate::storage::Storage;
use crate::store::Store;
use crate::store::bookmarks::LastRead;

/// How many reads a stream holds: the one that was asked last, since an answer may have had no room for all
/// that it was given, and those ahead.
const READS_HELD: usize = 3;

/// A reader that takes longer to come back spends next to none of its time on the disk, and leaves the room to others.
const SOON: Duration = Duration::from_secs(1);

/// How long a stream waits for its reader. One that is slower has all that was read for it read again.
const PATIENCE: Duration = Duration::from_secs(5);

/// How many sixteenths of the pool's budget may be in use with a read ahead.
const READS_UP_TO: usize = 8;

/// With more sixteenths in use, streams give their memory back.
const KEEPS_UP_TO: usize = 9;

/// The streams of a store: few, since each counts for reads of [`READ_BYTES_MIN`] at least.
#[derive(Debug, Default)]
pub(in crate::store) struct Streams {
    all: Vec<Stream>,
    begun: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StreamId(u64);

#[derive(Debug)]
struct Stream {
    id: StreamId,
    group: GroupId,
    /// How often the group had been cut when it began.
    cuts: u32,
    /// What its reads have found, in order; none is empty.
    found: VecDeque<Vec<Entry>>,
    /// Behind all that they ever have.
    end: Offset,
    /// Behind all that it has given to anybody.
    given: Offset,
    /// How much it reads at a time, in bytes: the most that was asked for, since less may be the rest of a fetch, or
    /// that an entry has taken.
    step: usize,
    /// How many reads it may hold: one, until its reader has shown that the guess was right.
    depth: usize,
    reading: Option<Reading>,
    asked_at: Duration,
}

/// A stream's read that is under way, or waits for its turn.
#[derive(Debug)]
struct Reading {
    /// Who has asked for it meanwhile, and for how many bytes.
    waiter: Option<(Ticket, usize)>,
    /// So that the streams of other stores count on what it will take.
    _promised: Charge,
}

impl Streams {
    /// When the first of them ends for want of a reader.
    pub(in crate::store) fn deadline(&self) -> Option<Duration> {
        let resting = self.all.iter().filter(|it| it.reading.is_none());
        resting.map(|it| it.asked_at + PATIENCE).min()
    }

    /// Ends those that nobody asks, and all if memory is short. One that reads ends after that.
    pub(in crate::store) fn end_unwanted(&mut self, now: Duration, budget: &Budget) {
        self.all.retain(|it| {
            let is_wanted = now < it.asked_at + PATIENCE;
            it.reading.is_some() || (is_wanted && budget.used() <= sixteenths(budget, KEEPS_UP_TO))
        });
    }

    fn find(&self, group: GroupId, cuts: u32, offset: Offset) -> Option<usize> {
        let mut all = self.all.iter();
        all.position(|it| (it.group, it.cuts) == (group, cuts) && it.serves(offset))
    }

    /// By how many bytes their steps may grow, if they are not to hold more than `bytes_max`.
    fn room(&self, bytes_max: usize) -> usize {
        let steps = self.all.iter().map(|it| it.step).sum();
        (bytes_max / READS_HELD).saturating_sub(steps)
    }
}

impl Stream {
    /// Whether it holds an offset, or is reading it for nobody yet. Who asks beyond what was given is another reader,
    /// for whom it would pass over what its own is still to get.
    fn serves(&self, offset: Offset) -> bool {
        let start = self.found.front().map_or(self.end, |it| it[0].base_offset);
        let is_free = self.reading.as_ref().is_some_and(|it| it.waiter.is_none());
        (start..=self.given).contains(&offset) && (offset < self.end || is_free)
    }

    fn note_given(&mut self, entries: &[Entry]) {
        self.given = self.given.max(end_of(entries));
    }

    /// Lets go of the reads that lie wholly below an offset.
    fn pass_to(&mut self, offset: Offset) {
        self.found.retain(|it| end_of(it) > offset);
    }
}

impl<S: Storage> Store<S> {
    /// Leaves a read to a stream, if one has expected it.
    pub(super) fn ask_stream(
        &mut self,
        job: &ReadJob,
        wanted: Wanted,
        ticket: Ticket,
    ) -> Option<Read> {
        let (offset, max_bytes) = (wanted.offset?, wanted.max_bytes);
        let at = self.streams.find(job.group, job.cuts, offset)?;
        let room = self.streams.room(self.config.read_ahead_bytes);
        let stream = &mut self.streams.all[at];
        stream.asked_at = self.now;
        stream.depth = READS_HELD;
        stream.step = step_for(max_bytes).clamp(stream.step, stream.step + room);
        stream.pass_to(offset);
        let Some(entries) = stream.found.front() else {
            let reading = stream.reading.as_mut().expect("it serves the offset");
            reading.waiter = Some((ticket, max_bytes));
            return Some(Read::Pending);
        };
        let entries = answer(entries, offset, max_bytes);
        stream.note_given(&entries);
        self.read_on(at);
        Some(Read::Ready(entries))
    }

    /// Begins a stream behind what a read has found, if there is room for one.
    pub(super) fn begin_stream(&mut self, job: &ReadJob, end: Offset, max_bytes: usize) {
        let step = step_for(max_bytes);
        let is_there = self.streams.find(job.group, job.cuts, end).is_some();
        if is_there || step > self.streams.room(self.config.read_ahead_bytes) {
            return;
        }
        self.streams.begun += 1;
        self.streams.all.push(Stream {
            id: StreamId(self.streams.begun),
            group: job.group,
            cuts: job.cuts,
            found: VecDeque::new(),
            end,
            given: end,
            step,
            depth: 1,
            reading: None,
            asked_at: self.now,
        });
        self.read_on(self.streams.all.len() - 1);
    }

    pub(super) fn stream_has_read(&mut self, id: StreamId, result: Result<Vec<Entry>, ReadError>) {
        let at = self.streams.all.iter().position(|it| it.id == id);
        let at = at.expect("a stream outlives its read");
        let stream = &mut self.streams.all[at];
        if let Some((ticket, max_bytes)) = stream.reading.take().and_then(|it| it.waiter) {
            let result = result.as_ref().map(|it| answer(it, stream.end, max_bytes));
            let result = result.inspect(|it| stream.note_given(it));
            self.events.push(Event::ReadDone {
                group: stream.group,
                ticket,
                result: result.map_err(ReadError::clone),
            });
        }
        let Ok(entries) = result else {
            self.streams.all.swap_remove(at);
            return;
        };
        stream.end = end_of(&entries);
        stream.found.push_back(entries);
        self.read_on(at);
    }

    /// Has a stream read on, if it may. It ends if it has nothing, and nothing is to come.
    fn read_on(&mut self, at: usize) {
        if let Some((job, promised)) = self.next_read(&self.streams.all[at]) {
            let stream = &mut self.streams.all[at];
            stream.step = promised.bytes();
            stream.reading = Some(Reading {
                waiter: None,
                _promised: promised,
            });
            self.counters.reads_ahead += 1;
            self.begin_read(job);
        } else if self.streams.all[at].found.is_empty() {
            self.streams.all.swap_remove(at);
        }
    }

    /// What a stream is to read now, and the memory for its step, which has grown if the next entry is larger.
    fn next_read(&self, stream: &Stream) -> Option<(ReadJob, Charge)> {
        if stream.reading.is_some() || stream.found.len() >= stream.depth {
            return None;
        }
        let step = self.bytes_to_read(stream.group, stream.end);
        let (step, budget) = (step.max(stream.step), self.pool.budget());
        let may_grow = step - stream.step <= self.streams.room(self.config.read_ahead_bytes);
        if !may_grow || budget.used() + step > sixteenths(budget, READS_UP_TO) {
            return None;
        }
        let wanted = self.wanted_at(stream.group, stream.end, step).ok()?;
        if self.groups[&stream.group].cache.get(wanted.from).is_some() {
            return None;
        }
        let asker = Asker::Stream(stream.id);
        let job = self.job_for(stream.group, wanted, asker, Begin::InTurn);
        Some((job.ok()?, budget.charge(step).ok()?))
    }
}

/// Whether a read that begins where `last` has ended is to begin a stream. One that asks for less may be the rest of
/// the same fetch, which says nothing of whether another will follow.
pub(super) fn is_sequel(last: LastRead, now: Duration, asked_bytes: usize) -> bool {
    now < last.ended_at + SOON && asked_bytes >= last.asked_bytes
}

/// Of one read's entries, the one that holds an offset, and more up to `max_bytes` of bodies or to their end.
fn answer(entries: &[Entry], offset: Offset, max_bytes: usize) -> Vec<Entry> {
    let entries = &entries[entries.partition_point(|it| it.end_offset() <= offset)..];
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|it| {
        bytes += it.body.len();
        bytes <= max_bytes
    });
    entries[..fitting.count().max(1)].to_vec()
}

fn end_of(entries: &[Entry]) -> Offset {
    entries.last().expect("a read finds an entry").end_offset()
}

fn step_for(max_bytes: usize) -> usize {
    max_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX)
}

fn sixteenths(budget: &Budget, count: usize) -> usize {
    budget.limit() / 16 * count
}
