//! Files that nobody needs any more become new ones, and nothing of what they were is seen again
//! (P77).

use std::time::Duration;

use crate::common::{GROUP, Node, Recover, config, format, open_disk, open_with, small_files};
use highwater_log::storage::{Keep, MemoryDisk, MemoryStorage, Storage};
use highwater_log::{GroupConfig, GroupId, LogIndex, Retention, StoreConfig};

const OTHER: GroupId = GroupId(8);

fn recycling() -> StoreConfig {
    StoreConfig {
        recycle_bytes: 1 << 20,
        ..config()
    }
}

fn node_on(disk: &MemoryDisk, config: StoreConfig) -> Node {
    format(disk);
    let (mut node, _) = open_with(MemoryStorage::new(disk), config).unwrap();
    node.create_with(GROUP, small_files());
    node
}

pub(crate) fn fill<S: Storage>(node: &mut Node<S>, group: GroupId, entries: usize) {
    for _ in 0..entries {
        node.append_sized(group, 1, 10_000);
        node.settle();
    }
    node.commit_and_seal(group);
}

/// Lets go of all that may go.
pub(crate) fn retain_little<S: Storage>(node: &mut Node<S>) {
    let retention = Retention {
        bytes: Some(0),
        age_ms: None,
    };
    let start = node.store.retention_start(GROUP, &retention, 0).unwrap();
    node.store.set_log_start(GROUP, start).unwrap();
    node.settle();
}

/// A node that has let go of many files.
fn retired_on(disk: &MemoryDisk, config: StoreConfig) -> Node {
    let mut node = node_on(disk, config);
    fill(&mut node, GROUP, 60);
    retain_little(&mut node);
    node
}

fn reopened(disk: &MemoryDisk) -> Node {
    let (node, recovered) = open_with(MemoryStorage::new(disk), recycling()).unwrap();
    assert_eq!(recovered.alarms, []);
    node
}

#[test]
fn what_retention_frees_becomes_new_files() {
    let disk = MemoryDisk::new();
    let mut node = retired_on(&disk, recycling());
    assert_eq!(node.store.counters().files_unlinked, 0, "all are kept");
    fill(&mut node, GROUP, 60);
    assert!(node.store.counters().files_recycled >= 8);
    let all = node.read_all(GROUP).len();
    drop(node);
    assert_eq!(reopened(&disk).read_all(GROUP).len(), all);
    let left = disk.files();
    let spare = left.iter().find(|path| path.starts_with("prepare/"));
    assert_eq!(spare, None, "a start removes what it would not use");
}

#[test]
fn nothing_is_kept_where_nothing_may_be() {
    let disk = MemoryDisk::new();
    let none = StoreConfig {
        recycle_bytes: 0,
        ..config()
    };
    let mut node = retired_on(&disk, none);
    assert!(node.store.counters().files_unlinked >= 8);
    fill(&mut node, GROUP, 60);
    assert_eq!(node.store.counters().files_recycled, 0);
}

/// A disk may do nothing else while it discards what was in a file.
#[test]
fn files_of_many_groups_go_one_by_one_while_others_write() {
    const GROUPS: u64 = 30;
    let disk = MemoryDisk::new();
    let none = StoreConfig {
        recycle_bytes: 0,
        ..config()
    };
    let mut node = node_on(&disk, none);
    let dropped: Vec<GroupId> = (0..GROUPS).map(|number| GroupId(100 + number)).collect();
    for &group in &dropped {
        node.create_with(group, small_files());
        fill(&mut node, group, 1);
    }
    for &group in &dropped {
        node.store.drop_group(group).unwrap();
    }
    // Everything takes the disk 10 ms.
    for _ in 0..40 {
        node.append_sized(GROUP, 1, 100);
        node.store.flush(node.now);
        node.now += Duration::from_millis(10);
        node.store.poll(node.now, &mut Vec::new());
    }
    let gone = node.store.counters().files_unlinked;
    assert!((5..=12).contains(&gone), "{gone} files in 400 ms");
    node.now += Duration::from_secs(2);
    node.settle();
    assert!(
        node.store.counters().files_unlinked >= GROUPS,
        "nobody writes"
    );
    let left = disk.files();
    let left = left.iter().find(|path| path.starts_with("groups/1"));
    assert_eq!(left, None);
}

const PIECE: usize = 16 << 10;

fn shrinking(recycle_bytes: u64) -> StoreConfig {
    StoreConfig {
        recycle_bytes,
        shrink_bytes: PIECE as u64,
        ..config()
    }
}

