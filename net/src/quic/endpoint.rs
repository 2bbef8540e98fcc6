//! The loop around `quinn_proto`: one task for each socket, which takes in what has come, decrypts it
//! while the caches still hold it, and sends what connections have to say.
//!
//! `quinn` is such a loop for everybody: a task for the socket and one for each connection, a queue
//! between them, and a copy of each datagram into it. That is a sixth to a quarter of what a
//! replicated byte costs (`docs/performance.md`, "Whose loop drives QUIC").

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use quinn_proto::{
    ClientConfig, ConnectError, ConnectionError, ConnectionEvent, ConnectionHandle, DatagramEvent,
    EndpointConfig, ServerConfig, Transmit, TransportError, TransportErrorCode, VarInt,
};
use quinn_udp::RecvMeta;
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

use super::connection::{Connection, Entry, until};
use super::socket::{Socket, ecn_of_quic};

/// What is taken in, and what one connection may send, before others have their turn, in bytes.
const TURN_BYTES: usize = 512 << 10;

/// What a buffer of datagrams counts for at least, in bytes: small ones take time too, and anybody
/// can send them.
const RECEIVED_BYTES_MIN: usize = 4 << 10;

/// A socket with all its connections. Their task ends, and gives the port back, once this is closed
/// or dropped and the last of them has ended.
pub(crate) struct Endpoint {
    shared: Arc<Shared>,
    local: SocketAddr,
}

/// What an endpoint's connections have sent, those that have ended among them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Packets of QUIC.
    pub packets_sent: u64,
    /// Those of them that were taken for lost, but not probes of how large datagrams may be.
    pub packets_lost: u64,
    /// How large datagrams are at present on the connection that has the smallest, in bytes of UDP payload;
    /// nothing without a connection.
    pub datagram_bytes: Option<u16>,
}

impl Traffic {
    fn add_packets(&mut self, connection: &quinn_proto::Connection) {
        let path = connection.stats().path;
        self.packets_sent += path.sent_packets;
        self.packets_lost += path.lost_packets;
    }
}

