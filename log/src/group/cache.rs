//! The newest entries of a group, in memory: those not yet synced, which are never evicted, and
//! those of the tail cache behind them.

use std::collections::VecDeque;

use highwater_record::{Buffer, Offset, OnDemand, shrink_if_sparse};

use crate::entry::Entry;
use crate::ids::LogIndex;

/// A contiguous run of entries up to the end of the log.
#[derive(Debug, Clone, Default)]
pub(crate) struct EntryCache {
    entries: OnDemand<VecDeque<Entry>>,
}

impl EntryCache {
    /// The first entry that is held.
    pub(crate) fn first(&self) -> Option<LogIndex> {
        Some(self.entries.front()?.id.index)
    }

    /// Takes the next entry.
    pub(crate) fn push(&mut self, entry: Entry) {
        if let Some(last) = self.entries.back() {
            assert_eq!(
                entry.id.index,
                last.id.index.next(),
                "entries are contiguous"
            );
        }
        self.entries.push_back(entry);
    }

    /// An entry, if it is held.
    pub(crate) fn get(&self, index: LogIndex) -> Option<&Entry> {
        self.entries.get(self.place(index)?)
    }

    /// The entry that has an offset, if it is held. Each fetch asks, mostly for the last of thousands.
    pub(crate) fn index_of(&self, offset: Offset) -> Option<LogIndex> {
        let at = self.entries.partition_point(|it| it.end_offset() <= offset);
        let entry = self.entries.get(at)?;
        (entry.base_offset <= offset).then_some(entry.id.index)
    }

    /// Lets an entry's bytes lie where they were written from.
    pub(crate) fn replace_body(&mut self, index: LogIndex, body: Buffer) {
        if let Some(at) = self.place(index) {
            self.entries[at].body = body;
        }
    }

    /// Entries from `from` on, at least one and at most `max_bytes` of bodies, if `from` is
    /// held.
    pub(crate) fn read(&self, from: LogIndex, max_bytes: usize) -> Option<Vec<Entry>> {
        let start = self.place(from)?;
        let mut bytes = 0usize;
        let fits = |entry: &&Entry| {
            bytes = bytes.saturating_add(entry.body.len());
            bytes <= max_bytes
        };
        let from = self.entries.range(start..);
        // Counted first, so that one entry takes the memory of one.
        let many = from.clone().take_while(fits).count().max(1);
        Some(from.take(many).cloned().collect())
    }

    /// Entries in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Forgets entries from `first` on.
    pub(crate) fn cut(&mut self, first: LogIndex) {
        while self
            .entries
            .back()
            .is_some_and(|last| last.id.index >= first)
        {
            self.entries.pop_back();
        }
        self.entries.if_present().map(shrink_if_sparse);
    }

    /// Forgets entries up to and with `last`.
    pub(crate) fn evict_through(&mut self, last: LogIndex) {
        while self
            .entries
            .front()
            .is_some_and(|first| first.id.index <= last)
        {
            self.entries.pop_front();
        }
        self.entries.if_present().map(shrink_if_sparse);
    }

    /// Keeps no room for more entries.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink();
    }

    fn place(&self, index: LogIndex) -> Option<usize> {
        let nth = index.0.checked_sub(self.first()?.0)?;
        let at = usize::try_from(nth).ok()?;
        (at < self.entries.len()).then_some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryKind;
    use crate::ids::{Chain, EntryId, Term};

    fn sample() -> EntryCache {
        let mut cache = EntryCache::default();
        for index in 5..=9u64 {
            cache.push(Entry {
                id: EntryId {
                    index: LogIndex(index),
                    term: Term(1),
                },
                kind: EntryKind::Data,
                base_offset: Offset(index),
                offset_span: 1,
                append_time: 0,
                chain: Chain(0),
                body_crc: 0,
                body: Buffer::from(vec![0; 10]),
            });
        }
        cache
    }

    fn indexes(entries: Option<Vec<Entry>>) -> Vec<u64> {
        let entries = entries.unwrap_or_default();
        entries.iter().map(|entry| entry.id.index.0).collect()
    }

    #[test]
    fn reads_give_one_entry_at_least() {
        assert_eq!(indexes(sample().read(LogIndex(6), 0)), [6]);
        assert_eq!(indexes(sample().read(LogIndex(6), 20)), [6, 7]);
        assert_eq!(indexes(sample().read(LogIndex(6), 29)), [6, 7]);
        assert_eq!(indexes(sample().read(LogIndex(8), 1_000)), [8, 9]);
        assert!(sample().read(LogIndex(4), 10).is_none());
        assert!(sample().read(LogIndex(10), 10).is_none());
    }

    #[test]
    fn an_offset_is_found_in_its_batch_and_in_no_entry_without_offsets() {
        let mut cache = sample();
        let places = [(10, 0), (10, 2), (12, 0), (12, 1), (13, 0)];
        for (entry, (base, span)) in cache.entries.iter_mut().zip(places) {
            (entry.base_offset, entry.offset_span) = (Offset(base), span);
        }
        let found = [9, 10, 11, 12, 13].map(|it| cache.index_of(Offset(it)).map(|index| index.0));
        assert_eq!(found, [None, Some(6), Some(6), Some(8), None]);
    }

    #[test]
    fn both_ends_can_go() {
        let mut cache = sample();
        cache.cut(LogIndex(8));
        cache.evict_through(LogIndex(5));
        assert_eq!(indexes(cache.read(LogIndex(6), 1_000)), [6, 7]);
        assert_eq!(cache.first(), Some(LogIndex(6)));
    }
}
