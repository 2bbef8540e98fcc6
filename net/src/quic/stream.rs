//! The two halves of a stream. What is written is not copied, what is read are pieces of packets.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use highwater_record::BufferMut;
use quinn_proto::{ConnectionError, FinishError, StreamId, VarInt, Written};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::Connection;

/// The sending half. Dropped, it ends after what was written.
#[derive(Debug)]
pub(crate) struct SendStream {
    connection: Connection,
    id: StreamId,
}

/// The receiving half. Dropped before its end, it tells the other end that nobody listens.
#[derive(Debug)]
pub(crate) struct RecvStream {
    connection: Connection,
    id: StreamId,
    /// How it has ended: whole, or given up by the other end. QUIC has forgotten it then.
    end: Option<Result<(), VarInt>>,
}

/// Nothing can be written any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("the other end does not listen any more: error {0}")]
    Stopped(VarInt),
    #[error("the stream has been ended here")]
    Ended,
    #[error(transparent)]
    Lost(#[from] ConnectionError),
}

/// Nothing can be read any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the other end has given the stream up: error {0}")]
    Reset(VarInt),
    #[error(transparent)]
    Lost(#[from] ConnectionError),
}

impl From<WriteError> for io::Error {
    fn from(error: WriteError) -> io::Error {
        let kind = match error {
            WriteError::Stopped(_) => io::ErrorKind::ConnectionReset,
            WriteError::Ended | WriteError::Lost(_) => io::ErrorKind::NotConnected,
        };
        io::Error::new(kind, error)
    }
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> io::Error {
        let kind = match error {
            ReadError::Reset(_) => io::ErrorKind::ConnectionReset,
            ReadError::Lost(_) => io::ErrorKind::NotConnected,
        };
        io::Error::new(kind, error)
    }
}

impl SendStream {
    pub(super) fn new(connection: Connection, id: StreamId) -> SendStream {
        SendStream { connection, id }
    }

    /// Takes some of the chunks, at least one byte. Nothing is taken if this is dropped before it is
    /// done.
    pub(crate) async fn write_chunks(
        &mut self,
        chunks: &mut [Bytes],
    ) -> Result<Written, WriteError> {
        poll_fn(|cx| self.poll_write_chunks(cx, chunks)).await
    }

    /// Takes all of the chunks.
    pub(crate) async fn write_all_chunks(
        &mut self,
        chunks: &mut [Bytes],
    ) -> Result<(), WriteError> {
        let mut rest = chunks;
        while !rest.is_empty() {
            let written = self.write_chunks(rest).await?;
            rest = &mut rest[written.chunks..];
        }
        Ok(())
    }

    fn poll_write_chunks(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        self.connection.act(|entry| {
            if let Some(error) = &entry.lost {
                return (Poll::Ready(Err(error.clone().into())), false);
            }
            let error = match entry.quic.send_stream(self.id).write_chunks(chunks) {
                Ok(written) => return (Poll::Ready(Ok(written)), true),
                Err(quinn_proto::WriteError::Blocked) => {
                    entry.writers.insert(self.id, cx.waker().clone());
                    return (Poll::Pending, false);
                }
                Err(quinn_proto::WriteError::Stopped(code)) => WriteError::Stopped(code),
                Err(quinn_proto::WriteError::ClosedStream) => WriteError::Ended,
            };
            (Poll::Ready(Err(error)), false)
        })
    }

    /// Says that nothing more will come, after what was written. No error if the other end has
    /// stopped listening before.
    pub(crate) fn finish(&mut self) -> Result<(), WriteError> {
        let finished = self
            .connection
            .with(|entry| entry.quic.send_stream(self.id).finish());
        match finished {
            Ok(()) | Err(FinishError::Stopped(_)) => Ok(()),
            Err(FinishError::ClosedStream) => Err(WriteError::Ended),
        }
    }

    /// Gives the stream up: what was not sent yet never will be.
    pub(crate) fn reset(self, code: VarInt) {
        self.connection.with(|entry| {
            // Otherwise there is nothing left to give up.
            let _ = entry.quic.send_stream(self.id).reset(code);
        });
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        self.connection.with(|entry| {
            entry.writers.remove(&self.id);
            if entry.lost.is_some() {
                return;
            }
            let mut stream = entry.quic.send_stream(self.id);
            if let Err(FinishError::Stopped(code)) = stream.finish() {
                // QUIC keeps it until one of both is said.
                let _ = stream.reset(code);
            }
        });
    }
}

