//! The memory below the handles: an allocation, and what it is charged.

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::ptr::NonNull;
use std::sync::{Arc, OnceLock};

use crate::budget::Charge;
use crate::region::Region;

/// Initialised, aligned memory, freed on drop.
pub(super) struct Allocation {
    start: NonNull<u8>,
    layout: Layout,
    /// What it is a part of, if not of the heap.
    region: Option<Arc<Region>>,
}

// SAFETY: an allocation is plain memory that no thread owns; who may touch which of its bytes
// is ruled by `Buffer` and `BufferMut` (see the module's documentation).
unsafe impl Send for Allocation {}
// SAFETY: as above; through a shared reference only its address and layout are read here.
unsafe impl Sync for Allocation {}

impl Allocation {
    /// `bytes` zeros, or nothing if the system has no memory.
    pub(super) fn new(bytes: usize, alignment: usize) -> Option<Allocation> {
        assert!(bytes > 0, "an allocation is never empty");
        let layout = Layout::from_size_align(bytes, alignment).ok()?;
        // SAFETY: the layout's size is not zero, asserted above.
        let start = NonNull::new(unsafe { alloc_zeroed(layout) })?;
        Some(Allocation {
            start,
            layout,
            region: None,
        })
    }

    /// `bytes` of a region, zeros or what was there before; nothing if it has no gap of that size.
    pub(super) fn part_of(region: &Arc<Region>, bytes: usize) -> Option<Allocation> {
        let layout = Layout::from_size_align(bytes, region.alignment()).ok()?;
        Some(Allocation {
            start: region.take(bytes)?,
            layout,
            region: Some(Arc::clone(region)),
        })
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        // It is dropped by the last handle, so nobody sees it.
        match &self.region {
            Some(region) => region.give_back(self.start, self.layout.size()),
            // SAFETY: `start` came from `alloc_zeroed` with this layout and is freed only here.
            None => unsafe { dealloc(self.start.as_ptr(), self.layout) },
        }
    }
}

/// An allocation in use.
pub(super) struct Block {
    allocation: Allocation,
    /// Released behind the memory, so that whoever gets it finds that free.
    _charge: Option<Charge>,
    /// The CRC-32C of each whole piece from the first byte on that was summed when it was written.
    pub(super) sums: OnceLock<Box<[Option<u32>]>>,
}

impl Block {
    pub(super) fn new(allocation: Allocation, charge: Option<Charge>) -> Block {
        Block {
            allocation,
            _charge: charge,
            sums: OnceLock::new(),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.allocation.layout.size()
    }

    pub(super) fn alignment(&self) -> usize {
        self.allocation.layout.align()
    }

    /// The address of byte `at`.
    pub(super) fn at(&self, at: usize) -> NonNull<u8> {
        assert!(at <= self.size(), "outside of the allocation");
        // SAFETY: `at` is inside the allocation or one past its end, asserted above.
        unsafe { self.allocation.start.add(at) }
    }
}
