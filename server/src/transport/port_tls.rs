//! Chooses the TLS of each port. Both share one certificate, unless nodes have their own or use no TLS.

use std::sync::Arc;

use raftkv_tls::{
    CertificateDer, Checks, ClientCertificates, EtcdRules, Peers, ServerTls, TlsError, TlsFiles,
};

use super::{Exposure, Protection, Tls, self_signed};
use crate::access::{AccessFile, NodeRule, Standing, Users};
use crate::config::{ConfigError, EtcdPorts, NetworkSettings};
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
    /// The rules of `server etcd`, or rules without effect.
    pub(crate) etcd: Arc<EtcdPorts>,
}

impl PortTls {
    /// Reads the files, after it has created the self-signed ones.
    ///
    /// # Errors
    /// When the flags contradict each other, or a file can not be used.
    pub(crate) fn new(
        network: &NetworkSettings,
        access: Option<&Arc<AccessFile>>,
        users: &Arc<Users>,
    ) -> Result<PortTls, ServerError> {
        let trust = &network.trust;
        trust.check(network)?;
        let etcd = trust.etcd.clone().unwrap_or_default();
        etcd.self_signed.iter().try_for_each(self_signed::provide)?;
        let reader = |rules: &EtcdRules| Reader {
            network,
            etcd: trust.etcd.as_ref().map(|_| rules.clone()),
        };
        let complete = |read: Option<(ServerTls, NodeRule)>| {
            let tls = read.map(|(node, rule)| Tls::new(node, rule, network, access.cloned(), users.clone()));
            tls.transpose().map(|tls| tls.map(Arc::new))
        };
        let clients = complete(reader(&etcd.clients).of_clients()?)?;
        let nodes = match trust.has_separate_ports() {
            true => complete(reader(&etcd.peers).of_nodes()?)?,
            false => clients.clone(),
        };
        if let Some(tls) = &nodes {
            check_nodes(tls, network)?;
        }
        Ok(PortTls {
            nodes,
            clients,
            needs_client_certificate: network
                .tls
                .as_ref()
                .is_some_and(|tls| tls.clients == ClientCertificates::Required),
            exposure: Exposure::default(),
            etcd,
        })
    }

    /// Protection of the native port.
    pub(crate) fn of_native_port(&self) -> Protection {
        match &self.nodes {
            None => Protection::None,
            Some(tls) if !tls.checks_nodes() => Protection::None,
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
                reload_failed: one.reload_failed || other.reload_failed,
            })
    }
}

/// Reports the settings of etcd that leave the native port open, or exclude this node.
fn check_nodes(tls: &Tls, network: &NetworkSettings) -> Result<(), ConfigError> {
    if !tls.checks_nodes() {
        if network.access_file.is_some() && !network.trust.trusted_network {
            return Err(ConfigError::AccessWithoutAuthority);
        }
        tracing::warn!(
            "as in etcd, peers need no certificate, so everybody who reaches their port can act as a node: to \
             require one, set --peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
        );
    }
    if !tls.node().allows_itself() {
        tracing::warn!(
            "the certificate of this node is revoked, or --peer-cert-allowed-cn or --peer-cert-allowed-hostname \
             excludes it: members with the same settings refuse it"
        );
    }
    Ok(())
}

/// Reads certificates, each with the rule that tells nodes from clients.
struct Reader<'a> {
    network: &'a NetworkSettings,
    /// The rules of etcd for the port.
    etcd: Option<EtcdRules>,
}

type Read = Result<Option<(ServerTls, NodeRule)>, TlsError>;

impl Reader<'_> {
    fn of_clients(&self) -> Read {
        let Some(settings) = &self.network.tls else {
            return Ok(None);
        };
        let (files, clients) = (&settings.files, settings.clients);
        Ok(Some(match &self.network.trust.tls_peer_ca {
            _ if self.network.trust.has_separate_ports() => (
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
        let trust = &self.network.trust;
        if trust.tls_peer_cert.is_none() {
            return Ok(None);
        }
        let of_clients = self
            .network
            .tls
            .as_ref()
            .and_then(|tls| Some((tls.files.authorities.clone()?, tls.clients)));
        let files = |authorities| TlsFiles {
            certificate: trust.tls_peer_cert.clone(),
            key: trust.tls_peer_key.clone(),
            authorities,
            revoked: trust.tls_peer_crl.clone(),
        };
        if self
            .etcd
            .as_ref()
            .is_some_and(|rules| rules.checks == Checks::None)
        {
            let tls = self.read(&files(None), ClientCertificates::Optional, Peers::Absent)?;
            return Ok(Some((tls, NodeRule::Authority)));
        }
        if let Some(system) = trust.etcd.as_ref().and_then(|etcd| etcd.system_for_peers.clone()) {
            // The authority of clients comes first: unlike that of the system, it keeps strangers out.
            let suits = |(authorities, clients)| {
                self.read(&files(Some(authorities)), clients, Peers::Shared)
                    .is_ok()
            };
            if !of_clients.clone().is_some_and(suits) {
                match self.read_public(&files(Some(system))) {
                    Ok(tls) => return Ok(Some((tls, NodeRule::Authority))),
                    Err(error) if of_clients.is_none() && !self.network.is_alone() => return Err(error),
                    Err(_) => {}
                }
            }
        }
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
        match &self.network.trust.tls_node_names[..] {
            [] if self.etcd.as_ref().is_some_and(|rules| !rules.nodes.are_all()) => NodeRule::Authority,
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
        ServerTls::with_rules(
            files.clone(),
            clients,
            peers,
            self.network.trust.tls12_suites(),
            self.etcd.clone(),
        )
    }

    /// Reads a certificate of the system's authorities. etcd then checks only the node that it dials.
    fn read_public(&self, files: &TlsFiles) -> Result<ServerTls, TlsError> {
        let mut rules = self.etcd.clone().unwrap_or_default();
        rules.checks = Checks::Listener;
        ServerTls::with_rules(
            files.clone(),
            ClientCertificates::Optional,
            Peers::Shared,
            None,
            Some(rules),
        )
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
        match read {
            Err(reason @ TlsError::Unfit { .. }) if self.network.is_alone() => self
                .read(files, clients, Peers::Absent)
                .inspect(|_| tracing::warn!(%reason, "this node works only as a cluster of one")),
            outcome => outcome,
        }
    }
}
