//! Files are made ahead of need, in `prepare/`, and renamed into their group's directory once
//! they are durable with their identity (docs/format.md).
//!
//! Where files come from stands behind [`FileSource`]: made anew, or recycled from files that
//! nobody needs any more. A synced write over blocks that were written before costs the file
//! system no metadata, and nothing has to be zeroed for that (LIMITS.md A1); nor has the device
//! to discard what retention frees.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::{SEGMENT_BYTES_MIN, SEGMENT_GROWTH};
use crate::format::footer::SPARSE_POINTS_MAX;
use crate::format::identity::FileIdentity;
use crate::ids::{GroupId, Sequence};
use crate::paths;
use crate::points::INTERVAL_MIN;
use crate::storage::{FileId, Preparation};

/// From which size of its writes on a group's files are not zeroed, in bytes. Blocks that were never
/// written cost a write some 100 µs, whatever its size (LIMITS.md A1); zeros cost by the byte, and
/// writes wait behind them (`docs/performance.md`, "The disk").
const LARGE_WRITE_BYTES: u64 = 8 << 10;

/// How many files are made at once when those that are wanted wait for one another, and none is
/// zeroed.
const MAKING_MANY: usize = 16;

/// How long to wait before a file is asked for again that there was no room for.
pub(crate) const NO_SPACE_RETRY: Duration = Duration::from_millis(500);

/// How long groups are not looked through again for files that can be given up.
pub(crate) const ROOM_MADE_INTERVAL: Duration = Duration::from_secs(1);

/// After how long without a write a group may lose the file that it would begin next.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How long it is not said again that the disk is full.
pub(crate) const FULL_SAID_INTERVAL: Duration = Duration::from_secs(60);

/// What is wanted of a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Want {
    /// Its size in bytes, if it is made anew.
    pub size: u64,
    /// How large it must be at least, in bytes.
    pub least: u64,
    /// How much of it is written at most, in bytes, unless `size` is more.
    pub most: u64,
    /// How large the group's writes are, in bytes: their mean in the file that it writes, or what waits
    /// for room if that is more. Nothing before its first write in this life.
    pub write_bytes: Option<u64>,
    /// How many other files of the store are being made, are growing, or wait to be zeroed.
    pub making: usize,
}

/// Where a new file comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// It is made, with its blocks readied this way. Where they would only be reserved, the group's
    /// present file grows instead, as long as it is small.
    Fresh(Preparation),
    /// It was another file before.
    Recycled(Spare),
}

/// A file that nobody needs, maps or reads any more. It lies in `prepare/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spare {
    /// Which group it was of.
    pub group: GroupId,
    /// Which of the group's files it was.
    pub sequence: Sequence,
    /// How long it is at least, in bytes.
    pub len: u64,
    /// Whether it is known that half of it was written to, at least. The last files of a group that is
    /// dropped are mostly only reserved, and take a write no faster than new ones.
    pub is_written: bool,
    /// Whether sockets may still have its pages. Then it is never written again, and no [`FileSource`] gets it.
    pub may_be_lent: bool,
}

impl Spare {
    pub(crate) fn path(&self) -> String {
        paths::spare(self.group, self.sequence)
    }
}

/// Decides where new files come from, and which old ones are kept for that.
pub trait FileSource: std::fmt::Debug {
    /// Where the next file comes from.
    fn source(&mut self, want: &Want) -> Source;

    /// Whether a file of this length would be kept.
    fn wants(&self, len: u64) -> bool;

    /// Keeps a file. Gives those that are to be unlinked for it, which may be itself.
    fn keep(&mut self, spare: Spare) -> Vec<Spare>;

    /// Bytes of the files that are kept.
    fn kept_bytes(&self) -> u64;

    /// Gives all files that are kept, to be unlinked: the disk is full.
    fn give_up(&mut self) -> Vec<Spare>;
}

/// Makes every file anew: zeroed while the one before it is written, or preallocated: for groups whose
/// writes are large, and while many are made at once (DESIGN.md section 4, Preparation).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FreshFiles;

impl FileSource for FreshFiles {
    fn source(&mut self, want: &Want) -> Source {
        let large = want
            .write_bytes
            .is_some_and(|bytes| bytes >= LARGE_WRITE_BYTES);
        let many = want.making >= MAKING_MANY;
        Source::Fresh(if many || large {
            Preparation::Preallocate
        } else {
            Preparation::Zero
        })
    }

