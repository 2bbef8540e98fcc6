//! Messages to peers, with the bytes of their entries.
//!
//! What consensus sends was appended before, so that its bytes are nearly always in memory. If
//! not, the message waits for the disk, and those behind it on the same lane to the same peer
//! wait with it: consensus counts on their order.

use std::collections::VecDeque;

use highwater_consensus::{EntryMeta, Lane, LogIndex, Message, NodeId, Session};
use highwater_log::storage::Storage;
use highwater_log::{self as log, Entry, Read};

use super::read::{PendingRead, READ_ATTEMPTS_MAX};
use super::{Env, Partition, PeerSend};
use crate::peer::Section;
use crate::positions;

/// A group whose clients wait for a follower gets as much of its link as so many others together. With thousands that
/// catch up, an even share would keep those clients waiting until all have.
const AWAITED_SHARES: u64 = 1_024;

/// For a smaller append it is not worth asking the log how much there is.
const LOOKUP_BYTES_MIN: u64 = 256 << 10;

/// A message whose entries are still being read.
#[derive(Debug)]
struct Unsent {
    session: Session,
    message: Message,
    /// The entries read so far, from the front.
    entries: Vec<Entry>,
    /// The read that is under way.
    read: Option<log::Ticket>,
    /// How many reads have failed.
    failed: u8,
}

/// Messages to one peer on one lane, the first of which waits for the disk. There is none without.
#[derive(Debug)]
pub(super) struct SendQueue {
    unsent: VecDeque<Unsent>,
}

/// What collecting a message's entries came to.
enum Collected {
    Whole,
    /// A read is under way.
    Pending,
    /// They are not in the log any more: whoever cut them sends nothing more in this term.
    Gone,
}

/// Consensus is allowed no entries but those that a peer's [window](crate::windows) has room for.
impl Partition {
    /// Sends followers what they lack, or takes a place among those who wait for that.
    pub(super) fn replicate<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if !self.is_leader() {
            return;
        }
        self.advance_round(env.now.monotonic, env.spare_follower_interval);
        for at in 0..self.replicas.len() {
            let to = self.replicas[at];
            if to != self.raft.node() {
                self.replicate_to(env, to);
            }
        }
    }

    /// It has waited, and may send one append: of all that has come meanwhile, too.
    pub(crate) fn handle_room<S: Storage>(&mut self, env: &mut Env<'_, S>, to: NodeId) {
        if let Some(bytes) = self.raft.allowance_wanted(to) {
            env.effects.counters.appends_delayed += 1;
            self.allow(env, to, bytes);
        }
        self.replicate_to(env, to);
    }

    fn replicate_to<S: Storage>(&mut self, env: &mut Env<'_, S>, to: NodeId) {
        while !self.is_frozen() {
            self.raft.set_allowance(to, 0);
            let in_flight = self.raft.in_flight_bytes(to);
            env.windows.hold(to, self.group, in_flight);
            match self.raft.allowance_wanted(to) {
                Some(bytes) if self.waits_for_round(to, bytes) => {
                    env.effects.counters.waits_for_round += 1;
                    return;
                }
                Some(bytes) if env.windows.is_open(to) => self.allow(env, to, bytes),
                Some(bytes) => {
                    let cost = self.cost_in_line(env, to, bytes);
                    return env.windows.line_up(to, self.group, cost);
                }
                None => return,
            }
        }
    }

    /// What an append of up to so many bytes counts for among those that wait.
    fn cost_in_line<S: Storage>(&self, env: &Env<'_, S>, to: NodeId, bytes: u64) -> u64 {
        let bytes = self.cost_of_catching_up(env, to, bytes).unwrap_or(bytes);
        match self.pending.waiting.wants_commit() && self.needs(env.hearing, to) {
            true => bytes.div_ceil(AWAITED_SHARES),
            false => bytes,
        }
    }

    /// Of what has to be read consensus does not know the size, and asks for the most. Nothing if the append is small,
    /// or `to` keeps up.
    fn cost_of_catching_up<S: Storage>(
        &self,
        env: &Env<'_, S>,
        to: NodeId,
        bytes: u64,
    ) -> Option<u64> {
        let next = self
            .raft
            .first_unsent(to)
            .filter(|_| bytes >= LOOKUP_BYTES_MIN)?;
        if next > self.raft.commit_index() && self.raft.is_replicating(to) {
            return None;
        }
        let lacking = env
            .store
            .bytes_from(self.group, positions::index_to_log(next), bytes)
            .ok()?;
        // The window's clock stands still among those that are due alike, and nobody could pass them.
        let mut chance = fastrand::Rng::with_seed(self.group.0.rotate_left(32) ^ next.0);
        Some(lacking / 2 + chance.u64(..=lacking))
    }

    fn allow<S: Storage>(&mut self, env: &mut Env<'_, S>, to: NodeId, bytes: u64) {
        self.raft.set_allowance(to, bytes);
        self.apply_outputs(env);
    }
}

