//! Making batches, as producers do.

mod plain;

pub use plain::{PlainBatch, PlainBatchError};

use crate::compression::{Compression, compress};
use crate::crc::{PIECE_BYTES, crc32c, crc32c_append, crc32c_combine};
use crate::header::ProducerStamp;
use crate::layout::{
    ATTRIBUTES, BASE_OFFSET, BASE_SEQUENCE, BASE_TIMESTAMP, BATCH_HEADER_BYTES, BATCH_LENGTH,
    BATCH_OVERHEAD_BYTES, BATCH_PREFIX_BYTES, CRC, LAST_OFFSET_DELTA, LEADER_EPOCH, MAGIC,
    MAGIC_AT, MAX_TIMESTAMP, PRODUCER_EPOCH, PRODUCER_ID, RECORDS_COUNT, TRANSACTIONAL,
};
use crate::record::Header;
use crate::varint::{varlong_len, write_varlong};

/// The most bytes of a batch: its length field is an `i32`.
const BATCH_BYTES_CEILING: usize = 1 << 30;

/// By how much a batch's room grows. What is not used is given back when it is sealed.
const GROWTH: usize = 8;

/// Room for the numbers between two runs of bytes in a record: its length, attributes, both deltas
/// and the key's length at most, of 5, 1, 10, 5 and 5 bytes.
const NUMBERS_BYTES_MAX: usize = 32;

/// Collects records and seals them as a batch.
///
/// ```
/// use highwater_record::{Compression, Header, RecordBatchBuilder};
///
/// let mut builder = RecordBatchBuilder::new(Compression::Lz4, 16 << 10);
/// let headers = [Header::new("trace", Some(b"1")), Header::new("trace", Some(b"2"))];
/// builder.append(1_700_000_000_000, Some(b"UA"), Some(b"UA,1545,N14228"), &headers)?;
/// assert_eq!(builder.records_count(), 1);
/// let batch: Vec<u8> = builder.seal()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct RecordBatchBuilder {
    compression: Compression,
    bytes_max: usize,
    /// The header's place, filled when sealed, and the records, not compressed.
    bytes: Vec<u8>,
    /// Nothing of records that are to be compressed.
    summed: Summed,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
    producer: Option<ProducerStamp>,
    transactional: bool,
}

/// Why a record was not taken. The batch is as it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The batch would pass its size. Seal it and begin another; if it is empty, the record
    /// is too large for any.
    #[error("batch would have {bytes} bytes; at most {limit} are allowed")]
    Full {
        /// What the uncompressed batch would have with the record.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The timestamp is too far from the first record's to write the difference.
    #[error("timestamp {timestamp} is too far from the batch's first, {base}")]
    Timestamp {
        /// The record's, in milliseconds.
        timestamp: i64,
        /// The first record's.
        base: i64,
    },
}

/// Why a batch could not be sealed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// There are no records in it.
    #[error("a batch without records cannot be sealed")]
    Empty,
    /// The codec failed; in memory that can only be a lack of it.
    #[error("cannot compress the batch with {codec}")]
    Compress {
        /// The codec.
        codec: Compression,
        /// What its library says.
        source: std::io::Error,
    },
}

impl RecordBatchBuilder {
    /// An empty batch of at most `bytes_max` bytes, header and all, before compression (at
    /// most 1 GiB).
    #[must_use]
    pub fn new(compression: Compression, bytes_max: usize) -> RecordBatchBuilder {
        RecordBatchBuilder {
            compression,
            bytes_max: bytes_max.min(BATCH_BYTES_CEILING),
            bytes: vec![0; BATCH_HEADER_BYTES],
            summed: Summed::default(),
            count: 0,
            base_timestamp: -1,
            max_timestamp: -1,
            producer: None,
            transactional: false,
        }
    }

    /// Makes the batch idempotent: who sends it and where in the sequence it stands.
    pub fn set_producer(&mut self, producer: ProducerStamp) {
        self.producer = Some(producer);
    }

    /// Makes the batch part of the producer's transaction.
    pub fn set_transactional(&mut self, transactional: bool) {
        self.transactional = transactional;
    }

