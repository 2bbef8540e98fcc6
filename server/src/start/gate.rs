//! Shards recover side by side, and none serves before all have.
//!
//! One that did would make the node known as alive while most of its replicas are not, and its elections
//! would take disk and memory from those who still read.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

use super::StartError;

/// What a shard's thread has of the start.
pub(super) struct Gate {
    report: Sender<Result<(), StartError>>,
    opened: Receiver<()>,
}

// Nobody listens any more once another shard has failed.
impl Gate {
    /// It has recovered. Whether all others have, too: else it is to end.
    pub(super) fn wait_for_all(&self) -> bool {
        self.report.send(Ok(())).is_ok() && self.opened.recv().is_ok()
    }

    /// It serves.
    pub(super) fn pass(&self) {
        let _ = self.report.send(Ok(()));
    }

    pub(super) fn fail(&self, error: StartError) {
        let _ = self.report.send(Err(error));
    }
}

/// The other end of a [`Gate`].
struct Starting {
    reports: Receiver<Result<(), StartError>>,
    open: Sender<()>,
}

impl Starting {
    fn next_report(&self) -> Result<(), StartError> {
        let panicked = |_| StartError::System("a shard panicked at its start".to_owned());
        self.reports.recv().map_err(panicked)?
    }
}

/// Gives each of `lives` a thread, of which so many recover `at_once`, and waits until all serve. After an error all
/// have ended: those that served already by `abort`.
pub(super) fn start(
    lives: impl Iterator<Item = impl FnOnce(Gate) + Send + 'static>,
    at_once: usize,
    abort: impl FnOnce(),
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let mut threads = Vec::new();
    let Err(error) = try_start(lives, at_once, &mut threads) else {
        return Ok(threads);
    };
    abort();
    for thread in threads {
        let _ = thread.join();
    }
    Err(error)
}

fn try_start(
    lives: impl Iterator<Item = impl FnOnce(Gate) + Send + 'static>,
    at_once: usize,
    threads: &mut Vec<JoinHandle<()>>,
) -> Result<(), StartError> {
    let mut shards: Vec<Starting> = Vec::new();
    for (number, life) in lives.enumerate() {
        if let Some(earlier) = number.checked_sub(at_once) {
            shards[earlier].next_report()?;
        }
        let ((report, reports), (open, opened)) = (mpsc::channel(), mpsc::channel());
        let thread = thread::Builder::new()
            .name(format!("shard-{number}"))
            .spawn(move || life(Gate { report, opened }))
            .map_err(|error| StartError::System(format!("cannot start a thread: {error}")))?;
        threads.push(thread);
        shards.push(Starting { reports, open });
    }
    let recovering = &shards[shards.len().saturating_sub(at_once)..];
    recovering.iter().try_for_each(Starting::next_report)?;
    // The first one last: it has the links.
    for shard in shards.iter().rev() {
        let _ = shard.open.send(());
        shard.next_report()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, Mutex};

    use super::*;

    /// Starts four, two at a time. Gives the error, and those that have served.
    fn start_four(
        recover: impl Fn(u8) -> Result<(), StartError> + Clone + Send + 'static,
    ) -> (Option<String>, Vec<u8>) {
        let served = Arc::new(Mutex::new(Vec::new()));
        let lives = (0..4).map(|number| {
            let (recover, served) = (recover.clone(), served.clone());
            move |gate: Gate| match recover(number) {
                Ok(()) if gate.wait_for_all() => {
                    served.lock().unwrap().push(number);
                    gate.pass();
                }
                Ok(()) => {}
                Err(error) => gate.fail(error),
            }
        });
        let error = start(lives, 2, || {}).err().map(|it| it.to_string());
        (error, served.lock().unwrap().clone())
    }

    #[test]
    fn shards_recover_side_by_side_and_the_first_serves_last() {
        let both = Arc::new(Barrier::new(2));
        let started = start_four(move |_| {
            both.wait();
            Ok(())
        });
        assert_eq!(started, (None, vec![3, 2, 1, 0]));
    }

    #[test]
    fn none_serves_if_one_cannot_recover() {
        for bad in 0..4 {
            let started = start_four(move |number| match number == bad {
                true => Err(StartError::System("no".to_owned())),
                false => Ok(()),
            });
            assert_eq!(started, (Some("no".to_owned()), vec![]));
        }
        let (error, served) = start_four(|number| {
            assert_ne!(number, 1);
            Ok(())
        });
        assert!(error.unwrap().contains("panicked") && served.is_empty());
    }
}
