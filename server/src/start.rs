//! Starting a node: what is checked before threads exist, then a thread a shard.

mod gate;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::FutureExt;
use highwater_engine::controller::{ClusterDefaults, Listener, NodeRegistration, RECORD_VERSION};
use highwater_engine::kafka::{Desk, KafkaConfig, KafkaService};
use highwater_engine::{
    CONTROLLER, GroupConfig, GroupId, GroupSpec, NodeId, OpenShardError, Shard, ShardConfig,
    ShardId, Timing, condense,
};
use highwater_log::storage::{
    Access, Choice, DataDirectory, DirectoryError, RealStorage, StorageError,
};
use highwater_log::{
    Damage, Directory, Expected, JOURNAL_HALF_BYTES, OpenError, Recovered, Store, StoreConfig,
};
use highwater_net::kafka::{
    Admission, AdmissionLimits, QuicListener, QuicListenerConfig, ReadLimits, RequestMemory,
    TcpAcceptor, bind_tcp,
};
use highwater_net::peer::{
    Peer, PeerConfig, PeerEndpoint, PeerTransport, StartError as PeersError,
};
use highwater_net::{
    Boot, ClusterId, Incarnation, NodeIdentity, PemError, TlsError, UDP_RECEIVE_BYTES_WANTED,
    udp_receive_bytes,
};
use highwater_record::{Budget, BufferPool, let_allocator_keep};
use rustix::process::{Resource, getrlimit};
use tokio::runtime;
use tokio::sync::watch;
use tokio::task::LocalSet;

use crate::bulk::BulkSender;
use crate::certificates::{self, Certificates};
use crate::clients::{Terms, Unanswered};
use crate::config::{self, Config, ConfigError, StorageChoice};
use crate::mailbox::{Mail, Mailbox};
use crate::memory;
use crate::metrics;
use crate::node::NodeError;
use crate::peers::{Peers, outbox_limits, window_bytes};
use crate::places::Places;
use crate::setup::members_sum;
use crate::shares::Shares;
use crate::thread::{Clock, Ended, Parts, Thread};
use crate::wall_clock;
use gate::Gate;

/// How long a directory that is locked is tried again: a killed process keeps its lock until
/// its last writes have ended.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

/// What part of a node's memory may be committed by its followers, and wait for its own disk.
const BACKLOG_DIVISOR: usize = 4;

/// Of all shards together, whose elections queue at one disk. Enough to keep sixteen threads for files busy while
/// others vote, and to share syncs.
const ELECTIONS_AT_ONCE: usize = 64;

/// How long the links may take to say goodbye to the peers.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// How long a request may take from its first byte to its last.
const REQUEST_READ_MAX: Duration = Duration::from_secs(60);

/// Why a node does not start. Nothing runs then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory is not there, not formatted, or locked.
    #[error("{0}{hint}", hint = hint_of(.0))]
    Directory(#[from] DirectoryError),
    /// The data directory is another's, of a newer version, or its identity is damaged.
    #[error("{path}: {source}")]
    Open {
        /// The data directory.
        path: PathBuf,
        /// Why.
        source: highwater_log::OpenError,
    },
    /// A shard's state cannot be read.
    #[error(transparent)]
    Shard(#[from] OpenShardError),
    /// The configuration names no such node, or names it wrongly.
    #[error("{0}; `highwater init` writes configurations that fit their directories")]
    Membership(String),
    /// A certificate or key cannot be read.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// Certificate and key do not fit.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// Which.
        address: SocketAddr,
        /// What the system said.
        source: io::Error,
    },
    /// The peers' address cannot be listened on.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// io_uring was insisted on and is not to be had.
    #[error("storage = \"uring\": {0}; use \"auto\" or \"portable\"")]
    Storage(String),
    /// The system refuses something that every node needs: a thread, randomness.
    #[error("{0}")]
    System(String),
}

