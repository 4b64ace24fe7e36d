//! The settings of etcd for its ports that no flag of raftkv expresses.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_tls::EtcdRules;

use crate::config::{HostPort, Variables};

/// The bundles of authorities that Go looks for on Linux, in its order.
const SYSTEM_AUTHORITIES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Who can connect to the ports, and how.
#[derive(Clone, Debug, Default)]
pub(crate) struct EtcdPorts {
    /// The node stands in for etcd, so scripts expect etcd's pages at its peer port, and etcd's words in its log.
    pub(crate) is_of_etcd: bool,
    /// `--enable-grpc-gateway` is off.
    pub(crate) has_no_gateway: bool,
    pub(crate) clients: EtcdRules,
    pub(crate) peers: EtcdRules,
    /// Certificates to create unless they exist.
    pub(crate) self_signed: Vec<SelfSigned>,
    /// The authorities of the system, if no setting names one for peers or requires their certificates.
    pub(crate) system_for_peers: Option<PathBuf>,
    /// Addresses with TLS that also serve clients without it.
    pub(crate) also_plain: Vec<HostPort>,
    /// The entries of `--host-whitelist`, which requests without TLS have to name; empty: it is not set.
    pub(crate) plain_hosts: Vec<String>,
    /// Peers have only unix sockets. A TCP port in their place would admit all users of the machine.
    pub(crate) has_no_peer_port: bool,
}

/// A certificate of `--auto-tls` or `--peer-auto-tls`.
#[derive(Clone, Debug)]
pub(crate) struct SelfSigned {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) hosts: Vec<String>,
    pub(crate) lifetime: Duration,
}

impl EtcdPorts {
    /// Returns whether this local address is one of [`EtcdPorts::also_plain`].
    pub(crate) fn is_also_plain(&self, local: SocketAddr) -> bool {
        self.also_plain.iter().any(|address| {
            address.port == local.port()
                && (address.is_unspecified() || address.host.parse() == Ok(local.ip().to_canonical()))
        })
    }
}

/// The file with the authorities of the system; `None`: it has none.
pub(super) fn system_authorities(variables: &Variables) -> Option<PathBuf> {
    match variables.get(std::ffi::OsStr::new("SSL_CERT_FILE")) {
        Some(path) if !path.is_empty() => Some(path.into()),
        _ => SYSTEM_AUTHORITIES
            .map(Path::new)
            .into_iter()
            .find(|path| path.exists())
            .map(Path::to_owned),
    }
}
