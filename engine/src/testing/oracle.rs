//! What must always hold, checked against what replicas and clients see.
//!
//! The letters are those of the project's catalogue of faults: S what clients see, R what
//! replicas do. What clients are told is judged by the history's checker.

use std::collections::BTreeMap;
use std::fmt;

use highwater_record::{BatchHeader, Offset};

use super::searches::{Dated, Search, Searched};
use crate::{CommittedEntry, CommittedKind, GroupId, LogIndex, NodeId, ReplicaStatus};

/// Something that must never happen has happened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {what}")]
pub struct Violation {
    /// Which promise is broken.
    pub rule: &'static str,
    /// How.
    pub what: String,
}

/// A violation if `holds` is false.
pub(super) fn demand(
    holds: bool,
    rule: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation { rule, what: what() })
    }
}

/// A batch, as clients know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId {
    /// The producer.
    pub producer: i64,
    /// The sequence number of its first record.
    pub sequence: i32,
}

impl fmt::Display for BatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch {} of producer {}", self.sequence, self.producer)
    }
}

/// An entry that somebody has seen committed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    kind: CommittedKind,
    body_crc: u32,
    batch: Option<BatchId>,
    max_timestamp: Option<i64>,
}

/// One group, as it must be everywhere.
#[derive(Debug, Default)]
struct Group {
    /// Committed entries by index, as the first replica told them.
    log: BTreeMap<u64, Seen>,
    /// Where each batch was seen.
    batches: BTreeMap<BatchId, Offset>,
    /// Who led in which epoch.
    leaders: BTreeMap<u32, NodeId>,
    /// The deletions that were acknowledged: before which offset, and the commit index by then.
    deletions: Vec<(Offset, LogIndex)>,
    /// The highest that any replica has had.
    high_watermark: Offset,
    /// The same.
    log_start: Offset,
    searches: Vec<Searched>,
}

/// How a replica stood, in one life of its node.
#[derive(Debug, Clone, Copy, Default)]
struct Standing {
    high_watermark: Offset,
    commit_index: LogIndex,
    log_start: Offset,
}

/// All that must hold.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    groups: BTreeMap<GroupId, Group>,
    standings: BTreeMap<(NodeId, GroupId), Standing>,
}

impl Oracle {
    fn group(&mut self, group: GroupId) -> &mut Group {
        self.groups.entry(group).or_default()
    }

    /// A node has begun a new life: what was volatile in it may go back.
    pub(super) fn reborn(&mut self, node: NodeId) {
        self.standings.retain(|(of, _), _| *of != node);
    }

    /// How a replica stands after a turn.
    pub(super) fn standing(
        &mut self,
        node: NodeId,
        group: GroupId,
        now: &ReplicaStatus,
    ) -> Result<(), Violation> {
        if now.is_leader {
            let epoch = now.leader_epoch.get();
            let leader = *self.group(group).leaders.entry(epoch).or_insert(node);
            demand(leader == node, "R1 one leader per term", || {
                format!("{leader} and {node} both lead {group} in epoch {epoch}")
            })?;
        }
        let known = self.group(group);
        known.high_watermark = known.high_watermark.max(now.high_watermark);
        known.log_start = known.log_start.max(now.log_start_offset);
        let before = self.standings.entry((node, group)).or_default();
        demand(
            now.high_watermark >= before.high_watermark,
            "S6 the high watermark never falls",
            || {
                let (old, new) = (before.high_watermark, now.high_watermark);
                format!("{node} {group}: {new:?} after {old:?}")
            },
        )?;
        demand(
            now.commit_index >= before.commit_index,
            "R5 the commit index never falls",
            || {
                let (old, new) = (before.commit_index, now.commit_index);
                format!("{node} {group}: {new} after {old}")
            },
        )?;
        demand(
            now.log_start_offset >= before.log_start,
            "R5 the log start never falls",
            || format!("{node} {group}: {:?}", now.log_start_offset),
        )?;
        demand(
            now.high_watermark <= now.log_end_offset,
            "S6 nothing is visible that is not there",
            || format!("{node} {group}: {now:?}"),
        )?;
        *before = Standing {
            high_watermark: now.high_watermark,
            commit_index: now.commit_index,
            log_start: now.log_start_offset,
        };
        Ok(())
    }

    /// It is acknowledged that the records before an offset are deleted, by an entry at or before `commit`.
    pub(super) fn deleted(&mut self, group: GroupId, before: Offset, commit: LogIndex) {
        self.group(group).deletions.push((before, commit));
    }

    /// How a replica stands that knows of all deletions in its log: of one in a hole it does not.
    pub(super) fn standing_whole(
        &mut self,
        node: NodeId,
        group: GroupId,
        now: &ReplicaStatus,
    ) -> Result<(), Violation> {
        let undone = |&&(before, index): &&(Offset, LogIndex)| {
            now.commit_index >= index && now.log_start_offset < before
        };
        let undone = self.group(group).deletions.iter().find(undone);
        demand(undone.is_none(), "what is deleted stays deleted", || {
            format!("{node} {group}: {undone:?}, and {now:?}")
        })
    }

