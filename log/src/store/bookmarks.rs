//! Where readers have stopped reading files, and so will go on.
//!
//! The points of a large file's index are 256 KiB apart. Without a bookmark each read would take half of that from
//! the disk once more, only to find its first frame.
//!
//! A bookmark is a guess: a repair may move frames. It is believed if the frame that is found there says the same,
//! so nobody has to take one out.

use highwater_record::Offset;
use rustc_hash::FxHashMap;

use crate::ids::{GroupId, LogIndex, Sequence};

/// A bookmark outlasts so many later ones, and not twice as many.
const GENERATION: usize = 3_072;

/// What a reader asks for an entry by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Name {
    Index(LogIndex),
    Offset(Offset),
}

/// An entry in a file.
type Place = (GroupId, Sequence, Name);

/// Positions of frames.
#[derive(Debug, Default)]
pub(super) struct Bookmarks {
    young: FxHashMap<Place, u64>,
    old: FxHashMap<Place, u64>,
}

impl Bookmarks {
    pub(super) fn set(&mut self, place: Place, position: u64) {
        if self.young.len() >= GENERATION {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
        }
        self.young.insert(place, position);
    }

    pub(super) fn get(&self, place: Place) -> Option<u64> {
        self.young
            .get(&place)
            .or_else(|| self.old.get(&place))
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_are_kept_and_no_more() {
        let place = |at| (GroupId(1), Sequence(1), Name::Offset(Offset(at)));
        let (mut bookmarks, generation) = (Bookmarks::default(), GENERATION as u64);
        (0..=2 * generation).for_each(|at| bookmarks.set(place(at), at));
        assert_eq!(bookmarks.get(place(generation)), Some(generation));
        assert_eq!(bookmarks.get(place(generation - 1)), None);
    }
}
