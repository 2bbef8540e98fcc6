//! What a producer knows of the topics that it sends to, at hand for each record.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_record::TopicName;

use super::batch::Slot;
use super::partitioner::Sticky;
use crate::cluster::{Latest, Metadata, TopicDescription};

/// The topics that records were sent to. Each is looked up in newer metadata when it gets its next record:
/// every new topic brings such, and must not cost as much as all before it.
#[derive(Debug, Default)]
pub(super) struct Topics {
    places: BTreeMap<TopicName, usize>,
    topics: Vec<Topic>,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) description: Arc<TopicDescription>,
    /// Where its records without a key go.
    pub(super) sticky: Sticky,
    /// By partition, as far as there were records for it.
    slots: Vec<Option<Slot>>,
    /// Whether the metadata has it, still.
    is_there: bool,
    /// Of that metadata.
    generation: u64,
}

/// Where a topic is among [`Topics`], for good.
#[derive(Debug, Clone, Copy)]
pub(super) struct TopicPlace(usize);

impl Topics {
    pub(super) fn at(&mut self, place: TopicPlace) -> &mut Topic {
        &mut self.topics[place.0]
    }

    /// Brings a topic up to the latest metadata. Nothing if that does not have it.
    pub(super) fn find(&mut self, name: &TopicName, latest: &Latest) -> Option<TopicPlace> {
        let place = match self.places.get(name) {
            Some(&place) => place,
            None => self.add(name, &latest.get())?,
        };
        let topic = &mut self.topics[place];
        if topic.generation != latest.generation() {
            topic.describe_again(&latest.get());
        }
        topic.is_there.then_some(TopicPlace(place))
    }

    fn add(&mut self, name: &TopicName, metadata: &Metadata) -> Option<usize> {
        let description = Arc::clone(metadata.topic(name)?);
        let place = self.topics.len();
        self.places.insert(name.clone(), place);
        self.topics.push(Topic {
            sticky: Sticky::new(&description),
            description,
            slots: Vec::new(),
            is_there: true,
            generation: metadata.generation,
        });
        Some(place)
    }
}

impl Topic {
    fn describe_again(&mut self, metadata: &Metadata) {
        let description = metadata.topic(&self.description.name);
        self.generation = metadata.generation;
        self.is_there = description.is_some();
        if let Some(description) = description {
            self.description = Arc::clone(description);
            self.sticky.look_at(description);
        }
    }

    /// The slot of a partition; `new` makes one.
    pub(super) fn slot(&mut self, partition: u32, new: impl FnOnce(&TopicName) -> Slot) -> Slot {
        let at = usize::try_from(partition).expect("a partition is less than 2^31");
        if self.slots.len() <= at {
            self.slots.resize(at + 1, None);
        }
        *self.slots[at].get_or_insert_with(|| new(&self.description.name))
    }
}

#[cfg(test)]
mod tests {
    use super::super::partitioner::tests::topic;
    use super::*;

    #[test]
    fn news_of_one_topic_neither_copy_nor_visit_the_others_and_reach_them_all_the_same() {
        let (latest, mut topics) = (Latest::default(), Topics::default());
        let mut learn = |partitions: usize, name: &str| {
            latest.set_topics(["t", "u"].map(|it| topic(it, &vec![Some(1); partitions])));
            topics.find(&TopicName::new(name).unwrap(), &latest);
            let counts = topics
                .topics
                .iter()
                .map(|it| it.description.partition_count());
            (Vec::from_iter(counts), Arc::as_ptr(&latest.get()))
        };
        let (_, place) = learn(1, "t");
        assert_eq!(learn(2, "u"), (vec![1, 2], place));
        assert_eq!(learn(3, "t"), (vec![3, 2], place));
    }

    #[test]
    fn topics_come_and_go_with_the_metadata() {
        let latest = Latest::default();
        let mut topics = Topics::default();
        let name = TopicName::new("t").unwrap();
        let mut partitions = |expected: Option<u32>| {
            let found = topics.find(&name, &latest);
            let count = found.map(|place| topics.at(place).description.partition_count());
            assert_eq!(count, expected);
        };
        partitions(None);
        let now = |described| latest.set_topics(described);
        now(vec![topic("t", &[Some(1); 2]), topic("u", &[Some(1)])]);
        partitions(Some(2));
        now(vec![topic("t", &[Some(1); 3])]);
        partitions(Some(3));
        now(vec![]);
        partitions(None);
        now(vec![topic("t", &[Some(1); 4])]);
        partitions(Some(4));
    }
}
