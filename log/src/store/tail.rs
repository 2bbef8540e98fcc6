//! Which entries leave the tail cache first.
//!
//! On each node of three most groups only follow: what a leader has sent them is read by nobody
//! here, and kept as long as the rest it would take two thirds of the cache. So it goes first, but
//! for a share in which whoever begins to read finds the newest.
//!
//! The stores of a node have one cache between them, by max-min fairness: when it is full, those who hold
//! most let go. Each evicts only its own entries, so one that holds much looks now and then even while it rests.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_record::{BlockId, Buffer, shrink_if_sparse};
use rustc_hash::FxHashMap;

use super::commons::lock;
use crate::ids::{GroupId, LogIndex};

/// A group that was not read for so long is taken for one that nobody reads.
const UNREAD_AFTER: Duration = Duration::from_secs(10);

/// Of the whole, what the entries that nobody reads may keep beside those that are read: an eighth.
const UNREAD_SHARE: usize = 8;

/// Of the whole, what stays however scarce memory is: else followers and readers at the very end would need the disk.
const LEAST_SHARE: usize = 32;

/// How often a store that rests looks whether others need what it holds.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// What each store of a node holds.
pub(super) type Holdings = Arc<Mutex<Vec<Held>>>;

/// The bytes of a store's two rows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Held {
    read: usize,
    unread: usize,
}

impl Held {
    const ANY: Held = Held {
        read: usize::MAX,
        unread: usize::MAX,
    };

    /// What `all` would hold together if none had more than this.
    fn as_cap_on(self, all: &[Held]) -> Held {
        all.iter().fold(Held::default(), |sum, it| Held {
            read: sum.read + it.read.min(self.read),
            unread: sum.unread + it.unread.min(self.unread),
        })
    }
}

/// Memory in which entries of several writes may lie: a frame, as it came from a client or a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shared {
    block: BlockId,
    bytes: usize,
}

impl Shared {
    /// That of an entry which was written from where it lies.
    pub(crate) fn of(body: &Buffer) -> Shared {
        Shared {
            block: body.block().expect("only a block's part is aligned"),
            bytes: body.pinned_bytes(),
        }
    }
}

/// The synced entries of a write, in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kept {
    pub(super) group: GroupId,
    /// The last of them.
    pub(super) through: LogIndex,
    /// The memory they hold alone.
    pub(super) bytes: usize,
    /// What they hold together with others.
    pub(super) shared: Vec<Shared>,
}

/// What the tail cache holds. A group that begins or ceases to be read has writes in both rows; its
/// entries go from the oldest on, whichever row is told to let go of one, and what went along is
/// counted until its turn comes: so too much at times, never too little.
#[derive(Debug)]
pub(super) struct Tail {
    /// Of all stores together.
    bytes_max: usize,
    all: Holdings,
    /// Its own among those.
    place: usize,
    /// How many they were at the last look.
    stores: usize,
    read: Row,
    unread: Row,
}

/// Writes, oldest first.
#[derive(Debug, Default)]
struct Row {
    kept: VecDeque<Kept>,
    bytes: usize,
    /// How many of them hold which memory together, and how much that is.
    shared: FxHashMap<BlockId, (usize, usize)>,
}

impl Tail {
    pub(super) fn new(bytes_max: usize, all: &Holdings) -> Tail {
        let mut held = lock(all);
        held.push(Held::default());
        Tail {
            bytes_max,
            all: Arc::clone(all),
            place: held.len() - 1,
            stores: held.len(),
            read: Row::default(),
            unread: Row::default(),
        }
    }

    /// Takes in a write of a group that was read last at `read_at`.
    pub(super) fn push(&mut self, kept: Kept, read_at: Option<Duration>, now: Duration) {
        let is_read = read_at.is_some_and(|at| now.saturating_sub(at) < UNREAD_AFTER);
        match is_read {
            true => self.read.push(kept),
            false => self.unread.push(kept),
        }
    }

    /// What has to go, as long as there is more than there may be. By this the others learn what it holds.
    pub(super) fn surplus(&mut self) -> Option<Kept> {
        self.surplus_beyond(self.bytes_max)
    }

    /// The same, if there may be only `part` in `whole` of that.
    pub(super) fn surplus_of_part(&mut self, part: usize, whole: usize) -> Option<Kept> {
        let most = (self.bytes_max as u128 * part as u128).checked_div(whole as u128)?;
        let most = usize::try_from(most)
            .ok()?
            .max(self.bytes_max / LEAST_SHARE);
        self.surplus_beyond(most)
    }

