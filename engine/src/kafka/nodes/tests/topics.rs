//! Topics are made, changed and deleted, and stay so over a restart.

use super::*;

#[test]
fn topics_are_created_described_changed_and_deleted() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    let topic = |topic: &str, partitions: i32| {
        CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(partitions)
            .with_replication_factor(-1)
    };
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic("a", 2), topic("b", 0), topic("a b", 1)])
        .with_timeout_ms(5_000);
    let created = nodes.ask(client, &request, 7).topics;
    assert_eq!(
        error_codes(created.iter().map(|topic| topic.error_code)),
        [
            ErrorCode::None,
            ErrorCode::InvalidPartitions,
            ErrorCode::InvalidTopicException,
        ]
    );
    assert_eq!(created[0].num_partitions, 2);
    assert_eq!(created[0].replication_factor, 1);
    let again = nodes.ask(client, &request, 7);
    let code = ErrorCode::from_code(again.topics[0].error_code);
    assert_eq!(code, ErrorCode::TopicAlreadyExists);

    let resource = |kind: i8, resource: &str, config: &str, value: &str| {
        let config = AlterableConfig::default()
            .with_name(text(config))
            .with_config_operation(0)
            .with_value(Some(text(value)));
        AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(resource))
            .with_configs(vec![config])
    };
    let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![
        resource(4, "1", "x", "1"),
        resource(2, "a", "max.message.bytes", "300"),
        resource(2, "nowhere", "retention.ms", "300"),
    ]);
    let altered = nodes.ask(client, &alter, 1).responses;
    assert_eq!(
        error_codes(altered.iter().map(|resource| resource.error_code)),
        [
            ErrorCode::InvalidRequest,
            ErrorCode::None,
            ErrorCode::UnknownTopicOrPartition,
        ]
    );

    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("a"))
        .with_configuration_keys(None);
    let describe = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    let described = nodes.ask(client, &describe, 4);
    let configs = &described.results[0].configs;
    assert_eq!(configs.len(), crate::TOPIC_CONFIGS.len());
    let mut configs = configs.iter();
    let size = configs.find(|config| &*config.name == "max.message.bytes");
    let size = size.unwrap();
    assert_eq!(size.value.as_deref(), Some("300"));
    assert_eq!((size.config_source, size.synonyms.len()), (1, 2));

    let time = nodes.wall_ms();
    let large = batch(time, &["x".repeat(300).as_str()], None);
    let refused = nodes.produce(client, "a", 0, &large).error;
    assert_eq!(refused, ErrorCode::MessageTooLarge);
    let small = batch(time, &["x"], None);
    assert_eq!(nodes.produce(client, "a", 0, &small).base_offset, 0);

    let controller = nodes.desk(NodeId(1)).controller();
    let group = controller.topic("a").unwrap().partitions()[0].group;
    assert!(nodes.has_group(NodeId(1), group));
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![name("a"), name("b")])
        .with_timeout_ms(5_000);
    let deleted = nodes.ask(client, &delete, 5).responses;
    assert_eq!(
        error_codes(deleted.iter().map(|topic| topic.error_code)),
        [ErrorCode::None, ErrorCode::UnknownTopicOrPartition]
    );
    nodes.run_until("its groups are gone", |nodes| {
        !nodes.has_group(NodeId(1), group)
    });
    let all = MetadataRequest::default().with_topics(None);
    assert!(nodes.ask(client, &all, 12).topics.is_empty());
}

#[test]
fn what_a_deleted_topic_left_is_gone_after_a_restart() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    nodes.ask(client, &metadata(&["a", "b"]), 12);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![name("a")])
        .with_timeout_ms(5_000);
    nodes.ask(client, &delete, 5);
    nodes.kill(NodeId(1));
    nodes.start(NodeId(1));
    nodes.run_until("it is back", Nodes::is_ready);
    let controller = nodes.desk(NodeId(1)).controller();
    let live: Vec<_> = controller.groups().collect();
    assert_eq!(live.len(), 4);
    for group in (1..controller.next_group().0).map(crate::GroupId) {
        let is_here = nodes.has_group(NodeId(1), group);
        assert_eq!(is_here, live.contains(&group), "{group}");
    }
}

