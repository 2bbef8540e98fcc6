//! A store in the hands of followers: all that they may do, at once, with crashes and rot, against a model.
//!
//! Each seed draws how often each step is taken, and leaves some out (Groce et al., "Swarm Testing", 2012): with
//! the same odds for all, crashes and bases would end most histories before they are long.

mod leaks;
mod peers;
mod replica;

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use fastrand::Rng;
use highwater_log::storage::{Faults, FaultyStorage, Keep, MemoryDisk, SECTOR};
use highwater_log::{
    Directory, Expected, GroupConfig, GroupId, OpenError, Recovered, SEGMENT_BYTES_MIN,
    StoreConfig, UNREADABLE_BYTES,
};
use highwater_record::{BufferPool, Charge};

use crate::common::{HALF_BYTES, config, format, open_store_with, pool, seeds};
use replica::{Node, Replica};

const STEPS: usize = 1_000;

/// How long anything is waited for.
const TURNS_MAX: usize = 10_000;

#[test]
fn on_a_sound_disk_all_answers_are_right_and_nobody_is_alarmed() {
    seeds(600).for_each(|seed| run(seed, 0, Errors::None));
}

#[test]
fn one_fault_is_noticed_or_harmless() {
    seeds(300).for_each(|seed| run(seed, 1, Errors::None));
}

#[test]
fn so_are_several() {
    seeds(300).for_each(|seed| run(seed, 4, Errors::None));
}

#[test]
fn f20_f21_what_fails_ends_the_store_and_costs_nothing() {
    seeds(150).for_each(|seed| run(seed, u32::from(seed % 3 == 0), Errors::Changes));
}

#[test]
fn f19_reads_that_fail_now_and_then_cost_nothing() {
    seeds(100).for_each(|seed| run(seed, 0, Errors::Reads));
}

#[test]
fn f16_nor_do_those_that_give_a_wrong_bit() {
    seeds(100).for_each(|seed| run(seed, 0, Errors::Bits));
}

#[test]
fn f19_a_bad_sector_stops_no_start_and_hides_no_end() {
    seeds(300).for_each(|seed| run(seed, 1 + 2 * u32::from(seed % 3 == 0), Errors::Sectors));
}

/// What goes wrong now and then, beside shortages. It leaves no mark on what is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Errors {
    None,
    /// Writes, syncs, and what is done with names.
    Changes,
    Reads,
    /// Reads succeed, with a wrong bit.
    Bits,
    /// Instead of rot, a sector cannot be read: for good, or in one start.
    Sectors,
}

