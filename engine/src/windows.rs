//! One window for each peer, over all groups that a shard leads.
//!
//! A group's own window bounds nothing where there are hundreds of groups: together they would put
//! out more than a link's outbox takes, and a frame that is dropped there holds up each group in it
//! until its leader probes. So groups ask here before they send entries, or read them for a follower.
//!
//! Those who wait are served by self-clocked fair queueing: each is due when it would be through if
//! all shared the link evenly. A new leader's no-op passes hundreds of groups that catch up by the
//! megabyte, and none of these waits for ever. Groups say what their appends count for (`partition/send.rs`).

use std::collections::{BTreeMap, BTreeSet};

use highwater_consensus::NodeId;
use rustc_hash::FxHashMap;

use crate::ops::GroupId;

/// The windows of all peers.
#[derive(Debug)]
pub(crate) struct Windows {
    bytes_max: u64,
    by_peer: BTreeMap<NodeId, Window>,
}

/// What is on its way to one peer, and who waits to send more.
#[derive(Debug, Default)]
struct Window {
    /// The sum of `held`. Above the bound by one append at most, and by new leaders' first probes.
    bytes: u64,
    /// By group; nothing is 0.
    held: FxHashMap<GroupId, u64>,
    /// Who waits, by when it is due.
    queue: BTreeSet<(u64, GroupId)>,
    /// The same by group.
    due: FxHashMap<GroupId, u64>,
    /// When the last one that was served was due. Time is counted in bytes here.
    clock: u64,
}

impl Windows {
    /// Nothing more is sent to a peer to which so many bytes are on their way.
    pub(crate) fn new(bytes_max: u64) -> Windows {
        Windows {
            bytes_max: bytes_max.max(1),
            by_peer: BTreeMap::new(),
        }
    }

    /// So many bytes of `group` are on their way to `peer` now, whatever was before.
    pub(crate) fn hold(&mut self, peer: NodeId, group: GroupId, bytes: u64) {
        self.by_peer.entry(peer).or_default().hold(group, bytes);
    }

    /// Whether an append of any size may be sent now.
    pub(crate) fn is_open(&self, peer: NodeId) -> bool {
        let window = self.by_peer.get(&peer);
        window.is_none_or(|window| window.bytes < self.bytes_max && window.queue.is_empty())
    }

    /// `group` waits with an append that counts for so many bytes, until [`Windows::take_next`] names it.
    /// If it has a place already it keeps the better one.
    pub(crate) fn line_up(&mut self, peer: NodeId, group: GroupId, bytes: u64) {
        let window = self.by_peer.entry(peer).or_default();
        let due = window.clock + bytes;
        let place = window.due.entry(group).or_insert(u64::MAX);
        if due < *place {
            window.queue.remove(&(*place, group));
            window.queue.insert((due, group));
            *place = due;
        }
    }

    /// Whether somebody waits for whom there is room.
    pub(crate) fn has_next(&self) -> bool {
        let mut windows = self.by_peer.values();
        windows.any(|window| window.bytes < self.bytes_max && !window.queue.is_empty())
    }

    /// A group that has waited, and the peer to which it may send one append now.
    pub(crate) fn take_next(&mut self) -> Option<(GroupId, NodeId)> {
        let windows = self.by_peer.iter_mut();
        let mut open = windows.filter(|(_, window)| window.bytes < self.bytes_max);
        open.find_map(|(&peer, window)| {
            let (due, group) = window.queue.pop_first()?;
            window.due.remove(&group);
            window.clock = due;
            Some((group, peer))
        })
    }

    /// The group is not led here any more.
    pub(crate) fn forget(&mut self, group: GroupId) {
        for window in self.by_peer.values_mut() {
            window.hold(group, 0);
            if let Some(due) = window.due.remove(&group) {
                window.queue.remove(&(due, group));
            }
        }
    }

    /// Keeps no room for more.
    pub(crate) fn shrink(&mut self) {
        for window in self.by_peer.values_mut() {
            window.held.shrink_to_fit();
            window.due.shrink_to_fit();
        }
    }

    /// Bytes on their way, to all peers together.
    pub(crate) fn bytes(&self) -> u64 {
        self.by_peer.values().map(|window| window.bytes).sum()
    }
}

impl Window {
    fn hold(&mut self, group: GroupId, bytes: u64) {
        let before = match bytes {
            0 => self.held.remove(&group),
            _ => self.held.insert(group, bytes),
        };
        self.bytes = self.bytes - before.unwrap_or(0) + bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);
    const HOLDER: GroupId = GroupId(9);

    fn full() -> Windows {
        let mut windows = Windows::new(100);
        windows.hold(PEER, HOLDER, 100);
        windows
    }

    #[test]
    fn an_append_of_any_size_goes_while_a_byte_is_left() {
        let mut windows = full();
        assert!(windows.is_open(NodeId(3)), "another peer");
        windows.hold(PEER, HOLDER, 99);
        assert!(windows.is_open(PEER));
        windows.hold(PEER, GroupId(1), 1);
        assert!(!windows.is_open(PEER));
        windows.line_up(PEER, GroupId(1), 1);
        assert!(!windows.has_next());
        assert_eq!(windows.take_next(), None);
    }

    #[test]
    fn small_appends_pass_a_large_one_until_they_have_had_as_much() {
        let mut windows = full();
        let (large, small) = (GroupId(1), GroupId(2));
        windows.line_up(PEER, large, 35);
        windows.forget(HOLDER);
        let served = [(); 4].map(|()| {
            assert!(!windows.is_open(PEER), "others wait");
            windows.line_up(PEER, large, 35);
            windows.line_up(PEER, small, 10);
            windows.take_next().unwrap().0
        });
        assert_eq!(served, [small, small, small, large]);
    }

    #[test]
    fn who_counts_for_less_than_before_moves_up_and_is_served_once() {
        let mut windows = full();
        for (group, bytes) in [(1, 20), (2, 30), (2, 10)] {
            windows.line_up(PEER, GroupId(group), bytes);
        }
        windows.forget(HOLDER);
        let served = std::iter::from_fn(|| windows.take_next());
        assert!(served.map(|(group, _)| group.0).eq([2, 1]));
    }

    #[test]
    fn who_is_forgotten_neither_holds_nor_waits() {
        let mut windows = full();
        windows.line_up(PEER, HOLDER, 1);
        windows.forget(HOLDER);
        assert_eq!((windows.bytes(), windows.take_next()), (0, None));
    }
}
