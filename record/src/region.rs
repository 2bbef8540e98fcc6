//! A stretch of address space from which buffers are cut, and which they go back to.
//!
//! Buffers of many sizes come and go here by the thousand a second. An allocator that serves the rest
//! of the program too keeps the gaps between those that stay: a node with a thousand partitions had
//! 270 MB of buffers and twice that of memory. Given back to the system each time, half a gigabyte
//! a second comes again page by page. Here neighbours that are free become one again at once, the
//! smallest gap that fits is taken, untouched memory last, and pages that were touched stay until they
//! are trimmed. Small buffers lie here too: with memory of their own, a node would keep the most that it
//! ever needed of both kinds. The last few of those lie aside whole, since the next request wants the
//! same sizes again.
#![expect(
    unsafe_code,
    reason = "memory that outlives whoever uses a part of it is asked from the system"
)]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

/// The huge pages of x86-64 and of most kernels for arm64, in bytes.
pub const HUGE_PAGE_BYTES: usize = 2 << 20;

/// How many parts lie aside, and how large each may be, in bytes.
const ASIDE_MAX: usize = 8;
const ASIDE_BYTES_MAX: usize = 64 << 10;

/// Address space, zeros at first, taken from the system as it is touched.
#[derive(Debug)]
pub(crate) struct Region {
    start: NonNull<u8>,
    len: usize,
    /// Of every part's address and length, in bytes.
    alignment: usize,
    free: Mutex<Free>,
}

/// What is free.
#[derive(Debug, Default)]
struct Free {
    /// Where, and how long. No two touch each other.
    gaps: BTreeMap<usize, usize>,
    /// The same, by length and then by place. Small writes leave thousands of small gaps, which nobody
    /// who needs more has to look at.
    by_len: BTreeSet<(usize, usize)>,
    /// Of each huge page up to the last that anything was given back in.
    pages: Vec<Freed>,
    /// Parts that are no gaps yet, the newest last: where, and how long.
    aside: VecDeque<(usize, usize)>,
    /// Nothing was ever taken from here on.
    untouched: usize,
}

/// When a part of a huge page was given back last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Freed {
    /// Never, or a trim has seen to it: the system has the page, or somebody has a part of it.
    LongAgo,
    BeforeLastTrim,
    SinceLastTrim,
}

impl Free {
    fn add(&mut self, at: usize, len: usize) {
        self.gaps.insert(at, len);
        self.by_len.insert((len, at));
    }

    fn remove(&mut self, at: usize, len: usize) {
        self.gaps.remove(&at);
        self.by_len.remove(&(len, at));
    }

    fn take(&mut self, bytes: usize) -> Option<usize> {
        if let Some(newest) = self.aside.iter().rposition(|&(_, len)| len == bytes) {
            return self.aside.remove(newest).map(|(at, _)| at);
        }
        let (len, at) = self.touched_gap(bytes).or_else(|| {
            self.leave_aside(0);
            let any = || self.gaps_for(bytes).next();
            self.touched_gap(bytes).or_else(any)
        })?;
        self.remove(at, len);
        if len > bytes {
            self.add(at + bytes, len - bytes);
        }
        self.untouched = self.untouched.max(at + bytes);
        Some(at)
    }

    /// Those that have so many bytes, the smallest first: how long, and where.
    fn gaps_for(&self, bytes: usize) -> impl Iterator<Item = (usize, usize)> {
        self.by_len.range((bytes, 0)..).copied()
    }

    /// The first of them in memory that was used before. At most one is passed over: the region's end.
    fn touched_gap(&self, bytes: usize) -> Option<(usize, usize)> {
        let mut gaps = self.gaps_for(bytes);
        gaps.find(|&(_, at)| at + bytes <= self.untouched)
    }

    fn give_back(&mut self, at: usize, bytes: usize) {
        if bytes > ASIDE_BYTES_MAX {
            return self.make_gap(at, bytes);
        }
        assert!(!self.aside.contains(&(at, bytes)), "given back twice");
        self.leave_aside(ASIDE_MAX - 1);
        self.aside.push_back((at, bytes));
    }