pub(super) struct Shared(Mutex<State>);

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // What a panic in the middle of a step leaves is one connection that may stand still.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Endpoint {
    /// An endpoint driven by the runtime of the caller; one that accepts connections if `server` says
    /// how.
    pub(super) fn new(
        config: EndpointConfig,
        server: Option<ServerConfig>,
        socket: std::net::UdpSocket,
    ) -> io::Result<Endpoint> {
        let socket = Socket::new(socket)?;
        let quic = quinn_proto::Endpoint::new(
            Arc::new(config),
            server.map(Arc::new),
            !socket.may_fragment(),
            None,
        );
        let local = socket.local_addr()?;
        let shared = Arc::new(Shared(Mutex::new(State {
            quic,
            connections: Slab::new(),
            keys: HashMap::new(),
            due: VecDeque::new(),
            deadlines: BTreeSet::new(),
            incoming: VecDeque::new(),
            answers: Vec::new(),
            of_forgotten: Traffic::default(),
            closed: None,
            is_abandoned: false,
            has_ended: false,
            news: Arc::default(),
            driver: None,
        })));
        tokio::spawn(Driver {
            shared: shared.clone(),
            socket,
            packet: Vec::new(),
            unsent: None,
            alarm: None,
        });
        Ok(Endpoint { shared, local })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.local
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let state = self.shared.lock();
        let entries = state.keys.values().map(|&key| &state.connections[key]);
        let open = entries.clone().filter(|entry| entry.is_open());
        let mut traffic = Traffic {
            datagram_bytes: open.map(|entry| entry.quic.current_mtu()).min(),
            ..state.of_forgotten
        };
        entries.for_each(|entry| traffic.add_packets(&entry.quic));
        traffic
    }

    /// Begins a connection to `remote`, whose certificate must bear `name`.
    pub(crate) fn connect(
        &self,
        config: ClientConfig,
        remote: SocketAddr,
        name: &str,
    ) -> Result<impl Future<Output = Result<Connection, ConnectionError>> + use<>, ConnectError>
    {
        let mut state = self.shared.lock();
        if state.closed.is_some() || state.has_ended {
            return Err(ConnectError::EndpointStopping);
        }
        let remote = match (self.local, remote) {
            (SocketAddr::V4(_), SocketAddr::V6(_)) => {
                return Err(ConnectError::InvalidRemoteAddress(remote));
            }
            (SocketAddr::V6(_), SocketAddr::V4(v4)) => {
                SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port())
            }
            _ => remote,
        };
        let (handle, quic) = state.quic.connect(super::now(), config, remote, name)?;
        let key = state.insert(handle, quic);
        drop(state);
        Ok(Connection::of(self.shared.clone(), key).established())
    }

    /// The next newcomer; nothing once this is closed. None is lost if this is dropped.
    pub(crate) async fn accept(&self) -> Option<Incoming> {
        let news = self.shared.lock().news.clone();
        let quic = until(&news, || {
            let state = &mut *self.shared.lock();
            let is_over = state.closed.is_some() || state.has_ended;
            match state.incoming.pop_front() {
                None if !is_over => None,
                next => Some(next),
            }
        });
        Some(Incoming {
            quic: Some(quic.await?),
            shared: self.shared.clone(),
        })
    }

    /// Ends all connections, tells their other ends why, and lets nobody in any more.
    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        let state = &mut *self.shared.lock();
        if state.closed.is_some() {
            return;
        }
        let reason = Bytes::copy_from_slice(reason);
        let open: Vec<usize> = state.keys.values().copied().collect();
        for key in open {
            state.connections[key].close(code, reason.clone());
            state.make_due(key);
        }
        state.closed = Some((code, reason));
        while let Some(incoming) = state.incoming.pop_front() {
            state.refuse(incoming);
        }
        state.news.notify_waiters();
        state.wake_driver();
    }

    /// Waits until a closed endpoint has given its port back: until its connections' last words have
    /// been heard, or repeated for a few round trips.
    pub(crate) async fn ended(&self) {
        let news = self.shared.lock().news.clone();
        until(&news, || self.shared.lock().has_ended.then_some(())).await;
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.is_abandoned = true;
        state.wake_driver();
    }
}

/// Somebody at the door, for whom nothing has been computed yet. Refused when dropped.
pub(crate) struct Incoming {
    /// There until it is decided upon.
    quic: Option<quinn_proto::Incoming>,
    shared: Arc<Shared>,
}

impl Incoming {
    fn quic(&self) -> &quinn_proto::Incoming {
        self.quic.as_ref().expect("it is decided upon once")
    }

    fn decided(&mut self) -> quinn_proto::Incoming {
        self.quic.take().expect("it is decided upon once")
    }

    pub(crate) fn remote_address(&self) -> SocketAddr {
        self.quic().remote_address()
    }

    /// Whether it may still be asked to prove its address.
    pub(crate) fn may_retry(&self) -> bool {
        self.quic().may_retry()
    }

    /// Closes the door.
    pub(crate) fn refuse(self) {
        drop(self);
    }

    /// Asks for proof that the address is its own, and forgets it until that comes.
    ///
    /// # Panics
    ///
    /// If it has [given it](Self::may_retry).
    pub(crate) fn retry(mut self) {
        let incoming = self.decided();
        let mut state = self.shared.lock();
        let mut answer = Vec::new();
        let transmit = state
            .quic
            .retry(incoming, &mut answer)
            .expect("it may be asked once");
        state.answer(transmit, answer);
    }

    /// Begins the handshake.
    pub(crate) async fn accept(
        mut self,
        config: Arc<ServerConfig>,
    ) -> Result<Connection, ConnectionError> {
        let incoming = self.decided();
        let key = {
            let mut state = self.shared.lock();
            let mut answer = Vec::new();
            let accepted = state
                .quic
                .accept(incoming, super::now(), &mut answer, Some(config));
            match accepted {
                Ok((handle, quic)) => state.insert(handle, quic),
                Err(refused) => {
                    if let Some(transmit) = refused.response {
                        state.answer(transmit, answer);
                    }
                    return Err(refused.cause);
                }
            }
        };
        Connection::of(self.shared.clone(), key).established().await
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(incoming) = self.quic.take() {
            self.shared.lock().refuse(incoming);
        }
    }
}