impl StartError {
    /// Whether room on the disk would help.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Directory(DirectoryError::Io { kind, .. }) => *kind == io::ErrorKind::StorageFull,
            Self::Open { source, .. } => {
                matches!(source, OpenError::Storage(StorageError::NoSpace { .. }))
            }
            _ => false,
        }
    }
}

fn hint_of(error: &DirectoryError) -> &'static str {
    match error {
        DirectoryError::NotFound { .. } | DirectoryError::NotFormatted { .. } => {
            "; make a cluster with `highwater init DIR`"
        }
        DirectoryError::Locked { .. } => "; another process runs this node",
        _ => "",
    }
}

/// What all threads of a node have in common, and its handles, which may outlive them.
pub(crate) struct Common {
    pub(crate) config: Config,
    pub(crate) directory: Directory,
    pub(crate) pool: BufferPool,
    /// What clients may take of the pool.
    pub(crate) requests: RequestMemory,
    unanswered: Unanswered,
    pub(crate) admission: Admission,
    pub(crate) mailboxes: Vec<Mailbox>,
    pub(crate) places: Places,
    pub(crate) shares: Shares,
    pub(crate) clock: Clock,
    pub(crate) kafka: SocketAddr,
    pub(crate) metrics: SocketAddr,
    pub(crate) seed: u64,
    /// What time it was when the node ran last, as far as it knew.
    pub(crate) last_known_wall_ms: Option<i64>,
    /// Those that the node was started with.
    pub(crate) first_certificates: Certificates,
    /// When the first of those in use ends, since the Unix epoch.
    pub(crate) certificate_expiry_seconds: AtomicU64,
    /// Why the node has closed itself: the first reason that a shard had.
    pub(crate) failure: OnceLock<NodeError>,
}

impl Common {
    fn shards(&self) -> u16 {
        u16::try_from(self.mailboxes.len()).expect("shards are counted in u16")
    }

    /// A shard has taken its last turn. Its callers wake when their mail is dropped, and must find the reason then.
    fn handle_end(&self, shard: ShardId, ended: Ended) {
        match ended {
            Ended::Stopped => {}
            Ended::Failed(reason) => self.fail(NodeError::Failed(reason)),
            Ended::Misconfigured(reason) => self.fail(NodeError::Misconfigured(reason)),
        }
        self.mailboxes[usize::from(shard.0)].close();
        if self.mailboxes.iter().all(Mailbox::is_closed) {
            self.shares.close();
        }
    }

    /// A node with a dead shard is no node: the others end too, whether or not its host looks.
    pub(crate) fn fail(&self, reason: NodeError) {
        self.failure.get_or_init(|| reason);
        self.tell_all(|| Mail::Abort);
    }

    pub(crate) fn tell_all(&self, mail: impl Fn() -> Mail) {
        for mailbox in &self.mailboxes {
            // One that has ended takes no mail.
            let _ = mailbox.send(mail());
        }
    }
}

/// A node whose threads run.
pub(crate) struct Running {
    pub(crate) common: Arc<Common>,
    pub(crate) threads: Vec<JoinHandle<()>>,
}

