//! Reads that take their time: while one is under way its file is sealed, or closed because too
//! many are open. What is whole is read, and nothing stays open behind it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::{GROUP, Node, check_body, config, format, open_disk, open_with, small_files};
use highwater_log::storage::{
    Completion, Counters, FileId, MemoryDisk, MemoryStorage, Op, Output, Storage, Token,
};
use highwater_log::{
    Entry, Event, GroupConfig, GroupId, LogIndex, Read, ReadError, Snapshot, StoreConfig, Ticket,
};
use highwater_record::{Buffer, Offset};

/// So large that a read of it takes two steps.
const LARGE: usize = 8_500_000;

const OTHER: GroupId = GroupId(8);

/// A storage that delays one operation: an open does not begin before it is released, anything
/// else does not complete.
struct Slow {
    inner: MemoryStorage,
    /// How many operations pass before one is held.
    passing: Option<usize>,
    /// An open that has not begun.
    waiting: Option<(Token, Op)>,
    /// What has begun and may not complete.
    held: Option<Token>,
    completed: Option<Completion>,
    open: BTreeSet<FileId>,
    /// Of each window of a mapping that was asked for, whether that was beside writes.
    windows_beside_writes: Vec<bool>,
    /// What direct reads have asked for.
    read_bytes: usize,
    waits: u64,
}

impl Slow {
    fn new(disk: &MemoryDisk) -> Slow {
        Slow {
            inner: MemoryStorage::new(disk),
            passing: None,
            waiting: None,
            held: None,
            completed: None,
            open: BTreeSet::new(),
            windows_beside_writes: Vec::new(),
            read_bytes: 0,
            waits: 0,
        }
    }

    fn holds(&self) -> bool {
        self.waiting.is_some() || self.completed.is_some()
    }

    fn release(&mut self) {
        self.held = None;
        if let Some((token, op)) = self.waiting.take() {
            self.inner.submit(token, op);
        }
    }
}

impl Storage for Slow {
    fn alignment(&self) -> usize {
        self.inner.alignment()
    }

    fn submit(&mut self, token: Token, op: Op) {
        if let Op::Close { file } = op {
            assert!(self.open.remove(&file), "closed twice");
        }
        if let Op::Populate { beside_writes, .. } = op {
            self.windows_beside_writes.push(beside_writes);
        }
        if let Op::Read { len, .. } = op {
            self.read_bytes += len;
        }
        match self.passing {
            Some(0) => {
                self.passing = None;
                if matches!(op, Op::Open { .. }) {
                    self.waiting = Some((token, op));
                    return;
                }
                self.held = Some(token);
            }
            Some(left) => self.passing = Some(left - 1),
            None => {}
        }
        self.inner.submit(token, op);
    }

    fn flush(&mut self) {
        self.inner.flush();
    }

    fn poll(&mut self, out: &mut Vec<Completion>) {
        let mut completions = Vec::new();
        self.inner.poll(&mut completions);
        if self.held.is_none() {
            out.extend(self.completed.take());
        }
        for completion in completions {
            if let Ok(Output::Opened { file, .. }) = completion.result {
                self.open.insert(file);
            }
            if Some(completion.token) == self.held {
                self.completed = Some(completion);
            } else {
                out.push(completion);
            }
        }
    }

    fn wait(&mut self) {
        self.waits += 1;
        self.inner.wait();
    }

    fn in_flight(&self) -> usize {
        let held = usize::from(self.waiting.is_some()) + usize::from(self.completed.is_some());
        self.inner.in_flight() + held
    }

    fn counters(&self) -> Counters {
        self.inner.counters()
    }
}

/// Two groups whose first files are full and closed, and none of them open.
fn closed_files() -> MemoryDisk {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    for group in [GROUP, OTHER] {
        node.create_with(group, small_files());
        for _ in 0..2 {
            node.append_sized(group, 1, LARGE);
            node.settle();
        }
    }
    drop(node);
    disk
}

fn open(disk: &MemoryDisk, config: StoreConfig) -> Node<Slow> {
    let (node, recovered) = open_with(Slow::new(disk), config).unwrap();
    assert_eq!(recovered.alarms, []);
    node
}

fn start_read(node: &mut Node<Slow>, group: GroupId, ticket: u64) {
    let read = node.store.read(group, LogIndex(1), 1, Ticket(ticket));
    assert!(matches!(read, Ok(Read::Pending)));
}

