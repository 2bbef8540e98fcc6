//! CRC-32C by carry-less products in registers of 256 bits: from AMD's Zen 3 and Intel's Ice Lake on.
//!
//! All strides of the bytes are folded into one that leaves the same remainder (Gopal and others, "Fast CRC
//! Computation for Generic Polynomials Using PCLMULQDQ Instruction", Intel 2009). `crc_fast` does that with 128 bits
//! or with 512, and cannot copy meanwhile.
#![expect(
    unsafe_code,
    reason = "instructions that only some processors have, and registers that are taken for bytes"
)]

use std::arch::x86_64::{
    __m256i, _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64, _mm_cvtsi64_si128,
    _mm_extract_epi32, _mm256_clmulepi64_epi128, _mm256_setr_epi64x, _mm256_xor_si256,
};
use std::mem::transmute;

use super::{ONE, multiply_by_bits};
use crate::buffer::prefetch;

/// Registers that are folded side by side, so that no product waits for the one before it.
pub(crate) type Lanes = [__m256i; 4];

/// Their bytes.
pub(crate) const STRIDE: usize = size_of::<Lanes>();

/// What moves the first and the last 64 of 128 bits on by a stride: x^1024 and x^64 times that, less
/// the 33 places by which a reflected product of 64 and 32 bits stands too high in 128.
const FOLD: [u32; 2] = [power_of_x(1024 + 64 - 33), power_of_x(1024 - 33)];
const _: () = assert!(STRIDE * 8 == 1024);

/// For fewer bytes the library has a short way.
const BYTES_MIN: usize = 257;

/// How far ahead lines are asked for, in bytes: what is summed while main memory answers.
const AHEAD_BYTES: usize = 4 << 10;

/// Whether the processor has what [`fold`] takes.
pub(crate) fn is_supported() -> bool {
    is_x86_feature_detected!("avx2") && is_x86_feature_detected!("vpclmulqdq")
}

/// The CRC-32C of `bytes`, where this is the faster way to it.
pub(super) fn crc32c(bytes: &[u8]) -> Option<u32> {
    let gains = bytes.len() >= BYTES_MIN && !is_x86_feature_detected!("avx512vl");
    // SAFETY: the processor has just said that it has what the function takes.
    (gains && is_supported()).then(|| unsafe { sum(bytes) })
}

#[target_feature(enable = "avx2,vpclmulqdq")]
fn sum(bytes: &[u8]) -> u32 {
    let (strides, tail) = bytes.as_chunks();
    let strides = strides.iter().enumerate().map(|(number, stride)| {
        let ahead = number * STRIDE + AHEAD_BYTES;
        prefetch(bytes, ahead);
        prefetch(bytes, ahead + STRIDE / 2);
        load(stride)
    });
    !divide(fold(!0, strides), tail)
}

#[inline]
pub(crate) fn load(stride: &[u8; STRIDE]) -> Lanes {
    // SAFETY: any bytes are a register's, and the sizes are checked.
    unsafe { transmute(*stride) }
}

/// What is left of `strides` behind a `remainder`, by the polynomial.
#[inline]
#[target_feature(enable = "avx2,vpclmulqdq")]
pub(crate) fn fold(remainder: u32, mut strides: impl Iterator<Item = Lanes>) -> u32 {
    let Some(mut folded) = strides.next() else {
        return remainder;
    };
    // A remainder goes into the first bits behind it.
    folded[0] = _mm256_xor_si256(folded[0], _mm256_setr_epi64x(remainder.into(), 0, 0, 0));
    let [first, last] = FOLD.map(i64::from);
    let by = _mm256_setr_epi64x(first, last, first, last);
    for stride in strides {
        for (folded, bytes) in folded.iter_mut().zip(&stride) {
            let first = _mm256_clmulepi64_epi128::<0x00>(*folded, by);
            let last = _mm256_clmulepi64_epi128::<0x11>(*folded, by);
            *folded = _mm256_xor_si256(_mm256_xor_si256(first, *bytes), last);
        }
    }
    // SAFETY: a register holds nothing but bytes, and the sizes are checked.
    let folded: [u8; STRIDE] = unsafe { transmute(folded) };
    divide(0, &folded)
}

/// The same of a few bytes.
#[target_feature(enable = "sse4.2")]
pub(crate) fn divide(remainder: u32, bytes: &[u8]) -> u32 {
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

/// The product of two remainders by the polynomial, if the processor has carry-less products of any width.
pub(super) fn multiply(a: u32, b: u32) -> Option<u32> {
    let is_supported = is_x86_feature_detected!("pclmulqdq") && is_x86_feature_detected!("sse4.2");
    // SAFETY: the processor has just said that it has what the function takes.
    is_supported.then(|| unsafe { product(a, b) })
}

#[target_feature(enable = "pclmulqdq,sse4.2")]
fn product(a: u32, b: u32) -> u32 {
    // The product has 63 bits. One place on, x^0 is the highest of 64, as reflected words have it.
    let (a, b) = (i64::from(a) << 1, i64::from(b));
    let product = _mm_clmulepi64_si128::<0x00>(_mm_cvtsi64_si128(a), _mm_cvtsi64_si128(b));
    let from_x32_on = _mm_extract_epi32::<0>(product).cast_unsigned();
    let below_x32 = _mm_extract_epi32::<1>(product).cast_unsigned();
    _mm_crc32_u32(0, from_x32_on) ^ below_x32
}

/// x^`exponent` modulo the polynomial.
const fn power_of_x(exponent: u32) -> u32 {
    let mut power = ONE;
    let mut done = 0;
    while done < exponent {
        power = multiply_by_bits(ONE >> 1, power);
        done += 1;
    }
    power
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Products are linear in each factor, so those of single powers say it for all.
    #[test]
    fn the_processor_multiplies_as_the_compiler_does() {
        let powers = || (0..u32::BITS).map(|exponent| ONE >> exponent);
        for (a, b) in powers().flat_map(|a| powers().map(move |b| (a, b))) {
            let product = crate::crc::multiply(a, b);
            assert_eq!(product, multiply_by_bits(a, b), "{a:#x}, {b:#x}");
        }
    }

    /// Also where AVX-512 keeps [`crc32c`] from it.
    #[test]
    fn any_length_from_any_address_has_the_sum_of_the_library() {
        let mut bytes = vec![0; 2 * AHEAD_BYTES];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        for end in 0..=bytes.len() {
            let bytes = &bytes[end / STRIDE..end];
            let expected = crc_fast::crc32_iscsi(bytes);
            assert_eq!(crate::crc32c(bytes), expected, "up to {end}");
            if is_supported() {
                // SAFETY: the processor has just said that it has what the function takes.
                assert_eq!(unsafe { sum(bytes) }, expected, "up to {end}");
            }
        }
    }
}
