//! The sections of a server's settings that connections read. `startup/settings.rs` has the others, and fills all.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, Limits, NodeName};
use raftkv_tls::{ClientCertificates, TlsFiles};

use super::endpoints::{self, Endpoint, Endpoints, first_tcp};
use super::{
    AskClients, Bounds, ConfigError, Flags, HostPort, LimitFlags, NodeTrustFlags, Proxies, TlsFlags, address,
    peers,
};

/// The addresses of this node and of others, and who can connect.
#[derive(Clone, Debug)]
pub(crate) struct NetworkSettings {
    pub(crate) endpoints: Endpoints,
    /// Address to announce to other nodes in place of the first of `--listen`.
    pub(crate) advertise: Option<HostPort>,
    /// The other nodes to bootstrap a cluster with, sorted by name.
    pub(crate) peers: Vec<(NodeName, Address)>,
    /// Further addresses at which members of its cluster are or were.
    pub(crate) contacts: Vec<Address>,
    /// Peer URLs for the member list; empty: they follow from the announced address.
    pub(crate) peer_urls: Vec<String>,
    /// A member announces the address that it has in its stored membership.
    pub(crate) keeps_address: bool,
    /// `None`: the node has no `--tls-cert`.
    pub(crate) tls: Option<TlsConfig>,
    pub(crate) trust: NodeTrustFlags,
    /// File of `--access`, with or without TLS.
    pub(crate) access_file: Option<PathBuf>,
}

impl NetworkSettings {
    /// # Errors
    /// When required flags are missing, or flags are malformed or contradict each other.
    pub(crate) fn new(flags: &Flags, name: &NodeName) -> Result<NetworkSettings, ConfigError> {
        let (trust, etcd, tls) = (&flags.node_trust, flags.etcd.as_ref(), tls(flags)?);
        let endpoints = Endpoints::from_flags(flags, name)?;
        let is_open =
            !trust.has_peer_tls(tls.is_some()) && !endpoints.listen.iter().all(HostPort::is_loopback);
        if flags.tls.access.is_some() && is_open && !trust.trusted_network {
            return Err(ConfigError::AccessWithoutAuthority);
        }
        if !endpoints.join.is_empty() && !flags.peers.is_empty() {
            return Err(ConfigError::JoinAndPeers);
        }
        let advertise = flags
            .advertise
            .as_deref()
            .map(|text| address::parse("--advertise", text));
        let (advertise, listen) = (advertise.transpose()?, endpoints.listen[0].clone());
        if let Some(address) = &advertise {
            endpoints::check_reachable("--advertise", address)?;
        }
        if advertise.is_none() && listen.is_unspecified() {
            return Err(ConfigError::UnreachableListen { listen });
        }
        let own = Address::from(advertise.as_ref().unwrap_or(&listen));
        Ok(NetworkSettings {
            endpoints,
            advertise,
            peers: peers::parse(&flags.peers, name, &own)?,
            contacts: Vec::new(),
            peer_urls: etcd.map(|etcd| etcd.peer_urls.clone()).unwrap_or_default(),
            keeps_address: etcd.is_some_and(|etcd| etcd.keeps_address),
            tls,
            trust: trust.clone(),
            access_file: flags.tls.access.clone(),
        })
    }

    /// The first address for other nodes and native clients.
    pub(crate) fn listen(&self) -> &HostPort {
        &self.endpoints.listen[0]
    }

    /// The first TCP address of the HTTP API.
    pub(crate) fn http(&self) -> Option<&HostPort> {
        first_tcp(&self.endpoints.http).and_then(Endpoint::tcp)
    }

    /// The address to announce to clients in place of [`NetworkSettings::http`].
    pub(crate) fn advertise_http(&self) -> Option<&HostPort> {
        let first = first_tcp(&self.endpoints.advertise_http).and_then(Endpoint::tcp);
        first.filter(|address| !address.is_unspecified())
    }

    /// The configured address for other nodes.
    pub(crate) fn own_address(&self) -> &HostPort {
        self.advertise.as_ref().unwrap_or(self.listen())
    }

    /// Returns whether the node has neither `--peers` nor `--join`.
    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_empty() && self.endpoints.join.is_empty()
    }
}

/// The certificates of `--tls-cert`.
#[derive(Clone, Debug)]
pub(crate) struct TlsConfig {
    /// Certificate and key of this node, and the trusted authorities.
    pub(crate) files: TlsFiles,
    /// Whether clients need a certificate; other nodes always do.
    pub(crate) clients: ClientCertificates,
}

fn tls(flags: &Flags) -> Result<Option<TlsConfig>, ConfigError> {
    let TlsFlags {
        tls_cert,
        tls_key,
        tls_ca,
        tls_crl,
        tls_client_certificates,
        ..
    } = &flags.tls;
    if tls_crl.is_some() && tls_ca.is_none() {
        return Err(ConfigError::ListWithoutAuthority);
    }
    let (certificate, key) = match (tls_cert, tls_key) {
        (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
        (None, None) if tls_ca.is_none() && tls_client_certificates.is_none() => return Ok(None),
        _ => return Err(ConfigError::HalfIdentity),
    };
    let has_others = !flags.peers.is_empty() || flags.join.is_some();
    let clients = match (tls_client_certificates, tls_ca) {
        (Some(AskClients::Required), None) => return Err(ConfigError::NoAuthority),
        (_, None) if has_others && !flags.node_trust.has_separate_ports() => {
            return Err(ConfigError::NoAuthorityForNodes);
        }
        (Some(AskClients::Optional), _) | (None, None) => ClientCertificates::Optional,
        (Some(AskClients::Required) | None, Some(_)) => ClientCertificates::Required,
    };
    let files = TlsFiles {
        certificate: Some(certificate),
        key: Some(key),
        authorities: tls_ca.clone(),
        revoked: tls_crl.clone(),
    };
    Ok(Some(TlsConfig { files, clients }))
}

/// What a node admits from its own clients, on all ports.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Default))]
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

impl RequestSettings {
    pub(crate) fn new(flags: &Flags) -> RequestSettings {
        let election_timeout = Duration::from_millis(flags.election_timeout_ms);
        RequestSettings {
            limits: Limits::default().for_values_of(flags.limits.max_request_bytes),
            flags: flags.limits,
            bounds: Bounds::new(Duration::from_millis(flags.request_timeout_ms), election_timeout),
            proxies: Arc::new(flags.proxies.clone()),
            etcd_metrics: flags.etcd.as_ref().map(|etcd| etcd.metrics),
            etcd_timeout: (!flags.sources.is_set("request-timeout-ms"))
                .then(|| Duration::from_secs(5) + 2 * election_timeout),
        }
    }
}

/// The values of etcd's `--metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdMetrics {
    Basic,
    /// Adds the histograms of the gRPC methods.
    Extensive,
}
