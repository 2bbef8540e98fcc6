//! Several commands in one record, so that they share a commit.
//!
//! Each must be decided upon what those before it lead to. So their events happen to the state on
//! trial, and are taken back before anybody else can look: a copy to try them on would cost as much
//! as the cluster has partitions.

use std::collections::BTreeSet;

use highwater_consensus::NodeId;

use super::decide::{Answer, ClusterDefaults, Command, PARTITIONS_PER_COMMAND_MAX};
use super::event::{Event, NodeRegistration, Record};
use super::state::{Controller, Topic, TopicId};

/// How many bytes a record of several commands has at most. One alone may have more.
const BYTES_MAX: usize = 128 << 10;

/// How many partitions it makes, changes or deletes at most: every node does that in one turn.
const PARTITIONS_MAX: usize = PARTITIONS_PER_COMMAND_MAX;

/// A record in the making. When it is dropped, the state is what it was.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    state: &'a mut Controller,
    events: Vec<Event>,
    replaced: Vec<Replaced>,
    /// The state's own, before the first event.
    groups_made: u64,
    bytes: usize,
    partitions: usize,
}

/// What was there before an event.
#[derive(Debug)]
enum Replaced {
    Node(NodeId, Option<NodeRegistration>),
    Topic(TopicId, Option<Topic>),
    NextProducerId(i64),
}

impl Draft<'_> {
    pub(crate) fn new(state: &mut Controller) -> Draft<'_> {
        Draft {
            groups_made: state.groups_made,
            state,
            events: Vec::new(),
            replaced: Vec::new(),
            bytes: 0,
            partitions: 0,
        }
    }

    /// What the state will be if the record holds.
    pub(crate) fn state(&self) -> &Controller {
        self.state
    }

    /// As [`Controller::decide`]. `None` if there is no room for what follows from the command;
    /// an empty draft has room for any. The answer is true only once the record holds, also one that refuses.
    pub(crate) fn decide(
        &mut self,
        command: &Command,
        defaults: &ClusterDefaults,
        reached: &BTreeSet<NodeId>,
        random: &mut fastrand::Rng,
    ) -> Option<Answer> {
        let decision = self.state.decide(command, defaults, reached, random);
        if let Some(record) = decision.record {
            let touched = record.events.iter().map(|it| self.partitions_of(it));
            let partitions = self.partitions + touched.sum::<usize>();
            let bytes = self.bytes + record.encode().len();
            if !self.events.is_empty() && (bytes > BYTES_MAX || partitions > PARTITIONS_MAX) {
                return None;
            }
            (self.bytes, self.partitions) = (bytes, partitions);
            for event in record.events {
                self.try_out(event);
            }
        }
        Some(decision.answer)
    }

    /// The record, unless it is empty.
    pub(crate) fn finish(mut self) -> Option<Record> {
        (!self.events.is_empty()).then(|| Record {
            based_on: self.state.last_record(),
            events: std::mem::take(&mut self.events),
        })
    }

    fn partitions_of(&self, event: &Event) -> usize {
        match event {
            Event::TopicCreated(topic) => topic.partitions.len(),
            Event::TopicDeleted { id } | Event::ConfigsChanged { id, .. } => {
                let topic = self.state.topic_by_id(*id);
                topic.map_or(0, |it| it.partitions().len())
            }
            Event::NodeRegistered(_) | Event::ProducerIds { .. } => 0,
        }
    }

    fn try_out(&mut self, event: Event) {
        let state = &mut *self.state;
        self.replaced.push(match &event {
            Event::NodeRegistered(new) => Replaced::Node(new.node, state.node(new.node).cloned()),
            Event::TopicCreated(new) => Replaced::Topic(new.id, None),
            Event::TopicDeleted { id } | Event::ConfigsChanged { id, .. } => {
                Replaced::Topic(*id, state.topic_by_id(*id).cloned())
            }
            Event::ProducerIds { .. } => Replaced::NextProducerId(state.next_producer_id),
        });
        let happened = state.happen(event.clone());
        happened.expect("it was decided upon this state");
        self.events.push(event);
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        let state = &mut *self.state;
        while let Some(replaced) = self.replaced.pop() {
            match replaced {
                Replaced::Node(id, Some(node)) => drop(state.nodes.insert(id, node)),
                Replaced::Node(id, None) => drop(state.nodes.remove(&id)),
                Replaced::Topic(id, topic) => {
                    state.delete(id);
                    if let Some(topic) = topic {
                        state.restore_topic(topic.record).expect("it was there");
                    }
                }
                Replaced::NextProducerId(id) => state.next_producer_id = id,
            }
        }
        state.groups_made = self.groups_made;
    }
}
