//! The client: sends batches, and counts those that are acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use highwater_net::peer::Lane;
use highwater_record::crc32c;
use tokio::time::{Instant, timeout};

use super::backlog::Backlog;
use super::hub::Hub;
use super::{Files, PeerTransport, PipelineLoad, PipelineReport, Role, wire};
use crate::cpu::CpuMeter;
use crate::latency::Latencies;
use crate::noise::Noise;
use crate::pace::{DRAIN, Pacer, Schedule, Window, due};
use crate::spread::Spread;

/// Of so many bytes each is a value.
const VALUE_BYTES: usize = 1_024;

/// What a run has acknowledged, and what it cost.
struct Run {
    mb_per_second: f64,
    cpu_seconds_per_gb: f64,
}

pub(super) struct Client {
    hub: Hub,
    backlog: Backlog,
    load: PipelineLoad,
    /// All four processes.
    pids: Vec<u32>,
    runs: Vec<Run>,
    batches: Batches,
    next: u64,
    /// Those that are not acknowledged, and when they were to be sent.
    open: BTreeMap<u64, (Instant, Bytes)>,
    latencies: Latencies,
    acknowledged: u64,
}

/// Values, as a producer has them: gathered into a batch, by one copy, and summed there. One batch
/// that is sent again and again would come out of the processor's cache, and its sum for nothing.
struct Batches {
    noise: Noise,
    values: u64,
    /// Of those that were acknowledged.
    spare: Vec<BytesMut>,
}

impl Batches {
    fn new() -> Batches {
        Batches {
            noise: Noise::new(1),
            values: 0,
            spare: Vec::new(),
        }
    }

    /// The next one, of so many bytes, and its checksum.
    fn gather(&mut self, bytes: usize) -> (Bytes, u32) {
        let mut batch = self.spare.pop().unwrap_or_default();
        batch.clear();
        batch.reserve(bytes);
        while batch.len() < bytes {
            let len = VALUE_BYTES.min(bytes - batch.len());
            batch.extend_from_slice(self.noise.value(self.values, len));
            self.values += 1;
        }
        let crc = crc32c(&batch);
        (batch.freeze(), crc)
    }

    /// Its memory is used again, unless the link still has it.
    fn is_done(&mut self, batch: Bytes) {
        self.spare.extend(batch.try_into_mut().ok());
    }
}

impl Client {
    pub(super) fn new(hub: Hub, load: PipelineLoad, servers: &[u32]) -> Client {
        Client {
            hub,
            backlog: Backlog::new(Role::Leader),
            load,
            pids: [servers, &[std::process::id()]].concat(),
            runs: Vec::new(),
            batches: Batches::new(),
            next: 0,
            open: BTreeMap::new(),
            latencies: Latencies::default(),
            acknowledged: 0,
        }
    }

    /// Has steady files written, which does not count.
    pub(super) async fn prepare(&mut self) -> Result<()> {
        if self.load.files == Files::Steady {
            self.send_for_a_while(wire::PREPARATION).await?;
            self.latencies = Latencies::default();
        }
        Ok(())
    }

    /// Measures once more; in 10^6 bytes a second. All disks are done with it then.
    pub(super) async fn run(&mut self) -> Result<f64> {
        let before = u32::try_from(self.runs.len()).context("too many runs")?;
        let run = self
            .send_for_a_while(wire::PREPARATION + 1 + before)
            .await?;
        let mb_per_second = run.mb_per_second;
        self.runs.push(run);
        Ok(mb_per_second)
    }

    /// All runs since it was made.
    pub(super) fn report(&self) -> PipelineReport {
        let load = &self.load;
        PipelineReport {
            batch_bytes: load.batch_bytes,
            window_bytes: load.window_bytes,
            rate: load.rate,
            batch_records: load.batch_records,
            peer_transport: load.peer_transport,
            datagram_bytes: (load.peer_transport == PeerTransport::Quic)
                .then_some(load.links().datagram_bytes),
            files: load.files,
            partitions: load.partitions,
            runs: self.runs.len(),
            mb_per_second: Spread::of(self.runs.iter().map(|run| run.mb_per_second)),
            cpu_seconds_per_gb: Spread::of(self.runs.iter().map(|run| run.cpu_seconds_per_gb)),
            latency: self.latencies.percentiles(),
        }
    }

    async fn send_for_a_while(&mut self, nth: u32) -> Result<Run> {
        self.load.progress.begin("bare path");
        self.next = wire::first_of(nth);
        let window = Window::new(Instant::now(), self.load.warm_up, self.load.duration);
        let first = self.next;
        self.send_until(&window, first, window.from).await?;
        let cpu = CpuMeter::start(&self.pids)?;
        let (before, began) = (self.acknowledged, Instant::now());
        self.send_until(&window, first, window.to).await?;
        self.wait_for_one(before, &window).await?;
        let seconds = began.elapsed().as_secs_f64();
        let cpu = cpu.used()?.as_secs_f64();
        let bytes = (self.acknowledged - before) as f64 * self.load.batch_bytes as f64;
        self.count_unsent(window, first);
        self.drain(&window).await?;
        Ok(Run {
            mb_per_second: bytes / seconds / 1e6,
            cpu_seconds_per_gb: cpu / (bytes / 1e9),
        })
    }

