//! A replica as its disk has it after a start.

use highwater_consensus::{self as consensus, LogIndex};
use std::collections::VecDeque;

use highwater_log::{self as log, EntryKind, RecoveredGroup, Replayed};
use highwater_record::{BatchHeader, Buffer, Offset};

use super::GroupState;
use super::producers::Producers;
use crate::positions::{self, Control, Positions};
use crate::producer_state::{ProducerCount, ProducerFacts, ProducerStates};

/// What a partition begins with.
pub(crate) struct Restored {
    pub(crate) raft: consensus::Restored,
    pub(crate) positions: Positions,
    pub(crate) producers: Producers,
    pub(crate) log_start_offset: Offset,
    /// The state of the group's owner and the last entry that it includes.
    pub(crate) owner: Option<(LogIndex, Buffer)>,
    /// Files that are full and wait to be sealed.
    pub(crate) closed: VecDeque<(log::Sequence, log::LogIndex)>,
}

/// Why a replica could not be restored: its disk holds what no version of this program writes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    State(#[from] super::state::GroupStateError),
    #[error(transparent)]
    Producers(#[from] crate::producer_state::ProducerSnapshotError),
    #[error("entry {index} is no record batch")]
    Batch { index: u64 },
}

impl Restored {
    /// From what recovery found: the state in the last footer or base, and the entries that
    /// follow it, which say what producers have written since and where each entry ends.
    pub(crate) fn from_log(
        recovered: RecoveredGroup,
        count: ProducerCount,
    ) -> Result<Restored, RestoreError> {
        let state = state_of(&recovered)?;
        let mut producers = Producers::restored(state.producers_at, &state.producers, count)?;
        if let Some(quarantine) = &recovered.quarantine {
            let last = quarantine.holes.last().map_or(quarantine.first, |it| it.1);
            producers = producers.with_holes(&state.producers, positions::index_from_log(last));
        }
        let before = positions::index_from_log(recovered.start.before.index);
        let mut positions = Positions::new(before, recovered.start.offset);
        for entry in &recovered.replay {
            replay(entry, &mut positions, &mut producers)?;
        }
        let last = positions::index_from_log(recovered.last.index);
        positions.skip_to(last, recovered.end_offset);
        let guessed = recovered.quarantine.as_ref().map(|it| &it.guessed[..]);
        let raft = consensus::Restored {
            term: positions::term_from_log(recovered.hard_state.term),
            vote: recovered.hard_state.vote.map(positions::node_from_log),
            before: positions::id_from_log(recovered.start.before),
            epochs: positions::epochs_from_log(
                &recovered.epochs,
                recovered.start.before.index.next(),
            ),
            unseen: positions::runs_from_log(guessed.unwrap_or_default()),
            last: positions::index_from_log(recovered.last.index),
            quarantine: quarantine(&recovered),
            // The directory knows, see where the partition is made.
            promises_lost: false,
        };
        Ok(Restored {
            raft,
            positions,
            producers,
            log_start_offset: recovered.log_start_offset,
            owner: state.owner,
            closed: VecDeque::new(),
        })
    }

    /// A replica that has never been written.
    pub(crate) fn new(count: ProducerCount) -> Restored {
        Restored {
            raft: consensus::Restored::default(),
            positions: Positions::new(LogIndex::ZERO, Offset::ZERO),
            producers: Producers::new(count),
            log_start_offset: Offset::ZERO,
            owner: None,
            closed: VecDeque::new(),
        }
    }
}

/// Takes a group's committed entries out of its replay and into its snapshot, as if a file had been sealed
/// behind them: for [`Store::open_with`](log::Store::open_with), so that a start holds the entries of one
/// group at a time. Moves of the log start stay, to be applied when consensus says that they are committed.
///
/// What cannot be read is left as it is, and [`Shard::open`](crate::Shard::open) says why.
pub fn condense(group: &mut RecoveredGroup) {
    let at = group.commit;
    let Ok(newer) = state_at_commit(group) else {
        return;
    };
    if let Some(state) = newer {
        let state = state.encode();
        group.snapshot = Some(log::Snapshot { at, state });
    }
    let stays = |entry: &Replayed| entry.id.index > at || log_start_of(entry).is_some();
    group.replay.retain(stays);
}

/// Where an entry moves the log start, if it does.
pub(super) fn log_start_of(entry: &Replayed) -> Option<Offset> {
    match Control::read(&control_body(entry))? {
        Control::LogStart(offset) => Some(offset),
        Control::Noop | Control::Owner(_) => None,
    }
}

/// Nothing if the snapshot includes all that is committed already.
fn state_at_commit(group: &RecoveredGroup) -> Result<Option<GroupState>, RestoreError> {
    let state = state_of(group)?;
    let new = positions::index_to_log(state.producers_at).next()..=group.commit;
    if new.is_empty() {
        return Ok(None);
    }
    let mut producers = match state.producers.is_empty() {
        true => ProducerStates::new(ProducerCount::default()),
        false => ProducerStates::decode(&state.producers, ProducerCount::default())?,
    };
    for entry in group.replay.iter().filter(|it| new.contains(&it.id.index)) {
        if let Some(header) = batch_header(entry)? {
            let (facts, newest) = (ProducerFacts::of(&header), header.max_timestamp());
            producers.appended(facts.as_ref(), entry.base_offset, newest, entry.append_time);
        }
    }
    Ok(Some(GroupState {
        producers_at: positions::index_from_log(group.commit),
        producers: Buffer::from(producers.encode()),
        owner: state.owner,
    }))
}

fn state_of(group: &RecoveredGroup) -> Result<GroupState, RestoreError> {
    Ok(match &group.snapshot {
        Some(snapshot) => GroupState::decode(&snapshot.state)?,
        None => GroupState::default(),
    })
}

/// An entry that follows the snapshot. In front of the first one, and where the log has holes,
/// it is not known where each entry ends.
fn replay(
    entry: &Replayed,
    positions: &mut Positions,
    producers: &mut Producers,
) -> Result<(), RestoreError> {
    let index = positions::index_from_log(entry.id.index);
    positions.skip_to(index.previous(), entry.base_offset);
    positions.append_parts(
        entry.id,
        entry.kind,
        entry.base_offset,
        entry.offset_span,
        &control_body(entry),
    );
    if let Some(header) = batch_header(entry)? {
        producers.append(index, entry.base_offset, &header, entry.append_time);
    }
    Ok(())
}

fn batch_header(entry: &Replayed) -> Result<Option<BatchHeader>, RestoreError> {
    let is_batch = entry.kind == EntryKind::Data && !mutant!(ProducersNotRebuilt);
    let header = is_batch.then(|| BatchHeader::read(entry.front()));
    let index = entry.id.index.0;
    header
        .transpose()
        .map_err(|_| RestoreError::Batch { index })
}

/// No bytes, of a batch.
fn control_body(entry: &Replayed) -> Buffer {
    match entry.kind {
        EntryKind::Control => Buffer::from(entry.front().to_vec()),
        EntryKind::Data => Buffer::new(),
    }
}

fn quarantine(recovered: &RecoveredGroup) -> consensus::Quarantine {
    match &recovered.quarantine {
        None => consensus::Quarantine::None,
        Some(found) => {
            let first = positions::index_from_log(found.first);
            if found.reaches_end {
                // What was missing may have been replaced since, though the replica has not
                // rejoined: the log ends there now.
                let last = positions::index_from_log(recovered.last.index);
                consensus::Quarantine::ToEnd { first: last.next() }
            } else {
                consensus::Quarantine::Hole { first }
            }
        }
    }
}
