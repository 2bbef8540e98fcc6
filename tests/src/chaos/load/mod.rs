//! Clients that write and read as long as they may, and write down what they are told.

mod acks;
mod consumer;
mod foreign;
mod lister;
mod producer;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use highwater_client::{Client, ClientBuilder, TopicName, TopicPartition};
use highwater_engine::testing::history::Partition;

use super::net::Namespace;
use super::recorder::Recorder;
use super::scenario::LoadPlan;
use consumer::Manner;

pub(crate) use acks::{Acks, Outages};
use foreign::Library;
pub(crate) use foreign::{Installed, find_python};

/// How long a broker may take to connect or answer before a client gives the connection up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How clients reach the cluster.
#[derive(Debug, Clone)]
pub(crate) struct Reach {
    /// Addresses of all nodes.
    pub(crate) bootstrap: String,
    /// Whom to trust over QUIC.
    pub(crate) ca: PathBuf,
}

impl Reach {
    /// A client of ours, over QUIC or TCP.
    pub(crate) fn client(&self, quic: bool) -> ClientBuilder {
        let builder = Client::builder()
            .bootstrap(&self.bootstrap)
            .connect_timeout(CONNECT_TIMEOUT)
            .request_timeout(REQUEST_TIMEOUT);
        match quic {
            true => builder.quic(&self.ca),
            false => builder.tcp(),
        }
    }
}

/// What all clients of a run share.
#[derive(Debug)]
pub(crate) struct Shared {
    /// How they reach the cluster.
    pub(crate) reach: Reach,
    /// All partitions, in the order of their numbers.
    pub(crate) partitions: Vec<Partition>,
    /// What was acknowledged.
    pub(crate) acks: Acks,
    /// How far each partition is known to have been read by every consumer of ours.
    pub(crate) reads: Vec<Reading>,
    /// Producers are to end.
    pub(crate) is_sent: AtomicBool,
    /// Consumers and askers are to end.
    pub(crate) is_read: AtomicBool,
    /// Where lines of histories go.
    pub(crate) folder: PathBuf,
    /// Bytes of a record's value.
    pub(crate) record_bytes: usize,
    /// Whether each record goes to a partition of its own drawing.
    pub(crate) scatters: bool,
    /// Whether old records are removed.
    pub(crate) has_retention: bool,
}

/// One consumer's positions, by partition.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    positions: Vec<AtomicU64>,
}

impl Reading {
    fn new(partitions: usize) -> Self {
        let positions = (0..partitions).map(|_| AtomicU64::new(0)).collect();
        Self { positions }
    }

    fn reached(&self, partition: usize, offset: i64) {
        let offset = u64::try_from(offset).unwrap_or_default();
        self.positions[partition].fetch_max(offset, Ordering::Relaxed);
    }

    fn has_reached(&self, ends: &[u64]) -> bool {
        let mut positions = self.positions.iter().zip(ends);
        positions.all(|(position, end)| position.load(Ordering::Relaxed) >= *end)
    }
}

impl Shared {
    fn recorder(&self, client: u64, idempotent: bool) -> Recorder {
        Recorder::new(&self.folder, client, &self.partitions, idempotent)
    }

    fn place(&self, topic: &str, index: u32) -> Option<usize> {
        let index = i32::try_from(index).ok()?;
        let is_it = |it: &Partition| &*it.topic == topic && it.index == index;
        self.partitions.iter().position(is_it)
    }
}

/// The text of a record: its value, again and again up to so many bytes. With one filling for all, what
/// another record has left in a buffer or a file would pass for this one's.
fn text_of(value: u64, bytes: usize) -> String {
    let word = format!("{value}:");
    let mut text = word.repeat(bytes / word.len() + 1);
    text.truncate(bytes.max(word.len()));
    text
}

/// The value of a record's text; one that nobody has sent if it is not whole.
pub(crate) fn value_of(text: Option<&[u8]>) -> u64 {
    let text = text.and_then(|text| std::str::from_utf8(text).ok());
    let text = text.unwrap_or_default();
    let value = text
        .split_once(':')
        .filter(|(_, rest)| text.starts_with(rest));
    value
        .and_then(|(value, _)| value.parse().ok())
        .unwrap_or(u64::MAX)
}

/// A client on a thread; what it has written down comes at its end.
type Running = JoinHandle<anyhow::Result<Vec<PathBuf>>>;

/// All clients of a run.
#[derive(Debug)]
pub(crate) struct Load {
    shared: Arc<Shared>,
    producers: Vec<Running>,
    readers: Vec<Running>,
    /// How far the consumers of others are.
    foreign_reads: Vec<Arc<Reading>>,
}

/// Where clients live.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    /// Those of ours.
    pub(crate) ours: Arc<Namespace>,
    /// Those of others.
    pub(crate) others: Arc<Namespace>,
}

impl Load {
    /// Starts what the plan says, as far as it is installed.
    pub(crate) fn start(
        plan: &LoadPlan,
        shared: Arc<Shared>,
        places: &Places,
        installed: &Installed,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let mut load = Self {
            shared,
            producers: Vec::new(),
            readers: Vec::new(),
            foreign_reads: Vec::new(),
        };
        let libraries = installed.libraries(plan)?;
        let all = plan.quic + plan.plain + u32::try_from(libraries.len())?;
        anyhow::ensure!(all > 0, "nobody writes");
        let rate = (plan.rate / all).max(1);
        for number in 0..plan.quic + plan.plain {
            let is_idempotent = number < plan.quic;
            load.produce(number, is_idempotent, rate, &places.ours, seed)?;
        }
        load.read(plan, &places.ours)?;
        for (number, library) in (0..).zip(libraries) {
            load.foreign(number, &library, rate, &places.others)?;
        }
        Ok(load)
    }

