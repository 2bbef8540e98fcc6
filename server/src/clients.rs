//! Clients' connections on one shard's thread: a task reads requests, another writes answers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use highwater_engine::kafka::{CONNECTION_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX};
use highwater_engine::{ConnId, Input};
use highwater_net::kafka::{
    BufferRead, ChunkWrite, FrameReader, QuicWriter, ReadLimits, RequestMemory,
};
use highwater_record::{Budget, Charge};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

/// How often a connection that may not read asks again whether the shard takes more.
const PRESSURE_RETRY: Duration = Duration::from_millis(1);

/// What part of the memory is [enough](Unanswered) for requests.
const ENOUGH_DIVISOR: usize = 8;

/// How many connections it takes to have enough: one that is stuck is no reason to slow others down.
const CROWD_MIN: usize = 4;

/// With how many bytes unanswered a connection is not read then. Five requests of Java's usual 16 KiB are fewer.
const CROWDED_CONNECTION_BYTES: usize = 128 << 10;

/// An answer goes out in pieces of so many bytes, each of which its client must take in time: one
/// that is slow gets its answer, one that does not read gives back what it holds.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// The sending side of a client's connection.
pub(crate) trait PieceWrite {
    /// Writes a [piece](PIECE_BYTES) of an answer, or all if that is less, and gives the rest. It may write
    /// more, but waits for the client to take no more.
    async fn write_piece(&mut self, chunks: Vec<Bytes>) -> io::Result<Vec<Bytes>>;
}

impl PieceWrite for QuicWriter {
    async fn write_piece(&mut self, mut chunks: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        let rest = cut(&mut chunks);
        self.write_chunks(chunks).await?;
        Ok(rest)
    }
}

/// A shard's thread, as its connections see it.
pub(crate) trait Host {
    /// Hands something to the shard and wakes it.
    fn push(&self, input: Input);

    /// Whether clients should be read from now.
    fn accepts_input(&self) -> bool;
}

/// The connections of one thread.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    next: Cell<u64>,
    open: RefCell<BTreeMap<ConnId, Client>>,
}

#[derive(Debug, Clone)]
struct Client {
    /// Never full: at most [`REQUESTS_IN_FLIGHT_MAX`] answers and one close wait in it.
    answers: mpsc::UnboundedSender<Answer>,
}

#[derive(Debug)]
enum Answer {
    Chunks(Vec<Bytes>),
    Close,
}

/// The requests of one connection that are read and not yet answered to the last byte.
#[derive(Debug)]
struct InFlight {
    /// The length of each, oldest first.
    lens: RefCell<VecDeque<usize>>,
    /// What they count for among `all`.
    counted: RefCell<Option<Charge>>,
    all: Unanswered,
    changed: Notify,
}

impl InFlight {
    fn new(all: Unanswered) -> Self {
        Self {
            lens: RefCell::default(),
            counted: RefCell::default(),
            all,
            changed: Notify::new(),
        }
    }

    fn add(&self, len: usize) {
        self.lens.borrow_mut().push_back(len);
        self.count();
    }

    fn remove_oldest(&self) {
        self.lens.borrow_mut().pop_front();
        self.count();
        self.changed.notify_one();
    }

    fn count(&self) {
        let bytes = self.bytes().min(self.all.enough / CROWD_MIN);
        self.counted.replace(self.all.bytes.charge(bytes).ok());
    }

    fn bytes(&self) -> usize {
        self.lens.borrow().iter().sum()
    }

    /// Bytes count too: what a request is decoded into lies beside the budget.
    fn is_full(&self) -> bool {
        self.lens.borrow().len() >= REQUESTS_IN_FLIGHT_MAX
            || self.bytes() >= self.all.connection_bytes_max()
    }
}

/// The requests of all connections of a node that are read and not yet answered. Clones share them.
///
/// Once there are enough to keep disks and links busy, more would only wait, in memory that consumers need, or be
/// refused and sent again. So they wait in their sockets. A connection waits for its own answers only: beside a
/// partition that stands still it has one request at a time at worst, as it always has in Kafka.
#[derive(Debug, Clone)]
pub(crate) struct Unanswered {
    /// Only counts.
    bytes: Budget,
    enough: usize,
}

