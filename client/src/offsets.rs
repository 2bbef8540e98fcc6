//! Where partitions begin and end, and where a time lies in them.

use std::collections::BTreeSet;
use std::iter::zip;
use std::time::Duration;

use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use highwater_protocol::{ErrorCode, REQUEST_ELEMENTS_MAX};
use highwater_record::{Offset, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use crate::cluster::{Backoff, Cluster, UNKNOWN_WAIT};
use crate::error::{CallError, ConnectError};
use crate::leaders::{Answers, PartitionQuery, ask_leaders, by_topic};

/// Kafka's timestamp for the end of a partition.
const LATEST: i64 = -1;

/// How long leaders are waited for, unless the caller says otherwise: several elections' time.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(15);

/// The most for a leader that cannot be dialled. A dead one has been replaced by then; one that has not
/// has an address that is wrong from here.
const DIAL_WAIT: Duration = Duration::from_secs(5);

/// A question about one partition.
#[derive(Debug, Clone)]
pub(crate) struct OffsetQuery {
    pub(crate) partition: TopicPartition,
    /// Milliseconds since the Unix epoch, -1 for the end, -2 for the beginning.
    pub(crate) timestamp: i64,
}

/// As [`list_offsets`], and asks again about partitions that have no leader yet, or another.
///
/// The `wait` begins anew with each answer: thousands of partitions elect in turn, which may take longer.
pub(crate) async fn await_offsets(
    cluster: &Cluster,
    queries: &[OffsetQuery],
    wait: Duration,
) -> Vec<Result<Offset, CallError>> {
    let (mut answered_at, mut known_at) = (Instant::now(), Instant::now());
    let mut backoff = Backoff::default();
    let mut answers = list_offsets(cluster, queries).await;
    loop {
        let is_open = |error: &CallError| answered_at.elapsed() < wait_after(error, wait);
        let (open, again): (Vec<_>, Vec<_>) = zip(&mut answers, queries)
            .filter(|(answer, _)| answer.as_ref().is_err_and(is_open))
            .map(|(answer, query)| (answer, query.clone()))
            .unzip();
        if again.iter().any(|it| cluster.metadata().has(&it.partition)) {
            known_at = Instant::now();
        }
        if again.is_empty() || known_at.elapsed() >= UNKNOWN_WAIT {
            return answers;
        }
        sleep(backoff.next()).await;
        for (answer, newer) in zip(open, list_offsets(cluster, &again).await) {
            if newer.is_ok() {
                answered_at = Instant::now();
            }
            *answer = newer;
        }
    }
}

/// For how long a partition is asked about in spite of an error.
fn wait_after(error: &CallError, wait: Duration) -> Duration {
    match error {
        _ if !error.is_retriable() => Duration::ZERO,
        CallError::Connect(ConnectError::Bootstrap(_)) => Duration::ZERO,
        CallError::Connect(ConnectError::UnknownBroker { .. }) => wait,
        CallError::Connect(_) => wait.min(DIAL_WAIT),
        _ => wait,
    }
}

/// Asks the leaders; one answer for each question, in order. A time behind the last record is
/// answered with the end.
///
/// The ends are asked for first. One dead leader holds up all answers, and what is written to the other
/// partitions meanwhile must lie behind the end that stands for a time without a record.
pub(crate) async fn list_offsets(
    cluster: &Cluster,
    queries: &[OffsetQuery],
) -> Vec<Result<Offset, CallError>> {
    let places = queries.iter().map(|query| OffsetQuery {
        partition: query.partition.clone(),
        timestamp: query.timestamp.min(LATEST),
    });
    let mut answers = ask(cluster, &places.collect::<Vec<_>>()).await;
    let timed: Vec<usize> = (0..queries.len())
        .filter(|&index| queries[index].timestamp > LATEST && answers[index].is_ok())
        .collect();
    if !timed.is_empty() {
        let times: Vec<_> = timed.iter().map(|&index| queries[index].clone()).collect();
        for (index, found) in timed.into_iter().zip(ask(cluster, &times).await) {
            if found != Ok(None) {
                answers[index] = found;
            }
        }
    }
    answers
        .into_iter()
        .map(|answer| answer.map(|offset| offset.unwrap_or(Offset::ZERO)))
        .collect()
}

/// As [`list_offsets`], with nothing for a time behind the last record.
async fn ask(cluster: &Cluster, queries: &[OffsetQuery]) -> Vec<Result<Option<Offset>, CallError>> {
    let is_led = |query: &OffsetQuery| {
        let of = &query.partition;
        cluster.metadata().leader(&of.topic, of.partition).is_some()
    };
    let leaderless = topics_of(queries.iter().filter(|it| !is_led(it)));
    if !leaderless.is_empty()
        && let Err(error) = cluster.refresh(&leaderless).await
    {
        return vec![Err(error); queries.len()];
    }
    let answers = ask_leaders(cluster, queries).await;
    let misled = zip(queries, &answers).filter(|(query, answer)| answer.is_err() && is_led(query));
    let misled = topics_of(misled.map(|(query, _)| query));
    if !misled.is_empty() {
        // The caller decides whether to ask again; then it should ask the right leader.
        let _ = cluster.refresh(&misled).await;
    }
    answers
}

fn topics_of<'a>(queries: impl Iterator<Item = &'a OffsetQuery>) -> Vec<TopicName> {
    let topics: BTreeSet<_> = queries.map(|it| &it.partition.topic).collect();
    topics.into_iter().cloned().collect()
}

impl PartitionQuery for OffsetQuery {
    type Request = ListOffsetsRequest;
    type Answer = Option<Offset>;

    /// Each may be of a topic of its own.
    const PER_REQUEST_MAX: usize = REQUEST_ELEMENTS_MAX / 2;

    fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    fn request(queries: &[&Self]) -> ListOffsetsRequest {
        const CONSUMER: i32 = -1;
        let part = |query: &Self| {
            ListOffsetsPartition::default()
                .with_partition_index(query.index())
                .with_current_leader_epoch(-1)
                .with_timestamp(query.timestamp)
        };
        let topics = by_topic(queries, part).map(|(name, parts)| {
            ListOffsetsTopic::default()
                .with_name(name)
                .with_partitions(parts)
        });
        ListOffsetsRequest::default()
            .with_replica_id(CONSUMER.into())
            .with_topics(topics.collect())
    }

    fn answers(response: &ListOffsetsResponse) -> Result<Answers<'_, Self::Answer>, ErrorCode> {
        let mut answers = Answers::new();
        for topic in &response.topics {
            for part in &topic.partitions {
                let result = ErrorCode::from_code(part.error_code).into_result();
                let offset = result.map(|()| Offset::from_wire(part.offset));
                answers.insert((topic.name.as_str(), part.partition_index), offset);
            }
        }
        Ok(answers)
    }
}
