//! A storage that treats chosen operations in its own way.

use highwater_log::storage::{
    Completion, Counters, MemoryDisk, MemoryStorage, Op, Storage, StorageError, Token,
};

/// What becomes of an operation.
pub(crate) enum Fate {
    Done,
    /// As on a bad sector.
    Fails,
    /// As on a real disk, whose reads go into the pool.
    LacksMemory,
    /// It begins when all else is done, as on a thread that does not get its turn.
    Late,
}

pub(crate) struct Meddling<F> {
    inner: MemoryStorage,
    fate: F,
    failed: Vec<(Token, StorageError)>,
    late: Vec<(Token, Op)>,
    /// For how many polls nothing was submitted.
    quiet: usize,
}

impl<F: FnMut(&Op) -> Fate> Meddling<F> {
    pub(crate) fn new(disk: &MemoryDisk, fate: F) -> Meddling<F> {
        Meddling {
            inner: MemoryStorage::new(disk),
            fate,
            failed: Vec::new(),
            late: Vec::new(),
            quiet: 0,
        }
    }
}

impl<F: FnMut(&Op) -> Fate> Storage for Meddling<F> {
    fn alignment(&self) -> usize {
        self.inner.alignment()
    }

    fn submit(&mut self, token: Token, op: Op) {
        self.quiet = 0;
        match (self.fate)(&op) {
            Fate::Done => self.inner.submit(token, op),
            Fate::Fails => self.failed.push((token, bad_sector())),
            Fate::LacksMemory => self.failed.push((token, no_memory())),
            Fate::Late => self.late.push((token, op)),
        }
    }

    fn flush(&mut self) {
        if self.quiet > 10 {
            for (token, op) in self.late.drain(..) {
                self.inner.submit(token, op);
            }
        }
        self.inner.flush();
    }

    fn poll(&mut self, out: &mut Vec<Completion>) {
        self.quiet += 1;
        self.inner.poll(out);
        out.extend(self.failed.drain(..).map(|(token, error)| Completion {
            token,
            result: Err(error),
        }));
    }

    fn wait(&mut self) {
        self.flush();
    }

    fn in_flight(&self) -> usize {
        self.inner.in_flight() + self.failed.len() + self.late.len()
    }

    fn counters(&self) -> Counters {
        self.inner.counters()
    }
}

fn bad_sector() -> StorageError {
    StorageError::Io {
        path: "disk".to_owned(),
        call: "any",
        reason: "a bad sector".to_owned(),
    }
}

fn no_memory() -> StorageError {
    StorageError::Resources {
        path: "disk".to_owned(),
        reason: "no memory".to_owned(),
    }
}
