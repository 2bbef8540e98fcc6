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
    use std::arch::x86_64::{
        __m256i, _MM_HINT_T0, _mm_crc32_u8, _mm_crc32_u64, _mm_prefetch, _mm_sfence,
        _mm256_clmulepi64_epi128, _mm256_loadu_si256, _mm256_setr_epi64x, _mm256_setzero_si256,
        _mm256_stream_si256, _mm256_xor_si256,
    };

    use crate::crc::power_of_x;

    /// The bytes of a register.
    const VECTOR: usize = size_of::<__m256i>();

    /// Registers that are folded side by side, so that no product waits for the one before it.
    const LANES: usize = 4;

    /// Whole lines of the caches: one that is stored in part would have to be fetched after all.
    #[repr(C, align(64))]
    struct Stride([__m256i; LANES]);

    const STRIDE: usize = size_of::<Stride>();

    /// What moves the first and the last 64 of 128 bits on by a stride: x^1024 and x^64 times that, less
    /// the 33 places by which a reflected product of 64 and 32 bits stands too high in 128.
    const FOLD: [u32; 2] = [power_of_x(1024 + 64 - 33), power_of_x(1024 - 33)];
    const _: () = assert!(STRIDE * 8 == 1024);

    #[inline]
    pub(super) fn prefetch(byte: &u8) {
        // SAFETY: it takes SSE, which every x86-64 has.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast()) };
    }

    /// Does nothing and gives nothing on processors before AMD's Zen 3 and Intel's Ice Lake.
    pub(super) fn copy_past_summed(to: &mut [u8], from: &[u8], crc: u32) -> Option<u32> {
        let can = is_x86_feature_detected!("avx2") && is_x86_feature_detected!("vpclmulqdq");
        // SAFETY: the processor has just said that it has what the function takes.
        can.then(|| unsafe { copy_by_strides(to, from, crc) })
    }

    /// Main memory takes lines no faster than they are summed, so the sum costs nothing here.
    ///
    /// All strides are folded into one that leaves the same remainder, by carry-less products.
    #[target_feature(enable = "avx2,vpclmulqdq")]
    fn copy_by_strides(to: &mut [u8], from: &[u8], crc: u32) -> u32 {
        assert_eq!(to.len(), from.len(), "a copy is as long as its original");
        // SAFETY: any bytes are a `Stride`, which has no padding, and the other way round.
        let (head, strides, tail) = unsafe { to.align_to_mut::<Stride>() };
        let (from_head, from) = from.split_at(head.len());
        let (from_strides, from_tail) = from.split_at(size_of_val(strides));
        head.copy_from_slice(from_head);
        tail.copy_from_slice(from_tail);
        let remainder = divide(!crc, from_head);
        if strides.is_empty() {
            return !divide(remainder, from_tail);
        }
        let [first, last] = FOLD.map(i64::from);
        let by = _mm256_setr_epi64x(first, last, first, last);
        let mut folded = [_mm256_setzero_si256(); LANES];
        // A remainder goes into the first bits behind it.
        let mut carried = _mm256_setr_epi64x(remainder.into(), 0, 0, 0);
        for (stride, from) in strides.iter_mut().zip(from_strides.as_chunks::<STRIDE>().0) {
            let vectors = stride.0.iter_mut().zip(from.as_chunks::<VECTOR>().0);
            for ((to, from), folded) in vectors.zip(&mut folded) {
                // SAFETY: `from` has the bytes of a register, which may lie anywhere.
                let bytes = unsafe { _mm256_loadu_si256(from.as_ptr().cast()) };
                // SAFETY: `to` is aligned and ours alone. Such stores are not ordered with others, so
                // nothing may touch it before the fence, and nothing does.
                unsafe { _mm256_stream_si256(to, bytes) };
                let first = _mm256_clmulepi64_epi128::<0x00>(*folded, by);
                let last = _mm256_clmulepi64_epi128::<0x11>(*folded, by);
                *folded = _mm256_xor_si256(_mm256_xor_si256(first, bytes), last);
            }
            folded[0] = _mm256_xor_si256(folded[0], carried);
            carried = _mm256_setzero_si256();
        }
        // SAFETY: a register holds nothing but bytes, and the sizes are checked.
        let folded: [u8; STRIDE] = unsafe { std::mem::transmute(folded) };
        let crc = !divide(divide(0, &folded), from_tail);
        _mm_sfence();
        crc
    }

    /// What is left of `bytes` behind a `remainder`, by the polynomial. For few of them.
    #[target_feature(enable = "sse4.2")]
    fn divide(remainder: u32, bytes: &[u8]) -> u32 {
        let (words, bytes) = bytes.as_chunks();
        let mut remainder = u64::from(remainder);
        for word in words {
            remainder = _mm_crc32_u64(remainder, u64::from_le_bytes(*word));
        }
        #[expect(clippy::cast_possible_truncation, reason = "the upper half is zero")]
        let mut remainder = remainder as u32;
        for byte in bytes {
            remainder = _mm_crc32_u8(remainder, *byte);
        }
        remainder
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