    fn surplus_beyond(&mut self, most: usize) -> Option<Kept> {
        let mut all = lock(&self.all);
        (all[self.place], self.stores) = (self.held(), all.len());
        let (total, capped) = (Held::ANY.as_cap_on(&all), self.held().as_cap_on(&all));
        let unread_share = self.bytes_max.min(total.read + total.unread) / UNREAD_SHARE;
        let kept = if capped.unread > most.saturating_sub(total.read).max(unread_share) {
            self.unread.pop()
        } else if capped.read > most.saturating_sub(total.unread.min(unread_share)) {
            self.read.pop()
        } else {
            return None;
        };
        all[self.place] = self.held();
        kept
    }

    /// What goes first, however much the others hold.
    pub(super) fn pop(&mut self) -> Option<Kept> {
        let whole = self.bytes_max.min(self.read.bytes + self.unread.bytes);
        let kept = match self.unread.bytes > whole / UNREAD_SHARE {
            true => self.unread.pop(),
            false => self.read.pop().or_else(|| self.unread.pop()),
        };
        lock(&self.all)[self.place] = self.held();
        kept
    }

    /// How many writes it counts.
    pub(super) fn writes(&self) -> usize {
        self.read.kept.len() + self.unread.kept.len()
    }

    /// Stops counting the writes whose entries have left the cache out of turn.
    pub(super) fn retain(&mut self, is_cached: impl Fn(&Kept) -> bool) {
        self.read.retain(&is_cached);
        self.unread.retain(&is_cached);
        lock(&self.all)[self.place] = self.held();
    }

    /// Bytes for each store, if all are alike.
    pub(super) fn even_share(&self) -> usize {
        self.bytes_max / self.stores
    }

    /// Whether it holds so much that other stores' writes may give it a surplus.
    pub(super) fn may_have_to_yield(&self) -> bool {
        self.stores > 1 && self.read.bytes + self.unread.bytes > self.even_share() / UNREAD_SHARE
    }

    pub(super) fn next_look(&self, now: Duration) -> Option<Duration> {
        self.may_have_to_yield().then(|| now + LOOK_INTERVAL)
    }

    const fn held(&self) -> Held {
        Held {
            read: self.read.bytes,
            unread: self.unread.bytes,
        }
    }
}

impl Row {
    fn push(&mut self, kept: Kept) {
        self.bytes += kept.bytes;
        for &Shared { block, bytes } in &kept.shared {
            let (holders, counted) = self.shared.entry(block).or_default();
            *holders += 1;
            // It may be another block by now, if who held it was cut away: then the larger one counts.
            self.bytes += bytes.saturating_sub(*counted);
            *counted = bytes.max(*counted);
        }
        self.kept.push_back(kept);
    }

    fn retain(&mut self, is_cached: impl Fn(&Kept) -> bool) {
        for _ in 0..self.kept.len() {
            if let Some(kept) = self.pop().filter(&is_cached) {
                self.push(kept);
            }
        }
        shrink_if_sparse(&mut self.kept);
    }

