//! What is read for clients is held until they have taken it, and they take their time. It must stop neither
//! those who write nor those who read on.
//!
//! Batches lie in the pool, which is charged, or in mappings, which cost nothing. The handle of each, and the
//! copies of small ones, lie on the heap: those are charged here.

use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::SPLICE_BYTES_MIN;
use highwater_record::{Budget, Buffer, Charge};

/// How many eighths of the memory may be in use when more is read for clients. That is one more than
/// the tail cache may have at most.
const FETCH_EIGHTHS: usize = 5;

/// What refers to a batch on its way out, about, in bytes: two handles and a count of references.
const HANDLE_BYTES: usize = 128;

/// So many bytes are not worth a charge, which takes memory itself.
pub(crate) const UNCHARGED_BYTES_MAX: usize = 4 << 10;

/// How many bytes may be queued in a partition however little memory there is.
const QUEUED_BYTES_SURE: usize = 16 << 20;

/// How many bytes may be queued in a partition just now, before more is refused as busy.
///
/// What is refused has crossed the network in vain, as has all behind it. So it is a quarter of the memory, twice that
/// from which on a server holds its connections back; but not at the cost of the last that is left for reads.
pub(crate) fn queued_bytes_max(budget: &Budget) -> usize {
    match left_for_clients(budget) > last_for_reads(budget) {
        true => QUEUED_BYTES_SURE.max(budget.limit() / 4),
        false => QUEUED_BYTES_SURE,
    }
}

/// How many bytes for reads are so few that whoever can wait leaves them to others: 8 MiB of 256.
pub(crate) fn last_for_reads(budget: &Budget) -> usize {
    scarce(budget).len() / 2
}

/// How many bytes may still be read for clients.
pub(crate) fn left_for_clients(budget: &Budget) -> usize {
    scarce(budget).end.saturating_sub(budget.used())
}

/// With how many bytes in use the tail cache gives way: the last sixteenth of the memory before reads end.
///
/// Consumers may have taken its room while it was empty, or hold what it has let go of. If it filled up all the
/// same, nothing more would be read for anybody, and soon no request either.
pub(crate) fn scarce(budget: &Budget) -> Range<usize> {
    let end = budget.limit() / 8 * FETCH_EIGHTHS;
    end - budget.limit() / 16..end
}

/// What batches of these lengths take of the heap while they are fetched, in bytes.
pub(crate) fn heap_bytes(batches: impl Iterator<Item = usize>) -> usize {
    let copied = |len| if len < SPLICE_BYTES_MIN { len } else { 0 };
    batches.map(|len| HANDLE_BYTES + copied(len)).sum()
}

/// Batches as an answer has them. A long row of small ones, which it would copy anyway, is copied here: a handle of
/// each would cost more than its bytes.
pub(crate) fn into_chunks(batches: Vec<Buffer>, budget: &Budget) -> Vec<Bytes> {
    let (mut chunks, mut batches) = (Vec::new(), batches.into_iter());
    while !batches.as_slice().is_empty() {
        let lens = batches.as_slice().iter().map(|it| it.len());
        let small = lens.take_while(|&len| len < SPLICE_BYTES_MIN);
        let (count, bytes) = (small.clone().count(), small.sum());
        let row = batches.by_ref().take(count.max(1));
        // The answer charges what it copies all together, and misses none of it.
        if bytes <= UNCHARGED_BYTES_MAX {
            chunks.extend(row.map(Bytes::from));
            continue;
        }
        let mut copy = Vec::with_capacity(bytes);
        row.for_each(|batch| copy.extend_from_slice(&batch));
        chunks.push(match charge_held(budget, bytes) {
            Some(charge) => with_charge(copy.into(), charge),
            None => copy.into(),
        });
    }
    chunks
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_queues_end_before_reads_do() {
        let budget = Budget::new(256 << 20);
        let with_mib_used = |mib: usize| {
            let _held = budget.charge(mib << 20);
            (
                queued_bytes_max(&budget) >> 20,
                left_for_clients(&budget) >> 20,
            )
        };
        assert_eq!([151, 152].map(with_mib_used), [(64, 9), (16, 8)]);
    }

    #[test]
    fn long_rows_of_small_batches_become_one_chunk_that_is_charged() {
        let lens = [&[100; 2][..], &[2_000], &[1_000; 5], &[2_000], &[100]].concat();
        let batches: Vec<Vec<u8>> = lens
            .iter()
            .zip(0..)
            .map(|(&len, at)| vec![at; len])
            .collect();
        let budget = Budget::new(1 << 20);
        let chunks = into_chunks(batches.iter().cloned().map(Buffer::from).collect(), &budget);
        assert_eq!(chunks.concat(), batches.concat());
        assert_eq!((chunks.len(), budget.used()), (6, 5_000));
    }
}
