//! Which partition a record goes to.

use std::collections::BTreeMap;

use super::accumulator::NewRecord;
use super::holdings::Holdings;
use super::topics::Topic;
use crate::cluster::TopicDescription;
use crate::error::MetadataError;

/// Kafka's hash of a key: MurmurHash2 with Kafka's seed, of which only the low 31 bits count. All
/// of Kafka's own clients put a key to this partition.
///
/// ```
/// use highwater_client::partition_of_key;
///
/// assert_eq!(partition_of_key(b"UA", 6), partition_of_key(b"UA", 6));
/// assert!(partition_of_key(b"UA", 6) < 6);
/// ```
///
/// # Panics
/// If there are no partitions.
#[must_use]
pub fn partition_of_key(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions
}

fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    const SEED: u32 = 0x9747_b28c;
    let length = u32::try_from(data.len()).expect("keys are limited by the size of a record");
    let mut hash = SEED ^ length;
    let mut words = data.chunks_exact(4);
    for word in &mut words {
        let word: [u8; 4] = word.try_into().expect("chunks_exact gives four bytes");
        let mut k = u32::from_le_bytes(word).wrapping_mul(M);
        k ^= k >> R;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    let rest = words.remainder();
    if !rest.is_empty() {
        for (place, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * place);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// Says where records go.
#[derive(Debug)]
pub(super) struct Partitioner {
    rng: fastrand::Rng,
}

/// Records without a key stay with one partition for a batch, then move on to the next that has a
/// leader (KIP-480): full batches rather than many small ones. Where batches are sent before they
/// are full, they stay for a batch's worth (KIP-794).
///
/// The next, where Kafka's own client draws one: all partitions get as much, and neighbours are
/// written to together. Their files were made one after the other, so their inodes share blocks, and
/// a file system without a journal writes such a block once for several of them. Each producer begins
/// somewhere else. Those of a slow broker are passed over: see [`Holdings`].
///
/// They move on when they would begin a batch, never from one that takes more: with a thousand
/// partitions nobody would come back to fill it.
#[derive(Debug, Default)]
pub(super) struct Sticky {
    partition: Option<u32>,
    /// What has gone there.
    bytes: usize,
    moves_on: bool,
    /// How many of the topic's partitions each broker leads, and all of them together.
    led_by: BTreeMap<i32, u32>,
    led: u32,
}

impl Sticky {
    pub(super) fn new(topic: &TopicDescription) -> Self {
        let mut sticky = Self::default();
        sticky.look_at(topic);
        sticky
    }

    /// The topic is described anew: what has lost its leader gets no more.
    pub(super) fn look_at(&mut self, topic: &TopicDescription) {
        self.moves_on |= self.partition.and_then(|of| leader_of(topic, of)).is_none();
        self.led_by.clear();
        for leader in topic.partitions.values().filter_map(|it| it.leader) {
            *self.led_by.entry(leader).or_default() += 1;
        }
        self.led = self.led_by.values().sum();
    }

    fn share_of(&self, leader: i32) -> f64 {
        let led_by = self.led_by.get(&leader);
        led_by.map_or(0.0, |&count| f64::from(count) / f64::from(self.led))
    }

    /// What has gone to the partition, in bytes, with the record that was placed last.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The next record goes to another partition.
    pub(super) fn move_on(&mut self) {
        self.moves_on = true;
    }
}

impl Partitioner {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    /// The partition that a record names, that of its key, or any.
    pub(super) fn partition_of(
        &mut self,
        record: &NewRecord<'_>,
        topic: &mut Topic,
        holdings: &Holdings,
    ) -> Result<u32, MetadataError> {
        let partitions = topic.description.partition_count();
        match (record.lent.partition, record.lent.key) {
            (Some(partition), _) if partition >= partitions => {
                Err(MetadataError::UnknownPartition {
                    topic: topic.description.name.to_string(),
                    partition,
                    partitions,
                })
            }
            (Some(partition), _) => Ok(partition),
            (None, Some(key)) => Ok(partition_of_key(key, partitions)),
            (None, None) => Ok(self.choose(
                &topic.description,
                &mut topic.sticky,
                holdings,
                record.bytes,
            )),
        }
    }

    fn choose(
        &mut self,
        topic: &TopicDescription,
        sticky: &mut Sticky,
        holdings: &Holdings,
        record_bytes: usize,
    ) -> u32 {
        if let Some(partition) = sticky.partition
            && !sticky.moves_on
        {
            sticky.bytes += record_bytes;
            return partition;
        }
        let partition = self.next(topic, sticky, holdings);
        sticky.partition = Some(partition);
        sticky.bytes = record_bytes;
        sticky.moves_on = false;
        partition
    }

    fn next(&mut self, topic: &TopicDescription, sticky: &Sticky, holdings: &Holdings) -> u32 {
        let last = sticky.partition;
        let from = match last {
            Some(last) => last + 1,
            None => self.rng.u32(0..topic.partition_count().max(1)),
        };
        let behind = topic.partitions.range(from..);
        let before = topic.partitions.range(..from);
        // Not all can hold more than their share.
        let keeps_pace = |leader| !holdings.is_slow(leader, sticky.share_of(leader));
        let led = behind
            .chain(before)
            .find(|(_, of)| of.leader.is_some_and(keeps_pace));
        led.map(|(&partition, _)| partition)
            .or(last)
            .unwrap_or(from)
    }
}

pub(super) fn leader_of(topic: &TopicDescription, partition: u32) -> Option<i32> {
    topic.partitions.get(&partition)?.leader
}

#[cfg(test)]
pub(super) mod tests {
    use highwater_record::TopicName;

    use super::*;
    use crate::cluster::PartitionDescription;

    static IDLE: Holdings = Holdings::new(1 << 20);

    #[test]
    fn hashes_are_kafkas() {
        // From Kafka's UtilsTest.testMurmur2.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }

    pub(in super::super) fn topic(name: &str, leaders: &[Option<i32>]) -> TopicDescription {
        let partition = |(index, leader): (usize, &Option<i32>)| {
            let description = PartitionDescription {
                leader: *leader,
                leader_epoch: 0,
                replicas: Vec::new(),
                in_sync_replicas: Vec::new(),
            };
            (u32::try_from(index).unwrap(), description)
        };
        TopicDescription {
            name: TopicName::new(name).unwrap(),
            id: highwater_protocol::messages::Uuid::nil(),
            is_internal: false,
            partitions: leaders.iter().enumerate().map(partition).collect(),
        }
    }

    #[test]
    fn keyless_records_stay_until_they_are_told_to_move_on() {
        let topic = topic("t", &[Some(1), Some(1), None]);
        let (mut partitioner, mut sticky) = (Partitioner::new(7), Sticky::default());
        let mut seen = [0; 3];
        let mut last = None;
        for _ in 0..50 {
            let first = partitioner.choose(&topic, &mut sticky, &IDLE, 60);
            assert_eq!(partitioner.choose(&topic, &mut sticky, &IDLE, 60), first);
            assert_eq!(sticky.bytes(), 120);
            assert_ne!(Some(first), last);
            last = Some(first);
            seen[usize::try_from(first).unwrap()] += 1;
            sticky.move_on();
        }
        assert_eq!(seen, [25, 25, 0], "without a leader no record comes");
    }

    #[test]
    fn neighbours_follow_one_another_from_anywhere() {
        let topic = topic("t", &[Some(1); 100]);
        let walk = |seed| -> Vec<u32> {
            let (mut partitioner, mut sticky) = (Partitioner::new(seed), Sticky::default());
            let mut step = || {
                sticky.move_on();
                partitioner.choose(&topic, &mut sticky, &IDLE, 1)
            };
            (0..200).map(|_| step()).collect()
        };
        let (one, other) = (walk(1), walk(2));
        assert!(one.windows(2).all(|two| two[1] == (two[0] + 1) % 100));
        assert_ne!(
            one[0], other[0],
            "producers would all be at the same partition"
        );
    }

    #[test]
    fn a_partition_without_a_leader_is_left() {
        let (mut partitioner, mut sticky) = (Partitioner::new(7), Sticky::default());
        let both = topic("t", &[Some(1), Some(1)]);
        let first = partitioner.choose(&both, &mut sticky, &IDLE, 1);
        sticky.look_at(&both);
        assert_eq!(partitioner.choose(&both, &mut sticky, &IDLE, 1), first);
        let mut leaders = [Some(1); 2];
        leaders[usize::try_from(first).unwrap()] = None;
        let one = topic("t", &leaders);
        sticky.look_at(&one);
        assert_eq!(partitioner.choose(&one, &mut sticky, &IDLE, 1), 1 - first);
    }

    #[test]
    fn a_topic_without_leaders_still_gets_a_partition() {
        let (mut partitioner, mut sticky) = (Partitioner::new(7), Sticky::default());
        let topic = topic("t", &[None, None]);
        assert!(partitioner.choose(&topic, &mut sticky, &IDLE, 1) < 2);
    }
}
