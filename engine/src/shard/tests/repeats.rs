//! Groups that are idle: their beats are repeated by number, and mean the same.

use std::time::Duration;

use highwater_consensus::{BeatRound, BeatRow, EntryId, LogIndex, Message, Term};

use super::cluster::{Cluster, GROUP};
use super::{SECOND, produce, produced};
use crate::Ticket;
use crate::ops::{GroupId, Op, Outcome};
use crate::peer::{BeatRepeat, Beats, Section};
use crate::shard::Timing;

/// Three nodes, the first of which leads the group, idle for some beats.
fn idle() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    assert_eq!(produced(cluster.ask(1, produce("a"))), 0);
    cluster.run(3 * SECOND);
    cluster
}

fn rows_sent(cluster: &Cluster) -> u64 {
    cluster.report(1).shard.beat_rows_sent
}

fn repeats(cluster: &Cluster, number: u32) -> u64 {
    cluster.report(number).shard.repeats_heard
}

fn leaderships(cluster: &Cluster) -> u64 {
    let of = |number| cluster.report(number).partitions.leaderships;
    (1..=3).map(of).sum()
}

#[test]
fn an_idle_group_sends_no_row_and_keeps_its_leader() {
    let mut cluster = idle();
    let rows = rows_sent(&cluster);
    cluster.run(60 * SECOND);
    assert_eq!(rows_sent(&cluster), rows);
    for number in [2, 3] {
        assert!(repeats(&cluster, number) > 400);
        assert_eq!(cluster.report(number).shard.repeat_exceptions, 0);
    }
    assert!(cluster.status(1).is_leader);
    assert_eq!(leaderships(&cluster), 1);
}

#[test]
fn what_is_written_is_committed_everywhere_and_then_stands_again() {
    let mut cluster = idle();
    assert_eq!(produced(cluster.ask(1, produce("b"))), 1);
    cluster.run(SECOND);
    let ends = (1..=3).map(|number| cluster.status(number).high_watermark.0);
    assert_eq!(ends.collect::<Vec<u64>>(), [2, 2, 2]);
    cluster.run(2 * SECOND);
    let rows = rows_sent(&cluster);
    cluster.run(5 * SECOND);
    assert_eq!(rows_sent(&cluster), rows);
}

#[test]
fn a_write_to_an_idle_group_costs_one_row_for_each_follower() {
    let mut cluster = idle();
    let rows = rows_sent(&cluster);
    produced(cluster.ask(1, produce("b")));
    cluster.run(3 * SECOND);
    assert_eq!(rows_sent(&cluster), rows + 2);
}

/// For less time than it takes to give a part up.
#[test]
fn that_row_goes_again_if_it_is_lost() {
    let mut cluster = idle();
    produced(cluster.ask(1, produce("b")));
    cluster.cut(3);
    cluster.run(Timing::default().heartbeat_interval * 2);
    assert_eq!(cluster.status(3).log_end_offset.0, 2);
    assert_eq!(cluster.status(3).high_watermark.0, 1);
    cluster.mend(3);
    cluster.run(SECOND);
    assert_eq!(cluster.status(3).high_watermark.0, 2);
    assert_eq!(cluster.report(3).shard.repeats_missed, 0);
}

/// What was repeated before it began says nothing to a read.
#[test]
fn a_read_of_an_idle_group_waits_for_rows_of_its_own() {
    let mut cluster = idle();
    let rows = rows_sent(&cluster);
    let barrier = cluster.ask(1, Op::Barrier);
    assert!(matches!(barrier, Some(Ok(Outcome::Barrier { .. }))));
    assert!(rows_sent(&cluster) >= rows + 2);
    cluster.cut(1);
    let barrier = cluster.submit(1, Op::Barrier);
    cluster.run(Duration::from_millis(500));
    assert_eq!(cluster.answer(barrier), None);
}

