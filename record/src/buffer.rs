//! Memory that records lie in: pooled, block-aligned, refcounted, charged to a budget.
//!
//! A [`BufferMut`] has one writer. What it has written it can [`share`](BufferMut::share) as
//! [`Buffer`]s, refcounted and immutable from then on, while the writer goes on behind them and
//! in the gaps it has not shared: so the body of a frame may travel to followers while the
//! frame's header, stamped when the write is submitted, is still missing. When the last handle
//! is dropped the memory goes back to its [`BufferPool`], since fresh memory must be faulted in
//! page by page and costs more than the copy into it.
//!
//! # Why this is sound
//!
//! All memory is initialised when it is allocated (zeros, or what an earlier buffer left) and stays so, hence reading any of it
//! is defined, if not always meaningful. One allocation is seen through many handles; no `&mut`
//! ever covers a byte that a `Buffer` may see:
//!
//! - `Buffer`s only read. Each covers bytes inside a range that its writer has frozen.
//! - `BufferMut` is not `Clone`; it writes only bytes that are not frozen, and only through
//!   slices made of raw pointers, for just those bytes.
//! - Frozen bytes stay frozen as long as a second handle lives that may see them: the set of frozen
//!   ranges only grows, and the memory is changed by [`Buffer::sole_mut`] and recycled by the last one
//!   only. All the handles on a block can be [set apart](Buffer::set_apart), if no two see the same
//!   byte: then each stretch has its own last one.
#![expect(
    unsafe_code,
    reason = "bytes of one allocation are shared and written at once, at disjoint ranges; \
              aligned memory needs the allocator's interface, and cold memory the processor's"
)]

mod apart;
mod block;
mod caches;

use std::fmt;
use std::ops::{Bound, Deref, Range, RangeBounds};
use std::ptr::NonNull;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::budget::{Budget, BudgetExhausted};
use crate::crc::{PIECE_BYTES, PartSums, crc32c_append};
use crate::frozen::Frozen;
use crate::region::Region;
use apart::Apart;
use block::{Allocation, Block};
pub(crate) use caches::prefetch;

/// The smallest alignment of pooled memory, in bytes: a page, and a block of most disks.
pub const ALIGNMENT_MIN: usize = 4096;

/// The largest alignment of pooled memory, in bytes.
pub const ALIGNMENT_MAX: usize = 1 << 20;

/// The largest single buffer, in bytes; whoever asks for more is refused as if the budget
/// were exhausted.
pub const BUFFER_BYTES_MAX: usize = 1 << 30;

/// From which capacity on a buffer is not kept in the processor's caches while it is filled, in bytes. A
/// smaller one is full at once, and read right after.
const COLD_BYTES_MIN: usize = 128 << 10;

/// Aligned memory by size classes, reused when its last handle is dropped.
///
/// Cheap to clone; clones share their memory.
///
/// ```
/// use highwater_record::{Budget, BufferPool};
///
/// let pool = BufferPool::new(Budget::new(1 << 20), 4096);
/// let mut writer = pool.get(10_000).expect("the budget is empty");
/// writer.put_zeros(64);                       // the header is not known yet
/// writer.extend_from_slice(b"body");
/// let body = writer.share(64..68);            // already on its way
/// writer.write_at(0, &[7; 64]);               // the gap in front is still ours
/// assert_eq!(&body[..], b"body");
/// assert!(writer.freeze().is_aligned(4096));
/// ```
#[derive(Clone)]
pub struct BufferPool {
    shared: Arc<PoolShared>,
}

struct PoolShared {
    budget: Budget,
    alignment: usize,
    /// Where buffers are cut from: a quarter more than the budget allows, for gaps that are too small
    /// for what is wanted. Where there is no other, or no region, the heap serves.
    region: OnceLock<Option<Arc<Region>>>,
}

