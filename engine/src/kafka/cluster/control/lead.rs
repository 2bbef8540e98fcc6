//! Deciding, where the controller's leader is: commands are held against the state in their order,
//! proposed, and answered once their record is applied here. One record is under way at a time, and
//! what comes meanwhile shares the next.
//!
//! Nothing here asks whether this node leads. Group 0 does: it refuses a proposal elsewhere, and
//! a record that was decided upon an old state is void. Answers that need no record may rest on an
//! old state too, so they wait for a read point (Raft thesis, 6.4) and are void alike.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use highwater_consensus::{LogIndex, NodeId};
use highwater_record::Buffer;

use super::super::admin::AdminRequest;
use super::ask::WINDOW;
use super::message::{Outcome, What};
use super::{AskId, Follower};
use crate::codec::Put;
use crate::controller::{Answer, ClusterDefaults, Command, Controller, Draft};
use crate::ops::{self, CONTROLLER, Op, OpError, OpId, OpQueue, OpResult};
use crate::service::ServiceAddress;

/// How many commands wait at most: the full windows of 64 desks. Further ones are told to come back.
const WAITING_MAX: usize = 64 * WINDOW;

/// The same for the bytes of their requests.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// How many commands share a record at most: they are decided in one turn, and answered in one.
const BATCH_MAX: usize = 256;

/// How often a command is decided again because another was faster.
const DECISIONS_MAX: u32 = 16;

/// How long a command waits in the queue at most: whoever asked has given up by then.
const WAITING_TIME_MAX: Duration = Duration::from_secs(60);

/// How long the creation of a topic waits for nodes that have not registered yet: at a cluster's
/// first start they come one by one.
const JOINING_MAX: Duration = Duration::from_secs(5);

/// Who is to get the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka::cluster) enum Origin {
    /// This service.
    Local(AskId),
    /// Another, and its name for the question.
    Remote(ServiceAddress, u64),
}

/// A command and how to answer it.
#[derive(Debug)]
struct Task {
    origin: Origin,
    asked_at: Duration,
    /// How often it was decided in vain.
    decisions: u32,
    request_bytes: usize,
    what: Work,
}

#[derive(Debug)]
enum Work {
    Admin(Box<AdminRequest>),
    Other(Command),
}

/// Replicas never move, so a topic is not placed while members are still registering for the first time.
#[derive(Debug, Default)]
struct Joining {
    registered: usize,
    /// Counted from the last who came: a member that stays away does not delay every topic.
    until: Option<Duration>,
}

impl Joining {
    /// Whether more are expected.
    fn update(&mut self, now: Duration, registered: usize, members: usize) -> bool {
        if registered > self.registered {
            self.registered = registered;
            self.until = Some(now + JOINING_MAX);
        }
        self.until = self.until.filter(|&it| now < it && registered < members);
        self.until.is_some()
    }
}

/// Commands that are decided, while it is not known whether that holds.
#[derive(Debug)]
struct Active {
    /// With what they are told if it holds.
    tasks: Vec<(Task, Answer)>,
    proof: Proof,
    phase: Phase,
}

/// What shows that they were decided upon the newest state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    /// Their record is not void.
    Record,
    /// They have none, and up to a read point no record has followed this one.
    StillLast(LogIndex),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Group 0 is asked for the commit, or for the read point.
    Asking(OpId),
    Applying(LogIndex),
}

/// The commands that wait here, and those that are being carried out.
#[derive(Debug)]
pub(in crate::kafka::cluster) struct Lead {
    defaults: ClusterDefaults,
    random: fastrand::Rng,
    waiting: VecDeque<Task>,
    joining: Joining,
    active: Option<Active>,
    answers: VecDeque<(Origin, Outcome)>,
}

impl Lead {
    pub(in crate::kafka::cluster) fn new(defaults: ClusterDefaults, random: fastrand::Rng) -> Lead {
        Lead {
            defaults,
            random,
            waiting: VecDeque::new(),
            joining: Joining::default(),
            active: None,
            answers: VecDeque::new(),
        }
    }

