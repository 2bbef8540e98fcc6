//! Who leads the partitions that are sent to, and when that is asked again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_record::{TopicName, TopicPartition};
use tokio::time::Instant;

use super::{Event, Sender};
use crate::cluster::{Backoff, Metadata};
use crate::producer::batch::Slot;

/// A broker that has not answered for so long may have been deposed without our knowing: time to
/// look at the metadata.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// One that is busy gets as much longer as its last answer took, up to this.
const BUSY_MAX: Duration = Duration::from_secs(3);

/// As [`SLOW_AFTER`], of a broker that is being dialled. It may be dead, and its successor known elsewhere.
pub(super) const DIAL_SLOW_AFTER: Duration = Duration::from_millis(250);

/// How old metadata may become: a topic may have got more partitions.
pub(super) const METADATA_AGE_MAX: Duration = Duration::from_secs(300);

/// The same of a topic with partitions that had no leader, while records are sent.
pub(super) const LEADERLESS_AGE_MAX: Duration = Duration::from_secs(2);

/// Who leads the partitions. Each is looked up when it is needed, once in a generation of the metadata.
#[derive(Default)]
pub(super) struct Leaders {
    /// Generation and leader. Generation 0 knows of none.
    by_slot: Vec<(u64, Option<i32>)>,
}

impl Leaders {
    pub(super) fn of(
        &mut self,
        slot: Slot,
        partitions: &[TopicPartition],
        metadata: &Metadata,
    ) -> Option<i32> {
        let of = partitions.get(slot.0)?;
        self.by_slot.resize(partitions.len(), (0, None));
        let (generation, leader) = &mut self.by_slot[slot.0];
        if *generation != metadata.generation {
            *generation = metadata.generation;
            *leader = metadata.leader(&of.topic, of.partition);
        }
        *leader
    }
}

impl Sender {
    /// Looks for brokers that owe an answer, or a connection, for long: they may be gone. Once the metadata says that another leads a
    /// partition they were sent for, their connection is given up and the batches go there.
    pub(super) fn abandon_deposed(&mut self, now: Instant) {
        let metadata = self.cluster.metadata();
        let mut slow = false;
        for (&id, broker) in &mut self.brokers {
            let patience = SLOW_AFTER + broker.took.min(BUSY_MAX);
            let overdue = broker
                .in_flight
                .values()
                .filter(|(at, _)| *at + patience <= now);
            let mut owed = overdue.flat_map(|(_, slots)| slots).peekable();
            // One that works its way through what it owes says by itself what it leads no more.
            let is_silent = broker.heard_at.is_none_or(|at| at + patience <= now);
            slow |= is_silent && owed.peek().is_some();
            slow |= broker.dialled.is_some_and(|at| at + DIAL_SLOW_AFTER <= now);
            let deposed = owed.any(|&slot| {
                let leader = self.leaders.of(slot, &self.partitions, &metadata);
                leader.is_some_and(|leader| leader != id)
            });
            if is_silent && deposed && broker.connection.take().is_some() {
                tracing::debug!(broker = id, "gives no answer and was deposed");
                self.cluster.abandon(id, self.connection_lane);
            }
        }
        // Other brokers may acknowledge all the time meanwhile, and are not to tell where thousands of
        // partitions are as often.
        match slow {
            true => self.refresh_after(now, |it| &mut it.slow_backoff),
            false => self.slow_backoff = Backoff::default(),
        }
    }

    pub(super) fn want_refresh(&mut self, now: Instant) {
        self.refresh_after(now, |it| &mut it.refresh_backoff);
    }

    fn refresh_after(&mut self, now: Instant, backoff: impl Fn(&mut Self) -> &mut Backoff) {
        if self.refresh_at.is_none() && !self.refreshing {
            self.refresh_at = Some(now + backoff(self).next());
        }
    }

    /// What was refused by one that does not lead goes to who does.
    pub(super) fn follow_leaders(&mut self) {
        let metadata = self.cluster.metadata();
        for &slot in &self.troubled {
            if let Some(leader) = self.leaders.of(slot, &self.partitions, &metadata) {
                self.lanes[slot.0].led_by(leader);
            }
        }
    }

    pub(super) fn refresh(&mut self, now: Instant) {
        if self.metadata_ages_at <= now {
            self.metadata_ages_at = now + METADATA_AGE_MAX;
            self.refresh_at = Some(now);
        }
        if self.refreshing || self.refresh_at.is_none_or(|at| at > now) {
            return;
        }
        self.refresh_at = None;
        self.ask_about(self.topics().cloned().collect());
    }

    /// Records without a key pass over a partition without a leader, so none of them finds out that it has one again.
    pub(super) fn refresh_leaderless(&mut self, now: Instant) {
        if self.refreshing || now < self.leaderless_age_at {
            return;
        }
        self.leaderless_age_at = now + LEADERLESS_AGE_MAX;
        let metadata = self.cluster.metadata();
        let leaderless: Vec<_> = self
            .topics()
            .filter_map(|name| metadata.topic(name))
            .filter(|topic| topic.partitions.values().any(|it| it.leader.is_none()))
            .map(|topic| topic.name.clone())
            .collect();
        if !leaderless.is_empty() {
            self.ask_about(leaderless);
        }
    }

    /// Those that were sent to, each once.
    fn topics(&self) -> impl Iterator<Item = &TopicName> {
        BTreeSet::from_iter(self.partitions.iter().map(|of| &of.topic)).into_iter()
    }

    fn ask_about(&mut self, topics: Vec<TopicName>) {
        self.refreshing = true;
        let cluster = Arc::clone(&self.cluster);
        self.events.push(Box::pin(async move {
            Event::Refreshed(cluster.refresh(&topics).await)
        }));
    }
}
