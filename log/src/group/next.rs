//! The next write: whether there is one, which file it needs, and what goes into it of all that is staged.

use std::time::Duration;

use highwater_record::{Buffer, OnDemand};

use super::descriptors::Permit;
use super::gathered::{Gathered, PIECES_OF_ENTRY, pieces};
use super::last_block::LastBlock;
use super::stage::{BeginPlan, Staged};
use super::write::Write;
use super::{Active, Group};
use crate::config::WRITE_BYTES_MAX;
use crate::format::begin::{Begin, Reason};
use crate::format::frame::{FRAME_ALIGN, FrameHeader, FrameKind, HEADER_LEN, frame_len};
use crate::group::segment::{Segment, SegmentState};
use crate::group::written::WrittenSums;
use crate::ids::{Sequence, WriteId};
use crate::points::Points;
use crate::prepare::{ASKED_AHEAD, GROWN_BYTES_MAX, IDLE_AFTER, Prepared, Preparing};
use crate::scan::{position_after, timestamp_of};
use crate::storage::PIECES_MAX;
use crate::store::tail::Shared;

/// What a group has for the disk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing, or it must wait: a write is in flight, or a term is not durable yet.
    Nothing,
    /// A file of at least this size, in bytes behind its identity.
    File(u64),
    /// The [last block](LastBlock) of the file that is being written.
    LastBlock,
    /// A write can be made.
    Write,
}

impl Group {
    /// What the disk is to be asked for.
    pub(crate) fn need(&self, now: Duration, align: u64) -> Need {
        if self.in_flight.is_some() {
            return Need::Nothing;
        }
        if self.next.is_some() {
            return Need::Write;
        }
        let front = self.staged.front();
        if front.is_none_or(|front| self.is_held_back(front.write())) {
            return Need::Nothing;
        }
        let Some(first_write) = self.bytes_of_first_write(now) else {
            return match self.active.as_ref().map(|active| &active.last_block) {
                Some(LastBlock::Held(_)) => Need::Write,
                _ => Need::LastBlock,
            };
        };
        match self.preparing.ready() {
            Some(next) if next.room() >= first_write && next.may_be_written() => Need::Write,
            _ => Need::File(first_write.next_multiple_of(align)),
        }
    }

    /// Whether promises that came before it are not durable yet.
    fn is_held_back(&self, write: WriteId) -> bool {
        let journal = self.writes.journal_front();
        journal.is_some_and(|journal| journal < write) && !mutant!(EntriesBeforeTerm)
    }

    /// Whether bodies that have to be copied wait behind the write in flight, so many bytes at least, and
    /// the next write can take them already.
    pub(crate) fn has_much_to_copy(&self, now: Duration, bytes_min: usize) -> bool {
        let (Some(in_flight), Some(Staged::Entry { header, .. })) =
            (&self.in_flight, self.staged.front())
        else {
            return false;
        };
        let laid_out = in_flight.body_bytes + self.next.as_ref().map_or(0, |it| it.body_bytes);
        header.lead == 0 && self.unsynced_bytes - laid_out >= bytes_min && self.next_takes_more(now)
    }

    /// Whether the first of what is staged may follow what is laid out, in the same file and in the next
    /// write.
    pub(crate) fn next_takes_more(&self, now: Duration) -> bool {
        let Some(Staged::Entry { write, header, .. }) = self.staged.front() else {
            return false;
        };
        header.frame_len() <= self.bytes_left()
            && PIECES_OF_ENTRY <= self.pieces_left()
            && !self.is_held_back(*write)
            && self.bytes_of_first_write(now).is_none()
    }

    /// How many more bytes the next write may have.
    pub(crate) fn bytes_left(&self) -> usize {
        WRITE_BYTES_MAX.saturating_sub(self.next.as_ref().map_or(0, |it| it.bytes()))
    }

    fn pieces_left(&self) -> usize {
        PIECES_MAX - self.next.as_ref().map_or(0, |it| it.data.len())
    }