    /// Takes a command in; [`step`](Lead::step) goes on with it.
    pub(in crate::kafka::cluster) fn ask(
        &mut self,
        now: Duration,
        origin: Origin,
        from: NodeId,
        what: What,
    ) {
        let request_bytes = what.request_bytes();
        let waiting_bytes: usize = self.waiting.iter().map(|it| it.request_bytes).sum();
        let room = WAITING_BYTES_MAX.saturating_sub(waiting_bytes);
        if self.waiting.len() >= WAITING_MAX || request_bytes > room {
            self.answers.push_back((origin, Outcome::Busy));
            return;
        }
        let what = match what {
            What::Request(frame) => match AdminRequest::decode(&frame) {
                Ok(request) => Work::Admin(Box::new(request)),
                Err(error) => {
                    // The asking node has decoded it before, so it knows more than this one.
                    tracing::warn!(%from, %error, "a forwarded request cannot be read");
                    self.answers.push_back((origin, Outcome::Unknown));
                    return;
                }
            },
            What::ProducerIds => Work::Other(Command::ProducerIds { node: from }),
            What::Register(node) if node.node == from => Work::Other(Command::Register(node)),
            What::Register(node) => {
                // The link has authenticated who asks.
                tracing::warn!(%from, node = %node.node, "a node registers another");
                self.answers.push_back((origin, Outcome::Unknown));
                return;
            }
        };
        self.waiting.push_back(Task {
            origin,
            asked_at: now,
            decisions: 0,
            request_bytes,
            what,
        });
    }

    /// Whether this operation is the one under way; [`handle_done`](Lead::handle_done)
    /// wants its result then.
    pub(in crate::kafka::cluster) fn has_asked(&self, id: OpId) -> bool {
        let active = self.active.as_ref();
        active.is_some_and(|active| active.phase == Phase::Asking(id))
    }

    /// It is answered; [`step`](Lead::step) goes on.
    pub(in crate::kafka::cluster) fn handle_done(&mut self, result: OpResult) {
        let mut active = self.active.take().expect("an operation was under way");
        let outcome = match result {
            Ok(ops::Outcome::Proposed { index } | ops::Outcome::Barrier { index, .. }) => {
                active.phase = Phase::Applying(index);
                self.active = Some(active);
                return;
            }
            Ok(other) => unreachable!("{other:?} answers neither proposal nor barrier"),
            Err(OpError::NotLeader { .. } | OpError::UnknownGroup) => Outcome::NotController,
            Err(OpError::Busy(_) | OpError::TooLarge { .. } | OpError::Storage(_)) => Outcome::Busy,
            Err(_) if active.proof == Proof::Record => Outcome::Unknown,
            Err(_) => Outcome::Busy,
        };
        if outcome == Outcome::NotController {
            // The others would hear the same.
            for task in self.waiting.drain(..) {
                self.answers
                    .push_back((task.origin, Outcome::NotController));
            }
        }
        self.tell_all(&active, &outcome);
    }

    /// Goes on as far as possible: after commands came, an answer came, or the state advanced.
    /// The state is left as it is.
    pub(in crate::kafka::cluster) fn step(
        &mut self,
        now: Duration,
        state: &mut Controller,
        reached: &BTreeSet<NodeId>,
        follower: &Follower,
        ops: &mut OpQueue,
    ) {
        if let Some(Phase::Applying(index)) = self.active.as_ref().map(|it| it.phase)
            && let Some(active) = self.active.take_if(|_| index <= state.applied())
        {
            let holds = match active.proof {
                Proof::Record if state.last_record() == index => Some(true),
                Proof::Record => follower.outcome_of(index),
                Proof::StillLast(record) => Some(state.last_record() == record),
            };
            match holds {
                Some(true) => {
                    for (task, answer) in &active.tasks {
                        self.answer(task, answer, index);
                    }
                }
                Some(false) => self.put_back(active),
                // Another record followed within the same read, or a restored state holds it: what
                // came of it is not known any more.
                None => self.tell_all(&active, &Outcome::Unknown),
            }
        }
        if self.active.is_none() {
            self.decide(now, state, reached, ops);
        }
    }

    /// The first that can be decided.
    fn next_task(&mut self, now: Duration, state: &Controller) -> Option<Task> {
        let members = usize::from(self.defaults.members);
        let are_joining = self.joining.update(now, state.nodes().count(), members);
        let is_ready = |task: &Task| match &task.what {
            Work::Admin(request) if now < task.asked_at + JOINING_MAX => match request.command() {
                Command::CreateTopics { .. } if are_joining => false,
                command => !command.lacks_nodes(&self.defaults, state),
            },
            _ => true,
        };
        let at = self.waiting.iter().position(is_ready)?;
        self.waiting.remove(at)
    }

