//! Frames off and onto a byte stream.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, Bytes};
use highwater_record::{Buffer, BufferMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf, WriteHalf};
use tokio::time::timeout;

use super::memory::{RequestMemory, Room};
use crate::counter::Counter;

/// The bytes of a frame's length prefix.
pub const LENGTH_BYTES: usize = 4;

/// How much is read at once, in bytes, before it is summed: little enough to be in the processor's
/// cache still.
const READ_BYTES: usize = 128 << 10;

/// How many chunks go out in one system call.
const SLICES_MAX: usize = 64;

/// What a reader puts up with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// The largest frame, in bytes, without its length.
    pub frame_bytes_max: usize,
    /// How long the stream may be silent between two frames.
    pub idle: Duration,
    /// How long a frame may take from its first byte to its length, and how long from there to
    /// its last byte. A sender that gives a byte now and then does not hold a buffer for ever.
    /// Time in which nothing of a frame is read yet, for want of memory, is not held against it.
    pub frame: Duration,
}

/// Why there is no further frame. The stream is of no use any more.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The length is negative.
    #[error("a frame of {length} bytes")]
    Negative {
        /// The length as sent.
        length: i32,
    },
    /// The frame is larger than allowed.
    #[error("a frame of {length} bytes; at most {limit} are read")]
    TooLarge {
        /// The length as sent.
        length: usize,
        /// The limit.
        limit: usize,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
    /// Nothing came for too long.
    #[error("nothing came for {0:?}")]
    Idle(Duration),
    /// A frame took too long.
    #[error("a frame was not complete after {0:?}")]
    Slow(Duration),
    /// The stream failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A stream that frames are read off.
pub trait BufferRead: AsyncRead + Unpin + Send {
    /// Appends the next bytes to `buffer`, [summed](BufferMut::sum_written), and says how many: at most
    /// `bytes_max`, which must be more than 0, and none at the end of the stream.
    ///
    /// Its errors are those of the stream. It may panic if `buffer` has no room for `bytes_max`.
    fn read_summed(
        &mut self,
        buffer: &mut BufferMut,
        bytes_max: usize,
    ) -> impl Future<Output = io::Result<usize>> + Send {
        async move {
            let room = &mut buffer.spare_mut()[..bytes_max.min(READ_BYTES)];
            let read = self.read(room).await?;
            buffer.advance(read);
            buffer.sum_written();
            Ok(read)
        }
    }
}

impl BufferRead for OwnedReadHalf {}

impl BufferRead for &[u8] {}

/// Reads frames off a stream.
#[derive(Debug)]
pub struct FrameReader<R> {
    stream: R,
    memory: RequestMemory,
    limits: ReadLimits,
    memory_waits: Counter,
}

impl<R: BufferRead> FrameReader<R> {
    /// A reader whose frames lie in `memory`.
    pub fn new(stream: R, memory: RequestMemory, limits: ReadLimits) -> Self {
        Self {
            stream,
            memory,
            limits,
            memory_waits: Counter::default(),
        }
    }

    /// How often the stream was not read because the memory budget was exhausted.
    pub fn memory_waits(&self) -> u64 {
        self.memory_waits.get()
    }

    /// The next frame without its length, or `None` where the stream ends between two.
    ///
    /// Not to be dropped before it is done: what was read of a frame is lost with it.
    ///
    /// # Errors
    /// [`ReadError`]; the stream is of no use after it.
    pub async fn next(&mut self) -> Result<Option<Buffer>, ReadError> {
        let idle = self.limits.idle;
        let mut prefix = [0; LENGTH_BYTES];
        let first = timeout(idle, self.stream.read(&mut prefix)).await;
        let have = first.map_err(|_| ReadError::Idle(idle))??;
        if have == 0 {
            return Ok(None);
        }
        self.in_time(async |reader| {
            let rest = reader.stream.read_exact(&mut prefix[have..]).await;
            rest.map_err(end_is_truncation)
        })
        .await?;
        let length = self.check(i32::from_be_bytes(prefix))?;
        // Charged before the first byte is read.
        let room = self.room(length, None).await?;
        let body = self
            .in_time(async |reader| reader.read_growing(room, length).await)
            .await?;
        Ok(Some(body.freeze()))
    }

    /// The body of a frame, into memory that grows with what comes. Whoever holds some and waits
    /// for more does so within the frame's time.
    async fn read_growing(
        &mut self,
        mut room: Room,
        length: usize,
    ) -> Result<BufferMut, ReadError> {
        loop {
            room.buffer = self.read_body(room.buffer, room.bytes).await?;
            if room.bytes == length {
                return Ok(room.buffer);
            }
            let mut larger = self.room(length, Some(&room)).await?;
            larger.buffer.begin_with(&room.buffer);
            room = larger;
        }
    }

    /// Gives up on a part of a frame that takes too long.
    async fn in_time<T>(
        &mut self,
        read: impl AsyncFnOnce(&mut Self) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let slow = self.limits.frame;
        let done = timeout(slow, read(self)).await;
        done.map_err(|_| ReadError::Slow(slow))?
    }

    async fn read_body(
        &mut self,
        mut buffer: BufferMut,
        length: usize,
    ) -> Result<BufferMut, ReadError> {
        while buffer.len() < length {
            let missing = length - buffer.len();
            if self.stream.read_summed(&mut buffer, missing).await? == 0 {
                return Err(ReadError::Truncated);
            }
        }
        Ok(buffer)
    }

    fn check(&self, length: i32) -> Result<usize, ReadError> {
        let limit = self.limits.frame_bytes_max;
        match usize::try_from(length) {
            Err(_) => Err(ReadError::Negative { length }),
            Ok(length) if length > limit => Err(ReadError::TooLarge { length, limit }),
            Ok(length) => Ok(length),
        }
    }

    /// Memory for a frame, as soon as the budget has it; nothing is read meanwhile.
    async fn room(&self, length: usize, full: Option<&Room>) -> Result<Room, ReadError> {
        let room = self.memory.room(length, full, &self.memory_waits).await;
        room.map_err(|_| ReadError::TooLarge {
            length,
            limit: self.memory.limit(),
        })
    }
}

fn end_is_truncation(error: io::Error) -> ReadError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => ReadError::Truncated,
        _ => ReadError::Io(error),
    }
}

