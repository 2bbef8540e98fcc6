//! What is known to be damaged is mended, without another start: a good copy of all that is committed is elsewhere.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_log::{EntryId, LogIndex, Store};

use super::super::disk::SimStorage;
use super::super::oracle::{Violation, demand};
use super::{Node, World};
use crate::{GroupId, NodeId};

/// How long that may take beside the plan's patience. A repair that was tried in vain pauses for seconds, and
/// a leader that lacks entries hands over after as many.
const MENDING_MAX: Duration = Duration::from_secs(60);

type SimStore = Store<SimStorage>;

impl World {
    /// Lets time pass until no replica is damaged or behind. All of them were read before, so damage to
    /// entries is known.
    pub(super) fn await_mending(&mut self) -> Result<(), Violation> {
        if self.may_stop() || self.is_mended() {
            return Ok(());
        }
        let end = self.now + self.plan.patience + MENDING_MAX;
        self.run_until(end, World::is_mended)?;
        demand(self.is_mended(), "L1 what is damaged is mended", || {
            let nodes = self.nodes.values().filter(|node| !is_whole(node));
            let nodes = nodes.map(|node| format!("{} is not whole; ", node.id));
            nodes.collect::<String>() + &self.describe_unrest()
        })
    }

    fn is_mended(&self) -> bool {
        let waiting = self
            .nodes
            .values()
            .filter(|it| self.must_wait_for_retention(it));
        let excused: BTreeSet<NodeId> = waiting.map(|node| node.id).collect();
        let mut nodes = self.nodes.values();
        nodes.all(|node| is_whole(node) || excused.contains(&node.id))
            && self.is_at_rest_but_for(&excused)
    }

    /// Whether it has one of the holes that go only with retention (ARCHITECTURE.md).
    fn must_wait_for_retention(&self, node: &Node) -> bool {
        let others = self.nodes.values().filter(|other| other.id != node.id);
        let others: Vec<&SimStore> = others.flat_map(stores).collect();
        stores(node).any(|store| {
            store.groups().any(|group| {
                store.first_hole(group).is_some_and(|hole| {
                    others.iter().all(|it| !keeps(it, group, hole))
                        || others.iter().any(|it| parts_unseen(store, it, group, hole))
                })
            })
        })
    }
}

fn keeps(store: &SimStore, group: GroupId, index: LogIndex) -> bool {
    let start = store.start(group);
    start.is_ok_and(|start| start.position.before.index < index)
}

/// Whether a log has a tail that the other lacks, and where they first seem to differ a hole may hide the other's entry.
fn parts_unseen(store: &SimStore, other: &SimStore, group: GroupId, hole: LogIndex) -> bool {
    let others_id = |index| {
        let term = other.term_at(group, index).ok()??;
        Some(EntryId { index, term })
    };
    let Ok(last) = store.last(group) else {
        return false;
    };
    let mut ids = (hole.0..=last.index.0).map(LogIndex).filter_map(others_id);
    let conflict = ids.find(|id| store.term_at(group, id.index) != Ok(Some(id.term)));
    others_id(last.index) != Some(last) && conflict.is_some_and(|id| store.may_hide(group, id))
}

fn is_whole(node: &Node) -> bool {
    let is_frozen = node
        .shards
        .iter()
        .any(|it| it.shard.report().gauges.frozen > 0);
    !node.shards.is_empty()
        && !is_frozen
        && stores(node).all(|store| store.quarantined() == 0 && !store.has_repairs())
}

fn stores(node: &Node) -> impl Iterator<Item = &SimStore> {
    node.shards.iter().map(|it| it.shard.store())
}
