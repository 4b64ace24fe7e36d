//! The limits of a node that have no flags of their own.

use std::time::Duration;

/// Lower limit of [`Bounds::node_silence`]: it leaves time for three TCP retransmissions, after 0.2, 0.6 and
/// 1.4 s.
const MIN_NODE_SILENCE: Duration = Duration::from_secs(2);

/// Default limit of the connections of a port. The limit of open files is nearly always reached first.
const MAX_CONNECTIONS: usize = 1_000_000;

const MAX_LEADER_WAIT: Duration = Duration::from_millis(2_500);

/// Limits of connections, queues and waiting times. Every resource has a limit with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum number of open connections on the native port. Clients beyond it are refused, other nodes
    /// still connect.
    pub max_connections: usize,
    /// Maximum number of open connections on the HTTP port, some 20 KiB each. A further connection replaces
    /// an idle one. The process's limit of open files also limits both ports.
    pub max_http_connections: usize,
    /// Maximum number of open connections on the port for probes. It is separate, so that a busy API does not
    /// block probes.
    pub max_probe_connections: usize,
    /// Maximum number of unanswered requests of one native connection. Further ones stay unread in its
    /// socket.
    pub max_connection_requests: usize,
    /// Maximum size of the unsent answers of one native connection, in bytes. Beyond it answers are not
    /// encoded yet, and nothing more is read from the connection.
    pub max_connection_unsent_bytes: usize,
    /// Maximum number of watches of this node. An idle watch costs some 2 KiB.
    pub max_watches: usize,
    /// Maximum number of watches of one native connection.
    pub max_connection_watches: usize,
    /// Maximum size of the messages queued for one peer, in bytes. Beyond it the oldest are dropped,
    /// heartbeats first.
    pub max_peer_unsent_bytes: usize,
    /// Maximum size of a frame from a peer, in bytes.
    pub max_peer_frame_bytes: usize,
    /// Maximum number of pending requests of this node, over both protocols.
    pub max_pending_requests: usize,
    /// Maximum total size of the pending requests, in bytes. Further requests are refused as overload.
    pub max_pending_bytes: usize,
    /// Time limit for the handshake of a new connection.
    pub handshake_timeout: Duration,
    /// Time limit for the arrival of the body of an HTTP request.
    pub http_body_timeout: Duration,
    /// Timeout of client requests that name none.
    pub request_timeout: Duration,
    /// Time after which a connection to a node is closed if sent data stays unacknowledged. After a network
    /// partition the kernel would otherwise wait for minutes before it sends again.
    pub node_silence: Duration,
    /// Maximum time that a request waits for a leader.
    pub leader_wait: Duration,
    /// Time that a graceful shutdown waits for pending requests.
    pub shutdown_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            max_connections: MAX_CONNECTIONS,
            max_http_connections: MAX_CONNECTIONS,
            max_probe_connections: 64,
            max_connection_requests: 4096,
            max_connection_unsent_bytes: 4 << 20,
            max_watches: 100_000,
            max_connection_watches: 20_000,
            max_peer_unsent_bytes: 48 << 20,
            max_peer_frame_bytes: 64 << 20,
            max_pending_requests: 65_536,
            max_pending_bytes: 256 << 20,
            handshake_timeout: Duration::from_secs(5),
            http_body_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(5),
            node_silence: MIN_NODE_SILENCE,
            leader_wait: Duration::from_secs(1),
            shutdown_timeout: Duration::from_secs(2),
        }
    }
}

/// The time limits between nodes grow with the election timeout.
impl Bounds {
    pub(crate) fn new(request_timeout: Duration, election_timeout: Duration) -> Bounds {
        let mut bounds = Bounds {
            request_timeout,
            node_silence: MIN_NODE_SILENCE.max(election_timeout * 2),
            leader_wait: leader_wait(election_timeout),
            ..Bounds::default()
        };
        bounds.handshake_timeout = bounds.handshake_timeout.max(bounds.dial_timeout());
        bounds
    }

    /// The longest round trip with which a leader can be elected: the election timeout, but at least a second.
    fn slowest_round_trip(&self) -> Duration {
        self.node_silence / 2
    }

    /// Time limit for a connection to a node: the handshakes of TCP, of TLS and of the protocol.
    pub(crate) fn dial_timeout(&self) -> Duration {
        self.slowest_round_trip() * 3
    }

    /// Time limit for a connection to a node and one answer, on which this node depends.
    pub(crate) fn question_timeout(&self) -> Duration {
        self.dial_timeout() + self.slowest_round_trip()
    }

    /// Like [`Bounds::question_timeout`] for a report to a waiting operator, which can omit a member.
    pub(crate) fn survey_timeout(&self) -> Duration {
        self.slowest_round_trip() * 3 / 2
    }
}

/// Long enough for the usual election after a leader has failed silently, and shorter than the silence after
/// which clients regard a server as dead.
fn leader_wait(election_timeout: Duration) -> Duration {
    (election_timeout * 5 / 2).clamp(Bounds::default().leader_wait, MAX_LEADER_WAIT)
}