    /// Makes gaps of what lies aside, but for so many of the newest.
    fn leave_aside(&mut self, parts: usize) {
        while self.aside.len() > parts
            && let Some((at, bytes)) = self.aside.pop_front()
        {
            self.make_gap(at, bytes);
        }
    }

    fn make_gap(&mut self, at: usize, bytes: usize) {
        self.join(at, bytes);
        let pages = at / HUGE_PAGE_BYTES..(at + bytes).div_ceil(HUGE_PAGE_BYTES);
        if self.pages.len() < pages.end {
            self.pages.resize(pages.end, Freed::LongAgo);
        }
        self.pages[pages].fill(Freed::SinceLastTrim);
    }

    /// Makes a stretch free, and one with the gaps beside it.
    fn join(&mut self, at: usize, bytes: usize) {
        let (mut from, mut to) = (at, at + bytes);
        if let Some((&before, &len)) = self.gaps.range(..to).next_back() {
            assert!(before + len <= at, "given back twice");
            if before + len == at {
                from = before;
                self.remove(before, len);
            }
        }
        if let Some(&len) = self.gaps.get(&to) {
            self.remove(to, len);
            to += len;
        }
        self.add(from, to - from);
    }

    /// Takes a stretch out of its gap. Whether all of it was free.
    fn cut_out(&mut self, at: usize, bytes: usize) -> bool {
        let end = at + bytes;
        let gap = self.gaps.range(..=at).next_back();
        let Some((&from, &len)) = gap.filter(|&(from, len)| from + len >= end) else {
            return false;
        };
        self.remove(from, len);
        if from < at {
            self.add(from, at - from);
        }
        if end < from + len {
            self.add(end, from + len - end);
        }
        true
    }

    /// A trim looks at a huge page. Whether it has taken it, since it was free all the time since the last.
    fn take_unused(&mut self, page: usize) -> bool {
        let freed = self.pages[page];
        self.pages[page] = match freed {
            Freed::SinceLastTrim => Freed::BeforeLastTrim,
            Freed::BeforeLastTrim | Freed::LongAgo => Freed::LongAgo,
        };
        freed == Freed::BeforeLastTrim && self.cut_out(page * HUGE_PAGE_BYTES, HUGE_PAGE_BYTES)
    }
}

// SAFETY: a region is plain memory that no thread owns; it changes nothing of it that anybody has, and
// gives no byte to two at a time.
unsafe impl Send for Region {}
// SAFETY: as above; what changes is behind the mutex.
unsafe impl Sync for Region {}

impl Region {
    /// Address space for `len` bytes, or nothing if the system refuses it. An interpreter has none.
    /// `alignment` is a power of two, no larger than a huge page.
    ///
    /// What is larger than a huge page is made of whole ones: only such a mapping begins on the
    /// boundary of one (Linux 6.12 on).
    pub(crate) fn new(len: usize, alignment: usize) -> Option<Region> {
        let len = if len > HUGE_PAGE_BYTES {
            len.checked_next_multiple_of(HUGE_PAGE_BYTES)?
        } else {
            len - len % alignment
        };
        if len == 0 || cfg!(miri) {
            return None;
        }
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        // SAFETY: a new mapping, at an address that the system chooses.
        let start = unsafe { mmap_anonymous(std::ptr::null_mut(), len, access, flags) };
        let start = start.ok()?;
        // SAFETY: of the new mapping; it changes no byte.
        let advised = unsafe { madvise(start, len, Advice::LinuxHugepage) };
        // Without huge pages it is slower, and that is all.
        let _ = advised;
        let first = start.addr().next_multiple_of(alignment) - start.addr();
        let mut free = Free::default();
        free.add(first, len - first);
        Some(Region {
            start: NonNull::new(start.cast())?,
            len,
            alignment,
            free: Mutex::new(free),
        })
    }