/// As many as one request for the ends of a topic's partitions may ask for.
#[test]
fn reads_of_many_groups_in_one_turn_are_all_answered_by_the_next_beat() {
    let mut cluster = Cluster::new(3);
    let groups: Vec<GroupId> = (100..200).map(GroupId).collect();
    for &group in &groups {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, Op::Barrier);
    }
    cluster.run(3 * SECOND);
    let frames = cluster.report(1).shard.frames_sent;
    let reads: Vec<Ticket> = groups
        .iter()
        .map(|&group| cluster.push_to(1, group, Op::Barrier))
        .collect();
    // Answered without any time passing.
    cluster.submit(1, Op::Barrier);
    let answered = reads.iter().filter(|it| cluster.answer(**it).is_some());
    assert_eq!(answered.count(), reads.len());
    assert!(cluster.report(1).shard.frames_sent <= frames + 4);
}

#[test]
fn a_leader_that_falls_silent_is_followed_by_another_in_time() {
    let mut cluster = idle();
    cluster.cut(1);
    let timing = Timing::default();
    cluster.run(timing.election_timeout_min - timing.heartbeat_interval * 2);
    assert_eq!(leaderships(&cluster), 1, "nobody gives it up too early");
    cluster.run(timing.election_timeout_max + timing.heartbeat_interval * 2);
    assert_eq!(leaderships(&cluster), 2);
    assert!(!cluster.status(1).is_leader, "it hears no quorum either");
    assert!(cluster.report(2).shard.repeats_missed > 0);
}

#[test]
fn a_follower_that_let_go_says_so_and_is_sent_rows() {
    let mut cluster = idle();
    cluster.cut(3);
    cluster.run(Duration::from_millis(800));
    cluster.mend(3);
    cluster.run(3 * SECOND);
    assert!(cluster.report(3).shard.repeats_unknown > 0);
    assert_eq!(cluster.status(3).leader, Some(super::node(1)));
    let (rows, heard) = (rows_sent(&cluster), repeats(&cluster, 3));
    cluster.run(3 * SECOND);
    assert_eq!(rows_sent(&cluster), rows);
    assert!(repeats(&cluster, 3) > heard);
    assert_eq!(leaderships(&cluster), 1);
}

#[test]
fn a_follower_that_starts_anew_begins_with_rows() {
    let mut cluster = idle();
    cluster.restart(3);
    cluster.run(3 * SECOND);
    assert_eq!(cluster.status(3).leader, Some(super::node(1)));
    let rows = rows_sent(&cluster);
    cluster.run(3 * SECOND);
    assert_eq!(rows_sent(&cluster), rows);
    assert_eq!(leaderships(&cluster), 1);
}

fn campaign(term: u32) -> Section {
    let message = Message::Vote {
        term: Term::new(term).unwrap(),
        last: EntryId {
            index: LogIndex(99),
            term: Term::new(1).unwrap(),
        },
        transfer: true,
    };
    Section::Message {
        group: GROUP,
        message,
    }
}

/// The vote and the beat come in the same turn, the vote first.
#[test]
fn who_has_just_voted_for_another_confirms_nothing() {
    let mut cluster = idle();
    let term = cluster.status(1).leader_epoch.get();
    cluster.forge_before_beats(3, 2, &campaign(term + 1));
    assert_eq!(cluster.report(2).shard.repeat_exceptions, 1);
    assert!(!cluster.status(1).is_leader, "it hears of the higher term");
}

/// It hears of a higher term, of which the others know nothing: they are to miss it.
#[test]
fn who_leads_no_more_is_repeated_no_more() {
    is_missed_once_deposed(idle());
}

#[test]
fn nor_is_it_by_an_earlier_row_among_those_of_others() {
    let mut cluster = Cluster::new(3);
    for group in (10..30).map(GroupId) {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, Op::Barrier);
    }
    for _ in 0..2 {
        produced(cluster.ask(1, produce("a")));
        cluster.run(5 * SECOND);
    }
    is_missed_once_deposed(cluster);
}