impl BufferPool {
    /// A pool that charges `budget` and aligns to `alignment` bytes, raised to
    /// [`ALIGNMENT_MIN`].
    ///
    /// # Panics
    ///
    /// If `alignment` is no power of two or above [`ALIGNMENT_MAX`].
    #[must_use]
    pub fn new(budget: Budget, alignment: usize) -> BufferPool {
        assert!(
            alignment.is_power_of_two(),
            "alignment {alignment} is no power of two"
        );
        assert!(
            alignment <= ALIGNMENT_MAX,
            "alignment {alignment} too large"
        );
        BufferPool {
            shared: Arc::new(PoolShared {
                budget,
                alignment: alignment.max(ALIGNMENT_MIN),
                region: OnceLock::new(),
            }),
        }
    }

    /// The budget that this pool charges.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.shared.budget
    }

    /// How its memory is aligned, in bytes.
    #[must_use]
    pub fn alignment(&self) -> usize {
        self.shared.alignment
    }

    /// An empty buffer with room for at least `capacity` bytes.
    ///
    /// # Errors
    ///
    /// [`BudgetExhausted`] if the size class does not fit into the budget, is above
    /// [`BUFFER_BYTES_MAX`], or if the system refuses the memory.
    pub fn get(&self, capacity: usize) -> Result<BufferMut, BudgetExhausted> {
        let budget = &self.shared.budget;
        if capacity > BUFFER_BYTES_MAX {
            return Err(budget.exhausted(capacity, budget.used()));
        }
        let bytes = size_class(capacity, self.shared.alignment);
        let charge = budget.charge(bytes)?;
        let allocation = self.shared.take(bytes);
        let allocation = allocation.ok_or_else(|| budget.exhausted(bytes, budget.used()))?;
        Ok(BufferMut::over(Block::new(allocation, Some(charge))))
    }

    /// An empty buffer with room for at least `capacity` bytes behind `headroom` bytes that
    /// [`BufferMut::prepend`] may fill later.
    ///
    /// # Errors
    ///
    /// As [`get`](BufferPool::get).
    pub fn get_with_headroom(
        &self,
        headroom: usize,
        capacity: usize,
    ) -> Result<BufferMut, BudgetExhausted> {
        let total = headroom.saturating_add(capacity);
        Ok(self.get(total)?.with_headroom(headroom))
    }

    /// Gives the system back what no buffer has used since the last trim, in stretches of 2 MiB; how many
    /// bytes that are. A pool that is never trimmed keeps the most that it ever needed.
    ///
    /// It may block in the system; others can take and drop buffers meanwhile.
    pub fn trim(&self) -> usize {
        let region = self.shared.region.get().and_then(Option::as_ref);
        region.map_or(0, |region| region.trim())
    }
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferPool")
            .field("alignment", &self.shared.alignment)
            .field("budget", &self.shared.budget)
            .finish()
    }
}

impl PoolShared {
    fn take(&self, bytes: usize) -> Option<Allocation> {
        let region = self.region.get_or_init(|| {
            let limit = self.budget.limit();
            Region::new(limit.saturating_add(limit / 4), self.alignment).map(Arc::new)
        });
        let part = region
            .as_ref()
            .and_then(|it| Allocation::part_of(it, bytes));
        part.or_else(|| Allocation::new(bytes, self.alignment))
    }
}

/// The size class of `bytes`: four classes a doubling, so at most a quarter is wasted, and a
/// multiple of `alignment`.
fn size_class(bytes: usize, alignment: usize) -> usize {
    let bytes = bytes.max(1);
    let step = (bytes.next_power_of_two() / 8).max(alignment);
    bytes.next_multiple_of(step)
}

