//! What all requests share: parts on several partitions, asked at once and joined.

use std::time::Duration;

use highwater_protocol::{ErrorCode, Response};
use highwater_record::Budget;
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::lines::Line;
use super::refusals::Refusals;
use super::session::Session;
use super::tails::{Joined, Tails};
use crate::config::TopicConfigs;
use crate::io::Now;
use crate::ops::{GroupId, Op, OpId, OpQueue, OpResult, Tail};

/// What a request's handler wants next.
#[derive(Debug)]
pub(crate) enum Step {
    /// More answers, or [`Handler::handle_timeout`] at the given time; `None` leaves that time
    /// as it was. A poll names no time while it reads.
    Wait(Option<Duration>),
    /// [`Handler::handle_served`], after those who wait in that line already, for work on so many partitions.
    /// Said again before that, it keeps its place.
    LineUp(Line, usize),
    /// The request is answered.
    Answer(Response),
    /// The request is over and has no answer (a produce with `acks=0`).
    Silent,
    /// The request has failed and can have no answer: the connection is closed, once what was
    /// asked before is answered.
    Close,
}

/// A request on its way: a state machine that asks operations and is told their answers.
///
/// It is over with [`Step::Answer`] or [`Step::Silent`]; what it has asked and not been told by
/// then is cancelled for it.
pub(crate) trait Handler {
    /// The first step.
    fn start(&mut self, cx: &mut Context<'_>) -> Step;

    /// An operation is answered; `place` is what it was asked with.
    fn handle_done(&mut self, place: usize, result: OpResult, cx: &mut Context<'_>) -> Step;

    /// The time that the last [`Step::Wait`] named has come.
    fn handle_timeout(&mut self, cx: &mut Context<'_>) -> Step;

    /// The wait that [`Step::LineUp`] began is over.
    fn handle_served(&mut self, _cx: &mut Context<'_>) -> Step {
        unreachable!("it has not lined up")
    }
}

/// What a handler may use in a step.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) directory: &'a dyn Directory,
    /// The node's memory.
    pub(crate) budget: &'a Budget,
    /// What the request's connection was refused.
    pub(crate) refusals: &'a mut Refusals,
    /// Its fetch session.
    pub(super) session: &'a mut Option<Session>,
    /// Where its polls wait, by what the last one found; none before the first.
    pub(super) line: &'a mut Option<Line>,
    pub(super) tails: &'a mut Tails,
    pub(super) joined: &'a mut Joined,
    pub(super) ops: &'a mut OpQueue,
    pub(super) asked: &'a mut Vec<Asked>,
}

/// An operation that a handler has asked in this step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked {
    pub(crate) id: OpId,
    pub(crate) group: GroupId,
    pub(crate) place: usize,
}

impl Context<'_> {
    /// Asks `op` of `group`; its answer comes with `place`.
    pub(crate) fn ask(&mut self, place: usize, group: GroupId, op: Op) {
        let id = self.ops.submit(group, op);
        self.asked.push(Asked { id, group, place });
    }

    /// As [`ask`](Self::ask) for [`Op::WatchTail`], which is shared with other requests where it can be.
    pub(crate) fn watch(&mut self, place: usize, group: GroupId, tail: Tail) {
        if !self.tails.join((self.joined, place), group, tail, self.ops) {
            self.ask(place, group, Op::WatchTail(tail));
        }
    }
}

/// What handlers must know of the cluster's topics.
pub trait Directory {
    /// A partition of a topic, by the names that a client has sent.
    ///
    /// # Errors
    ///
    /// What to tell the client if there is none, or none is known yet.
    fn partition(&self, topic: &str, index: i32) -> Result<PartitionRef<'_>, ErrorCode>;
}

/// A partition, as handlers see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRef<'a> {
    /// The group that replicates it.
    pub group: GroupId,
    /// Its topic's configs, which say what is demanded of batches.
    pub configs: &'a TopicConfigs,
}

/// The partitions that a request has named so far. One that could be named 65,535 times would be read,
/// or searched, as often in one turn.
#[derive(Debug, Default)]
pub(crate) struct Named(FxHashSet<GroupId>);

impl Named {
    pub(crate) fn with_capacity(partitions: usize) -> Self {
        Self(FxHashSet::with_capacity_and_hasher(
            partitions,
            FxBuildHasher,
        ))
    }

    /// The group, unless it is a repetition.
    pub(crate) fn once(&mut self, group: GroupId) -> Result<GroupId, ErrorCode> {
        let is_first = self.0.insert(group);
        is_first.then_some(group).ok_or(ErrorCode::InvalidRequest)
    }
}

/// The answers of a request's parts, by place; complete when none is open.
#[derive(Debug)]
pub(crate) struct Join<T> {
    answers: Vec<Option<T>>,
    open: usize,
}

impl<T> Default for Join<T> {
    fn default() -> Self {
        Self {
            answers: Vec::new(),
            open: 0,
        }
    }
}

impl<T> Join<T> {
    /// Adds a part and returns its place.
    pub(crate) fn add(&mut self) -> usize {
        self.answers.push(None);
        self.open += 1;
        self.answers.len() - 1
    }

    /// Sets the answer of a part; a second one is passed over.
    pub(crate) fn set(&mut self, place: usize, answer: T) {
        if self.answers[place].is_none() {
            self.answers[place] = Some(answer);
            self.open -= 1;
        }
    }

    /// Whether every part has its answer.
    pub(crate) fn is_complete(&self) -> bool {
        self.open == 0
    }

    /// All answers in order of place, those that are missing made by `default`.
    pub(crate) fn take(&mut self, mut default: impl FnMut(usize) -> T) -> Vec<T> {
        self.open = 0;
        let answers = std::mem::take(&mut self.answers);
        answers
            .into_iter()
            .enumerate()
            .map(|(place, answer)| answer.unwrap_or_else(|| default(place)))
            .collect()
    }
}
