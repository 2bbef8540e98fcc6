//! Files that nobody needs any more are unlinked one after the other, and at leisure while others write.
//!
//! Where a file system is mounted with `discard`, the disk is told of each file that goes, and some do
//! nothing else for milliseconds then, however small it was. Retention of a thousand partitions, or a
//! topic that is deleted, took such a disk from all who wrote for many seconds
//! (`docs/performance/latency.md`).

use std::collections::VecDeque;
use std::time::Duration;

use super::files::UnlinkStep;
use super::reading::WRITES_GO_ON;
use super::{Action, Store};
use crate::ids::GroupId;
use crate::prepare::ROOM_MADE_INTERVAL;
use crate::storage::{Op, Storage};

/// How long the disk is left alone after a file was unlinked, in multiples of what that took.
const REST: u32 = 3;

/// What waits to be unlinked.
#[derive(Debug, Default)]
pub(super) struct Unlinks {
    /// Somebody waits for these.
    urgent: VecDeque<(Action, String)>,
    /// Nobody waits for these, but for the room.
    others: VecDeque<(Action, String)>,
    /// When the one that is under way was begun.
    begun_at: Option<Duration>,
    rests_until: Duration,
    /// Whether it is among those that are [unlinking](super::commons::DiskUse::unlinking).
    is_counted: bool,
}

impl Unlinks {
    fn next(&mut self, now: Duration, hurries: bool) -> Option<(Action, String)> {
        if self.begun_at.is_some() {
            return None;
        }
        let mut next = self.urgent.pop_front();
        if next.is_none() && (hurries || now >= self.rests_until) {
            next = self.others.pop_front();
        }
        self.begun_at = next.is_some().then_some(now);
        next
    }

    /// It rests for the turns of the other `stores` that unlink, too.
    fn ended(&mut self, now: Duration, stores: u32) {
        let begun_at = self.begun_at.take();
        let begun_at = begun_at.expect("only `next` begins one, and it ends once");
        let rests_until = now + now.saturating_sub(begun_at) * ((1 + REST) * stores - 1);
        self.rests_until = self.rests_until.max(rests_until);
    }

    /// Somebody waits for what the group has here: for one file at most, since a group's go one by one.
    fn hasten(&mut self, group: GroupId) {
        let is_its = |(action, _): &(Action, String)| matches!(action, Action::Unlink(of, _) if *of == group);
        let at = self.others.iter().position(is_its);
        self.urgent.extend(at.and_then(|at| self.others.remove(at)));
    }

    /// When the next one is due.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let waits = self.begun_at.is_none() && !self.others.is_empty();
        waits.then_some(self.rests_until)
    }
}

impl<S: Storage> Store<S> {
    /// Unlinks a file when its turn comes; one that somebody waits for before all others.
    pub(super) fn unlink_in_turn(&mut self, action: Action, path: String, urgent: bool) {
        let queue = match urgent {
            true => &mut self.unlinks.urgent,
            false => &mut self.unlinks.others,
        };
        queue.push_back((action, path));
        self.unlink_next();
    }

    /// Does not let the group's file wait for its turn, if one does: the group can do nothing else with
    /// its files until it is gone.
    pub(super) fn hasten_unlink(&mut self, group: GroupId) {
        self.unlinks.hasten(group);
        self.unlink_next();
    }

    pub(super) fn unlink_next(&mut self) {
        let waits = !self.unlinks.urgent.is_empty() || !self.unlinks.others.is_empty();
        self.count_as_unlinking(waits || self.unlinks.begun_at.is_some());
        if !waits {
            return;
        }
        let hurries = self.hurries();
        match self.unlinks.next(self.now, hurries) {
            Some((Action::Shrink(shrinking), path)) => self.shrink_step(shrinking, path, hurries),
            Some((action @ Action::Unlink(_, UnlinkStep::SetAside(spare)), from)) => {
                let to = spare.path();
                self.submit(action, Op::Rename { from, to });
            }
            Some((action, path)) => self.submit(action, Op::Unlink { path }),
            None => {}
        }
    }

