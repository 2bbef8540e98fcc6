//! Consumers' reads of files give way to writes, as far as those are kept waiting.
//!
//! A consumer far behind takes all that disk and processors have, and each synced write queues behind
//! it. A fixed quota would be wrong for all disks but one. So, as LEDBAT (RFC 6817) does with a link,
//! the fastest write of late stands for an empty queue, and reads are spaced by how much longer writes
//! take on average. While writes are even, nothing waits; the writes of all
//! shards count, and nodes that share a disk see one another's reads in their own writes.
//!
//! It matters when a read begins, too. A synced write is up to three requests, one after the other, and each waits
//! for all that was asked before it. So a read goes soon if its store has nothing else at the disk, and later if it has:
//! the disk is at work for most of the time, and its queue stays short.
//!
//! Writes may be slow for reasons of their own. So there is a rate below which reads are never held, and
//! it is well above that of writes: who is behind can catch up.

use std::collections::VecDeque;
use std::time::Duration;

/// How much is read at a time while reads are spaced, in bytes, unless one entry is larger.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// How many times as long as the fastest one writes may take on average, before reads are spaced.
const TOLERATED: u32 = 2;

/// Over about how many writes the mean is taken.
const WRITES_IN_MEAN: u32 = 64;

/// The fastest write counts for the rest of its period and for the next: sizes and disks change.
const PERIOD: Duration = Duration::from_secs(2);

/// So many bytes may always be read for each that is written, by leaders and followers.
const READ_FOR_EACH: u64 = 4;

/// How late a read may begin without putting off the next: timers count milliseconds.
const SLACK: Duration = Duration::from_millis(2);

/// What a store has under way when a read is to begin.
#[derive(Debug, Clone, Copy)]
pub(super) enum UnderWay {
    Nothing,
    /// Of groups' files.
    ReadsOrWrites,
}

impl UnderWay {
    /// Pieces are so many times as far apart as writes take too long (`docs/performance/readers.md`, "A reader far
    /// behind"). So a read waits for a pause only for a while: a store of many groups has none.
    ///
    /// Smaller gains do for the disk alone. But a reader takes processors too, and where those run out, the few
    /// writes that meet it hardly move the mean.
    const fn gain(self) -> u32 {
        match self {
            UnderWay::Nothing => 3,
            UnderWay::ReadsOrWrites => 12,
        }
    }
}

/// How long writes take.
#[derive(Debug, Default)]
pub(super) struct WriteTimes {
    mean: Duration,
    /// Of the period before, and of this one.
    fastest: [Duration; 2],
    period_ends: Duration,
}

impl WriteTimes {
    /// A write has ended.
    pub(super) fn add(&mut self, now: Duration, took: Duration) {
        if now >= self.period_ends + PERIOD || self.period_ends.is_zero() {
            (self.mean, self.fastest) = (took, [took; 2]);
        }
        if now >= self.period_ends {
            self.fastest = [self.fastest[1], took];
            self.period_ends = now + PERIOD;
        }
        self.fastest[1] = self.fastest[1].min(took);
        self.mean = (self.mean * (WRITES_IN_MEAN - 1) + took) / WRITES_IN_MEAN;
    }

    /// How long a write takes that meets no queue; no time before the first.
    pub(super) fn fastest(&self) -> Duration {
        self.fastest[0].min(self.fastest[1])
    }

    /// How far apart writes would have reads of a [piece](PIECE_BYTES) each begin.
    pub(super) fn spacing(&self, under_way: UnderWay) -> Duration {
        self.mean.saturating_sub(self.fastest() * TOLERATED) * under_way.gain()
    }
}

/// Below which rate reads are never held. All are bytes a second: what may be read in any case, and what is written.
pub(super) const fn read_rate_min(replay_rate: u64, write_rate: u64) -> u64 {
    replay_rate.saturating_add(write_rate.saturating_mul(READ_FOR_EACH))
}

/// How far apart [pieces](PIECE_BYTES) are at so many bytes a second.
pub(super) fn spacing_at(rate: u64) -> Duration {
    Duration::from_micros(PIECE_BYTES as u64 * 1_000_000 / rate.max(1))
}

/// Reads that wait for their turn, with their lengths: no more than their owner lets be under way.
#[derive(Debug)]
pub(super) struct Spaced<T> {
    waiting: VecDeque<(T, usize)>,
    /// When the last one was to begin, and its length.
    last: (Duration, usize),
}

impl<T> Spaced<T> {
    pub(super) const fn new() -> Spaced<T> {
        Spaced {
            waiting: VecDeque::new(),
            last: (Duration::ZERO, 0),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, read: T, bytes: usize) {
        self.waiting.push_back((read, bytes));
    }

    /// From when the next one may begin.
    pub(super) fn free_at(&self, spacing: Duration) -> Duration {
        let (at, bytes) = self.last;
        let micros = spacing.as_micros() * bytes as u128 / PIECE_BYTES as u128;
        at + Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// The next one, if it is due.
    pub(super) fn pop(&mut self, now: Duration, spacing: Duration) -> Option<T> {
        let due = self.free_at(spacing);
        if due > now {
            return None;
        }
        let (read, bytes) = self.waiting.pop_front()?;
        self.last = (due.max(now.saturating_sub(SLACK)), bytes);
        Some(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const MIB: u64 = 1 << 20;

    /// After writes, one behind the other: how many, and how long each takes.
    fn after(writes: &[(u32, Duration)]) -> WriteTimes {
        let (mut times, mut now) = (WriteTimes::default(), Duration::ZERO);
        for &(count, took) in writes {
            for _ in 0..count {
                now += took;
                times.add(now, took);
            }
        }
        times
    }

    #[test]
    fn reads_are_spaced_by_how_long_writes_queue_not_by_how_slow_the_disk_is() {
        let spacing = |writes: &[_]| after(writes).spacing(UnderWay::Nothing);
        assert_eq!(spacing(&[(100, 10 * MS)]), Duration::ZERO);
        let little = spacing(&[(1, MS), (300, 4 * MS)]);
        let much = spacing(&[(1, MS), (300, 6 * MS)]);
        assert!(Duration::ZERO < little && little < much);
        let recovered = spacing(&[(1, MS), (300, 6 * MS), (300, MS)]);
        assert_eq!(recovered, Duration::ZERO);
        let slower_for_good = spacing(&[(1, MS), (1_000, 6 * MS)]);
        assert_eq!(slower_for_good, Duration::ZERO);
    }

    #[test]
    fn however_slow_writes_are_readers_are_faster() {
        let most = |replay, written| spacing_at(read_rate_min(replay, written));
        assert_eq!(most(100 * MIB, 0), 10 * MS);
        assert_eq!(most(100 * MIB, 100 * MIB), 2 * MS);
        assert_eq!(most(u64::MAX, u64::MAX), Duration::ZERO);
    }

    #[test]
    fn reads_go_in_order_and_by_their_bytes_and_a_pause_earns_no_burst() {
        let mut spaced = Spaced::new();
        for (read, quarters) in [4, 1, 8, 4].into_iter().enumerate() {
            spaced.push(read, quarters * PIECE_BYTES / 4);
        }
        let begun = (1_002..2_000).filter_map(|ms| Some((spaced.pop(ms * MS, 40 * MS)?, ms)));
        assert_eq!(
            begun.collect::<Vec<_>>(),
            [(0, 1_002), (1, 1_040), (2, 1_050), (3, 1_130)]
        );
    }
}
