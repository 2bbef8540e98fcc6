//! What clients are told while the network is cut, and no link has ended.

use super::*;

const MISSED_WITHIN: Duration = Duration::from_millis(1_700);

fn three_with_a_topic() -> Nodes {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 2,
        auto_create: true,
    });
    told_by(&mut nodes, 1, 0);
    nodes.run_for(2 * MISSED_WITHIN);
    nodes
}

fn told_by(nodes: &mut Nodes, node: i32, shard: u16) -> MetadataResponse {
    let client = nodes.connect(node.cast_unsigned(), shard);
    nodes.ask(client, &metadata(&["t"]), 12)
}

fn links_of(node: i32) -> Vec<[u32; 2]> {
    (1..=3).map(|peer| [node.cast_unsigned(), peer]).collect()
}

/// Each node leads a partition then. The fourth stays unused.
fn write_to_three(nodes: &mut Nodes) {
    for (partition, leader) in (0..3).zip(leaders(&told_by(nodes, 1, 0))) {
        let client = nodes.connect(leader.cast_unsigned(), 0);
        nodes.produce(
            client,
            "t",
            partition,
            &batch(nodes.wall_ms(), &["x"], None),
        );
    }
}

fn brokers(told: &MetadataResponse) -> Vec<i32> {
    told.brokers.iter().map(|it| it.node_id.0).collect()
}

fn leaders(told: &MetadataResponse) -> Vec<i32> {
    let partitions = told.topics[0].partitions.iter();
    partitions.map(|it| it.leader_id.0).collect()
}

/// Nobody leads its partitions, so no beats are missed, and two of the nodes have nothing to say to each other.
#[test]
fn an_unused_topic_is_not_left_to_a_silent_node() {
    for (silent, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        let mut nodes = three_with_a_topic();
        for (cut, live) in [(links_of(silent), &others[..]), (Vec::new(), &[1, 2, 3])] {
            nodes.cut = cut;
            nodes.run_for(MISSED_WITHIN);
            for (node, shard) in others.into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
                let told = told_by(&mut nodes, node, shard);
                assert_eq!(brokers(&told), live);
                assert!(leaders(&told).iter().all(|it| live.contains(it)));
            }
        }
    }
}

#[test]
fn a_leader_is_left_out_only_when_its_successor_has_been_named_for_a_while() {
    for do_links_end in [false, true] {
        let mut nodes = three_with_a_topic();
        write_to_three(&mut nodes);
        match do_links_end {
            true => nodes.kill(NodeId(3)),
            false => nodes.cut = links_of(3),
        }
        nodes.run_for(2 * MISSED_WITHIN);
        let told = told_by(&mut nodes, 1, 1);
        assert!(leaders(&told).iter().all(|it| [1, 2].contains(it)));
        assert_eq!(brokers(&told), [1, 2, 3]);
        // Our client learns by this that it waits in vain.
        let client = nodes.connect(1, 1);
        assert_eq!(brokers(&nodes.ask(client, &metadata(&[]), 12)), [1, 2]);
        nodes.run_for(2 * MISSED_WITHIN);
        assert_eq!(brokers(&told_by(&mut nodes, 1, 1)), [1, 2]);
    }
}

#[test]
fn a_node_that_is_cut_off_sends_its_clients_to_the_others() {
    for alone in 1..=3_i32 {
        let mut nodes = three_with_a_topic();
        write_to_three(&mut nodes);
        nodes.cut = links_of(alone);
        nodes.run_for(MISSED_WITHIN);
        let told = told_by(&mut nodes, alone, 1);
        assert_eq!(brokers(&told), [1, 2, 3]);
        assert!(![-1, alone].contains(&told.controller_id.0));
        for partition in &told.topics[0].partitions {
            assert_eq!(partition.offline_replicas.len(), 2);
            assert!(partition.offline_replicas.contains(&partition.leader_id));
        }
    }
}

