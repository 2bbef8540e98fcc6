//! Files: made ahead of need, unlinked or recycled when nothing needs them, and removed with their
//! group.

use highwater_record::Buffer;

use super::again::pause_after;
use super::commons::lock;
use super::open::first_frame;
use super::shrinking::goes_in_pieces;
use super::{Action, Store};
use crate::alarm::{Alarm, Damage};
use crate::event::Event;
use crate::format::identity::FileIdentity;
use crate::group::descriptors::Permit;
use crate::group::next::Need;
use crate::group::segment::SegmentState;
use crate::ids::{GroupId, Sequence};
use crate::paths;
use crate::prepare::{
    Before, Making, NO_SPACE_RETRY, Prepared, Preparing, Source, Spare, Want, Zeroing, growth,
    next_size,
};
use crate::storage::{Op, Output, Preparation, Storage, StorageError};

/// Steps in the making of a file, each named by the operation that is under way, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PrepareStep {
    MakeGroupDir,
    SyncGroups,
    Create,
    /// A file is recycled: it may be written again, and what it has grown by is durable.
    Unprotect,
    OpenSpare,
    /// It gets its new identity, durably, before it gets its new name.
    Stamp,
    /// A file of that name was left by an attempt that found no room.
    UnlinkLeftover,
    Rename,
    /// There was no room for its name: it gives its own back, since the group may never ask again.
    Discard,
    SyncGroupDir,
    SyncPrepare,
    Open,
}

/// Steps in the unlinking of a file, each named by the operation that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnlinkStep {
    Unlink {
        sequence: Sequence,
        /// Whether somebody waits for that.
        urgent: bool,
    },
    /// It is kept, to become another file.
    Spare(Spare),
    /// The same, but to [shrink](super::shrinking). That waits for its turn as an unlink does, or one group could
    /// put a terabyte before all others, and before the next start.
    SetAside(Spare),
    SyncGroupDir,
    /// Until then a crash could give the group its file back.
    SyncPrepare,
    RemoveGroupDir,
    SyncGroups,
}

/// Steps in the unlinking of a file that was kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SpareStep {
    Unlink(Spare),
    /// Some file systems give room back only now.
    SyncPrepare,
}

/// Making.
impl<S: Storage> Store<S> {
    /// Has the group's next file made, or its present one longer, with room for `room` bytes of frames at
    /// least; for none, if nothing waits for it.
    pub(super) fn prepare_file(&mut self, group: GroupId, room: u64) {
        let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
        let first_frame = first_frame(self.align);
        let groups = self.groups.len();
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        match &state.preparing {
            Preparing::Making(_) | Preparing::Growing { .. } => return,
            Preparing::NoSpace(at) if self.now < *at => return,
            Preparing::Ready(prepared) if !prepared.may_be_written() => return,
            Preparing::Ready(prepared) => {
                // Too small for what must go into it: it stays unused.
                state.chores.unused.push(prepared.identity.sequence);
                state.chores.to_close.extend(prepared.file);
                state.preparing = Preparing::Idle;
            }
            // The end of the unlinking brings the group back.
            Preparing::Idle | Preparing::NoSpace(_) if state.chores.given_up.is_some() => {
                return self.hasten_unlink(group);
            }
            Preparing::Idle | Preparing::NoSpace(_) => {}
        }
        let age = state.active.as_ref().map(|active| active.begun_at);
        let age = age.map(|begun_at| self.now.saturating_sub(begun_at));
        let before = state.segments.last().map(|last| Before {
            len: last.len,
            written: last.written_end,
            age,
        });
        let segment_bytes = state.config.segment_bytes;
        let store_rate = self.write_rate.at(self.now);
        // What has found no room once is tried as small as will do.
        let share = match state.no_space {
            true => 0,
            false => {
                let rate = before.as_ref().map_or(0, Before::rate);
                self.room.share(groups, rate, store_rate)
            }
        };
        let most = segment_bytes.min(share);
        let size = next_size(before, most, u64::from(first_frame), room, align);
        let active = state.active.as_ref();
        let source = lock(&self.files).source(&Want {
            size,
            least: u64::from(first_frame) + room,
            most: segment_bytes,
            write_bytes: active.map(|it| room.max(it.position / it.writes.max(1))),
            making: self.making + self.to_zero.len(),
        });
        let of_each = self.room.share(groups, 0, 0);
        if source == Source::Fresh(Preparation::Preallocate)
            && let Some(by) = before.map(|file| growth(file, most, of_each, room, align))
            && let Some(len) = state.grown_len(self.now, by, align)
        {
            return self.grow_file(group, len);
        }
        let identity = FileIdentity {
            first_frame,
            cluster: self.owner.cluster,
            incarnation: self.owner.incarnation,
            group,
            sequence: state.next_sequence,
            salt: self.salts.u64(..),
            size: match source {
                Source::Fresh(_) => size,
                Source::Recycled(spare) => spare.len,
            },
            recycled: matches!(source, Source::Recycled(_)),
        };
        let making = Making {
            identity,
            source,
            end_max: size.max(segment_bytes.next_multiple_of(align)),
            ahead: room == 0,
            spare_file: None,
        };
        state.preparing = Preparing::Making(Box::new(making));
        self.making += 1;
        let step = if state.has_directory {
            first_step(&making)
        } else {
            PrepareStep::MakeGroupDir
        };
        self.prepare_step(group, step, &making);
    }

