//! What the client promises when answers get lost and leaders move.

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic, and so may its helpers"
)]

mod brokers;
mod consumer;
mod distance;
mod offsets;
mod producer;
#[path = "../support/mod.rs"]
mod support;
mod together;

use std::time::Duration;

use highwater_client::{Client, Delivery, Record, TopicName, TopicPartition};

use crate::support::{Cluster, Faults};

/// Far longer than anything here should take, and far shorter than an hour.
const PATIENCE: Duration = Duration::from_secs(120);

const ALL_FAULTS: Faults = Faults {
    lose_answer: 4,
    lose_request: 4,
    move_leader: 4,
    time_out: 4,
};

async fn connect(cluster: &Cluster) -> Client {
    Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .connect()
        .await
        .unwrap()
}

async fn connect_in_memory(cluster: &Cluster) -> Client {
    let builder = Client::builder().bootstrap(&cluster.bootstrap);
    builder
        .transport(cluster.transport())
        .connect()
        .await
        .unwrap()
}

fn topic() -> TopicName {
    TopicName::new("t").unwrap()
}

fn partition(partition: u32) -> TopicPartition {
    TopicPartition {
        topic: topic(),
        partition,
    }
}

/// Waits until something holds.
async fn eventually(mut holds: impl FnMut() -> bool) {
    let held = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(PATIENCE, held).await.unwrap();
}

/// Sends numbered records round the partitions.
async fn send_numbers(
    producer: &highwater_client::Producer,
    partitions: u32,
    numbers: std::ops::Range<u32>,
) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for number in numbers {
        let record = Record::new(&topic())
            .partition(number % partitions)
            .value(number.to_string());
        deliveries.push(producer.send(record).await.unwrap());
    }
    deliveries
}
