//! The storage on io_uring: reads and synced writes in the ring, everything else on workers.
//!
//! Only a direct, synced write to blocks that were written before runs asynchronously in the
//! kernel, with a third of the CPU of a thread that waits for it; a sync, or a write through
//! the page cache, is handed to kernel threads and costs more than a thread of ours
//! (LIMITS.md A1). So the ring does direct I/O only, and nothing is linked: each write carries
//! its own sync.
#![expect(
    unsafe_code,
    reason = "the kernel reads and writes the memory of queued operations"
)]

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;

use highwater_record::{Buffer, BufferMut, BufferPool};
use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::Errno;

use super::directory::DataDirectory;
use super::front::Front;
use super::op::total;
use super::system::{Answer, Call, OpenFile, failed};
use super::wake::Wake;
use super::workers::{Finished, Job, Workers};
use super::{Completion, Counters, Op, OpenError, Output, Storage, StorageError, Token, stripes};

/// Operations that the ring works on at a time; more wait outside. Also the size of its
/// submission queue, so that all of them fit into one submission.
const RING_ENTRIES: u32 = 512;

/// The completion queue is larger than what can be in flight, so it never overflows.
const COMPLETION_ENTRIES: u32 = 2 * RING_ENTRIES;

/// The most that one entry reads or writes, in bytes: below what any kernel cuts short.
const PART_BYTES_MAX: usize = 1 << 30;

/// Threads that the kernel may have for a ring's writes to blocks that were never written before: it
/// begins them there, since that may wait for the file or for the disk's queue. By itself it has four for
/// each processor (io_uring_register(2), `IORING_REGISTER_IOWQ_MAX_WORKERS`).
const KERNEL_THREADS_MAX: u32 = 64;

/// How often the kernel may say EAGAIN to one operation before that is an error.
const RETRIES_MAX: u32 = 1000;

/// Threads for syncs, directories, opens and new files: as many syncs as the file system may take
/// together when thousands of partitions get their first files.
const SHORT_THREADS: usize = 16;

/// A storage on io_uring.
///
/// It stays on the thread that made it: the ring takes submissions of one thread only, which
/// spares the kernel its locks.
#[derive(Debug)]
pub struct UringStorage {
    ring: Ring,
    front: Front,
    queued: VecDeque<Job>,
    workers: Workers,
    wake: Arc<Wake>,
    not_send: PhantomData<*const ()>,
}

impl UringStorage {
    /// Opens the storage of a data directory. Reads go to buffers of `pool`.
    ///
    /// # Errors
    ///
    /// [`OpenError::NoRing`] if the system refuses a ring and [`OpenError::Buffered`] if the
    /// file system takes no direct I/O: then [`PortableStorage`](super::PortableStorage)
    /// serves. Others as there.
    pub fn new(directory: Arc<DataDirectory>, pool: BufferPool) -> Result<Self, OpenError> {
        if let Some(reason) = directory.why_buffered() {
            return Err(OpenError::Buffered {
                reason: reason.to_owned(),
            });
        }
        let front = Front::new(directory.clone(), pool, true)?;
        let wake = Arc::new(Wake::new().map_err(OpenError::resources("eventfd"))?);
        let ring = Ring::new(directory, &wake)?;
        let workers = Workers::start(&front.system, &wake, SHORT_THREADS)
            .map_err(OpenError::resources("thread"))?;
        let queued = VecDeque::new();
        Ok(Self {
            ring,
            front,
            queued,
            workers,
            wake,
            not_send: PhantomData,
        })
    }

    /// Readable when [`poll`](Storage::poll) has something new, which takes the signal back.
    /// For whoever sleeps in `poll(2)`, `epoll(7)` or a runtime on top of them.
    #[must_use]
    pub fn event_fd(&self) -> BorrowedFd<'_> {
        self.wake.fd()
    }

    /// The directory it works in.
    #[must_use]
    pub fn directory(&self) -> &Arc<DataDirectory> {
        self.front.system.directory()
    }

    fn gather(&mut self) {
        // What the kernel has deferred signals once more when it is run. Behind the clearing, that
        // would wake the owner for nothing after each write.
        self.ring.reap(&mut self.front);
        self.wake.clear();
        while let Some(finished) = self.workers.try_receive() {
            self.front.finish(finished);
        }
        self.ring.reap(&mut self.front);
        self.submit_ring();
    }

    fn submit_ring(&mut self) {
        if self.ring.submit(&mut self.front.counters) == Submitted::Later {
            // Nobody else would come back for it.
            self.wake.signal();
        }
    }
}

