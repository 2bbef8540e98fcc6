//! From what recovery found to a group that can go on.

use std::ops::RangeInclusive;

use highwater_record::{Offset, OnDemand};

use super::classify::FileVerdict;
use super::driver::{Body, FileImage, GroupImage, replay_of_sealed};
use crate::blocking::Blocking;
use crate::config::GroupConfig;
use crate::entry::{Epoch, HardState, Position, Replayed, Snapshot};
use crate::error::OpenError;
use crate::format::begin::Reason;
use crate::format::journal::{GroupRecord, QuarantineRecord, SyncedPosition};
use crate::group::Group;
use crate::group::epochs::Epochs;
use crate::group::marks::Marks;
use crate::group::segment::{Segment, SegmentState};
use crate::ids::{EntryId, GroupId, LogIndex, Sequence, Term};
use crate::storage::Storage;

/// A group as it was recovered.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RecoveredGroup {
    /// Which.
    pub group: GroupId,
    /// What it promised.
    pub hard_state: HardState,
    /// Where its log begins.
    pub start: Position,
    /// Its log start offset, as far as the files say; entries in `replay` may move it.
    pub log_start_offset: Offset,
    /// Its last entry; behind holes, if what follows them is verified.
    pub last: EntryId,
    /// The offset behind it.
    pub end_offset: Offset,
    /// Through where its entries are known to be [committed](crate::Store::commit), so that they are never
    /// cut. Its owner may have known more; 0 in quarantine.
    pub commit: LogIndex,
    /// Its epoch history.
    pub epochs: Vec<Epoch>,
    /// Its owner's state, from the last footer that has one, or from the base that the log
    /// begins with. Damage may have taken it: then nothing says what lay before `start`.
    pub snapshot: Option<Snapshot>,
    /// The good entries behind the snapshot, ascending.
    pub replay: Vec<Replayed>,
    /// Whether its log has holes. Ends when the owner says so
    /// ([`Store::end_quarantine`](crate::Store::end_quarantine)).
    pub quarantine: Option<Quarantine>,
    /// Where a crash interrupted its last write, if that left anything.
    pub torn: Option<TornTail>,
}

/// Holes in a log (DESIGN.md section 4, Recovery).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantine {
    /// The first entry that is bad or missing.
    pub first: LogIndex,
    /// The bad and missing entries, each first and last. Empty if the whole log is quarantined,
    /// or what was missing is replaced but the replica has not rejoined yet.
    pub holes: Vec<(LogIndex, LogIndex)>,
    /// Those of them whose terms nothing on the disk tells, ascending and apart. The epoch history takes them for
    /// entries of the term before, though they may hide an election. The log cannot be cut behind any of them.
    pub guessed: Vec<RangeInclusive<LogIndex>>,
    /// Whether nothing behind the first hole is verified: the replica grants no vote,
    /// acknowledges nothing and does not campaign until it has rejoined.
    pub reaches_end: bool,
}

/// The evidence of an interrupted write. What lies there was never acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TornTail {
    /// The file.
    pub sequence: Sequence,
    /// The first entry that is not there.
    pub index: LogIndex,
    /// Where its frame should start, in bytes.
    pub offset: u64,
    /// D: through which entry the log is known to have been durable.
    pub durable: LogIndex,
    /// How many frames with good headers lie behind it.
    pub found_beyond: usize,
}

/// Builds a group from what was read of it.
pub(crate) fn build_group(image: &GroupImage, record: GroupRecord) -> Group {
    let mut group = Group::new(record.group, GroupConfig::default());
    group.record = record;
    group.record.quarantine = quarantine_record(image, &record);
    let whole = is_whole(image);
    let visible = visible_files(image);
    if let Some(&(lowest, ..)) = visible.first() {
        let start = lowest.start().expect("a visible file has a good begin");
        if !whole || start.before.index == image.verdict.before_first {
            group.start = start;
        }
        take_base_state(&mut group, lowest);
        group.epochs = initial_epochs(lowest, &group.start);
    }
    group.marks = Marks::new(group.start);
    group.end = group.start;
    if !whole {
        for (file, last) in visible {
            take_file(&mut group, file, last, image.verdict.last);
        }
    }
    group.epochs.forget_before(group.start.first());
    // The lowest footer knows terms of entries that a quarantine has given up.
    group.epochs.cut(group.end.first());
    suspect_bad_begins(&mut group, image, record.quarantine);
    suspect_bad_blocks(&mut group, image);
    take_holes(&mut group, image, record.quarantine);
    finish(&mut group, image);
    group.release_vacant();
    group
}