#[test]
fn a_node_that_is_cut_off_keeps_what_needs_no_other() {
    let mut nodes = three_with_a_topic();
    let client = nodes.connect(1, 0);
    let topic = CreatableTopic::default()
        .with_name(name("single"))
        .with_num_partitions(3)
        .with_replication_factor(1);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    nodes.ask(client, &create.with_timeout_ms(10_000), 7);
    let before = leaders(&nodes.ask(client, &metadata(&["single"]), 12));
    let own = before.iter().position(|it| *it == 1).unwrap();
    let client_of_2 = nodes.connect(2, 0);
    let records = batch(nodes.wall_ms(), &["x"], None);
    nodes.produce(client, "single", own.try_into().unwrap(), &records);
    nodes.cut = links_of(1);
    nodes.run_for(MISSED_WITHIN);
    let after = leaders(&nodes.ask(client, &metadata(&["single"]), 12));
    assert_eq!(after, before);
    let told = nodes.ask(client_of_2, &metadata(&["single"]), 12);
    let lost = &told.topics[0].partitions[own];
    assert_eq!((lost.leader_id.0, lost.leader_epoch), (-1, 1));
}

#[test]
fn a_leader_that_only_one_node_does_not_reach_is_named_by_that_one_too() {
    let mut nodes = three_with_a_topic();
    write_to_three(&mut nodes);
    let before = told_by(&mut nodes, 1, 0);
    let one = before.controller_id.0 % 3 + 1;
    nodes.cut = vec![[one, one % 3 + 1].map(i32::cast_unsigned)];
    nodes.run_for(2 * MISSED_WITHIN);
    let told = told_by(&mut nodes, one, 0);
    assert_eq!(told.topics[0].partitions[0].offline_replicas.len(), 1);
    assert_eq!(brokers(&told), [1, 2, 3]);
    assert_eq!(leaders(&told)[..3], leaders(&before)[..3]);

    // Started anew, it can learn of that leader only from the third node.
    let id = NodeId(one.cast_unsigned());
    nodes.kill(id);
    nodes.run_for(4 * MISSED_WITHIN);
    nodes.start(id);
    nodes.run_until("it is back", Nodes::is_ready);
    let told = told_by(&mut nodes, one, 0);
    let used = &told.topics[0].partitions[..3];
    assert!(used.iter().all(|it| it.leader_epoch > 0), "{used:?}");
}

#[test]
fn who_waits_in_vain_for_what_other_nodes_may_have_is_sent_away() {
    let mut nodes = three_with_a_topic();
    nodes.cut = links_of(1);
    // By the second time it knows that it is cut off.
    for seconds in [5, 0] {
        let (client, begun) = (nodes.connect(1, 0), nodes.now);
        let answer = nodes.ask(client, &init_producer_id(), 4);
        assert!(ErrorCode::from_code(answer.error_code).is_retriable());
        assert!(nodes.is_closed(client));
        assert_eq!(nodes.now.saturating_sub(begun).as_secs(), seconds);
    }

    nodes.kill(NodeId(1));
    nodes.start(NodeId(1));
    let client = nodes.connect(1, 0);
    nodes.ask(client, &metadata(&["t"]), 12);
    assert!(nodes.is_closed(client));
}

#[test]
fn a_deposed_controller_answers_no_command_by_what_it_knew() {
    let mut nodes = three_with_a_topic();
    let old = told_by(&mut nodes, 1, 0).controller_id.0;
    nodes.cut = links_of(old);
    nodes.run_for(3 * MISSED_WITHIN);
    let [alone, other] = [old, old % 3 + 1].map(|it| nodes.connect(it.cast_unsigned(), 0));
    let made = nodes.ask(other, &metadata(&["new"]), 12);
    assert_eq!(codes(&made), [ErrorCode::None]);
    for (timeout_ms, expected) in [
        (1_000, ErrorCode::RequestTimedOut),
        (10_000, ErrorCode::None),
    ] {
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("new")]);
        let answer = nodes.ask(alone, &delete.with_timeout_ms(timeout_ms), 5);
        assert_eq!(
            ErrorCode::from_code(answer.responses[0].error_code),
            expected
        );
        nodes.cut.clear();
    }
}
