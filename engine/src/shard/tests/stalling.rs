//! A disk that stands still when it is told to.

use std::cell::Cell;
use std::rc::Rc;

use highwater_log::storage::{Completion, Counters, MemoryStorage, Op, Storage, Token};

/// Whether nothing completes.
pub(super) type Stall = Rc<Cell<bool>>;

pub(super) struct Stalling {
    pub(super) storage: MemoryStorage,
    pub(super) stall: Stall,
}

impl Storage for Stalling {
    fn alignment(&self) -> usize {
        self.storage.alignment()
    }

    fn submit(&mut self, token: Token, op: Op) {
        self.storage.submit(token, op);
    }

    fn flush(&mut self) {
        self.storage.flush();
    }

    fn poll(&mut self, out: &mut Vec<Completion>) {
        if !self.stall.get() {
            self.storage.poll(out);
        }
    }

    fn wait(&mut self) {
        self.storage.wait();
    }

    fn in_flight(&self) -> usize {
        self.storage.in_flight()
    }

    fn counters(&self) -> Counters {
        self.storage.counters()
    }
}
