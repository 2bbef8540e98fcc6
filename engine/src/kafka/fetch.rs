//! Fetch: whole batches below the high watermark, as they lie on disk, and long polling.
//!
//! Partitions are read in waves, so that what is read and not yet sent stays within the
//! response's limit: a wave asks for the partitions next in order as long as their limits fit
//! into what is left. When everything is read and it is too little, every partition is watched,
//! and one that moves is read on, behind what the poll holds of it. One that is still watched from an earlier poll is
//! not read at all ([`tails`](super::tails)). Before it reads, at first and when it is woken, a poll waits
//! [in line](super::lines).
//!
//! The first batch of the first partition that has any goes through whatever its size (KIP-74), or a
//! consumer would never get past a large one. Which partition that is shows when all have answered: if
//! it has brought nothing, it is asked once more. To let each bring one would read them all for nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::{
    ErrorCode, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse, IsolationLevel,
};
use highwater_record::{Budget, Buffer, Charge, LeaderEpoch, Offset};

use super::errors::code_of_fetch;
use super::handler::{Context, Handler, Named, Step};
use super::lines::Line;
use crate::counters::count;
use crate::memory::{UNCHARGED_BYTES_MAX, charge_held, heap_bytes, into_chunks, left_for_clients};
use crate::ops::{Fetch, Fetched, GroupId, Op, OpError, OpResult, Outcome, ReadFrom, Tail};

/// The most bytes of batches in a response, whatever the client asks for (RULES.md 6.2).
pub const RESPONSE_BYTES_MAX: usize = 50 << 20;

/// What part of the memory that is left for clients one response may take. Consumers that are slow to take
/// theirs so get less and less, until their sockets hold all of it, and leave memory to the others.
const RESPONSE_DIVISOR: usize = 4;

/// What a response may have however little that is, in bytes.
const RESPONSE_SHARE_MIN: usize = 1 << 20;

/// No poll waits longer for records, whatever the client asks for.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a poll waits that had no memory for the records that are there. Nothing tells it when there is some.
const STARVED_WAIT: Duration = Duration::from_millis(10);

/// How often a poll that holds records, and waits for more, looks whether it is in others' way.
const HOLDING_LOOK: Duration = Duration::from_millis(100);

/// So many polls before the end, a consumer likely still reads from the tail cache.
const NEAR_POLLS_MAX: u64 = 16;

/// What a record is taken to weigh where a poll has brought none, in bytes.
const RECORD_BYTES_GUESS: u64 = 1 << 10;

/// How many batches are put into an answer in the time that [lines](super::lines) count for a partition.
const BATCHES_PER_WORK: usize = 8;

/// A Fetch request on its way.
#[derive(Debug)]
pub(crate) struct FetchHandler {
    request: FetchRequest,
    parts: Vec<Part>,
    bytes_min: usize,
    bytes_max: usize,
    deadline: Duration,
    /// Bytes in all parts.
    bytes: usize,
    /// What reads take of the heap that were each too small to be charged, and what is charged for them together.
    small_reads: (usize, Option<Charge>),
    /// Bytes that the reads under way may bring.
    promised: usize,
    /// Bytes of the largest batch that was brought.
    batch_bytes: usize,
    /// Reads under way.
    reading: usize,
    /// No part before this one is unread.
    next: usize,
    stage: Stage,
}

/// Polls that gather the same batches end together, and the turns that they have had were for a few of those each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its last turn was for all that it holds.
    Served,
    /// It has waited with batches in hand.
    Gathering,
    /// It has so many that it waits in line to make its answer.
    Ending,
}

/// A partition of the request.
#[derive(Debug)]
struct Part {
    index: i32,
    max_bytes: usize,
    current_leader_epoch: Option<LeaderEpoch>,
    /// Whether its last read was for a batch of any size.
    must_progress: bool,
    /// The batches that were read so far.
    spans: Vec<Buffer>,
    bytes: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    /// To be read.
    Unread(Place),
    /// It is being read; so many bytes may come.
    Reading(Place, usize),
    /// Read, and not watched.
    Read(Place, Tail),
    /// Read, and watched for more. If too many watch already, this is the answer when the poll's
    /// time is over.
    Watched(Place, Tail),
    /// It cannot be read.
    Failed(ErrorCode),
}