impl Partition {
    pub(super) fn send<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        session: Session,
        lane: Lane,
        message: Message,
    ) {
        if self.is_silent() {
            return;
        }
        let mut unsent = Unsent {
            session,
            message,
            entries: Vec::new(),
            read: None,
            failed: 0,
        };
        if let Some(queue) = self.pending.senders.get_mut(&(to, lane)) {
            return queue.unsent.push_back(unsent);
        }
        match self.collect(env, to, lane, &mut unsent) {
            Collected::Whole => self.put_out(env, to, lane, unsent),
            Collected::Gone => {}
            Collected::Pending => {
                let unsent = VecDeque::from([unsent]);
                self.pending
                    .senders
                    .insert((to, lane), SendQueue { unsent });
            }
        }
    }

    /// Sends from the front of a queue until a message waits.
    pub(super) fn send_queued<S: Storage>(&mut self, env: &mut Env<'_, S>, to: NodeId, lane: Lane) {
        let Some(mut queue) = self.pending.senders.remove(&(to, lane)) else {
            return;
        };
        while let Some(mut unsent) = queue.unsent.pop_front() {
            match self.collect(env, to, lane, &mut unsent) {
                Collected::Whole => self.put_out(env, to, lane, unsent),
                Collected::Gone => {}
                Collected::Pending => {
                    queue.unsent.push_front(unsent);
                    self.pending.senders.insert((to, lane), queue);
                    return;
                }
            }
        }
    }

    /// More entries for the message at the front of a queue have been read.
    pub(super) fn send_read<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        lane: Lane,
        ticket: log::Ticket,
        result: Result<Vec<Entry>, log::ReadError>,
    ) {
        let Some(queue) = self.pending.senders.get_mut(&(to, lane)) else {
            return;
        };
        // What was read for an earlier session nobody waits for any more.
        let front = queue.unsent.front_mut();
        let Some(front) = front.filter(|front| front.read == Some(ticket)) else {
            return;
        };
        front.read = None;
        match result {
            Ok(entries) => front.entries.extend(entries),
            Err(error) => {
                front.failed += 1;
                if front.failed == READ_ATTEMPTS_MAX {
                    tracing::warn!(group = self.group.0, to = to.0, %error, "entries not sent");
                    queue.unsent.pop_front();
                }
            }
        }
        self.send_queued(env, to, lane);
    }

    fn collect<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        lane: Lane,
        unsent: &mut Unsent,
    ) -> Collected {
        let Message::Append { entries: metas, .. } = &unsent.message else {
            return Collected::Whole;
        };
        if unsent.entries.is_empty() && lane == Lane::Bulk {
            unsent.entries = self.pending.chunks.remove(&to).unwrap_or_default();
        }
        loop {
            unsent.entries.truncate(metas.len());
            let same =
                |(entry, meta): (&Entry, &EntryMeta)| positions::id_from_log(entry.id) == meta.id;
            if !unsent.entries.iter().zip(metas).all(same) {
                return Collected::Gone;
            }
            let missing = &metas[unsent.entries.len()..];
            let Some(next) = missing.first() else {
                return Collected::Whole;
            };
            let bytes: usize = missing
                .iter()
                .map(|meta| usize::try_from(meta.size).unwrap_or(usize::MAX))
                .sum();
            let ticket = self.new_ticket();
            let from = positions::index_to_log(next.id.index);
            match env.store.read(self.group, from, bytes, ticket) {
                Ok(Read::Ready(entries)) if unsent.entries.is_empty() => unsent.entries = entries,
                Ok(Read::Ready(entries)) => unsent.entries.extend(entries),
                Ok(Read::Pending) => {
                    unsent.read = Some(ticket);
                    self.pending
                        .reads
                        .insert(ticket.0, PendingRead::Send { to, lane });
                    return Collected::Pending;
                }
                Err(error) => {
                    tracing::warn!(group = self.group.0, to = to.0, %error, "entries not sent");
                    return Collected::Gone;
                }
            }
        }
    }

    fn put_out<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        lane: Lane,
        unsent: Unsent,
    ) {
        let Unsent {
            session,
            message,
            entries,
            ..
        } = unsent;
        let group = self.group;
        let section = match message {
            Message::Base { before, .. } => {
                let Some(base) = self.base_at(env, before.index) else {
                    return;
                };
                Section::Base {
                    group,
                    message,
                    base,
                }
            }
            message if entries.is_empty() => Section::Message { group, message },
            message => Section::Append {
                group,
                message,
                entries,
            },
        };
        env.effects.sends.push(PeerSend {
            to,
            session,
            lane,
            section,
        });
    }

    /// What a follower is to begin with after `before`; nothing if the log has moved on since.
    fn base_at<S: Storage>(&self, env: &Env<'_, S>, before: LogIndex) -> Option<log::Base> {
        let start = env.store.start(self.group).ok()?;
        (positions::index_from_log(start.position.before.index) == before).then(|| log::Base {
            start: start.position,
            log_start_offset: start.log_start_offset.min(start.position.offset),
            epochs: start.epochs,
            state: self.group_state(env).encode(),
        })
    }

    /// Reads entries for a follower that is far behind.
    pub(super) fn read_chunk<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        to: NodeId,
        session: Session,
        next: LogIndex,
        max_bytes: usize,
    ) {
        let ticket = self.new_ticket();
        let from = positions::index_to_log(next);
        match env.store.read(self.group, from, max_bytes, ticket) {
            Ok(Read::Ready(entries)) => self.chunk_read(to, session, Ok(entries)),
            Ok(Read::Pending) => {
                let read = PendingRead::CatchUp { to, session };
                self.pending.reads.insert(ticket.0, read);
            }
            Err(error) => self.chunk_read(to, session, Err(error)),
        }
    }

    /// They are read: consensus says next what of them to send.
    pub(crate) fn chunk_read(
        &mut self,
        to: NodeId,
        session: Session,
        result: Result<Vec<Entry>, log::ReadError>,
    ) {
        let entries = result.unwrap_or_else(|error| {
            tracing::warn!(group = self.group.0, to = to.0, %error, "catch-up waits");
            Vec::new()
        });
        let metas: Vec<EntryMeta> = entries.iter().map_while(positions::meta).collect();
        self.pending.chunks.insert(to, entries);
        self.raft.handle_chunk(to, session, &metas);
    }
}
