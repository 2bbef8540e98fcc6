//! The acceptor's side: greets those with lower ids, hears the calls of higher ones, and refuses everybody else.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::events::PeerEvent;
use super::handshake::{self, Hello, RefusalReason};
use super::link::Link;
use super::session::{self, LaneStream};
use super::transport::{Connection, Goodbye, Incoming, Lost, Receiver, Sender};
use super::{INCOMING_MAX, Session, Shared};
use crate::identity::NodeIdentity;

/// How long a newcomer has for TLS and its handshake.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

/// With fewer places left, a newcomer must first prove that its address is its own.
const PROOF_BELOW: usize = INCOMING_MAX / 2;

/// Of what a transport says so many characters are told: it may quote a stranger.
const DETAIL_CHARS_MAX: usize = 200;

/// Why a newcomer has not become a lane.
enum Parting {
    /// As a dialer does that has waited for too long, or hears this node's call. Nobody has done wrong.
    HungUp,
    Refused(RefusalReason, Option<String>),
}

impl Parting {
    /// Its connection is lost, which is refused for `reason` unless it has hung up.
    fn of(lost: &Lost, reason: RefusalReason) -> Parting {
        let detail = || lost.text.chars().take(DETAIL_CHARS_MAX).collect();
        match lost.is_hang_up {
            true => Parting::HungUp,
            false => Parting::Refused(reason, Some(detail())),
        }
    }
}

impl From<RefusalReason> for Parting {
    fn from(reason: RefusalReason) -> Parting {
        Parting::Refused(reason, None)
    }
}

/// Greets newcomers until the endpoint is closed.
pub(super) async fn accept_all(shared: Arc<Shared>) {
    let places = Arc::new(Semaphore::new(INCOMING_MAX));
    // Who is still being greeted when the endpoint is closed, is dropped with it.
    let mut greetings = JoinSet::new();
    while let Some(incoming) = shared.endpoint.accept().await {
        // Its panic, if one had any, was told where it happened.
        while greetings.try_join_next().is_some() {}
        let Ok(place) = places.clone().try_acquire_owned() else {
            refuse(&shared, incoming.address(), RefusalReason::Busy, None);
            incoming.turn_away();
            continue;
        };
        let crowded = places.available_permits() < PROOF_BELOW;
        let proven = if crowded {
            incoming.prove_address()
        } else {
            Some(incoming)
        };
        let Some(incoming) = proven else { continue };
        let shared = shared.clone();
        greetings.spawn(async move {
            greet_in_time(&shared, incoming).await;
            drop(place);
        });
    }
}

async fn greet_in_time(shared: &Arc<Shared>, incoming: Incoming) {
    let address = incoming.address();
    let greeted = timeout(GREETING_TIMEOUT, greet(shared, incoming)).await;
    match greeted.unwrap_or(Err(RefusalReason::Timeout.into())) {
        Ok(()) => {}
        Err(Parting::HungUp) => tracing::debug!(%address, "a newcomer has hung up"),
        Err(Parting::Refused(reason, detail)) => refuse(shared, address, reason, detail),
    }
}

fn refuse(shared: &Shared, address: SocketAddr, reason: RefusalReason, detail: Option<String>) {
    shared.counters.refuse(reason);
    tracing::debug!(%address, %reason, "peer connection refused");
    let refused = PeerEvent::Refused {
        address,
        reason,
        detail,
    };
    shared.queue.push_notice(refused);
}

/// Takes a newcomer from its first packet to a lane of a session.
async fn greet(shared: &Arc<Shared>, incoming: Incoming) -> Result<(), Parting> {
    let tls = shared.tls();
    let accepted = incoming.accept(&tls).await;
    let mut connection = accepted.map_err(|lost| Parting::of(&lost, RefusalReason::Tls))?;
    match take_lane(shared, &mut connection).await {
        Ok(None) => {
            connection.close(Goodbye::SessionEnded).await;
            Ok(())
        }
        Ok(Some(taken)) => {
            taken.begin_when_whole(shared, connection);
            Ok(())
        }
        Err(parting) => {
            if let Parting::Refused(reason, _) = parting {
                connection.close(Goodbye::Refused(reason)).await;
            }
            Err(parting)
        }
    }
}

