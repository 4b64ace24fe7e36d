//! The authorities that sign nodes, and their relation to those of clients. It is determined anew whenever the
//! files are read.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::files::Material;
use crate::provider::provider;
use crate::stand_in::{stand_in, stand_ins};
use crate::{Peers, Signer};

/// Authorities that sign nodes.
#[derive(Debug)]
pub(crate) struct NodeAuthorities {
    pub(crate) roots: Arc<RootCertStore>,
    /// Authorities of clients; `None`: they are not told apart from `roots`.
    of_clients: Option<ClientAuthorities>,
}

#[derive(Debug)]
struct ClientAuthorities {
    /// Those that the file of the nodes' authorities lists, too.
    listed: RootCertStore,
    /// A certificate of these is no node, even if they are subordinate to an authority of nodes.
    others: RootCertStore,
}

impl NodeAuthorities {
    /// Determines the authorities for the node with the chain `own`; `None`: there are none.
    pub(crate) fn of(
        peers: &Peers,
        read: &Material,
        own: &[CertificateDer<'static>],
    ) -> Option<NodeAuthorities> {
        let of_clients = read.authorities.as_ref();
        let shared = |roots| NodeAuthorities {
            roots,
            of_clients: None,
        };
        let Some(roots) = read.node_authorities.clone() else {
            return of_clients.cloned().map(shared);
        };
        let may_overlap = matches!(peers, Peers::Listed(_));
        // One authority signs nodes and clients, as with kubeadm. So it alone proves no node.
        if may_overlap && of_clients.is_some_and(|of_clients| has_signed(of_clients, own)) {
            return Some(shared(roots));
        }
        let is_listed = |anchor: &TrustAnchor<'_>| may_overlap && roots.roots.contains(anchor);
        let anchors = of_clients.iter().flat_map(|store| store.roots.clone());
        let (listed, others) = anchors.partition(is_listed);
        let of_clients = Some(ClientAuthorities {
            listed: RootCertStore { roots: listed },
            others: RootCertStore { roots: others },
        });
        Some(NodeAuthorities { roots, of_clients })
    }

    /// All authorities whose certificates may connect.
    pub(crate) fn with_those_of_clients(&self) -> RootCertStore {
        let stores = self.of_clients.iter().map(|of_clients| &of_clients.others);
        stores
            .chain([&*self.roots])
            .flat_map(|store| store.roots.clone())
            .collect()
    }

    /// Verifies the chain of a node, and returns the kind of its authority.
    pub(crate) fn judge(&self, chain: &[CertificateDer<'static>]) -> Result<Signer, rustls::Error> {
        self.judge_by(chain, judge_server)
    }

    /// Like [`NodeAuthorities::judge`], for a certificate with which a node only dials.
    pub(crate) fn judge_dialler(&self, chain: &[CertificateDer<'static>]) -> Result<Signer, rustls::Error> {
        self.judge_by(chain, |roots, chain| {
            let (leaf, between) = leaf_and_between(chain)?;
            let judge =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider()).build();
            let judge = judge.map_err(|error| rustls::Error::General(error.to_string()))?;
            judge
                .verify_client_cert(&stand_in(leaf), &stand_ins(between), UnixTime::now())
                .map(drop)
        })
    }

    fn judge_by(
        &self,
        chain: &[CertificateDer<'static>],
        judge: fn(&RootCertStore, &[CertificateDer<'static>]) -> Result<(), rustls::Error>,
    ) -> Result<Signer, rustls::Error> {
        let signer = match &self.of_clients {
            None => Signer::Shared,
            Some(of_clients) if judge(&of_clients.others, chain).is_ok() => {
                let reason = "an authority of clients has signed it: with --tls-peer-ca, a node needs a certificate \
                              of that authority, and --tls-ca must not contain it";
                return Err(rustls::Error::General(reason.to_owned()));
            }
            Some(of_clients) if judge(&of_clients.listed, chain).is_ok() => Signer::OfClients,
            Some(_) => Signer::OfNodes,
        };
        judge(&self.roots, chain).map(|()| signer)
    }
}

/// Returns whether the chain of a server is valid at any time. If it is, that time begins with one of its
/// certificates.
fn has_signed(roots: &RootCertStore, chain: &[CertificateDer<'static>]) -> bool {
    let parsed = chain.iter().filter_map(|one| Certificate::from_der(one).ok());
    parsed
        .map(|one| one.tbs_certificate().validity().not_before.to_unix_duration())
        .any(|begin| judge_server_at(roots, chain, UnixTime::since_unix_epoch(begin)).is_ok())
}

/// Splits a chain into the holder's certificate and the intermediate certificates.
pub(crate) fn leaf_and_between<'a>(
    chain: &'a [CertificateDer<'static>],
) -> Result<(&'a CertificateDer<'static>, &'a [CertificateDer<'static>]), rustls::Error> {
    chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)
}

/// Verifies a chain for server use, without checking the host name.
pub(crate) fn judge_server(
    roots: &RootCertStore,
    chain: &[CertificateDer<'static>],
) -> Result<(), rustls::Error> {
    judge_server_at(roots, chain, UnixTime::now())
}

fn judge_server_at(
    roots: &RootCertStore,
    chain: &[CertificateDer<'static>],
    time: UnixTime,
) -> Result<(), rustls::Error> {
    let (leaf, between) = leaf_and_between(chain)?;
    let algorithms = provider().signature_verification_algorithms.all;
    let leaf = stand_in(leaf);
    let leaf = ParsedCertificate::try_from(&leaf)?;
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, &stand_ins(between), time, algorithms)
}