/// Turns until the held operation has come as far as it may.
fn turn_until_held(node: &mut Node<Slow>) {
    for _ in 0..10 {
        node.turn();
        if node.store.storage().holds() {
            return;
        }
    }
    panic!("nothing is held");
}

/// Asks for the seal of all files that are closed.
fn seal_all(node: &mut Node<Slow>) {
    for group in [GROUP, OTHER] {
        let last = node.last(group).index;
        node.store.commit(group, last);
    }
    for event in std::mem::take(&mut node.events) {
        if let Event::Closed {
            group, sequence, ..
        } = event
        {
            let snapshot = Snapshot {
                at: node.last(group).index,
                state: Buffer::from(b"state".to_vec()),
            };
            node.store.seal(group, sequence, snapshot).unwrap();
        }
    }
}

fn turn_until_sealed(node: &mut Node<Slow>) {
    let files = node.store.counters().files_sealed;
    for _ in 0..100 {
        node.turn();
        if node.store.counters().files_sealed > files {
            return;
        }
    }
    panic!("nothing is sealed");
}

fn take_read(node: &mut Node<Slow>, ticket: u64) -> Result<Vec<Entry>, ReadError> {
    let is_it = |event: &Event| matches!(event, Event::ReadDone { ticket: of, .. } if *of == Ticket(ticket));
    let at = node.events.iter().position(is_it).expect("the read ends");
    match node.events.swap_remove(at) {
        Event::ReadDone { result, .. } => result,
        _ => unreachable!(),
    }
}

fn check_read(node: &mut Node<Slow>, ticket: u64) {
    let entries = take_read(node, ticket).unwrap();
    assert_eq!(entries[0].id.index, LogIndex(1));
    check_body(&entries[0]);
    assert_eq!(node.alarms(), Vec::<String>::new());
}

/// What a read does one after the other: opening, and two steps of reading.
const STEPS: usize = 3;

#[test]
fn a_read_goes_on_while_its_file_is_sealed() {
    let disk = closed_files();
    for held in 0..STEPS {
        let copy = disk.fork();
        let mut node = open(&copy, config());
        node.settle();
        let before = node.store.storage().open.len();
        node.store.storage_mut().passing = Some(held);
        start_read(&mut node, GROUP, 1);
        turn_until_held(&mut node);
        seal_all(&mut node);
        turn_until_sealed(&mut node);
        node.store.storage_mut().release();
        node.settle();
        check_read(&mut node, 1);
        // It may have been left open for the next read, but no more than that.
        let after = node.store.storage().open.len();
        assert!(after <= before + 1, "{} stay open", after - before);
        assert_eq!(node.read(GROUP, 1, 1).unwrap()[0].id.index, LogIndex(1));
    }
}

#[test]
fn reads_that_open_the_same_file_at_the_same_time_all_read_it() {
    let disk = closed_files();
    let mut node = open(&disk, config());
    node.settle();
    let before = node.store.storage().open.len();
    for ticket in 1..=3 {
        start_read(&mut node, GROUP, ticket);
    }
    node.settle();
    for ticket in 1..=3 {
        check_read(&mut node, ticket);
    }
    assert_eq!(node.store.storage().open.len(), before + 1);
}

#[test]
fn a_read_and_a_seal_that_open_the_same_file_do_not_disturb_each_other() {
    let disk = closed_files();
    for seal_first in [true, false] {
        let copy = disk.fork();
        let mut node = open(&copy, config());
        node.turn();
        if seal_first {
            seal_all(&mut node);
            node.store.flush(node.now);
        }
        start_read(&mut node, GROUP, 1);
        if !seal_first {
            seal_all(&mut node);
        }
        node.settle();
        check_read(&mut node, 1);
        assert!(node.store.counters().files_sealed > 0);
    }
}

#[test]
fn a_read_goes_on_while_its_file_is_one_too_many() {
    let disk = closed_files();
    let few = StoreConfig {
        open_files_max: 1,
        ..config()
    };
    let mut node = open(&disk, few.clone());
    node.settle();
    seal_all(&mut node);
    node.settle();
    drop(node);
    for held in 1..STEPS {
        let mut node = open(&disk, few.clone());
        node.settle();
        let before = node.store.storage().open.len();
        node.store.storage_mut().passing = Some(held);
        start_read(&mut node, GROUP, 1);
        turn_until_held(&mut node);
        start_read(&mut node, OTHER, 2);
        for _ in 0..10 {
            node.turn();
        }
        check_read(&mut node, 2);
        node.store.storage_mut().release();
        node.settle();
        check_read(&mut node, 1);
        assert_eq!(node.store.storage().open.len(), before + 1);
    }
}

