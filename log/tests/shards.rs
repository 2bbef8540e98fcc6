//! Each shard has a journal of its own, with the promises of its groups; those of groups that move
//! to another shard move with them.

use crate::common::power::PowerFails;
use crate::common::{GROUP, Node, format};
use crate::removal::{open, open_shards};
use highwater_log::storage::{Keep, MemoryDisk};
use highwater_log::{GroupId, Term};

/// A half of a test's journal has room for 959 groups.
#[test]
fn a_node_with_as_many_groups_as_its_shards_take_starts_again() {
    let disk = MemoryDisk::new();
    format(&disk);
    let groups = || (1..=1_200).map(GroupId);
    let mut life = open(&disk, 2);
    groups().for_each(|group| life.node(group).create(group));
    life.nodes.iter_mut().for_each(Node::settle);
    drop(life);
    for _ in 0..3 {
        let life = open(&disk, 2);
        assert_eq!(life.alarms, []);
        assert!(groups().all(|group| life.has(group)));
    }
}

/// Starts, and dies at a step of that. Whether it has started.
fn dies_at(disk: &MemoryDisk, shards: u32, step: usize) -> bool {
    let power = PowerFails::new(disk, step);
    open_shards(shards, || power.beside(disk)).is_ok()
}

/// The number of shards has grown. What a start finds then may be there, and not be durable yet: no
/// journal may leave out a promise because another one has it.
#[test]
fn a_promise_that_moves_to_another_journal_survives_a_kill_and_a_power_cut() {
    let disk = MemoryDisk::new();
    format(&disk);
    let mut life = open(&disk, 1);
    let node = life.node(GROUP);
    node.create(GROUP);
    node.promise(GROUP, 5);
    node.settle();
    drop(life);
    for killed_at in 0.. {
        let killed = disk.fork();
        let has_started = dies_at(&killed, 2, killed_at);
        killed.kill(|_| Keep::Everything);
        starts_with_power_cuts(&killed, &format!("killed at {killed_at}"));
        if has_started {
            return;
        }
    }
}

fn starts_with_power_cuts(disk: &MemoryDisk, context: &str) {
    for cut_at in 0.. {
        let cut = disk.fork();
        let has_started = dies_at(&cut, 2, cut_at);
        cut.power_cut(|_| Keep::Nothing);
        let hard = open(&cut, 2).node(GROUP).store.hard_state(GROUP);
        let term = hard.map(|it| it.term);
        assert_eq!(term, Ok(Term(5)), "{context}, cut at {cut_at}");
        if has_started {
            return;
        }
    }
}

#[test]
fn a_start_with_more_shards_that_was_interrupted_can_be_taken_back() {
    let disk = MemoryDisk::new();
    format(&disk);
    drop(open(&disk, 1));
    for killed_at in 0.. {
        let killed = disk.fork();
        let has_started = dies_at(&killed, 2, killed_at);
        killed.kill(|_| Keep::Everything);
        drop(open(&killed, 1));
        if has_started {
            // A journal that no shard has any more is mended too.
            killed.remove("journal/0001-b").unwrap();
            drop(open(&killed, 1));
            return assert_eq!(open(&killed, 1).alarms, []);
        }
    }
}
