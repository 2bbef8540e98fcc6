use std::net::Ipv4Addr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use quinn_proto::ConnectionError;
use tokio::time::timeout;

use super::*;
use crate::ca::ClusterCa;
use crate::identity::ClusterId;
use crate::tls::{ClientTls, ListenerTls};

/// Far above what any wait takes, so that a test that hangs says where.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

const SHAPE: Shape = Shape {
    stream_receive_window: 4 << 20,
    receive_window: 4 << 20,
    send_window: 4 << 20,
    streams_max: 2,
    keep_alive: None,
    idle_timeout: Duration::from_secs(20),
};

const ETHERNET: Path = Path::Network {
    datagram_bytes_max: NETWORK_DATAGRAM_BYTES_MAX,
};

const HERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A server with what it takes to accept, and a client.
pub(super) struct Pair {
    pub(super) server: Endpoint,
    pub(super) accepting: Arc<ServerConfig>,
    pub(super) client: Endpoint,
    connecting: ClientConfig,
}

impl Pair {
    pub(super) fn new(path: Path) -> Pair {
        let ca = ClusterCa::generate(ClusterId::random().unwrap()).unwrap();
        let listener = ListenerTls::new(&ca.issue_listener(&["localhost"]).unwrap()).unwrap();
        let limits = IncomingLimits {
            connections: 10,
            buffer_bytes: 16 << 10,
            buffer_bytes_total: 1 << 20,
        };
        let accepting = server_config(listener.server.clone(), SHAPE.over(path), limits);
        let client = ClientTls::new(&ca.trust()).unwrap();
        Pair {
            server: endpoint(HERE, Some(&listener.secret), Some(accepting.clone())).unwrap(),
            accepting: Arc::new(accepting),
            client: endpoint(HERE, None, None).unwrap(),
            connecting: client_config(client.client.clone(), SHAPE.over(path)),
        }
    }

    /// The client's side of a new connection.
    pub(super) fn begin(
        &self,
    ) -> impl Future<Output = Result<Connection, ConnectionError>> + use<> {
        self.begin_to(self.server.local_addr())
    }

    fn begin_to(
        &self,
        to: SocketAddr,
    ) -> impl Future<Output = Result<Connection, ConnectionError>> + use<> {
        let connecting = self
            .client
            .connect(self.connecting.clone(), to, "localhost");
        connecting.unwrap()
    }

    /// A connection, as the server and as the client have it.
    async fn connect(&self) -> (Connection, Connection) {
        self.connect_to(self.server.local_addr()).await
    }

    /// The same through a relay, which asks for each datagram whether one of its length `arrives`.
    async fn connect_through(
        &self,
        mut arrives: impl FnMut(usize) -> bool + Send + 'static,
    ) -> (Connection, Connection) {
        let server_at = self.server.local_addr();
        let relay = tokio::net::UdpSocket::bind(HERE).await.unwrap();
        let relay_at = relay.local_addr().unwrap();
        tokio::spawn(async move {
            let mut datagram = vec![0; DATAGRAM_BYTES_MAX.into()];
            let mut client_at = None;
            loop {
                let (len, from) = relay.recv_from(&mut datagram).await.unwrap();
                let to = match from == server_at {
                    true => client_at.expect("a client speaks first"),
                    false => {
                        client_at = Some(from);
                        server_at
                    }
                };
                if arrives(len) {
                    relay.send_to(&datagram[..len], to).await.unwrap();
                }
            }
        });
        self.connect_to(relay_at).await
    }

    async fn connect_to(&self, to: SocketAddr) -> (Connection, Connection) {
        let connecting = self.begin_to(to);
        let accept = async {
            let incoming = self.server.accept().await.unwrap();
            incoming.accept(self.accepting.clone()).await.unwrap()
        };
        let connected = async { tokio::join!(accept, connecting) };
        let (server, client) = timeout(PATIENCE, connected).await.unwrap();
        (server, client.unwrap())
    }
}

/// Bytes of which a piece in a wrong place shows.
fn message(len: usize) -> Bytes {
    (0..len).map(|at| (at / 7 % 251) as u8).collect()
}

async fn read_to_end(stream: &mut RecvStream) -> Result<Vec<u8>, ReadError> {
    let mut read = Vec::new();
    let mut chunks = [const { Bytes::new() }; 3];
    while let Some(filled) = stream.read_chunks(&mut chunks).await? {
        chunks[..filled].iter().for_each(|piece| read.extend(piece));
    }
    Ok(read)
}