/// Starts the threads; when this returns, all of them take turns and clients can connect.
pub(crate) fn start(config: Config) -> Result<Running, StartError> {
    let_allocator_keep(ALLOCATOR_KEEPS);
    config.validate()?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let shards = config.shard_count(cores);
    let sockets = bind_all(config.listen.kafka, shards)?;
    let kafka = local_address(&sockets[0], config.listen.kafka)?;
    let scrapes = bind(config.listen.metrics, false)?;
    let metrics = local_address(&scrapes, config.listen.metrics)?;
    let budget = usize::try_from(config.limits.memory_bytes).unwrap_or(usize::MAX);
    let data = open_directory(&config)?;
    let pool = BufferPool::new(Budget::new(budget), data.alignment());
    let directory = open_identity(&config, &data, &pool, shards)?;
    report_directory(&directory);
    let certificates = Certificates::read(&config.tls, node_identity(&directory)?)?;
    let cache = usize::try_from(config.limits.tail_cache()).unwrap_or(usize::MAX);
    let common = Arc::new(Common {
        requests: RequestMemory::new(pool.clone(), cache),
        unanswered: Unanswered::new(budget),
        mailboxes: (0..shards).map(|_| Mailbox::new()).collect(),
        seed: getrandom::u64().map_err(|error| StartError::System(error.to_string()))?,
        admission: Admission::new(admission_limits(&config)),
        places: Places::default(),
        shares: Shares::new(pool.budget().limit()),
        clock: Clock::start(),
        last_known_wall_ms: wall_clock::read(&wall_clock::path(&config)),
        certificate_expiry_seconds: certificates.expiry_seconds().into(),
        first_certificates: certificates,
        config,
        directory,
        failure: OnceLock::new(),
        pool,
        kafka,
        metrics,
    });
    let mut scrapes = Some(scrapes);
    let claims = sockets.into_iter().map(|clients| Claims {
        clients,
        metrics: scrapes.take(),
        data: data.clone(),
    });
    let lives = claims.zip(0..).map(|(claims, number)| {
        let common = common.clone();
        move |gate| run(&common, ShardId(number), claims, &gate)
    });
    let abort = || common.tell_all(|| Mail::Abort);
    let threads = gate::start(lives, recoveries_at_once(budget), abort)?;
    Ok(Running { common, threads })
}

/// What part of the files that the process may open clients take at most. The others are for the logs
/// and the peers.
const CLIENTS_FILES_DIVISOR: usize = 2;

fn connections_max(files: usize, configured: u32) -> usize {
    (configured as usize).min(files / CLIENTS_FILES_DIVISOR)
}

fn admission_limits(config: &Config) -> AdmissionLimits {
    let configured = config.limits.connections;
    let files = open_files_max();
    let connections_max = connections_max(files, configured);
    if connections_max < configured as usize {
        tracing::warn!(
            connections_max,
            configured,
            "fewer clients are let in, since the process may open {files} files only (ulimit -n)"
        );
    }
    AdmissionLimits {
        connections_max,
        connections_per_ip_max: config.limits.connections_per_ip as usize,
        ..AdmissionLimits::default()
    }
}

/// How many sealed files a shard keeps open for readers, where the process may open `files`. Each may take two, and
/// all together a quarter: a replay must not leave the logs without any for their next files.
fn sealed_files_max(files: usize, shards: u16) -> usize {
    let of_process = StoreConfig::default().open_files_max.min(files / 8);
    (of_process / usize::from(shards)).max(1)
}

/// How many of a shard's groups have the files open that they write, where the process may open `files`. Each may take
/// two, of what clients and readers leave; a fifth of that is for peers, and to make, seal and sync files with.
fn open_groups_max(files: usize, connections: u32, shards: u16) -> NonZeroUsize {
    let taken = connections_max(files, connections) + 2 * sealed_files_max(files, 1);
    let left = files.saturating_sub(taken);
    let of_shard = NonZeroUsize::new(left / 5 * 2 / usize::from(shards));
    let of_shard = of_shard.unwrap_or(NonZeroUsize::MIN);
    of_shard.min(StoreConfig::default().open_groups_max)
}

fn open_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    })
}

/// How many shards read their files at a time. A start waits neither for memory nor for descriptors, so each is to
/// have several times what it needs.
fn recoveries_at_once(memory_bytes: usize) -> usize {
    const BYTES_EACH: usize = 64 << 20;
    const FILES_EACH: usize = 256;
    (memory_bytes / BYTES_EACH)
        .min(open_files_max() / FILES_EACH)
        .max(1)
}

/// What a shard holds of the machine, and leaves to the node's next life when its thread ends.
struct Claims {
    /// Locked until the last shard lets go of it.
    data: Arc<DataDirectory>,
    /// Kafka's clients over TCP.
    clients: TcpListener,
    /// Whoever scrapes metrics, on shard 0.
    metrics: Option<TcpListener>,
}