fn is_missed_once_deposed(mut cluster: Cluster) {
    let before = leaderships(&cluster);
    let term = cluster.status(1).leader_epoch.get() + 1;
    let message = Message::VoteReply {
        term: Term::new(term).unwrap(),
        granted: false,
    };
    let group = GROUP;
    cluster.forge(3, 1, &Section::Message { group, message });
    assert!(!cluster.status(1).is_leader);
    assert_eq!(cluster.status(2).leader, Some(super::node(1)));
    cluster.run(5 * SECOND);
    assert_eq!(leaderships(&cluster), before + 1);
}

#[test]
fn what_was_never_kept_is_not_known() {
    let mut cluster = idle();
    let unknown = Section::Repeat(BeatRepeat {
        to_shard: 0,
        round: BeatRound(1_000_000),
        of: BeatRound(999_999),
    });
    cluster.forge(1, 2, &unknown);
    assert_eq!(cluster.report(2).shard.repeats_unknown, 1);
    assert_eq!(cluster.report(2).shard.frames_refused, 0);
    cluster.run(3 * SECOND);
    assert_eq!(leaderships(&cluster), 1);
}

/// An honest leader does not, and who waits for it is to be right all the same.
#[test]
fn a_row_that_comes_twice_in_a_round_is_kept_once() {
    let mut cluster = idle();
    let status = cluster.status(1);
    let row = BeatRow {
        term: Term::new(status.leader_epoch.get()).unwrap(),
        last: status.last_index,
        commit: status.commit_index,
    };
    let round = BeatRound(1_000_000);
    let twice = Section::Beats(Beats {
        round,
        rows: vec![(GROUP, row); 2],
        places: Vec::new(),
        is_kept: true,
    });
    cluster.forge(1, 2, &twice);
    cluster.cut(1);
    for again in 1..20 {
        cluster.run(SECOND / 10);
        let repeat = Section::Repeat(BeatRepeat {
            to_shard: 0,
            round: BeatRound(round.0 + again),
            of: round,
        });
        cluster.forge(1, 2, &repeat);
    }
    assert_eq!(cluster.report(2).shard.repeats_unknown, 0);
    assert_eq!(cluster.status(2).leader, Some(super::node(1)));
    cluster.run(5 * SECOND);
    assert_eq!(leaderships(&cluster), 2);
}

#[test]
fn who_has_no_such_group_any_more_is_asked_in_vain_and_the_others_do() {
    let mut cluster = idle();
    cluster.drop_group_on(3);
    cluster.run(5 * SECOND);
    assert!(cluster.report(3).shard.repeat_exceptions > 0);
    assert!(cluster.status(1).is_leader);
    cluster.cut(2);
    cluster.run(5 * SECOND);
    assert!(!cluster.status(1).is_leader, "3 vouches for nobody");
}

/// Twenty groups, of which some are written to now and then, some are not.
#[test]
fn groups_that_are_busy_keep_none_of_the_others_awake() {
    let mut cluster = Cluster::new(3);
    let others: Vec<_> = (10..30).map(crate::ops::GroupId).collect();
    for &group in &others {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, Op::Barrier);
    }
    cluster.elect(1);
    cluster.run(5 * SECOND);
    let rows = rows_sent(&cluster);
    for _ in 0..50 {
        cluster.submit(1, produce("busy"));
        cluster.run(SECOND / 10);
    }
    // Two followers, some 34 beats, a row for each and one more while it is on its way.
    let sent = rows_sent(&cluster) - rows;
    assert!((34..=200).contains(&sent), "{sent}");
    // Each of them in turn.
    for &group in others.iter().cycle().take(60) {
        cluster.submit_to(1, group, produce("now and then"));
        cluster.run(SECOND / 5);
    }
    cluster.run(3 * SECOND);
    let rows = rows_sent(&cluster);
    cluster.run(3 * SECOND);
    assert_eq!(rows_sent(&cluster), rows);
    let elected = u64::try_from(others.len()).unwrap() + 1;
    assert_eq!(leaderships(&cluster), elected);
    // And with the leader all of them are lost, and found.
    cluster.cut(1);
    cluster.run(5 * SECOND);
    assert_eq!(leaderships(&cluster), 2 * elected);
}