impl Unanswered {
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self {
            bytes: Budget::new(usize::MAX),
            enough: memory_bytes / ENOUGH_DIVISOR,
        }
    }

    fn connection_bytes_max(&self) -> usize {
        match self.bytes.used() < self.enough {
            true => CONNECTION_BYTES_MAX,
            false => CROWDED_CONNECTION_BYTES,
        }
    }
}

impl Clients {
    /// A number for a connection, never used before on this thread.
    pub(crate) fn number(&self) -> ConnId {
        let number = self.next.get();
        self.next.set(number + 1);
        ConnId(number)
    }

    /// Hands an answer to the connection's writer; `false` if the connection is not of a client.
    pub(crate) fn answer(&self, conn: ConnId, chunks: Vec<Bytes>) -> bool {
        self.tell(conn, Answer::Chunks(chunks))
    }

    /// Ends a connection once what was answered is written.
    pub(crate) fn close(&self, conn: ConnId) {
        self.tell(conn, Answer::Close);
    }

    fn tell(&self, conn: ConnId, answer: Answer) -> bool {
        match self.open.borrow().get(&conn) {
            // A writer that has ended has no use for it.
            Some(client) => client.answers.send(answer).map_or(true, |()| true),
            None => false,
        }
    }
}

/// What all connections of a listener have in common.
#[derive(Debug, Clone)]
pub(crate) struct Terms {
    pub(crate) memory: RequestMemory,
    pub(crate) unanswered: Unanswered,
    pub(crate) limits: ReadLimits,
}

/// Serves one connection until either side ends it.
pub(crate) async fn serve<R, W>(
    host: &impl Host,
    clients: &Clients,
    terms: Terms,
    (read, write): (R, W),
    from: SocketAddr,
) where
    R: BufferRead,
    W: PieceWrite,
{
    let conn = clients.number();
    let (answers, waiting) = mpsc::unbounded_channel();
    clients.open.borrow_mut().insert(conn, Client { answers });
    let in_flight = InFlight::new(terms.unanswered);
    let reader = FrameReader::new(read, terms.memory, terms.limits);
    tracing::debug!(conn = conn.0, %from, "client connected");
    let reason = tokio::select! {
        reason = read_requests(host, conn, reader, &in_flight) => reason,
        reason = write_answers(write, waiting, &in_flight, terms.limits.frame) => reason,
    };
    tracing::debug!(conn = conn.0, %reason, "client gone");
    clients.open.borrow_mut().remove(&conn);
    host.push(Input::ConnClosed { conn });
}

async fn read_requests<R: BufferRead>(
    host: &impl Host,
    conn: ConnId,
    mut reader: FrameReader<R>,
    in_flight: &InFlight,
) -> String {
    loop {
        while in_flight.is_full() {
            in_flight.changed.notified().await;
        }
        while !host.accepts_input() {
            tokio::time::sleep(PRESSURE_RETRY).await;
        }
        match reader.next().await {
            Ok(Some(frame)) => {
                in_flight.add(frame.len());
                host.push(Input::Request { conn, frame });
            }
            Ok(None) => {
                // A client may shut its sending side and still wait for answers.
                while !in_flight.lens.borrow().is_empty() {
                    in_flight.changed.notified().await;
                }
                return "it has closed".to_owned();
            }
            Err(error) => return error.to_string(),
        }
    }
}

async fn write_answers<W: PieceWrite>(
    mut stream: W,
    mut waiting: mpsc::UnboundedReceiver<Answer>,
    in_flight: &InFlight,
    patience: Duration,
) -> String {
    while let Some(answer) = waiting.recv().await {
        match answer {
            Answer::Chunks(mut chunks) => {
                while !chunks.is_empty() {
                    chunks = match timeout(patience, stream.write_piece(chunks)).await {
                        Ok(Ok(rest)) => rest,
                        Ok(Err(error)) => return error.to_string(),
                        Err(_) => return format!("it read too little in {patience:?}"),
                    };
                }
                in_flight.remove_oldest();
            }
            Answer::Close => return "it broke the protocol".to_owned(),
        }
    }
    "the node stops".to_owned()
}