impl Errors {
    fn draw(self, rng: &mut Rng) -> Faults {
        let mut sometimes = |rate| if rng.u8(..3) == 0 { rate } else { 0.0 };
        let mut faults = Faults {
            stall_rate: sometimes(0.05),
            no_space: sometimes(0.1),
            write_no_space: sometimes(0.03),
            no_resources: sometimes(0.05),
            stall: Duration::from_millis(200),
            delay_max: Duration::from_millis(rng.u64(..3) * 10),
            ..Faults::default()
        };
        let mut up_to = |rate: f64| rate / f64::from(1 << rng.u8(..8));
        match self {
            Errors::None | Errors::Sectors => {}
            Errors::Changes => {
                faults.write_error = up_to(0.025);
                faults.sync_error = up_to(0.05);
                faults.entry_error = up_to(0.05);
            }
            Errors::Reads => (faults.read_error, faults.map_error) = (up_to(0.2), up_to(0.2)),
            Errors::Bits => faults.read_flip = up_to(0.2),
        }
        faults
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Append,
    Elect,
    Follow,
    Base,
    Commit,
    Seal,
    Retain,
    Read,
    Finish,
    Remove,
    Wait,
    Turn,
    Crash,
    Rot,
    Lose,
    /// Others take nearly all memory, or give it back.
    Starve,
    /// The same of the disk.
    Fill,
}

/// The least and the most weight of each.
const ODDS: [(Step, usize, usize); 17] = [
    (Step::Append, 10, 60),
    (Step::Elect, 0, 30),
    (Step::Follow, 10, 80),
    (Step::Base, 0, 8),
    (Step::Commit, 2, 40),
    (Step::Seal, 1, 40),
    (Step::Retain, 0, 20),
    (Step::Read, 0, 60),
    (Step::Finish, 0, 10),
    (Step::Remove, 0, 1),
    (Step::Wait, 0, 10),
    (Step::Turn, 40, 200),
    (Step::Crash, 0, 12),
    (Step::Rot, 1, 2),
    (Step::Lose, 0, 1),
    (Step::Starve, 0, 4),
    (Step::Fill, 0, 4),
];

/// One history, in which up to so many sectors rot or files are lost.
fn run(seed: u64, rots: u32, errors: Errors) {
    println!("seed {seed}");
    let mut world = World::new(seed, rots, errors);
    let mut steps = Vec::new();
    for (step, least, most) in ODDS {
        let most = if world.rng.u8(..4) == 0 { least } else { most };
        steps.extend(std::iter::repeat_n(step, world.rng.usize(least..=most)));
    }
    let mut node = world.start();
    for _ in 0..STEPS {
        let step = *world.rng.choice(&steps).unwrap();
        node = world.step(node, step);
        node = world.restart_if_failed(node);
    }
    world.faults = Faults::default();
    world.end_shortages();
    // What is under way may still fail.
    node.now += Duration::from_secs(1);
    world.turn(&mut node);
    node = world.restart_if_failed(node);
    // Some damage to a file's front or footer only a start gets past.
    let is_healed = world.heal(&mut node);
    assert!(
        is_healed || (rots > 0 && node.store.counters().repairs_given_up > 50),
        "it is stuck"
    );
    if !is_healed || world.rng.bool() {
        node = world.crash(node);
        assert!(world.heal(&mut node), "it does not heal");
    }
    world.check_for_leaks(&mut node);
}

struct World {
    rng: Rng,
    disk: MemoryDisk,
    older: MemoryDisk,
    errors: Errors,
    faults: Faults,
    pool: BufferPool,
    /// What others have taken of its budget.
    others: Option<Charge>,
    config: StoreConfig,
    files: GroupConfig,
    /// Bodies have up to two to the power of this many bytes: some fit into no file that is made ahead.
    body_bits: u8,
    rots_max: u32,
    rots_left: u32,
    replicas: [Replica; 2],
}

impl World {
    fn new(seed: u64, rots_max: u32, errors: Errors) -> World {
        let mut rng = Rng::with_seed(seed);
        let disk = MemoryDisk::with_alignment(if rng.bool() { 512 } else { 4_096 });
        format(&disk);
        let faults = errors.draw(&mut rng);
        let files = GroupConfig {
            segment_bytes: SEGMENT_BYTES_MIN << rng.u8(..3),
            segment_age: Duration::from_millis(100 << rng.u8(..14)),
        };
        World {
            body_bits: rng.u8(10..=17),
            replicas: [1, 2].map(|it| Replica::new(GroupId(it))),
            older: disk.fork(),
            pool: pool(),
            others: None,
            config: config(),
            rng,
            disk,
            errors,
            faults,
            files,
            rots_max,
            rots_left: rots_max,
        }
    }

