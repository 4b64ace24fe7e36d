//! Accepts native connections and starts their handshake.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use raftkv_tls::internal::Detached;
use raftkv_tls::{HandshakeError as TlsFailure, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::client::{self, Greeted};
use super::http_request;
use super::peer::PeerArrival;
use crate::access::{Login, Standing};
use crate::queues::Turns;
use crate::runtime::{MemoryBudget, NodeHandle, Stop, when_woken};
use crate::transport::handshake::{self, HandshakeError, Port, Speaks};
use crate::transport::{
    Claim, ConnectionLimit, FileBudget, FilePermit, NodeContext, Place, SPARED, Slot, Trust, Tunnel, Usage,
    credentials, socket,
};

/// Pause after a failed accept, which mostly means too many open files. An immediate retry would only use CPU
/// time.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Shared context of all native connections.
#[derive(Debug)]
pub(crate) struct ListenerContext {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) node: NodeHandle,
    pub(crate) memory: MemoryBudget,
    /// The way to the node thread, for the connections of peers.
    pub(crate) peers: mpsc::UnboundedSender<PeerArrival>,
}

/// A new connection.
enum Arrival {
    Socket(TcpStream, SocketAddr),
    Tunnel(Tunnel, FilePermit),
}

/// A connection whose handshake has begun at this time. It counts as idle, so silent ones do not block others.
#[derive(Debug)]
struct Greeting(std::time::Instant);

impl Usage for Greeting {
    fn idle_time(&self, now: std::time::Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.0)).filter(|time| *time >= SPARED)
    }
}

