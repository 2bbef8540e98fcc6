//! Opening: recovery, in the order that makes it safe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use highwater_record::BufferPool;
use rustc_hash::FxHashMap;

use super::bookmarks::Bookmarks;
use super::descriptors::Permits;
use super::expiry::Expiring;
use super::pace::Spaced;
use super::readers::Readers;
use super::reading::Streams;
use super::scrub::Scrub;
use super::stalls::Stalls;
use super::tail::Tail;
use super::unlinks::Unlinks;
use super::{Recovered, Room, Store};
use crate::alarm::Alarm;
use crate::blocking::Blocking;
use crate::config::{SEGMENT_BYTES_MAX, StoreConfig};
use crate::directory::{Directory, journal_align};
use crate::error::OpenError;
use crate::event::Counters;
use crate::format::BLOCK;
use crate::format::journal::GroupRecord;
use crate::group::Group;
use crate::ids::GroupId;
use crate::journal::{Journal, JournalOf, UnitWrite};
use crate::paths;
use crate::prepare::Rate;
use crate::recovery::build::{RecoveredGroup, blank_record, build_group, describe};
use crate::recovery::driver::{
    GroupImage, Owner, read_groups, remove_group, sync_files, unlink_hidden,
};
use crate::storage::{FileId, Op, Storage};

impl<S: Storage> Store<S> {
    /// Opens the groups of one shard, and recovers them. Blocks; to be called at start only.
    ///
    /// In this order: everything is read; what was read is synced (recovered is not durable); a
    /// fresh checkpoint of the journal is made durable in both copies; the unlinking of hidden
    /// files and, by shard 0, the removal of dropped groups is finished. Only then anything is
    /// acted on.
    ///
    /// `pool` is where write buffers come from. Groups in the directory that no shard asks for
    /// are left alone: unknown is not garbage.
    ///
    /// The stores of a directory may be opened in any order, and at the same time.
    ///
    /// # Errors
    ///
    /// [`OpenError`]. Damage to groups' files is none: it is told by alarms and quarantine. So is
    /// what cannot be read of them, up to [`StoreConfig::unreadable_bytes_max`].
    pub fn open(
        storage: S,
        pool: BufferPool,
        config: StoreConfig,
        directory: &Directory,
        groups: &[GroupId],
    ) -> Result<(Store<S>, Recovered), OpenError> {
        Store::open_with(storage, pool, config, directory, groups, |_| {})
    }

    /// As [`open`](Store::open), for owners of many groups. `condense` gets each as soon as it is read, to
    /// let go of what it needs no more of its [`replay`](RecoveredGroup::replay), which takes some hundred
    /// bytes an entry. It must not act on what it sees: that is not durable yet.
    ///
    /// # Errors
    ///
    /// As [`open`](Store::open).
    pub fn open_with(
        mut storage: S,
        pool: BufferPool,
        config: StoreConfig,
        directory: &Directory,
        groups: &[GroupId],
        mut condense: impl FnMut(&mut RecoveredGroup),
    ) -> Result<(Store<S>, Recovered), OpenError> {
        let align = check_config(&config, &storage, &pool)?;
        let mut io = Blocking::new(&mut storage);
        let (mut opened, mut found) = (Vec::new(), Vec::new());
        let bad = config.unreadable_bytes_max;
        read_groups(&mut io, directory, groups, bad, |io, group, mut image| {
            let record = directory.records.get(&group).copied();
            let group = build_group(&image, record.unwrap_or_else(|| blank_record(group)));
            let mut described = describe(io, &group, &mut image)?;
            condense(&mut described);
            described.replay.shrink_to_fit();
            found.push(described);
            opened.push((group, image));
            Ok(())
        })?;
        sync_files(&mut io, opened.iter().map(|(it, image)| (it.id, image)))?;
        let journal = fresh_checkpoint(&mut io, &config, directory, &mut opened)?;
        let mut recovered = Recovered {
            groups: found,
            alarms: finish(&mut io, &mut opened)?,
        };
        if config.shard == 0 {
            for group in directory.half_removed() {
                remove_group(&mut io, group, &mut recovered.alarms)?;
            }
        }
        let now = Duration::ZERO;
        let groups: FxHashMap<GroupId, Box<Group>> = opened
            .into_iter()
            .map(|(group, _)| (group.id, Box::new(group)))
            .collect();
        let dirty: BTreeSet<GroupId> = groups.keys().copied().collect();
        let all = groups.values().map(Box::as_ref);
        let damaged =
            all.filter(|it| !it.damage.holes.is_empty() || !it.damage.suspects.is_empty());
        let damaged = damaged.map(|group| (group.id, now)).collect();
        let mut store = Store {
            storage,
            salts: fastrand::Rng::with_seed(config.seed),
            owner: Owner::of(directory),
            align,
            pool,
            commons: directory.commons.clone(),
            files: directory.commons.files(config.recycle_bytes),
            tail: Tail::new(config.tail_cache_bytes, &directory.commons.cached),
            expiring: Expiring::new(config.tail_cache_idle),
            permits: Permits::default(),
            config,
            groups,
            dirty,
            journal,
            idle: VecDeque::new(),
            idle_push_from: Duration::ZERO,
            waiting: FxHashMap::default(),
            refused: Vec::new(),
            actions: FxHashMap::default(),
            shared_syncs: BTreeMap::new(),
            next_token: 0,
            unflushed: false,
            jobs: BTreeMap::new(),
            next_job: 0,
            spaced: Spaced::new(),
            stalls: Stalls::default(),
            streams: Streams::default(),
            readers: Readers::default(),
            bookmarks: Bookmarks::default(),
            seals: BTreeMap::new(),
            repair: None,
            damaged,
            scrub: Scrub::default(),
            read_clock: 0,
            open_files_at_most: 0,
            room: Room::default(),
            writes_in_flight: 0,
            large_bytes_in_flight: 0,
            queued: VecDeque::new(),
            write_rate: Rate::default(),
            making: 0,
            to_zero: VecDeque::new(),
            zeroing: false,
            unlinks: Unlinks::default(),
            completions: Vec::new(),
            events: Vec::new(),
            failed: false,
            full_said: None,
            counters: Counters::default(),
            now,
        };
        let alarms = u64::try_from(recovered.alarms.len()).expect("a count fits into 64 bits");
        store.counters.alarms = alarms;
        store.announce_closed();
        Ok((store, recovered))
    }

