//! Which reads of sealed files go through mappings, and so through the page cache, and the windows that they ask for.

use std::sync::Arc;

use highwater_record::Buffer;

use super::{Asker, Begin, ReadJob, SourceState, WRITES_GO_ON, to_usize};
use crate::group::segment::Segment;
use crate::storage::{LARGE_FILE_BYTES, Mapping, Op, Storage};
use crate::store::Store;

/// Keeps a mapping alive as long as anyone holds bytes of it.
struct MappedFile(Arc<dyn Mapping>);

impl AsRef<[u8]> for MappedFile {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

impl<S: Storage> Store<S> {
    pub(super) fn populate(&self, job: &mut ReadJob, mapping: Arc<dyn Mapping>) -> Op {
        let len = mapping.bytes().len();
        let end = window_end(job, len);
        let offset = to_usize(job.position).min(end);
        job.source = SourceState::Populating(Arc::clone(&mapping));
        Op::Populate {
            mapping,
            offset,
            len: end - offset,
            beside_writes: self.wrote_within(WRITES_GO_ON),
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
    /// Whether no consumer has come this far in a large file. What was written directly is not in the
    /// page cache, and to bring it there takes twice the processor time of a direct read, or more. That is
    /// left to whoever shows that it is wanted again, by beginning further back: the first one repeats its
    /// last read whenever an answer had no room for that.
    pub(super) fn passes_through(&self, segment: &Segment) -> bool {
        let is_repeated =
            self.point == segment.reads.furthest_read && segment.reads.mapping.is_none();
        segment.written_end >= LARGE_FILE_BYTES
            && (self.point > segment.reads.furthest_read || is_repeated)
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