/// Drops a group, beside one that writes so much in each of the first of 500 steps of the disk. Gives
/// by how much its longest file becomes shorter each time.
fn pieces(recycle_bytes: u64, write_bytes: usize, writes: usize) -> Vec<usize> {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, shrinking(recycle_bytes));
    node.create_with(OTHER, small_files());
    node.append_sized(OTHER, 1, 1 << 20);
    node.settle();
    node.store.drop_group(OTHER).unwrap();
    let len = || {
        let files = disk.files().into_iter();
        let its = files.filter(|it| it.starts_with("groups/8/") || it.contains(".spare"));
        its.map(|it| disk.contents(&it).unwrap().len()).max()
    };
    let mut lens = vec![len().unwrap()];
    for step in 0..500 {
        if step < writes {
            node.append_sized(GROUP, 1, write_bytes);
        }
        node.store.flush(node.now);
        node.now += Duration::from_millis(10);
        node.store.poll(node.now, &mut Vec::new());
        lens.push(len().unwrap_or(0));
    }
    assert_eq!(len(), None);
    lens.dedup();
    lens.windows(2).map(|it| it[0] - it[1]).collect()
}

#[test]
fn a_large_file_goes_in_pieces_and_its_rest_at_once_when_writes_have_ended() {
    let pieces = pieces(1, 100, 1);
    let small = pieces.iter().take_while(|&&it| it <= PIECE).count();
    // As many as find room in a second, with their pauses.
    assert!((20..30).contains(&small), "{pieces:?}");
    assert!(pieces[small] > 20 * PIECE, "{pieces:?}");
}

#[test]
fn files_go_faster_than_they_come() {
    // A piece and its pause take four steps.
    let pieces = pieces(1, 10_000, 200);
    assert!(
        (3..(1 << 20) / 40_000).contains(&pieces.len()),
        "{pieces:?}"
    );
}

/// A start would have to remove them all before it serves, and other groups' files would wait behind them.
#[test]
fn few_files_of_a_group_wait_to_be_cut_at_a_time() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, shrinking(1));
    fill(&mut node, GROUP, 100);
    node.store.drop_group(GROUP).unwrap();
    let waiting = (0..900).map(|_| {
        node.store.flush(node.now);
        node.now += Duration::from_millis(1);
        node.store.poll(node.now, &mut Vec::new());
        let files = disk.files().into_iter();
        files.filter(|it| it.starts_with("prepare/")).count()
    });
    assert!(matches!(waiting.max(), Some(1..=2)));
}

#[test]
fn no_file_is_cut_where_none_is_recycled() {
    assert!(pieces(0, 100, 1).iter().any(|&it| it > 50 * PIECE));
}

/// The files of both groups hold entries of the same indexes, terms and lengths: only the salt
/// tells what was written for whom.
#[test]
fn a_dropped_group_leaves_its_files_to_others_and_nothing_in_them() {
    let mut recycled = 0;
    for seed in 0..40 {
        let disk = MemoryDisk::new();
        let mut node = node_on(&disk, recycling());
        fill(&mut node, GROUP, 40);
        node.store.drop_group(GROUP).unwrap();
        node.settle();
        node.create_with(OTHER, small_files());
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut write = None;
        for _ in 0..rng.usize(1..30) {
            write = Some(node.append_sized(OTHER, 1, 10_000));
            if rng.bool() {
                node.turn();
            }
        }
        let persisted = write.is_some_and(|write| node.is_persisted(OTHER, write));
        let last = node.last(OTHER).index;
        recycled += node.store.counters().files_recycled;
        drop(node);
        disk.power_cut_by_chance(&mut rng);
        let mut node = reopened(&disk);
        if !node.store.groups().any(|group| group == OTHER) {
            assert!(!persisted, "seed {seed}");
            continue;
        }
        let found = node.read_all(OTHER).last().map(|entry| entry.id.index);
        let found = found.unwrap_or(LogIndex::ZERO);
        assert!(
            found <= last && (!persisted || found == last),
            "seed {seed}"
        );
        node.append_sized(OTHER, 1, 100);
        node.settle();
        node.commit_and_seal(OTHER);
        let entries = node.read_all(OTHER).len();
        drop(node);
        assert_eq!(
            reopened(&disk).read_all(OTHER).len(),
            entries,
            "seed {seed}"
        );
    }
    assert!(recycled > 20, "{recycled}");
}

#[test]
fn a_dropped_group_leaves_the_file_too_that_it_would_have_begun_next() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, recycling());
    fill(&mut node, GROUP, 20);
    let of_groups = |path: &String| path.starts_with("groups/") && path.ends_with(".log");
    let files = disk.files().iter().filter(|path| of_groups(path)).count();
    let begun = node.store.counters().files_begun;
    assert_eq!(files as u64, begun + 1, "one is ready");
    node.store.drop_group(GROUP).unwrap();
    node.settle();
    assert_eq!(spares(&disk), files);
    assert_eq!(node.store.counters().files_unlinked, 0);
}

