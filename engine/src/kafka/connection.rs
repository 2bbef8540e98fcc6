//! One client's connection: requests in, answers out in the same order.

use std::collections::VecDeque;

use bytes::Bytes;
use highwater_record::{Budget, Charge};

use super::lines::Line;
use super::refusals::Refusals;
use super::session::Session;

/// How many requests of one connection may be on their way. The server stops reading before
/// that; a connection that passes it all the same is closed.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 64;

/// How many bytes a connection may have of requests that are not answered, and again of answers that it has
/// not taken, fetched batches aside (RULES.md 6.2). With more of the first the server stops reading; with
/// more of the second it is closed. One alone may be larger.
pub const CONNECTION_BYTES_MAX: usize = 32 << 20;

/// A request's number in the life of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The answers of one connection, which leave in the order of the requests (Kafka's protocol
/// guide: "the server guarantees that on a single TCP connection, requests will be processed in
/// the order they are sent and responses will return in that order as well"). Produces
/// are begun in that order; what only reads may be passed while it waits [in line](super::lines).
#[derive(Debug, Default)]
pub(crate) struct Connection {
    slots: VecDeque<Slot>,
    /// Nothing is taken any more; what is under way is answered, then the connection closed.
    closing: bool,
    close_told: bool,
    /// Of large answers, once there was one.
    untaken: Option<Budget>,
    pub(crate) refusals: Refusals,
    pub(crate) session: Option<Session>,
    pub(crate) line: Option<Line>,
}

#[derive(Debug)]
struct Slot {
    request: RequestId,
    state: SlotState,
}

#[derive(Debug)]
enum SlotState {
    /// On its way.
    Open,
    /// Done; the answer waits for those before it.
    Answered(Vec<Bytes>),
    /// Done without an answer.
    Silent,
    /// Its answer cannot be sent, and a later one would be taken for it.
    Lost,
}

/// What a connection gives out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outgoing {
    /// An answer; none for a request that has none, which makes room all the same.
    Response(Vec<Bytes>),
    /// Close it.
    Close,
}

impl Connection {
    /// Takes a request in, unless the connection is closing or full.
    pub(crate) fn open(&mut self, request: RequestId) -> bool {
        if self.closing || self.slots.len() >= REQUESTS_IN_FLIGHT_MAX {
            self.closing = true;
            return false;
        }
        self.slots.push_back(Slot {
            request,
            state: SlotState::Open,
        });
        true
    }

    /// Room for an answer of so many bytes, unless too much of earlier ones is still held.
    pub(crate) fn charge(&mut self, bytes: usize) -> Option<Charge> {
        let untaken = self
            .untaken
            .get_or_insert_with(|| Budget::new(CONNECTION_BYTES_MAX));
        untaken.charge(bytes.min(CONNECTION_BYTES_MAX)).ok()
    }

    /// The answer of a request; an empty one for none.
    pub(crate) fn answer(&mut self, request: RequestId, chunks: Option<Vec<Bytes>>) {
        let slot = self.slots.iter_mut().find(|slot| slot.request == request);
        if let Some(slot) = slot {
            slot.state = chunks.map_or(SlotState::Silent, SlotState::Answered);
        }
    }

    /// Ends the connection where the answer of a request would come.
    pub(crate) fn lose(&mut self, request: RequestId) {
        self.closing = true;
        if let Some(slot) = self.slots.iter_mut().find(|slot| slot.request == request) {
            slot.state = SlotState::Lost;
        }
    }

    /// Ends the connection once what is under way is answered.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    /// What is to be sent next.
    pub(crate) fn poll(&mut self) -> Option<Outgoing> {
        match self.slots.front_mut().map(|slot| &mut slot.state) {
            Some(SlotState::Open) => None,
            Some(SlotState::Answered(chunks)) => {
                let chunks = std::mem::take(chunks);
                self.slots.pop_front();
                Some(Outgoing::Response(chunks))
            }
            Some(SlotState::Silent) => {
                self.slots.pop_front();
                Some(Outgoing::Response(Vec::new()))
            }
            None | Some(SlotState::Lost) if self.closing && !self.close_told => {
                self.close_told = true;
                Some(Outgoing::Close)
            }
            None | Some(SlotState::Lost) => None,
        }
    }

    /// The requests on their way.
    pub(crate) fn requests(&self) -> impl Iterator<Item = RequestId> + '_ {
        self.slots.iter().map(|slot| slot.request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunks(text: &'static str) -> Option<Vec<Bytes>> {
        Some(vec![Bytes::from_static(text.as_bytes())])
    }

    fn response(text: &'static str) -> Option<Outgoing> {
        chunks(text).map(Outgoing::Response)
    }

    #[test]
    fn answers_leave_in_the_order_of_requests() {
        let mut connection = Connection::default();
        for number in 0..3 {
            assert!(connection.open(RequestId(number)));
        }
        connection.answer(RequestId(2), chunks("c"));
        connection.answer(RequestId(1), None);
        assert_eq!(connection.poll(), None, "the first is not answered yet");
        connection.answer(RequestId(0), chunks("a"));
        assert_eq!(connection.poll(), response("a"));
        assert_eq!(connection.poll(), Some(Outgoing::Response(Vec::new())));
        assert_eq!(connection.poll(), response("c"));
        assert_eq!(connection.poll(), None);
    }

    #[test]
    fn nothing_follows_an_answer_that_is_lost() {
        let mut connection = Connection::default();
        assert!((0..3).all(|number| connection.open(RequestId(number))));
        connection.lose(RequestId(1));
        connection.answer(RequestId(2), chunks("c"));
        connection.answer(RequestId(0), chunks("a"));
        assert_eq!(connection.poll(), response("a"));
        assert_eq!(connection.poll(), Some(Outgoing::Close));
        assert_eq!(connection.poll(), None);
    }

    #[test]
    fn one_more_than_allowed_closes_after_the_answers() {
        let mut connection = Connection::default();
        for number in 0..REQUESTS_IN_FLIGHT_MAX {
            assert!(connection.open(RequestId(number as u64)));
        }
        assert!(!connection.open(RequestId(99)));
        for number in 0..REQUESTS_IN_FLIGHT_MAX {
            connection.answer(RequestId(number as u64), chunks("x"));
            assert_eq!(connection.poll(), response("x"));
        }
        assert_eq!(connection.poll(), Some(Outgoing::Close));
        assert_eq!(connection.poll(), None, "it is said once");
    }
}