impl Storage for UringStorage {
    fn alignment(&self) -> usize {
        self.front.alignment()
    }

    fn submit(&mut self, token: Token, op: Op) {
        let written = op.bytes_written();
        if let Some(call) = self.front.admit(token, op) {
            self.queued.push_back(Job {
                token,
                written,
                call,
            });
        }
    }

    fn flush(&mut self) {
        for Job {
            token,
            written,
            call,
        } in self.queued.drain(..)
        {
            let work = match call {
                Call::Write { file, offset, data } if data.len() > stripes::SEGMENT_BYTES_MIN => {
                    Work::gather(file, offset, vec![data], self.ring.alignment)
                }
                Call::Write { file, offset, data } => Work::Write { file, offset, data },
                Call::Gather {
                    file,
                    offset,
                    pieces,
                } => Work::gather(file, offset, pieces, self.ring.alignment),
                Call::Read { file, offset, len } => {
                    match self.front.system.buffer(&file.path, len) {
                        Ok(buffer) => Work::Read {
                            file,
                            offset,
                            len,
                            buffer,
                        },
                        Err(error) => {
                            self.front.complete(token, 0, Err(error));
                            continue;
                        }
                    }
                }
                call => {
                    self.workers.send(Job {
                        token,
                        written,
                        call,
                    });
                    continue;
                }
            };
            self.ring.waiting.push_back(InRing {
                token,
                work,
                done: 0,
                retries: 0,
            });
        }
        self.submit_ring();
        if self.front.has_ready() {
            self.wake.signal();
        }
    }

    fn poll(&mut self, out: &mut Vec<Completion>) {
        self.gather();
        self.front.hand_out(out);
    }

    fn wait(&mut self) {
        self.front.run_brief(&mut self.queued);
        self.flush();
        loop {
            self.gather();
            if self.front.has_ready() || self.front.in_flight() == 0 {
                return;
            }
            self.wake.wait();
        }
    }

    fn in_flight(&self) -> usize {
        self.front.in_flight()
    }

    fn shrink(&mut self) {
        self.front.shrink();
        self.queued.shrink_to_fit();
        self.ring.waiting.shrink_to_fit();
    }

    fn counters(&self) -> Counters {
        self.front.counters
    }
}

/// The ring, and the operations that the kernel works on.
struct Ring {
    ring: IoUring,
    /// Operations by the slot that their `user_data` names, with the slot's generation.
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// Operations that are not in a slot yet.
    waiting: VecDeque<InRing>,
    alignment: usize,
    /// Holds the lock while the kernel may still write.
    directory: Arc<DataDirectory>,
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    in_flight: Option<InRing>,
}

/// An operation, with all the memory that the kernel was told of.
#[derive(Debug)]
struct InRing {
    token: Token,
    work: Work,
    /// Bytes of it that are done, a multiple of the alignment while it goes on.
    done: usize,
    retries: u32,
}

#[derive(Debug)]
enum Work {
    Write {
        file: Arc<OpenFile>,
        offset: u64,
        data: Buffer,
    },
    Gather {
        file: Arc<OpenFile>,
        offset: u64,
        pieces: Vec<Buffer>,
        /// Where what is left of them lies.
        vectors: Vec<libc::iovec>,
    },
    Read {
        file: Arc<OpenFile>,
        offset: u64,
        len: usize,
        buffer: BufferMut,
    },
}

/// How far a submission went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Submitted {
    /// The kernel has all that fits, and has run all that it had deferred.
    All,
    /// It is out of memory for the moment, or has more deferred than it runs in one call: ask again.
    Later,
}

/// What a completion means for its operation.
enum Next {
    /// The rest is to be submitted.
    GoOn(InRing),
    /// It is over.
    Over(Finished),
}

impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring")
            .field("in_flight", &self.in_flight())
            .field("waiting", &self.waiting.len())
            .finish_non_exhaustive()
    }
}

