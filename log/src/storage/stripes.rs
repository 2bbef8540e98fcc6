//! The memory of a large write, cut so that its long stretches begin on round offsets of the file.
//!
//! A disk is told of a write as a list of *segments*: stretches of memory without a gap. A virtual disk may take one
//! much faster that begins on a multiple of 64 KiB, wherever the write as a whole begins (`docs/performance.md`,
//! "Stripes"). A log's writes begin anywhere. To hand the kernel two vectors in the place of one is no use, since it
//! joins what lies side by side. So the one block before such an offset is taken from a copy, which lies elsewhere:
//!
//! ```text
//! file      |     stripe     |     stripe     |     stripe     |
//! before          [ a segment ..............................]
//! after           [....][copy][ a segment ..................]
//! ```
//!
//! The same bytes go to the same places, in one write. Other disks pay for two more segments.

use std::ops::Range;

use highwater_record::{Buffer, HUGE_PAGE_BYTES};

use super::PIECES_MAX;

/// What a long segment is to begin on a multiple of, in bytes. More gains nothing.
const STRIPE_BYTES: usize = 64 << 10;

/// The shortest segment that is worth a copy, in bytes.
pub(super) const SEGMENT_BYTES_MIN: usize = 2 * STRIPE_BYTES;

/// The same bytes as `pieces`, which go to `offset`, in at most [`PIECES_MAX`] pieces. All are aligned to `block`,
/// before and after.
pub(super) fn cut(mut offset: u64, pieces: Vec<Buffer>, block: usize) -> Vec<Buffer> {
    if pieces.iter().all(|piece| piece.len() <= SEGMENT_BYTES_MIN) {
        return pieces;
    }
    let mut cuts_left = (PIECES_MAX - pieces.len()) / 2;
    let mut all = Vec::with_capacity(3 * pieces.len());
    for piece in pieces {
        let stretches = stretches(piece.as_ptr().addr(), piece.len());
        let cuts = stretches.filter_map(|stretch| first_stripe(offset, stretch));
        let mut from = 0;
        for at in cuts.take(cuts_left) {
            if from < at - block {
                all.push(piece.slice(from..at - block));
            }
            all.push(Buffer::aligned_copy(&piece[at - block..at], block));
            cuts_left -= 1;
            from = at;
        }
        offset += piece.len() as u64;
        all.push(piece.slice(from..));
    }
    all
}

/// The parts of a piece that lie in one huge page each. The next page may be anywhere in the machine's memory.
fn stretches(address: usize, len: usize) -> impl Iterator<Item = Range<usize>> {
    let pages = address / HUGE_PAGE_BYTES..(address + len).div_ceil(HUGE_PAGE_BYTES);
    let start = move |page: usize| (page * HUGE_PAGE_BYTES).saturating_sub(address).min(len);
    pages.map(move |page| start(page)..start(page + 1))
}

/// Where in a piece that goes to `offset` a stretch is to be cut, if that is of use.
fn first_stripe(offset: u64, stretch: Range<usize>) -> Option<usize> {
    let stripe = (offset + stretch.start as u64).next_multiple_of(STRIPE_BYTES as u64);
    let at = usize::try_from(stripe - offset).ok()?;
    (stretch.start < at && at + SEGMENT_BYTES_MIN <= stretch.end).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;
    const BLOCK: usize = 4 * KIB;

    /// Three huge pages of noise.
    fn memory() -> Buffer {
        let mut noise = vec![0; 4 * HUGE_PAGE_BYTES];
        fastrand::Rng::with_seed(1).fill(&mut noise);
        let memory = Buffer::aligned_copy(&noise, BLOCK);
        let start = memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        memory.slice(start..start + 3 * HUGE_PAGE_BYTES)
    }

    /// The pieces that come of one, all in KiB; a copy has a star.
    fn cut_one(offset: usize, piece: Range<usize>) -> String {
        let memory = memory();
        let piece = memory.slice(piece.start * KIB..piece.end * KIB);
        let pieces = cut((offset * KIB) as u64, vec![piece], BLOCK);
        let show = |piece: &Buffer| match piece.block() == memory.block() {
            true => format!("{}", piece.len() / KIB),
            false => format!("{}*", piece.len() / KIB),
        };
        pieces.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn one_block_is_copied_so_that_the_rest_begins_on_a_stripe() {
        assert_eq!(cut_one(12, 0..1024), "48 4* 972");
        assert_eq!(cut_one(124, 8..1032), "4* 1020");
    }

    #[test]
    fn what_begins_on_a_stripe_or_is_short_stays_whole() {
        assert_eq!(cut_one(128, 8..1032), "1024");
        assert_eq!(cut_one(12, 0..176), "176");
        assert_eq!(cut_one(12, 0..180), "48 4* 128");
    }

    #[test]
    fn each_huge_page_is_cut_by_itself() {
        assert_eq!(cut_one(0, 1548..2572), "508 4* 512");
        assert_eq!(cut_one(4, 1548..2572), "56 4* 444 4* 516");
        assert_eq!(cut_one(12, 1548..2572), "48 4* 972");
    }

    #[test]
    fn there_are_never_more_pieces_than_a_system_call_takes() {
        let piece = memory().slice(..256 * KIB);
        for (before, after) in [(300, 900), (400, 1024), (1023, 1023), (1024, 1024)] {
            assert_eq!(cut(4096, vec![piece.clone(); before], BLOCK).len(), after);
        }
    }

    #[test]
    fn the_bytes_stay_the_same_and_aligned() {
        let memory = memory();
        let bytes = |all: &[Buffer]| all.iter().map(|it| &it[..]).collect::<Vec<_>>().concat();
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let block = 512 << random.u32(..9);
            let blocks = memory.len() / block / 2;
            let offset = random.u64(..1 << 24) * block as u64;
            let piece = |_| {
                let start = random.usize(..blocks);
                let len = 1 + (random.usize(..blocks) >> random.u32(..6));
                memory.slice(start * block..(start + len) * block)
            };
            let before: Vec<Buffer> = (0..=seed % 4).map(piece).collect();
            let after = cut(offset, before.clone(), block);
            assert!(bytes(&before) == bytes(&after), "seed {seed}");
            for piece in after {
                let is_aligned = (piece.as_ptr().addr() | piece.len()).is_multiple_of(block);
                assert!(is_aligned && !piece.is_empty(), "seed {seed}");
            }
        }
    }
}
