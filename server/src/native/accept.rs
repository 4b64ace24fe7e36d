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

use super::connection_limit::{ConnectionLimit, Slot};
use super::node_calls::NodeCalls;
use super::{client, peer};
use crate::access::Standing;
use crate::client::Client;
use crate::queues::{EventQueue, LocalEvents};
use crate::runtime::{Clients, Inbox, MemoryBudget, WatchRegistry};
use crate::transport::handshake::{self, HandshakeError, Port, Speaks};
use crate::transport::{
    FileBudget, FilePermit, NodeContext, PeerLinks, Trust, Tunnel, Tunnels, bad_request, credentials, socket,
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
    Socket(TcpStream),
    Tunnel(Tunnel, FilePermit),
}

/// Accepts connections until the node's thread ends. Clients share the budget `files` with those of the other
/// ports.
pub(crate) async fn accept(
    mut listeners: Vec<TcpListener>,
    tunnels: Arc<Tunnels>,
    files: FileBudget,
    shared: Rc<ListenerContext>,
) {
    let limit = ConnectionLimit::new(shared.context.bounds.max_connections, files.clone());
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
            accepted = accepted => accepted.map(|(stream, _)| Arrival::Socket(stream)),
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
        // At the connection limit the socket is closed unread.
        let Some(slot) = limit.take(std::time::Instant::now()) else {
            continue;
        };
        let name = slot.name();
        let shared = shared.clone();
        let task = tokio::task::spawn_local(async move {
            let (from, ended) = match arrival {
                Arrival::Socket(stream) => (stream.peer_addr().ok(), serve(stream, &slot, &shared).await),
                Arrival::Tunnel(tunnel, _file) => {
                    let from = tunnel.caller.address.map(|address| SocketAddr::new(address, 0));
                    (from, serve_tunnel(tunnel, from, &slot, &shared).await)
                }
            };
            if let Err(error) = ended {
                tracing::debug!(from = from.map(tracing::field::display), %error, "connection closed");
            }
        });
        limit.served_by(name, task.abort_handle());
    }
}

async fn serve(tcp: TcpStream, slot: &Slot, shared: &Rc<ListenerContext>) -> io::Result<()> {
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
    let receiving = handshake::receive((&stream, Port::Native), context, slot.open(), &credentials, &node);
    let received = tokio::time::timeout_at(deadline, receiving).await;
    let (speaks, incoming) = match received.unwrap_or(Err(HandshakeError::TooSlow)) {
        Ok(greeted) => greeted,
        Err(error) if handshake::is_http(&error) => return redirect_http(&stream, context).await,
        Err(error) => return Err(handshake::invalid(error)),
    };
    slot.greeted();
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
    slot: &Slot,
    shared: &Rc<ListenerContext>,
) -> io::Result<()> {
    let (context, stream) = (&shared.context, Stream::relayed(tunnel.socket, from)?);
    let node = shared.node_calls(Client::default(), context.bounds.request_timeout);
    let receiving = handshake::receive((&stream, Port::Http), context, slot.open(), &tunnel.caller, &node);
    let received = tokio::time::timeout(context.bounds.handshake_timeout, receiving).await;
    let received = received.unwrap_or(Err(HandshakeError::TooSlow));
    let (Speaks::Client(login), incoming) = received.map_err(handshake::invalid)? else {
        unreachable!("the handshake admits only clients at the HTTP port");
    };
    slot.greeted();
    client::serve(stream, incoming, Some(login), shared).await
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
