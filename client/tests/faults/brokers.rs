//! Topics and brokers that are absent, late or silent.

use std::time::{Duration, Instant};

use highwater_client::{
    Client, ConsumeError, MetadataError, NewTopic, Offset, Record, StartAt, TopicName,
    TopicPartition,
};

use crate::support::Cluster;
use crate::{PATIENCE, connect, connect_in_memory, eventually, partition, send_numbers, topic};

#[tokio::test]
async fn what_is_not_there_is_named() {
    let cluster = Cluster::start(1, &[("t", 2)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .allow_auto_topic_creation(false)
        .connect()
        .await
        .unwrap();
    let producer = client.producer().build();
    let nowhere = TopicName::new("nowhere").unwrap();
    let error = producer.send(Record::new(&nowhere)).await.unwrap_err();
    assert_eq!(error.to_string(), "topic nowhere does not exist");
    let error = producer
        .send(Record::new(&topic()).partition(2))
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), "topic t has 2 partitions, there is no 2");
    let mut consumer = client.consumer().build();
    assert_eq!(consumer.recv().await, Err(ConsumeError::NothingAssigned));
    let assigned = consumer.assign(partition(5), StartAt::Earliest).await;
    assert!(matches!(
        assigned,
        Err(ConsumeError::Metadata(
            MetadataError::UnknownPartition { .. }
        ))
    ));
}

/// As where a broker has registered a moment ago, and the topic was created meanwhile.
#[tokio::test]
async fn a_topic_that_a_broker_has_not_heard_of_is_asked_for_again() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .allow_auto_topic_creation(false)
        .connect()
        .await
        .unwrap();
    cluster.set_unheard(2);
    let producer = client.producer().build();
    let delivery = producer.send(Record::new(&topic()).value("here")).await;
    delivery.unwrap().await.unwrap();
    assert_eq!(cluster.values("t", 0), ["here"]);
}

async fn make_anew(cluster: &Cluster, client: &Client, partitions: u32) {
    cluster.delete_topic("t");
    let new = NewTopic::new(&topic()).partitions(partitions);
    client.admin().create_topic(new).await.unwrap();
}

#[tokio::test]
async fn a_topic_that_is_made_anew_has_its_own_partitions() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let (client, other) = (connect(&cluster).await, connect(&cluster).await);
    let mut consumer = client.consumer().build();
    consumer
        .assign(partition(0), StartAt::Earliest)
        .await
        .unwrap();
    make_anew(&cluster, &other, 2).await;
    consumer
        .assign(partition(1), StartAt::Earliest)
        .await
        .unwrap();
    make_anew(&cluster, &other, 3).await;
    consumer
        .assign_topic(&topic(), StartAt::Earliest)
        .await
        .unwrap();
    assert_eq!(consumer.assigned().count(), 3);
    make_anew(&cluster, &client, 4).await;
    for delivery in send_numbers(&client.producer().build(), 4, 3..4).await {
        delivery.await.unwrap();
    }
    make_anew(&cluster, &other, 1).await;
    let mut late = client.consumer().build();
    late.assign(partition(3), StartAt::Earliest)
        .await
        .unwrap_err();
}

#[tokio::test]
async fn a_position_does_not_carry_over_to_another_topic_of_the_same_name() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let fill = async |numbers| {
        let producer = client.producer().build();
        send_numbers(&producer, 1, numbers).await;
        producer.flush().await;
    };
    fill(0..1).await;
    // No fetch is on its way while the topic changes.
    let mut consumer = client.consumer().prefetch_bytes(1).build();
    consumer
        .assign(partition(0), StartAt::Earliest)
        .await
        .unwrap();
    consumer.recv().await.unwrap();
    make_anew(&cluster, &client, 1).await;
    fill(5..9).await;
    for _ in 0..2 {
        let partition = partition(0);
        assert_eq!(
            consumer.recv().await,
            Err(ConsumeError::TopicReplaced { partition })
        );
    }
    consumer.seek(&partition(0), StartAt::Earliest).unwrap();
    assert_eq!(consumer.recv().await.unwrap().value.unwrap(), "5");
}