    fn wants(&self, _len: u64) -> bool {
        false
    }

    fn keep(&mut self, spare: Spare) -> Vec<Spare> {
        vec![spare]
    }

    fn kept_bytes(&self) -> u64 {
        0
    }

    fn give_up(&mut self) -> Vec<Spare> {
        Vec::new()
    }
}

/// Files that are kept at most: some of each of a thousand groups. All of them are unlinked at the
/// next start.
const SPARES_MAX: usize = 4096;

/// The smallest file that is kept, in bytes: no smaller one would be taken.
const SPARE_BYTES_MIN: u64 = SEGMENT_BYTES_MIN / 2;

/// By which part a file may be longer than is wanted at most: one that was full has grown by its footer, and
/// has the room for the next one there.
const FOOTER_PART_MAX: u64 = 8;

/// Makes new files of old ones of about the size that is wanted, and others anew as
/// [`FreshFiles`] does.
///
/// What it keeps is bounded in number, and the smallest go first; and in bytes, and those go first that
/// nobody has wanted for longest. Groups with small files find some that way after others have let go
/// of large ones, and the other way round.
#[derive(Debug, Clone)]
pub struct RecycledFiles {
    /// In the order in which they came.
    spares: VecDeque<Spare>,
    bytes: u64,
    bytes_max: u64,
}

impl RecycledFiles {
    /// Keeps at most so many bytes.
    #[must_use]
    pub const fn new(bytes_max: u64) -> RecycledFiles {
        RecycledFiles {
            spares: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Takes the smallest of the files that fit.
    fn take_smallest(&mut self, fits: impl Fn(&Spare) -> bool) -> Option<Spare> {
        let spares = self.spares.iter().enumerate();
        let fitting = spares.filter(|(_, spare)| fits(spare));
        let (at, _) = fitting.min_by_key(|(_, spare)| spare.len)?;
        let taken = self.spares.remove(at)?;
        self.bytes -= taken.len;
        Some(taken)
    }

    fn take_oldest(&mut self) -> Option<Spare> {
        let taken = self.spares.pop_front()?;
        self.bytes -= taken.len;
        Some(taken)
    }
}

impl FileSource for RecycledFiles {
    /// The smallest of those that are not much smaller than wanted, nor larger than the next one may
    /// be: they are there, used or not. Those that were written to come first.
    fn source(&mut self, want: &Want) -> Source {
        let least = want.least.max(want.size / 2);
        let most = want
            .size
            .max(want.most.min(want.size.saturating_mul(SEGMENT_GROWTH)));
        let most = most.saturating_add(most / FOOTER_PART_MAX);
        let fits = |spare: &Spare| (least..=most).contains(&spare.len);
        self.take_smallest(|spare| spare.is_written && fits(spare))
            .or_else(|| self.take_smallest(fits))
            .map_or_else(|| FreshFiles.source(want), Source::Recycled)
    }

    fn wants(&self, len: u64) -> bool {
        let is_one_too_many = self.spares.len() >= SPARES_MAX;
        (SPARE_BYTES_MIN..=self.bytes_max).contains(&len)
            && (!is_one_too_many || self.spares.iter().any(|spare| spare.len < len))
    }

    fn keep(&mut self, spare: Spare) -> Vec<Spare> {
        if !self.wants(spare.len) {
            return vec![spare];
        }
        let mut gone = Vec::new();
        if self.spares.len() >= SPARES_MAX {
            gone.extend(self.take_smallest(|kept| kept.len <= spare.len));
        }
        while self.bytes > self.bytes_max - spare.len {
            gone.extend(self.take_oldest());
        }
        self.bytes += spare.len;
        self.spares.push_back(spare);
        gone
    }

    fn kept_bytes(&self) -> u64 {
        self.bytes
    }

    fn give_up(&mut self) -> Vec<Spare> {
        self.bytes = 0;
        std::mem::take(&mut self.spares).into()
    }
}

/// How much was written lately.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rate {
    /// Since when it is counted.
    since: Duration,
    bytes: u64,
    /// Of the time before, in bytes a second.
    before: u64,
}

impl Rate {
    /// How long is counted.
    const WINDOW: Duration = Duration::from_secs(1);

    pub(crate) fn add(&mut self, now: Duration, bytes: u64) {
        let counted = now.saturating_sub(self.since);
        if counted >= Self::WINDOW {
            *self = Self {
                since: now,
                bytes: 0,
                before: per_second(self.bytes, counted),
            };
        }
        self.bytes += bytes;
    }