    /// When [`step`](Lead::step) has something to do though nothing has come.
    pub(in crate::kafka::cluster) fn next_timeout(&self) -> Option<Duration> {
        // What waits while nothing is under way waits for nodes.
        let joining = self.waiting.iter().filter(|_| self.active.is_none());
        let due = joining.map(|task| task.asked_at + JOINING_MAX).min()?;
        Some(self.joining.until.map_or(due, |it| it.min(due)))
    }

    /// The next answer to be given.
    pub(in crate::kafka::cluster) fn poll_answer(&mut self) -> Option<(Origin, Outcome)> {
        self.answers.pop_front()
    }

    fn decide(
        &mut self,
        now: Duration,
        state: &mut Controller,
        reached: &BTreeSet<NodeId>,
        ops: &mut OpQueue,
    ) {
        let mut draft = Draft::new(state);
        let mut tasks = Vec::new();
        while tasks.len() < BATCH_MAX
            && let Some(task) = self.next_task(now, draft.state())
        {
            if now.saturating_sub(task.asked_at) >= WAITING_TIME_MAX {
                continue;
            }
            let command = match &task.what {
                Work::Admin(request) => &request.command(),
                Work::Other(command) => command,
            };
            let Some(answer) = draft.decide(command, &self.defaults, reached, &mut self.random)
            else {
                self.waiting.push_front(task);
                break;
            };
            tasks.push((task, answer));
        }
        let (op, proof) = match draft.finish() {
            Some(record) => {
                let body = Buffer::from(record.encode());
                (Op::Propose { body }, Proof::Record)
            }
            None if tasks.is_empty() => return,
            None if mutant!(AnswerWithoutReadPoint) => {
                for (task, answer) in &tasks {
                    self.answer(task, answer, state.applied());
                }
                return;
            }
            None => (Op::Barrier, Proof::StillLast(state.last_record())),
        };
        let phase = Phase::Asking(ops.submit(CONTROLLER, op));
        self.active = Some(Active {
            tasks,
            proof,
            phase,
        });
    }

    /// Commands that were decided in vain are the next to be decided.
    fn put_back(&mut self, active: Active) {
        for (mut task, _) in active.tasks.into_iter().rev() {
            task.decisions += 1;
            if task.decisions < DECISIONS_MAX {
                self.waiting.push_front(task);
            } else {
                self.answers.push_back((task.origin, Outcome::Busy));
            }
        }
    }

    fn tell_all(&mut self, active: &Active, outcome: &Outcome) {
        for (task, _) in &active.tasks {
            self.answers.push_back((task.origin, outcome.clone()));
        }
    }

    fn answer(&mut self, task: &Task, answer: &Answer, index: LogIndex) {
        let payload = match (&task.what, answer) {
            (Work::Admin(request), answer) => request.answer(answer),
            (Work::Other(_), Answer::ProducerIds { first, count }) => {
                let mut bytes = Vec::new();
                bytes.put_i64(*first);
                bytes.put_u32(*count);
                Buffer::from(bytes)
            }
            (Work::Other(_), Answer::Registered(Ok(()))) => Buffer::default(),
            (Work::Other(_), Answer::Registered(Err(refusal))) => {
                Buffer::from(refusal.message.clone().into_bytes())
            }
            (Work::Other(command), answer) => unreachable!("{answer:?} answers no {command:?}"),
        };
        self.answers
            .push_back((task.origin, Outcome::Done { index, payload }));
    }
}

#[cfg(test)]
mod tests {
    use highwater_log::Incarnation;
    use highwater_protocol::messages::{CreatableTopic, CreateTopicsRequest, StrBytes};
    use highwater_protocol::{ApiKey, Call, LENGTH_BYTES, RequestHeader};
    use highwater_record::{LeaderEpoch, Offset};

    use super::*;
    use crate::controller::{Event, Listener, NodeRegistration, RECORD_VERSION, Record};
    use crate::io::Now;
    use crate::ops::{Asked, CommittedEntry, CommittedKind, Outcome as OpOutcome};

    /// The deciding side with its log, in which others may write too.
    struct Rig {
        lead: Lead,
        follower: Follower,
        state: Controller,
        ops: OpQueue,
        log: Vec<Buffer>,
        now: Duration,
    }

    const NOW: Now = Now {
        monotonic: Duration::ZERO,
        wall_ms: 0,
    };

