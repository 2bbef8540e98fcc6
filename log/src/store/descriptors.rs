//! Only [so many groups](crate::StoreConfig::open_groups_max) have the files open that they write.
//!
//! Else a thousand that were written to once would take all descriptors of a usual process for good: no client could
//! connect any more, and no group have its next file. So it takes a [`Permit`]. Where all are taken, who wants one
//! waits in turn, and one of those who have one closes its files, between two of its writes if need be. All that was
//! written is durable by then, so it costs a call to close and one to open, and no sync.

use std::collections::{BTreeSet, VecDeque};

use super::again::pause_after;
use super::{Action, Store};
use crate::group::descriptors::Permit;
use crate::ids::{GroupId, Sequence};
use crate::paths;
use crate::storage::{Op, Output, Storage, StorageError};

/// Who has a permit, and who waits.
#[derive(Debug, Default)]
pub(super) struct Permits {
    holders: BTreeSet<GroupId>,
    /// Who has given way last. The others are asked from there on, so that it is not always the same.
    hand: Option<GroupId>,
    /// Each once. Some may be gone.
    waiting: VecDeque<GroupId>,
}

impl Permits {
    /// A group is gone.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.holders.remove(&group);
    }
}

impl<S: Storage> Store<S> {
    /// Takes a group that is not [ready](Permit::is_ready) a step towards that, if it has a use for its files.
    pub(super) fn open_files(&mut self, group: GroupId, align: u64) {
        let state = self.groups.get_mut(&group);
        let state = state.expect("the caller looked it up");
        match state.permit {
            Permit::None if state.wants_permit(self.now, align) => {
                state.permit = Permit::Awaited;
                self.permits.waiting.push_back(group);
            }
            Permit::Granted => match state.file_to_open() {
                Some(sequence) => {
                    state.permit = Permit::Opening;
                    let path = paths::segment(group, sequence);
                    let op = Op::Open { path, write: true };
                    self.submit(Action::Reopen(group, sequence), op);
                }
                None => {
                    state.permit = Permit::Unused;
                    self.dirty.insert(group);
                }
            },
            _ => {}
        }
    }

    pub(super) fn reopen_completed(
        &mut self,
        group: GroupId,
        sequence: Sequence,
        result: Result<Output, StorageError>,
    ) {
        let state = self.groups.get_mut(&group);
        let state = state.expect("a group outlives its operations");
        state.permit = Permit::Granted;
        self.dirty.insert(group);
        match result {
            Ok(Output::Opened { file, .. }) => {
                state.reopened(sequence, file);
                self.counters.files_reopened += 1;
            }
            Ok(output) => unreachable!("opening answered {output:?}"),
            Err(error) => match pause_after(&error) {
                Some(pause) => self.wait_for(group, pause),
                None => self.fail(error),
            },
        }
    }

    /// Hands out permits to those who wait, as far as any are to be had. Whether there were.
    pub(super) fn grant_permits(&mut self) -> bool {
        let waited = self.permits.waiting.len();
        while let Some(&group) = self.permits.waiting.front() {
            let is_there = self.groups.contains_key(&group);
            let has_room = self.permits.holders.len() < self.config.open_groups_max.get();
            if is_there && !has_room && !self.take_a_permit_back() {
                break;
            }
            self.permits.waiting.pop_front();
            if let Some(state) = self.groups.get_mut(&group) {
                state.permit = Permit::Granted;
                self.permits.holders.insert(group);
                self.dirty.insert(group);
            }
        }
        self.permits.waiting.len() < waited
    }

    fn take_a_permit_back(&mut self) -> bool {
        let Permits { holders, hand, .. } = &self.permits;
        let hand = hand.unwrap_or(GroupId(0));
        let mut in_turn = holders.range(hand..).chain(holders.range(..hand));
        let Some(&group) = in_turn.find(|&&group| self.can_give_way(group)) else {
            return false;
        };
        if self.permits.hand.replace(group).is_none() {
            tracing::warn!(
                open_groups_max = self.config.open_groups_max,
                "logs take turns at having their files open, which slows writes: allow more (ulimit -n)"
            );
        }
        self.give_way(group);
        true
    }

    pub(super) fn can_give_way(&self, group: GroupId) -> bool {
        let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
        self.groups[&group].can_give_way(self.now, align)
    }

    /// Takes the permit of a group that [can](Store::can_give_way) do without.
    pub(super) fn give_way(&mut self, group: GroupId) {
        let state = self.groups.get_mut(&group);
        state.expect("the caller looked it up").give_way();
        self.permits.holders.remove(&group);
        // At once: those who have its permit next may be driven before it.
        self.close_files(group);
        self.dirty.insert(group);
    }
}
