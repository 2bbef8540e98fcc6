//! When records are due at a fixed rate, and which of them count.

use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use crate::latency::Latencies;

/// How long the last records may take after a load has ended.
pub(crate) const DRAIN: Duration = Duration::from_secs(30);

/// When a load begins, and from when to when it counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub(crate) start: Instant,
    pub(crate) from: Instant,
    pub(crate) to: Instant,
}

impl Window {
    pub(crate) fn new(start: Instant, warm_up: Duration, duration: Duration) -> Window {
        let from = start + warm_up;
        let to = from + duration;
        Window { start, from, to }
    }

    /// Whether this counts.
    pub(crate) fn holds(&self, at: Instant) -> bool {
        (self.from..self.to).contains(&at)
    }
}

/// When the record of this number is due, after the start: by the rate alone, however late those
/// before it were, so that a stall is not left out of what is measured (coordinated omission).
pub(crate) fn due(number: u64, rate: u32) -> Duration {
    let nanos = u128::from(number) * 1_000_000_000 / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// How long a load goes on behind its time with records that were due in it: after a short stall
/// each is sent, and its latency known. A load that has fallen behind further will not make it.
const CATCH_UP: Duration = Duration::from_secs(1);

/// How many latencies stand for all records that were never sent, at most about: they lie on a line,
/// of which three digits are told.
const STEPS: u64 = 2_000;

/// When the records of one of several producers are due, which take turns at a common rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) window: Window,
    /// Records a second of all producers.
    pub(crate) rate: u32,
    pub(crate) producers: u64,
    /// Which of them this is, from 0.
    pub(crate) nth: u64,
}

impl Schedule {
    /// When its record of this number is due.
    pub(crate) fn at(&self, number: u64) -> Instant {
        self.window.start + due(number * self.producers + self.nth, self.rate)
    }

    /// Whether it is too late for what was not sent by now.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        now >= self.window.to + CATCH_UP
    }

    /// How late its records from this number on are now, those that would have counted. They are not
    /// sent any more, so each would have taken longer.
    pub(crate) fn unsent(&self, next: u64, now: Instant) -> Latencies {
        let end = self.first_from(self.window.to);
        let mut number = next.max(self.first_from(self.window.from));
        let step = end.saturating_sub(number) / STEPS + 1;
        let mut latencies = Latencies::default();
        while number < end {
            latencies.record_some(now - self.at(number), step.min(end - number));
            number += step;
        }
        latencies
    }

    /// The number of its first record that is due then or later.
    fn first_from(&self, at: Instant) -> u64 {
        let nanos = (at - self.window.start).as_nanos();
        let before = (nanos * u128::from(self.rate)).div_ceil(1_000_000_000);
        let before = u64::try_from(before).unwrap_or(u64::MAX);
        before.saturating_sub(self.nth).div_ceil(self.producers)
    }
}

/// How far apart a load wakes up at least: each time costs some 30 µs of processor time, which the
/// cluster is short of, too, on the same machine.
const TICK: Duration = Duration::from_micros(250);

/// Waits more precisely than the runtime's timer, which ticks every millisecond.
#[derive(Debug)]
pub struct Pacer {
    timer: AsyncFd<OwnedFd>,
    woken: Option<Instant>,
}

impl Pacer {
    /// Must be called within a runtime.
    ///
    /// # Errors
    /// If the system gives no timer.
    pub fn new() -> Result<Pacer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags);
        #[expect(
            deprecated,
            reason = "it is sound for an OwnedFd, which keeps its number; the other way is unsafe"
        )]
        let timer = AsyncFd::new(timer.context("cannot make a timer")?)?;
        Ok(Pacer { timer, woken: None })
    }

    /// Waits until then; a little longer if it has just waited, and not at all if it is past.
    ///
    /// # Errors
    /// If the timer cannot be set, or the runtime has ended.
    pub async fn until(&mut self, at: Instant) -> Result<()> {
        let at = self.woken.map_or(at, |woken| at.max(woken + TICK));
        loop {
            let left = at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.woken = Some(Instant::now());
                return Ok(());
            }
            let once = Itimerspec {
                it_interval: Timespec::default(),
                it_value: Timespec::try_from(left)?,
            };
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            let mut ready = self.timer.readable().await?;
            // Whether it was read or not, the clock decides.
            let _ = rustix::io::read(self.timer.get_ref(), &mut [0; 8]);
            ready.clear_ready();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nobody_is_woken_too_early() {
        let mut pacer = Pacer::new().unwrap();
        for micros in [0, 1, 300, 1_700, 20_000] {
            let at = Instant::now() + Duration::from_micros(micros);
            pacer.until(at).await.unwrap();
            assert!(Instant::now() >= at, "{micros}");
        }
        let woken = Instant::now();
        pacer.until(woken).await.unwrap();
        pacer.until(woken).await.unwrap();
        assert!(woken.elapsed() >= TICK, "not so often");
    }

    #[test]
    fn what_was_due_and_never_sent_is_as_late_as_it_is() {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        for (rate, producers) in [(1, 1), (3, 2), (1_000, 7), (5_000_000, 3), (u32::MAX, 1)] {
            let window = Window::new(start, seconds(10), seconds(10));
            let schedule = |nth| Schedule {
                window,
                rate,
                producers,
                nth,
            };
            let now = start + seconds(21);
            assert!(schedule(0).is_over(now) && !schedule(0).is_over(window.to));
            let mut all = Latencies::default();
            for nth in 0..producers {
                // The one before is due in the warm-up.
                let first = schedule(nth).first_from(window.from);
                assert!(schedule(nth).at(first) >= window.from);
                assert!(schedule(nth).at(first - 1) < window.from);
                all.merge(&schedule(nth).unsent(first / 2, now));
                // Half of those that count were sent.
                let half = schedule(nth).first_from(start + seconds(15));
                let late = schedule(nth).unsent(half, now).percentiles();
                assert!(late.max_us <= 6_010_000, "{late:?}");
            }
            assert_eq!(all.count(), u64::from(rate) * 10);
            let late = all.percentiles();
            assert!((10_400_000..=11_010_000).contains(&late.max_us), "{late:?}");
            assert!((5_500_000..=6_500_000).contains(&late.p50_us), "{late:?}");
        }
    }

    #[test]
    fn records_are_due_by_the_rate_and_not_by_what_came_before() {
        assert_eq!(due(0, 1_000), Duration::ZERO);
        assert_eq!(due(1, 1_000), Duration::from_millis(1));
        assert_eq!(due(3_000_000, 1_000_000), Duration::from_secs(3));
        assert_eq!(due(1, 3), Duration::from_nanos(333_333_333));
    }
}