fn bind_all(address: SocketAddr, shards: u16) -> Result<Vec<TcpListener>, StartError> {
    let shared = shards > 1;
    // Shared ports hide that another process has them: the first socket does not share.
    drop(bind(address, false)?);
    let first = bind(address, shared)?;
    let address = local_address(&first, address)?;
    let mut sockets = vec![first];
    for _ in 1..shards {
        sockets.push(bind(address, shared)?);
    }
    Ok(sockets)
}

fn bind(address: SocketAddr, shared: bool) -> Result<TcpListener, StartError> {
    bind_tcp(address, shared).map_err(|source| StartError::Listen { address, source })
}

fn local_address(socket: &TcpListener, address: SocketAddr) -> Result<SocketAddr, StartError> {
    let local = socket.local_addr();
    local.map_err(|source| StartError::Listen { address, source })
}

fn open_directory(config: &Config) -> Result<Arc<DataDirectory>, StartError> {
    let give_up = std::time::Instant::now() + LOCK_PATIENCE;
    loop {
        match DataDirectory::open(&config.node.data_dir, Access::ReadWrite) {
            Err(DirectoryError::Locked { .. }) if std::time::Instant::now() < give_up => {
                std::thread::sleep(Duration::from_millis(50));
            }
            result => return Ok(result?),
        }
    }
}

/// How much freed memory the C library's allocator is to keep for itself, about, in bytes a thread.
/// Packets and frames come and go by more than it keeps otherwise, and at full load each of three
/// servers took 10,000 page faults a second for it.
const ALLOCATOR_KEEPS: usize = 8 << 20;

/// Reads who the directory is, counts the boot, and holds it against the configuration.
fn open_identity(
    config: &Config,
    data: &Arc<DataDirectory>,
    pool: &BufferPool,
    shards: u16,
) -> Result<Directory, StartError> {
    let member = own_entry(config)?;
    let expected = Expected {
        node: Some(highwater_log::NodeId(config.node.id)),
        cluster: None,
        members: members_sum(config),
        incarnation: Some(highwater_log::Incarnation(
            incarnation(&member.incarnation)?.to_bytes(),
        )),
    };
    let open = || {
        let (mut storage, _) = open_storage(config, pool, data.clone())?;
        let shards = u32::from(shards);
        let opened = Directory::open(&mut storage, &expected, shards, JOURNAL_HALF_BYTES);
        opened.map_err(|source| StartError::Open {
            path: config.node.data_dir.clone(),
            source,
        })
    };
    // A ring that is closed interrupts its thread's system calls some time later, and this one is the host's.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("identity".to_owned());
        let thread = thread.spawn_scoped(scope, open);
        let thread = thread.map_err(|error| StartError::System(error.to_string()))?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn own_entry(config: &Config) -> Result<&crate::config::ClusterNode, StartError> {
    let id = config.node.id;
    let found = config.cluster.nodes.iter().find(|node| node.id == id);
    found.ok_or_else(|| {
        StartError::Membership(format!("`cluster.nodes` does not name this node, {id}"))
    })
}

fn incarnation(text: &str) -> Result<Incarnation, StartError> {
    text.parse()
        .map_err(|error| StartError::Membership(format!("`cluster.nodes`: {error}")))
}

/// After how many tasks the runtime looks for events again, and gives the shard its turn. One of the tasks
/// drives all of QUIC, half a MiB at a time: with tokio's 61 a write may long be done before the group's
/// next one is handed to the disk.
const EVENT_INTERVAL: u32 = 4;

/// The whole life of a shard's thread.
fn run(common: &Arc<Common>, shard: ShardId, claims: Claims, gate: &Gate) {
    let log = match recover(common, shard, &claims) {
        Ok(log) => log,
        Err(error) => return gate.fail(error),
    };
    if !gate.wait_for_all() {
        return;
    }
    let runtime = match runtime::Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return gate.fail(StartError::System(error.to_string())),
    };
    let tasks = LocalSet::new();
    tasks.block_on(&runtime, async {
        let opened = open_shard(common, shard, claims, log);
        let Opened {
            thread,
            acceptor,
            listener,
            scrapes,
            disk,
        } = match opened {
            Ok(opened) => opened,
            Err(error) => return gate.fail(error),
        };
        let mut accepting = vec![tokio::task::spawn_local(thread.clone().accept(acceptor))];
        if let Some(listener) = listener {
            let served = serve_tls(common.clone(), thread.clone(), listener);
            accepting.push(tokio::task::spawn_local(served));
        }
        if let Some(scrapes) = scrapes {
            accepting.push(tokio::task::spawn_local(metrics::serve(
                scrapes,
                common.clone(),
            )));
        }
        if shard.0 == 0 {
            let kept = wall_clock::keep(thread.clone(), wall_clock::path(&common.config));
            accepting.push(tokio::task::spawn_local(kept));
            if let Some(interval) = common.config.limits.release_after() {
                let released = memory::release(common.pool.clone(), interval);
                accepting.push(tokio::task::spawn_local(released));
            }
        }
        gate.pass();
        // What a panic leaves of the shard gets no further turn.
        let driven = AssertUnwindSafe(thread.clone().drive(disk))
            .catch_unwind()
            .await;
        let panicked = |_| Ended::Failed("a shard has panicked".to_owned());
        common.handle_end(shard, driven.unwrap_or_else(panicked));
        accepting.iter().for_each(tokio::task::JoinHandle::abort);
        if let Some(peers) = &thread.peers {
            // With the runtime every socket is closed; a peer that is gone is not waited for.
            let _ = tokio::time::timeout(CLOSE_MAX, peers.close()).await;
        }
    });
}