    /// What was due and had no room is as late as it is now.
    fn count_unsent(&mut self, window: Window, first: u64) {
        let Some(rate) = self.load.rate else { return };
        let schedule = Schedule {
            window,
            rate,
            producers: 1,
            nth: 0,
        };
        let unsent = schedule.unsent(self.next - first, Instant::now());
        for _ in 0..self.load.batch_records.get() {
            self.latencies.merge(&unsent);
        }
    }

    /// A run in which nothing has been acknowledged lasts until something is: a slow machine has a
    /// rate too.
    async fn wait_for_one(&mut self, before: u64, window: &Window) -> Result<()> {
        if self.acknowledged > before {
            return Ok(());
        }
        ensure!(
            !self.open.is_empty(),
            "no batch was due while it counted: give a higher rate, or a longer run"
        );
        self.take_one(window).await
    }

    /// Sends whatever is due and has room, until then; once, where that is past: a process that has
    /// not run meanwhile sends late, but it sends.
    async fn send_until(&mut self, window: &Window, first: u64, end: Instant) -> Result<()> {
        let mut pacer = Pacer::new()?;
        loop {
            while self.may_send(window, first) {
                self.send(window, first)?;
            }
            if Instant::now() >= end {
                return Ok(());
            }
            let waits_until = match self.load.rate {
                Some(rate) if self.has_room() => window.start + due(self.next - first, rate),
                _ => end,
            };
            tokio::select! {
                arrival = self.hub.receive() => self.take(&arrival?.frame, window)?,
                waited = pacer.until(waits_until.min(end)) => waited?,
            }
            while let Some(arrival) = self.hub.try_receive()? {
                self.take(&arrival.frame, window)?;
            }
        }
    }

    fn has_room(&self) -> bool {
        (self.open.len() + 1) * self.load.batch_bytes <= self.load.window_bytes
            || self.open.is_empty()
    }

    fn may_send(&self, window: &Window, first: u64) -> bool {
        let is_due = |rate| window.start + due(self.next - first, rate) <= Instant::now();
        self.has_room() && self.load.rate.is_none_or(is_due)
    }

    fn send(&mut self, window: &Window, first: u64) -> Result<()> {
        let number = self.next;
        self.next += 1;
        let intended = match self.load.rate {
            Some(rate) => window.start + due(number - first, rate),
            None => Instant::now(),
        };
        let (batch, crc) = self.batches.gather(self.load.batch_bytes);
        self.open.insert(number, (intended, batch.clone()));
        let trailer = Bytes::copy_from_slice(&wire::trailer(number, crc));
        self.backlog.push(vec![batch, trailer], &self.hub)
    }

    fn take(&mut self, frame: &[u8], window: &Window) -> Result<()> {
        let number = wire::acknowledged(frame)?;
        let open = self.open.remove(&number);
        let (intended, batch) = open.with_context(|| format!("batch {number} was not open"))?;
        self.load.progress.add(batch.len() as u64);
        self.batches.is_done(batch);
        self.acknowledged += 1;
        self.backlog.forward(&self.hub)?;
        if window.holds(intended) {
            self.count(intended.elapsed());
        }
        Ok(())
    }

    /// The records of a batch that has taken so long: each has waited for those behind it, too.
    fn count(&mut self, of_batch: Duration) {
        let records = u32::from(self.load.batch_records.get());
        let between = self.load.rate.map_or(Duration::ZERO, |rate| due(1, rate));
        for behind in 0..records {
            self.latencies.record(of_batch + between * behind / records);
        }
    }

    /// The run is over when all that it has sent is acknowledged, and on all three disks: who comes
    /// next would have to share them.
    async fn drain(&mut self, window: &Window) -> Result<()> {
        while !self.open.is_empty() {
            self.take_one(window).await?;
        }
        let question = [wire::acknowledgement(wire::ALL)];
        self.hub.send(Role::Leader, Lane::Control, &question)?;
        let answer = timeout(DRAIN, self.hub.receive()).await;
        let answer = answer.context("a follower does not catch up")??;
        ensure!(
            wire::acknowledged(&answer.frame)? == wire::ALL,
            "a batch is acknowledged twice"
        );
        Ok(())
    }

    async fn take_one(&mut self, window: &Window) -> Result<()> {
        let arrival = timeout(DRAIN, self.hub.receive()).await;
        let arrival = arrival.context("the last batches are not acknowledged")??;
        self.take(&arrival.frame, window)
    }
}