/// Copies; [`SendStream::write_chunks`] does not.
impl AsyncWrite for SendStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut chunks = [Bytes::copy_from_slice(bytes)];
        let written = ready!(self.poll_write_chunks(cx, &mut chunks))?;
        Poll::Ready(Ok(written.bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.finish().map_err(io::Error::from))
    }
}

impl RecvStream {
    pub(super) fn new(connection: Connection, id: StreamId) -> RecvStream {
        RecvStream {
            connection,
            id,
            end: None,
        }
    }

    /// Fills `chunks` with the next pieces of the stream, at least one, and says how many; nothing at
    /// its end. Nothing is lost if this is dropped before it is done.
    pub(crate) async fn read_chunks(
        &mut self,
        chunks: &mut [Bytes],
    ) -> Result<Option<usize>, ReadError> {
        let mut filled = 0;
        poll_fn(|cx| {
            self.poll_take(cx, usize::MAX, |piece| {
                chunks[filled] = piece;
                filled += 1;
                match filled < chunks.len() {
                    true => usize::MAX,
                    false => 0,
                }
            })
        })
        .await?;
        Ok(Some(filled).filter(|filled| *filled > 0))
    }

    /// Appends what has come to `buffer`, summed, and says how much: at least a byte and at most
    /// `bytes_max`; none at the stream's end.
    pub(crate) async fn read_summed(
        &mut self,
        buffer: &mut BufferMut,
        bytes_max: usize,
    ) -> Result<usize, ReadError> {
        let mut read = 0;
        poll_fn(|cx| {
            self.poll_take(cx, bytes_max, |piece| {
                buffer.extend_summed(&piece);
                read += piece.len();
                bytes_max - read
            })
        })
        .await?;
        Ok(read)
    }

    /// What may come before it was read, in bytes, on all streams of the connection.
    pub(crate) fn set_receive_window(&self, bytes: u32) {
        self.connection
            .with(|entry| entry.quic.set_receive_window(bytes.into()));
    }

    /// Hands the next pieces to `take`, as long as that has room for more: for `room` bytes at first,
    /// then for as many as it says. None at the end of the stream.
    fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        mut room: usize,
        mut take: impl FnMut(Bytes) -> usize,
    ) -> Poll<Result<(), ReadError>> {
        if let Some(end) = self.end {
            return Poll::Ready(end.map_err(ReadError::Reset));
        }
        let (id, end) = (self.id, &mut self.end);
        self.connection.act(|entry| {
            let mut stream = entry.quic.recv_stream(id);
            let Ok(mut chunks) = stream.read(true) else {
                *end = Some(Ok(()));
                return (Poll::Ready(Ok(())), false);
            };
            let mut has_taken = false;
            while room > 0 && end.is_none() {
                match chunks.next(room) {
                    Ok(Some(chunk)) => {
                        has_taken = true;
                        room = take(chunk.bytes);
                    }
                    Ok(None) => *end = Some(Ok(())),
                    Err(quinn_proto::ReadError::Reset(code)) => *end = Some(Err(code)),
                    Err(quinn_proto::ReadError::Blocked) => break,
                }
            }
            let has_credit = chunks.finalize().should_transmit();
            let taken = match (&end, &entry.lost) {
                _ if has_taken => Poll::Ready(Ok(())),
                (Some(end), _) => Poll::Ready(end.map_err(ReadError::Reset)),
                (None, Some(error)) => Poll::Ready(Err(error.clone().into())),
                (None, None) => {
                    entry.readers.insert(id, cx.waker().clone());
                    Poll::Pending
                }
            };
            (taken, has_credit)
        })
    }

    /// Tells the other end to stop, and why. What it has sent is dropped.
    pub(crate) fn stop(mut self, code: VarInt) {
        self.stop_with(code);
        self.end = Some(Ok(()));
    }

    fn stop_with(&self, code: VarInt) {
        self.connection.with(|entry| {
            entry.readers.remove(&self.id);
            if entry.lost.is_none() {
                // Otherwise it has just come to its end.
                let _ = entry.quic.recv_stream(self.id).stop(code);
            }
        });
    }
}

impl Drop for RecvStream {
    fn drop(&mut self) {
        if self.end.is_none() {
            self.stop_with(VarInt::from_u32(0));
        }
    }
}

/// Copies; [`RecvStream::read_chunks`] does not.
impl AsyncRead for RecvStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let room = buffer.remaining();
        let taken = self.poll_take(cx, room, |piece| {
            buffer.put_slice(&piece);
            buffer.remaining()
        });
        taken.map_err(io::Error::from)
    }
}
