//! Reading what others have written, and while they use the node up.

use highwater_record::{BATCH_HEADER_BYTES, Compression, RecordBatchBuilder, crc32c};

use super::*;

fn compressed(value: &[u8]) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new(Compression::Zstd, 2 << 20);
    builder.append(wall_ms(), None, Some(value), &[]).unwrap();
    builder.seal().unwrap().to_vec()
}

/// As a Kafka client does: no broker looks into it.
async fn produce(node: &Node, partition: &TopicPartition, batch: Vec<u8>) {
    let header = BatchHeader::read(&batch).unwrap();
    let bytes = bytes::Bytes::from(batch).into();
    let batches = vec![Batch { bytes, header }];
    let group = node.locate(partition).await.unwrap();
    node.ask(group, Op::Produce(Produce { batches }))
        .await
        .unwrap();
}

#[tokio::test]
async fn what_compresses_well_comes_in_parts() {
    const BATCHES: u64 = 40;
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    for _ in 0..BATCHES {
        produce(node, &partition, compressed(&vec![0; 1 << 20])).await;
    }
    let (mut follow, mut offsets) = (node.follow(partition, Offset::ZERO), Vec::new());
    while follow.position() < Offset(BATCHES) {
        let records = follow.next().await.unwrap();
        assert_eq!(records.len(), 8);
        offsets.extend(records.iter().map(|it| it.offset.0));
    }
    assert_eq!(offsets, Vec::from_iter(0..BATCHES));
}

#[tokio::test]
async fn a_batch_that_lies_hides_no_other_and_can_be_skipped() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let good = compressed(&[7; 1_000]);
    let mut bad = good.clone();
    bad[BATCH_HEADER_BYTES..].fill(7);
    let crc = crc32c(&bad[21..]);
    bad[17..21].copy_from_slice(&crc.to_be_bytes());
    for batch in [good.clone(), bad, good] {
        produce(node, &partition, batch).await;
    }
    let mut follow = node.follow(partition.clone(), Offset::ZERO);
    assert_eq!(follow.next().await.unwrap().len(), 1);
    for _ in 0..2 {
        let Err(NodeError::Undecodable { offsets, .. }) = follow.next().await else {
            panic!("it is not skipped unasked");
        };
        assert_eq!(offsets, Offset(1)..Offset(2));
    }
    assert_eq!(node.read(&partition, Offset(2), 1).await.unwrap().len(), 1);
}

#[tokio::test]
async fn want_of_memory_is_not_the_end_of_the_log() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    produce(node, &partition, compressed(b"1545")).await;
    let budget = node.owner.common.pool.budget();
    let held = budget.charge(budget.limit() / 4 * 3).unwrap();
    let read = node.read(&partition, Offset::ZERO, 1).await;
    assert!(matches!(read, Err(NodeError::Busy(_))), "{read:?}");

    let mut follow = node.follow(partition, Offset::ZERO);
    let asked = || u128::from(node.owner.tickets.load(Ordering::Relaxed));
    let (before, begun) = (asked(), std::time::Instant::now());
    timeout(100 * POLL, follow.next()).await.unwrap_err();
    assert!(asked() - before < begun.elapsed().as_millis(), "it spins");
    drop(held);
    assert_eq!(follow.next().await.unwrap().len(), 1);
}

#[tokio::test]
async fn nobody_follows_into_another_topic_of_the_same_name() {
    let cluster = Cluster::start(1, &[]);
    let (node, partition) = cluster.leader_of_a_topic().await;
    let records = [NewRecord::new("UA", "1545"), NewRecord::new("AA", "1141")];
    node.append(&partition, &records[..1]).await.unwrap();
    let mut follow = node.follow(partition.clone(), Offset::ZERO);
    follow.next().await.unwrap();
    let mut waiting = follow.clone();
    let (waited, ()) = tokio::join!(waiting.next(), node.delete_flights());
    cluster.leader_of_a_topic().await;
    node.append(&partition, &records).await.unwrap();
    for result in [follow.next().await, waited] {
        assert_eq!(result, Err(NodeError::NotFound(partition.clone())));
    }
}