/// What an endpoint's task and those who hold its connections share.
pub(super) struct State {
    quic: quinn_proto::Endpoint,
    /// Each as long as QUIC knows it or somebody holds it.
    /// Boxed: an entry takes 7 KB, and a slab keeps the places of as many as there ever were at once.
    connections: Slab<Box<Entry>>,
    /// Where those are that QUIC knows.
    keys: HashMap<ConnectionHandle, usize>,
    /// Connections that may have something to send or to tell, each once.
    due: VecDeque<usize>,
    deadlines: BTreeSet<(Instant, usize)>,
    incoming: VecDeque<quinn_proto::Incoming>,
    /// To those who have no connection.
    answers: Vec<(Transmit, Vec<u8>)>,
    /// What the connections have sent that QUIC knows no more.
    of_forgotten: Traffic,
    closed: Option<(VarInt, Bytes)>,
    /// Nobody holds the [`Endpoint`].
    is_abandoned: bool,
    /// The task is gone, and the socket.
    has_ended: bool,
    /// For who waits for newcomers, or for the end.
    news: Arc<Notify>,
    /// The task, while it sleeps.
    driver: Option<Waker>,
}

impl State {
    fn insert(&mut self, handle: ConnectionHandle, quic: quinn_proto::Connection) -> usize {
        let key = self.connections.insert(Box::new(Entry::new(handle, quic)));
        self.keys.insert(handle, key);
        if self.has_ended {
            self.abort(key);
        } else if let Some((code, reason)) = self.closed.clone() {
            self.connections[key].close(code, reason);
        }
        self.make_due(key);
        key
    }

    pub(super) fn entry(&mut self, key: usize) -> &mut Entry {
        &mut self.connections[key]
    }

    /// Has the task look at a connection.
    pub(super) fn make_due(&mut self, key: usize) {
        let entry = &mut self.connections[key];
        if !entry.is_due && !entry.is_drained {
            entry.is_due = true;
            self.due.push_back(key);
        }
        self.wake_driver();
    }

    fn wake_driver(&mut self) {
        if let Some(driver) = self.driver.take() {
            driver.wake();
        }
    }

    /// Nobody holds the connection any more.
    pub(super) fn release(&mut self, key: usize) {
        let entry = &mut self.connections[key];
        entry.is_held = false;
        if entry.is_drained {
            self.connections.remove(key);
            return;
        }
        entry.close(VarInt::from_u32(0), Bytes::new());
        self.make_due(key);
    }

    fn refuse(&mut self, incoming: quinn_proto::Incoming) {
        let mut answer = Vec::new();
        let transmit = self.quic.refuse(incoming, &mut answer);
        self.answer(transmit, answer);
    }

    fn answer(&mut self, transmit: Transmit, contents: Vec<u8>) {
        self.answers.push((transmit, contents));
        self.wake_driver();
    }

    /// Takes in what came together, from one address.
    fn receive(&mut self, now: Instant, meta: &RecvMeta, mut datagrams: BytesMut) {
        while !datagrams.is_empty() {
            let datagram = datagrams.split_to(meta.stride.min(datagrams.len()));
            let mut answer = Vec::new();
            let event = self.quic.handle(
                now,
                meta.addr,
                meta.dst_ip,
                meta.ecn.map(ecn_of_quic),
                datagram,
                &mut answer,
            );
            match event {
                None => {}
                Some(DatagramEvent::ConnectionEvent(handle, event)) => self.pass_on(handle, event),
                Some(DatagramEvent::Response(transmit)) => self.answer(transmit, answer),
                Some(DatagramEvent::NewConnection(incoming)) if self.closed.is_some() => {
                    self.refuse(incoming);
                }
                Some(DatagramEvent::NewConnection(incoming)) => {
                    self.incoming.push_back(incoming);
                    self.news.notify_waiters();
                }
            }
        }
    }

