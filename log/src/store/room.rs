//! Room on the file system: what is known of it, who is refused for want of it, and what is given up to make some.

use std::time::Duration;

use super::commons::lock;
use super::{Action, Store};
use crate::error::ReserveError;
use crate::ids::GroupId;
use crate::prepare::{Before, FULL_SAID_INTERVAL, Prepared, ROOM_MADE_INTERVAL, next_size};
use crate::storage::{Op, Output, Storage, StorageError};

/// What is known of the room on the file system is believed for as long as a fast disk would take to fill that, at so
/// many bytes a nanosecond, but within these bounds.
const FILLED_PER_NANOSECOND: u64 = 4;
const ROOM_AGE_MIN: Duration = Duration::from_millis(10);
const ROOM_AGE_MAX: Duration = Duration::from_secs(1);

/// What is known of the room on the file system.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Room {
    /// What was available when it was asked for last.
    available: Option<u64>,
    /// What groups had of it already then, and had not written to.
    unwritten: u64,
    /// Whether it is being asked for.
    asking: bool,
    /// When it is to be asked for again.
    stale_at: Duration,
    /// How many bytes had to be available for what was refused last; 0 once they are.
    awaited: u64,
    /// When idle groups gave up their next files last.
    made_at: Option<Duration>,
}

impl Room {
    /// Whether so many bytes are available, for all that is known.
    fn has(&self, bytes: u64) -> bool {
        self.available.is_none_or(|available| available >= bytes)
    }

    /// How large the next file may be of one of so many groups, in bytes, if it writes so much a
    /// second, and all of them as much as that. What is made and not written may take a quarter of
    /// what nobody has written to: one half of it in equal parts, the other by what each writes.
    /// Thousands of idle groups would leave a busy one with small files otherwise. Beyond that there
    /// is little, but not nothing: the smallest files would need too many syncs.
    pub(super) fn share(&self, groups: usize, rate: u64, rate_of_all: u64) -> u64 {
        let Some(available) = self.available else {
            return u64::MAX;
        };
        let most = available.saturating_add(self.unwritten) / 4;
        let half = most.saturating_sub(self.unwritten).max(available / 32) / 2;
        let groups = u64::try_from(groups.max(1)).expect("a count in memory");
        let by_rate =
            u128::from(half) * u128::from(rate) / u128::from(rate_of_all.max(rate).max(1));
        half / groups + u64::try_from(by_rate).expect("no more than half")
    }
}

impl<S: Storage> Store<S> {
    /// Whether there is room for `bytes` more of this group, beside what is staged: asked before
    /// anything is proposed, since a full disk must refuse before it promises.
    ///
    /// # Errors
    ///
    /// [`ReserveError::NoSpace`]: retriable; reads go on.
    pub fn reserve(&mut self, group: GroupId, bytes: usize) -> Result<(), ReserveError> {
        if self.failed {
            return Err(ReserveError::Failed);
        }
        self.ask_for_room();
        let reserve = self.config.reserve_bytes;
        let state = self.groups.get(&group).filter(|state| !state.dropping);
        let state = state.ok_or(ReserveError::UnknownGroup(group))?;
        let wanted = u64::try_from(bytes.saturating_add(state.unsynced_bytes)).unwrap_or(u64::MAX);
        let in_active = state
            .active
            .as_ref()
            .map_or(0, |active| active.len.saturating_sub(active.position));
        let in_prepared = state.preparing.ready().map_or(0, Prepared::room);
        // Next files are made ahead of need: who only looked at those would use up the reserve.
        if in_active.saturating_add(in_prepared) / 2 >= wanted && self.room.has(reserve) {
            return Ok(());
        }
        let available = match self.room.available {
            Some(available) if !state.no_space => available.saturating_sub(reserve),
            Some(_) => 0,
            None if state.no_space => 0,
            None => return Ok(()),
        };
        let last = state.segments.last().map(|last| Before {
            len: last.len,
            written: last.written_end,
            age: None,
        });
        let share = self.room.share(self.groups.len(), 0, 0);
        let most = state.config.segment_bytes.min(share);
        let next = next_size(last, most, 0, wanted, 1);
        if next > available {
            self.room.awaited = reserve.saturating_add(next);
            self.make_room();
            self.say_full();
            return Err(ReserveError::NoSpace {
                wanted: next,
                available,
            });
        }
        Ok(())
    }