#[derive(Debug, Clone, Copy)]
struct Place {
    group: GroupId,
    /// What the client has asked for.
    offset: Offset,
    /// Behind what was read.
    next: Offset,
}

impl Part {
    fn new(topic: &str, request: &FetchPartition, named: &mut Named, cx: &Context<'_>) -> Part {
        let found = cx.directory.partition(topic, request.index);
        let group = found.and_then(|it| named.once(it.group));
        let state = match (group, Offset::from_wire(request.fetch_offset)) {
            (Ok(group), Some(offset)) => State::Unread(Place {
                group,
                offset,
                next: offset,
            }),
            (Ok(_), None) => State::Failed(ErrorCode::OffsetOutOfRange),
            (Err(code), _) => State::Failed(code),
        };
        Part {
            index: request.index,
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0),
            current_leader_epoch: LeaderEpoch::from_wire(request.current_leader_epoch),
            must_progress: false,
            spans: Vec::new(),
            bytes: 0,
            state,
        }
    }

    /// How much more it may take. Nothing if a batch like its last would not fit, which the disk need not be asked.
    fn room(&self) -> usize {
        let room = self.max_bytes.saturating_sub(self.bytes);
        match self.spans.last() {
            Some(last) if last.len() > room => 0,
            _ => room,
        }
    }

    /// Whether it was read, and there are records behind its offset, brought or not.
    fn has_records(&self) -> bool {
        match &self.state {
            State::Read(place, tail) | State::Watched(place, tail) => {
                (tail.log_start_offset..tail.high_watermark).contains(&place.offset)
            }
            State::Unread(_) | State::Reading(..) | State::Failed(_) => false,
        }
    }

    /// Whether a limit has left records behind that are committed.
    fn is_cut_short(&self) -> bool {
        match &self.state {
            State::Read(place, tail) | State::Watched(place, tail) => {
                place.next < tail.high_watermark
            }
            State::Unread(_) | State::Reading(..) | State::Failed(_) => false,
        }
    }

    fn response(self, budget: &Budget) -> FetchPartitionResponse<Vec<Bytes>> {
        match self.state {
            State::Read(_, tail) | State::Watched(_, tail) => FetchPartitionResponse {
                high_watermark: tail.high_watermark.to_wire(),
                // There are no transactions, so none is open.
                last_stable_offset: tail.high_watermark.to_wire(),
                log_start_offset: tail.log_start_offset.to_wire(),
                records: into_chunks(self.spans, budget),
                ..FetchPartitionResponse::refused(self.index, ErrorCode::None)
            },
            State::Failed(code) => FetchPartitionResponse::refused(self.index, code),
            State::Unread(_) | State::Reading(..) => {
                unreachable!("a response is made when everything was read")
            }
        }
    }
}

