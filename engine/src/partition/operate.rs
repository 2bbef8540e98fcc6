//! Operations: what is asked of a partition, see [`Op`].

use std::time::Duration;

use highwater_consensus::{LogIndex, NodeId, ReadError, TransferError};
use highwater_log::storage::Storage;
use highwater_record::{LeaderEpoch, Offset};

use super::waiting::{Proposal, ReadPoint, WAITING_MAX};
use super::{Env, Origin, Partition};
use crate::ops::{
    CONTROLLER, OffsetSpec, Op, OpError, OpResult, Outcome, Quorum, QuorumReplica, ReadFrom,
};
use crate::positions;

/// How long an operation waits for a leader, of a group that has had none yet or is between two.
/// An election on a healthy network takes a few round trips and syncs, since there is no timeout
/// to wait for.
const HELD_MAX: Duration = Duration::from_secs(3);

impl Partition {
    /// An operation is asked for.
    pub(crate) fn handle_op<S: Storage>(&mut self, env: &mut Env<'_, S>, origin: Origin, op: Op) {
        if let Some(reason) = &*self.frozen {
            let error = OpError::Storage(reason.clone());
            return env.effects.done.push((origin, Err(error)));
        }
        // Behind those that wait already, or a producer's batches would change their order.
        let must_wait = self.was_never_led() || !self.pending.waiting.held.is_empty();
        if must_wait && wants_leader(&op) {
            return self.hold(env, origin, op);
        }
        let result = match op {
            Op::Produce(produce) => {
                let what = Proposal::Batches(produce.batches);
                return self.enqueue_at_leader(env, origin, what);
            }
            Op::Propose { body } => {
                return self.enqueue_at_leader(env, origin, Proposal::Owner(body));
            }
            Op::DeleteRecords { before } => return self.delete_records(env, origin, before),
            Op::Fetch(fetch) => return self.fetch(env, origin, fetch),
            Op::ReadEntries { from, max_bytes } => {
                return self.read_entries(env, origin, from, max_bytes, 1);
            }
            Op::WatchOffset { above } => return self.watch_offset(env, origin, above),
            Op::WatchTail(tail) if self.is_leader() && self.tail() == tail => {
                return self.watch_offset(env, origin, tail.high_watermark);
            }
            Op::WatchTail(_) => Ok(Outcome::Moved),
            Op::WatchIndex { above } => {
                if self.positions.committed() > above {
                    Ok(Outcome::Moved)
                } else {
                    match self.pending.waiting.indexes.watch(above, origin) {
                        Ok(()) => return,
                        Err(error) => Err(error),
                    }
                }
            }
            Op::ListOffset {
                spec,
                current_leader_epoch,
            } => return self.list_offset(env, origin, spec, current_leader_epoch),
            Op::EpochEnd {
                epoch,
                current_leader_epoch,
            } => return self.find_epoch_end(env, origin, epoch, current_leader_epoch),
            Op::Barrier => return self.read_point(env, origin, ReadPoint::Barrier),
            Op::Transfer { to } => self.transfer(env, to),
            Op::Status => Ok(Outcome::Status(self.status())),
            Op::Quorum => self.quorum(env),
        };
        env.effects.done.push((origin, result));
    }

    fn watch_offset<S: Storage>(&mut self, env: &mut Env<'_, S>, origin: Origin, above: Offset) {
        if self.positions.high_watermark() > above {
            env.effects.done.push((origin, Ok(Outcome::Moved)));
        } else if let Err(error) = self.pending.waiting.offsets.watch(above, origin) {
            env.effects.done.push((origin, Err(error)));
        } else {
            self.name_awaited(env.effects);
        }
    }

    /// Whether a fetch or a watch may have left something for a [`step`](Self::step): only one that waits
    /// for a leader or for a read point has told consensus anything.
    pub(crate) fn needs_step_after_read(&self) -> bool {
        !self.pending.waiting.held.is_empty() || !self.pending.waiting.barriers.is_empty()
    }

