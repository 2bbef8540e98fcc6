//! One replica of one group: its Raft member and its log, bound together.
//!
//! Messages, completions and operations come in at any time of a turn; they are noted and the
//! partition becomes dirty. Once a turn the shard [steps](Partition::step) it: what consensus
//! wants is done, what producers sent is admitted and proposed, and what that brings is done
//! too. Nothing here waits: what needs the disk or a quorum lies in [`Pending`] until then.

mod admit;
mod apply;
mod awaited;
mod backlog;
mod beats;
mod candidacy;
mod dormant;
mod events;
mod followers;
mod operate;
mod pending;
mod preferred;
mod producers;
mod read;
mod repair;
mod restore;
mod retention;
mod room;
mod search;
mod send;
mod spare;
mod state;
mod succession;
mod waiting;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_consensus as consensus;
use highwater_consensus::{Lane, LogIndex, NodeId, Raft, RoleKind, Session};
use highwater_log::storage::Storage;
use highwater_log::{self as log, Store};
use highwater_record::{Buffer, BufferPool, Offset, OnDemand};

use crate::counters::{PartitionCounters, ShardCounters};
use crate::io::{LeaderHint, Now, ShardId, Ticket};
use crate::ops::{GroupConfig, GroupId, OpId, OpResult, ReplicaStatus};
use crate::peer::Section;
use crate::positions::{self, Positions};
use crate::shard::Lateness;
use crate::windows::Windows;

pub(crate) use backlog::Backlogs;
pub(crate) use beats::{KeptId, KeptPlace};
pub(crate) use candidacy::Urgency;
pub(crate) use followers::Hearing;
pub(crate) use restore::Restored;
pub use restore::condense;
pub use state::{GroupState, GroupStateError};

use awaited::Awaited;
use backlog::Backlog;
use candidacy::Candidacy;
use dormant::Resumption;
use pending::Pending;
use preferred::GivingBack;
use producers::Producers;
use room::Refusals;
use spare::Round;
#[cfg(test)]
pub(crate) use succession::STRANGERS_MAX;
use succession::Succession;

/// Who asked for an operation, and what they call it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// This shard's service.
    Service(OpId),
    /// Another shard of this node.
    Shard(ShardId, OpId),
    /// The shard's owner.
    Local(Ticket),
}

/// What stepping a partition needs of its shard.
pub(crate) struct Env<'a, S: Storage> {
    pub(crate) now: Now,
    /// Whether what the wall clock calls old is not to be believed (F30).
    pub(crate) is_wall_doubted: bool,
    /// Whether the shard is about to end, and so proposes nothing more.
    pub(crate) is_stopping: bool,
    /// How long a [round](spare) lasts.
    pub(crate) spare_follower_interval: Duration,
    pub(crate) store: &'a mut Store<S>,
    pub(crate) pool: &'a BufferPool,
    pub(crate) effects: &'a mut Effects,
    pub(crate) windows: &'a mut Windows,
    pub(crate) backlogs: &'a Backlogs,
    pub(crate) lateness: &'a Lateness,
    pub(crate) hearing: Hearing<'a>,
    /// The state of a group's owner and the last entry that it includes, if it keeps any.
    pub(crate) owner_state: &'a dyn Fn(GroupId) -> Option<(LogIndex, Buffer)>,
}

/// What stepping partitions leaves for the shard to do.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Operations that are answered.
    pub(crate) done: Vec<(Origin, OpResult)>,
    /// What is to be sent.
    pub(crate) sends: Vec<PeerSend>,
    /// Leaders that have become known.
    pub(crate) leaders: Vec<LeaderHint>,
    /// Groups whose rows are to be sent without waiting for the interval.
    pub(crate) beats: Vec<GroupId>,
    /// The same for single followers, which [wait for a commit](awaited).
    pub(crate) commits: BTreeMap<NodeId, Vec<GroupId>>,
    /// State of a group's owner that came with a base.
    pub(crate) restored: Vec<(GroupId, LogIndex, Buffer)>,
    /// What partitions have done, in numbers; never taken.
    pub(crate) counters: PartitionCounters,
}

