//! Which losses are a path's own, and no sign that too much is sent.
//!
//! CUBIC takes each loss for congestion. Where one packet in a hundred is lost whatever the load, it keeps
//! a few dozen on their way: 2 MB/s over 20 ms. Here a loss is *noise* if both of these hold:
//!
//! - No queue has stood lately. A bottleneck's fills before it overflows, and round trips show that
//!   (Fu and Liew, "TCP Veno", 2003).
//! - Little is lost. That is for queues too short to show, and for policers, which have none.

use std::time::{Duration, Instant};

/// By what part of the least round trip a queue lengthens it before it counts (as in RFC 9406, section 4.3).
const QUEUE_DIVISOR: u32 = 8;

/// For so many bytes that arrive one may be lost: the 2 % of BBR (draft-ietf-ccwg-bbr, `LossThresh`).
const ARRIVED_PER_LOST: u64 = 50;

/// How much may be lost in a row, in bytes. What one system call sends, up to 64 KiB, may be lost as one.
const BURST_BYTES: u64 = 256 << 10;

const CREDIT_MAX: u64 = BURST_BYTES * ARRIVED_PER_LOST;

/// What is known of one path.
#[derive(Debug, Clone)]
pub(super) struct Noise {
    /// Never forgotten: a route that has become longer looks like a queue, and gets plain CUBIC.
    least_round_trip: Duration,
    /// When a packet that had met no queue was last acknowledged. One is enough: others are late also
    /// because their receiver is busy, or delays its acknowledgements.
    last_unqueued: Option<Instant>,
    /// Bytes that have arrived, and have not paid for a loss yet.
    credit: u64,
}

impl Noise {
    pub(super) fn new() -> Self {
        Self {
            least_round_trip: Duration::MAX,
            last_unqueued: None,
            credit: CREDIT_MAX,
        }
    }

    /// A packet of so many bytes is acknowledged.
    pub(super) fn handle_ack(&mut self, now: Instant, sent: Instant, bytes: u64) {
        let round_trip = now.saturating_duration_since(sent);
        let least = self.least_round_trip.min(round_trip);
        if round_trip <= least + least / QUEUE_DIVISOR {
            self.last_unqueued = Some(now);
        }
        self.least_round_trip = least;
        self.credit = (self.credit + bytes).min(CREDIT_MAX);
    }

    /// Counts a loss of so many bytes, the last of which were `sent` then, and says whether it is noise.
    pub(super) fn excuses(&mut self, sent: Instant, bytes: u64) -> bool {
        let left = self.credit.checked_sub(bytes * ARRIVED_PER_LOST);
        self.credit = left.unwrap_or(0);
        left.is_some() && self.last_unqueued.is_some_and(|at| at >= sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(20);
    const PACKET_BYTES: u64 = 1_452;

    /// How many of a thousand losses are excused, where so many packets arrive for each, after that long in a queue.
    fn excused(noise: &mut Noise, now: &mut Instant, arrive: u64, queue_ms: u64) -> usize {
        let is_excused = |_: &u32| {
            let sent = *now + Duration::from_micros(1);
            *now = sent + ROUND_TRIP + Duration::from_millis(queue_ms);
            noise.handle_ack(*now, sent, arrive * PACKET_BYTES);
            noise.excuses(sent, PACKET_BYTES)
        };
        (0..1_000).filter(is_excused).count()
    }

    #[test]
    fn a_loss_is_noise_only_while_no_queue_stands() {
        let (mut noise, mut now) = (Noise::new(), Instant::now());
        let counts = [0, 2, 3, 0].map(|queue_ms| excused(&mut noise, &mut now, 100, queue_ms));
        assert_eq!(counts, [1_000, 1_000, 0, 1_000]);
    }

    #[test]
    fn many_losses_are_congestion_however_long_there_were_few() {
        let (mut noise, mut now) = (Noise::new(), Instant::now());
        let counts = [10_000, 0, 49, 50].map(|arrive| excused(&mut noise, &mut now, arrive, 0));
        assert_eq!(counts, [1_000, 179, 0, 1_000]);
    }
}
