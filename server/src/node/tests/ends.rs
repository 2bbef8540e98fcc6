//! What callers are told when a node ends under them, and what it leaves behind.

use std::pin::pin;
use std::task::Poll;

use futures_util::poll;
use highwater_record::Buffer;

use super::*;
use crate::mailbox::Mailbox;

/// Ends it when the records are in its log, where the next leader may find them.
#[tokio::test]
async fn an_append_under_way_at_the_end_is_not_said_to_have_failed() {
    let cluster = Cluster::start(3, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let records = [NewRecord::new("UA", "1545")];
    for other in cluster.nodes.iter().filter(|it| it.id() != node.id()) {
        other.abort().unwrap();
    }
    let mut append = pin!(node.append(&partition, &records));
    let early = poll!(&mut append);
    node.replica(&partition).await.unwrap();
    node.abort().unwrap();
    let result = match early {
        Poll::Ready(result) => result,
        Poll::Pending => append.await,
    };
    // The second: on a slow machine it had missed the others already.
    assert!(
        matches!(
            result,
            Err(NodeError::Indefinite | NodeError::NotLeader { .. })
        ),
        "{result:?}"
    );
    let late = node.append(&partition, &records).await;
    assert!(matches!(late, Err(NodeError::Failed(_))), "{late:?}");
}

#[tokio::test]
async fn a_panic_of_one_shard_closes_the_node_and_every_call_says_so() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let group = node.locate(&partition).await.unwrap();
    let mut follow = node.follow(partition.clone(), Offset::ZERO);
    let records = [NewRecord::new("UA", "1545")];
    let batch = plain_batch(&records, 0).unwrap();
    let (_, room) = node.room(group, batch.size()).await.unwrap();
    let mut broken = write_batch(batch, room).unwrap();
    broken.bytes = Buffer::new();
    let batches = vec![broken];
    let (followed, _) = tokio::join!(
        follow.next(),
        node.ask(group, Op::Produce(Produce { batches }))
    );

    let panicked = NodeError::Failed("a shard has panicked".to_owned());
    let all_closed = async {
        while !node.owner.common.mailboxes.iter().all(Mailbox::is_closed) {
            tokio::time::sleep(POLL).await;
        }
    };
    timeout(PATIENCE, all_closed).await.unwrap();
    assert_eq!(followed, Err(panicked.clone()));
    assert_eq!(node.barrier(&partition).await, Err(panicked.clone()));
    assert_eq!(node.stop(), Err(panicked));
}

#[tokio::test]
async fn a_stopped_node_can_be_started_while_handles_of_it_are_left() {
    let cluster = Cluster::start(1, &[]);
    let (old, partition) = cluster.leader_of_a_topic().await;
    let records = [NewRecord::new("UA", "1545")];
    old.append(&partition, &records).await.unwrap();
    old.stop().unwrap();
    let new = Node::start(old.owner.common.config.clone()).unwrap();
    new.ensure_topic("flights", 1, &[]).await.unwrap();
    let mut follow = new.follow(partition, Offset::ZERO);
    assert_eq!(follow.next().await.unwrap().len(), 1);
}

#[tokio::test]
async fn each_who_stops_a_node_waits_for_its_end() {
    let cluster = Cluster::start(3, &[]);
    let (node, _) = cluster.leader_of_a_topic().await;
    std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                node.stop().unwrap();
                assert!(node.owner.common.mailboxes.iter().all(Mailbox::is_closed));
            });
        }
    });
}

#[tokio::test]
async fn an_append_that_waits_its_turn_ends_with_the_node() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let group = node.locate(&partition).await.unwrap();
    let _all = node.owner.common.shares.take(group, usize::MAX).await;
    let records = [NewRecord::new("UA", "1545")];
    let mut append = pin!(node.append(&partition, &records));
    assert!(poll!(&mut append).is_pending());
    node.stop().unwrap();
    assert!(matches!(
        poll!(append),
        Poll::Ready(Err(NodeError::Failed(_)))
    ));
}

#[tokio::test]
async fn a_stop_seals_a_large_last_file() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let group = node.locate(&partition).await.unwrap();
    let records = [NewRecord::new("UA", vec![7; 900_000])];
    for _ in 0..10 {
        node.append(&partition, &records).await.unwrap();
    }
    node.stop().unwrap();
    let folder = format!("node-0/data/groups/{}", group.0);
    let files = std::fs::read_dir(cluster.folder.path().join(folder)).unwrap();
    let last = files.map(|it| it.unwrap().path()).max().unwrap();
    assert!(last.metadata().unwrap().permissions().readonly());
}
