//! Large answers go into their TCP sockets on a thread beside the shard's.
//!
//! The kernel takes 0.3 to 0.6 ms to copy a MiB into a socket, and a consumer that is behind asks for
//! several. A produce needs four turns on two nodes, and each would wait behind such copies
//! (`docs/performance/readers.md`, "A reader far behind").
//!
//! Only the copy is done there. It is the connection's task that waits for room in a socket, so a client
//! that does not read holds up no other.
//!
//! The scheduler leaves a processor to whoever has it, for a millisecond or more, also when a shard wakes up there.
//! So while the node writes its logs, the thread sends in short steps, and between them lets those go first who wait
//! ([`Yields`]). At other times that would only cost processor time.
//!
//! Batches of mapped files are not copied at all, unless they are tiny: the socket borrows their pages ([`Lender`]).

use std::io::{self, IoSlice};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_log::storage::{Lender, MappedFiles};
use highwater_net::kafka::Unsent;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::oneshot;

use crate::clients::{PIECE_BYTES, PieceWrite};

/// From so many bytes on, a copy takes longer than the 75 µs to another thread and back (DESIGN.md
/// section 7).
const BULK_BYTES: usize = 256 << 10;

/// After so many bytes a connection begins no further write, and others have their turn. It is what a socket
/// holds at most by Linux's default (`tcp_wmem`, tcp(7)).
const TURN_BYTES: usize = 4 << 20;

/// The most that one system call sends while writes go on, in about 0.1 ms.
const STEP_BYTES: usize = 256 << 10;

/// A shard seldom keeps a processor for longer, unless it is busy all the time.
const BRIEF: Duration = Duration::from_micros(500);

/// For so many times as long as a yield has taken beyond that, there is no other.
const UNYIELDING: u32 = 16;

/// The longest that is, since a process may have been stopped in a yield.
const UNYIELDING_MAX: Duration = Duration::from_millis(500);

/// The thread. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct BulkSender {
    /// At most one of each connection waits. Dropped first, which ends the thread.
    jobs: mpsc::Sender<Job>,
    _thread: Joined,
}

#[derive(Debug)]
struct Job {
    socket: Arc<OwnedWriteHalf>,
    unsent: Unsent,
    in_steps: bool,
    left: oneshot::Sender<io::Result<Unsent>>,
}

#[derive(Debug)]
struct Joined(Option<JoinHandle<()>>);

impl Drop for Joined {
    fn drop(&mut self) {
        // Had it panicked, its connections have ended with an error.
        let _ = self.0.take().map(JoinHandle::join);
    }
}

/// When the thread calls sched_yield(2). A shard soon gives the processor back. But a thread that computes all the
/// time, as one of an embedding service may, would get a whole slice for each step.
#[derive(Debug, Default)]
struct Yields {
    not_before: Option<Instant>,
}

impl Yields {
    fn offer(&mut self, now: impl Fn() -> Instant, give_way: impl FnOnce()) {
        let begun = now();
        if self.not_before.is_some_and(|it| begun < it) {
            return;
        }
        give_way();
        let back = now();
        let too_long = (back - begun).saturating_sub(BRIEF);
        self.not_before = Some(back + (too_long * UNYIELDING).min(UNYIELDING_MAX));
    }
}

impl BulkSender {
    /// Fails when the system gives no thread.
    pub(crate) fn start(name: String, files: MappedFiles) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel::<Job>();
        let thread = thread::Builder::new().name(name).spawn(move || {
            let mut yields = Yields::default();
            let after_step = || yields.offer(Instant::now, thread::yield_now);
            work(waiting, Lender::new(files), after_step);
        })?;
        Ok(Self {
            jobs,
            _thread: Joined(Some(thread)),
        })
    }

    /// `writes_go_on` is asked each time that the thread is given something to send.
    pub(crate) fn writer<'a>(
        &'a self,
        socket: OwnedWriteHalf,
        writes_go_on: &'a dyn Fn() -> bool,
    ) -> Writer<'a> {
        Writer {
            socket: Arc::new(socket),
            jobs: &self.jobs,
            writes_go_on,
        }
    }
}

/// All that the thread does.
fn work(waiting: mpsc::Receiver<Job>, mut lender: Lender, mut after_step: impl FnMut()) {
    for job in waiting {
        let socket: &TcpStream = (*job.socket).as_ref();
        let write = |chunks: &[IoSlice<'_>]| {
            socket.try_io(Interest::WRITABLE, || lender.write(socket, chunks))
        };
        let left = turn(job.unsent, job.in_steps, write, &mut after_step);
        // The connection may have ended.
        let _ = job.left.send(left);
    }
}