#[test]
fn mappings_are_read_a_little_at_a_time_while_writes_go_on() {
    let disk = closed_files();
    let mapped = StoreConfig {
        map_sealed: true,
        ..config()
    };
    let mut node = open(&disk, mapped);
    node.settle();
    seal_all(&mut node);
    node.settle();
    let read = |node: &mut Node<Slow>| {
        start_read(node, GROUP, 1);
        node.settle();
        check_read(node, 1);
        std::mem::take(&mut node.store.storage_mut().windows_beside_writes)
    };
    assert_eq!(
        read(&mut node),
        [false; 2],
        "nothing was written in this life"
    );
    node.append_sized(OTHER, 1, 100);
    node.settle();
    assert_eq!(read(&mut node), [true; 2], "whichever group is written to");
    // The last write is followed by one that says that it is durable.
    for _ in 0..2 {
        node.now += Duration::from_secs(1);
        node.settle();
    }
    assert_eq!(read(&mut node), [false; 2], "nobody writes any more");
}

const MIB: usize = 1 << 20;

/// So many entries of this size, none of them in memory.
fn on_disk(count: usize, size: usize, config: StoreConfig) -> Node<Slow> {
    let disk = MemoryDisk::new();
    format(&disk);
    let config = StoreConfig {
        tail_cache_bytes: 0,
        ..config
    };
    let mut node = open(&disk, config);
    let files = GroupConfig {
        segment_bytes: 20 << 20,
        ..GroupConfig::default()
    };
    node.create_with(GROUP, files);
    node.create(OTHER);
    for _ in 0..count {
        node.append_sized(GROUP, 1, size);
        node.settle();
    }
    node
}

/// With the turns that reads ask for: without those it would be a stall.
fn rest_for_10_s(node: &mut Node<Slow>) {
    let end = node.now + Duration::from_secs(10);
    while node.now < end {
        node.now = node.store.read_deadline().unwrap_or(end);
        node.settle();
    }
}

fn read_all(node: &mut Node<Slow>, max_bytes: usize) {
    let mut next = 1;
    while next <= node.last(GROUP).index.0 {
        let entries = node.read(GROUP, next, max_bytes).unwrap();
        entries.iter().for_each(check_body);
        next = entries.last().unwrap().id.index.0 + 1;
    }
}

#[test]
fn who_reads_a_log_through_has_the_disk_read_it_once() {
    for size in [100_000, 700_000, MIB] {
        let mut node = on_disk(12, size, config());
        for max_bytes in [1, MIB, 2 * MIB, 8 * MIB] {
            node.store.storage_mut().read_bytes = 0;
            read_all(&mut node, max_bytes);
            let percent = node.store.storage().read_bytes * 100 / (12 * size);
            assert!(
                (100..115).contains(&percent),
                "{percent} % of entries of {size} by {max_bytes}"
            );
        }
    }
}

/// Three entries in a large file that is sealed and may be mapped, long after the last write.
fn with_a_large_file() -> Node<Slow> {
    let mapped = StoreConfig {
        map_sealed: true,
        ..config()
    };
    let mut node = on_disk(3, 6 * MIB, mapped);
    node.now += GroupConfig::default().segment_age;
    node.append_sized(GROUP, 1, 100);
    node.settle();
    seal_all(&mut node);
    node.now += Duration::from_secs(10);
    node.settle();
    node
}

/// Consumes an entry, and says whether any has come from a mapping so far.
fn maps(node: &mut Node<Slow>, index: u64) -> bool {
    check_body(&node.consume(GROUP, index));
    node.store.counters().mapped_bytes > 0
}

#[test]
fn a_large_file_is_mapped_for_its_second_consumer() {
    let mut node = with_a_large_file();
    // The first one asks again for what its answer had no room for.
    let mapped = [1, 2, 2, 3].map(|index| maps(&mut node, index));
    assert_eq!(mapped, [false; 4]);
    // The last entry was read ahead, and counts all the same.
    assert!(maps(&mut node, 2));
}