impl Ring {
    fn new(directory: Arc<DataDirectory>, wake: &Wake) -> Result<Self, OpenError> {
        let ring = build()?;
        let refused = |what| move |error: std::io::Error| no_ring(what, &error);
        // A registered file lives until the ring's last operation has ended, also if the
        // process is killed: so nobody can lock the directory under our last writes.
        let lock = [directory.lock().as_raw_fd()];
        ring.submitter()
            .register_files(&lock)
            .map_err(refused("register the lock"))?;
        let event = wake.fd().as_raw_fd();
        ring.submitter()
            .register_eventfd(event)
            .map_err(refused("register an eventfd"))?;
        // Zero leaves the other kind, which waits for sockets, as it is.
        let mut most = [KERNEL_THREADS_MAX, 0];
        match ring.submitter().register_iowq_max_workers(&mut most) {
            // An older kernel does not know it.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
            allowed => allowed.map_err(refused("allow more threads"))?,
        }
        let slot = |_| Slot {
            generation: 0,
            in_flight: None,
        };
        Ok(Self {
            ring,
            slots: (0..RING_ENTRIES).map(slot).collect(),
            free: (0..RING_ENTRIES as usize).rev().collect(),
            waiting: VecDeque::new(),
            alignment: directory.alignment(),
            directory,
        })
    }