    pub(super) fn prepare_again(&mut self, group: GroupId, step: PrepareStep) {
        if let Preparing::Making(making) = &self.groups[&group].preparing {
            let making = **making;
            self.prepare_step(group, step, &making);
        }
    }

    fn prepare_step(&mut self, group: GroupId, step: PrepareStep, making: &Making) {
        let sequence = making.identity.sequence;
        let made_at = match making.source {
            Source::Fresh(_) => paths::prepared(group, sequence),
            Source::Recycled(spare) => spare.path(),
        };
        let op = match step {
            PrepareStep::MakeGroupDir => Op::MakeDir {
                path: paths::group_dir(group),
            },
            PrepareStep::SyncGroups => {
                return self.sync_shared(paths::GROUPS, Action::Prepare(group, step));
            }
            PrepareStep::Create => Op::Create {
                path: made_at,
                len: making.identity.size,
                preparation: match making.source {
                    Source::Fresh(_) if making.is_zeroed_later() => Preparation::Preallocate,
                    Source::Fresh(preparation) => preparation,
                    Source::Recycled(_) => unreachable!("a recycled file is there"),
                },
                first: Buffer::aligned_copy(&making.identity.encode(), self.align),
            },
            PrepareStep::UnlinkLeftover | PrepareStep::Discard => Op::Unlink { path: made_at },
            PrepareStep::Unprotect => Op::Protect {
                path: made_at,
                read_only: false,
            },
            PrepareStep::OpenSpare => Op::Open {
                path: made_at,
                write: true,
            },
            PrepareStep::Stamp => Op::Write {
                file: making.spare_file.expect("it was just opened"),
                offset: 0,
                data: Buffer::aligned_copy(&making.identity.encode(), self.align),
            },
            PrepareStep::Rename => Op::Rename {
                from: made_at,
                to: paths::segment(group, sequence),
            },
            PrepareStep::SyncGroupDir => Op::SyncDir {
                path: paths::group_dir(group),
            },
            PrepareStep::SyncPrepare => {
                return self.sync_shared(paths::PREPARE, Action::Prepare(group, step));
            }
            PrepareStep::Open => Op::Open {
                path: paths::segment(group, sequence),
                write: true,
            },
        };
        self.submit(Action::Prepare(group, step), op);
    }

