//! Where readers have stopped reading files, and so will go on.
//!
//! The points of a large file's index are 256 KiB apart. Without a bookmark each read would take half of that from
//! the disk once more, only to find its first frame.
//!
//! A bookmark is a guess: a repair may move frames. It is believed if the frame that is found there says the same,
//! so nobody has to take one out.

use std::time::Duration;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bookmark {
    /// Of the entry's frame.
    pub(super) position: u64,
    /// Nothing if a search has ended there.
    pub(super) left_by: Option<LastRead>,
}

/// A read that has ended at a bookmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastRead {
    pub(super) ended_at: Duration,
    pub(super) asked_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Bookmarks {
    young: FxHashMap<Place, Bookmark>,
    old: FxHashMap<Place, Bookmark>,
}

impl Bookmarks {
    pub(super) fn set(&mut self, place: Place, position: u64, left_by: Option<LastRead>) {
        if self.young.len() >= GENERATION {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
        }
        self.young.insert(place, Bookmark { position, left_by });
    }

    pub(super) fn get(&self, place: Place) -> Option<Bookmark> {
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
        (0..=2 * generation).for_each(|at| bookmarks.set(place(at), at, None));
        let position = |at| bookmarks.get(place(at)).map(|it| it.position);
        assert_eq!(position(generation), Some(generation));
        assert_eq!(position(generation - 1), None);
    }
}
