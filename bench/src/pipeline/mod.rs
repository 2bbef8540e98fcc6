//! The bare replicated path, as a limit for the whole: a client, a leader and two followers, each
//! a process, over the links and the storages that a node has, and nothing between them. No Raft,
//! no records, no index.
//!
//! The client gathers values into batches, as any producer has to, and sums them. It sends them to
//! the leader, which hands each, as it lies in memory, to its own disk and to both followers. A
//! batch is acknowledged when it is durable on two of the three. Whoever receives it verifies its
//! checksum. On each machine its bytes are copied once by us: at the client out of the values,
//! elsewhere by the link, from QUIC's packets, or out of TLS, into the buffer that goes to the disk
//! and to the followers.

mod backlog;
mod client;
mod disk;
mod hub;
mod link;
mod node;
mod setup;
mod wire;

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use highwater_net::peer::{self, LOOPBACK_DATAGRAM_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::latency::Percentiles;
use crate::progress::Progress;
use crate::spread::Spread;

use client::Client;

pub(crate) use link::measure as measure_link;
pub use node::run as run_node;

/// Files are multiples of this, batches too, so that each can be written past the page cache.
pub const BLOCK_BYTES: usize = 4096;

/// The largest batch, in bytes.
pub const BATCH_BYTES_MAX: usize = 16 << 20;

/// How much may be on its way from the client, in bytes: what a link has room for.
pub const WINDOW_BYTES_MAX: usize = 16 << 20;

/// The most partitions: a file of each stays open, and the next one while it is waited for.
pub const PARTITIONS_MAX: u16 = 1_000;

/// How the files are that batches are written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Files {
    /// Made as a node makes them that has nothing to recycle, the next one while one is written:
    /// zeroed, or only allocated where batches are large or partitions are many.
    Fresh,
    /// Written in a run that is not counted, and in each again from the first on: as a node's are
    /// that recycles those of a topic which was deleted. They take up to 4 GiB of each process.
    Steady,
}

/// What carries the links.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerTransport {
    /// QUIC, as nodes do by default.
    #[default]
    Quic,
    /// TCP with TLS in it.
    Tcp,
}

impl From<PeerTransport> for peer::PeerTransport {
    fn from(transport: PeerTransport) -> peer::PeerTransport {
        match transport {
            PeerTransport::Quic => peer::PeerTransport::Quic,
            PeerTransport::Tcp => peer::PeerTransport::Tcp,
        }
    }
}

/// What to measure.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PipelineLoad {
    /// A batch, in bytes: a multiple of [`BLOCK_BYTES`], at most [`BATCH_BYTES_MAX`].
    pub batch_bytes: usize,
    /// How much is on its way at once, in bytes; at least one batch is.
    pub window_bytes: usize,
    /// Batches a second; as many as are acknowledged, if there is none.
    pub rate: Option<u32>,
    /// At a rate, how many records a batch stands for. They came evenly since the batch before, the last
    /// when it is due, and latency is theirs.
    pub batch_records: NonZeroU16,
    /// What carries the links.
    pub peer_transport: PeerTransport,
    /// The largest UDP payload of QUIC, in bytes; as large as loopback takes, if there is none.
    pub datagram_bytes: Option<u16>,
    /// How files are.
    pub files: Files,
    /// Batches go to the files of so many partitions, one after the other; at most
    /// [`PARTITIONS_MAX`].
    pub partitions: u16,
    /// How often.
    pub runs: usize,
    /// How long nothing is counted before each run.
    pub warm_up: Duration,
    /// How long a run is counted.
    pub duration: Duration,
    /// Told what is acknowledged, while it runs.
    #[serde(skip)]
    pub progress: Arc<Progress>,
}

impl Default for PipelineLoad {
    /// As much as is acknowledged, over what loopback takes, into files that are only allocated.
    fn default() -> Self {
        Self {
            batch_bytes: 1 << 20,
            window_bytes: 8 << 20,
            rate: None,
            batch_records: NonZeroU16::MIN,
            peer_transport: PeerTransport::Quic,
            datagram_bytes: None,
            files: Files::Fresh,
            partitions: 1,
            runs: 5,
            warm_up: Duration::from_secs(1),
            duration: Duration::from_secs(3),
            progress: Arc::default(),
        }
    }
}

/// What the path can do.
#[derive(Debug, Clone, Serialize)]
pub struct PipelineReport {
    /// Bytes of a batch.
    pub batch_bytes: usize,
    /// Bytes on their way at once, at most.
    pub window_bytes: usize,
    /// Batches a second that were to be sent; nothing if as many as were acknowledged.
    pub rate: Option<u32>,
    /// How many records a batch stood for.
    pub batch_records: NonZeroU16,
    /// What carried the links.
    pub peer_transport: PeerTransport,
    /// The largest UDP payload that was tried, in bytes; nothing with TCP.
    pub datagram_bytes: Option<u16>,
    /// How files were.
    pub files: Files,
    /// Partitions, each with files of its own.
    pub partitions: u16,
    /// How many runs.
    pub runs: usize,
    /// Batches acknowledged, in 10^6 bytes a second.
    pub mb_per_second: Spread,
    /// Processor seconds of all four processes for each 10^9 bytes.
    pub cpu_seconds_per_gb: Spread,
    /// From when a batch, or each of its records, was to be sent to its acknowledgement, over all runs.
    pub latency: Percentiles,
}