/// The only writer of a stretch of pooled memory.
///
/// Positions count from 0, the first byte behind the headroom. Bytes below
/// [`len`](BufferMut::len) are written; they are frozen once they have been shared, and until
/// then may be written again. The capacity never changes.
pub struct BufferMut {
    block: Arc<Block>,
    /// Where position 0 lies in the block.
    origin: usize,
    /// Where the first prepended byte lies; `front <= origin <= end <= block.size()`.
    front: usize,
    /// Where the first byte that was never written lies.
    end: usize,
    /// What has been shared, in block coordinates, within `front..end`.
    frozen: Frozen,
    /// Of the block's first pieces, which are frozen.
    sums: Vec<Option<u32>>,
    /// How far bytes are summed, and frozen: those pieces, and perhaps a part of the next.
    summed: usize,
    /// Of that part.
    open_sum: u32,
}

impl BufferMut {
    /// A buffer of its own memory, charged to nobody: for tests and tools.
    ///
    /// # Panics
    ///
    /// If `alignment` is no power of two, `capacity` is above [`BUFFER_BYTES_MAX`], or the
    /// system has no memory.
    #[must_use]
    pub fn unpooled(capacity: usize, alignment: usize) -> BufferMut {
        assert!(
            capacity <= BUFFER_BYTES_MAX,
            "{capacity} bytes are too many"
        );
        let bytes = capacity.max(1).next_multiple_of(alignment);
        let allocation = Allocation::new(bytes, alignment).expect("the system has memory");
        BufferMut::over(Block::new(allocation, None))
    }

    fn over(block: Block) -> BufferMut {
        BufferMut {
            block: Arc::new(block),
            origin: 0,
            front: 0,
            end: 0,
            frozen: Frozen::default(),
            sums: Vec::new(),
            summed: 0,
            open_sum: 0,
        }
    }

    /// Keeps `bytes` in front of position 0 for [`prepend`](BufferMut::prepend).
    ///
    /// # Panics
    ///
    /// If something was written already, or the block is smaller.
    #[must_use]
    pub fn with_headroom(mut self, bytes: usize) -> BufferMut {
        assert_eq!(self.front, self.end, "headroom comes before the first byte");
        assert!(
            bytes <= self.block.size() - self.end,
            "headroom of {bytes} bytes exceeds the buffer"
        );
        let origin = self.end + bytes;
        (self.origin, self.front, self.end) = (origin, origin, origin);
        self
    }

    /// How many bytes have been written behind the headroom.
    #[must_use]
    pub fn len(&self) -> usize {
        self.end - self.origin
    }