/// Files whose footers stand for a `begin` that is bad: it is made anew, if all of it is known. The
/// one in which a hole is known is looked at in any case.
fn suspect_bad_begins(group: &mut Group, image: &GroupImage, known: Option<QuarantineRecord>) {
    let bad = image.files.iter().filter(|file| file.begin.is_none());
    let bad: Vec<Sequence> = bad.map(|file| file.sequence).collect();
    let found = group.segments.iter().filter(|segment| {
        let has_hole = known.is_some_and(|known| segment.holds(known.first));
        bad.contains(&segment.sequence) && (has_hole || group.begin_of(segment).is_some())
    });
    group.damage.suspects = found.map(|segment| segment.sequence).collect();
}

/// Files with blocks that cannot be read are copied even if no entry is lost: readers would stop there.
fn suspect_bad_blocks(group: &mut Group, image: &GroupImage) {
    for file in &image.files {
        if file.bad_blocks.first().is_some() && group.segment_mut(file.sequence).is_some() {
            group.damage.suspects.insert(file.sequence);
        }
    }
}

fn is_whole(image: &GroupImage) -> bool {
    let quarantine = image.verdict.quarantine.as_ref();
    quarantine.is_some_and(|holes| holes.ranges.is_empty())
}

fn visible_files(image: &GroupImage) -> Vec<(&FileImage, LogIndex)> {
    let files = image.files.iter().zip(&image.verdict.files);
    files
        .filter_map(|(file, verdict)| match *verdict {
            FileVerdict::Visible { last, .. } => Some((file, last)),
            FileVerdict::Unused | FileVerdict::Hidden | FileVerdict::Corrupt => None,
        })
        .collect()
}

/// A log's end stays quarantined until its owner has rejoined, whatever the files say now.
fn quarantine_record(image: &GroupImage, record: &GroupRecord) -> Option<QuarantineRecord> {
    let found = image
        .verdict
        .quarantine
        .as_ref()
        .map(|holes| QuarantineRecord {
            first: holes.first,
            reaches_end: holes.reaches_end,
        });
    match (record.quarantine, found) {
        (Some(before), found) if before.reaches_end => Some(QuarantineRecord {
            first: found.map_or(before.first, |found| found.first.min(before.first)),
            reaches_end: true,
        }),
        (_, found) => found,
    }
}

fn take_base_state(group: &mut Group, lowest: &FileImage) {
    if lowest.reason() == Some(Reason::Base)
        && let Some(begin) = &lowest.begin
    {
        group.set_base_state(begin.state.clone());
    }
}

/// The epoch history before the lowest file's entries: its base's; else, if nothing is known but
/// the entry before them, that one's term.
fn initial_epochs(lowest: &FileImage, start: &Position) -> Epochs {
    let stated = lowest.begin.as_ref().map(|begin| begin.epochs.clone());
    let stated = stated.filter(|epochs| !epochs.is_empty());
    let known = stated.unwrap_or_else(|| match &lowest.body {
        Body::Sealed(footer) => footer.epochs.clone(),
        Body::Unread | Body::Scanned(_) => Vec::new(),
    });
    let mut epochs = Epochs::new(known);
    if start.before.term > Term(0) && epochs.term_at(start.before.index).is_none() {
        epochs = Epochs::default();
        epochs.push(start.before, start.offset);
    }
    epochs
}

