//! Single records and the way through a row of them.

use crate::buffer::prefetch;
use crate::error::{BatchError, RecordError, RecordField};
use crate::header::{BatchHeader, TimestampType};
use crate::varint::{take_small, take_varint, take_varlong};

/// From which size on the processor does not fetch the next records by itself, in bytes.
const FAR_APART_BYTES: usize = 256;

/// How many records are checked in the time that main memory takes to answer.
const RECORDS_AHEAD: usize = 8;

/// Only a record says where the next one begins, so a walk over values that it does not read waits for
/// memory at each; and so with batches. This asks for where one of the next begins if they are as long as the last.
#[inline]
pub(crate) fn look_ahead(rest: &[u8], last_bytes: usize) {
    if last_bytes >= FAR_APART_BYTES {
        prefetch(rest, last_bytes.saturating_mul(RECORDS_AHEAD));
    }
}

/// A header of a record: user's metadata. Keys may repeat, and the order is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key, text by convention.
    pub key: &'a [u8],
    /// The value, or null.
    pub value: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    /// A header with a text key.
    #[must_use]
    pub fn new(key: &'a str, value: Option<&'a [u8]>) -> Header<'a> {
        Header {
            key: key.as_bytes(),
            value,
        }
    }

    /// The key as text, if it is.
    #[must_use]
    pub fn key_str(&self) -> Option<&'a str> {
        std::str::from_utf8(self.key).ok()
    }
}

/// The headers of a record, in order, checked when the record was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Headers<'a> {
    bytes: &'a [u8],
    count: u32,
}

impl<'a> Headers<'a> {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        usize::try_from(self.count).expect("each takes bytes in memory")
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// All of them, duplicates too.
    pub fn iter(&self) -> HeadersIter<'a> {
        HeadersIter { headers: *self }
    }

    /// The value of the last header with this key, as Kafka's `lastHeader` gives it.
    #[must_use]
    pub fn last(&self, key: &str) -> Option<Header<'a>> {
        let named = |header: &Header<'_>| header.key == key.as_bytes();
        self.iter().filter(named).last()
    }
}

impl<'a> IntoIterator for Headers<'a> {
    type Item = Header<'a>;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &Headers<'a> {
    type Item = Header<'a>;
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

/// Goes through [`Headers`].
#[derive(Debug, Clone)]
pub struct HeadersIter<'a> {
    headers: Headers<'a>,
}

impl<'a> Iterator for HeadersIter<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.headers.count = self.headers.count.checked_sub(1)?;
        let header = take_header(&mut self.headers.bytes);
        Some(header.expect("headers are checked when their record is"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.headers.len(), Some(self.headers.len()))
    }
}

impl ExactSizeIterator for HeadersIter<'_> {}

/// A record, lying in its (decompressed) batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The record's offset minus the batch's base offset.
    pub offset_delta: u32,
    /// Milliseconds since the Unix epoch; -1 if there is none. The batch's max timestamp if
    /// that is of type LogAppendTime.
    pub timestamp: i64,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null (a tombstone, in compacted topics).
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: Headers<'a>,
}

/// Goes through the uncompressed records of a batch, checking each. Ends after the first error.
#[derive(Debug, Clone)]
pub struct RecordIter<'a> {
    rest: &'a [u8],
    count: u32,
    /// Index of the next record; past `count` once the end was checked or an error was given.
    index: u32,
    least_offset_delta: u32,
    last_offset_delta: u32,
    base_timestamp: i64,
    /// Set if it replaces the records' own timestamps.
    append_time: Option<i64>,
    headers_max: u32,
    done: bool,
}

impl<'a> RecordIter<'a> {
    #[inline]
    pub(crate) fn new(header: &BatchHeader, body: &'a [u8], headers_max: u32) -> RecordIter<'a> {
        let append_time = match header.timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(header.max_timestamp()),
        };
        RecordIter {
            rest: body,
            count: header.records_count(),
            index: 0,
            least_offset_delta: 0,
            last_offset_delta: header.last_offset_delta(),
            base_timestamp: header.base_timestamp(),
            append_time,
            headers_max,
            done: false,
        }
    }

    /// Checks all that are left, and gives the largest timestamp; nothing if there are none.
    pub(crate) fn max_timestamp(mut self) -> Result<Option<i64>, BatchError> {
        let mut latest = None;
        loop {
            let left = self.rest.len();
            let timestamp = match self.take_plain() {
                Some(record) => record.timestamp,
                None => match self.advance()? {
                    Some(record) => record.timestamp,
                    None => return Ok(latest),
                },
            };
            latest = latest.max(Some(timestamp));
            look_ahead(self.rest, left - self.rest.len());
        }
    }

