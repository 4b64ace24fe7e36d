//! TLS configuration of nodes and clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::TcpStream;

use crate::authorities::{NodeAuthorities, leaf_and_between};
use crate::etcd_rules::{AnyServer, Checks, EtcdRules, Filter, Filtered};
use crate::files::{Identity, Material, Sources};
use crate::holder::{NodeUse, Signer, Subject, excludes_servers, is_for_both_ends};
use crate::provider::{WithStandIns, certified_key, provider, with_tls12_suites};
use crate::reload::{Reload, Reloading};
use crate::{HandshakeError, Stream, TlsError, TlsFiles};

/// Requirement for client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Every connection needs a certificate signed by the authorities.
    Required,
    /// Clients without a certificate are accepted as anonymous. Other nodes must always present one.
    Optional,
}

/// Signer of the certificates of other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peers {
    /// The authorities that also sign clients.
    Shared,
    /// The authorities in this file, which sign no clients.
    Separate(PathBuf),
    /// There are no other nodes, so any server certificate suits this one.
    Absent,
    /// The authorities in this file, which may sign clients too. [`Subject::signer`] tells whether they do, by
    /// the present content of the files.
    Listed(PathBuf),
}

/// TLS configuration of a node. It uses one certificate to accept connections and to dial other nodes.
/// Rebuilt when the files change.
#[derive(Debug)]
pub struct ServerTls {
    reloading: Reloading<Node>,
}

#[derive(Debug)]
struct Node {
    accept: Arc<ServerConfig>,
    accept_http: Arc<ServerConfig>,
    /// Configuration for dialling other nodes; `None`: without authorities, no node can be trusted.
    dial: Option<Arc<ClientConfig>>,
    authorities: Option<NodeAuthorities>,
    /// Verifier of client certificates; `None`: clients are not asked for one.
    judge: Option<Arc<dyn ClientCertVerifier>>,
    own: Subject,
    /// Holder of the separate certificate for dialling.
    dialler: Option<Subject>,
    /// Selects among the certificates that `authorities` have signed.
    filter: Filter,
    checks: Checks,
    expires: SystemTime,
}