/// Takes in clients over QUIC, and keeps the certificates up to date that they and the peers see.
async fn serve_tls(common: Arc<Common>, thread: Rc<Thread<RealStorage>>, listener: QuicListener) {
    let (renew, renewed) = watch::channel(common.first_certificates.listener.clone());
    let watched = certificates::watch(common, |next| {
        renew.send_replace(next.listener.clone());
        if let Some(peers) = &thread.peers {
            peers.replace_tls(next.peer.clone());
        }
    });
    tokio::join!(watched, thread.clone().accept_quic(listener, renewed));
}

/// A shard that is ready to be driven.
struct Opened {
    thread: Rc<Thread<RealStorage>>,
    acceptor: TcpAcceptor,
    /// Clients over QUIC, on shard 0.
    listener: Option<QuicListener>,
    /// Whoever scrapes metrics, on shard 0.
    scrapes: Option<tokio::net::TcpListener>,
    /// Readable when the disk has completed something.
    disk: OwnedFd,
}

/// A shard's store, and what was found in it.
type Log = (Store<RealStorage>, Recovered);

fn recover(common: &Common, id: ShardId, claims: &Claims) -> Result<Log, StartError> {
    let config = &common.config;
    let (storage, why_not) = open_storage(config, &common.pool, claims.data.clone())?;
    if id.0 == 0 {
        tracing::info!(storage = storage.name(), "disk");
        if let Some(reason) = why_not {
            tracing::warn!(%reason, "io_uring is not used");
        }
        if config.insecure_no_auth {
            tracing::warn!(
                address = %common.kafka,
                "clients are neither encrypted nor authenticated (insecure_no_auth)"
            );
        }
    }
    let groups = groups_of(&common.directory, id, common.shards());
    let (store, recovered) = open_store(common, id, common.shards(), storage, &groups)?;
    report(&recovered);
    Ok((store, recovered))
}

