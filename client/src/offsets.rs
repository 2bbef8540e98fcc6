//! Where partitions begin and end, and where a time lies in them.

use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use highwater_protocol::{ErrorCode, REQUEST_ELEMENTS_MAX};
use highwater_record::{Offset, TopicPartition};

use crate::cluster::Cluster;
use crate::error::CallError;
use crate::leaders::{Answers, PartitionQuery, ask_leaders, by_topic};

/// Kafka's timestamp for the end of a partition.
const LATEST: i64 = -1;

/// A question about one partition.
#[derive(Debug, Clone)]
pub(crate) struct OffsetQuery {
    pub(crate) partition: TopicPartition,
    /// Milliseconds since the Unix epoch, -1 for the end, -2 for the beginning.
    pub(crate) timestamp: i64,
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
    let mut topics: Vec<_> = queries
        .iter()
        .map(|of| of.partition.topic.clone())
        .collect();
    topics.sort();
    topics.dedup();
    let unknown = |metadata: &crate::cluster::Metadata| {
        queries.iter().any(|query| {
            let of = &query.partition;
            metadata.leader(&of.topic, of.partition).is_none()
        })
    };
    if unknown(&cluster.metadata())
        && let Err(error) = cluster.refresh(&topics).await
    {
        return vec![Err(error); queries.len()];
    }
    let answers = ask_leaders(cluster, queries).await;
    if answers.iter().any(Result::is_err) {
        // The caller decides whether to ask again; then it should ask the right leader.
        let _ = cluster.refresh(&topics).await;
    }
    answers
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
