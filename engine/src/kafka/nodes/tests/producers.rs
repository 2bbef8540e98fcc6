//! Idempotent producers, as a client sees them.

use super::*;
use crate::partition::STRANGERS_MAX;
use crate::producer_state::PRODUCERS_PER_PARTITION_KEPT;

fn idempotent(time: i64, value: &str, id: i64, sequence: i32) -> Bytes {
    let producer = ProducerStamp {
        producer_id: id,
        producer_epoch: 0,
        base_sequence: sequence,
    };
    batch(time, &[value], Some(producer))
}

/// The first of two batches comes before the node knows the topic, the second behind that.
#[test]
fn what_is_behind_a_refused_batch_is_refused_alike_until_that_comes_again() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    let time = nodes.wall_ms();
    let id = nodes.ask(client, &init_producer_id(), 4).producer_id.0;
    let batches: Vec<Bytes> = (0..3)
        .map(|n| idempotent(time, &n.to_string(), id, n))
        .collect();
    let once = |nodes: &mut Nodes, batch: &Bytes| {
        let request = produce("t", &[(0, batch.clone())]);
        let answer = nodes.ask(client, &request, 9);
        answer.topics[0].partitions[0].error
    };
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(once(&mut nodes, &batches[0]), unknown);
    nodes.ask(client, &metadata(&["t"]), 12);
    for batch in &batches[1..] {
        assert_eq!(once(&mut nodes, batch), unknown);
    }
    let stranger = nodes.connect(1, 0);
    let code = nodes.produce(stranger, "t", 0, &batches[1]).error;
    assert_eq!(code, ErrorCode::UnknownProducerId);
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(nodes.produce(client, "t", 0, batch).base_offset, offset);
    }
    let gap = idempotent(time, "x", id, 7);
    let code = nodes.produce(client, "t", 0, &gap).error;
    assert_eq!(code, ErrorCode::OutOfOrderSequenceNumber);
}

/// The first of two batches runs out of time while its partition elects, the second does not.
#[test]
fn what_is_behind_a_batch_that_has_timed_out_is_not_called_unknown() {
    let mut nodes = Nodes::new(Shape {
        nodes: 3,
        shards: 1,
        auto_create: true,
    });
    let client = leader_by(&mut nodes, 1);
    let id = nodes.ask(client, &init_producer_id(), 4).producer_id.0;
    let batches = [0, 1].map(|n| idempotent(nodes.wall_ms(), &n.to_string(), id, n));
    let mut hasty = produce("t", &[(0, batches[0].clone())]);
    hasty.timeout_ms = 0;
    nodes.send(client, &hasty, 9);
    nodes.send(client, &produce("t", &[(0, batches[1].clone())]), 9);
    for _ in &batches {
        let answer = nodes.answer::<ProduceRequest<Bytes>>(client, 9);
        let code = answer.topics[0].partitions[0].error;
        assert_eq!(code, ErrorCode::RequestTimedOut);
    }
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(nodes.produce(client, "t", 0, batch).base_offset, offset);
    }
}

/// A connection to the leader that this node names.
fn leader_by(nodes: &mut Nodes, node: u32) -> Client {
    let client = nodes.connect(node, 0);
    let answer = nodes.ask(client, &metadata(&["t"]), 12);
    let leader = answer.topics[0].partitions[0].leader_id.0;
    nodes.connect(u32::try_from(leader).unwrap(), 0)
}

/// Three nodes, of which the one that has appended a producer's first batch is dead.
struct Succession {
    nodes: Nodes,
    /// At the next leader, which has committed in its term.
    client: Client,
    producer: i64,
}

impl Succession {
    fn new() -> Succession {
        let mut it = Succession::at_the_first_leader();
        let first = it.client.node;
        it.nodes.kill(first);
        it.nodes.run_for(Duration::from_secs(10));
        it.client = leader_by(&mut it.nodes, first.0 % 3 + 1);
        it
    }

    /// Before that node dies.
    fn at_the_first_leader() -> Succession {
        let mut nodes = Nodes::new(Shape {
            nodes: 3,
            shards: 1,
            auto_create: true,
        });
        let client = leader_by(&mut nodes, 1);
        let producer = nodes.ask(client, &init_producer_id(), 4).producer_id.0;
        let records = idempotent(nodes.wall_ms(), "0", producer, 0);
        assert_eq!(nodes.produce(client, "t", 0, &records).base_offset, 0);
        Succession {
            nodes,
            client,
            producer,
        }
    }

    /// The answers to batches of one record each that are under way together.
    fn send<const N: usize>(&mut self, sequences: [i32; N]) -> [ErrorCode; N] {
        for sequence in sequences {
            let time = self.nodes.wall_ms();
            let records = idempotent(time, &sequence.to_string(), self.producer, sequence);
            let request = produce("t", &[(0, records)]);
            self.nodes.send(self.client, &request, 9);
        }
        sequences.map(|_| {
            let answer = self.nodes.answer::<ProduceRequest<Bytes>>(self.client, 9);
            answer.topics[0].partitions[0].error
        })
    }
}

