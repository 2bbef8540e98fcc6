//! Producers side by side, as fast as they go or at a fixed rate.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures_util::FutureExt;
use highwater_client::{Client, Delivery, LentRecord, ProduceError, Producer, Record};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until, timeout};

use crate::batching::WAITING_MAX;
use crate::content::Filler;
use crate::counted::{Counted, Counting};
use crate::latency::Latencies;
use crate::noise::Noise;
use crate::pace::{DRAIN, Pacer, Schedule};
use crate::produce::ProduceLoad;
use crate::progress::Progress;
use crate::stamp::{STAMP_BYTES, Stamps};

/// What became of all that was to be sent, counted or not.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// How many records are acknowledged in each partition.
    pub(crate) acknowledged: BTreeMap<u32, u64>,
    /// How late those are, of the ones that count, that were due and never sent: a rate was too high.
    pub(crate) unsent: Latencies,
}

impl Sent {
    fn add(&mut self, other: &Sent) {
        for (&partition, records) in &other.acknowledged {
            *self.acknowledged.entry(partition).or_default() += records;
        }
        self.unsent.merge(&other.unsent);
    }
}

/// What was acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    /// While it counted.
    pub(crate) within: Counted,
    /// Behind that: what was on its way at the end.
    pub(crate) behind: Counted,
}

/// Producers that send.
#[derive(Debug)]
pub(crate) struct Producers {
    tasks: JoinSet<Result<Sent>>,
    /// By those that have ended.
    sent: Sent,
    counted: Arc<Mutex<Acknowledged>>,
}

impl Producers {
    /// Starts them. With stamps, each value says when it was to be sent.
    pub(crate) fn start(
        client: &Client,
        load: &ProduceLoad,
        counting: Counting,
        stamps: Option<Stamps>,
    ) -> Result<Producers> {
        if load.producers == 0 {
            bail!("at least one producer");
        }
        let least = stamps.map_or(0, |_| STAMP_BYTES);
        let noise = Noise::new(load.seed);
        let counted = Arc::new(Mutex::new(Acknowledged::default()));
        let mut tasks = JoinSet::new();
        let mut seeds = fastrand::Rng::with_seed(load.seed);
        for number in 0..load.producers {
            let mut load = load.clone();
            // As producers in programs of their own have it.
            load.topic = load.topic.unshared();
            let sending = Sending {
                producer: load.batching.producer(client),
                filler: Filler::new(load.content, seeds.u64(..), least)?,
                noise: noise.clone(),
                schedule: load.rate.map(|rate| Schedule {
                    window: counting.window,
                    rate,
                    producers: u64::try_from(load.producers).unwrap_or(u64::MAX),
                    nth: u64::try_from(number).unwrap_or(u64::MAX),
                }),
                stamps,
                count: Count {
                    counting,
                    counted: Arc::clone(&counted),
                    progress: Arc::clone(&load.progress),
                },
                load,
            };
            tasks.spawn(sending.run());
        }
        Ok(Producers {
            tasks,
            sent: Sent::default(),
            counted,
        })
    }

    /// Waits until then, or until one fails.
    pub(crate) async fn until(&mut self, at: Instant) -> Result<()> {
        let time = sleep_until(at);
        tokio::pin!(time);
        loop {
            tokio::select! {
                () = &mut time => return Ok(()),
                Some(ended) = self.tasks.join_next() => self.sent.add(&ended??),
            }
        }
    }

    /// Waits until all that they have sent is acknowledged. What was never sent is among the latencies
    /// that count.
    pub(crate) async fn drain(mut self) -> Result<(Acknowledged, Sent)> {
        let drained = timeout(DRAIN, async {
            while let Some(ended) = self.tasks.join_next().await {
                self.sent.add(&ended??);
            }
            anyhow::Ok(())
        });
        let drained = drained.await;
        drained.context("the last records are not acknowledged")??;
        let mut counted = std::mem::take(&mut *lock(&self.counted));
        counted.within.latencies.merge(&self.sent.unsent);
        Ok((counted, self.sent))
    }
}

fn lock(counted: &Mutex<Acknowledged>) -> MutexGuard<'_, Acknowledged> {
    counted.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records on their way, with one fate.
struct Waiting {
    /// When they were to be sent.
    intended: Instant,
    records: usize,
    /// Of their values.
    bytes: usize,
    delivery: Delivery,
}

/// How many records of a partition are handed over at once, and looked at before the clock is read again.
const TOGETHER: usize = 64;

/// How many records a closed loop makes before it sends them, and of how many bytes, but for the last.
const MADE_RECORDS_MAX: usize = 256;
const MADE_BYTES_MAX: usize = 60_000;

/// How many records are sent at a rate, at most, between two looks at the clock.
const CLOCK_EVERY: u64 = 32;