    impl Rig {
        fn new() -> Rig {
            let random = fastrand::Rng::with_seed(1);
            let mut rig = Rig {
                lead: Lead::new(ClusterDefaults::default(), random),
                follower: Follower::default(),
                state: Controller::new(),
                ops: OpQueue::new(),
                log: Vec::new(),
                now: NOW.monotonic,
            };
            rig.follower.read(&rig.state, &mut rig.ops);
            rig
        }

        /// Three nodes have registered, and the record of question 0 is under way.
        fn busy() -> Rig {
            let mut rig = Rig::new();
            for node in 1..=3 {
                rig.register(NodeId(node));
            }
            rig.ask(0);
            rig
        }

        fn ask(&mut self, id: u64) {
            let origin = Origin::Local(AskId(id));
            self.lead
                .ask(NOW.monotonic, origin, NodeId(1), What::ProducerIds);
            self.step();
        }

        /// Asks for a topic whose replicas are as many as the cluster says.
        fn ask_for_topic(&mut self, id: u64, name: &str, partitions: i32) {
            let topic = CreatableTopic::default()
                .with_name(StrBytes::from_string(name.to_owned()).into())
                .with_num_partitions(partitions)
                .with_replication_factor(-1);
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            let header = RequestHeader {
                key: ApiKey::CreateTopics,
                version: ApiKey::CreateTopics.versions().max,
                correlation_id: 0,
                client_id: None,
            };
            let frame = request.encode(&header).unwrap().concat();
            let what = What::Request(Buffer::from(frame).slice(LENGTH_BYTES..));
            let origin = Origin::Local(AskId(id));
            self.lead.ask(self.now, origin, NodeId(1), what);
            self.step();
        }

        fn register(&mut self, node: NodeId) {
            let registration = NodeRegistration {
                node,
                incarnation: Incarnation([node.0.to_le_bytes()[0]; 16]),
                boot: 1,
                record_versions: (RECORD_VERSION, RECORD_VERSION),
                listeners: vec![Listener {
                    name: "kafka".to_owned(),
                    host: "127.0.0.1".to_owned(),
                    port: 9092,
                }],
            };
            let origin = Origin::Local(AskId(100 + u64::from(node.0)));
            let what = What::Register(registration);
            self.lead.ask(NOW.monotonic, origin, node, what);
            self.step();
            let body = self.proposal().expect("a registration waits for nobody");
            let index = self.commit(body);
            self.proposed(index);
            let (answered, _) = self.lead.poll_answer().expect("an answer");
            assert_eq!(answered, origin);
        }

        fn step(&mut self) {
            self.step_at(self.now);
        }

        fn step_at(&mut self, now: Duration) {
            self.now = now;
            let reached = self.state.nodes().map(|it| it.node).collect();
            self.lead.step(
                now,
                &mut self.state,
                &reached,
                &self.follower,
                &mut self.ops,
            );
        }

        /// The proposal under way.
        fn proposal(&mut self) -> Option<Buffer> {
            std::iter::from_fn(|| self.ops.take()).find_map(|asked| match asked {
                Asked::Op {
                    id,
                    op: Op::Propose { body },
                    ..
                } => {
                    assert!(self.lead.has_asked(id));
                    Some(body)
                }
                _ => None,
            })
        }

        /// An entry is committed, and applied here.
        fn commit(&mut self, body: Buffer) -> LogIndex {
            self.log.push(body.clone());
            let index = LogIndex(self.log.len() as u64);
            let entry = CommittedEntry {
                index,
                kind: CommittedKind::Control,
                body,
            };
            let result = Ok(OpOutcome::Entries {
                entries: vec![entry],
                commit_index: index,
            });
            self.follower
                .handle_done(NOW, result, &mut self.state, &mut self.ops)
                .unwrap();
            index
        }

        fn proposed(&mut self, index: LogIndex) {
            self.lead.handle_done(Ok(OpOutcome::Proposed { index }));
            self.step();
        }

        fn read_point(&mut self, index: LogIndex) {
            let high_watermark = Offset::ZERO;
            self.lead.handle_done(Ok(OpOutcome::Barrier {
                index,
                high_watermark,
            }));
            self.step();
        }

        /// Commits what is proposed; who is answered then.
        fn carry_out(&mut self) -> Vec<u64> {
            let body = self.proposal().expect("a proposal");
            let index = self.commit(body);
            self.proposed(index);
            self.answered()
        }

