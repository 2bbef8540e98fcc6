//! What a group knows of its bad files.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use highwater_record::Vacant;

use crate::ids::{LogIndex, Sequence};

/// What is bad, and how far its repair is. Vacant on a sound disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownDamage {
    /// Entries that are bad or missing, ascending, each first and last.
    pub(crate) holes: Vec<(LogIndex, LogIndex)>,
    /// The holes that the start has found: nobody knows what producers wrote there.
    pub(crate) unseen: Vec<(LogIndex, LogIndex)>,
    /// Of those the entries whose terms no later footer and no `begin` has told either.
    pub(crate) guessed: Vec<(LogIndex, LogIndex)>,
    /// The entries that the start would have replayed or marked but for its holes, first and last. Of a gap
    /// elsewhere a repair keeps no entry in memory: a file may have millions.
    pub(crate) replayed: Option<(LogIndex, LogIndex)>,
    /// Files of which something is bad, entries or not.
    pub(crate) suspects: BTreeSet<Sequence>,
    /// The file whose repair was given up last: others have their turn first.
    pub(crate) repair_passed: Option<Sequence>,
    /// How long a file must be that is made anew or was cut short, as far as attempts have shown.
    pub(crate) made_bytes: u64,
    /// Whether the next repair keeps nothing behind a file's first gap. Frames there may be copies in the wrong
    /// place (F15), between which nothing fits; but a peer may have only a part. So attempts take turns.
    pub(crate) distrusts_rest: bool,
    /// Hidden files that are kept until the replica has rejoined.
    pub(crate) kept: Vec<Sequence>,
}

impl Vacant for KnownDamage {
    fn vacant() -> &'static KnownDamage {
        static VACANT: LazyLock<KnownDamage> = LazyLock::new(KnownDamage::default);
        &VACANT
    }

    fn is_vacant(&self) -> bool {
        self == KnownDamage::vacant()
    }
}
