//! Writes: of groups' files, and of the journal.

use std::ops::Range;
use std::time::Duration;

use highwater_record::BufferMut;

use super::again::{BUSY_RETRY, pause_after};
use super::tail::Kept;
use super::{Action, Store};
use crate::event::Event;
use crate::format::journal::GroupRecord;
use crate::group::descriptors::Permit;
use crate::group::next::Need;
use crate::ids::GroupId;
use crate::journal::UnitWrite;
use crate::prepare::NO_SPACE_RETRY;
use crate::storage::{Op, Output, Storage, StorageError};

/// After so many committed entries a group's position is pushed though it is not idle. A start keeps some
/// hundred bytes for each entry that the journal does not know to be committed.
const COMMITS_PER_PUSH: u64 = 1_024;

/// Groups' files.
impl<S: Storage> Store<S> {
    pub(super) fn drive_writes(&mut self, group: GroupId) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        if state.dropping {
            self.drive_drop(group);
            return;
        }
        if state.in_flight.as_ref().is_some_and(|write| write.again) {
            self.submit_again(group);
            return;
        }
        let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
        if !state.permit.is_ready() {
            return self.open_files(group, align);
        }
        match state.need(self.now, align) {
            Need::Nothing if state.has_much_to_copy(self.now, self.config.in_place_bytes) => {
                self.lay_out(group);
            }
            Need::Nothing => {}
            Need::File(room) => {
                state.waits_since.get_or_insert(self.now);
                self.prepare_file(group, room);
            }
            Need::LastBlock => self.read_last_block(group),
            Need::Write => {
                if let Some(since) = state.waits_since.take() {
                    self.counters.file_waits += 1;
                    self.counters.file_wait += self.now.saturating_sub(since);
                }
                self.write_in_turn(group);
            }
        }
        let state = &self.groups[&group];
        if state.wants_file_ahead(self.now) {
            self.prepare_file(group, 0);
        } else if state.wants_zeros() {
            self.zero_ahead(group);
        }
    }

    pub(super) fn submit_write(&mut self, group: GroupId) {
        let state = &self.groups[&group];
        if state.next.is_none() || state.next_takes_more(self.now) {
            self.lay_out(group);
        }
        let Some(write) = self.groups.get_mut(&group).and_then(|it| it.submit()) else {
            return self.wait_for(group, BUSY_RETRY);
        };
        self.counters.writes += 1;
        let written = u64::try_from(write.bytes()).expect("at most 100 MiB");
        self.counters.written_bytes += written;
        self.write_rate.add(self.now, written);
        self.commons.disk().note_write(self.now, written);
        self.counters.written_entries += write.entries;
        self.counters.files_begun += u64::from(write.begin.is_some());
        let most = &mut self.counters.entries_per_write_max;
        *most = (*most).max(write.entries);
        let (op, bytes) = (write.op(), write.bytes());
        self.put_in_flight(group, op, bytes);
    }

    fn put_in_flight(&mut self, group: GroupId, op: Op, bytes: usize) {
        self.writes_in_flight += 1;
        self.large_bytes_in_flight += self.large_bytes(bytes);
        let most = &mut self.counters.writes_in_flight_max;
        *most = (*most).max(u64::from(self.writes_in_flight));
        let begun = self.now;
        self.submit(
            Action::Write {
                group,
                begun,
                bytes,
            },
            op,
        );
    }

    /// Lays what is staged out for the group's next write, as far as there is memory.
    fn lay_out(&mut self, group: GroupId) {
        let align = self.align;
        let Some((mut buffer, limit)) = self.buffer_for_write(group) else {
            return;
        };
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        let gathered = state.gather(self.now, align, limit);
        let active = state.active.as_mut().expect("a file was begun");
        buffer.extend_from_slice(active.last_block.bytes());
        let head = buffer.len();
        let mut from = head;
        let mut in_place = Vec::new();
        for frame in &gathered.frames {
            let sums = &mut active.sums;
            sums.lay_out(frame, &mut buffer, &mut from, &mut in_place, align);
        }
        active.sums.sum(&buffer, &mut from);
        let len = buffer.len().next_multiple_of(align);
        buffer.put_zeros(len - buffer.len());
        state.laid_out(gathered, &buffer.freeze(), &in_place, head, align);
    }

    /// Memory for a group's next write, and how many bytes that may have. What waits to be written is
    /// freed by nothing but its write. So where memory is short the cache gives way, and then the write
    /// takes less, down to one entry.
    fn buffer_for_write(&mut self, group: GroupId) -> Option<(BufferMut, usize)> {
        let mut limit = self.groups[&group].bytes_left();
        while limit >= self.align {
            let bytes = self.groups[&group].copied_bytes(self.now, self.align, limit);
            if let Some(buffer) = self.buffer_before_cache(bytes) {
                return Some((buffer, limit));
            }
            limit /= 2;
        }
        None
    }

    pub(super) fn buffer_before_cache(&mut self, bytes: usize) -> Option<BufferMut> {
        loop {
            match self.pool.get(bytes) {
                Ok(buffer) => return Some(buffer),
                Err(_) => {
                    let kept = self.tail.pop()?;
                    self.evict(kept);
                }
            }
        }
    }

    fn submit_again(&mut self, group: GroupId) {
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        let write = state
            .in_flight
            .as_mut()
            .expect("a write waits to be tried again");
        write.again = false;
        let (op, bytes) = (write.op(), write.bytes());
        self.put_in_flight(group, op, bytes);
    }

    pub(super) fn write_completed(
        &mut self,
        group: GroupId,
        begun: Duration,
        bytes: usize,
        result: Result<Output, StorageError>,
    ) {
        self.writes_in_flight -= 1;
        self.large_bytes_in_flight -= self.large_bytes(bytes);
        let took = self.now - begun;
        self.commons.disk().write_times.add(self.now, took);
        self.dirty.insert(group);
        match result {
            Ok(_) => self.write_is_durable(group),
            Err(_) if mutant!(FailedWriteCounts) => self.write_is_durable(group),
            Err(error) => self.write_refused(group, error),
        }
    }

    fn write_is_durable(&mut self, group: GroupId) {
        let now = self.now;
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        state.no_space = false;
        state.permit = Permit::Used;
        let done = state.write_done(now);
        let kept = Kept {
            group,
            through: done.evictable,
            bytes: done.buffer_bytes,
            shared: done.shared,
        };
        self.tail.push(kept, state.read_at, now);
        self.expiring.watch(state, now);
        self.idle.push_back((now + self.config.idle_push, group));
        self.trim_tail();
        if done.begun {
            self.announce_closed_of(group);
        }
    }

    /// A full file system is no failure: the same bytes are written again when there is room.
    /// Any other error is final, since nobody knows what reached the disk.
    fn write_refused(&mut self, group: GroupId, error: StorageError) {
        let Some(wait) = pause_after(&error) else {
            return self.fail(error);
        };
        if let Some(state) = self.groups.get_mut(&group) {
            let write = state.in_flight.as_mut().expect("a write was in flight");
            write.again = true;
        }
        if wait == NO_SPACE_RETRY {
            self.report_no_space(group);
        }
        self.wait_for(group, wait);
    }

    pub(super) fn report_no_space(&mut self, group: GroupId) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        state.no_space = true;
        self.say_full();
        self.events.push(Event::NoSpace { group });
    }

    pub(super) fn wait_for(&mut self, group: GroupId, time: Duration) {
        self.dirty.remove(&group);
        self.waiting.insert((group, time), self.now + time);
    }

    pub(super) fn wake_waiting(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let now = self.now;
        let dirty = &mut self.dirty;
        self.waiting.retain(|&(group, _), &mut at| {
            let due = at <= now;
            if due {
                dirty.insert(group);
            }
            !due
        });
    }

    /// Evicts synced entries until the cache is within its size.
    pub(super) fn trim_tail(&mut self) {
        while let Some(kept) = self.tail.surplus() {
            self.evict(kept);
        }
    }

    /// Lets the tail cache give way to others who use the pool. It keeps its whole size while no more than
    /// `scarce.start` bytes of the pool's budget are in use, and beyond that a part, in proportion to what is left
    /// below `scarce.end`; but a thirty-second at least. An empty range changes nothing.
    pub fn shrink_cache(&mut self, scarce: Range<usize>) {
        while self.pool.budget().used() > scarce.start
            && let left = scarce.end.saturating_sub(self.pool.budget().used())
            && let Some(kept) = self.tail.surplus_of_part(left, scarce.len())
        {
            self.evict(kept);
        }
    }

    pub(super) fn evict(&mut self, kept: Kept) {
        if let Some(state) = self.groups.get_mut(&kept.group) {
            state.cache.evict_through(kept.through.min(state.synced));
            if state.cache.first().is_none() {
                state.cache.shrink();
            }
        }
    }
}

