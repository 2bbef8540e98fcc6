//! Callers that wait for topics ask for them together.
//!
//! Metadata is asked for one request at a time. With one for each caller, the last of a thousand tasks that
//! begin to send would wait for a thousand round trips, and so would whoever looks for a new leader meanwhile.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};

use highwater_protocol::messages::MetadataResponse;
use highwater_record::TopicName;
use tokio::sync::OnceCell;

use crate::cluster::lock;
use crate::error::CallError;

/// How many topics one request names at most. A broker may create only so many at once, and call the rest unknown.
const TOPICS_MAX: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Questions {
    newest: Mutex<Weak<Question>>,
}

/// One request, for all who came while it waited for its turn.
#[derive(Debug, Default)]
pub(crate) struct Question {
    topics: Mutex<Topics>,
    /// One of them asks, and the next if that one is cancelled.
    pub(crate) answer: OnceCell<Result<MetadataResponse, CallError>>,
}

#[derive(Debug, Default)]
struct Topics {
    names: BTreeSet<TopicName>,
    is_closed: bool,
}

impl Questions {
    /// A question that is not asked yet, and names this topic.
    pub(crate) fn join(&self, name: &TopicName) -> Arc<Question> {
        let mut newest = lock(&self.newest);
        if let Some(question) = newest.upgrade()
            && question.try_add(name)
        {
            return question;
        }
        let question = Arc::new(Question::default());
        lock(&question.topics).names.insert(name.clone());
        *newest = Arc::downgrade(&question);
        question
    }
}

impl Question {
    fn try_add(&self, name: &TopicName) -> bool {
        let mut topics = lock(&self.topics);
        if topics.is_closed {
            return false;
        }
        if topics.names.len() < TOPICS_MAX {
            topics.names.insert(name.clone());
        }
        topics.names.contains(name)
    }

    /// What is to be asked for. Nobody joins from now on.
    pub(crate) fn close(&self) -> BTreeSet<TopicName> {
        let mut topics = lock(&self.topics);
        topics.is_closed = true;
        topics.names.clone()
    }
}
