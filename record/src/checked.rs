//! Records that were found well formed, with the memory that they lie in.

use bytes::Bytes;

use crate::error::BatchError;
use crate::header::BatchHeader;
use crate::ids::Offset;
use crate::limits::BatchLimits;
use crate::record::{Record, RecordIter};

/// The records of a batch, all of them checked: nothing can go wrong with them any more, and they borrow nothing.
///
/// Each is read again where it lies when it is asked for. That is cheaper than to keep what the check has found:
/// a list of small records is larger than their batch.
///
/// ```
/// use bytes::Bytes;
/// use highwater_record::{BatchLimits, CheckedRecords, Compression, RecordBatch, RecordBatchBuilder};
///
/// let mut builder = RecordBatchBuilder::new(Compression::Lz4, 1 << 20);
/// builder.append(0, None, Some(b"one"), &[])?;
/// builder.append(0, None, Some(b"two"), &[])?;
/// let (bytes, limits) = (builder.seal()?, BatchLimits::default());
///
/// let batch = RecordBatch::open(&bytes, &limits)?;
/// let body = Bytes::from(batch.decompressed(&limits)?.into_owned());
/// let mut records = CheckedRecords::new(*batch.header(), body, &limits)?;
/// let first = records.pop_front(|record, body| record.value.map(|it| body.slice_ref(it)));
/// assert_eq!(first, Some(Some(Bytes::from("one"))));
/// assert_eq!(records.iter().map(|it| it.value).collect::<Vec<_>>(), [Some(&b"two"[..])]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct CheckedRecords {
    header: BatchHeader,
    body: Bytes,
    /// How many records were taken off the front.
    taken: u32,
    /// Where in the body the next one begins.
    at: usize,
}

impl CheckedRecords {
    /// Checks each record in `body`, the [decompressed](crate::RecordBatch::decompressed) bytes of the batch
    /// that has this header.
    ///
    /// # Errors
    ///
    /// [`BatchError`] for the first one that is broken, or if there are more or fewer than the header says.
    pub fn new(
        header: BatchHeader,
        body: Bytes,
        limits: &BatchLimits,
    ) -> Result<CheckedRecords, BatchError> {
        RecordIter::new(&header, &body, limits.headers_per_record_max).max_timestamp()?;
        Ok(CheckedRecords {
            header,
            body,
            taken: 0,
            at: 0,
        })
    }

    /// The header of their batch.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// How many are left.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        let left = self.header.records_count() - self.taken;
        usize::try_from(left).expect("each takes bytes in memory")
    }

    /// Whether none is left.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Those that are left, in order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Record<'_>> + Clone {
        let mut walk = self.walk();
        (0..self.len()).map(move |_| walk.take_checked())
    }

    /// The offset of the first one that is left.
    #[must_use]
    pub fn first_offset(&self) -> Option<Offset> {
        let first = self.iter().next()?;
        Some(self.header.base_offset().advance(first.offset_delta.into()))
    }

    /// Takes the first one off, and gives what `make` makes of it and of the bytes that it lies in.
    #[inline]
    pub fn pop_front<T>(&mut self, make: impl FnOnce(Record<'_>, &Bytes) -> T) -> Option<T> {
        if self.is_empty() {
            return None;
        }
        let mut walk = self.walk();
        let made = make(walk.take_checked(), &self.body);
        self.at = self.body.len() - walk.bytes_left();
        self.taken += 1;
        Some(made)
    }

    /// Takes off those below an offset.
    pub fn skip_to(&mut self, offset: Offset) {
        while self.first_offset().is_some_and(|first| first < offset) {
            self.pop_front(|_, _| ());
        }
    }

    #[inline]
    fn walk(&self) -> RecordIter<'_> {
        RecordIter::new(&self.header, &self.body[self.at..], u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Compression, Header, RecordBatch, RecordBatchBuilder};

    /// Of three records from offset 10 on, with and without keys, values and headers.
    fn batch() -> (BatchHeader, Vec<u8>) {
        let mut builder = RecordBatchBuilder::new(Compression::None, 1 << 10);
        let headers = [Header::new("h", None)];
        builder
            .append(7, Some(b"key"), Some(&[1; 70]), &[])
            .unwrap();
        builder.append(-1, None, None, &headers).unwrap();
        builder.append(1 << 40, None, Some(b""), &[]).unwrap();
        let mut bytes = builder.seal().unwrap();
        crate::stamp(&mut bytes, Offset(10), crate::LeaderEpoch::ZERO);
        let batch = RecordBatch::open(&bytes, &BatchLimits::default()).unwrap();
        (*batch.header(), batch.body().to_vec())
    }

    #[test]
    fn whichever_byte_is_changed_they_are_what_a_walk_finds_or_its_error() {
        let ((header, whole), limits) = (batch(), BatchLimits::default());
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut body = whole.clone();
            body[at] = byte;
            let walk = RecordIter::new(&header, &body, limits.headers_per_record_max);
            let walked: Result<Vec<Record<'_>>, _> = walk.collect();
            let checked = CheckedRecords::new(header, body.clone().into(), &limits);
            assert_eq!(checked.as_ref().err(), walked.as_ref().err());
            let (Ok(mut checked), Ok(walked)) = (checked, walked) else {
                continue;
            };
            for taken in 0..walked.len() {
                assert_eq!(checked.iter().collect::<Vec<_>>(), walked[taken..]);
                let is_same = checked.pop_front(|record, _| record == walked[taken]);
                assert_eq!(is_same, Some(true), "{byte} at {at}");
            }
            assert_eq!(checked.pop_front(|_, _| ()), None);
        }
    }

    #[test]
    fn those_below_an_offset_are_skipped() {
        let (header, body) = batch();
        let all = CheckedRecords::new(header, body.into(), &BatchLimits::default()).unwrap();
        for (to, first, len) in [(0, Some(10), 3), (12, Some(12), 1), (13, None, 0)] {
            let mut records = all.clone();
            records.skip_to(Offset(to));
            assert_eq!(records.first_offset(), first.map(Offset));
            assert_eq!((records.len(), records.iter().len()), (len, len));
        }
    }
}
