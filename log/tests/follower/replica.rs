//! The owner of one group: what it does with its log, and what it expects of it.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use highwater_log::storage::FaultyStorage;
use highwater_log::{
    Entry, EntryId, Event, GroupId, LogIndex, Lookup, Read, ReadError, RecoveredGroup, Sequence,
    Ticket, TimestampOffset, WriteId,
};
use highwater_record::Offset;

use super::peers::{Peers, as_received, count, end_of, epochs_of, first_since, snapshot_at};

pub(super) type Node = crate::common::Node<FaultyStorage>;

pub(super) struct Replica {
    pub(super) group: GroupId,
    pub(super) peers: Peers,
    /// Its log, and all that was before the start of that.
    log: Vec<Entry>,
    /// Where a crash may have it end: as of the last write that is persisted, and of each since.
    ends: VecDeque<(WriteId, EntryId)>,
    /// The highest that it was ever given.
    log_start: Offset,
    /// How often its files were damaged.
    pub(super) rots: u32,
    /// Whether a read may have failed, or given what is not on the disk. In any life: after a wrong bit the
    /// scrubber of a later one may find a block bad.
    pub(super) is_misread: bool,
    life: Life,
}

/// What a crash takes from the owner.
#[derive(Default)]
struct Life {
    commit: usize,
    must_rejoin: bool,
    first_end: EntryId,
    /// Each cut and base, and the last synced entry that it keeps.
    taken_back: Vec<(WriteId, LogIndex)>,
    closed: VecDeque<(Sequence, LogIndex)>,
    tickets: u64,
    supplies: usize,
    /// The entry that each answer is to begin with.
    reads: BTreeMap<Ticket, LogIndex>,
    /// What each is to find, if the log had that, had no hole, and has lost nothing since.
    searches: BTreeMap<Ticket, Option<LogIndex>>,
}

/// What it does.
impl Replica {
    pub(super) fn new(group: GroupId) -> Replica {
        Replica {
            group,
            peers: Peers::new(group),
            log: Vec::new(),
            ends: [Default::default()].into(),
            log_start: Offset::ZERO,
            rots: 0,
            is_misread: false,
            life: Life::default(),
        }
    }

    /// Cuts what the leader does not have, and takes up to so many entries.
    pub(super) fn follow(&mut self, node: &mut Node, entries: usize) {
        self.promise(node);
        let matched = self.seen_through(node, self.matched());
        if matched < self.log.len() {
            let first = self.log[matched].id.index;
            let guessed = node.store.guessed(self.group);
            if guessed.iter().any(|run| run.contains(&first)) {
                let write = node.write_id();
                node.store.begin_quarantine(self.group, write).unwrap();
                self.life.must_rejoin = true;
            }
            self.log.truncate(matched);
            self.take_back(node, |node, group| node.cut(group, first.0));
        }
        for at in (matched..self.peers.log.len()).take(entries) {
            let (write, entry) = (node.write_id(), self.peers.log[at].clone());
            node.store
                .append(self.group, write, &[as_received(&entry)])
                .unwrap();
            self.log.push(entry);
            self.wrote(write);
        }
    }

    pub(super) fn take_base(&mut self, node: &mut Node, rng: &mut Rng) {
        let passed = self
            .peers
            .log
            .partition_point(|it| it.end_offset() < self.log_start);
        let Some(entries) = rng.choice(self.matched().max(passed) + 1..self.peers.commit + 1)
        else {
            return;
        };
        self.promise(node);
        let base = self.peers.base(entries);
        self.log = self.peers.log[..entries].to_vec();
        (self.life.commit, self.log_start) = (entries, base.log_start_offset);
        self.take_back(node, |node, group| node.base(group, base));
    }

    /// Also what is not synced here: the others are a quorum.
    pub(super) fn commit(&mut self, node: &mut Node) {
        self.life.commit = self.seen_through(node, self.peers.commit.min(self.matched()));
        node.store.commit(self.group, self.commit_index());
    }

    pub(super) fn seal(&mut self, node: &mut Node) {
        let at = self.commit_index();
        let due = self.life.closed.iter().take_while(|it| it.1 <= at).count();
        for (sequence, _) in self.life.closed.drain(..due) {
            node.store
                .seal(self.group, sequence, snapshot_at(at))
                .unwrap();
        }
    }

    /// Keeps so many of the committed entries.
    pub(super) fn retain(&mut self, node: &mut Node, entries: usize) {
        let start = end_of(&self.log[..self.life.commit.saturating_sub(entries)]).offset;
        self.log_start = self.log_start.max(start);
        self.forget_searches();
        node.store.set_log_start(self.group, start).unwrap();
    }

