//! Frames of peers: taken apart, each part brought to its partition, here or on another shard.

use std::collections::BTreeMap;

use highwater_consensus::{AppendOutcome, Lane, Message, NodeId, Session};
use highwater_log::Incarnation;
use highwater_log::storage::Storage;
use highwater_record::Buffer;

use super::Shard;
use crate::io::{LeaderHint, Now, Output, ShardId, ShardMessage};
use crate::ops::GroupId;
use crate::partition::PeerSend;
use crate::peer::{self, BeatAnswers, BeatRepeat, Beats, RepeatAnswer, Section};
use crate::service::{Reach, Service, ServiceAddress};

/// The largest message between services that travels with votes and beats, in bytes.
const CONTROL_MESSAGE_BYTES_MAX: usize = 16 << 10;

impl<S: Storage, V: Service> Shard<S, V> {
    pub(super) fn peer_up(
        &mut self,
        now: Now,
        node: NodeId,
        session: Session,
        incarnation: Incarnation,
    ) {
        if let Some(old) = self.links.session(node) {
            self.peer_down(now, node, old);
        }
        self.links.up(now.monotonic, node, session, incarnation);
        for group in self.groups() {
            let partition = self.partitions.get_mut(&group).expect("it is here");
            self.kept.tell(partition);
            partition.handle_peer_up(now, node, session);
            self.dirty.insert(group);
        }
        self.service.handle_peer(now, node, Reach::Heard);
        let here = self.groups().map(|group| &self.partitions[&group]);
        // Also what others lead: it may have no link to those.
        let known = here.filter_map(|partition| partition.leader_hint());
        let hints: Vec<LeaderHint> = known.filter(|hint| hint.leader != node).collect();
        if !hints.is_empty() {
            self.links
                .push(node, session, Lane::Control, &Section::Leaders(hints));
        }
    }

    pub(super) fn peer_down(&mut self, now: Now, node: NodeId, session: Session) {
        if self.links.session(node) != Some(session) {
            return;
        }
        self.forget_beats(node, session);
        self.links.down(node, session);
        for group in self.groups() {
            let partition = self.partitions.get_mut(&group).expect("it is here");
            self.kept.tell(partition);
            partition.handle_peer_down(now, node, session);
            self.dirty.insert(group);
        }
        self.service.handle_peer(now, node, Reach::Lost);
    }

    /// A session ends, and with it what stood in it. Before that each replica is told when it was
    /// last heard.
    fn forget_beats(&mut self, node: NodeId, session: Session) {
        for kept in self.kept.of(node) {
            self.let_go(kept);
        }
        let groups: Vec<GroupId> = self.led.iter().copied().collect();
        for group in groups {
            self.confirm_by(node, session, group);
        }
    }

    pub(super) fn peer_frame(&mut self, now: Now, from: NodeId, session: Session, bytes: &Buffer) {
        let route = self.links.route_from(from);
        let Some(route) = route.filter(|route| route.session == session) else {
            self.counters.sections_ignored += 1;
            return;
        };
        let frame = match peer::decode(bytes, &route) {
            Ok(frame) => frame,
            Err(error) => {
                self.counters.frames_refused += 1;
                tracing::warn!(from = from.0, %error, "peer frame refused");
                return;
            }
        };
        self.links.note_knowledge(from, session, frame.knows);
        if let Some(reach) = self.links.hear(from, frame.has_pulse) {
            self.tell_reach(now, from, reach);
        }
        let mut elsewhere: BTreeMap<ShardId, Vec<Section>> = BTreeMap::new();
        let shards = self.config.shards;
        let mut hand_to = |shard, part| match shard == self.config.shard {
            true => self.section(now, from, frame.from_shard, session, part),
            false => elsewhere.entry(shard).or_default().push(part),
        };
        for section in frame.sections {
            split(section, shards, &mut hand_to);
        }
        for (to, sections) in elsewhere {
            let message = ShardMessage::Peer {
                from,
                from_shard: frame.from_shard,
                session,
                knows: frame.knows,
                sections,
            };
            self.outputs.push_back(Output::ToShard { to, message });
        }
    }

    /// A peer's [pulse](super::pulse) has ceased, or is back: the services of all shards are told.
    pub(super) fn tell_reach(&mut self, now: Now, node: NodeId, reach: Reach) {
        let Some(session) = self.links.session(node) else {
            return;
        };
        match reach {
            Reach::Heard => tracing::info!(peer = node.0, "peer is heard again"),
            Reach::Silent | Reach::Lost => tracing::warn!(peer = node.0, "peer is silent"),
        }
        self.service.handle_peer(now, node, reach);
        for to in (1..self.config.shards).map(ShardId) {
            let message = ShardMessage::Reach {
                node,
                session,
                reach,
            };
            self.outputs.push_back(Output::ToShard { to, message });
        }
    }