    fn in_flight(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Queues what waits and fits, and hands all that is queued to the kernel in one call. The
    /// same call runs what the kernel has deferred to this thread.
    fn submit(&mut self, counters: &mut Counters) -> Submitted {
        while !self.free.is_empty() {
            let Some(operation) = self.waiting.pop_front() else {
                break;
            };
            self.push(operation);
        }
        if !self.needs_entering() {
            return Submitted::All;
        }
        let submitted = self.ring.submit();
        counters.ring_submissions += u64::from(submitted.as_ref().is_ok_and(|count| *count > 0));
        match submitted {
            // The kernel signals when it begins to defer, and for completions. Of work that it has left
            // behind some that completed nothing, such as writes that were begun again, it says no more.
            Ok(_) if self.needs_entering() => Submitted::Later,
            Ok(_) => Submitted::All,
            Err(error) => match error.raw_os_error() {
                Some(libc::EAGAIN | libc::EBUSY | libc::EINTR | libc::ENOMEM) => Submitted::Later,
                // All others speak of a broken ring, whose operations have an unknown fate.
                _ => panic!("io_uring_enter failed: {error}"),
            },
        }
    }

    fn needs_entering(&mut self) -> bool {
        !self.ring.submission().is_empty() || self.has_deferred()
    }

    /// Whether the kernel has work or completions that wait for this thread to call it.
    fn has_deferred(&mut self) -> bool {
        // The kernel lowers its flag only when it begins to run work. Raised by another processor for
        // work that this very run takes along, it stays up until there is more: at rest, for ever.
        let may_have_work = self.in_flight() > 0;
        let queue = self.ring.submission();
        may_have_work && (queue.taskrun() || queue.cq_overflow())
    }

    /// Puts an operation into a free slot and into the submission queue.
    fn push(&mut self, mut operation: InRing) {
        let index = self.free.pop().expect("the caller has seen a free slot");
        let slot = &mut self.slots[index];
        assert!(slot.in_flight.is_none(), "a free slot holds no operation");
        let user_data = u64::from(slot.generation) << 32 | index as u64;
        let entry = operation.entry().user_data(user_data);
        slot.in_flight = Some(operation);
        // SAFETY: the entry names memory and a descriptor. The memory is that of `Buffer`s or of a
        // `BufferMut` on the heap, and of the `Vec` that says where several of them lie; the
        // descriptor is that of an `OpenFile`. All are owned by the operation that now lies in the
        // slot; moving it moves none of them. It stays there
        // until the completion with this slot and generation is reaped, after which the kernel
        // does not touch them any more; `drop` waits for all completions. Nobody else reads or
        // writes the unfrozen memory of the `BufferMut` meanwhile; the `Buffer` is only read.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        pushed.expect("the queue is as long as there are slots");
    }

    /// Takes completions from the ring.
    fn reap(&mut self, front: &mut Front) {
        if self.has_deferred() {
            self.submit(&mut front.counters);
        }
        while let Some((user_data, result)) = self.next_completion() {
            let Some(operation) = self.take(user_data) else {
                continue;
            };
            front.counters.ring_completions += 1;
            match operation.proceed(result, self.alignment) {
                Next::GoOn(rest) => self.waiting.push_front(rest),
                Next::Over(finished) => front.finish(finished),
            }
        }
    }

    /// The next completion: its `user_data` and its result.
    fn next_completion(&mut self) -> Option<(u64, i32)> {
        let entry = self.ring.completion().next()?;
        Some((entry.user_data(), entry.result()))
    }

    /// The operation of this completion; nothing if it is none of ours.
    fn take(&mut self, user_data: u64) -> Option<InRing> {
        let index = usize::try_from(user_data & u64::from(u32::MAX)).expect("32 bits fit");
        let slot = self.slots.get_mut(index)?;
        if u64::from(slot.generation) != user_data >> 32 {
            return None;
        }
        let operation = slot.in_flight.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(index);
        Some(operation)
    }

    /// Waits until the kernel has let go of all memory; what was not submitted is dropped.
    ///
    /// # Errors
    ///
    /// If the ring fails: then the memory must not be freed.
    fn quiesce(&mut self) -> std::io::Result<()> {
        self.waiting.clear();
        while self.in_flight() > 0 {
            match self.ring.submit_and_wait(1) {
                Ok(_) => {}
                Err(error) => match error.raw_os_error() {
                    Some(libc::EAGAIN | libc::EBUSY | libc::EINTR | libc::ENOMEM) => {}
                    _ => return Err(error),
                },
            }
            while let Some((user_data, _)) = self.next_completion() {
                drop(self.take(user_data));
            }
        }
        Ok(())
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        if self.quiesce().is_ok() {
            // Closing the ring is done in the background: without this the lock would be held
            // for a moment longer than we live.
            let _ = self.ring.submitter().unregister_files();
        } else {
            // The kernel may still use the memory, and the directory. Better lost than shared.
            std::mem::forget(std::mem::take(&mut self.slots));
            std::mem::forget(self.directory.clone());
        }
    }
}

impl InRing {
    /// The entry for what is left of it.
    fn entry(&mut self) -> squeue::Entry {
        let done = self.done;
        match &mut self.work {
            Work::Write { file, offset, data } => {
                let rest = &data[done..];
                let fd = types::Fd(file.fd.as_raw_fd());
                opcode::Write::new(fd, rest.as_ptr(), part(rest.len()))
                    .offset(*offset + done as u64)
                    .rw_flags(libc::RWF_DSYNC)
                    .build()
            }
            Work::Gather {
                file,
                offset,
                pieces,
                vectors,
            } => {
                let mut passed = done;
                vectors.clear();
                for piece in pieces {
                    let rest = &piece[passed.min(piece.len())..];
                    passed -= piece.len() - rest.len();
                    vectors.push(libc::iovec {
                        // The kernel only reads it.
                        iov_base: rest.as_ptr().cast_mut().cast(),
                        iov_len: rest.len(),
                    });
                }
                vectors.retain(|rest| rest.iov_len > 0);
                let fd = types::Fd(file.fd.as_raw_fd());
                let count = u32::try_from(vectors.len()).expect("at most PIECES_MAX");
                opcode::Writev::new(fd, vectors.as_ptr(), count)
                    .offset(*offset + done as u64)
                    .rw_flags(libc::RWF_DSYNC)
                    .build()
            }
            Work::Read {
                file,
                offset,
                len,
                buffer,
            } => {
                let rest = &mut buffer.spare_mut()[done..*len];
                let fd = types::Fd(file.fd.as_raw_fd());
                opcode::Read::new(fd, rest.as_mut_ptr(), part(rest.len()))
                    .offset(*offset + done as u64)
                    .build()
            }
        }
    }