/// Somewhere that refcounted chunks go, in order, without being copied together.
pub trait ChunkWrite {
    /// Writes all chunks, and gives them up.
    ///
    /// Its errors are those of the stream; part of the chunks may have been written then. The
    /// same holds if it is dropped before it is done.
    fn write_chunks(&mut self, chunks: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + Send;
}

impl ChunkWrite for OwnedWriteHalf {
    async fn write_chunks(&mut self, chunks: Vec<Bytes>) -> io::Result<()> {
        write_chunks(self, chunks).await
    }
}

impl ChunkWrite for WriteHalf<'_> {
    async fn write_chunks(&mut self, chunks: Vec<Bytes>) -> io::Result<()> {
        write_chunks(self, chunks).await
    }
}

/// Writes chunks in order, many in one system call, without copying them together.
///
/// # Errors
/// When the stream fails; part of the chunks may have been written.
pub async fn write_chunks<W: AsyncWrite + Unpin>(
    stream: &mut W,
    chunks: Vec<Bytes>,
) -> io::Result<()> {
    let mut unsent = Unsent::new(chunks);
    while !unsent.is_empty() {
        let written = stream.write_vectored(&unsent.slices(usize::MAX)).await?;
        unsent.advance(written)?;
    }
    stream.flush().await
}

/// What is left to be written of some chunks. Each is let go of when it is written.
#[derive(Debug)]
pub struct Unsent {
    /// None is empty.
    chunks: VecDeque<Bytes>,
    /// Of all of them. It is asked for at each write, and an answer may have a chunk for each record.
    bytes: usize,
}

impl Unsent {
    /// All of these.
    #[must_use]
    pub fn new(mut chunks: Vec<Bytes>) -> Self {
        chunks.retain(|chunk| !chunk.is_empty());
        Self {
            bytes: chunks.iter().map(Bytes::len).sum(),
            chunks: chunks.into(),
        }
    }

    /// How many bytes are left.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Whether all is written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The chunks that are left.
    #[must_use]
    pub fn into_chunks(self) -> Vec<Bytes> {
        self.chunks.into()
    }