    /// Adds a record with `timestamp` in milliseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// [`AppendError`]; the batch is as it was then.
    pub fn append(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) -> Result<(), AppendError> {
        let base = match self.count {
            0 => timestamp,
            _ => self.base_timestamp,
        };
        let timestamp_delta = timestamp
            .checked_sub(base)
            .ok_or(AppendError::Timestamp { timestamp, base })?;
        let content = Content {
            timestamp_delta,
            offset_delta: self.count,
            key,
            value,
            headers,
        };
        let len = content.len();
        let record_bytes = with_length(len);
        self.admit(record_bytes)?;
        self.make_room(record_bytes);
        content.put(len, &mut self.bytes);
        if self.compression == Compression::None {
            self.summed.keep_up(&self.bytes[BATCH_HEADER_BYTES..]);
        }
        self.max_timestamp = match self.count {
            0 => timestamp,
            _ => self.max_timestamp.max(timestamp),
        };
        self.base_timestamp = base;
        self.count += 1;
        Ok(())
    }

    fn admit(&self, record_bytes: usize) -> Result<(), AppendError> {
        let bytes = self.bytes.len().saturating_add(record_bytes);
        let limit = self.bytes_max;
        match bytes <= limit {
            true => Ok(()),
            false => Err(AppendError::Full { bytes, limit }),
        }
    }

    /// Makes room for an admitted record. Large batches get all that they may take before long:
    /// doubling would copy each of their bytes once more.
    fn make_room(&mut self, record_bytes: usize) {
        let needed = self.bytes.len() + record_bytes + NUMBERS_BYTES_MAX;
        if needed <= self.bytes.capacity() {
            return;
        }
        let next = self.bytes.capacity().saturating_mul(GROWTH).max(needed);
        let room = match next < self.bytes_max / 8 {
            true => next,
            false => self.bytes_max + NUMBERS_BYTES_MAX,
        };
        self.bytes.reserve_exact(room - self.bytes.len());
    }

    /// How many records there are.
    #[must_use]
    pub fn records_count(&self) -> u32 {
        self.count
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The size of the batch as it is now, before compression.
    #[must_use]
    pub fn size_uncompressed(&self) -> usize {
        self.bytes.len()
    }

    /// At most how many bytes [`append`](RecordBatchBuilder::append) would add for a record of
    /// these: exact but for the deltas, which are taken at their widest.
    #[must_use]
    pub fn size_estimate(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) -> usize {
        let widest = Content {
            timestamp_delta: i64::MIN,
            offset_delta: u32::MAX >> 1,
            key,
            value,
            headers,
        };
        with_length(widest.len())
    }

    /// Compresses the records, writes the header and gives the whole batch: base offset 0,
    /// leader epoch -1, as brokers expect it.
    ///
    /// # Errors
    ///
    /// [`SealError`].
    pub fn seal(mut self) -> Result<Vec<u8>, SealError> {
        if self.is_empty() {
            return Err(SealError::Empty);
        }
        let codec = self.compression;
        if codec != Compression::None {
            let records = self.bytes.split_off(BATCH_HEADER_BYTES);
            compress(codec, &records, &mut self.bytes)
                .map_err(|source| SealError::Compress { codec, source })?;
        }
        let head = Head {
            attributes: self.attributes(),
            count: self.count,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer: self.producer,
        };
        head.write(&mut self.bytes, self.summed);
        if self.bytes.capacity() / 2 > self.bytes.len() {
            self.bytes.shrink_to_fit();
        }
        Ok(self.bytes)
    }

    fn attributes(&self) -> i16 {
        let codec = i16::from(self.compression.codec());
        match self.transactional {
            true => codec | TRANSACTIONAL,
            false => codec,
        }
    }
}

/// The CRC-32C of the first of a batch's records, taken while the processor's caches held them: a batch that
/// has waited for its broker would be read from main memory.
#[derive(Debug, Clone, Copy, Default)]
struct Summed {
    bytes: usize,
    crc: u32,
}

impl Summed {
    /// Sums what is new in `records`, if that is worth a call.
    #[inline]
    fn keep_up(&mut self, records: &[u8]) {
        if records.len() - self.bytes >= PIECE_BYTES {
            self.crc = crc32c_append(self.crc, &records[self.bytes..]);
            self.bytes = records.len();
        }
    }

