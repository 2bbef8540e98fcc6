//! What a start folds into a snapshot is not lost.

use highwater_record::Offset;

use super::cluster::Cluster;
use super::{SECOND, produce_as, produced};
use crate::ops::Op;

#[test]
fn batches_on_both_sides_of_the_journals_commit_are_known_again() {
    let mut cluster = Cluster::new(1);
    cluster.ask(1, produce_as(5, 0));
    cluster.ask(1, produce_as(5, 1));
    cluster.run(SECOND);
    cluster.ask(1, produce_as(5, 2));
    cluster.restart(1);
    for (sequence, offset) in [(2, 2), (1, 1), (0, 0), (3, 3)] {
        assert_eq!(produced(cluster.ask(1, produce_as(5, sequence))), offset);
    }
}

#[test]
fn deleted_records_stay_deleted_through_a_life_that_hears_of_no_commit() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.ask(1, produce_as(5, 0));
    let before = Some(Offset(1));
    cluster.ask(1, Op::DeleteRecords { before });
    cluster.run(SECOND);
    cluster.cut(1);
    for _ in 0..2 {
        cluster.restart(1);
        cluster.run(SECOND);
    }
    cluster.mend(1);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.status(1).log_start_offset, Offset(1));
}