    fn pass_on(&mut self, handle: ConnectionHandle, event: ConnectionEvent) {
        let key = self.keys[&handle];
        self.connections[key].quic.handle_event(event);
        self.make_due(key);
    }

    /// Wakes connections whose time has come.
    fn expire(&mut self, now: Instant) {
        while let Some(&(deadline, key)) = self.deadlines.first()
            && deadline <= now
        {
            self.deadlines.pop_first();
            let entry = &mut self.connections[key];
            entry.deadline = None;
            entry.quic.handle_timeout(now);
            self.make_due(key);
        }
    }

    /// Hears what a connection has to say to its endpoint, its users and the clock.
    fn settle(&mut self, key: usize) {
        let entry = &mut self.connections[key];
        entry.tell();
        let handle = entry.handle;
        while let Some(event) = self.connections[key].quic.poll_endpoint_events() {
            if event.is_drained() {
                self.forget(key);
            }
            if let Some(event) = self.quic.handle_event(handle, event) {
                self.pass_on(handle, event);
            }
            if !self.keys.contains_key(&handle) {
                return;
            }
        }
        let entry = &mut self.connections[key];
        let deadline = entry.quic.poll_timeout();
        if deadline != entry.deadline {
            let old = std::mem::replace(&mut entry.deadline, deadline);
            old.map(|old| self.deadlines.remove(&(old, key)));
            deadline.map(|deadline| self.deadlines.insert((deadline, key)));
        }
    }

    /// QUIC is done with a connection. What came before may still be read, if somebody holds it.
    fn forget(&mut self, key: usize) {
        let entry = &mut self.connections[key];
        self.keys.remove(&entry.handle);
        self.of_forgotten.add_packets(&entry.quic);
        entry.is_drained = true;
        if std::mem::take(&mut entry.is_due) {
            self.due.retain(|due| *due != key);
        }
        if let Some(deadline) = entry.deadline.take() {
            self.deadlines.remove(&(deadline, key));
        }
        if !entry.is_held {
            self.connections.remove(key);
        }
    }

    /// Ends a connection without a word to the other end.
    fn abort(&mut self, key: usize) {
        self.connections[key].lose(ConnectionError::TransportError(TransportError {
            code: TransportErrorCode::INTERNAL_ERROR,
            frame: None,
            reason: "the socket is closed".to_owned(),
        }));
        self.forget(key);
    }

    /// Nothing is sent or received any more.
    fn end(&mut self) {
        self.has_ended = true;
        let left: Vec<usize> = self.keys.values().copied().collect();
        for key in left {
            self.abort(key);
        }
        while let Some(incoming) = self.incoming.pop_front() {
            self.quic.ignore(incoming);
        }
        self.news.notify_waiters();
    }
}

/// The task.
struct Driver {
    shared: Arc<Shared>,
    socket: Socket,
    /// What is sent next or was sent last.
    packet: Vec<u8>,
    /// What the socket had no room for, in `packet`.
    unsent: Option<Transmit>,
    /// Set to the first deadline, or to an earlier one that is no more.
    alarm: Option<Pin<Box<Sleep>>>,
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let shared = this.shared.clone();
        let state = &mut *shared.lock();
        // Whatever is due from here on is seen below.
        state.driver = None;
        let now = super::now();
        let more_comes = match this.receive(cx, state, now) {
            Ok(more) => more,
            Err(error) => {
                tracing::error!(%error, "a UDP socket of QUIC has failed");
                return Poll::Ready(());
            }
        };
        state.expire(now);
        this.socket.expire(now);
        let more_goes = this.send(cx, state, now);
        let is_over = state.closed.is_some() || state.is_abandoned;
        if is_over && state.keys.is_empty() && this.unsent.is_none() {
            return Poll::Ready(());
        }
        state.driver = Some(cx.waker().clone());
        if more_comes || more_goes || this.set_alarm(cx, state) {
            state.wake_driver();
        }
        Poll::Pending
    }
}