fn open_shard(
    common: &Common,
    id: ShardId,
    claims: Claims,
    (store, recovered): Log,
) -> Result<Opened, StartError> {
    let (config, shards) = (&common.config, common.shards());
    let disk = store.storage().event_fd().try_clone_to_owned();
    let disk = disk.map_err(|error| StartError::System(error.to_string()))?;
    let desk = Desk::new(kafka_config(common, id));
    let service = KafkaService::new(desk, common.pool.budget().clone(), shards);
    let shard = Shard::open(
        shard_config(common, id, shards)?,
        store,
        recovered.groups,
        common.pool.clone(),
        service,
        common.clock.now(),
    )?;
    let (peers, listener) = match id.0 {
        0 => (Some(open_peers(common)?), Some(open_quic(common)?)),
        _ => (None, None),
    };
    let refused = |address| move |source| StartError::Listen { address, source };
    let acceptor = TcpAcceptor::new(claims.clients).map_err(refused(common.kafka))?;
    let scrapes = claims.metrics.map(tokio::net::TcpListener::from_std);
    let scrapes = scrapes.transpose().map_err(refused(common.metrics))?;
    let files = claims.data.mapped_files().clone();
    let bulk = BulkSender::start(format!("bulk-{}", id.0), files);
    let bulk = bulk.map_err(|error| StartError::System(error.to_string()))?;
    let thread = Thread::new(Parts {
        id,
        clock: common.clock,
        shard,
        mailboxes: common.mailboxes.clone(),
        places: (id.0 == 0).then(|| common.places.clone()),
        terms: Terms {
            memory: common.requests.clone(),
            unanswered: common.unanswered.clone(),
            limits: ReadLimits {
                frame_bytes_max: config.limits.request_bytes as usize,
                idle: Duration::from_millis(config.limits.idle_ms),
                frame: REQUEST_READ_MAX,
            },
        },
        admission: common.admission.clone(),
        peers,
        bulk,
    });
    Ok(Opened {
        thread,
        acceptor,
        listener,
        scrapes,
        disk,
    })
}

/// What part of the memory budget QUIC may hold beside it, of what clients that send much have sent.
const UNREAD_DIVISOR: usize = 4;

fn open_quic(common: &Common) -> Result<QuicListener, StartError> {
    let config = &common.config;
    let tls = &common.first_certificates.listener;
    let settings = QuicListenerConfig {
        listen: common.kafka,
        idle: Duration::from_millis(config.limits.idle_ms),
        patience: REQUEST_READ_MAX,
        receive_bytes_max: common.pool.budget().limit() / UNREAD_DIVISOR,
        datagrams: config.quic.datagrams(),
    };
    let listener = QuicListener::bind(settings, tls, common.admission.clone());
    listener.map_err(|source| StartError::Listen {
        address: common.kafka,
        source,
    })
}

fn open_storage(
    config: &Config,
    pool: &BufferPool,
    data: Arc<DataDirectory>,
) -> Result<(RealStorage, Option<String>), StartError> {
    let choice = match config.node.storage {
        StorageChoice::Auto => Choice::Auto,
        StorageChoice::Uring => Choice::Uring,
        StorageChoice::Portable => Choice::Portable,
    };
    let opened = RealStorage::open(data, pool.clone(), choice);
    let (storage, why_not) = opened.map_err(|error| StartError::Storage(error.to_string()))?;
    Ok((storage, why_not.map(|error| error.to_string())))
}

fn groups_of(directory: &Directory, id: ShardId, shards: u16) -> Vec<highwater_log::GroupId> {
    let groups = directory.groups().into_iter();
    let mut groups: Vec<_> = groups
        .filter(|group| ShardId::of_group(GroupId(group.0), shards) == id)
        .collect();
    let controller = highwater_log::GroupId(CONTROLLER.0);
    if id.0 == 0 && !groups.contains(&controller) {
        groups.push(controller);
    }
    groups
}