    /// What to hand to the next writev(2): the first chunks, cut off behind `bytes_max`.
    #[must_use]
    pub fn slices(&self, bytes_max: usize) -> Vec<IoSlice<'_>> {
        let mut room = bytes_max;
        let next = self.chunks.iter().take(SLICES_MAX).map_while(|chunk| {
            let len = chunk.len().min(room);
            room -= len;
            (len > 0).then(|| IoSlice::new(&chunk[..len]))
        });
        next.collect()
    }

    /// That call has written so many bytes.
    ///
    /// # Errors
    /// [`io::ErrorKind::WriteZero`] if it was none: the stream takes no more.
    pub fn advance(&mut self, mut written: usize) -> io::Result<()> {
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.bytes = self.bytes.saturating_sub(written);
        while let Some(chunk) = self.chunks.front_mut() {
            if chunk.len() > written {
                chunk.advance(written);
                break;
            }
            written -= chunk.len();
            self.chunks.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use highwater_record::{Budget, BufferPool};
    use tokio::io::{DuplexStream, duplex};

    use super::super::memory::{FIRST_BYTES, OTHERS_DIVISOR};
    use super::*;
    use crate::memory::reserve;

    impl BufferRead for DuplexStream {}

    const LIMITS: ReadLimits = ReadLimits {
        frame_bytes_max: 64,
        idle: Duration::from_secs(60),
        frame: Duration::from_secs(5),
    };

    fn memory() -> RequestMemory {
        RequestMemory::new(BufferPool::new(Budget::new(1 << 20), 4096), 0)
    }

    async fn read_all(bytes: &[u8]) -> (Vec<Vec<u8>>, Option<ReadError>) {
        let mut reader = FrameReader::new(bytes, memory(), LIMITS);
        let mut frames = Vec::new();
        loop {
            match reader.next().await {
                Ok(Some(frame)) => frames.push(frame.to_vec()),
                Ok(None) => return (frames, None),
                Err(error) => return (frames, Some(error)),
            }
        }
    }

    #[tokio::test]
    async fn frames_come_one_by_one() {
        let (frames, error) = read_all(b"\0\0\0\x02ab\0\0\0\0\0\0\0\x01c").await;
        assert_eq!(frames, [b"ab".to_vec(), b"".to_vec(), b"c".to_vec()]);
        assert!(error.is_none());
    }

    #[tokio::test]
    async fn lengths_are_not_believed() {
        let (_, error) = read_all(&[0xff; 4]).await;
        assert!(matches!(error, Some(ReadError::Negative { length: -1 })));
        let (_, error) = read_all(&[0x7f, 0xff, 0xff, 0xff]).await;
        assert!(matches!(error, Some(ReadError::TooLarge { limit: 64, .. })));
        let (_, error) = read_all(&[0, 0, 0, 65]).await;
        assert!(matches!(
            error,
            Some(ReadError::TooLarge { length: 65, .. })
        ));
    }

    #[tokio::test]
    async fn an_end_within_a_frame_is_an_error() {
        for bytes in [&b"\0\0"[..], b"\0\0\0\x02a"] {
            let (_, error) = read_all(bytes).await;
            assert!(matches!(error, Some(ReadError::Truncated)), "{error:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_half_frame_does_not_hold_the_reader_for_ever() {
        let (mut sender, stream) = duplex(64);
        let mut reader = FrameReader::new(stream, memory(), LIMITS);
        sender.write_all(b"\0\0\0\x02a").await.unwrap();
        assert!(matches!(reader.next().await, Err(ReadError::Slow(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_after_the_idle_time() {
        let (_sender, stream) = duplex(64);
        let mut reader = FrameReader::new(stream, memory(), LIMITS);
        assert!(matches!(reader.next().await, Err(ReadError::Idle(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_read_while_memory_is_exhausted() {
        let budget = Budget::new(1 << 16);
        let pool = BufferPool::new(budget.clone(), 4096);
        let held = budget.charge(1 << 16).unwrap();
        let memory = RequestMemory::new(pool, 0);
        let mut reader = FrameReader::new(&b"\0\0\0\x02ab"[..], memory, LIMITS);
        let mut next = Box::pin(reader.next());
        // Longer than a frame may take: it is not the sender who is slow.
        let waiting = timeout(2 * LIMITS.frame, &mut next).await;
        assert!(waiting.is_err(), "the budget is exhausted");
        drop(held);
        assert_eq!(next.await.unwrap().as_deref(), Some(&b"ab"[..]));
        assert!(reader.memory_waits() > 0);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_leave_memory_to_others() {
        let budget = Budget::new(8 << 20);
        let pool = BufferPool::new(budget.clone(), 4096);
        let held = budget.charge(7 << 20).unwrap();
        let memory = RequestMemory::new(pool.clone(), 0);
        let mut reader = FrameReader::new(&b"\0\0\0\x02ab"[..], memory, LIMITS);
        let mut next = Box::pin(reader.next());
        let waiting = timeout(Duration::from_secs(1), &mut next).await;
        assert!(waiting.is_err(), "the rest is not for clients");
        let for_a_peer = reserve(&pool, 512 << 10, 0, &Counter::default()).await;
        assert!(for_a_peer.is_ok(), "it is for peers");
        drop((for_a_peer, held));
        assert_eq!(next.await.unwrap().as_deref(), Some(&b"ab"[..]));
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_taken_for_what_has_come_not_for_what_is_claimed() {
        let limits = ReadLimits {
            frame_bytes_max: 16 << 20,
            ..LIMITS
        };
        let budget = Budget::new(64 << 20);
        let pool = BufferPool::new(budget.clone(), 4096);
        let (mut sender, stream) = duplex(1 << 20);
        let memory = RequestMemory::new(pool, 0);
        let mut reader = FrameReader::new(stream, memory, limits);
        let body: Vec<u8> = (0..=u8::MAX).cycle().take(3 << 20).collect();
        let send = async {
            let length = u32::try_from(body.len()).unwrap();
            sender.write_all(&length.to_be_bytes()).await.unwrap();
            sender.write_all(&body[..10]).await.unwrap();
            // The paused clock goes on when the reader has nothing left to do.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let before = budget.used();
            sender.write_all(&body[10..]).await.unwrap();
            before
        };
        let (frame, before) = tokio::join!(reader.next(), send);
        assert!((1..=2 * FIRST_BYTES).contains(&before), "{before}");
        assert!(frame.unwrap().unwrap()[..] == body[..]);
    }

    #[tokio::test(start_paused = true)]
    async fn part_of_a_frame_is_not_held_for_ever_while_memory_is_exhausted() {
        let limits = ReadLimits {
            frame_bytes_max: 16 << 20,
            ..LIMITS
        };
        let budget = Budget::new(1 << 20);
        let pool = BufferPool::new(budget.clone(), 4096);
        let others = budget.limit() / OTHERS_DIVISOR;
        let held = budget.charge((1 << 20) - others - FIRST_BYTES).unwrap();
        let mut bytes = (200_u32 << 10).to_be_bytes().to_vec();
        bytes.resize(LENGTH_BYTES + (200 << 10), 1);
        let memory = RequestMemory::new(pool, 0);
        let mut reader = FrameReader::new(&bytes[..], memory, limits);
        assert!(matches!(reader.next().await, Err(ReadError::Slow(_))));
        assert_eq!(budget.used(), held.bytes());
    }

    /// All come a piece at a time, as over a network, and a cache has half of the memory.
    async fn read_together(clients: usize, length: usize) {
        const CACHE_BYTES: usize = 16 << 20;
        let limits = ReadLimits {
            frame_bytes_max: length,
            frame: Duration::from_secs(60),
            ..LIMITS
        };
        let budget = Budget::new(2 * CACHE_BYTES);
        let _cache = budget.charge(CACHE_BYTES).unwrap();
        let memory = RequestMemory::new(BufferPool::new(budget, 4096), CACHE_BYTES);
        let mut frame = u32::try_from(length).unwrap().to_be_bytes().to_vec();
        frame.resize(LENGTH_BYTES + length, 1);
        let client = async |_| {
            let (mut sender, stream) = duplex(FIRST_BYTES);
            let mut reader = FrameReader::new(stream, memory.clone(), limits);
            let send = async {
                for piece in frame.chunks(FIRST_BYTES) {
                    sender.write_all(piece).await.unwrap();
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let read = async { assert_eq!(reader.next().await.unwrap().unwrap().len(), length) };
            tokio::join!(send, read);
        };
        join_all((0..clients).map(client)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn frames_that_begin_together_do_not_wait_for_one_another() {
        read_together(100, 1 << 20).await;
        read_together(1_000, 100_000).await;
    }

    #[tokio::test(start_paused = true)]
    async fn frames_that_need_all_there_is_are_read_one_after_the_other() {
        read_together(5, 6 << 20).await;
    }

    #[test]
    fn slices_end_within_a_chunk_or_behind_it_and_none_is_empty() {
        let unsent = Unsent::new(["ab", "cde", "f"].map(Bytes::from).to_vec());
        let lengths = |max| -> Vec<_> { unsent.slices(max).iter().map(|it| it.len()).collect() };
        assert_eq!(lengths(2), [2]);
        assert_eq!(lengths(4), [2, 2]);
        assert_eq!(lengths(usize::MAX), [2, 3, 1]);
    }

    #[tokio::test]
    async fn chunks_are_written_in_order_whatever_the_stream_takes() {
        let (mut stream, mut receiver) = duplex(3);
        let chunks: Vec<Bytes> = ["a", "", "bcdefg", "h"].map(Bytes::from).to_vec();
        let write = async {
            write_chunks(&mut stream, chunks).await.unwrap();
            drop(stream);
        };
        let mut read = Vec::new();
        let (_, result) = tokio::join!(write, receiver.read_to_end(&mut read));
        result.unwrap();
        assert_eq!(read, b"abcdefgh");
    }
}
