//! Records that are handed over together fare as they would one by one.

use std::time::Duration;

use futures_util::FutureExt;
use highwater_client::{
    Header, LentRecord, MetadataError, Offset, ProduceError, Producer, Record, StartAt, Stretch,
};

use crate::support::Cluster;
use crate::{ALL_FAULTS, connect, topic};

/// Nothing goes before it is full or flushed.
const FOR_EVER: Duration = Duration::from_secs(3_600);

async fn send_all(producer: &Producer, mut records: &[LentRecord<'_>]) -> Vec<Stretch> {
    let mut stretches = Vec::new();
    while !records.is_empty() {
        stretches.extend(producer.send_some(&topic(), &mut records).await.unwrap());
    }
    stretches
}

/// Numbers, of which some have a key, some a partition, and most neither.
fn mixed(values: &[String]) -> Vec<LentRecord<'_>> {
    let records = values.iter().zip(0..).map(|(value, number)| LentRecord {
        key: (number % 50 < 5).then_some(value.as_bytes()),
        partition: (number % 70 < 3).then_some(1),
        ..LentRecord::of_value(value.as_bytes())
    });
    records.collect()
}

fn numbers(count: u32) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn each_is_once_where_its_stretch_says_through_lost_answers_and_moving_leaders() {
    let cluster = Cluster::start(3, &[("t", 3)], 1).await;
    let client = connect(&cluster).await;
    cluster.set_faults(ALL_FAULTS);
    let producer = client.producer().batch_bytes(300).linger(Duration::ZERO);
    let producer = producer.record_bytes_max(100).memory_bytes(9_000).build();
    let values = numbers(1_500);
    let stretches = send_all(&producer, &mixed(&values)).await;
    assert!(stretches.len() < values.len() / 3, "most share a delivery");
    let mut told: [Vec<(Offset, String)>; 3] = Default::default();
    let mut values = values.into_iter();
    for stretch in stretches {
        let first = stretch.delivery.await.unwrap();
        let offsets = (first.offset.0..).map(Offset).take(stretch.records_count);
        told[usize::try_from(first.partition.partition).unwrap()].extend(offsets.zip(&mut values));
    }
    assert_eq!(values.next(), None);
    for (partition, told) in told.into_iter().enumerate() {
        let log = (0..).map(Offset).zip(cluster.values("t", partition));
        assert_eq!(told, Vec::from_iter(log), "partition {partition}");
    }
}

#[tokio::test]
async fn they_go_into_the_batches_that_they_would_one_by_one() {
    let values = numbers(5_000);
    let records = mixed(&values);
    let mut logs = Vec::new();
    for at_once in [1, 7, records.len()] {
        let cluster = Cluster::start(1, &[("t", 3)], 1).await;
        let client = connect(&cluster).await;
        let producer = client.producer().seed(1).batch_bytes(1_000);
        let producer = producer.linger(FOR_EVER).build();
        // The time of each takes room in its batch.
        let timed = records.iter().map(|&record| LentRecord {
            timestamp_ms: Some(1),
            ..record
        });
        for some in Vec::from_iter(timed).chunks(at_once) {
            drop(send_all(&producer, some).await);
        }
        producer.flush().await;
        logs.push([0, 1, 2].map(|it| (cluster.batches("t", it), cluster.values("t", it))));
    }
    assert!(logs.iter().all(|log| *log == logs[0]));
}

#[tokio::test]
async fn what_is_lent_is_read_back() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    let headers = [Header::new("a", Some(b"1")), Header::new("a", None)];
    let whole = LentRecord {
        partition: Some(0),
        timestamp_ms: Some(7),
        key: Some(b"key"),
        value: Some(b"value"),
        headers: &headers,
    };
    drop(send_all(&producer, &[whole, LentRecord::default()]).await);
    producer.flush().await;
    let mut consumer = client.consumer().build();
    let assigned = consumer.assign_topic(&topic(), StartAt::Earliest).await;
    assigned.unwrap();
    let read = consumer.recv().await.unwrap();
    assert_eq!(read.timestamp_ms, 7);
    assert_eq!(
        (read.key.as_deref(), read.value.as_deref()),
        (whole.key, whole.value)
    );
    assert_eq!(
        read.headers,
        [("a".into(), Some("1".into())), ("a".into(), None)]
    );
    let empty = consumer.recv().await.unwrap();
    assert!(
        empty.timestamp_ms > 1_700_000_000_000,
        "it has the time of now"
    );
    assert_eq!(
        (empty.key, empty.value, empty.headers.len()),
        (None, None, 0)
    );
}

#[tokio::test]
async fn those_before_a_refused_one_are_taken_and_the_next_call_tells_why() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().record_bytes_max(100).build();
    let good = LentRecord::of_value(b"good");
    let nowhere = LentRecord {
        partition: Some(1),
        ..good
    };
    let records = [
        good,
        good,
        LentRecord::of_value(&[0; 100]),
        good,
        nowhere,
        good,
    ];
    let mut rest = &records[..];
    let mut errors = Vec::new();
    for left in [4, 2] {
        drop(producer.send_some(&topic(), &mut rest).await.unwrap());
        assert_eq!(rest.len(), left);
        errors.push(producer.send_some(&topic(), &mut rest).await.unwrap_err());
        assert_eq!(rest.len(), left);
        rest = &rest[1..];
    }
    assert!(matches!(
        errors[..],
        [
            ProduceError::RecordTooLarge { .. },
            ProduceError::Metadata(MetadataError::UnknownPartition { .. })
        ]
    ));
    producer.flush().await;
    assert_eq!(cluster.values("t", 0), ["good"; 3]);
    assert_eq!(producer.pending_bytes(), 0, "the others hold no memory");
}

#[tokio::test]
async fn no_more_are_taken_than_there_is_memory_for_and_none_by_who_stops_waiting() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().record_bytes_max(2_000).linger(FOR_EVER);
    let producer = producer.memory_bytes(3_500).build();
    let records = [LentRecord::of_value(&[b'x'; 1_000]); 5];
    let (topic, mut rest) = (topic(), &records[..]);
    drop(producer.send_some(&topic, &mut rest).await.unwrap());
    assert_eq!(rest.len(), 2);
    assert!((3_000..3_500).contains(&producer.pending_bytes()));
    assert!(
        producer
            .send_some(&topic, &mut rest)
            .now_or_never()
            .is_none()
    );
    assert_eq!(rest.len(), 2);
    // Who waits for memory ends the lingering.
    drop(send_all(&producer, rest).await);
    producer.flush().await;
    assert_eq!(cluster.values("t", 0).len(), 5);
    assert_eq!(producer.pending_bytes(), 0);
}

#[tokio::test]
async fn others_wait_for_64_kib_at_most_or_for_one_record() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    drop(producer.send(Record::new(&topic())).await.unwrap());
    for (bytes, taken) in [(16_000, 4), (16_400, 3), (100_000, 1)] {
        let value = vec![0; bytes];
        let mut rest = &[LentRecord::of_value(&value); 10][..];
        drop(producer.send_some(&topic(), &mut rest).await.unwrap());
        assert_eq!(10 - rest.len(), taken, "{bytes} bytes");
    }
    let none = producer.send_some(&topic(), &mut &[][..]).await;
    assert!(none.unwrap().is_empty());
}