    pub(super) fn prepare_completed(
        &mut self,
        group: GroupId,
        step: PrepareStep,
        result: Result<Output, StorageError>,
    ) {
        self.dirty.insert(group);
        let state = self
            .groups
            .get_mut(&group)
            .expect("a group outlives its operations");
        let Preparing::Making(making) = &state.preparing else {
            unreachable!("a file is being made");
        };
        let mut making = **making;
        let output = match (step, result) {
            (_, Ok(output)) => output,
            (PrepareStep::Create, Err(StorageError::Exists { .. })) => {
                return self.prepare_step(group, PrepareStep::UnlinkLeftover, &making);
            }
            (PrepareStep::Rename, Err(StorageError::NoSpace { .. }))
                if !making.identity.recycled =>
            {
                return self.prepare_step(group, PrepareStep::Discard, &making);
            }
            (
                PrepareStep::Unprotect | PrepareStep::OpenSpare,
                Err(StorageError::NotFound { .. }),
            ) => {
                // Something else than this program has removed it.
                state.preparing = Preparing::Idle;
                self.making -= 1;
                return;
            }
            (_, Err(error)) => return self.prepare_refused(group, step, error),
        };
        let next = match step {
            PrepareStep::MakeGroupDir if mutant!(GroupsDirNotSynced) => first_step(&making),
            PrepareStep::MakeGroupDir => PrepareStep::SyncGroups,
            PrepareStep::SyncGroups => {
                state.has_directory = true;
                first_step(&making)
            }
            PrepareStep::UnlinkLeftover => PrepareStep::Create,
            PrepareStep::Discard => {
                let path = paths::segment(group, making.identity.sequence);
                return self.prepare_later(group, &StorageError::NoSpace { path });
            }
            PrepareStep::Create => PrepareStep::Rename,
            PrepareStep::Unprotect => PrepareStep::OpenSpare,
            PrepareStep::OpenSpare => {
                let Output::Opened { file, len, .. } = output else {
                    unreachable!("opening answered {output:?}");
                };
                let align = u64::try_from(self.align).expect("an alignment fits into 64 bits");
                if len < making.identity.size || !len.is_multiple_of(align) {
                    // Something else than this program has cut it.
                    state.chores.to_close.push(file);
                    state.preparing = Preparing::Idle;
                    self.making -= 1;
                    return self.unlink_spare_of(&making);
                }
                making.spare_file = Some(file);
                making.identity.size = len;
                state.preparing = Preparing::Making(Box::new(making));
                PrepareStep::Stamp
            }
            PrepareStep::Stamp => {
                state.chores.to_close.extend(making.spare_file.take());
                state.preparing = Preparing::Making(Box::new(making));
                self.counters.files_recycled += 1;
                PrepareStep::Rename
            }
            PrepareStep::Rename => {
                // From now on the name is taken, whatever happens.
                state.next_sequence = making.identity.sequence.next();
                if mutant!(GroupDirNotSynced) {
                    PrepareStep::SyncPrepare
                } else {
                    PrepareStep::SyncGroupDir
                }
            }
            PrepareStep::SyncGroupDir => PrepareStep::SyncPrepare,
            PrepareStep::SyncPrepare => PrepareStep::Open,
            PrepareStep::Open => {
                let Output::Opened { file, .. } = output else {
                    unreachable!("opening answered {output:?}");
                };
                state.no_space = false;
                state.preparing = Preparing::Ready(Box::new(Prepared::new(file, &making)));
                self.making -= 1;
                return;
            }
        };
        self.prepare_step(group, next, &making);
    }

    /// No room, no memory or no descriptors are waited for; a sync that fails is final.
    fn prepare_refused(&mut self, group: GroupId, step: PrepareStep, error: StorageError) {
        if matches!(step, PrepareStep::SyncGroupDir | PrepareStep::SyncPrepare) {
            // It has its name already. None is made behind it before a crash leaves it that: the gap
            // would look like a file that was lost.
            return self.try_later(Action::Prepare(group, step), error);
        }
        if pause_after(&error).is_none() {
            return self.fail(error);
        }
        let state = self
            .groups
            .get_mut(&group)
            .expect("a group outlives its operations");
        if step == PrepareStep::Open {
            // It is there, but cannot be opened now: it stays unused.
            state
                .chores
                .unused
                .push(Sequence(state.next_sequence.0 - 1));
        }
        if let Preparing::Making(making) = &state.preparing {
            let making = **making;
            state.chores.to_close.extend(making.spare_file);
            if step <= PrepareStep::Rename {
                self.unlink_spare_of(&making);
            }
        }
        self.prepare_later(group, &error);
    }

    /// Something has run short, so that a file was neither made nor made longer.
    pub(super) fn prepare_later(&mut self, group: GroupId, error: &StorageError) {
        let no_space = matches!(error, StorageError::NoSpace { .. });
        let state = self.groups.get_mut(&group);
        let state = state.expect("a group outlives its operations");
        state.preparing = Preparing::NoSpace(self.now + NO_SPACE_RETRY);
        state.no_space |= no_space;
        self.making -= 1;
        if no_space {
            self.make_room();
        }
        let state = &self.groups[&group];
        // A file that was wanted ahead of need is missed by nobody yet.
        let missed = !state.staged.is_empty() && matches!(state.need(self.now, 1), Need::File(_));
        if no_space && missed {
            self.report_no_space(group);
        }
        self.wait_for(group, NO_SPACE_RETRY);
    }
}

