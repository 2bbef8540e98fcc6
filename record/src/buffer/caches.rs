//! What the processor is told about memory that is not in its caches.
//!
//! The pool is far larger than these, so a large buffer lies in main memory when it is taken, and again
//! when its last byte has come. Nothing here changes what is read or written, only how long that takes
//! (`docs/performance.md`, "Memory that is cold"). It is done on x86-64, and measured on AMD's alone.

use crate::crc::crc32c_append;

/// Asks for the line that `bytes[at]` lies in, if there is such a byte, and does not wait for it.
#[inline]
pub(crate) fn prefetch(bytes: &[u8], at: usize) {
    if let Some(byte) = bytes.get(at) {
        processor::prefetch(byte);
    }
}

/// Copies `from` over what `to` holds, without fetching that first where the processor can.
///
/// An ordinary store reads the line that it falls into, which is half of what a copy into cold memory
/// costs. These do not, and leave the line in no cache: they are for bytes that would have left it
/// before they are read.
///
/// # Panics
///
/// If the two differ in length.
pub(super) fn copy_past(to: &mut [u8], from: &[u8]) {
    // The sum costs nothing, so there is no second loop without it.
    if processor::copy_past_summed(to, from, 0).is_none() {
        to.copy_from_slice(from);
    }
}

/// The same. Gives the CRC-32C of what `crc` is that of, and `from` behind it.
pub(super) fn copy_past_summed(to: &mut [u8], from: &[u8], crc: u32) -> u32 {
    processor::copy_past_summed(to, from, crc).unwrap_or_else(|| {
        to.copy_from_slice(from);
        crc32c_append(crc, from)
    })
}

#[cfg(all(target_arch = "x86_64", not(miri)))]
mod processor {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch, _mm_sfence, _mm256_stream_si256};

    use crate::crc::fold::{Lanes, divide, fold, is_supported, load};

    /// Whole lines of the caches: one that is stored in part would have to be fetched after all.
    #[repr(C, align(64))]
    struct Stride(Lanes);

    #[inline]
    pub(super) fn prefetch(byte: &u8) {
        // SAFETY: it takes SSE, which every x86-64 has.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast()) };
    }

    /// Does nothing and gives nothing on processors before AMD's Zen 3 and Intel's Ice Lake.
    pub(super) fn copy_past_summed(to: &mut [u8], from: &[u8], crc: u32) -> Option<u32> {
        // SAFETY: the processor has just said that it has what the function takes.
        is_supported().then(|| unsafe { copy_by_strides(to, from, crc) })
    }

    /// Main memory takes lines no faster than they are summed, so the sum costs nothing here.
    #[target_feature(enable = "avx2,vpclmulqdq")]
    fn copy_by_strides(to: &mut [u8], from: &[u8], crc: u32) -> u32 {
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
                // SAFETY: `to` is aligned and ours alone. Such stores are not ordered with others, so
                // nothing may touch it before the fence, and nothing does.
                unsafe { _mm256_stream_si256(to, *bytes) };
            }
            lanes
        });
        let crc = !divide(fold(divide(!crc, from_head), copied), from_tail);
        _mm_sfence();
        crc
    }
}

#[cfg(not(all(target_arch = "x86_64", not(miri))))]
mod processor {
    pub(super) const fn prefetch(_byte: &u8) {}

    pub(super) const fn copy_past_summed(_: &mut [u8], _: &[u8], _: u32) -> Option<u32> {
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
                let crc = copy_past_summed(&mut memory[at..at + len], from, crc32c(before));
                assert_eq!(memory, expected, "{len} bytes at {at}");
                assert_eq!(crc, crc32c(&bytes[..at % 7 + len]), "{len} bytes at {at}");
            }
        }
    }
}
