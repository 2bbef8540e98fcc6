//! A shard: the partitions of one thread, stepped a turn at a time.
//!
//! One direction, one turn: what has come in is gathered, partitions decide and stage,
//! what is to go out goes out in one frame per peer and lane, with the
//! service's messages in another behind it, and the log is flushed once. Completions of
//! the disk come back as inputs of a later turn. A turn never waits and does a bounded amount of
//! work; whatever is left makes it ask for another.
//!
//! ```text
//! inputs  ─┐                          ┌─> peer frames, responses, messages to shards
//! disk    ─┼─> partitions ── service ─┤
//! time    ─┘     (settle)             └─> one flush
//! ```

mod beats;
mod config;
mod early;
mod elections;
mod groups;
mod kept;
mod lateness;
mod links;
mod peers;
mod pulse;
mod route;
mod standing;
mod stop;
mod timeouts;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use highwater_consensus as consensus;
use highwater_log::storage::Storage;
use highwater_log::{Event, RecoveredGroup, Store};
use highwater_record::{Buffer, BufferPool};
use rustc_hash::FxHashMap;

use crate::counters::{ShardCounters, ShardGauges, ShardReport, count};
use crate::io::{Input, Now, Output, Turn};
use crate::memory::scarce;
use crate::ops::{GroupConfig, GroupId, OpId, OpQueue, ReplicaStatus};
use crate::partition::{Backlogs, Effects, Env, Hearing, Origin, Partition, Restored};
use crate::producer_state::ProducerCount;
use crate::service::{Service, ServiceOutput};
use crate::wall_clock::WallClock;
use crate::windows::Windows;

pub use config::{ShardConfig, Timing};
pub(crate) use lateness::Lateness;

use early::EarlyPreVotes;
use elections::{Elections, LineId};
use kept::Kept;
use links::Links;
use stop::Stop;
use timeouts::Timeouts;

/// How many inputs a turn takes; with more, it asks for another turn.
const INPUTS_PER_TURN_MAX: usize = 256;

/// How often a turn goes round between partitions and service before it leaves the rest to the
/// next turn.
const ROUNDS_PER_TURN_MAX: usize = 16;

/// How many timeouts a turn handles, so that a node that was paused does not take all at once.
const TIMEOUTS_PER_TURN_MAX: usize = 1_024;

/// But for reads, the store's deadlines are those of its housekeeping: what it pushes, scrubs, repairs
/// and tries again may as well come a little later, and one turn on this grid serves all that has come
/// due since the last.
const HOUSEKEEPING_GRID: Duration = Duration::from_millis(10);

/// How many bytes of inputs may wait before [`Shard::accepts_input`] says no.
const INPUT_BYTES_MAX: usize = 64 << 20;

/// The partitions of one thread of one node.
pub struct Shard<S: Storage, V: Service> {
    config: ShardConfig,
    store: Store<S>,
    pool: BufferPool,
    /// By hashes, since each message looks its partition up several times. Boxed, since such a map
    /// has more places than partitions.
    partitions: FxHashMap<GroupId, Box<Partition>>,
    /// Replicas on the disk whose create record has not been seen in this life yet.
    recovered: BTreeMap<GroupId, Restored>,
    early: EarlyPreVotes,
    elections: Elections,
    dirty: BTreeSet<GroupId>,
    /// The groups that are led here, as of when they were stepped last.
    led: BTreeSet<GroupId>,
    timeouts: Timeouts,
    lateness: Lateness,
    /// When the last turn began.
    turned_at: Duration,
    links: Links,
    windows: Windows,
    backlogs: Backlogs,
    kept: Kept,
    service: V,
    ops: OpQueue,
    effects: Effects,
    /// Operations that have gone to other shards: what they are called there, and who asked.
    remote: BTreeMap<OpId, Origin>,
    remote_ids: BTreeMap<Origin, OpId>,
    next_remote: u64,
    producers: ProducerCount,
    /// How replicas here take part in their groups: the same for all that are placed alike.
    raft_configs: Vec<Arc<consensus::Config>>,
    last_config: Arc<GroupConfig>,
    inputs: VecDeque<Input>,
    input_bytes: usize,
    outputs: VecDeque<Output>,
    events: Vec<Event>,
    seeds: fastrand::Rng,
    wall_clock: WallClock,
    counters: ShardCounters,
    stop: Option<Stop>,
    failed: bool,
}

