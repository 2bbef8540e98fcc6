//! Requests that are well formed, and as large as they may be.

use highwater_protocol::messages::CreatableTopicConfig;

use super::*;

/// In the versions whose strings have a length of 16 bits.
#[test]
fn the_longest_string_in_any_place_is_refused_with_an_answer() {
    let long = &*"x".repeat(32_767);
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    nodes.ask(client, &metadata(&["old"]), 12);
    for (topics, key, value) in [
        ([long, long], "retention.ms", Some("1")),
        (["new", "old"], long, Some("1")),
        (["new", "old"], long, None),
        (["new", "old"], "retention.ms", Some(long)),
    ] {
        let (key, value) = (text(key), value.map(text));
        let config = CreatableTopicConfig::default().with_name(key.clone());
        let topic = CreatableTopic::default()
            .with_name(name(topics[0]))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(vec![config.with_value(value.clone())]);
        let create = CreateTopicsRequest::default().with_topics(vec![topic]);
        assert_ne!(nodes.ask(client, &create, 4).topics[0].error_code, 0);

        let config = AlterableConfig::default().with_name(key).with_value(value);
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(topics[1]))
            .with_configs(vec![config]);
        let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        assert_ne!(nodes.ask(client, &alter, 0).responses[0].error_code, 0);
    }
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![name(long)]);
    assert_ne!(nodes.ask(client, &delete, 3).responses[0].error_code, 0);
}

#[test]
fn a_topic_is_described_once_whatever_ids_come_with_its_name() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    let mut request = metadata(&["t"; 3]);
    for (topic, id) in request.topics.iter_mut().flatten().zip(1..) {
        topic.topic_id = Uuid::from_u128(id);
    }
    assert_eq!(nodes.ask(client, &request, 12).topics.len(), 1);
}

/// The nodes assert that frames on the lane of votes and beats are small.
#[test]
fn megabytes_for_the_controller_go_beside_the_beats() {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 1,
        auto_create: false,
    });
    let topics = (0..30_000).map(|it| CreatableTopic::default().with_name(name(&format!("!{it}"))));
    let create = CreateTopicsRequest::default().with_topics(topics.collect());
    for node in 1..=3 {
        let client = nodes.connect(node, 0);
        let code = nodes.ask(client, &create, 7).topics[0].error_code;
        assert_eq!(code, ErrorCode::InvalidTopicException.code());
    }
}

fn topic_resource(topic: &str) -> DescribeConfigsResource {
    DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configuration_keys(None)
}

/// As `kafka-topics --describe` asks.
#[test]
fn the_configs_of_all_topics_are_told_at_once_as_they_are_one_by_one() {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 1,
        auto_create: false,
    });
    let client = nodes.connect(1, 0);
    let topics = Vec::from_iter((0..1_200).map(|number| {
        let config = CreatableTopicConfig::default()
            .with_name(text("retention.ms"))
            .with_value(Some(text(&(1 + number % 2).to_string())));
        CreatableTopic::default()
            .with_name(name(&number.to_string()))
            .with_num_partitions(1)
            .with_replication_factor(1 + number % 3)
            .with_configs(vec![config])
    }));
    for some in topics.chunks(600) {
        nodes.ask(
            client,
            &CreateTopicsRequest::default().with_topics(some.to_vec()),
            7,
        );
    }
    let mut describe = |resources: &[DescribeConfigsResource]| {
        let request = DescribeConfigsRequest::default().with_resources(resources.to_vec());
        nodes.ask(client, &request, 4).results
    };
    let mut resources = Vec::from_iter(topics.iter().map(|it| topic_resource(&it.name)));
    resources[10].configuration_keys = Some(vec![text("retention.ms")]);
    // The broker of that name.
    resources[1].resource_type = 4;
    let all = describe(&resources);
    assert!(all.iter().all(|it| it.error_code == 0));
    for at in (0..20).chain(1_190..1_200) {
        assert_eq!(all[at], describe(&resources[at..=at])[0]);
    }
}

#[test]
fn a_topic_that_is_named_over_and_over_is_described_a_thousand_times() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    nodes.ask(client, &metadata(&["t"]), 12);
    let request =
        DescribeConfigsRequest::default().with_resources(vec![topic_resource("t"); 1_001]);
    let results = nodes.ask(client, &request, 4).results;
    let codes = error_codes(results[999..].iter().map(|it| it.error_code));
    assert_eq!(codes, [ErrorCode::None, ErrorCode::PolicyViolation]);
}
