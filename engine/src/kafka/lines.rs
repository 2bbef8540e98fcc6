//! Requests that only read take turns.
//!
//! One record wakes all who wait for it, and a fleet that starts asks for metadata, offsets and history at once.
//! Served as they come, they fill the queues of the shard's thread, in which producers and peers then wait behind all
//! of them, and the memory for reads goes to whoever asks at a lucky moment. So a turn of the shard serves a few, and
//! the others wait here, in order. They have read nothing yet, and so get all that has come meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter;
use std::time::Duration;

use highwater_record::Budget;

use super::connection::RequestId;
use crate::memory::{last_for_reads, left_for_clients};

/// With so much work done, a line's part of a turn is over. Work is counted in partitions, each of which takes
/// about a microsecond.
const TURN_WORK: usize = 256;

/// Of any request, its socket included.
const REQUEST_WORK: usize = 32;

/// Of a poll that is behind. It takes far more with small batches, which nobody knows before they are read.
const BEHIND_WORK: usize = TURN_WORK / 2;

/// How many of those read at a time without a pause. A disk or another shard does that work, and no turn here counts it.
pub(super) const READING_MAX: usize = 8;

/// The pause between two of them when half of the last memory for reads is gone.
const PAUSE: Duration = Duration::from_millis(2);

/// The longest: neither memory that stays away nor reads that hang stop the line.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Who has waited so long waits for no pause: better an empty answer than a client that gives the node up.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// How many partitions are searched by time at once, for all requests together. Each may read a batch from the disk,
/// and some hundred of those are all the memory that a node has.
pub(super) const SEARCHES_MAX: usize = 16;

/// A search that takes longer keeps no other waiting: its leader may be cut off.
pub(super) const SEARCH_PATIENCE: Duration = Duration::from_secs(1);

/// Where a request waits. No line waits for another, so that what is cheap is not behind what is dear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Line {
    /// Polls of consumers that keep up.
    AtTail,
    /// Polls of the others. They leave the last of the memory to those.
    Behind,
    /// Questions about few partitions.
    Narrow,
    /// About many; and answers of thousands of batches, which polls have gathered.
    Wide,
    /// Searches by time, in up to [`SEARCHES_MAX`] partitions. Who has more lines up again.
    Search,
}

impl Line {
    const ALL: [Line; 5] = [
        Line::AtTail,
        Line::Behind,
        Line::Narrow,
        Line::Wide,
        Line::Search,
    ];

    pub(super) fn of_question(partitions: usize) -> Line {
        match partitions < TURN_WORK {
            true => Line::Narrow,
            false => Line::Wide,
        }
    }

    /// Of a request, beside that of its partitions.
    fn work(self) -> usize {
        match self {
            Line::Behind => BEHIND_WORK,
            Line::AtTail | Line::Narrow | Line::Wide | Line::Search => REQUEST_WORK,
        }
    }
}

/// The requests of a shard that wait to be served.
#[derive(Debug)]
pub(super) struct Lines {
    budget: Budget,
    /// By line: since when who waits, and for how many partitions.
    waiting: [BTreeMap<(Duration, RequestId), usize>; Line::ALL.len()],
    /// By line, in this turn.
    work_done: [usize; Line::ALL.len()],
    /// Polls that were behind, from when they are served until they have read.
    reading: BTreeSet<RequestId>,
    /// When the last of them was served.
    last_behind: Duration,
    /// For each partition that is being searched, by whom and since when; the oldest first.
    searching: VecDeque<(RequestId, Duration)>,
    /// When the last search was served.
    last_search: Duration,
}

impl Lines {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            waiting: Default::default(),
            work_done: Default::default(),
            reading: BTreeSet::new(),
            last_behind: Duration::ZERO,
            searching: VecDeque::new(),
            last_search: Duration::ZERO,
        }
    }

    pub(super) fn begin_turn(&mut self) {
        self.work_done.fill(0);
    }

    pub(super) fn enter(&mut self, now: Duration, id: RequestId, line: Line, partitions: usize) {
        self.note_searched(id);
        self.waiting[line as usize].insert((now, id), partitions);
    }

    /// A request ends that has not been served.
    pub(super) fn leave(&mut self, since: Duration, id: RequestId) {
        for waiting in &mut self.waiting {
            waiting.remove(&(since, id));
        }
    }

    /// A request has no reads under way, whether it had any or not.
    pub(super) fn note_read(&mut self, id: RequestId) {
        self.reading.remove(&id);
    }

    /// A request has no searches under way, whether it had any or not.
    pub(super) fn note_searched(&mut self, id: RequestId) {
        self.searching.retain(|&(by, _)| by != id);
    }

    /// The next request that this turn has room for.
    pub(super) fn serve(&mut self, now: Duration) -> Option<RequestId> {
        let line = Line::ALL.into_iter().find(|&line| {
            self.due(line).is_some_and(|due| due <= now)
                && self.work_done[line as usize] < TURN_WORK
        })?;
        let ((_, id), partitions) = self.waiting[line as usize].pop_first()?;
        self.work_done[line as usize] += line.work() + partitions;
        match line {
            Line::Behind => {
                self.reading.insert(id);
                self.last_behind = now;
            }
            Line::Search => {
                // Those count no longer, and the end of each request looks through what is kept.
                self.searching.drain(..self.in_the_way(partitions));
                self.searching.extend(iter::repeat_n((id, now), partitions));
                self.last_search = now;
            }
            Line::AtTail | Line::Narrow | Line::Wide => {}
        }
        Some(id)
    }

    /// From when on a further turn would serve somebody.
    pub(super) fn next_due(&self) -> Option<Duration> {
        if self.waiting.iter().all(BTreeMap::is_empty) {
            return None;
        }
        Line::ALL.into_iter().filter_map(|it| self.due(it)).min()
    }

    fn due(&self, line: Line) -> Option<Duration> {
        let (&(since, _), &partitions) = self.waiting[line as usize].first_key_value()?;
        Some(match line {
            Line::Behind if self.reading.len() >= READING_MAX => {
                (self.last_behind + PAUSE_MAX).min(since + PATIENCE)
            }
            Line::Behind => (self.last_behind + self.pause()).min(since + PATIENCE),
            Line::Search => {
                let others = self.searching.iter().take(self.in_the_way(partitions));
                let ends = others.map(|&(_, began)| began + SEARCH_PATIENCE);
                ends.fold(self.last_search + self.pause(), Duration::max)
            }
            Line::AtTail | Line::Narrow | Line::Wide => since,
        })
    }

    /// How many searches have to end before so many more begin.
    fn in_the_way(&self, partitions: usize) -> usize {
        (self.searching.len() + partitions).saturating_sub(SEARCHES_MAX)
    }

    /// Mostly none. It grows as memory runs out, until answers are made as fast as they are taken.
    fn pause(&self) -> Duration {
        let left = left_for_clients(&self.budget);
        if left == 0 {
            return PAUSE_MAX;
        }
        let gone = last_for_reads(&self.budget).saturating_sub(left);
        PAUSE_MAX.min(PAUSE * u32::try_from(gone / left).unwrap_or(u32::MAX))
    }
}