/// As librdkafka sends them at times, while batch 1 comes back from the last leader.
#[test]
fn batches_that_have_overtaken_another_on_the_way_to_a_new_leader_may_come_again() {
    let mut it = Succession::new();
    assert_eq!(it.send([2, 3]), [ErrorCode::NotEnoughReplicas; 2]);
    assert_eq!(it.send([1, 2, 3]), [ErrorCode::None; 3]);
    let (read, _) = it.nodes.read(it.client, "t", 0, 0);
    assert_eq!(read, ["0", "1", "2", "3"]);
}

#[test]
fn a_gap_that_stays_is_told_the_second_time_on_any_connection() {
    let mut it = Succession::new();
    assert_eq!(it.send([2]), [ErrorCode::NotEnoughReplicas]);
    it.client = it.nodes.connect(it.client.node.0, 0);
    assert_eq!(it.send([2]), [ErrorCode::OutOfOrderSequenceNumber]);
}

#[test]
fn a_gap_is_told_at_once_to_a_producer_that_has_written_to_this_leader() {
    let mut it = Succession::new();
    let expected = [ErrorCode::None, ErrorCode::OutOfOrderSequenceNumber];
    assert_eq!(it.send([1, 3]), expected);
}

/// The same race, where batch 0 is the first that the producer has for this partition.
#[test]
fn a_producer_whose_first_batch_was_overtaken_is_not_called_unknown() {
    let mut it = Succession::new();
    it.producer += 1;
    assert_eq!(it.send([1, 2]), [ErrorCode::NotEnoughReplicas; 2]);
    assert_eq!(it.send([0, 1, 2]), [ErrorCode::None; 3]);
    let (read, _) = it.nodes.read(it.client, "t", 0, 1);
    assert_eq!(read, ["0", "1", "2"]);
}

#[test]
fn a_producer_that_stays_unknown_is_told_the_second_time() {
    let mut it = Succession::new();
    it.producer += 1;
    assert_eq!(it.send([1]), [ErrorCode::NotEnoughReplicas]);
    assert_eq!(it.send([1]), [ErrorCode::UnknownProducerId]);
}

#[test]
fn only_so_many_unknown_producers_are_asked_to_try_again() {
    let mut it = Succession::new();
    for _ in 0..STRANGERS_MAX {
        it.producer += 1;
        assert_eq!(it.send([1]), [ErrorCode::NotEnoughReplicas]);
    }
    it.producer += 1;
    assert_eq!(it.send([1]), [ErrorCode::UnknownProducerId]);
}

/// It may have been forgotten, and librdkafka survives that only if it is told at the first try.
#[test]
fn an_unknown_producer_is_told_at_once_by_a_partition_that_has_had_many() {
    let mut it = Succession::new();
    for _ in 1..PRODUCERS_PER_PARTITION_KEPT {
        it.producer += 1;
        assert_eq!(it.send([0]), [ErrorCode::None]);
    }
    it.producer += 1;
    assert_eq!(it.send([1]), [ErrorCode::UnknownProducerId]);
}

/// As one is that wrote to a deleted topic of the same name.
#[test]
fn an_unknown_producer_is_told_at_once_by_a_partition_that_has_never_moved() {
    let mut it = Succession::at_the_first_leader();
    it.producer += 1;
    assert_eq!(it.send([1]), [ErrorCode::UnknownProducerId]);
}

#[test]
fn an_idempotent_producer_gets_an_id_and_is_known_again_after_a_restart() {
    let mut nodes = Nodes::single();
    let client = nodes.connect(1, 0);
    let id = nodes.ask(client, &init_producer_id(), 4);
    assert_eq!((id.error_code, id.producer_epoch), (0, 0));
    let other = nodes.ask(client, &init_producer_id(), 4);
    assert_ne!(other.producer_id, id.producer_id);
    let transactional = TransactionalId(text("t"));
    let transactional = init_producer_id().with_transactional_id(Some(transactional));
    assert_eq!(
        ErrorCode::from_code(nodes.ask(client, &transactional, 4).error_code),
        ErrorCode::TransactionalIdAuthorizationFailed
    );

    nodes.ask(client, &metadata(&["t"]), 12);
    let time = nodes.wall_ms();
    let batches: Vec<Bytes> = (0..3)
        .map(|n| idempotent(time, &n.to_string(), id.producer_id.0, n))
        .collect();
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(nodes.produce(client, "t", 0, batch).base_offset, offset);
    }
    assert_eq!(nodes.produce(client, "t", 0, &batches[1]).base_offset, 1);
    let gap = idempotent(time, "x", id.producer_id.0, 7);
    let code = nodes.produce(client, "t", 0, &gap).error;
    assert_eq!(code, ErrorCode::OutOfOrderSequenceNumber);

    nodes.kill(NodeId(1));
    nodes.start(NodeId(1));
    nodes.run_until("it is back", Nodes::is_ready);
    let client = nodes.connect(1, 0);
    assert_eq!(nodes.produce(client, "t", 0, &batches[2]).base_offset, 2);
    let next = idempotent(time, "3", id.producer_id.0, 3);
    assert_eq!(nodes.produce(client, "t", 0, &next).base_offset, 3);
    let (read, _) = nodes.read(client, "t", 0, 0);
    assert_eq!(read, ["0", "1", "2", "3"]);
    let after = nodes.ask(client, &init_producer_id(), 4);
    assert!(
        after.producer_id.0 > other.producer_id.0,
        "ids are given out once"
    );
}
