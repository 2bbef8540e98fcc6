//! A few threads that make system calls which block: the only threads of this crate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crossbeam::channel::{Receiver, Sender, unbounded};

use super::system::{Answer, Call, System};
use super::wake::Wake;
use super::{StorageError, Token};

/// A call on its way, with what the owner wants back with it.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) token: Token,
    /// Bytes that it writes, for the counters.
    pub(super) written: u64,
    pub(super) call: Call,
}

impl Job {
    /// Makes the call. Blocks.
    pub(super) fn run(self, system: &System) -> Finished {
        Finished {
            token: self.token,
            written: self.written,
            result: system.run(self.call),
        }
    }
}

/// A call that has returned.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) token: Token,
    pub(super) written: u64,
    pub(super) result: Result<Answer, StorageError>,
}

/// Worker threads in [lanes](super::system::Lane), so that what takes long does not keep a write waiting.
///
/// The queues are bounded by what their owner admits
/// ([`IN_FLIGHT_MAX`](super::IN_FLIGHT_MAX)). Dropping this joins the threads; calls that were
/// not begun by then are not made.
#[derive(Debug)]
pub(super) struct Workers {
    lanes: Vec<Sender<Job>>,
    finished: Receiver<Finished>,
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// What a worker thread needs.
#[derive(Clone)]
struct Bench {
    jobs: Receiver<Job>,
    finished: Sender<Finished>,
    stopping: Arc<AtomicBool>,
    system: Arc<System>,
    wake: Arc<Wake>,
}

impl Workers {
    /// Starts `short` threads for calls that take about a disk access, and one for each other lane.
    ///
    /// # Errors
    ///
    /// As [`std::thread::Builder::spawn`].
    pub(super) fn start(
        system: &Arc<System>,
        wake: &Arc<Wake>,
        short: usize,
    ) -> std::io::Result<Self> {
        assert!(short > 0, "each lane needs a thread");
        let (finished, from_workers) = unbounded();
        let mut workers = Self {
            lanes: Vec::new(),
            finished: from_workers,
            stopping: Arc::new(AtomicBool::new(false)),
            threads: Vec::new(),
        };
        for (name, count) in [("disk", short), ("disk-zeros", 1), ("disk-maps", 1)] {
            let (lane, jobs) = unbounded();
            workers.lanes.push(lane);
            let bench = Bench {
                jobs,
                finished: finished.clone(),
                stopping: workers.stopping.clone(),
                system: system.clone(),
                wake: wake.clone(),
            };
            for _ in 0..count {
                // If this fails, dropping `workers` ends those that run.
                workers.threads.push(spawn(name, bench.clone())?);
            }
        }
        Ok(workers)
    }

    pub(super) fn send(&self, job: Job) {
        let lane = &self.lanes[job.call.lane() as usize];
        lane.send(job)
            .expect("the workers hold the other end until the lanes close");
    }

    /// A call that has returned since, if there is one.
    pub(super) fn try_receive(&self) -> Option<Finished> {
        self.finished.try_recv().ok()
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.lanes.clear();
        for thread in self.threads.drain(..) {
            // A panic in a worker has been printed; there is nobody left to tell.
            let _ = thread.join();
        }
    }
}

impl Bench {
    fn work(self) {
        for job in &self.jobs {
            if self.stopping.load(Ordering::Relaxed) {
                continue;
            }
            if self.finished.send(job.run(&self.system)).is_err() {
                return;
            }
            self.wake.signal();
        }
    }
}

/// Starts one worker. This crate takes time and threads as arguments everywhere else: a system
/// call that blocks has no other home.
fn spawn(name: &str, bench: Bench) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || bench.work())
}
