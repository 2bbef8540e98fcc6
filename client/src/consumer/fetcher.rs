//! Asks the leaders for records, one request at a time each, and keeps what came until it is
//! taken. Driven by whoever polls it.

mod answers;
mod session;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use highwater_protocol::messages::{StrBytes, Uuid};
use highwater_protocol::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use highwater_record::{BatchLimits, Offset, TopicName, TopicPartition};
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

use self::session::Session;
use super::buffer::{Fetched, NextBatch};
use super::{ConsumedBatch, ConsumedRecord, ConsumerOptions, StartAt};
use crate::cluster::{Backoff, Cluster, Lane, Metadata, TopicDescription};
use crate::connection::Connection;
use crate::error::{CallError, ConnectError, ConsumeError};
use crate::offsets::{OffsetQuery, list_offsets};

/// An answer to a Fetch, for partitions as they were when it was sent.
type Answer = Result<FetchResponse<Option<Bytes>>, CallError>;

enum Event {
    Connected {
        broker: i32,
        fetch: u64,
        asked: Vec<Asked>,
        connection: Result<Connection, ConnectError>,
    },
    Fetched {
        broker: i32,
        fetch: u64,
        asked: Vec<Asked>,
        answer: Answer,
    },
    Located {
        asked: Vec<Asked>,
        answers: Vec<Result<Offset, CallError>>,
    },
    Refreshed,
    /// A wait is over.
    Rested,
    /// Time to look after fetches that are on the way.
    Watched,
}

/// A partition that something was asked about. A seek meanwhile makes the answer worthless.
#[derive(Debug)]
struct Asked {
    partition: TopicPartition,
    epoch: u64,
    offset: Offset,
}

/// What one broker could be asked for now.
#[derive(Debug, Default)]
struct Wanted {
    asked: Vec<Asked>,
    /// One of these is known to have more, or has not been heard of for `max_wait`.
    is_due: bool,
    /// Another partition of this broker has no room yet.
    leaves_out: bool,
}

/// Where a partition is read.
#[derive(Debug)]
struct Assigned {
    place: Place,
    /// Of which topic that is a place, once a fetch has been answered.
    topic_id: Option<Uuid>,
    /// Counts assignments and seeks.
    epoch: u64,
    /// What came and was not yet opened.
    fetched: VecDeque<Fetched>,
    /// Behind the batches that were opened: where the next one is opened from.
    opened_to: Offset,
    high_watermark: Option<Offset>,
    /// When that was told.
    answered_at: Option<Instant>,
    asked: bool,
    /// The number of the fetch that asked last.
    fetched_from: Option<u64>,
    /// The number of the fetch that brought records last.
    served_by: Option<u64>,
    /// Something failed here: not before this wait is over.
    resting: bool,
    backoff: Backoff,
    error: Option<ConsumeError>,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    /// To be found out by asking for a timestamp.
    Unknown { timestamp: i64 },
    /// The next offset to ask for.
    At(Offset),
}

/// A fetch that is on the way.
#[derive(Debug, Clone, Copy)]
struct Fetching {
    number: u64,
    stage: Stage,
    /// Since when it is at this stage.
    since: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The broker is being dialled, unless there is a connection.
    Connecting,
    /// The request was sent.
    Asked,
}

pub(super) struct Fetcher {
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
    lane: Lane,
    limits: BatchLimits,
    /// All but those that are quiet in a session.
    partitions: BTreeMap<TopicPartition, Assigned>,
    /// By broker.
    sessions: BTreeMap<i32, Session>,
    /// The partition whose turn it is.
    current: Option<TopicPartition>,
    /// What is left of its batch that was opened last, if anything. That is given out before anything else is
    /// looked at.
    opened: Option<ConsumedBatch>,
    /// How many batches are opened before it looks again what could be asked for, unless something
    /// happens or none is left.
    batches_until_ask: usize,
    next_epoch: u64,
    /// The fetches that are on the way: of each broker at most one.
    fetching: BTreeMap<i32, Fetching>,
    watching: bool,
    /// When all that rest go on: as soon as one of them may.
    rest_ends: Option<Instant>,
    next_fetch: u64,
    refreshing: bool,
    /// The topics whose metadata are to be asked for next. One that was deleted is so for ever.
    doubted: BTreeSet<TopicName>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
}

impl fmt::Debug for Fetcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Fetcher")
            .field("partitions", &self.partitions)
            .field("sessions", &self.sessions)
            .finish_non_exhaustive()
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.cluster.close_lane(self.lane);
    }
}