#[test]
fn three_nodes_create_from_anywhere_and_go_on_without_the_leader() {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 1,
        auto_create: true,
    });
    let clients: Vec<Client> = (1..=3).map(|node| nodes.connect(node, 0)).collect();
    // One of them leads the controller; the others must ask it.
    for (client, topic) in clients.iter().zip(["a", "b", "c"]) {
        let answer = nodes.ask(*client, &metadata(&[topic]), 12);
        assert_eq!(codes(&answer), [ErrorCode::None], "{topic}");
        assert_eq!(answer.topics[0].partitions[0].replica_nodes.len(), 3);
        assert_eq!(answer.brokers.len(), 3);
    }
    let time = nodes.wall_ms();
    let leader_of = |nodes: &mut Nodes, client: Client| {
        let answer = nodes.ask(client, &metadata(&["a"]), 12);
        answer.topics[0].partitions[0].leader_id.0
    };
    let leader = leader_of(&mut nodes, clients[0]);
    let at = |node: i32| clients[usize::try_from(node - 1).unwrap()];
    let acked = nodes.produce(at(leader), "a", 0, &batch(time, &["kept"], None));
    assert_eq!((acked.error, acked.base_offset), (ErrorCode::None, 0));

    let dead = NodeId(u32::try_from(leader).unwrap());
    nodes.kill(dead);
    let mut survivors = clients.iter();
    let survivor = *survivors.find(|client| client.node != dead).unwrap();
    let mut next = -1;
    for _ in 0..100 {
        next = leader_of(&mut nodes, survivor);
        if next != -1 && next != leader {
            break;
        }
        nodes.run_for(Duration::from_millis(100));
    }
    assert!(next != -1 && next != leader, "nobody took over");
    let acked = nodes.produce(at(next), "a", 0, &batch(time, &["more"], None));
    assert_eq!(acked.base_offset, 1);
    let (read, _) = nodes.read(at(next), "a", 0, 0);
    assert_eq!(read, ["kept", "more"]);
    // Topics can be created by the two that are left, and the third learns of it.
    let answer = nodes.ask(survivor, &metadata(&["d"]), 12);
    assert_eq!(codes(&answer), [ErrorCode::None]);
    assert_eq!(answer.brokers.len(), 2);
    let mut partitions = answer.topics[0].partitions.iter();
    assert!(partitions.all(|partition| partition.offline_replicas.len() == 1));
    nodes.start(dead);
    nodes.run_until("it is back", Nodes::is_ready);
    assert!(nodes.desk(dead).controller().topic("d").is_some());
}

#[test]
fn a_topic_that_is_made_while_two_of_five_are_away_can_be_written_to() {
    let mut nodes = Nodes::new(Shape {
        nodes: 5,
        shards: 1,
        auto_create: true,
    });
    nodes.kill(NodeId(4));
    nodes.kill(NodeId(5));
    let client = nodes.connect(2, 0);
    let answer = nodes.ask(client, &metadata(&["a", "b", "c"]), 12);
    assert_eq!(codes(&answer), [ErrorCode::None; 3]);
    for topic in answer.topics {
        let name = topic.name.unwrap();
        for it in topic.partitions {
            let leader = nodes.connect(it.leader_id.0.cast_unsigned(), 0);
            let records = batch(nodes.wall_ms(), &["v"], None);
            let acked = nodes.produce(leader, &name, it.partition_index, &records);
            assert_eq!(acked.error, ErrorCode::None, "{it:?}");
        }
    }
}

#[test]
fn topics_that_are_too_many_to_be_made_at_once_are_not_called_unknown() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    let names: Vec<String> = (0..101).map(|it| format!("t{it}")).collect();
    let request = metadata(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for last in [ErrorCode::LeaderNotAvailable, ErrorCode::None] {
        let answer = nodes.ask(client, &request, 12);
        assert_eq!(codes(&answer)[99..], [ErrorCode::None, last]);
    }
}

#[test]
fn the_controllers_state_comes_from_a_footer_and_the_records_behind_it() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    nodes.ask(client, &metadata(&["t"]), 12);
    // The first file of a group has 128 KiB.
    for value in 0..1_000 {
        let config = AlterableConfig::default()
            .with_name(text("retention.ms"))
            .with_config_operation(0)
            .with_value(Some(text(&(1_000_000 + value).to_string())));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_configs(vec![config]);
        let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let altered = nodes.ask(client, &alter, 1);
        assert_eq!(altered.responses[0].error_code, 0);
    }
    let before = nodes.desk(NodeId(1)).controller().clone();
    nodes.run_for(Duration::from_secs(5));
    nodes.kill(NodeId(1));
    nodes.start(NodeId(1));
    nodes.run_until("it is back", Nodes::is_ready);
    let desk = nodes.desk(NodeId(1));
    let restored = desk.restored_at();
    assert!(
        restored > crate::LogIndex(100),
        "no footer was used: {restored:?}"
    );
    assert!(restored < before.applied());
    assert_eq!(desk.controller().topic("t"), before.topic("t"));
    assert_eq!(desk.controller().next_group(), before.next_group());
    let client = nodes.connect(1, 0);
    let record = batch(nodes.wall_ms(), &["x"], None);
    assert_eq!(nodes.produce(client, "t", 0, &record).base_offset, 0);
}
