//! Few nodes, and what is known of each.
//!
//! A group has three members or five, and asks who they are and how far with every message. A node
//! leads thousands of groups: what lies in the group itself costs no look at memory that the cache
//! has long lost, as a tree's page does.

use smallvec::SmallVec;

use crate::types::NodeId;

/// How many nodes lie in place; for more the heap is asked.
pub(crate) const IN_PLACE: usize = 4;

/// The same of values, which are of a member's peers and may be large: most groups have three members.
const VALUES_IN_PLACE: usize = 2;

/// A set of few nodes, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSet(SmallVec<[NodeId; IN_PLACE]>);

impl NodeSet {
    /// Whether `node` is among them.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    /// How many they are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().copied()
    }

    /// Adds a node, if it is not there.
    pub fn insert(&mut self, node: NodeId) {
        if let Err(at) = self.0.binary_search(&node) {
            self.0.insert(at, node);
        }
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> NodeSet {
        let mut nodes: SmallVec<[NodeId; IN_PLACE]> = nodes.into_iter().collect();
        nodes.sort_unstable();
        nodes.dedup();
        NodeSet(nodes)
    }
}

impl<const N: usize> From<[NodeId; N]> for NodeSet {
    fn from(nodes: [NodeId; N]) -> NodeSet {
        nodes.into_iter().collect()
    }
}

/// A value for each of few nodes, in ascending order of these.
#[derive(Clone, Debug, Hash)]
pub(crate) struct PerNode<T>(SmallVec<[(NodeId, T); VALUES_IN_PLACE]>);

impl<T> PerNode<T> {
    pub(crate) fn new() -> PerNode<T> {
        PerNode(SmallVec::new())
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&T> {
        let mut values = self.0.iter();
        values.find(|(of, _)| *of == node).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut T> {
        let mut values = self.0.iter_mut();
        values.find(|(of, _)| *of == node).map(|(_, value)| value)
    }

    /// Sets the value of a node, whether it had one or not.
    pub(crate) fn insert(&mut self, node: NodeId, value: T) {
        match self.0.binary_search_by_key(&node, |(of, _)| *of) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => self.0.insert(at, (node, value)),
        }
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.0.retain(|(of, _)| *of != node);
    }

    pub(crate) fn nodes(&self) -> NodeSet {
        self.0.iter().map(|(node, _)| *node).collect()
    }

    /// All, in ascending order of their nodes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(NodeId, T)> {
        self.0.iter()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<T> FromIterator<(NodeId, T)> for PerNode<T> {
    fn from_iter<I: IntoIterator<Item = (NodeId, T)>>(values: I) -> PerNode<T> {
        let mut all = PerNode::new();
        for (node, value) in values {
            all.insert(node, value);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_lie_in_order_of_their_nodes_however_many_and_are_replaced() {
        let node = NodeId;
        let mut values: PerNode<u32> = [5, 1, 4, 2, 3].map(|n| (node(n), n)).into_iter().collect();
        values.insert(node(4), 40);
        values.remove(node(2));
        let all: Vec<_> = values.iter().copied().collect();
        assert_eq!(
            all,
            [(node(1), 1), (node(3), 3), (node(4), 40), (node(5), 5)]
        );
        assert_eq!(values.nodes(), NodeSet::from([5, 4, 3, 1, 1].map(node)));
        assert_eq!(values.get(node(2)), None);
    }
}