impl Assigned {
    fn new(start: StartAt, epoch: u64) -> Self {
        let place = match start.timestamp() {
            Ok(offset) => Place::At(offset),
            Err(timestamp) => Place::Unknown { timestamp },
        };
        let opened_to = match place {
            Place::At(offset) => offset,
            Place::Unknown { .. } => Offset::ZERO,
        };
        Self {
            place,
            topic_id: None,
            epoch,
            fetched: VecDeque::new(),
            opened_to,
            high_watermark: None,
            answered_at: None,
            asked: false,
            fetched_from: None,
            served_by: None,
            resting: false,
            backoff: Backoff::default(),
            error: None,
        }
    }

    /// The offset of the next record that is to be opened, if it is known yet.
    fn position(&self) -> Option<Offset> {
        match self.place {
            Place::At(_) => Some(self.opened_to),
            Place::Unknown { .. } => None,
        }
    }

    fn asked_at(&self, partition: &TopicPartition, offset: Offset) -> Asked {
        Asked {
            partition: partition.clone(),
            epoch: self.epoch,
            offset,
        }
    }

    fn is_of(&self, topic: &TopicDescription) -> bool {
        self.topic_id
            .is_none_or(|id| id == topic.id || id.is_nil() || topic.id.is_nil())
    }

    fn has_something(&self) -> bool {
        !self.fetched.is_empty() || self.error.is_some()
    }

    fn buffered_bytes(&self) -> usize {
        self.fetched.iter().map(Fetched::len).sum()
    }

    /// Forgets what was fetched and goes on at `offset`. The new epoch makes answers worthless
    /// that are on the way: what they bring would leave a gap behind `offset`.
    fn go_to(&mut self, offset: Offset, epoch: u64) {
        self.epoch = epoch;
        self.asked = false;
        self.fetched.clear();
        self.place = Place::At(offset);
        self.opened_to = offset;
    }
}

impl Fetcher {
    pub(super) fn new(cluster: Arc<Cluster>, options: ConsumerOptions) -> Self {
        let lane = cluster.new_lane();
        Self {
            cluster,
            options,
            lane,
            limits: BatchLimits::consumer(),
            partitions: BTreeMap::new(),
            sessions: BTreeMap::new(),
            current: None,
            opened: None,
            batches_until_ask: 0,
            next_epoch: 0,
            fetching: BTreeMap::new(),
            watching: false,
            rest_ends: None,
            next_fetch: 0,
            refreshing: false,
            doubted: BTreeSet::new(),
            events: FuturesUnordered::new(),
        }
    }

    pub(super) fn assign(&mut self, partition: TopicPartition, start: StartAt) {
        let assigned = Assigned::new(start, self.next_epoch);
        self.next_epoch += 1;
        self.unassign(&partition);
        self.partitions.insert(partition, assigned);
    }

    pub(super) fn unassign(&mut self, partition: &TopicPartition) {
        // A broker would not tell again where the partition ends.
        for session in self.sessions.values_mut() {
            session.dissolve(&mut self.partitions);
        }
        self.partitions.remove(partition);
        if self.current.as_ref() == Some(partition) {
            self.opened = None;
        }
    }

    pub(super) fn assigned(&self) -> impl Iterator<Item = &TopicPartition> {
        let mut all: Vec<_> = self.all().flat_map(BTreeMap::keys).collect();
        all.sort();
        all.into_iter()
    }

    /// Whether any partition of the topic is assigned.
    pub(super) fn reads(&self, topic: &TopicName) -> bool {
        let [first, last] = [0, u32::MAX].map(|partition| TopicPartition {
            topic: topic.clone(),
            partition,
        });
        self.all()
            .any(|it| it.range(&first..=&last).next().is_some())
    }

    /// Each partition is in one of these.
    fn all(&self) -> impl Iterator<Item = &BTreeMap<TopicPartition, Assigned>> {
        std::iter::once(&self.partitions).chain(self.sessions.values().map(|it| &it.quiet))
    }

    fn get(&self, partition: &TopicPartition) -> Option<&Assigned> {
        self.all().find_map(|it| it.get(partition))
    }

    pub(super) fn seek(
        &mut self,
        partition: &TopicPartition,
        to: StartAt,
    ) -> Result<(), ConsumeError> {
        if self.get(partition).is_none() {
            let partition = partition.clone();
            return Err(ConsumeError::NotAssigned { partition });
        }
        self.assign(partition.clone(), to);
        Ok(())
    }