    /// A replica tells a committed entry.
    pub(super) fn committed(
        &mut self,
        node: NodeId,
        group: GroupId,
        entry: &CommittedEntry,
    ) -> Result<(), Violation> {
        let header = BatchHeader::read(&entry.body).ok();
        let seen = Seen {
            kind: entry.kind,
            body_crc: highwater_record::crc32c(&entry.body),
            batch: header.as_ref().and_then(id_of),
            max_timestamp: header.map(|it| it.max_timestamp()),
        };
        let index = entry.index;
        let known = self.group(group);
        match known.log.get(&index.0) {
            Some(first) => demand(*first == seen, "R2 committed logs agree", || {
                format!("{node} {group} index {index}: {seen:?}, elsewhere {first:?}")
            })?,
            None => known.learn(node, group, index, seen)?,
        }
        Ok(())
    }

    /// Somebody was given a batch by a replica.
    pub(super) fn fetched(
        &mut self,
        node: NodeId,
        group: GroupId,
        asked: Offset,
        batch: &[u8],
    ) -> Result<(), Violation> {
        let header = BatchHeader::read(batch).map_err(|error| Violation {
            rule: "D2 only whole batches are served",
            what: error.to_string(),
        })?;
        let (base_offset, end_offset) = (header.base_offset(), header.end_offset());
        demand(end_offset > asked, "S6 reads go forward", || {
            format!("{node} {group}: asked for {asked:?}, given ..{end_offset:?}")
        })?;
        let Some(batch) = id_of(&header) else {
            return Ok(());
        };
        let known = self.group(group);
        let first = *known.batches.entry(batch).or_insert(base_offset);
        demand(first == base_offset, "S5 each batch is there once", || {
            format!("{node} {group}: {batch} at {base_offset:?} and at {first:?}")
        })
    }

    /// The highest high watermark that a replica of a group has had.
    pub(super) fn high_watermark(&self, group: GroupId) -> Offset {
        let known = self.groups.get(&group);
        known.map_or(Offset::ZERO, |it| it.high_watermark)
    }

    /// A search by time is answered.
    pub(super) fn searched(&mut self, search: Search, found: Option<Offset>) {
        let known = self.group(search.group);
        known.searches.push(Searched {
            search,
            found,
            log_start: known.log_start,
            high_watermark: known.high_watermark,
        });
    }

    /// Compares all answers to searches with what was committed.
    pub(super) fn judge_searches(&self) -> Result<(), Violation> {
        self.groups.values().try_for_each(|group| {
            let batches: Vec<Dated> = group.log.values().filter_map(Seen::dated).collect();
            group.searches.iter().try_for_each(|it| it.judge(&batches))
        })
    }

    /// How many entries were seen committed.
    pub(super) fn committed_count(&self) -> u64 {
        self.groups.values().map(|it| it.log.len() as u64).sum()
    }

    /// How many groups have had so many terms with a leader.
    pub(super) fn groups_with_leaders(&self, leaders: usize) -> u64 {
        let many = self
            .groups
            .values()
            .filter(|it| it.leaders.len() >= leaders);
        many.count() as u64
    }

    /// How many terms had a leader.
    pub(super) fn leader_count(&self) -> u64 {
        self.groups.values().map(|it| it.leaders.len() as u64).sum()
    }
}

impl Group {
    /// The first sight of a committed entry.
    fn learn(
        &mut self,
        node: NodeId,
        group: GroupId,
        index: LogIndex,
        seen: Seen,
    ) -> Result<(), Violation> {
        if let CommittedKind::Data {
            base_offset,
            offset_span,
        } = seen.kind
        {
            let end = base_offset.advance(offset_span.into());
            let before = self.log.range(..index.0).next_back();
            if let Some((&at, before)) = before
                && at + 1 == index.0
                && let CommittedKind::Data {
                    base_offset: first,
                    offset_span: span,
                } = before.kind
            {
                let expected = first.advance(span.into());
                demand(base_offset == expected, "offsets are dense", || {
                    format!("{node} {group} index {index}: {base_offset:?} after {expected:?}")
                })?;
            }
            if let Some(batch) = seen.batch {
                let first = *self.batches.entry(batch).or_insert(base_offset);
                demand(first == base_offset, "S5 each batch is there once", || {
                    format!("{node} {group}: {batch} at {base_offset:?}..{end:?} and at {first:?}")
                })?;
            }
        }
        self.log.insert(index.0, seen);
        Ok(())
    }
}

impl Seen {
    fn dated(&self) -> Option<Dated> {
        let CommittedKind::Data {
            base_offset,
            offset_span,
        } = self.kind
        else {
            return None;
        };
        Some(Dated {
            base_offset,
            end_offset: base_offset.advance(offset_span.into()),
            max_timestamp: self.max_timestamp?,
        })
    }
}

fn id_of(header: &BatchHeader) -> Option<BatchId> {
    let producer = header.producer()?;
    Some(BatchId {
        producer: producer.producer_id,
        sequence: producer.base_sequence,
    })
}
