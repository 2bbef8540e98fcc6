//! What would be left if the power were cut at once: whatever is reported committed must be on
//! the disks of a quorum (R4), and so must the votes for whoever leads (R5).

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_log::RecoveredGroup;

use super::super::oracle::{Violation, demand};
use super::{Event, World};
use crate::{GroupId, LogIndex, NodeId, positions};

/// The longest time between two looks. A look opens the image of every disk, so they are rare.
const INTERVAL_MAX: Duration = Duration::from_secs(20);

/// One of so many elections is followed by a look at once.
const ELECTIONS: u8 = 8;

/// The groups on a node's durable image; none if it cannot be told.
type Image = Option<BTreeMap<GroupId, RecoveredGroup>>;

impl World {
    /// The next look by the clock.
    pub(super) fn plan_look_at_disks(&mut self) {
        let most = u64::try_from(INTERVAL_MAX.as_millis()).expect("seconds");
        let wait = Duration::from_millis(self.durable_rng.u64(1..most));
        self.after(wait, Event::LookAtDisks { is_planned: true });
    }

    /// A leader was chosen: what it believes to be committed may rest on other disks now.
    pub(super) fn note_leader_for_disks(&mut self) {
        if self.durable_rng.u8(..ELECTIONS) == 0 {
            self.after(Duration::ZERO, Event::LookAtDisks { is_planned: false });
        }
    }

    pub(super) fn look_at_disks(&mut self, is_planned: bool) -> Result<(), Violation> {
        if is_planned {
            self.plan_look_at_disks();
        }
        let mut images = BTreeMap::new();
        for node in self.nodes.values() {
            images.insert(node.id, self.durable_groups(node.id)?);
        }
        self.report.disk_looks += 1;
        for (group, nodes) in self.placed() {
            if !self.placements.deleted.contains(&group) {
                self.judge_commit(group, &nodes, &images)?;
                self.judge_votes(group, &nodes, &images)?;
            }
        }
        Ok(())
    }

    fn durable_groups(&self, id: NodeId) -> Result<Image, Violation> {
        if self.damaged.contains(&id) {
            return Ok(None);
        }
        let image = self.nodes[&id].disk.durable_groups(self.plan.shards_of(id));
        demand(
            matches!(image, Ok(Some(_))) || self.may_rot(id),
            "D4 what was written can be read again",
            || format!("{id}, if its power were cut: {image:?}"),
        )?;
        Ok(image.ok().flatten())
    }

    /// What any replica has reported as committed is on a quorum's disks.
    fn judge_commit(
        &self,
        group: GroupId,
        nodes: &[NodeId],
        images: &BTreeMap<NodeId, Image>,
    ) -> Result<(), Violation> {
        let reported = self.watched.iter().filter(|((_, of), _)| *of == group);
        let commit = reported.map(|(_, status)| status.commit_index).max();
        let commit = commit.unwrap_or_default();
        let count = count_disks(group, nodes, images, |it| {
            positions::index_from_log(it.last.index) >= commit
        });
        demand(
            count * 2 > nodes.len() || commit == LogIndex::ZERO || self.may_stop(),
            "R4 what is committed is durable on a quorum",
            || format!("{group}: {commit} is on {count} of {nodes:?}"),
        )
    }

    /// No second leader of a term could be elected after a power cut.
    fn judge_votes(
        &self,
        group: GroupId,
        nodes: &[NodeId],
        images: &BTreeMap<NodeId, Image>,
    ) -> Result<(), Violation> {
        for &leader in nodes {
            let Some(status) = self.watched.get(&(leader, group)).filter(|it| it.is_leader) else {
                continue;
            };
            let (term, vote) = (status.leader_epoch.get(), positions::node_to_log(leader));
            let count = count_disks(group, nodes, images, |it| {
                let promised = it.hard_state.term.0;
                promised > term || (promised == term && it.hard_state.vote == Some(vote))
            });
            demand(
                count * 2 > nodes.len() || self.may_stop(),
                "R5 a leader's votes are durable on a quorum",
                || format!("{group}: {leader} leads in term {term} by {count} of {nodes:?}"),
            )?;
        }
        Ok(())
    }
}

/// On how many disks something holds of a group. Those of which nobody can tell count.
fn count_disks(
    group: GroupId,
    nodes: &[NodeId],
    images: &BTreeMap<NodeId, Image>,
    holds: impl Fn(&RecoveredGroup) -> bool,
) -> usize {
    let counts = |id: &&NodeId| match &images[*id] {
        Some(groups) => groups.get(&group).is_some_and(&holds),
        None => true,
    };
    nodes.iter().filter(counts).count()
}