    /// The next record, which an earlier walk has found there and well formed.
    #[inline]
    pub(crate) fn take_checked(&mut self) -> Record<'a> {
        let record = self.next().and_then(Result::ok);
        record.expect("it was checked before")
    }

    /// How many bytes the records have that were not taken yet.
    #[inline]
    pub(crate) fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    /// Takes a record of less than a MiB without headers. Nothing if it is another one, or not well formed: then
    /// [`advance`](RecordIter::advance) says what is wrong. To make no errors here takes a third of the
    /// time.
    #[expect(
        clippy::inline_always,
        reason = "else each record goes through memory, also where only its timestamp is wanted"
    )]
    #[inline(always)]
    fn take_plain(&mut self) -> Option<Record<'a>> {
        if self.index == self.count {
            return None;
        }
        let mut rest = self.rest;
        let mut record = take_small_bytes(&mut rest)?.get(1..)?;
        let own = self
            .base_timestamp
            .checked_add(take_varlong(&mut record)?)?;
        let offset_delta = take_small(&mut record)?;
        let key = take_small_nullable(&mut record)?;
        let value = take_small_nullable(&mut record)?;
        let in_order = (self.least_offset_delta..=self.last_offset_delta).contains(&offset_delta);
        // What is left is the number of headers.
        if !in_order || record != [0] {
            return None;
        }
        self.rest = rest;
        self.index += 1;
        self.least_offset_delta = offset_delta + 1;
        Some(Record {
            offset_delta,
            timestamp: self.append_time.unwrap_or(own),
            key,
            value,
            headers: Headers::default(),
        })
    }

    /// Like the iterator, with the end as `Ok(None)`.
    #[inline]
    fn advance(&mut self) -> Result<Option<Record<'a>>, BatchError> {
        if self.index == self.count {
            return match self.rest.len() {
                0 => Ok(None),
                bytes => Err(BatchError::TrailingBytes {
                    bytes,
                    count: self.count,
                }),
            };
        }
        let index = self.index;
        let record = self
            .take_record()
            .map_err(|error| BatchError::Record { index, error })?;
        self.index += 1;
        self.least_offset_delta = record.offset_delta + 1;
        Ok(Some(record))
    }

    #[inline]
    fn take_record(&mut self) -> Result<Record<'a>, RecordError> {
        let length = take_length(&mut self.rest, RecordField::Length)?;
        let mut rest = take_bytes(&mut self.rest, length, RecordField::Length)?;
        // The attributes byte means nothing and, as in Kafka, is not looked at.
        take_bytes(&mut rest, 1, RecordField::Attributes)?;
        let timestamp = self.timestamp(&mut rest)?;
        let offset_delta = self.offset_delta(&mut rest)?;
        let key = take_nullable(&mut rest, RecordField::Key)?;
        let value = take_nullable(&mut rest, RecordField::Value)?;
        let headers = self.headers(&mut rest)?;
        match rest.len() {
            0 => Ok(Record {
                offset_delta,
                timestamp,
                key,
                value,
                headers,
            }),
            bytes => Err(RecordError::TrailingBytes { bytes }),
        }
    }

    #[inline]
    fn timestamp(&self, rest: &mut &[u8]) -> Result<i64, RecordError> {
        let field = RecordField::TimestampDelta;
        let delta = take_varlong(rest).ok_or(RecordError::Varint { field })?;
        let base = self.base_timestamp;
        let own = base.checked_add(delta);
        let own = own.ok_or(RecordError::Timestamp { delta, base })?;
        Ok(self.append_time.unwrap_or(own))
    }

    #[inline]
    fn offset_delta(&self, rest: &mut &[u8]) -> Result<u32, RecordError> {
        let field = RecordField::OffsetDelta;
        let delta = take_varint(rest).ok_or(RecordError::Varint { field })?;
        let (least, last) = (self.least_offset_delta, self.last_offset_delta);
        u32::try_from(delta)
            .ok()
            .filter(|delta| (least..=last).contains(delta))
            .ok_or(RecordError::OffsetDelta { delta, least, last })
    }

    #[inline]
    fn headers(&self, rest: &mut &'a [u8]) -> Result<Headers<'a>, RecordError> {
        let field = RecordField::HeadersCount;
        let claimed = take_varint(rest).ok_or(RecordError::Varint { field })?;
        let count = u32::try_from(claimed).map_err(|_| RecordError::Length {
            field,
            length: claimed,
        })?;
        if count > self.headers_max {
            return Err(RecordError::TooManyHeaders {
                count,
                limit: self.headers_max,
            });
        }
        let bytes = *rest;
        for _ in 0..count {
            take_header(rest)?;
        }
        let bytes = &bytes[..bytes.len() - rest.len()];
        Ok(Headers { bytes, count })
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let left = self.rest.len();
        if let Some(record) = self.take_plain() {
            look_ahead(self.rest, left - self.rest.len());
            return Some(Ok(record));
        }
        let next = self.advance().transpose();
        self.done = !matches!(next, Some(Ok(_)));
        next
    }
}

