//! Whether a peer is heard, for what clients are told of it.
//!
//! A link outlives a dead peer by seconds, so that a pause does not cost its session. Groups have their
//! beats, but two nodes may share none that either leads. So the first shard, to which all frames come,
//! sends each peer one at every beat, an empty one if need be.
//!
//! Silence is counted in own beats, not in time: a node that has stood still does not blame the others.

use super::config::Timing;
use crate::service::Reach;

/// Of one session.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pulse {
    /// After as many its groups elect other leaders.
    missed_max: u32,
    /// Beats since its last frame. Nothing unless that said that more would come.
    missed: Option<u32>,
}

impl Pulse {
    pub(super) fn new(timing: &Timing) -> Pulse {
        let interval = timing.heartbeat_interval.as_nanos().max(1);
        let beats = timing.election_timeout_max.as_nanos().div_ceil(interval);
        Pulse {
            missed_max: u32::try_from(beats).unwrap_or(u32::MAX),
            missed: None,
        }
    }

    /// A frame has come. Gives what is new by that.
    pub(super) fn hear(&mut self, has_pulse: bool) -> Option<Reach> {
        let missed = std::mem::replace(&mut self.missed, has_pulse.then_some(0));
        (missed? == self.missed_max).then_some(Reach::Heard)
    }

    /// Beats leave for the peer. Gives what is new by that.
    pub(super) fn beat(&mut self) -> Option<Reach> {
        let missed = self.missed.filter(|&it| it < self.missed_max)? + 1;
        self.missed = Some(missed);
        (missed == self.missed_max).then_some(Reach::Silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent_at(pulse: &mut Pulse) -> Vec<u32> {
        (1..100).filter(|_| pulse.beat().is_some()).collect()
    }

    #[test]
    fn each_change_is_told_once() {
        let mut pulse = Pulse::new(&Timing::default());
        assert_eq!(pulse.hear(true), None);
        assert_eq!(silent_at(&mut pulse), [10]);
        assert_eq!(pulse.hear(true), Some(Reach::Heard));
        assert_eq!(pulse.hear(true), None);
        assert_eq!(silent_at(&mut pulse), [10]);
    }

    #[test]
    fn a_node_of_an_earlier_release_may_have_nothing_to_say() {
        let mut pulse = Pulse::new(&Timing::default());
        pulse.hear(false);
        assert!(silent_at(&mut pulse).is_empty());
    }
}
