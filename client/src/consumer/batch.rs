//! What a consumer gives out: records by themselves, or a batch of them.

use bytes::Bytes;
use highwater_record::{CheckedRecords, Headers, Offset, TopicPartition};

/// A record that was read. Key, value and headers share the memory of what was fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// From which partition.
    pub partition: TopicPartition,
    /// At which offset.
    pub offset: Offset,
    /// In milliseconds since the Unix epoch, -1 if there is none.
    pub timestamp_ms: i64,
    /// The key, or null.
    pub key: Option<Bytes>,
    /// The value, or null.
    pub value: Option<Bytes>,
    /// The headers, in order, duplicates too.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// A record that is borrowed from its [`ConsumedBatch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BorrowedRecord<'a> {
    /// At which offset.
    pub offset: Offset,
    /// In milliseconds since the Unix epoch, -1 if there is none.
    pub timestamp_ms: i64,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers, in order, duplicates too.
    pub headers: Headers<'a>,
}

/// Records of one partition that a producer has sent together, from the consumer's position on. Their checksum
/// holds, and each is well formed.
///
/// It keeps the memory of the whole response that it came in, as a [`ConsumedRecord`] does.
#[derive(Debug, Clone)]
pub struct ConsumedBatch {
    partition: TopicPartition,
    records: CheckedRecords,
}

impl ConsumedBatch {
    pub(super) fn new(partition: TopicPartition, records: CheckedRecords) -> Self {
        Self { partition, records }
    }

    /// From which partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Where to go on behind it. That may be further than its last record says, where a broker compacts.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.records.header().end_offset()
    }

    /// How many records it has: at least one, until they are [taken off](Self::pop_front).
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether all records were taken off.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The records, in order, where they lie. Nothing is allocated, copied or counted for one.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = BorrowedRecord<'_>> + Clone {
        let base = self.records.header().base_offset();
        self.records.iter().map(move |record| BorrowedRecord {
            offset: base.advance(record.offset_delta.into()),
            timestamp_ms: record.timestamp,
            key: record.key,
            value: record.value,
            headers: record.headers,
        })
    }

    /// Takes the first record off, as one that may outlive the batch.
    #[inline]
    pub fn pop_front(&mut self) -> Option<ConsumedRecord> {
        let base = self.records.header().base_offset();
        self.records.pop_front(|record, body| ConsumedRecord {
            partition: self.partition.clone(),
            offset: base.advance(record.offset_delta.into()),
            timestamp_ms: record.timestamp,
            key: record.key.map(|key| body.slice_ref(key)),
            value: record.value.map(|value| body.slice_ref(value)),
            headers: match record.headers.is_empty() {
                true => Vec::new(),
                false => shared(record.headers, body),
            },
        })
    }

    pub(super) fn first_offset(&self) -> Option<Offset> {
        self.records.first_offset()
    }
}

fn shared(headers: Headers<'_>, body: &Bytes) -> Vec<(Bytes, Option<Bytes>)> {
    let share = |part| body.slice_ref(part);
    let headers = headers.iter();
    headers
        .map(|header| (share(header.key), header.value.map(share)))
        .collect()
}