    pub(super) fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        let opened = self.opened.as_ref();
        match opened.filter(|batch| batch.partition() == partition) {
            Some(batch) => batch.first_offset(),
            None => self.get(partition)?.position(),
        }
    }

    pub(super) fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.get(partition)?.high_watermark
    }

    #[inline]
    pub(super) fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<ConsumedRecord, ConsumeError>> {
        loop {
            if let Some(record) = self.opened.as_mut().and_then(ConsumedBatch::pop_front) {
                // It would keep a whole response for as long as the caller stays away.
                self.opened.take_if(|batch| batch.is_empty());
                return Poll::Ready(Ok(record));
            }
            ready!(self.poll_open(context))?;
        }
    }

    pub(super) fn poll_batch(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<ConsumedBatch, ConsumeError>> {
        loop {
            if let Some(batch) = self.opened.take() {
                return Poll::Ready(Ok(batch));
            }
            ready!(self.poll_open(context))?;
        }
    }

    /// Opens the next batch, perhaps one with nothing to give out. Takes the answers that have come, and
    /// asks for more where there is room.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ConsumeError>> {
        if self.all().all(BTreeMap::is_empty) {
            return Poll::Ready(Err(ConsumeError::NothingAssigned));
        }
        loop {
            self.take_events(context);
            let asks = self.batches_until_ask == 0;
            let fetches_before = self.next_fetch;
            match asks {
                true => self.ask(),
                false => self.batches_until_ask -= 1,
            }
            let fetches_ahead =
                self.next_fetch > fetches_before && self.buffered_bytes() >= AHEAD_FROM_BYTES;
            if fetches_ahead {
                self.take_events(context);
            }
            match self.open_next() {
                Some(Ok(())) => {
                    // The requests are with their connections' tasks. Those may share a thread with a caller
                    // who waits for nothing while there are records: the brokers would be idle until then.
                    if fetches_ahead {
                        ready!(pin!(yield_now()).poll(context));
                    }
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None if !asks || fetches_ahead => self.batches_until_ask = 0,
                // What was just begun has to be polled once, to wake us.
                None => match self.events.poll_next_unpin(context) {
                    Poll::Ready(Some(event)) => self.handle(event),
                    Poll::Ready(None) | Poll::Pending => return Poll::Pending,
                },
            }
        }
    }

    /// Lets all that was begun go as far as it can.
    fn take_events(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(event)) = self.events.poll_next_unpin(context) {
            self.handle(event);
        }
    }

    fn buffered_bytes(&self) -> usize {
        self.partitions.values().map(Assigned::buffered_bytes).sum()
    }

    /// Opens the next batch of the partition whose turn it is; nothing if none has any.
    fn open_next(&mut self) -> Option<Result<(), ConsumeError>> {
        let partition = self.next_partition()?;
        self.current = Some(partition.clone());
        let assigned = self.partitions.get_mut(&partition)?;
        let Some(fetched) = assigned.fetched.front_mut() else {
            return assigned.error.take().map(Err);
        };
        let offset = assigned.opened_to;
        let epoch = self.next_epoch;
        match fetched.next_batch(offset, &self.limits) {
            Ok(NextBatch::Records { records, end }) => {
                self.opened = records.map(|it| ConsumedBatch::new(partition, it));
                assigned.opened_to = end.max(offset);
            }
            Ok(NextBatch::End) => {
                assigned.fetched.pop_front();
            }
            Err(source) => {
                // Ask again: what was flipped on the way may come whole the next time.
                self.next_epoch += 1;
                assigned.go_to(offset, epoch);
                return Some(Err(ConsumeError::CorruptBatch {
                    partition,
                    offset,
                    source,
                }));
            }
        }
        Some(Ok(()))
    }

    /// The partition behind the current one, in a ring, that has something.
    fn next_partition(&self) -> Option<TopicPartition> {
        use std::ops::Bound::{Excluded, Unbounded};
        let has = |(_, assigned): &(&TopicPartition, &Assigned)| assigned.has_something();
        let behind = self.current.as_ref().and_then(|current| {
            self.partitions
                .range((Excluded(current), Unbounded))
                .find(has)
        });
        behind
            .or_else(|| self.partitions.iter().find(has))
            .map(|(partition, _)| partition.clone())
    }

    /// Begins every request that is wanted and has room.
    fn ask(&mut self) {
        self.batches_until_ask = self.partitions.len() / PARTITIONS_PER_BATCH;
        self.refresh();
        self.locate();
        if self.buffered_bytes() >= self.options.prefetch_bytes {
            return;
        }
        let share =
            self.options.prefetch_bytes / self.all().map(BTreeMap::len).sum::<usize>().max(1);
        let (metadata, now) = (self.cluster.metadata(), Instant::now());
        let max_wait = self.options.max_wait;
        let is_stale =
            |answered_at: Option<Instant>| answered_at.is_none_or(|at| at + max_wait <= now);
        let mut by_leader = self.wanted_by_sessions(&metadata, is_stale);
        let mut replaced = Vec::new();
        for (partition, assigned) in &self.partitions {
            let Place::At(offset) = assigned.place else {
                continue;
            };
            if assigned.asked || assigned.resting || assigned.error.is_some() {
                continue;
            }
            match metadata.leader(&partition.topic, partition.partition) {
                Some(leader) if self.fetching.contains_key(&leader) => {}
                Some(_)
                    if metadata
                        .topic(&partition.topic)
                        .is_some_and(|it| !assigned.is_of(it)) =>
                {
                    replaced.push(partition.clone());
                }
                Some(leader) if assigned.buffered_bytes() > share => {
                    by_leader.entry(leader).or_default().leaves_out = true;
                }
                Some(leader) => {
                    let wanted = by_leader.entry(leader).or_default();
                    wanted.is_due |=
                        is_stale(assigned.answered_at) || assigned.high_watermark > Some(offset);
                    wanted.asked.push(assigned.asked_at(partition, offset));
                }
                None => _ = self.doubted.insert(partition.topic.clone()),
            }
        }
        replaced.into_iter().for_each(|it| self.replaced(it));
        for (leader, wanted) in by_leader {
            // A broker holds a fetch that finds nothing, and gets no second one meanwhile: what was left
            // out would run dry, and stay so for `max_wait`.
            if wanted.is_due || !wanted.leaves_out {
                let session = self.sessions.entry(leader).or_default();
                session.begin(wanted.asked.len(), metadata.generation);
                self.fetch(leader, wanted.asked);
            }
        }
        self.refresh();
    }

    /// The brokers that are to be asked for their quiet partitions, if for no others.
    fn wanted_by_sessions(
        &mut self,
        metadata: &Metadata,
        is_stale: impl Fn(Option<Instant>) -> bool,
    ) -> BTreeMap<i32, Wanted> {
        let mut by_leader = BTreeMap::<_, Wanted>::new();
        for (&broker, session) in &mut self.sessions {
            if self.fetching.contains_key(&broker) {
                continue;
            }
            session.review(broker, metadata, &mut self.partitions);
            if !session.quiet.is_empty() {
                by_leader.entry(broker).or_default().is_due = is_stale(session.answered_at);
            }
        }
        by_leader
    }

    fn fetch(&mut self, broker: i32, mut asked: Vec<Asked>) {
        // Brokers fill a response in the order of the request: who was served goes to the end (KIP-74).
        asked.sort_by_cached_key(|asked| self.partitions[&asked.partition].served_by);
        let fetch = self.next_fetch;
        self.next_fetch += 1;
        for asked in &asked {
            if let Some(assigned) = self.partitions.get_mut(&asked.partition) {
                assigned.asked = true;
                assigned.fetched_from = Some(fetch);
            }
        }
        self.enter(broker, fetch, Stage::Connecting);
        let (cluster, lane) = (Arc::clone(&self.cluster), self.lane);
        self.events.push(unattended(async move {
            let connection = cluster.connection(broker, lane).await;
            Event::Connected {
                broker,
                fetch,
                asked,
                connection,
            }
        }));
        self.watch();
    }

    /// Sends the request, for those partitions that still wait for it.
    fn connected(
        &mut self,
        broker: i32,
        fetch: u64,
        mut asked: Vec<Asked>,
        connection: Result<Connection, ConnectError>,
    ) {
        asked.retain(|asked| current_mut(&mut self.partitions, asked).is_some());
        let session = self.sessions.entry(broker).or_default();
        let connection = match connection {
            Ok(connection) if !asked.is_empty() || !session.quiet.is_empty() => connection,
            Ok(_) => {
                session.dissolve(&mut self.partitions);
                return self.ended(fetch);
            }
            Err(error) => {
                self.ended(fetch);
                return self.fetched(broker, asked, Err(error.into()));
            }
        };
        let mut request = fetch_request(&asked, &self.options);
        session.sign(&mut request, &asked);
        self.enter(broker, fetch, Stage::Asked);
        let timeout = self.cluster.options.request_timeout + self.options.max_wait;
        self.events.push(Box::pin(async move {
            let answer = connection.call_within(&request, timeout).await;
            Event::Fetched {
                broker,
                fetch,
                asked,
                answer,
            }
        }));
    }

    fn enter(&mut self, broker: i32, number: u64, stage: Stage) {
        let since = Instant::now();
        let fetching = Fetching {
            number,
            stage,
            since,
        };
        self.fetching.insert(broker, fetching);
    }

    fn ended(&mut self, fetch: u64) {
        self.fetching.retain(|_, fetching| fetching.number != fetch);
    }

    /// Looks after the fetches in a while.
    fn watch(&mut self) {
        if std::mem::replace(&mut self.watching, true) {
            return;
        }
        self.events.push(Box::pin(async {
            tokio::time::sleep(WATCH_INTERVAL).await;
            Event::Watched
        }));
    }

    /// Looks for brokers that owe a connection or an answer for long. What the metadata says to be
    /// led by another meanwhile is asked of that one.
    fn leave_deposed(&mut self) {
        self.watching = false;
        for (broker, fetching) in self.fetching.clone() {
            if fetching.since.elapsed() < self.patience(fetching.stage) {
                continue;
            }
            if !self.release_moved(broker, fetching.number) {
                self.doubted = self.assigned().map(|it| it.topic.clone()).collect();
                continue;
            }
            tracing::debug!(broker, stage = ?fetching.stage, "is silent and was deposed");
            if fetching.stage == Stage::Asked {
                self.cluster.abandon(broker, self.lane);
            }
        }
        if !self.fetching.is_empty() {
            self.watch();
        }
    }

    fn patience(&self, stage: Stage) -> Duration {
        match stage {
            Stage::Connecting => DIAL_SLOW_AFTER,
            Stage::Asked => self.options.max_wait + SLOW_AFTER,
        }
    }

    /// Lets partitions of a fetch be asked for elsewhere, if another leads them now; whether there
    /// are any. The new epoch makes the answer worthless, should one come.
    fn release_moved(&mut self, broker: i32, fetch: u64) -> bool {
        let metadata = self.cluster.metadata();
        let has_moved = |of: &TopicPartition| {
            let leader = metadata.leader(&of.topic, of.partition);
            leader.is_some_and(|leader| leader != broker)
        };
        let session = self.sessions.entry(broker).or_default();
        let mut any = session.quiet.keys().any(has_moved);
        if any {
            session.dissolve(&mut self.partitions);
        }
        for (of, assigned) in &mut self.partitions {
            if assigned.asked && assigned.fetched_from == Some(fetch) && has_moved(of) {
                assigned.asked = false;
                assigned.epoch = self.next_epoch;
                self.next_epoch += 1;
                any = true;
            }
        }
        any
    }

    /// Asks where the partitions whose place is not known begin.
    fn locate(&mut self) {
        let mut asked = Vec::new();
        let mut queries = Vec::new();
        for (partition, assigned) in &mut self.partitions {
            let Place::Unknown { timestamp } = assigned.place else {
                continue;
            };
            if assigned.asked || assigned.resting || assigned.error.is_some() {
                continue;
            }
            assigned.asked = true;
            asked.push(assigned.asked_at(partition, Offset::ZERO));
            queries.push(OffsetQuery {
                partition: partition.clone(),
                timestamp,
            });
        }
        if asked.is_empty() {
            return;
        }
        let cluster = Arc::clone(&self.cluster);
        self.events.push(unattended(async move {
            let answers = list_offsets(&cluster, &queries).await;
            Event::Located { asked, answers }
        }));
    }

    fn refresh(&mut self) {
        if self.refreshing || self.doubted.is_empty() {
            return;
        }
        self.refreshing = true;
        let topics = Vec::from_iter(std::mem::take(&mut self.doubted));
        let cluster = Arc::clone(&self.cluster);
        self.events.push(unattended(async move {
            // What has raised the doubt raises it again.
            if let Err(error) = cluster.refresh(&topics).await {
                tracing::debug!(%error, "no metadata");
            }
            // A leader that is not there yet is asked for again, but not in a tight loop.
            tokio::time::sleep(REFRESH_INTERVAL).await;
            Event::Refreshed
        }));
    }

    fn handle(&mut self, event: Event) {
        self.batches_until_ask = 0;
        match event {
            Event::Rested => {
                self.rest_ends = None;
                for assigned in self.partitions.values_mut() {
                    assigned.resting = false;
                }
            }
            Event::Refreshed => self.refreshing = false,
            Event::Located { asked, answers } => {
                for (asked, answer) in asked.iter().zip(answers) {
                    self.located(asked, answer);
                }
            }
            Event::Watched => self.leave_deposed(),
            Event::Connected {
                broker,
                fetch,
                asked,
                connection,
            } => self.connected(broker, fetch, asked, connection),
            Event::Fetched {
                broker,
                fetch,
                asked,
                answer,
            } => {
                self.ended(fetch);
                self.fetched(broker, asked, answer);
            }
        }
    }

    fn replaced(&mut self, partition: TopicPartition) {
        // Who has said so may be behind.
        self.doubted.insert(partition.topic.clone());
        self.rest(&partition);
        if let Some(assigned) = self.partitions.get_mut(&partition) {
            assigned.error = Some(ConsumeError::TopicReplaced { partition });
        }
    }

    /// Leaves a partition alone for a moment.
    fn rest(&mut self, partition: &TopicPartition) {
        let Some(assigned) = self.partitions.get_mut(partition) else {
            return;
        };
        assigned.resting = true;
        let end = Instant::now() + assigned.backoff.next();
        if self.rest_ends.is_some_and(|sooner| sooner <= end) {
            return;
        }
        self.rest_ends = Some(end);
        self.events.push(Box::pin(async move {
            tokio::time::sleep_until(end).await;
            Event::Rested
        }));
    }
}

