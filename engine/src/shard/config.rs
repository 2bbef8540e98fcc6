//! What a shard is told when it is opened.

use std::num::NonZeroUsize;
use std::time::Duration;

use highwater_consensus::NodeId;
use highwater_log::{ClusterId, Incarnation};

use crate::io::ShardId;
use crate::ops::GroupSpec;

/// Who a shard is, and how it behaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardConfig {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// This node's incarnation.
    pub incarnation: Incarnation,
    /// Which of the node's shards.
    pub shard: ShardId,
    /// How many shards the node has.
    pub shards: u16,
    /// What random numbers are drawn from: election timeouts.
    pub seed: u64,
    /// Timeouts of consensus.
    pub timing: Timing,
    /// Bytes of entries that may be on their way to one peer, of all groups that the shard leads: sent,
    /// and not yet synced there. One append more may be, of whatever size. Links should have room for
    /// that, since what they drop is sent again only some beats later.
    pub peer_window_bytes: u64,
    /// Bytes that may wait for this node's disk in all groups whose followers have committed ahead of it.
    /// Beyond that these append no more, and hand leadership over if it lasts.
    pub backlog_bytes: usize,
    /// How many partitions elect at a time after a start, and at other times by the vote of each peer; as many
    /// again if they are in use. Up to 16 times as many while that makes no election take longer.
    pub elections_at_once: NonZeroUsize,
    /// The controller's group, as the cluster was formatted; only on the shard where it lives.
    pub controller: Option<GroupSpec>,
    /// What [`Shard::known_wall_ms`](crate::Shard::known_wall_ms) gave last in the node's life
    /// before this one, if there was one.
    pub last_known_wall_ms: Option<i64>,
}

/// Timeouts of consensus, equal for all groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// How often leaders are heard of.
    pub heartbeat_interval: Duration,
    /// Election timeouts are drawn from here on.
    pub election_timeout_min: Duration,
    /// Election timeouts are drawn below this.
    pub election_timeout_max: Duration,
    /// How long small appends are gathered for a follower that the quorum does without, and so how much
    /// longer a commit may take when one of the others stalls. Zero: all are sent everything at once.
    pub spare_follower_interval: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat_interval: Duration::from_millis(150),
            election_timeout_min: Duration::from_millis(750),
            election_timeout_max: Duration::from_millis(1_500),
            spare_follower_interval: Duration::from_millis(5),
        }
    }
}
