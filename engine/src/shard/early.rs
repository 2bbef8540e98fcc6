//! Pre-votes that have come before their group.
//!
//! Nodes make their replicas each in its own time, for a new topic or after a start, and a client may ask the first of them at once.
//! If the others dropped its pre-vote, the first record would wait for an election timeout. To consensus,
//! one that is kept here was slow on its way.

use std::collections::BTreeMap;

use highwater_consensus::{Message, NodeId, Session};

use crate::ops::GroupId;
use crate::peer::Section;

/// For how many groups one is kept. The oldest groups give way: they may have been deleted.
const GROUPS_MAX: usize = 1_024;

/// The last pre-vote for each group that is not here.
#[derive(Debug, Default)]
pub(super) struct EarlyPreVotes {
    by_group: BTreeMap<GroupId, (NodeId, Session, Section)>,
}

impl EarlyPreVotes {
    /// Keeps the section if it is such a one, and says so.
    pub(super) fn keep(&mut self, from: NodeId, session: Session, section: Section) -> bool {
        let Section::Message {
            group,
            message: Message::PreVote { .. },
        } = section
        else {
            return false;
        };
        self.by_group.insert(group, (from, session, section));
        if self.by_group.len() > GROUPS_MAX {
            self.by_group.pop_first();
        }
        true
    }

    /// What has come for a group that is here now.
    pub(super) fn take(&mut self, group: GroupId) -> Option<(NodeId, Session, Section)> {
        self.by_group.remove(&group)
    }
}

#[cfg(test)]
mod tests {
    use highwater_consensus::{EntryId, Term};

    use super::*;

    #[test]
    fn those_of_the_newest_groups_are_kept() {
        let mut early = EarlyPreVotes::default();
        for group in (1..).map(GroupId).take(GROUPS_MAX + 1) {
            let (term, last) = (Term::ZERO, EntryId::ZERO);
            let message = Message::PreVote { term, last };
            early.keep(NodeId(1), Session(1), Section::Message { group, message });
        }
        assert!(early.take(GroupId(1)).is_none());
        assert!(early.take(GroupId(2)).is_some());
    }
}
