//! Searches by time: what they are told is judged in the end, when the committed log is known.

use highwater_record::Offset;

use super::oracle::{Violation, demand};
use crate::{GroupId, NodeId};

/// A search by time that was sent to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Search {
    pub(super) node: NodeId,
    pub(super) group: GroupId,
    /// In milliseconds since the Unix epoch; `None` for the largest.
    pub(super) timestamp: Option<i64>,
    /// The highest high watermark that any replica had when it was sent.
    pub(super) visible: Offset,
}

/// A search, and its answer.
#[derive(Debug)]
pub(super) struct Searched {
    pub(super) search: Search,
    pub(super) found: Option<Offset>,
    /// The highest log start that any replica had when it was answered.
    pub(super) log_start: Offset,
    /// The highest high watermark then.
    pub(super) high_watermark: Offset,
}

/// A committed batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dated {
    pub(super) base_offset: Offset,
    pub(super) end_offset: Offset,
    pub(super) max_timestamp: i64,
}

impl Searched {
    /// `batches` are in order; those that were deleted before anybody saw them are lacking.
    ///
    /// Which batch has the largest timestamp the log does not always know (`Store::max_timestamp`), so any will do.
    pub(super) fn judge(&self, batches: &[Dated]) -> Result<(), Violation> {
        let Searched { search, found, .. } = *self;
        let wanted = search.timestamp.unwrap_or(i64::MIN);
        let from = batches.partition_point(|it| it.end_offset <= self.log_start);
        let mut visible = batches[from..]
            .iter()
            .take_while(|it| it.end_offset <= search.visible);
        let first = visible.find(|it| it.max_timestamp >= wanted);
        let is_passed = |batch: &Dated| {
            found.is_none_or(|found| search.timestamp.is_some() && found >= batch.end_offset)
        };
        demand(
            !first.is_some_and(is_passed),
            "S7 a search by time passes no record",
            || format!("{self:?} passes {first:?}"),
        )?;
        let Some(found) = found else {
            return Ok(());
        };
        let batch = batches.get(batches.partition_point(|it| it.end_offset <= found));
        let batch = batch.filter(|it| it.base_offset <= found);
        demand(
            found < self.high_watermark && batch.is_none_or(|it| it.max_timestamp >= wanted),
            "S6 a search finds a committed record of its time",
            || format!("{self:?} finds {batch:?}"),
        )
    }
}
