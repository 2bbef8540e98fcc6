//! Fetch sessions (KIP-227): a broker remembers what it was asked, and tells only of what has changed.
//!
//! A partition that is read to its end and was not told of is *quiet*. It moves from the fetcher's partitions into
//! its session, where nothing looks at it until the broker names it, or the session is dissolved.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_protocol::messages::StrBytes;
use highwater_protocol::{FetchRequest, FetchResponse, ForgottenTopic};
use highwater_record::{TopicName, TopicPartition};
use tokio::time::Instant;

use super::{Asked, Assigned, Place};
use crate::cluster::Metadata;

/// From so many partitions of one broker on, a session is asked for. With fewer it saves nothing to speak of, and
/// would take one of the thousand places that Kafka has for them.
const PARTITIONS_MIN: usize = 16;

type Partitions = BTreeMap<TopicPartition, Assigned>;

/// What one broker remembers for this consumer, if anything.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    /// Of the fetch that was begun last.
    epoch: i32,
    /// Whether the next fetch may build on that one.
    stands: bool,
    /// Of the metadata by which it was begun, or last reviewed.
    generation: u64,
    pub(super) answered_at: Option<Instant>,
    pub(super) quiet: Partitions,
    /// The others that the broker remembers. The next request names each, to be read or to be forgotten.
    others: BTreeSet<TopicPartition>,
}

impl Session {
    /// A fetch begins, for so many partitions beside the quiet ones.
    pub(super) fn begin(&mut self, partitions: usize, generation: u64) {
        if self.stands {
            self.epoch = FetchRequest::next_epoch(self.epoch);
            return;
        }
        self.stands = partitions >= PARTITIONS_MIN;
        self.epoch = match self.stands {
            true => FetchRequest::INITIAL_EPOCH,
            false => FetchRequest::FINAL_EPOCH,
        };
        self.generation = generation;
        self.others.clear();
    }

    /// Whether the fetch that was begun last leaves out what has not changed, as its answer does.
    pub(super) fn is_incremental(&self) -> bool {
        self.epoch > FetchRequest::INITIAL_EPOCH
    }

    /// Makes the request for `asked` one of this session.
    pub(super) fn sign(&mut self, request: &mut FetchRequest, asked: &[Asked]) {
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        for asked in asked {
            self.others.remove(&asked.partition);
        }
        let forgotten = Vec::from_iter(std::mem::take(&mut self.others));
        let index = |it: &TopicPartition| i32::try_from(it.partition).unwrap_or(i32::MAX);
        let topics = forgotten.chunk_by(|one, next| one.topic == next.topic);
        let topics = topics.map(|of_topic| ForgottenTopic {
            name: StrBytes::from_string(of_topic[0].topic.to_string()),
            partitions: of_topic.iter().map(index).collect(),
        });
        request.forgotten_topics = topics.collect();
    }

    /// Takes an answer in, or that there is none. The quiet partitions that it concerns are among those `asked` then.
    pub(super) fn answered(
        &mut self,
        answer: Option<&FetchResponse<Option<Bytes>>>,
        asked: &mut Vec<Asked>,
        partitions: &mut Partitions,
    ) {
        self.id = answer.map_or(self.id, |it| it.session_id);
        self.answered_at = Some(Instant::now());
        let woken = match answer.filter(|it| it.session_id != FetchRequest::NO_SESSION) {
            Some(answer) => named(answer)
                .filter_map(|it| self.quiet.remove_entry(&it))
                .collect(),
            None => {
                self.stands = false;
                std::mem::take(&mut self.quiet)
            }
        };
        for (partition, assigned) in woken {
            if let Place::At(offset) = assigned.place {
                asked.push(assigned.asked_at(&partition, offset));
            }
            partitions.insert(partition, assigned);
        }
        if self.stands {
            self.others = asked.iter().map(|it| it.partition.clone()).collect();
        }
    }

    /// The answer has nothing new of a partition that was asked for.
    pub(super) fn unchanged(&mut self, asked: &Asked, partitions: &mut Partitions) {
        let Some(assigned) = partitions.get_mut(&asked.partition) else {
            return;
        };
        assigned.answered_at = self.answered_at;
        if self.stands && assigned.high_watermark == Some(asked.offset) && !assigned.has_something()
        {
            self.others.remove(&asked.partition);
            self.quiet.extend(partitions.remove_entry(&asked.partition));
        }
    }

    /// Dissolves it, between two fetches, if newer metadata have a quiet partition with another leader than
    /// `broker`, or in another topic. Most have not: whoever shares the client may have asked, about anything.
    pub(super) fn review(&mut self, broker: i32, metadata: &Metadata, partitions: &mut Partitions) {
        if std::mem::replace(&mut self.generation, metadata.generation) == metadata.generation {
            return;
        }
        let stays = |(of, assigned): (&TopicPartition, &Assigned)| {
            metadata.leader(&of.topic, of.partition) == Some(broker)
                && metadata
                    .topic(&of.topic)
                    .is_some_and(|it| assigned.is_of(it))
        };
        if !self.quiet.iter().all(stays) {
            self.dissolve(partitions);
        }
    }

