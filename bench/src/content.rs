//! What records hold: how large their values are, and which keys they have.

use std::num::NonZeroU32;

use anyhow::{Result, bail};
use bytes::Bytes;

use crate::noise::RECORD_BYTES_MAX;

/// What the records of a load hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content {
    /// How large values are.
    pub value_bytes: Sizes,
    /// How many keys there are, of which each record has any; without, records have none.
    pub keys: Option<NonZeroU32>,
}

/// Bytes: always as many, or anything from one size to another, evenly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizes {
    least: usize,
    most: usize,
}

impl Sizes {
    /// Any of these; nothing if there is none.
    #[must_use]
    pub const fn between(least: usize, most: usize) -> Option<Sizes> {
        match least <= most {
            true => Some(Sizes { least, most }),
            false => None,
        }
    }
}

impl From<usize> for Content {
    /// Values of so many bytes, without keys.
    fn from(bytes: usize) -> Content {
        Content {
            value_bytes: Sizes {
                least: bytes,
                most: bytes,
            },
            keys: None,
        }
    }
}

/// Keys and sizes of values, one record after the other.
#[derive(Debug)]
pub(crate) struct Filler {
    content: Content,
    rng: fastrand::Rng,
}

impl Filler {
    /// For values that have to be of at least so many bytes.
    ///
    /// # Errors
    /// When some would be smaller, or larger than [`RECORD_BYTES_MAX`].
    pub(crate) fn new(content: Content, seed: u64, least: usize) -> Result<Filler> {
        let sizes = content.value_bytes;
        if sizes.least < least || sizes.most > RECORD_BYTES_MAX {
            bail!("records have {least} to {RECORD_BYTES_MAX} bytes here");
        }
        Ok(Filler {
            content,
            rng: fastrand::Rng::with_seed(seed),
        })
    }

    /// How large the next value is.
    pub(crate) fn value_bytes(&mut self) -> usize {
        let Sizes { least, most } = self.content.value_bytes;
        match least == most {
            true => least,
            false => self.rng.usize(least..=most),
        }
    }

    /// A key, if records have one: a number as text.
    #[inline]
    pub(crate) fn key(&mut self) -> Option<Bytes> {
        let keys = self.content.keys?.get();
        Some(Bytes::from(self.rng.u32(0..keys).to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_size_and_every_key_comes_and_no_other() {
        let content = Content {
            value_bytes: Sizes::between(16, 20).unwrap(),
            keys: NonZeroU32::new(3),
        };
        let mut filler = Filler::new(content, 1, 16).unwrap();
        let lens: BTreeSet<usize> = (0..200).map(|_| filler.value_bytes()).collect();
        assert_eq!(lens, (16..=20).collect());
        let keys: BTreeSet<Bytes> = (0..200).filter_map(|_| filler.key()).collect();
        assert_eq!(keys, ["0", "1", "2"].map(Bytes::from).into());
        assert!(
            Filler::new(content, 1, 17).is_err(),
            "some would be too small"
        );
        let mut without = Filler::new(20.into(), 1, 0).unwrap();
        assert_eq!((without.value_bytes(), without.key()), (20, None));
        assert_eq!(Sizes::between(2, 1), None);
    }
}
