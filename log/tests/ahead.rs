//! Reading ahead of consumers: they get what they would get without it, and it holds nothing for long.

use std::time::Duration;

use crate::common::damage::{What, parts};
use crate::common::{GROUP, HALF_BYTES, Node, check_body, config, format, open_store_with};
use highwater_log::storage::{MemoryDisk, MemoryStorage, Storage};
use highwater_log::{
    Directory, Entry, EntryKind, Event, Expected, GroupConfig, GroupId, Read, ReadError,
    StoreConfig, Term, Ticket,
};
use highwater_record::{Budget, BufferPool, Offset};

/// Of each entry: so many that a read for one finds no other.
const BYTES: usize = 100_000;

const MEMORY: usize = 64 << 20;

fn without_cache() -> StoreConfig {
    StoreConfig {
        tail_cache_bytes: 0,
        ..config()
    }
}

/// A log of a few files, of ten entries each. Nobody is known to go on at the first entry of one.
struct Scene {
    node: Node,
    disk: MemoryDisk,
    budget: Budget,
}

impl Scene {
    fn empty(config: StoreConfig) -> Scene {
        let (disk, budget) = (MemoryDisk::new(), Budget::new(MEMORY));
        format(&disk);
        let mut storage = MemoryStorage::new(&disk);
        let directory = Directory::open(&mut storage, &Expected::default(), 1, HALF_BYTES).unwrap();
        let pool = BufferPool::new(budget.clone(), 4096);
        let (mut node, _) = open_store_with(storage, pool, config, &directory, &[]).unwrap();
        let files = GroupConfig {
            segment_bytes: 1 << 20,
            ..GroupConfig::default()
        };
        node.create_with(GROUP, files);
        Scene { node, disk, budget }
    }

    fn with(config: StoreConfig) -> Scene {
        let mut scene = Scene::empty(config);
        scene.append(40, 1);
        scene
    }

    fn new() -> Scene {
        Scene::with(without_cache())
    }

    fn append(&mut self, count: usize, term: u32) {
        for _ in 0..count {
            self.node.append_sized(GROUP, term, BYTES);
            self.node.settle();
        }
    }

    fn ask(&mut self, index: u64, ticket: u64) -> Read {
        let (offset, ticket) = (Offset((index - 1) * 10), Ticket(ticket));
        let read = self.node.store.read_in_turn(GROUP, offset, 1, ticket);
        read.unwrap()
    }

    /// Consumes an entry, and says whether that was without a wait for the disk.
    fn is_at_hand(&mut self, index: u64) -> bool {
        let read = self.ask(index, index);
        let is_at_hand = matches!(read, Read::Ready(_));
        let entry = &self.node.finish(read, Ticket(index)).unwrap()[0];
        assert_eq!(entry.id.index.0, index);
        check_body(entry);
        self.node.settle();
        is_at_hand
    }

    /// Has an entry read that nobody has asked for.
    fn read_up_to(&mut self, index: u64) {
        self.is_at_hand(index - 2);
        self.is_at_hand(index - 1);
        assert_eq!(self.reads_ahead(), 1);
    }

    /// Has the read of an entry begun, and not ended.
    fn begin_to_read(&mut self, index: u64) {
        self.is_at_hand(index - 2);
        assert!(matches!(self.ask(index - 1, 0), Read::Pending));
        let is_done = |event: &Event| matches!(event, Event::ReadDone { .. });
        while !self.node.events.iter().any(is_done) {
            self.node.turn();
            self.node.store.wait();
        }
        assert_eq!(self.reads_ahead(), 1);
    }

    /// How many entries are given to who has room for three.
    fn fetch_three(&mut self, index: u64) -> usize {
        let entries = self
            .node
            .fetch(GROUP, Offset((index - 1) * 10), 7 * BYTES / 2);
        self.node.settle();
        entries.unwrap().len()
    }

    fn reads_ahead(&self) -> u64 {
        self.node.store.counters().reads_ahead
    }

    /// In entries.
    fn read_from_disk(&self) -> u64 {
        self.node.store.counters().direct_bytes / BYTES as u64
    }