/// One producer.
struct Sending {
    producer: Producer,
    load: ProduceLoad,
    filler: Filler,
    noise: Noise,
    /// At a fixed rate.
    schedule: Option<Schedule>,
    stamps: Option<Stamps>,
    count: Count,
}

impl Sending {
    async fn run(mut self) -> Result<Sent> {
        let mut collectors = Collectors::new(self.count.clone());
        let mut unsent = Latencies::default();
        match self.schedule {
            Some(schedule) => unsent = self.send_when_due(schedule, &mut collectors).await?,
            None => self.send_without_rest(&mut collectors).await?,
        }
        collectors.hand_over().await;
        self.producer.flush().await;
        Ok(Sent {
            acknowledged: collectors.finish().await?,
            unsent,
        })
    }

    /// The open loop: each record by itself. Gives how late those are that were not sent in the end.
    async fn send_when_due(
        &mut self,
        schedule: Schedule,
        collectors: &mut Collectors,
    ) -> Result<Latencies> {
        let mut pacer = Pacer::new()?;
        let mut now = Instant::now();
        for number in 0_u64.. {
            if schedule.is_over(now) {
                return Ok(schedule.unsent(number, now));
            }
            let intended = schedule.at(number);
            if intended >= schedule.window.to {
                break;
            }
            // An async call is some hundred bytes to be moved: where nothing is waited for, each
            // record does without.
            if intended > Instant::now() {
                collectors.hand_over().await;
                pacer.until(intended).await?;
            }
            let bytes = self.filler.value_bytes();
            let record = self.record(number, bytes, intended);
            let delivery = match self.producer.try_send(&record)? {
                Some(delivery) => delivery,
                None => {
                    collectors.hand_over().await;
                    let delivery = self.producer.send(record).await?;
                    now = Instant::now();
                    delivery
                }
            };
            if number % CLOCK_EVERY == 0 {
                now = Instant::now();
                // Nothing here waits while there is memory.
                consume_budget().await;
            }
            let waiting = Waiting {
                intended,
                records: 1,
                bytes,
                delivery,
            };
            if collectors.hold(waiting) && !collectors.hand_over().await {
                break;
            }
        }
        Ok(Latencies::default())
    }

    fn record(&mut self, number: u64, bytes: usize, intended: Instant) -> Record {
        let value = match stamped(self.noise.value(number, bytes), self.stamps, intended) {
            Cow::Borrowed(noise) => self.noise.share(noise),
            Cow::Owned(stamped) => Bytes::from(stamped),
        };
        let record = Record::new(&self.load.topic).value(value);
        match self.filler.key() {
            Some(key) => record.key(key),
            None => record,
        }
    }

    /// The closed loop: records are always at hand, and so they are sent many at a time. One that begins too
    /// late sends some all the same, and so has a rate.
    async fn send_without_rest(&mut self, collectors: &mut Collectors) -> Result<()> {
        let mut made = Vec::new();
        let mut number = 0;
        let mut now = Instant::now();
        loop {
            let mut bytes = 0;
            while made.len() < MADE_RECORDS_MAX && bytes < MADE_BYTES_MAX {
                let noise = self.noise.value(number, self.filler.value_bytes());
                made.push((self.filler.key(), stamped(noise, self.stamps, now)));
                number += 1;
                bytes += noise.len();
            }
            let records = made.iter().map(|(key, value)| LentRecord {
                key: key.as_deref(),
                ..LentRecord::of_value(value)
            });
            let goes_on = self
                .send_all(&Vec::from_iter(records), now, collectors)
                .await?;
            made.clear();
            // Nothing here waits while there is memory.
            consume_budget().await;
            now = Instant::now();
            if !goes_on || now >= self.count.counting.window.to {
                return Ok(());
            }
        }
    }