    /// Whether there is room for records that another replica has [reserved](Store::reserve) it for. These
    /// may take half of the reserve, so that where disks are alike it is the leader that refuses.
    pub fn has_room_to_follow(&mut self) -> bool {
        if !self.failed {
            self.ask_for_room();
        }
        let has_room = self.room.has(self.config.reserve_bytes / 2);
        if !has_room {
            self.room.awaited = self.room.awaited.max(self.config.reserve_bytes);
            self.say_full();
        }
        has_room
    }

    /// For whoever reads logs, and not for every record that is refused.
    pub(super) fn say_full(&mut self) {
        if self
            .full_said
            .is_some_and(|at| self.now < at + FULL_SAID_INTERVAL)
        {
            return;
        }
        self.full_said = Some(self.now);
        tracing::error!(
            "the disk is full: nothing is appended until there is room again; reads go on"
        );
    }

    /// Room may come while nobody asks for it, and the next who does is not to be refused on old news.
    pub(super) fn watch_room(&mut self) {
        if self.room_deadline().is_some_and(|at| self.now >= at) {
            self.ask_for_room();
        }
    }

    pub(super) fn room_deadline(&self) -> Option<Duration> {
        (self.room.awaited > 0 && !self.room.asking).then(|| self.room.stale_at + ROOM_AGE_MAX)
    }

    fn ask_for_room(&mut self) {
        if self.now >= self.room.stale_at && !self.room.asking {
            self.room.asking = true;
            self.room.stale_at = self.now + ROOM_AGE_MAX;
            self.submit(Action::Room, Op::Space);
        }
    }

    pub(super) fn room_completed(&mut self, result: Result<Output, StorageError>) {
        self.room.asking = false;
        if let Ok(Output::Space { available, .. }) = result {
            self.room.available = Some(available);
            if available >= self.room.awaited {
                self.room.awaited = 0;
            }
            let lasts = Duration::from_nanos(available / FILLED_PER_NANOSECOND);
            self.room.stale_at = self.now + lasts.clamp(ROOM_AGE_MIN, ROOM_AGE_MAX);
            let of_each = self.groups.values().map(|state| state.unwritten_bytes());
            self.room.unwritten = of_each.sum();
            let spared = lock(&self.files).kept_bytes();
            if available < self.config.reserve_bytes.saturating_add(spared) {
                self.make_room();
            }
        }
    }

    /// What is kept for later takes room that is needed now: old files, and those that idle groups
    /// would begin next.
    pub(super) fn make_room(&mut self) {
        let spares = lock(&self.files).give_up();
        self.unlink_spares(&spares);
        let made_at = self.room.made_at;
        if made_at.is_some_and(|at| self.now < at + ROOM_MADE_INTERVAL) {
            return;
        }
        self.room.made_at = Some(self.now);
        self.commons.disk().short_at = Some(self.now);
        for state in self.groups.values_mut() {
            if state.give_up_next_file(self.now) {
                self.dirty.insert(state.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_busy_group_has_the_more_room_the_more_it_writes() {
        let room = Room {
            available: Some(80 * GIB),
            ..Room::default()
        };
        assert_eq!(room.share(1, 0, 0), 10 * GIB);
        assert_eq!(
            room.share(1, 100, 0),
            20 * GIB,
            "all have not been counted yet"
        );
        assert_eq!(room.share(10_000, 10, 100), GIB + GIB / 1_000);
        assert_eq!(room.share(10_000, 0, 100), GIB / 1_000);
        assert_eq!(
            Room::default().share(10_000, 0, 0),
            u64::MAX,
            "nobody has asked"
        );
    }

    /// Else each generation of files took a quarter of what the one before it had left, until little
    /// was written and the disk was full.
    #[test]
    fn what_is_made_and_not_written_takes_a_quarter_of_what_is_free() {
        let of_all = |available, unwritten| {
            let room = Room {
                available: Some(available),
                unwritten,
                ..Room::default()
            };
            room.share(1, 1, 1)
        };
        assert_eq!(of_all(80 * GIB, 0), 20 * GIB);
        assert_eq!(of_all(70 * GIB, 10 * GIB), 10 * GIB);
        assert_eq!(of_all(64 * GIB, 16 * GIB), 4 * GIB);
        assert_eq!(of_all(32 * GIB, 48 * GIB), GIB, "little, but not nothing");
    }
}