        fn answered(&mut self) -> Vec<u64> {
            let id = |(origin, _)| match origin {
                Origin::Local(AskId(id)) | Origin::Remote(_, id) => id,
            };
            std::iter::from_fn(|| self.lead.poll_answer())
                .map(id)
                .collect()
        }

        fn first_id(&mut self, id: u64) -> i64 {
            let (origin, outcome) = self.lead.poll_answer().expect("an answer");
            assert_eq!(origin, Origin::Local(AskId(id)));
            let Outcome::Done { payload, .. } = outcome else {
                panic!("{outcome:?}");
            };
            i64::from_le_bytes(payload[..8].try_into().unwrap())
        }
    }

    #[test]
    fn commands_are_carried_out_one_after_the_other() {
        let mut rig = Rig::new();
        rig.ask(1);
        rig.ask(2);
        let body = rig.proposal().unwrap();
        assert!(rig.proposal().is_none(), "the second waits for the first");
        let index = rig.commit(body);
        rig.proposed(index);
        assert_eq!(rig.first_id(1), 0);
        let body = rig.proposal().unwrap();
        // Whichever comes first, the news that it is committed or the entry itself.
        rig.proposed(LogIndex(2));
        assert!(rig.lead.poll_answer().is_none(), "it is not applied yet");
        rig.commit(body);
        rig.step();
        assert_eq!(rig.first_id(2), 1_000);
    }

    #[test]
    fn what_another_has_overtaken_is_decided_again() {
        let mut rig = Rig::new();
        rig.ask(1);
        let body = rig.proposal().unwrap();
        // A leader of an earlier term has its record committed first; it gave out the same ids.
        let mut other = Record::decode(&body).unwrap();
        assert_eq!(other.events.len(), 1);
        other.based_on = LogIndex::ZERO;
        rig.commit(Buffer::from(other.encode()));
        let index = rig.commit(body);
        rig.proposed(index);
        assert!(rig.lead.poll_answer().is_none());
        let again = rig.proposal().unwrap();
        let index = rig.commit(again);
        rig.proposed(index);
        assert_eq!(rig.first_id(1), 1_000, "no id twice");
    }

    #[test]
    fn what_comes_meanwhile_shares_a_record_as_far_as_there_is_room() {
        let mut rig = Rig::busy();
        rig.ask(1);
        rig.ask_for_topic(2, "a", 600);
        rig.ask_for_topic(3, "b", 600);
        rig.ask(4);
        for expected in [&[0][..], &[1, 2], &[3, 4]] {
            assert_eq!(rig.carry_out(), expected);
        }
    }

    #[test]
    fn a_refusal_waits_for_the_record_that_is_its_reason_and_shares_its_fate() {
        let mut rig = Rig::busy();
        rig.ask_for_topic(1, "a", 1);
        rig.ask_for_topic(2, "a", 1);
        assert_eq!(rig.carry_out(), [0]);
        rig.lead.handle_done(Err(OpError::Indefinite));
        for _ in 0..2 {
            assert_eq!(rig.lead.poll_answer().unwrap().1, Outcome::Unknown);
        }
        assert!(rig.state.topic("a").is_none());
    }

    #[test]
    fn a_new_leader_refuses_nothing_by_a_state_that_lags() {
        let mut rig = Rig::busy();
        rig.ask_for_topic(1, "a", 1);
        rig.carry_out();
        rig.carry_out();
        rig.ask_for_topic(2, "a", 1);
        rig.lead.handle_done(Err(OpError::Indefinite));
        let (_, outcome) = rig.lead.poll_answer().unwrap();
        assert_eq!(outcome, Outcome::Busy, "nothing can have happened");

        rig.ask_for_topic(3, "a", 1);
        rig.read_point(rig.state.applied().next());
        // What the leader before it has acknowledged.
        let id = rig.state.topic("a").unwrap().id();
        let deletion = Record {
            based_on: rig.state.last_record(),
            events: vec![Event::TopicDeleted { id }],
        };
        rig.commit(Buffer::from(deletion.encode()));
        rig.step();
        assert_eq!(rig.carry_out(), [3]);
        assert!(rig.state.topic("a").is_some());
    }