    pub(crate) fn alignment(&self) -> usize {
        self.alignment
    }

    /// `bytes` that nobody else has, a multiple of the alignment; nothing if no gap is that
    /// large.
    pub(crate) fn take(&self, bytes: usize) -> Option<NonNull<u8>> {
        assert!(
            bytes > 0 && bytes.is_multiple_of(self.alignment),
            "a part of {bytes} bytes"
        );
        let at = self.free().take(bytes)?;
        // SAFETY: free ranges lie within the mapping.
        Some(unsafe { self.start.add(at) })
    }

    /// Takes back what [`take`](Region::take) gave, once.
    ///
    /// # Panics
    ///
    /// If it is no part of this region, or is seen to be free: a small one is held against the gaps only when it
    /// becomes one.
    pub(crate) fn give_back(&self, part: NonNull<u8>, bytes: usize) {
        let at = part.addr().get().wrapping_sub(self.start.addr().get());
        assert!(at < self.len && bytes <= self.len - at, "a part of another");
        self.free().give_back(at, bytes);
    }

    /// Gives the system those huge pages back that nobody has had a part of since the last trim; how many
    /// bytes that are. Less than a whole one would have it split, and put together again later.
    ///
    /// The lock is not held while the system works: that may wait for whoever maps a file.
    pub(crate) fn trim(&self) -> usize {
        self.free().leave_aside(0);
        let pages = self.free().pages.len();
        let mut released = 0;
        for page in (0..pages).filter(|&page| self.free().take_unused(page)) {
            let at = page * HUGE_PAGE_BYTES;
            // SAFETY: it was free, and free ranges lie within the mapping.
            let start = unsafe { self.start.add(at) }.as_ptr().cast();
            // SAFETY: the page was free and is taken, so nobody sees that its bytes become zeros. They
            // stay initialised: the mapping is private and anonymous (madvise(2)).
            let advised = unsafe { madvise(start, HUGE_PAGE_BYTES, Advice::LinuxDontNeed) };
            // It is refused where the process has locked its memory, and so wants to keep it.
            released += advised.map_or(0, |()| HUGE_PAGE_BYTES);
            self.free().join(at, HUGE_PAGE_BYTES);
        }
        released
    }

    fn free(&self) -> MutexGuard<'_, Free> {
        // Ranges are consistent between any two statements that can panic.
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: the mapping is this one's, and whoever had a part of it kept the region alive.
        let gone = unsafe { munmap(self.start.as_ptr().cast(), self.len) };
        debug_assert!(gone.is_ok(), "munmap: {gone:?}");
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    const PART: usize = 4096;

    #[test]
    fn of_gaps_that_fit_alike_the_lowest_is_taken() {
        let region = Region::new(10 * PART + 7, PART).unwrap();
        let parts: Vec<_> = (0..5).map(|_| region.take(2 * PART).unwrap()).collect();
        assert!(parts.is_sorted(), "side by side");
        assert_eq!(region.take(PART), None, "all is taken");
        region.give_back(parts[3], 2 * PART);
        region.give_back(parts[1], 2 * PART);
        assert_eq!(region.take(PART), Some(parts[1]));
        assert_eq!(region.take(2 * PART), Some(parts[3]));
        assert_eq!(region.take(2 * PART), None, "no gap is that large");
    }

    #[test]
    fn the_last_small_parts_come_again_newest_first() {
        let region = Region::new(HUGE_PAGE_BYTES, PART).unwrap();
        let take_all = || [PART; ASIDE_MAX + 2].map(|bytes| region.take(bytes).unwrap());
        let mut parts = take_all();
        parts.iter().for_each(|&it| region.give_back(it, PART));
        parts[2..].reverse();
        parts.rotate_left(2);
        assert_eq!(take_all(), parts, "the two oldest were a gap");
    }