/// Accepts connections until the event loop ends. Clients share the budget `files` with those of the other
/// ports. `last_answers` waits for the connections.
pub(crate) async fn accept(
    mut listeners: Vec<TcpListener>,
    files: FileBudget,
    last_answers: Stop,
    shared: Arc<ListenerContext>,
) {
    let limit = ConnectionLimit::new("native", shared.context.bounds.max_connections, files.clone());
    let (tunnels, mut end) = (
        shared.node.state().tunnels.clone(),
        shared.node.state().end.guard(),
    );
    let (mut turns, greeting_time) = (
        Turns::default(),
        socket::greeting_time(shared.context.tls.is_some()),
    );
    loop {
        // The listeners take turns, so that a busy one does not starve the others.
        if !listeners.is_empty() {
            listeners.rotate_left(1);
        }
        let accepted = poll_fn(|context| {
            let mut polls = listeners.iter().map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let accepted = tokio::select! {
            accepted = accepted => accepted.map(|(stream, from)| Arrival::Socket(stream, from)),
            // The permit is for the other end of the socket pair.
            tunnel = tunnels.next() => Ok(Arrival::Tunnel(tunnel, files.take_over())),
            () = end.begun() => return,
        };
        let arrival = match accepted {
            Ok(arrival) => arrival,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let from = match &arrival {
            Arrival::Socket(_, from) => Some(*from),
            Arrival::Tunnel(tunnel, _) => tunnel.caller.address.map(|address| SocketAddr::new(address, 0)),
        };
        let now = std::time::Instant::now();
        let Some(slot) = limit.take(from.map(|from| from.ip()), Arc::new(Greeting(now)), now) else {
            continue;
        };
        let (place, replaces) = (slot.place().clone(), slot.replaces);
        let (shared, last_answers) = (shared.clone(), last_answers.clone());
        let task = tokio::spawn(async move {
            // The handshake is boxed, so that the state of a connection is small and lies close together.
            let (greeted, _file) = match arrival {
                Arrival::Socket(stream, _) => (Box::pin(greet(stream, slot, &shared)).await, None),
                Arrival::Tunnel(tunnel, file) => (
                    Box::pin(greet_tunnel(tunnel, from, slot, &shared)).await,
                    Some(file),
                ),
            };
            note_end(
                from,
                match greeted {
                    Ok(Some(client)) => {
                        let _waited_for = last_answers.guard();
                        client::serve(client, &shared).await
                    }
                    other => other.map(drop),
                },
            );
        });
        place.served_by(task.abort_handle());
        if replaces {
            tokio::task::yield_now().await;
        }
        turns.count(greeting_time).await;
    }
}

pub(super) fn note_end(from: Option<SocketAddr>, ended: io::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(from = from.map(tracing::field::display), %error, "connection closed");
    }
}

/// Shakes hands. Returns `None` for a peer, which it passes to the node thread.
async fn greet(tcp: TcpStream, slot: Slot, shared: &ListenerContext) -> io::Result<Option<Greeted>> {
    socket::configure(&tcp)?;
    let (context, place) = (&shared.context, slot.place());
    let deadline = Instant::now() + context.bounds.handshake_timeout;
    let trust = Trust::begin(context.tls.as_ref());
    let client_trust = Trust::begin(context.ports.only_for_clients());
    let accepted = tokio::time::timeout_at(deadline, accept_within(tcp, context)).await;
    let stream = accepted
        .unwrap_or(Err(HandshakeError::TooSlow))
        .map_err(handshake::invalid)?;
    let (presented, from) = (stream.peer_certificates(), stream.tcp().peer_addr().ok());
    let credentials = credentials(
        (context.access.as_ref(), &context.users),
        context.tls.as_deref(),
        presented.as_deref(),
        from,
    );
    let (node, had_cluster) = (
        shared.node.with_timeout(context.bounds.request_timeout),
        context.cluster().is_some(),
    );
    let admits = |login: &Login| is_admitted(place, login);
    let receiving = handshake::receive((&stream, Port::Native), context, admits, &credentials, &node);
    let received = tokio::time::timeout_at(deadline, receiving).await;
    let (speaks, incoming) = match received.unwrap_or(Err(HandshakeError::TooSlow)) {
        Ok(greeted) => greeted,
        Err(HandshakeError::Http(received)) => {
            let answer = http_request::answer(&stream, received, shared);
            return tokio::time::timeout_at(deadline, answer).await?.map(|()| None);
        }
        Err(error) => return Err(handshake::invalid(error)),
    };
    match speaks {
        Speaks::Client(_) => place.stay_in_use(),
        Speaks::Forwarder | Speaks::Peer(_) => place.belong_to_node(),
    }
    let is_node = credentials
        .credentials
        .certificate
        .as_ref()
        .is_some_and(|certificate| certificate.is_node);
    let is_client = matches!(speaks, Speaks::Client(_)) && !is_node;
    let client_trust_lost = client_trust.lost(presented.clone().filter(|_| is_client));
    let trust_lost = trust.lost(presented);
    let needed = match speaks {
        Speaks::Client(_) => None,
        Speaks::Forwarder => Some(Standing::Node),
        Speaks::Peer(_) => Some(Standing::Peer),
    };
    let node = (context.tls.clone().zip(needed))
        .and_then(|(tls, needed)| Some((tls.subject(&stream)?, tls, needed)));
    let distrust = async move {
        let demoted = async {
            match node {
                Some((subject, tls, needed)) => tls.demoted(&subject, needed).await,
                None => std::future::pending().await,
            }
        };
        let reasons = pin!(async {
            tokio::select! {
                error = trust_lost => error,
                error = client_trust_lost => error,
                () = demoted => io::Error::other("the certificate no longer identifies a node"),
            }
        });
        when_woken(reasons).await
    }
    .boxed();
    let login = match speaks {
        Speaks::Client(login) => Some(login),
        Speaks::Forwarder => None,
        Speaks::Peer(node) => {
            let arrival = PeerArrival {
                stream: Detached::of(stream)?,
                incoming,
                node,
                distrust,
                slot,
            };
            let sent = shared.peers.send(arrival);
            return sent
                .map(|()| None)
                .map_err(|_| io::Error::other("the node has stopped"));
        }
    };
    Ok(Some(Greeted {
        stream,
        incoming,
        login,
        had_cluster,
        distrust,
        slot,
    }))
}

/// Greets a client of the HTTP port. That port ends the connection if the client's certificate is revoked.
async fn greet_tunnel(
    tunnel: Tunnel,
    from: Option<SocketAddr>,
    slot: Slot,
    shared: &ListenerContext,
) -> io::Result<Option<Greeted>> {
    let place = slot.place();
    let (context, stream) = (&shared.context, Stream::relayed(tunnel.socket, from)?);
    let (node, had_cluster) = (
        shared.node.with_timeout(context.bounds.request_timeout),
        context.cluster().is_some(),
    );
    let admits = |login: &Login| is_admitted(&tunnel.place, login) && is_admitted(place, login);
    let receiving = handshake::receive((&stream, Port::Http), context, admits, &tunnel.caller, &node);
    let received = tokio::time::timeout(context.bounds.handshake_timeout, receiving).await;
    let received = received.unwrap_or(Err(HandshakeError::TooSlow));
    let (Speaks::Client(login), incoming) = received.map_err(handshake::invalid)? else {
        unreachable!("the handshake admits only clients at the HTTP port");
    };
    place.stay_in_use();
    Ok(Some(Greeted {
        stream,
        incoming,
        login: Some(login),
        had_cluster,
        distrust: std::future::pending().boxed(),
        slot,
    }))
}

fn is_admitted(place: &Place, login: &Login) -> bool {
    place.claim(login.caller(), Some(login)) != Claim::Refused
}

/// Performs the TLS handshake if TLS is enabled.
async fn accept_within(tcp: TcpStream, context: &NodeContext) -> Result<Stream, HandshakeError> {
    match &context.tls {
        None => Ok(Stream::from(tcp)),
        Some(tls) => {
            let from = tcp.peer_addr().ok();
            let accepted = tls.node().accept(tcp).await;
            if let Err(error @ TlsFailure::Tls(_)) = &accepted {
                tls.note_refused(from, error);
            }
            Ok(accepted?)
        }
    }
}
