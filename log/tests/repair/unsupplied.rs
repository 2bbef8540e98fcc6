//! Holes that nobody fills.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Rot, rot, sealed_files};
use crate::common::{GROUP, Node, Recover, check_body, format, open_disk, small_files};
use highwater_log::storage::MemoryDisk;
use highwater_log::{Event, GroupId};
use highwater_record::Offset;

#[test]
fn every_group_has_its_turn() {
    let disk = MemoryDisk::new();
    format(&disk);
    let (mut node, _) = open_disk(&disk);
    for group in (1..=3).map(GroupId) {
        node.create(group);
        node.append(group, 1, 20);
    }
    node.idle();
    drop(node);
    for group in 1..=3 {
        let path = format!("groups/{group}/0000000001.log");
        disk.flip_bit(&path, 5_000 * 8).unwrap();
    }
    let (mut node, _) = open_disk(&disk);
    for _ in 0..60 {
        node.now += Duration::from_secs(1);
        node.settle();
    }
    let asking = node.events.iter().filter_map(|event| match event {
        Event::EntriesWanted { group, .. } => Some(group.0),
        _ => None,
    });
    assert_eq!(asking.collect::<BTreeSet<u64>>(), [1, 2, 3].into());
}

/// Entry 41 begins there.
const START: Offset = Offset(400);

/// Some turns, and after each what the power's failure would leave.
fn with_power_cuts(node: &mut Node, disk: &MemoryDisk, context: &str) {
    for turn in 0..30 {
        node.turn();
        let cut = disk.fork();
        cut.power_cut_by_chance(&mut fastrand::Rng::with_seed(turn));
        let (mut found, recovered) = open_disk(&cut);
        let quarantine = recovered.group(GROUP).quarantine.as_ref();
        assert!(
            quarantine.is_none_or(|it| !it.reaches_end),
            "{context}, turn {turn}"
        );
        (41..=60).for_each(|index| check_body(&found.read(GROUP, index, 1).unwrap()[0]));
    }
}

#[test]
fn the_power_may_fail_while_a_hole_goes_with_retention() {
    let healthy = sealed_files();
    for index in [1, 8, 9, 12, 30, 32, 33, 36] {
        let (disk, context) = (healthy.fork(), format!("entry {index}"));
        rot(&disk, index, Rot::Header);
        let (mut node, _) = open_disk(&disk);
        node.store.configure_group(GROUP, small_files()).unwrap();
        assert!(node.read(GROUP, index, 1).is_err());
        (0..20).for_each(|_| _ = node.append_sized(GROUP, 2, 7_000));
        while node.store.counters().repairs_given_up == 0 {
            node.now += Duration::from_secs(1);
            node.settle();
        }
        for _ in 0..2 {
            node.store.set_log_start(GROUP, START).unwrap();
            with_power_cuts(&mut node, &disk, &context);
            node.ask_for_seals(GROUP);
            with_power_cuts(&mut node, &disk, &context);
        }
        assert_eq!(node.store.quarantined(), 0, "{context}");
        drop(node);
        assert_eq!(open_disk(&disk).1.alarms, [], "{context}");
    }
}
