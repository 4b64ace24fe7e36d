//! The sections of a server's settings that connections read. `startup/settings.rs` has the others, and fills all.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, Limits, NodeName};

use super::endpoints::Endpoints;
use super::{Bounds, HostPort, LimitFlags, NodeTrustFlags, Proxies, TlsConfig};

/// The addresses of this node and of others, and who can connect. [`Config`](super::Config) explains the fields that
/// it has too.
#[derive(Clone, Debug)]
pub(crate) struct NetworkSettings {
    pub(crate) listen: HostPort,
    pub(crate) http: Option<HostPort>,
    pub(crate) probes: Option<HostPort>,
    pub(crate) advertise: Option<HostPort>,
    pub(crate) advertise_http: Option<HostPort>,
    pub(crate) peers: Vec<(NodeName, Address)>,
    /// The lists of addresses. An embedded server has only that of `join`.
    pub(crate) endpoints: Endpoints,
    /// Further addresses at which members of its cluster are or were.
    pub(crate) contacts: Vec<Address>,
    /// Peer URLs for the member list; empty: they follow from the announced address.
    pub(crate) peer_urls: Vec<String>,
    /// A member announces the address that it has in its stored membership.
    pub(crate) keeps_address: bool,
    pub(crate) tls: Option<TlsConfig>,
    pub(crate) trust: NodeTrustFlags,
    /// File of `--access`, with or without TLS.
    pub(crate) access_file: Option<PathBuf>,
}

impl NetworkSettings {
    /// The configured address for other nodes.
    pub(crate) fn own_address(&self) -> &HostPort {
        self.advertise.as_ref().unwrap_or(&self.listen)
    }

    /// Returns whether the node has neither `--peers` nor `--join`.
    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_empty() && self.endpoints.join.is_empty()
    }
}

/// What a node admits from its own clients, on all ports.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestSettings {
    /// The size limits, raised as far as `--max-request-bytes` needs.
    pub(crate) limits: Limits,
    pub(crate) flags: LimitFlags,
    pub(crate) bounds: Bounds,
    pub(crate) proxies: Arc<Proxies>,
    /// `None`: the node was not started as etcd.
    pub(crate) etcd_metrics: Option<EtcdMetrics>,
    /// Time-out of the etcd API; `None`: the operator has set one for all protocols.
    pub(crate) etcd_timeout: Option<Duration>,
}

/// The values of etcd's `--metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdMetrics {
    Basic,
    /// Adds the histograms of the gRPC methods.
    Extensive,
}