impl Effects {
    /// Whether nothing waits to be taken; what is to be sent goes at the end of the turn.
    pub(crate) fn is_settled(&self) -> bool {
        self.done.is_empty()
            && self.leaders.is_empty()
            && self.beats.is_empty()
            && self.commits.is_empty()
            && self.restored.is_empty()
    }
}

/// A section on its way to a peer.
#[derive(Debug)]
pub(crate) struct PeerSend {
    pub(crate) to: NodeId,
    pub(crate) session: Session,
    pub(crate) lane: Lane,
    pub(crate) section: Section,
}

/// An entry whose bytes are here and whose append consensus has not yet put out.
#[derive(Debug)]
struct Arriving {
    entry: log::NewEntry,
    /// Its batch, if it came from a producer here: then the producers' state has it already.
    is_proposal: bool,
}

/// One replica of one group.
pub(crate) struct Partition {
    group: GroupId,
    /// As in [`GroupSpec`](crate::GroupSpec).
    replicas: Box<[NodeId]>,
    /// Shared with the others of its topic.
    config: Arc<GroupConfig>,
    raft: Raft,
    positions: Positions,
    producers: Producers,
    /// While it leads.
    succession: Option<Box<Succession>>,
    log_start_offset: Offset,
    /// Whether it may be ahead of the commit: no committed entry has said so in this life. See [`retention`].
    is_log_start_ahead: bool,
    pending: OnDemand<Pending>,
    /// Whether it has appended since it [shrank](Partition::shrink), and so keeps the room for more.
    is_busy: bool,
    next_read: u64,
    /// The offset at which a fetch last found a batch too large for it, and that batch's bytes: its
    /// consumer asks again and again until it is this partition's turn. Boxed, as most have none.
    too_large: Option<Box<(Offset, usize)>>,
    round: OnDemand<Round>,
    /// Boxed, as nobody waits at most followers.
    awaited: Option<Box<Awaited>>,
    /// Where the next proposal of this step begins, if there was one.
    admitted_end: Option<Offset>,
    /// The disk holds something that contradicts the leader: this replica takes part no more.
    frozen: OnDemand<Option<String>>,
    /// Whether a peer has denied what is committed here. It does so with each beat, and that is one alarm.
    was_contradicted: bool,
    retention_due: Duration,
    /// Whether a follower has said busy since the last look for what may go.
    was_follower_busy: bool,
    supplier: repair::Supplier,
    making_way: OnDemand<repair::MakingWay>,
    giving_back: OnDemand<GivingBack>,
    backlog: Option<Box<Backlog>>,
    /// When it first heard another replica campaign: see [dormant].
    campaign_heard_at: Option<Duration>,
    /// Whether a rival is to win, for a moment from then on.
    has_given_way: bool,
    /// From a start until it knows of a leader.
    resumption: Option<Resumption>,
    candidacy: Candidacy,
    /// When records were last appended.
    written_at: Option<Duration>,
    /// Until when another is waited for that leadership was handed over to.
    successor_due: Duration,
    /// Whether a write waits for room.
    is_disk_full: bool,
    refusals: OnDemand<Option<Refusals>>,
    kept_place: Option<KeptPlace>,
}

// A node has thousands: what an idle one has no use for belongs into an `OnDemand`.
#[cfg(test)]
const _: () = assert!(size_of::<Partition>() <= 896);

impl Partition {
    /// A replica with what its disk remembers.
    pub(crate) fn new(
        group: GroupId,
        replicas: Box<[NodeId]>,
        config: Arc<GroupConfig>,
        raft_config: Arc<consensus::Config>,
        restored: Restored,
        seed: u64,
        now: Now,
    ) -> Result<Partition, consensus::ConfigError> {
        let raft = Raft::new(raft_config, restored.raft, seed, now.monotonic)?;
        let mut pending = OnDemand::<Pending>::default();
        pending.closed = restored.closed;
        pending.release();
        Ok(Partition {
            group,
            replicas,
            config,
            raft,
            positions: restored.positions,
            producers: restored.producers,
            succession: None,
            log_start_offset: restored.log_start_offset,
            is_log_start_ahead: restored.log_start_offset > Offset::ZERO,
            pending,
            is_busy: false,
            next_read: 0,
            too_large: None,
            round: OnDemand::default(),
            awaited: None,
            admitted_end: None,
            frozen: OnDemand::default(),
            was_contradicted: false,
            retention_due: now.monotonic + retention::INTERVAL,
            was_follower_busy: false,
            supplier: repair::Supplier::default(),
            making_way: OnDemand::default(),
            giving_back: OnDemand::default(),
            backlog: None,
            campaign_heard_at: None,
            has_given_way: false,
            resumption: None,
            candidacy: Candidacy::Open,
            written_at: None,
            successor_due: Duration::ZERO,
            is_disk_full: false,
            refusals: OnDemand::default(),
            kept_place: None,
        })
    }