    fn start(&mut self) -> Node {
        self.older = self.disk.fork();
        let rng = &mut self.rng;
        self.config = StoreConfig {
            seed: rng.u64(..),
            tail_cache_bytes: 1 << rng.u8(10..20),
            tail_cache_idle: Some(Duration::from_millis(rng.u64(..2_000))),
            in_place_bytes: rng.usize(..20_000),
            writes_at_once: NonZeroU32::MIN.saturating_add(rng.u32(..2)),
            map_sealed: rng.bool(),
            open_files_max: rng.usize(1..6),
            open_groups_max: NonZeroUsize::MIN.saturating_add(rng.usize(..3)),
            recycle_bytes: rng.u64(..3) * 300_000,
            shrink_bytes: 16 << rng.u8(10..14),
            scrub_bytes_per_second: rng.u64(..2) << 20,
            scrub_interval: Duration::from_secs(30),
            unreadable_bytes_max: UNREADABLE_BYTES * u64::from(self.errors == Errors::Sectors),
            ..config()
        };
        // A start meets them too. Not wrong bits: one in the last write passes for a torn tail, as rot there does.
        let faults = Faults {
            delay_max: Duration::ZERO,
            stall_rate: 0.0,
            read_flip: 0.0,
            ..self.faults
        };
        let (mut node, recovered) = self.open(faults).unwrap_or_else(|error| {
            assert!(matches!(error, OpenError::Storage(_)), "{error}");
            self.end_life();
            self.end_shortages();
            self.open(Faults::default()).unwrap()
        });
        for replica in &mut self.replicas {
            let group = replica.group;
            let alarm = recovered.alarms.iter().find(|it| it.group == Some(group));
            assert!(replica.rots > 0 || alarm.is_none(), "{alarm:?}");
            let found = recovered.groups.iter().find(|it| it.group == group);
            replica.restore(found);
            match found {
                Some(_) => node.store.configure_group(group, self.files).unwrap(),
                None => node.create_with(group, self.files),
            }
        }
        for group in recovered.groups.iter().map(|it| it.group) {
            if self.replicas.iter().all(|it| it.group != group) {
                node.store.drop_group(group).unwrap();
            }
        }
        node
    }

    fn open(&mut self, faults: Faults) -> Result<(Node, Recovered), OpenError> {
        let mut storage = FaultyStorage::new(&self.disk, faults, self.rng.u64(..));
        let directory = Directory::open(&mut storage, &Expected::default(), 1, HALF_BYTES)?;
        let (pool, config) = (self.pool.clone(), self.config.clone());
        open_store_with(storage, pool, config, &directory, &directory.groups())
    }

    fn step(&mut self, mut node: Node, step: Step) -> Node {
        let rng = &mut self.rng;
        let which = usize::from(rng.u8(..4) == 0);
        let replica = &mut self.replicas[which];
        match step {
            Step::Append => {
                let bits = rng.u8(8..=self.body_bits);
                for _ in 0..rng.u8(1..4) {
                    let bytes = rng.usize(..1 << bits);
                    replica.peers.append(rng, bytes);
                }
            }
            Step::Elect => replica.peers.elect(rng),
            Step::Follow => replica.follow(&mut node, (1 << rng.u8(..5)) - 1),
            Step::Base => replica.take_base(&mut node, rng),
            Step::Commit => {
                replica.peers.commit = rng.usize(replica.peers.commit..=replica.peers.log.len());
                replica.commit(&mut node);
            }
            Step::Seal => replica.seal(&mut node),
            Step::Retain => replica.retain(&mut node, (1 << rng.u8(..7)) - 1),
            Step::Read => replica.read(&mut node, rng),
            Step::Finish => _ = node.store.finish_files(replica.group),
            Step::Remove => self.replace(&mut node, which),
            Step::Wait => node.now += Duration::from_millis(1 << rng.u8(..14)),
            Step::Turn => (0..1 << rng.u8(..4)).for_each(|_| self.turn(&mut node)),
            Step::Starve => {
                let budget = self.pool.budget();
                let bytes = (budget.limit() - budget.used()).saturating_sub(1 << rng.u8(10..20));
                self.others = self.others.is_none().then(|| budget.charge(bytes).unwrap());
            }
            Step::Fill => {
                self.disk.set_capacity(u64::MAX);
                if rng.bool() {
                    let used = u64::MAX - self.disk.available();
                    self.disk.set_capacity(used + (1 << rng.u8(10..20)));
                }
            }
            Step::Crash => return self.crash(node),
            Step::Rot | Step::Lose if self.errors == Errors::Sectors => {
                return self.spoil_sector(node, which);
            }
            Step::Rot => {
                if let Some(path) = self.victim(&mut node, which, 0) {
                    self.rot(&path);
                }
            }
            // That the first file is gone looks like retention. Only a start judges the others.
            Step::Lose => {
                if let Some(path) = self.victim(&mut node, which, 1) {
                    drop(node);
                    self.disk.kill(|_| Keep::Nothing);
                    self.lose(&path);
                    return self.start();
                }
            }
        }
        node
    }