    fn pop(&mut self) -> Option<Kept> {
        let kept = self.kept.pop_front()?;
        self.bytes -= kept.bytes;
        for Shared { block, .. } in &kept.shared {
            let Entry::Occupied(mut held) = self.shared.entry(*block) else {
                unreachable!("it was counted when it came");
            };
            held.get_mut().0 -= 1;
            if held.get().0 == 0 {
                self.bytes -= held.remove().1;
            }
        }
        Some(kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn push(tail: &mut Tail, group: u64, through: u64, read_at: Option<Duration>) {
        let kept = Kept {
            group: GroupId(group),
            through: LogIndex(through),
            bytes: 10,
            shared: Vec::new(),
        };
        tail.push(kept, read_at, NOW);
    }

    fn gone(tail: &mut Tail) -> Vec<(u64, u64)> {
        let kept = std::iter::from_fn(|| tail.surplus());
        kept.map(|kept| (kept.group.0, kept.through.0)).collect()
    }

    #[test]
    fn what_nobody_reads_goes_first_but_for_an_eighth() {
        let mut tail = Tail::new(160, &Holdings::default());
        for through in 1..=8 {
            push(&mut tail, 1, through, Some(NOW));
            push(&mut tail, 2, through, None);
        }
        assert_eq!(gone(&mut tail), [], "there is room for all");
        for through in 9..=14 {
            push(&mut tail, 1, through, Some(NOW));
        }
        let unread: Vec<_> = (1..=6).map(|through| (2, through)).collect();
        assert_eq!(gone(&mut tail), unread);
        push(&mut tail, 1, 15, Some(NOW));
        assert_eq!(gone(&mut tail), [(1, 1)]);
        push(&mut tail, 2, 9, None);
        assert_eq!(gone(&mut tail), [(2, 7)]);
    }

    #[test]
    fn a_group_that_was_read_long_ago_counts_as_unread() {
        let mut tail = Tail::new(80, &Holdings::default());
        for through in 1..=8 {
            push(&mut tail, 1, through, Some(NOW - UNREAD_AFTER));
        }
        push(&mut tail, 2, 1, Some(NOW));
        assert_eq!(gone(&mut tail), [(1, 1)]);
    }

    #[test]
    fn memory_that_writes_share_counts_once_until_all_are_gone() {
        let block = Buffer::aligned_copy(&[7; 100], 4096);
        let shared = Shared::of(&block.slice(10..20));
        assert_eq!(shared, Shared::of(&block.slice(30..)));
        let mut tail = Tail::new(shared.bytes + 9, &Holdings::default());
        for group in 1..=2 {
            let kept = Kept {
                group: GroupId(group),
                through: LogIndex(1),
                bytes: 0,
                shared: vec![shared],
            };
            tail.push(kept, None, NOW);
        }
        assert_eq!(gone(&mut tail), [], "they hold the same");
        push(&mut tail, 3, 1, None);
        assert_eq!(gone(&mut tail), [(1, 1), (2, 1)], "one alone frees nothing");
        assert_eq!((tail.unread.bytes, tail.unread.shared.len()), (10, 0));
    }

    #[test]
    fn a_part_of_the_cache_is_shared_as_the_whole_is() {
        let mut tail = Tail::new(640, &Holdings::default());
        for through in 1..=8 {
            push(&mut tail, 1, through, Some(NOW));
            push(&mut tail, 2, through, None);
        }
        assert_eq!(tail.surplus_of_part(0, 0), None);
        while tail.surplus_of_part(1, 8).is_some() {}
        assert_eq!((tail.read.bytes, tail.unread.bytes), (70, 10));
        while tail.surplus_of_part(0, 8).is_some() {}
        assert_eq!((tail.read.bytes, tail.unread.bytes), (20, 0));
    }

    /// What three stores with room for 48 writes hold, after so many of each that are read or not.
    fn held_by_three(writes: [(u64, bool); 3]) -> [usize; 3] {
        let all = Holdings::default();
        let mut tails = [(); 3].map(|()| Tail::new(480, &all));
        for (at, (count, is_read)) in writes.into_iter().enumerate() {
            for through in 0..count {
                push(&mut tails[at], 1, through, is_read.then_some(NOW));
                gone(&mut tails[at]);
                for tail in tails.iter_mut().filter(|it| it.may_have_to_yield()) {
                    gone(tail);
                }
            }
        }
        tails.map(|it| it.writes())
    }

    #[test]
    fn stores_share_evenly_what_the_modest_leave() {
        for is_read in [false, true] {
            let held = |counts: [u64; 3]| held_by_three(counts.map(|it| (it, is_read)));
            assert_eq!(held([99, 0, 0]), [48, 0, 0]);
            assert_eq!(held([99, 4, 99]), [22, 4, 22]);
            assert_eq!(held([99, 99, 99]), [16, 16, 16]);
        }
    }

    #[test]
    fn stores_that_only_follow_leave_the_cache_to_one_that_is_read() {
        let writes = [(99, false), (99, true), (99, false)];
        assert_eq!(held_by_three(writes), [3, 42, 3]);
    }

    #[test]
    fn all_can_go() {
        let mut tail = Tail::new(1_000, &Holdings::default());
        push(&mut tail, 1, 1, Some(NOW));
        push(&mut tail, 2, 1, None);
        let groups = std::iter::from_fn(|| tail.pop()).map(|kept| kept.group.0);
        assert_eq!(groups.collect::<Vec<_>>(), [2, 1]);
        assert_eq!(tail.read.bytes + tail.unread.bytes, 0);
    }
}
