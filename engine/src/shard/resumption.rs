//! After a start, partitions elect a few at a time, and those first that are asked for (FAULTS.md, F05 and F68).
//!
//! A new leader's first entry takes a new file on each replica that was started, and the seal of the last one. When
//! a whole cluster comes back, thousands of those would share the disk and all end last, the busy partitions with them.
//! Where processors are short, turns would outlast election timeouts, and each election cause more.
//!
//! So replicas that were found on the disk stand in line. One that hears of a leader, or of a campaign, has no
//! need of its turn (`partition/dormant.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_log::storage::Storage;

use super::Shard;
use crate::io::Now;
use crate::ops::GroupId;
use crate::partition::{Partition, Urgency};
use crate::service::Service;

/// For how many of the longest election timeouts one keeps the next waiting at most: it may never win.
const TIMEOUTS_MAX: u32 = 4;

/// The line, and those who have just left it.
#[derive(Debug, Default)]
pub(super) struct Resumptions {
    /// Places that a replica has left, for a better one or for good, are passed over when their turn comes.
    line: BTreeMap<(Urgency, u64), GroupId>,
    /// Those whose turn it is, and when that ends at the latest; the earliest first.
    under_way: Vec<(GroupId, Duration)>,
}

impl Resumptions {
    /// After each step of a replica that waits.
    pub(super) fn line_up(&mut self, group: GroupId, urgency: Urgency) {
        let order = match urgency {
            // From the other end: a node that is done with its own does not compete for those that a slower one is at.
            Urgency::Unasked { rank: 1.. } => !group.0,
            _ => group.0,
        };
        self.line.insert((urgency, order), group);
    }

    pub(super) fn next_timeout(&self) -> Option<Duration> {
        let &(_, until) = self.under_way.first()?;
        (!self.line.is_empty()).then_some(until)
    }

    /// Who is asked need not wait for one of the others to end.
    fn take_next(&mut self, at_once: usize) -> Option<GroupId> {
        let first = self.line.first_entry()?;
        let most = match first.key().0 {
            Urgency::Written | Urgency::Read => at_once.saturating_mul(2),
            Urgency::Unasked { .. } => at_once,
        };
        (self.under_way.len() < most).then(|| first.remove())
    }
}

impl<S: Storage, V: Service> Shard<S, V> {
    /// Lets as many go on as are done.
    pub(super) fn resume_next(&mut self, now: Now) {
        if self.resumptions.line.is_empty() {
            return;
        }
        self.resumptions.under_way.retain(|(group, until)| {
            let partition = self.partitions.get(group);
            now.monotonic < *until && partition.is_some_and(|it| !it.has_resumed())
        });
        let until = now.monotonic + self.config.timing.election_timeout_max * TIMEOUTS_MAX;
        let at_once = self.config.resumptions_at_once.get();
        while let Some(group) = self.resumptions.take_next(at_once) {
            // Let go without links, all would campaign when one comes up. That steps them, so they line up again.
            if let Some(partition) = self.partitions.get(&group)
                && partition.urgency().is_some()
                && partition.is_quorum(|node| self.links.session(node).is_some())
            {
                self.with_partition(now, group, Partition::resume);
                self.resumptions.under_way.push((group, until));
            }
        }
    }
}
