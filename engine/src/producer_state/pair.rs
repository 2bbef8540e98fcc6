//! A partition's two states, which are [packed](super::packing) as one while it is idle.
//!
//! With one producer they take 0.6 KB in five pieces. Packed, that is some 50 bytes in one.

use std::sync::atomic::Ordering;

use super::{ProducerCount, ProducerSnapshotError, ProducerStates};

/// How many producers are packed at most: a turn may pack or open hundreds of partitions.
const PACKED_MAX: usize = 16;

/// Producers as of the last commit, and as of the last append.
#[derive(Debug)]
pub(crate) struct Pair {
    pub(crate) committed: ProducerStates,
    pub(crate) appended: ProducerStates,
}

impl Pair {
    /// Both as a snapshot has them; no bytes: nobody has written.
    pub(crate) fn decode(
        snapshot: &[u8],
        count: &ProducerCount,
    ) -> Result<Pair, ProducerSnapshotError> {
        let decode = || match snapshot {
            [] => Ok(ProducerStates::new(count.clone())),
            _ => ProducerStates::decode(snapshot, count.clone()),
        };
        Ok(Pair {
            committed: decode()?,
            appended: decode()?,
        })
    }
}

/// A pair that is opened when it is needed. Its producers [count](ProducerCount) the same either way.
#[derive(Debug)]
pub(crate) enum Packable {
    Open(Box<Pair>),
    Packed(Packed),
}

/// Two states that are equal.
#[derive(Debug)]
pub(crate) struct Packed {
    bytes: Box<[u8]>,
    /// Its part of the count.
    counted: usize,
    count: ProducerCount,
}

impl Packable {
    /// Nobody has written yet.
    pub(crate) fn new(count: ProducerCount) -> Packable {
        Packable::Packed(Packed::new(&[], 0, count))
    }

    pub(crate) fn count(&self) -> &ProducerCount {
        match self {
            Packable::Open(pair) => &pair.committed.count,
            Packable::Packed(packed) => &packed.count,
        }
    }

    pub(crate) fn open(&mut self) -> &mut Pair {
        match self {
            Packable::Open(pair) => pair,
            Packable::Packed(packed) => {
                let (committed, appended) = (packed.unpack(), packed.unpack());
                *self = Pair {
                    committed,
                    appended,
                }
                .into();
                self.open()
            }
        }
    }

    /// Packs them, if they are small and equal.
    pub(crate) fn pack(&mut self) {
        if let Packable::Open(pair) = self
            && pair.committed.len().max(pair.appended.len()) <= PACKED_MAX
            && let bytes = pair.committed.pack()
            && bytes == pair.appended.pack()
        {
            let counted = 2 * pair.committed.len();
            *self = Packable::Packed(Packed::new(&bytes, counted, self.count().clone()));
        }
    }

    /// The committed state as bytes.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        match self {
            Packable::Open(pair) => pair.committed.encode(),
            Packable::Packed(packed) => packed.unpack().encode(),
        }
    }
}

impl From<Pair> for Packable {
    fn from(pair: Pair) -> Packable {
        Packable::Open(Box::new(pair))
    }
}

impl Packed {
    fn new(bytes: &[u8], counted: usize, count: ProducerCount) -> Packed {
        count.count.fetch_add(counted, Ordering::Relaxed);
        Packed {
            bytes: bytes.into(),
            counted,
            count,
        }
    }

    fn unpack(&self) -> ProducerStates {
        ProducerStates::unpack(&self.bytes, self.count.clone())
    }
}

impl Drop for Packed {
    fn drop(&mut self) {
        self.count.count.fetch_sub(self.counted, Ordering::Relaxed);
    }
}
