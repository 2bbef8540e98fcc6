//! Memory that is needed no more: how the allocator gets it back, and what it does with it.

use std::collections::VecDeque;

/// A queue keeps so much room however empty it is, in bytes: one that is in use needs it again at once.
const QUEUE_BYTES_KEPT: usize = 2 << 10;

/// Gives back most of the room of a queue that is less than a quarter full.
///
/// For those of which each partition has one. Their lengths are bounded all together, but each would keep
/// the room of its own busiest moment.
///
/// ```
/// let mut queue: std::collections::VecDeque<u64> = (0..100_000).collect();
/// queue.drain(..99_000);
/// highwater_record::shrink_if_sparse(&mut queue);
/// assert!(queue.capacity() < 4_000);
/// ```
#[inline]
pub fn shrink_if_sparse<T>(queue: &mut VecDeque<T>) {
    let kept = QUEUE_BYTES_KEPT / size_of::<T>().max(1);
    if queue.capacity() > 2 * kept && queue.len() < queue.capacity() / 4 {
        queue.shrink_to(kept.max(2 * queue.len()));
    }
}

/// Has the C library's allocator keep some freed memory for the program, about so many bytes a thread.
///
/// glibc gives memory back to the system as soon as 128 KiB of it are free at the end of a heap, and
/// takes it again page by page, until it has once seen a large allocation freed: then it keeps twice as
/// much as that was (mallopt(3), `M_TRIM_THRESHOLD`, up to 64 MiB). This frees one that nobody has
/// touched; if there is no address space for that, all stays as it was. Other allocators do as they
/// like.
pub fn let_allocator_keep(bytes: usize) {
    let mut untouched: Vec<u8> = Vec::new();
    let _ = untouched.try_reserve_exact(bytes / 2);
    drop(std::hint::black_box(untouched));
}