/// Who a process is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Role {
    Client,
    Leader,
    Follower(u32),
}

impl Role {
    const SERVERS: [Role; 3] = [Role::Leader, Role::Follower(0), Role::Follower(1)];

    /// Its node's number. Who has the lower one dials.
    const fn number(self) -> u32 {
        match self {
            Role::Client => 1,
            Role::Leader => 2,
            Role::Follower(nth) => 3 + nth,
        }
    }
}

/// How an end's links are made.
#[derive(Debug, Clone, Copy)]
struct Links {
    transport: PeerTransport,
    datagram_bytes: u16,
}

/// What a process is started with: one line of JSON on its standard input. It ends when that does.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Start {
    role: Role,
    /// Where its credentials and its data are.
    folder: PathBuf,
    load: PipelineLoad,
}

impl PipelineLoad {
    fn links(&self) -> Links {
        Links {
            transport: self.peer_transport,
            datagram_bytes: self.datagram_bytes.unwrap_or(LOOPBACK_DATAGRAM_BYTES_MAX),
        }
    }

    fn check(&self) -> Result<()> {
        let Self {
            batch_bytes,
            window_bytes,
            partitions,
            runs,
            ..
        } = *self;
        if batch_bytes == 0 || batch_bytes % BLOCK_BYTES != 0 || batch_bytes > BATCH_BYTES_MAX {
            bail!(
                "a batch of {batch_bytes} bytes cannot be written: give a multiple of \
                 {BLOCK_BYTES}, at most {BATCH_BYTES_MAX}"
            );
        }
        if window_bytes > WINDOW_BYTES_MAX {
            bail!(
                "a link has no room for {window_bytes} bytes on their way: at most \
                 {WINDOW_BYTES_MAX}"
            );
        }
        if partitions == 0 || partitions > PARTITIONS_MAX {
            bail!("batches cannot go to {partitions} partitions: give 1 to {PARTITIONS_MAX}");
        }
        let file_bytes = disk::file_bytes(partitions);
        if batch_bytes as u64 > file_bytes {
            bail!(
                "a batch of {batch_bytes} bytes does not fit into a file of one of {partitions} \
                 partitions: give at most {file_bytes}, or fewer partitions"
            );
        }
        if self.peer_transport == PeerTransport::Tcp && self.datagram_bytes.is_some() {
            bail!("TCP has no datagrams: its packets are the network's");
        }
        if runs == 0 || self.duration.is_zero() {
            bail!("no run, or none of any length, measures nothing");
        }
        Ok(())
    }
}

/// The bare path, with its processes started: they wait while it is not measured, so that it can take
/// turns with others on a machine whose rates change from minute to minute.
pub struct BarePath {
    client: Client,
    servers: Vec<setup::Server>,
    /// Goes last: the servers write there.
    setup: setup::Setup,
}

impl BarePath {
    /// Starts it, in a temporary folder below `folder`, with processes that run `executable` with the
    /// words `node_words`, each of which has to call [`run_node`]. The client is in the runtime that
    /// this is called in, which should have one thread, as a node's has.
    ///
    /// # Errors
    /// When a process cannot be started or ends early, the disk fails, or the load cannot be sent.
    pub async fn start(
        executable: &Path,
        node_words: &[&str],
        folder: &Path,
        load: &PipelineLoad,
    ) -> Result<BarePath> {
        load.check()?;
        let setup = setup::Setup::new(folder, load)?;
        let mut servers = setup.start(executable, node_words)?;
        let hub = setup.join(&mut servers).await?;
        let pids: Vec<u32> = servers.iter().map(setup::Server::pid).collect();
        let mut client = Client::new(hub, load.clone(), &pids);
        tokio::select! {
            prepared = client.prepare() => prepared?,
            ended = setup::first_to_end(&mut servers) => return Err(ended),
        }
        Ok(BarePath {
            client,
            servers,
            setup,
        })
    }

    /// Measures once, whatever `runs` of the load says; what was acknowledged, in 10^6 bytes a second.
    ///
    /// # Errors
    /// When a process has ended, the disk fails, or the load cannot be sent.
    pub async fn run(&mut self) -> Result<f64> {
        let measured = tokio::select! {
            measured = self.client.run() => measured?,
            ended = setup::first_to_end(&mut self.servers) => return Err(ended),
        };
        self.setup.remove_left()?;
        Ok(measured)
    }

    /// What all runs have come to.
    #[must_use]
    pub fn report(&self) -> PipelineReport {
        self.client.report()
    }
}

/// [Starts](BarePath::start) the bare path and measures it as often as the load says.
///
/// # Errors
/// When a process cannot be started or ends early, the disk fails, or the load cannot be sent.
pub async fn measure(
    executable: &Path,
    node_words: &[&str],
    folder: &Path,
    load: &PipelineLoad,
) -> Result<PipelineReport> {
    let mut path = BarePath::start(executable, node_words, folder, load).await?;
    for _ in 0..load.runs {
        path.run().await?;
    }
    Ok(path.report())
}