    /// Tells the owner of files that were left unsealed by an earlier life.
    fn announce_closed(&mut self) {
        let mut groups: Vec<GroupId> = self.groups.keys().copied().collect();
        groups.sort_unstable();
        for group in groups {
            self.announce_closed_of(group);
        }
    }
}

fn check_config<S: Storage>(
    config: &StoreConfig,
    storage: &S,
    pool: &BufferPool,
) -> Result<usize, OpenError> {
    let align = storage.alignment();
    let invalid = |name, value: usize| {
        Err(OpenError::Config {
            name,
            value: u64::try_from(value).unwrap_or(u64::MAX),
        })
    };
    if !align.is_power_of_two() || !(512..=crate::format::BLOCK_MAX).contains(&align) {
        return invalid("alignment", align);
    }
    if pool.alignment() < align {
        return invalid("pool alignment", pool.alignment());
    }
    if config.open_files_max == 0 {
        return invalid("open_files_max", 0);
    }
    if config.reserve_bytes > SEGMENT_BYTES_MAX {
        return Err(OpenError::Config {
            name: "reserve_bytes",
            value: config.reserve_bytes,
        });
    }
    Ok(align)
}

/// Makes everything that was recovered durable in both copies of the shard's journal.
fn fresh_checkpoint<S: Storage>(
    io: &mut Blocking<'_, S>,
    config: &StoreConfig,
    directory: &Directory,
    opened: &mut [(Group, GroupImage)],
) -> Result<Journal, OpenError> {
    let state = directory.journals.get(&config.shard).copied();
    let state = state.ok_or(OpenError::Config {
        name: "shard",
        value: u64::from(config.shard),
    })?;
    let owned: BTreeSet<GroupId> = opened.iter().map(|(group, _)| group.id).collect();
    let of = JournalOf {
        shard: config.shard,
        incarnation: directory.identity().incarnation,
        align: journal_align(io.alignment()),
        promises_lost: directory.promises_lost(),
        state,
        foreign: directory.foreign(config.shard, &owned),
        elsewhere: directory.recorded_elsewhere(&owned),
    };
    let files = open_journal(io, config.shard)?;
    let mut journal = Journal::new(of, files);
    if opened.len() > journal.groups_max() {
        return Err(OpenError::JournalTooSmall {
            groups: directory.groups().len(),
            half_bytes: state.half_bytes,
        });
    }
    let records: Vec<GroupRecord> = opened
        .iter_mut()
        .map(|(group, _)| group.next_record())
        .collect();
    let UnitWrite { offset, data } = journal.checkpoint(Vec::new(), records);
    io.run_all(files.map(|file| Op::Write {
        file,
        offset,
        data: data.clone(),
    }))?;
    for _ in 0..journal.copies() {
        journal.copy_done();
    }
    Ok(journal)
}

fn open_journal<S: Storage>(
    io: &mut Blocking<'_, S>,
    shard: u32,
) -> Result<[FileId; 2], OpenError> {
    let first = io.open(&paths::journal(shard, 0), true)?.file;
    let second = io.open(&paths::journal(shard, 1), true)?.file;
    Ok([first, second])
}

fn finish<S: Storage>(
    io: &mut Blocking<'_, S>,
    opened: &mut [(Group, GroupImage)],
) -> Result<Vec<Alarm>, OpenError> {
    let mut alarms: Vec<Alarm> = Vec::new();
    for (group, image) in opened {
        if group.is_quarantined_to_end() {
            // What is hidden is kept until the replica has rejoined.
            for (file, verdict) in image.files.iter().zip(&image.verdict.files) {
                if *verdict == crate::recovery::classify::FileVerdict::Hidden {
                    group.damage.kept.push(file.sequence);
                }
            }
        } else {
            unlink_hidden(io, group.id, image)?;
        }
        alarms.append(&mut image.alarms);
    }
    Ok(alarms)
}

/// Where the first frame of a new file starts, on a disk with this alignment.
pub(super) fn first_frame(align: usize) -> u32 {
    u32::try_from(align.max(BLOCK)).expect("an alignment is at most 1 MiB")
}
