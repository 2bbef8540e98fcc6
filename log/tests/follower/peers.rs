//! The rest of a group, to which nothing happens but elections.

use std::collections::BTreeMap;

use fastrand::Rng;
use highwater_log::storage::MemoryDisk;
use highwater_log::{
    Base, Entry, EntryId, EntryKind, Epoch, GroupId, LogIndex, NewEntry, Position, Snapshot,
};
use highwater_record::{Buffer, Offset, crc32c};

use crate::common::{Node, format, open_disk};

/// Where a batch has its largest timestamp, and how long its header is.
const TIMESTAMP: std::ops::Range<usize> = 35..43;
const BATCH_HEADER_BYTES: usize = 61;

pub(super) struct Peers {
    group: GroupId,
    /// Computes chains, and is never flushed.
    leader: Node,
    pub(super) term: u32,
    /// The leader's log, from index 1.
    pub(super) log: Vec<Entry>,
    /// How many of those are committed.
    pub(super) commit: usize,
    /// All entries that there ever were, each with the one before it.
    tree: BTreeMap<EntryId, (Entry, EntryId)>,
}

impl Peers {
    pub(super) fn new(group: GroupId) -> Peers {
        let disk = MemoryDisk::new();
        format(&disk);
        let (mut leader, _) = open_disk(&disk);
        leader.create(group);
        leader.promise(group, 1);
        Peers {
            group,
            leader,
            term: 1,
            log: Vec::new(),
            commit: 0,
            tree: BTreeMap::new(),
        }
    }

    /// A batch whose timestamp is roughly its index, or now and then an entry without offsets.
    pub(super) fn append(&mut self, rng: &mut Rng, bytes: usize) {
        let before = end_of(&self.log).before;
        let bytes = bytes.max(BATCH_HEADER_BYTES);
        let mut entry = self.leader.next_entry(self.group, self.term, bytes);
        if rng.bool() {
            let mut body = entry.body.to_vec();
            body[TIMESTAMP]
                .copy_from_slice(&rng.u64(..before.index.0 * 1_000 + 9_000).to_be_bytes());
            (entry.body_crc, entry.body) = (crc32c(&body), Buffer::from(body));
        }
        if rng.u8(..6) == 0 {
            (entry.kind, entry.offset_span) = (EntryKind::Control, 0);
        }
        let (write, index) = (self.leader.write_id(), entry.id.index);
        self.leader
            .store
            .append(self.group, write, &[entry])
            .unwrap();
        let entry = self.leader.read(self.group, index.0, 1).unwrap().remove(0);
        self.tree.insert(entry.id, (entry.clone(), before));
        self.log.push(entry);
    }

    /// The next leader may lack what is not committed.
    pub(super) fn elect(&mut self, rng: &mut Rng) {
        self.term += 1;
        self.leader.promise(self.group, self.term);
        self.log.truncate(rng.usize(self.commit..=self.log.len()));
        self.leader.cut(self.group, self.log.len() as u64 + 1);
    }

    /// The one log that ends with this entry (the paper's Log Matching).
    pub(super) fn log_through(&self, mut last: EntryId) -> Vec<Entry> {
        let mut log = Vec::new();
        while last.index > LogIndex::ZERO {
            let (entry, before) = self
                .tree
                .get(&last)
                .expect("only what was written is found");
            log.push(entry.clone());
            last = *before;
        }
        log.reverse();
        log
    }

    /// What stands for so many committed entries.
    pub(super) fn base(&self, entries: usize) -> Base {
        let start = end_of(&self.log[..entries]);
        Base {
            start,
            log_start_offset: start.offset,
            epochs: epochs_of(&self.log[..entries]),
            state: snapshot_at(start.before.index).state,
        }
    }
}

/// Some are longer than a block.
pub(super) fn snapshot_at(at: LogIndex) -> Snapshot {
    let state = format!("state at {at}").repeat(1 + count(at) % 5 * 200);
    let state = Buffer::from(state.into_bytes());
    Snapshot { at, state }
}

/// How many entries a log from index 1 has, up to and with this one.
pub(super) fn count(index: LogIndex) -> usize {
    usize::try_from(index.0).unwrap()
}

pub(super) fn end_of(log: &[Entry]) -> Position {
    log.last().map_or(Position::ZERO, |last| Position {
        before: last.id,
        chain: last.chain,
        offset: last.end_offset(),
    })
}

pub(super) fn epochs_of(log: &[Entry]) -> Vec<Epoch> {
    let epoch = |entries: &[Entry]| Epoch {
        term: entries[0].id.term,
        first_index: entries[0].id.index,
        first_offset: entries[0].base_offset,
    };
    log.chunk_by(|a, b| a.id.term == b.id.term)
        .map(epoch)
        .collect()
}

/// The first batch from `start` on that is no older than `timestamp`.
pub(super) fn first_since(log: &[Entry], start: Offset, timestamp: i64) -> Option<LogIndex> {
    let mut batches = log
        .iter()
        .filter(|it| it.kind == EntryKind::Data && it.end_offset() > start);
    let found =
        batches.find(|it| i64::from_be_bytes(it.body[TIMESTAMP].try_into().unwrap()) >= timestamp);
    found.map(|it| it.id.index)
}

pub(super) fn as_received(entry: &Entry) -> NewEntry {
    NewEntry {
        id: entry.id,
        kind: entry.kind,
        base_offset: entry.base_offset,
        offset_span: entry.offset_span,
        append_time: entry.append_time,
        body: entry.body.clone(),
        body_crc: entry.body_crc,
        chain: Some(entry.chain),
    }
}
