//! The links to peers, and what waits to go out over them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use highwater_consensus::{BeatRound, BeatRow, Lane, NodeId, Session, Term};
use highwater_log::Incarnation;

use super::config::{ShardConfig, Timing};
use super::pulse::Pulse;
use super::standing::{PartId, Standing};
use crate::io::Output;
use crate::ops::GroupId;
use crate::peer::{FrameBuilder, Knowledge, Route, Section};
use crate::service::Reach;

/// How many rounds of regular beats to a peer may be unanswered before the oldest is forgotten.
const ROUNDS_MAX: usize = 64;

/// The same of rounds for reads. They leave as often as somebody reads, so they have room of their
/// own: else the regular ones, on which leaders live, would be forgotten before they are answered.
/// Reads whose round is forgotten wait for a regular one.
const ROUNDS_FOR_READS_MAX: usize = 256;

/// By their numbers.
const LANES: [Lane; 3] = [Lane::Control, Lane::Append, Lane::Bulk];

/// A link that is up.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) session: Session,
    incarnation: Incarnation,
    /// When the next beats are due.
    beat_due: Duration,
    /// Which groups had which rows, in order of the rounds.
    rounds: VecDeque<Round>,
    /// The same of rounds for reads.
    rounds_for_reads: VecDeque<Round>,
    standing: Standing,
    knows_awaited: bool,
    pulse: Pulse,
    /// Of each of the [`LANES`], if a frame goes by it at the end of this turn.
    lanes: [Option<LaneOut>; LANES.len()],
}

/// Why a round of beats is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundKind {
    /// It is time.
    Plain,
    /// It is time, and the peer is to keep the rows.
    Kept,
    /// It is time, and the peer keeps earlier rows that are to stand for these.
    Renewal,
    /// Reads wait: here for its answer, or at the peer for the commit that it tells.
    ForReads,
}

/// A round of beats that is not answered, or not by all.
#[derive(Debug)]
struct Round {
    number: BeatRound,
    kind: RoundKind,
    rows: Vec<(GroupId, BeatRow)>,
    /// The shards of the peer that have answered, and how many rows are of others.
    answered_by: BTreeSet<u16>,
    unanswered: usize,
}

/// A row of a round: its place there, its group, and what it said.
pub(super) type PlacedRow = (u32, GroupId, BeatRow);

/// What goes out by one lane.
#[derive(Debug, Default)]
struct LaneOut {
    builder: FrameBuilder,
    full: Vec<Vec<highwater_record::Buffer>>,
}

/// All links that are up.
#[derive(Debug)]
pub(super) struct Links {
    me: Route,
    shard: u16,
    timing: Timing,
    next_round: BeatRound,
    by_node: BTreeMap<NodeId, Link>,
}

impl Links {
    pub(super) fn new(config: &ShardConfig) -> Links {
        Links {
            me: Route {
                cluster: config.cluster,
                from: config.node,
                from_incarnation: config.incarnation,
                to: config.node,
                to_incarnation: config.incarnation,
                session: Session(0),
            },
            shard: config.shard.0,
            timing: config.timing,
            next_round: BeatRound::default(),
            by_node: BTreeMap::new(),
        }
    }

    /// A link is up. Beats to different peers are sent at different times of the interval.
    pub(super) fn up(
        &mut self,
        now: Duration,
        node: NodeId,
        session: Session,
        incarnation: Incarnation,
    ) {
        let slice = self.timing.heartbeat_interval / 8 * (node.0 % 8);
        let link = Link {
            session,
            incarnation,
            beat_due: now + slice,
            rounds: VecDeque::new(),
            rounds_for_reads: VecDeque::new(),
            standing: Standing::default(),
            knows_awaited: false,
            pulse: Pulse::new(&self.timing),
            lanes: Default::default(),
        };
        self.by_node.insert(node, link);
    }

    /// A link is down, if it was the one that is up.
    pub(super) fn down(&mut self, node: NodeId, session: Session) {
        if self.session(node) == Some(session) {
            self.by_node.remove(&node);
        }
    }

    pub(super) fn session(&self, node: NodeId) -> Option<Session> {
        self.by_node.get(&node).map(|link| link.session)
    }

    /// All peers that are linked, in order.
    pub(super) fn peers(&self) -> Vec<(NodeId, Session)> {
        let links = self.by_node.iter();
        links.map(|(&node, link)| (node, link.session)).collect()
    }

    /// What a frame of `node` must say of its ends.
    pub(super) fn route_from(&self, node: NodeId) -> Option<Route> {
        let link = self.by_node.get(&node)?;
        Some(Route {
            from: node,
            from_incarnation: link.incarnation,
            session: link.session,
            ..self.me
        })
    }