    fn spoil(&mut self, index: u64) {
        self.node.idle();
        let is_it = |what| matches!(what, What::Body { index: of, .. } if of == index);
        let part = parts(&self.disk).into_iter().find(|it| is_it(it.what));
        let part = part.unwrap();
        self.disk
            .flip_bit(&part.path, part.bytes.start * 8)
            .unwrap();
    }
}

#[test]
fn who_reads_on_waits_twice_and_has_each_entry_read_once() {
    let mut scene = Scene::new();
    let waited: Vec<u64> = (1..=40).filter(|&it| !scene.is_at_hand(it)).collect();
    assert_eq!(waited, [1, 2]);
    assert_eq!(scene.read_from_disk(), 40);
}

#[test]
fn nothing_is_read_ahead_of_who_jumps_or_reads_by_index() {
    let mut scene = Scene::new();
    for index in [30, 3, 17, 15] {
        scene.is_at_hand(index);
    }
    scene.node.read_all(GROUP);
    assert_eq!(scene.reads_ahead(), 0);
}

#[test]
fn nothing_is_read_ahead_of_who_takes_two_reads_for_one_fetch() {
    let mut scene = Scene::new();
    for (offset, max_bytes) in [(100, 3 * BYTES / 2), (110, BYTES / 2)] {
        scene.node.fetch(GROUP, Offset(offset), max_bytes).unwrap();
    }
    assert_eq!(scene.reads_ahead(), 0);
}

#[test]
fn nothing_is_read_ahead_of_who_has_searched_for_a_time() {
    let mut scene = Scene::new();
    let found = scene.node.search(GROUP, 0).unwrap().unwrap();
    scene.is_at_hand(found);
    assert_eq!(scene.reads_ahead(), 0);
}

#[test]
fn nothing_is_read_ahead_of_who_is_slow_until_it_speeds_up() {
    let mut scene = Scene::new();
    for index in 1..=5 {
        scene.node.now += Duration::from_secs(6);
        scene.node.settle();
        scene.is_at_hand(index);
    }
    assert_eq!(scene.read_from_disk(), 5);
    assert_eq!([6, 7].map(|it| scene.is_at_hand(it)), [false, true]);
}

#[test]
fn one_read_is_made_ahead_at_first_and_two_once_that_was_wanted() {
    let mut scene = Scene::new();
    scene.read_up_to(3);
    assert_eq!(scene.read_from_disk(), 3);
    scene.is_at_hand(3);
    assert_eq!(scene.read_from_disk(), 5);
}

#[test]
fn what_an_answer_had_no_room_for_is_still_at_hand() {
    let mut scene = Scene::new();
    scene.read_up_to(3);
    assert_eq!([3, 4, 4, 5].map(|it| scene.is_at_hand(it)), [true; 4]);
}

#[test]
fn who_asks_for_what_is_being_read_has_it_read_once_and_so_has_the_next_one() {
    let mut scene = Scene::new();
    scene.begin_to_read(39);
    for (ticket, read) in [1, 2].map(|ticket| (Ticket(ticket), scene.ask(39, ticket))) {
        assert!(matches!(read, Read::Pending));
        assert_eq!(scene.node.finish(read, ticket).unwrap()[0].id.index.0, 39);
    }
    assert_eq!(
        scene.read_from_disk(),
        5,
        "37 to 40, and one for the second"
    );
}

#[test]
fn who_is_a_little_further_takes_nothing_from_who_is_read_ahead_of() {
    let mut scene = Scene::new();
    scene.read_up_to(3);
    assert_eq!(
        [3, 5, 4, 5].map(|it| scene.is_at_hand(it)),
        [true, false, true, true]
    );
}

#[test]
fn who_is_a_little_behind_takes_nothing_from_who_is_read_ahead_of() {
    let mut scene = Scene::new();
    let given = [1, 4, 7].map(|it| scene.fetch_three(it));
    assert_eq!(given, [3; 3]);
    assert_eq!([7, 10].map(|it| scene.is_at_hand(it)), [true; 2]);
}

#[test]
fn reads_ahead_grow_with_what_is_asked_as_far_as_there_is_room() {
    let given_with = |read_ahead_bytes| {
        let mut scene = Scene::with(StoreConfig {
            read_ahead_bytes,
            ..without_cache()
        });
        scene.read_up_to(3);
        [3, 4].map(|it| scene.fetch_three(it))
    };
    assert_eq!([4 * BYTES, 12 * BYTES].map(given_with), [[1, 1], [1, 3]]);
}