/// Whoever once wrote to a topic keeps asking who leads it. That does not bring it back.
#[tokio::test]
async fn a_deleted_topic_stays_so_until_somebody_sends_to_it_again() {
    let cluster = Cluster::start(2, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    for delivery in send_numbers(&producer, 1, 0..1).await {
        delivery.await.unwrap();
    }
    cluster.delete_topic("t");
    let described = cluster.described();
    cluster.leave(0, 1);
    eventually(|| cluster.described() != described).await;
    assert!(
        !cluster.has_topic("t"),
        "by a producer with nothing to send"
    );
    let end = client.admin().offset(&partition(0), StartAt::Latest).await;
    end.unwrap_err();
    assert!(!cluster.has_topic("t"), "by a question for an offset");
    for delivery in send_numbers(&producer, 1, 1..2).await {
        delivery.await.unwrap();
    }
    assert_eq!(cluster.values("t", 0), ["1"]);
}

#[tokio::test]
async fn an_absent_server_is_an_error_that_says_where() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let error = Client::builder()
        .bootstrap(&address)
        .tcp()
        .connect()
        .await
        .unwrap_err();
    assert!(error.to_string().contains(&address), "{error}");
}

/// Brokers that have just started hold the question for their cluster until they know it.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_just_been_started_is_waited_for() {
    let cluster = Cluster::start_in_memory(3, &[("t", 1)]);
    cluster.hold_metadata(Duration::from_secs(5));
    connect_in_memory(&cluster).await;
}

