//! A stop in order. Nothing rests on it: a shard may be dropped at any step, as by a crash.
//!
//! | stage | waits for | which spares |
//! |---|---|---|
//! | handing over | others to lead what it led, and clients to hear of that | an election timeout |
//! | draining | its last writes, and their positions in the journal | that rot in them is taken for a torn tail |
//! | sealing | the commit of what large files hold, and their footers | the next start to read those files, and its seals to read them again |
//!
//! From the first on it proposes nothing. From the second on it takes no entries and no part in elections, which to
//! consensus are lost messages. It still beats and hears beats, which tell of commits, and serves reads.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use highwater_consensus::Message;
use highwater_log::storage::Storage;

use super::Shard;
use crate::io::Now;
use crate::ops::GroupId;
use crate::peer::Section;
use crate::service::Service;

/// How long it waits for its groups to be led by others.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);

/// How long it stays after that, to tell clients that others lead: one whose connection ends has to
/// find out by itself what became of its requests.
const FAREWELL: Duration = Duration::from_millis(200);

/// How long all stages take at most. `docker stop` kills after ten seconds.
const STOP_MAX: Duration = Duration::from_secs(8);

/// How often it looks how far it is, which takes a walk over its groups.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// So many groups are sealed at a time, the largest first: where time runs out, those are done.
const SEALS_AT_ONCE: usize = 16;

/// A stop that was asked for.
#[derive(Debug)]
pub(super) struct Stop {
    stage: Stage,
    asked_at: Duration,
    next_look: Duration,
    seal_bytes_min: u64,
}

#[derive(Debug)]
enum Stage {
    HandingOver {
        /// Not those that it comes to lead later, or nodes that stop together would hand them round.
        groups: Vec<GroupId>,
        /// When clients have had their time.
        told_at: Duration,
    },
    Draining,
    Sealing {
        groups: VecDeque<GroupId>,
        /// Until when commits are waited for.
        commits_due: Duration,
    },
    Stopped,
}

impl Stop {
    pub(super) fn next_look(&self) -> Option<Duration> {
        (!matches!(self.stage, Stage::Stopped)).then_some(self.next_look)
    }

    /// Whether this could make a log longer that is to end where it is.
    pub(super) fn ignores(&self, section: &Section) -> bool {
        let leads_to_entries = match section {
            Section::Append { .. } | Section::Base { .. } => true,
            Section::Message { message, .. } => !matches!(message, Message::AppendReply { .. }),
            _ => false,
        };
        leads_to_entries && !matches!(self.stage, Stage::HandingOver { .. })
    }
}

impl<S: Storage, V: Service> Shard<S, V> {
    /// Begins to stop: leadership is handed over, writes are finished, and groups of which a start would read
    /// `seal_bytes_min` bytes or more have their files sealed. Give it turns until it
    /// [has stopped](Self::has_stopped), which takes eight seconds at most. A second call changes nothing.
    pub fn stop(&mut self, now: Now, seal_bytes_min: u64) {
        self.stop.get_or_insert_with(|| Stop {
            stage: Stage::HandingOver {
                groups: self.led.iter().copied().collect(),
                // Also if it leads nothing: a node that stops at the same time would hand over to it in vain.
                told_at: now.monotonic + FAREWELL,
            },
            asked_at: now.monotonic,
            next_look: now.monotonic,
            seal_bytes_min,
        });
    }

    /// Whether a [stop](Self::stop) has done what it can. Shard 0 needs turns beyond that until the
    /// others have stopped too, since what peers say to them goes through it.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        matches!(self.stop.as_ref().map(|it| &it.stage), Some(Stage::Stopped))
    }

    pub(super) fn look_at_stop(&mut self, now: Now) {
        let is_due = |stop: &mut Stop| stop.next_look().is_some_and(|at| at <= now.monotonic);
        let Some(mut stop) = self.stop.take_if(is_due) else {
            return;
        };
        stop.next_look = now.monotonic + LOOK_INTERVAL;
        if let Some(next) = self.next_stage(now, &mut stop) {
            stop.stage = next;
        } else if now.monotonic >= stop.asked_at + STOP_MAX {
            tracing::warn!("the disk has not finished in time: the next start does the rest");
            stop.stage = Stage::Stopped;
        }
        self.stop = Some(stop);
    }

    /// Goes on with the present one; nothing unless that is over.
    fn next_stage(&mut self, now: Now, stop: &mut Stop) -> Option<Stage> {
        match &mut stop.stage {
            Stage::HandingOver { groups, told_at } => {
                if groups.iter().any(|group| !self.led.contains(group)) {
                    *told_at = now.monotonic + FAREWELL;
                }
                groups.retain(|&group| self.hands_over(now, group));
                let is_done = groups.is_empty() && now.monotonic >= *told_at;
                let is_late = now.monotonic >= stop.asked_at + HAND_OVER_MAX;
                (is_done || is_late || self.is_alone()).then_some(Stage::Draining)
            }
            Stage::Draining => self.store.push_positions().then(|| Stage::Sealing {
                groups: self.worth_sealing(stop.seal_bytes_min),
                commits_due: now.monotonic + self.config.timing.election_timeout_min,
            }),
            Stage::Sealing {
                groups,
                commits_due,
            } => {
                self.seal_first(groups, now.monotonic < *commits_due);
                (groups.is_empty() && self.store.push_positions()).then_some(Stage::Stopped)
            }
            Stage::Stopped => None,
        }
    }

    /// Whether a group is still led here, and on its way to another. Whoever was to take over may have
    /// ended, too: then the next one is asked.
    fn hands_over(&mut self, now: Now, group: GroupId) -> bool {
        if !self.led.contains(&group) {
            return false;
        }
        let partition = &self.partitions[&group];
        if partition.is_frozen() {
            return false;
        }
        // One that has just lost it is among the led until it is stepped.
        let mut goes_on = partition.is_transferring() || !partition.is_leader();
        if !goes_on {
            self.with_partition(now, group, |partition, env| {
                goes_on = partition.transfer(env, None).is_ok();
            });
        }
        goes_on
    }

    fn worth_sealing(&self, bytes_min: u64) -> VecDeque<GroupId> {
        let bytes = |group: &GroupId| self.store.unsealed_bytes(*group);
        let mut groups: Vec<GroupId> = self.groups().filter(|it| bytes(it) >= bytes_min).collect();
        groups.sort_by_cached_key(|it| Reverse(bytes(it)));
        groups.into()
    }

    /// Sees to the first of `groups`, and takes those out that are sealed, or cannot be.
    fn seal_first(&mut self, groups: &mut VecDeque<GroupId>, is_patient: bool) {
        let mut under_way = 0;
        while under_way < SEALS_AT_ONCE
            && let Some(&group) = groups.get(under_way)
        {
            let partition = self.partitions.get(&group).filter(|it| !it.is_frozen());
            let may_be_sealed = partition.map(|it| it.status()).is_some_and(|it| {
                it.commit_index == it.last_index || (is_patient && it.leader.is_some())
            });
            if !self.store.finish_files(group) && may_be_sealed {
                under_way += 1;
            } else {
                groups.remove(under_way);
            }
        }
    }
}