#[test]
fn what_the_tail_cache_has_is_not_read_ahead() {
    let mut scene = Scene::with(StoreConfig {
        tail_cache_bytes: 10 * BYTES,
        ..config()
    });
    for index in 1..=40 {
        scene.is_at_hand(index);
    }
    let cached = scene.node.store.counters().cache_hits;
    assert!((1..=10).contains(&cached));
    assert_eq!(scene.read_from_disk(), 40 - cached);
}

#[test]
fn what_was_read_of_another_group_is_not_given() {
    const OTHER: GroupId = GroupId(8);
    let mut scene = Scene::new();
    scene.node.create(OTHER);
    scene.node.promise(OTHER, 2);
    scene.node.append(OTHER, 2, 5);
    scene.node.settle();
    scene.read_up_to(3);
    assert_eq!(scene.node.consume(OTHER, 3).id.term, Term(2));
}

#[test]
fn what_was_cut_is_not_given() {
    for read_ahead in [Scene::read_up_to, Scene::begin_to_read] {
        let mut scene = Scene::new();
        read_ahead(&mut scene, 15);
        scene.node.promise(GROUP, 2);
        scene.node.cut(GROUP, 15);
        scene.append(3, 2);
        assert_eq!(scene.node.consume(GROUP, 15).id.term, Term(2));
    }
}

#[test]
fn who_waits_for_a_read_ahead_is_told_of_a_cut() {
    let mut scene = Scene::new();
    scene.begin_to_read(15);
    let read = scene.ask(15, 1);
    scene.node.cut(GROUP, 15);
    let found = scene.node.finish(read, Ticket(1));
    assert!(matches!(found, Err(ReadError::Cut)), "{found:?}");
}

#[test]
fn damage_ahead_is_told_to_who_gets_there_and_not_before() {
    let mut scene = Scene::new();
    scene.spoil(5);
    for index in 1..5 {
        scene.is_at_hand(index);
    }
    let found = scene.node.fetch(GROUP, Offset(40), 1);
    assert!(matches!(found, Err(ReadError::Quarantined { .. })));
    assert_eq!(scene.node.alarms().len(), 1);
    scene.is_at_hand(6);
}

#[test]
fn what_nobody_comes_for_is_let_go() {
    let mut scene = Scene::new();
    scene.node.idle();
    scene.read_up_to(3);
    scene.node.now = scene.node.store.next_deadline().unwrap();
    assert!(scene.node.now < Duration::from_secs(10));
    scene.node.settle();
    assert!(!scene.is_at_hand(3));
}

#[test]
fn what_is_asked_for_in_time_is_kept() {
    let mut scene = Scene::new();
    scene.read_up_to(3);
    for index in 3..8 {
        scene.node.now += Duration::from_secs(3);
        scene.node.settle();
        assert!(scene.is_at_hand(index));
    }
}

#[test]
fn memory_that_is_short_is_left_to_others() {
    let mut scene = Scene::new();
    scene.read_up_to(3);
    let others = scene.budget.charge(MEMORY / 8 * 5).unwrap();
    scene.node.settle();
    let before = scene.read_from_disk();
    assert_eq!([3, 4, 5].map(|it| scene.is_at_hand(it)), [false; 3]);
    assert_eq!(scene.read_from_disk() - before, 3);
    drop(others);
    assert_eq!([6, 7].map(|it| scene.is_at_hand(it)), [false, true]);
}

#[test]
fn no_more_is_read_ahead_than_there_may_be() {
    // Each asks for a byte, and is brought whole entries. There is room for two and a half readers.
    let mut scene = Scene::with(StoreConfig {
        read_ahead_bytes: 3 * 5 * BYTES / 2,
        ..without_cache()
    });
    let readers = [3, 13, 23];
    for index in readers.into_iter().flat_map(|it| it - 2..it) {
        scene.is_at_hand(index);
    }
    assert_eq!(readers.map(|it| scene.is_at_hand(it)), [true, true, false]);
}

