//! A group that nobody uses gives its memory back, even if no other needs it: else a store would hold
//! a full cache for as long as it lives, after one busy second, and the queues of every group that was ever used.
//!
//! That takes two steps. Soon it *shrinks*, and so does its owner: small pieces of the heap never go back to the
//! system, so they have to be free before the next groups are busy. Much later it *expires*, and leaves the cache.
//! Among many groups, one that no consumer reads leaves it with the first step: its entries are such pieces, too.
//! One that is used in between does not shrink again before it would have expired.
//!
//! Reads and writes only note their time. A group is looked at when its next step would be due had there been none
//! since the last look, and one that has expired not at all.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Store;
use crate::event::Event;
use crate::group::Group;
use crate::ids::GroupId;
use crate::storage::Storage;

/// How many groups are looked at in one flush: thousands may have been written at once.
const LOOKS_PER_FLUSH_MAX: usize = 256;

/// After what part of the time that it takes to expire a group shrinks: a second of a minute.
const SHRINK_DIVISOR: u32 = 60;

/// While a block for each group is no more than this part of a store's share of the tail cache, all keep their
/// [last one](crate::group::last_block): so little memory is not worth a read before a write.
const LAST_BLOCKS_DIVISOR: usize = 16;

/// How many of the tail's writes may be looked through for each group that has left the cache.
const SWEPT_PER_GROUP: usize = 32;

/// Groups that have been used since they expired last.
#[derive(Debug)]
pub(super) struct Expiring {
    /// [`StoreConfig::tail_cache_idle`](crate::StoreConfig::tail_cache_idle).
    after: Option<Duration>,
    /// When to look at which.
    looks: BTreeSet<(Duration, GroupId)>,
    /// How many have left the cache since the last [sweep](Store::sweep_tail).
    left: usize,
}

impl Expiring {
    pub(super) const fn new(after: Option<Duration>) -> Expiring {
        Expiring {
            after,
            looks: BTreeSet::new(),
            left: 0,
        }
    }

    /// A group is read or written.
    pub(super) fn watch(&mut self, group: &mut Group, now: Duration) {
        if let Some(after) = self.after
            && !std::mem::replace(&mut group.is_expiring, true)
        {
            self.looks.insert((now + after / SHRINK_DIVISOR, group.id));
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.looks.first().map(|&(at, _)| at)
    }
}

impl<S: Storage> Store<S> {
    pub(super) fn expire_unused(&mut self) {
        let Some(after) = self.expiring.after else {
            return;
        };
        for _ in 0..LOOKS_PER_FLUSH_MAX {
            if self.expiring.deadline().is_none_or(|at| at > self.now) {
                return;
            }
            let (_, group) = self.expiring.looks.pop_first().expect("one is due");
            if let Some(next) = self.look_at_use(group, after) {
                self.expiring.looks.insert((next, group));
            }
            let is_worth_it = self.expiring.left * SWEPT_PER_GROUP > self.tail.writes();
            if is_worth_it || self.expiring.looks.is_empty() {
                self.sweep_tail();
            }
        }
    }

    /// Until this, the [tail](super::tail) counts what has left the cache out of turn.
    fn sweep_tail(&mut self) {
        self.expiring.left = 0;
        self.tail.retain(|kept| {
            let first = self.groups.get(&kept.group).and_then(|it| it.cache.first());
            first.is_some_and(|first| first <= kept.through)
        });
    }

    /// Takes the steps that are due, and gives the time of the next.
    fn look_at_use(&mut self, group: GroupId, after: Duration) -> Option<Duration> {
        let are_many =
            self.groups.len() > self.tail.even_share() / LAST_BLOCKS_DIVISOR / self.align;
        let state = self.groups.get_mut(&group)?;
        let used_at = state.idle_since.max(state.read_at.unwrap_or_default());
        let shrinks_at = used_at + after / SHRINK_DIVISOR;
        if self.now < shrinks_at {
            return Some(shrinks_at);
        }
        let expires_at = used_at.saturating_add(after);
        state.is_expiring = self.now < expires_at;
        let first_cached = state.cache.first();
        if !state.is_expiring {
            state.has_consumer = false;
            state.cache.evict_through(state.synced);
        } else if are_many && !state.has_consumer {
            // What is not committed has yet to be sent to somebody.
            state.cache.evict_through(state.synced.min(state.commit));
        }
        self.expiring.left += usize::from(state.cache.first() != first_cached);
        if are_many {
            state.release_last_block();
        }
        state.shrink();
        self.events.push(Event::Idle { group });
        state.is_expiring.then_some(expires_at)
    }
}
