//! Questions about partitions, which only their leaders can answer.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use highwater_protocol::messages::TopicName;
use highwater_protocol::{ApiKey, Call, ErrorCode};
use highwater_record::TopicPartition;

use crate::cluster::{Cluster, wire_name};
use crate::error::CallError;

/// What is asked about one partition. It changes nothing.
pub(crate) trait PartitionQuery {
    type Request: Call;
    type Answer: Clone;

    /// How many go into one request; more are asked in several, one after the other.
    const PER_REQUEST_MAX: usize;

    fn partition(&self) -> &TopicPartition;

    /// `queries` are in the order of their partitions, none twice.
    fn request(queries: &[&Self]) -> Self::Request;

    /// What a response says, or why it refuses all.
    fn answers(
        response: &<Self::Request as Call>::Answer,
    ) -> Result<Answers<'_, Self::Answer>, ErrorCode>;

    /// The partition's number as the messages carry it.
    fn index(&self) -> i32 {
        i32::try_from(self.partition().partition).unwrap_or(i32::MAX)
    }
}

/// By topic and index.
pub(crate) type Answers<'a, A> = BTreeMap<(&'a str, i32), Result<A, ErrorCode>>;

/// Asks the leaders that the metadata name; an answer for each query, in order.
///
/// Brokers refuse a partition that a request names twice: queries about the same one share an answer.
pub(crate) async fn ask_leaders<Q: PartitionQuery>(
    cluster: &Cluster,
    queries: &[Q],
) -> Vec<Result<Q::Answer, CallError>> {
    // All at once: a broker that is dead costs its own time-out, not the others' too.
    let asked = by_leader(cluster, queries).into_iter();
    let asked = asked.map(|(leader, queries)| ask_leader(cluster, leader, queries));
    let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
    let metadata = cluster.metadata();
    let answer = |query: &Q| match answers.get(query.partition()) {
        Some(answer) => answer.clone(),
        None if metadata.has(query.partition()) => Err(unasked(ErrorCode::LeaderNotAvailable)),
        None => Err(unasked(ErrorCode::UnknownTopicOrPartition)),
    };
    queries.iter().map(answer).collect()
}

/// The queries of a request, as it lists them: a topic, and the `part` for each of its partitions.
pub(crate) fn by_topic<Q: PartitionQuery, P>(
    queries: &[&Q],
    part: impl Fn(&Q) -> P,
) -> impl Iterator<Item = (TopicName, Vec<P>)> {
    let topics = queries.chunk_by(|one, next| one.partition().topic == next.partition().topic);
    topics.map(move |queries| {
        let name = wire_name(&queries[0].partition().topic);
        (name, queries.iter().map(|it| part(it)).collect())
    })
}

fn by_leader<'a, Q: PartitionQuery>(
    cluster: &Cluster,
    queries: &'a [Q],
) -> BTreeMap<i32, Vec<&'a Q>> {
    let metadata = cluster.metadata();
    let distinct: BTreeMap<_, _> = queries.iter().map(|it| (it.partition(), it)).collect();
    let mut by_leader: BTreeMap<i32, Vec<&Q>> = BTreeMap::new();
    for (of, query) in distinct {
        if let Some(leader) = metadata.leader(&of.topic, of.partition) {
            by_leader.entry(leader).or_default().push(query);
        }
    }
    by_leader
}

async fn ask_leader<'a, Q: PartitionQuery>(
    cluster: &Cluster,
    leader: i32,
    queries: Vec<&'a Q>,
) -> Vec<(&'a TopicPartition, Result<Q::Answer, CallError>)> {
    let mut answers = Vec::with_capacity(queries.len());
    for some in queries.chunks(Q::PER_REQUEST_MAX) {
        match call(cluster, leader, some).await {
            Ok(more) => answers.extend(more),
            // The rest would wait as long for the same.
            Err(error) => {
                answers.resize(queries.len(), Err(error));
                break;
            }
        }
    }
    queries.into_iter().map(Q::partition).zip(answers).collect()
}

async fn call<Q: PartitionQuery>(
    cluster: &Cluster,
    leader: i32,
    queries: &[&Q],
) -> Result<Vec<Result<Q::Answer, CallError>>, CallError> {
    let (connection, response) = cluster.call_broker(leader, &Q::request(queries)).await?;
    let refused = |error| connection.refused(Q::Request::KEY, error);
    let mut answers = Q::answers(&response).map_err(refused)?;
    let answers = queries.iter().map(|query| {
        let answer = answers.remove(&(query.partition().topic.as_str(), query.index()));
        answer
            .unwrap_or(Err(ErrorCode::UnknownTopicOrPartition))
            .map_err(refused)
    });
    Ok(answers.collect())
}

fn unasked(error: ErrorCode) -> CallError {
    CallError::Refused {
        address: "the cluster".to_owned(),
        key: ApiKey::Metadata,
        error,
    }
}
