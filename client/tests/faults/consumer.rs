//! Each record is read once and in order, from where it was asked for.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use highwater_client::{ConsumeError, Consumer, Offset, OutOfRange, Producer, Record, StartAt};
use tokio::time::timeout;

use crate::support::Cluster;
use crate::{ALL_FAULTS, PATIENCE, connect, connect_in_memory, partition, send_numbers, topic};

/// Readers see each record once and in order while connections break and leaders move.
#[tokio::test]
async fn a_consumer_misses_and_doubles_nothing() {
    const PARTITIONS: u32 = 3;
    for seed in 0..2 {
        let cluster = Cluster::start(3, &[("t", 3)], seed).await;
        let client = connect(&cluster).await;
        let producer = client.producer().batch_bytes(200).build();
        send_numbers(&producer, PARTITIONS, 0..1_500).await;
        producer.flush().await;
        cluster.set_faults(ALL_FAULTS);
        let mut consumer = client
            .consumer()
            .partition_bytes_max(500)
            .prefetch_bytes(2_000)
            .build();
        consumer
            .assign_topic(&topic(), StartAt::Earliest)
            .await
            .unwrap();
        let mut next = [0_u32, 1, 2];
        for _ in 0..1_500 {
            let record = consumer.recv().await.unwrap();
            let expected = &mut next[usize::try_from(record.partition.partition).unwrap()];
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            assert_eq!(value, expected.to_string(), "seed {seed}");
            *expected += PARTITIONS;
        }
        for index in 0..PARTITIONS {
            assert_eq!(consumer.position(&partition(index)), Some(Offset(500)));
            assert_eq!(
                consumer.high_watermark(&partition(index)),
                Some(Offset(500))
            );
        }
    }
}

#[tokio::test]
async fn records_and_batches_may_be_taken_in_turns() {
    let cluster = Cluster::start(3, &[("t", 2)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().batch_bytes(200).build();
    send_numbers(&producer, 2, 0..1_000).await;
    producer.flush().await;
    cluster.set_faults(ALL_FAULTS);
    let mut consumer = client.consumer().partition_bytes_max(500).build();
    let start = StartAt::Offset(Offset(1));
    consumer.assign_topic(&topic(), start).await.unwrap();
    let mut read: [Vec<Vec<u8>>; 2] = Default::default();
    let mut rng = fastrand::Rng::with_seed(1);
    while read.iter().any(|values| values.len() < 499) {
        let (from, values) = if rng.bool() {
            let record = consumer.recv().await.unwrap();
            (record.partition, vec![record.value.unwrap().to_vec()])
        } else {
            let batch = consumer.recv_batch().await.unwrap();
            let last = batch.iter().last().expect("no batch is empty");
            assert_eq!(batch.end_offset(), last.offset.next());
            let values = batch.iter().map(|record| record.value.unwrap().to_vec());
            (batch.partition().clone(), values.collect())
        };
        let read = &mut read[usize::try_from(from.partition).unwrap()];
        read.extend(values);
        let position = Offset(1 + u64::try_from(read.len()).unwrap());
        assert_eq!(consumer.position(&from), Some(position));
    }
    for (index, read) in read.into_iter().enumerate() {
        let sent = (index + 2..1_000).step_by(2);
        let sent: Vec<_> = sent.map(|number| number.to_string().into_bytes()).collect();
        assert_eq!(read, sent);
    }
}

#[tokio::test]
async fn out_of_range_is_an_error_or_goes_where_it_was_told() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().batch_bytes(100).build();
    send_numbers(&producer, 1, 0..100).await;
    producer.flush().await;
    cluster.delete_below("t", 0, 50);
    let start = StartAt::Offset(Offset(3));

    let mut strict = client.consumer().build();
    strict.assign(partition(0), start).await.unwrap();
    let out_of_range = ConsumeError::OffsetOutOfRange {
        partition: partition(0),
        offset: Offset(3),
    };
    assert_eq!(strict.recv().await, Err(out_of_range.clone()));
    assert_eq!(strict.recv().await, Err(out_of_range), "it stays so");
    strict
        .seek(&partition(0), StartAt::Offset(Offset(99)))
        .unwrap();
    assert_eq!(strict.recv().await.unwrap().offset, Offset(99));

    let mut earliest = client.consumer().out_of_range(OutOfRange::Earliest).build();
    earliest.assign(partition(0), start).await.unwrap();
    assert!(earliest.recv().await.unwrap().offset >= Offset(50));
}

#[tokio::test]
async fn a_corrupt_batch_is_named_and_can_be_passed_over() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().linger(Duration::ZERO).build();
    for number in 0..3 {
        send_numbers(&producer, 1, number..number + 1).await;
        producer.flush().await;
    }
    cluster.corrupt("t", 0, 1);
    let mut consumer = client.consumer().build();
    consumer
        .assign(partition(0), StartAt::Earliest)
        .await
        .unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    for _ in 0..2 {
        let error = consumer.recv().await.unwrap_err();
        assert!(
            matches!(
                error,
                ConsumeError::CorruptBatch {
                    offset: Offset(1),
                    ..
                }
            ),
            "{error}"
        );
    }
    consumer
        .seek(&partition(0), StartAt::Offset(Offset(2)))
        .unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(2));
}

