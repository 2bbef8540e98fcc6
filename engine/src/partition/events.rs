//! What the log reports about this replica.

use highwater_consensus::WriteId;
use highwater_log::storage::Storage;
use highwater_log::{self as log};

use super::{Env, Partition};
use crate::io::Now;
use crate::positions;

impl Partition {
    /// Everything up to `write` is durable.
    pub(crate) fn handle_persisted(&mut self, now: Now, write: log::WriteId) {
        if self.frozen.is_none() {
            let write = positions::write_from_log(write);
            self.raft.handle_persisted(now.monotonic, write);
            // A write that went through shows that there is room again.
            self.is_disk_full = false;
            self.raft.handle_disk_full(false);
        }
    }

    /// There is no room on the disk for what is staged.
    pub(crate) fn handle_no_space(&mut self) {
        self.is_disk_full = true;
        self.raft.handle_disk_full(true);
    }

    /// A file is full; it is sealed once all in it is committed.
    pub(crate) fn handle_closed<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        sequence: log::Sequence,
        last: log::LogIndex,
    ) {
        // A cut may have shortened those below it, which would keep it waiting for entries that are gone.
        let closed = &mut self.pending.closed;
        for (_, stale) in closed.iter_mut().filter(|(it, _)| *it < sequence) {
            *stale = last.min(*stale);
        }
        closed.push_back((sequence, last));
        self.seal_closed(env);
    }

    /// A file is sealed, and there may be too many now. What is let go of whenever one is full can become
    /// the next. Only now and then it would be more than can be kept, and unlinked all at once.
    pub(crate) fn handle_sealed<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if self.frozen.is_none() {
            self.restate_log_start(env);
            self.look_for_surplus(env);
        }
    }

    /// Consensus gives up a hole, and the entries behind it that its leader lacks.
    pub(super) fn quarantine_begun<S: Storage>(&mut self, env: &mut Env<'_, S>, write: WriteId) {
        tracing::warn!(
            group = self.group.0,
            "the leader's log differs in or before a hole: it is fetched anew, without a vote meanwhile"
        );
        env.effects.counters.holes_given_up += 1;
        let write = positions::write_to_log(write);
        let staged = env.store.begin_quarantine(self.group, write);
        self.check_staged(staged);
    }

    /// Consensus counts this replica again.
    pub(super) fn quarantine_ended<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        tracing::info!(group = self.group.0, "quarantine ended");
        if env.store.first_hole(self.group).is_none() {
            self.producers.mended();
        }
        if let Err(error) = env.store.end_quarantine(self.group) {
            self.freeze(error.to_string());
        }
    }

    /// What was bad may have gone with what was cut. Of a hole that was found while it ran only
    /// the log knows, so that consensus does not say that it has ended.
    pub(super) fn holes_cut<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if env.store.first_hole(self.group).is_some() {
            return;
        }
        if self.raft.is_quarantined() {
            // It goes by the first hole of the start, which may have been filled since.
            self.raft.handle_repaired();
        } else {
            self.quarantine_ended(env);
        }
    }
}
