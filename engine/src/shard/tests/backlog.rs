//! F25: the disk of node 1, which leads, stands still.

use super::cluster::{BACKLOG_BYTES, Cluster};
use super::{SECOND, produce, produced};
use crate::Ticket;
use crate::ops::OpError;

fn stalled() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.stall(1, true);
    cluster
}

/// Followers commit as much as may wait for the leader's disk. Gives the produce behind that.
fn fill(cluster: &mut Cluster) -> Ticket {
    let value = "v".repeat(BACKLOG_BYTES / 2);
    for offset in 0..2 {
        assert_eq!(produced(cluster.ask(1, produce(&value))), offset);
    }
    let ticket = cluster.submit(1, produce("more"));
    assert_eq!(cluster.status(1).log_end_offset.0, 2);
    ticket
}

fn handovers(cluster: &Cluster) -> u64 {
    cluster.report(1).partitions.slow_disk_handovers
}

#[test]
fn f25_a_leader_whose_disk_holds_producers_up_hands_over() {
    let mut cluster = stalled();
    let ticket = fill(&mut cluster);
    cluster.run(2 * SECOND);
    let Some(Err(OpError::NotLeader { leader, .. })) = cluster.answer(ticket) else {
        panic!("{:?}", cluster.answer(ticket));
    };
    let leader = leader.unwrap().0;
    assert_eq!(produced(cluster.ask(leader, produce("more"))), 2);
    cluster.run(100 * SECOND);
    assert!(cluster.status(leader).is_leader);
    cluster.stall(1, false);
    cluster.run_until(|cluster| cluster.status(1).is_leader);
    assert_eq!(handovers(&cluster), 1);
}

#[test]
fn f25_a_leader_whose_disk_stands_still_hands_over_though_nobody_waits() {
    let mut cluster = stalled();
    assert_eq!(produced(cluster.ask(1, produce("a"))), 0);
    cluster.run(4 * SECOND);
    assert!(cluster.status(1).is_leader);
    cluster.run(2 * SECOND);
    assert!(cluster.status(2).is_leader || cluster.status(3).is_leader);
}

#[test]
fn a_hiccup_costs_no_leadership() {
    let mut cluster = stalled();
    let ticket = fill(&mut cluster);
    cluster.stall(1, false);
    cluster.run(10 * SECOND);
    assert_eq!(produced(cluster.answer(ticket)), 2);
    assert_eq!(handovers(&cluster), 0);
}

#[test]
fn a_disk_that_is_always_a_little_behind_costs_none() {
    let mut cluster = stalled();
    for offset in 0..60 {
        assert_eq!(produced(cluster.ask(1, produce("a"))), offset);
        cluster.run(SECOND / 4);
        if offset > 0 {
            cluster.stall(1, false);
            cluster.round();
            cluster.stall(1, true);
        }
    }
    assert_eq!(handovers(&cluster), 0);
}

#[test]
fn disks_that_stand_still_together_cost_none() {
    let mut cluster = stalled();
    cluster.stall(2, true);
    cluster.stall(3, true);
    cluster.submit(1, produce("a"));
    cluster.run(20 * SECOND);
    assert_eq!(handovers(&cluster), 0);
}