/// The journal.
impl<S: Storage> Store<S> {
    /// Writes what is staged for the journal, if no write of it is in flight.
    pub(super) fn write_journal(&mut self) {
        if !self.journal.has_work() {
            return;
        }
        let update = self.journal.take_update();
        let unit = if self.journal.fits(update.len()) {
            let groups = &mut self.groups;
            let records: Vec<GroupRecord> = update
                .iter()
                .filter_map(|(group, _)| groups.get_mut(group).map(|group| group.next_record()))
                .collect();
            self.journal.update(update, &records)
        } else {
            let mut written = update;
            written.extend(self.journal.take_all());
            let records: Vec<GroupRecord> = self
                .groups
                .values_mut()
                .map(|it| it.next_record())
                .collect();
            self.journal.checkpoint(written, records)
        };
        self.counters.journal_writes += 1;
        for copy in 0..self.journal.copies() {
            self.submit_journal(copy, &unit);
        }
    }

    fn submit_journal(&mut self, copy: usize, unit: &UnitWrite) {
        let op = Op::Write {
            file: self.journal.files[copy],
            offset: unit.offset,
            data: unit.data.clone(),
        };
        self.submit(Action::Journal(copy), op);
    }

    pub(super) fn write_journal_again(&mut self, copy: usize) {
        let unit = self.journal.again().expect("a write of the journal waits");
        self.submit_journal(copy, &unit);
    }

