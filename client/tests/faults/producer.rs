//! Each record is written once and in order, or its sender is told what is known of it.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{
    Acks, Client, ErrorCode, LentRecord, Offset, ProduceError, Record, StartAt,
};

use crate::support::{Cluster, Faults};
use crate::{ALL_FAULTS, PATIENCE, connect, eventually, partition, send_numbers, topic};

/// An idempotent producer's records are in the log once, in order, at the offsets it was told,
/// whatever gets lost on the way.
#[tokio::test]
async fn once_and_in_order_through_lost_answers_and_moving_leaders() {
    const PARTITIONS: u32 = 3;
    for seed in 0..3 {
        let cluster = Cluster::start(3, &[("t", 3)], seed).await;
        let client = connect(&cluster).await;
        cluster.set_faults(ALL_FAULTS);
        let producer = client
            .producer()
            .batch_bytes(300)
            .linger(Duration::ZERO)
            .build();
        let deliveries = send_numbers(&producer, PARTITIONS, 0..1_500).await;
        producer.flush().await;
        let mut told: BTreeMap<u32, Vec<(Offset, String)>> = BTreeMap::new();
        for (number, delivery) in (0_u32..).zip(deliveries) {
            let receipt = delivery.await.unwrap();
            let values = told.entry(receipt.partition.partition).or_default();
            values.push((receipt.offset, number.to_string()));
        }
        for (partition, told) in told {
            let log = cluster.values("t", usize::try_from(partition).unwrap());
            let offsets = (0..).map(Offset);
            let log: Vec<_> = offsets.zip(log).collect();
            assert_eq!(told, log, "seed {seed}, partition {partition}");
        }
    }
}

/// A batch that the broker refuses for good takes nothing else with it.
#[tokio::test]
async fn a_refused_batch_leaves_the_others_whole_and_in_order() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    cluster.set_batch_bytes_max(1_000);
    let producer = client
        .producer()
        .batch_bytes(200)
        .linger(Duration::ZERO)
        .build();
    let mut deliveries = Vec::new();
    for number in 0..200 {
        let value = match number % 20 {
            7 => "x".repeat(2_000),
            _ => number.to_string(),
        };
        let record = Record::new(&topic()).partition(0).value(value);
        deliveries.push(producer.send(record).await.unwrap());
    }
    let mut expected = Vec::new();
    for (number, delivery) in (0..).zip(deliveries) {
        match delivery.await {
            Ok(receipt) => {
                assert_eq!(receipt.offset, Offset(expected.len().try_into().unwrap()));
                expected.push(number.to_string());
            }
            Err(ProduceError::Refused { error, .. }) => {
                assert_eq!(error, ErrorCode::MessageTooLarge);
                assert_eq!(number % 20, 7, "record {number}");
            }
            Err(error) => panic!("record {number}: {error}"),
        }
    }
    assert_eq!(expected.len(), 190);
    assert_eq!(cluster.values("t", 0), expected);
}

#[tokio::test]
async fn without_a_leader_a_record_expires_and_is_not_in_the_log() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    cluster.set_led(false);
    let producer = client
        .producer()
        .delivery_timeout(Duration::from_millis(300))
        .build();
    let deliveries = send_numbers(&producer, 1, 0..3).await;
    for delivery in deliveries {
        let error = delivery.await.unwrap_err();
        assert!(matches!(error, ProduceError::Expired { .. }), "{error}");
    }
    cluster.set_led(true);
    let late = send_numbers(&producer, 1, 3..4).await;
    for delivery in late {
        assert_eq!(delivery.await.unwrap().offset, Offset::ZERO);
    }
    assert_eq!(cluster.values("t", 0), ["3"]);
}

#[tokio::test]
async fn without_an_answer_the_outcome_is_called_unknown() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    cluster.set_faults(Faults {
        lose_answer: 100,
        ..Faults::default()
    });
    let producer = client
        .producer()
        .delivery_timeout(Duration::from_millis(300))
        .build();
    let delivery = send_numbers(&producer, 1, 0..1).await.pop().unwrap();
    let error = delivery.await.unwrap_err();
    assert!(
        matches!(error, ProduceError::OutcomeUnknown { .. }),
        "{error}"
    );
    assert_eq!(cluster.values("t", 0), ["0"], "it was in the log, once");
}

#[tokio::test(start_paused = true)]
async fn what_comes_back_after_its_time_is_not_sent_again() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let client = crate::connect_in_memory(&cluster).await;
    cluster.slow_down(Duration::from_secs(3_600));
    let producer = client.producer().record_bytes_max(usize::MAX);
    let producer = producer.delivery_timeout(Duration::from_secs(1)).build();
    let begun = tokio::time::Instant::now();
    let delivery = send_numbers(&producer, 1, 0..1).await.pop().unwrap();
    delivery.await.unwrap_err();
    assert_eq!(begun.elapsed().as_secs(), 30, "one request's timeout");
}

/// That the last attempt was refused says nothing about the one before.
#[tokio::test]
async fn a_refusal_after_a_lost_answer_leaves_the_outcome_unknown() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    cluster.set_faults(Faults {
        lose_answer: 100,
        ..Faults::default()
    });
    let producer = client.producer().build();
    let delivery = send_numbers(&producer, 1, 0..1).await.pop().unwrap();
    eventually(|| cluster.batches("t", 0) == 1).await;
    cluster.set_batch_bytes_max(0);
    cluster.set_faults(Faults::default());
    let error = delivery.await.unwrap_err();
    assert!(
        matches!(error, ProduceError::OutcomeUnknown { .. }),
        "{error}"
    );
    let refused = ErrorCode::MessageTooLarge.to_string();
    assert!(error.to_string().contains(&refused), "{error}");
}