    /// Whether nothing has been written behind the headroom.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many bytes fit behind the headroom in all.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.block.size() - self.origin
    }

    /// How many more bytes fit at the end.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.block.size() - self.end
    }

    /// How many more bytes fit in front.
    #[must_use]
    pub fn headroom(&self) -> usize {
        self.front
    }

    /// Everything written behind the headroom, frozen or not.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.read(self.origin..self.end)
    }

    /// Appends `bytes`.
    ///
    /// # Panics
    ///
    /// If they do not fit; ask [`remaining`](BufferMut::remaining) first.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.spare_mut()[..bytes.len()].copy_from_slice(bytes);
        self.end += bytes.len();
    }

    /// Appends `bytes` past the processor's caches, or on an older one without waiting for these. That is faster where
    /// the buffer lies in none of them; whoever reads the bytes next may have them from main memory.
    ///
    /// # Panics
    ///
    /// If they do not fit.
    pub fn extend_past_caches(&mut self, bytes: &[u8]) {
        caches::copy_past(&mut self.spare_mut()[..bytes.len()], bytes);
        self.end += bytes.len();
    }

    /// Appends `bytes` and [sums](BufferMut::sum_written) them. Into a large buffer, 16 KiB and more go
    /// [past the caches](BufferMut::extend_past_caches), and are summed on their way, all of them.
    ///
    /// # Panics
    ///
    /// If they do not fit.
    pub fn extend_summed(&mut self, bytes: &[u8]) {
        if self.origin != 0 || self.capacity() < COLD_BYTES_MIN || bytes.len() < PIECE_BYTES {
            self.extend_from_slice(bytes);
            return self.sum_written();
        }
        self.sum_written();
        self.sum_up_to(self.end);
        let (first, later) = bytes.split_at(self.piece_end() - self.end);
        let parts = std::iter::once(first).chain(later.chunks(PIECE_BYTES));
        let before = self.open_sum;
        let sums = caches::copy_past_summed(self.spare_mut(), parts.clone(), before);
        for (part, sum) in parts.zip(sums) {
            self.end += part.len();
            self.note_sum(self.end, sum);
        }
    }

    /// Sums what was written since the last time, as far as it fills whole pieces, for
    /// [`Buffer::crc32c`]: right behind the write it costs a fraction of what reading the memory
    /// again does. What is summed is frozen. Behind a headroom nothing is.
    pub fn sum_written(&mut self) {
        while self.origin == 0 && self.piece_end() <= self.end {
            self.sum_up_to(self.piece_end());
        }
    }

    /// Where the first piece ends that has no sum yet.
    fn piece_end(&self) -> usize {
        (self.sums.len() + 1) * PIECE_BYTES
    }

    /// Sums on, within that piece.
    fn sum_up_to(&mut self, end: usize) {
        if self.summed < end {
            let sum = crc32c_append(self.open_sum, self.read(self.summed..end));
            self.note_sum(end, sum);
        }
    }

    /// Notes the sum of that piece as far as `end`, and freezes it so far.
    fn note_sum(&mut self, end: usize, sum: u32) {
        self.frozen.insert(self.summed..end);
        (self.summed, self.open_sum) = (end, sum);
        if end == self.piece_end() {
            self.sums.push(Some(std::mem::take(&mut self.open_sum)));
        }
    }

    /// Takes over what the first bytes of another are, and their sums, in the place of its own.
    ///
    /// # Panics
    ///
    /// If something was written already, or they do not fit.
    pub fn begin_with(&mut self, other: &BufferMut) {
        assert!(self.front == self.end, "something was written already");
        match self.capacity() < COLD_BYTES_MIN {
            true => self.extend_from_slice(other.as_slice()),
            false => self.extend_past_caches(other.as_slice()),
        }
        if self.origin == 0 && other.origin == 0 {
            self.sums.clone_from(&other.sums);
            (self.summed, self.open_sum) = (other.summed, other.open_sum);
            self.frozen.insert(0..self.summed);
        }
    }

    /// Appends `count` zeros: padding, or a gap for [`write_at`](BufferMut::write_at).
    ///
    /// # Panics
    ///
    /// If they do not fit.
    pub fn put_zeros(&mut self, count: usize) {
        self.spare_mut()[..count].fill(0);
        self.end += count;
    }

    /// The room at the end, to be read into and then taken over by
    /// [`advance`](BufferMut::advance). It holds arbitrary bytes of earlier use.
    #[must_use]
    pub fn spare_mut(&mut self) -> &mut [u8] {
        let range = self.end..self.block.size();
        self.write(range)
    }

    /// Takes the first `count` bytes of [`spare_mut`](BufferMut::spare_mut) over as written.
    ///
    /// # Panics
    ///
    /// If there are fewer.
    pub fn advance(&mut self, count: usize) {
        assert!(
            count <= self.remaining(),
            "advanced by {count} bytes over {} bytes of room",
            self.remaining()
        );
        self.end += count;
    }

    /// Writes `bytes` over written but not frozen ones, from `position` on.
    ///
    /// # Panics
    ///
    /// If a byte of them was never written or is frozen.
    pub fn write_at(&mut self, position: usize, bytes: &[u8]) {
        let end = position
            .checked_add(bytes.len())
            .expect("a slice ends below the end of memory");
        self.unshared_mut(position..end).copy_from_slice(bytes);
    }

    /// The bytes of `range`, written but not frozen.
    ///
    /// # Panics
    ///
    /// If a byte of them was never written or is frozen.
    #[must_use]
    pub fn unshared_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        let range = self.in_block(range);
        self.write(range)
    }

    /// Puts `bytes` in front of everything, into the headroom.
    ///
    /// # Panics
    ///
    /// If the headroom is smaller.
    pub fn prepend(&mut self, bytes: &[u8]) {
        assert!(
            bytes.len() <= self.front,
            "{} bytes prepended to a headroom of {}",
            bytes.len(),
            self.front
        );
        let front = self.front - bytes.len();
        self.write(front..self.front).copy_from_slice(bytes);
        self.front = front;
    }

    /// Freezes `range` and gives a handle on it. Ranges may be shared again and may overlap.
    ///
    /// # Panics
    ///
    /// If a byte of them was never written.
    #[must_use]
    pub fn share(&mut self, range: Range<usize>) -> Buffer {
        let range = self.in_block(range);
        self.share_block(range)
    }

    /// Everything written, prepended bytes first.
    #[must_use]
    pub fn freeze(mut self) -> Buffer {
        if !self.sums.is_empty() {
            let sums = std::mem::take(&mut self.sums);
            let first = self.block.sums.set(sums.into());
            first.expect("a block is frozen once, by its only writer");
        }
        // Without a writer all bytes are frozen.
        Buffer::of_block(self.block, self.front..self.end)
    }

    fn share_block(&mut self, range: Range<usize>) -> Buffer {
        self.frozen.insert(range.clone());
        Buffer::of_block(Arc::clone(&self.block), range)
    }

    /// A written range of positions in block coordinates.
    fn in_block(&self, range: Range<usize>) -> Range<usize> {
        assert!(
            range.start <= range.end && range.end <= self.len(),
            "{range:?} is not within the {} bytes written",
            self.len()
        );
        self.origin + range.start..self.origin + range.end
    }

    fn read(&self, range: Range<usize>) -> &[u8] {
        assert!(range.end <= self.block.size());
        let start = self.block.at(range.start);
        // SAFETY: the range lies within the block, asserted, whose memory is initialised and
        // lives as long as `self.block`. It is written only by this `BufferMut`, through
        // `&mut self`, which the returned borrow excludes.
        unsafe { std::slice::from_raw_parts(start.as_ptr(), range.len()) }
    }

    fn write(&mut self, range: Range<usize>) -> &mut [u8] {
        assert!(range.end <= self.block.size());
        assert!(
            !self.frozen.overlaps(&range),
            "bytes {range:?} of a block are written after they were shared"
        );
        let start = self.block.at(range.start);
        // SAFETY: the range lies within the block, asserted, whose memory is initialised and
        // lives as long as `self.block`. No `Buffer` covers a byte of it, since `Buffer`s
        // cover frozen bytes only and none of these is frozen, asserted; no other writer
        // exists, and `&mut self` excludes every slice made by this one.
        unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), range.len()) }
    }
}

