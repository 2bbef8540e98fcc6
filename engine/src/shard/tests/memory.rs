//! What a shard keeps of its busiest moment.

use super::cluster::{CACHE_IDLE, Cluster};
use super::resumption::{GROUPS, used};
use super::{SECOND, node, produce};
use crate::ops::GroupId;

fn room_in_queues(cluster: &mut Cluster) -> [usize; 4] {
    let shard = cluster.shard(node(1));
    [
        shard.inputs.capacity(),
        shard.outputs.capacity(),
        shard.events.capacity(),
        shard.effects.sends.capacity(),
    ]
}

#[test]
fn queues_shrink_when_a_burst_is_long_over() {
    let mut cluster = used();
    for group in GROUPS.map(GroupId) {
        cluster.push_to(1, group, produce("b"));
    }
    cluster.run(2 * SECOND);
    let room = room_in_queues(&mut cluster);
    assert!(room.iter().all(|&it| it > 16), "{room:?}");
    cluster.run(CACHE_IDLE);
    let room = room_in_queues(&mut cluster);
    assert!(room.iter().all(|&it| it <= 16), "{room:?}");
}
