//! The cluster as a shard sees it: what the controller has decided, who leads what, and who can
//! be reached.
//!
//! A node cannot tell whether one that it does not reach is down, or goes on without it. Clients forget the
//! brokers that metadata leave out, and dial none but leaders: told only of what this node reaches, they
//! would stay with it for as long as the network is cut. So it [refers](View::referral) them to the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_consensus::NodeId;
use highwater_protocol::ErrorCode;
use highwater_record::LeaderEpoch;
use rustc_hash::FxHashMap;

use super::config::KafkaConfig;
use crate::controller::{Controller, NodeRegistration, PartitionPlace, Topic};
use crate::io::{LeaderHint, ShardId};
use crate::ops::{CONTROLLER, GroupId};
use crate::service::ServiceAddress;

/// For how long a node that is missed stays among the brokers, so that clients have moved to its successors
/// before they forget it. Told both at once, librdkafka (2.16.1) loses the new leaders, and asks again a second later.
const DEPARTURE: Duration = Duration::from_secs(5);

/// What handlers look things up in.
#[derive(Debug)]
pub(super) struct View {
    pub(super) config: KafkaConfig,
    pub(super) state: Controller,
    /// By hashes: a tree would grow while thousands elect, with its nodes scattered among what they free again.
    leaders: FxHashMap<GroupId, LeaderHint>,
    /// This node among them.
    pub(super) reachable: BTreeSet<NodeId>,
    /// Nodes that have just been missed, and when their [`DEPARTURE`] ends.
    departing: BTreeMap<NodeId, Duration>,
    /// Groups from this one on were made after the state had become current.
    new_from: Option<GroupId>,
}

impl View {
    pub(super) fn new(config: KafkaConfig) -> View {
        View {
            reachable: BTreeSet::from([config.registration.node]),
            config,
            state: Controller::new(),
            leaders: FxHashMap::default(),
            departing: BTreeMap::new(),
            new_from: None,
        }
    }

    /// This service's address.
    pub(super) fn own_address(&self) -> ServiceAddress {
        ServiceAddress {
            node: self.config.registration.node,
            shard: self.config.shard,
        }
    }

    /// Whether the state is of this life of the node: it holds the registration that this node
    /// made at its start. Before that it may be arbitrarily old, and clients would be told that
    /// topics are missing.
    pub(super) fn is_current(&self) -> bool {
        let own = &self.config.registration;
        self.state.node(own.node) == Some(own)
    }

    /// The state may have changed.
    pub(super) fn handle_state(&mut self) {
        if self.new_from.is_none() && self.is_current() {
            self.new_from = Some(self.state.next_group());
        }
    }

    pub(super) fn handle_leader(&mut self, hint: LeaderHint) {
        let known = self.leaders.get(&hint.group);
        if known.is_none_or(|known| known.epoch < hint.epoch) {
            self.leaders.insert(hint.group, hint);
        }
    }

    pub(super) fn handle_peer(&mut self, now: Duration, node: NodeId, reachable: bool) {
        if reachable {
            self.reachable.insert(node);
        } else if self.reachable.remove(&node) {
            self.departing.insert(node, now + DEPARTURE);
        }
    }

    /// To be called for each request.
    pub(super) fn handle_time(&mut self, now: Duration) {
        self.departing.retain(|_, until| now < *until);
    }

    pub(super) fn is_departing(&self, node: NodeId) -> bool {
        self.departing.contains_key(&node)
    }

    /// Forgets a group that is gone.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.leaders.remove(&group);
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        self.reachable.contains(&node)
    }

    /// The nodes that are reached, this one among them.
    pub(super) fn live_nodes(&self) -> impl Iterator<Item = &NodeRegistration> {
        self.state
            .nodes()
            .filter(|node| self.is_reachable(node.node))
    }

    /// Whether this node reaches no majority of all.
    pub(super) fn is_cut_off(&self) -> bool {
        2 * self.live_nodes().count() <= self.state.nodes().count()
    }

    /// A node that is not reached and is named as a group's leader all the same. If the guess is wrong,
    /// that node knows better.
    pub(super) fn referral(&self, group: GroupId, replicas: &[NodeId]) -> Option<NodeId> {
        let is_beyond = |node: &NodeId| !self.is_reachable(*node);
        let last = self
            .leaders
            .get(&group)
            .map(|it| it.leader)
            .filter(is_beyond);
        let mut beyond = replicas.iter().copied().filter(is_beyond);
        if 2 * beyond.clone().count() < replicas.len() {
            // If it is down, a quorum that is reached is about to elect another.
            return last;
        }
        last.or(beyond.next()).filter(|_| self.is_cut_off())
    }

    /// Who leads the controller's group, if that is known and reachable.
    pub(super) fn controller(&self) -> Option<NodeId> {
        let hint = self.leaders.get(&CONTROLLER)?;
        self.is_reachable(hint.leader).then_some(hint.leader)
    }

    /// The service that decides.
    pub(super) fn controller_address(&self) -> Option<ServiceAddress> {
        let node = self.controller()?;
        let shard = ShardId(0);
        Some(ServiceAddress { node, shard })
    }

    /// Who leads a partition, or is to: of a partition that nobody has elected a leader for, the
    /// first live replica, which will campaign when it is asked. `None` if nobody can be asked.
    pub(super) fn leader(&self, place: &PartitionPlace) -> Option<NodeId> {
        let is_reachable = |node: &NodeId| self.is_reachable(*node);
        match self.leaders.get(&place.group) {
            Some(hint) => Some(hint.leader).filter(is_reachable),
            None => place.replicas.iter().copied().find(is_reachable),
        }
    }

    /// The epoch of the last leader that was heard of, though it may be gone; else zero, or none for a
    /// partition that was made while this node looked on.
    ///
    /// Clients tell old metadata by their epoch (KIP-320). Told none, librdkafka forgets the one it
    /// knew. That is wanted of a new partition only: it would else wait for the epoch that a deleted
    /// topic of the same name had (its issue 4898).
    pub(super) fn leader_epoch(&self, place: &PartitionPlace) -> Option<LeaderEpoch> {
        match self.leaders.get(&place.group) {
            Some(hint) => Some(hint.epoch),
            None if self.new_from.is_some_and(|first| place.group >= first) => None,
            None => Some(LeaderEpoch::ZERO),
        }
    }

    /// A topic by the name that a client sent.
    pub(super) fn topic(&self, name: &str) -> Result<&Topic, ErrorCode> {
        match self.state.topic(name) {
            Some(topic) => Ok(topic),
            None if self.is_current() => Err(ErrorCode::UnknownTopicOrPartition),
            // It may be there. The client is to come back.
            None => Err(ErrorCode::NotLeaderOrFollower),
        }
    }
}
