//! What the processor is told about memory that is not in its caches.
//!
//! The pool is far larger than these, so a large buffer lies in main memory when it is taken, and again
//! when its last byte has come. Nothing here changes what is read or written, only how long that takes
//! (`docs/performance.md`, "Memory that is cold"). It is done on x86-64 alone.

use crate::crc::crc32c_append;

/// Asks for the line that `bytes[at]` lies in, if there is such a byte, and does not wait for it.
#[inline]
pub(crate) fn prefetch(bytes: &[u8], at: usize) {
    if let Some(byte) = bytes.get(at) {
        processor::prefetch(byte);
    }
}

/// Copies `from` over what `to` holds, which lies in no cache, without waiting for that where the processor can.
///
/// An ordinary store reads the line that it falls into, which is half of what a copy into cold memory
/// costs. Newer processors are given stores that do not, and leave the line in no cache: so this is for bytes that
/// would have left it before they are read. On older ones those are slower still, and lines are asked for ahead.
///
/// # Panics
///
/// If the two differ in length.
pub(super) fn copy_past(to: &mut [u8], from: &[u8]) {
    let _fence = Fence;
    // The sum costs nothing, so there is no second loop without it.
    // SAFETY: `to` is ours until the fence, and touched again only if nothing was copied.
    if unsafe { processor::copy_past_summed(to, from, 0) }.is_none() {
        to.copy_from_slice(from);
    }
}

/// The same of `parts`, one behind the other from the beginning of `to`. Gives the CRC-32C of each; that of the first
/// goes on from `crc`.
///
/// # Panics
///
/// If they do not fit.
pub(super) fn copy_past_summed<'a>(
    mut to: &mut [u8],
    parts: impl Iterator<Item = &'a [u8]>,
    mut crc: u32,
) -> Vec<u32> {
    // One for all: it waits for main memory, about as long as a copy of 4 KiB takes.
    let _fence = Fence;
    let sums = parts.map(|from| {
        let to = to.split_off_mut(..from.len()).expect("the parts fit");
        let crc = std::mem::take(&mut crc);
        // SAFETY: as above, and no two parts have a byte in common.
        unsafe { processor::copy_past_summed(to, from, crc) }.unwrap_or_else(|| {
            to.copy_from_slice(from);
            crc32c_append(crc, from)
        })
    });
    sums.collect()
}

/// Stores past the caches are not ordered with others until this is dropped, which a panic does, too.
struct Fence;

impl Drop for Fence {
    fn drop(&mut self) {
        processor::fence();
    }
}

#[cfg(all(target_arch = "x86_64", not(miri)))]
mod processor {
    use std::arch::x86_64::{
        _MM_HINT_T0, _mm_crc32_u64, _mm_prefetch, _mm_sfence, _mm256_stream_si256,
    };

    use crate::crc::crc32c_combine;
    use crate::crc::fold::{Lanes, divide, fold, is_supported, load};

    /// Whole lines of the caches: one that is stored in part would have to be fetched after all.
    #[repr(C, align(64))]
    struct Stride(Lanes);

    /// What the caches hold or lack as a whole, in bytes.
    const LINE_BYTES: usize = 64;

    /// How far ahead of a copy lines are asked for, in bytes: what it stores while main memory answers. Half
    /// of it is too little, and twice as much no better.
    const AHEAD_BYTES: usize = 2 << 10;

    /// How many sums are kept side by side: the instruction takes three cycles, and one may begin in each.
    const CHAINS: usize = 3;

    #[inline]
    pub(super) fn prefetch(address: *const u8) {
        // SAFETY: it takes SSE, which every x86-64 has. It reads nothing and never faults, whatever the address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) };
    }

    pub(super) fn fence() {
        // SAFETY: it takes SSE, which every x86-64 has.
        unsafe { _mm_sfence() };
    }

    /// Does nothing and gives nothing on processors without SSE 4.2.
    ///
    /// # Safety
    ///
    /// If it has copied, nothing may touch `to` before this thread has called [`fence`].
    pub(super) unsafe fn copy_past_summed(to: &mut [u8], from: &[u8], crc: u32) -> Option<u32> {
        // From AMD's Zen 3 and Intel's Ice Lake on.
        match is_supported() {
            // SAFETY: the processor has just said that it has what the function takes, and the fence is the caller's.
            true => Some(unsafe { copy_by_strides(to, from, crc) }),
            false => by_lines(to, from, crc),
        }
    }

    pub(super) fn by_lines(to: &mut [u8], from: &[u8], crc: u32) -> Option<u32> {
        // SAFETY: the processor has just said that it has what the function takes.
        is_x86_feature_detected!("sse4.2").then(|| unsafe { copy_by_lines(to, from, crc) })
    }