/// One connection's turn at the thread. Gives what is left.
fn turn(
    unsent: Unsent,
    in_steps: bool,
    mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    mut after_step: impl FnMut(),
) -> io::Result<Unsent> {
    match in_steps {
        true => fill(unsent, STEP_BYTES, |chunks| {
            write(chunks).inspect(|_| after_step())
        }),
        false => fill(unsent, TURN_BYTES, write),
    }
}

/// The sending side of a client's connection.
pub(crate) struct Writer<'a> {
    socket: Arc<OwnedWriteHalf>,
    jobs: &'a mpsc::Sender<Job>,
    writes_go_on: &'a dyn Fn() -> bool,
}

impl Writer<'_> {
    async fn fill_beside(&self, unsent: Unsent) -> io::Result<Unsent> {
        let (left, told) = oneshot::channel();
        let socket = Arc::clone(&self.socket);
        // A job that nobody takes is dropped, and that is told, too.
        let _ = self.jobs.send(Job {
            socket,
            unsent,
            in_steps: (self.writes_go_on)(),
            left,
        });
        told.await
            .map_err(|_| io::Error::other("the thread for large answers has ended"))?
    }
}

impl PieceWrite for Writer<'_> {
    /// The thread is given all of the answer. Given a piece at a time, it and the shard would wake each other for
    /// each MiB.
    async fn write_piece(&mut self, chunks: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        let mut unsent = Unsent::new(chunks);
        let behind_piece = unsent.len().saturating_sub(PIECE_BYTES);
        while unsent.len() > behind_piece {
            self.socket.writable().await?;
            unsent = match unsent.len() < BULK_BYTES {
                true => fill(unsent, BULK_BYTES, |chunks| {
                    self.socket.try_write_vectored(chunks)
                })?,
                false => self.fill_beside(unsent).await?,
            };
        }
        Ok(unsent.into_chunks())
    }
}