impl FetchHandler {
    pub(crate) fn new(request: FetchRequest) -> Self {
        let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0);
        let bytes_max = bytes_max.min(RESPONSE_BYTES_MAX);
        let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0);
        Self {
            request,
            parts: Vec::new(),
            bytes_min,
            bytes_max,
            deadline: Duration::ZERO,
            bytes: 0,
            small_reads: (0, None),
            promised: 0,
            batch_bytes: 0,
            reading: 0,
            next: 0,
            stage: Stage::Served,
        }
    }

    /// What forbids the request as a whole.
    fn refusal(&self) -> Option<ErrorCode> {
        // Replicas speak another protocol; a client that claims to be one could move what
        // counts as replicated (CVE-2018-1288).
        if self.request.replica_id >= 0 && !mutant!(ReplicaIdBelieved) {
            return Some(ErrorCode::InvalidRequest);
        }
        matches!(self.request.isolation, IsolationLevel::Invalid(_))
            .then_some(ErrorCode::InvalidRequest)
    }

    /// Says the same of every partition, as old versions have no place for it but there.
    fn refuse(&self, code: ErrorCode) -> Step {
        let topics = self.request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let refused = partitions.map(|p| FetchPartitionResponse::refused(p.index, code));
            FetchTopicResponse {
                name: topic.name.clone(),
                partitions: refused.collect(),
            }
        });
        respond(code, topics.collect())
    }

    fn partitions(&self) -> usize {
        let topics = self.request.topics.iter();
        topics.map(|it| it.partitions.len()).sum()
    }

    /// A new connection is taken to keep up: after a change of leaders all are new. A poll that
    /// holds batches must not wait for memory.
    fn line_up(&self, cx: &Context<'_>) -> Step {
        let line = cx.line.filter(|_| self.bytes == 0);
        Step::LineUp(line.unwrap_or(Line::AtTail), self.partitions())
    }

    /// Looks at memory and partitions as they are when it is first served.
    fn begin(&mut self, cx: &mut Context<'_>) {
        self.bytes_max = self.bytes_max.min(share(cx).max(RESPONSE_SHARE_MIN));
        self.bytes_min = self.bytes_min.min(self.bytes_max);
        let count = self.partitions();
        self.parts.reserve_exact(count);
        let mut named = Named::with_capacity(count);
        for topic in &self.request.topics {
            let partitions = topic.partitions.iter();
            self.parts.extend(
                partitions.map(|partition| Part::new(&topic.name, partition, &mut named, cx)),
            );
        }
        self.join_tails(cx);
    }

    /// Reads what was not read yet, answers if that is enough, waits for more otherwise.
    fn go_on(&mut self, cx: &mut Context<'_>) -> Step {
        while let Some(part) = self.parts.get(self.next) {
            if let State::Unread(_) = part.state {
                if !self.may_read_more() {
                    break;
                }
                let is_alone = self.reading == 0 && self.bytes == 0;
                self.ask(self.next, is_alone, cx);
            }
            self.next += 1;
        }
        if self.reading == 0
            && let Some(at) = self.passed_over()
        {
            self.ask(at, true, cx);
        }
        if self.reading > 0 {
            return Step::Wait(None);
        }
        let is_cut_short = self.parts.iter().any(Part::is_cut_short);
        let is_starved = is_cut_short && self.bytes == 0;
        // Neither a burst nor a moment without memory puts a consumer behind that was known to keep up.
        let keeps_up = match *cx.line {
            _ if !is_cut_short => true,
            None => self.ends_within(1),
            Some(line) => line == Line::AtTail && (is_starved || self.ends_within(NEAR_POLLS_MAX)),
        };
        *cx.line = Some(if keeps_up { Line::AtTail } else { Line::Behind });
        let failed = |part: &Part| matches!(part.state, State::Failed(_));
        // What it has is not kept waiting for more while others need the memory.
        let is_in_the_way = self.bytes > 0 && share(cx) < RESPONSE_SHARE_MIN;
        if self.is_enough()
            || is_in_the_way
            || cx.now.monotonic >= self.deadline
            || self.parts.is_empty()
            || self.parts.iter().any(failed)
        {
            return self.end(cx);
        }
        self.watch(cx);
        let now = cx.now.monotonic;
        if self.bytes > UNCHARGED_BYTES_MAX {
            self.stage = Stage::Gathering;
            let (bytes, charge) = &mut self.small_reads;
            *charge = None;
            *charge = charge_held(cx.budget, *bytes);
            return Step::Wait(Some(self.deadline.min(now + HOLDING_LOOK)));
        }
        if is_starved {
            self.deadline = self.deadline.min(now + STARVED_WAIT);
        }
        Step::Wait(Some(self.deadline))
    }

    fn end(&mut self, cx: &mut Context<'_>) -> Step {
        if self.stage != Stage::Served {
            let batches: usize = self.parts.iter().map(|it| it.spans.len()).sum();
            let work = batches / BATCHES_PER_WORK;
            if Line::of_question(work) == Line::Wide {
                self.stage = Stage::Ending;
                return Step::LineUp(Line::Wide, work);
            }
        }
        self.keep_tails(cx);
        self.finish(cx.budget)
    }

    /// Whole batches seldom fill a limit. As in Kafka, what is there counts up to it, though less is sent: a
    /// consumer far behind whose minimum is its limit would else wait out every poll.
    fn is_enough(&self) -> bool {
        let cut_short = self.parts.iter().filter(|it| it.is_cut_short());
        let unfilled = cut_short.map(|it| it.max_bytes.saturating_sub(it.bytes));
        self.bytes >= self.bytes_min
            || (self.bytes > 0
                && unfilled.fold(self.bytes, usize::saturating_add) >= self.bytes_min)
    }

    /// Whether so many more polls like this one would bring all there is. Or a single one of the
    /// [least share](RESPONSE_SHARE_MIN): want of memory may have kept this one far smaller.
    fn ends_within(&self, polls: u64) -> bool {
        let (mut brought, mut left) = (0_u64, 0_u64);
        for part in &self.parts {
            if let State::Read(place, tail) | State::Watched(place, tail) = &part.state {
                let next = place.next.0;
                brought = brought.saturating_add(next.saturating_sub(place.offset.0));
                left = left.saturating_add(tail.high_watermark.0.saturating_sub(next));
            }
        }
        let record_bytes = count(self.bytes).checked_div(brought);
        let left_bytes = left.saturating_mul(record_bytes.unwrap_or(RECORD_BYTES_GUESS));
        left / polls <= brought || left_bytes <= count(RESPONSE_SHARE_MIN)
    }

    fn may_read_more(&self) -> bool {
        let wanted = self.bytes + self.promised + self.parts[self.next].room();
        self.is_full() || self.reading == 0 || wanted <= self.bytes_max
    }

    /// Whether it is enough, and another batch like those that came would not fit. Parts that are left
    /// are asked for their offsets only: each would have one read from the disk to find that out.
    fn is_full(&self) -> bool {
        self.bytes >= self.bytes_min && self.bytes + self.batch_bytes.max(1) > self.bytes_max
    }

    /// The first part with records, if it has brought none for want of room.
    fn passed_over(&self) -> Option<usize> {
        let at = self.parts.iter().position(Part::has_records)?;
        let part = &self.parts[at];
        let is_read = matches!(part.state, State::Read(..));
        (is_read && !part.must_progress && part.bytes == 0).then_some(at)
    }

    /// A part is to be read again, from there.
    fn wake(&mut self, at: usize, place: Place) {
        self.parts[at].state = State::Unread(place);
        self.next = self.next.min(at);
    }

    /// Whether it has something to read, and has not begun: what is woken while it reads does not wait.
    fn needs_turn(&self) -> bool {
        self.reading == 0 && self.next < self.parts.len()
    }

    /// Reads on in a part.
    fn ask(&mut self, at: usize, must_progress: bool, cx: &mut Context<'_>) {
        let room = match self.is_full() {
            true => 0,
            false => self.bytes_max.saturating_sub(self.bytes + self.promised),
        };
        let part = &mut self.parts[at];
        let (State::Unread(place) | State::Read(place, _)) = part.state else {
            return;
        };
        let max_bytes = part.room().min(room);
        let op = Op::Fetch(Fetch {
            offset: place.next,
            max_bytes,
            must_progress,
            current_leader_epoch: part.current_leader_epoch,
            from: ReadFrom::Leader,
        });
        part.state = State::Reading(place, max_bytes);
        part.must_progress = must_progress;
        self.promised += max_bytes;
        self.reading += 1;
        cx.ask(at, place.group, op);
    }

    /// Takes in what reading a part has brought.
    fn take_read(&mut self, at: usize, result: Result<Fetched, OpError>) {
        let part = &mut self.parts[at];
        let State::Reading(place, promised) = part.state else {
            unreachable!("{:?} is not being read", part.state);
        };
        self.reading -= 1;
        self.promised -= promised;
        match result {
            // What it holds was deleted meanwhile. Whether that puts it out of range is for the partition to say.
            Ok(fetched) if part.bytes > 0 && place.offset < fetched.log_start_offset => {
                self.let_go(at);
                let next = place.offset;
                self.wake(at, Place { next, ..place });
            }
            Ok(fetched) => {
                let next = fetched.next_offset;
                part.state = State::Read(Place { next, ..place }, fetched.tail());
                self.hold(at, fetched.spans);
            }
            Err(error) => self.fail(at, code_of_fetch(&error)),
        }
    }

    fn hold(&mut self, at: usize, spans: Vec<Buffer>) {
        let lens = spans.iter().map(|span| span.len());
        let (bytes, heap): (usize, _) = (lens.clone().sum(), heap_bytes(lens.clone()));
        self.batch_bytes = lens.fold(self.batch_bytes, usize::max);
        self.bytes += bytes;
        if heap <= UNCHARGED_BYTES_MAX {
            self.small_reads.0 += heap;
        }
        let part = &mut self.parts[at];
        part.bytes += bytes;
        match part.spans.is_empty() {
            true => part.spans = spans,
            false => part.spans.extend(spans),
        }
    }

    fn let_go(&mut self, at: usize) {
        let part = &mut self.parts[at];
        self.bytes -= std::mem::take(&mut part.bytes);
        part.spans = Vec::new();
    }

    fn fail(&mut self, at: usize, code: ErrorCode) {
        self.let_go(at);
        self.parts[at].state = State::Failed(code);
    }

    /// Watches, instead of reading them, the parts that are known to be at their ends; but for the first of each
    /// shard, behind whose answer that knowledge is new.
    fn join_tails(&mut self, cx: &mut Context<'_>) {
        let mut shards = BTreeSet::new();
        for (at, part) in self.parts.iter_mut().enumerate() {
            if let State::Unread(place) = part.state
                && !shards.insert(cx.tails.shard(place.group))
                && let Some(tail) = cx.tails.get(place.group)
                && tail.high_watermark == place.offset
                && tail.check_epoch(part.current_leader_epoch).is_ok()
            {
                cx.watch(at, place.group, tail);
                part.state = State::Watched(place, tail);
            }
        }
    }

    /// Watches every part that is not watched yet.
    fn watch(&mut self, cx: &mut Context<'_>) {
        for (at, part) in self.parts.iter_mut().enumerate() {
            if let State::Read(place, tail) = part.state {
                cx.watch(at, place.group, tail);
                part.state = State::Watched(place, tail);
            }
        }
    }

    /// A consumer with one busy partition never waits. Its others are not to be read each time either.
    fn keep_tails(&self, cx: &mut Context<'_>) {
        for part in &self.parts {
            if let State::Read(place, tail) = part.state
                && place.offset == tail.high_watermark
            {
                cx.tails.keep(place.group, tail, cx.ops);
            }
        }
    }

    /// Drops what a large first batch has left no room for.
    fn trim(&mut self) {
        let mut bytes = 0;
        for part in &mut self.parts {
            let room = self.bytes_max.saturating_sub(bytes).min(part.max_bytes);
            let first = part.spans.first().filter(|_| bytes == 0);
            let room = first.map_or(room, |first| room.max(first.len()));
            fit(&mut part.spans, room);
            bytes += part.spans.iter().map(|span| span.len()).sum::<usize>();
        }
    }

    fn finish(&mut self, budget: &Budget) -> Step {
        self.trim();
        // The answer is charged for all.
        self.small_reads = (0, None);
        let mut parts = std::mem::take(&mut self.parts).into_iter();
        let topics = self.request.topics.iter().map(|topic| FetchTopicResponse {
            name: topic.name.clone(),
            partitions: parts
                .by_ref()
                .take(topic.partitions.len())
                .map(|part| part.response(budget))
                .collect(),
        });
        respond(ErrorCode::None, topics.collect())
    }
}

