//! What the processor is told about memory that is not in its caches.
//!
//! The pool is far larger than these, so a large buffer lies in main memory when it is taken, and again
//! when its last byte has come. Nothing here changes what is read or written, only how long that takes
//! (`docs/performance.md`, "Memory that is cold"). It is done on x86-64, and measured on Zen 4 alone.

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
    assert_eq!(to.len(), from.len(), "a copy is as long as its original");
    processor::copy_past(to, from);
}

#[cfg(all(target_arch = "x86_64", not(miri)))]
mod processor {
    use std::arch::x86_64::{
        __m512i, _MM_HINT_T0, _mm_prefetch, _mm_sfence, _mm512_loadu_si512, _mm512_stream_si512,
    };

    /// The bytes of a line of the caches.
    const LINE: usize = size_of::<__m512i>();

    #[inline]
    pub(super) fn prefetch(byte: &u8) {
        // SAFETY: it takes SSE, which every x86-64 has.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast()) };
    }

    /// Stores of less than a line gain little.
    pub(super) fn copy_past(to: &mut [u8], from: &[u8]) {
        match is_x86_feature_detected!("avx512f") {
            // SAFETY: the processor has just said that it has what the function takes.
            true => unsafe { copy_by_lines(to, from) },
            false => to.copy_from_slice(from),
        }
    }

    #[target_feature(enable = "avx512f")]
    fn copy_by_lines(to: &mut [u8], from: &[u8]) {
        // SAFETY: any 64 bytes are an `__m512i`, and the other way round.
        let (head, lines, tail) = unsafe { to.align_to_mut::<__m512i>() };
        let (from_head, from) = from.split_at(head.len());
        let (from_lines, from_tail) = from.split_at(size_of_val(lines));
        head.copy_from_slice(from_head);
        tail.copy_from_slice(from_tail);
        // SAFETY: each `from` has the bytes of a line, which may lie anywhere; each `line` is aligned and
        // ours alone. Such stores are not ordered with others, so nothing may touch the lines before the
        // fence, and nothing does.
        unsafe {
            for (line, from) in lines.iter_mut().zip(from_lines.as_chunks::<LINE>().0) {
                _mm512_stream_si512(line, _mm512_loadu_si512(from.as_ptr().cast()));
            }
            _mm_sfence();
        }
    }
}

#[cfg(not(all(target_arch = "x86_64", not(miri))))]
mod processor {
    pub(super) const fn prefetch(_byte: &u8) {}

    pub(super) const fn copy_past(to: &mut [u8], from: &[u8]) {
        to.copy_from_slice(from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