    pub(crate) fn producers_mut(&mut self) -> &mut Producers {
        &mut self.producers
    }

    /// Who leads, as far as this replica knows.
    pub(crate) fn leader_hint(&self) -> Option<LeaderHint> {
        Some(LeaderHint {
            group: self.group,
            epoch: positions::epoch(self.raft.term()),
            leader: self.raft.leader()?,
        })
    }

    /// What can be changed is changed.
    pub(crate) fn configure(&mut self, config: Arc<GroupConfig>) {
        self.config = config;
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// It contradicts its leader, or itself, and takes part no more.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    /// Appends with entries on their way to followers; none unless leading.
    pub(crate) fn appends_in_flight(&self) -> usize {
        let replicas = self.replicas.iter();
        replicas
            .map(|&replica| self.raft.in_flight_appends(replica))
            .sum()
    }

    /// When it is to be looked at again, if nothing happens before. `is_heard`: it leads, and need
    /// not look by itself whether a quorum hears it.
    pub(crate) fn next_timeout(&self, is_heard: bool, lateness: &Lateness) -> Option<Duration> {
        if self.frozen.is_some() {
            return None;
        }
        let is_asleep = self.is_waited_for() || is_heard;
        let election = self.raft_timeout(lateness).filter(|_| !is_asleep);
        let retention = self.is_leader().then_some(self.retention_due);
        let held_until = self.pending.waiting.held_until();
        let (giving_back, round) = (self.next_giving_back(), self.next_round());
        let (backlog, way) = (self.next_look_at_backlog(), self.next_making_way());
        [
            election,
            retention,
            held_until,
            giving_back,
            round,
            backlog,
            way,
            self.next_refusal(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// How the replica stands.
    pub(crate) fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            is_leader: self.is_leader(),
            leader: self.raft.leader(),
            leader_epoch: positions::epoch(self.raft.term()),
            log_start_offset: self.log_start_offset,
            high_watermark: self.positions.high_watermark(),
            log_end_offset: self.positions.end_offset(),
            commit_index: self.raft.commit_index(),
            last_index: self.raft.last().index,
        }
    }

    /// Does all that has become possible: once a turn, after its inputs.
    pub(crate) fn step<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        self.apply_outputs(env);
        if let Some(pending) = self.pending.if_present() {
            pending.forget_arrivals();
        }
        self.note_backlog(env);
        self.propose_owed_log_start(env);
        self.release_held(env);
        self.admit_queued(env);
        self.apply_outputs(env);
        assert!(
            self.pending.arriving.is_empty(),
            "what was proposed is put out"
        );
        self.replicate(env);
        self.name_awaited(env.effects);
        self.tell_awaited(env.effects);
        // What consensus wanted of them it has sent by now.
        if !self.pending.chunks.is_empty() {
            self.pending.chunks.clear();
        }
        if self.is_frozen() {
            env.windows.forget(self.group);
            self.end(env);
        }
        self.release_vacant();
    }

    /// Gives back memory that only a busy replica has use for. Whatever waits goes on waiting.
    pub(crate) fn shrink(&mut self) {
        self.raft.shrink();
        self.positions.shrink();
        self.producers.shrink();
        self.is_busy = false;
        self.release_vacant();
        if let Some(pending) = self.pending.if_present() {
            pending.shrink();
        }
    }

    /// The log reports only after reads and writes that a group is idle, so what else has taken room gives it back here.
    fn release_vacant(&mut self) {
        if !self.is_busy {
            self.pending.release();
            self.making_way.release();
            self.giving_back.release();
        }
    }

    /// A message of a peer about this group.
    pub(crate) fn handle_section<S: Storage>(
        &mut self,
        store: &mut log::Store<S>,
        now: Now,
        from: NodeId,
        session: Session,
        section: Section,
        counters: &mut ShardCounters,
    ) {
        if self.frozen.is_some() {
            return;
        }
        let message = match section {
            Section::Message { message, .. } => message,
            Section::Append {
                message, entries, ..
            } => {
                for entry in entries {
                    self.arrive(entry);
                }
                message
            }
            Section::Base { message, base, .. } => {
                let before = positions::index_from_log(base.start.before.index);
                self.pending.bases.insert(before, base);
                message
            }
            Section::Awaited { index, .. } => return self.handle_awaited(from, index),
            Section::Beats(_)
            | Section::BeatAnswers(_)
            | Section::Repeat(_)
            | Section::RepeatAnswer(_)
            | Section::Leaders(_)
            | Section::LogStart { .. }
            | Section::Wanted { .. }
            | Section::Supply { .. }
            | Section::Service { .. } => return,
        };
        if !self.heeds(store, now.monotonic, from, &message) || self.declines(store, &message) {
            return;
        }
        let is_busy = self.is_disk_full || self.lacks_room(store, &message);
        self.raft.handle_disk_full(is_busy);
        let handled = self
            .raft
            .handle_message(now.monotonic, from, session, message);
        match handled {
            Ok(()) => {}
            // It does not freeze: it may be the one that is right.
            Err(error @ consensus::MessageError::Diverged { .. }) if !self.was_contradicted => {
                tracing::error!(group = self.group.0, %error, "replicas have diverged");
                self.was_contradicted = true;
                counters.contradicted += 1;
            }
            Err(error) => tracing::debug!(group = self.group.0, %error, "message ignored"),
        }
    }

    fn arrive(&mut self, entry: log::Entry) {
        let entry = log::NewEntry {
            id: entry.id,
            kind: entry.kind,
            base_offset: entry.base_offset,
            offset_span: entry.offset_span,
            append_time: entry.append_time,
            body: entry.body,
            body_crc: entry.body_crc,
            chain: Some(entry.chain),
        };
        self.pending.arriving.push_back(Arriving {
            entry,
            is_proposal: false,
        });
    }

    pub(crate) fn handle_peer_up(&mut self, now: Now, peer: NodeId, session: Session) {
        if let Some(pending) = self.pending.if_present() {
            pending.forget_sends(peer);
        }
        self.raft.handle_peer_up(now.monotonic, peer, session);
    }

    pub(crate) fn handle_peer_down(&mut self, now: Now, peer: NodeId, session: Session) {
        if let Some(pending) = self.pending.if_present() {
            pending.forget_sends(peer);
            pending.chunks.remove(&peer);
        }
        self.raft.handle_peer_down(now.monotonic, peer, session);
    }

    /// Time has passed.
    pub(crate) fn handle_timeout<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.frozen.is_some() {
            return;
        }
        if self
            .raft_timeout(env.lateness)
            .is_some_and(|at| at <= env.now.monotonic)
        {
            self.raft.handle_timeout(env.now.monotonic);
        }
        self.pending
            .waiting
            .expire_held(env.now.monotonic, env.effects, || {
                crate::ops::OpError::NotLeader {
                    leader: self.raft.leader(),
                    epoch: positions::epoch(self.raft.term()),
                }
            });
        self.propose_retention(env);
        self.make_way(env);
        self.look_at_backlog(env);
        self.give_back(env);
    }

    /// This replica contradicts its leader, or itself. It goes on to exist, silent, so that a
    /// person can look at it; its peers take it for dead.
    fn freeze(&mut self, reason: String) {
        tracing::error!(group = self.group.0, reason, "replica frozen");
        *self.frozen = Some(reason);
    }
}

/// A tree that has become empty keeps its last leaf, with room for eleven.
fn shrink_map<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        *map = BTreeMap::new();
    }
}
