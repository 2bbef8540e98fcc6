//! Where partitions begin and end is told by whoever leads them now.

use std::time::Duration;

use highwater_client::{CallError, Client, ErrorCode, Offset, Record, StartAt, TopicPartition};
use tokio::time::{Instant, sleep};

use crate::support::Cluster;
use crate::{connect, connect_in_memory, eventually, partition, send_numbers, topic};

#[tokio::test]
async fn a_time_is_found_and_one_behind_the_last_record_is_the_end() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    for number in 0..10 {
        let record = Record::new(&topic())
            .value(number.to_string())
            .timestamp_ms(1_000 + 10 * number);
        drop(producer.send(record).await.unwrap());
    }
    producer.flush().await;
    for (timestamp, offset) in [(0, 0), (1_000, 0), (1_041, 5), (1_090, 9), (1_091, 10)] {
        let at = StartAt::TimestampMs(timestamp);
        let found = client.admin().offset(&partition(0), at).await.unwrap();
        assert_eq!(found, Offset(offset), "time {timestamp}");
    }
    let mut consumer = client.consumer().build();
    consumer
        .assign(partition(0), StartAt::TimestampMs(1_041))
        .await
        .unwrap();
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(5));
}

/// One dead leader holds up the answer for all partitions. What is written to the others meanwhile
/// lies behind the time too.
#[tokio::test]
async fn what_is_written_while_a_time_is_looked_up_is_found() {
    let cluster = Cluster::start(2, &[("t", 2)], 1).await;
    let client = connect(&cluster).await;
    let impatient = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .request_timeout(Duration::from_secs(2))
        .connect()
        .await
        .unwrap();
    let producer = client.producer().linger(Duration::ZERO).build();
    let send = async |timestamp_ms| {
        let record = Record::new(&topic()).partition(0).value("v");
        let delivery = producer.send(record.timestamp_ms(timestamp_ms)).await;
        delivery.unwrap().await.unwrap().offset
    };
    assert_eq!(send(1).await, Offset(0));
    cluster.hang(1, 1);
    let admin = impatient.admin().leader_wait(Duration::ZERO);
    let asked = [partition(0), partition(1)];
    let (found, written) = tokio::join!(admin.offsets(&asked, StartAt::TimestampMs(2)), async {
        eventually(|| cluster.listed() > 0).await;
        send(2).await
    });
    assert_eq!(found[0], Ok(written));
    assert!(found[1].is_err());
}

#[tokio::test]
async fn the_offsets_of_many_partitions_take_one_request_to_each_leader() {
    let cluster = Cluster::start(2, &[("t", 10)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    send_numbers(&producer, 10, 0..100).await;
    producer.flush().await;
    let mut asked: Vec<TopicPartition> = (0..10).rev().map(partition).collect();
    asked.push(partition(10));
    let answers = client.admin().offsets(&asked, StartAt::Latest).await;
    assert_eq!(answers.len(), 11);
    let ends: Vec<u64> = answers.into_iter().flatten().map(|end| end.0).collect();
    assert_eq!(ends.len(), 10, "there is no eleventh partition");
    assert_eq!(ends.iter().sum::<u64>(), 100);
    assert_eq!(cluster.listed(), 2);
}

#[tokio::test]
async fn offsets_may_be_asked_for_in_any_order_and_twice() {
    let cluster = Cluster::start(1, &[("t", 2), ("u", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    send_numbers(&producer, 2, 0..3).await;
    producer.flush().await;
    let other = TopicPartition {
        topic: "u".parse().unwrap(),
        partition: 0,
    };
    let asked = [partition(1), other, partition(0), partition(1)];
    let answers = client.admin().offsets(&asked, StartAt::Latest).await;
    assert_eq!(answers, [1, 0, 2, 1].map(|end| Ok(Offset(end))));
}

fn codes(answers: Vec<Result<Offset, CallError>>) -> Vec<ErrorCode> {
    let code = |answer| match answer {
        Ok(_) => ErrorCode::None,
        Err(CallError::Refused { error, .. }) => error,
        Err(other) => panic!("{other}"),
    };
    answers.into_iter().map(code).collect()
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_changed_is_followed_unless_nothing_is_to_be_waited_for() {
    let cluster = Cluster::start_in_memory(3, &[("t", 1)]);
    let admin = connect_in_memory(&cluster).await.admin();
    for leader in 0..2 {
        cluster.move_leader("t", 0, leader);
        admin.offset(&partition(0), StartAt::Latest).await.unwrap();
    }
    cluster.move_leader("t", 0, 2);
    let once = admin.leader_wait(Duration::ZERO);
    let answers = once.offsets(&[partition(0)], StartAt::Latest).await;
    assert_eq!(codes(answers), [ErrorCode::NotLeaderOrFollower]);
}

#[tokio::test(start_paused = true)]
async fn partitions_are_waited_for_as_long_as_some_come_to_be_led() {
    const WAIT: Duration = Duration::from_secs(10);
    let cluster = Cluster::start_in_memory(1, &[("t", 4)]);
    cluster.set_led(false);
    let admin = connect_in_memory(&cluster).await.admin().leader_wait(WAIT);
    let asked = [0, 1, 2, 3].map(partition);
    let (answers, ()) = tokio::join!(admin.offsets(&asked, StartAt::Latest), async {
        for (index, halves) in [1, 1, 1, 3].into_iter().enumerate() {
            sleep(WAIT / 2 * halves).await;
            cluster.move_leader("t", index, 0);
        }
    });
    let led = ErrorCode::None;
    assert_eq!(
        codes(answers),
        [led, led, led, ErrorCode::LeaderNotAvailable]
    );
    assert_eq!(cluster.listed(), 3, "what is answered is not asked again");
}

#[tokio::test(start_paused = true)]
async fn what_does_not_exist_is_waited_for_only_as_long_as_a_broker_may_be_behind() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let admin = connect_in_memory(&cluster).await.admin();
    cluster.set_unheard(3);
    let asked = [
        partition(0),
        partition(1),
        TopicPartition::new("u", 0).unwrap(),
    ];
    let begun = Instant::now();
    let answers = admin.offsets(&asked, StartAt::Latest).await;
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(codes(answers), [ErrorCode::None, unknown, unknown]);
    assert!(begun.elapsed() < Duration::from_secs(2));
}
