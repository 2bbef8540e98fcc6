//! What every TCP connection is set to, whoever speaks on it.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use socket2::{SockRef, Socket};

/// Turns Nagle's algorithm off, since frames are whole when they are written; and on loopback pacing, too.
///
/// Where BBR is the system's congestion control, a timer spaces the segments of each connection. Loopback has no
/// queue that this would spare, and the timers take a quarter of what a byte costs (`docs/performance/readers.md`, "Readers
/// that catch up"). Any other path keeps what its administrator has chosen.
///
/// # Errors
/// Those of setsockopt(2), if it is no TCP socket.
pub fn tune_tcp(stream: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // One that was reset has no peer, and says so to whoever uses it.
    let peer = socket.peer_addr().ok().and_then(|peer| peer.as_socket());
    if peer.is_some_and(is_loopback) {
        stop_pacing(&socket);
    }
    socket.set_tcp_nodelay(true)
}

/// Also as a listener for both families names it.
fn is_loopback(peer: SocketAddr) -> bool {
    peer.ip().to_canonical().is_loopback()
}

/// Reno is in every kernel and allowed to everybody (tcp(7)). Where a sandbox refuses it, bytes cost more.
#[cfg(target_os = "linux")]
fn stop_pacing(socket: &Socket) {
    if let Err(error) = socket.set_tcp_congestion(b"reno") {
        tracing::debug!(%error, "the congestion control of a local connection stays");
    }
}

#[cfg(not(target_os = "linux"))]
fn stop_pacing(_: &Socket) {}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn both_ends_of_a_local_connection_are_not_paced() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        for stream in [dialled, listener.accept().unwrap().0] {
            tune_tcp(&stream).unwrap();
            assert!(stream.nodelay().unwrap());
            let name = SockRef::from(&stream).tcp_congestion().unwrap();
            assert!(name.starts_with(b"reno"), "{}", name.escape_ascii());
        }
    }

    #[test]
    fn only_loopback_is_local() {
        let is_local = |peer: &str| is_loopback(peer.parse().unwrap());
        assert!(["127.0.0.2:1", "[::1]:1", "[::ffff:127.0.0.1]:1"].map(is_local) == [true; 3]);
        assert!(["10.0.0.1:1", "[fe80::1]:1", "[::ffff:10.0.0.1]:1"].map(is_local) == [false; 3]);
    }
}
