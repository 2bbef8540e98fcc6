//! The preferred leader: the first of a partition's replicas, as it was placed.
//!
//! Partitions are placed so that each node leads its share. While one is away others lead its
//! partitions, and would for good, since who leads well is not voted out. So whoever leads in its
//! stead gives leadership back, once that replica has all that is committed (Kafka's
//! `auto.leader.rebalance.enable`). The controller's group stays where it is: nobody is served
//! any faster for it.

use std::sync::LazyLock;
use std::time::Duration;

use highwater_consensus::{NodeId, RoleKind};
use highwater_log::storage::Storage;
use highwater_record::Vacant;

use super::{Env, Partition};
use crate::ops::{CONTROLLER, GroupId};

/// How long a replica leads in another's stead at least, and how often it looks whether that one
/// is back.
const STAY: Duration = Duration::from_secs(30);

/// For how long a replica that has asked for entries may still lack them. A repair in vain is tried again
/// after a pause, of up to 133 s for the largest files, and reads its whole file before it asks.
const LACK_STAY: Duration = Duration::from_secs(240);

/// Nobody may write while leadership changes hands, so a node that does not keep it is given it
/// later each time, up to this.
const STAY_MAX: Duration = Duration::from_secs(3_600);

/// What a node led is not given back all at once, but in so many lots within [`LOTS_SPAN`]: while
/// thousands of elections go on side by side, each takes longer.
const LOTS: u32 = 64;
const LOTS_SPAN: Duration = Duration::from_secs(10);

/// When a replica that leads in the preferred one's stead gives leadership back.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct GivingBack {
    /// Nothing unless it leads in another's stead.
    due: Option<Duration>,
    /// How long it leads before that.
    stay: Duration,
    /// If leadership has not come back here by then, it was kept.
    kept_at: Duration,
    /// When the preferred one last asked for entries that its log lacks.
    lacked_at: Option<Duration>,
}

impl Default for GivingBack {
    fn default() -> GivingBack {
        GivingBack {
            due: None,
            stay: STAY,
            kept_at: Duration::ZERO,
            lacked_at: None,
        }
    }
}

impl Vacant for GivingBack {
    fn vacant() -> &'static GivingBack {
        static VACANT: LazyLock<GivingBack> = LazyLock::new(GivingBack::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        self == GivingBack::vacant()
    }
}

impl GivingBack {
    fn begin(&mut self, now: Duration, group: GroupId) {
        if now >= self.kept_at {
            self.stay = STAY;
        }
        let lot = u32::try_from(group.0 % u64::from(LOTS)).unwrap_or(0);
        self.due = Some(now + self.stay + LOTS_SPAN / LOTS * lot);
    }

    fn try_now(&mut self, now: Duration) {
        self.stay = (self.stay * 2).min(STAY_MAX);
        self.kept_at = now + self.stay * 2;
        self.due = Some(now + self.stay);
    }
}

impl Partition {
    /// Who is to lead, if that is another.
    pub(super) fn stands_in_for(&self) -> Option<NodeId> {
        let preferred = self.replicas.first().copied();
        preferred.filter(|&it| it != self.raft.node() && self.group != CONTROLLER)
    }

    /// When it gives leadership back, or looks whether it can.
    pub(super) fn next_giving_back(&self) -> Option<Duration> {
        self.giving_back.due
    }

    pub(super) fn note_role(&mut self, now: Duration, role: RoleKind) {
        self.giving_back.due = None;
        if role == RoleKind::Leader && self.stands_in_for().is_some() {
            self.giving_back.begin(now, self.group);
        }
    }

    /// A replica has a hole in its log, and asks this one for what is missing. It asks each of the
    /// others in turn.
    pub(super) fn note_lack(&mut self, now: Duration, node: NodeId) {
        if self.stands_in_for() == Some(node) {
            self.giving_back.lacked_at = Some(now);
        }
    }

    /// Hands over to the preferred leader, when it is time.
    pub(super) fn give_back<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        let now = env.now.monotonic;
        if self.giving_back.due.is_none_or(|due| now < due) {
            return;
        }
        let preferred = self.stands_in_for();
        let Some(to) = preferred.filter(|&it| self.is_ready_to_lead(now, it)) else {
            self.giving_back.due = Some(now + STAY);
            return;
        };
        self.giving_back.try_now(now);
        if self.hand_over(now, to).is_ok() {
            env.effects.counters.leaderships_given_back += 1;
            tracing::info!(group = self.group.0, to = to.0, "leadership given back");
        }
    }

    /// Whether the preferred leader has all that is committed, as far as this one knows.
    fn is_ready_to_lead(&self, now: Duration, node: NodeId) -> bool {
        let matched = self.raft.match_index(node);
        let lacked_at = self.giving_back.lacked_at;
        matched.is_some_and(|matched| matched >= self.raft.commit_index())
            && lacked_at.is_none_or(|at| now >= at + LACK_STAY)
    }
}