    /// How many bytes the next write needs at least behind a new file's identity; nothing if
    /// it goes into the file that is being written.
    fn bytes_of_first_write(&self, now: Duration) -> Option<u64> {
        let front = self.staged.front()?;
        let (begin_len, entry) = match (front, &self.active) {
            (Staged::Begin(plan), _) => (begin_len(&plan.begin), self.staged.get(1)),
            (entry, Some(active)) if !self.must_roll(active, entry, now) => return None,
            (entry, Some(_)) => (
                begin_len(&self.begin_at(self.submitted, Reason::Roll)),
                Some(entry),
            ),
            (entry, None) => (
                begin_len(&self.begin_at(self.submitted, Reason::Cut)),
                Some(entry),
            ),
        };
        let entry_len = match entry {
            Some(Staged::Entry { header, .. }) => u64_of(header.frame_len()),
            Some(Staged::Begin(_)) | None => 0,
        };
        Some(begin_len + entry_len)
    }

    fn must_roll(&self, active: &Active, entry: &Staged, now: Duration) -> bool {
        let Staged::Entry { header, .. } = entry else {
            return false;
        };
        let full = active.position + u64_of(header.frame_len()) > active.len;
        full || self.must_leave(active, now)
    }

    /// Whether the file takes nothing more, whatever room it has.
    fn must_leave(&self, active: &Active, now: Duration) -> bool {
        let aged = now.saturating_sub(active.begun_at) >= self.config.segment_age;
        aged || active.last_block.is_lost() || self.is_damaged(active.sequence)
    }

    /// Whether a file has a hole, or may have one. Only a file that is left can be repaired.
    fn is_damaged(&self, sequence: Sequence) -> bool {
        self.has_hole_in(sequence) || self.damage.suspects.contains(&sequence)
    }

    /// Leaves a damaged file that no write is there to leave: the next may be days away. Gives whether it has.
    pub(crate) fn leave_damaged_file(&mut self) -> bool {
        let active = self.active.as_ref();
        let is_damaged = active.is_some_and(|it| self.is_damaged(it.sequence));
        is_damaged && self.is_idle() && !self.dropping && self.leave_file()
    }

    /// The length of the file that is being written if it grows by so many bytes, or as far as it may.
    /// Nothing if it has grown before, or what comes next would need another file all the same.
    pub(crate) fn grown_len(&self, now: Duration, by: u64, align: u64) -> Option<u64> {
        let may_grow = |active: &&Active| !active.has_grown && !active.is_longer;
        let active = self.active.as_deref().filter(may_grow)?;
        let most = self.config.segment_bytes.min(GROWN_BYTES_MAX);
        let len = (active.len + by).min(most.next_multiple_of(align));
        let next = match self.staged.front() {
            Some(Staged::Entry { header, .. }) => u64_of(header.frame_len()),
            Some(Staged::Begin(_)) | None => 0,
        };
        let helps = len > active.len && len >= active.position + next;
        (helps && !self.has_staged_begin() && !self.must_leave(active, now)).then_some(len)
    }

    /// The file that is being written has grown.
    pub(crate) fn grew(&mut self) {
        let by = std::mem::replace(&mut self.preparing, Preparing::Idle).bytes();
        self.no_space = false;
        let active = self.active.as_mut();
        let active = active.expect("no file is left while it grows");
        active.len += by;
        active.has_grown = true;
        let (sequence, len) = (active.sequence, active.len);
        // A cut or a base may have taken it out of the log meanwhile.
        if let Some(segment) = self.segment_mut(sequence) {
            segment.len = len;
        }
    }

    /// Whether more room is better made now than when it is needed. Not while nothing is
    /// written, since it may just have been given up; but who was refused for want of room is let in
    /// again when there is one.
    pub(crate) fn wants_file_ahead(&self, now: Duration) -> bool {
        let ahead = self.active.as_ref().is_some_and(|active| {
            let part = active.len / ASKED_AHEAD;
            match active.has_grown {
                true => active.len - active.position < part,
                false => active.position > part,
            }
        });
        let wanted = !self.is_idle() || self.no_space;
        ahead && wanted && self.preparing.can_start(now) && !self.dropping
    }

