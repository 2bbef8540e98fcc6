//! A broker that is far away, on a clock that only moves when all wait.

use std::time::Duration;

use highwater_client::{Producer, Record};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::support::Cluster;
use crate::{connect_in_memory, topic};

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