/// A stopped process keeps its connections, and answers nothing. Its successor is found by the
/// metadata long before a request times out.
#[tokio::test]
async fn a_hung_leader_is_left_for_its_successor() {
    let cluster = Cluster::start(3, &[("t", 1)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .request_timeout(Duration::from_secs(3_600))
        .connect()
        .await
        .unwrap();
    let producer = client
        .producer()
        .delivery_timeout(Duration::from_secs(3_600))
        .build();
    let mut consumer = client.consumer().build();
    consumer
        .assign(partition(0), StartAt::Offset(Offset(0)))
        .await
        .unwrap();
    for delivery in send_numbers(&producer, 1, 0..1).await {
        delivery.await.unwrap();
    }
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    cluster.hang(0, 1);
    let late = send_numbers(&producer, 1, 1..2).await;
    assert_eq!(consumer.recv().await.unwrap().offset, Offset(1));
    for delivery in late {
        assert_eq!(delivery.await.unwrap().offset, Offset(1));
    }
    assert_eq!(cluster.values("t", 0), ["0", "1"]);
}

/// A broker that is stopped hands over what it leads and closes its connections. By the next record
/// a producer that had nothing for it meanwhile knows where that goes.
#[tokio::test]
async fn a_closed_connection_makes_an_idle_producer_ask_who_leads() {
    let cluster = Cluster::start(3, &[("t", 1)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().build();
    for delivery in send_numbers(&producer, 1, 0..1).await {
        delivery.await.unwrap();
    }
    let described = cluster.described();
    cluster.leave(0, 1);
    eventually(|| cluster.described() != described).await;
    for delivery in send_numbers(&producer, 1, 1..2).await {
        delivery.await.unwrap();
    }
    assert_eq!(cluster.values("t", 0), ["0", "1"]);
}

#[tokio::test]
async fn an_idle_producer_leaves_a_cluster_alone_that_is_down() {
    let cluster = Cluster::start(1, &[("t", 1)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .connect_timeout(Duration::from_millis(100))
        .connect()
        .await
        .unwrap();
    let producer = client.producer().build();
    for delivery in send_numbers(&producer, 1, 0..1).await {
        delivery.await.unwrap();
    }
    let dialled = cluster.dialled();
    cluster.leave(0, 0);
    tokio::time::sleep(Duration::from_secs(3)).await;
    // By the broker's own address, and by the one to start from.
    let dialled = cluster.dialled() - dialled;
    assert!((1..=2).contains(&dialled), "{dialled}");
}

/// Where a broker has more to do than it can, each that asks again and again adds to it.
#[tokio::test]
async fn a_late_answer_makes_nobody_ask_for_metadata_all_the_time() {
    let cluster = Cluster::start(2, &[("t", 2)], 1).await;
    let client = connect(&cluster).await;
    let producer = client.producer().linger(Duration::ZERO).build();
    for delivery in send_numbers(&producer, 2, 0..2).await {
        delivery.await.unwrap();
    }
    cluster.hang(0, 0);
    let late = send_numbers(&producer, 2, 2..3).await;
    let (begun, described) = (Instant::now(), cluster.described());
    while begun.elapsed() < Duration::from_secs(4) {
        for in_time in send_numbers(&producer, 2, 1..2).await {
            in_time.await.unwrap();
        }
    }
    let often = begun.elapsed().as_secs_f64() / 0.4 + 4.0;
    let described = cluster.described() - described;
    assert!(described > 0 && described as f64 <= often, "{described}");
    drop(late);
}

/// Five requests are under way, so each is answered after a second.
#[tokio::test(start_paused = true)]
async fn a_broker_that_answers_late_but_steadily_is_not_taken_for_deposed() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().batch_bytes(1).build();
    cluster.slow_down(Duration::from_millis(200));
    let deliveries = send_numbers(&producer, 1, 0..50).await;
    let described = cluster.described();
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert_eq!(cluster.batches("t", 0), 50);
    assert_eq!(cluster.described(), described);
}

/// Partitions are given back one by one, for seconds. To give the connection up for each would send
/// all that is under way again each time, to a broker that has too much to do as it is.
#[tokio::test(start_paused = true)]
async fn a_busy_broker_gets_nothing_twice_because_some_of_its_partitions_move() {
    const PARTITIONS: u32 = 40;
    for takes in [200, 2_000].map(Duration::from_millis) {
        let cluster = Cluster::start_in_memory(2, &[("t", PARTITIONS as usize)]);
        let client = connect_in_memory(&cluster).await;
        let producer = client.producer().build();
        cluster.slow_down(takes);
        send_numbers(&producer, PARTITIONS, 0..PARTITIONS).await;
        producer.flush().await;
        let mut dialled = None;
        for step in 0..30_usize {
            send_numbers(&producer, PARTITIONS, 0..PARTITIONS).await;
            tokio::time::sleep(takes / 2).await;
            if let Some(moved) = step.checked_sub(10) {
                dialled.get_or_insert(cluster.dialled());
                cluster.move_leader("t", 2 * moved, 1);
            }
            client.admin().describe_topic(&topic()).await.unwrap();
        }
        producer.flush().await;
        assert_eq!(Some(cluster.dialled()), dialled, "{takes:?}");
    }
}

/// Over QUIC a process that has gone is one that is silent. Whatever any broker can answer is
/// asked of the next one too, long before a connection or a request times out.
#[tokio::test]
async fn a_silent_broker_holds_up_nobody() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let cluster = Cluster::start(3, &[("t", 1)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .connect_timeout(HOUR)
        .request_timeout(HOUR)
        .connect()
        .await
        .unwrap();
    cluster.hang(0, 1);
    // Each call begins at another broker.
    for _ in 0..3 {
        let described = client.admin().describe_topic(&topic()).await.unwrap();
        assert_eq!(described.partitions[&0].leader, Some(1));
        let producer = client.producer().delivery_timeout(HOUR).build();
        for delivery in send_numbers(&producer, 1, 0..1).await {
            delivery.await.unwrap();
        }
    }
}

/// The connection to it stands, and it was both the controller and the leader.
#[tokio::test(start_paused = true)]
async fn a_dead_broker_is_waited_for_until_the_others_miss_it() {
    const MISSED_AFTER: Duration = Duration::from_millis(1_500);
    let cluster = Cluster::start_in_memory(3, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    let admin = client.admin();
    let end = async || admin.offset(&partition(0), StartAt::Latest).await;
    end().await.unwrap();
    cluster.hang(0, 1);
    let begun = tokio::time::Instant::now();
    let new = NewTopic::new(&TopicName::new("new").unwrap());
    let (first, created, ()) = tokio::join!(end(), admin.create_topic(new), async {
        tokio::time::sleep(MISSED_AFTER).await;
        cluster.miss(Some(0));
    });
    created.unwrap();
    assert_eq!(first.unwrap(), Offset(0));
    assert!((MISSED_AFTER..2 * MISSED_AFTER).contains(&begun.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_waits_for_a_broker_that_has_just_registered_but_not_for_a_dead_one() {
    let cluster = Cluster::start_in_memory(3, &[]);
    cluster.miss(Some(2));
    let client = connect_in_memory(&cluster).await;
    cluster.miss(None);
    cluster.hang(2, 1);
    let new = NewTopic::new(&topic());
    let creating = tokio::spawn(async move { client.admin().create_topic(new).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!creating.is_finished());
    cluster.miss(Some(2));
    let created = tokio::time::timeout(Duration::from_secs(1), creating).await;
    created.unwrap().unwrap().unwrap();
}

/// A consumer that has no connection to a leader yet does not wait for one that was deposed.
#[tokio::test]
async fn a_leader_that_cannot_be_dialled_is_left_for_its_successor() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let cluster = Cluster::start(3, &[("t", 2)], 1).await;
    let client = Client::builder()
        .bootstrap(&cluster.bootstrap)
        .tcp()
        .connect_timeout(HOUR)
        .request_timeout(HOUR)
        .connect()
        .await
        .unwrap();
    let producer = client.producer().build();
    for delivery in send_numbers(&producer, 2, 0..20).await {
        delivery.await.unwrap();
    }
    cluster.hang(0, 1);
    let mut consumer = client.consumer().build();
    for index in 0..2 {
        let start = StartAt::Offset(Offset(0));
        consumer.assign(partition(index), start).await.unwrap();
    }
    let read = async {
        let mut next = [0, 1];
        for _ in 0..20 {
            let record = consumer.recv().await.unwrap();
            let expected = &mut next[usize::try_from(record.partition.partition).unwrap()];
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            assert_eq!(value, expected.to_string());
            *expected += 2;
        }
    };
    tokio::time::timeout(PATIENCE, read).await.unwrap();
}

/// Who waited for another's question has its answer only if that was about the same topics.
#[tokio::test(start_paused = true)]
async fn a_new_leader_is_found_while_others_keep_asking_about_other_topics() {
    let cluster = Cluster::start_in_memory(2, &[("t", 1)]);
    let client = connect_in_memory(&cluster).await;
    cluster.move_leader("t", 0, 0);
    let producer = client.producer().build();
    let send = async || {
        let sent = producer.send(Record::new(&topic()).value("on")).await;
        sent.unwrap().await.unwrap();
    };
    send().await;

    cluster.hold_metadata(Duration::from_millis(200));
    let mut consumer = client.consumer().build();
    tokio::spawn(async move {
        for number in 0.. {
            let topic = TopicName::new(&format!("other-{number}")).unwrap();
            let other = TopicPartition {
                topic,
                partition: 0,
            };
            consumer.assign(other, StartAt::Earliest).await.unwrap();
        }
    });
    cluster.move_leader("t", 0, 1);
    send().await;
}

/// The others may have thousands of partitions.
#[tokio::test(start_paused = true)]
async fn one_topic_without_a_leader_makes_nobody_ask_about_the_others() {
    let cluster = Cluster::start_in_memory(1, &[("t", 1), ("other", 1)]);
    cluster.set_led(false);
    cluster.move_leader("other", 0, 0);
    let client = connect_in_memory(&cluster).await;
    let mut consumer = client.consumer().build();
    let both = [partition(0), TopicPartition::new("other", 0).unwrap()];
    for each in both.clone() {
        consumer
            .assign(each, StartAt::Offset(Offset(0)))
            .await
            .unwrap();
    }
    let before = cluster.descriptions("other");
    let read = tokio::time::timeout(Duration::from_secs(1), consumer.recv());
    read.await.unwrap_err();
    assert!(cluster.descriptions("t") > 5);
    client.admin().offsets(&both, StartAt::Latest).await;
    client.admin().describe_topic(&topic()).await.unwrap();
    assert_eq!(cluster.descriptions("other"), before);
}

/// As for a producer that has begun during an election. Nothing fails that would make it ask again.
#[tokio::test(start_paused = true)]
async fn records_without_a_key_come_back_to_a_partition_that_had_no_leader() {
    let cluster = Cluster::start_in_memory(1, &[("t", 2)]);
    cluster.set_led(false);
    cluster.move_leader("t", 0, 0);
    let client = connect_in_memory(&cluster).await;
    let producer = client.producer().batch_bytes(1).build();
    let questions_in_five_seconds = async || {
        let before = cluster.described();
        for _ in 0..50 {
            let sent = producer.send(Record::new(&topic()).value("v")).await;
            sent.unwrap().await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.described() - before
    };
    assert!(questions_in_five_seconds().await <= 4);
    cluster.move_leader("t", 1, 0);
    questions_in_five_seconds().await;
    assert!(cluster.batches("t", 1) > 10);
    assert_eq!(questions_in_five_seconds().await, 0);
}
