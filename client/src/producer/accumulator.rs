//! Records that wait to be sent, by partition. Filled by callers, emptied by the sender's task.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use highwater_record::{AppendError, BATCH_HEADER_BYTES, Compression, TopicName, TopicPartition};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::batch::{Batch, BatchId, Moment, Slot};
use super::fate::Fate;
use super::holdings::Holdings;
use super::partitioner::{Partitioner, leader_of};
use super::topics::{TopicPlace, Topics};
use super::{Delivery, LentRecord, ProducerOptions};
use crate::cluster::Latest;
use crate::error::ProduceError;

/// A record, and the memory that it takes, in bytes.
///
/// By reference: to move a record is to read as a whole what was just written in pieces, and that waits until
/// the record before it has reached its batch, which lies in no cache.
#[derive(Clone, Copy)]
pub(super) struct NewRecord<'a> {
    pub(super) lent: &'a LentRecord<'a>,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Accumulator {
    compression: Compression,
    batch_bytes: usize,
    linger: Duration,
    /// Bytes that records may still take up. Closed when the sender is gone.
    memory: Arc<Semaphore>,
    latest: Arc<Latest>,
    state: Mutex<State>,
    /// Wakes the sender: a batch was begun, is full, or must go.
    pub(super) wake: Notify,
}

#[derive(Debug)]
struct State {
    topics: Topics,
    rows: Rows,
    /// Every batch whose outcome is not known, sent or not.
    outstanding: BTreeMap<BatchId, Arc<Fate>>,
    partitioner: Partitioner,
    next_id: u64,
    /// Batches below this id go at once.
    flush_below: BatchId,
    /// What callers wait for, in bytes of memory.
    wanted_bytes: usize,
    /// All that there is.
    memory_bytes: usize,
    /// Whether the last producer handle is gone.
    closed: bool,
}

#[derive(Debug)]
struct Waiting {
    batch: Batch,
    full: bool,
}

/// The batches that wait, by partition. What is due is found without a look at each partition:
/// thousands of them may wait for a broker.
#[derive(Debug)]
struct Rows {
    /// By slot.
    rows: Vec<Row>,
    /// The first batch of each row that has one, and when it was begun, which is their order too.
    fronts: BTreeMap<BatchId, (Slot, Instant)>,
    /// Which of those are full.
    full: BTreeSet<BatchId>,
    /// What batches hold that take records still.
    open_bytes: usize,
    /// What all others hold, also those that have been sent.
    holdings: Holdings,
}

#[derive(Debug)]
struct Row {
    partition: TopicPartition,
    /// The last one takes records, those before it are full.
    waiting: VecDeque<Waiting>,
}

impl Row {
    /// The last batch, if it takes records.
    fn open_batch(&mut self) -> Option<&mut Batch> {
        let last = self.waiting.back_mut()?;
        (!last.full).then_some(&mut last.batch)
    }
}

impl Rows {
    fn new(memory_bytes: usize) -> Self {
        Self {
            rows: Vec::new(),
            fronts: BTreeMap::new(),
            full: BTreeSet::new(),
            open_bytes: 0,
            holdings: Holdings::new(memory_bytes),
        }
    }

    fn add(&mut self, topic: &TopicName, partition: u32) -> Slot {
        self.rows.push(Row {
            partition: TopicPartition {
                // Each receipt takes a clone.
                topic: topic.unshared(),
                partition,
            },
            waiting: VecDeque::new(),
        });
        Slot(self.rows.len() - 1)
    }

    fn front(&self, slot: Slot) -> Option<&Waiting> {
        self.rows.get(slot.0)?.waiting.front()
    }

    /// The last batch of a row takes no more records.
    fn close_batch(&mut self, slot: Slot) {
        let waiting = &mut self.rows[slot.0].waiting;
        let is_front = waiting.len() == 1;
        if let Some(last) = waiting.back_mut().filter(|last| !last.full) {
            last.full = true;
            self.open_bytes -= last.batch.reserved_bytes();
            self.holdings.add(&last.batch);
            if is_front {
                self.full.insert(last.batch.id);
            }
        }
    }