impl fmt::Debug for BufferMut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferMut")
            .field("len", &self.len())
            .field("capacity", &self.capacity())
            .field("frozen", &self.frozen.ranges)
            .finish()
    }
}

/// Which block of memory a [`Buffer`] is a part of. When the last one that is has been dropped, another
/// block may have the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BlockId(usize);

/// A refcounted, immutable stretch of bytes.
///
/// A clone or a slice costs a counter, no copy. It keeps its whole block alive and charged:
/// see [`pinned_bytes`](Buffer::pinned_bytes).
#[derive(Clone)]
pub struct Buffer {
    inner: Inner,
}

#[derive(Clone)]
enum Inner {
    Block {
        /// First byte, in `block`'s memory; all `len` bytes are frozen.
        start: NonNull<u8>,
        len: usize,
        block: Arc<Block>,
        /// Set if this and its clones and slices are the only ones that see a stretch of the block.
        apart: Option<Arc<Apart>>,
    },
    Bytes(Bytes),
}

// SAFETY: a `Buffer` only reads its bytes, which nobody writes any more (they are frozen), and
// its other parts are `Send`; `start` is just an address in memory that `block` keeps alive.
unsafe impl Send for Buffer {}
// SAFETY: as above; reading from several threads at once is fine.
unsafe impl Sync for Buffer {}