    pub(super) fn journal_completed(&mut self, copy: usize, result: Result<Output, StorageError>) {
        if let Err(error) = result {
            return self.try_later(Action::Journal(copy), error);
        }
        for (group, write) in self.journal.copy_done().unwrap_or_default() {
            self.dirty.insert(group);
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            if let Some(write) = write {
                state.writes.journal_done(write);
            }
            // What was written may be what held before: then the removal's own record waits.
            state.forgotten |= state.record.dropped && !self.journal.is_pending(group);
        }
    }

    /// Has groups rest that fell idle, and pushes their synced positions, many at a time: of a
    /// thousand groups each falls idle after each of its writes, and a push is two synced writes more.
    /// Those that are never idle go along [now and then](COMMITS_PER_PUSH).
    pub(super) fn push_idle_positions(&mut self) {
        if self.now < self.idle_push_from {
            return;
        }
        while let Some(&(at, group)) = self.idle.front() {
            if at > self.now {
                return;
            }
            self.idle.pop_front();
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            let rests = state.is_idle() && self.now >= state.idle_since + self.config.idle_push;
            if rests {
                state.rest();
            }
            let is_far = state.durable_commit() >= state.record.commit.advance(COMMITS_PER_PUSH);
            if (rests && state.has_moved()) || is_far {
                self.journal.stage(group, None);
                self.idle_push_from = self.now + self.config.idle_push / 2;
            }
        }
    }
}
