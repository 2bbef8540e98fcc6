//! The sparse index of a file: where some of its entries lie.

use std::num::NonZeroU64;
use std::ops::Range;

use highwater_record::Offset;

use crate::entry::EntryKind;
use crate::event::TimestampOffset;
use crate::format::footer::{Point, SPARSE_POINTS_MAX};
use crate::format::frame::FrameHeader;
use crate::ids::LogIndex;

/// The closest that two points lie, in bytes.
pub(crate) const INTERVAL_MIN: u64 = 4 << 10;

/// Further into a file they lie this part of their position apart, up to the least that a read takes anyway. All
/// points of all files stay in memory: at the closest they would be 8 MB for each GB that a node keeps.
const POSITION_DIVISOR: u64 = 32;
const INTERVAL_OF_READS: u64 = 64 << 10;

/// Points of a file, ascending, and its largest timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Points {
    interval: u64,
    points: Vec<Point>,
    largest_timestamp: i64,
    /// The same without control entries, for the points. A search is for batches, and among those of long ago one
    /// entry with the leader's time would make all points behind it alike.
    largest_of_batches: i64,
    largest_append_time: u32,
    /// The first data entry with the largest timestamp, if it is known.
    largest: Option<TimestampOffset>,
    /// Where its frame starts, if that is known.
    largest_position: Option<NonZeroU64>,
}

impl Points {
    /// For a file of `size` bytes.
    pub(crate) fn new(size: u64) -> Points {
        let max = u64::try_from(SPARSE_POINTS_MAX).expect("a small constant");
        Points {
            interval: (size / max).max(INTERVAL_MIN),
            points: Vec::new(),
            largest_timestamp: -1,
            largest_of_batches: -1,
            largest_append_time: 0,
            largest: None,
            largest_position: None,
        }
    }

    /// As a footer has them.
    pub(crate) fn restored(points: Vec<Point>, timestamp: i64, append_time: u32) -> Points {
        Points {
            interval: u64::MAX,
            points,
            largest_timestamp: timestamp,
            largest_of_batches: timestamp,
            largest_append_time: append_time,
            largest: None,
            largest_position: None,
        }
    }

    /// Notes the next entry, whose frame starts at `position`.
    pub(crate) fn push(&mut self, header: &FrameHeader, position: u64, timestamp: i64) {
        let is_data = header.kind.entry() == Some(EntryKind::Data);
        if is_data
            && self
                .largest
                .is_none_or(|largest| largest.timestamp < timestamp)
        {
            self.largest = Some(TimestampOffset {
                index: header.index,
                offset: header.base_offset,
                timestamp,
            });
            self.largest_position = NonZeroU64::new(position);
        }
        if is_data {
            self.largest_of_batches = self.largest_of_batches.max(timestamp);
        }
        self.largest_timestamp = self.largest_timestamp.max(timestamp);
        self.largest_append_time = self.largest_append_time.max(header.append_time);
        let interval = self
            .interval
            .max((position / POSITION_DIVISOR).min(INTERVAL_OF_READS));
        let due = self.points.last().is_none_or(|last| {
            position.saturating_sub(last.position) >= interval && last.index < header.index
        });
        // One is left for the largest timestamp.
        if due && self.points.len() < SPARSE_POINTS_MAX - 1 {
            self.points.push(Point {
                index: header.index,
                offset: header.base_offset,
                position,
                timestamp: self.largest_of_batches,
            });
        }
    }

    /// The first batch with the largest timestamp. Of a file that an earlier life sealed it is that of the points:
    /// exact if it was [pinned](Self::pin_largest).
    pub(crate) fn largest(&self) -> Option<TimestampOffset> {
        self.largest.or_else(|| {
            // The file's own counts control entries, too.
            let of_points = Some(self.points.last()?.timestamp).filter(|&it| it >= 0);
            let largest = of_points.unwrap_or(self.largest_timestamp);
            let at = self
                .points
                .partition_point(|point| point.timestamp < largest);
            let point = self.points.get(at).or(self.points.last())?;
            Some(TimestampOffset {
                index: point.index,
                offset: point.offset,
                timestamp: largest,
            })
        })
    }

    /// Forgets entries from `index` on. The largest timestamps stay: they may say too much,
    /// never too little.
    pub(crate) fn cut(&mut self, index: LogIndex) {
        while self.points.last().is_some_and(|last| last.index >= index) {
            self.points.pop();
        }
        self.largest = self.largest.filter(|largest| largest.index < index);
    }

    /// The points, ascending.
    pub(crate) fn as_slice(&self) -> &[Point] {
        &self.points
    }

    /// Makes the batch with the [largest](Self::largest) timestamp a point, so that a footer tells later lives of it.
    pub(crate) fn pin_largest(&mut self) {
        if let (Some(largest), Some(position)) = (self.largest, self.largest_position)
            && let Err(at) = self
                .points
                .binary_search_by_key(&largest.index, |it| it.index)
        {
            let point = Point {
                index: largest.index,
                offset: largest.offset,
                position: position.get(),
                timestamp: largest.timestamp,
            };
            self.points.insert(at, point);
        }
    }

    /// The largest timestamp, in milliseconds; -1 if there is no entry.
    pub(crate) const fn largest_timestamp(&self) -> i64 {
        self.largest_timestamp
    }

    /// The largest append time, in seconds.
    pub(crate) const fn largest_append_time(&self) -> u32 {
        self.largest_append_time
    }