    /// In bytes a second.
    pub(crate) fn at(&self, now: Duration) -> u64 {
        let counted = now.saturating_sub(self.since);
        if counted < Self::WINDOW {
            self.before
        } else {
            per_second(self.bytes, counted)
        }
    }
}

pub(crate) fn per_second(bytes: u64, time: Duration) -> u64 {
    let rate = u128::from(bytes) * 1_000_000 / time.as_micros().max(1);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

/// How much of a file is zeroed at once, in bytes. Synced writes wait behind that on the disk, and
/// on all replicas at the same moment, since their files fill alike: no quorum hides it.
const ZEROED_AT_ONCE: u64 = 128 << 10;

/// The largest file that is zeroed as it is made, while somebody waits for it, in bytes.
const ZEROED_WHEN_MADE_MAX: u64 = 1 << 20;

/// More room is asked for when this part of a file is written, which leaves time to zero the next. Of one
/// that has grown, when this part is left: its group needed no zeros.
pub(crate) const ASKED_AHEAD: u64 = 4;

/// The next file is to be zeroed when this part of the one before it is left.
const ZEROED_AHEAD: u64 = 8;

/// How many bytes of the next file are zeroed at most for each that is written to the one before
/// it. A file that is much larger than that one stays unzeroed behind: a write there costs the file
/// system more, but a disk that is not fast enough for zeros has no time for anything else.
const ZEROED_FOR_EACH: u64 = 2;

/// A file that is ready to be begun.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Prepared {
    /// Nothing while its group has no [permit](crate::group::descriptors::Permit).
    pub(crate) file: Option<FileId>,
    pub(crate) identity: FileIdentity,
    /// Up to where frames go, in bytes. What lies behind is left to its footer.
    pub(crate) end: u64,
    /// Up to where it is zeroed, or needs not be.
    pub(crate) zeroed: u64,
    pub(crate) zeroing: Zeroing,
    /// Whether it is made of a spare that [was written](Spare::is_written).
    pub(crate) was_written: bool,
}

/// Whether a file is being zeroed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zeroing {
    /// It is not.
    No,
    /// It waits for others.
    Waits,
    /// The next piece of it is.
    UnderWay,
}

impl Prepared {
    pub(crate) fn new(file: FileId, making: &Making) -> Prepared {
        let identity = making.identity;
        let zeroed = match making.is_zeroed_later() {
            true => u64::from(identity.first_frame),
            false => identity.size,
        };
        Prepared {
            file: Some(file),
            identity,
            end: identity.size.min(making.end_max),
            zeroed,
            zeroing: Zeroing::No,
            was_written: matches!(making.source, Source::Recycled(spare) if spare.is_written),
        }
    }

    /// What it is to others, if its group does not begin it.
    pub(crate) const fn as_spare(&self) -> Spare {
        Spare {
            group: self.identity.group,
            sequence: self.identity.sequence,
            len: self.identity.size,
            is_written: self.was_written,
            may_be_lent: false,
        }
    }

    /// Not while it is zeroed: the disk may do either last.
    pub(crate) fn may_be_written(&self) -> bool {
        self.zeroing != Zeroing::UnderWay || mutant!(BegunAmidZeros)
    }

    /// Whether more of it is to be zeroed by now: as much as is written of the file before it,
    /// between when this was asked for and shortly before it is needed. So zeros come as fast as
    /// the group writes, never all at once, and nobody waits for them.
    pub(crate) fn wants_zeros(&self, before_len: u64, before_written: u64) -> bool {
        let asked_at = before_len / ASKED_AHEAD;
        let all_at = before_len - before_len / ZEROED_AHEAD;
        let written = before_written.saturating_sub(asked_at);
        let part = u128::from(written) * u128::from(self.identity.size);
        let part = part / u128::from((all_at - asked_at).max(1));
        let due = part.min(u128::from(written * ZEROED_FOR_EACH));
        let left = self.zeroed < self.identity.size;
        left && u128::from(self.zeroed) < due && self.zeroing == Zeroing::No
    }

    /// The next piece that is to be zeroed: where, and how long.
    pub(crate) fn next_zeros(&self) -> (u64, u64) {
        (
            self.zeroed,
            ZEROED_AT_ONCE.min(self.identity.size - self.zeroed),
        )
    }

