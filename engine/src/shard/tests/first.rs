//! A group's first election, while its replicas are still being made. `at_once` lets no time pass.

use super::cluster::Cluster;
use super::spare::at_once;
use super::{SECOND, node, produce, produced};
use crate::ops::{GroupId, Op};

#[test]
fn who_is_asked_before_the_others_have_the_group_leads_as_soon_as_one_has() {
    let (mut cluster, group) = (Cluster::new(3), GroupId(10));
    cluster.host_group(node(1), group);
    let asked = cluster.submit_to(1, group, produce("a"));
    cluster.host_group(node(2), group);
    at_once(&mut cluster);
    assert_eq!(produced(cluster.answer(asked)), 0);
}

/// As by a service that makes its topic and follows it, on every node.
#[test]
fn replicas_that_are_all_asked_at_about_the_same_time_elect_once() {
    const ROUNDS: u64 = 8;
    let mut cluster = Cluster::new(3);
    for case in 0..ROUNDS.pow(3) {
        let rounds = [0, 1, 2].map(|digit| case / ROUNDS.pow(digit) % ROUNDS);
        let (group, mut asked) = (GroupId(10 + case), Vec::new());
        cluster.host_everywhere(group);
        for round in 0..ROUNDS {
            for (number, _) in (1..).zip(rounds).filter(|&(_, at)| at == round) {
                asked.push(cluster.push_to(number, group, Op::Barrier));
            }
            cluster.round();
        }
        at_once(&mut cluster);
        let leads = |&&it: &&_| matches!(cluster.answer(it), Some(Ok(_)));
        assert_eq!(asked.iter().filter(leads).count(), 1, "{rounds:?}");
        let leaderships = (1..=3).map(|it| cluster.report(it).partitions.leaderships);
        assert_eq!(leaderships.sum::<u64>(), case + 1, "{rounds:?}");
    }
}

#[test]
fn who_has_given_way_campaigns_if_the_other_does_not_win() {
    let mut cluster = Cluster::new(3);
    cluster.run(2 * SECOND);
    cluster.stall(1, true);
    cluster.submit(1, produce("a"));
    cluster.cut(1);
    let asked = cluster.submit(2, produce("b"));
    cluster.run(SECOND / 5);
    assert_eq!(cluster.answer(asked), None);
    cluster.run(SECOND / 2);
    assert_eq!(produced(cluster.answer(asked)), 0);
}
