//! From bytes of a file to verified entries.

use highwater_record::{Buffer, Offset};

use super::{to_usize, u64_of};
use crate::entry::{Entry, EntryKind};
use crate::event::TimestampOffset;
use crate::format::frame::{FRAME_ALIGN, FrameHeader, HEADER_LEN, header_with_salt};
use crate::ids::LogIndex;
use crate::scan::{checked_body, timestamp_of};
use crate::store::bookmarks::Name;

/// Steps from frame to frame through bytes of a file.
pub(super) struct Walk<'a> {
    pub(super) bytes: &'a Buffer,
    pub(super) start: u64,
    pub(super) salt: u64,
    /// The last entry that may be given.
    pub(super) last: LogIndex,
    /// Where the next frame starts.
    pub(super) position: u64,
    /// Where the first header was that does not hold, of those that may be of the entry that is wanted.
    pub(super) bad_at: Option<u64>,
    /// The same of those that have turned out to be of earlier entries.
    pub(super) passed_bad_at: Option<u64>,
}

/// Which entries a read is for. It moves on with the walk.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) from: LogIndex,
    /// Those before the one that holds it are passed, by their headers alone.
    pub(super) offset: Option<Offset>,
    pub(super) max_bytes: usize,
}

impl Wanted {
    pub(super) fn name(&self) -> Name {
        self.offset.map_or(Name::Index(self.from), Name::Offset)
    }
}

pub(super) enum Walked {
    Entries(Vec<Entry>),
    Timestamp(Option<TimestampOffset>),
    /// So many bytes from the position on are needed.
    Needs(usize),
    /// The frame of this entry, at the position, does not verify.
    Bad(LogIndex),
}

impl Walk<'_> {
    /// Goes on with the entry at the position, if there is one and it is the one that is wanted.
    pub(super) fn resume(&self, wanted: &mut Wanted) -> bool {
        let header = self.header().flatten().filter(|it| {
            let names = [Name::Index(it.index), Name::Offset(it.base_offset)];
            it.kind.entry().is_some() && names.contains(&wanted.name())
        });
        wanted.from = header.map_or(wanted.from, |it| it.index);
        header.is_some()
    }

    pub(super) fn entries(&mut self, wanted: &mut Wanted) -> Walked {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0usize;
        loop {
            match self.step(wanted, !entries.is_empty()) {
                Step::Skip(len) => self.position += len,
                Step::Entry(entry, len) => {
                    bytes = bytes.saturating_add(entry.body.len());
                    if !entries.is_empty() && bytes > wanted.max_bytes {
                        return Walked::Entries(entries);
                    }
                    wanted.from = entry.id.index.next();
                    wanted.offset = wanted.offset.and(Some(entry.end_offset()));
                    let is_last = entry.id.index >= self.last;
                    entries.push(entry);
                    self.position += len;
                    if is_last || bytes >= wanted.max_bytes {
                        return Walked::Entries(entries);
                    }
                }
                // What was found is given; the rest is met by the next read.
                _ if !entries.is_empty() => return Walked::Entries(entries),
                Step::Short(len) => return Walked::Needs(len),
                Step::Bad => return Walked::Bad(wanted.from),
            }
        }
    }

    pub(super) fn timestamp(&mut self, timestamp: i64, log_start: Offset) -> Walked {
        loop {
            let Some(header) = self.header() else {
                return Walked::Needs(HEADER_LEN);
            };
            let Some(header) = header else {
                return Walked::Bad(LogIndex::ZERO);
            };
            if header.index > self.last {
                return Walked::Timestamp(None);
            }
            if let Some(kind) = header.kind.entry() {
                let Some(bytes) = self.behind_header(&header) else {
                    return Walked::Needs(header.frame_len());
                };
                let Some(body) = checked_body(&header, &bytes) else {
                    return Walked::Bad(header.index);
                };
                let found = timestamp_of(kind, body, header.append_time);
                let end = header.base_offset.advance(header.offset_span.into());
                if kind == EntryKind::Data && found >= timestamp && end > log_start {
                    return Walked::Timestamp(Some(TimestampOffset {
                        index: header.index,
                        offset: header.base_offset,
                        timestamp: found,
                    }));
                }
            }
            let is_last = header.index >= self.last && header.kind.entry().is_some();
            self.position += u64_of(header.frame_len());
            if is_last {
                return Walked::Timestamp(None);
            }
        }
    }

    /// The frame at the position: skipped if it is before what is wanted, else it must be that entry.
    fn step(&mut self, wanted: &mut Wanted, must_follow: bool) -> Step {
        let next = wanted.from;
        let header = match self.header() {
            None => return Step::Short(HEADER_LEN),
            Some(None) if must_follow => return Step::Bad,
            Some(None) => return self.pass_bad(),
            Some(Some(header)) => header,
        };
        let len = u64_of(header.frame_len());
        let Some(kind) = header.kind.entry().filter(|_| header.index >= next) else {
            return if must_follow {
                Step::Bad
            } else {
                Step::Skip(len)
            };
        };
        // Entries may be missing on the way to an offset, but not the one that holds it.
        let ahead = wanted
            .offset
            .filter(|&offset| !must_follow && header.base_offset <= offset);
        if (header.index != next && ahead.is_none()) || header.index > self.last {
            return Step::Bad;
        }
        wanted.from = header.index;
        self.passed_bad_at = self.passed_bad_at.or(self.bad_at.take());
        let end = header.base_offset.advance(header.offset_span.into());
        if ahead.is_some_and(|offset| end <= offset) {
            wanted.from = header.index.next();
            return Step::Skip(len);
        }
        let Some(bytes) = self.behind_header(&header) else {
            return Step::Short(header.frame_len());
        };
        if checked_body(&header, &bytes).is_none() && !mutant!(ReadUnchecked) {
            return Step::Bad;
        }
        Step::Entry(
            Entry {
                id: header.id(),
                kind,
                base_offset: header.base_offset,
                offset_span: header.offset_span,
                append_time: header.append_time,
                chain: header.chain,
                body_crc: header.body_crc,
                body: bytes.slice(header.body_range()),
            },
            len,
        )
    }

    /// Passes what is no frame, up to the next header: what lies behind a hole is good.
    fn pass_bad(&mut self) -> Step {
        self.bad_at.get_or_insert(self.position);
        let bytes = &self.bytes[self.at()..];
        let mut passed = FRAME_ALIGN;
        while let Some(candidate) = bytes.get(passed..).and_then(|it| it.first_chunk()) {
            if header_with_salt(candidate, self.salt).is_some() {
                break;
            }
            passed += FRAME_ALIGN;
        }
        Step::Skip(u64_of(passed))
    }

    /// The header at the position; nothing if the bytes end before, `Some(None)` if it does not
    /// hold.
    fn header(&self) -> Option<Option<FrameHeader>> {
        let at = self.at();
        let bytes = self.bytes.get(at..)?.first_chunk::<HEADER_LEN>()?;
        Some(header_with_salt(bytes, self.salt))
    }

    /// What lies behind the header, up to the frame's end; nothing if the bytes end before.
    fn behind_header(&self, header: &FrameHeader) -> Option<Buffer> {
        let at = self.at();
        let end = at.checked_add(header.frame_len())?;
        (end <= self.bytes.len()).then(|| self.bytes.slice(at + HEADER_LEN..end))
    }

    fn at(&self) -> usize {
        to_usize(self.position.saturating_sub(self.start))
    }
}

enum Step {
    Skip(u64),
    Entry(Entry, u64),
    Short(usize),
    Bad,
}
