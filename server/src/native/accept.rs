//! Accepts native connections and starts their handshake.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use raftkv_tls::{HandshakeError as TlsFailure, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::node_calls::NodeCalls;
use super::{client, peer};
use crate::access::{Login, Standing};
use crate::client::Client;
use crate::queues::{EventQueue, LocalEvents};
use crate::runtime::{Clients, Inbox, MemoryBudget, WatchRegistry};
use crate::transport::handshake::{self, HandshakeError, Port, Speaks};
use crate::transport::{
    Claim, ConnectionLimit, FileBudget, FilePermit, NodeContext, PeerLinks, Place, SPARED, Trust, Tunnel,
    Tunnels, Usage, bad_request, credentials, socket,
};

/// Pause after a failed accept, which mostly means too many open files. An immediate retry would only use CPU
/// time.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Shared context of all native connections.
#[derive(Debug)]
pub(crate) struct ListenerContext {
    pub(crate) context: Rc<NodeContext>,
    pub(crate) clients: Rc<Clients>,
    pub(crate) local_events: Rc<LocalEvents>,
    pub(crate) event_queue: EventQueue,
    pub(crate) inbox: Rc<Inbox>,
    pub(crate) memory: MemoryBudget,
    pub(crate) peers: Rc<PeerLinks>,
    pub(crate) watches: Rc<WatchRegistry>,
}

impl ListenerContext {
    pub(super) fn node_calls(&self, client: Client, timeout: Duration) -> NodeCalls {
        let inbox = self.inbox.clone();
        NodeCalls {
            inbox,
            client,
            timeout,
        }
    }

    /// The task that replaces an exposed key of login tokens.
    pub(crate) fn key_renewal(&self) -> impl Future<Output = ()> + use<> {
        let node = self.node_calls(Client::default(), self.context.bounds.request_timeout);
        crate::access::renew_login_key(self.context.users.clone(), node)
    }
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

/// Accepts connections until the node's thread ends. Clients share the budget `files` with those of the other
/// ports.
pub(crate) async fn accept(
    mut listeners: Vec<TcpListener>,
    tunnels: Arc<Tunnels>,
    files: FileBudget,
    shared: Rc<ListenerContext>,
) {
    let limit = ConnectionLimit::new("native", shared.context.bounds.max_connections, files.clone());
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
        let (place, replaces, shared) = (slot.place().clone(), slot.replaces, shared.clone());
        let task = tokio::task::spawn_local(async move {
            let ended = match arrival {
                Arrival::Socket(stream, _) => serve(stream, slot.place(), &shared).await,
                Arrival::Tunnel(tunnel, _file) => serve_tunnel(tunnel, from, slot.place(), &shared).await,
            };
            if let Err(error) = ended {
                tracing::debug!(from = from.map(tracing::field::display), %error, "connection closed");
            }
        });
        place.served_by(task.abort_handle());
        if replaces {
            tokio::task::yield_now().await;
        }
    }
}

async fn serve(tcp: TcpStream, place: &Place, shared: &Rc<ListenerContext>) -> io::Result<()> {
    socket::configure(&tcp)?;
    let context = &shared.context;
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
    let node = shared.node_calls(Client::default(), context.bounds.request_timeout);
    let admits = |login: &Login| is_admitted(place, login);
    let receiving = handshake::receive((&stream, Port::Native), context, admits, &credentials, &node);
    let received = tokio::time::timeout_at(deadline, receiving).await;
    let (speaks, incoming) = match received.unwrap_or(Err(HandshakeError::TooSlow)) {
        Ok(greeted) => greeted,
        Err(error) if handshake::is_http(&error) => return redirect_http(&stream, context).await,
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
    let node = context
        .tls
        .as_ref()
        .zip(needed)
        .and_then(|(tls, needed)| Some((tls, tls.subject(&stream)?, needed)));
    let demoted = async {
        match node {
            Some((tls, subject, needed)) => tls.demoted(&subject, needed).await,
            None => std::future::pending().await,
        }
    };
    let served = async {
        match speaks {
            Speaks::Client(login) => client::serve(stream, incoming, Some(login), shared).await,
            Speaks::Forwarder => client::serve(stream, incoming, None, shared).await,
            Speaks::Peer(node) => peer::serve(stream, incoming, node, shared).await,
        }
    };
    tokio::select! {
        ended = served => ended,
        error = trust_lost => Err(error),
        error = client_trust_lost => Err(error),
        () = demoted => Err(io::Error::other("the certificate no longer identifies a node")),
    }
}

/// Serves a client of the HTTP port. That port ends the connection if the client's certificate is revoked.
async fn serve_tunnel(
    tunnel: Tunnel,
    from: Option<SocketAddr>,
    place: &Place,
    shared: &Rc<ListenerContext>,
) -> io::Result<()> {
    let (context, stream) = (&shared.context, Stream::relayed(tunnel.socket, from)?);
    let node = shared.node_calls(Client::default(), context.bounds.request_timeout);
    let admits = |login: &Login| is_admitted(&tunnel.place, login) && is_admitted(place, login);
    let receiving = handshake::receive((&stream, Port::Http), context, admits, &tunnel.caller, &node);
    let received = tokio::time::timeout(context.bounds.handshake_timeout, receiving).await;
    let received = received.unwrap_or(Err(HandshakeError::TooSlow));
    let (Speaks::Client(login), incoming) = received.map_err(handshake::invalid)? else {
        unreachable!("the handshake admits only clients at the HTTP port");
    };
    place.stay_in_use();
    client::serve(stream, incoming, Some(login), shared).await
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

async fn redirect_http(stream: &Stream, context: &NodeContext) -> io::Result<()> {
    let scheme = if context.ports.clients.is_some() {
        "https"
    } else {
        "http"
    };
    let hint = match &context.http {
        Some(http) => format!("the HTTP API is at {scheme}://{http}"),
        None => "this server has no HTTP API (start it with --http :8080)".to_owned(),
    };
    let answer = bad_request(&format!("this port speaks raftkv's native protocol; {hint}"));
    stream.write_all(answer.as_bytes()).await
}