    /// How many bytes of frames it has room for.
    pub(crate) fn room(&self) -> u64 {
        self.end - u64::from(self.identity.first_frame)
    }
}

/// A file in the making.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Making {
    pub(crate) identity: FileIdentity,
    pub(crate) source: Source,
    /// How far frames go at most, in bytes. A file that is recycled may be longer; if it were filled, it would
    /// grow by a footer each time.
    pub(crate) end_max: u64,
    /// Whether it is made ahead of need.
    pub(crate) ahead: bool,
    /// The file that is recycled, while it is open under its old name.
    pub(crate) spare_file: Option<FileId>,
}

impl Making {
    /// Whether it is zeroed piece by piece, while the file before it is written. What is waited for
    /// is zeroed as it is made, if it is small.
    pub(crate) fn is_zeroed_later(&self) -> bool {
        let zeroed = self.source == Source::Fresh(Preparation::Zero);
        zeroed && (self.ahead || self.identity.size > ZEROED_WHEN_MADE_MAX)
    }
}

/// How far a group's next file is.
#[derive(Debug)]
pub(crate) enum Preparing {
    /// Nobody has asked for it.
    Idle,
    /// It is being made.
    Making(Box<Making>),
    /// The file that is being written is made longer instead, by so many bytes.
    Growing { by: u64 },
    /// There was no room; to be tried again.
    NoSpace(Duration),
    /// It waits to be begun.
    Ready(Box<Prepared>),
}

impl Preparing {
    /// Whether a file may be asked for now that nobody has asked for yet.
    pub(crate) fn can_start(&self, now: Duration) -> bool {
        match self {
            Preparing::Idle => true,
            Preparing::NoSpace(retry_at) => now >= *retry_at,
            Preparing::Making(_) | Preparing::Growing { .. } | Preparing::Ready(_) => false,
        }
    }

    /// How much room it takes, in bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        match self {
            Preparing::Making(making) => making.identity.size,
            Preparing::Growing { by } => *by,
            Preparing::Ready(prepared) => prepared.identity.size,
            Preparing::Idle | Preparing::NoSpace(_) => 0,
        }
    }

    pub(crate) const fn ready(&self) -> Option<&Prepared> {
        match self {
            Preparing::Ready(prepared) => Some(prepared),
            _ => None,
        }
    }

    pub(crate) const fn ready_mut(&mut self) -> Option<&mut Prepared> {
        match self {
            Preparing::Ready(prepared) => Some(prepared),
            _ => None,
        }
    }

    pub(crate) fn take(&mut self) -> Option<Prepared> {
        let prepared = *self.ready()?;
        *self = Preparing::Idle;
        Some(prepared)
    }
}

/// How long a file lasts at least that is more than twice as large as the one before it, at the rate
/// at which that was filled: thousands of groups that write a little each would have a disk full of
/// room else.
const FILLED_IN: Duration = Duration::from_secs(30);

/// How often what must go into a file fits into it at least: what follows is as large.
const HOLDS_AT_LEAST: u64 = 4;

/// The largest file that a group begins a life with, in bytes.
const FIRST_OF_LIFE_BYTES: u64 = SEGMENT_BYTES_MIN * SEGMENT_GROWTH;

/// The file before the one that is to be made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Before {
    /// Its length in bytes.
    pub(crate) len: u64,
    /// How much of it is written.
    pub(crate) written: u64,
    /// For how long it has been written, if it still is.
    pub(crate) age: Option<Duration>,
}

impl Before {
    /// How much the group writes, in bytes a second; nothing if it has not written in this life.
    pub(crate) fn rate(&self) -> u64 {
        self.age.map_or(0, |age| per_second(self.written, age))
    }

    /// How large the next one is to be: as large again if hardly any of this was used, else twice as
    /// large, or up to eight times if so much is written in [`FILLED_IN`]. A life begins with small
    /// files, since all groups begin one at once.
    fn next(&self) -> u64 {
        self.times_at_most(SEGMENT_GROWTH)
    }

    fn times_at_most(&self, times: u64) -> u64 {
        let Some(age) = self.age else {
            return self.len.min(FIRST_OF_LIFE_BYTES);
        };
        if self.written < self.len / ASKED_AHEAD / 2 {
            return self.len;
        }
        let grown = self.len.saturating_mul(times);
        let millis = age.as_millis().max(1);
        let needed = u128::from(self.written) * FILLED_IN.as_millis() / millis;
        let needed = u64::try_from(needed).unwrap_or(u64::MAX);
        grown.min(needed.max(self.len.saturating_mul(2)))
    }
}