    fn push(&mut self, slot: Slot, batch: Batch) {
        let waiting = &mut self.rows[slot.0].waiting;
        if waiting.is_empty() {
            self.fronts.insert(batch.id, (slot, batch.begun));
        }
        self.open_bytes += batch.reserved_bytes();
        waiting.push_back(Waiting { batch, full: false });
    }

    fn pop(&mut self, slot: Slot) -> Option<Batch> {
        let waiting = &mut self.rows[slot.0].waiting;
        let Waiting { batch, full } = waiting.pop_front()?;
        if !full {
            self.open_bytes -= batch.reserved_bytes();
            self.holdings.add(&batch);
        }
        self.fronts.remove(&batch.id);
        self.full.remove(&batch.id);
        if let Some(next) = waiting.front() {
            self.fronts.insert(next.batch.id, (slot, next.batch.begun));
            if next.full {
                self.full.insert(next.batch.id);
            }
        }
        Some(batch)
    }
}

impl Accumulator {
    pub(super) fn new(options: &ProducerOptions, latest: Arc<Latest>) -> Self {
        Self {
            compression: options.compression,
            batch_bytes: options.batch_bytes,
            linger: options.linger,
            memory: Arc::new(Semaphore::new(options.memory_bytes)),
            latest,
            state: Mutex::new(State {
                topics: Topics::default(),
                rows: Rows::new(options.memory_bytes),
                outstanding: BTreeMap::new(),
                partitioner: Partitioner::new(options.seed),
                next_id: 0,
                flush_below: BatchId(0),
                wanted_bytes: 0,
                memory_bytes: options.memory_bytes,
                closed: false,
            }),
            wake: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing here panics with the state half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Memory for a record, if there is enough.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.memory.try_acquire_many(permits(bytes)).ok()
    }

    /// Waits for memory for a record. While what is on its way cannot bring enough, nothing lingers.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>, ProduceError> {
        if let Some(memory) = self.try_reserve(bytes) {
            return Ok(memory);
        }
        let _hurry = Hurry::new(self, bytes);
        let memory = self.memory.acquire_many(permits(bytes)).await;
        memory.map_err(|_| ProduceError::Ended)
    }

