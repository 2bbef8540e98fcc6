//! A leader whose own disk falls behind (FAULTS.md, F25).
//!
//! Followers commit without it, so nothing slows its producers down, and what its disk has not taken
//! stays in memory. That hides a hiccup. But it has a bound, at which all go at that disk's pace: then
//! one of those who are faster is to lead. Being slow together is no reason, since nothing is committed then.

use std::time::Duration;

use highwater_consensus::LogIndex;
use highwater_log::storage::Storage;
use highwater_record::{Budget, Charge};

use super::{Env, Partition};

/// How often a leader that stays behind looks whether to hand over.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an entry may be committed and not on the leader's disk, though no producer waits for that.
/// Whoever reads from such a disk waits.
const LAG_MAX: Duration = Duration::from_secs(5);

/// The backlogs of a shard together.
#[derive(Debug)]
pub(crate) struct Backlogs {
    /// Only counts: what is appended cannot be refused any more.
    bytes: Budget,
    bytes_max: usize,
}

impl Backlogs {
    pub(crate) fn new(bytes_max: usize) -> Backlogs {
        Backlogs {
            bytes: Budget::new(usize::MAX),
            bytes_max,
        }
    }
}

/// Of a replica that has committed more than it has synced. It outlasts the leadership, as its memory does.
#[derive(Debug)]
pub(super) struct Backlog {
    /// What is not synced.
    charge: Option<Charge>,
    look_at: Duration,
    /// A committed entry, and when it is to be synced at the latest.
    owed: (LogIndex, Duration),
    /// Whether anybody has had to wait since the last look.
    has_held_up: bool,
}

impl Partition {
    pub(super) fn note_backlog<S: Storage>(&mut self, env: &Env<'_, S>) {
        let (now, commit) = (env.now.monotonic, self.raft.commit_index());
        if self.raft.synced_index() >= commit {
            self.backlog = None;
        } else if self.backlog.is_none() && self.is_leader() {
            self.backlog = Some(Box::new(Backlog {
                charge: None,
                look_at: now + LOOK_INTERVAL,
                owed: (commit, now + LAG_MAX),
                has_held_up: false,
            }));
        }
        if let Some(backlog) = &mut self.backlog {
            let bytes = env.store.unsynced_bytes(self.group).unwrap_or(0);
            backlog.charge = env.backlogs.bytes.charge(bytes).ok();
        }
    }

    /// Whether nothing more is to be appended for now. The group's own next write ends the wait, or the next look.
    pub(super) fn waits_for_disk(&mut self, all: &Backlogs) -> bool {
        let Some(backlog) = &mut self.backlog else {
            return false;
        };
        let waits = all.bytes.used() > all.bytes_max;
        backlog.has_held_up |= waits;
        waits
    }

    pub(super) fn next_look_at_backlog(&self) -> Option<Duration> {
        let backlog = self.backlog.as_ref()?;
        self.is_leader().then_some(backlog.look_at)
    }

    /// Hands over, if the disk has been behind for too long.
    pub(super) fn look_at_backlog<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        // The disk may have caught up in this very turn.
        self.note_backlog(env);
        let now = env.now.monotonic;
        let is_due = self.next_look_at_backlog().is_some_and(|at| at <= now);
        let Some(backlog) = self.backlog.as_mut().filter(|_| is_due) else {
            return;
        };
        let (index, due) = backlog.owed;
        let is_synced = self.raft.synced_index() >= index;
        let is_slow = std::mem::take(&mut backlog.has_held_up) || (!is_synced && now >= due);
        backlog.look_at = now + LOOK_INTERVAL;
        if is_synced || is_slow {
            backlog.owed = (self.raft.commit_index(), now + LAG_MAX);
        }
        if is_slow
            && let Some(to) = self.best_successor()
            && self.hand_over(now, to).is_ok()
        {
            env.effects.counters.slow_disk_handovers += 1;
            let (group, to) = (self.group.0, to.0);
            tracing::warn!(group, to, "the disk does not keep up: handing over");
        }
    }
}