/// A lane that has been greeted and answered.
struct Taken {
    link: Arc<Link>,
    hello: Hello,
    send: Sender,
    receive: Receiver,
}

/// Nothing if it was a call.
async fn take_lane(
    shared: &Arc<Shared>,
    connection: &mut Connection,
) -> Result<Option<Taken>, Parting> {
    let identity = connection.identity().map_err(|_| RefusalReason::NotANode)?;
    if identity.cluster != shared.identity.cluster {
        return Err(RefusalReason::OtherCluster.into());
    }
    let link = shared
        .link(identity.node)
        .ok_or(RefusalReason::UnknownNode)?;
    shared.check_member(&identity, &link.peer)?;
    let (mut send, mut receive) = connection.accept_stream().await.map_err(no_handshake)?;
    let hello = handshake::read(&mut receive)
        .await
        .map_err(no_handshake)?
        .ok_or(RefusalReason::Malformed)?;
    let version = check_hello(shared, &hello, &identity)?;
    if hello.is_call() {
        link.calls.notify_one();
        return Ok(None);
    }
    link.take_lane(&hello)?;
    connection.set_lane(hello.lane);
    answer(shared, &hello, version, &mut send).await?;
    Ok(Some(Taken {
        link,
        hello,
        send,
        receive,
    }))
}

/// Why there was a goodbye in place of a handshake.
fn no_handshake(lost: Lost) -> Parting {
    match lost.refusal {
        Some(reason @ RefusalReason::OtherTransport) => reason.into(),
        _ => Parting::of(&lost, RefusalReason::Malformed),
    }
}

/// The version to speak with whoever says `hello` and has shown `identity`.
fn check_hello(
    shared: &Shared,
    hello: &Hello,
    identity: &NodeIdentity,
) -> Result<u16, RefusalReason> {
    let version = hello.common_version().ok_or(RefusalReason::Version)?;
    if hello.cluster != shared.identity.cluster {
        return Err(RefusalReason::OtherCluster);
    }
    if (hello.from.node, hello.from.incarnation) != (identity.node, identity.incarnation) {
        return Err(RefusalReason::NotTheSender);
    }
    let own = shared.life();
    let meant = hello.to_incarnation.unwrap_or(own.incarnation);
    if (hello.to, meant) != (own.node, own.incarnation) {
        return Err(RefusalReason::NotTheReceiver);
    }
    if hello.from.node >= own.node && !hello.is_call() {
        return Err(RefusalReason::WrongDirection);
    }
    if !hello.session.is_of(hello.from.boot) {
        return Err(RefusalReason::Malformed);
    }
    Ok(version)
}

async fn answer(
    shared: &Shared,
    hello: &Hello,
    version: u16,
    send: &mut Sender,
) -> Result<(), Parting> {
    let answer = Hello {
        version_min: version,
        version_max: version,
        cluster: shared.identity.cluster,
        from: shared.life(),
        to: hello.from.node,
        to_incarnation: Some(hello.from.incarnation),
        session: hello.session,
        lane: hello.lane,
    };
    let written = send.write_all(&mut [Bytes::from(answer.encode())]).await;
    written.map_err(|lost| Parting::of(&lost, RefusalReason::Malformed))
}

impl Taken {
    /// Puts the lane in place; the last one of the three begins the session.
    fn begin_when_whole(self, shared: &Arc<Shared>, connection: Connection) {
        let Taken {
            link,
            hello,
            send,
            receive,
        } = self;
        let stream = LaneStream {
            connection,
            send,
            receive,
        };
        if let Some(lanes) = link.put_lane(&hello, stream) {
            let session = Session {
                number: hello.session,
                dialer: hello.from,
                acceptor: shared.life(),
            };
            link.spawn(session::run(shared.clone(), link.clone(), session, lanes));
        }
    }
}
