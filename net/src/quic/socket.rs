//! A UDP socket, and the memory that datagrams come into.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quinn_proto::{EcnCodepoint, Transmit};
use quinn_udp::{RecvMeta, UdpSocketState};
use tokio::io::Interest;

/// What one receive buffer holds, in bytes: the largest datagram, or as many small ones as the
/// kernel puts together (`UDP_GRO`).
const PACKET_BYTES: usize = 64 << 10;

/// How many buffers one system call may fill. What it brings is decrypted right after it, so more
/// than the second-level cache holds would be read from memory again.
const PACKETS: usize = 4;

/// How many buffers that are lent are looked at for one that came back.
const LENT_MAX: usize = 64;

/// How long those are kept after the last one was lent. They are up to 4 MiB, and quickly made again.
pub(super) const LENT_KEPT: Duration = Duration::from_secs(10);

/// What one system call sends, in bytes, less than the 64 KiB that IP takes with its headers.
const SEND_BYTES: usize = 65_000;

pub(super) struct Socket {
    io: tokio::net::UdpSocket,
    state: UdpSocketState,
    packets: Packets,
}

impl Socket {
    pub(super) fn new(socket: UdpSocket) -> io::Result<Socket> {
        Ok(Socket {
            state: UdpSocketState::new((&socket).into())?,
            io: tokio::net::UdpSocket::from_std(socket)?,
            packets: Packets::default(),
        })
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    /// Whether the network may cut datagrams up: then nobody can find out how large they may be.
    pub(super) fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    /// How many datagrams of so many bytes go into one system call.
    pub(super) fn segments(&self, datagram_bytes: u16) -> usize {
        let fit = SEND_BYTES / usize::from(datagram_bytes).max(1);
        fit.clamp(1, self.state.max_gso_segments())
    }

    /// Sends what `transmit` says of `contents`. What the network refuses is lost, as on any other
    /// way: QUIC sends again.
    pub(super) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        transmit: &Transmit,
        contents: &[u8],
    ) -> Poll<io::Result<()>> {
        let transmit = quinn_udp::Transmit {
            destination: transmit.destination,
            ecn: transmit.ecn.map(ecn_of_udp),
            contents: &contents[..transmit.size],
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        };
        loop {
            ready!(self.io.poll_send_ready(cx))?;
            let sent = self.io.try_io(Interest::WRITABLE, || {
                self.state.send((&self.io).into(), &transmit)
            });
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Hands what has come to `take`: of each buffer what is known, and one datagram or several.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        mut take: impl FnMut(&RecvMeta, BytesMut),
    ) -> Poll<io::Result<()>> {
        let mut metas = [RecvMeta::default(); PACKETS];
        self.packets.fill_up();
        let received = loop {
            ready!(self.io.poll_recv_ready(cx))?;
            let mut buffers = self.packets.free.iter_mut();
            let mut slices: [IoSliceMut<'_>; PACKETS] = std::array::from_fn(|_| {
                IoSliceMut::new(buffers.next().expect("there are as many as are asked for"))
            });
            let received = self.io.try_io(Interest::READABLE, || {
                self.state.recv((&self.io).into(), &mut slices, &mut metas)
            });
            match received {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // Somebody has answered a datagram of ours by ICMP: anybody could have.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                received => break received?,
            }
        };
        for (at, meta) in metas[..received].iter().enumerate() {
            take(meta, self.packets.take(now, at, meta.len));
        }
        Poll::Ready(Ok(()))
    }

    /// When [`expire`](Socket::expire) has something to do.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.packets.kept_until
    }

    /// Lets go of the buffers of a load that is over. Those that are still read go with their last reader.
    pub(super) fn expire(&mut self, now: Instant) {
        self.packets.expire(now);
    }
}

pub(super) fn ecn_of_quic(ecn: quinn_udp::EcnCodepoint) -> EcnCodepoint {
    match ecn {
        quinn_udp::EcnCodepoint::Ect0 => EcnCodepoint::Ect0,
        quinn_udp::EcnCodepoint::Ect1 => EcnCodepoint::Ect1,
        quinn_udp::EcnCodepoint::Ce => EcnCodepoint::Ce,
    }
}

fn ecn_of_udp(ecn: EcnCodepoint) -> quinn_udp::EcnCodepoint {
    match ecn {
        EcnCodepoint::Ect0 => quinn_udp::EcnCodepoint::Ect0,
        EcnCodepoint::Ect1 => quinn_udp::EcnCodepoint::Ect1,
        EcnCodepoint::Ce => quinn_udp::EcnCodepoint::Ce,
    }
}