/// Of the files that a dropped group leaves, the one that it has filled is neither the first nor the smallest.
#[test]
fn a_file_that_was_filled_is_taken_before_those_that_were_only_reserved() {
    let disk = MemoryDisk::new();
    let keeps_all = StoreConfig {
        recycle_bytes: 8 << 20,
        ..config()
    };
    let mut node = node_on(&disk, keeps_all);
    node.append(GROUP, 1, 1);
    let longer_files = GroupConfig {
        segment_bytes: 128 << 10,
        ..GroupConfig::default()
    };
    node.create_with(OTHER, longer_files);
    fill(&mut node, OTHER, 10);
    for dropped in [GROUP, OTHER] {
        node.store.drop_group(dropped).unwrap();
        node.settle();
    }
    // The second time, it was written in its life before.
    for group in [GroupId(9), GroupId(10)] {
        node.create(group);
        node.append(group, 1, 1);
        node.settle();
        let mut files = disk.files();
        files.retain(|path| path.starts_with("groups/") && path.ends_with(".log"));
        let contents = disk.contents(&files[0]).unwrap();
        assert!(contents.windows(9).any(|it| it == b"entry 10 "), "{group}");
        node.store.drop_group(group).unwrap();
        node.settle();
    }
}

#[test]
fn bytes_that_a_reader_holds_do_not_change() {
    let disk = MemoryDisk::new();
    let mapped = StoreConfig {
        map_sealed: true,
        tail_cache_bytes: 0,
        // One mapping is kept: the others are their readers' alone.
        open_files_max: 1,
        ..recycling()
    };
    let mut node = node_on(&disk, mapped);
    fill(&mut node, GROUP, 60);
    let held = node.read_all(GROUP);
    let before: Vec<Vec<u8>> = held.iter().map(|entry| entry.body.to_vec()).collect();
    retain_little(&mut node);
    fill(&mut node, GROUP, 60);
    assert!(!node.failed, "nothing was written that is mapped");
    assert_eq!(node.store.counters().files_recycled, 0);
    let after: Vec<Vec<u8>> = held.iter().map(|entry| entry.body.to_vec()).collect();
    assert_eq!(before, after);
    drop(held);
    retain_little(&mut node);
    fill(&mut node, GROUP, 60);
    assert!(node.store.counters().files_recycled > 0, "nobody reads now");
}

/// Sockets may have its pages, long after the last reader has let go of the mapping.
#[test]
fn a_large_file_that_was_mapped_is_not_used_again() {
    for map_sealed in [false, true] {
        let disk = MemoryDisk::new();
        let config = StoreConfig {
            map_sealed,
            tail_cache_bytes: 0,
            recycle_bytes: 1 << 30,
            ..config()
        };
        format(&disk);
        let (mut node, _) = open_with(MemoryStorage::new(&disk), config).unwrap();
        node.create(GROUP);
        for _ in 0..2 {
            node.append_sized(GROUP, 1, 9 << 20);
            node.settle();
        }
        node.now += GroupConfig::default().segment_age;
        fill(&mut node, GROUP, 1);
        for index in [1, 2, 1] {
            node.consume(GROUP, index);
        }
        node.store.drop_group(GROUP).unwrap();
        node.idle();
        let has_the_entry = |path: &String| {
            let contents = disk.contents(path).unwrap();
            contents.windows(8).any(|it| it == b"entry 1 ")
        };
        assert_eq!(disk.files().iter().any(has_the_entry), !map_sealed);
    }
}

#[test]
fn a_read_under_way_ends_well_and_keeps_its_file() {
    for map_sealed in [false, true] {
        let disk = MemoryDisk::new();
        let config = StoreConfig {
            map_sealed,
            tail_cache_bytes: 0,
            ..recycling()
        };
        let mut node = node_on(&disk, config);
        fill(&mut node, GROUP, 40);
        let ticket = highwater_log::Ticket(1);
        let read = node.store.read(GROUP, LogIndex(1), 1, ticket).unwrap();
        assert!(matches!(read, highwater_log::Read::Pending));
        retain_little(&mut node);
        fill(&mut node, GROUP, 12);
        assert!(!node.failed && node.alarms().is_empty());
        let files = node.store.counters();
        assert!(files.files_unlinked >= 1, "the one that is being read");
    }
}

