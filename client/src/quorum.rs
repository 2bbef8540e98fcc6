//! How far the replicas of partitions are.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, QuorumPartition, QuorumPartitionResponse,
    QuorumTopic,
};
use highwater_record::{Offset, TopicPartition};

use crate::leaders::{Answers, PartitionQuery, by_topic};

/// A partition's replicas, as its leader knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumDescription {
    /// Who leads, and has answered.
    pub leader: i32,
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// The offset behind the last committed record.
    pub high_watermark: Offset,
    /// Its replicas, the leader among them.
    pub voters: Vec<ReplicaProgress>,
}

/// How far a replica is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The broker that holds it.
    pub broker: i32,
    /// The offset behind what it holds; nothing if the leader does not know.
    pub log_end_offset: Option<Offset>,
}

impl QuorumDescription {
    /// How many records a replica is behind the leader; nothing if that is not known.
    #[must_use]
    pub fn lag(&self, broker: i32) -> Option<u64> {
        let end = |broker| {
            let mut voters = self.voters.iter();
            voters.find(|voter| voter.broker == broker)?.log_end_offset
        };
        let (own, leaders) = (end(broker)?, end(self.leader)?);
        Some(own.distance_to(leaders).unwrap_or(0))
    }
}

/// How far are the replicas of this partition?
#[derive(Debug)]
pub(crate) struct QuorumQuery(pub(crate) TopicPartition);

impl PartitionQuery for QuorumQuery {
    type Request = DescribeQuorumRequest;
    type Answer = QuorumDescription;

    const PER_REQUEST_MAX: usize = 1_000;

    fn partition(&self) -> &TopicPartition {
        &self.0
    }

    fn request(queries: &[&Self]) -> DescribeQuorumRequest {
        let part = |query: &Self| QuorumPartition::default().with_partition_index(query.index());
        let topics = by_topic(queries, part).map(|(name, parts)| {
            QuorumTopic::default()
                .with_topic_name(name)
                .with_partitions(parts)
        });
        DescribeQuorumRequest::default().with_topics(topics.collect())
    }

    fn answers(response: &DescribeQuorumResponse) -> Result<Answers<'_, Self::Answer>, ErrorCode> {
        ErrorCode::from_code(response.error_code).into_result()?;
        let mut answers = Answers::new();
        for topic in &response.topics {
            for part in &topic.partitions {
                answers.insert(
                    (topic.topic_name.as_str(), part.partition_index),
                    described(part),
                );
            }
        }
        Ok(answers)
    }
}

fn described(found: &QuorumPartitionResponse) -> Result<QuorumDescription, ErrorCode> {
    ErrorCode::from_code(found.error_code).into_result()?;
    let voters = found.current_voters.iter().map(|voter| ReplicaProgress {
        broker: voter.replica_id.0,
        log_end_offset: Offset::from_wire(voter.log_end_offset),
    });
    Ok(QuorumDescription {
        leader: found.leader_id.0,
        leader_epoch: found.leader_epoch,
        high_watermark: Offset::from_wire(found.high_watermark).unwrap_or(Offset::ZERO),
        voters: voters.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(broker: i32, end: Option<u64>) -> ReplicaProgress {
        ReplicaProgress {
            broker,
            log_end_offset: end.map(Offset),
        }
    }

    #[test]
    fn a_lag_is_told_where_both_ends_are_known() {
        let quorum = QuorumDescription {
            leader: 1,
            leader_epoch: 3,
            high_watermark: Offset(9),
            voters: vec![voter(1, Some(10)), voter(2, Some(7)), voter(3, None)],
        };
        let lags = [1, 2, 3, 4].map(|broker| quorum.lag(broker));
        assert_eq!(lags, [Some(0), Some(3), None, None]);
    }

    #[test]
    fn what_is_refused_is_an_error() {
        let code = ErrorCode::NotLeaderOrFollower;
        let refused = QuorumPartitionResponse::default().with_error_code(code.code());
        assert_eq!(described(&refused), Err(code));
    }
}
