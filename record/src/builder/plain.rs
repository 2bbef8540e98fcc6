//! A batch of records that are all at hand: measured first, then written where it is to stay.

use super::{BATCH_BYTES_CEILING, Content, Head, Sink, Summed, with_length};
use crate::layout::BATCH_HEADER_BYTES;
use crate::varint::write_varlong;

/// Keys and values of one moment as a batch: uncompressed, without headers, of no producer.
///
/// Its bytes are those that a [`RecordBatchBuilder`](crate::RecordBatchBuilder) would seal. But their number is
/// known before the first is written, so they are written into the caller's memory, not copied there.
///
/// ```
/// use highwater_record::{BatchLimits, PlainBatch, RecordBatch};
///
/// let flights = ["UA,1545", "AA,1141"];
/// let records = flights.iter().map(|flight| (None, Some(flight.as_bytes())));
/// let batch = PlainBatch::new(1_700_000_000_000, records, 1 << 20)?;
/// let mut bytes = vec![0; batch.size()];
/// batch.write(&mut bytes);
/// RecordBatch::parse(&bytes, &BatchLimits::consumer())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct PlainBatch<I> {
    timestamp: i64,
    records: I,
    size: usize,
}

/// Why records cannot be one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlainBatchError {
    /// There are none.
    #[error("a batch needs at least one record")]
    Empty,
    /// They need several batches, or one of them is too large for any.
    #[error("batch would have {bytes} bytes; at most {limit} are allowed")]
    TooLarge {
        /// What it would have, header and all.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
}

impl<'r, I> PlainBatch<I>
where
    I: Iterator<Item = (Option<&'r [u8]>, Option<&'r [u8]>)> + Clone,
{
    /// Measures `records`, each a key and a value, for a batch of at most `bytes_max` bytes (at most 1 GiB).
    /// All get `timestamp`, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// [`PlainBatchError`].
    pub fn new(timestamp: i64, records: I, bytes_max: usize) -> Result<Self, PlainBatchError> {
        let sizes = records.clone().enumerate();
        let sizes = sizes.map(|record| with_length(content(record).len()));
        let bytes = sizes.fold(BATCH_HEADER_BYTES, usize::saturating_add);
        let limit = bytes_max.min(BATCH_BYTES_CEILING);
        if bytes == BATCH_HEADER_BYTES {
            return Err(PlainBatchError::Empty);
        }
        if bytes > limit {
            return Err(PlainBatchError::TooLarge { bytes, limit });
        }
        Ok(PlainBatch {
            timestamp,
            records,
            size: bytes,
        })
    }

    /// How many bytes it has, header and all.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Writes it over every byte of `bytes`: base offset 0, leader epoch -1, as brokers expect it.
    ///
    /// # Panics
    ///
    /// If `bytes` is not of its [`size`](PlainBatch::size), or the iterator's clone gave records of another size.
    pub fn write(self, bytes: &mut [u8]) {
        assert_eq!(bytes.len(), self.size, "a batch fills its room");
        let mut out = Cursor {
            bytes,
            at: BATCH_HEADER_BYTES,
        };
        let mut count = 0;
        for content in self.records.enumerate().map(content) {
            content.put(content.len(), &mut out);
            count += 1;
        }
        assert_eq!(
            out.at, self.size,
            "the records are those that were measured"
        );
        let head = Head {
            attributes: 0,
            count,
            base_timestamp: self.timestamp,
            max_timestamp: self.timestamp,
            producer: None,
        };
        head.write(bytes, Summed::default());
    }
}

type KeyAndValue<'r> = (Option<&'r [u8]>, Option<&'r [u8]>);

fn content((at, (key, value)): (usize, KeyAndValue<'_>)) -> Content<'_> {
    Content {
        timestamp_delta: 0,
        // So many are only measured: no batch has room for them.
        offset_delta: u32::try_from(at).unwrap_or(u32::MAX),
        key,
        value,
        headers: &[],
    }
}

struct Cursor<'b> {
    bytes: &'b mut [u8],
    at: usize,
}

impl Sink for Cursor<'_> {
    #[inline]
    fn put_numbers<const N: usize>(&mut self, numbers: [i64; N]) {
        for number in numbers {
            self.at = write_varlong(self.bytes, self.at, number);
        }
    }

    #[inline]
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.bytes[self.at..][..bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
    }
}