/// Zeroing.
impl<S: Storage> Store<S> {
    /// Has more of the group's next file zeroed, which it [wants](crate::group::Group::wants_zeros).
    pub(super) fn zero_ahead(&mut self, group: GroupId) {
        let state = self.groups.get_mut(&group);
        let next = state.and_then(|state| state.preparing.ready_mut());
        let next = next.expect("a group that wants zeros has a next file");
        next.zeroing = Zeroing::Waits;
        self.to_zero.push_back(group);
        self.zero_next();
    }

    /// One file is zeroed at a time: a disk that does one thing after the other has what is synced
    /// wait for no more than that.
    fn zero_next(&mut self) {
        while !self.zeroing {
            let Some(group) = self.to_zero.pop_front() else {
                return;
            };
            let next = self.groups.get_mut(&group);
            let next = next.and_then(|state| state.preparing.ready_mut());
            // The file may have been begun since.
            let Some(next) = next.filter(|next| next.zeroing == Zeroing::Waits) else {
                continue;
            };
            next.zeroing = Zeroing::UnderWay;
            let file = next.file.expect("who waits for zeros keeps its permit");
            let (offset, len) = next.next_zeros();
            self.zeroing = true;
            self.submit(Action::Zero(group), Op::Zero { file, offset, len });
        }
    }

    pub(super) fn zero_completed(&mut self, group: GroupId, result: Result<Output, StorageError>) {
        self.zeroing = false;
        self.dirty.insert(group);
        let state = self
            .groups
            .get_mut(&group)
            .expect("a group outlives its operations");
        if let Some(next) = state.preparing.ready_mut() {
            next.zeroing = Zeroing::No;
            next.zeroed = match result {
                Ok(_) => {
                    let len = next.next_zeros().1;
                    self.counters.zeroed_bytes += len;
                    next.zeroed + len
                }
                // It is written as it is.
                Err(StorageError::NoSpace { .. } | StorageError::Resources { .. }) => {
                    next.identity.size
                }
                Err(error) => return self.fail(error),
            };
        }
        self.zero_next();
    }
}

/// Unlinking.
impl<S: Storage> Store<S> {
    /// Unlinks one file of a group at a time: hidden ones, newest first, before those that
    /// retention frees, oldest first, the directory synced after each.
    pub(super) fn drive_unlinks(&mut self, group: GroupId) {
        let Some(state) = self
            .groups
            .get_mut(&group)
            .filter(|state| !state.chores.unlinking)
        else {
            return;
        };
        // Of a group that is there, others wait for these.
        let urgent = !state.chores.hidden.is_empty() && !state.forgotten;
        let next = state
            .chores
            .hidden
            .pop_front()
            .or_else(|| match mutant!(RetiredNewestFirst) {
                false => state.chores.retired.pop_front(),
                true => state.chores.retired.pop_back(),
            });
        let Some(sequence) = next else { return };
        state.chores.unlinking = true;
        let spare = state.chores.spares.remove(&sequence);
        let is_kept = |it: &Spare| !it.may_be_lent && lock(&self.files).wants(it.len);
        state.chores.leaving = spare.filter(|it| is_kept(it) || goes_in_pieces(&self.config, it));
        let step = match state.chores.leaving {
            Some(spare) if is_kept(&spare) => UnlinkStep::Spare(spare),
            Some(spare) => UnlinkStep::SetAside(spare),
            None => UnlinkStep::Unlink { sequence, urgent },
        };
        self.unlink_step(group, step);
    }

    pub(super) fn unlink_step(&mut self, group: GroupId, step: UnlinkStep) {
        let action = Action::Unlink(group, step);
        let op = match step {
            UnlinkStep::Unlink { sequence, urgent } => {
                let path = paths::segment(group, sequence);
                return self.unlink_in_turn(action, path, urgent);
            }
            UnlinkStep::SetAside(spare) => {
                return self.unlink_in_turn(action, paths::segment(group, spare.sequence), false);
            }
            UnlinkStep::Spare(spare) => Op::Rename {
                from: paths::segment(group, spare.sequence),
                to: spare.path(),
            },
            UnlinkStep::SyncGroupDir => Op::SyncDir {
                path: paths::group_dir(group),
            },
            UnlinkStep::SyncPrepare => return self.sync_shared(paths::PREPARE, action),
            UnlinkStep::RemoveGroupDir => Op::RemoveDir {
                path: paths::group_dir(group),
            },
            UnlinkStep::SyncGroups => return self.sync_shared(paths::GROUPS, action),
        };
        self.submit(action, op);
    }

