//! What nobody sees of a node from outside: how its threads end, what it remembers, what it holds.

mod ends;
mod reads;

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use highwater_engine::CONTROLLER;
use highwater_protocol::messages::{DeleteTopicState, DeleteTopicsRequest, StrBytes};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::config::Layers;
use crate::setup::{CONFIG_FILE, ClusterPlan, ReservedPorts, make_cluster, reserve_ports};

/// How often what is waited for is looked at.
const POLL: Duration = Duration::from_millis(1);

/// Far more than anything takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Nodes of two shards each.
struct Cluster {
    nodes: Vec<Node>,
    _ports: ReservedPorts,
    folder: TempDir,
}

impl Cluster {
    fn start(nodes: u32, options: &[(&str, &str)]) -> Self {
        let ports = reserve_ports(nodes).unwrap();
        let plan = ClusterPlan {
            nodes,
            base_port: ports.base(),
            ..ClusterPlan::default()
        };
        let folder = TempDir::new().unwrap();
        let folders = make_cluster(folder.path(), &plan).unwrap();
        let nodes = folders.iter().map(|folder| {
            let mut layers = Layers::new();
            layers.file(&folder.join(CONFIG_FILE)).unwrap();
            layers.set("node.shards", "2").unwrap();
            for (key, value) in options {
                layers.set(key, value).unwrap();
            }
            Node::start(layers.finish().unwrap()).unwrap()
        });
        Self {
            nodes: nodes.collect(),
            _ports: ports,
            folder,
        }
    }

    async fn leader_of_a_topic(&self) -> (&Node, TopicPartition) {
        for node in &self.nodes {
            node.ensure_topic("flights", 1, &[]).await.unwrap();
        }
        let partition = TopicPartition::new("flights", 0).unwrap();
        let leader = self.nodes[0].leader(&partition).await.unwrap();
        (&self.nodes[leader as usize], partition)
    }
}

impl Node {
    async fn delete_flights(&self) {
        let name = StrBytes::from_static_str("flights").into();
        let delete = DeleteTopicsRequest::default()
            .with_topics(vec![DeleteTopicState::default().with_name(Some(name))])
            .with_timeout_ms(60_000);
        let answer = self.request(&delete).await.unwrap();
        assert_eq!(answer.responses[0].error_code, 0);
    }

    async fn leads(&self, group: GroupId) -> bool {
        let status = self.ask(group, Op::Status).await;
        matches!(status, Ok(Outcome::Status(status)) if status.is_leader)
    }
}

#[tokio::test]
async fn shard_0_ends_last_since_it_speaks_for_the_others() {
    let cluster = Cluster::start(3, &[]);
    let partition = TopicPartition::new("flights", 0).unwrap();
    cluster.nodes[0]
        .ensure_topic("flights", 1, &[])
        .await
        .unwrap();
    let leader = cluster.nodes[0].leader(&partition).await.unwrap();
    let node = cluster.nodes[leader as usize].clone();
    let group = node.locate(&partition).await.unwrap();
    assert_eq!(node.shard_of(group), 1);
    while node.leads(CONTROLLER).await {
        // Refused while nobody can take over; it is asked again.
        let _ = node.ask(CONTROLLER, Op::Transfer { to: None }).await;
        tokio::time::sleep(POLL).await;
    }

    let mailboxes = node.owner.common.mailboxes.clone();
    let stopped = std::thread::spawn(move || node.stop());
    while !mailboxes[0].is_closed() {
        tokio::time::sleep(POLL).await;
    }
    assert!(mailboxes[1].is_closed(), "its successor was not told");
    stopped.join().unwrap().unwrap();
}

const LITTLE_MEMORY: [(&str, &str); 2] = [
    ("limits.memory_bytes", "8388608"),
    ("limits.request_bytes", "2097152"),
];

#[tokio::test]
async fn a_topic_that_is_there_is_waited_for_as_it_is() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    node.ensure_topic("flights", 3, &[]).await.unwrap();
    let again = timeout(PATIENCE, node.ensure_topic("flights", u32::MAX, &[]));
    again.await.expect("there are three").unwrap();
}

/// Only its write frees what was appended, and that needs memory, too.
#[tokio::test]
async fn appends_beyond_the_budget_wait_or_are_refused_and_the_others_written() {
    let cluster = Cluster::start(1, &LITTLE_MEMORY);
    let node = &cluster.nodes[0];
    node.ensure_topic("flights", 40, &[]).await.unwrap();
    for (partitions, bytes, may_be_busy) in [(1, 10, false), (2, 30_000, false), (40, 30_000, true)]
    {
        let records = [NewRecord::new("UA", vec![7; bytes])];
        let append = async |number: u32| {
            let partition = TopicPartition::new("flights", number % partitions).unwrap();
            node.append(&partition, &records).await
        };
        let all = timeout(PATIENCE, join_all((0..3_000).map(append)));
        let results = all.await.expect("each is answered");
        assert!(results.iter().any(Result::is_ok));
        for error in results.into_iter().filter_map(Result::err) {
            assert!(
                may_be_busy && matches!(error, NodeError::Busy(_)),
                "{error}"
            );
        }
    }
}

#[tokio::test]
async fn appends_that_are_given_up_count_until_they_are_decided() {
    let cluster = Cluster::start(3, &LITTLE_MEMORY);
    let (node, partition) = cluster.leader_of_a_topic().await;
    for other in cluster.nodes.iter().filter(|it| it.id() != node.id()) {
        other.abort().unwrap();
    }
    let records = [NewRecord::new("UA", vec![7; 100_000])];
    for _ in 0..10 {
        node.append(&partition, &records).now_or_never();
        let end = node.replica(&partition).await.unwrap().log_end_offset;
        assert!(end <= Offset(2), "{end}");
    }
}

#[tokio::test]
async fn what_cannot_be_one_batch_is_refused_and_the_largest_that_can_is_read_back() {
    // A batch's header, and the numbers of one record without a key.
    const VALUE_BYTES_MAX: usize = BATCH_BYTES_MAX - 61 - 11;
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    node.ensure_topic("flights", 1, &[]).await.unwrap();
    let partition = TopicPartition::new("flights", 0).unwrap();
    let record = |bytes| NewRecord {
        key: None,
        value: Some(vec![7; bytes]),
    };
    for records in [&[][..], &[record(VALUE_BYTES_MAX + 1)]] {
        let refused = node.append(&partition, records).await;
        assert!(matches!(refused, Err(NodeError::Records(_))), "{refused:?}");
    }
    let largest = [record(VALUE_BYTES_MAX)];
    assert_eq!(node.append(&partition, &largest).await, Ok(Offset::ZERO));
    let read = node.read(&partition, Offset::ZERO, 1).await.unwrap();
    assert!(read.iter().map(|it| &it.value).eq([&largest[0].value]));
}

#[tokio::test]
async fn a_topic_that_is_made_anew_is_not_taken_for_the_old_one() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let partition = TopicPartition::new("flights", 0).unwrap();
    let records = [NewRecord::new("UA", "1545")];
    for _ in 0..2 {
        node.ensure_topic("flights", 1, &[]).await.unwrap();
        assert_eq!(node.append(&partition, &records).await, Ok(Offset::ZERO));
        node.delete_flights().await;
        let refused = node.append(&partition, &records).await;
        assert_eq!(refused, Err(NodeError::NotFound(partition.clone())));
    }
}