impl std::iter::FusedIterator for RecordIter<'_> {}

#[inline]
fn take_small_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_small(rest)?).ok()?;
    rest.split_off(..length)
}

#[inline]
fn take_small_nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    /// -1, zigzagged.
    const NULL: u8 = 1;
    if let [NULL, behind @ ..] = *rest {
        *rest = behind;
        return Some(None);
    }
    take_small_bytes(rest).map(Some)
}

fn take_header<'a>(rest: &mut &'a [u8]) -> Result<Header<'a>, RecordError> {
    let key_length = take_length(rest, RecordField::HeaderKey)?;
    Ok(Header {
        key: take_bytes(rest, key_length, RecordField::HeaderKey)?,
        value: take_nullable(rest, RecordField::HeaderValue)?,
    })
}

#[inline]
fn take_length(rest: &mut &[u8], field: RecordField) -> Result<usize, RecordError> {
    let length = take_varint(rest).ok_or(RecordError::Varint { field })?;
    usize::try_from(length).map_err(|_| RecordError::Length { field, length })
}

#[inline]
fn take_bytes<'a>(
    rest: &mut &'a [u8],
    need: usize,
    field: RecordField,
) -> Result<&'a [u8], RecordError> {
    let have = rest.len();
    let (taken, left) =
        rest.split_at_checked(need)
            .ok_or(RecordError::Truncated { field, need, have })?;
    *rest = left;
    Ok(taken)
}

#[inline]
fn take_nullable<'a>(
    rest: &mut &'a [u8],
    field: RecordField,
) -> Result<Option<&'a [u8]>, RecordError> {
    match take_varint(rest).ok_or(RecordError::Varint { field })? {
        -1 => Ok(None),
        length => {
            let length =
                usize::try_from(length).map_err(|_| RecordError::Length { field, length })?;
            take_bytes(rest, length, field).map(Some)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BATCH_HEADER_BYTES, BatchLimits, Compression, RecordBatch, RecordBatchBuilder};

    #[test]
    fn whichever_byte_is_changed_the_quick_way_reads_what_the_careful_one_does() {
        let mut builder = RecordBatchBuilder::new(Compression::None, 1 << 10);
        builder
            .append(7, Some(b"key"), Some(&[1; 70]), &[])
            .unwrap();
        builder
            .append(-1, None, None, &[Header::new("h", None)])
            .unwrap();
        builder.append(1 << 40, None, Some(b""), &[]).unwrap();
        let (bytes, limits) = (builder.seal().unwrap(), BatchLimits::default());
        let batch = RecordBatch::open(&bytes, &limits).unwrap();
        let whole = &bytes[BATCH_HEADER_BYTES..];
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut body = whole.to_vec();
            body[at] = byte;
            let mut careful = batch.records_in(&body, &limits);
            let quick: Result<Vec<_>, _> = careful.clone().collect();
            let careful = std::iter::from_fn(|| careful.advance().transpose());
            assert_eq!(quick, careful.collect(), "{byte} at {at}");
        }
    }

    /// The quick way takes lengths and deltas of one, two and three bytes, and leaves longer ones.
    #[test]
    fn numbers_on_both_sides_of_each_width_are_read() {
        let edges = [1 << 6, 1 << 13, 1 << 20].into_iter();
        let lens = edges.flat_map(|edge: usize| edge - 12..=edge);
        let mut written = vec![(None, None); 1 << 13];
        written.extend(lens.flat_map(|len| [(Some(len), None), (None, Some(len))]));
        let bytes = vec![0x80; 1 << 20];
        let field = |len: Option<usize>| len.map(|len| &bytes[..len]);
        let mut builder = RecordBatchBuilder::new(Compression::None, 1 << 25);
        for &(key, value) in &written {
            builder.append(0, field(key), field(value), &[]).unwrap();
        }
        let batch = builder.seal().unwrap();
        let header = BatchHeader::read(&batch).unwrap();
        let read = RecordIter::new(&header, &batch[BATCH_HEADER_BYTES..], 0).map(Result::unwrap);
        let len = |field: Option<&[u8]>| field.map(<[u8]>::len);
        let read = read.map(|record| (record.offset_delta, (len(record.key), len(record.value))));
        assert!(read.eq((0..).zip(written)));
    }
}