    pub(super) fn unlink_completed(
        &mut self,
        group: GroupId,
        step: UnlinkStep,
        result: Result<Output, StorageError>,
    ) {
        let unlinks = matches!(step, UnlinkStep::Unlink { .. });
        if unlinks || matches!(step, UnlinkStep::SetAside(_)) {
            self.unlink_ended();
        }
        self.dirty.insert(group);
        let state = self
            .groups
            .get_mut(&group)
            .expect("a group outlives its operations");
        match result {
            Ok(_) => {}
            // A name that is gone is what was wanted.
            Err(StorageError::NotFound { .. }) => state.chores.leaving = None,
            Err(StorageError::Exists { path }) if step == UnlinkStep::RemoveGroupDir => {
                // What is left in it is not of this program. The next start says what it is.
                self.alarm(Alarm {
                    group: Some(group),
                    path,
                    offset: 0,
                    damage: Damage::Unknown,
                });
                return self.forget_group(group, true);
            }
            Err(error) => return self.unlink_refused(group, step, error),
        }
        match step {
            UnlinkStep::Unlink { .. } | UnlinkStep::Spare(_) | UnlinkStep::SetAside(_) => {
                self.counters.files_unlinked += u64::from(unlinks);
                self.unlink_step(group, UnlinkStep::SyncGroupDir);
            }
            UnlinkStep::SyncGroupDir
                if state.chores.leaving.is_some() && !mutant!(SpareNotSynced) =>
            {
                self.unlink_step(group, UnlinkStep::SyncPrepare);
            }
            UnlinkStep::SyncGroupDir | UnlinkStep::SyncPrepare => {
                state.unlinked();
                if let Some(spare) = state.chores.leaving.take() {
                    let surplus = match spare.may_be_lent {
                        true => vec![spare],
                        false => lock(&self.files).keep(spare),
                    };
                    self.unlink_spares(&surplus);
                }
            }
            UnlinkStep::RemoveGroupDir => self.unlink_step(group, UnlinkStep::SyncGroups),
            UnlinkStep::SyncGroups => self.forget_group(group, false),
        }
    }

    /// What gives room must not need any: a file that cannot be kept under another name goes under
    /// the one that it has.
    fn unlink_refused(&mut self, group: GroupId, step: UnlinkStep, error: StorageError) {
        let (UnlinkStep::Spare(spare) | UnlinkStep::SetAside(spare), StorageError::NoSpace { .. }) =
            (step, &error)
        else {
            return self.try_later(Action::Unlink(group, step), error);
        };
        let state = self.groups.get_mut(&group);
        state.expect("the caller looked it up").chores.leaving = None;
        let step = UnlinkStep::Unlink {
            sequence: spare.sequence,
            urgent: true,
        };
        self.unlink_step(group, step);
    }

    /// Removes a group that the journal durably calls dropped, when nothing of it is under way.
    /// A crash amid that leaves some of its files; the next start removes the rest unread.
    pub(super) fn drive_drop(&mut self, group: GroupId) {
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        if let Some(write) = state.in_flight.take_if(|write| write.again) {
            // It was refused, and nobody waits for it any more.
            let begin = write.begin.into_iter();
            state
                .chores
                .unused
                .extend(begin.flat_map(|plan| plan.hides));
        }
        let making = match &state.preparing {
            Preparing::Making(_) | Preparing::Growing { .. } => true,
            Preparing::Ready(next) => !next.may_be_written(),
            Preparing::Idle | Preparing::NoSpace(_) => false,
        };
        let busy =
            state.in_flight.is_some() || state.chores.unlinking || state.chores.sealing || making;
        if !state.forgotten || busy || state.permit == Permit::Opening {
            return;
        }
        let mut files = Vec::new();
        if let Some(prepared) = state.preparing.take() {
            state.chores.unused.push(prepared.identity.sequence);
            state.chores.to_close.extend(prepared.file);
            files.push(prepared.as_spare());
        }
        if let Some(active) = state.active.take()
            && state.segment_mut(active.sequence).is_none()
        {
            state.chores.to_close.extend(active.file);
        }
        files.extend(state.segments.iter_mut().filter_map(|it| it.let_go()));
        self.note_spares(group, files);
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        let mut files: Vec<Sequence> = state.leave_segments(0);
        files.append(&mut state.chores.unused);
        files.append(&mut state.damage.kept);
        state.chores.hidden.extend(files);
        self.close_files(group);
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        if !state.chores.hidden.is_empty() || !state.chores.retired.is_empty() {
            return self.drive_unlinks(group);
        }
        state.chores.unlinking = true;
        // It may be there without a file, of which nobody knows: a crash has left it.
        self.unlink_step(group, UnlinkStep::RemoveGroupDir);
    }
}

