//! F25, F45: what is slow is not lost. Beats are answered at once here, while entries take many of them.

use highwater_consensus::{BeatException, BeatRound, Config, Lane, Membership, NodeId};

use super::bases::beyond_n3;
use super::replication::lagging;
use crate::suite::cluster::{Cluster, node};
use crate::suite::image::Image;

#[test]
fn f25_a_follower_whose_disk_stands_still_is_sent_one_window() {
    let membership = Membership::of_voters((1..=3).map(NodeId));
    let small = |config: &mut Config| config.window_bytes_max = 1_000;
    let mut cluster = Cluster::build(membership, 1, small, |_| Image::default());
    cluster.elect(1);
    cluster.hold(3, true);
    cluster.propose_sized(1, &[200; 50]).unwrap();
    cluster.settle();
    let last = cluster.raft(3).last();
    cluster.run_for(10_000);
    assert_eq!(cluster.raft(3).last(), last);
    cluster.hold(3, false);
    cluster.settle();
    assert_eq!(cluster.log(3), cluster.log(1));
}

#[test]
fn f45_chunks_that_stand_in_a_queue_are_taken_and_sent_once() {
    let mut quick = lagging();
    quick.restart(3);
    quick.run_for(1_000);
    let mut cluster = lagging();
    cluster.restart(3);
    cluster.run_behind_queue(10_000, 3, Lane::Bulk);
    assert_eq!(cluster.log(3), cluster.log(1));
    assert_eq!(cluster.count("catch-up"), quick.count("catch-up"));
}

/// It confirms no beat, like one that is gone. But it answers for what it is sent.
#[test]
fn f45_chunks_that_stand_in_a_queue_reach_a_replica_without_promises() {
    let mut quick = lagging();
    quick.start_without_promises(3);
    quick.run_for(1_000);
    let mut cluster = lagging();
    cluster.start_without_promises(3);
    cluster.run_behind_queue(10_000, 3, Lane::Bulk);
    assert_eq!(cluster.log(3), cluster.log(1));
    assert_eq!(cluster.count("catch-up"), quick.count("catch-up"));
}

#[test]
fn f45_a_base_that_stands_in_a_queue_is_taken() {
    let mut cluster = beyond_n3(10);
    cluster.restart(3);
    cluster.run_behind_queue(10_000, 3, Lane::Bulk);
    assert_eq!(cluster.raft(3).last(), cluster.raft(1).last());
}

#[test]
fn f45_the_answer_to_a_probe_counts_though_that_was_repeated() {
    let mut cluster = lagging();
    cluster.restart(3);
    cluster.run_behind_queue(20_000, 3, Lane::Append);
    assert_eq!(cluster.log(3), cluster.log(1));
}

#[test]
fn f45_a_loss_is_found_behind_a_queue() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    // More than a probe takes along.
    cluster.propose_sized(1, &[100_000]).unwrap();
    cluster.take_packets(1, 3);
    cluster.run_behind_queue(20_000, 3, Lane::Append);
    assert_eq!(cluster.log(3), cluster.log(1));
}

/// Other groups wait for the room that it takes in the peer's window.
#[test]
fn nothing_stays_on_its_way_to_a_replica_that_takes_part_no_more() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose_sized(1, &[100_000]).unwrap();
    let session = cluster.sessions[&(node(1), node(3))];
    for round in (1_000..1_005).map(BeatRound) {
        cluster.call(1, |raft, now| {
            raft.beat_row(node(3), round);
            raft.handle_beat_ack(now, node(3), session, round, Some(BeatException::Unknown));
        });
    }
    assert_eq!(cluster.raft(1).in_flight_bytes(node(3)), 0);
}

/// Each term would depose whom the others have elected meanwhile.
#[test]
fn f25_a_candidate_whose_disk_stands_still_raises_the_term_once() {
    let mut cluster = Cluster::new(3);
    cluster.hold(1, true);
    for _ in 0..10 {
        cluster.fall_silent();
        cluster.call(1, |raft, now| raft.handle_timeout(now));
        cluster.settle();
    }
    assert_eq!(cluster.raft(1).term().get(), 1);
}

#[test]
fn f25_a_leader_is_elected_where_a_sync_takes_longer_than_an_election_timeout() {
    for (seed, sync_ms) in (0..60).zip([1_000, 2_000, 5_000].into_iter().cycle()) {
        let mut cluster = Cluster::with_seed(3, seed);
        let mut busy_ms = [0; 3];
        (1..=3).for_each(|n| cluster.hold(n, true));
        while cluster.leader().is_none() {
            assert!(cluster.now.as_millis() < 30 * sync_ms, "seed {seed}");
            cluster.run_for(25);
            for (n, busy_ms) in (1..=3).map(node).zip(&mut busy_ms) {
                *busy_ms += 25 * u128::from(!cluster.disks[&n].queue.is_empty());
                if *busy_ms == sync_ms {
                    cluster.sync_one(n);
                    *busy_ms = 0;
                }
            }
        }
    }
}