/// Takes a file's entries through `last` into a log that ends with `log_last`.
fn take_file(group: &mut Group, file: &FileImage, last: LogIndex, log_last: LogIndex) {
    let last = last.min(log_last);
    let (Ok(identity), Some(start)) = (&file.identity, file.start()) else {
        unreachable!("a visible file has a good identity and begin");
    };
    let behind_hole = group.end.before.index < start.before.index && start.before.index <= last;
    if behind_hole && !mutant!(LogEndsBeforeHole) {
        // What lies before this file is bad at its end, or gone; the file knows where that is.
        skip_hole(group, &start);
    }
    // One without entries stays if the log goes on behind it: retention must not take those above it first.
    if log_last < start.first() {
        group.chores.unused.push(file.sequence);
        return;
    }
    let mut segment = Segment {
        group: group.id,
        sequence: file.sequence,
        salt: identity.salt,
        first_frame: u64::from(identity.first_frame),
        len: identity.size.max(file.len),
        recycled: identity.recycled,
        was_written: false,
        reason: file.reason().expect("a visible file has a good begin"),
        start,
        end: start,
        points: file.points(),
        written_end: 0,
        state: SegmentState::Closed,
        protected: file.read_only,
        file: None,
        reads: OnDemand::default(),
        snapshot_at: file.snapshot().map(|snapshot| snapshot.at),
        announced: false,
        sums: None,
    };
    match &file.body {
        Body::Unread => unreachable!("a visible file was read"),
        Body::Sealed(footer) => {
            segment.state = SegmentState::Sealed;
            segment.end = footer.end;
            segment.written_end = footer.data_end;
            group.end = footer.end;
            // It knows the terms of the holes below it, too.
            group.epochs.mend(&footer.epochs);
            group.marks = Marks::new(footer.end);
            group.commit = group.commit.max(footer.end.before.index);
            let start = footer.log_start_offset;
            group.log_start_offset = group.log_start_offset.max(start);
        }
        Body::Scanned(scan) => {
            segment.written_end = scan.written_end;
            // Shorter than it was made if it was trimmed, or cut short by something else.
            segment.len = file.len;
            for position in scan.good_positions() {
                take_entry(group, &position, last);
            }
            segment.end = group.end;
        }
    }
    segment.points.cut(last.next());
    if let Some(begin) = &file.begin {
        group.log_start_offset = group.log_start_offset.max(begin.log_start_offset);
    }
    group.segments.push(segment);
}

fn take_entry(group: &mut Group, position: &Position, last: LogIndex) {
    let index = position.before.index;
    if index > last || index <= group.end.before.index {
        return;
    }
    if index == group.end.first() {
        group.marks.push(position);
        group.epochs.push(position.before, group.end.offset);
        group.end = *position;
    } else {
        skip_hole(group, position);
    }
}

/// The log goes on behind a hole: what lies below it is never cut but by mending it.
fn skip_hole(group: &mut Group, position: &Position) {
    group.marks.skip_to(position);
    group.epochs.push(position.before, group.end.offset);
    group.end = *position;
}

/// Those that were found, and the one that is known if the disk has refused to show it.
fn take_holes(group: &mut Group, image: &GroupImage, known: Option<QuarantineRecord>) {
    let holes = image.verdict.quarantine.as_ref();
    if let Some(holes) = holes.filter(|holes| !holes.reaches_end) {
        group.damage.holes.clone_from(&holes.ranges);
        group.damage.unseen.clone_from(&holes.ranges);
        let guessed = holes.ranges.iter().filter_map(|&it| guessed_of(group, it));
        group.damage.guessed = guessed.collect();
    }
    if let Some(known) = known.filter(|_| !group.is_quarantined_to_end())
        && let Some(segment) = group.segments.iter().find(|it| it.holds(known.first))
        && image
            .files
            .iter()
            .any(|it| it.sequence == segment.sequence && it.hides_hole)
    {
        group.note_hole(known.first);
    }
    if !group.damage.holes.is_empty() {
        let covered = replayed_behind(group, snapshot_of(group, image).as_ref()).min(group.commit);
        group.damage.replayed = Some((covered.next(), group.end.before.index));
    }
}

/// The last entry that needs no replay.
fn replayed_behind(group: &Group, snapshot: Option<&Snapshot>) -> LogIndex {
    snapshot.map_or(group.start.before.index, |snapshot| snapshot.at)
}

/// The entries of a hole whose terms are not known. A footer tells all through its last entry, which are the ones
/// known to be committed so far, and a `begin` that of the entry before it.
fn guessed_of(group: &Group, (first, last): (LogIndex, LogIndex)) -> Option<(LogIndex, LogIndex)> {
    let first = first.max(group.commit.next());
    let last = group.marks.at(last).map_or(last, |_| last.before());
    (first <= last).then_some((first, last))
}