/// Recycling.
impl<S: Storage> Store<S> {
    /// Notes which of the files that a group lets go of can become others:
    /// none that is being read or repaired, in which its bytes would change under somebody.
    pub(super) fn note_spares(&mut self, group: GroupId, mut files: Vec<Spare>) {
        if self.is_repairing(group) {
            return;
        }
        files.retain(|spare| !self.is_being_read(group, spare.sequence));
        if let Some(state) = self.groups.get_mut(&group) {
            let spares = files.into_iter().map(|spare| (spare.sequence, spare));
            state.chores.spares.extend(spares);
        }
    }

    pub(super) fn unlink_spares(&mut self, spares: &[Spare]) {
        for &spare in spares {
            match goes_in_pieces(&self.config, &spare) {
                true => self.shrink(spare),
                false => self.spare_step(SpareStep::Unlink(spare)),
            }
        }
    }

    pub(super) fn spare_step(&mut self, step: SpareStep) {
        let action = Action::Spare(step);
        match step {
            SpareStep::Unlink(spare) => self.unlink_in_turn(action, spare.path(), false),
            SpareStep::SyncPrepare => self.sync_shared(paths::PREPARE, action),
        }
    }

    pub(super) fn spare_completed(
        &mut self,
        step: SpareStep,
        result: Result<Output, StorageError>,
    ) {
        let unlinks = matches!(step, SpareStep::Unlink(_));
        if unlinks {
            self.unlink_ended();
        }
        match result {
            // A name that is gone is what was wanted.
            Ok(_) | Err(StorageError::NotFound { .. }) => {}
            Err(error) => return self.try_later(Action::Spare(step), error),
        }
        if unlinks {
            self.counters.files_unlinked += 1;
            self.spare_step(SpareStep::SyncPrepare);
        }
    }

    /// A new file is not made of it after all.
    fn unlink_spare_of(&mut self, making: &Making) {
        if let Source::Recycled(spare) = making.source {
            self.unlink_spares(&[spare]);
        }
    }
}

/// The first step in the making of a file, once its group has a directory.
const fn first_step(making: &Making) -> PrepareStep {
    match making.source {
        Source::Fresh(_) => PrepareStep::Create,
        Source::Recycled(_) => PrepareStep::Unprotect,
    }
}

/// What is gone.
impl<S: Storage> Store<S> {
    /// A dropped group's directory is gone for good, or something is left in it.
    fn forget_group(&mut self, group: GroupId, is_left: bool) {
        let state = self.groups.remove(&group);
        let state = state.expect("a group outlives its operations");
        self.journal.bury(state.record, is_left);
        self.permits.forget(group);
        self.dirty.remove(&group);
    }
}

/// Closed files.
impl<S: Storage> Store<S> {
    /// Tells the owner of files that are closed and were not announced yet.
    pub(super) fn announce_closed_of(&mut self, group: GroupId) {
        let state = self
            .groups
            .get_mut(&group)
            .expect("the caller looked it up");
        let Some(sealable) = state.first_sealable() else {
            return;
        };
        for segment in &mut state.segments[sealable..] {
            if segment.state == SegmentState::Closed && !segment.announced {
                segment.announced = true;
                self.events.push(Event::Closed {
                    group,
                    sequence: segment.sequence,
                    last: segment.last(),
                });
            }
        }
    }
}