    #[test]
    fn the_commands_of_a_void_record_keep_their_places_but_not_for_ever() {
        for voids in [1, DECISIONS_MAX - 1, DECISIONS_MAX] {
            let mut rig = Rig::busy();
            rig.ask(1);
            rig.ask(2);
            rig.carry_out();
            rig.ask(3);
            for _ in 0..voids {
                let body = rig.proposal().unwrap();
                // Another leader has decided the same.
                rig.commit(body.clone());
                let index = rig.commit(body);
                rig.proposed(index);
            }
            let given_up = if voids == DECISIONS_MAX { 2 } else { 0 };
            assert_eq!(rig.answered().len(), given_up);
            assert_eq!(rig.carry_out(), [1, 2, 3][given_up..]);
        }
    }

    #[test]
    fn a_topic_waits_for_the_nodes_that_its_replicas_need() {
        let mut rig = Rig::new();
        rig.ask_for_topic(1, "a", 1);
        assert!(rig.proposal().is_none(), "no node has registered");
        for node in 1..=3 {
            rig.register(NodeId(node));
        }
        assert_eq!(rig.answered(), [1], "by the record of the third");
        let topic = rig.state.topic("a").expect("it is created");
        assert_eq!(topic.replication(), 3);
        // And what does not come is not waited for.
        let mut rig = Rig::new();
        rig.ask_for_topic(1, "a", 1);
        rig.register(NodeId(1));
        let due = rig.lead.next_timeout().expect("it does not wait for ever");
        rig.step_at(due);
        rig.read_point(rig.state.applied());
        let (_, outcome) = rig.lead.poll_answer().expect("a refusal");
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        assert!(rig.state.topic("a").is_none());
        assert_eq!(rig.lead.next_timeout(), None);
    }

    fn four_of_five() -> Rig {
        let mut rig = Rig::new();
        rig.lead.defaults.members = 5;
        (1..=4).for_each(|node| rig.register(NodeId(node)));
        rig.step_at(JOINING_MAX / 2);
        rig.ask_for_topic(1, "a", 5);
        rig
    }

    #[test]
    fn a_topic_waits_for_members_that_are_about_to_join() {
        let mut rig = four_of_five();
        assert!(rig.proposal().is_none());
        rig.register(NodeId(5));
        assert_eq!(rig.answered(), [1]);
        let places = rig.state.topic("a").unwrap().partitions();
        assert!(places.iter().any(|it| it.replicas[0] == NodeId(5)));
    }

    #[test]
    fn a_member_that_stays_away_is_waited_for_once() {
        let mut rig = four_of_five();
        assert_eq!(rig.lead.next_timeout(), Some(JOINING_MAX));
        rig.step_at(JOINING_MAX);
        assert_eq!(rig.carry_out(), [1]);
        rig.ask_for_topic(2, "b", 5);
        assert_eq!(rig.carry_out(), [2]);
    }

    #[test]
    fn who_does_not_lead_sends_everybody_away() {
        let mut rig = Rig::new();
        rig.ask(1);
        rig.ask(2);
        let epoch = LeaderEpoch::ZERO;
        let error = OpError::NotLeader {
            leader: None,
            epoch,
        };
        rig.lead.handle_done(Err(error));
        rig.step();
        for _ in 0..2 {
            let (_, outcome) = rig.lead.poll_answer().unwrap();
            assert_eq!(outcome, Outcome::NotController);
        }
        rig.ask(3);
        rig.lead.handle_done(Err(OpError::Indefinite));
        let (_, outcome) = rig.lead.poll_answer().unwrap();
        assert_eq!(outcome, Outcome::Unknown, "it may be committed yet");
    }

    #[test]
    fn a_bounded_number_waits() {
        let mut rig = Rig::new();
        for id in 0..=1 + WAITING_MAX as u64 {
            rig.ask(id);
        }
        let (origin, outcome) = rig.lead.poll_answer().unwrap();
        assert_eq!(origin, Origin::Local(AskId(1 + WAITING_MAX as u64)));
        assert_eq!(outcome, Outcome::Busy);
        assert!(rig.lead.poll_answer().is_none());
        assert_eq!([(); 2].map(|()| rig.carry_out().len()), [1, BATCH_MAX]);
    }

    #[test]
    fn bounded_bytes_wait_and_keep_no_other_question_out() {
        let mut rig = Rig::busy();
        let name = "a".repeat(WAITING_BYTES_MAX / 512);
        for id in 1..=512 {
            rig.ask_for_topic(id, &name, 1);
        }
        rig.ask(513);
        assert_eq!(rig.answered(), [512]);
    }
}