/// What one response may take of the memory just now, in bytes.
fn share(cx: &Context<'_>) -> usize {
    left_for_clients(cx.budget) / RESPONSE_DIVISOR
}

fn respond(error: ErrorCode, topics: Vec<FetchTopicResponse<Vec<Bytes>>>) -> Step {
    Step::Answer(
        FetchResponse {
            throttle_time_ms: 0,
            error,
            session_id: FetchRequest::NO_SESSION,
            topics,
        }
        .into(),
    )
}

/// Drops the spans that do not fit, from the first of them on.
fn fit(spans: &mut Vec<Buffer>, bytes_max: usize) {
    let mut bytes = 0;
    let kept = spans.iter().take_while(|span| {
        bytes += span.len();
        bytes <= bytes_max
    });
    let kept = kept.count();
    spans.truncate(kept);
}

impl Handler for FetchHandler {
    fn start(&mut self, cx: &mut Context<'_>) -> Step {
        if let Some(code) = self.refusal() {
            return self.refuse(code);
        }
        let wait = u64::try_from(self.request.max_wait_ms).unwrap_or(0);
        self.deadline = cx.now.monotonic + Duration::from_millis(wait).min(WAIT_MAX);
        self.line_up(cx)
    }

    fn handle_served(&mut self, cx: &mut Context<'_>) -> Step {
        if self.parts.is_empty() {
            self.begin(cx);
        }
        if self.stage == Stage::Ending {
            self.stage = Stage::Served;
        }
        self.go_on(cx)
    }