    /// By index, offset or time.
    pub(super) fn read(&mut self, node: &mut Node, rng: &mut Rng) {
        let start = node.store.start(self.group).unwrap();
        let Some(entry) = rng.choice(&self.log[count(start.position.before.index)..]) else {
            return;
        };
        self.life.tickets += 1;
        let (ticket, index) = (Ticket(self.life.tickets), entry.id.index);
        let bytes = 1 << rng.u8(..19);
        let read = match (rng.u8(..3), rng.choice(0..entry.offset_span)) {
            (0, _) => return self.search(node, ticket, i64::try_from(index.0).unwrap() * 1_000),
            (1, Some(record)) => {
                let offset = entry.base_offset.advance(record.into());
                node.store.read_in_turn(self.group, offset, bytes, ticket)
            }
            _ => node.store.read(self.group, index, bytes, ticket),
        };
        self.life.reads.insert(ticket, index);
        match read {
            Ok(Read::Pending) => {}
            Ok(Read::Ready(entries)) => self.check_read(ticket, Ok(entries)),
            Err(error) => self.check_read(ticket, Err(error)),
        }
    }

    fn search(&mut self, node: &mut Node, ticket: Ticket, timestamp: i64) {
        let start = node.store.start(self.group).unwrap().log_start_offset;
        let is_whole = node.store.first_hole(self.group).is_none();
        let expected = first_since(&self.log, start, timestamp).filter(|_| is_whole);
        self.life.searches.insert(ticket, expected);
        match node
            .store
            .offset_for_timestamp(self.group, timestamp, ticket)
        {
            Ok(Lookup::Pending) => {}
            Ok(Lookup::Ready(found)) => self.check_search(ticket, Ok(found)),
            Err(error) => self.check_search(ticket, Err(error)),
        }
    }

    /// Those of other groups mean nothing to it.
    pub(super) fn handle(&mut self, node: &mut Node, event: &Event) {
        match *event {
            Event::Persisted { group, write } if group == self.group => self.persisted(node, write),
            Event::Closed {
                group,
                sequence,
                last,
            } if group == self.group => {
                let lower = self.life.closed.iter_mut().filter(|it| it.0 < sequence);
                lower.for_each(|it| it.1 = it.1.min(last));
                self.life.closed.push_back((sequence, last));
            }
            Event::ReadDone {
                group,
                ticket,
                ref result,
            } if group == self.group => {
                self.check_read(ticket, result.clone());
            }
            Event::TimestampDone {
                group,
                ticket,
                ref result,
            } if group == self.group => {
                self.check_search(ticket, result.clone());
            }
            Event::EntriesWanted { group, from, last } if group == self.group => {
                // The leader and a replica with the same log take turns.
                self.life.supplies += 1;
                let log = [&self.log, &self.peers.log][self.life.supplies % 2];
                let wanted = log.get(count(from) - 1..count(last).min(log.len()));
                // Refused if it is of another log; a repair that never ends is found in the end.
                let _ = node.store.supply(group, wanted.unwrap_or_default());
            }
            Event::Alarm(ref alarm) if alarm.group == Some(self.group) => {
                assert!(self.rots > 0 || self.is_misread, "{alarm}");
            }
            _ => {}
        }
    }

    fn persisted(&mut self, node: &mut Node, write: WriteId) {
        while self.ends.get(1).is_some_and(|&(next, _)| next <= write) {
            self.ends.pop_front();
        }
        let has_written = self.ends[0].1 != self.life.first_end;
        if self.life.must_rejoin && has_written && self.has_caught_up() {
            self.life.must_rejoin = false;
            node.store.end_quarantine(self.group).unwrap();
        }
    }

    fn promise(&self, node: &mut Node) {
        if node.store.hard_state(self.group).unwrap().term.0 < self.peers.term {
            node.promise(self.group, self.peers.term);
        }
    }

    fn wrote(&mut self, write: WriteId) {
        self.ends.push_back((write, end_of(&self.log).before));
    }

    /// A cut or a base, which may take holes along.
    fn take_back(&mut self, node: &mut Node, stage: impl FnOnce(&mut Node, GroupId) -> WriteId) {
        let had_hole = node.store.first_hole(self.group).is_some();
        let write = stage(node, self.group);
        if had_hole && !self.life.must_rejoin {
            node.store.end_quarantine(self.group).unwrap();
        }
        self.life
            .taken_back
            .push((write, node.store.synced(self.group).unwrap()));
        self.forget_searches();
        self.wrote(write);
    }

    fn forget_searches(&mut self) {
        self.life.searches.values_mut().for_each(|it| *it = None);
    }

    fn commit_index(&self) -> LogIndex {
        LogIndex(self.life.commit as u64)
    }

    fn matched(&self) -> usize {
        let pairs = self.log.iter().zip(&self.peers.log);
        pairs
            .take_while(|(own, leaders)| own.id == leaders.id)
            .count()
    }

    /// So many entries, or fewer: consensus takes those whose terms are guesses all at once, with one behind them.
    fn seen_through(&self, node: &Node, entries: usize) -> usize {
        let guessed = node.store.guessed(self.group);
        let run = guessed
            .iter()
            .find(|run| run.contains(&LogIndex(entries as u64)));
        run.map_or(entries, |run| count(*run.start()) - 1)
    }

    pub(super) fn is_persisted(&self) -> bool {
        self.ends.len() == 1
    }

    fn has_caught_up(&self) -> bool {
        self.is_persisted() && end_of(&self.log) == end_of(&self.peers.log)
    }

