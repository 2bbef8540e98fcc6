//! A shard that is late itself waits longer for others (FAULTS.md, F05).
//!
//! What it has not heard may lie unread in its sockets, and the answers that it misses may be to beats that it has sent
//! late. To act on that would make it later still. After Dadgar, Phillips and Currey, "Lifeguard: Local Health
//! Awareness for More Accurate Failure Detection" (2018). No promise of consensus rests on a timeout.

use std::time::Duration;

use super::config::Timing;

/// A beat and its answer each wait for a turn at either end.
const TURNS_OF_A_ROUND_TRIP: u32 = 4;

/// In the longest election timeouts.
const GRACE_MAX: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct Lateness {
    /// When the next turn was asked for.
    due: Option<Duration>,
    /// The grace shrinks as time passes, to nothing by then.
    made_up_at: Duration,
}

impl Lateness {
    pub(super) fn end_turn(&mut self, next_due: Option<Duration>) {
        self.due = next_due;
    }

    pub(super) fn begin_turn(&mut self, now: Duration, timing: &Timing) {
        let Some(late) = self.due.and_then(|due| now.checked_sub(due)) else {
            return;
        };
        // At full load each turn is a little late, and nobody is missed for it.
        if late > timing.heartbeat_interval / TURNS_OF_A_ROUND_TRIP {
            let grace = self.made_up_at.saturating_sub(now) + late * TURNS_OF_A_ROUND_TRIP;
            self.made_up_at = now + grace.min(timing.election_timeout_max * GRACE_MAX);
        }
    }

    pub(super) fn is_late(&self, now: Duration) -> bool {
        now < self.made_up_at
    }

    /// When a timeout of consensus that is `due` is acted on: when the grace has shrunk to what has passed since.
    pub(crate) fn put_off(&self, due: Duration) -> Duration {
        match self.made_up_at.checked_sub(due) {
            Some(grace) => due + grace / 2,
            None => due,
        }
    }
}
