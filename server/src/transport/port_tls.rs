//! Chooses the TLS of each port. Both share one certificate, unless nodes have their own or use no TLS.

use std::sync::Arc;

use raftkv_tls::{CertificateDer, ClientCertificates, Peers, ServerTls, TlsError, TlsFiles};

use super::{Exposure, Protection, Tls};
use crate::access::{AccessFile, NodeRule, Standing, Users};
use crate::config::{Config, NodeTrustFlags};
use crate::error::ServerError;
use crate::metrics::TlsStatistics;

/// TLS of the ports; `None`: plain connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct PortTls {
    /// TLS of the native port, and of connections to other nodes.
    pub(crate) nodes: Option<Arc<Tls>>,
    /// TLS of the HTTP port.
    pub(crate) clients: Option<Arc<Tls>>,
    needs_client_certificate: bool,
    /// The addresses that other machines can reach.
    pub(crate) exposure: Exposure,
}

impl PortTls {
    /// Reads the files.
    ///
    /// # Errors
    /// When the flags contradict each other, or a file can not be used.
    pub(crate) fn new(
        config: &Config,
        trust: &NodeTrustFlags,
        access: Option<&Arc<AccessFile>>,
        users: &Arc<Users>,
    ) -> Result<PortTls, ServerError> {
        trust.check(config)?;
        let reader = Reader { config, trust };
        let complete = |read: Option<(ServerTls, NodeRule)>| {
            let tls =
                read.map(|(node, rule)| Tls::new(node, rule, config, trust, access.cloned(), users.clone()));
            tls.transpose().map(|tls| tls.map(Arc::new))
        };
        let clients = complete(reader.of_clients()?)?;
        Ok(PortTls {
            nodes: match trust.has_separate_ports() {
                true => complete(reader.of_nodes()?)?,
                false => clients.clone(),
            },
            clients,
            needs_client_certificate: config
                .tls
                .as_ref()
                .is_some_and(|tls| tls.clients == ClientCertificates::Required),
            exposure: Exposure::default(),
        })
    }

    /// Protection of the native port.
    pub(crate) fn of_native_port(&self) -> Protection {
        match &self.nodes {
            None => Protection::None,
            Some(tls) if tls.node().needs_certificates() => Protection::Certificates,
            Some(_) => Protection::Encryption,
        }
    }

    /// Protection of an address of the HTTP port.
    pub(crate) fn of_http_port(&self, has_tls: bool) -> Protection {
        match (has_tls, self.needs_client_certificate) {
            (false, _) => Protection::None,
            (true, false) => Protection::Encryption,
            (true, true) => Protection::Certificates,
        }
    }

    /// TLS of the HTTP port, if it is not that of the native port.
    pub(crate) fn only_for_clients(&self) -> Option<&Arc<Tls>> {
        let is_shared = |clients| {
            self.nodes
                .as_ref()
                .is_some_and(|nodes| Arc::ptr_eq(nodes, clients))
        };
        self.clients.as_ref().filter(|clients| !is_shared(*clients))
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Tls>> {
        self.nodes.iter().chain(self.only_for_clients())
    }

    /// Returns whether the native port serves a client with this certificate. It must be no way around the checks
    /// of the HTTP port.
    pub(crate) fn admits_client(&self, chain: Option<&[CertificateDer<'static>]>) -> bool {
        let Some(clients) = self.only_for_clients() else {
            return true;
        };
        let Some((nodes, chain)) = self.nodes.as_ref().zip(chain) else {
            return !self.needs_client_certificate;
        };
        let is_node = nodes
            .node()
            .subject(chain)
            .is_some_and(|subject| nodes.standing(&subject) == Standing::Node);
        is_node || clients.node().still_accepts(chain)
    }

    /// Returns the periodic check of the files; see [`Tls::tend`].
    pub(crate) fn tender(&self) -> Option<impl FnMut() + Send + use<>> {
        let all: Vec<_> = self.all().cloned().collect();
        (!all.is_empty()).then_some(move || all.iter().for_each(|tls| tls.tend()))
    }

    /// Statistics of both ports together.
    pub(crate) fn statistics(&self) -> Option<TlsStatistics> {
        self.all()
            .map(|tls| tls.statistics())
            .reduce(|one, other| TlsStatistics {
                certificate_expires: one.certificate_expires.min(other.certificate_expires),
                refused: one.refused + other.refused,
            })
    }
}

/// Reads certificates, each with the rule that tells nodes from clients.
struct Reader<'a> {
    config: &'a Config,
    trust: &'a NodeTrustFlags,
}

type Read = Result<Option<(ServerTls, NodeRule)>, TlsError>;

impl Reader<'_> {
    fn of_clients(&self) -> Read {
        let Some(settings) = &self.config.tls else {
            return Ok(None);
        };
        let (files, clients) = (&settings.files, settings.clients);
        Ok(Some(match &self.trust.tls_peer_ca {
            _ if self.trust.has_separate_ports() => (
                self.read(files, clients, Peers::Absent)?,
                NodeRule::Names(Vec::new()),
            ),
            Some(path) => (
                self.read(files, clients, Peers::Separate(path.clone()))?,
                self.rule(NodeRule::Authority),
            ),
            None => (self.read_shared(files, clients)?, self.rule(NodeRule::Known)),
        }))
    }

