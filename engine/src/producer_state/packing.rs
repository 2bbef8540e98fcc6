//! A state in as few bytes as are easily had. They never leave the process, so they have no version and are believed.
//!
//! All are varints: the log's time, and then for each producer, by age, its id, its epoch, how many batches it has,
//! and these. A batch is what its fields differ by from those of the one before it: some seven bytes, where a
//! [snapshot](super::snapshot) has 28.

use highwater_record::Offset;
use highwater_record::varint::{VARLONG_BYTES_MAX, take_varlong, write_varlong};

use super::{Producer, ProducerCount, ProducerStates, RememberedBatch};

type Fields = [i64; 5];

impl ProducerStates {
    /// Equal for equal states.
    pub(super) fn pack(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put(&mut bytes, self.log_time.into());
        let mut before = Fields::default();
        for producer in self.producers.by_age() {
            let batches = producer.batches.len().try_into().expect("at most 5");
            for number in [producer.id, producer.epoch.into(), batches] {
                put(&mut bytes, number);
            }
            for fields in producer.batches.iter().map(fields_of) {
                for (field, before) in fields.into_iter().zip(before) {
                    put(&mut bytes, field.wrapping_sub(before));
                }
                before = fields;
            }
        }
        bytes
    }

    /// The state that was [packed](Self::pack); no bytes: nobody has written.
    pub(super) fn unpack(mut bytes: &[u8], count: ProducerCount) -> ProducerStates {
        let from = &mut bytes;
        let mut states = ProducerStates::new(count);
        states.log_time = take_varlong(from).map_or(0, narrow);
        let mut fields = Fields::default();
        while let Some(id) = take_varlong(from) {
            let mut producer = Producer::new(id, narrow(take(from)));
            for _ in 0..take(from) {
                fields = fields.map(|before| before.wrapping_add(take(from)));
                producer.batches.push_back(batch_of(fields));
            }
            states.admit(producer);
        }
        states
    }
}

fn fields_of(batch: &RememberedBatch) -> Fields {
    [
        batch.first_sequence.into(),
        batch.last_sequence.into(),
        batch.base_offset.0.cast_signed(),
        batch.max_timestamp,
        batch.append_time.into(),
    ]
}

fn batch_of([first, last, offset, max_timestamp, append_time]: Fields) -> RememberedBatch {
    RememberedBatch {
        first_sequence: narrow(first),
        last_sequence: narrow(last),
        base_offset: Offset(offset.cast_unsigned()),
        max_timestamp,
        append_time: narrow(append_time),
    }
}

fn put(bytes: &mut Vec<u8>, number: i64) {
    let mut varint = [0; VARLONG_BYTES_MAX];
    let len = write_varlong(&mut varint, 0, number);
    bytes.extend_from_slice(&varint[..len]);
}

fn take(from: &mut &[u8]) -> i64 {
    take_varlong(from).expect("a producer was packed whole")
}

fn narrow<T: TryFrom<i64, Error: std::fmt::Debug>>(number: i64) -> T {
    T::try_from(number).expect("it was of this type when it was packed")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::producer_state::ProducerFacts;

    fn facts(id: i64, epoch: i16, [base_sequence, last_sequence]: [i32; 2]) -> ProducerFacts {
        ProducerFacts {
            id,
            epoch,
            base_sequence,
            last_sequence,
        }
    }

    #[test]
    fn a_producer_of_small_batches_takes_a_third_of_its_snapshot() {
        let mut states = ProducerStates::new(ProducerCount::default());
        for nth in 0..9_u8 {
            let second = 1_800_000_000 + u32::from(nth);
            let (batch, offset) = (facts(4_000, 0, [nth.into(); 2]), Offset(nth.into()));
            states.appended(Some(&batch), offset, 1_000 * i64::from(second), second);
        }
        assert!(3 * states.pack().len() <= states.encode().len());
    }

    proptest! {
        /// Ids, sequences and timestamps are the clients' to choose.
        #[test]
        fn whatever_was_appended_comes_back(batches in prop::collection::vec(
            (0..12_i64, 0..2_i16, [0..=i32::MAX, 0..=i32::MAX], any::<i64>(), any::<u32>()),
            0..100,
        )) {
            let mut states = ProducerStates::new(ProducerCount::default());
            for (nth, (id, epoch, sequences, timestamp, time)) in (0..).zip(batches) {
                let batch = facts(i64::MAX >> (5 * id), epoch * i16::MAX, sequences);
                states.appended(Some(&batch), Offset(nth << 56), timestamp, time);
            }
            let count = ProducerCount::default();
            let unpacked = ProducerStates::unpack(&states.pack(), count.clone());
            prop_assert!(unpacked.producers.by_age().eq(states.producers.by_age()));
            prop_assert_eq!((unpacked.log_time, count.get()), (states.log_time, states.len()));
        }
    }
}