fn open_store(
    common: &Common,
    id: ShardId,
    shards: u16,
    storage: RealStorage,
    groups: &[highwater_log::GroupId],
) -> Result<Log, StartError> {
    let config = &common.config;
    let settings = StoreConfig {
        shard: u32::from(id.0),
        seed: getrandom::u64().map_err(|error| StartError::System(error.to_string()))?,
        tail_cache_bytes: usize::try_from(config.limits.tail_cache()).unwrap_or(usize::MAX),
        tail_cache_idle: config.limits.release_after(),
        map_sealed: config.node.map_sealed,
        open_files_max: sealed_files_max(open_files_max(), shards),
        open_groups_max: open_groups_max(open_files_max(), config.limits.connections, shards),
        replay_bytes_per_second: config.node.replay_bytes_per_second,
        recycle_bytes: config.node.recycle_bytes,
        scrub_bytes_per_second: config
            .node
            .scrub_bytes_per_second
            .div_ceil(u64::from(shards)),
        scrub_interval: Duration::from_secs(config.node.scrub_interval_s),
        // A quarantine ends under a leader, whom the others must be able to elect.
        unreadable_bytes_max: match config.cluster.nodes.len() {
            ..3 => 0,
            _ => highwater_log::UNREADABLE_BYTES,
        },
        ..StoreConfig::default()
    };
    Store::open_with(
        storage,
        common.pool.clone(),
        settings,
        &common.directory,
        groups,
        condense,
    )
    .map_err(|source| StartError::Open {
        path: config.node.data_dir.clone(),
        source,
    })
}

/// Says what is wrong with the journals, for whoever reads logs.
fn report_directory(directory: &Directory) {
    for alarm in directory.alarms() {
        match alarm.damage {
            // A crash leaves the one, somebody else the other.
            Damage::JournalLast | Damage::Unknown => tracing::warn!(%alarm, "data directory"),
            _ => tracing::error!(%alarm, "damage on the disk"),
        }
    }
    if directory.promises_lost() {
        tracing::error!(
            incarnation = %directory.identity().incarnation,
            "what this node promised is lost: it keeps copies, but votes and acknowledges nothing \
             any more; replace it by a newly formatted one"
        );
    }
}

/// Says what recovery has found, for whoever reads logs.
fn report(recovered: &Recovered) {
    for alarm in &recovered.alarms {
        tracing::error!(%alarm, "damage on the disk");
    }
    for group in &recovered.groups {
        if let Some(torn) = &group.torn {
            tracing::warn!(
                group = group.group.0,
                ?torn,
                "a write was interrupted; it was never acknowledged"
            );
        }
        if let Some(quarantine) = &group.quarantine {
            tracing::error!(
                group = group.group.0,
                ?quarantine,
                "acknowledged entries are damaged"
            );
        }
    }
}

fn shard_config(common: &Common, id: ShardId, shards: u16) -> Result<ShardConfig, StartError> {
    let identity = common.directory.identity();
    let voters = common
        .config
        .cluster
        .nodes
        .iter()
        .map(|node| NodeId(node.id));
    let controller = (id.0 == 0).then(|| GroupSpec {
        group: CONTROLLER,
        replicas: voters.collect(),
        config: GroupConfig {
            retention_bytes: None,
            retention_ms: None,
            ..GroupConfig::default()
        },
    });
    Ok(ShardConfig {
        cluster: identity.cluster,
        node: NodeId(identity.node.0),
        incarnation: identity.incarnation,
        shard: id,
        shards,
        seed: common.seed ^ u64::from(id.0),
        timing: Timing {
            spare_follower_interval: Duration::from_millis(common.config.node.spare_follower_ms),
            ..Timing::default()
        },
        peer_window_bytes: window_bytes(shards),
        backlog_bytes: common.pool.budget().limit() / BACKLOG_DIVISOR / usize::from(shards),
        elections_at_once: NonZeroUsize::new(ELECTIONS_AT_ONCE / usize::from(shards))
            .unwrap_or(NonZeroUsize::MIN),
        controller,
        last_known_wall_ms: common.last_known_wall_ms,
    })
}

