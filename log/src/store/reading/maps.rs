//! Which reads of sealed files go through mappings, and so through the page cache, and the windows that they ask for.
//!
//! What was written directly is not in the page cache, and to bring it there takes two to five times the processor
//! time of a direct read. That pays only for what is read often. So a large file's first consumer reads it directly;
//! and while writes go on, which need the processors, it comes in no faster than later ones show that it is wanted.

use std::sync::Arc;

use highwater_record::Buffer;

use super::{Asker, Begin, ReadJob, SourceState, to_usize, u64_of};
use crate::group::segment::{Segment, SegmentState};
use crate::ids::{GroupId, Sequence};
use crate::storage::{LARGE_FILE_BYTES, Mapping, Op, Storage};
use crate::store::Store;

/// Beside writes, so many bytes of a large file are read directly for each that was brought into the page cache.
/// Three to twenty reads from there save what that has cost (`docs/performance/readers.md`, "The second reader").
const DIRECT_FOR_EACH: u64 = 7;

/// Keeps a mapping alive as long as anyone holds bytes of it.
struct MappedFile(Arc<dyn Mapping>);

impl AsRef<[u8]> for MappedFile {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

impl<S: Storage> Store<S> {
    /// Whether a read that begins now is to go through a mapping. Either way it counts against what is due.
    pub(super) fn choose_mapping(&mut self, job: &ReadJob) -> bool {
        let beside_writes = self.writes_go_on();
        let segment = self.groups[&job.group].segment(job.sequence);
        let segment = segment.expect("the read begins in this file");
        if !self.may_map(segment) {
            return false;
        }
        if self.is_always_mapped(segment) {
            return true;
        }
        let segment = self.segment_of_job(job).expect("it was just found");
        let is_due = beside_writes && segment.reads.direct_due > 0;
        segment.reads.direct_due = segment.reads.direct_due.saturating_sub(u64_of(job.len));
        !is_due && !job.is_first(segment)
    }

    fn may_map(&self, segment: &Segment) -> bool {
        // Its name is about to be another file's, which need not be sealed.
        let is_being_repaired = self.is_being_repaired(segment.group, segment.sequence);
        self.config.map_sealed && !is_being_repaired && segment.state == SegmentState::Sealed
    }

    pub(super) fn is_always_mapped(&self, segment: &Segment) -> bool {
        segment.written_end < LARGE_FILE_BYTES && self.may_map(segment)
    }

    /// Whether the disk is asked for a mapping of this file.
    pub(in crate::store) fn is_being_mapped(&self, group: GroupId, sequence: Sequence) -> bool {
        let mut jobs = self.jobs.values();
        jobs.any(|job| {
            (job.group, job.sequence) == (group, sequence)
                && matches!(job.source, SourceState::Mapping)
        })
    }

    pub(super) fn note_populated(&mut self, job: &ReadJob, from_disk: u64) {
        if self.writes_go_on()
            && let Some(segment) = self.segment_of_job(job)
        {
            segment.reads.direct_due += DIRECT_FOR_EACH * from_disk;
        }
    }

    pub(super) fn populate(&self, job: &mut ReadJob, mapping: Arc<dyn Mapping>) -> Op {
        let len = mapping.bytes().len();
        let end = window_end(job, len);
        let offset = to_usize(job.position).min(end);
        job.source = SourceState::Populating(Arc::clone(&mapping));
        Op::Populate {
            mapping,
            offset,
            len: end - offset,
            beside_writes: self.writes_go_on(),
        }
    }

    pub(super) fn keep_mapped(&mut self, job: &ReadJob, mapping: &Arc<dyn Mapping>) {
        if let Some(segment) = self.segment_of_job(job) {
            segment.keep_mapped(mapping);
        }
        self.limit_open_files();
    }
}

impl ReadJob {
    /// Whether no consumer has come this far in the file. A later one shows itself by beginning further back: the
    /// first one repeats its last read whenever an answer had no room for that.
    fn is_first(&self, segment: &Segment) -> bool {
        let is_repeated =
            self.point == segment.reads.furthest_read && segment.reads.mapping.is_none();
        self.point > segment.reads.furthest_read || is_repeated
    }

    /// Notes how far consumers have come. That a follower has needed a file once does not say that anybody will
    /// again, and nobody may want what is read ahead.
    pub(super) fn note_in(&self, segment: &mut Segment) {
        if let (Begin::InTurn, Asker::Owner(_)) = (self.begin, self.asker) {
            segment.reads.furthest_read = segment.reads.furthest_read.max(self.point);
        }
    }

    /// The bytes that it has had populated.
    pub(super) fn window(&self, mapping: &Arc<dyn Mapping>) -> Buffer {
        let whole = Buffer::from_owner(MappedFile(Arc::clone(mapping)));
        let end = window_end(self, whole.len());
        whole.slice(to_usize(self.position).min(end)..end)
    }
}

fn window_end(job: &ReadJob, len: usize) -> usize {
    to_usize(job.position).saturating_add(job.len).min(len)
}