    /// What follows from the kernel's answer: a count of bytes, or a negated error.
    fn proceed(mut self, result: i32, alignment: usize) -> Next {
        let Ok(count) = usize::try_from(result) else {
            return self.refused(Errno::from_raw_os_error(-result));
        };
        let wanted = self.work.len() - self.done;
        assert!(count <= wanted, "the kernel did {count} of {wanted} bytes");
        let is_write = !matches!(self.work, Work::Read { .. });
        if is_write && count == 0 {
            return self.over(Some(Errno::IO));
        }
        if count == wanted || count == 0 {
            self.done += count;
            return self.over(None);
        }
        // A read that ends within a block has met the file's end. A write that does goes on
        // from the block's start, as the rest would be misaligned.
        let whole = count / alignment * alignment;
        if !is_write && whole != count {
            self.done += count;
            return self.over(None);
        }
        self.done += whole;
        match whole {
            0 => self.refused(Errno::AGAIN),
            _ => Next::GoOn(self),
        }
    }

    /// Tries again if that may help.
    fn refused(mut self, errno: Errno) -> Next {
        let again = matches!(errno, Errno::AGAIN | Errno::INTR);
        if again && self.retries < RETRIES_MAX {
            self.retries += 1;
            return Next::GoOn(self);
        }
        self.over(Some(errno))
    }