/// Leaves of an answer what a piece may have, [`PIECE_BYTES`], and gives the rest, without a
/// copy. Most answers are one piece: they stay as they are.
fn cut(chunks: &mut Vec<Bytes>) -> Vec<Bytes> {
    let mut room = PIECE_BYTES;
    for (number, chunk) in chunks.iter_mut().enumerate() {
        if chunk.len() > room {
            let rest = chunk.split_off(room);
            let behind = chunks.split_off(number + 1);
            return std::iter::once(rest).chain(behind).collect();
        }
        room -= chunk.len();
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use highwater_record::{Budget, BufferPool};

    use super::*;

    fn check(lengths: &[usize], expected: &[usize]) {
        let chunk =
            |&length: &usize| Bytes::from(vec![u8::try_from(length % 251).unwrap(); length]);
        let mut chunks: Vec<Bytes> = lengths.iter().map(chunk).collect();
        let whole = chunks.concat();
        let mut pieces = Vec::new();
        loop {
            let rest = cut(&mut chunks);
            pieces.push(chunks);
            if rest.is_empty() {
                break;
            }
            chunks = rest;
        }
        let sizes: Vec<usize> = pieces.iter().map(|it| it.concat().len()).collect();
        assert_eq!(sizes, expected);
        assert_eq!(pieces.concat().concat(), whole);
    }

    /// Counts requests, and answers none.
    impl Host for Cell<usize> {
        fn push(&self, _: Input) {
            self.set(self.get() + 1);
        }

        fn accepts_input(&self) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn a_connection_is_not_read_while_much_of_it_is_unanswered() {
        let pool = BufferPool::new(Budget::new(64 << 20), 4096);
        let limits = ReadLimits {
            frame_bytes_max: 1 << 20,
            idle: Duration::MAX,
            frame: Duration::MAX,
        };
        for (len, taken) in [(100_u32, 64), (1 << 20, 32)] {
            let sent = [&len.to_be_bytes()[..], &vec![0; len as usize]]
                .concat()
                .repeat(70);
            let reader = FrameReader::new(&sent[..], RequestMemory::new(pool.clone(), 0), limits);
            let (host, in_flight) = (Cell::new(0), InFlight::new(Unanswered::new(1 << 30)));
            let ended = read_requests(&host, ConnId(0), reader, &in_flight).now_or_never();
            assert_eq!((ended, host.get()), (None, taken));
        }
    }

    #[test]
    fn f93_a_node_that_has_enough_takes_little_of_each_connection() {
        let all = Unanswered::new(64 << 20);
        let fill = |len| {
            let in_flight = InFlight::new(all.clone());
            while !in_flight.is_full() {
                in_flight.add(len);
            }
            in_flight
        };
        let requests = |it: &InFlight| it.lens.borrow().len();
        let crowd = [1 << 20; 5].map(fill);
        assert_eq!(crowd.each_ref().map(requests), [32, 32, 32, 2, 1]);
        assert_eq!(requests(&fill(16 << 10)), 8);
        crowd[4].remove_oldest();
        assert!(!crowd[4].is_full() && crowd[3].is_full());
        crowd[3].remove_oldest();
        assert!(!crowd[3].is_full());
        drop(crowd);
        assert_eq!(all.bytes.used(), 0);
    }

    #[test]
    fn answers_are_cut_where_a_piece_is_full() {
        const MAX: usize = PIECE_BYTES;
        check(&[], &[0]);
        check(&[10, 0, 20], &[30]);
        check(&[MAX], &[MAX]);
        check(&[MAX, 1], &[MAX, 1]);
        check(&[1, 2 * MAX, 5], &[MAX, MAX, 6]);
    }
}