    /// Each third of `from` has a sum of its own. A step copies three lines and sums one of each third, which takes
    /// less than main memory needs for the next three. What is asked for behind `to` is the next piece's place.
    #[target_feature(enable = "sse4.2")]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the upper half of a sum is zero"
    )]
    fn copy_by_lines(to: &mut [u8], from: &[u8], crc: u32) -> u32 {
        assert_eq!(to.len(), from.len(), "a copy is as long as its original");
        let count = from.len() / (CHAINS * LINE_BYTES);
        let (body, tail) = to.split_at_mut(count * CHAINS * LINE_BYTES);
        let (from_body, from_tail) = from.split_at(body.len());
        let (to, _) = body.as_chunks_mut::<LINE_BYTES>();
        let (from, _) = from_body.as_chunks::<LINE_BYTES>();
        let mut remainders: [u64; CHAINS] = [(!crc).into(), u32::MAX.into(), u32::MAX.into()];
        for step in 0..count {
            for (nth, remainder) in remainders.iter_mut().enumerate() {
                let line = step * CHAINS + nth;
                to[line] = from[line];
                prefetch(to[line].as_ptr().wrapping_add(AHEAD_BYTES));
                for word in from[nth * count + step].as_chunks().0 {
                    *remainder = _mm_crc32_u64(*remainder, u64::from_le_bytes(*word));
                }
            }
        }
        tail.copy_from_slice(from_tail);
        let [first, second, third] = remainders.map(|remainder| !(remainder as u32));
        let len = u64::try_from(count * LINE_BYTES).expect("a slice's length fits 64 bits");
        let crc = crc32c_combine(crc32c_combine(first, second, len), third, len);
        !divide(!crc, from_tail)
    }

    /// Main memory takes lines no faster than they are summed, so the sum costs nothing here.
    ///
    /// # Safety
    ///
    /// As for [`copy_past_summed`].
    #[target_feature(enable = "avx2,vpclmulqdq")]
    unsafe fn copy_by_strides(to: &mut [u8], from: &[u8], crc: u32) -> u32 {
        assert_eq!(to.len(), from.len(), "a copy is as long as its original");
        // SAFETY: any bytes are a `Stride`, which has no padding, and the other way round.
        let (head, strides, tail) = unsafe { to.align_to_mut::<Stride>() };
        let (from_head, from) = from.split_at(head.len());
        let (from_strides, from_tail) = from.split_at(size_of_val(strides));
        head.copy_from_slice(from_head);
        tail.copy_from_slice(from_tail);
        let strides = strides.iter_mut().zip(from_strides.as_chunks().0);
        let copied = strides.map(|(stride, from)| {
            let lanes = load(from);
            for (to, bytes) in stride.0.iter_mut().zip(&lanes) {
                // SAFETY: `to` is aligned and ours alone, and the caller lets nothing touch it before the fence.
                unsafe { _mm256_stream_si256(to, *bytes) };
            }
            lanes
        });
        !divide(fold(divide(!crc, from_head), copied), from_tail)
    }
}

#[cfg(not(all(target_arch = "x86_64", not(miri))))]
mod processor {
    pub(super) const fn prefetch(_address: *const u8) {}

    pub(super) const fn fence() {}

    /// # Safety
    ///
    /// Nothing is asked for here.
    pub(super) const unsafe fn copy_past_summed(_: &mut [u8], _: &[u8], _: u32) -> Option<u32> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crc::crc32c;

    #[test]
    fn a_copy_of_any_length_to_any_place_changes_just_that() {
        let from: Vec<u8> = (1..=u8::MAX).collect();
        let mut memory = [0; 320];
        for at in 0..=64 {
            for len in 0..=200 {
                let from = &from[at % 7..][..len];
                let mut expected = [0; 320];
                expected[at..at + len].copy_from_slice(from);
                memory.fill(0);
                copy_past(&mut memory[at..at + len], from);
                assert_eq!(memory, expected, "{len} bytes at {at}");
            }
        }
    }

    #[test]
    fn a_copy_that_sums_goes_on_with_the_sum_of_what_is_before_it() {
        check_sums(|to, from, crc| copy_past_summed(to, [from].into_iter(), crc).pop());
    }

    #[test]
    fn parts_lie_one_behind_the_other_and_each_has_its_own_sum() {
        let mut rng = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = (0..1_000).map(|_| rng.u8(..)).collect();
        let (before, from) = bytes.split_at(100);
        let mut memory = [0; 900];
        let sums = copy_past_summed(&mut memory, from.chunks(400), crc32c(before));
        assert_eq!(memory, from);
        assert_eq!(
            sums,
            [0..500, 500..900, 900..1_000].map(|part| crc32c(&bytes[part]))
        );
    }

    #[test]
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    fn so_does_that_of_older_processors() {
        check_sums(processor::by_lines);
    }

    /// Unless the processor cannot copy so.
    fn check_sums(copy: fn(&mut [u8], &[u8], u32) -> Option<u32>) {
        let mut rng = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = (0..1_200).map(|_| rng.u8(..)).collect();
        let mut memory = [0; 1_200];
        let step = if cfg!(miri) { 61 } else { 1 };
        for at in (0..=64).step_by(step) {
            for len in (0..=1_100).step_by(step) {
                let (before, from) = bytes[..at % 7 + len].split_at(at % 7);
                let mut expected = [0; 1_200];
                expected[at..at + len].copy_from_slice(from);
                memory.fill(0);
                let Some(crc) = copy(&mut memory[at..at + len], from, crc32c(before)) else {
                    return;
                };
                assert_eq!(memory, expected, "{len} bytes at {at}");
                assert_eq!(crc, crc32c(&bytes[..at % 7 + len]), "{len} bytes at {at}");
            }
        }
    }
}
