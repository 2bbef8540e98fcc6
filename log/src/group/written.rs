//! What a footer says of a file's bytes, summed while they are laid out for the disk: a file that
//! one life has written from front to back need not be read again to be sealed.

use highwater_record::{Buffer, BufferMut, PartSums, crc32c, crc32c_combine};

use super::gathered::GatheredFrame;
use crate::format::footer::{RangeHash, VERIFIED_BLOCK};
use crate::format::frame::{FRAME_ALIGN, HEADER_LEN};
use crate::format::identity::FileIdentity;
use crate::ids::{GroupId, LogIndex};
use crate::ranges::add_to_range;

/// How much of small frames is summed at once, while it lies in the processor's cache.
const PIECE: usize = 32 << 10;

/// From which size on a body is taken by itself, in bytes: to put sums together takes as long as to sum
/// a thousand.
const LARGE_BODY: usize = 4 << 10;

const BLOCK: usize = VERIFIED_BLOCK as usize;

/// The sums of a file that is being written.
#[derive(Debug, Clone)]
pub(crate) struct WrittenSums {
    group: GroupId,
    /// The last entry that is in them.
    last: Option<LogIndex>,
    /// Where the last frame ends.
    position: u64,
    /// CRC-32C of each verified block that is whole.
    blocks: Vec<u32>,
    /// Of the block that is not.
    crc: u32,
    filled: usize,
    ranges: Vec<RangeHash>,
}

/// What a footer says of the bytes before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileSums {
    /// CRC-32C of each verified block.
    pub(crate) blocks: Vec<u32>,
    /// What the entries hash to.
    pub(crate) ranges: Vec<RangeHash>,
    /// Where the last entry's frame ends.
    pub(crate) data_end: u64,
}

impl WrittenSums {
    /// Of a file that holds its identity and nothing else.
    pub(crate) fn new(identity: &FileIdentity) -> WrittenSums {
        let mut sums = WrittenSums {
            group: identity.group,
            last: None,
            position: 0,
            blocks: Vec::new(),
            crc: 0,
            filled: 0,
            ranges: Vec::new(),
        };
        sums.bytes(&identity.encode());
        sums
    }

    /// Lays a frame out behind what the buffer holds. Sums what is there from `from` on, and moves
    /// that; of small frames, many at a time. What a large body was summed to when it came is taken
    /// for it, so that a scrub finds what became of it in memory, too.
    ///
    /// What of the body is not copied, since the disk takes it from where it lies, goes to `in_place`,
    /// with its place in the buffer.
    pub(crate) fn lay_out(
        &mut self,
        frame: &GatheredFrame,
        buffer: &mut BufferMut,
        from: &mut usize,
        in_place: &mut Vec<(usize, Buffer)>,
        align: usize,
    ) {
        let header = &frame.header;
        let blocks = frame.blocks(buffer.len(), align);
        buffer.extend_from_slice(&header.encode());
        buffer.put_zeros(usize::from(header.lead));
        if frame.in_place {
            self.sum(buffer, from);
            self.add_body(frame);
            buffer.extend_from_slice(&frame.body[..blocks.start]);
            in_place.push((buffer.len(), frame.body.slice(blocks.clone())));
            buffer.extend_from_slice(&frame.body[blocks.end..]);
            *from = buffer.len();
        } else if frame.body.len() < LARGE_BODY {
            buffer.extend_from_slice(&frame.body);
        } else {
            self.sum(buffer, from);
            self.lay_out_large(frame, buffer);
            *from = buffer.len();
        }
        if header.kind.entry().is_some() {
            add_to_range(&mut self.ranges, self.group, header);
            self.last = Some(header.index);
        }
        let padding = header.frame_len() - HEADER_LEN - header.body_range().end;
        assert!(
            padding < FRAME_ALIGN,
            "frames are padded to their alignment"
        );
        buffer.put_zeros(padding);
        if buffer.len() - *from >= PIECE {
            self.sum(buffer, from);
        }
    }

    fn lay_out_large(&mut self, frame: &GatheredFrame, buffer: &mut BufferMut) {
        let mut sums = BodySums::new(frame);
        let mut rest = &frame.body[..];
        while !rest.is_empty() {
            let (now, later) = rest.split_at(rest.len().min(BLOCK - self.filled));
            buffer.extend_past_caches(now);
            self.add(sums.take(now.len()), now.len());
            rest = later;
        }
    }

    /// Adds a body to the sums.
    fn add_body(&mut self, frame: &GatheredFrame) {
        let mut sums = BodySums::new(frame);
        let mut left = frame.body.len();
        while left > 0 {
            let now = left.min(BLOCK - self.filled);
            self.add(sums.take(now), now);
            left -= now;
        }
    }

    /// Sums what the buffer holds from `from` on, and moves that to its end.
    pub(crate) fn sum(&mut self, buffer: &BufferMut, from: &mut usize) {
        self.bytes(&buffer.as_slice()[*from..]);
        *from = buffer.len();
    }

    fn bytes(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, rest) = bytes.split_at(bytes.len().min(BLOCK - self.filled));
            self.add(crc32c(now), now.len());
            bytes = rest;
        }
    }

    /// Takes in what the next `len` bytes sum to, which end in the same block.
    fn add(&mut self, crc: u32, len: usize) {
        let wide = u64::try_from(len).expect("a length in memory");
        self.position += wide;
        self.crc = crc32c_combine(self.crc, crc, wide);
        self.filled += len;
        if self.filled == BLOCK {
            self.blocks.push(self.crc);
            (self.crc, self.filled) = (0, 0);
        }
    }

    /// The sums of the whole file, whose entries end with `last` and whose footer begins at
    /// `footer_at`; nothing if that is not what was written: some of it was taken back, or is by
    /// others.
    pub(crate) fn finish(mut self, last: LogIndex, footer_at: u64) -> Option<FileSums> {
        let padding = usize::try_from(footer_at.checked_sub(self.position)?).ok()?;
        if padding >= BLOCK || self.last.is_some_and(|written| written != last) {
            return None;
        }
        let data_end = self.position;
        self.bytes(&vec![0; padding]);
        if self.filled > 0 {
            self.blocks.push(self.crc);
        }
        Some(FileSums {
            blocks: self.blocks,
            ranges: self.ranges,
            data_end,
        })
    }

    /// Keeps no room for more.
    pub(crate) fn shrink(&mut self) {
        self.ranges.shrink_to_fit();
    }
}

