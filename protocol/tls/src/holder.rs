//! Name and permitted uses of a certificate's holder.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};

use crate::settings::host_of;

/// Beginning of the name of each authority that `kvctl certificate` creates.
pub(crate) const MINTED_AUTHORITY: &str = "raftkv authority ";

/// Returns whether `kvctl certificate` has created this authority.
pub(crate) fn is_minted(authority: &x509_cert::name::Name) -> bool {
    let name = authority.common_name().ok().flatten();
    name.is_some_and(|name| name.value().starts_with(MINTED_AUTHORITY))
}

/// Statement of a certificate about its use by a node, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NodeUse {
    /// The certificate names no host, is not for servers, or is not of the peer authority.
    Excluded,
    /// The certificate does not restrict its use.
    Possible,
    /// The certificate lists `serverAuth` and `clientAuth`. Many authorities give both to clients, too.
    BothEnds,
    /// The certificate is from `kvctl certificate node`.
    Minted,
}

/// The kind of authority that has signed a certificate for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signer {
    /// An authority that may sign both nodes and clients.
    Shared,
    /// An authority that signs only nodes.
    OfNodes,
    /// An authority of clients that is also listed for nodes, while this node has a certificate of another one.
    /// This is the state of a cluster that moves to a separate authority.
    OfClients,
}

/// Holder of a certificate that a handshake has verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Subject {
    /// The holder's own certificate.
    pub certificate: CertificateDer<'static>,
    /// Result of [`common_name`].
    pub name: Option<String>,
    /// Suitability of the certificate for a node.
    pub node_use: NodeUse,
    /// Its authority. It has no meaning with [`NodeUse::Excluded`].
    pub signer: Signer,
}

impl Subject {
    /// `signer`: the authority of nodes that has signed the certificate, if it is valid for a server.
    pub(crate) fn of(certificate: &CertificateDer<'static>, signer: Option<Signer>) -> Subject {
        Subject {
            certificate: certificate.clone(),
            name: common_name(certificate),
            node_use: node_use(certificate)
                .filter(|_| signer.is_some())
                .unwrap_or(NodeUse::Excluded),
            signer: signer.unwrap_or(Signer::Shared),
        }
    }

    /// Returns whether the certificate covers the host of `address` (`host:port`).
    #[must_use]
    pub fn covers(&self, address: &str) -> bool {
        let leaf = ParsedCertificate::try_from(&self.certificate);
        leaf.is_ok_and(|leaf| host_of(address).is_ok_and(|host| verify_server_name(&leaf, &host).is_ok()))
    }
}

/// Returns whether a certificate covers a host name or IP address, or lists the same text. The latter admits
/// patterns such as `*.example.com`.
pub(crate) fn has_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let covers = || {
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok()?;
        verify_server_name(&ParsedCertificate::try_from(certificate).ok()?, &name).ok()
    };
    let lists = || {
        let parsed = Certificate::from_der(certificate).ok()?;
        let (_, names) = parsed
            .tbs_certificate()
            .get_extension::<SubjectAltName>()
            .ok()??;
        let is_same =
            |name: &_| matches!(name, GeneralName::DnsName(name) if name.as_str().eq_ignore_ascii_case(host));
        names.0.iter().any(is_same).then_some(())
    };
    covers().or_else(lists).is_some()
}

fn node_use(certificate: &CertificateDer<'_>) -> Option<NodeUse> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let content = parsed.tbs_certificate();
    content
        .extensions()?
        .iter()
        .find(|extension| extension.extn_id == SubjectAltName::OID)?;
    Some(
        match (is_for_both_ends(certificate), is_minted(content.issuer())) {
            (false, _) => NodeUse::Possible,
            (true, false) => NodeUse::BothEnds,
            (true, true) => NodeUse::Minted,
        },
    )
}

/// Returns whether the extended key usage of a certificate excludes servers.
pub(crate) fn excludes_servers(certificate: &CertificateDer<'_>) -> bool {
    Certificate::from_der(certificate).is_ok_and(|certificate| {
        let usage = certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>();
        let is_for_servers = |usage: &_| [ID_KP_SERVER_AUTH, ANY_EXTENDED_KEY_USAGE].contains(usage);
        matches!(usage, Ok(Some((_, usage))) if !usage.0.iter().any(is_for_servers))
    })
}

/// Common name of a certificate's holder; `None` if the certificate has no common name, or an ambiguous
/// number of them.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject();
    let names = subject.iter().filter(|attribute| attribute.oid == COMMON_NAME);
    if names.count() != 1 {
        return None;
    }
    Some(subject.common_name().ok()??.value().into_owned())
}

/// Returns whether a certificate explicitly allows both ends of TLS. A certificate without extended key usage
/// (RFC 5280, 4.2.1.12) is valid for any use; many authorities issue such ones to clients, so it does not
/// identify a node.
pub(crate) fn is_for_both_ends(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = Certificate::from_der(certificate) else {
        return false;
    };
    let usage = certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>();
    let both = [ID_KP_SERVER_AUTH, ID_KP_CLIENT_AUTH];
    matches!(usage, Ok(Some((_, usage))) if both.iter().all(|end| usage.0.contains(end)))
}