#[test]
fn planted_bugs_of_repeated_beats_are_found() {
    use crate::mutants::{Mutant, is_found};

    is_found(
        Mutant::KeptForEver,
        a_leader_that_falls_silent_is_followed_by_another_in_time,
    );
    is_found(
        Mutant::UnsteppedRowsStand,
        who_has_just_voted_for_another_confirms_nothing,
    );
    is_found(
        Mutant::LostRowsRepeated,
        who_leads_no_more_is_repeated_no_more,
    );
    is_found(
        Mutant::UnheardLeaderUnwatched,
        a_leader_that_falls_silent_is_followed_by_another_in_time,
    );
}

/// Its look for a quorum is long overdue, and nobody needs it.
#[test]
fn a_leader_whose_rows_stand_takes_one_turn_for_a_batch() {
    let mut cluster = idle();
    cluster.push(1, produce("b"));
    assert!(cluster.turn_after(1, Duration::ZERO) > Duration::ZERO);
}

#[test]
fn a_leader_whose_rows_stood_steps_down_though_batches_keep_coming() {
    let mut cluster = idle();
    cluster.cut(1);
    for _ in 0..40 {
        cluster.push(1, produce("b"));
        cluster.run(SECOND / 10);
    }
    assert!(!cluster.status(1).is_leader);
}

/// Enough for a respite of eight beats.
const MANY: u64 = 560;

/// As [`idle`], in a large part.
fn idle_among_many() -> Cluster {
    let mut cluster = idle();
    for group in (100..100 + MANY).map(GroupId) {
        cluster.host_everywhere(group);
        cluster.submit_to(1, group, Op::Barrier);
        cluster.run_until(|cluster| cluster.leads(1, group));
    }
    cluster.run(3 * SECOND);
    cluster
}

#[test]
fn to_hand_over_one_group_after_the_other_does_not_have_all_rows_sent_with_every_beat() {
    let mut cluster = idle_among_many();
    let (rows, beats) = (rows_sent(&cluster), 36);
    for group in (100..100 + beats).map(GroupId) {
        cluster.submit_to(1, group, Op::Transfer { to: None });
        cluster.run(Timing::default().heartbeat_interval);
        assert!(!cluster.leads(1, group));
    }
    let each = (rows_sent(&cluster) - rows) / MANY / 2;
    assert!(each < beats / 2, "{each} times");
}

#[test]
fn who_has_missed_a_new_term_does_not_hear_the_old_leader_for_ever() {
    let mut cluster = idle_among_many();
    cluster.cut(3);
    cluster.submit(
        1,
        Op::Transfer {
            to: Some(super::node(2)),
        },
    );
    cluster.run_until(|cluster| cluster.status(2).is_leader);
    cluster.cut(2);
    cluster.mend(3);
    cluster.run(4 * SECOND);
    assert!(cluster.status(1).is_leader || cluster.status(3).is_leader);
}

#[test]
fn groups_whose_rows_take_turns_keep_their_leader_and_get_what_was_lost() {
    let mut cluster = idle_among_many();
    let (rows, elected, beats) = (rows_sent(&cluster), leaderships(&cluster), 20);
    cluster.drop_appends(true);
    let groups = (100..100 + MANY).map(GroupId).chain([GROUP]);
    let tickets: Vec<Ticket> = groups
        .map(|group| cluster.submit_to(1, group, produce("b")))
        .collect();
    cluster.run(Timing::default().heartbeat_interval * beats);
    assert_eq!(
        (rows_sent(&cluster) - rows) / MANY / 2,
        u64::from(beats / 2)
    );
    cluster.drop_appends(false);
    cluster.run(5 * SECOND);
    for ticket in tickets {
        produced(cluster.answer(ticket));
    }
    assert_eq!(cluster.status(3).high_watermark.0, 2);
    assert_eq!(leaderships(&cluster), elected);
}