    /// What a frame of the peer has said that it knows.
    pub(super) fn note_knowledge(&mut self, from: NodeId, session: Session, knows: Knowledge) {
        if let Some(link) = self.by_node.get_mut(&from)
            && link.session == session
        {
            link.standing.knows_repeats = knows.repeats;
            link.knows_awaited = knows.awaited;
        }
    }

    /// Adds a section to the frame for `to`, if its session is still up and it can read that.
    pub(super) fn push(&mut self, to: NodeId, session: Session, lane: Lane, section: &Section) {
        let Some(link) = self.by_node.get_mut(&to) else {
            return;
        };
        let is_unknown = matches!(section, Section::Awaited { .. }) && !link.knows_awaited;
        if link.session != session || is_unknown {
            return;
        }
        let route = Route {
            to,
            to_incarnation: link.incarnation,
            session,
            ..self.me
        };
        let out = link.lanes[lane as usize].get_or_insert_default();
        if out.builder.is_full() {
            out.full.push(out.builder.finish(&route, self.shard));
        }
        out.builder.push(section);
    }

    /// Finishes all frames, and puts them out.
    pub(super) fn finish(&mut self, mut put_out: impl FnMut(Output)) {
        for (&to, link) in &mut self.by_node {
            if link.lanes.iter().all(Option::is_none) {
                continue;
            }
            let route = Route {
                to,
                to_incarnation: link.incarnation,
                session: link.session,
                ..self.me
            };
            for lane in LANES {
                let Some(mut out) = link.lanes[lane as usize].take() else {
                    continue;
                };
                let frame = |chunks| Output::PeerFrame {
                    to,
                    session: link.session,
                    lane,
                    chunks,
                };
                out.full.into_iter().map(frame).for_each(&mut put_out);
                put_out(frame(out.builder.finish(&route, self.shard)));
            }
        }
    }

    /// The first peer whose beats are due; they are due again an interval later.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<NodeId> {
        let interval = self.timing.heartbeat_interval;
        let mut links = self.by_node.iter_mut();
        let (&node, link) = links.find(|(_, link)| link.beat_due <= now)?;
        link.beat_due = now + interval;
        Some(node)
    }

    /// Beats are due: the first shard sends a frame in any case. See [`Pulse::beat`].
    pub(super) fn pulse(&mut self, to: NodeId) -> Option<Reach> {
        let link = self.by_node.get_mut(&to).filter(|_| self.shard == 0)?;
        link.lanes[Lane::Control as usize].get_or_insert_default();
        link.pulse.beat()
    }

    /// See [`Pulse::hear`].
    pub(super) fn hear(&mut self, from: NodeId, has_pulse: bool) -> Option<Reach> {
        self.by_node.get_mut(&from)?.pulse.hear(has_pulse)
    }

    /// When the next beats are due.
    pub(super) fn next_beat(&self) -> Option<Duration> {
        self.by_node.values().map(|link| link.beat_due).min()
    }

    pub(super) fn new_round(&mut self) -> BeatRound {
        self.next_round = BeatRound(self.next_round.0 + 1);
        self.next_round
    }

    /// What stands at a peer that is linked.
    pub(super) fn standing(&mut self, node: NodeId) -> Option<&mut Standing> {
        self.by_node.get_mut(&node).map(|link| &mut link.standing)
    }

    /// Whether the group's row of this term stands at a peer.
    pub(super) fn stands_at(&self, node: NodeId, group: GroupId, term: Term) -> bool {
        let link = self.by_node.get(&node);
        link.is_some_and(|link| link.standing.stands(group, term))
    }

    /// [`Standing::watch`], for all peers.
    pub(super) fn watch(&mut self, group: GroupId, led_in: Option<Term>) {
        for link in self.by_node.values_mut() {
            link.standing.watch(group, led_in);
        }
    }

    /// The rows of `round`, in their order.
    pub(super) fn note_round(
        &mut self,
        to: NodeId,
        round: BeatRound,
        rows: Vec<(GroupId, BeatRow)>,
        kind: RoundKind,
    ) {
        let Some(link) = self.by_node.get_mut(&to) else {
            return;
        };
        let (rounds, max) = match kind {
            RoundKind::ForReads => (&mut link.rounds_for_reads, ROUNDS_FOR_READS_MAX),
            RoundKind::Plain | RoundKind::Kept | RoundKind::Renewal => {
                (&mut link.rounds, ROUNDS_MAX)
            }
        };
        if rounds.len() == max {
            rounds.pop_front();
        }
        rounds.push_back(Round {
            number: round,
            kind,
            answered_by: BTreeSet::new(),
            unanswered: rows.len(),
            rows,
        });
    }

    /// The rows that a shard of `node` has answered, by runs of places; once, and if the round is still remembered. It
    /// is forgotten when all are answered: idle groups send no further ones that would push it out.
    pub(super) fn take_answered(
        &mut self,
        node: NodeId,
        part: PartId,
        runs: &[(u32, u32)],
    ) -> Option<(RoundKind, Vec<PlacedRow>)> {
        let link = self.by_node.get_mut(&node)?;
        let mut lists = [&mut link.rounds, &mut link.rounds_for_reads].into_iter();
        let (at, rounds) = lists.find_map(|rounds| {
            let at = rounds.binary_search_by_key(&part.round, |known| known.number);
            Some((at.ok()?, rounds))
        })?;
        let round = &mut rounds[at];
        if !round.answered_by.insert(part.shard) {
            return None;
        }
        let (kind, rows) = (round.kind, round.rows_at(runs));
        round.unanswered = round.unanswered.saturating_sub(rows.len());
        if round.unanswered == 0 {
            rounds.remove(at);
        }
        Some((kind, rows))
    }
}