impl ServerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// If a file cannot be used, if the certificate is missing, or if client certificates are required but no
    /// authority is configured.
    pub fn new(files: TlsFiles, clients: ClientCertificates) -> Result<ServerTls, TlsError> {
        ServerTls::with_peers(files, clients, Peers::Shared)
    }

    /// Like [`ServerTls::new`], with a choice of the authorities of nodes.
    ///
    /// # Errors
    /// As for [`ServerTls::new`].
    pub fn with_peers(
        files: TlsFiles,
        clients: ClientCertificates,
        peers: Peers,
    ) -> Result<ServerTls, TlsError> {
        ServerTls::with_suites(files, clients, peers, None)
    }

    /// Like [`ServerTls::with_peers`]. HTTP connections with TLS 1.2 use only the cipher suites with these IANA
    /// names; `None`: all. Without any that is implemented, they need TLS 1.3.
    ///
    /// # Errors
    /// As for [`ServerTls::new`].
    pub fn with_suites(
        files: TlsFiles,
        clients: ClientCertificates,
        peers: Peers,
        tls12_suites: Option<Vec<String>>,
    ) -> Result<ServerTls, TlsError> {
        ServerTls::with_rules(files, clients, peers, tls12_suites, None)
    }

    /// Like [`ServerTls::with_suites`], with the rules of etcd if there are any.
    ///
    /// # Errors
    /// As for [`ServerTls::new`], and if only TLS 1.2 is allowed, but none of its cipher suites.
    pub fn with_rules(
        files: TlsFiles,
        clients: ClientCertificates,
        peers: Peers,
        tls12_suites: Option<Vec<String>>,
        rules: Option<EtcdRules>,
    ) -> Result<ServerTls, TlsError> {
        let http = tls12_suites.map_or_else(provider, |names| with_tls12_suites(&names));
        let node_authorities = match &peers {
            Peers::Separate(path) | Peers::Listed(path) => Some(path.clone()),
            Peers::Shared | Peers::Absent => None,
        };
        if clients == ClientCertificates::Required && files.authorities.is_none() {
            return Err(TlsError::NoAuthority);
        }
        let sources = Sources {
            files,
            dialling: rules.as_ref().and_then(|rules| rules.dialling.clone()),
            node_authorities,
            allows_rollback: rules.is_some(),
        };
        Ok(ServerTls {
            reloading: Reloading::new(sources, move |files, read| {
                node(files, read, clients, &peers, &http, rules.as_ref())
            })?,
        })
    }

    /// Checks at most once a second whether the files have changed, and reads them again if so.
    pub fn look(&self) -> Reload {
        self.reloading.look(Instant::now())
    }

    /// Returns whether this node's certificate covers the host of `address` (`host:port`), so that clients of
    /// that address accept it.
    #[must_use]
    pub fn names(&self, address: &str) -> bool {
        self.reloading.current().own.covers(address)
    }

    /// Holder of the certificate with which this node dials others.
    #[must_use]
    pub fn own_subject(&self) -> Subject {
        let node = self.reloading.current();
        node.dialler.as_ref().unwrap_or(&node.own).clone()
    }

    /// The ends of a connection between nodes that prove their identity.
    #[must_use]
    pub fn checks(&self) -> Checks {
        self.reloading.current().checks
    }

    /// Returns whether the [`EtcdRules`] let the certificate with which this node dials be that of a node.
    #[must_use]
    pub fn allows_itself(&self) -> bool {
        let certificate = self.own_subject().certificate;
        self.reloading.current().filter.check(&certificate, &[]).is_ok()
    }

    /// Holder of a chain that a handshake has accepted; `None`: the chain is empty.
    #[must_use]
    pub fn subject(&self, chain: &[CertificateDer<'static>]) -> Option<Subject> {
        let signer = self.signer(chain);
        let mut subject = Subject::of(chain.first()?, signer);
        // A certificate for dialling needs neither a host nor the use as a server.
        if signer.is_some() && self.reloading.current().dialler.is_some() {
            subject.node_use = subject.node_use.max(NodeUse::BothEnds);
        }
        Some(subject)
    }

    fn signer(&self, chain: &[CertificateDer<'static>]) -> Option<Signer> {
        let (node, (leaf, between)) = (self.reloading.current(), chain.split_first()?);
        let authorities = node.authorities.as_ref()?;
        node.filter.check(leaf, between).ok()?;
        match authorities.judge(chain) {
            Err(_) if node.dialler.is_some() => authorities.judge_dialler(chain).ok(),
            judged => judged.ok(),
        }
    }

    /// Earliest expiry of this node's certificate and its intermediate certificates.
    #[must_use]
    pub fn expires(&self) -> SystemTime {
        self.reloading.current().expires
    }

    /// Current configuration for accepting HTTP connections.
    #[must_use]
    pub fn acceptor(&self) -> Arc<ServerConfig> {
        self.reloading.current().accept_http.clone()
    }

    /// Accepts a connection: performs the handshake and verifies the other side's certificate.
    ///
    /// # Errors
    /// If one side rejects the other, or the other side does not speak TLS.
    pub async fn accept(&self, tcp: TcpStream) -> Result<Stream, HandshakeError> {
        Stream::accept(tcp, self.reloading.current().accept.clone()).await
    }

    /// Dials another node at `address` (`host:port`).
    ///
    /// # Errors
    /// If its certificate is not signed by the authorities for that host, or it rejects this node's
    /// certificate.
    pub async fn dial(&self, tcp: TcpStream, address: &str) -> Result<Stream, HandshakeError> {
        let node = self.reloading.current();
        let no_authority = || HandshakeError::Io(std::io::Error::other(TlsError::NoAuthority));
        let dial = node.dial.clone().ok_or_else(no_authority)?;
        Stream::connect(tcp, dial, host_of(address)?).await
    }

    /// Returns whether the other side of a connection presented a certificate for both ends of TLS.
    #[must_use]
    pub fn is_node(&self, stream: &Stream) -> bool {
        stream
            .peer_certificates()
            .is_some_and(|chain| self.is_nodes(&chain))
    }

    /// Returns whether a certificate chain is for both ends of TLS, which alone does not prove a node. The
    /// handshake must already have accepted it for a client.
    #[must_use]
    pub fn is_nodes(&self, chain: &[CertificateDer<'static>]) -> bool {
        self.signer(chain).is_some() && chain.first().is_some_and(is_for_both_ends)
    }

    /// Returns whether every connection needs a certificate.
    #[must_use]
    pub fn needs_certificates(&self) -> bool {
        let judge = &self.reloading.current().judge;
        judge.as_ref().is_some_and(|judge| judge.client_auth_mandatory())
    }

    /// Returns whether a chain would be accepted now: it is signed by the authorities, not revoked and not
    /// expired.
    #[must_use]
    pub fn still_accepts(&self, chain: &[CertificateDer<'static>]) -> bool {
        match &self.reloading.current().judge {
            None => true,
            Some(judge) => judge_client(&**judge, chain).is_ok(),
        }
    }
}

/// Verifies a chain for client use.
fn judge_client(
    judge: &dyn ClientCertVerifier,
    chain: &[CertificateDer<'static>],
) -> Result<(), rustls::Error> {
    let (leaf, between) = leaf_and_between(chain)?;
    judge.verify_client_cert(leaf, between, UnixTime::now()).map(drop)
}

/// Takes the verdict of other nodes on this node's own certificate, so that an error shows at startup and not at
/// each of their connections. Ignores the validity period: the clock can be wrong for a moment, and an
/// expired certificate can be renewed. A list that revokes the certificate in use is accepted too, because a leaked
/// key of this very node must not keep its access.
fn judge_own(
    file: Option<&PathBuf>,
    read: &Material,
    judged: Result<(), rustls::Error>,
) -> Result<(), TlsError> {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext, Revoked};
    match judged {
        Ok(())
        | Err(rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
        )) => Ok(()),
        Err(rustls::Error::InvalidCertificate(Revoked)) if read.is_in_use => Ok(()),
        Err(source) => Err(TlsError::Unfit {
            certificate: file.cloned().unwrap_or_default(),
            source,
        }),
    }
}

/// TLS configuration of a client. Rebuilt when the files change.
#[derive(Debug)]
pub struct ClientTls {
    reloading: Reloading<ClientConfig>,
}

impl ClientTls {
    /// Reads the files. A client without a certificate is anonymous.
    ///
    /// # Errors
    /// If a file cannot be used, or no authority is configured.
    pub fn new(files: TlsFiles) -> Result<ClientTls, TlsError> {
        Ok(ClientTls {
            reloading: Reloading::new(files.into(), |files, read| client(files, read, NATIVE_VERSIONS))?,
        })
    }

    /// Like [`ClientTls::new`], for gRPC connections to etcd.
    ///
    /// # Errors
    /// As for [`ClientTls::new`].
    pub fn for_grpc(files: TlsFiles) -> Result<ClientTls, TlsError> {
        let reloading = Reloading::new(files.into(), |files, read| {
            let mut config = client(files, read, HTTP_VERSIONS)?;
            config.alpn_protocols = vec![b"h2".to_vec()];
            Ok(config)
        })?;
        Ok(ClientTls { reloading })
    }

    /// Dials the server at `address` (`host:port`).
    ///
    /// # Errors
    /// If its certificate is not signed by the authorities for that host, or it rejects the client's
    /// certificate.
    pub async fn dial(&self, tcp: TcpStream, address: &str) -> Result<Stream, HandshakeError> {
        let (config, host) = self.connector(address)?;
        Stream::connect(tcp, config, host).await
    }

    /// Current configuration for a handshake with `address`, and the name that its certificate must contain.
    ///
    /// # Errors
    /// If the host is no valid name.
    pub fn connector(
        &self,
        address: &str,
    ) -> Result<(Arc<ClientConfig>, ServerName<'static>), HandshakeError> {
        // If the changed files are invalid, the previous content stays in use until a later connection checks
        // again.
        drop(self.reloading.look(Instant::now()));
        Ok((self.reloading.current(), host_of(address)?))
    }
}

type Versions = &'static [&'static rustls::SupportedProtocolVersion];

static NATIVE_VERSIONS: Versions = &[&rustls::version::TLS13];

/// TLS 1.3 and 1.2. etcd and its Go client offer only TLS 1.2 up to version 3.5.7.
static HTTP_VERSIONS: Versions = rustls::ALL_VERSIONS;

static ONLY_TLS12: Versions = &[&rustls::version::TLS12];

fn node(
    files: &TlsFiles,
    read: &Material,
    clients: ClientCertificates,
    peers: &Peers,
    http: &Arc<CryptoProvider>,
    etcd: Option<&EtcdRules>,
) -> Result<Node, TlsError> {
    let identity = read.identity.as_deref().ok_or(TlsError::HalfIdentity)?;
    let rules = etcd.cloned().unwrap_or_default();
    let mut dialling = files.clone();
    if let Some((certificate, key)) = rules.dialling {
        (dialling.certificate, dialling.key) = (Some(certificate), Some(key));
    }
    let outgoing = read.dialling.as_deref().unwrap_or(identity);
    // With the rules of etcd, the filters apply the revocation lists.
    let revoked = if etcd.is_some() { &[] } else { &read.revoked[..] };
    let filter = |holders| etcd.map_or_else(|| Ok(Filter::default()), |_| Filter::new(holders, files, read));
    let nodes = NodeAuthorities::of(peers, read, &identity.chain);
    let judge = nodes
        .as_ref()
        .filter(|_| rules.checks == Checks::BothEnds)
        .map(|nodes| judge_of_clients(files, revoked, &Arc::new(nodes.with_those_of_clients()), clients));
    let judge = judge.transpose()?;
    if let Some(nodes) = &nodes
        && (*peers != Peers::Absent || (etcd.is_none() && excludes_servers(&identity.chain[0])))
    {
        judge_own(
            files.certificate.as_ref(),
            read,
            nodes.judge(&identity.chain).map(drop),
        )?;
        let as_client = judge
            .as_ref()
            .map(|judge| judge_client(&**judge, &outgoing.chain));
        judge_own(dialling.certificate.as_ref(), read, as_client.unwrap_or(Ok(())))?;
    }
    let of_clients = filter(&rules.clients)?;
    let judge = judge.map(|judge| Arc::new(Filtered(judge, of_clients)) as Arc<dyn ClientCertVerifier>);
    let of_servers = match &nodes {
        _ if rules.checks == Checks::None => Some(Arc::new(WithStandIns(Arc::new(AnyServer))) as _),
        Some(nodes) => Some(judge_of_servers(files, revoked, &nodes.roots)?),
        None => None,
    };
    let dial = of_servers.map(|judge| dialler(&dialling, Some(outgoing), judge, NATIVE_VERSIONS));
    let http_versions = if rules.is_only_tls12 {
        ONLY_TLS12
    } else {
        HTTP_VERSIONS
    };
    Ok(Node {
        accept: acceptor(files, identity, judge.clone(), provider(), NATIVE_VERSIONS)?,
        accept_http: acceptor(files, identity, judge.clone(), http.clone(), http_versions)?,
        dial: dial.transpose()?.map(Arc::new),
        authorities: nodes,
        judge,
        own: Subject::of(&identity.chain[0], Some(Signer::Shared)),
        dialler: read
            .dialling
            .as_ref()
            .map(|own| Subject::of(&own.chain[0], Some(Signer::Shared))),
        filter: filter(&rules.nodes)?,
        checks: rules.checks,
        expires: identity.expires.min(outgoing.expires),
    })
}

/// Creates the verifier of client certificates. Only the holder's certificate is checked for revocation; an
/// intermediate authority is revoked by replacing the root.
fn judge_of_clients(
    files: &TlsFiles,
    revoked: &[CertificateRevocationListDer<'static>],
    roots: &Arc<RootCertStore>,
    clients: ClientCertificates,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let judge = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
        .with_crls(revoked.iter().cloned())
        .only_check_end_entity_revocation();
    let judge = match clients {
        ClientCertificates::Required => judge,
        ClientCertificates::Optional => judge.allow_unauthenticated(),
    };
    let judge = judge.build().map_err(|error| files.no_judge(&error))?;
    Ok(Arc::new(WithStandIns(judge)))
}

fn acceptor(
    files: &TlsFiles,
    identity: &Identity,
    judge: Option<Arc<dyn ClientCertVerifier>>,
    provider: Arc<CryptoProvider>,
    versions: Versions,
) -> Result<Arc<ServerConfig>, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(|error| files.unusable(error))?;
    let builder = match judge {
        None => builder.with_no_client_auth(),
        Some(judge) => builder.with_client_cert_verifier(judge),
    };
    let mut config = certified_key(identity)
        .map(|key| builder.with_cert_resolver(key))
        .map_err(|error| files.unusable(error))?;
    // Without session resumption, every connection verifies the certificate again, including its expiry.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn client(files: &TlsFiles, read: &Material, versions: Versions) -> Result<ClientConfig, TlsError> {
    let roots = read.authorities.as_ref().ok_or(TlsError::NoAuthority)?;
    let judge = judge_of_servers(files, &read.revoked, roots)?;
    dialler(files, read.identity.as_deref(), judge, versions)
}

fn judge_of_servers(
    files: &TlsFiles,
    revoked: &[CertificateRevocationListDer<'static>],
    roots: &Arc<RootCertStore>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let judge = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
        .with_crls(revoked.iter().cloned())
        .only_check_end_entity_revocation()
        .build()
        .map_err(|error| files.no_judge(&error))?;
    Ok(Arc::new(WithStandIns(judge)))
}

fn dialler(
    files: &TlsFiles,
    identity: Option<&Identity>,
    judge: Arc<dyn ServerCertVerifier>,
    versions: Versions,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .map_err(|error| files.unusable(error))?
        .dangerous()
        .with_custom_certificate_verifier(judge);
    match identity {
        None => Ok(builder.with_no_client_auth()),
        Some(identity) => certified_key(identity)
            .map(|key| builder.with_client_cert_resolver(key))
            .map_err(|error| files.unusable(error)),
    }
}

/// Host name that the certificate of the listener at `address` must contain.
pub(crate) fn host_of(address: &str) -> Result<ServerName<'static>, HandshakeError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(|_| HandshakeError::Name(host.to_owned()))
}