#[test]
fn followers_that_catch_up_leave_a_large_file_unmapped_for_its_first_consumer() {
    let mut node = with_a_large_file();
    for index in [2, 3, 1, 2, 3] {
        check_body(&node.read(GROUP, index, 1).unwrap()[0]);
    }
    let mapped = [1, 2, 3].map(|index| maps(&mut node, index));
    assert_eq!(mapped, [false; 3]);
}

/// Of so many entries of 256 KiB in a sealed file, how many each consumer has from a mapping. The others it has directly.
fn mapped_for_each<const CONSUMERS: usize>(
    entries: u64,
    beside_writes: [bool; CONSUMERS],
) -> [u64; CONSUMERS] {
    const BYTES: usize = 256 << 10;
    let mapped = StoreConfig {
        map_sealed: true,
        ..config()
    };
    // Nobody reads the first entry. It makes the file long enough for all.
    let mut node = on_disk(1, 6 * MIB, mapped);
    for _ in 0..entries {
        node.append_sized(GROUP, 1, BYTES);
        node.settle();
    }
    node.now += GroupConfig::default().segment_age;
    node.append_sized(GROUP, 1, 100);
    node.settle();
    seal_all(&mut node);
    beside_writes.map(|beside_writes| {
        rest_for_10_s(&mut node);
        if beside_writes {
            node.append_sized(OTHER, 1, 100);
            node.settle();
        }
        let before = node.store.counters().mapped_bytes;
        (2..=entries + 1).for_each(|index| check_body(&node.consume(GROUP, index)));
        (node.store.counters().mapped_bytes - before) / BYTES as u64
    })
}

#[test]
fn beside_writes_a_large_file_comes_into_memory_by_and_by() {
    let mapped = mapped_for_each(48, [true; 14]);
    assert_eq!((mapped[0], mapped[1], mapped[13]), (0, 48 / 8, 48));
    let direct: u64 = mapped[1..].iter().map(|it| 48 - it).sum();
    assert_eq!(direct / 48, 7, "{mapped:?}");
}

#[test]
fn without_writes_a_large_file_comes_into_memory_at_once_and_is_read_there_beside_them() {
    assert_eq!(mapped_for_each(48, [false, false, true]), [0, 48, 48]);
    assert_eq!(
        mapped_for_each(48, [true, true, false, true]),
        [0, 6, 48, 48]
    );
}

#[test]
fn a_small_file_is_mapped_for_everybody() {
    assert_eq!(mapped_for_each(16, [true; 2]), [16; 2]);
}

/// Two reads in turn behind a write that has taken long: the first is done, the second waits.
fn behind_a_slow_write(config: StoreConfig) -> Node<Slow> {
    // Three files, since retention keeps the last one that is sealed.
    let mut node = on_disk(48, MIB, config);
    seal_all(&mut node);
    node.append_sized(OTHER, 1, 100);
    node.settle();
    node.append_sized(OTHER, 1, 100);
    node.store.flush(node.now);
    node.now += Duration::from_millis(500);
    node.settle();
    for ticket in [101, 102] {
        let read = node
            .store
            .read_in_turn(GROUP, Offset::ZERO, 4 * MIB, Ticket(ticket));
        assert!(matches!(read, Ok(Read::Pending)));
    }
    node.settle();
    assert_eq!(take_read(&mut node, 101).unwrap().len(), 1, "a piece");
    let is_read = |event: &Event| matches!(event, Event::ReadDone { .. });
    assert!(!node.events.iter().any(is_read));
    node
}

#[test]
fn consumers_give_way_to_writes_that_queue_and_followers_do_not() {
    let mut node = behind_a_slow_write(config());
    read_all(&mut node, MIB);
    let due = node.store.next_deadline().unwrap();
    assert!(due <= node.now + Duration::from_millis(8), "128 MiB/s");
    node.now = due;
    node.settle();
    check_read(&mut node, 102);
}

/// The counts of reads ahead, and of all that were spaced, when the first consumer has gone on.
fn after_a_further_piece(max_bytes: usize) -> (u64, u64) {
    let mut node = behind_a_slow_write(config());
    let store = &mut node.store;
    let read = store.read_in_turn(GROUP, Offset(10), max_bytes, Ticket(103));
    assert!(matches!(read, Ok(Read::Pending)));
    while let Some(due) = node.store.read_deadline() {
        node.now = due;
        node.settle();
    }
    assert_eq!(take_read(&mut node, 103).unwrap().len(), 1, "a piece");
    let counters = node.store.counters();
    (counters.reads_ahead, counters.spaced_reads)
}