impl Buffer {
    /// No bytes.
    #[must_use]
    pub const fn new() -> Buffer {
        Buffer {
            inner: Inner::Bytes(Bytes::new()),
        }
    }

    /// A copy of `bytes` in memory of its own, aligned to `alignment`, charged to nobody: for
    /// tests and tools.
    ///
    /// # Panics
    ///
    /// As [`BufferMut::unpooled`].
    #[must_use]
    pub fn aligned_copy(bytes: &[u8], alignment: usize) -> Buffer {
        let mut copy = BufferMut::unpooled(bytes.len(), alignment);
        copy.extend_from_slice(bytes);
        copy.freeze()
    }

    /// Bytes that something else keeps, such as a mapped file.
    #[must_use]
    pub fn from_owner<T: AsRef<[u8]> + Send + 'static>(owner: T) -> Buffer {
        Buffer::from(Bytes::from_owner(owner))
    }

    /// The bytes of `range`, to be changed in place, if this is the only handle on any part of its
    /// block, or of the stretch of it that was [set apart](Buffer::set_apart).
    ///
    /// What others keep, such as [`Bytes`], cannot be changed.
    ///
    /// # Panics
    ///
    /// If the range is not within the buffer.
    pub fn sole_mut(&mut self, range: Range<usize>) -> Option<&mut [u8]> {
        let range = resolve(range, self.len());
        let Inner::Block {
            start,
            block,
            apart,
            ..
        } = &mut self.inner
        else {
            return None;
        };
        // SAFETY: the range lies within this buffer's `len` bytes, which are all of one allocation.
        let first = unsafe { start.add(range.start) };
        let mut at = first.addr().get() - block.at(0).addr().get();
        let sums = match apart {
            Some(apart) => {
                let apart = Arc::get_mut(apart)?;
                at -= apart.from;
                Some(&mut apart.sums)
            }
            None => Arc::get_mut(block)?.sums.get_mut(),
        };
        if let Some(sums) = sums {
            let pieces = at / PIECE_BYTES..(at + range.len()).div_ceil(PIECE_BYTES).min(sums.len());
            if let Some(changed) = sums.get_mut(pieces) {
                changed.fill(None);
            }
        }
        // SAFETY: these bytes lie in the block's memory, which `block` keeps alive. No other
        // `Buffer` and no `BufferMut` sees them: either this is the block's only handle, since each is
        // counted; or it is the only one of those that descend from a handle that was set apart, which
        // are counted too, and then there was no `BufferMut` and nobody else had any of these bytes.
        // `&mut self` excludes every slice made by this one, and that another is made of it while the
        // returned borrow lasts.
        Some(unsafe { std::slice::from_raw_parts_mut(first.as_ptr(), range.len()) })
    }

    /// The bytes of `range` of this buffer, without a copy.
    ///
    /// # Panics
    ///
    /// If the range is not within the buffer.
    #[must_use]
    pub fn slice(&self, range: impl RangeBounds<usize>) -> Buffer {
        let range = resolve(range, self.len());
        let inner = match &self.inner {
            Inner::Bytes(bytes) => Inner::Bytes(bytes.slice(range)),
            Inner::Block {
                start,
                block,
                apart,
                ..
            } => Inner::Block {
                // SAFETY: `resolve` has checked that the range is within this buffer's `len`
                // bytes, which are all of one allocation.
                start: unsafe { start.add(range.start) },
                len: range.len(),
                block: Arc::clone(block),
                apart: apart.clone(),
            },
        };
        Buffer { inner }
    }

    /// The CRC-32C of all bytes. What was [summed when it was written](BufferMut::sum_written) is
    /// not read again.
    #[must_use]
    pub fn crc32c(&self) -> u32 {
        self.part_sums().take(self.len())
    }

    /// The CRC-32Cs of its parts.
    #[must_use]
    pub fn part_sums(&self) -> PartSums<'_> {
        let (at, pieces) = match &self.inner {
            Inner::Block {
                start,
                block,
                apart,
                ..
            } => {
                let at = start.addr().get() - block.at(0).addr().get();
                match apart {
                    Some(apart) => (at - apart.from, &apart.sums[..]),
                    None => (at, block.sums.get().map_or(&[][..], |sums| sums)),
                }
            }
            Inner::Bytes(_) => (0, &[][..]),
        };
        PartSums::new(self, at, pieces)
    }

    /// Whether the first byte lies at a multiple of `alignment`.
    #[must_use]
    pub fn is_aligned(&self, alignment: usize) -> bool {
        self.as_ptr().addr().is_multiple_of(alignment)
    }

    /// How many bytes behind a multiple of `alignment` the first one lies in memory, by what is known
    /// of the block that it was cut from, not by its address: so it is the same each time. Nothing if
    /// that block may lie anywhere.
    #[must_use]
    pub fn misalignment(&self, alignment: usize) -> Option<usize> {
        match &self.inner {
            Inner::Block { start, block, .. } => {
                let is_known = block.alignment() >= alignment;
                let at = start.addr().get() - block.at(0).addr().get();
                is_known.then_some(at % alignment)
            }
            Inner::Bytes(_) => None,
        }
    }

    /// The block of memory that it is a part of; nothing for bytes that something else keeps.
    #[must_use]
    pub fn block(&self) -> Option<BlockId> {
        match &self.inner {
            Inner::Block { block, .. } => Some(BlockId(block.at(0).addr().get())),
            Inner::Bytes(_) => None,
        }
    }

    /// How many bytes of memory this handle keeps alive, which may be far more than its own.
    /// For bytes not from a pool: its length, for want of better knowledge.
    #[must_use]
    pub fn pinned_bytes(&self) -> usize {
        match &self.inner {
            Inner::Block { block, .. } => block.size(),
            Inner::Bytes(bytes) => bytes.len(),
        }
    }

    /// Bytes of a block that are frozen.
    fn of_block(block: Arc<Block>, range: Range<usize>) -> Buffer {
        assert!(range.end <= block.size());
        Buffer {
            inner: Inner::Block {
                start: block.at(range.start),
                len: range.len(),
                block,
                apart: None,
            },
        }
    }
}

