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

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{
    Controller, ControllerFactory, ControllerMetrics, Cubic, CubicConfig,
};

use super::INITIAL_DATAGRAM_BYTES;

/// What may be on its way however much is lost, in bytes.
const WINDOW_MIN: u64 = 2 * INITIAL_DATAGRAM_BYTES as u64;

/// Makes the controller of each connection.
pub(super) struct Congestion(pub(super) Arc<CubicConfig>);

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Filtered {
            cubic: Cubic::new(self.0.clone(), now, current_mtu),
            first_heard: None,
            acked_bytes: 0,
            is_idle: false,
        })
    }
}

#[derive(Clone)]
struct Filtered {
    cubic: Cubic,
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
        if !was_dialling && !self.is_idle {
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
