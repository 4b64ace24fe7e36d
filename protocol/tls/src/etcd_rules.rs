//! The rules of etcd for certificates, for a node that runs with the settings of etcd.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::files::Material;
use crate::holder::{common_name, has_host};
use crate::provider::provider;
use crate::revocation::Revocations;
use crate::{TlsError, TlsFiles};

/// Settings of etcd for one port. With them, a revocation list counts by its serial numbers alone: for all
/// authorities, for each certificate of a chain, and even if it is older than the one before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdRules {
    /// HTTP connections cannot use TLS 1.3.
    pub is_only_tls12: bool,
    /// Certificate and key for dialling other nodes. A certificate that is only for clients can then be a node.
    pub dialling: Option<(PathBuf, PathBuf)>,
    /// The holders that can connect.
    pub clients: Holders,
    /// The holders that can be nodes.
    pub nodes: Holders,
    /// The certificates of nodes that are verified.
    pub checks: Checks,
}

/// A selection of certificates. Without names and hosts it has all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holders {
    /// Common names, which are compared literally.
    pub names: Vec<String>,
    /// Host names and IP addresses. A certificate must cover one of them.
    pub hosts: Vec<String>,
}

/// The ends of a connection between nodes that prove their identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checks {
    /// Both ends.
    #[default]
    BothEnds,
    /// Only the node that is dialled.
    Listener,
    /// Neither end: TLS only encrypts.
    None,
}

impl Holders {
    /// Returns whether the selection has all certificates.
    #[must_use]
    pub fn are_all(&self) -> bool {
        self.names.is_empty() && self.hosts.is_empty()
    }

    fn contain(&self, leaf: &CertificateDer<'_>) -> bool {
        (self.names.is_empty() || common_name(leaf).is_some_and(|name| self.names.contains(&name)))
            && (self.hosts.is_empty() || self.hosts.iter().any(|host| has_host(leaf, host)))
    }
}

/// The checks of a chain beside its signatures.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    holders: Holders,
    revoked: BTreeSet<Vec<u8>>,
}

impl Filter {
    pub(crate) fn new(holders: &Holders, files: &TlsFiles, read: &Material) -> Result<Filter, TlsError> {
        let mut revoked = BTreeSet::new();
        for list in &read.revoked {
            let list = Revocations::of(list).map_err(|error| TlsError::Revoked {
                path: files.revoked.clone().unwrap_or_default(),
                reason: error.to_string(),
            })?;
            revoked.extend(list.serials.into_keys());
        }
        let holders = holders.clone();
        Ok(Filter { holders, revoked })
    }

    pub(crate) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if !self.revoked.is_empty() {
            for one in between.iter().chain([leaf]) {
                let one = Certificate::from_der(one).map_err(|_| CertificateError::BadEncoding)?;
                if self
                    .revoked
                    .contains(one.tbs_certificate().serial_number().as_bytes())
                {
                    return Err(CertificateError::Revoked.into());
                }
            }
        }
        match self.holders.contain(leaf) {
            true => Ok(()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// A verifier of clients that also applies a filter.
#[derive(Debug)]
pub(crate) struct Filtered(pub(crate) Arc<dyn ClientCertVerifier>, pub(crate) Filter);

impl ClientCertVerifier for Filtered {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(leaf, between, now)?;
        self.1.check(leaf, between).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Accepts each server that has the key of its certificate, for [`Checks::None`].
#[derive(Debug)]
pub(crate) struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            leaf,
            signed,
            &provider().signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            leaf,
            signed,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