    /// The sum of a batch whose header has all but that.
    fn of_batch(self, batch: &[u8]) -> u32 {
        if self.bytes == 0 {
            return crc32c(&batch[BATCH_PREFIX_BYTES..]);
        }
        let (header, records) = batch.split_at(BATCH_HEADER_BYTES);
        let len = u64::try_from(self.bytes).expect("a slice's length fits 64 bits");
        let front = crc32c_combine(crc32c(&header[BATCH_PREFIX_BYTES..]), self.crc, len);
        crc32c_append(front, &records[self.bytes..])
    }
}

/// What a batch's header says of it, beside its length and sum.
struct Head {
    attributes: i16,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
    producer: Option<ProducerStamp>,
}

impl Head {
    /// Writes every byte of the header of a batch whose records are there.
    fn write(&self, bytes: &mut [u8], summed: Summed) {
        let length = signed(bytes.len() - BATCH_OVERHEAD_BYTES);
        let last_offset_delta = (self.count - 1).cast_signed();
        let producer = self.producer.unwrap_or(ProducerStamp {
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
        });
        bytes[BASE_OFFSET].fill(0);
        bytes[BATCH_LENGTH].copy_from_slice(&length.to_be_bytes());
        bytes[LEADER_EPOCH].copy_from_slice(&(-1_i32).to_be_bytes());
        bytes[MAGIC_AT] = MAGIC;
        bytes[ATTRIBUTES].copy_from_slice(&self.attributes.to_be_bytes());
        bytes[LAST_OFFSET_DELTA].copy_from_slice(&last_offset_delta.to_be_bytes());
        bytes[BASE_TIMESTAMP].copy_from_slice(&self.base_timestamp.to_be_bytes());
        bytes[MAX_TIMESTAMP].copy_from_slice(&self.max_timestamp.to_be_bytes());
        bytes[PRODUCER_ID].copy_from_slice(&producer.producer_id.to_be_bytes());
        bytes[PRODUCER_EPOCH].copy_from_slice(&producer.producer_epoch.to_be_bytes());
        bytes[BASE_SEQUENCE].copy_from_slice(&producer.base_sequence.to_be_bytes());
        bytes[RECORDS_COUNT].copy_from_slice(&self.count.to_be_bytes());
        let crc = summed.of_batch(bytes);
        bytes[CRC].copy_from_slice(&crc.to_be_bytes());
    }
}

/// A record about to be written.
struct Content<'a> {
    timestamp_delta: i64,
    offset_delta: u32,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: &'a [Header<'a>],
}

impl Content<'_> {
    /// Without the length in front.
    #[inline]
    fn len(&self) -> usize {
        let fixed = 1
            + varlong_len(self.timestamp_delta)
            + varlong_len(self.offset_delta.into())
            + usize_len(self.headers.len());
        let of_record = fixed
            .saturating_add(nullable_len(self.key))
            .saturating_add(nullable_len(self.value));
        self.headers.iter().fold(of_record, |len, header| {
            len.saturating_add(nullable_len(Some(header.key)))
                .saturating_add(nullable_len(header.value))
        })
    }

    /// Writes it; `len` is [`Content::len`].
    #[inline]
    fn put(&self, len: usize, out: &mut impl Sink) {
        let (time, offset) = (self.timestamp_delta, self.offset_delta.into());
        // The attributes are a byte of 0, and so is the number.
        out.put_numbers([length(len), 0, time, offset, nullable_length(self.key)]);
        out.put_bytes(self.key.unwrap_or_default());
        out.put_nullable(self.value);
        out.put_numbers([length(self.headers.len())]);
        for header in self.headers {
            out.put_nullable(Some(header.key));
            out.put_nullable(header.value);
        }
    }
}

/// How many bytes a record of `len` takes up, its length in front.
fn with_length(len: usize) -> usize {
    len.saturating_add(usize_len(len))
}

/// What records are written into, from front to back.
trait Sink {
    /// As varints.
    fn put_numbers<const N: usize>(&mut self, numbers: [i64; N]);

    fn put_bytes(&mut self, bytes: &[u8]);

    #[inline]
    fn put_nullable(&mut self, bytes: Option<&[u8]>) {
        self.put_numbers([nullable_length(bytes)]);
        self.put_bytes(bytes.unwrap_or_default());
    }
}

impl Sink for Vec<u8> {
    /// The vector grows once for all of them: for each it would cost more than to write it.
    #[inline]
    fn put_numbers<const N: usize>(&mut self, numbers: [i64; N]) {
        let start = self.len();
        self.extend_from_slice(&[0; NUMBERS_BYTES_MAX]);
        let room: &mut [u8; NUMBERS_BYTES_MAX] = self.last_chunk_mut().expect("just added");
        let mut written = 0;
        for number in numbers {
            written = write_varlong(room, written, number);
        }
        self.truncate(start + written);
    }

    #[inline]
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// As it is written: -1 for null.
#[inline]
fn nullable_length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| length(bytes.len()))
}

#[inline]
fn length(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    match bytes {
        None => 1,
        Some(bytes) => bytes.len().saturating_add(usize_len(bytes.len())),
    }
}

fn usize_len(len: usize) -> usize {
    varlong_len(length(len))
}

fn signed(len: usize) -> i32 {
    i32::try_from(len).expect("a batch's bytes are bounded by BATCH_BYTES_CEILING")
}