/// What only the leader had is lost with it. What comes later is not in sequence then, and is taken all
/// the same.
#[tokio::test]
async fn the_leaders_word_alone_is_asked_for_and_not_relied_on() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().acks(Acks::Leader).build();
    for number in 0..3 {
        let delivery = send_numbers(&producer, 1, number..number + 1).await.pop();
        delivery.unwrap().await.unwrap();
        if number == 1 {
            cluster.forget_last("t", 0);
        }
    }
    assert_eq!(cluster.acks().unwrap().code(), 1);
    assert_eq!(cluster.values("t", 0), ["0", "2"]);
}

#[tokio::test]
async fn memory_is_bounded_and_nothing_lingers_while_somebody_waits() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client
        .producer()
        .record_bytes_max(2_000)
        .memory_bytes(10_000)
        .linger(Duration::from_secs(3_600))
        .build();
    let mut deliveries = Vec::new();
    for _ in 0..50 {
        let record = Record::new(&topic()).partition(0).value("x".repeat(1_000));
        deliveries.push(producer.send(record).await.unwrap());
        assert!(producer.pending_bytes() <= 10_000);
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert_eq!(producer.pending_bytes(), 0);
    let large = Record::new(&topic()).value("x".repeat(2_000));
    let error = producer.send(large).await.unwrap_err();
    assert!(
        matches!(error, ProduceError::RecordTooLarge { .. }),
        "{error}"
    );
}

#[tokio::test]
async fn a_record_is_tried_only_where_nothing_has_to_be_waited_for() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client
        .producer()
        .record_bytes_max(2_000)
        .memory_bytes(3_000)
        .linger(Duration::from_secs(3_600))
        .build();
    let record = Record::new(&topic()).value("x".repeat(1_000));
    let tried = || producer.try_send(&record).unwrap();
    assert!(tried().is_none(), "its topic is not known yet");
    let waited_for = producer.send(record.clone()).await.unwrap();
    let at_once = tried().unwrap();
    assert!(tried().is_none(), "the memory is used up");
    producer.flush().await;
    assert_eq!(waited_for.await.unwrap().offset, Offset(0));
    assert_eq!(at_once.await.unwrap().offset, Offset(1));
    assert!(tried().is_some());
}

/// Who cannot wait for memory tries again, and need not do so until the batches that hold it have
/// lingered.
#[tokio::test]
async fn nothing_lingers_while_somebody_tries_in_vain() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client
        .producer()
        .record_bytes_max(2_000)
        .memory_bytes(3_000)
        .linger(Duration::from_secs(3_600))
        .build();
    let record = Record::new(&topic()).value("x".repeat(1_000));
    drop(producer.send(record.clone()).await.unwrap());
    for _ in 0..10 {
        eventually(|| producer.try_send(&record).unwrap().is_some()).await;
    }
}

#[tokio::test]
async fn lingering_makes_batches() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().linger(Duration::from_secs(3_600)).build();
    send_numbers(&producer, 1, 0..100).await;
    producer.flush().await;
    assert_eq!(cluster.batches("t", 0), 1);
}

#[tokio::test]
async fn what_was_taken_is_sent_after_the_last_handle_is_dropped() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().linger(Duration::from_secs(3_600)).build();
    let deliveries = send_numbers(&producer, 1, 0..10).await;
    drop(producer);
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert_eq!(cluster.values("t", 0).len(), 10);
}

/// The task that sends ends with its runtime. Nobody waits for it then.
#[test]
fn who_outlives_the_runtime_of_a_producer_is_told() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    };
    let ends = runtime();
    let (producer, delivery) = ends.block_on(async {
        let cluster = Cluster::start(1, &[("t", 1)], 1).await;
        let client = connect(&cluster).await;
        let producer = client.producer().linger(PATIENCE).build();
        let delivery = send_numbers(&producer, 1, 0..1).await.pop();
        (producer, delivery.unwrap())
    });
    drop(ends);
    let told = async {
        assert_eq!(delivery.await, Err(ProduceError::Ended));
        producer.flush().await;
        let late = Record::new(&topic()).value("late");
        assert_eq!(producer.try_send(&late).unwrap_err(), ProduceError::Ended);
        let mut lent = &[LentRecord::default(); 2][..];
        let taken = producer.send_some(&topic(), &mut lent).await;
        assert_eq!((taken.unwrap_err(), lent.len()), (ProduceError::Ended, 2));
        assert_eq!(producer.send(late).await.unwrap_err(), ProduceError::Ended);
    };
    runtime().block_on(async { tokio::time::timeout(PATIENCE, told).await.unwrap() });
}

#[tokio::test]
async fn who_waits_for_ever_may_say_so() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .connect_timeout(Duration::MAX)
        .request_timeout(Duration::MAX)
        .connect()
        .await
        .unwrap();
    let producer = client
        .producer()
        .linger(Duration::MAX)
        .delivery_timeout(Duration::MAX)
        .build();
    let delivery = send_numbers(&producer, 1, 0..1).await.pop().unwrap();
    // The sender looks when it is due.
    tokio::task::yield_now().await;
    producer.flush().await;
    delivery.await.unwrap();
    let mut consumer = client.consumer().max_wait(Duration::MAX).build();
    consumer
        .assign(partition(0), StartAt::Earliest)
        .await
        .unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
}
