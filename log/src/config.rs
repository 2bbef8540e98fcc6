//! Settings, and the limits that are no settings.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

/// The largest body of a frame, in bytes: a base with the largest state and its epochs.
pub const BODY_BYTES_MAX: usize = 80 << 20;

/// The largest state in a footer or a base, in bytes.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 20;

/// What one write gathers at most, in bytes; a larger entry goes alone.
pub const WRITE_BYTES_MAX: usize = 4 << 20;

/// The smallest file, in bytes.
pub const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The largest file, in bytes (unless a single entry is larger).
pub const SEGMENT_BYTES_MAX: u64 = 1 << 34;

/// The size of a half of a new journal, in bytes, that fits most nodes: 65,000 groups a
/// shard.
pub const JOURNAL_HALF_BYTES: u64 = 4 << 20;

/// How many times as large as the last that it filled a group's next file is at most.
pub const SEGMENT_GROWTH: u64 = 8;

/// A [`StoreConfig::unreadable_bytes_max`] for a replica among others. Bad sectors come a few at a time, and a
/// drive may take seconds to refuse each: with more than this it is the disk that has failed.
pub const UNREADABLE_BYTES: u64 = 256 << 10;

/// Settings of a shard's store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Which shard: its journal's number.
    pub shard: u32,
    /// What the salts of files are drawn from. Real randomness in production: a salt that a
    /// client can guess would let it plant frames inside its records.
    pub seed: u64,
    /// Bytes of synced entries kept in memory, by all stores of the directory together. One may have what
    /// others do not use, and gives it back within a tenth of a second: so long there may be more.
    pub tail_cache_bytes: usize,
    /// After how long without a read or a write a group's synced entries leave memory; `None`: only when
    /// others need the room. After a sixtieth of that it is [idle](crate::Event::Idle); among thousands of groups its
    /// committed entries leave then, unless it was [read in turn](crate::Store::read_in_turn), and after the whole of
    /// that time it closes its files.
    pub tail_cache_idle: Option<Duration>,
    /// From how many bytes on the disk takes a body from where it lies in memory, if it can. Smaller ones
    /// are copied, one behind the other: their ends and the zeros before them would be too much of them.
    /// That is done as soon as so many bytes of them wait for a write to end.
    pub in_place_bytes: usize,
    /// How many groups' writes are under way at once, if the fastest of late has taken a millisecond or
    /// less; as many more as it has taken longer. Others wait in turn, and take along what comes meanwhile.
    pub writes_at_once: NonZeroU32,
    /// No large write begins while more than so many bytes of them are under way. Large is a fortieth of this;
    /// smaller ones pass those that wait. Above twice [`WRITE_BYTES_MAX`] the disk has three at least.
    pub large_bytes_at_once: usize,
    /// Whether sealed files are read from mappings; otherwise by direct reads. A file of 16 MiB or
    /// more is read directly either way, except where it was [read in turn](crate::Store::read_in_turn) before.
    /// While writes go on, seven bytes of it are still read directly for each that a mapping takes from the disk.
    pub map_sealed: bool,
    /// How much may be [read in turn](crate::Store::read_in_turn) in a second however long writes queue
    /// or the store stands still, in bytes, beside four times what is written.
    pub replay_bytes_per_second: u64,
    /// How many bytes are read ahead of all who [read in turn](crate::Store::read_in_turn), together; 0: none. Each
    /// counts for three times what it asks for or [what an entry takes](crate::Store::bytes_to_read), and 192 KiB at least.
    /// Nothing is read ahead while half of the pool's budget is in use.
    pub read_ahead_bytes: usize,
    /// Mappings and open files kept at most for reads, each. A mapping of 16 MiB or more holds a descriptor, too.
    pub open_files_max: usize,
    /// How many groups have the files open that they write, as a rule one or two each. More take turns.
    pub open_groups_max: NonZeroUsize,
    /// How soon the synced position of a group that fell idle is pushed to the journal. Pushes are half of
    /// that apart at least, so one may come later by as much.
    pub idle_push: Duration,
    /// Bytes of files that nobody needs any more, kept to become new ones; 0: none are. Not kept
    /// while the file system is nearly full. The stores of a directory have them in common, as many as the first one says.
    pub recycle_bytes: u64,
    /// By how many bytes at a time a file is cut down before it is unlinked, if it has twice as many and the store
    /// writes little. None is cut where `recycle_bytes` is 0. For a file whose pages sockets may have borrowed it is made a multiple
    /// of the default, which is 8 MiB with pages of 4 KiB.
    pub shrink_bytes: u64,
    /// What is kept free on the file system for metadata and sealing, in bytes: see
    /// [`Store::reserve`](crate::Store::reserve).
    pub reserve_bytes: u64,
    /// How much of sealed files the scrubber reads in a second, in bytes; 0: there is none.
    pub scrub_bytes_per_second: u64,
    /// How long a pass over all sealed files takes at least: the next begins no sooner.
    pub scrub_interval: Duration,
    /// How many bytes of groups' files the disk may refuse at a start. They count as damage; with more, or in a sealed
    /// file that has to be replayed, the start fails.
    /// Leave it at 0 where no peers can end a quarantine, which outlasts a disk that recovers.
    pub unreadable_bytes_max: u64,
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            shard: 0,
            seed: 0,
            tail_cache_bytes: 64 << 20,
            tail_cache_idle: None,
            in_place_bytes: 64 << 10,
            writes_at_once: const { NonZeroU32::new(32).unwrap() },
            large_bytes_at_once: 10 << 20,
            map_sealed: false,
            replay_bytes_per_second: 128 << 20,
            read_ahead_bytes: 48 << 20,
            open_files_max: 4_096,
            open_groups_max: const { NonZeroUsize::new(24_576).unwrap() },
            idle_push: Duration::from_millis(50),
            recycle_bytes: 0,
            shrink_bytes: crate::storage::folio_bytes_max(),
            reserve_bytes: 64 << 20,
            scrub_bytes_per_second: 0,
            scrub_interval: Duration::from_secs(24 * 3600),
            unreadable_bytes_max: 0,
        }
    }
}

/// Settings of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupConfig {
    /// How large its files become, in bytes.
    pub segment_bytes: u64,
    /// After how long a file that holds anything is closed.
    pub segment_age: Duration,
}

impl Default for GroupConfig {
    fn default() -> GroupConfig {
        GroupConfig {
            segment_bytes: 1 << 30,
            segment_age: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// How long a log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The oldest file goes if the others have so many bytes of frames, as with Kafka's `retention.bytes`.
    pub bytes: Option<u64>,
    /// The age of a file's largest timestamp above which it goes, in milliseconds; if it is not sealed, of its last append.
    pub age_ms: Option<u64>,
}
