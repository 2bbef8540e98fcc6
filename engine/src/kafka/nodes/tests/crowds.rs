//! Many clients at once, with real partitions and a real desk.

use super::*;

fn with_a_topic(partitions: i32) -> Nodes {
    let mut nodes = Nodes::new(Shape {
        nodes: 1,
        shards: 2,
        auto_create: false,
    });
    let topic = CreatableTopic::default()
        .with_name(name("t"))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    let client = nodes.connect(1, 0);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    nodes.ask(client, &request, 7);
    nodes
}

fn crowd<C: Call>(nodes: &mut Nodes, size: usize, call: &C) -> Vec<Client> {
    let clients = Vec::from_iter((0..size).map(|_| nodes.connect(1, 0)));
    for &client in &clients {
        nodes.send(client, call, 12);
    }
    clients
}

fn answered(nodes: &Nodes, clients: &[Client]) -> usize {
    let has_answer = |it: &&Client| nodes.received.contains_key(it);
    clients.iter().filter(has_answer).count()
}

#[test]
fn large_metadata_are_made_one_in_a_turn_also_those_that_waited_for_a_start() {
    let mut nodes = with_a_topic(300);
    nodes.kill(NodeId(1));
    nodes.start(NodeId(1));
    for request in [metadata(&["t"]), metadata(&[]).with_topics(None)] {
        let wide = crowd(&mut nodes, 5, &request);
        let narrow = crowd(&mut nodes, 3, &metadata(&["other"]));
        nodes.run_until("the first", |nodes| answered(nodes, &wide) > 0);
        assert_eq!(answered(&nodes, &narrow), 3);
        for count in 1..=5 {
            assert_eq!(answered(&nodes, &wide), count);
            nodes.turn();
        }
        let last = nodes.answer::<MetadataRequest>(wide[4], 12);
        assert_eq!(last.topics[0].partitions.len(), 300);
    }
}

/// A deadline that has come would do as well here, but a server's sockets get no turn before it.
#[test]
fn a_shard_asks_for_more_turns_while_any_wait_in_line() {
    let mut nodes = with_a_topic(1);
    crowd(&mut nodes, 20, &metadata(&["t"]));
    let now = nodes.clock();
    let shard = &mut nodes.nodes.get_mut(&NodeId(1)).unwrap().shards[0];
    assert_eq!([(); 3].map(|()| shard.turn(now).more), [true, true, false]);
}

#[test]
fn a_record_is_acknowledged_before_its_crowd_has_it_and_then_all_have() {
    let mut nodes = with_a_topic(2);
    let producer = nodes.connect(1, 0);
    let records = batch(nodes.wall_ms(), &["a"], None);
    // One on each shard.
    for partition in 0..2 {
        nodes.produce(producer, "t", partition, &records);
        let consumers = crowd(&mut nodes, 100, &fetch("t", &[(partition, 1)]));
        nodes.run_for(Duration::from_millis(10));
        nodes.produce(producer, "t", partition, &records);
        assert!(answered(&nodes, &consumers) <= 8);
        for consumer in consumers {
            let answer = nodes.answer::<FetchRequest>(consumer, 12);
            let got = answer.topics[0].partitions[0].records.as_ref();
            assert_eq!(got.map(Bytes::len), Some(records.len()));
        }
    }
}

fn three_of(shards: u16) -> Nodes {
    Nodes::new(Shape {
        nodes: 3,
        shards,
        auto_create: false,
    })
}

fn controller_entries(nodes: &Nodes) -> u64 {
    nodes.desk(NodeId(1)).controller().applied().0
}

#[test]
fn a_crowd_gets_its_topics_by_few_commits_and_one_of_two_rivals_is_refused() {
    let mut nodes = three_of(1);
    let before = controller_entries(&nodes);
    let clients = Vec::from_iter((0..1_200).map(|number| {
        let topic = CreatableTopic::default()
            .with_name(name(&format!("t{}", number / 2)))
            .with_num_partitions(1)
            .with_replication_factor(3);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let client = nodes.connect(1 + number % 3, 0);
        nodes.send(client, &request, 7);
        client
    }));
    for rivals in clients.chunks(2) {
        let answers = [0, 1].map(|at| nodes.answer::<CreateTopicsRequest>(rivals[at], 7));
        let codes = answers.map(|it| ErrorCode::from_code(it.topics[0].error_code));
        assert!(codes.contains(&ErrorCode::None), "{codes:?}");
        assert!(codes.contains(&ErrorCode::TopicAlreadyExists), "{codes:?}");
    }
    let entries = controller_entries(&nodes) - before;
    assert!(entries <= 20, "{entries}");
}

#[test]
fn all_shards_get_producer_ids_of_their_own_by_few_commits() {
    let mut nodes = three_of(8);
    let before = controller_entries(&nodes);
    let places = (1..=3).flat_map(|node| (0..8).map(move |shard| (node, shard)));
    let clients = Vec::from_iter(places.map(|(node, shard)| nodes.connect(node, shard)));
    for &client in &clients {
        nodes.send(client, &init_producer_id(), 4);
    }
    let id_of = |client| nodes.answer::<InitProducerIdRequest>(client, 4).producer_id;
    let mut ids = Vec::from_iter(clients.into_iter().map(id_of).map(|it| it.0));
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter((0..24).map(|block| block * 1_000)));
    assert_eq!(controller_entries(&nodes) - before, 2);
}

#[test]
fn topics_that_are_made_one_by_one_wait_for_no_beat_at_any_node() {
    let mut nodes = three_of(1);
    for number in 0..30 {
        let topic = CreatableTopic::default()
            .with_name(name(&format!("t{number}")))
            .with_num_partitions(1)
            .with_replication_factor(3);
        let (client, begun) = (nodes.connect(1 + number % 3, 0), nodes.now);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        assert_eq!(nodes.ask(client, &request, 7).topics[0].error_code, 0);
        let took = nodes.now.saturating_sub(begun);
        assert!(took < Duration::from_millis(75), "{number}: {took:?}");
    }
}

/// Here all shards take turns all the time. A real one sleeps until its next beat.
#[test]
fn a_command_is_forwarded_in_the_turn_in_which_it_comes() {
    let mut nodes = three_of(1);
    let follows = |node: &Node| !node.shards[0].status(CONTROLLER).unwrap().is_leader;
    let (&id, _) = nodes.nodes.iter().find(|(_, it)| follows(it)).unwrap();
    let topic = CreatableTopic::default().with_name(name("forwarded"));
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let client = nodes.connect(id.0, 0);
    nodes.send(client, &request, 7);
    let now = nodes.clock();
    let shard = &mut nodes.nodes.get_mut(&id).unwrap().shards[0];
    shard.turn(now);
    let names_it = |chunk: &Buffer| chunk.windows(9).any(|it| it == b"forwarded");
    let has_it = |it| matches!(it, Output::PeerFrame { chunks, .. } if chunks.iter().any(names_it));
    assert!(std::iter::from_fn(|| shard.poll_output()).any(has_it));
}
