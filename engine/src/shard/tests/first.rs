//! A group's first election, while its replicas are still being made. No time passes: nobody may wait for a timeout.

use super::cluster::Cluster;
use super::spare::at_once;
use super::{node, produce, produced};
use crate::ops::GroupId;

#[test]
fn who_is_asked_before_the_others_have_the_group_leads_as_soon_as_one_has() {
    let (mut cluster, group) = (Cluster::new(3), GroupId(10));
    cluster.host_group(node(1), group);
    let asked = cluster.submit_to(1, group, produce("a"));
    cluster.host_group(node(2), group);
    at_once(&mut cluster);
    assert_eq!(produced(cluster.answer(asked)), 0);
}