    /// Lets go of the file that would be begun next, if the group has been idle for long: others
    /// need the room.
    pub(crate) fn give_up_next_file(&mut self, now: Duration) -> bool {
        self.is_idle() && now >= self.idle_since + IDLE_AFTER && self.let_go_of_next_file()
    }

    /// Leaves the file that is being written and lets go of the next, unless the disk is at work on them.
    pub(crate) fn finish_files(&mut self) {
        assert!(self.is_idle(), "no write needs them");
        self.let_go_of_next_file();
        self.leave_file();
    }

    /// Closes the file that is being written while no write needs it, if it can. Gives whether it has.
    fn leave_file(&mut self) -> bool {
        // A start does not look for its owner's state in the footer of a last file without entries.
        let has_entries = self.segments.last().is_some_and(|it| it.end != it.start);
        let grows = matches!(self.preparing, Preparing::Growing { .. });
        let can = has_entries && !grows && self.permit != Permit::Opening;
        if can {
            self.close_active();
        }
        can
    }

    /// Nothing of the log is in it, so nothing has to be durable before.
    fn let_go_of_next_file(&mut self) -> bool {
        let next = self.preparing.ready().filter(|next| next.may_be_written());
        let next = next.filter(|_| self.permit != Permit::Opening);
        if next.is_none() || self.dropping || self.record.quarantine.is_some() {
            return false;
        }
        let next = self.preparing.take().expect("it is ready");
        self.chores.to_close.extend(next.file);
        // The next one has its number again: a gap would say that a `begin` was lost, if the power fails
        // before there is one.
        self.next_sequence = next.identity.sequence;
        self.chores.given_up = Some(next.identity.sequence);
        self.hide(vec![next.identity.sequence]);
        true
    }

    /// A file was unlinked, durably.
    pub(crate) fn unlinked(&mut self) {
        let chores = &mut *self.chores;
        chores.unlinking = false;
        chores.given_up = chores.given_up.filter(|it| chores.hidden.contains(it));
    }

    /// Whether more of the next file is to be zeroed now.
    pub(crate) fn wants_zeros(&self) -> bool {
        match (&self.active, self.preparing.ready()) {
            (Some(active), Some(next)) => {
                next.wants_zeros(active.len, active.position) && !self.dropping
            }
            _ => false,
        }
    }

    /// How much memory the next write needs at most, for all but what it takes from where it lies:
    /// whole blocks, and the first one with what is written of it already. `limit` is that of
    /// [`gather`](Group::gather).
    pub(crate) fn copied_bytes(&self, now: Duration, align: usize, limit: usize) -> usize {
        let begins = self.bytes_of_first_write(now).is_some();
        let (head, mut bytes, room) = match (&self.active, self.preparing.ready()) {
            (_, Some(prepared)) if begins => (0, self.begin_bytes(), prepared.room()),
            (Some(active), _) => (
                active.last_block.bytes().len(),
                0,
                active.len - active.position,
            ),
            (None, _) => return 0,
        };
        let mut copied = head + bytes;
        let mut holds_entry = false;
        for staged in self.staged.iter() {
            if let Staged::Entry { header, .. } = staged {
                let next = bytes + header.frame_len();
                let fits = u64_of(next) <= room && (next <= limit || !holds_entry);
                if !fits {
                    break;
                }
                bytes = next;
                copied += match header.lead {
                    0 => header.frame_len(),
                    // The header with its lead, and what of the body shares blocks with others.
                    _ => HEADER_LEN + FRAME_ALIGN + 3 * align,
                };
                holds_entry = true;
            }
        }
        copied.next_multiple_of(align)
    }

    /// How many bytes the next `begin` takes up.
    fn begin_bytes(&self) -> usize {
        let begin = match self.staged.front() {
            Some(Staged::Begin(plan)) => plan.begin.body_len(),
            _ => self.begin_at(self.submitted, Reason::Cut).body_len(),
        };
        frame_len(begin)
    }

