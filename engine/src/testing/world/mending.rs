//! What is known to be damaged is mended, without another start: a good copy of all that is committed is elsewhere.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_log::{LogIndex, Store};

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

    /// Replicas that have everything are known to their leaders as such. Else operators would wait for them in
    /// vain, and their groups never be idle.
    pub(super) fn await_full_replication(&mut self) -> Result<(), Violation> {
        let votes = |node| stores(node).all(|store| !store.has_lost_promises());
        if self.may_stop() || !self.nodes.values().all(|it| is_whole(it) && votes(it)) {
            return Ok(());
        }
        if !self.is_fully_replicated() {
            self.run_until(self.now + self.plan.patience, World::is_fully_replicated)?;
        }
        let rule = "L1 no partition stays under-replicated";
        demand(self.is_fully_replicated(), rule, || self.describe_unrest())
    }

    fn is_fully_replicated(&self) -> bool {
        let mut shards = self.nodes.values().flat_map(|node| &node.shards);
        shards.all(|it| it.shard.report().gauges.under_replicated == 0)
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

    /// Whether it has a hole that all others have freed, which goes only with retention (ARCHITECTURE.md).
    fn must_wait_for_retention(&self, node: &Node) -> bool {
        let others = self.nodes.values().filter(|other| other.id != node.id);
        let others: Vec<&SimStore> = others.flat_map(stores).collect();
        stores(node).any(|store| {
            store.groups().any(|group| {
                store
                    .first_hole(group)
                    .is_some_and(|hole| others.iter().all(|it| !keeps(it, group, hole)))
            })
        })
    }
}

fn keeps(store: &SimStore, group: GroupId, index: LogIndex) -> bool {
    let start = store.start(group);
    start.is_ok_and(|start| start.position.before.index < index)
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
