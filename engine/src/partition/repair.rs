//! Holes in the log: what is missing is asked of other replicas, and given to those that ask.
//!
//! The log decides what fits (`Store::supply`); here is only who is asked. Any replica will do,
//! leader or not: what it gives is believed for its chain, not for its word. A leader whose holes
//! stay makes way for others: it hands over, or if it can bring nobody that far it falls silent.

use std::sync::LazyLock;
use std::time::Duration;

use highwater_consensus::{Lane, LogIndex, NodeId, Session};
use highwater_log::storage::Storage;
use highwater_log::{self as log, Entry, EntryKind, Read, ReadError, Replayed};
use highwater_record::{BatchHeader, Vacant};

use super::read::{PendingRead, READS_MAX};
use super::restore::log_start_of;
use super::{Effects, Env, Partition, PeerSend};
use crate::peer::Section;
use crate::positions;

/// How many bytes of entries are asked for, and given, at once; one entry is, however large.
const SUPPLY_BYTES_MAX: u32 = 1 << 20;

/// How long a leader goes on with a hole in its log. What peers have is there by then: they are
/// asked every second.
const HOLE_PATIENCE: Duration = Duration::from_secs(5);

/// How often that doubles at most, once for each round of all replicas: they may all lack the same.
const DOUBLINGS_MAX: usize = 5;

/// A leader's way out, when its log has a hole or it can commit nothing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MakingWay {
    /// When it is to hand over; nothing while the log is whole, or another leads.
    due: Option<Duration>,
    /// How often it has.
    turns: usize,
    /// How far the group had come when `due` was set.
    reached: Reached,
    /// It says nothing more while it leads, so that it soon does not.
    is_silent: bool,
    /// The followers that have said busy before anything was committed in its term.
    busy: Vec<NodeId>,
}

impl Vacant for MakingWay {
    fn vacant() -> &'static MakingWay {
        static VACANT: LazyLock<MakingWay> = LazyLock::new(MakingWay::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        self == MakingWay::vacant()
    }
}

/// What moves while a leader is of use: the commit index, and what each follower holds.
#[derive(Debug, Default, PartialEq, Eq)]
struct Reached {
    commit: LogIndex,
    matched: Vec<Option<LogIndex>>,
}

/// Which peer is asked next.
#[derive(Debug, Default)]
pub(super) struct Supplier {
    /// How often another one was turned to. It wraps.
    turns: u16,
    /// Whether the present one has given something since it was asked.
    has_supplied: bool,
}