    /// Gathers frames for the next write: up to `limit` bytes, or one larger entry. [`need`](Group::need)
    /// said that it can be made, or [`next_takes_more`](Group::next_takes_more) that it can go on.
    pub(crate) fn gather(&mut self, now: Duration, align: usize, limit: usize) -> Gathered {
        let begin = self.next_begin(now);
        if begin.is_some() {
            self.close_active();
        }
        let begin = begin.map(|plan| self.begin_file(plan, now));
        let active = self.active.as_ref().expect("a file was begun");
        let first_write = begin.as_ref().map_or_else(
            || {
                let front = self.staged.front();
                front.expect("there is something to write").first_write()
            },
            |plan| plan.first_write,
        );
        let room = active.len - active.position;
        let mut gathered = Gathered::new(first_write, active.position, room, self.pieces_left());
        if let Some(plan) = begin {
            gathered.push_begin(&plan.begin, active.salt);
            gathered.begin = Some(plan);
        }
        while let Some(Staged::Entry { write, header, .. }) = self.staged.front() {
            if self.is_held_back(*write) || !gathered.has_room_for(header, limit) {
                break;
            }
            let Some(Staged::Entry { header, body, .. }) = self.staged.pop_front() else {
                unreachable!("the front was an entry");
            };
            match header.lead {
                0 => gathered.push(header, body),
                _ => gathered.push_in_place(header, body, align),
            }
        }
        self.stamp(&mut gathered);
        gathered
    }

    /// The `begin` that the next write starts with, if it starts a file.
    fn next_begin(&mut self, now: Duration) -> Option<BeginPlan> {
        let front = self.staged.front().expect("there is something to write");
        let write = front.write();
        let reason = match (front, &self.active) {
            (Staged::Begin(_), _) => None,
            (entry, Some(active)) if self.must_roll(active, entry, now) => Some(Reason::Roll),
            (_, Some(_)) => return None,
            (_, None) => Some(Reason::Cut),
        };
        let mut plan = match reason {
            Some(reason) => BeginPlan {
                write,
                first_write: write,
                begin: self.begin_at(self.submitted, reason),
                hides: Vec::new(),
            },
            None => match self.staged.pop_front() {
                Some(Staged::Begin(plan)) => plan,
                _ => unreachable!("the front was a begin"),
            },
        };
        plan.hides.append(&mut self.chores.unused);
        Some(plan)
    }

    /// Leaves the file that was being written; closes it if it holds nothing of the log any
    /// more.
    fn close_active(&mut self) {
        let Some(active) = self.active.take() else {
            return;
        };
        match self.segment_mut(active.sequence) {
            Some(segment) => {
                segment.state = SegmentState::Closed;
                // Without them the seal reads the file, and finds what is wrong with it.
                segment.sums = (!active.last_block.is_lost()).then(|| Box::new(active.sums));
            }
            None => self.chores.to_close.extend(active.file),
        }
    }

    /// Starts to write the file that was prepared.
    fn begin_file(&mut self, plan: BeginPlan, now: Duration) -> BeginPlan {
        let prepared: Prepared = self.preparing.take().expect("a file is ready");
        let identity = prepared.identity;
        let first_frame = u64::from(identity.first_frame);
        let start = plan.begin.start;
        assert_eq!(start, self.submitted, "a file begins where the log ends");
        self.segments.push(Segment {
            group: self.id,
            sequence: identity.sequence,
            salt: identity.salt,
            first_frame,
            len: identity.size,
            recycled: identity.recycled,
            was_written: prepared.was_written,
            reason: plan.begin.reason,
            start,
            end: start,
            points: Points::new(identity.size),
            written_end: first_frame,
            state: SegmentState::Active,
            protected: false,
            file: prepared.file,
            reads: OnDemand::default(),
            snapshot_at: None,
            announced: false,
            sums: None,
        });
        self.active = Some(Box::new(Active {
            sequence: identity.sequence,
            file: prepared.file,
            salt: identity.salt,
            len: prepared.end,
            is_longer: prepared.end < identity.size,
            position: first_frame,
            has_grown: false,
            last_block: LastBlock::Held(Vec::new()),
            sums: WrittenSums::new(&identity),
            writes: 0,
            begun_at: now,
        }));
        plan
    }