    fn over(self, errno: Option<Errno>) -> Next {
        let Self {
            token, work, done, ..
        } = self;
        let (written, result) = match (work, errno) {
            (Work::Write { data, .. }, None) => (data.len() as u64, Ok(Output::Done)),
            (Work::Gather { pieces, .. }, None) => (total(&pieces) as u64, Ok(Output::Done)),
            (Work::Write { file, .. } | Work::Gather { file, .. }, Some(errno)) => {
                (0, error(&file, "pwrite", errno))
            }
            (Work::Read { mut buffer, .. }, None) => {
                buffer.advance(done);
                (0, Ok(Output::Read(buffer.freeze())))
            }
            (Work::Read { file, .. }, Some(errno)) => (0, error(&file, "pread", errno)),
        };
        Next::Over(Finished {
            token,
            written,
            result: result.map(Answer::Other),
        })
    }
}

impl Work {
    fn gather(file: Arc<OpenFile>, offset: u64, pieces: Vec<Buffer>, alignment: usize) -> Self {
        Self::Gather {
            file,
            offset,
            pieces: stripes::cut(offset, pieces, alignment),
            vectors: Vec::new(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Write { data, .. } => data.len(),
            Self::Gather { pieces, .. } => total(pieces),
            Self::Read { len, .. } => *len,
        }
    }
}

fn error(file: &OpenFile, call: &'static str, errno: Errno) -> Result<Output, StorageError> {
    Err(failed(&file.path, call, errno))
}

fn part(len: usize) -> u32 {
    u32::try_from(len.min(PART_BYTES_MAX)).expect("a GiB fits")
}

/// Makes a ring, with the best settings that this kernel knows.
fn build() -> Result<IoUring, OpenError> {
    let mut deferred = IoUring::builder();
    deferred
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all();
    let mut cooperative = IoUring::builder();
    cooperative.setup_coop_taskrun().setup_taskrun_flag();
    let mut settings = [deferred, cooperative, IoUring::builder()];
    let mut refusal = None;
    for builder in &mut settings {
        match builder.setup_cqsize(COMPLETION_ENTRIES).build(RING_ENTRIES) {
            Ok(ring) if ring.params().is_feature_nodrop() => return Ok(ring),
            Ok(_) => refusal = Some(std::io::Error::from_raw_os_error(libc::ENOSYS)),
            // An older kernel does not know the flags.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => refusal = Some(error),
            Err(error) => return Err(no_ring("io_uring_setup", &error)),
        }
    }
    let refusal = refusal.expect("each setting was refused");
    Err(no_ring("io_uring_setup", &refusal))
}

fn no_ring(what: &'static str, error: &std::io::Error) -> OpenError {
    OpenError::NoRing {
        what,
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;
    use std::path::Path;

    use highwater_record::Budget;
    use memmap2::MmapOptions;
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    const BLOCK: usize = 4096;

    fn operation(work: impl FnOnce(Arc<OpenFile>) -> Work) -> InRing {
        let file = OwnedFd::from(tempfile::tempfile().unwrap());
        let stat = rustix::fs::fstat(&file).unwrap();
        let file = OpenFile::new(file, "a".to_owned(), true, &stat);
        InRing {
            token: Token(1),
            work: work(Arc::new(file)),
            done: 0,
            retries: 0,
        }
    }

    fn write(blocks: usize) -> InRing {
        let data = Buffer::aligned_copy(&vec![1; blocks * BLOCK], BLOCK);
        operation(|file| Work::Write {
            file,
            offset: 0,
            data,
        })
    }

    fn read(blocks: usize) -> InRing {
        let buffer = BufferMut::unpooled(blocks * BLOCK, BLOCK);
        operation(|file| Work::Read {
            file,
            offset: 0,
            len: blocks * BLOCK,
            buffer,
        })
    }

    fn bytes(blocks: usize) -> i32 {
        i32::try_from(blocks * BLOCK).unwrap()
    }

    fn goes_on(next: Next) -> InRing {
        match next {
            Next::GoOn(rest) => rest,
            Next::Over(finished) => panic!("over: {finished:?}"),
        }
    }

    fn ends(next: Next) -> Result<usize, StorageError> {
        match next {
            Next::GoOn(rest) => panic!("goes on: {rest:?}"),
            Next::Over(Finished {
                result: Ok(Answer::Other(Output::Read(data))),
                ..
            }) => Ok(data.len()),
            Next::Over(Finished {
                result, written, ..
            }) => result.map(|_| usize::try_from(written).unwrap()),
        }
    }

    #[test]
    fn p25_a_short_write_goes_on_where_it_stopped() {
        let rest = goes_on(write(4).proceed(bytes(1), BLOCK));
        assert_eq!(rest.done, BLOCK);
        let rest = goes_on(rest.proceed(bytes(1) + 512, BLOCK));
        assert_eq!(rest.done, 2 * BLOCK, "half a block is written again");
        assert_eq!(ends(rest.proceed(bytes(2), BLOCK)), Ok(4 * BLOCK));
    }

    #[test]
    fn what_is_left_of_pieces_is_named_piece_by_piece() {
        let data = Buffer::aligned_copy(&vec![1; 6 * BLOCK], BLOCK);
        let pieces = [0..3, 3..4, 4..6].map(|it| data.slice(it.start * BLOCK..it.end * BLOCK));
        let gather = operation(|file| Work::Gather {
            file,
            offset: 0,
            pieces: pieces.to_vec(),
            vectors: Vec::new(),
        });
        let lens = |operation: &mut InRing| {
            let _ = operation.entry();
            let Work::Gather { vectors, .. } = &operation.work else {
                panic!("it gathers");
            };
            let lens = vectors.iter().map(|it| it.iov_len / BLOCK);
            lens.collect::<Vec<usize>>()
        };
        let mut rest = goes_on(gather.proceed(bytes(2), BLOCK));
        assert_eq!(lens(&mut rest), [1, 1, 2]);
        let mut rest = goes_on(rest.proceed(bytes(3), BLOCK));
        assert_eq!(lens(&mut rest), [1]);
        assert_eq!(ends(rest.proceed(bytes(1), BLOCK)), Ok(6 * BLOCK));
    }

    #[test]
    fn a_write_of_nothing_is_an_error() {
        assert!(matches!(
            ends(write(1).proceed(0, BLOCK)),
            Err(StorageError::Io { .. })
        ));
    }

    #[test]
    fn a_short_read_goes_on_until_the_end() {
        let rest = goes_on(read(4).proceed(bytes(1), BLOCK));
        assert_eq!(ends(rest.proceed(0, BLOCK)), Ok(BLOCK));
        let rest = goes_on(read(4).proceed(bytes(2), BLOCK));
        assert_eq!(ends(rest.proceed(700, BLOCK)), Ok(2 * BLOCK + 700));
        assert_eq!(ends(read(4).proceed(bytes(4), BLOCK)), Ok(4 * BLOCK));
    }

    #[test]
    fn what_may_help_is_tried_again_and_not_for_ever() {
        let mut again = write(1);
        for _ in 0..RETRIES_MAX {
            again = goes_on(again.proceed(-libc::EAGAIN, BLOCK));
        }
        let end = ends(again.proceed(-libc::EAGAIN, BLOCK));
        assert!(matches!(end, Err(StorageError::Io { .. })), "{end:?}");
    }

    /// The kernel runs twenty pieces of deferred work in a call. It signals when the first is deferred,
    /// and when one completes an operation; a write that is only begun again completes none. Polls
    /// that keep their success to themselves stand in for such writes here.
    #[test]
    fn deferred_work_that_completes_nothing_does_not_leave_the_owner_asleep() {
        let scratch = tempfile::tempdir().unwrap();
        let Some(mut storage) = deferring(scratch.path()) else {
            return;
        };
        let (polled, trigger) = UnixStream::pair().unwrap();
        let silent = opcode::PollAdd::new(types::Fd(polled.as_raw_fd()), libc::POLLIN as u32)
            .build()
            .flags(squeue::Flags::SKIP_SUCCESS)
            .user_data(u64::MAX);
        for _ in 0..4 * RING_ENTRIES {
            // SAFETY: the entry names no memory, and the kernel takes its descriptor in the next line.
            unsafe { storage.ring.ring.submission().push(&silent) }.unwrap();
            storage.ring.ring.submit().unwrap();
        }
        trigger.shutdown(Shutdown::Write).unwrap();

        // Such writes are in flight.
        let slot = storage.ring.free.pop().unwrap();
        storage.wake.wait();
        while is_readable(storage.event_fd()) {
            storage.poll(&mut Vec::new());
        }
        storage.ring.free.push(slot);
        assert!(!storage.ring.ring.submission().taskrun(), "work is left");
    }

    #[test]
    fn a_flag_for_work_that_is_done_does_not_keep_the_owner_awake() {
        let scratch = tempfile::tempdir().unwrap();
        let Some(mut storage) = deferring(scratch.path()) else {
            return;
        };
        raise_taskrun(&storage.ring.ring);
        assert!(storage.ring.ring.submission().taskrun());

        storage.poll(&mut Vec::new());
        storage.flush();
        assert!(!is_readable(storage.event_fd()));
    }

    /// Sets `IORING_SQ_TASKRUN`, as another processor does that comes late with it.
    fn raise_taskrun(ring: &IoUring) {
        const TASKRUN: u32 = 1 << 2;
        /// Which word of `io_uring_params` is `sq_off.flags` (io_uring_setup(2)).
        const FLAGS_OFFSET: usize = 14;
        // SAFETY: `Parameters` is that structure, which is integers without padding.
        let params: [u32; 30] = unsafe { std::mem::transmute(ring.params().clone()) };
        let at = params[FLAGS_OFFSET] as usize;
        let len = at + size_of::<u32>();
        // SAFETY: nothing is in flight, so the kernel leaves this memory alone meanwhile.
        let mut queue = unsafe { MmapOptions::new().len(len).map_mut(ring) }.unwrap();
        queue[at..].copy_from_slice(&TASKRUN.to_ne_bytes());
    }

    /// A storage whose kernel defers work to it, if this system has such.
    fn deferring(folder: &Path) -> Option<UringStorage> {
        let directory = DataDirectory::create(folder).unwrap();
        let pool = BufferPool::new(Budget::new(1 << 20), directory.alignment());
        match UringStorage::new(directory, pool) {
            Ok(it) if it.ring.ring.params().is_setup_single_issuer() => return Some(it),
            Ok(_) => println!("skipped: this kernel defers nothing"),
            Err(why @ (OpenError::NoRing { .. } | OpenError::Buffered { .. })) => {
                println!("skipped: {why}");
            }
            Err(error) => panic!("{error}"),
        }
        None
    }

    fn is_readable(fd: BorrowedFd<'_>) -> bool {
        let mut fds = [PollFd::new(&fd, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec::default())).unwrap() == 1
    }

    #[test]
    fn errors_are_typed() {
        let end = |errno: i32| ends(write(1).proceed(-errno, BLOCK)).unwrap_err();
        assert!(matches!(end(libc::EIO), StorageError::Io { .. }));
        assert!(matches!(end(libc::ECANCELED), StorageError::Io { .. }));
        assert!(matches!(end(libc::ENOSPC), StorageError::NoSpace { .. }));
        assert!(matches!(end(libc::ENOMEM), StorageError::Resources { .. }));
    }
}