    #[test]
    fn a_large_one_is_made_of_whole_huge_pages() {
        let region = Region::new(HUGE_PAGE_BYTES + PART, PART).unwrap();
        let first = region.take(HUGE_PAGE_BYTES).unwrap();
        let second = region.take(HUGE_PAGE_BYTES).unwrap();
        assert_eq!(second.addr().get() - first.addr().get(), HUGE_PAGE_BYTES);
        assert_eq!(region.take(PART), None);
    }

    #[test]
    fn neighbours_become_one_again() {
        let region = Region::new(8 * PART, PART).unwrap();
        let mut parts: Vec<_> = (0..8).map(|_| region.take(PART).unwrap()).collect();
        let whole = parts[0];
        fastrand::Rng::with_seed(1).shuffle(&mut parts);
        for part in parts {
            region.give_back(part, PART);
        }
        assert_eq!(region.take(8 * PART), Some(whole));
    }

    #[test]
    fn parts_do_not_overlap_and_lie_in_the_smallest_gap_that_fits() {
        let region = Region::new(64 * PART, PART).unwrap();
        // None of it is untouched.
        region.give_back(region.take(64 * PART).unwrap(), 64 * PART);
        let mut rng = fastrand::Rng::with_seed(2);
        let mut held: Vec<(NonNull<u8>, usize)> = Vec::new();
        for _ in 0..10_000 {
            if rng.bool() {
                let bytes = rng.usize(1..9) * PART;
                let are_all_gaps = rng.u8(..10) == 0;
                if are_all_gaps {
                    region.free().leave_aside(0);
                }
                let gaps = region.free().gaps.clone();
                let fitting = gaps.into_iter().filter(|&(_, len)| len >= bytes);
                let smallest = fitting.min_by_key(|&(_, len)| len);
                let part = region.take(bytes);
                let start = region.start.addr().get();
                let at = part.map(|part| part.addr().get() - start);
                if are_all_gaps {
                    assert_eq!(at, smallest.map(|(at, _)| at));
                }
                let Some(part) = part else {
                    continue;
                };
                let from = part.addr().get();
                let apart = |&(other, len): &(NonNull<u8>, usize)| {
                    let other = other.addr().get();
                    from + bytes <= other || other + len <= from
                };
                assert!(held.iter().all(apart));
                held.push((part, bytes));
            } else if !held.is_empty() {
                let (part, bytes) = held.swap_remove(rng.usize(..held.len()));
                region.give_back(part, bytes);
            }
        }
    }

    #[test]
    fn a_trim_takes_the_pages_that_were_free_since_the_last_one() {
        let region = Region::new(4 * HUGE_PAGE_BYTES, PART).unwrap();
        let [before, held, behind] = [HUGE_PAGE_BYTES + PART, PART, HUGE_PAGE_BYTES]
            .map(|bytes| (region.take(bytes).unwrap(), bytes));
        region.give_back(before.0, before.1);
        region.give_back(behind.0, behind.1);
        let trim = || region.trim() / HUGE_PAGE_BYTES;
        assert_eq!(trim(), 0, "all were used of late");
        region.give_back(region.take(PART).unwrap(), PART);
        assert_eq!(trim(), 1, "the third: the fourth was never used");
        assert_eq!([trim(), trim()], [1, 0], "the first, and none twice");
        region.give_back(held.0, held.1);
        assert_eq!([trim(), trim()], [0, 1], "the second");
        assert_eq!(region.take(4 * HUGE_PAGE_BYTES), Some(before.0));
    }

    #[test]
    #[should_panic(expected = "given back twice")]
    fn nothing_is_given_back_twice() {
        let region = Region::new(4 * PART, PART).unwrap();
        let part = region.take(PART).unwrap();
        region.give_back(part, PART);
        region.give_back(part, PART);
    }

    #[test]
    fn there_may_be_no_such_region() {
        assert!(Region::new(0, PART).is_none());
        assert!(Region::new(usize::MAX, PART).is_none());
    }
}
