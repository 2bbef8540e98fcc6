//! Leadership goes back to the replica that was placed first: to node 1 here.

use highwater_consensus::LogIndex;

use super::cluster::{Cluster, GROUP};
use super::{SECOND, node, produce, produced};
use crate::ops::Op;
use crate::peer::Section;

fn given_back(cluster: &Cluster) -> u64 {
    let of = |number| cluster.report(number).partitions.leaderships_given_back;
    (1..=3).map(of).sum()
}

/// Node 1 fails, and node 2 leads.
fn fail(cluster: &mut Cluster) {
    cluster.cut(1);
    if cluster.run_until_led_by_other(1) != 2 {
        cluster.ask(3, Op::Transfer { to: Some(node(2)) });
        cluster.run(SECOND);
    }
    let answer = cluster.ask(2, produce("meanwhile"));
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

#[test]
fn a_node_that_is_back_leads_again_what_it_led() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    fail(&mut cluster);
    cluster.run(60 * SECOND);
    assert!(cluster.status(2).is_leader, "nobody is there to take it");
    cluster.mend(1);
    cluster.restart(1);
    cluster.run(31 * SECOND);
    assert!(cluster.status(1).is_leader);
    assert_eq!(given_back(&cluster), 1);
    assert_eq!(produced(cluster.ask(1, produce("again"))), 1);
    cluster.run(300 * SECOND);
    assert_eq!(given_back(&cluster), 1, "it stays there");
}

#[test]
fn a_node_that_does_not_keep_it_waits_longer_each_time() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for patience in [30, 60, 120] {
        fail(&mut cluster);
        cluster.mend(1);
        cluster.restart(1);
        cluster.run((patience - 5) * SECOND);
        assert!(cluster.status(2).is_leader, "{patience} s are not over");
        cluster.run(10 * SECOND);
        assert!(cluster.status(1).is_leader, "{patience} s are over");
    }
}

#[test]
fn a_replica_whose_repair_only_pauses_is_not_given_it() {
    let mut cluster = Cluster::new(3);
    assert_eq!(produced(cluster.ask(2, produce("a"))), 0);
    let wanted = Section::Wanted {
        group: GROUP,
        from: LogIndex(1),
        last: LogIndex(1),
        max_bytes: 1,
    };
    cluster.forge(1, 2, &wanted);
    cluster.run(200 * SECOND);
    assert_eq!(given_back(&cluster), 0);
    cluster.run(80 * SECOND);
    assert_eq!(given_back(&cluster), 1);
}

#[test]
fn whoever_is_asked_first_leads_for_a_while_only() {
    let mut cluster = Cluster::new(3);
    assert_eq!(produced(cluster.ask(2, produce("a"))), 0);
    cluster.run(20 * SECOND);
    assert!(cluster.status(2).is_leader);
    cluster.run(20 * SECOND);
    assert!(cluster.status(1).is_leader);
}
