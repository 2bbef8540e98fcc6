//! Zigzag varints, as records write their lengths and deltas (Protocol Buffers' `sint32` and
//! `sint64`; Kafka's `ByteUtils`).

/// The most bytes that a 32-bit varint takes.
pub(crate) const VARINT_BYTES_MAX: usize = 5;

/// The most bytes that a 64-bit varint takes.
pub const VARLONG_BYTES_MAX: usize = 10;

/// Takes a 64-bit varint off the front of `bytes`; nothing if it does not end within
/// [`VARLONG_BYTES_MAX`] bytes or has more than 64 bits.
///
/// Longer forms than needed are accepted, as Kafka does.
#[inline]
pub fn take_varlong(bytes: &mut &[u8]) -> Option<i64> {
    take(bytes, VARLONG_BYTES_MAX, 1)
}

/// Takes a 32-bit varint off the front of `bytes`; nothing if it does not end within
/// [`VARINT_BYTES_MAX`] bytes or has more than 32 bits.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<i32> {
    let value = take(bytes, VARINT_BYTES_MAX, 0x0f)?;
    i32::try_from(value).ok()
}

/// Takes a varint of at most `bytes_max` bytes, of which a last one is at most `last_max`.
#[inline]
fn take(bytes: &mut &[u8], bytes_max: usize, last_max: u8) -> Option<i64> {
    let (value, rest) = match split_short(bytes) {
        Some((short, rest)) => (short.into(), rest),
        None => split_long(bytes, bytes_max, last_max)?,
    };
    *bytes = rest;
    Some(unzigzag(value))
}

/// Takes a varint that is not negative and below 2^20; nothing if it is any other, or none.
#[inline]
pub(crate) fn take_small(bytes: &mut &[u8]) -> Option<u32> {
    let (zigzag, rest) = split_short(bytes).filter(|(zigzag, _)| zigzag & 1 == 0)?;
    *bytes = rest;
    Some(zigzag >> 1)
}

/// A varint of up to three bytes, still zigzagged, and what follows it. Nearly all are: null, lengths, deltas
/// within a batch.
#[inline]
fn split_short(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let low = |byte: u8| u32::from(byte & 0x7f);
    match *bytes {
        [a @ ..0x80, ref rest @ ..] => Some((low(a), rest)),
        [a, b @ ..0x80, ref rest @ ..] => Some((low(a) | low(b) << 7, rest)),
        [a, b, c @ ..0x80, ref rest @ ..] => Some((low(a) | low(b) << 7 | low(c) << 14, rest)),
        _ => None,
    }
}

/// The same of any length. Were it to move the caller's slice, that could not stay in registers.
fn split_long(bytes: &[u8], bytes_max: usize, last_max: u8) -> Option<(u64, &[u8])> {
    let mut value = 0_u64;
    for (place, &byte) in bytes.iter().enumerate().take(bytes_max) {
        if place == bytes_max - 1 && byte > last_max {
            return None;
        }
        value |= u64::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return Some((value, &bytes[place + 1..]));
        }
    }
    None
}

/// Writes `value` into `bytes` from `at` on, and gives where it ends.
///
/// # Panics
///
/// If there is no room for it.
#[inline]
pub fn write_varlong(bytes: &mut [u8], at: usize, value: i64) -> usize {
    let [first, second, ..] = zigzag(value).to_le_bytes();
    match zigzag(value) {
        ..0x80 => {
            bytes[at] = first;
            at + 1
        }
        0x80..0x4000 => {
            bytes[at] = first | 0x80;
            bytes[at + 1] = second << 1 | first >> 7;
            at + 2
        }
        mut long => {
            let last = at + varlong_len(value) - 1;
            for byte in &mut bytes[at..last] {
                *byte = long.to_le_bytes()[0] | 0x80;
                long >>= 7;
            }
            bytes[last] = long.to_le_bytes()[0];
            last + 1
        }
    }
}

/// How many bytes [`write_varlong`] writes.
#[inline]
pub(crate) fn varlong_len(value: i64) -> usize {
    match zigzag(value) {
        ..0x80 => 1,
        0x80..0x4000 => 2,
        long => {
            let bits = 64 - long.leading_zeros();
            // A seventh, rounded up, for all that there are: without a division.
            usize::try_from((bits * 9 + 64) / 64).expect("at most ten")
        }
    }
}

#[inline]
fn zigzag(value: i64) -> u64 {
    (value << 1).cast_unsigned() ^ (value >> 63).cast_unsigned()
}

#[inline]
fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: i64) -> Vec<u8> {
        let mut out = vec![0; VARLONG_BYTES_MAX];
        let end = write_varlong(&mut out, 0, value);
        out.truncate(end);
        out
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encoded(0), [0]);
        assert_eq!(encoded(-1), [1]);
        assert_eq!(encoded(1), [2]);
        assert_eq!(encoded(63), [0x7e]);
        assert_eq!(encoded(64), [0x80, 1]);
        assert_eq!(encoded(300), [0xd8, 4]);
        let smallest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        assert_eq!(encoded(i64::MIN), smallest);
    }

    #[test]
    fn every_power_of_two_and_its_neighbours_come_back() {
        for shift in 0..64 {
            for near in [-1_i64, 0, 1] {
                for value in [
                    (1_i64 << shift).wrapping_add(near),
                    near.wrapping_sub(1 << shift),
                ] {
                    let bytes = encoded(value);
                    assert_eq!(bytes.len(), varlong_len(value));
                    let mut rest = &bytes[..];
                    assert_eq!(take_varlong(&mut rest), Some(value));
                    assert!(rest.is_empty());
                    let narrow = take_varint(&mut &bytes[..]);
                    assert_eq!(narrow, i32::try_from(value).ok());
                }
            }
        }
    }

    #[test]
    fn unended_and_too_wide_ones_are_nothing() {
        let check = |bytes: &[u8], narrow: Option<i32>, wide: Option<i64>| {
            assert_eq!(take_varint(&mut &bytes[..]), narrow, "{bytes:x?}");
            assert_eq!(take_varlong(&mut &bytes[..]), wide, "{bytes:x?}");
        };
        check(&[], None, None);
        check(&[0x80], None, None);
        check(&[0x80; 20], None, None);
        check(&[0x80, 0x80, 0x80, 0x80, 0x00], Some(0), Some(0));
        check(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00], None, Some(0));
        check(
            &[0xff, 0xff, 0xff, 0xff, 0x0f],
            Some(i32::MIN),
            Some(i32::MIN.into()),
        );
        check(&[0xff, 0xff, 0xff, 0xff, 0x1f], None, Some(-(1 << 32)));
        let mut wide = [0xff; 10];
        wide[9] = 2;
        check(&wide, None, None);
    }
}