fn finish(group: &mut Group, image: &GroupImage) {
    for (file, verdict) in image.files.iter().zip(&image.verdict.files) {
        group.next_sequence = group.next_sequence.max(file.sequence.next());
        let in_log = group
            .segments
            .iter()
            .any(|segment| segment.sequence == file.sequence);
        if !in_log && *verdict != FileVerdict::Hidden {
            group.chores.unused.push(file.sequence);
        }
    }
    group.chores.unused.sort_unstable();
    group.chores.unused.dedup();
    group.log_start_offset = group.log_start_offset.max(group.start.offset);
    group.has_directory = !image.files.is_empty();
    group.submitted = group.end;
    group.synced = group.end.before.index;
    group.position = top_sequence(image).map(|sequence| SyncedPosition {
        sequence,
        index: group.synced,
    });
    if group.record.quarantine.is_none() && group.record.commit <= group.synced {
        group.commit = group.commit.max(group.record.commit);
        group.marks.forget_below(group.commit);
    }
}

/// The highest file with a good `begin` that is part of the log.
fn top_sequence(image: &GroupImage) -> Option<Sequence> {
    visible_files(image).last().map(|(file, ..)| file.sequence)
}

/// What the owner of a group is told. The files' bodies go into that, and are gone from `image`.
pub(crate) fn describe<S: Storage>(
    io: &mut Blocking<'_, S>,
    group: &Group,
    image: &mut GroupImage,
) -> Result<RecoveredGroup, OpenError> {
    let snapshot = snapshot_of(group, image);
    let at = replayed_behind(group, snapshot.as_ref());
    let torn = torn_tail(image);
    Ok(RecoveredGroup {
        group: group.id,
        hard_state: group.record.hard,
        start: group.start,
        log_start_offset: group.log_start_offset,
        last: group.end.before,
        end_offset: group.end.offset,
        commit: group.durable_commit(),
        epochs: group.epochs.as_slice().to_vec(),
        snapshot,
        replay: take_replay(io, group, image, at)?,
        quarantine: group.record.quarantine.map(|quarantine| Quarantine {
            first: quarantine.first,
            holes: group.damage.holes.clone(),
            guessed: group.guessed(),
            reaches_end: quarantine.reaches_end,
        }),
        torn,
    })
}

fn snapshot_of(group: &Group, image: &GroupImage) -> Option<Snapshot> {
    let end = group.end.before.index;
    let in_footers = image.files.iter().filter(|file| {
        let mut segments = group.segments.iter();
        segments.any(|segment| segment.sequence == file.sequence)
    });
    let newest = in_footers
        .filter_map(FileImage::snapshot)
        .filter(|snapshot| snapshot.at <= end)
        .max_by_key(|snapshot| snapshot.at);
    let from_base = || {
        (!group.base_state().is_empty()).then(|| Snapshot {
            at: group.start.before.index,
            state: group.base_state(),
        })
    };
    newest.cloned().or_else(from_base)
}

fn take_replay<S: Storage>(
    io: &mut Blocking<'_, S>,
    group: &Group,
    image: &mut GroupImage,
    at: LogIndex,
) -> Result<Vec<Replayed>, OpenError> {
    let mut replay: Vec<Replayed> = Vec::new();
    let first = group.segments.partition_point(|it| it.last() <= at);
    for file in &mut image.files {
        let body = std::mem::replace(&mut file.body, Body::Unread);
        let mut behind = group.segments[first..].iter();
        let Some(segment) = behind.find(|it| it.sequence == file.sequence) else {
            continue;
        };
        let mut entries = match body {
            Body::Unread => Vec::new(),
            Body::Scanned(scan) => scan.replay,
            Body::Sealed(_) => replay_of_sealed(io, group.id, file)?,
        };
        entries.retain(|entry| entry.id.index > at && segment.holds(entry.id.index));
        if replay.is_empty() {
            replay = entries;
        } else {
            replay.append(&mut entries);
        }
    }
    Ok(replay)
}

fn torn_tail(image: &GroupImage) -> Option<TornTail> {
    let torn = image.verdict.torn?;
    let file = image
        .files
        .iter()
        .find(|file| file.sequence == torn.sequence)?;
    let Body::Scanned(scan) = &file.body else {
        return None;
    };
    Some(TornTail {
        sequence: torn.sequence,
        index: torn.index,
        offset: scan.run_end,
        durable: image.verdict.durable,
        found_beyond: torn.found_beyond,
    })
}

/// The record of a group that the journals do not know.
pub(crate) fn blank_record(group: GroupId) -> GroupRecord {
    GroupRecord {
        group,
        sequence: 0,
        hard: HardState::default(),
        position: None,
        commit: LogIndex::ZERO,
        quarantine: None,
        dropped: false,
    }
}
