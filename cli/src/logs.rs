//! What nodes say for people, on its way to stderr.
//!
//! Stderr may stand still (a pager, a collector that lags) or fail (a full disk, a reader that has gone). Neither is to
//! stop a shard. So lines wait in memory for a thread of their own, and those that are lost are counted.
//! `tracing-appender` does nearly that, but ends by printing to stdout if its queue is full: often the same pipe.

use std::io::{self, IsTerminal, Write};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tracing_subscriber::EnvFilter;

use crate::exit::{Failure, Kind};

/// How much may wait, beside what is being written: the elections of some ten thousand partitions.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// For how long the end of the process waits for stderr.
const PATIENCE: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Sends logs to stderr from now on: `HIGHWATER_LOG` filters them, as in `HIGHWATER_LOG=debug`.
///
/// # Errors
/// When the system gives no thread.
pub(crate) fn begin(default: &str) -> Result<(), Failure> {
    let writer = std::thread::Builder::new().name("logs".to_owned());
    let spawned = writer.spawn(|| {
        loop {
            QUEUE.wait().write_to(&mut io::stderr());
        }
    });
    spawned
        .map_err(|error| Failure::new(Kind::Other, format!("cannot start a thread: {error}")))?;
    let queue = QUEUE.get_or_init(Queue::default);
    let filter = EnvFilter::try_from_env("HIGHWATER_LOG");
    let filter = filter.unwrap_or_else(|_| EnvFilter::new(default));
    let built = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || queue)
        // Colours are for people at a terminal, not for files and collectors.
        .with_ansi(io::stderr().is_terminal())
        .with_target(false)
        .try_init();
    // Somebody else's subscriber in this process serves as well.
    drop(built);
    Ok(())
}

/// Writes what waits, and the `last` words of the process behind it.
pub(crate) fn end(last: &str) {
    match QUEUE.get() {
        Some(queue) => queue.end(last),
        // If this fails there is nobody to tell, and the exit code is to be the right one.
        None => drop(io::stderr().write_all(last.as_bytes())),
    }
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Whole lines.
    waiting: Vec<u8>,
    /// Lines that found no room or could not be written, of which nobody was told yet.
    lost: usize,
    is_writing: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for lines, and writes those that are there.
    fn write_to(&self, out: &mut impl Write) {
        let state = self
            .changed
            .wait_while(self.lock(), |it| it.waiting.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let State {
            waiting, mut lost, ..
        } = std::mem::take(&mut *state);
        state.is_writing = true;
        drop(state);
        // One at a time, so that what others write to the same pipe does not come amid one (pipe(7)).
        for line in waiting.split_inclusive(|&it| it == b'\n') {
            lost += usize::from(out.write_all(line).is_err());
        }
        let notice = || format!("highwater: stderr did not take all logs; lines lost: {lost}\n");
        if lost > 0 && out.write_all(notice().as_bytes()).is_err() {
            self.lock().lost += lost;
        }
        self.lock().is_writing = false;
        self.changed.notify_all();
    }

    fn end(&self, last: &str) {
        let mut state = self.lock();
        state.waiting.extend_from_slice(last.as_bytes());
        self.changed.notify_all();
        let is_busy = |it: &mut State| it.is_writing || !it.waiting.is_empty();
        drop(self.changed.wait_timeout_while(state, PATIENCE, is_busy));
    }
}

/// The subscriber writes each event by one call.
impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.lock();
        if state.waiting.is_empty() {
            self.changed.notify_all();
        }
        match state.waiting.len() < WAITING_BYTES_MAX {
            true => state.waiting.extend_from_slice(line),
            false => state.lost += 1,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(queue: &Queue) -> String {
        let mut out = Vec::new();
        queue.write_to(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn what_finds_no_room_is_counted_and_told_once() {
        let mut queue = &Queue::default();
        let line = "a".repeat(1_023) + "\n";
        let fit = WAITING_BYTES_MAX / line.len();
        (0..fit + 3).for_each(|_| queue.write_all(line.as_bytes()).unwrap());
        let text = written(queue);
        assert_eq!(text.lines().count(), fit + 1);
        assert!(text.ends_with("lines lost: 3\n"));
        queue.write_all(b"b\n").unwrap();
        assert_eq!(written(queue), "b\n");
    }

    #[test]
    fn what_could_not_be_written_is_told_when_something_can() {
        let mut queue = &Queue::default();
        let mut full: &mut [u8] = &mut [];
        for _ in 0..2 {
            queue.write_all(b"a\n").unwrap();
            queue.write_to(&mut full);
        }
        queue.write_all(b"b\n").unwrap();
        assert!(written(queue).ends_with("lines lost: 2\n"));
    }
}