    /// A part of a frame that is for this shard.
    pub(super) fn section(
        &mut self,
        now: Now,
        from: NodeId,
        from_shard: u16,
        session: Session,
        section: Section,
    ) {
        if self.links.session(from) != Some(session) {
            self.counters.sections_ignored += 1;
            return;
        }
        if self.stop.as_ref().is_some_and(|it| it.ignores(&section)) {
            return;
        }
        match section {
            Section::Beats(beats) => self.beats_received(now, from, from_shard, session, beats),
            Section::BeatAnswers(answers) => {
                self.beats_answered(now, from, from_shard, session, &answers);
            }
            Section::Repeat(repeat) => {
                self.repeat_received(now, from, from_shard, session, repeat);
            }
            Section::RepeatAnswer(answer) => {
                self.repeat_answered(now, from, from_shard, session, &answer);
            }
            Section::Leaders(hints) => {
                for hint in hints {
                    self.service.handle_leader(now, hint);
                }
            }
            Section::Service { message, .. } => {
                let from = ServiceAddress {
                    node: from,
                    shard: ShardId(from_shard),
                };
                self.service
                    .handle_message(now, from, message, &mut self.ops);
            }
            Section::LogStart { group, offset } => {
                self.with_partition(now, group, |partition, env| {
                    partition.handle_log_start(env, from, offset);
                })
            }
            Section::Wanted {
                group,
                from: first,
                last,
                max_bytes,
            } => self.with_partition(now, group, |partition, env| {
                partition.handle_wanted(env, from, (first, last), max_bytes);
            }),
            Section::Supply { group, entries } => {
                self.with_partition(now, group, |partition, env| {
                    partition.handle_supply(env, from, &entries);
                });
            }
            Section::Message { group, ref message }
                if !self.lets_through(now, from, group, message) => {}
            of_group => {
                let group = of_group.group().expect("the others are of one group");
                if says_busy(&of_group) {
                    self.with_partition(now, group, |it, env| it.handle_busy(env, from, session));
                }
                match self.partitions.get_mut(&group) {
                    Some(partition) => {
                        self.kept.tell(partition);
                        let (store, counters) = (&mut self.store, &mut self.counters);
                        partition.handle_section(store, now, from, session, of_group, counters);
                        self.dirty.insert(group);
                    }
                    None => {
                        let is_kept = self.early.keep(from, session, of_group);
                        self.counters.sections_ignored += u64::from(!is_kept);
                    }
                }
            }
        }
    }

    /// A leader has become known to a replica here: this shard's service, the other shards' and,
    /// if it is this node, the peers are told.
    pub(super) fn leader_known(&mut self, now: Now, hint: LeaderHint) {
        self.service.handle_leader(now, hint);
        for shard in (0..self.config.shards).map(ShardId) {
            if shard != self.config.shard {
                let message = ShardMessage::Leader(hint);
                self.outputs
                    .push_back(Output::ToShard { to: shard, message });
            }
        }
        if hint.leader == self.config.node {
            let section = Section::Leaders(vec![hint]);
            for (to, session) in self.links.peers() {
                self.links.push(to, session, Lane::Control, &section);
            }
        }
    }

    /// A message of this shard's service for another.
    pub(super) fn send_service_message(&mut self, to: ServiceAddress, message: Buffer) {
        if to.node == self.config.node {
            let from = ServiceAddress {
                node: self.config.node,
                shard: self.config.shard,
            };
            let message = ShardMessage::Service { from, message };
            let to = to.shard;
            self.outputs.push_back(Output::ToShard { to, message });
        } else if let Some(session) = self.links.session(to.node) {
            // Its size is a client's choice, and a control lane that overflows ends the link.
            let lane = match message.len() <= CONTROL_MESSAGE_BYTES_MAX {
                true => Lane::Control,
                false => Lane::Bulk,
            };
            let section = Section::Service {
                to_shard: to.shard.0,
                message,
            };
            self.links.push(to.node, session, lane, &section);
        }
    }

    /// Everything that is to go to peers goes, one frame per peer and lane.
    pub(super) fn put_out_frames(&mut self) {
        for send in self.effects.sends.drain(..) {
            let PeerSend {
                to,
                session,
                lane,
                section,
            } = send;
            self.links.push(to, session, lane, &section);
        }
        self.finish_frames();
    }

    pub(super) fn finish_frames(&mut self) {
        self.links.finish(|frame| {
            self.counters.frames_sent += 1;
            self.outputs.push_back(frame);
        });
    }
}

/// Hands each part of a section to the one of so many shards that it is for, if there is that one.
fn split(section: Section, shards: u16, hand_to: &mut impl FnMut(ShardId, Section)) {
    match section {
        Section::Message { group, .. }
        | Section::Append { group, .. }
        | Section::Base { group, .. }
        | Section::LogStart { group, .. }
        | Section::Awaited { group, .. }
        | Section::Wanted { group, .. }
        | Section::Supply { group, .. } => hand_to(ShardId::of_group(group, shards), section),
        Section::BeatAnswers(BeatAnswers { to_shard, .. })
        | Section::Repeat(BeatRepeat { to_shard, .. })
        | Section::RepeatAnswer(RepeatAnswer { to_shard, .. })
        | Section::Service { to_shard, .. } => {
            if to_shard < shards {
                hand_to(ShardId(to_shard), section);
            }
        }
        Section::Beats(beats) => {
            for (shard, part) in split_beats(beats, shards) {
                hand_to(shard, Section::Beats(part));
            }
        }
        Section::Leaders(hints) => {
            for shard in 0..shards {
                hand_to(ShardId(shard), Section::Leaders(hints.clone()));
            }
        }
    }
}

fn split_beats(beats: Beats, shards: u16) -> BTreeMap<ShardId, Beats> {
    let mut parts = BTreeMap::new();
    for (row, place) in beats.rows.into_iter().zip(beats.places) {
        let shard = ShardId::of_group(row.0, shards);
        let part = parts.entry(shard).or_insert_with(|| Beats {
            round: beats.round,
            rows: Vec::new(),
            places: Vec::new(),
            is_kept: beats.is_kept,
        });
        part.rows.push(row);
        part.places.push(place);
    }
    parts
}

fn says_busy(section: &Section) -> bool {
    let Section::Message {
        message: Message::AppendReply { outcome, .. },
        ..
    } = section
    else {
        return false;
    };
    matches!(outcome, AppendOutcome::Busy { .. })
}
