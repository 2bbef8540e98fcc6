//! Staging: promises and entries are checked, and wait in their order for the disk.

use highwater_record::Buffer;

use super::Group;
use super::gathered::InPlace;
use crate::config::BODY_BYTES_MAX;
use crate::entry::{Entry, EntryKind, HardState, NewEntry, Position};
use crate::error::{AppendError, HardStateError};
use crate::format::begin::Begin;
use crate::format::frame::{FrameHeader, FrameKind, LAG_NONE};
use crate::format::journal::QuarantineRecord;
use crate::ids::{Sequence, Term, WriteId};
use crate::scan::position_after;

/// Something that waits for its write.
#[derive(Debug)]
pub(crate) enum Staged {
    /// A file is to be begun.
    Begin(BeginPlan),
    /// An entry, with its header but for salt and watermark; with a lead, the longest that there can
    /// be, if its body is to be written from where it lies.
    Entry {
        write: WriteId,
        header: FrameHeader,
        body: Buffer,
    },
}

impl Staged {
    /// The oldest write that is not durable before this is.
    pub(crate) const fn first_write(&self) -> WriteId {
        match self {
            Staged::Begin(plan) => plan.first_write,
            Staged::Entry { write, .. } => *write,
        }
    }

    /// The write that it came with.
    pub(crate) const fn write(&self) -> WriteId {
        match self {
            Staged::Begin(plan) => plan.write,
            Staged::Entry { write, .. } => *write,
        }
    }
}

/// A `begin` to be written, and what it will hide.
#[derive(Debug)]
pub(crate) struct BeginPlan {
    pub(crate) write: WriteId,
    /// The oldest write that it stands for: it may have taken the place of another `begin` that
    /// was never written.
    pub(crate) first_write: WriteId,
    pub(crate) begin: Begin,
    /// Files that hold nothing of the log once it is durable.
    pub(crate) hides: Vec<Sequence>,
}

/// Promises.
impl Group {
    /// Stages promises for the journal.
    pub(crate) fn stage_hard_state(
        &mut self,
        write: WriteId,
        hard: HardState,
    ) -> Result<(), HardStateError> {
        let last = self.writes.last();
        if write <= last {
            return Err(HardStateError::WriteId { write, last });
        }
        let promised = self.record.hard;
        let revotes =
            hard.term == promised.term && promised.vote.is_some() && promised.vote != hard.vote;
        if hard.term < promised.term || hard.term > Term::MAX || revotes {
            return Err(HardStateError::Regressed {
                found: hard.term,
                promised: promised.term,
            });
        }
        self.record.hard = hard;
        self.writes.push_journal(write);
        Ok(())
    }

    /// Quarantines the log's end, as a promise: what is staged later waits for the journal.
    pub(crate) fn stage_quarantine(&mut self, write: WriteId) -> Result<(), HardStateError> {
        self.stage_hard_state(write, self.record.hard)?;
        let known = self.record.quarantine.map(|it| it.first);
        self.record.quarantine = Some(QuarantineRecord {
            first: known.unwrap_or(self.end.first()),
            reaches_end: true,
        });
        Ok(())
    }
}

/// Appends.
impl Group {
    /// Checks entries against the log's end and stages all of them, or none.
    pub(crate) fn stage_entries(
        &mut self,
        write: WriteId,
        entries: &[NewEntry],
        in_place: InPlace,
    ) -> Result<(), AppendError> {
        let last = self.writes.last();
        if write <= last {
            return Err(AppendError::WriteId { write, last });
        }
        let mut end = self.end;
        let mut headers = Vec::with_capacity(entries.len());
        for entry in entries {
            let header = self.header_after(&end, entry)?;
            end = position_after(&header);
            headers.push(header);
        }
        self.writes.push(write);
        for (entry, mut header) in entries.iter().zip(headers) {
            header.lead = in_place.lead_max(&entry.body);
            self.stage_entry(write, entry, header);
        }
        Ok(())
    }

    /// The header of the entry that comes next after `end`.
    fn header_after(&self, end: &Position, entry: &NewEntry) -> Result<FrameHeader, AppendError> {
        self.check_next(end, entry)?;
        let mut header = FrameHeader {
            body_crc: entry.body_crc,
            body_len: u32::try_from(entry.body.len()).expect("checked against its limit"),
            kind: FrameKind::from(entry.kind),
            salt: 0,
            index: entry.id.index,
            term: entry.id.term,
            offset_span: entry.offset_span,
            base_offset: entry.base_offset,
            chain: end.chain,
            watermark_lag: LAG_NONE,
            append_time: entry.append_time,
            lead: 0,
        };
        header.chain = header.chain_after(self.id, end.chain);
        match entry.chain {
            Some(expected) if expected != header.chain => Err(AppendError::Diverged {
                index: entry.id.index,
                expected,
                found: header.chain,
            }),
            _ => Ok(header),
        }
    }

    fn check_next(&self, end: &Position, entry: &NewEntry) -> Result<(), AppendError> {
        let index = entry.id.index;
        if index != end.first() {
            return Err(AppendError::NotContiguous {
                last: end.before.index,
                found: index,
            });
        }
        let promised = self.record.hard.term.min(Term::MAX);
        if entry.id.term < end.before.term || entry.id.term > promised {
            return Err(AppendError::Term {
                index,
                found: entry.id.term,
                last: end.before.term,
                promised,
            });
        }
        if entry.base_offset != end.offset {
            return Err(AppendError::Offset {
                index,
                found: entry.base_offset,
                expected: end.offset,
            });
        }
        let span = entry.offset_span;
        let fits = (entry.kind == EntryKind::Data) == (span > 0)
            && end.offset.checked_advance(u64::from(span)).is_some();
        if !fits {
            return Err(AppendError::Span { index, span });
        }
        let bytes = entry.body.len();
        if bytes > BODY_BYTES_MAX {
            return Err(AppendError::TooLarge {
                index,
                bytes,
                max: BODY_BYTES_MAX,
            });
        }
        Ok(())
    }

    fn stage_entry(&mut self, write: WriteId, entry: &NewEntry, header: FrameHeader) {
        self.end = position_after(&header);
        self.marks.push(&self.end);
        self.epochs.push(entry.id, entry.base_offset);
        self.unsynced_bytes += entry.body.len();
        self.cache.push(Entry {
            id: entry.id,
            kind: entry.kind,
            base_offset: entry.base_offset,
            offset_span: entry.offset_span,
            append_time: entry.append_time,
            chain: header.chain,
            body_crc: entry.body_crc,
            body: entry.body.clone(),
        });
        self.staged.push_back(Staged::Entry {
            write,
            header,
            body: entry.body.clone(),
        });
    }
}