    /// The next fetch names everything again. What one that is under way brings of quiet partitions is not taken.
    pub(super) fn dissolve(&mut self, partitions: &mut Partitions) {
        self.stands = false;
        for assigned in self.quiet.values_mut() {
            assigned.answered_at = self.answered_at;
        }
        partitions.append(&mut self.quiet);
    }
}

fn named(answer: &FetchResponse<Option<Bytes>>) -> impl Iterator<Item = TopicPartition> {
    answer.topics.iter().flat_map(|topic| {
        let name = TopicName::new(&topic.name).ok();
        topic.partitions.iter().filter_map(move |it| {
            let (topic, partition) = (name.clone()?, it.index.try_into().ok()?);
            Some(TopicPartition { topic, partition })
        })
    })
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::Uuid;
    use highwater_protocol::{ErrorCode, FetchPartitionResponse, FetchTopicResponse};
    use highwater_record::Offset;

    use super::*;
    use crate::StartAt;
    use crate::cluster::{Latest, PartitionDescription, TopicDescription};

    const END: Offset = Offset(5);

    fn at_their_ends(count: u32) -> Partitions {
        let all = (0..count).map(|index| {
            let mut assigned = Assigned::new(StartAt::Offset(END), 0);
            assigned.high_watermark = Some(END);
            assigned.topic_id = Some(Uuid::from_u128(1));
            (TopicPartition::new("t", index).unwrap(), assigned)
        });
        all.collect()
    }

    /// Asks for all that is not quiet and does not rest. The answer has this id and names these.
    fn round(
        session: &mut Session,
        partitions: &mut Partitions,
        session_id: i32,
        named: &[i32],
    ) -> FetchRequest {
        let wanted = partitions.iter().filter(|(_, it)| !it.resting);
        let mut asked: Vec<_> = wanted.map(|(of, it)| it.asked_at(of, END)).collect();
        let mut request = FetchRequest::default();
        session.begin(asked.len(), 0);
        session.sign(&mut request, &asked);
        let error = ErrorCode::None;
        let topics = vec![FetchTopicResponse {
            name: StrBytes::from_static_str("t"),
            partitions: named
                .iter()
                .map(|&it| FetchPartitionResponse::refused(it, error))
                .collect(),
        }];
        let answer = FetchResponse {
            throttle_time_ms: 0,
            error,
            session_id,
            topics,
        };
        session.answered(Some(&answer), &mut asked, partitions);
        asked.retain(|it| {
            session.is_incremental() && !named.contains(&it.partition.partition.cast_signed())
        });
        asked
            .iter()
            .for_each(|it| session.unchanged(it, partitions));
        request
    }

    #[test]
    fn a_session_is_asked_for_where_partitions_are_many_and_used_where_it_is_given() {
        for (count, id, epochs, awake) in [
            (15, 0, [-1, -1, -1], 15),
            (16, 0, [0, 0, 0], 16),
            (16, 7, [0, 1, 2], 0),
        ] {
            let (mut session, mut partitions) = (Session::default(), at_their_ends(count));
            let sent =
                [(); 3].map(|()| round(&mut session, &mut partitions, id, &[]).session_epoch);
            assert_eq!((sent, partitions.len()), (epochs, awake));
        }
    }

    #[test]
    fn a_session_outlasts_metadata_that_change_nothing_for_it() {
        for (topic_id, last_leader, next_epoch) in [
            (1, Some(0), 2),
            (1, Some(1), 0),
            (1, None, 0),
            (2, Some(0), 0),
        ] {
            let (mut session, mut partitions) = (Session::default(), at_their_ends(20));
            for _ in 0..2 {
                round(&mut session, &mut partitions, 7, &[]);
            }
            let described = |index| PartitionDescription {
                leader: if index < 19 { Some(0) } else { last_leader },
                leader_epoch: 1,
                replicas: vec![0, 1],
                in_sync_replicas: vec![0, 1],
            };
            let latest = Latest::default();
            latest.set_topics([TopicDescription {
                name: TopicName::new("t").unwrap(),
                id: Uuid::from_u128(topic_id),
                is_internal: false,
                partitions: (0..20).map(|index| (index, described(index))).collect(),
            }]);
            session.review(0, &latest.get(), &mut partitions);
            let request = round(&mut session, &mut partitions, 7, &[]);
            assert_eq!(
                request.session_epoch, next_epoch,
                "{topic_id}, {last_leader:?}"
            );
        }
    }

    #[test]
    fn what_is_named_wakes_and_is_forgotten_unless_it_is_asked_for_again() {
        let (mut session, mut partitions) = (Session::default(), at_their_ends(20));
        for named in [&[][..], &[], &[3, 4, 99]] {
            round(&mut session, &mut partitions, 7, named);
        }
        assert!(partitions.keys().map(|it| it.partition).eq([3, 4]));
        partitions.last_entry().unwrap().get_mut().resting = true;
        let request = round(&mut session, &mut partitions, 0, &[]);
        assert_eq!(request.forgotten_topics[0].partitions, [4]);
        assert_eq!(partitions.len(), 20, "the broker has ended the session");
    }
}
