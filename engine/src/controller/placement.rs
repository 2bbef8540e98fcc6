//! Which nodes get a new topic's replicas. They stay there, so this is what counts, in this order:
//!
//! 1. A quorum of each partition is reached now. A node that is away gets its share of the rest.
//! 2. The topic by itself is spread evenly: it may be the only busy one.
//! 3. All topics together are, and what a node leads is followed by all the others, since they lead it when that one fails.

use std::collections::{BTreeMap, BTreeSet};

use highwater_consensus::NodeId;

use super::state::Controller;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Load {
    /// Partitions that a node is the first choice to lead.
    Preferred(NodeId),
    Replicas(NodeId),
    Follows {
        node: NodeId,
        preferred: NodeId,
    },
}

impl Load {
    /// What a replica on `node` adds to.
    fn of_replica(node: NodeId, preferred: NodeId) -> [Load; 2] {
        let role = match node == preferred {
            true => Load::Preferred(node),
            false => Load::Follows { node, preferred },
        };
        [role, Load::Replicas(node)]
    }
}

/// How much the nodes have. None of the counts is 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Loads(BTreeMap<Load, usize>);

impl Loads {
    fn of(&self, load: Load) -> usize {
        self.0.get(&load).copied().unwrap_or_default()
    }

    /// Counts a partition.
    pub(super) fn add(&mut self, replicas: &[NodeId]) {
        for &node in replicas {
            self.add_replica(node, replicas[0]);
        }
    }

    fn add_replica(&mut self, node: NodeId, preferred: NodeId) {
        for load in Load::of_replica(node, preferred) {
            *self.0.entry(load).or_default() += 1;
        }
    }

    /// Takes back what [`add`](Self::add) has counted.
    pub(super) fn remove(&mut self, replicas: &[NodeId]) {
        for load in replicas
            .iter()
            .flat_map(|&it| Load::of_replica(it, replicas[0]))
        {
            let count = self.0.get_mut(&load).expect("it was added");
            *count -= 1;
            if *count == 0 {
                self.0.remove(&load);
            }
        }
    }
}

/// Chooses nodes for the topics of one command.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    /// Ascending.
    nodes: Vec<NodeId>,
    reached: &'a BTreeSet<NodeId>,
    loads: Loads,
}

impl<'a> Placement<'a> {
    /// Over all nodes that have registered, with what they have now.
    pub(super) fn new(state: &Controller, reached: &'a BTreeSet<NodeId>) -> Placement<'a> {
        Placement {
            nodes: state.nodes.keys().copied().collect(),
            reached,
            loads: state.loads.clone(),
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

    /// The replicas of each partition of a topic, in order of preference.
    ///
    /// # Panics
    ///
    /// If there are fewer nodes than `replication`, or that is 0.
    pub(super) fn place(&mut self, partitions: usize, replication: usize) -> Vec<Vec<NodeId>> {
        assert!(
            (1..=self.nodes.len()).contains(&replication),
            "checked before"
        );
        let mut topic = Loads::default();
        let mut placed = vec![Vec::new(); partitions];
        // All leaders first: followers even out what those leave.
        for wanted in [1, replication] {
            for replicas in &mut placed {
                while replicas.len() < wanted {
                    let node = self.choose(&topic, replicas, replication);
                    replicas.push(node);
                    topic.add_replica(node, replicas[0]);
                    self.loads.add_replica(node, replicas[0]);
                }
            }
        }
        placed
    }

    /// The node for a partition's next replica.
    fn choose(&self, topic: &Loads, chosen: &[NodeId], replication: usize) -> NodeId {
        let is_away = |node: &NodeId| !self.reached.contains(node);
        let may_be_away = chosen.iter().filter(|it| is_away(it)).count() < (replication - 1) / 2;
        let burden = |&node: &NodeId| {
            let (all, replicas) = (&self.loads, Load::Replicas(node));
            let loads = match chosen.first() {
                None => {
                    let led = Load::Preferred(node);
                    [topic.of(led), all.of(led), all.of(replicas)]
                }
                Some(&preferred) => {
                    // By replicas alone the same few nodes would be together again and again.
                    let shared = all.of(Load::Follows { node, preferred });
                    // Among equals the next behind the leader, so that second choices are spread too.
                    let wraps = usize::from(node < preferred);
                    [topic.of(replicas), all.of(replicas) + shared, wraps]
                }
            };
            (is_away(&node) && !may_be_away, loads)
        };
        let free = self.nodes.iter().copied().filter(|it| !chosen.contains(it));
        free.min_by_key(burden).expect("there are enough nodes")
    }

    /// Counts a partition whose replicas are given.
    pub(super) fn count(&mut self, replicas: &[NodeId]) {
        self.loads.add(replicas);
    }
}
