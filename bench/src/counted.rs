//! What counts of the records that were acknowledged or read, alike in all loads.

use std::time::Duration;

use tokio::time::Instant;

use crate::latency::Latencies;
use crate::pace::{DRAIN, Window};
use crate::produce::ProduceLoad;

/// When something counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counting {
    pub(crate) window: Window,
    is_open_loop: bool,
}

impl Counting {
    pub(crate) fn new(window: Window, load: &ProduceLoad) -> Counting {
        Counting {
            window,
            is_open_loop: load.rate.is_some(),
        }
    }

    /// What counts behind this, while the last records are waited for.
    pub(crate) fn behind(self) -> Counting {
        let window = Window::new(self.window.to, Duration::ZERO, DRAIN);
        Counting { window, ..self }
    }
}

/// Records that have arrived somewhere.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    /// While it counted.
    pub(crate) records: u64,
    /// Of their values.
    pub(crate) bytes: u64,
    /// Since each was to be sent.
    pub(crate) latencies: Latencies,
}

impl Counted {
    /// So many more, of so many bytes together, that were to be sent then, have arrived now.
    pub(crate) fn add(
        &mut self,
        counting: &Counting,
        (intended, now): (Instant, Instant),
        records: u64,
        bytes: u64,
    ) {
        let Counting {
            window,
            is_open_loop,
        } = counting;
        if window.holds(now) {
            self.records += records;
            self.bytes += bytes;
        }
        // The late ones count too, or a stall that lasts beyond the end would be hidden.
        let counts = match is_open_loop {
            true => window.holds(intended),
            false => window.from <= now,
        };
        if counts {
            self.latencies.record_some(now - intended, records);
        }
    }

    /// These too.
    pub(crate) fn merge(&mut self, other: &Counted) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.latencies.merge(&other.latencies);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It counts from now on for an hour, and began an hour ago.
    fn counting(is_open_loop: bool) -> Counting {
        const HOUR: Duration = Duration::from_secs(3_600);
        let now = Instant::now();
        Counting {
            window: Window::new(now - HOUR, HOUR, HOUR),
            is_open_loop,
        }
    }

    #[test]
    fn what_arrives_behind_the_end_has_a_latency_all_the_same() {
        for counting in [counting(true), counting(false)] {
            let Window { from, to, .. } = counting.window;
            let mut counted = Counted::default();
            counted.add(&counting, (from, to + DRAIN), 1, 100);
            assert_eq!((counted.records, counted.latencies.count()), (0, 1));
        }
    }

    #[test]
    fn what_arrives_counts_now_and_its_latency_when_it_was_to_be_sent() {
        let early = Instant::now() - Duration::from_secs(5);
        let (open, closed) = (counting(true), counting(false));
        let mut counted = Counted::default();
        counted.add(&open, (early, Instant::now()), 1, 100);
        assert_eq!((counted.records, counted.bytes), (1, 100));
        assert_eq!(counted.latencies.count(), 0, "it was due in the warm-up");
        counted.add(&closed, (early, Instant::now()), 2, 200);
        assert_eq!(counted.latencies.count(), 2);
        let mut all = Counted::default();
        all.merge(&counted);
        all.merge(&counted);
        assert_eq!((all.records, all.bytes), (6, 600));
        assert_eq!(all.latencies.count(), 4);
        assert!(all.latencies.percentiles().p50_us >= 4_990_000);
    }
}