#[test]
fn a_further_piece_of_one_fetch_has_nothing_read_ahead() {
    assert_eq!(after_a_further_piece(3 * MIB), (0, 3));
}

#[test]
fn reads_ahead_give_way_to_writes_too() {
    assert_eq!(after_a_further_piece(4 * MIB), (1, 4));
}

/// After how many ticks a consumer's read is done, if what `begin` asks of the disk takes so many.
fn ticks_until_read(begin: fn(&mut Node<Slow>), takes: u32) -> u32 {
    const TICK: Duration = Duration::from_micros(100);
    let mut node = behind_a_slow_write(StoreConfig {
        replay_bytes_per_second: 0,
        ..config()
    });
    node.store.storage_mut().passing = Some(0);
    begin(&mut node);
    turn_until_held(&mut node);
    let is_it = |event: &Event| matches!(event, Event::ReadDone { ticket, .. } if ticket.0 == 102);
    let ticks = (0..2_000).find(|&tick| {
        if tick == takes {
            node.store.storage_mut().release();
        }
        (0..4).for_each(|_| node.turn());
        node.now += TICK;
        node.events.iter().any(is_it)
    });
    ticks.expect("no consumer is held for so long")
}

#[test]
fn a_consumer_waits_for_a_pause_of_the_disk_but_not_for_long() {
    let write = |node: &mut Node<Slow>| _ = node.append_sized(OTHER, 1, 100);
    let read = |node: &mut Node<Slow>| start_read(node, GROUP, 1);
    for begin in [write, read] {
        let at_rest = ticks_until_read(begin, 0);
        assert!(at_rest > 0, "it is spaced");
        assert_eq!(ticks_until_read(begin, 2 * at_rest), 2 * at_rest);
        assert!(ticks_until_read(begin, u32::MAX) < 6 * at_rest);
    }
}

const MS: Duration = Duration::from_millis(1);

/// A store whose writes take no time, with 16 MiB in a file.
fn to_be_stalled(replay_mib: u64) -> Node<Slow> {
    let config = StoreConfig {
        replay_bytes_per_second: replay_mib << 20,
        read_ahead_bytes: 0,
        ..config()
    };
    let mut node = on_disk(16, MIB, config);
    // What has filled it is forgotten, and so raises no floor.
    node.now += 100_000 * MS;
    node
}

fn write_a_little(node: &mut Node<Slow>) {
    node.append_sized(OTHER, 1, 100);
    node.settle();
}

#[test]
fn writes_go_on_for_a_second_after_the_last() {
    let mut node = to_be_stalled(128);
    write_a_little(&mut node);
    for (later, expected) in [(900 * MS, true), (200 * MS, false)] {
        node.now += later;
        node.settle();
        assert_eq!(node.store.writes_go_on(), expected);
    }
}

/// How many entries of a MiB are read in 40 ms, if each takes 1 ms at least.
fn read_for_40_ms(node: &mut Node<Slow>, by: fn(&mut Node<Slow>)) -> usize {
    let (end, mut count) = (node.now + 40 * MS, 0);
    while node.now < end {
        by(node);
        let is_read = |event: &Event| matches!(event, Event::ReadDone { .. });
        let begun = node.now;
        node.settle();
        while node.now < begun + MS || !node.events.iter().any(is_read) {
            node.now += MS / 10;
            node.settle();
        }
        check_read(node, 1);
        count += 1;
    }
    count
}

fn consumer(node: &mut Node<Slow>) {
    let read = node.store.read_in_turn(GROUP, Offset::ZERO, MIB, Ticket(1));
    assert!(matches!(read, Ok(Read::Pending)));
}

fn follower(node: &mut Node<Slow>) {
    let read = node.store.read(GROUP, LogIndex(1), MIB, Ticket(1));
    assert!(matches!(read, Ok(Read::Pending)));
}

/// What is read in 40 ms behind a stall of 100 ms, of 40 before it.
fn behind_a_stall(node: &mut Node<Slow>, by: fn(&mut Node<Slow>)) -> usize {
    assert_eq!(read_for_40_ms(node, by), 40);
    node.now += 100 * MS;
    node.settle();
    read_for_40_ms(node, by)
}