    fn produce(
        &mut self,
        number: u32,
        is_idempotent: bool,
        rate: u32,
        place: &Arc<Namespace>,
        seed: u64,
    ) -> anyhow::Result<()> {
        let producer = producer::Producing {
            client: u64::from(number) + 1,
            is_idempotent,
            rate,
            seed: seed ^ u64::from(number),
            shared: Arc::clone(&self.shared),
        };
        let place = Arc::clone(place);
        let running = thread("chaos-producer", move || {
            place.enter()?;
            producer.run()
        })?;
        self.producers.push(running);
        Ok(())
    }

    /// Consumers of ours, and one who asks for ends of logs.
    fn read(&mut self, plan: &LoadPlan, place: &Arc<Namespace>) -> anyhow::Result<()> {
        let replay = plan.replay.then_some(Manner::Replay);
        for (number, manner) in (0..).zip([Manner::Quic, Manner::Tcp].into_iter().chain(replay)) {
            let (shared, place) = (Arc::clone(&self.shared), Arc::clone(place));
            self.readers.push(thread("chaos-consumer", move || {
                place.enter()?;
                consumer::run(FIRST_CONSUMER + number, manner, &shared)
            })?);
        }
        let (shared, place) = (Arc::clone(&self.shared), Arc::clone(place));
        self.readers.push(thread("chaos-lister", move || {
            place.enter()?;
            lister::run(LISTER, &shared)
        })?);
        Ok(())
    }

    /// A producer and a consumer of another library.
    fn foreign(
        &mut self,
        number: u64,
        library: &Library,
        rate: u32,
        place: &Arc<Namespace>,
    ) -> anyhow::Result<()> {
        let reading = Arc::new(Reading::new(self.shared.partitions.len()));
        self.foreign_reads.push(Arc::clone(&reading));
        for role in [foreign::Role::Produce, foreign::Role::Consume] {
            let client = foreign::Foreign {
                client: FIRST_FOREIGN + 2 * number + u64::from(role == foreign::Role::Consume),
                role,
                library: library.clone(),
                reading: Arc::clone(&reading),
                rate,
                shared: Arc::clone(&self.shared),
                place: Arc::clone(place),
            };
            let running = thread("chaos-foreign", move || client.run())?;
            match role {
                foreign::Role::Produce => self.producers.push(running),
                foreign::Role::Consume => self.readers.push(running),
            }
        }
        Ok(())
    }

    /// What all clients share.
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// No more is sent; waits until each record has its end. Gives what was written down.
    pub(crate) fn end_producers(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        self.shared.is_sent.store(true, Ordering::Relaxed);
        join(std::mem::take(&mut self.producers))
    }

    /// No more is read. Gives what was written down.
    pub(crate) fn end_readers(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        self.shared.is_read.store(true, Ordering::Relaxed);
        join(std::mem::take(&mut self.readers))
    }

    /// A client that has ended although nobody told it to.
    pub(crate) fn has_failed(&self) -> bool {
        let mut all = self.producers.iter().chain(&self.readers);
        all.any(JoinHandle::is_finished)
    }

    /// Whether each consumer that reads everything once has come to these ends of the partitions.
    pub(crate) fn has_read(&self, ends: &[u64]) -> bool {
        let foreign = self.foreign_reads.iter().map(Arc::as_ref);
        let mut all = self.shared.reads.iter().chain(foreign);
        all.all(|reading| reading.has_reached(ends))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_sent.store(true, Ordering::Relaxed);
        self.shared.is_read.store(true, Ordering::Relaxed);
    }
}

/// Numbers of clients: producers of ours begin at 1.
const FIRST_CONSUMER: u64 = 100;
const LISTER: u64 = 110;
const FIRST_FOREIGN: u64 = 200;

/// Consumers of ours that read everything once: their positions are known.
pub(crate) const CONSUMERS: usize = 2;

/// The positions of consumers that have read nothing.
pub(crate) fn readings(partitions: usize) -> Vec<Reading> {
    (0..CONSUMERS).map(|_| Reading::new(partitions)).collect()
}

fn thread(
    name: &str,
    run: impl FnOnce() -> anyhow::Result<Vec<PathBuf>> + Send + 'static,
) -> anyhow::Result<Running> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(run).context("a thread")
}

fn join(clients: Vec<Running>) -> anyhow::Result<Vec<PathBuf>> {
    let mut runs = Vec::new();
    for client in clients {
        let written = client.join();
        runs.extend(written.map_err(|_| anyhow::anyhow!("a client panicked"))??);
    }
    Ok(runs)
}

/// A partition as our client names it.
pub(crate) fn topic_partition(partition: &Partition) -> TopicPartition {
    TopicPartition {
        topic: topic_name(partition),
        partition: u32::try_from(partition.index).expect("we made it"),
    }
}

fn topic_name(partition: &Partition) -> TopicName {
    TopicName::new(&partition.topic).expect("we made it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_from_a_whole_text_only() {
        assert_eq!(text_of(17, 7), "17:17:1");
        for bytes in 0..10 {
            assert_eq!(value_of(Some(text_of(17, bytes).as_bytes())), 17);
        }
        for bad in [&b"17"[..], b"::", b"17:18:17:", b"17:17:2", b"\xff:"] {
            assert_eq!(value_of(Some(bad)), u64::MAX);
        }
        assert_eq!(value_of(None), u64::MAX);
    }
}
