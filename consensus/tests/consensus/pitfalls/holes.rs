//! Holes whose terms are guesses: they may hide an election.

use std::collections::BTreeSet;

use highwater_consensus::{EntryId, Message, MessageError, Quarantine};

use crate::suite::cluster::{Cluster, entries, id, index, node, term};

/// Voters with these logs. Node 1 has started without the entries `holes`.
fn with_holes(logs: &[&[u32]], holes: &[u64]) -> Cluster {
    let mut cluster = Cluster::with_logs_in_term(logs, 3);
    cluster.crash(1);
    let disk = cluster.disks.get_mut(&node(1)).unwrap();
    disk.durable.holes = holes.iter().copied().map(index).collect();
    disk.crash();
    let first = index(holes[0]);
    cluster.start(node(1), Quarantine::Hole { first });
    cluster
}

/// Node 2 leads in `of`, and sends this to node 1.
fn append(cluster: &mut Cluster, of: u32, previous: EntryId, terms: &[u32], commit: u64) {
    let append = Message::Append {
        term: term(of),
        window: 1,
        previous,
        entries: entries(previous.index.0 + 1, terms),
        commit: index(commit),
    };
    cluster.inject(2, 1, append).unwrap();
}

/// Whether node 1 would vote for a log that ends with `last`, once its leader is gone.
fn would_vote(cluster: &mut Cluster, last: EntryId) -> bool {
    let vote = Message::Vote {
        term: term(9),
        last,
        transfer: true,
    };
    cluster.inject(3, 1, vote).unwrap();
    cluster.disks[&node(1)].memory.vote == Some(node(3))
}

#[test]
pub(crate) fn a_leader_names_no_entry_whose_term_it_guesses() {
    let mut cluster = with_holes(&[&[1, 2, 2], &[1, 2, 2], &[1, 1]], &[2]);
    cluster.elect(1);
    cluster.run_for(1_000);
    assert_eq!(cluster.log(3), [1, 1]);
    let entry = *cluster.disks[&node(2)].durable.get(index(2)).unwrap();
    cluster.disks.get_mut(&node(1)).unwrap().repair(&entry);
    cluster.tell_history(1, &BTreeSet::new());
    cluster.run_for(300);
    assert_eq!(cluster.log(3), cluster.log(1));
}

#[test]
pub(crate) fn a_follower_matches_no_entry_whose_term_it_guesses() {
    let mut cluster = with_holes(&[&[1, 2, 2, 2], &[], &[]], &[2, 3]);
    append(&mut cluster, 4, id(1, 3), &[], 3);
    assert_eq!(cluster.log(1), [1]);
    assert_eq!(cluster.commit(1), 0);
}

#[test]
fn an_entry_behind_a_hole_vouches_for_it() {
    let mut cluster = with_holes(&[&[1, 2, 2, 2, 2], &[], &[]], &[2, 3]);
    append(&mut cluster, 4, id(1, 1), &[2, 2, 2, 4], 0);
    assert_eq!(cluster.log(1), [1, 2, 2, 2, 4]);
    // And it does for what comes late.
    append(&mut cluster, 4, id(2, 2), &[2], 0);
    assert_eq!(cluster.log(1), [1, 2, 2, 2, 4]);
    assert!(would_vote(&mut cluster, id(4, 5)));
}

#[test]
fn who_vouches_for_a_hole_and_differs_right_behind_it_changes_nothing() {
    let mut cluster = with_holes(&[&[1, 2, 2, 2], &[], &[]], &[2]);
    let append = Message::Append {
        term: term(4),
        window: 1,
        previous: id(1, 1),
        entries: entries(2, &[1, 1, 2]),
        commit: index(0),
    };
    let error = cluster.inject(2, 1, append).unwrap_err();
    assert!(matches!(error, MessageError::Diverged { .. }), "{error}");
    assert_eq!(cluster.log(1), [1, 2, 2, 2]);
}

#[test]
pub(crate) fn a_hole_is_committed_whole_or_not_at_all() {
    let logs: [&[u32]; 3] = [&[1, 2, 2, 2], &[1, 2, 2, 2], &[1, 2]];
    let mut cluster = with_holes(&logs, &[2, 3]);
    cluster.oracle.committed = cluster.disks[&node(2)].durable.entries[..2]
        .iter()
        .map(|entry| (entry.meta.id, entry.body))
        .collect();
    append(&mut cluster, 4, id(2, 4), &[], 2);
    // The next leader has the committed part alone.
    append(&mut cluster, 5, id(2, 2), &[5], 2);
    assert_eq!((cluster.log(1), cluster.commit(1)), (vec![1], 1));
}

/// Entry 3 may have been committed by this node's acknowledgement, and the base ends before it.
#[test]
fn a_base_amid_a_hole_leaves_no_voter() {
    let mut cluster = with_holes(&[&[1, 2, 2, 2], &[], &[]], &[2, 3]);
    let base = Message::Base {
        term: term(4),
        window: 1,
        before: id(2, 2),
    };
    cluster.inject(2, 1, base).unwrap();
    cluster.settle();
    assert_eq!(cluster.raft(1).before(), id(2, 2));
    assert!(!would_vote(&mut cluster, id(2, 2)));
}

#[test]
fn a_hole_that_is_given_up_comes_back_by_appends_and_one_below_it_stays() {
    let others: &[u32] = &[1, 1, 1, 2, 3];
    let mut cluster = with_holes(&[&[1, 1, 1, 2, 2, 2], others, others], &[2, 4, 5]);
    cluster.elect(2);
    cluster.run_for(1_000);
    assert_eq!(cluster.log(1), cluster.log(2));
    assert_eq!(cluster.disks[&node(1)].durable.holes, [index(2)].into());
    assert!(cluster.raft(1).is_quarantined());
    assert_eq!(cluster.raft(2).match_index(node(1)), Some(index(6)));
    assert!(would_vote(&mut cluster, id(4, 6)));
}