impl Driver {
    /// Takes in what has come; whether there may be more.
    fn receive(
        &mut self,
        cx: &mut Context<'_>,
        state: &mut State,
        now: Instant,
    ) -> io::Result<bool> {
        let mut bytes = 0;
        while bytes < TURN_BYTES {
            let received = self.socket.poll_receive(cx, now, |meta, datagrams| {
                bytes += meta.len.max(RECEIVED_BYTES_MIN);
                state.receive(now, meta, datagrams);
            });
            if received?.is_pending() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends what there is, each connection in its turn; whether there may be more.
    fn send(&mut self, cx: &mut Context<'_>, state: &mut State, now: Instant) -> bool {
        if let Some(transmit) = self.unsent.take()
            && !self.try_send(cx, transmit)
        {
            // They will ask again.
            state.answers.clear();
            return false;
        }
        for (transmit, contents) in state.answers.drain(..) {
            // The same where there is no room.
            let _ = self.socket.poll_send(cx, &transmit, &contents);
        }
        for _ in 0..state.due.len() {
            let Some(key) = state.due.pop_front() else {
                break;
            };
            state.connections[key].is_due = false;
            let mut bytes = 0;
            let has_room = loop {
                let quic = &mut state.connections[key].quic;
                self.packet.clear();
                let segments = self.socket.segments(quic.current_mtu());
                let Some(transmit) = quic.poll_transmit(now, segments, &mut self.packet) else {
                    break true;
                };
                bytes += transmit.size;
                if !self.try_send(cx, transmit) {
                    break false;
                }
                if bytes >= TURN_BYTES {
                    state.make_due(key);
                    break true;
                }
            };
            if !has_room {
                state.make_due(key);
            }
            state.settle(key);
            if !has_room {
                return false;
            }
        }
        !state.due.is_empty()
    }

    /// Sends what is in `packet`, or keeps it there until there is room.
    fn try_send(&mut self, cx: &mut Context<'_>, transmit: Transmit) -> bool {
        match self.socket.poll_send(cx, &transmit, &self.packet) {
            Poll::Pending => {
                self.unsent = Some(transmit);
                false
            }
            Poll::Ready(sent) => {
                if let Err(error) = sent {
                    tracing::debug!(%error, "a datagram is lost");
                }
                true
            }
        }
    }

    /// Has the task woken at the first deadline; whether that has passed.
    fn set_alarm(&mut self, cx: &mut Context<'_>, state: &State) -> bool {
        let of_connections = state.deadlines.first().map(|&(deadline, _)| deadline);
        let deadlines = of_connections.into_iter().chain(self.socket.deadline());
        let Some(deadline) = deadlines.min() else {
            return false;
        };
        let deadline = deadline.into();
        let alarm = self
            .alarm
            .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        // One that rings too early costs less than moving it with every packet.
        if alarm.deadline() > deadline || alarm.is_elapsed() {
            alarm.as_mut().reset(deadline);
        }
        alarm.as_mut().poll(cx).is_ready()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.shared.lock().end();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Path;
    use super::super::tests::{PATIENCE, Pair};

    /// It may have news for its endpoint and end at once; its key is another's next.
    #[tokio::test]
    async fn a_connection_that_is_forgotten_is_not_due() {
        let pair = Pair::new(Path::Loopback);
        let _connecting = pair.begin();
        let state = &mut *pair.client.shared.lock();
        let key = state.due[0];
        state.forget(key);
        assert!(state.due.is_empty());
    }

    /// As when its socket fails.
    #[tokio::test]
    async fn who_is_let_in_after_the_end_is_told_so() {
        let pair = Pair::new(Path::Loopback);
        let _connecting = pair.begin();
        let incoming = pair.server.accept().await.unwrap();
        pair.server.shared.lock().end();
        let accepted = incoming.accept(pair.accepting.clone());
        let accepted = tokio::time::timeout(PATIENCE, accepted).await;
        assert!(accepted.unwrap().is_err());
    }
}
