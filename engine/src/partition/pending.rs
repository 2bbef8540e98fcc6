//! What a replica has taken on and not finished.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use highwater_consensus::{Lane, LogIndex, NodeId};
use highwater_log as log;
use highwater_record::Vacant;

use super::read::PendingRead;
use super::send::SendQueue;
use super::waiting::{Queued, Waiting};
use super::{Arriving, shrink_map};

/// All that waits for the disk, a peer or the next step. Vacant in an idle replica that nobody watches.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) waiting: Waiting,
    /// Produces and proposals not yet admitted, in order.
    pub(super) queued: VecDeque<Queued>,
    pub(super) queued_bytes: usize,
    /// Since when none of them has found room.
    pub(super) stalled_since: Option<Duration>,
    /// Bytes of entries that consensus may put out as appends in this step, as they came: in the
    /// order in which it puts them out, or nearly.
    pub(super) arriving: VecDeque<Arriving>,
    /// Bases that came with messages handled in this step.
    pub(super) bases: BTreeMap<LogIndex, log::Base>,
    pub(super) reads: BTreeMap<u64, PendingRead>,
    pub(super) senders: BTreeMap<(NodeId, Lane), SendQueue>,
    /// What was read for a follower far behind, until consensus has said what of it to send.
    pub(super) chunks: BTreeMap<NodeId, Vec<log::Entry>>,
    /// Files that are full, until all in them is committed.
    pub(super) closed: VecDeque<(log::Sequence, log::LogIndex)>,
}

impl Pending {
    /// A link has come or gone: what was to go by the last one does not.
    pub(super) fn forget_sends(&mut self, peer: NodeId) {
        self.senders.retain(|(to, _), _| *to != peer);
    }

    /// Consensus has taken what it wanted of them. Their memory goes, too: there are thousands of replicas, and few
    /// have anything at a time.
    pub(super) fn forget_arrivals(&mut self) {
        self.arriving = VecDeque::new();
        if !self.bases.is_empty() {
            self.bases.clear();
        }
    }

    /// Keeps no room for more.
    pub(super) fn shrink(&mut self) {
        self.waiting.shrink();
        self.queued.shrink_to_fit();
        self.arriving.shrink_to_fit();
        self.closed.shrink_to_fit();
        shrink_map(&mut self.reads);
        shrink_map(&mut self.senders);
    }
}

impl Vacant for Pending {
    fn vacant() -> &'static Pending {
        static VACANT: LazyLock<Pending> = LazyLock::new(Pending::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        let Pending {
            waiting,
            queued,
            queued_bytes,
            stalled_since,
            arriving,
            bases,
            reads,
            senders,
            chunks,
            closed,
        } = self;
        waiting.is_empty()
            && queued.is_empty()
            && *queued_bytes == 0
            && stalled_since.is_none()
            && arriving.is_empty()
            && bases.is_empty()
            && reads.is_empty()
            && senders.is_empty()
            && chunks.is_empty()
            && closed.is_empty()
    }
}