    /// Removes a group, and makes another.
    fn replace(&mut self, node: &mut Node, which: usize) {
        let replica = &mut self.replicas[which];
        node.store.drop_group(replica.group).unwrap();
        *replica = Replica::new(GroupId(replica.group.0 + 2));
        if self.errors == Errors::Sectors {
            replica.rots = self.rots_max - self.rots_left;
        }
        node.create_with(replica.group, self.files);
    }

    fn turn(&mut self, node: &mut Node) {
        let control = node.store.storage().control().clone();
        control.set_faults(self.faults.clone());
        let due = control.next_due().or(node.store.next_deadline());
        node.now = due
            .unwrap_or_default()
            .clamp(node.now, node.now + Duration::from_millis(100));
        control.set_now(node.now);
        node.turn();
        let counts = control.counts();
        for replica in &mut self.replicas {
            replica.is_misread |=
                counts.read_errors + counts.map_errors + counts.read_flips + counts.entry_errors
                    > 0;
        }
        if node.store.has_failed() {
            return;
        }
        for event in std::mem::take(&mut node.events) {
            for replica in &mut self.replicas {
                replica.handle(node, &event);
            }
        }
        self.replicas.iter().for_each(|it| it.check_epochs(node));
    }

    fn crash(&mut self, node: Node) -> Node {
        drop(node);
        self.end_life();
        self.start()
    }

    fn restart_if_failed(&mut self, node: Node) -> Node {
        if !node.store.has_failed() {
            return node;
        }
        let counts = node.store.storage().control().counts();
        let errors = counts.write_errors + counts.sync_errors + counts.entry_errors;
        assert!(errors > 0, "the store has failed: {:?}", node.events);
        self.crash(node)
    }

    fn end_shortages(&mut self) {
        self.others = None;
        self.disk.set_capacity(u64::MAX);
    }

    fn end_life(&mut self) {
        match self.rng.u8(..3) {
            0 => self.disk.kill(|_| Keep::Everything),
            _ => self.disk.power_cut_by_chance(&mut self.rng),
        }
    }

    /// A file to be damaged, but for so many of the lowest. First the journal is to vouch for all entries: rot in
    /// others may pass for a torn tail.
    fn victim(&mut self, node: &mut Node, which: usize, spared: usize) -> Option<String> {
        let left = self.rots_left.checked_sub(1)?;
        self.end_shortages();
        for turn in 0.. {
            if node.store.has_failed() {
                return None;
            }
            if node.store.push_positions() && self.replicas[which].is_persisted() {
                break;
            }
            assert!(turn < TURNS_MAX, "its writes do not end");
            self.turn(node);
        }
        if node.store.quarantined() > 0 {
            return None;
        }
        let files = self.files_of(which);
        let path = self.rng.choice(files.into_iter().skip(spared))?;
        self.replicas[which].rots += 1;
        self.rots_left = left;
        Some(path)
    }