#[test]
fn entries_that_grow_on_the_way_are_not_read_ahead_beyond_that() {
    let mut scene = Scene::with(StoreConfig {
        read_ahead_bytes: 3 * 3 * BYTES,
        ..without_cache()
    });
    for bytes in [2 * BYTES, 4 * BYTES, BYTES] {
        scene.node.append_sized(GROUP, 1, bytes);
        scene.node.settle();
    }
    let waited: Vec<u64> = (35..=42).filter(|&it| !scene.is_at_hand(it)).collect();
    assert_eq!(waited, [35, 36, 42]);
}

#[test]
fn an_entry_that_would_pass_half_of_the_budget_is_not_read_ahead() {
    let reads_ahead_with = |left| {
        let mut scene = Scene::new();
        let others = MEMORY / 2 - scene.budget.used() - left;
        let _others = scene.budget.charge(others).unwrap();
        scene.is_at_hand(1);
        scene.is_at_hand(2);
        scene.reads_ahead()
    };
    assert_eq!([BYTES - 1, 2 * BYTES].map(reads_ahead_with), [0, 1]);
}

/// Entries of all sizes, some of them without offsets.
fn motley(rng: &mut fastrand::Rng) -> (Scene, Vec<Entry>) {
    let mut scene = Scene::empty(StoreConfig {
        map_sealed: rng.bool(),
        ..without_cache()
    });
    for _ in 0..200 {
        let bytes = rng.usize(..150_000) >> rng.u32(..12);
        let mut entry = scene.node.next_entry(GROUP, 1, bytes);
        if rng.u8(..4) == 0 {
            (entry.kind, entry.offset_span) = (EntryKind::Control, 0);
        }
        let write = scene.node.write_id();
        scene.node.store.append(GROUP, write, &[entry]).unwrap();
        scene.node.settle();
    }
    scene.node.commit_and_seal(GROUP);
    let all = scene.node.read_all(GROUP);
    (scene, all)
}

#[test]
fn consumers_that_meet_and_go_back_get_what_they_ask_for() {
    for seed in 0..10 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut scene, all) = motley(&mut rng);
        let end = all.last().unwrap().end_offset();
        let mut consumers = [Offset::ZERO; 3];
        for _ in 0..300 {
            let (offset, max_bytes) = (&mut consumers[rng.usize(..3)], rng.usize(..300_000));
            let entries = scene.node.fetch(GROUP, *offset, max_bytes).unwrap();
            let expected = all.iter().skip_while(|it| it.end_offset() <= *offset);
            let is_right = entries.iter().zip(expected).all(|(a, b)| a.id == b.id);
            assert!(is_right, "seed {seed}");
            let bytes: usize = entries.iter().map(|it| it.body.len()).sum();
            assert!(entries.len() == 1 || bytes <= max_bytes, "seed {seed}");
            let back = if rng.bool() { 0 } else { rng.u64(..25) };
            let next = entries.last().unwrap().end_offset().0.saturating_sub(back);
            *offset = Offset(next % end.0);
        }
        assert!(scene.reads_ahead() > 0, "seed {seed}");
    }
}

#[test]
fn what_a_read_takes_of_the_pool_is_known_beforehand() {
    let (mut direct, mut mapped) = (0, 0);
    for seed in 0..10 {
        let (mut scene, all) = motley(&mut fastrand::Rng::with_seed(seed));
        // Backwards, so that nothing is read ahead.
        for entry in all.iter().rev().filter(|it| it.kind == EntryKind::Data) {
            let known = scene.node.store.bytes_to_read(GROUP, entry.base_offset);
            let before = scene.node.store.storage().counters().bytes_read;
            scene.node.fetch(GROUP, entry.base_offset, 1).unwrap();
            let read = scene.node.store.storage().counters().bytes_read - before;
            if known == 0 {
                assert_eq!(read, 0, "seed {seed}");
                mapped += 1;
            } else {
                let likely = entry.body.len()..256 << 10;
                assert!(likely.contains(&known), "seed {seed}: {known}");
                // What lies before the entry may take reads of its own, which are let go. All are of whole blocks.
                let most = 2 * known as u64 + 6 * 4096;
                assert!((1..=most).contains(&read), "seed {seed}: {read}, {known}");
                direct += 1;
            }
        }
    }
    assert!(direct > 0 && mapped > 0);
}