    fn of_nodes(&self) -> Read {
        let trust = self.trust;
        if trust.tls_peer_cert.is_none() {
            return Ok(None);
        }
        let of_clients = self
            .config
            .tls
            .as_ref()
            .and_then(|tls| Some((tls.files.authorities.clone()?, tls.clients)));
        let files = |authorities| TlsFiles {
            certificate: trust.tls_peer_cert.clone(),
            key: trust.tls_peer_key.clone(),
            authorities,
            revoked: trust.tls_peer_crl.clone(),
        };
        let (authorities, clients, rule) = match (trust.tls_peer_ca.clone(), of_clients) {
            (Some(peers), Some((authorities, clients))) => {
                let read = self.read(&files(Some(authorities)), clients, Peers::Listed(peers.clone()));
                let tls = self.or_alone(read, &files(Some(peers)), clients)?;
                return Ok(Some((tls, self.rule(NodeRule::Known))));
            }
            (Some(peers), None) => (Some(peers), ClientCertificates::Required, NodeRule::Authority),
            (None, Some((authorities, clients))) => (Some(authorities), clients, NodeRule::Known),
            (None, None) => (None, ClientCertificates::Optional, NodeRule::Known),
        };
        Ok(Some((
            self.read_shared(&files(authorities), clients)?,
            self.rule(rule),
        )))
    }

    fn rule(&self, default: NodeRule) -> NodeRule {
        match &self.trust.tls_node_names[..] {
            [] => default,
            names => NodeRule::Names(names.iter().map(|name| name.trim().to_owned()).collect()),
        }
    }

    fn read(
        &self,
        files: &TlsFiles,
        clients: ClientCertificates,
        peers: Peers,
    ) -> Result<ServerTls, TlsError> {
        ServerTls::with_suites(files.clone(), clients, peers, self.trust.tls12_suites())
    }

    fn read_shared(&self, files: &TlsFiles, clients: ClientCertificates) -> Result<ServerTls, TlsError> {
        self.or_alone(self.read(files, clients, Peers::Shared), files, clients)
    }

    /// A node without `--peers` and `--join` can do with a certificate that suits only a server.
    fn or_alone(
        &self,
        read: Result<ServerTls, TlsError>,
        files: &TlsFiles,
        clients: ClientCertificates,
    ) -> Result<ServerTls, TlsError> {
        let is_alone = self.config.peers.is_empty() && self.config.join.is_none();
        match read {
            Err(reason @ TlsError::Unfit { .. }) if is_alone => self
                .read(files, clients, Peers::Absent)
                .inspect(|_| tracing::warn!(%reason, "this node works only as a cluster of one")),
            outcome => outcome,
        }
    }
}