    /// Unlike rot, it may hit anything at any moment: also the last write, right after a crash.
    fn spoil_sector(&mut self, node: Node, which: usize) -> Node {
        if self.rots_left == 0 {
            return node;
        }
        let node = self.rng.bool().then_some(node);
        if node.is_none() {
            self.end_life();
        }
        let files = self.files_of(which);
        let newest = files.into_iter().rev().take(1 << self.rng.u8(..4));
        let Some(path) = self.rng.choice(newest) else {
            return node.unwrap_or_else(|| self.start());
        };
        let bytes = self.disk.contents(&path).unwrap();
        let last = bytes.iter().rposition(|&it| it != 0).unwrap();
        let at = match self.rng.u8(..8) {
            0 => self.rng.usize(..2) * 4_096,
            1 => self.rng.usize(..bytes.len()),
            2 | 3 => last,
            _ => self.rng.usize(..=last),
        } as u64;
        self.disk.set_bad_sector(&path, at, true).unwrap();
        // A recycled file takes it to any group, also to a later one.
        self.replicas.iter_mut().for_each(|it| it.rots += 1);
        self.rots_left -= 1;
        node.unwrap_or_else(|| {
            let node = self.start();
            // Unless the start has removed the file.
            let _ = self.disk.set_bad_sector(&path, at, self.rng.bool());
            node
        })
    }

    fn files_of(&self, which: usize) -> Vec<String> {
        let folder = format!("groups/{}/", self.replicas[which].group);
        let mut files = self.disk.files();
        files.retain(|it| it.starts_with(&folder));
        files
    }

    /// A file is as it was at the last start, or cut short, or removed (F17, F18).
    fn lose(&mut self, path: &str) {
        let len = self.disk.contents(path).unwrap().len() as u64;
        let lost = match self.rng.u8(..3) {
            0 if self.older.contents(path).is_ok() => self.disk.roll_back(path, &self.older),
            1 => self
                .disk
                .resize_file(path, self.rng.u64(..=len) >> self.rng.u8(..4)),
            _ => self.disk.remove(path),
        };
        lost.unwrap();
    }

    /// A sector is lost, or gets what was meant for another, or a bit of it flips (F14 to F16).
    fn rot(&mut self, path: &str) {
        let bytes = self.disk.contents(path).unwrap();
        let written: Vec<usize> = (0..bytes.len()).filter(|&at| bytes[at] != 0).collect();
        // Identity, `begin` and what ends a file are few of its bytes, and matter most.
        let some = match self.rng.u8(..4) {
            0 => written.chunks(200).next(),
            1 => written.rchunks(200).next(),
            _ => Some(&written[..]),
        };
        let Some(&at) = self.rng.choice(some.unwrap_or_default()) else {
            return;
        };
        let sector = |at: usize| at - at % SECTOR;
        let len = |at: usize| SECTOR.min(bytes.len() - sector(at));
        let other = sector(*self.rng.choice(&written).unwrap());
        let damaged = match self.rng.u8(..4) {
            0 => self
                .disk
                .corrupt(path, sector(at) as u64, &vec![0; len(at)]),
            // A second copy of the frame that ends another hole keeps that from its repair (ARCHITECTURE.md).
            1 if self.rots_max == 1 => self.disk.corrupt(
                path,
                sector(at) as u64,
                &bytes[other..][..len(at.max(other))],
            ),
            _ => self.disk.flip_bit(path, at as u64 * 8),
        };
        damaged.unwrap();
    }

    /// Whether, without faults, all catch up, have their answers, are repaired, and get their files sealed.
    fn heal(&mut self, node: &mut Node) -> bool {
        for turn in 0..TURNS_MAX {
            let mut is_done = true;
            for replica in &mut self.replicas {
                // Only a write leaves a damaged file, or ends a quarantine.
                if turn % 500 == 0 {
                    replica.peers.append(&mut self.rng, 100);
                }
                replica.peers.commit = replica.peers.log.len();
                replica.follow(node, usize::MAX);
                replica.commit(node);
                replica.seal(node);
                is_done &= replica.is_done() && node.store.finish_files(replica.group);
            }
            if is_done && node.store.quarantined() == 0 {
                return true;
            }
            self.turn(node);
        }
        false
    }
}