fn spares(disk: &MemoryDisk) -> usize {
    let files = disk.files();
    files.iter().filter(|path| path.ends_with(".spare")).count()
}

/// Leaves so much room.
fn leave_room(disk: &MemoryDisk, bytes: usize) {
    let len = |path: &String| disk.contents(path).unwrap().len();
    let used: usize = disk.files().iter().map(len).sum();
    disk.set_capacity((used + bytes) as u64);
}

#[test]
fn what_is_kept_is_given_up_when_the_disk_is_full() {
    let disk = MemoryDisk::new();
    let mut node = retired_on(&disk, recycling());
    assert!(spares(&disk) >= 8);
    leave_room(&disk, 32 << 10);
    // Files of 64 KiB are of no use to a group that writes so large entries.
    let large = GroupConfig {
        segment_bytes: 1 << 20,
        ..small_files()
    };
    node.create_with(OTHER, large);
    node.append_sized(OTHER, 1, 300_000);
    for _ in 0..50 {
        node.turn();
    }
    assert_eq!(spares(&disk), 0);
    node.now += Duration::from_secs(1);
    node.settle();
    assert_eq!(node.read_all(OTHER).len(), 1);
}

#[test]
fn what_is_kept_is_given_up_when_room_is_asked_for_and_is_short() {
    let disk = MemoryDisk::new();
    let mut node = retired_on(&disk, recycling());
    leave_room(&disk, 2 << 20);
    node.store.reserve(GROUP, 10_000).unwrap();
    node.settle();
    assert!(spares(&disk) >= 8, "there is room for both");
    leave_room(&disk, 256 << 10);
    node.now += Duration::from_secs(2);
    node.settle();
    node.store.reserve(GROUP, 10_000).unwrap();
    node.settle();
    assert_eq!(spares(&disk), 0);
}

/// How many files a group has, and how long its last one is.
fn files_of(disk: &MemoryDisk, group: GroupId) -> (usize, usize) {
    let folder = format!("groups/{group}/");
    let files: Vec<String> = disk.files();
    let mut files: Vec<&String> = files.iter().filter(|at| at.starts_with(&folder)).collect();
    files.sort_unstable();
    let last = files
        .last()
        .map_or(0, |at| disk.contents(at).unwrap().len());
    (files.len(), last)
}

#[test]
fn an_idle_group_gives_up_its_next_file_when_the_disk_is_full() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, config());
    for _ in 0..4 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    let (files, _) = files_of(&disk, GROUP);
    assert_eq!(files, 2, "the next one is there");
    leave_room(&disk, 1 << 10);
    node.create_with(OTHER, small_files());
    let write = node.append_sized(OTHER, 1, 100);
    let mut files_after = |seconds| {
        node.now += Duration::from_secs(seconds);
        (0..50).for_each(|_| node.turn());
        files_of(&disk, GROUP).0
    };
    assert_eq!(files_after(9), 2, "it may write again soon");
    assert_eq!(files_after(2), 1);
    assert_eq!(files_after(1), 1, "nor is it made again");
    assert!(node.is_persisted(OTHER, write));
    disk.set_capacity(u64::MAX);
    fill(&mut node, GROUP, 20);
    drop(node);
    assert_eq!(reopened(&disk).read_all(GROUP).len(), 24);
}

/// The file that is made after one that was given up is not written yet when the power fails: had it the
/// next number but one, its `begin` would be taken for one that was lost.
#[test]
fn a_file_that_was_given_up_leaves_no_gap() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, config());
    for _ in 0..4 {
        node.append_sized(GROUP, 1, 10_000);
        node.settle();
    }
    leave_room(&disk, 1 << 10);
    node.create_with(OTHER, small_files());
    node.append_sized(OTHER, 1, 100);
    node.now += Duration::from_secs(12);
    (0..50).for_each(|_| node.turn());
    assert_eq!(files_of(&disk, GROUP).0, 1, "the next one was given up");
    disk.set_capacity(u64::MAX);
    node.append_sized(GROUP, 1, 100);
    node.now += Duration::from_secs(1);
    (0..50).for_each(|_| node.turn());
    assert_eq!(files_of(&disk, GROUP).0, 2, "there is one again");
    drop(node);
    disk.power_cut(|_| Keep::Nothing);
    let (mut node, recovered) = open_disk(&disk);
    assert_eq!(recovered.alarms, []);
    assert_eq!(node.read_all(GROUP).len(), 5);
}