fn kafka_config(common: &Common, shard: ShardId) -> KafkaConfig {
    let identity = common.directory.identity();
    let config = &common.config;
    let members = u16::try_from(config.cluster.nodes.len()).unwrap_or(u16::MAX);
    let host = match config.listen.advertised_host.as_str() {
        "" => common.kafka.ip().to_string(),
        host => host.to_owned(),
    };
    KafkaConfig {
        registration: NodeRegistration {
            node: NodeId(identity.node.0),
            incarnation: identity.incarnation,
            boot: identity.boots,
            record_versions: (RECORD_VERSION, RECORD_VERSION),
            listeners: vec![Listener {
                name: "kafka".to_owned(),
                host,
                port: common.kafka.port(),
            }],
        },
        shard,
        cluster_id: identity.cluster.to_string(),
        listener: common.kafka.to_string(),
        metrics_listener: common.metrics.to_string(),
        auto_create: config.topics.auto_create,
        defaults: ClusterDefaults {
            partitions: config.topics.default_partitions,
            replication: config.topics.default_replication_factor.min(members),
            members,
            segment_bytes: config.topics.segment_bytes,
        },
        seed: common.seed,
    }
}

fn report_udp_buffers() {
    if let Ok(bytes) = udp_receive_bytes()
        && bytes < UDP_RECEIVE_BYTES_WANTED
    {
        tracing::warn!(
            bytes,
            "UDP receive buffers are small, so QUIC loses packets at full load: \
             sysctl net.core.rmem_max={UDP_RECEIVE_BYTES_WANTED}"
        );
    }
}

fn open_peers(common: &Common) -> Result<Peers, StartError> {
    let config = &common.config;
    let tls = common.first_certificates.peer.clone();
    let peers = config
        .cluster
        .nodes
        .iter()
        .map(|node| {
            Ok(Peer {
                node: node_id(node.id)?,
                incarnation: Some(incarnation(&node.incarnation)?),
                address: node.peer,
            })
        })
        .collect::<Result<Vec<_>, StartError>>()?;
    let boot = Boot(common.directory.identity().boots);
    let mut settings = PeerConfig::new(config.listen.peer, boot, peers, common.pool.clone());
    settings.seed = common.seed;
    settings.outbox = outbox_limits(common.pool.budget().limit());
    settings.transport = match config.peer_transport {
        config::PeerTransport::Quic => PeerTransport::Quic,
        config::PeerTransport::Tcp => PeerTransport::Tcp,
    };
    settings.datagrams = config.quic.datagrams();
    let transport = settings.transport;
    if transport == PeerTransport::Quic && config.cluster.nodes.len() > 1 {
        report_udp_buffers();
    }
    let (endpoint, events) = PeerEndpoint::start(settings, tls)?;
    Ok(Peers::new(endpoint, transport, events))
}

fn node_id(id: u32) -> Result<highwater_net::NodeId, StartError> {
    highwater_net::NodeId::new(id)
        .ok_or_else(|| StartError::Membership(format!("`cluster.nodes`: {id} is no node id")))
}

/// Who a data directory is, as certificates say it.
fn node_identity(directory: &Directory) -> Result<NodeIdentity, StartError> {
    let identity = directory.identity();
    Ok(NodeIdentity {
        cluster: ClusterId::from_bytes(identity.cluster.0),
        node: node_id(identity.node.0)?,
        incarnation: Incarnation::from_bytes(identity.incarnation.0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_get_the_descriptors_that_clients_and_readers_leave() {
        let groups = |files, connections, shards| open_groups_max(files, connections, shards).get();
        assert_eq!(groups(1_024, 10_000, 1), 102);
        assert_eq!(groups(20_000, 10_000, 4), 500);
        assert_eq!(groups(20_000, 1_000, 1), 5_600);
        assert_eq!(groups(65_536, 10_000, 1), 18_936);
        assert_eq!(groups(usize::MAX, 10_000, 1), 24_576);
        assert_eq!(groups(0, 10_000, 4), 1);
    }
}