    /// Whether room is short, or nobody writes.
    fn hurries(&self) -> bool {
        let lately = |at: Option<Duration>, time| at.is_some_and(|at| self.now < at + time);
        let disk = self.commons.disk();
        lately(disk.short_at, ROOM_MADE_INTERVAL * 2) || !lately(disk.wrote_at, WRITES_GO_ON)
    }

    fn count_as_unlinking(&mut self, is: bool) {
        if std::mem::replace(&mut self.unlinks.is_counted, is) == is {
            return;
        }
        let mut disk = self.commons.disk();
        match is {
            true => disk.unlinking += 1,
            false => disk.unlinking -= 1,
        }
        if disk.unlinking == 0 {
            disk.to_make_up_for = 0;
        }
    }

    /// A step has ended, and the same file's next one is the first after the pause.
    pub(super) fn unlink_goes_on(&mut self, action: Action, path: String) {
        self.unlinks.others.push_front((action, path));
        self.unlink_ended();
    }

    pub(super) fn unlink_ended(&mut self) {
        self.unlinks.ended(self.now, self.commons.disk().unlinking);
        self.unlink_next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Sequence;

    const MS: Duration = Duration::from_millis(1);

    fn waiting(others: usize) -> Unlinks {
        let file = |number| (Action::Forget, format!("{number}"));
        Unlinks {
            others: (0..others).map(file).collect(),
            ..Unlinks::default()
        }
    }

    fn next(unlinks: &mut Unlinks, now: Duration, hurries: bool) -> Option<String> {
        unlinks.next(now, hurries).map(|(_, path)| path)
    }

    #[test]
    fn the_disk_is_left_alone_for_longer_the_longer_a_file_took() {
        let mut unlinks = waiting(3);
        assert_eq!(next(&mut unlinks, MS, false).as_deref(), Some("0"));
        assert_eq!(next(&mut unlinks, MS, true), None, "one at a time");
        assert_eq!(unlinks.deadline(), None);
        unlinks.ended(3 * MS, 1);
        assert_eq!(next(&mut unlinks, 8 * MS, false), None);
        assert_eq!(unlinks.deadline(), Some(9 * MS));
        assert_eq!(next(&mut unlinks, 9 * MS, false).as_deref(), Some("1"));
        unlinks.ended(10 * MS, 1);
        assert_eq!(next(&mut unlinks, 10 * MS, true).as_deref(), Some("2"));
        unlinks.ended(11 * MS, 1);
        assert_eq!(unlinks.deadline(), None);
    }

    #[test]
    fn what_somebody_waits_for_goes_first_and_at_once() {
        let mut unlinks = waiting(1);
        unlinks.rests_until = 9 * MS;
        unlinks.urgent.push_back((Action::Forget, "cut".to_owned()));
        assert_eq!(next(&mut unlinks, MS, false).as_deref(), Some("cut"));
        unlinks.ended(2 * MS, 1);
        assert_eq!(next(&mut unlinks, 8 * MS, false), None);
        assert_eq!(next(&mut unlinks, 9 * MS, false).as_deref(), Some("0"));
    }

    #[test]
    fn a_groups_file_need_not_wait_for_those_before_it() {
        let mut unlinks = waiting(2);
        let group = GroupId(7);
        let step = UnlinkStep::Unlink {
            sequence: Sequence(1),
            urgent: false,
        };
        let action = Action::Unlink(group, step);
        unlinks.others.push_back((action, "its".to_owned()));
        unlinks.rests_until = 9 * MS;
        unlinks.hasten(GroupId(8));
        assert_eq!(next(&mut unlinks, MS, false), None);
        unlinks.hasten(group);
        assert_eq!(next(&mut unlinks, MS, false).as_deref(), Some("its"));
        assert_eq!(unlinks.others.len(), 2);
    }
}