impl Partition {
    /// The log lacks entries. One peer is asked; the log says so again if nothing comes, and then
    /// it is the next one's turn.
    pub(crate) fn ask_for_entries<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        from: log::LogIndex,
        last: log::LogIndex,
    ) {
        let replicas = self.replicas.iter();
        let there = replicas.filter_map(|&to| Some((to, self.raft.session_of(to)?)));
        let there: Vec<(NodeId, Session)> = there.collect();
        if there.is_empty() || self.is_frozen() {
            return;
        }
        if !std::mem::take(&mut self.supplier.has_supplied) {
            self.supplier.turns = self.supplier.turns.wrapping_add(1);
        }
        let (to, session) = there[usize::from(self.supplier.turns) % there.len()];
        let section = Section::Wanted {
            group: self.group,
            from: positions::index_from_log(from),
            last: positions::index_from_log(last),
            max_bytes: SUPPLY_BYTES_MAX,
        };
        tracing::debug!(group = self.group.0, to = to.0, %from, %last, "entries wanted");
        send_bulk(env.effects, (to, session), section);
    }

    /// A peer lacks entries: it gets them if they are here, and good.
    pub(crate) fn handle_wanted<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        from: NodeId,
        (first, last): (LogIndex, LogIndex),
        max_bytes: u32,
    ) {
        self.note_lack(env.now.monotonic, from);
        let Some(session) = self.raft.session_of(from) else {
            return;
        };
        if self.is_frozen() || self.pending.reads.len() >= READS_MAX {
            return;
        }
        let (first, last) = (
            positions::index_to_log(first),
            positions::index_to_log(last),
        );
        let max_bytes = usize::try_from(max_bytes.min(SUPPLY_BYTES_MAX)).expect("at most 1 MiB");
        let ticket = self.new_ticket();
        match env.store.read(self.group, first, max_bytes, ticket) {
            Ok(Read::Ready(entries)) => {
                self.supply_read(env.effects, (from, session), last, Ok(entries));
            }
            Ok(Read::Pending) => {
                let to = from;
                let read = PendingRead::Supply { to, session, last };
                self.pending.reads.insert(ticket.0, read);
            }
            Err(error) => self.supply_read(env.effects, (from, session), last, Err(error)),
        }
    }

    /// What a peer wants was read, or cannot be: then it hears that, and asks somebody else.
    pub(super) fn supply_read(
        &mut self,
        effects: &mut Effects,
        to: (NodeId, Session),
        last: log::LogIndex,
        result: Result<Vec<Entry>, ReadError>,
    ) {
        if self.raft.session_of(to.0) != Some(to.1) {
            return;
        }
        let mut entries = result.unwrap_or_default();
        entries.retain(|entry| entry.id.index <= last);
        effects.counters.entries_supplied += crate::counters::count(entries.len());
        let group = self.group;
        send_bulk(effects, to, Section::Supply { group, entries });
    }

    /// A peer has given what was asked for, or says that it cannot.
    pub(crate) fn handle_supply<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        from: NodeId,
        entries: &[Entry],
    ) {
        if self.is_frozen() || entries.is_empty() {
            return;
        }
        match env.store.supply(self.group, entries) {
            Ok(()) => self.supplier.has_supplied = true,
            Err(error) => {
                tracing::warn!(group = self.group.0, from = from.0, %error, "not what was there");
            }
        }
    }

    /// What producers have written in a hole was not known either.
    fn learn(&mut self, entry: &Replayed) {
        if entry.kind == EntryKind::Data
            && let Ok(header) = BatchHeader::read(entry.front())
        {
            let index = positions::index_from_log(entry.id.index);
            self.producers
                .learn(index, entry.base_offset, &header, entry.append_time);
        }
    }

    /// Nor what was deleted: until a file is sealed, only the entry says where the log starts.
    fn learn_log_start<S: Storage>(&mut self, env: &mut Env<'_, S>, entry: &Replayed) {
        let Some(offset) = log_start_of(entry) else {
            return;
        };
        let index = positions::index_from_log(entry.id.index);
        if index <= self.positions.committed() {
            self.commit_log_start(env, offset);
        } else {
            self.positions
                .learn_log_start(index, entry.base_offset, offset);
        }
    }

    /// A file is whole again; all of the log may be.
    pub(crate) fn handle_repaired<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        filled: &[Replayed],
        is_whole: bool,
    ) {
        filled.iter().for_each(|entry| self.learn(entry));
        let (Ok(epochs), Ok(start)) = (env.store.epochs(self.group), env.store.start(self.group))
        else {
            return;
        };
        let epochs = positions::epochs_from_log(epochs, start.position.before.index.next());
        let unseen = positions::runs_from_log(&env.store.guessed(self.group));
        if let Err(error) = self.raft.handle_history(&epochs, &unseen) {
            tracing::warn!(group = self.group.0, %error, "terms of the repaired log");
        }
        if is_whole {
            self.became_whole();
        }
        for entry in filled {
            self.learn_log_start(env, entry);
        }
    }

    /// The last hole is filled, or has gone with retention.
    pub(super) fn became_whole(&mut self) {
        tracing::info!(group = self.group.0, "the log is whole again");
        self.producers.mended();
        self.making_way.turns = 0;
        self.raft.handle_repaired();
    }
}