#[tokio::test]
async fn a_seek_and_an_unassignment_hold_within_a_batch() {
    let cluster = Cluster::start(1, &[("t", 2)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().linger(Duration::from_secs(10)).build();
    send_numbers(&producer, 2, 0..20).await;
    producer.flush().await;
    let mut consumer = client.consumer().build();
    consumer
        .assign_topic(&topic(), StartAt::Earliest)
        .await
        .unwrap();
    let first = consumer.recv().await.unwrap();
    let (one, other) = match first.partition.partition {
        0 => (partition(0), partition(1)),
        _ => (partition(1), partition(0)),
    };
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(1));
    assert_eq!(consumer.position(&one), Some(Offset(2)));
    assert_eq!(consumer.position(&other), Some(Offset(0)));

    consumer.seek(&one, StartAt::Offset(Offset(7))).unwrap();
    assert_eq!(consumer.position(&one), Some(Offset(7)));
    let mut rest = Vec::new();
    for _ in 0..13 {
        let record = consumer.recv().await.unwrap();
        rest.push((record.partition, record.offset.0));
    }
    rest.sort();
    let mut expected: Vec<_> = (7..10).map(|at| (one.clone(), at)).collect();
    expected.extend((0..10).map(|at| (other.clone(), at)));
    expected.sort();
    assert_eq!(rest, expected);

    consumer.seek(&one, StartAt::Earliest).unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    consumer.unassign(&one);
    consumer.seek(&other, StartAt::Offset(Offset(9))).unwrap();
    let record = consumer.recv().await.unwrap();
    assert_eq!((record.partition, record.offset), (other, Offset(9)));
}

/// As who sends a request does, and then waits for the reply.
#[tokio::test(start_paused = true)]
async fn what_is_written_after_an_assignment_at_the_end_is_read() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().build();
    send_numbers(&producer, 1, 0..1).await;
    producer.flush().await;
    let (mut of_one, mut of_all) = (client.consumer().build(), client.consumer().build());
    of_one.assign(partition(0), StartAt::Latest).await.unwrap();
    of_all
        .assign_topic(&topic(), StartAt::Latest)
        .await
        .unwrap();
    send_numbers(&producer, 1, 1..2).await;
    producer.flush().await;
    for mut consumer in [of_one, of_all] {
        let record = timeout(Duration::from_secs(5), consumer.recv()).await;
        assert_eq!(record.unwrap().unwrap().offset, Offset(1));
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_assigned_at_the_end_unless_all_ends_are_told() {
    let cluster = Cluster::start_in_memory(1, &[("t", 2)]);
    cluster.set_led(false);
    cluster.move_leader("t", 0, 0);
    let mut consumer = connect_in_memory(&cluster).await.consumer().build();
    let assigned = consumer.assign_topic(&topic(), StartAt::Latest).await;
    assert!(matches!(assigned, Err(ConsumeError::Call(_))));
    assert_eq!(consumer.assigned().count(), 0);
}

#[tokio::test]
async fn a_consumer_is_a_stream() {
    let cluster = Cluster::start(2, &[("t", 2)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    send_numbers(&producer, 2, 0..100).await;
    producer.flush().await;
    let mut consumer = client.consumer().build();
    consumer
        .assign_topic(&topic(), StartAt::Earliest)
        .await
        .unwrap();
    let records: Vec<_> = consumer.take(100).collect().await;
    assert!(records.iter().all(Result::is_ok));
}

/// It does not look at all of them for each batch; with little memory it has to ask again and again.
#[tokio::test]
async fn a_consumer_of_many_partitions_reads_each_to_its_end() {
    const PARTITIONS: u32 = 200;
    const RECORDS: u32 = 3 * PARTITIONS;
    let cluster = Cluster::start(3, &[("t", 200)], 0).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    let mut consumer = client.consumer().prefetch_bytes(0).build();
    for number in 0..PARTITIONS {
        let assigned = consumer.assign(partition(number), StartAt::Earliest);
        assigned.await.unwrap();
    }
    let mut read = Vec::new();
    for first in (0..RECORDS).step_by(75) {
        for delivery in send_numbers(&producer, PARTITIONS, first..first + 75).await {
            delivery.await.unwrap();
            let record = tokio::time::timeout(PATIENCE, consumer.recv()).await;
            let record = record.unwrap().unwrap();
            read.push(
                record.offset.0 * u64::from(PARTITIONS) + u64::from(record.partition.partition),
            );
        }
    }
    read.sort_unstable();
    assert!(read.into_iter().eq(0..u64::from(RECORDS)));
}

#[tokio::test]
async fn partitions_take_turns_where_a_response_has_no_room_for_all() {
    let cluster = Cluster::start(1, &[("t", 4)], 0).await;
    let client = connect(&cluster).await;
    let producer = client.producer().batch_bytes(1).build();
    send_numbers(&producer, 4, 0..40).await;
    producer.flush().await;
    let mut consumer = client.consumer().request_bytes_max(1).build();
    consumer
        .assign_topic(&topic(), StartAt::Earliest)
        .await
        .unwrap();
    let offsets = consumer.take(8).map(|record| record.unwrap().offset.0);
    assert_eq!(offsets.collect::<Vec<_>>().await, [0, 0, 0, 0, 1, 1, 1, 1]);
}

/// All on one thread: nothing runs unless the consumer lets it.
#[tokio::test]
async fn the_next_fetch_is_with_the_broker_while_records_are_worked_on() {
    const BYTES: usize = 100_000;
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().batch_bytes(BYTES).build();
    for _ in 0..3 {
        let record = Record::new(&topic()).value(vec![0; BYTES]);
        producer.send(record).await.unwrap().await.unwrap();
    }
    let mut consumer = client.consumer().partition_bytes_max(BYTES).build();
    consumer
        .assign(partition(0), StartAt::Earliest)
        .await
        .unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    assert_eq!(cluster.fetches(), 2);
}

/// A consumer that has read the first of a thousand records of partition 0, while partition 1 of the same
/// broker is empty. An answer is more than a partition's share of what is fetched ahead, and less than all.
async fn behind_in_one_of_two() -> (Producer, Consumer) {
    let cluster = Cluster::start_in_memory(1, &[("t", 2)]);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().batch_bytes(100).build();
    send_numbers(&producer, 1, 0..1_000).await;
    producer.flush().await;
    let consumer = client.consumer().partition_bytes_max(9_000);
    let mut consumer = consumer.prefetch_bytes(10_000).build();
    consumer
        .assign_topic(&topic(), StartAt::Earliest)
        .await
        .unwrap();
    consumer.recv().await.unwrap();
    (producer, consumer)
}

/// The clock moves only while all wait, as they do when a broker holds a fetch that finds nothing.
#[tokio::test(start_paused = true)]
async fn a_partition_that_is_behind_does_not_wait_for_one_that_is_at_its_end() {
    let (_, mut consumer) = behind_in_one_of_two().await;
    let begun = tokio::time::Instant::now();
    for _ in 1..1_000 {
        consumer.recv().await.unwrap();
    }
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_slow_caller_hears_of_new_records_while_another_partition_has_no_room() {
    let (producer, mut consumer) = behind_in_one_of_two().await;
    let record = Record::new(&topic()).partition(1).value("new");
    producer.send(record).await.unwrap().await.unwrap();
    while consumer.recv().await.unwrap().partition != partition(1) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(consumer.position(&partition(0)) < Some(Offset(30)));
}

/// Whoever passes records on waits for a producer between two of them. One question for metadata is under
/// way at a time, of all that a client has made.
#[tokio::test(start_paused = true)]
async fn a_consumer_that_is_left_while_it_asks_who_leads_holds_up_nobody() {
    const HELD: Duration = Duration::from_secs(3);
    for start in [StartAt::Offset(Offset(0)), StartAt::Earliest] {
        let cluster = Cluster::start_in_memory(2, &[("t", 1)]);
        let client = connect_in_memory(&cluster).await;
        let mut consumer = client.consumer().build();
        cluster.set_led(false);
        consumer.assign(partition(0), start).await.unwrap();
        cluster.hold_metadata(HELD);
        timeout(HELD / 2, consumer.recv()).await.unwrap_err();
        cluster.set_led(true);
        cluster.hold_metadata(Duration::ZERO);

        let producer = client.producer().build();
        let sent = producer.send(Record::new(&topic()).value("on")).await;
        timeout(PATIENCE, sent.unwrap()).await.unwrap().unwrap();
        assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_is_dialled_however_long_the_caller_takes_for_a_record() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    let mut consumer = client.consumer().build();
    let start = StartAt::Offset(Offset(0));
    consumer.assign(partition(0), start).await.unwrap();
    cluster.delay_dials(Duration::from_millis(1));
    for _ in 0..2 {
        assert!(consumer.recv().now_or_never().is_none());
        tokio::time::sleep(PATIENCE).await;
    }
    assert_eq!(cluster.fetches(), 1);
}