/// The first file of a group, in bytes. It holds what an election writes and a batch as clients send
/// them, and is half full then: if it were smaller, whoever sent that would wait for two files.
const FIRST_FILE_BYTES: u64 = 2 * SEGMENT_BYTES_MIN;

/// How long a file grows at most, in bytes. From there on it costs less than a twentieth to leave it, and
/// what is not sealed is read whole at a start.
pub(crate) const GROWN_BYTES_MAX: u64 = 16 << 20;

// A file's index has its spacing from the length that the file is begun with.
const _: () = assert!(GROWN_BYTES_MAX <= INTERVAL_MIN * SPARSE_POINTS_MAX as u64);

/// How large the next file is to be, up to `segment_bytes`: large enough for what must go into it,
/// in any case, and for some more of that kind.
pub(crate) fn next_size(
    before: Option<Before>,
    segment_bytes: u64,
    first_frame: u64,
    must_hold: u64,
    align: u64,
) -> u64 {
    let wanted = before.map_or(FIRST_FILE_BYTES, |before| before.next());
    bounded(wanted, segment_bytes, first_frame, must_hold, align)
}

/// How many times as long a file may become by growing, if so much is written in [`FILLED_IN`]. It grows
/// only once, and a first file is small.
const GROWN_TIMES_MAX: u64 = 32;

/// By how many bytes a file grows, up to `most`: to the size that the next one would have, and by what
/// must go into it in any case. Further within `of_each`, which all groups can have at once: a few writes
/// say little of a rate.
pub(crate) fn growth(file: Before, most: u64, of_each: u64, must_hold: u64, align: u64) -> u64 {
    let by = |len: u64| len.saturating_sub(file.len);
    let further = by(file.times_at_most(GROWN_TIMES_MAX)).min(of_each);
    bounded(by(file.next()).max(further), most, 0, must_hold, align)
}