    /// Whether it has all, durably, and waits for nothing.
    pub(super) fn is_done(&self) -> bool {
        self.has_caught_up() && self.life.reads.is_empty() && self.life.searches.is_empty()
    }
}

/// What it expects.
impl Replica {
    /// Goes on with what a start has found.
    pub(super) fn restore(&mut self, found: Option<&RecoveredGroup>) {
        let last = found.map(|it| it.last).unwrap_or_default();
        let quarantine = found.and_then(|it| it.quarantine.as_ref());
        assert!(
            self.rots > 0 || quarantine.is_none(),
            "no rot, but {quarantine:?}"
        );
        let must_rejoin = quarantine.is_some_and(|it| it.reaches_end);
        // The journal vouches no more for what is being taken back, so rot in it may pass for a torn tail.
        let mut pending = self
            .life
            .taken_back
            .iter()
            .filter(|it| it.0 > self.ends[0].0);
        let may_be_torn = self.rots > 0 && pending.any(|&(_, kept)| kept <= last.index);
        let is_possible = may_be_torn || self.ends.iter().any(|&(_, end)| end == last);
        assert!(
            must_rejoin || is_possible,
            "the log ends at {last}, not {:?}",
            self.ends
        );
        self.log = self.peers.log_through(last);
        self.ends = [(WriteId(0), last)].into();
        self.life = Life {
            must_rejoin,
            first_end: last,
            ..Life::default()
        };
        if let Some(found) = found {
            assert_eq!(found.end_offset, end_of(&self.log).offset);
            assert!(found.log_start_offset <= self.log_start, "records are gone");
            assert!(count(found.commit) <= self.peers.commit.min(self.matched()));
            self.check_state(found);
        }
    }

    /// Snapshot and replay leave nothing out between them, but for holes.
    fn check_state(&self, found: &RecoveredGroup) {
        let at = found.snapshot.as_ref().map_or(LogIndex::ZERO, |it| it.at);
        assert!(found.snapshot.iter().all(|it| *it == snapshot_at(at)));
        assert!(
            self.rots > 0 || at >= found.start.before.index,
            "the owner's state is lost"
        );
        let at = at.max(found.start.before.index);
        let holes = found.quarantine.as_ref().map_or(&[][..], |it| &it.holes);
        let is_whole = |id: &EntryId| !holes.iter().any(|it| (it.0..=it.1).contains(&id.index));
        let ids: Vec<EntryId> = self.log[count(at)..]
            .iter()
            .map(|it| it.id)
            .filter(is_whole)
            .collect();
        let replayed: Vec<EntryId> = found
            .replay
            .iter()
            .map(|it| it.id)
            .filter(is_whole)
            .collect();
        assert!(
            replayed.iter().all(|it| ids.contains(it)),
            "what was cut is back"
        );
        assert!(replayed == ids, "the replay is not what follows {at}");
    }

    /// What the log knows of its terms without a read.
    pub(super) fn check_epochs(&self, node: &Node) {
        let first = node.store.start(self.group).unwrap().position.first();
        let guessed = node.store.guessed(self.group);
        for EntryId { index, term } in self.log[count(first) - 1..].iter().map(|it| it.id) {
            let told = node.store.term_at(self.group, index).unwrap();
            let is_guess = guessed.iter().any(|run| run.contains(&index));
            assert!(is_guess || told == Some(term), "the term of {index}");
        }
        if node.store.first_hole(self.group).is_some() {
            return;
        }
        let (mut known, mut all) = (
            node.store.epochs(self.group).unwrap().to_vec(),
            epochs_of(&self.log),
        );
        known.retain(|it| it.first_index >= first);
        all.retain(|it| it.first_index >= first);
        assert_eq!(known, all, "epochs");
    }

    fn check_read(&mut self, ticket: Ticket, result: Result<Vec<Entry>, ReadError>) {
        let expected = self.life.reads.remove(&ticket).expect("one answer each");
        let entries = match result {
            Ok(entries) => entries,
            Err(error) => return self.check_refusal(&error),
        };
        let first = entries[0].id.index;
        assert_eq!(first, expected, "where a read begins");
        assert!(
            self.log[count(first) - 1..].starts_with(&entries),
            "read what is not in the log"
        );
    }

    fn check_search(&mut self, ticket: Ticket, result: Result<Option<TimestampOffset>, ReadError>) {
        match (
            self.life.searches.remove(&ticket).expect("one answer each"),
            result,
        ) {
            (_, Err(error)) => self.check_refusal(&error),
            (None, Ok(_)) => {}
            (expected, Ok(found)) => assert_eq!(found.map(|it| it.index), expected, "by time"),
        }
    }

    fn check_refusal(&self, error: &ReadError) {
        let is_possible = match error {
            ReadError::Quarantined { .. } | ReadError::Damaged { .. } => {
                self.rots > 0 || self.is_misread
            }
            ReadError::Cut | ReadError::Busy { .. } => true,
            _ => false,
        };
        assert!(is_possible, "a read is refused: {error}");
    }
}