/// Writes what a socket has room for, a [turn](TURN_BYTES) of it, at most `call_bytes` at a time, and gives the rest.
fn fill(
    mut unsent: Unsent,
    call_bytes: usize,
    mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
) -> io::Result<Unsent> {
    let mut bytes = 0;
    while !unsent.is_empty() && bytes < TURN_BYTES {
        let written = match write(&unsent.slices(call_bytes)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            written => written?,
        };
        unsent.advance(written)?;
        bytes += written;
    }
    Ok(unsent)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::os::unix::fs::FileExt;

    use highwater_log::storage::{
        DataDirectory, Mapping, Op, Output, PortableStorage, Storage, Token,
    };
    use highwater_record::{Budget, BufferPool};
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    impl Writer<'_> {
        async fn write_all(&mut self, mut chunks: Vec<Bytes>) -> io::Result<()> {
            while !chunks.is_empty() {
                chunks = self.write_piece(chunks).await?;
            }
            Ok(())
        }
    }

    async fn connection(sender: &BulkSender) -> (Writer<'_>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let (client, served) = tokio::try_join!(client, listener.accept()).unwrap();
        (sender.writer(served.0.into_split().1, &|| true), client)
    }

    /// More than any socket holds.
    fn endless() -> Vec<Bytes> {
        vec![Bytes::from(vec![0; 1 << 20]); 1 << 10]
    }

    async fn check_arrives(sender: &BulkSender, chunks: Vec<Bytes>, writes_go_on: bool) {
        let writes_go_on = || writes_go_on;
        let (mut writer, mut client) = connection(sender).await;
        writer.writes_go_on = &writes_go_on;
        let (whole, mut read) = (chunks.concat(), Vec::new());
        let write = async move { writer.write_all(chunks).await };
        tokio::try_join!(write, client.read_to_end(&mut read)).unwrap();
        assert!(read == whole);
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_holds_up_no_other() {
        let sender = BulkSender::start("bulk".to_owned(), MappedFiles::default()).unwrap();
        let (mut stuck, _silent) = connection(&sender).await;
        let chunks = (0..=255).map(|byte| Bytes::from(vec![byte; usize::from(byte) * 701]));
        tokio::select! {
            ended = stuck.write_all(endless()) => panic!("{ended:?}"),
            () = check_arrives(&sender, chunks.collect(), true) => {}
        }
    }

    /// What is left of three pieces after one, where a socket takes so many bytes at a time. A real one takes
    /// what the kernel likes.
    async fn left_of_three_pieces(at_a_time: usize) -> usize {
        let (jobs, waiting) = mpsc::channel::<Job>();
        let thread = thread::spawn(move || {
            for mut job in waiting {
                job.unsent.advance(at_a_time).unwrap();
                job.left.send(Ok(job.unsent)).unwrap();
            }
        });
        let sender = BulkSender {
            jobs,
            _thread: Joined(Some(thread)),
        };
        let (mut writer, _client) = connection(&sender).await;
        let left = writer.write_piece(vec![vec![0; 3 * PIECE_BYTES].into()]);
        left.await.unwrap().concat().len()
    }

    #[tokio::test]
    async fn a_slow_client_has_to_take_one_piece_in_time_and_no_more() {
        assert_eq!(left_of_three_pieces(PIECE_BYTES / 8).await, 2 * PIECE_BYTES);
    }

    #[tokio::test]
    async fn a_socket_with_room_gets_several_pieces_at_once() {
        assert_eq!(left_of_three_pieces(3 * PIECE_BYTES).await, 0);
    }

    /// The bytes of each system call in a turn, where the socket is never full.
    fn calls_of_a_turn(in_steps: bool) -> Vec<usize> {
        let mut calls = Vec::new();
        let write = |chunks: &[IoSlice<'_>]| {
            let bytes = chunks.iter().map(|chunk| chunk.len()).sum();
            calls.push(bytes);
            Ok(bytes)
        };
        let left = turn(Unsent::new(endless()), in_steps, write, || {}).unwrap();
        assert_eq!(Unsent::new(endless()).len() - left.len(), TURN_BYTES);
        calls
    }

    #[test]
    fn a_socket_that_is_never_full_leaves_the_thread_to_others() {
        assert_eq!(calls_of_a_turn(true), [STEP_BYTES; TURN_BYTES / STEP_BYTES]);
    }

    #[test]
    fn a_turn_is_one_system_call_while_nobody_writes() {
        assert_eq!(calls_of_a_turn(false), [TURN_BYTES]);
    }

    #[tokio::test]
    async fn others_may_go_first_after_each_step_of_an_answer_while_writes_go_on() {
        let ((jobs, waiting), (step, steps)) = (mpsc::channel(), mpsc::channel());
        let lender = Lender::new(MappedFiles::default());
        let thread = thread::spawn(move || work(waiting, lender, || step.send(()).unwrap()));
        let sender = BulkSender {
            jobs,
            _thread: Joined(Some(thread)),
        };
        let answer = vec![Bytes::from(vec![1; 256 * STEP_BYTES])];
        check_arrives(&sender, answer.clone(), false).await;
        assert_eq!(steps.try_iter().count(), 0);
        check_arrives(&sender, answer, true).await;
        // The last few bytes may be written without the thread.
        assert!(steps.try_iter().count() >= 255);
    }

    /// After how many of so many steps of 0.1 ms the thread yields, if each yield takes so long.
    fn yields_in(steps: u32, clock: &Cell<Instant>, yields: &mut Yields, each: Duration) -> u32 {
        let mut count = 0;
        for _ in 0..steps {
            clock.set(clock.get() + Duration::from_micros(100));
            let give_way = || {
                count += 1;
                clock.set(clock.get() + each);
            };
            yields.offer(|| clock.get(), give_way);
        }
        count
    }

    #[test]
    fn shards_always_go_first_and_who_computes_all_the_time_seldom() {
        let (clock, mut yields) = (Cell::new(Instant::now()), Yields::default());
        let (turn, slice) = (Duration::from_micros(300), Duration::from_millis(3));
        assert_eq!(yields_in(10_000, &clock, &mut yields, turn), 10_000);
        let lost = slice * yields_in(10_000, &clock, &mut yields, slice);
        assert!((slice..Duration::from_millis(100)).contains(&lost));
        assert!(yields_in(10_000, &clock, &mut yields, turn) > 9_000);
    }

    #[test]
    fn a_process_that_was_stopped_soon_yields_again() {
        let (clock, mut yields) = (Cell::new(Instant::now()), Yields::default());
        yields_in(1, &clock, &mut yields, Duration::from_secs(3_600));
        assert!(yields_in(10_000, &clock, &mut yields, Duration::ZERO) > 0);
    }

    #[tokio::test]
    async fn a_client_that_is_gone_is_an_error() {
        let sender = BulkSender::start("bulk".to_owned(), MappedFiles::default()).unwrap();
        let (mut writer, client) = connection(&sender).await;
        drop(client);
        writer.write_all(endless()).await.unwrap_err();
    }

    struct Mapped(Arc<dyn Mapping>);

    impl AsRef<[u8]> for Mapped {
        fn as_ref(&self) -> &[u8] {
            self.0.bytes()
        }
    }

    /// A large file `a`, no two pages of which are alike.
    fn mapped(directory: &Arc<DataDirectory>) -> Bytes {
        let contents: Vec<u8> = (0..4u32 << 20).flat_map(u32::to_le_bytes).collect();
        std::fs::write(directory.path().join("a"), contents).unwrap();
        let pool = BufferPool::new(Budget::new(1 << 20), directory.alignment());
        let mut storage = PortableStorage::new(Arc::clone(directory), pool).unwrap();
        storage.submit(Token(0), Op::Map { path: "a".into() });
        storage.wait();
        let mut done = Vec::new();
        storage.poll(&mut done);
        match done.remove(0).result {
            Ok(Output::Mapped(mapping)) => Bytes::from_owner(Mapped(mapping)),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn what_is_lent_and_what_is_copied_arrives_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let directory = DataDirectory::create(folder.path()).unwrap();
        let file = mapped(&directory);
        let sender = BulkSender::start("bulk".to_owned(), directory.mapped_files().clone());
        let chunks = (0..200).flat_map(|number| {
            let batch = file.slice(number * 70_001..).slice(..number * 3_001);
            [batch.clone(), batch, vec![7; number % 3 * 40_000].into()]
        });
        let (sender, chunks) = (sender.unwrap(), chunks.collect::<Vec<_>>());
        for writes_go_on in [false, true] {
            check_arrives(&sender, chunks.clone(), writes_go_on).await;
        }
    }

    /// Shown by what never happens to a sealed file: it is changed while the socket has its bytes.
    #[tokio::test]
    async fn batches_of_a_file_are_not_copied() {
        let folder = tempfile::tempdir().unwrap();
        let directory = DataDirectory::create(folder.path()).unwrap();
        let batch = mapped(&directory).slice(..BULK_BYTES / 16);
        let sender =
            BulkSender::start("bulk".to_owned(), directory.mapped_files().clone()).unwrap();
        let (mut writer, mut client) = connection(&sender).await;
        let mut read = vec![0; BULK_BYTES];
        let change_and_read = async {
            client.peek(&mut [0]).await?;
            let file = std::fs::File::options()
                .write(true)
                .open(folder.path().join("a"))?;
            file.write_all_at(&[9], 0)?;
            client.read_exact(&mut read).await
        };
        tokio::try_join!(writer.write_all(vec![batch; 16]), change_and_read).unwrap();
        let is_changed = read[0] == 9;
        assert_eq!(is_changed, directory.bypasses_page_cache());
    }

    /// As the log cuts a file down before it unlinks it.
    #[tokio::test]
    async fn what_is_lent_outlasts_a_cut_of_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let directory = DataDirectory::create(folder.path()).unwrap();
        let file = mapped(&directory);
        let cut = highwater_log::StoreConfig::default().shrink_bytes % file.len() as u64;
        let batch = file
            .slice(usize::try_from(cut).unwrap()..)
            .slice(..64 << 10);
        let (sending, mut receiving) = tokio::net::UnixStream::pair().unwrap();
        let mut lender = Lender::new(directory.mapped_files().clone());
        let lent = lender.write(sending, &[IoSlice::new(&batch)]).unwrap();
        let (expected, mut read) = (batch[..lent].to_vec(), Vec::new());
        drop((file, batch));
        let file = std::fs::File::options()
            .write(true)
            .open(folder.path().join("a"));
        file.unwrap().set_len(cut).unwrap();
        receiving.read_to_end(&mut read).await.unwrap();
        assert!(lent > 0 && read == expected);
    }

    #[tokio::test]
    async fn only_large_answers_need_the_thread() {
        let without = BulkSender {
            jobs: mpsc::channel().0,
            _thread: Joined(None),
        };
        check_arrives(&without, vec![vec![1; BULK_BYTES - 1].into()], true).await;
        let (mut writer, _client) = connection(&without).await;
        let large = writer.write_all(vec![vec![1; BULK_BYTES].into()]);
        assert_eq!(large.await.unwrap_err().kind(), io::ErrorKind::Other);
    }
}
