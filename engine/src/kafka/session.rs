//! Fetch sessions (KIP-227): a request names only what has changed since the last, and so does its response.
//!
//! In between it is a fetch like any other, of all the session's partitions. A session belongs to its connection,
//! which has one at most: so none is guessed, evicted or left behind. A client that does not find its own asks in full.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_protocol::messages::StrBytes;
use highwater_protocol::{
    ErrorCode, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic,
    Response,
};
use highwater_record::{Budget, Charge};

use super::fetch::FetchHandler;
use super::handler::{Context, Handler, Step};
use crate::ops::OpResult;

/// How many partitions a session may have: about as many as one request could name.
const PARTITIONS_MAX: usize = 65_536;

/// What the sessions of a shard have in common.
#[derive(Debug)]
pub(crate) struct Sessions {
    memory: Budget,
    last_id: i32,
}

impl Sessions {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let memory = Budget::new(bytes_max);
        Self { memory, last_id: 0 }
    }

    /// Who answers a request, of a connection that has `held`. A session is away while one of its requests is
    /// under way: else a few bytes, sent often, would each be all its partitions.
    pub(crate) fn handler(
        &mut self,
        held: &mut Option<Session>,
        mut request: FetchRequest,
    ) -> Result<Box<dyn Handler>, ErrorCode> {
        let named = held.take_if(|it| it.id == request.session_id);
        let session = match (request.session_id, request.session_epoch) {
            (_, FetchRequest::INITIAL_EPOCH) => {
                drop((named, held.take()));
                self.open(&request)
            }
            (FetchRequest::NO_SESSION, _) | (_, FetchRequest::FINAL_EPOCH) => None,
            (_, epoch) => {
                let session = named.ok_or(ErrorCode::FetchSessionIdNotFound)?;
                if session.epoch != epoch {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                let session = session.updated(&request).charged(&self.memory);
                let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
                request.topics = session.topics();
                Some(session)
            }
        };
        let fetch = FetchHandler::new(request);
        Ok(match session {
            Some(_) => Box::new(SessionHandler { fetch, session }),
            None => Box::new(fetch),
        })
    }

    fn open(&mut self, request: &FetchRequest) -> Option<Session> {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        let session = Session {
            id: self.last_id,
            epoch: FetchRequest::INITIAL_EPOCH,
            members: named(request).map(Member::new).collect(),
            charge: None,
        };
        session.charged(&self.memory)
    }
}

/// What a client has asked for, and was told.
#[derive(Debug)]
pub(crate) struct Session {
    id: i32,
    /// Of the request that is under way, or else of the next.
    epoch: i32,
    /// In the order in which they are read.
    members: Vec<Member>,
    charge: Option<Charge>,
}

#[derive(Debug)]
struct Member {
    topic: StrBytes,
    wanted: FetchPartition,
    /// High watermark and log start.
    told: Option<(i64, i64)>,
    /// Whether the last response had records of it.
    was_served: bool,
}

impl Member {
    fn new((topic, wanted): (&StrBytes, FetchPartition)) -> Self {
        Self {
            topic: topic.clone(),
            wanted,
            told: None,
            was_served: false,
        }
    }

    /// Takes note of what was read; whether the client is to hear of it.
    fn tell(&mut self, read: &FetchPartitionResponse<Vec<Bytes>>) -> bool {
        let ends = (read.high_watermark, read.log_start_offset);
        self.was_served = !read.records.is_empty();
        self.told.replace(ends) != Some(ends) || self.was_served || !read.error.is_none()
    }
}

fn named(request: &FetchRequest) -> impl Iterator<Item = (&StrBytes, FetchPartition)> {
    let topics = request.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|&it| (&topic.name, it)))
}

impl Session {
    /// With what the request changes, adds and forgets.
    fn updated(mut self, request: &FetchRequest) -> Self {
        // By number before topic, since numbers are compared faster.
        let changes = named(request).map(|(topic, it)| ((it.index, topic.as_str()), it));
        let changes: BTreeMap<_, _> = changes.collect();
        let mut known = BTreeSet::new();
        for Member { topic, wanted, .. } in &mut self.members {
            if let Some((&key, &changed)) = changes.get_key_value(&(wanted.index, topic.as_str())) {
                *wanted = changed;
                known.insert(key);
            }
        }
        let added = named(request).filter(|(topic, it)| known.insert((it.index, topic.as_str())));
        let added: Vec<_> = added.map(Member::new).collect();
        self.members.extend(added);
        let topics = request.forgotten_topics.iter();
        let forgotten: BTreeSet<_> = topics
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|&index| (index, topic.name.as_str()))
            })
            .collect();
        self.members
            .retain(|it| !forgotten.contains(&(it.wanted.index, it.topic.as_str())));
        self
    }

    /// Itself, if there is room for it. A name counts for each partition: so often a response may have it.
    fn charged(mut self, memory: &Budget) -> Option<Self> {
        let names: usize = self.members.iter().map(|it| it.topic.len()).sum();
        let bytes = names + self.members.capacity() * size_of::<Member>();
        self.charge = None;
        self.charge = Some(memory.charge(bytes).ok()?);
        (self.members.len() <= PARTITIONS_MAX).then_some(self)
    }

    /// As a request without a session would name them.
    fn topics(&self) -> Vec<FetchTopic> {
        let runs = self.members.chunk_by(|one, next| one.topic == next.topic);
        runs.map(|run| FetchTopic {
            name: run[0].topic.clone(),
            partitions: run.iter().map(|it| it.wanted).collect(),
        })
        .collect()
    }

    /// Leaves of a response for all members what the client does not know.
    fn abridge(&mut self, response: &mut FetchResponse<Vec<Bytes>>) {
        let mut members = self.members.iter_mut();
        response.topics.retain_mut(|topic| {
            let partitions = &mut topic.partitions;
            partitions.retain(|read| members.next().is_none_or(|it| it.tell(read)));
            !partitions.is_empty()
        });
        response.session_id = self.id;
        self.epoch = FetchRequest::next_epoch(self.epoch);
        // The client can no longer do so, and those in front would fill every response (KIP-74).
        let served: Vec<_> = self.members.extract_if(.., |it| it.was_served).collect();
        self.members.extend(served);
    }
}

/// A Fetch request of a session on its way.
struct SessionHandler {
    fetch: FetchHandler,
    /// Until it is given back to the connection.
    session: Option<Session>,
}

impl SessionHandler {
    fn abridged(&mut self, mut step: Step, cx: &mut Context<'_>) -> Step {
        if let Step::Answer(Response::Fetch(response)) = &mut step
            && response.error.is_none()
            && let Some(mut session) = self.session.take_if(|it| !it.members.is_empty())
        {
            session.abridge(response);
            *cx.session = Some(session);
        }
        step
    }
}

impl Handler for SessionHandler {
    fn start(&mut self, cx: &mut Context<'_>) -> Step {
        let step = self.fetch.start(cx);
        self.abridged(step, cx)
    }

    fn handle_done(&mut self, place: usize, result: OpResult, cx: &mut Context<'_>) -> Step {
        let step = self.fetch.handle_done(place, result, cx);
        self.abridged(step, cx)
    }

    fn handle_served(&mut self, cx: &mut Context<'_>) -> Step {
        let step = self.fetch.handle_served(cx);
        self.abridged(step, cx)
    }

    fn handle_timeout(&mut self, cx: &mut Context<'_>) -> Step {
        let step = self.fetch.handle_timeout(cx);
        self.abridged(step, cx)
    }
}