#[test]
fn a_stall_beside_writes_halves_what_consumers_read_but_not_for_ever() {
    let mut node = to_be_stalled(128);
    write_a_little(&mut node);
    assert!((20..=26).contains(&behind_a_stall(&mut node, consumer)));
    assert_eq!(node.store.counters().read_stalls, 1);
    assert_eq!(read_for_40_ms(&mut node, follower), 40);
    rest_for_10_s(&mut node);
    write_a_little(&mut node);
    assert_eq!(read_for_40_ms(&mut node, consumer), 40);
    assert_eq!(node.store.counters().read_stalls, 1, "a rest is none");
}

/// A shard does, where `Node::turn` flushes first.
#[test]
fn a_stall_is_seen_by_who_polls_first() {
    let mut node = to_be_stalled(128);
    write_a_little(&mut node);
    read_for_40_ms(&mut node, consumer);
    node.store.poll(node.now + 6 * MS, &mut node.events);
    assert_eq!(node.store.counters().read_stalls, 1);
}

#[test]
fn a_stall_holds_no_consumer_below_the_floor() {
    let mut node = to_be_stalled(750);
    write_a_little(&mut node);
    assert!((29..=34).contains(&behind_a_stall(&mut node, consumer)));
}

#[test]
fn nobody_looks_for_stalls_without_writes_or_without_fast_consumers() {
    let looks = |replay_mib, writes, by| {
        let mut node = to_be_stalled(replay_mib);
        if writes {
            write_a_little(&mut node);
        }
        behind_a_stall(&mut node, by);
        let is_due = node.store.read_deadline() == Some(node.now + 2 * MS);
        (is_due, node.store.counters().read_stalls)
    };
    assert_eq!(looks(128, true, consumer), (true, 1));
    assert_eq!(looks(128, false, consumer), (false, 0));
    assert_eq!(looks(128, true, follower), (false, 0));
    assert_eq!(looks(2_000, true, consumer), (false, 0));
}

#[test]
fn a_read_whose_file_goes_before_its_turn_is_told_so() {
    for is_dropped in [true, false] {
        let mut node = behind_a_slow_write(config());
        if is_dropped {
            node.store.drop_group(GROUP).unwrap();
        } else {
            let end = node.store.end(GROUP).unwrap().offset;
            node.store.set_log_start(GROUP, end).unwrap();
        }
        node.idle();
        assert!(matches!(take_read(&mut node, 102), Err(ReadError::Cut)));
    }
}

#[test]
fn a_start_waits_for_many_groups_at_a_time_and_leaves_none_of_their_files_open() {
    let [few, many] = [1, 201].map(|groups| {
        let disk = MemoryDisk::new();
        format(&disk);
        let (mut node, _) = open_disk(&disk);
        for group in (1..=groups).map(GroupId) {
            node.create_with(group, small_files());
            node.append(group, 1, group.0 % 7);
        }
        node.idle();
        drop(node);
        let node = open(&disk, config());
        for group in (1..=groups).map(GroupId) {
            assert_eq!(node.last(group).index, LogIndex(group.0 % 7));
        }
        (node.store.storage().waits, node.store.storage().open.len())
    });
    assert!(many.0 - few.0 < 200, "{} waits", many.0);
    assert_eq!(many.1, few.1);
}

#[test]
fn who_reads_on_by_index_does_not_go_back_to_the_last_point() {
    let mut node = on_disk(600, 10_000, config());
    node.store.storage_mut().read_bytes = 0;
    read_all(&mut node, 100_000);
    let percent = node.store.storage().read_bytes * 100 / (600 * 10_000);
    assert!(percent < 120, "{percent} %");
}

#[test]
fn a_fetch_goes_on_where_a_search_or_a_fetch_has_stopped() {
    let from_the_disk = StoreConfig {
        read_ahead_bytes: 0,
        ..config()
    };
    let mut node = on_disk(600, 10_000, from_the_disk);
    for index in 500..504 {
        let time = i64::try_from(index).unwrap() * 1_000;
        node.store
            .offset_for_timestamp(GROUP, time, Ticket(0))
            .unwrap();
        node.settle();
        let mut offset = Offset((index - 1) * 10);
        for _ in 0..2 {
            let entries = node.fetch(GROUP, offset, 100_000).unwrap();
            assert!(entries.len() >= 9, "all that is read is of use");
            offset = entries.last().unwrap().end_offset();
        }
    }
}
