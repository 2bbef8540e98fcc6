//! CRC-32C (Castagnoli, RFC 3720 appendix B.4): what guards Kafka's batches and our frames'
//! bodies.

#[cfg(all(target_arch = "x86_64", not(miri)))]
pub(crate) mod fold;

/// The Castagnoli polynomial without its leading term, bits reflected: the highest bit is x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// x^0.
const ONE: u32 = 1 << 31;

/// x^(8 * d * 256^n) modulo the polynomial, for every digit d of every byte n of a length.
static POWERS: [[u32; 256]; 8] = powers();

/// The CRC-32C of `bytes`.
///
/// ```
/// assert_eq!(highwater_record::crc32c(b"123456789"), 0xe306_9283);
/// ```
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    if let Some(crc) = fold::crc32c(bytes) {
        return crc;
    }
    crc_fast::crc32_iscsi(bytes)
}

/// The CRC-32C of two pieces in a row, from `front`, that of the first, and `back`, that of the
/// second, which is `back_len` bytes long. The bytes themselves are not needed.
///
/// ```
/// use highwater_record::{crc32c, crc32c_combine};
///
/// let whole = crc32c_combine(crc32c(b"12345"), crc32c(b"6789"), 4);
/// assert_eq!(whole, crc32c(b"123456789"));
/// ```
#[must_use]
pub fn crc32c_combine(front: u32, back: u32, back_len: u64) -> u32 {
    if front == 0 {
        return back;
    }
    multiply(power_of_bytes(back_len), front) ^ back
}

/// The CRC-32C of what `front` is that of, and `bytes` behind it.
pub(crate) fn crc32c_append(front: u32, bytes: &[u8]) -> u32 {
    let len = u64::try_from(bytes.len()).expect("a slice's length fits 64 bits");
    crc32c_combine(front, crc32c(bytes), len)
}

/// How many bytes of a buffer are summed at once while they are filled: few enough to be in the
/// processor's cache still, enough that putting their sums together is nothing beside.
pub(crate) const PIECE_BYTES: usize = 16 << 10;

/// The CRC-32Cs of a buffer's parts, one after the other, from its front on. Of the pieces that were
/// [summed when they were written](crate::BufferMut::sum_written) at most those are read, and in part,
/// that a part ends in.
#[derive(Debug)]
pub struct PartSums<'b> {
    bytes: &'b [u8],
    /// How far behind the start of the first piece `bytes` begins.
    at: usize,
    /// Of each piece, if it is known.
    pieces: &'b [Option<u32>],
    /// How many bytes have been asked for.
    done: usize,
    /// Of the bytes before them in the same piece, unless some of these lie before `bytes`.
    before: Option<u32>,
}

impl<'b> PartSums<'b> {
    pub(crate) fn new(bytes: &'b [u8], at: usize, pieces: &'b [Option<u32>]) -> PartSums<'b> {
        PartSums {
            bytes,
            at,
            pieces,
            done: 0,
            before: at.is_multiple_of(PIECE_BYTES).then_some(0),
        }
    }

    /// The CRC-32C of the next `len` bytes.
    ///
    /// # Panics
    ///
    /// If there are fewer.
    pub fn take(&mut self, len: usize) -> u32 {
        let end = self.done + len;
        assert!(end <= self.bytes.len(), "{end} is behind the buffer's end");
        if self.pieces.is_empty() {
            let bytes = &self.bytes[self.done..end];
            self.done = end;
            return crc32c(bytes);
        }
        let mut crc = 0;
        while self.done < end {
            let piece = (self.at + self.done) / PIECE_BYTES;
            let piece_end = (piece + 1) * PIECE_BYTES - self.at;
            let stop = piece_end.min(end);
            let bytes = &self.bytes[self.done..stop];
            let len = u64::try_from(bytes.len()).expect("a slice's length fits 64 bits");
            let whole = self.pieces.get(piece).copied().flatten();
            let sum = match (self.before, whole) {
                // crc(before, rest) is shift(crc(before)) ^ crc(rest).
                (Some(before), Some(whole)) if stop == piece_end => {
                    crc32c_combine(before, whole, len)
                }
                _ => crc32c(bytes),
            };
            self.before = match stop == piece_end {
                true => Some(0),
                false => self.before.map(|before| crc32c_combine(before, sum, len)),
            };
            crc = crc32c_combine(crc, sum, len);
            self.done = stop;
        }
        crc
    }
}

/// x^(8 * `count`) modulo the polynomial: multiplied by it, a CRC moves over `count` zero bytes.
///
/// A product per byte of `count` that is not 0. `crc_fast::checksum_combine` squares matrices
/// instead, and takes as long as the CRC of a megabyte.
fn power_of_bytes(count: u64) -> u32 {
    let digits = count.to_le_bytes().into_iter().zip(&POWERS);
    let digits = digits.filter(|(digit, _)| *digit != 0);
    let powers = digits.map(|(digit, powers)| powers[usize::from(digit)]);
    powers.reduce(multiply).unwrap_or(ONE)
}

/// The product of two polynomials, modulo the polynomial, bits reflected.
fn multiply(a: u32, b: u32) -> u32 {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    if let Some(product) = fold::multiply(a, b) {
        return product;
    }
    multiply_by_bits(a, b)
}

/// The same for any processor, and for the compiler.
const fn multiply_by_bits(a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    let mut bit = ONE;
    while bit != 0 {
        if a & bit != 0 {
            product ^= b;
        }
        let carry = b & 1;
        b = (b >> 1) ^ (POLYNOMIAL & carry.wrapping_neg());
        bit >>= 1;
    }
    product
}

const fn powers() -> [[u32; 256]; 8] {
    let mut powers = [[ONE; 256]; 8];
    // A byte is x^8.
    let mut step = ONE >> 8;
    let mut n = 0;
    while n < powers.len() {
        let mut digit = 1;
        while digit < 256 {
            powers[n][digit] = multiply_by_bits(powers[n][digit - 1], step);
            digit += 1;
        }
        step = multiply_by_bits(powers[n][255], step);
        n += 1;
    }
    powers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_of_rfc_3720() {
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(&[0xff; 32]), 0x62a8_ab43);
        let ascending: Vec<u8> = (0..32).collect();
        assert_eq!(crc32c(&ascending), 0x46dd_794e);
    }

    #[test]
    fn combining_equals_one_pass_at_every_split() {
        let mut rng = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = (0..4096).map(|_| rng.u8(..)).collect();
        for split in [0, 1, 20, 21, 61, 1000, 4095, 4096] {
            let (front, back) = bytes.split_at(split);
            let len = u64::try_from(back.len()).expect("a small number");
            let combined = crc32c_combine(crc32c(front), crc32c(back), len);
            assert_eq!(combined, crc32c(&bytes), "split at {split}");
        }
    }

    /// Lengths that no test could allocate, against the library's own way.
    #[test]
    fn combining_agrees_with_the_library() {
        let mut rng = fastrand::Rng::with_seed(2);
        for bits in 0..64 {
            let len = (rng.u64(..) | 1 << 63) >> (63 - bits);
            let (front, back) = (rng.u32(..), rng.u32(..));
            let library = crc_fast::checksum_combine(
                crc_fast::CrcAlgorithm::Crc32Iscsi,
                front.into(),
                back.into(),
                len,
            );
            let own = crc32c_combine(front, back, len);
            assert_eq!(u64::from(own), library, "{front:#x}, {back:#x}, {len}");
        }
    }
}