/// Leading without a whole log.
impl Partition {
    /// A leader with a hole cannot serve all that is committed, nor bring others up to date with
    /// it; its owner may lack just that to go on. Another replica may have it, so it hands over:
    /// to each that keeps up in turn, since which of them are whole it cannot know.
    /// Without such a one it goes on, for most of a log is better than none; but if nothing moves
    /// any more, then what is lost is what the others wait for, and it falls silent. So does
    /// one that is [ahead of all room](Self::is_ahead_of_room).
    pub(super) fn make_way<S: Storage>(&mut self, env: &Env<'_, S>) {
        let now = env.now.monotonic;
        let has_hole = self.is_leader() && env.store.first_hole(self.group).is_some();
        if !has_hole && !self.is_ahead_of_room() {
            self.making_way.due = None;
            return;
        }
        let Some(due) = self.making_way.due else {
            let rounds = self.making_way.turns / self.replicas.len();
            self.making_way.due = Some(now + HOLE_PATIENCE * (1 << rounds.min(DOUBLINGS_MAX)));
            self.making_way.reached = self.reached();
            return;
        };
        if now < due {
            return;
        }
        self.making_way.due = Some(now + HOLE_PATIENCE);
        let reached = self.reached();
        let has_moved = reached != self.making_way.reached;
        self.making_way.reached = reached;
        let (commit, last) = (self.raft.commit_index(), self.raft.last().index);
        // Under load something is always in flight. A transfer waits for that.
        let needed = if has_moved { commit } else { last };
        let others = self.replicas.iter().copied();
        let others: Vec<NodeId> = others
            .filter(|&node| has_hole && self.raft.match_index(node) >= Some(needed))
            .collect();
        if others.is_empty() {
            if !has_moved && commit < last {
                self.fall_silent();
            }
            return;
        }
        let to = others[self.making_way.turns % others.len()];
        self.making_way.turns += 1;
        let begun = self.hand_over(now, to);
        tracing::warn!(
            group = self.group.0,
            to = to.0,
            ?begun,
            "a hole stays: handing over"
        );
    }

    /// When [`make_way`](Self::make_way) is due.
    pub(super) fn next_making_way(&self) -> Option<Duration> {
        self.making_way.due
    }

    pub(super) fn note_busy(&mut self, follower: NodeId) {
        if !self.raft.leads_with_commit() && !self.making_way.busy.contains(&follower) {
            self.making_way.busy.push(follower);
        }
    }

    /// Whether its no-op lies behind records that a quorum of followers has no room for. Then it commits
    /// nothing, and so serves and frees nothing. One of them can, by its shorter log.
    fn is_ahead_of_room(&self) -> bool {
        let busy = self.making_way.busy.iter();
        let there = busy.filter_map(|&it| self.raft.session_of(it));
        there.count() > self.replicas.len() / 2 && !self.raft.leads_with_commit()
    }

    fn reached(&self) -> Reached {
        let replicas = self.replicas.iter();
        Reached {
            commit: self.raft.commit_index(),
            matched: replicas.map(|&node| self.raft.match_index(node)).collect(),
        }
    }

    /// The others take it for dead and choose among themselves; it hears of no quorum any more,
    /// and by that follows before long. To consensus its messages are lost, which is always safe.
    fn fall_silent(&mut self) {
        tracing::warn!(
            group = self.group.0,
            "nobody gets past a hole or a full disk: silent"
        );
        self.making_way.is_silent = true;
    }

    /// Whether it says nothing to its peers, neither by messages nor by rows.
    pub(super) fn is_silent(&self) -> bool {
        self.frozen.is_some() || self.making_way.is_silent
    }

    /// Another may have led meanwhile.
    pub(super) fn restart_making_way(&mut self) {
        self.making_way.due = None;
        self.making_way.is_silent = false;
        self.making_way.busy.clear();
    }
}

fn send_bulk(effects: &mut Effects, (to, session): (NodeId, Session), section: Section) {
    effects.sends.push(PeerSend {
        to,
        session,
        lane: Lane::Bulk,
        section,
    });
}
