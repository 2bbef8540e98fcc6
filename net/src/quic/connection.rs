//! A connection as its users have it, and what its endpoint keeps of it.

use std::any::Any;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use quinn_proto::{ConnectionError, ConnectionHandle, Dir, Event, StreamEvent, StreamId, VarInt};
use tokio::sync::Notify;

use super::endpoint::Shared;
use super::stream::{RecvStream, SendStream};

/// A connection. It ends when nobody holds it or one of its streams any more.
#[derive(Clone)]
pub(crate) struct Connection(Arc<Hold>);

/// Keeps the connection at `key`.
struct Hold {
    endpoint: Arc<Shared>,
    key: usize,
    /// The entry's.
    news: Arc<Notify>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.endpoint.lock().release(self.key);
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.0.key)
    }
}

impl Connection {
    /// The one holder of the connection at `key`, which is to last as long as there are any.
    pub(super) fn of(endpoint: Arc<Shared>, key: usize) -> Connection {
        let news = endpoint.lock().entry(key).news.clone();
        Connection(Arc::new(Hold {
            endpoint,
            key,
            news,
        }))
    }

    /// Does something with the connection, and says whether that has something to send then.
    pub(super) fn act<T>(&self, act: impl FnOnce(&mut Entry) -> (T, bool)) -> T {
        let mut state = self.0.endpoint.lock();
        let (done, is_due) = act(state.entry(self.0.key));
        if is_due {
            state.make_due(self.0.key);
        }
        done
    }

    /// Does something of which the other end is to hear.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Entry) -> T) -> T {
        self.act(|entry| (act(entry), true))
    }

    /// Does something of which it is not.
    fn look<T>(&self, look: impl FnOnce(&mut Entry) -> T) -> T {
        self.act(|entry| (look(entry), false))
    }

    /// Waits for the end of the handshake.
    pub(super) async fn established(self) -> Result<Connection, ConnectionError> {
        let established = until(&self.0.news, || {
            self.look(|entry| match entry.is_established {
                // Even if it was lost right after that: why is heard by whoever uses it.
                true => Some(Ok(())),
                false => entry.lost.clone().map(Err),
            })
        });
        established.await?;
        Ok(self)
    }

    /// Begins a stream; waits while there are as many as the other end allows, which learns of it
    /// with its first bytes.
    pub(crate) async fn open_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        let id = until(&self.0.news, || {
            self.look(|entry| match entry.quic.streams().open(Dir::Bi) {
                Some(id) => Some(Ok(id)),
                None => entry.lost.clone().map(Err),
            })
        });
        Ok(self.stream(id.await?))
    }

    /// The next stream that the other end has begun. None is lost if this is dropped.
    pub(crate) async fn accept_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        // Those that came before the connection was lost are there still.
        let id = until(&self.0.news, || {
            self.act(|entry| match entry.quic.streams().accept(Dir::Bi) {
                // The other end may begin another one now.
                Some(id) => (Some(Ok(id)), true),
                None => (entry.lost.clone().map(Err), false),
            })
        });
        Ok(self.stream(id.await?))
    }

    fn stream(&self, id: StreamId) -> (SendStream, RecvStream) {
        (
            SendStream::new(self.clone(), id),
            RecvStream::new(self.clone(), id),
        )
    }

    /// Ends it at once, and tells the other end why.
    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        self.with(|entry| entry.close(code, Bytes::copy_from_slice(reason)));
    }

    /// Waits until it was closed or lost.
    #[cfg(test)]
    pub(crate) async fn closed(&self) -> ConnectionError {
        until(&self.0.news, || self.look(|entry| entry.lost.clone())).await
    }

    /// Whether it was closed or lost.
    pub(crate) fn is_lost(&self) -> bool {
        self.look(|entry| entry.lost.is_some())
    }

    pub(crate) fn remote_address(&self) -> SocketAddr {
        self.look(|entry| entry.quic.remote_address())
    }

    /// What TLS knows of the other end.
    pub(crate) fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.look(|entry| entry.quic.crypto_session().peer_identity())
    }

    /// What may be on its way without acknowledgement, and what may come before it was read, in
    /// bytes.
    pub(crate) fn set_windows(&self, send: u64, receive: VarInt) {
        self.with(|entry| {
            entry.quic.set_send_window(send);
            entry.quic.set_receive_window(receive);
        });
    }
}

/// A connection as its endpoint has it.
pub(super) struct Entry {
    pub(super) handle: ConnectionHandle,
    pub(super) quic: quinn_proto::Connection,
    /// The handshake is done.
    is_established: bool,
    /// Why it has ended.
    pub(super) lost: Option<ConnectionError>,
    /// Who waits for bytes, and who for room.
    pub(super) readers: HashMap<StreamId, Waker>,
    pub(super) writers: HashMap<StreamId, Waker>,
    /// For who waits for anything else.
    news: Arc<Notify>,
    /// When it wants to be called, as the endpoint knows it.
    pub(super) deadline: Option<Instant>,
    /// It is in the endpoint's queue.
    pub(super) is_due: bool,
    pub(super) is_held: bool,
    /// QUIC has forgotten it: its handle may be another's.
    pub(super) is_drained: bool,
}

impl Entry {
    pub(super) fn new(handle: ConnectionHandle, quic: quinn_proto::Connection) -> Entry {
        Entry {
            handle,
            quic,
            is_established: false,
            lost: None,
            readers: HashMap::new(),
            writers: HashMap::new(),
            news: Arc::default(),
            deadline: None,
            is_due: false,
            is_held: true,
            is_drained: false,
        }
    }

    /// Whether its handshake is done, and it has not ended.
    pub(super) fn is_open(&self) -> bool {
        self.is_established && self.lost.is_none()
    }

    pub(super) fn close(&mut self, code: VarInt, reason: Bytes) {
        if self.lost.is_none() {
            self.quic.close(super::now(), code, reason);
            self.lose(ConnectionError::LocallyClosed);
        }
    }

    /// Wakes whoever QUIC has news for.
    pub(super) fn tell(&mut self) {
        while let Some(event) = self.quic.poll() {
            match event {
                Event::Stream(StreamEvent::Readable { id }) => wake(&mut self.readers, id),
                Event::Stream(StreamEvent::Writable { id } | StreamEvent::Stopped { id, .. }) => {
                    wake(&mut self.writers, id);
                }
                Event::Stream(StreamEvent::Opened { .. } | StreamEvent::Available { .. }) => {
                    self.news.notify_waiters();
                }
                Event::Connected => {
                    self.is_established = true;
                    self.news.notify_waiters();
                }
                Event::ConnectionLost { reason } => self.lose(reason),
                Event::Stream(StreamEvent::Finished { .. })
                | Event::HandshakeDataReady
                | Event::DatagramReceived
                | Event::DatagramsUnblocked => {}
            }
        }
    }

    pub(super) fn lose(&mut self, error: ConnectionError) {
        self.lost.get_or_insert(error);
        let streams = self.readers.drain().chain(self.writers.drain());
        streams.for_each(|(_, waker)| waker.wake());
        self.news.notify_waiters();
    }
}

fn wake(wakers: &mut HashMap<StreamId, Waker>, id: StreamId) {
    if let Some(waker) = wakers.remove(&id) {
        waker.wake();
    }
}

/// What `look` finds, now or when there are `news`.
pub(super) async fn until<T>(news: &Notify, mut look: impl FnMut() -> Option<T>) -> T {
    loop {
        // Made first, it hears of whatever happens after the look.
        let next = news.notified();
        if let Some(found) = look() {
            return found;
        }
        next.await;
    }
}
