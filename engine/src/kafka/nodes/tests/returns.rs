//! Nodes come back, and the controller's group has no leader.

use std::time::Duration;

use crate::kafka::nodes::{Nodes, Shape};
use crate::{NodeId, Timing};

const PAIRS: [[u32; 2]; 6] = [[1, 2], [2, 1], [1, 3], [3, 1], [2, 3], [3, 2]];

/// Long enough for timeouts to pass, and for journals to tell of commits.
const A_WHILE: Duration = Duration::from_secs(5);

fn three_without(killed: impl IntoIterator<Item = u32>) -> Nodes {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 2,
        auto_create: false,
    });
    nodes.run_for(A_WHILE);
    killed.into_iter().for_each(|id| nodes.kill(NodeId(id)));
    nodes
}

#[track_caller]
fn start_without_a_timeout(nodes: &mut Nodes, started: &[u32]) {
    let begun = nodes.now;
    started.iter().for_each(|&id| nodes.start(NodeId(id)));
    nodes.run_until("all are registered", Nodes::is_ready);
    let (took, timeout) = (nodes.now - begun, Timing::default().election_timeout_min);
    assert!(took < timeout / 2, "{started:?}: {took:?}");
}

#[test]
fn any_quorum_that_is_started_together_elects_at_once() {
    start_without_a_timeout(&mut three_without(1..=3), &[1, 2, 3]);
    for pair in PAIRS {
        start_without_a_timeout(&mut three_without(1..=3), &pair);
    }
}

#[test]
fn who_completes_a_quorum_does_not_split_the_votes_with_one_that_has_waited() {
    for [early, late] in PAIRS {
        let survived = three_without((1..=3).filter(|&it| it != early));
        let mut started = three_without(1..=3);
        started.start(NodeId(early));
        for mut nodes in [survived, started] {
            nodes.run_for(A_WHILE);
            start_without_a_timeout(&mut nodes, &[late]);
        }
    }
}

#[test]
fn who_comes_back_to_a_leader_does_not_depose_it() {
    for id in 1..=3 {
        let mut nodes = three_without([id]);
        nodes.run_for(A_WHILE);
        let leader = nodes.desk(NodeId(id % 3 + 1)).controller_leader();
        start_without_a_timeout(&mut nodes, &[id]);
        assert_eq!(nodes.desk(NodeId(id)).controller_leader(), leader);
    }
}