#[test]
fn a_group_that_has_found_no_room_is_let_in_again_when_there_is_some() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, config());
    node.append_sized(GROUP, 1, 10_000);
    node.settle();
    leave_room(&disk, 0);
    node.append_sized(GROUP, 1, 10_000);
    (0..50).for_each(|_| node.turn());
    assert_eq!(
        files_of(&disk, GROUP).0,
        1,
        "there was no room for the next"
    );
    assert!(node.store.reserve(GROUP, 60_000).is_err());
    disk.set_capacity(u64::MAX);
    for _ in 0..10 {
        node.now += Duration::from_secs(1);
        (0..50).for_each(|_| node.turn());
    }
    node.store.reserve(GROUP, 60_000).unwrap();
}

#[test]
fn idle_groups_leave_a_busy_one_its_large_files() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, config());
    let large = GroupConfig {
        segment_bytes: 4 << 20,
        ..small_files()
    };
    for group in 0..500 {
        node.create_with(GroupId(100 + group), large);
    }
    node.create_with(OTHER, large);
    disk.set_capacity(64 << 20);
    for _ in 0..300 {
        node.store.reserve(OTHER, 10_000).unwrap();
        node.append_sized(OTHER, 1, 10_000);
        node.settle();
        node.now += Duration::from_millis(10);
    }
    let (files, last) = files_of(&disk, OTHER);
    assert!(files <= 5 && last >= 3 << 20, "{files} files, {last} bytes");
}

#[test]
fn a_spare_that_somebody_has_removed_or_cut_is_no_failure() {
    for cut in [None, Some(512), Some(4_096), Some(70_001)] {
        let disk = MemoryDisk::new();
        let mut node = retired_on(&disk, recycling());
        let files = disk.files();
        for path in files.iter().filter(|path| path.ends_with(".spare")) {
            match cut {
                Some(len) => disk.resize_file(path, len).unwrap(),
                None => disk.remove(path).unwrap(),
            }
        }
        fill(&mut node, GROUP, 60);
        assert!(!node.failed);
        assert_eq!(node.store.counters().files_recycled, 0);
    }
}

/// Entries in front of the recovered end of a torn write are good, and what the file was before
/// is no sign that anything was torn.
#[test]
fn bytes_of_an_earlier_life_are_nothing_torn() {
    let disk = MemoryDisk::new();
    let mut node = retired_on(&disk, recycling());
    // The first file behind was made ahead.
    fill(&mut node, GROUP, 20);
    assert!(node.store.counters().files_recycled > 1);
    drop(node);
    let (_, recovered) = open_with(MemoryStorage::new(&disk), recycling()).unwrap();
    assert!(recovered.group(GROUP).torn.is_none());
}

/// Fills a few files to their ends, and lets go of all that may go.
fn go_round(node: &mut Node) {
    for _ in 0..1_000 {
        node.append_sized(GROUP, 1, 100);
    }
    node.settle();
    node.commit_and_seal(GROUP);
    retain_little(node);
}

/// A file that is full grows by its footer. If it were filled to its new end the next time, it would be too
/// long for its group after that.
#[test]
fn files_that_are_filled_to_their_ends_go_round_for_ever() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, recycling());
    let files = |disk: &MemoryDisk| disk.files().len();
    (0..4).for_each(|_| go_round(&mut node));
    let (before, recycled) = (files(&disk), node.store.counters().files_recycled);
    (0..20).for_each(|_| go_round(&mut node));
    assert!(node.store.counters().files_recycled > recycled + 40);
    assert!(files(&disk) <= before + 1, "{before}: {:?}", disk.files());
    assert_eq!(node.store.counters().files_unlinked, 0);
    let all = node.read_all(GROUP).len();
    drop(node);
    disk.power_cut(|_| Keep::Nothing);
    assert_eq!(reopened(&disk).read_all(GROUP).len(), all);
}

#[test]
fn a_file_that_is_longer_than_it_is_filled_does_not_grow() {
    let disk = MemoryDisk::new();
    let mut node = node_on(&disk, recycling());
    let of = |segment_bytes| GroupConfig {
        segment_bytes,
        ..GroupConfig::default()
    };
    node.create_with(OTHER, of(72 << 10));
    node.append_sized(OTHER, 1, 100);
    node.settle();
    node.store.drop_group(OTHER).unwrap();
    node.settle();
    node.append_sized(GROUP, 1, 10_000);
    node.settle();
    assert_eq!(node.store.counters().files_recycled, 1);
    // To that length it would shrink.
    node.store.configure_group(GROUP, of(68 << 10)).unwrap();
    fill(&mut node, GROUP, 8);
    assert!(!node.failed);
    assert_eq!(node.store.counters().files_sealed, 1);
    drop(node);
    assert_eq!(reopened(&disk).read_all(GROUP).len(), 9);
}