/// Receive buffers. A full one goes on as it is, without a copy, and is used again once all who read
/// parts of it have let go; of one that is not even half full what came is copied out, or a few bytes
/// that nobody reads would keep all of it.
#[derive(Default)]
struct Packets {
    /// For the next system call. Those that were taken are empty until then.
    free: [BytesMut; PACKETS],
    /// An empty part of each buffer that is with its readers, the last one last.
    lent: Vec<BytesMut>,
    /// When those are forgotten, unless another is lent before.
    kept_until: Option<Instant>,
}

impl Packets {
    fn fill_up(&mut self) {
        for at in 0..PACKETS {
            if self.free[at].is_empty() {
                let packet = self.reclaim();
                self.free[at] = packet.unwrap_or_else(|| BytesMut::zeroed(PACKET_BYTES));
            }
        }
    }

    /// The last one that was lent and is back: the caches hold the most of it.
    fn reclaim(&mut self) -> Option<BytesMut> {
        let is_back = |packet: &mut BytesMut| packet.try_reclaim(PACKET_BYTES);
        let at = self.lent.iter_mut().rposition(is_back)?;
        let mut packet = self.lent.remove(at);
        #[expect(
            unsafe_code,
            reason = "zeros would cost half of the copy that is saved"
        )]
        // SAFETY: `try_reclaim` has made room for so many bytes in the allocation that there was: it
        // never makes another. That is of exactly this size and was filled with zeros (`fill_up`).
        unsafe {
            packet.set_len(PACKET_BYTES);
        }
        Some(packet)
    }

    /// The `len` bytes that have come into the buffer at `at`.
    fn take(&mut self, now: Instant, at: usize, len: usize) -> BytesMut {
        if len < PACKET_BYTES / 2 {
            return BytesMut::from(&self.free[at][..len]);
        }
        let mut packet = std::mem::take(&mut self.free[at]);
        if self.lent.len() == LENT_MAX {
            self.lent.remove(0);
        }
        let mut rest = packet.split_off(len);
        rest.clear();
        self.lent.push(rest);
        self.kept_until = Some(now + LENT_KEPT);
        packet
    }

    fn expire(&mut self, now: Instant) {
        if self.kept_until.take_if(|until| *until <= now).is_some() {
            self.lent.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_buffer_is_used_again_when_its_last_reader_is_gone() {
        let mut packets = Packets::default();
        packets.fill_up();
        packets.free[0][..3].copy_from_slice(b"old");
        let place = packets.free[0].as_ptr();
        let first = packets.take(Instant::now(), 0, PACKET_BYTES);
        let reader = first.freeze().slice(..3);
        packets.fill_up();
        assert!(packets.free.iter().all(|packet| packet.as_ptr() != place));
        assert_eq!(&reader[..], b"old");
        drop(reader);
        let _second = packets.take(Instant::now(), 1, PACKET_BYTES / 2);
        packets.fill_up();
        assert_eq!(packets.free[1].as_ptr(), place);
        assert_eq!(packets.free[1].len(), PACKET_BYTES);
    }

    #[test]
    fn a_few_bytes_do_not_keep_a_buffer() {
        let mut packets = Packets::default();
        packets.fill_up();
        let few = packets.take(Instant::now(), 0, 100);
        assert!(few.capacity() < PACKET_BYTES / 2);
        assert_eq!(packets.free[0].len(), PACKET_BYTES);
        assert!(packets.lent.is_empty());
    }

    #[test]
    fn of_those_who_keep_their_buffers_no_more_are_remembered_than_a_bound() {
        let mut packets = Packets::default();
        let mut kept = Vec::new();
        for _ in 0..LENT_MAX + 10 {
            packets.fill_up();
            kept.push(packets.take(Instant::now(), 0, PACKET_BYTES));
        }
        assert_eq!(packets.lent.len(), LENT_MAX);
    }

    #[test]
    fn buffers_are_kept_until_none_has_been_lent_for_a_while() {
        let mut packets = Packets::default();
        let begun = Instant::now();
        let later = begun + LENT_KEPT / 2;
        packets.fill_up();
        packets.take(begun, 0, PACKET_BYTES);
        packets.take(later, 1, PACKET_BYTES);
        packets.expire(begun + LENT_KEPT);
        assert_eq!(packets.lent.len(), 2);
        // Beats go on while a node rests.
        packets.take(begun + LENT_KEPT, 2, 100);
        packets.expire(later + LENT_KEPT);
        assert!(packets.lent.is_empty());
        assert_eq!(packets.kept_until, None);
    }
}
