//! Whether a group has its unsealed files open, and when it can do without. Who may is decided by the
//! [store](crate::store::descriptors).

use std::time::Duration;

use super::Group;
use super::last_block::LastBlock;
use super::next::Need;
use super::segment::SegmentState;
use crate::ids::Sequence;
use crate::prepare::{Preparing, Zeroing};
use crate::storage::FileId;

/// A group's leave to keep files open for writing. It goes through these in their order, and begins again when it
/// closes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    /// It has none, and the files that it writes are closed.
    None,
    /// It waits for one.
    Awaited,
    /// It has one, and files to open.
    Granted,
    /// One of them is being opened. Until then it keeps its name.
    Opening,
    /// They are open.
    Unused,
    /// It has written since.
    Used,
}

impl Permit {
    /// Whether its files may be written, zeroed, made longer or followed by others.
    pub(crate) const fn is_ready(self) -> bool {
        matches!(self, Permit::Unused | Permit::Used)
    }
}

impl Group {
    /// Whether the disk could be asked for something that takes a permit.
    pub(crate) fn wants_permit(&self, now: Duration, align: u64) -> bool {
        let wants = match self.need(now, align) {
            Need::Nothing => false,
            Need::File(_) => !matches!(self.preparing, Preparing::NoSpace(at) if now < at),
            Need::LastBlock | Need::Write => true,
        };
        wants || self.wants_file_ahead(now)
    }

    /// Whether another group may have its permit. Not before it has got something done with it, or groups could open
    /// and close files in turns for ever.
    pub(crate) fn can_give_way(&self, now: Duration, align: u64) -> bool {
        let has_had_its_turn = match self.permit {
            Permit::None | Permit::Awaited | Permit::Opening => false,
            Permit::Granted | Permit::Unused => !self.wants_permit(now, align),
            Permit::Used => true,
        };
        has_had_its_turn && !self.is_at_work_on_files()
    }

    fn is_at_work_on_files(&self) -> bool {
        let prepares = match &self.preparing {
            Preparing::Making(_) | Preparing::Growing { .. } => true,
            Preparing::Ready(next) => next.zeroing != Zeroing::No,
            Preparing::Idle | Preparing::NoSpace(_) => false,
        };
        let last_block = self.active.as_ref().map(|active| &active.last_block);
        let reads_back = matches!(last_block, Some(LastBlock::Reading(_)));
        prepares || reads_back || self.in_flight.is_some() || self.next.is_some()
    }

    /// Gives its permit up, and has its unsealed files closed. A seal closes its own when it ends.
    pub(crate) fn give_way(&mut self) {
        self.permit = Permit::None;
        let active = self.active.as_mut().and_then(|active| active.file.take());
        let next = self.preparing.ready_mut().and_then(|next| next.file.take());
        let sealing = self.chores.sealing;
        let unsealed = self.segments.iter_mut().filter(|it| match it.state {
            SegmentState::Active => true,
            SegmentState::Closed => !sealing,
            SegmentState::Sealed => false,
        });
        let of_segments = unsealed.filter_map(|segment| segment.file.take());
        let others = of_segments.filter(|&file| Some(file) != active);
        let files = others.chain(active).chain(next);
        self.chores.to_close.extend(files);
    }

    /// One of the files that it writes, or will, and has closed.
    pub(crate) fn file_to_open(&self) -> Option<Sequence> {
        let active = self.active.as_ref().filter(|it| it.file.is_none());
        let next = self.preparing.ready().filter(|it| it.file.is_none());
        let next = next.map(|next| next.identity.sequence);
        active.map(|active| active.sequence).or(next)
    }

    /// The [file to open](Group::file_to_open) is open.
    pub(crate) fn reopened(&mut self, sequence: Sequence, file: FileId) {
        let Some(active) = self.active.as_mut().filter(|it| it.sequence == sequence) else {
            let next = self.preparing.ready_mut();
            next.expect("it is the one or the other").file = Some(file);
            return;
        };
        active.file = Some(file);
        // A cut or a base may have taken it out of the log, and a read may have opened it too.
        let segment = self.segment_mut(sequence);
        if let Some(of_reads) = segment.and_then(|segment| segment.file.replace(file)) {
            self.chores.to_close.push(of_reads);
        }
    }
}
