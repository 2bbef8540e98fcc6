//! A write: frames one behind the other, and which bodies the disk takes from where they lie.

use std::ops::Range;

use highwater_record::Buffer;

use super::stage::BeginPlan;
use crate::format::begin::Begin;
use crate::format::frame::{FrameHeader, FrameKind, HEADER_LEN};
use crate::ids::WriteId;

/// Frames that go to the disk in one write.
#[derive(Debug)]
pub(crate) struct Gathered {
    pub(super) first_write: WriteId,
    /// Where in the file the first frame starts.
    start: u64,
    /// How many bytes the file still has room for.
    room: u64,
    pub(crate) frames: Vec<GatheredFrame>,
    /// How many bytes the frames take up.
    bytes: usize,
    /// How many they would, each with the longest lead: what the memory for them was counted by.
    bytes_max: usize,
    /// How many more bodies may be written from where they lie.
    in_place_left: usize,
    pub(super) begin: Option<BeginPlan>,
}

/// A frame of a write.
#[derive(Debug)]
pub(crate) struct GatheredFrame {
    pub(crate) header: FrameHeader,
    pub(crate) body: Buffer,
    /// Whether the disk takes its body from where it lies, but for the ends.
    pub(crate) in_place: bool,
}

impl GatheredFrame {
    /// What of the body the disk takes from where it lies, if the frame starts `at` bytes behind a
    /// multiple of `align` in the file: whole blocks of it.
    pub(crate) fn blocks(&self, at: usize, align: usize) -> Range<usize> {
        if !self.in_place {
            return 0..0;
        }
        let body = at + HEADER_LEN + usize::from(self.header.lead);
        let first = (body.next_multiple_of(align) - body).min(self.body.len());
        let whole = (self.body.len() - first) / align * align;
        first..first + whole
    }
}

/// How many times its own size a body may keep in the cache. A follower that is behind gets frames of somewhat
/// more than four batches of a MiB, and has least time to copy them.
const PINNED_TIMES_MAX: usize = 8;

/// Which bodies the disk takes from where they lie in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InPlace {
    /// What all that it is handed is aligned to.
    pub(crate) align: usize,
    /// Not those of fewer bytes.
    pub(crate) bytes_min: usize,
}

impl InPlace {
    /// The longest lead of a frame with this body; 0 if that is to be copied: it is small, or small
    /// beside the memory that it would keep in the cache, or that lies anywhere.
    pub(super) fn lead_max(self, body: &Buffer) -> u16 {
        let is_worth =
            body.len() >= self.bytes_min && body.pinned_bytes() / PINNED_TIMES_MAX <= body.len();
        match body.misalignment(self.align) {
            Some(_) if is_worth => u16::try_from(self.align - 1).unwrap_or(0),
            _ => 0,
        }
    }
}

/// How many pieces one entry makes at most: its body, if that is taken from where it lies, one before it
/// and one behind. The last of these is the first of the next entry.
pub(super) const PIECES_OF_ENTRY: usize = 3;

/// A write in its pieces.
pub(super) fn pieces(copied: &Buffer, in_place: &[(usize, Buffer)]) -> Vec<Buffer> {
    let mut pieces = Vec::with_capacity(2 * in_place.len() + 1);
    let mut from = 0;
    for (at, blocks) in in_place {
        pieces.push(copied.slice(from..*at));
        pieces.push(blocks.clone());
        from = *at;
    }
    pieces.push(copied.slice(from..));
    pieces.retain(|piece| !piece.is_empty());
    pieces
}

impl Gathered {
    /// Without a frame, for a file that is written from `start` on and has so much room, in so many
    /// pieces at most.
    pub(super) fn new(first_write: WriteId, start: u64, room: u64, pieces: usize) -> Gathered {
        Gathered {
            first_write,
            start,
            room,
            frames: Vec::new(),
            bytes: 0,
            bytes_max: 0,
            in_place_left: (pieces - 1) / (PIECES_OF_ENTRY - 1),
            begin: None,
        }
    }

    /// Whether an entry fits into the file, and into a write of `limit` bytes unless it is the first.
    pub(super) fn has_room_for(&self, header: &FrameHeader, limit: usize) -> bool {
        let bytes = self.bytes_max + header.frame_len();
        let fits = u64_of(bytes) <= self.room;
        let holds_entry = self
            .frames
            .iter()
            .any(|frame| frame.header.kind != FrameKind::Begin);
        let has_piece = header.lead == 0 || self.in_place_left > 0;
        fits && has_piece && (bytes <= limit || !holds_entry)
    }

    pub(super) fn push_begin(&mut self, begin: &Begin, salt: u64) {
        let body = begin.encode_body();
        let header = begin.header(salt, &body);
        self.push(header, Buffer::from(body));
    }

    pub(super) fn push(&mut self, header: FrameHeader, body: Buffer) {
        self.bytes += header.frame_len();
        self.bytes_max += header.frame_len();
        self.frames.push(GatheredFrame {
            header,
            body,
            in_place: false,
        });
    }

    /// Adds an entry whose body is to be written from where it lies: its lead makes it lie in the file
    /// as far behind a block's boundary as in memory.
    pub(super) fn push_in_place(&mut self, mut header: FrameHeader, body: Buffer, align: usize) {
        self.bytes_max += header.frame_len();
        self.in_place_left -= 1;
        let in_memory = body.misalignment(align).expect("that was asked before");
        let at = (self.start + u64_of(self.bytes)) % u64_of(align);
        let at = usize::try_from(at).expect("less than a block");
        let lead = (in_memory + align - (at + HEADER_LEN) % align) % align;
        header.lead = u16::try_from(lead).expect("no longer than what it was staged with");
        let mut frame = GatheredFrame {
            header,
            body,
            in_place: true,
        };
        if frame.blocks(at, align).is_empty() {
            frame.header.lead = 0;
            frame.in_place = false;
        }
        self.bytes += frame.header.frame_len();
        self.frames.push(frame);
    }

    /// How many entries the write holds.
    pub(crate) fn entries(&self) -> u64 {
        let entries = self
            .frames
            .iter()
            .filter(|frame| frame.header.kind.entry().is_some());
        u64_of(entries.count())
    }
}

fn u64_of(len: usize) -> u64 {
    u64::try_from(len).expect("a length in memory fits into 64 bits")
}
