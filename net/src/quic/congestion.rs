//! CUBIC, which is not told of losses that say nothing about how much a path carries.
//!
//! The first loss ends slow start for good, and a window that was never used then grows by half a
//! packet for each round trip: over 20 ms it carries 16 MB/s after ten seconds. Two kinds of packets
//! are lost without any congestion, and just before a follower has much to catch up on:
//!
//! - Those that dial a node which is not up yet. TCP, too, goes on with slow start when a SYN was lost
//!   (RFC 5681, section 3.1).
//! - Those that keep an idle connection alive while the network is away. Less is on its way then than
//!   the smallest window allows (RFC 9002, section 7.2), so no cut would take load off the path.
//!
//! A third kind are those that a path loses whatever its load: `noise.rs`.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{
    Controller, ControllerFactory, ControllerMetrics, Cubic, CubicConfig,
};

use super::INITIAL_DATAGRAM_BYTES;
use super::noise::Noise;

/// What may be on its way however much is lost, in bytes.
const WINDOW_MIN: u64 = 2 * INITIAL_DATAGRAM_BYTES as u64;

/// Makes the controller of each connection.
pub(super) struct Congestion {
    pub(super) cubic: Arc<CubicConfig>,
    /// Whether the path may lose packets by itself. On loopback only a full socket does.
    pub(super) has_noise: bool,
}

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Filtered {
            cubic: Cubic::new(self.cubic.clone(), now, current_mtu),
            noise: self.has_noise.then(Noise::new),
            first_heard: None,
            acked_bytes: 0,
            is_idle: false,
        })
    }
}

#[derive(Clone)]
struct Filtered {
    cubic: Cubic,
    noise: Option<Noise>,
    /// When the first acknowledgement came.
    first_heard: Option<Instant>,
    /// By the acknowledgement that is being read.
    acked_bytes: u64,
    /// When the last one came, nothing waited to be sent and next to nothing was on its way.
    is_idle: bool,
}

impl Controller for Filtered {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.acked_bytes += bytes;
        if let Some(noise) = &mut self.noise {
            noise.handle_ack(now, sent, bytes);
        }
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    /// Called before losses are looked for: `in_flight` has them still.
    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last: Option<u64>) {
        self.first_heard.get_or_insert(now);
        let before = in_flight + std::mem::take(&mut self.acked_bytes);
        self.is_idle = app_limited && before <= WINDOW_MIN;
        self.cubic.on_end_acks(now, in_flight, app_limited, last);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persists: bool, bytes: u64) {
        let was_dialling = self.first_heard.is_none_or(|heard| sent < heard);
        // Without bytes it is a router that says so (ECN).
        let is_certain = persists || bytes == 0;
        let is_noise = !is_certain
            && self
                .noise
                .as_mut()
                .is_some_and(|it| it.excuses(sent, bytes));
        if !was_dialling && !self.is_idle && !is_noise {
            self.cubic.on_congestion_event(now, sent, persists, bytes);
        }
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.cubic.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routers_mark_and_an_outage_are_no_noise() {
        for (persists, bytes, is_cut) in
            [(false, 1_200, false), (false, 0, true), (true, 1_200, true)]
        {
            let now = Instant::now();
            let mut noise = Noise::new();
            noise.handle_ack(now, now, 1_200);
            let mut filtered = Filtered {
                cubic: Cubic::new(Arc::default(), now, 1_200),
                noise: Some(noise),
                first_heard: Some(now),
                acked_bytes: 0,
                is_idle: false,
            };
            filtered.on_congestion_event(now, now, persists, bytes);
            assert_eq!(filtered.window() < filtered.initial_window(), is_cut);
        }
    }
}