    /// Whoever asked no longer waits. That leaves nothing for a step.
    pub(crate) fn handle_cancel<S: Storage>(&mut self, env: &mut Env<'_, S>, origin: Origin) {
        self.pending.waiting.cancel(origin, env.effects);
        // No step follows.
        self.release_vacant();
    }

    /// The replica is to be dropped, or frozen: everything that waits is answered.
    pub(crate) fn end<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        let frozen = Option::clone(&self.frozen);
        let error = frozen.map_or(OpError::UnknownGroup, OpError::Storage);
        self.pending.waiting.end(env.effects, &error);
        let queued = std::mem::take(&mut self.pending.queued).into_iter();
        let queued = queued.map(|queued| queued.origin);
        // What the disk still delivers finds nobody here.
        let reads = std::mem::take(&mut self.pending.reads).into_values();
        let reads = reads.filter_map(|read| read.origin());
        for origin in queued.chain(reads) {
            env.effects.done.push((origin, Err(error.clone())));
        }
    }

    /// Hands leadership over. What is to be appended stays queued meanwhile, and is refused once
    /// there is a name to send the client to: else it would ask in vain, and be slow to ask again.
    pub(super) fn hand_over(&mut self, now: Duration, to: NodeId) -> Result<(), TransferError> {
        self.raft.transfer_leadership(now, to)?;
        self.successor_due = now + HELD_MAX;
        Ok(())
    }

    /// Whether it has led just now, has handed over, and has not heard of who leads yet.
    fn has_handed_over(&self, now: Duration) -> bool {
        self.raft.leader().is_none() && now < self.successor_due
    }

    /// Whether nothing can be appended for a moment, and it is not known yet where it can.
    pub(super) fn is_between_leaders(&self, now: Duration) -> bool {
        self.raft.is_transferring() || self.has_handed_over(now)
    }

    /// As far as this life of the replica knows.
    pub(super) fn was_never_led(&self) -> bool {
        self.raft.leader().is_none()
            && (self.raft.commit_index() == LogIndex::ZERO || self.resumption.is_some())
    }

    /// The first request wakes a group that has not elected anybody yet.
    fn hold<S: Storage>(&mut self, env: &mut Env<'_, S>, origin: Origin, op: Op) {
        if self.pending.waiting.held.len() >= WAITING_MAX {
            let busy = OpError::Busy("too many wait for a leader");
            return env.effects.done.push((origin, Err(busy)));
        }
        let until = env.now.monotonic + HELD_MAX;
        self.move_up_for(&op);
        self.pending.waiting.held.push_back((origin, op, until));
        if self.was_never_led() {
            self.wake(env);
        }
    }

    /// Once there is a leader, what waited for one is asked again.
    pub(super) fn release_held<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.pending.waiting.held.is_empty() || self.was_never_led() {
            return;
        }
        for (origin, op, _) in std::mem::take(&mut self.pending.waiting.held) {
            self.handle_op(env, origin, op);
        }
    }

    fn enqueue_at_leader<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        what: Proposal,
    ) {
        if self.is_leader() || self.has_handed_over(env.now.monotonic) {
            self.enqueue(env, origin, what);
        } else {
            env.effects.done.push((origin, Err(self.not_leader())));
        }
    }

    /// Before it has committed in its term a leader's high watermark may lie behind what an earlier one
    /// has told. So it may in the turn of that commit, until the outputs of consensus are applied.
    ///
    /// Not where there never was a record. Such a partition may elect only now that it is asked, and librdkafka
    /// does not ask twice.
    fn check_offsets_are_known(&self) -> Result<(), OpError> {
        let has_committed = self.raft.term_at(self.positions.committed()) == Some(self.raft.term());
        match has_committed || self.positions.end_offset() == Offset::ZERO {
            true => Ok(()),
            false => Err(OpError::OffsetNotAvailable),
        }
    }

    fn delete_records<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        before: Option<Offset>,
    ) {
        let high_watermark = self.positions.high_watermark();
        let target = before.unwrap_or(high_watermark);
        if !self.is_leader() {
            env.effects.done.push((origin, Err(self.not_leader())));
        } else if let Err(error) = self.check_offsets_are_known() {
            env.effects.done.push((origin, Err(error)));
        } else if target > high_watermark && mutant!(DeletionRefusedWithoutReadPoint) {
            let error = self.out_of_range(target);
            env.effects.done.push((origin, Err(error)));
        } else if target > high_watermark {
            // A successor may have served those records, and nobody asks again after this refusal.
            self.read_point(env, origin, ReadPoint::Undeletable(target));
        } else {
            // Also if they are gone here: that may be so nowhere else, see `retention`.
            let target = target.max(self.log_start_offset);
            self.enqueue(env, origin, Proposal::LogStart(target));
        }
    }

    fn list_offset<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        spec: OffsetSpec,
        current: Option<LeaderEpoch>,
    ) {
        let checked = if self.is_leader() {
            self.check_epoch(current)
        } else {
            Err(self.not_leader())
        };
        if let Err(error) = checked.and_then(|()| self.check_offsets_are_known()) {
            return env.effects.done.push((origin, Err(error)));
        }
        // A deposed leader would send back a consumer that its successor has found out of range, and
        // find nothing of what that has acknowledged.
        let what = match spec {
            OffsetSpec::Earliest => ReadPoint::Earliest,
            OffsetSpec::Latest => ReadPoint::Latest,
            OffsetSpec::Timestamp(timestamp) => ReadPoint::Search(Some(timestamp)),
            OffsetSpec::MaxTimestamp => ReadPoint::Search(None),
        };
        match what {
            ReadPoint::Search(timestamp) if mutant!(SearchWithoutReadPoint) => {
                self.search(env, origin, timestamp);
            }
            what => self.read_point(env, origin, what),
        }
    }

    fn find_epoch_end<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        epoch: LeaderEpoch,
        current: Option<LeaderEpoch>,
    ) {
        if !self.is_leader() {
            return env.effects.done.push((origin, Err(self.not_leader())));
        }
        if let Err(error) = self.check_epoch(current) {
            return env.effects.done.push((origin, Err(error)));
        }
        // Even a deposed leader has all that will be committed of its own epoch; and of those before, once it
        // has committed in its own (Raft, figure 8). Any other end may be a truncation to a consumer that has
        // read on from its successor.
        if epoch > positions::epoch(self.raft.term()) || !self.raft.leads_with_commit() {
            return self.read_point(env, origin, ReadPoint::EpochEnd(epoch));
        }
        let end = self.epoch_end(env, epoch);
        env.effects.done.push((origin, end));
    }

    pub(super) fn epoch_end<S: Storage>(&self, env: &Env<'_, S>, epoch: LeaderEpoch) -> OpResult {
        // It was one of a topic that had this name before. Told an end, a consumer would go on
        // there, and miss what lies before it.
        if epoch > positions::epoch(self.raft.term()) {
            return Ok(Outcome::EpochEnd {
                epoch: None,
                end_offset: None,
            });
        }
        let term = highwater_log::Term(epoch.get());
        let end = env.store.epoch_end(self.group, term);
        let end = end.map_err(|error| self.read_failed(error))?;
        Ok(Outcome::EpochEnd {
            epoch: end.map(|(term, _)| positions::epoch(positions::term_from_log(term))),
            end_offset: end.map(|(_, offset)| offset),
        })
    }

    pub(super) fn read_point<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        origin: Origin,
        what: ReadPoint,
    ) {
        match self.raft.read_index() {
            Ok(read) => {
                self.pending.waiting.barriers.insert(read, (origin, what));
            }
            Err(ReadError::NotLeader { .. }) => {
                env.effects.done.push((origin, Err(self.not_leader())));
            }
            Err(ReadError::Busy { .. }) => {
                let busy = OpError::Busy("too many reads wait");
                env.effects.done.push((origin, Err(busy)));
            }
        }
    }

    /// Begins to hand over, to the best successor unless one is named.
    pub(crate) fn transfer<S: Storage>(
        &mut self,
        env: &Env<'_, S>,
        to: Option<NodeId>,
    ) -> OpResult {
        let Some(to) = to.or_else(|| self.best_successor()) else {
            return Err(OpError::Busy("nobody could take over"));
        };
        match self.hand_over(env.now.monotonic, to) {
            Ok(()) => Ok(Outcome::Transferring { to }),
            Err(TransferError::NotLeader { .. }) => Err(self.not_leader()),
            Err(_) => Err(OpError::Busy("leadership cannot be handed over just now")),
        }
    }

    fn quorum<S: Storage>(&self, env: &Env<'_, S>) -> OpResult {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let high_watermark = match self.group {
            CONTROLLER => positions::controller_offset(self.raft.commit_index()),
            _ => self.positions.high_watermark(),
        };
        let replicas = self.replicas.iter();
        let voters = replicas.map(|&node| QuorumReplica {
            node,
            log_end_offset: self.synced_offset(env, node),
        });
        Ok(Outcome::Quorum(Quorum {
            leader: self.raft.node(),
            leader_epoch: positions::epoch(self.raft.term()),
            high_watermark,
            voters: voters.collect(),
        }))
    }

    /// The offset behind what a replica is known to have synced; of this one, which leads, behind
    /// its last entry.
    fn synced_offset<S: Storage>(&self, env: &Env<'_, S>, node: NodeId) -> Option<Offset> {
        let index = match self.raft.match_index(node) {
            None => self.raft.last().index,
            Some(LogIndex::ZERO) => return None,
            Some(matched) => matched,
        };
        if self.group == CONTROLLER {
            return Some(positions::controller_offset(index));
        }
        self.positions.end_of(index).or_else(|| {
            let next = positions::index_to_log(index.next());
            env.store.offset_of_index(self.group, next).ok()
        })
    }

    /// The voter with the longest log, if there is another one at all. Where several have it, groups
    /// take turns: a node that stops leaves what it led to all others alike.
    pub(super) fn best_successor(&self) -> Option<NodeId> {
        let replicas = &self.replicas;
        let others = replicas.iter().filter(|&&node| node != self.raft.node());
        let others = others.filter_map(|&node| Some((self.raft.match_index(node)?, node)));
        let others: Vec<_> = others.collect();
        let longest = others.iter().map(|&(matched, _)| matched).max()?;
        let best = others.iter().filter(|&&(matched, _)| matched == longest);
        let best: Vec<NodeId> = best.map(|&(_, node)| node).collect();
        Some(self.in_turn(&best, 0))
    }

    /// One of `nodes`, which are not none: another for each `turn`, and for each group of a leader.
    pub(super) fn in_turn(&self, nodes: &[NodeId], turn: usize) -> NodeId {
        // Groups that were placed one after the other, and are led by one node, are so far apart.
        let first = usize::try_from(self.group.0).unwrap_or(0) / self.replicas.len();
        nodes[first.wrapping_add(turn) % nodes.len()]
    }

    pub(super) fn check_epoch(&self, asked: Option<LeaderEpoch>) -> Result<(), OpError> {
        self.tail().check_epoch(asked)
    }
}

/// Whether only a leader can answer.
fn wants_leader(op: &Op) -> bool {
    match op {
        Op::Status | Op::Quorum | Op::ReadEntries { .. } | Op::WatchIndex { .. } => false,
        Op::Fetch(fetch) => fetch.from == ReadFrom::Leader,
        _ => true,
    }
}