impl<S: Storage, V: Service> Shard<S, V> {
    /// A shard over an opened store, with what its disk remembers.
    ///
    /// Replicas that were recovered take part once their create record is seen again
    /// ([`GroupCommand::Create`](crate::GroupCommand::Create)); the controller's, if it lives on
    /// this shard, at once.
    ///
    /// # Errors
    ///
    /// [`OpenShardError`] if a replica's state cannot be read.
    pub fn open(
        config: ShardConfig,
        store: Store<S>,
        recovered: Vec<RecoveredGroup>,
        pool: BufferPool,
        service: V,
        now: Now,
    ) -> Result<Shard<S, V>, OpenShardError> {
        let seeds = fastrand::Rng::with_seed(config.seed);
        let mut wall_clock = WallClock::new(now, config.last_known_wall_ms);
        let now = wall_clock.look(now);
        let mut shard = Shard {
            links: Links::new(&config),
            turned_at: now.monotonic,
            windows: Windows::new(config.peer_window_bytes),
            backlogs: Backlogs::new(config.backlog_bytes),
            config,
            store,
            pool,
            partitions: FxHashMap::default(),
            recovered: BTreeMap::new(),
            early: EarlyPreVotes::default(),
            elections: Elections::default(),
            dirty: BTreeSet::new(),
            led: BTreeSet::new(),
            timeouts: Timeouts::default(),
            lateness: Lateness::default(),
            kept: Kept::default(),
            service,
            ops: OpQueue::new(),
            effects: Effects::default(),
            remote: BTreeMap::new(),
            remote_ids: BTreeMap::new(),
            next_remote: 0,
            producers: ProducerCount::default(),
            raft_configs: Vec::new(),
            last_config: Arc::default(),
            inputs: VecDeque::new(),
            input_bytes: 0,
            outputs: VecDeque::new(),
            events: Vec::new(),
            seeds,
            wall_clock,
            counters: ShardCounters::default(),
            stop: None,
            failed: false,
        };
        shard.start(recovered, now)?;
        Ok(shard)
    }

    /// Something has happened outside. It is looked at in the next turn.
    pub fn push(&mut self, input: Input) {
        self.input_bytes += input_bytes(&input);
        self.inputs.push_back(input);
    }

    /// Whether more requests should be read from clients: not while too many bytes wait. What
    /// peers send is bounded by their windows.
    #[must_use]
    pub fn accepts_input(&self) -> bool {
        self.input_bytes < INPUT_BYTES_MAX && self.outputs.len() < INPUTS_PER_TURN_MAX * 16
    }

    /// One turn. Take [outputs](Self::poll_output) after it until there are none.
    pub fn turn(&mut self, now: Now) -> Turn {
        let turn = self.begin_turn(now);
        self.end_turn();
        turn
    }

    /// A [`turn`](Self::turn) up to where it starts its reads and writes, for an owner that wants
    /// its outputs on their way first. Only [`end_turn`](Self::end_turn) makes sure that they start.
    pub fn begin_turn(&mut self, now: Now) -> Turn {
        self.counters.turns += 1;
        if self.failed {
            self.inputs.clear();
            return Turn {
                next_deadline: None,
                more: false,
            };
        }
        let now = self.wall_clock.look(now);
        self.turned_at = now.monotonic;
        self.lateness.begin_turn(now.monotonic, &self.config.timing);
        self.take_events(now);
        self.store.shrink_cache(scarce(self.pool.budget()));
        self.service.handle_turn(now, &mut self.ops);
        let more_inputs = self.take_inputs(now);
        let more_timeouts = self.take_timeouts(now);
        self.look_at_stop(now);
        self.send_beats(now);
        let more_rounds = self.settle(now);
        self.store.begin_flush(now.monotonic);
        self.put_out_frames();
        self.put_out_service();
        self.forget_idle_producers();
        let service_due = self.service.next_timeout();
        let more_service = service_due.is_some_and(|due| due <= now.monotonic);
        let next_deadline = self.next_deadline(now.monotonic, service_due);
        let more = more_inputs || more_timeouts || more_rounds || more_service;
        let due = next_deadline.map(|due| due.max(now.monotonic));
        self.lateness
            .end_turn(if more { Some(now.monotonic) } else { due });
        Turn {
            next_deadline,
            more,
        }
    }