    /// Where to start reading for an index.
    pub(crate) fn for_index(&self, index: LogIndex) -> Option<&Point> {
        self.last_where(|point| point.index <= index)
    }

    /// Where to start reading for the entry that holds an offset.
    pub(crate) fn for_offset(&self, offset: Offset) -> Option<&Point> {
        self.last_where(|point| point.offset <= offset)
    }

    /// Where to start reading for the first entry whose timestamp is at least `timestamp`, unless at the front.
    pub(crate) fn for_timestamp(&self, timestamp: i64) -> Option<&Point> {
        self.last_where(|point| point.timestamp < timestamp)
    }

    /// The entry whose frame has the byte at `position`, and where that frame lies, if points stand on
    /// both sides of it, as around large ones. The file's `last` entry ends at `end`.
    pub(crate) fn frame_at(
        &self,
        position: u64,
        last: LogIndex,
        end: u64,
    ) -> Option<(LogIndex, Range<u64>)> {
        let count = self.points.partition_point(|it| it.position <= position);
        let before = self.points[..count].last()?;
        let behind = self.points.get(count);
        let (next, end) = behind.map_or((last.next(), end), |it| (it.index, it.position));
        (before.index.next() == next).then_some((before.index, before.position..end))
    }

    /// What lies between the points on both sides of an entry, of a file whose frames lie in `all`.
    pub(crate) fn around(&self, index: LogIndex, all: Range<u64>) -> Range<u64> {
        let count = self.points.partition_point(|it| it.index <= index);
        let (before, behind) = self.points.split_at(count);
        let start = before.last().map_or(all.start, |it| it.position);
        start..behind.first().map_or(all.end, |it| it.position)
    }

    fn last_where(&self, holds: impl Fn(&Point) -> bool) -> Option<&Point> {
        let count = self.points.partition_point(holds);
        self.points[..count].last()
    }

    /// Keeps no room for more.
    pub(crate) fn shrink(&mut self) {
        self.points.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::frame::FrameKind;
    use crate::ids::{Chain, Term};

    fn header(index: u64) -> FrameHeader {
        FrameHeader {
            body_crc: 0,
            body_len: 0,
            kind: FrameKind::Data,
            salt: 0,
            index: LogIndex(index),
            term: Term(1),
            offset_span: 10,
            base_offset: Offset(index * 10),
            chain: Chain(0),
            watermark_lag: 1,
            append_time: 3,
            lead: 0,
        }
    }

    fn sample() -> Points {
        let mut points = Points::new(1 << 20);
        for index in 1..=10 {
            let timestamp = i64::try_from(index * 100).unwrap();
            points.push(&header(index), index * 2_048, timestamp);
        }
        points
    }

    #[test]
    fn points_keep_their_distance() {
        let indexes: Vec<u64> = sample().as_slice().iter().map(|at| at.index.0).collect();
        assert_eq!(indexes, [1, 3, 5, 7, 9]);
        assert_eq!(sample().largest_timestamp(), 1_000);
        assert_eq!(sample().largest_append_time(), 3);
    }

    #[test]
    fn lookups_start_at_or_before() {
        let points = sample();
        let index = |point: Option<&Point>| point.map(|point| point.index.0);
        assert_eq!(index(points.for_index(LogIndex(4))), Some(3));
        assert_eq!(index(points.for_index(LogIndex(5))), Some(5));
        assert_eq!(index(points.for_index(LogIndex(0))), None);
        assert_eq!(index(points.for_offset(Offset(49))), Some(3));
        assert_eq!(index(points.for_offset(Offset(50))), Some(5));
        assert_eq!(index(points.for_timestamp(500)), Some(3));
        assert_eq!(index(points.for_timestamp(501)), Some(5));
        assert_eq!(index(points.for_timestamp(i64::MIN)), None);
    }

    #[test]
    fn a_control_entry_of_today_does_not_hide_the_times_of_old_batches() {
        let mut points = Points::new(0);
        let control = FrameHeader {
            kind: FrameKind::Control,
            ..header(1)
        };
        points.push(&control, 0, 1_000_000);
        for index in 2..=10 {
            points.push(&header(index), index * 4_096, i64::try_from(index).unwrap());
        }
        assert_eq!(points.for_timestamp(8).unwrap().index, LogIndex(7));
        assert_eq!(
            points.largest_timestamp(),
            1_000_000,
            "retention goes by it"
        );
    }

    #[test]
    fn a_cut_forgets_what_it_hides() {
        let mut points = sample();
        points.cut(LogIndex(5));
        assert_eq!(points.as_slice().last().map(|at| at.index.0), Some(3));
    }

    #[test]
    fn a_file_of_middle_size_has_few_points_and_none_further_apart_than_a_read() {
        let mut points = Points::new(16 << 20);
        for index in 1..4_096 {
            points.push(&header(index), index * 4_096, 0);
        }
        let gaps = points
            .as_slice()
            .windows(2)
            .map(|two| two[1].position - two[0].position);
        assert!(gaps.len() < 350);
        assert_eq!(gaps.max(), Some(64 << 10));
    }

    #[test]
    fn the_number_of_points_is_bounded() {
        let mut points = Points::new(0);
        for index in 1..=20_000 {
            points.push(
                &header(index),
                index * INTERVAL_OF_READS,
                index.cast_signed(),
            );
        }
        points.pin_largest();
        assert_eq!(points.as_slice().len(), SPARSE_POINTS_MAX);
    }
}
