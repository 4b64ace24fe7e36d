//! Flags that select the certificates of nodes and refine TLS.

use std::path::PathBuf;
use std::sync::Arc;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{ArgAction, Args, ValueEnum};
use raftkv_tls::Checks;

use super::endpoints::Endpoints;
use super::{ConfigError, EtcdPorts, NetworkSettings};

/// Certificates that identify nodes. The default is those of members and joining nodes.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "TLS")]
pub(crate) struct NodeTrustFlags {
    /// Certificate authorities that sign only nodes (PEM), including --tls-peer-cert or else --tls-cert.
    /// Certificates of --tls-ca are then never nodes.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_peer_ca: Option<PathBuf>,

    /// Common names in the certificates of all nodes, separated by commas; a final * matches any ending.
    /// Default: the certificates of members and joining nodes
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(crate) tls_node_names: Vec<String>,

    /// Separate certificate for the port of --listen and for connections to other nodes (PEM). --tls-cert then
    /// serves only --http, where no certificate has the rights of a node.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_peer_cert: Option<PathBuf>,

    /// Private key of --tls-peer-cert (PEM).
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_peer_key: Option<PathBuf>,

    /// Certificate revocation lists for the port of --tls-peer-cert (PEM), one for each authority.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_peer_crl: Option<PathBuf>,

    /// With off, --tls-cert serves only --http, and the port of --listen has no TLS. Default: on
    #[arg(long, value_enum, value_name = "SWITCH")]
    pub(crate) tls_peers: Option<Switch>,

    /// Whether the common name of a client's certificate is its user name. Default: on
    #[arg(long, value_enum, value_name = "SWITCH")]
    pub(crate) tls_certificate_users: Option<Switch>,

    /// Lowest version of TLS at --http. The port of --listen always uses 1.3. Default: 1.2
    #[arg(long, value_enum, value_name = "VERSION")]
    pub(crate) tls_min_version: Option<TlsVersion>,

    /// Cipher suites of TLS 1.2 to allow at --http, by their IANA names and separated by commas. Default: those
    /// with ECDHE and AES-GCM or ChaCha20, which are all that raftkv has
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(crate) tls_cipher_suites: Vec<String>,

    /// Trust everybody who can reach this node. Without this flag, an address of --listen or --http beyond loopback
    /// needs TLS, and also required client certificates, --access or the users of `kvctl auth setup`. As a variable
    /// or in the file, its value is true or false.
    #[arg(
        long,
        value_name = "BOOL",
        action = ArgAction::Set,
        value_parser = BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_value_t = false,
        default_missing_value = "true",
        hide_possible_values = true
    )]
    pub(crate) trusted_network: bool,

    /// Further rules of `server etcd`; `None`: the program runs with its own flags.
    #[arg(skip)]
    pub(crate) etcd: Option<Arc<EtcdPorts>>,
}

/// Value of a flag that turns something on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TlsVersion {
    #[value(name = "1.2")]
    V1_2,
    #[value(name = "1.3")]
    V1_3,
}

impl NodeTrustFlags {
    /// Returns whether `--tls-cert` is only for the HTTP port.
    pub(crate) fn has_separate_ports(&self) -> bool {
        self.tls_peer_cert.is_some() || self.tls_peers == Some(Switch::Off)
    }

    /// Returns whether the native port uses TLS. `has_certificate`: `--tls-cert` is set.
    pub(crate) fn has_peer_tls(&self, has_certificate: bool) -> bool {
        self.tls_peer_cert.is_some() || (has_certificate && !self.has_separate_ports())
    }

    /// The allowed cipher suites of TLS 1.2; `None`: all.
    pub(crate) fn tls12_suites(&self) -> Option<Vec<String>> {
        match self.tls_min_version {
            Some(TlsVersion::V1_3) => Some(Vec::new()),
            Some(TlsVersion::V1_2) | None => {
                Some(self.tls_cipher_suites.clone()).filter(|list| !list.is_empty())
            }
        }
    }

    /// Refuses flags that would have no effect, and nodes that could not check each other.
    pub(crate) fn check(&self, network: &NetworkSettings) -> Result<(), ConfigError> {
        let has_own = self.tls_peer_cert.is_some();
        let has_peer_tls = self.has_peer_tls(network.tls.is_some());
        let refines_clients = self.tls12_suites().is_some() || self.tls_certificate_users.is_some();
        if has_own != self.tls_peer_key.is_some()
            || (self.tls_peer_crl.is_some() && !has_own)
            || self
                .tls_peers
                .is_some_and(|switch| (switch == Switch::On) != has_peer_tls)
            || (refines_clients && network.tls.is_none())
        {
            return Err(ConfigError::HalfIdentity);
        }
        let of_clients = network
            .tls
            .as_ref()
            .is_some_and(|tls| tls.files.authorities.is_some());
        let Endpoints { http, probes, .. } = &network.endpoints;
        let is_http_plain = !http.is_empty()
            && http.iter().all(|endpoint| endpoint.has_tls == Some(false))
            && probes.iter().all(|endpoint| endpoint.has_tls != Some(true));
        if of_clients && is_http_plain && !has_peer_tls {
            return Err(ConfigError::UnusedAuthority);
        }
        let has_authority = has_peer_tls && (of_clients || (has_own && self.tls_peer_ca.is_some()));
        let needs_none = self
            .etcd
            .as_ref()
            .is_some_and(|etcd| etcd.peers.checks == Checks::None || etcd.system_for_peers.is_some());
        let needs_authority = self.tls_peer_ca.is_some()
            || !self.tls_node_names.is_empty()
            || self.tls_peer_crl.is_some()
            || (has_own && !network.is_alone() && !needs_none);
        match needs_authority && !has_authority {
            true => Err(ConfigError::NoAuthorityForNodes),
            false => Ok(()),
        }
    }
}