    fn handle_done(&mut self, place: usize, result: OpResult, cx: &mut Context<'_>) -> Step {
        match (&self.parts[place].state, result) {
            (State::Reading(..), Ok(Outcome::Fetched(fetched))) => {
                self.take_read(place, Ok(fetched));
            }
            (State::Reading(..), Err(error)) => self.take_read(place, Err(error)),
            // Reading it again would only lead back here, over and over.
            (State::Watched(..), Err(OpError::Busy(_))) => return Step::Wait(None),
            // It has moved; or it cannot be watched, and reading it says why.
            (&State::Watched(from, _), Ok(Outcome::Moved) | Err(_)) => {
                self.wake(place, from);
                if self.needs_turn() {
                    return self.line_up(cx);
                }
            }
            (state, result) => unreachable!("{result:?} for a part that is {state:?}"),
        }
        self.go_on(cx)
    }

    fn handle_timeout(&mut self, cx: &mut Context<'_>) -> Step {
        // Its place in line and reads that are under way are waited for: both are bound to end.
        if self.needs_turn() {
            return self.line_up(cx);
        }
        self.go_on(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_kept_as_far_as_they_fit() {
        let fitted = |bytes_max| {
            let mut spans = vec![Buffer::from(vec![0; 10]), Buffer::from(vec![0; 5])];
            fit(&mut spans, bytes_max);
            spans.len()
        };
        let kept = [0, 9, 10, 14, 15].map(fitted);
        assert_eq!(kept, [0, 0, 1, 1, 2]);
    }

    #[test]
    fn who_poses_as_a_replica_or_names_no_isolation_level_is_refused() {
        let good = FetchRequest::default();
        let refusal = |request| FetchHandler::new(request).refusal();
        assert_eq!(refusal(good.clone()), None);
        let replica = FetchRequest {
            replica_id: 0,
            ..good.clone()
        };
        assert_eq!(refusal(replica), Some(ErrorCode::InvalidRequest));
        let isolated = FetchRequest {
            isolation: IsolationLevel::Invalid(2),
            ..good
        };
        assert_eq!(refusal(isolated), Some(ErrorCode::InvalidRequest));
    }
}
