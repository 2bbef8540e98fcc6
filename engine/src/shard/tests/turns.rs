//! The two halves of a turn.

use highwater_log::storage::Storage;

use super::cluster::Cluster;
use super::{node, produce};
use crate::Output;

#[test]
fn an_append_is_put_out_before_the_leaders_write_starts() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.push(1, produce("first"));
    let now = cluster.clock();
    let shard = cluster.shard(node(1));
    shard.begin_turn(now);
    assert!(shard.sends_beside_disk());
    assert!(matches!(
        shard.poll_output(),
        Some(Output::PeerFrame { .. })
    ));

    // This disk completes whatever has started as soon as it is asked.
    let mut events = Vec::new();
    shard.store.poll(now.monotonic, &mut events);
    assert!(shard.store.storage().in_flight() > 0 && events.is_empty());
    shard.end_turn();
    shard.store.poll(now.monotonic, &mut events);
    assert!(!events.is_empty());
}

#[test]
fn a_write_waits_for_nothing_where_no_peer_is_sent_anything() {
    let mut cluster = Cluster::new(1);
    cluster.elect(1);
    cluster.push(1, produce("first"));
    let now = cluster.clock();
    let shard = cluster.shard(node(1));
    shard.begin_turn(now);
    assert!(shard.store.has_unflushed() && !shard.sends_beside_disk());
}

#[test]
fn beats_alone_do_not_go_beside_the_disk() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let mut now = cluster.clock();
    let shard = cluster.shard(node(1));
    now.monotonic = shard.links.next_beat().unwrap();
    shard.begin_turn(now);
    assert!(!shard.outputs.is_empty() && !shard.sends_beside_disk());
}
