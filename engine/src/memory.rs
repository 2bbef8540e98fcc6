//! What is read for clients is held until they have taken it, and they take their time. It must stop neither
//! those who write nor those who read on.
//!
//! Batches lie in the pool, which is charged, or in mappings, which cost nothing. The handle of each, and the
//! copies of small ones, lie on the heap: those are charged here.

use bytes::Bytes;
use highwater_protocol::SPLICE_BYTES_MIN;
use highwater_record::{Budget, Charge};

/// How many eighths of the memory may be in use when more is read for clients. An eighth is always left to
/// reads beside a tail cache of half the memory, the most that it may have.
const FETCH_EIGHTHS: usize = 5;

/// What refers to a batch on its way out, about, in bytes: two handles and a count of references.
const HANDLE_BYTES: usize = 128;

/// So many bytes are not worth a charge, which takes memory itself.
pub(crate) const UNCHARGED_BYTES_MAX: usize = 4 << 10;

/// How many bytes may still be read for clients.
pub(crate) fn left_for_clients(budget: &Budget) -> usize {
    let most = budget.limit() / 8 * FETCH_EIGHTHS;
    most.saturating_sub(budget.used())
}

/// What batches of these lengths take of the heap while they are fetched, in bytes.
pub(crate) fn heap_bytes(batches: impl Iterator<Item = usize>) -> usize {
    let copied = |len| if len < SPLICE_BYTES_MIN { len } else { 0 };
    batches.map(|len| HANDLE_BYTES + copied(len)).sum()
}

/// Counts memory that a client holds already. Only as far as clients may have any: that stops further reads,
/// and more would be taken from writers.
pub(crate) fn charge_held(budget: &Budget, bytes: usize) -> Option<Charge> {
    if bytes <= UNCHARGED_BYTES_MAX {
        return None;
    }
    budget.charge(bytes.min(left_for_clients(budget))).ok()
}

/// The same bytes in the same place, which keep `charge` for as long as any of them is held.
pub(crate) fn with_charge(bytes: Bytes, charge: Charge) -> Bytes {
    Bytes::from_owner(Charged {
        bytes,
        _charge: charge,
    })
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