    /// Somebody got no memory for a record, and does not wait for it. What would go at once if they did
    /// goes now, or they would try in vain for as long as it lingers.
    pub(super) fn refuse(&self, bytes: usize) -> Result<(), ProduceError> {
        self.check_sender()?;
        let mut state = self.lock();
        let all = BatchId(state.next_id);
        if state.flush_below < all && state.needs_open_batches(state.wanted_bytes + bytes) {
            state.flush_below = all;
            drop(state);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Whether there still is a sender.
    fn check_sender(&self) -> Result<(), ProduceError> {
        match self.memory.is_closed() {
            true => Err(ProduceError::Ended),
            false => Ok(()),
        }
    }

    /// How many bytes are not reserved.
    pub(super) fn free_bytes(&self) -> usize {
        self.memory.available_permits()
    }

    /// Puts records into their partitions' batches, with the memory that is reserved for them: from then on
    /// the batches give that back. `taken` hears of each, in which batch it is and at which place. None is
    /// taken if the topic is not known yet, and none behind one that is refused.
    pub(super) fn append(
        &self,
        topic: &TopicName,
        records: &[NewRecord<'_>],
        mut memory: SemaphorePermit<'_>,
        mut taken: impl FnMut(&Arc<Fate>, u32),
    ) -> Result<(), ProduceError> {
        let state = &mut *self.lock();
        let Some(topic) = state.topics.find(topic, &self.latest) else {
            return Ok(());
        };
        let moment = Moment::default();
        records.iter().try_for_each(|record| {
            self.place(state, topic, record, &moment, &mut taken)?;
            let its_own = memory.split(record.bytes);
            its_own.expect("memory is reserved for all").forget();
            Ok(())
        })
    }

    /// Puts a record into its partition's batch, or into a new one.
    fn place(
        &self,
        state: &mut State,
        topic: TopicPlace,
        record: &NewRecord<'_>,
        moment: &Moment,
        taken: &mut impl FnMut(&Arc<Fate>, u32),
    ) -> Result<(), ProduceError> {
        let topic = state.topics.at(topic);
        let mut may_move_on = record.lent.partition.is_none() && record.lent.key.is_none();
        let slot = loop {
            let holdings = &state.rows.holdings;
            let partition = state.partitioner.partition_of(record, topic, holdings)?;
            let slot = topic.slot(partition, |topic| state.rows.add(topic, partition));
            match state.rows.rows[slot.0].open_batch() {
                Some(open) => match self.append_to(open, record, moment) {
                    Ok(index) => {
                        taken(open.fate(), index);
                        state.rows.open_bytes += record.bytes;
                        return Ok(());
                    }
                    Err(_) => state.rows.close_batch(slot),
                },
                None if topic.sticky.bytes() <= self.batch_bytes => break slot,
                None => {}
            }
            // It would begin a batch here, and may as well begin one elsewhere: once, or a large one
            // would close what many others have begun.
            if !std::mem::take(&mut may_move_on) {
                break slot;
            }
            topic.sticky.move_on();
        };
        let leader = leader_of(
            &topic.description,
            state.rows.rows[slot.0].partition.partition,
        );
        taken(&self.begin_batch(state, (slot, leader), record, moment)?, 0);
        Ok(())
    }

    /// Begins a batch with a record, for a partition that has this leader now.
    fn begin_batch(
        &self,
        state: &mut State,
        (slot, leader): (Slot, Option<i32>),
        record: &NewRecord<'_>,
        moment: &Moment,
    ) -> Result<Arc<Fate>, ProduceError> {
        // Behind the end there is no batch to be added to: it is enough to begin none.
        self.check_sender()?;
        let id = BatchId(state.next_id);
        // A record that alone exceeds the limit shares its batch, and its fate, with none.
        let alone = record.bytes + BATCH_HEADER_BYTES;
        let full = alone > self.batch_bytes;
        let bytes_max = self.batch_bytes.max(alone);
        let now = Instant::now();
        let place = (slot, state.rows.rows[slot.0].partition.clone());
        let memory_of = Arc::clone(&self.memory);
        let mut batch = Batch::new(id, place, self.compression, bytes_max, now, memory_of);
        batch.first_leader = leader;
        let appended = batch.append(record, moment);
        appended.map_err(|error| ProduceError::Encode {
            reason: error.to_string(),
        })?;
        let fate = Arc::clone(batch.fate());
        state.next_id += 1;
        state.outstanding.insert(id, Arc::clone(&fate));
        state.rows.push(slot, batch);
        if full {
            state.rows.close_batch(slot);
        }
        self.wake.notify_one();
        Ok(fate)
    }

    /// The first record that comes after a batch's linger wakes the sender. Its timer would too, but
    /// that counts whole milliseconds, rounded up twice: a linger of one would last for two.
    fn append_to(
        &self,
        open: &mut Batch,
        record: &NewRecord<'_>,
        moment: &Moment,
    ) -> Result<u32, AppendError> {
        let was_lingering = open.filled_for() < self.linger;
        let index = open.append(record, moment)?;
        if was_lingering && open.filled_for() >= self.linger {
            self.wake.notify_one();
        }
        Ok(index)
    }

    /// Lets everything go that was taken so far; gives what to wait for.
    pub(super) fn flush(&self) -> Vec<Delivery> {
        let mut state = self.lock();
        state.flush_below = BatchId(state.next_id);
        let outstanding = state.outstanding.values();
        let outstanding = outstanding.map(|batch| Delivery::new(batch, 0)).collect();
        drop(state);
        self.wake.notify_one();
        outstanding
    }

    /// The last producer handle is gone.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.wake.notify_one();
    }

    /// The sender is gone: what waits will not be sent, and nothing more is taken.
    pub(super) fn end(&self) {
        self.memory.close();
        let mut state = self.lock();
        let mut unsent = Vec::new();
        while let Some((_, &(slot, _))) = state.rows.fronts.first_key_value() {
            unsent.extend(state.rows.pop(slot));
        }
        drop(state);
        for batch in unsent {
            batch.finish(Err(ProduceError::Ended));
        }
    }

    /// Whether nothing can come any more and nothing is on the way.
    pub(super) fn is_done(&self) -> bool {
        let state = self.lock();
        state.closed && state.outstanding.is_empty()
    }

    /// Whether a record has no outcome yet.
    pub(super) fn is_awaited(&self) -> bool {
        !self.lock().outstanding.is_empty()
    }

    /// Forgets a batch whose outcome is known.
    pub(super) fn forget(&self, batch: &Batch) {
        let mut state = self.lock();
        state.outstanding.remove(&batch.id);
        state.rows.holdings.remove(batch);
    }

    /// The partitions that have a batch which should go now, the one that was begun first before the
    /// others, and when the next one is due.
    pub(super) fn due(&self, now: Instant) -> (Vec<Slot>, Option<Instant>) {
        let state = self.lock();
        let rows = &state.rows;
        let mut due = Vec::with_capacity(rows.fronts.len());
        let (all_go, due_if_begun) = (state.all_go_at_once(), now.checked_sub(self.linger));
        for (&id, &(slot, begun)) in &rows.fronts {
            if all_go || id < state.flush_below || Some(begun) <= due_if_begun {
                due.push(slot);
                continue;
            }
            // Those behind it were begun later.
            due.extend(rows.full.range(id..).map(|id| rows.fronts[id].0));
            return (due, Some(begun + self.linger));
        }
        (due, None)
    }

    /// The partition of a slot.
    pub(super) fn partition(&self, slot: Slot) -> TopicPartition {
        self.lock().rows.rows[slot.0].partition.clone()
    }

    /// Whether the first batch of a partition should go now.
    pub(super) fn is_due(&self, slot: Slot, now: Instant) -> bool {
        self.lock().is_due(slot, now, self.linger)
    }

    /// Whether it should however long it might linger.
    pub(super) fn is_urgent(&self, slot: Slot) -> bool {
        let state = self.lock();
        state.rows.front(slot).is_some_and(|it| state.is_urgent(it))
    }

    /// Takes every batch that was begun longer than `timeout` ago.
    pub(super) fn take_expired(&self, now: Instant, timeout: Duration) -> Vec<Batch> {
        let mut state = self.lock();
        let mut expired = Vec::new();
        while let Some((_, &(slot, begun))) = state.rows.fronts.first_key_value() {
            if begun + timeout > now {
                break;
            }
            expired.extend(state.rows.pop(slot));
        }
        expired
    }

    /// Takes the first batch of a partition, if it should go now.
    pub(super) fn take(&self, slot: Slot, now: Instant) -> Option<Batch> {
        let mut state = self.lock();
        match state.is_due(slot, now, self.linger) {
            true => state.rows.pop(slot),
            false => None,
        }
    }
}

impl State {
    fn all_go_at_once(&self) -> bool {
        self.closed || self.needs_open_batches(self.wanted_bytes)
    }

    /// Whether callers want memory, and open batches hold too much of it. It could come back
    /// without them as long as there is as much beside them as is wanted; but with less than half of it
    /// on the way, brokers would have nothing to do before they are sent.
    fn needs_open_batches(&self, wanted_bytes: usize) -> bool {
        wanted_bytes > 0 && self.rows.open_bytes + wanted_bytes > self.memory_bytes / 2
    }

    fn is_due(&self, slot: Slot, now: Instant, linger: Duration) -> bool {
        self.rows
            .front(slot)
            .is_some_and(|front| self.is_urgent(front) || front.batch.begun + linger <= now)
    }

    fn is_urgent(&self, front: &Waiting) -> bool {
        front.full || self.all_go_at_once() || front.batch.id < self.flush_below
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("records are limited to less than 4 GiB")
}

/// Somebody waits for memory, until dropped.
struct Hurry<'a> {
    accumulator: &'a Accumulator,
    bytes: usize,
}

impl<'a> Hurry<'a> {
    fn new(accumulator: &'a Accumulator, bytes: usize) -> Self {
        accumulator.lock().wanted_bytes += bytes;
        accumulator.wake.notify_one();
        Self { accumulator, bytes }
    }
}

impl Drop for Hurry<'_> {
    fn drop(&mut self) {
        self.accumulator.lock().wanted_bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::producer::Acks;
    use crate::producer::partitioner::tests::topic;

    const LINGER: Duration = Duration::from_millis(5);

    /// For a topic of twelve partitions.
    fn accumulator() -> Accumulator {
        accumulator_with(Semaphore::MAX_PERMITS)
    }

    fn accumulator_with(memory_bytes: usize) -> Accumulator {
        let latest = Arc::new(Latest::default());
        latest.set_topics([topic("t", &[Some(1); 12])]);
        let options = ProducerOptions {
            linger: LINGER,
            batch_bytes: 300,
            record_bytes_max: 1_000,
            memory_bytes,
            compression: Compression::None,
            acks: Acks::All,
            idempotent: true,
            delivery_timeout: Duration::from_secs(1),
            seed: 0,
        };
        Accumulator::new(&options, latest)
    }

    fn append(accumulator: &Accumulator, partition: impl Into<Option<u32>>, bytes: usize) {
        append_at(accumulator, partition.into(), bytes, Some(0));
    }

    fn append_at(
        accumulator: &Accumulator,
        partition: Option<u32>,
        bytes: usize,
        timestamp_ms: Option<i64>,
    ) {
        let value = vec![0; bytes];
        let lent = &LentRecord {
            partition,
            timestamp_ms,
            ..LentRecord::of_value(&value)
        };
        let record = NewRecord {
            lent,
            bytes: bytes + 30,
        };
        let memory = accumulator.try_reserve(record.bytes).unwrap();
        let (topic, mut taken) = (TopicName::new("t").unwrap(), 0);
        let appended = accumulator.append(&topic, &[record], memory, |_, _| taken += 1);
        assert_eq!((appended, taken), (Ok(()), 1));
    }

    fn partitions(accumulator: &Accumulator, due: &[Slot]) -> Vec<u32> {
        let partitions = due.iter().map(|&slot| accumulator.partition(slot));
        partitions.map(|it| it.partition).collect()
    }

    #[test]
    fn what_has_waited_longest_goes_first_and_what_is_full_need_not_wait() {
        let accumulator = accumulator();
        for partition in [9, 3, 7, 1] {
            append(&accumulator, partition, 10);
        }
        let now = Instant::now();
        let at = |now| {
            let (due, next) = accumulator.due(now);
            (partitions(&accumulator, &due), next.is_some())
        };
        assert_eq!(at(now), (vec![], true));
        assert_eq!(at(now + LINGER), (vec![9, 3, 7, 1], false));
        append(&accumulator, 7, 400);
        append(&accumulator, 5, 400);
        assert_eq!(at(now), (vec![7, 5], true));
    }

    #[test]
    fn the_first_record_after_the_linger_wakes_the_sender() {
        let accumulator = accumulator();
        let wakes = || {
            append_at(&accumulator, Some(0), 1, None);
            accumulator.wake.notified().now_or_never().is_some()
        };
        assert!(wakes(), "a batch is begun");
        let over = std::time::SystemTime::now() + LINGER;
        while std::time::SystemTime::now() < over {
            std::thread::yield_now();
        }
        assert!(wakes());
        assert!(!wakes(), "once is enough");
    }

    #[test]
    fn records_without_a_key_leave_no_batch_behind_that_is_not_full() {
        for bytes in [1, 10, 50, 100, 200] {
            let accumulator = accumulator();
            for _ in 0..5_000 {
                append(&accumulator, None, bytes);
            }
            let state = accumulator.lock();
            let waiting = state.rows.rows.iter().flat_map(|row| &row.waiting);
            assert_eq!(waiting.filter(|it| !it.full).count(), 1, "{bytes} bytes");
            let partitions = state.rows.rows.len();
            assert_eq!(partitions, 12, "they go everywhere");
        }
    }

    /// How many of 1,200 batches of 500 bytes go to each partition. All but the `stalled` brokers answer, in
    /// order, whenever memory is used up.
    fn spread(accumulator: &Accumulator, leaders: &[i32], stalled: &[i32]) -> Vec<u32> {
        let described: Vec<_> = leaders.iter().copied().map(Some).collect();
        let latest = &accumulator.latest;
        latest.set_topics([topic("t", &described)]);
        let place = |slot| usize::try_from(accumulator.partition(slot).partition).unwrap();
        let mut answered = vec![0; leaders.len()];
        for _ in 0..1_200 {
            while accumulator.free_bytes() > 0 {
                append(accumulator, None, 470);
            }
            let now = Instant::now();
            let mut due = accumulator.due(now).0.into_iter();
            let slot = due.find(|&slot| !stalled.contains(&leaders[place(slot)]));
            let slot = slot.expect("all memory waits for those that stall");
            accumulator.forget(&accumulator.take(slot, now).unwrap());
            answered[place(slot)] += 1;
        }
        answered
    }

    #[test]
    fn brokers_that_stall_hold_up_no_record_without_a_key_and_get_their_part_again() {
        for (partitions, stalled) in [(6, &[0][..]), (6, &[0, 2]), (300, &[1])] {
            let leaders: Vec<i32> = (0..partitions).map(|it| it % 3).collect();
            let accumulator = accumulator_with(24 * 500);
            spread(&accumulator, &leaders, stalled);
            spread(&accumulator, &leaders, &[]);
            let again = spread(&accumulator, &leaders, &[]);
            assert!(again.iter().all(|&it| it == again[0]), "{again:?}");
        }
    }

    #[test]
    fn brokers_that_keep_pace_get_equal_parts_however_they_are_placed() {
        let in_rows: Vec<i32> = (0..60).map(|it| it / 20).collect();
        for leaders in [&[0, 0, 0, 1][..], &[7; 3], &in_rows] {
            let parts = spread(&accumulator_with(24 * 500), leaders, &[]);
            assert!(parts.iter().all(|&it| it == parts[0]), "{parts:?}");
        }
    }

    #[test]
    fn a_broker_that_stalls_gets_its_part_until_it_holds_too_much() {
        for (leaders, held) in [(&[0, 1, 1, 1][..], 8), (&[0, 0, 1, 2], 16)] {
            let accumulator = accumulator_with(24 * 500);
            spread(&accumulator, leaders, &[0]);
            let state = accumulator.lock();
            let waiting = state.rows.rows.iter().flat_map(|row| &row.waiting);
            let stalled = waiting.filter(|it| it.batch.first_leader == Some(0));
            assert_eq!(stalled.count(), held);
        }
    }

    #[test]
    fn who_waits_for_memory_hurries_open_batches_only_if_they_hold_it() {
        let accumulator = accumulator_with(2_000);
        append(&accumulator, 1, 200);
        append(&accumulator, 2, 200);
        let due = || accumulator.due(Instant::now()).0.len();
        let some = Hurry::new(&accumulator, 400);
        assert_eq!(due(), 0, "so much comes back from what is on its way");
        let more = Hurry::new(&accumulator, 200);
        assert_eq!(due(), 2);
        drop((some, more));
        assert_eq!(due(), 0);
    }

    /// Whatever is done, what is due is what a look at each row finds.
    #[test]
    fn what_is_due_is_what_every_row_says() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let accumulator = accumulator();
            let mut hurry = None;
            for _ in 0..300 {
                let now = Instant::now() + rng.choice([Duration::ZERO, LINGER]).unwrap();
                match rng.u32(0..20) {
                    0 => _ = accumulator.flush(),
                    1 => hurry = Some(Hurry::new(&accumulator, usize::MAX / 4)),
                    2 => hurry = None,
                    3 => drop(accumulator.take_expired(now, Duration::from_millis(1))),
                    4..8 => {
                        let (due, _) = accumulator.due(now);
                        let taken = rng.choice(due).map(|slot| accumulator.take(slot, now));
                        assert!(taken.is_none_or(|taken| taken.is_some()));
                    }
                    _ => append(&accumulator, rng.u32(0..12), rng.usize(1..400)),
                }
                let (due, next) = accumulator.due(now);
                let state = accumulator.lock();
                let rows = (0..state.rows.rows.len()).map(Slot);
                let mut all: Vec<Slot> =
                    rows.filter(|&it| state.rows.front(it).is_some()).collect();
                all.sort_by_key(|&slot| state.rows.front(slot).unwrap().batch.id);
                let expected = all.iter().filter(|&&slot| state.is_due(slot, now, LINGER));
                assert!(due.iter().eq(expected), "seed {seed}");
                assert_eq!(state.rows.fronts.len(), all.len());
                assert!(due.len() == all.len() || next.is_some_and(|next| next > now));
            }
            drop(hurry);
        }
    }
}
