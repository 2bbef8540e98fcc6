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