/// The sums of a body's parts. It is not read for them as far as they follow from what was summed when
/// it came, and the last one follows from that of the whole body.
struct BodySums<'b> {
    parts: PartSums<'b>,
    /// Of all parts so far.
    before: u32,
    /// Of the whole body.
    whole: u32,
    /// Bytes that have not been asked for.
    left: usize,
}

impl<'b> BodySums<'b> {
    fn new(frame: &'b GatheredFrame) -> BodySums<'b> {
        BodySums {
            parts: frame.body.part_sums(),
            before: 0,
            whole: frame.header.body_crc,
            left: frame.body.len(),
        }
    }

    fn take(&mut self, len: usize) -> u32 {
        let wide = u64::try_from(len).expect("a length in memory");
        self.left -= len;
        if self.left == 0 {
            // crc(before, rest) is shift(crc(before)) ^ crc(rest).
            return crc32c_combine(self.before, self.whole, wide);
        }
        let sum = self.parts.take(len);
        self.before = crc32c_combine(self.before, sum, wide);
        sum
    }
}

#[cfg(test)]
mod tests {
    use highwater_record::Offset;

    use super::*;
    use crate::format::frame::{FrameHeader, FrameKind, LAG_NONE};
    use crate::ids::{Chain, ClusterId, Incarnation, Sequence, Term};

    const ALIGN: usize = 4096;

    fn frame(index: u64, body: Buffer) -> GatheredFrame {
        let header = FrameHeader {
            body_crc: body.crc32c(),
            body_len: u32::try_from(body.len()).expect("a small body"),
            kind: FrameKind::Control,
            salt: 7,
            index: LogIndex(index),
            term: Term(1),
            offset_span: 0,
            base_offset: Offset(0),
            chain: Chain::ZERO,
            watermark_lag: LAG_NONE,
            append_time: 0,
            lead: 0,
        };
        GatheredFrame {
            header,
            body,
            in_place: false,
        }
    }

    /// As received: summed while it came, some of it changed since, and no slice of the front.
    fn received(bytes: &[u8], rng: &mut fastrand::Rng) -> Buffer {
        let before = rng.usize(..200);
        let mut writer = BufferMut::unpooled(before + bytes.len(), 4096);
        writer.put_zeros(before);
        writer.extend_from_slice(bytes);
        writer.sum_written();
        let mut body = writer.freeze().slice(before..);
        if let Some(front) = body.sole_mut(0..bytes.len().min(21)) {
            front.fill(9);
        }
        body
    }

    #[test]
    fn blocks_sum_to_what_was_laid_out() {
        let identity = FileIdentity {
            first_frame: 4096,
            cluster: ClusterId([1; 16]),
            incarnation: Incarnation([2; 16]),
            group: GroupId(3),
            sequence: Sequence(1),
            salt: 7,
            size: 1 << 20,
            recycled: false,
        };
        let mut rng = fastrand::Rng::with_seed(5);
        for _ in 0..20 {
            let mut sums = WrittenSums::new(&identity);
            let mut file = identity.encode();
            for index in 1..30 {
                let longest = *rng.choice(&[10, 1_000, 300_000]).expect("there are three");
                let mut body = vec![0; rng.usize(..longest)];
                rng.fill(&mut body);
                let body = match rng.bool() {
                    true => received(&body, &mut rng),
                    false => Buffer::from(body),
                };
                let mut frame = frame(index, body);
                let head = file.len() % ALIGN;
                let is_large = frame.body.len() > 2 * ALIGN;
                if let Some(at) = frame.body.misalignment(ALIGN).filter(|_| is_large) {
                    let lead = (at + 2 * ALIGN - head - HEADER_LEN) % ALIGN;
                    frame.header.lead = u16::try_from(lead).expect("less than a block");
                    frame.in_place = true;
                }
                let mut buffer = BufferMut::unpooled(3 * ALIGN + frame.header.frame_len(), ALIGN);
                buffer.extend_from_slice(&file[file.len() - head..]);
                let (mut from, mut in_place) = (head, Vec::new());
                sums.lay_out(&frame, &mut buffer, &mut from, &mut in_place, ALIGN);
                sums.sum(&buffer, &mut from);
                let mut copied = head;
                for (at, blocks) in in_place {
                    assert!(blocks.is_aligned(ALIGN) && blocks.len() % ALIGN == 0);
                    assert_eq!(at % ALIGN, 0);
                    file.extend_from_slice(&buffer.as_slice()[copied..at]);
                    file.extend_from_slice(&blocks);
                    copied = at;
                }
                file.extend_from_slice(&buffer.as_slice()[copied..]);
            }
            let footer_at = file.len().next_multiple_of(4096);
            file.resize(footer_at, 0);
            let at = u64::try_from(footer_at).expect("a small file");
            let said = sums.finish(LogIndex(29), at).expect("one life wrote it");
            let read: Vec<u32> = file.chunks(BLOCK).map(crc32c).collect();
            assert_eq!(said.blocks, read);
        }
    }
}