    /// Whether more may be sent: not if one was given up.
    async fn send_all(
        &self,
        records: &[LentRecord<'_>],
        intended: Instant,
        collectors: &mut Collectors,
    ) -> Result<bool> {
        let mut sizes = records.iter().map(|it| it.value.map_or(0, <[u8]>::len));
        let mut rest = records;
        while !rest.is_empty() {
            let mut sending = pin!(self.producer.send_some(&self.load.topic, &mut rest));
            let stretches = match sending.as_mut().now_or_never() {
                Some(stretches) => stretches?,
                None => {
                    collectors.hand_over().await;
                    sending.await?
                }
            };
            let mut is_time = false;
            for stretch in stretches {
                is_time |= collectors.hold(Waiting {
                    intended,
                    records: stretch.records_count,
                    bytes: sizes.by_ref().take(stretch.records_count).sum(),
                    delivery: stretch.delivery,
                });
            }
            if is_time && !collectors.hand_over().await {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A value that says when it was to be sent, if values do.
fn stamped(noise: &[u8], stamps: Option<Stamps>, intended: Instant) -> Cow<'_, [u8]> {
    match stamps {
        Some(stamps) => Cow::Owned(stamps.put(intended, noise)),
        None => Cow::Borrowed(noise),
    }
}

/// Those who wait for acknowledgements, one for each partition: those of a partition come in order,
/// those of different ones do not.
struct Collectors {
    count: Count,
    partitions: BTreeMap<u32, Collector>,
    /// Partitions of which records are held.
    holding: Vec<u32>,
    tasks: JoinSet<Result<(u32, u64), ProduceError>>,
}

struct Collector {
    sender: mpsc::Sender<Vec<Waiting>>,
    /// What was sent last and is not handed over: a channel would cost each record as much as sending
    /// it. Whoever waits hands it over first.
    held: Vec<Waiting>,
    /// How many records those are.
    held_records: usize,
}

impl Collectors {
    fn new(count: Count) -> Collectors {
        Collectors {
            count,
            partitions: BTreeMap::new(),
            holding: Vec::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Keeps records until all are handed over; whether it is time for that.
    fn hold(&mut self, waiting: Waiting) -> bool {
        let partition = waiting.delivery.partition().partition;
        let collector = self.partitions.entry(partition).or_insert_with(|| {
            let (sender, arriving) = mpsc::channel(WAITING_MAX / TOGETHER);
            let collecting = collect(partition, arriving, self.count.clone());
            self.tasks.spawn(collecting);
            Collector {
                sender,
                held: Vec::new(),
                held_records: 0,
            }
        });
        if collector.held.is_empty() {
            self.holding.push(partition);
        }
        collector.held_records += waiting.records;
        collector.held.push(waiting);
        collector.held_records >= TOGETHER
    }

    /// Has all records waited for. Whether more may be sent: not if one was given up.
    async fn hand_over(&mut self) -> bool {
        for partition in self.holding.drain(..) {
            let Some(collector) = self.partitions.get_mut(&partition) else {
                continue;
            };
            let next = Vec::with_capacity(collector.held.len());
            let held = std::mem::replace(&mut collector.held, next);
            collector.held_records = 0;
            if collector.sender.send(held).await.is_err() {
                return false;
            }
        }
        true
    }

    /// How many records each partition has acknowledged, once all are.
    async fn finish(mut self) -> Result<BTreeMap<u32, u64>> {
        self.partitions.clear();
        let mut acknowledged = BTreeMap::new();
        while let Some(ended) = self.tasks.join_next().await {
            acknowledged.extend([ended??]);
        }
        Ok(acknowledged)
    }
}

/// Where acknowledged records are counted, and what of them.
#[derive(Debug, Clone)]
struct Count {
    counting: Counting,
    counted: Arc<Mutex<Acknowledged>>,
    progress: Arc<Progress>,
}

/// Waits for what was sent to a partition. Gives it, and how many there were.
async fn collect(
    partition: u32,
    mut arriving: mpsc::Receiver<Vec<Waiting>>,
    count: Count,
) -> Result<(u32, u64), ProduceError> {
    let mut records = 0;
    let behind = count.counting.behind();
    // When they were to be sent, when they were acknowledged, and how many had the same times and
    // how many bytes.
    let mut done: Vec<((Instant, Instant), u64, u64)> = Vec::with_capacity(TOGETHER);
    while let Some(mut some) = arriving.recv().await {
        // Those of a batch are acknowledged at once: one look at the clock does for all that need
        // not be waited for.
        let mut now = Instant::now();
        // Where they lie: to move each would cost more than to look at it.
        for waiting in &mut some {
            let intended = waiting.intended;
            let [together, bytes] = [waiting.records, waiting.bytes]
                .map(|it| u64::try_from(it).expect("lengths fit into 64 bits"));
            if !is_acknowledged(&mut waiting.delivery)? {
                (&mut waiting.delivery).await?;
                now = Instant::now();
            }
            records += together;
            match done.last_mut() {
                Some((times, records, sum)) if *times == (intended, now) => {
                    *records += together;
                    *sum += bytes;
                }
                _ => done.push(((intended, now), together, bytes)),
            }
        }
        let mut counted = lock(&count.counted);
        for (times, records, bytes) in done.drain(..) {
            counted.within.add(&count.counting, times, records, bytes);
            counted.behind.add(&behind, times, records, bytes);
            count.progress.add(bytes);
        }
    }
    Ok((partition, records))
}

/// Whether a record is acknowledged by now. Its receipt is dropped where it is made: `now_or_never`
/// would move each, twice.
fn is_acknowledged(delivery: &mut Delivery) -> Result<bool, ProduceError> {
    let mut context = std::task::Context::from_waker(Waker::noop());
    match Pin::new(delivery).poll(&mut context) {
        Poll::Ready(Ok(_)) => Ok(true),
        Poll::Ready(Err(error)) => Err(error),
        Poll::Pending => Ok(false),
    }
}