    /// Stamps the salt, and the watermark: what is synced when the write is submitted, which is not before
    /// the one in flight is durable.
    fn stamp(&self, gathered: &mut Gathered) {
        let active = self.active.as_ref().expect("a file was begun");
        let in_flight = self.in_flight.as_ref().and_then(|write| write.through);
        let synced = in_flight.map_or(self.synced, |through| through.before.index);
        let is_first = gathered.begin.is_some();
        for frame in &mut gathered.frames {
            frame.header.salt = active.salt;
            let claims = !is_first || mutant!(BeginClaims);
            if frame.header.kind != FrameKind::Begin && claims {
                let synced = if mutant!(WriteClaimsItself) {
                    frame.header.index.before()
                } else {
                    synced
                };
                frame.header.watermark_lag = FrameHeader::lag(frame.header.index, synced);
            }
        }
    }

    /// Adds gathered frames to the next write, and notes where their entries lie, in memory and on disk.
    /// `copied` holds `head` bytes that were there before, then the frames but for what of them is
    /// `in_place`, then zeros.
    pub(crate) fn laid_out(
        &mut self,
        gathered: Gathered,
        copied: &Buffer,
        in_place: &[(usize, Buffer)],
        head: usize,
        align: usize,
    ) {
        let active = self.active.as_mut().expect("a file was begun");
        let file_offset = active.position - u64_of(head);
        let mut position = active.position;
        let mut at = head;
        let mut body_bytes = 0;
        let segment = self
            .segments
            .iter_mut()
            .rfind(|segment| segment.sequence == active.sequence);
        let segment = segment.expect("the file that is being written is among the files");
        for frame in &gathered.frames {
            let header = &frame.header;
            if let Some(kind) = header.kind.entry() {
                body_bytes += header.body_len();
                let timestamp = timestamp_of(kind, &frame.body, header.append_time);
                segment.points.push(header, position, timestamp);
                if !frame.in_place {
                    let body = at + HEADER_LEN..at + HEADER_LEN + header.body_len();
                    self.cache.replace_body(header.index, copied.slice(body));
                }
                self.submitted = position_after(header);
            }
            at += header.frame_len() - frame.blocks(at, align).len();
            position += u64_of(header.frame_len());
        }
        segment.end = self.submitted;
        segment.written_end = position;
        active.position = position;
        active.writes += u64::from(self.next.is_none());
        active.last_block.replace(&copied[at - at % align..at]);
        let shared = in_place.iter().map(|(_, blocks)| Shared::of(blocks));
        let write = Write {
            sequence: active.sequence,
            first_write: gathered.first_write,
            through: Some(self.submitted),
            entries: gathered.entries(),
            begin: gathered.begin,
            body_bytes,
            buffer_bytes: copied.pinned_bytes(),
            shared: shared.collect(),
            data: pieces(copied, in_place),
            file: active.open_file(),
            offset: file_offset,
            again: false,
        };
        match &mut self.next {
            Some(next) => next.extend(write),
            None => self.next = Some(Box::new(write)),
        }
    }

    /// Notes that the next write is on its way, if anything of it is laid out.
    pub(crate) fn submit(&mut self) -> Option<&Write> {
        assert!(self.in_flight.is_none(), "one write at a time");
        self.in_flight = self.next.take();
        self.in_flight.as_deref()
    }
}

fn begin_len(begin: &Begin) -> u64 {
    u64_of(frame_len(begin.body_len()))
}

fn u64_of(len: usize) -> u64 {
    u64::try_from(len).expect("a length in memory fits into 64 bits")
}