/// What is more than any window, in datagrams as large as loopback takes and as small as Ethernet's,
/// many of which go into one system call.
#[tokio::test]
async fn long_streams_arrive_whole_whatever_the_datagrams() {
    for path in [Path::Loopback, ETHERNET] {
        let pair = Pair::new(path);
        let (server, client) = pair.connect().await;
        let sent = message(20 << 20);
        let send = async {
            let (mut send, _receive) = client.open_bi().await.unwrap();
            send.write_all_chunks(&mut [sent.clone()]).await.unwrap();
        };
        let receive = async {
            let (_send, mut receive) = server.accept_bi().await.unwrap();
            read_to_end(&mut receive).await.unwrap()
        };
        let both = timeout(PATIENCE, async { tokio::join!(send, receive) });
        assert!(both.await.unwrap().1 == sent, "{path:?}");
    }
}

/// Waits until an end has found that datagrams of so many bytes arrive.
async fn has_datagrams_of(end: &Connection, bytes: u16) {
    let found = async {
        while end.with(|entry| entry.quic.current_mtu()) < bytes {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, found).await.unwrap();
}

/// A new connection has its large datagrams after one packet of padding, not after twelve.
#[tokio::test]
async fn loopbacks_largest_datagram_is_tried_first() {
    let pair = Pair::new(Path::Loopback);
    let (server, client) = pair.connect().await;
    for end in [server, client] {
        has_datagrams_of(&end, LOOPBACK_DATAGRAM_BYTES_MAX).await;
        let path = end.with(|entry| entry.quic.stats().path);
        let arrived = path.sent_plpmtud_probes - path.lost_plpmtud_probes;
        assert_eq!(arrived, 1);
    }
}

/// Though nothing comes any more that would have the socket looked at.
#[tokio::test]
async fn a_socket_at_rest_lets_go_of_its_receive_buffers() {
    let pair = Pair::new(Path::Loopback);
    let (server, client) = pair.connect().await;
    has_datagrams_of(&client, LOOPBACK_DATAGRAM_BYTES_MAX).await;
    let (mut send, _receive) = client.open_bi().await.unwrap();
    let mut sent = [message(1 << 20)];
    send.write_all_chunks(&mut sent).await.unwrap();
    drop(send);
    let (_send, mut receive) = server.accept_bi().await.unwrap();
    let mut chunk = [Bytes::new()];
    let mut largest = Bytes::new();
    while receive.read_chunks(&mut chunk).await.unwrap().is_some() {
        largest = std::cmp::max_by_key(largest, std::mem::take(&mut chunk[0]), Bytes::len);
    }
    tokio::time::pause();
    assert!(!largest.is_unique(), "the socket knows its buffer");
    tokio::time::sleep(socket::LENT_KEPT + Duration::from_secs(1)).await;
    assert!(largest.is_unique());
}

/// What a busy machine loses thrice is no reason to stay at small datagrams.
#[tokio::test]
async fn half_of_loopbacks_largest_datagram_is_tried_next() {
    let pair = Pair::new(Path::Loopback);
    let arrives = |len| len < usize::from(LOOPBACK_DATAGRAM_BYTES_MAX);
    let (_server, client) = pair.connect_through(arrives).await;
    has_datagrams_of(&client, LOOPBACK_DATAGRAM_BYTES_MAX / 2).await;
}

/// As behind a NAT that has forgotten it (F46): what goes to the old port is lost.
#[tokio::test]
async fn a_connection_outlives_a_change_of_the_clients_port() {
    let pair = Pair::new(ETHERNET);
    let bind = async || tokio::net::UdpSocket::bind(HERE).await.unwrap();
    let (inside, old, new) = (bind().await, bind().await, bind().await);
    let relay = async |outside: &tokio::net::UdpSocket| {
        let (mut out, mut back) = ([0; 2_048], [0; 2_048]);
        let client_at = inside.peek_sender().await.unwrap();
        loop {
            let sent = tokio::select! {
                Ok(len) = inside.recv(&mut out) => outside.send_to(&out[..len], pair.server.local_addr()),
                Ok(len) = outside.recv(&mut back) => inside.send_to(&back[..len], client_at),
            };
            sent.await.unwrap();
        }
    };
    let (server, client) = tokio::select! {
        ends = pair.connect_to(inside.local_addr().unwrap()) => ends,
        never = relay(&old) => never,
    };
    let (mut send, _receive) = client.open_bi().await.unwrap();
    send.write_all_chunks(&mut [message(1 << 20)])
        .await
        .unwrap();
    drop(send);
    let receive = async { read_to_end(&mut server.accept_bi().await.unwrap().1).await };
    tokio::select! {
        read = timeout(PATIENCE, receive) => assert!(read.unwrap().unwrap() == message(1 << 20)),
        _ = relay(&new) => {}
    }
    assert_eq!(server.remote_address(), new.local_addr().unwrap());
}

/// A connection whose relay loses as many of the next datagrams as the counter says.
async fn lossy(pair: &Pair, at_first: usize) -> (Connection, Connection, Arc<AtomicUsize>) {
    let to_lose = Arc::new(AtomicUsize::new(at_first));
    let left = to_lose.clone();
    let arrives = move |_| {
        let before = left.load(Relaxed);
        left.store(before.saturating_sub(1), Relaxed);
        before == 0
    };
    let (server, client) = pair.connect_through(arrives).await;
    for end in [&server, &client] {
        has_datagrams_of(end, NETWORK_DATAGRAM_BYTES_MAX).await;
    }
    (server, client, to_lose)
}

/// Waits until an end has seen a loss.
async fn is_in_slow_start_after_loss(end: &Connection) -> bool {
    let seen = async {
        while end.with(|entry| entry.quic.stats().path.congestion_events) == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, seen).await.unwrap();
    end.with(|entry| entry.quic.congestion_state().metrics().ssthresh) == Some(u64::MAX)
}

#[tokio::test]
async fn dialling_a_node_before_it_is_up_does_not_end_slow_start() {
    let pair = Pair::new(Path::Loopback);
    let (_server, client, _) = lossy(&pair, 6).await;
    assert!(is_in_slow_start_after_loss(&client).await);
}

#[tokio::test]
async fn an_outage_ends_slow_start_only_where_much_was_on_its_way() {
    for (bytes, goes_on) in [(1, true), (5_000, false), (1 << 20, false)] {
        // Elsewhere so short a one may pass for noise.
        let pair = Pair::new(Path::Loopback);
        let (_server, client, to_lose) = lossy(&pair, 0).await;
        let (mut send, _receive) = client.open_bi().await.unwrap();
        to_lose.store(6, Relaxed);
        send.write_all_chunks(&mut [message(bytes)]).await.unwrap();
        let is_in_slow_start = is_in_slow_start_after_loss(&client).await;
        assert_eq!(is_in_slow_start, goes_on, "{bytes} bytes");
    }
}

/// A socket that is full drops large datagrams and has room for small ones, as a path does that has shrunk.
#[tokio::test]
async fn large_datagrams_are_tried_again_when_losses_have_looked_like_a_black_hole() {
    for path in [Path::Loopback, ETHERNET] {
        let pair = Pair::new(path);
        let is_full = Arc::new(AtomicBool::new(false));
        let full = is_full.clone();
        let arrives = move |len| len <= INITIAL_DATAGRAM_BYTES.into() || !full.load(Relaxed);
        let (server, client) = pair.connect_through(arrives).await;
        has_datagrams_of(&client, path.datagram_bytes_max()).await;
        let send = async {
            let (mut send, _receive) = client.open_bi().await.unwrap();
            loop {
                let mut chunks = [message(1 << 20)];
                send.write_all_chunks(&mut chunks).await.unwrap();
            }
        };
        let receive = async {
            let (_send, mut receive) = server.accept_bi().await.unwrap();
            tokio::io::copy(&mut receive, &mut tokio::io::sink()).await
        };
        let recover = async {
            is_full.store(true, Relaxed);
            while client.with(|entry| entry.quic.stats().path.black_holes_detected) == 0 {
                tokio::task::yield_now().await;
            }
            is_full.store(false, Relaxed);
            has_datagrams_of(&client, INITIAL_DATAGRAM_BYTES + 1).await;
        };
        tokio::select! {
            recovered = timeout(PATIENCE, recover) => recovered.unwrap(),
            ended = receive => panic!("{ended:?}"),
            () = send => {}
        }
    }
}

#[tokio::test]
async fn packets_are_counted_with_their_losses_also_when_their_connection_has_ended() {
    let pair = Pair::new(Path::Loopback);
    assert_eq!(pair.client.traffic(), Traffic::default());
    let drops_next = Arc::new(AtomicBool::new(false));
    let drops = drops_next.clone();
    let arrives = move |len| len <= INITIAL_DATAGRAM_BYTES.into() || !drops.swap(false, Relaxed);
    let (server, client) = pair.connect_through(arrives).await;
    for end in [&server, &client] {
        has_datagrams_of(end, LOOPBACK_DATAGRAM_BYTES_MAX).await;
    }
    let largest = Some(LOOPBACK_DATAGRAM_BYTES_MAX);
    assert_eq!(pair.client.traffic().datagram_bytes, largest);

    drops_next.store(true, Relaxed);
    let (mut send, _receive) = client.open_bi().await.unwrap();
    send.write_all_chunks(&mut [message(10_000)]).await.unwrap();
    drop(send);
    let read = async { read_to_end(&mut server.accept_bi().await.unwrap().1).await };
    timeout(PATIENCE, read).await.unwrap().unwrap();
    // What is sent again may have come before the loss is certain.
    let is_lost = async {
        while pair.client.traffic().packets_lost == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, is_lost).await.unwrap();
    let open = pair.client.traffic();
    assert!(open.packets_lost < open.packets_sent, "{open:?}");

    pair.client.close(VarInt::from_u32(7), b"enough");
    timeout(PATIENCE, pair.client.ended()).await.unwrap();
    let ended = pair.client.traffic();
    assert!(ended.packets_sent >= open.packets_sent, "{ended:?}");
    assert!(ended.packets_lost >= open.packets_lost, "{ended:?}");
    assert_eq!(ended.datagram_bytes, None);
}

#[tokio::test]
async fn a_closed_endpoint_gives_its_port_back_whoever_holds_what_is_left() {
    let pair = Pair::new(Path::Loopback);
    let (server, client) = pair.connect().await;
    let (mut send, _receive) = client.open_bi().await.unwrap();
    send.write_chunks(&mut [message(1)]).await.unwrap();
    let (_send, mut receive) = timeout(PATIENCE, server.accept_bi())
        .await
        .unwrap()
        .unwrap();
    pair.server.close(VarInt::from_u32(7), b"enough");
    timeout(PATIENCE, pair.server.ended()).await.unwrap();
    UdpSocket::bind(pair.server.local_addr()).unwrap();

    let why = timeout(PATIENCE, client.closed()).await.unwrap();
    let ConnectionError::ApplicationClosed(why) = why else {
        panic!("{why}");
    };
    assert_eq!(why.error_code, VarInt::from_u32(7));
    assert!(
        timeout(PATIENCE, pair.server.accept())
            .await
            .unwrap()
            .is_none()
    );
    // What had come is there, and then the reason.
    let mut chunks = [Bytes::new()];
    assert_eq!(receive.read_chunks(&mut chunks).await, Ok(Some(1)));
    assert_eq!(
        receive.read_chunks(&mut chunks).await,
        Err(ReadError::Lost(ConnectionError::LocallyClosed))
    );
}

#[tokio::test]
async fn who_is_let_in_by_a_closed_endpoint_is_told_so() {
    let pair = Pair::new(Path::Loopback);
    let connecting = tokio::spawn(pair.begin());
    let incoming = timeout(PATIENCE, pair.server.accept())
        .await
        .unwrap()
        .unwrap();
    pair.server.close(VarInt::from_u32(7), b"enough");
    timeout(PATIENCE, pair.server.ended()).await.unwrap();
    let accepted = timeout(PATIENCE, incoming.accept(pair.accepting.clone()))
        .await
        .unwrap();
    assert!(accepted.is_err());
    drop(connecting);
}

#[tokio::test]
async fn a_connection_that_nobody_holds_is_closed() {
    let pair = Pair::new(Path::Loopback);
    let (server, client) = pair.connect().await;
    let (send, receive) = client.open_bi().await.unwrap();
    drop(client);
    drop(receive);
    assert!(!server.is_lost());
    drop(send);
    let why = timeout(PATIENCE, server.closed()).await.unwrap();
    assert!(
        matches!(why, ConnectionError::ApplicationClosed(_)),
        "{why}"
    );
}

#[test]
fn the_path_goes_by_the_address() {
    let network = Path::Network {
        datagram_bytes_max: 1_452,
    };
    for (address, path) in [
        ("127.0.0.1", Path::Loopback),
        ("127.9.9.9", Path::Loopback),
        ("::1", Path::Loopback),
        ("::ffff:127.0.0.1", Path::Loopback),
        ("10.0.0.1", network),
        ("::", network),
    ] {
        let found = Datagrams::default().path_to(address.parse().unwrap());
        assert_eq!(found, path, "{address}");
    }
    let small = Datagrams::of(1_300);
    for address in ["127.0.0.1", "10.0.0.1"] {
        let datagram_bytes_max = 1_300;
        let path = Path::Network { datagram_bytes_max };
        assert_eq!(small.path_to(address.parse().unwrap()), path, "{address}");
    }
}

#[test]
fn the_receive_buffer_is_told_as_the_system_counts_it() {
    let Ok(allowed) = std::fs::read_to_string("/proc/sys/net/core/rmem_max") else {
        // A network namespace of an older kernel does not show it.
        return;
    };
    let expected = SOCKET_BUFFER_BYTES.min(allowed.trim().parse().unwrap());
    assert_eq!(udp_receive_bytes().unwrap(), expected);
}