/// A broker that owes an answer for so long, beyond the wait it was asked for, may have been
/// deposed without our knowing: time to look at the metadata.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The same of a broker that is being dialled. Over QUIC a dead one is silent, and its successor
/// is known elsewhere long before the attempt ends.
const DIAL_SLOW_AFTER: Duration = Duration::from_millis(250);

/// Between two looks at the fetches that are on the way.
const WATCH_INTERVAL: Duration = DIAL_SLOW_AFTER;

/// To see what could be asked for takes a look at each partition: of a thousand, that is more than to
/// open a small batch. So it is done so seldom that each batch pays for this many.
const PARTITIONS_PER_BATCH: usize = 16;

/// From so many fetched bytes on, the next fetch leaves before they are given out. Fewer are what a reader
/// at the tail gets: it wants them at once, and no more are there yet.
const AHEAD_FROM_BYTES: usize = 64 << 10;

/// Between two looks at the metadata.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Work that goes on while nobody polls the fetcher, and ends when that is dropped.
///
/// A caller may stay away for any time. Who asks for metadata or dials holds a lock meanwhile, perhaps one that
/// the producer needs which the caller waits for; and a handshake that stands still runs out of time.
fn unattended(work: impl Future<Output = Event> + Send + 'static) -> BoxFuture<'static, Event> {
    let mut work = Box::pin(work);
    Box::pin(async move {
        // As for each fetch whose connection is there: that needs no task.
        if let Some(event) = work.as_mut().now_or_never() {
            return event;
        }
        let mut task = JoinSet::new();
        task.spawn(work);
        match task.join_next().await {
            Some(Ok(event)) => event,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Some(Err(_)) | None => std::future::pending().await,
        }
    })
}

/// A partition, unless it was assigned anew or went elsewhere since the question.
fn current_mut<'a>(
    partitions: &'a mut BTreeMap<TopicPartition, Assigned>,
    asked: &Asked,
) -> Option<&'a mut Assigned> {
    partitions
        .get_mut(&asked.partition)
        .filter(|assigned| assigned.epoch == asked.epoch)
}

fn fetch_request(asked: &[Asked], options: &ConsumerOptions) -> FetchRequest {
    let bytes = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let mut topics: Vec<FetchTopic> = Vec::new();
    for asked in asked {
        let partition = FetchPartition {
            index: i32::try_from(asked.partition.partition).unwrap_or(i32::MAX),
            current_leader_epoch: -1,
            fetch_offset: asked.offset.to_wire(),
            last_fetched_epoch: -1,
            log_start_offset: -1,
            max_bytes: bytes(options.partition_bytes_max),
        };
        let name = asked.partition.topic.as_str();
        match topics.last_mut().filter(|topic| *topic.name == *name) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                name: StrBytes::from_string(name.to_owned()),
                partitions: vec![partition],
            }),
        }
    }
    FetchRequest {
        max_wait_ms: i32::try_from(options.max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: bytes(options.min_bytes),
        max_bytes: bytes(options.request_bytes_max),
        topics,
        ..FetchRequest::default()
    }
}
