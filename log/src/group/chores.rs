//! What is yet to be done with files that a group writes to no more.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;

use highwater_record::Vacant;

use crate::entry::Snapshot;
use crate::ids::Sequence;
use crate::prepare::Spare;
use crate::storage::FileId;

/// Files to be sealed, closed or unlinked. Vacant but for a while after one has become full or has gone.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Chores {
    /// Files to be unlinked: hidden ones, newest first, before retired ones, oldest first.
    pub(crate) hidden: VecDeque<Sequence>,
    pub(crate) retired: VecDeque<Sequence>,
    /// Which of them can become other files.
    pub(crate) spares: BTreeMap<Sequence, Spare>,
    /// The one that is on its way to that.
    pub(crate) leaving: Option<Spare>,
    /// Files that hold nothing of the log: the next `begin` hides them.
    pub(crate) unused: Vec<Sequence>,
    /// The file that was given up, until it is gone: the next one has its number.
    pub(crate) given_up: Option<Sequence>,
    /// Open files that are needed no more.
    pub(crate) to_close: Vec<FileId>,
    /// Files whose owner asked for their seal, with its state.
    pub(crate) to_seal: VecDeque<(Sequence, Snapshot)>,
    /// Whether a file is being unlinked.
    pub(crate) unlinking: bool,
    /// Whether a file is being sealed.
    pub(crate) sealing: bool,
}

impl Chores {
    /// Whether any waits to be begun.
    pub(crate) fn are_due(&self) -> bool {
        !(self.to_close.is_empty()
            && self.hidden.is_empty()
            && self.retired.is_empty()
            && self.to_seal.is_empty())
    }
}

impl Vacant for Chores {
    fn vacant() -> &'static Chores {
        static VACANT: LazyLock<Chores> = LazyLock::new(Chores::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        self == Chores::vacant()
    }
}