impl Round {
    /// However the runs overlap, each row once.
    fn rows_at(&self, runs: &[(u32, u32)]) -> Vec<PlacedRow> {
        let (mut rows, mut next) = (Vec::new(), 0);
        for &(first, count) in runs {
            let end = first.saturating_add(count);
            rows.extend((first.max(next)..end).map_while(|place| {
                let &(group, row) = self.rows.get(usize::try_from(place).ok()?)?;
                Some((place, group, row))
            }));
            next = next.max(end);
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use highwater_consensus::LogIndex;
    use highwater_log::ClusterId;

    use super::*;
    use crate::io::ShardId;

    fn linked() -> (Links, NodeId) {
        let mut links = Links::new(&ShardConfig {
            cluster: ClusterId([9; 16]),
            node: NodeId(1),
            incarnation: Incarnation([1; 16]),
            shard: ShardId(0),
            shards: 1,
            seed: 1,
            timing: Timing::default(),
            peer_window_bytes: 16 << 20,
            backlog_bytes: 64 << 20,
            elections_at_once: std::num::NonZeroUsize::MAX,
            controller: None,
            last_known_wall_ms: None,
        });
        let peer = NodeId(2);
        links.up(Duration::ZERO, peer, Session(1), Incarnation([2; 16]));
        (links, peer)
    }

    /// It would drop the whole frame, and the acknowledgements in it.
    #[test]
    fn a_leader_of_an_earlier_release_is_not_told_what_is_awaited() {
        for awaited in [false, true] {
            let (mut links, peer) = linked();
            let (group, index, repeats) = (GroupId(1), LogIndex(2), true);
            links.note_knowledge(peer, Session(1), Knowledge { repeats, awaited });
            let section = Section::Awaited { group, index };
            links.push(peer, Session(1), Lane::Control, &section);
            let mut is_sent = false;
            links.finish(|_| is_sent = true);
            assert_eq!(is_sent, awaited);
        }
    }

    fn send(links: &mut Links, groups: &[u64], kind: RoundKind) -> BeatRound {
        let row = BeatRow {
            term: Term::ZERO,
            last: LogIndex::ZERO,
            commit: LogIndex::ZERO,
        };
        let rows = groups.iter().map(|&group| (GroupId(group), row));
        let round = links.new_round();
        links.note_round(NodeId(2), round, rows.collect(), kind);
        round
    }

    fn answer(links: &mut Links, round: BeatRound, shard: u16, runs: &[(u32, u32)]) -> Vec<u64> {
        let answered = links.take_answered(NodeId(2), PartId { round, shard }, runs);
        let rows = answered.into_iter().flat_map(|(_, rows)| rows);
        rows.map(|(_, group, _)| group.0).collect()
    }

    #[test]
    fn however_many_rounds_leave_for_reads_the_regular_ones_are_remembered() {
        let (mut links, peer) = linked();
        let regular = send(&mut links, &[1], RoundKind::Plain);
        let reads = (0..1_000).map(|_| send(&mut links, &[2], RoundKind::ForReads));
        let last = reads.last().unwrap();
        let remembered = &links.by_node[&peer].rounds_for_reads;
        assert_eq!(remembered.len(), ROUNDS_FOR_READS_MAX);
        assert_eq!(answer(&mut links, regular, 0, &[(0, 1)]), [1]);
        assert_eq!(answer(&mut links, last, 0, &[(0, 1)]), [2]);
    }

    #[test]
    fn a_round_is_forgotten_when_all_shards_have_answered_each_once() {
        let (mut links, peer) = linked();
        let round = send(&mut links, &[1, 2, 3], RoundKind::Kept);
        assert_eq!(answer(&mut links, round, 0, &[(0, 2), (1, 1)]), [1, 2]);
        assert!(answer(&mut links, round, 0, &[(0, 2)]).is_empty());
        assert_eq!(answer(&mut links, round, 1, &[(2, u32::MAX)]), [3]);
        assert!(links.by_node[&peer].rounds.is_empty());
    }
}
