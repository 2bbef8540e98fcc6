//! Consumers' reads of files slow down when their shard stands still.
//!
//! A container or a virtual machine that has used up its share of processor time is stopped until the next period begins,
//! for tens of milliseconds (Linux's "CFS Bandwidth Control"). A consumer far behind brings that about, and every produce
//! waits. [Writes](super::pace) hardly tell: they are quick until then, and few are under way in that moment
//! (`docs/performance/readers.md`, "When the machine is stopped").
//!
//! So a stall is taken as TCP takes a loss: the rate is cut by a part, and grows again by a constant (Chiu and Jain,
//! "Analysis of the Increase and Decrease Algorithms for Congestion Avoidance", 1989).
//!
//! Nobody says who has caused a stall, and a busy host brings some whatever is read. But as long as too much is used there
//! is one in each period. So a rate that is cut already is cut further only for stalls that follow each other closely.

use std::time::Duration;

use crate::prepare::per_second;

/// How soon a store that looks out for stalls is to be polled again.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// One that is not for longer has stood still. Timers, and others' turns on a processor, come to less.
const STALL_MIN: Duration = Duration::from_millis(5);

/// A stall cuts the rate by as much as it is of this, and by half at most. Periods are 100 ms by default, so that is
/// twice what was used too much: not all of the processor time is the consumers'.
const STALL_OF_ALL: Duration = Duration::from_millis(50);

/// A stall that begins so soon after another may be that of the next period.
const CLOSELY: Duration = Duration::from_millis(110);

/// By how many bytes a second the limit grows in each second.
const GROWTH: u64 = 32 << 20;

/// So long after the last cut there is no limit any more.
const LIMIT_LASTS: Duration = Duration::from_secs(10);

/// The rate of reads is that of about so long, and none after so long a rest.
const RECENT: Duration = Duration::from_millis(100);

/// How fast a store's consumers read from files, and how fast they may.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// So many bytes were read from then on,
    bytes: u64,
    since: Duration,
    /// and the last of them then.
    read_at: Duration,
    /// When the last stall has ended.
    stalled_at: Duration,
    /// When the rate was last cut, and the bytes a second that were left.
    cut: Option<(Duration, u64)>,
}

impl Stalls {
    /// A consumer's read of a file begins.
    pub(super) fn note_read(&mut self, now: Duration, bytes: u64) {
        if self.read_rate(now) == 0 {
            (self.bytes, self.since) = (0, now);
        }
        while now - self.since > RECENT {
            self.since += (now - self.since) / 2;
            self.bytes /= 2;
        }
        self.bytes += bytes;
        self.read_at = now;
    }

    /// In bytes a second. One short burst is no high rate.
    pub(super) fn read_rate(&self, now: Duration) -> u64 {
        if now >= self.read_at + RECENT {
            return 0;
        }
        per_second(self.bytes, (now - self.since).max(RECENT / 4))
    }

    /// The store is polled `now`, and was to be within [`LOOK_INTERVAL`] of `last`. Whether that is a stall.
    pub(super) fn note_poll(&mut self, last: Duration, now: Duration) -> bool {
        let away = now.saturating_sub(last);
        if away <= STALL_MIN {
            return false;
        }
        let limit = self.limit(last);
        if limit.is_none() || last < self.stalled_at + CLOSELY {
            let rate = self.read_rate(last).min(limit.unwrap_or(u64::MAX));
            let left = STALL_OF_ALL - away.min(STALL_OF_ALL / 2);
            self.cut = Some((now, part(rate, left, STALL_OF_ALL)));
        }
        self.stalled_at = now;
        true
    }

    /// How many bytes may be read in a second.
    pub(super) fn limit(&self, now: Duration) -> Option<u64> {
        let (at, left) = self.cut?;
        let since = now.saturating_sub(at);
        let grown = part(GROWTH, since, Duration::from_secs(1));
        (since < LIMIT_LASTS).then_some(left.saturating_add(grown))
    }
}

/// As much of `amount` as `time` is of `whole`.
fn part(amount: u64, time: Duration, whole: Duration) -> u64 {
    let part = u128::from(amount) * time.as_micros() / whole.as_micros();
    u64::try_from(part).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const MB: u64 = 1_000_000;

    /// Reads for so many ms from `now` on, at so many MB/s.
    fn read(stalls: &mut Stalls, now: &mut Duration, ms: u32, rate: u64) {
        for _ in 0..ms {
            stalls.note_read(*now, rate * 1_000);
            *now += MS;
        }
    }

    /// The limit in MB/s behind stalls of so many ms, before each of which 1,000 MB/s were read.
    fn limit_behind(all_away: &[u32]) -> Option<u64> {
        let (mut stalls, mut now) = (Stalls::default(), Duration::ZERO);
        for &away in all_away {
            read(&mut stalls, &mut now, 50, 1_000);
            stalls.note_poll(now, now + away * MS);
            now += away * MS;
        }
        stalls.limit(now).map(|it| it / MB)
    }

    #[test]
    fn the_rate_is_that_of_late_also_soon_after_a_rest() {
        let (mut stalls, mut now) = (Stalls::default(), Duration::ZERO);
        read(&mut stalls, &mut now, 5_000, 100);
        read(&mut stalls, &mut now, 400, 1_000);
        assert!((980..=1_020).contains(&(stalls.read_rate(now) / MB)));
        now += RECENT;
        assert_eq!(stalls.read_rate(now), 0);
        read(&mut stalls, &mut now, 1, 500);
        assert_eq!(stalls.read_rate(now), 20 * MB, "a burst");
        read(&mut stalls, &mut now, 30, 500);
        assert_eq!(stalls.read_rate(now), 500 * MB);
    }

    #[test]
    fn a_stall_cuts_by_its_length_and_by_half_at_most() {
        assert_eq!(limit_behind(&[5]), None);
        assert_eq!(limit_behind(&[10]), Some(800));
        assert_eq!(limit_behind(&[20]), Some(600));
        assert_eq!(limit_behind(&[60_000]), Some(500));
    }

    /// The rate of late is partly that from before the last cut.
    #[test]
    fn a_further_stall_cuts_what_the_last_has_left() {
        assert_eq!(limit_behind(&[20, 20]), Some(361));
    }

    #[test]
    fn stalls_that_are_far_apart_cut_once_and_a_pair_again() {
        let (mut stalls, mut now) = (Stalls::default(), Duration::ZERO);
        let limits = [200, 200, 200, 90].map(|ms| {
            read(&mut stalls, &mut now, ms, 1_000);
            assert!(stalls.note_poll(now, now + 10 * MS));
            now += 10 * MS;
            stalls.limit(now).unwrap() / MB
        });
        assert!(limits[..3].is_sorted() && limits[0] > 780, "{limits:?}");
        assert!(limits[3] < 700, "{limits:?}");
    }

    #[test]
    fn the_limit_grows_and_ends() {
        let (mut stalls, mut now) = (Stalls::default(), Duration::ZERO);
        read(&mut stalls, &mut now, 50, 1_000);
        assert!(stalls.note_poll(now, now + 10 * MS));
        now += 10 * MS;
        let later = stalls.limit(now + 3_000 * MS);
        assert_eq!(later, Some(800 * MB + 3 * GROWTH));
        assert_eq!(stalls.limit(now + LIMIT_LASTS), None);
    }
}
