//! A broker that is far away, on a clock that only moves when all wait.

use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::{Client, Producer, Record, TopicName};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::support::Cluster;
use crate::{connect_in_memory, send_numbers, topic};

const MS: Duration = Duration::from_millis(1);
const ROUND_TRIP: Duration = Duration::from_millis(120);

/// One that has sent a record each millisecond for a while, and waits for nothing now.
async fn busy_producer() -> Producer {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    cluster.delay_answers(ROUND_TRIP);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().linger(Duration::ZERO).build();
    longest_wait(&producer, 2_000, 1).await;
    producer
}

/// Of so many records of so many bytes, one each millisecond.
async fn longest_wait(producer: &Producer, records: usize, bytes: usize) -> Duration {
    let mut waits = JoinSet::new();
    for _ in 0..records {
        let sent = Instant::now();
        let record = Record::new(&topic()).value("v".repeat(bytes));
        let delivery = producer.send(record).await.unwrap();
        waits.spawn(async move { delivery.await.map(|_| sent.elapsed()).unwrap() });
        sleep(MS).await;
    }
    waits.join_all().await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn records_wait_little_more_than_a_round_trip() {
    let wait = longest_wait(&busy_producer().await, 1_000, 1).await;
    assert!(wait < ROUND_TRIP * 7 / 5, "{wait:?}");
}

#[tokio::test(start_paused = true)]
async fn full_batches_are_not_spaced() {
    let wait = longest_wait(&busy_producer().await, 5, 300_000).await;
    assert!(wait < ROUND_TRIP + 5 * MS, "{wait:?}");
}

#[tokio::test(start_paused = true)]
async fn who_sends_little_is_spaced_no_more() {
    let producer = busy_producer().await;
    for _ in 0..10 {
        longest_wait(&producer, 1, 1).await;
    }
    let wait = longest_wait(&producer, 4, 1).await;
    assert!(wait < ROUND_TRIP + 5 * MS, "{wait:?}");
}

#[tokio::test(start_paused = true)]
async fn small_batches_share_requests_although_large_ones_are_allowed() {
    let cluster = Cluster::start_in_memory(1, &[("t", 80)]);
    cluster.delay_answers(ROUND_TRIP);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().batch_bytes(1 << 20).build();
    longest_wait(&producer, 1, 1).await;
    let begun = Instant::now();
    send_numbers(&producer, 80, 0..80).await;
    producer.flush().await;
    assert!(begun.elapsed() < 2 * ROUND_TRIP, "{:?}", begun.elapsed());
}

/// Is connected, but does not know of [`topic`] yet.
async fn new_producer(creates: bool) -> Producer {
    let cluster = Cluster::start_in_memory(1, &[("t", 1), ("first", 1)]);
    cluster.delay_answers(ROUND_TRIP);
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .transport(cluster.transport())
        .allow_auto_topic_creation(creates);
    let producer = client.connect().await.unwrap().producer().build();
    let first = Record::new(&TopicName::new("first").unwrap());
    producer.send(first).await.unwrap().await.unwrap();
    producer
}

fn numbered(number: usize) -> Record {
    Record::new(&TopicName::new(&format!("t{number}")).unwrap())
}

#[tokio::test(start_paused = true)]
async fn callers_that_begin_together_ask_together() {
    // The first asks alone, and a request names a hundred at most.
    for (topics, round_trips) in [(1, 2), (100, 2), (1_200, 13)] {
        let producer = new_producer(true).await;
        let begun = Instant::now();
        let taken = join_all((0..1_200).map(|it| producer.send(numbered(it % topics)))).await;
        assert!(taken.iter().all(Result::is_ok));
        let took = begun.elapsed().as_millis() / ROUND_TRIP.as_millis();
        assert_eq!(took, round_trips, "{topics} topics");
    }
}

#[tokio::test(start_paused = true)]
async fn who_asks_together_with_others_has_an_answer_of_their_own() {
    let producer = new_producer(false).await;
    let begun = Instant::now();
    let absent = join_all((0..200).map(|it| producer.send(numbered(it))));
    let (absent, present) = tokio::join!(absent, producer.send(Record::new(&topic())));
    assert!(present.is_ok());
    for (number, refused) in absent.into_iter().enumerate() {
        let expected = format!("topic t{number} does not exist");
        assert_eq!(refused.unwrap_err().to_string(), expected);
    }
    assert!(begun.elapsed() < 20 * ROUND_TRIP, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn another_asks_when_who_asked_for_all_gives_up() {
    let producer = new_producer(true).await;
    let (_, impatient, patient) = tokio::join!(
        producer.send(numbered(0)),
        timeout(ROUND_TRIP * 3 / 2, producer.send(numbered(1))),
        timeout(ROUND_TRIP * 3, producer.send(numbered(2))),
    );
    assert!(impatient.is_err());
    assert!(patient.unwrap().is_ok());
}