/// The range in numbers, checked against `len`.
fn resolve(range: impl RangeBounds<usize>, len: usize) -> Range<usize> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => len,
    };
    assert!(
        start <= end && end <= len,
        "{start}..{end} is not within {len} bytes"
    );
    start..end
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.inner {
            Inner::Bytes(bytes) => bytes,
            // SAFETY: `start` and `len` were checked against `block`'s memory when they were
            // made; it is initialised and lives as long as `block`. The bytes are frozen, so
            // no `&mut` to them exists or will.
            Inner::Block { start, len, .. } => unsafe {
                std::slice::from_raw_parts(start.as_ptr(), *len)
            },
        }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Default for Buffer {
    fn default() -> Buffer {
        Buffer::new()
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} bytes)", self.len())
    }
}

impl PartialEq for Buffer {
    fn eq(&self, other: &Buffer) -> bool {
        **self == **other
    }
}

impl Eq for Buffer {}

impl From<Vec<u8>> for Buffer {
    fn from(bytes: Vec<u8>) -> Buffer {
        Buffer::from(Bytes::from(bytes))
    }
}

impl From<Bytes> for Buffer {
    fn from(bytes: Bytes) -> Buffer {
        Buffer {
            inner: Inner::Bytes(bytes),
        }
    }
}

impl From<Buffer> for Bytes {
    /// Without a copy.
    fn from(buffer: Buffer) -> Bytes {
        match buffer.inner {
            Inner::Bytes(bytes) => bytes,
            inner @ Inner::Block { .. } => Bytes::from_owner(Buffer { inner }),
        }
    }
}

#[cfg(test)]
#[path = "buffer_tests.rs"]
mod tests;