    /// Whether the turn that has begun has work for both a peer and the disk, and its outputs are not
    /// taken yet. The peer's is the more urgent: a commit waits for the way there, a write and the way
    /// back, and the write here is done in that time (Ongaro's thesis, 10.2.1).
    #[must_use]
    pub fn sends_beside_disk(&self) -> bool {
        let is_frame = |output: &Output| matches!(output, Output::PeerFrame { .. });
        self.store.has_unflushed() && self.outputs.iter().any(is_frame)
    }

    /// Its logs, for the simulator to judge.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn store(&self) -> &Store<S> {
        &self.store
    }

    /// Whether the node has written entries of late, so that more are expected ([`Store::writes_go_on`]).
    #[must_use]
    pub fn writes_go_on(&self) -> bool {
        self.store.writes_go_on()
    }

    /// Starts the reads and writes of the turn that has [begun](Self::begin_turn).
    pub fn end_turn(&mut self) {
        self.store.end_flush();
    }

    /// The next thing for the outside to do; `None` when there is nothing more.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// How a replica on this shard stands.
    #[must_use]
    pub fn status(&self, group: GroupId) -> Option<ReplicaStatus> {
        self.partitions.get(&group).map(|it| it.status())
    }

    /// The groups that have a replica here, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<S, V> {
        // The map's own order is another on another processor, and a run must be repeatable.
        let mut groups: Vec<GroupId> = self.partitions.keys().copied().collect();
        groups.sort_unstable();
        groups.into_iter()
    }

    /// Whether no other node is linked, so that nobody could take over what is led here.
    fn is_alone(&self) -> bool {
        self.links.peers().is_empty()
    }

    /// How all replicas on this shard stand, in order of their groups.
    pub fn statuses(&self) -> impl Iterator<Item = (GroupId, ReplicaStatus)> {
        let groups = self.groups();
        groups.map(|group| (group, self.partitions[&group].status()))
    }

    /// The wall clock's time as far as it is believed, in milliseconds since the Unix epoch. To be
    /// kept on the disk every minute or so, for the [`ShardConfig`] of the node's next life: or
    /// retention by time would believe any clock at a start.
    #[must_use]
    pub fn known_wall_ms(&self, now: Now) -> i64 {
        self.wall_clock.known_ms(now.monotonic)
    }

    /// The request side.
    #[must_use]
    pub fn service(&self) -> &V {
        &self.service
    }

    /// What this shard has seen and done, in numbers. Walks over its partitions.
    #[must_use]
    pub fn report(&self) -> ShardReport {
        ShardReport {
            shard: self.counters,
            partitions: self.effects.counters,
            gauges: self.gauges(),
            log: *self.store.counters(),
            storage: self.store.storage().counters(),
        }
    }

    fn gauges(&self) -> ShardGauges {
        let of = |is: fn(&Partition) -> bool| {
            let partitions = self.partitions.values();
            count(partitions.filter(|partition| is(partition)).count())
        };
        let in_flight = self.partitions.values().map(|it| it.appends_in_flight());
        let under_replicated = (self.partitions.iter())
            .filter(|&(&group, it)| self.by_hearing(group, |by| it.is_under_replicated(by)));
        ShardGauges {
            replicas: count(self.partitions.len()),
            leaders: of(Partition::is_leader),
            under_replicated: count(under_replicated.count()),
            frozen: of(Partition::is_frozen),
            quarantined: count(self.store.quarantined()),
            appends_in_flight: count(in_flight.sum()),
            append_bytes_in_flight: self.windows.bytes(),
            input_bytes: count(self.input_bytes),
            retention_suspended: self.wall_clock.is_doubted().into(),
        }
    }

    /// Answers a question that depends on who is heard by a group's leader.
    fn by_hearing(&self, group: GroupId, ask: impl FnOnce(Hearing<'_>) -> bool) -> bool {
        ask(Hearing {
            now: self.turned_at,
            stands_at: &|peer, term| self.links.stands_at(peer, group, term),
        })
    }

    fn next_deadline(&self, now: Duration, service_due: Option<Duration>) -> Option<Duration> {
        let store = self.store.next_deadline();
        [
            self.timeouts.next(),
            self.elections.next_timeout(),
            self.links.next_beat(),
            self.next_let_go(),
            self.stop.as_ref().and_then(Stop::next_look),
            service_due,
            self.store.read_deadline(),
            store.map(|due| housekeeping(due, now)),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

/// The steps of a turn.
impl<S: Storage, V: Service> Shard<S, V> {
    fn take_inputs(&mut self, now: Now) -> bool {
        for _ in 0..INPUTS_PER_TURN_MAX {
            let Some(input) = self.inputs.pop_front() else {
                return false;
            };
            self.input_bytes -= input_bytes(&input);
            self.handle_input(now, input);
        }
        !self.inputs.is_empty()
    }

    fn handle_input(&mut self, now: Now, input: Input) {
        match input {
            Input::PeerUp {
                node,
                session,
                incarnation,
            } => self.peer_up(now, node, session, incarnation),
            Input::PeerDown { node, session } => self.peer_down(now, node, session),
            Input::PeerFrame {
                from,
                session,
                lane: _,
                bytes,
            } => self.peer_frame(now, from, session, &bytes),
            Input::Request { conn, frame } => {
                self.service.handle_request(now, conn, frame, &mut self.ops);
            }
            Input::ConnClosed { conn } => self.service.handle_closed(now, conn, &mut self.ops),
            Input::FromShard { from, message } => self.handle_shard(now, from, message),
            Input::Local { ticket, group, op } => {
                self.route_op(now, Origin::Local(ticket), group, op);
            }
            Input::LocalCancel { ticket, group } => {
                self.route_cancel(now, Origin::Local(ticket), group);
            }
            Input::Group(command) => self.route_command(now, command),
        }
    }

    fn take_events(&mut self, now: Now) {
        let mut events = std::mem::take(&mut self.events);
        self.store.poll(now.monotonic, &mut events);
        let mut has_shrunk = false;
        for event in events.drain(..) {
            has_shrunk |= matches!(event, Event::Shrunk);
            self.handle_event(now, event);
        }
        self.events = events;
        if has_shrunk {
            self.shrink();
        }
    }

    /// Gives back the room that its queues took while many partitions were busy at once.
    #[cold]
    fn shrink(&mut self) {
        self.inputs.shrink_to_fit();
        self.outputs.shrink_to_fit();
        self.events.shrink_to_fit();
        self.effects.sends.shrink_to_fit();
        self.ops.shrink();
        self.timeouts.shrink();
        self.windows.shrink();
    }

    fn handle_event(&mut self, now: Now, event: Event) {
        match event {
            Event::Persisted { group, write } => {
                self.with_partition(now, group, |partition, env| {
                    partition.handle_persisted(env.now, write);
                });
            }
            Event::ReadDone {
                group,
                ticket,
                result,
            } => self.with_partition(now, group, |partition, env| {
                partition.handle_read_done(env, ticket, result);
            }),
            Event::TimestampDone {
                group,
                ticket,
                result,
            } => self.with_partition(now, group, |partition, env| {
                partition.handle_timestamp_done(env.effects, ticket, result);
            }),
            Event::Closed {
                group,
                sequence,
                last,
            } => {
                // Files that an earlier life left are announced before the group takes part.
                if let Some(restored) = self.recovered.get_mut(&group) {
                    restored.closed.push_back((sequence, last));
                }
                self.with_partition(now, group, |partition, env| {
                    partition.handle_closed(env, sequence, last);
                });
            }
            Event::Sealed { group, .. } => {
                self.with_partition(now, group, |partition, env| partition.handle_sealed(env));
            }
            Event::NoSpace { group } => self.with_partition(now, group, |partition, _| {
                partition.handle_no_space();
            }),
            Event::EntriesWanted { group, from, last } => {
                self.with_partition(now, group, |partition, env| {
                    partition.ask_for_entries(env, from, last);
                });
            }
            Event::Repaired {
                group,
                filled,
                is_whole,
                ..
            } => self.with_partition(now, group, |partition, env| {
                partition.handle_repaired(env, &filled, is_whole);
            }),
            Event::Idle { group } => {
                if let Some(partition) = self.partitions.get_mut(&group) {
                    partition.shrink();
                }
            }
            Event::Alarm(alarm) => {
                self.counters.alarms += 1;
                if let Some(group) = alarm.group {
                    self.wait_for(group);
                }
                tracing::error!(%alarm, "the disk is not as it was written");
            }
            Event::Failed { error } => self.fail(&error.to_string()),
            _ => {}
        }
    }

    /// The disk or the service has failed: nothing is acknowledged, voted or served from now on
    /// (G-10).
    fn fail(&mut self, reason: &str) {
        tracing::error!(reason, "this shard is closed");
        self.failed = true;
        let reason = reason.to_owned();
        self.outputs.push_back(Output::Failed { reason });
    }

    fn take_timeouts(&mut self, now: Now) -> bool {
        self.let_go_of_silent(now);
        for _ in 0..TIMEOUTS_PER_TURN_MAX {
            let Some(group) = self.timeouts.pop_due(now.monotonic) else {
                self.service_timeout(now);
                return false;
            };
            let is_led = self.led.contains(&group);
            // However well it is heard, it is to make way for one that is whole.
            let must_look = is_led && self.store.first_hole(group).is_some();
            let is_heard = is_led && !must_look && self.is_heard(group);
            if is_led && !is_heard {
                self.confirm(group);
            }
            let partition = self.partitions.get(&group);
            let is_looked_after = is_heard || partition.is_some_and(|it| it.is_waited_for());
            match partition.and_then(|it| it.next_timeout(is_heard, &self.lateness)) {
                // A beat, or its answer, has moved it to later.
                Some(due) if due > now.monotonic && !must_look => {
                    self.timeouts.set(group, Some(due));
                }
                None if is_looked_after => {}
                _ => {
                    if is_heard {
                        self.confirm(group);
                    }
                    self.with_partition(now, group, Partition::handle_timeout);
                }
            }
        }
        true
    }

    fn service_timeout(&mut self, now: Now) {
        let due = self.service.next_timeout();
        if due.is_some_and(|due| due <= now.monotonic) {
            self.service.handle_timeout(now, &mut self.ops);
        }
    }

    /// Goes round between partitions and service until nothing more happens, or for as long as a
    /// turn may.
    fn settle(&mut self, now: Now) -> bool {
        for _ in 0..ROUNDS_PER_TURN_MAX {
            self.take_asked(now);
            self.nominate_next(now);
            if self.dirty.is_empty() && self.effects.is_settled() && !self.windows.has_next() {
                return false;
            }
            for group in std::mem::take(&mut self.dirty) {
                self.on_partition(now, group, Partition::step);
                self.note_stepped(now, group);
            }
            while let Some((group, to)) = self.windows.take_next() {
                self.with_partition(now, group, |partition, env| partition.handle_room(env, to));
            }
            self.take_effects(now);
        }
        true
    }

    fn take_effects(&mut self, now: Now) {
        for (origin, result) in std::mem::take(&mut self.effects.done) {
            self.answer(now, origin, result);
        }
        for (group, at, state) in std::mem::take(&mut self.effects.restored) {
            self.service
                .handle_restored(now, group, at, state, &mut self.ops);
        }
        for hint in std::mem::take(&mut self.effects.leaders) {
            self.leader_known(now, hint);
        }
        let groups = std::mem::take(&mut self.effects.beats);
        self.send_beats_for_reads(&groups);
        self.tell_commits();
    }

    fn note_stepped(&mut self, now: Now, group: GroupId) {
        let mut due = None;
        let (mut is_led, mut led_in) = (false, None);
        if let Some(partition) = self.partitions.get_mut(&group) {
            self.kept.review(partition);
            due = partition.next_timeout(false, &self.lateness);
            (is_led, led_in) = (partition.is_leader(), partition.leads_in());
            if let Some(urgency) = partition.urgency() {
                self.line_up(LineId::Started, group, urgency);
            }
        }
        let was_led = match is_led {
            true => !self.led.insert(group),
            false => self.led.remove(&group),
        };
        if is_led || was_led {
            self.links.watch(group, led_in);
        }
        if was_led && !is_led {
            self.windows.forget(group);
        }
        // A leader that is heard does not look for its quorum, so the time for that stays in the past.
        // It would call for another turn after each step.
        let is_overdue = due.is_some_and(|due| due <= now.monotonic);
        if is_overdue && self.is_heard(group) && self.store.first_hole(group).is_none() {
            due = self.partitions[&group].next_timeout(true, &self.lateness);
        }
        self.timeouts.set(group, due);
    }

    /// Does something with a partition, if it is here; it is stepped later in the turn.
    fn with_partition(
        &mut self,
        now: Now,
        group: GroupId,
        act: impl FnOnce(&mut Partition, &mut Env<'_, S>),
    ) {
        if self.on_partition(now, group, act) {
            self.dirty.insert(group);
        }
    }

    /// The same without a step after it; whether the partition is here.
    fn on_partition(
        &mut self,
        now: Now,
        group: GroupId,
        act: impl FnOnce(&mut Partition, &mut Env<'_, S>),
    ) -> bool {
        let Some(partition) = self.partitions.get_mut(&group) else {
            return false;
        };
        self.kept.tell(partition);
        let service = &self.service;
        let owner_state = |group| {
            let (at, state) = service.snapshot(group)?;
            Some((at, Buffer::from(state)))
        };
        let stands_at = |peer, term| self.links.stands_at(peer, group, term);
        let mut env = Env {
            now,
            is_wall_doubted: self.wall_clock.is_doubted(),
            is_stopping: self.stop.is_some(),
            spare_follower_interval: self.config.timing.spare_follower_interval,
            store: &mut self.store,
            pool: &self.pool,
            effects: &mut self.effects,
            windows: &mut self.windows,
            backlogs: &self.backlogs,
            lateness: &self.lateness,
            hearing: Hearing {
                now: now.monotonic,
                stands_at: &stands_at,
            },
            owner_state: &owner_state,
        };
        act(partition, &mut env);
        true
    }

    /// A partition cannot do that by itself: what takes the room is mostly what others remember, to
    /// which nobody writes any more.
    fn forget_idle_producers(&mut self) {
        if !self.producers.is_full() {
            return;
        }
        let here = self.partitions.iter_mut();
        let here = here.map(|(&group, it)| (group, it.producers_mut()));
        let recovered = self.recovered.iter_mut();
        let recovered = recovered.map(|(&group, it)| (group, &mut it.producers));
        // In order, so that a run can be repeated.
        let all: BTreeMap<GroupId, _> = here.chain(recovered).collect();
        let states = all.into_values().flat_map(|it| it.counted());
        self.producers.make_room(states.collect());
    }

    /// Behind the frames of partitions, whose appends are not to wait for responses.
    fn put_out_service(&mut self) {
        while let Some(output) = self.service.poll_output() {
            match output {
                ServiceOutput::Response { conn, chunks } => {
                    self.outputs.push_back(Output::Response { conn, chunks });
                }
                ServiceOutput::Close { conn } => self.outputs.push_back(Output::Close { conn }),
                ServiceOutput::Message { to, message } => self.send_service_message(to, message),
                ServiceOutput::Failed { reason } => self.fail(&reason),
            }
        }
        if !mutant!(MessagesLeftBehind) {
            self.finish_frames();
        }
    }
}

/// Why a shard could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenShardError {
    /// What a replica's disk holds beside its entries cannot be read.
    #[error("group {group}: {reason}")]
    Group {
        /// Which group.
        group: GroupId,
        /// Why.
        reason: String,
    },
}

/// When a turn serves what the store has to do at `due`, if nothing calls for one before.
fn housekeeping(due: Duration, now: Duration) -> Duration {
    if due <= now {
        return due;
    }
    let steps = due.as_nanos().div_ceil(HOUSEKEEPING_GRID.as_nanos());
    let steps = u32::try_from(steps).unwrap_or(u32::MAX);
    due.max(HOUSEKEEPING_GRID.saturating_mul(steps))
}

/// The bytes that an input keeps alive, for the bound on what waits.
fn input_bytes(input: &Input) -> usize {
    match input {
        Input::PeerFrame { bytes, .. } => bytes.len(),
        Input::Request { frame, .. } => frame.len(),
        _ => size_of::<Input>(),
    }
}