fn bounded(wanted: u64, most: u64, first_frame: u64, must_hold: u64, align: u64) -> u64 {
    let wanted = wanted.max(first_frame + must_hold.saturating_mul(HOLDS_AT_LEAST));
    let wanted = wanted.clamp(SEGMENT_BYTES_MIN, most.max(SEGMENT_BYTES_MIN));
    wanted.max(first_frame + must_hold).next_multiple_of(align)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, Incarnation};

    const KIB: u64 = 1 << 10;

    fn size_after(len: u64, written: u64, age: Option<u64>) -> u64 {
        let age = age.map(Duration::from_millis);
        let before = Before { len, written, age };
        next_size(Some(before), KIB << 10, 4096, 100, 4096)
    }

    #[test]
    fn files_grow_eightfold_up_to_their_limit() {
        assert_eq!(next_size(None, KIB << 10, 4096, 100, 4096), 128 * KIB);
        assert_eq!(next_size(None, 1, 4096, 100, 4096), 64 * KIB);
        assert_eq!(size_after(64 * KIB, 60 * KIB, Some(1)), 512 * KIB);
        assert_eq!(size_after(512 * KIB, 512 * KIB, Some(1)), KIB << 10);
        assert_eq!(size_after(512 * KIB, 10, Some(1)), 512 * KIB, "hardly used");
    }

    #[test]
    fn a_life_begins_with_small_files() {
        assert_eq!(size_after(64 * KIB, 60 * KIB, None), 64 * KIB);
        assert_eq!(size_after(1 << 30, 1 << 30, None), 512 * KIB);
    }

    #[test]
    fn files_that_fill_slowly_grow_slowly() {
        assert_eq!(size_after(64 * KIB, 40 * KIB, Some(0)), 512 * KIB);
        assert_eq!(size_after(64 * KIB, 40 * KIB, Some(6_000)), 200 * KIB);
        assert_eq!(size_after(64 * KIB, 40 * KIB, Some(27_000)), 128 * KIB);
    }

    #[test]
    fn a_file_holds_what_must_go_into_it() {
        let size = next_size(None, 1 << 20, 4096, 9_000_001, 4096);
        assert!((9_004_097..9_010_000).contains(&size) && size.is_multiple_of(4096));
        let size = next_size(None, 128 << 20, 4096, 1 << 20, 4096);
        assert_eq!(size, 4096 + (4 << 20), "and as much again");
    }

    #[test]
    fn large_writes_get_preallocated_files() {
        let source = |write_bytes| {
            FreshFiles.source(&Want {
                write_bytes,
                ..want(MIB, 0, MIB)
            })
        };
        let zeroed = Source::Fresh(Preparation::Zero);
        assert_eq!(source(None), zeroed);
        assert_eq!(source(Some(4096)), zeroed);
        let preallocated = Source::Fresh(Preparation::Preallocate);
        assert_eq!(source(Some(16 << 10)), preallocated);
        let among = |making| {
            FreshFiles.source(&Want {
                making,
                ..want(MIB, 0, MIB)
            })
        };
        assert_eq!(among(MAKING_MANY - 1), zeroed);
        assert_eq!(among(MAKING_MANY), preallocated);
    }

    const MIB: u64 = 1 << 20;

    const ZEROED: Source = Source::Fresh(Preparation::Zero);

    /// How far the next file is zeroed, by how much of the one before it is written.
    fn zeroed(source: Source, before_len: u64, size: u64) -> Vec<(u64, u64)> {
        let making = Making {
            identity: FileIdentity {
                first_frame: 4096,
                cluster: ClusterId([1; 16]),
                incarnation: Incarnation([1; 16]),
                group: GroupId(1),
                sequence: Sequence(2),
                salt: 3,
                size,
                recycled: false,
            },
            source,
            end_max: size,
            ahead: true,
            spare_file: None,
        };
        let mut next = Prepared::new(FileId::MIN, &making);
        let zeroed = |written| {
            while next.wants_zeros(before_len, written) {
                next.zeroed += next.next_zeros().1;
            }
            (written, next.zeroed)
        };
        let steps = 0..=before_len / (16 * KIB);
        steps.map(|step| step * 16 * KIB).map(zeroed).collect()
    }

    #[test]
    fn a_file_is_zeroed_as_fast_as_the_one_before_it_is_written() {
        for size in [60 * KIB, 32 * MIB, 64 * MIB, 1024 * MIB] {
            let of = zeroed(ZEROED, 64 * MIB, size);
            let at = |written| of[usize::try_from(written / (16 * KIB)).unwrap()].1;
            assert_eq!(at(16 * MIB), 4096, "{size}: it was not asked for before");
            for &(written, zeroed) in &of {
                let most = ZEROED_FOR_EACH * written.saturating_sub(16 * MIB) + ZEROED_AT_ONCE;
                assert!(zeroed <= most.max(4096), "{size}: {zeroed} at {written}");
            }
            let all = size.min(ZEROED_FOR_EACH * 40 * MIB);
            assert!(at(56 * MIB) >= all, "{size}: {} of {all}", at(56 * MIB));
            let half = at(36 * MIB);
            assert!(half <= size / 2 + 2 * ZEROED_AT_ONCE, "{size}: {half}");
        }
        let of = zeroed(ZEROED, 64 * KIB, 64 * KIB);
        assert_eq!(of.last(), Some(&(64 * KIB, 64 * KIB)));
    }

    #[test]
    fn what_is_preallocated_or_recycled_is_not_zeroed() {
        for source in [
            Source::Fresh(Preparation::Preallocate),
            Source::Recycled(spare(1, MIB)),
        ] {
            let mut of = zeroed(source, MIB, MIB).into_iter();
            assert!(of.all(|(_, zeroed)| zeroed == MIB), "{source:?}");
        }
    }

    fn spare(sequence: u64, len: u64) -> Spare {
        Spare {
            group: GroupId(1),
            sequence: Sequence(sequence),
            len,
            is_written: true,
            may_be_lent: false,
        }
    }

    #[test]
    fn files_that_were_written_to_are_taken_before_smaller_ones_that_were_not() {
        let reserved = Spare {
            is_written: false,
            ..spare(1, MIB)
        };
        let mut files = RecycledFiles::new(100 * MIB);
        for spare in [reserved, spare(2, 2 * MIB), spare(3, 50 * MIB)] {
            files.keep(spare);
        }
        let taken = [(); 3].map(|()| files.source(&want(MIB, 0, 64 * MIB)));
        let [written, reserved] = [spare(2, 2 * MIB), reserved].map(Source::Recycled);
        assert_eq!(taken, [written, reserved, ZEROED]);
    }

    fn want(size: u64, least: u64, most: u64) -> Want {
        Want {
            size,
            least,
            most,
            write_bytes: None,
            making: 0,
        }
    }

    #[test]
    fn a_spare_of_about_the_size_is_recycled() {
        let mut files = RecycledFiles::new(1_000 * MIB);
        for (sequence, len) in [(1, 100 * MIB), (2, MIB), (3, 31 * MIB), (4, 30 * MIB)] {
            assert_eq!(files.keep(spare(sequence, len)), []);
        }
        assert_eq!(files.kept_bytes(), 162 * MIB);
        let zeroed = Source::Fresh(Preparation::Zero);
        assert_eq!(files.source(&want(3 * MIB, 0, 128 * MIB)), zeroed);
        let recycled = Source::Recycled(spare(4, 30 * MIB));
        assert_eq!(files.source(&want(32 * MIB, 0, 128 * MIB)), recycled);
        let recycled = Source::Recycled(spare(3, 31 * MIB));
        assert_eq!(files.source(&want(16 * MIB, MIB, 31 * MIB)), recycled);
        let too_large = files.source(&want(64 * MIB, 0, 64 * MIB));
        assert_eq!(too_large, zeroed, "100 MiB");
        assert_eq!(files.kept_bytes(), 101 * MIB);
        let recycled = Source::Recycled(spare(1, 100 * MIB));
        assert_eq!(files.source(&want(16 * MIB, 99 * MIB, 128 * MIB)), recycled);
        assert_eq!(files.give_up(), [spare(2, MIB)]);
        assert_eq!(files.kept_bytes(), 0);
    }

    #[test]
    fn a_spare_may_be_longer_by_a_footer() {
        let mut files = RecycledFiles::new(100 * MIB);
        let [grown, larger] = [spare(1, 8 * MIB + 4096), spare(2, 10 * MIB)];
        files.keep(larger);
        files.keep(grown);
        let taken = [(); 2].map(|()| files.source(&want(8 * MIB, 0, 8 * MIB)));
        assert_eq!(taken, [Source::Recycled(grown), ZEROED]);
    }

    #[test]
    fn what_is_kept_is_bounded_and_the_oldest_go_first() {
        let mut files = RecycledFiles::new(10 * MIB);
        for sequence in 1..=4 {
            assert!(files.wants(sequence * MIB));
            assert_eq!(files.keep(spare(sequence, sequence * MIB)), []);
        }
        assert_eq!(files.keep(spare(5, MIB)), [spare(1, MIB)]);
        assert_eq!(
            files.keep(spare(6, 4 * MIB)),
            [spare(2, 2 * MIB), spare(3, 3 * MIB)]
        );
        assert_eq!(files.kept_bytes(), 9 * MIB);
        assert!(!files.wants(11 * MIB), "larger than all");
        assert_eq!(files.keep(spare(7, 11 * MIB)), [spare(7, 11 * MIB)]);
        assert_eq!(files.give_up().len(), 3);
    }

    #[test]
    fn of_too_many_files_the_smallest_go_first() {
        let mut files = RecycledFiles::new(u64::MAX);
        assert!(!files.wants(SPARE_BYTES_MIN - 1), "nobody would take it");
        for sequence in (0..SPARES_MAX as u64).rev() {
            assert_eq!(files.keep(spare(sequence, MIB + sequence)), []);
        }
        assert!(!files.wants(MIB), "as small as the smallest");
        assert_eq!(files.keep(spare(9_999, MIB)), [spare(9_999, MIB)]);
        assert_eq!(files.keep(spare(9_999, MIB + 1)), [spare(0, MIB)]);
    }

    #[test]
    fn a_source_of_nothing_keeps_nothing() {
        for mut files in [
            Box::new(FreshFiles) as Box<dyn FileSource>,
            Box::new(RecycledFiles::new(0)),
        ] {
            assert!(!files.wants(1));
            assert_eq!(files.keep(spare(1, 1)), [spare(1, 1)]);
            assert_eq!(files.give_up(), []);
        }
    }

    #[test]
    fn a_rate_is_of_the_last_second_or_two() {
        let at = Duration::from_millis;
        let mut rate = Rate::default();
        assert_eq!(rate.at(at(0)), 0);
        for millis in 0..2_000 {
            rate.add(at(millis), 1_000);
        }
        assert!((900_000..1_100_000).contains(&rate.at(at(2_000))));
        assert!(
            rate.at(at(12_000)) < 100_000,
            "nothing was written for long"
        );
    }
}
