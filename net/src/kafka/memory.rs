//! The memory that clients' requests lie in, and how their readers keep from waiting for one another.
//!
//! No memory is taken on the word of a length: a large frame is read into *parts*, each larger than
//! the one before, until one holds all of it. So a reader holds memory while it waits for more, and
//! some hundreds that begin together would hold all there is, with no frame complete.
//!
//! Hence Dijkstra's banker (EWD 108): parts have a share of the budget, and a reader gets one only if
//! all that it will still need fits into what is left of that share. Whoever was served last can always
//! finish, and then the one before.

use highwater_record::{Budget, BufferMut, BufferPool, Charge};

use crate::counter::Counter;
use crate::memory::{NeverFits, reserve, retry, try_reserve};

/// How much of a frame is read before more memory is taken on the word of its length, in bytes: as
/// many clients as one address may have take a quarter of the usual budget with it, not all.
pub(super) const FIRST_BYTES: usize = 16 << 10;

/// How much memory is taken for the rest at most, as a multiple of what has come: a sender of nothing but
/// lengths must not take the memory of those who send.
const GROWTH: usize = 16;

/// What part of the memory clients' frames leave to others: the log's writes, and peers, without
/// whom nothing that clients wait for is done.
pub(super) const OTHERS_DIVISOR: usize = 8;

/// What part of the memory that requests are sure of is left to whole ones, so that many are served at a
/// time however many wait.
const WHOLE_DIVISOR: usize = 4;

/// Where the requests of all clients of a node lie. Clones share it.
#[derive(Debug, Clone)]
pub struct RequestMemory {
    pool: BufferPool,
    /// What parts may take of the pool together.
    parts: Budget,
}

/// Memory for a frame, or for a part of it.
pub(super) struct Room {
    pub(super) buffer: BufferMut,
    /// How much of the frame is to be read into it, in bytes.
    pub(super) bytes: usize,
    /// Of the parts' share; nothing if it holds the whole frame.
    share: Option<Charge>,
}

impl RequestMemory {
    /// In `pool`, of which a cache may keep `cache_bytes` however long a reader waits.
    #[must_use]
    pub fn new(pool: BufferPool, cache_bytes: usize) -> Self {
        let limit = pool.budget().limit();
        let sure = (limit - limit / OTHERS_DIVISOR).saturating_sub(cache_bytes);
        let parts = Budget::new(sure - sure / WHOLE_DIVISOR);
        Self { pool, parts }
    }

    /// A buffer for a request of `bytes` that is whole already; nothing while clients have all that
    /// they may.
    #[must_use]
    pub fn try_get(&self, bytes: usize) -> Option<BufferMut> {
        try_reserve(&self.pool, bytes, self.others()).ok()?
    }

    /// What clients may have of the budget, in bytes.
    pub(super) fn limit(&self) -> usize {
        self.pool.budget().limit() - self.others()
    }

    fn others(&self) -> usize {
        self.pool.budget().limit() / OTHERS_DIVISOR
    }

    /// The first room for a frame of `length` bytes, or the next one after `full`, as soon as there is
    /// memory for it.
    pub(super) async fn room(
        &self,
        length: usize,
        full: Option<&Room>,
        waits: &Counter,
    ) -> Result<Room, NeverFits> {
        let first = FIRST_BYTES.max(self.pool.alignment());
        let bytes = full.map_or(length.min(first), |full| part_after(full.bytes, length));
        let held = full.and_then(|full| full.share.as_ref());
        let held = held.map_or(0, Charge::bytes);
        let share = match bytes < length {
            true => Some(retry(waits, || self.try_share(bytes, length, held)).await),
            false => None,
        };
        let buffer = reserve(&self.pool, bytes, self.others(), waits).await?;
        Ok(Room {
            buffer,
            bytes,
            share,
        })
    }

    /// The share of a part of `bytes`, if there is room for the later parts and the whole frame too. A
    /// frame that needs more than there can be waits until nobody holds any but its own reader, `held`.
    fn try_share(&self, bytes: usize, length: usize, held: usize) -> Option<Charge> {
        let parts = std::iter::successors(Some(bytes), |&part| Some(part_after(part, length)));
        let need = parts.take_while(|&part| part < length).sum::<usize>() + length;
        let need = need.min(self.parts.limit() - held);
        let _later = self.parts.charge(need.saturating_sub(bytes)).ok()?;
        self.parts.charge(need.min(bytes)).ok()
    }
}

/// How much of a frame of `length` bytes its next part holds, after one of `bytes`.
///
/// Each part is copied into the next, so they are counted back from the whole: all behind the first are less
/// than a seventh of it together. Counted up from the first, the last one could be nearly the whole frame. They
/// are powers of two, for which the pool takes no more than the banker counts.
fn part_after(bytes: usize, length: usize) -> usize {
    let mut part = length.next_power_of_two();
    while part / GROWTH > bytes {
        part /= GROWTH;
    }
    part.min(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_grow_by_what_has_come_and_little_of_a_frame_is_copied() {
        let edges = [FIRST_BYTES, 256 << 10, 1 << 20, 4 << 20, 64 << 20, 1 << 31];
        for length in edges.into_iter().flat_map(|edge| edge - 17..edge + 17) {
            let (mut part, mut copied) = (FIRST_BYTES, 0);
            while part < length {
                let next = part_after(part, length);
                assert!(part < next && next <= part * GROWTH, "{part}, {next}");
                (part, copied) = (next, copied + part);
                assert!(part == length || (part < length && part.is_power_of_two()));
            }
            let most = FIRST_BYTES + length / 7;
            assert!(copied <= most, "{copied} bytes of {length}");
        }
    }
}
