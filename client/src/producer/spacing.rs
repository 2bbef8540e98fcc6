//! Requests to a distant broker are spread over the round trip.
//!
//! Only five may be on their way. Sent as they become due, these leave in a bunch, their answers come in a
//! bunch and let the next five go, and so for ever: in between, records wait for up to a whole round trip.

use std::time::Duration;

use tokio::time::Instant;

use super::sender::REQUESTS_IN_FLIGHT_MAX;

/// How many requests are looked back on: more than one stall of the broker makes late.
const REMEMBERED: usize = 2 * REQUESTS_IN_FLIGHT_MAX;

/// Gaps in a round trip: one more than requests, since timers are late.
const GAPS: u32 = 6;

/// The runtime's timer cannot keep shorter ones.
const GAP_MIN: Duration = Duration::from_millis(2);

/// When a broker is to get its next request, if nothing in that is urgent.
#[derive(Debug, Default)]
pub(super) struct Spacing {
    /// What the last answers took.
    took: [Duration; REMEMBERED],
    /// How many more requests are spaced. Whoever sends too few to reach the bound would only lose by it.
    left: usize,
    next_at: Option<Instant>,
}

impl Spacing {
    /// A request has left, and with it so many are on their way.
    pub(super) fn sent(&mut self, now: Instant, in_flight: usize) {
        self.left = match in_flight {
            REQUESTS_IN_FLIGHT_MAX.. => REMEMBERED,
            _ => self.left.saturating_sub(1),
        };
        let gap = self.took.into_iter().min().unwrap_or_default() / GAPS;
        self.next_at = (self.left > 0 && gap >= GAP_MIN).then(|| now + gap);
    }

    pub(super) fn answered(&mut self, took: Duration) {
        self.took.rotate_right(1);
        self.took[0] = took;
        // A broker that has become fast is not waited for as if it were slow.
        if took / GAPS < GAP_MIN {
            self.next_at = None;
        }
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.next_at
    }
}
