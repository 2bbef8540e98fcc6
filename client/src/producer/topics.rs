//! What a producer knows of the topics that it sends to, at hand for each record.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_record::TopicName;

use super::batch::Slot;
use super::partitioner::Sticky;
use crate::cluster::{Latest, Metadata, TopicDescription};

/// The topics that records were sent to, as of some metadata.
#[derive(Debug, Default)]
pub(super) struct Topics {
    metadata: Arc<Metadata>,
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
}

impl Topics {
    /// A topic as the latest metadata has it, if it does.
    pub(super) fn get(&mut self, name: &TopicName, latest: &Latest) -> Option<&mut Topic> {
        if latest.renew(&mut self.metadata) {
            self.describe_again();
        }
        let place = match self.places.get(name) {
            Some(&place) => place,
            None => self.add(name)?,
        };
        self.topics.get_mut(place).filter(|topic| topic.is_there)
    }

    fn add(&mut self, name: &TopicName) -> Option<usize> {
        let description = Arc::clone(self.metadata.topic(name)?);
        let place = self.topics.len();
        self.places.insert(name.clone(), place);
        self.topics.push(Topic {
            sticky: Sticky::new(&description),
            description,
            slots: Vec::new(),
            is_there: true,
        });
        Some(place)
    }

    fn describe_again(&mut self) {
        for topic in &mut self.topics {
            let description = self.metadata.topic(&topic.description.name);
            topic.is_there = description.is_some();
            if let Some(description) = description {
                topic.description = Arc::clone(description);
                topic.sticky.look_at(description);
            }
        }
    }
}

impl Topic {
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
    fn topics_come_and_go_with_the_metadata() {
        let latest = Latest::default();
        let mut topics = Topics::default();
        let name = TopicName::new("t").unwrap();
        let mut partitions = |expected: Option<u32>| {
            let found = topics.get(&name, &latest);
            let count = found.map(|topic| topic.description.partition_count());
            assert_eq!(count, expected);
        };
        partitions(None);
        let now = |described| latest.replace(|last| last.next(described));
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
