//! Which nodes get a new partition's replicas.

use std::collections::BTreeMap;

use highwater_consensus::NodeId;

use super::state::Controller;

/// How much a node has already.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Load {
    /// Partitions that it is the first choice to lead.
    preferred: usize,
    /// Replicas.
    replicas: usize,
}

/// The loads of the nodes that have any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Loads(BTreeMap<NodeId, Load>);

impl Loads {
    fn of(&self, node: NodeId) -> Load {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// Counts a partition.
    pub(super) fn add(&mut self, replicas: &[NodeId]) {
        for (rank, node) in replicas.iter().enumerate() {
            let load = self.0.entry(*node).or_default();
            load.replicas += 1;
            load.preferred += usize::from(rank == 0);
        }
    }

    /// Takes back what [`add`](Self::add) has counted.
    pub(super) fn remove(&mut self, replicas: &[NodeId]) {
        for (rank, node) in replicas.iter().enumerate() {
            let load = self.0.get_mut(node).expect("it was added");
            load.replicas -= 1;
            load.preferred -= usize::from(rank == 0);
            if load.replicas == 0 {
                self.0.remove(node);
            }
        }
    }
}

/// Chooses nodes so that leaders and replicas are spread evenly.
#[derive(Debug)]
pub(super) struct Placement {
    /// Ascending.
    nodes: Vec<NodeId>,
    loads: Loads,
    /// Rotates who comes first among equals, so that the second choices are spread too: they
    /// lead when the first fails.
    turn: usize,
}

impl Placement {
    /// Over all nodes that have registered, with what they have now.
    pub(super) fn new(state: &Controller) -> Placement {
        Placement {
            nodes: state.nodes.keys().copied().collect(),
            loads: state.loads.clone(),
            turn: state.groups.len(),
        }
    }

    /// How many nodes there are.
    pub(super) fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there is such a node.
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    /// The replicas of one more partition, in order of preference.
    ///
    /// # Panics
    ///
    /// If there are fewer nodes than `replication`, or that is 0.
    pub(super) fn place(&mut self, replication: usize) -> Vec<NodeId> {
        assert!(
            (1..=self.nodes.len()).contains(&replication),
            "checked before"
        );
        let mut nodes = self.nodes.clone();
        let start = self.turn % nodes.len();
        nodes.rotate_left(start);
        // Both sorts are stable: among equals the rotation decides.
        nodes.sort_by_key(|&node| (self.loads.of(node).preferred, self.loads.of(node).replicas));
        nodes[1..].sort_by_key(|&node| self.loads.of(node).replicas);
        nodes.truncate(replication);
        self.count(&nodes);
        nodes
    }

    /// Counts a partition whose replicas are given.
    pub(super) fn count(&mut self, replicas: &[NodeId]) {
        self.turn += 1;
        self.loads.add(replicas);
    }
}
