//! Connects to other nodes.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, ConnectionContext, Foreign, FrameError, NodeId, RejectionCode, Speaker};
use raftkv_tls::names::{FRESH_TIMEOUT, HeldName, NameCache, WhenRemoved};
use raftkv_tls::{HandshakeError as TlsFailure, RESOLUTION_TIMEOUT, Stream};
use tokio::net::TcpStream;

use super::arrival::Stray;
use super::handshake::{self, HandshakeError, Incoming, OTHER_RELEASE, REFUSAL_LOG_INTERVAL};
use super::last_time::LastTime;
use super::node_context::NodeContext;
use super::socket;
use super::tls::Trust;
use crate::metrics::PeerTraffic;

/// Limit for the resolver's first answer while clients wait. A later answer is used by the next attempt.
const URGENT_RESOLUTION_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens connections on behalf of one node.
#[derive(Debug)]
pub(crate) struct Dialer {
    context: Arc<NodeContext>,
    names: NameCache,
    last_refusal: LastTime,
    /// Counters that all connections to peers share.
    pub(super) traffic: Rc<RefCell<PeerTraffic>>,
}

/// A connection after its handshake.
#[derive(Debug)]
pub(super) struct Dialled {
    pub(super) stream: Rc<Stream>,
    /// The node that has answered, and the address to which the name was resolved.
    pub(super) node: NodeId,
    pub(super) resolved: SocketAddr,
    pub(super) incoming: Incoming,
    /// Properties that all answers on the connection share.
    pub(super) context: ConnectionContext,
    /// Trust in the other side's certificate.
    pub(super) trust: Trust,
    /// Protocol features that both sides support beyond the version.
    pub(super) features: u64,
}

impl Dialer {
    pub(crate) fn new(context: Arc<NodeContext>) -> Dialer {
        Dialer {
            context,
            names: NameCache::new(WhenRemoved::Keep),
            last_refusal: LastTime::default(),
            traffic: Rc::default(),
        }
    }

    pub(super) fn identity(&self) -> NodeId {
        self.context.identity
    }

    /// Keeps the last good answer for a host name while the result exists.
    pub(super) fn hold_name(&self, address: &Address) -> HeldName {
        self.names.hold(&address.0)
    }

    /// Connects to any node at the address. `arrival.rs` decides whether the connection stays.
    pub(super) async fn dial_peer(&self, address: &Address) -> Result<Dialled, HandshakeError> {
        self.dial(address, None, Speaker::Peer, RESOLUTION_TIMEOUT).await
    }

    pub(super) async fn dial_forwarder(
        &self,
        address: &Address,
        intended: Option<NodeId>,
    ) -> Result<Dialled, HandshakeError> {
        self.dial(address, intended, Speaker::Forwarder, URGENT_RESOLUTION_TIMEOUT)
            .await
    }

    /// Notes that a connection has ended because of the node that it reached.
    pub(super) fn strayed(&self, address: &Address, resolved: SocketAddr, stray: Stray) {
        self.names.pass_over(&address.0, resolved);
        self.log_failure(address, &stray.into());
    }

    async fn dial(
        &self,
        address: &Address,
        intended: Option<NodeId>,
        speaker: Speaker,
        resolution_timeout: Duration,
    ) -> Result<Dialled, HandshakeError> {
        let fresh_timeout = FRESH_TIMEOUT.min(resolution_timeout);
        let addresses = self.names.resolve(&address.0, resolution_timeout, fresh_timeout);
        let addresses = addresses.await.map_err(HandshakeError::Name)?;
        let mut accepted_at = None;
        let connect = async {
            // Only the TCP connections compete. If two of them sent a handshake, the end of the slower one
            // would look to the other node like the death of this one.
            let tcp = addresses.race(TcpStream::connect).await?;
            let resolved = *accepted_at.insert(tcp.peer_addr()?);
            socket::configure(&tcp)?;
            crate::system::expect_reader(&tcp, self.context.bounds.node_silence)?;
            let trust = Trust::begin(self.context.tls.as_ref());
            let stream = match &self.context.tls {
                None => Stream::from(tcp),
                Some(tls) => tls.dial(tcp, address).await?,
            };
            let (welcome, incoming) = handshake::greet(&stream, &self.context, speaker).await?;
            let reached = welcome.node;
            if let Some(intended) = intended.filter(|intended| *intended != reached) {
                return Err(Stray::OtherNode { intended, reached }.into());
            }
            Ok(Dialled {
                stream: Rc::new(stream),
                node: reached,
                resolved,
                incoming,
                context: ConnectionContext::from(&welcome),
                trust,
                features: welcome.features,
            })
        };
        let dialled = tokio::time::timeout(self.context.bounds.dial_timeout(), connect).await;
        let dialled = dialled.unwrap_or(Err(HandshakeError::TooSlow));
        if let (Err(_), Some(wrong)) = (&dialled, accepted_at) {
            self.names.pass_over(&address.0, wrong);
        }
        dialled
    }

    /// Logs a failed attempt. A refusal needs the operator; a node that is down is logged at debug level
    /// only.
    pub(super) fn log_failure(&self, address: &Address, error: &HandshakeError) {
        match error {
            HandshakeError::Rejected(rejection) if rejection.code == RejectionCode::UnsupportedVersion => {
                self.warn(address, &rejection.message, OTHER_RELEASE);
            }
            HandshakeError::Rejected(rejection) if !is_passing(rejection.code) => {
                self.warn(
                    address,
                    rejection,
                    "another node refuses connections of this node",
                );
            }
            HandshakeError::Stray(stray @ Stray::OtherNode { .. }) => {
                self.warn(
                    address,
                    stray,
                    "another node answers at the address of a member; resolving its name again",
                );
            }
            // A successor calls its predecessor, whose address is its own.
            HandshakeError::Stray(stray @ Stray::SameIdentity) if *address != self.context.address => {
                self.warn(address, stray, "no other node answers at the address of a peer");
            }
            HandshakeError::Name(error) => {
                self.warn(address, error, "failed to resolve the host name of another node");
            }
            HandshakeError::Tls(tls @ (TlsFailure::Tls(_) | TlsFailure::Name(_))) => {
                self.warn(address, tls, "failed to connect to another node with TLS");
            }
            HandshakeError::Frame(foreign @ FrameError::Foreign(Foreign::Tls)) => {
                self.warn(
                    address,
                    foreign,
                    "failed to connect to another node, which requires TLS",
                );
            }
            other => tracing::debug!(%address, reason = %other, "failed to connect to another node"),
        }
    }

    /// Limits the rate of warnings, because attempts repeat every other second.
    fn warn(&self, address: &Address, reason: &dyn std::fmt::Display, what: &'static str) {
        if self.last_refusal.is_due(REFUSAL_LOG_INTERVAL) {
            tracing::warn!(%address, %reason, "{what}");
        }
    }
}

/// Is the reason for the refusal temporary?
fn is_passing(code: RejectionCode) -> bool {
    matches!(
        code,
        RejectionCode::ShuttingDown | RejectionCode::TooManyConnections
    )
}
