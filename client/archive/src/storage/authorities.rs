//! The certificates that the server of a bucket can present.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_cert::der::Decode;

use crate::observer::Observer;

/// The trusted certificates. A server can also present one of them as its own: `openssl req -x509` marks a
/// self-signed certificate as an authority, which rustls refuses for a server.
#[derive(Debug)]
pub(super) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    provider: Arc<CryptoProvider>,
}

impl Authorities {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Arc<Authorities> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Arc::new(Authorities {
            certificates,
            roots,
            provider: Arc::new(crypto::aws_lc_rs::default_provider()),
        })
    }

    pub(super) fn client_config(self: &Arc<Self>) -> ClientConfig {
        ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(self.clone())
            .with_no_client_auth()
    }
}

/// The certificates of the system, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub(super) fn of_system(observer: &dyn Observer) -> Vec<CertificateDer<'static>> {
    let loaded = rustls_native_certs::load_native_certs();
    if let Some(error) = loaded.errors.first().filter(|_| loaded.certs.is_empty()) {
        observer.say(&format!(
            "warning: the authorities of the system are unusable: {error}"
        ));
    }
    loaded.certs
}

/// The certificates in the file of `AWS_CA_BUNDLE`. Other programs share that variable, so a fault is only a warning.
pub(super) fn of_bundle(path: &Path, observer: &dyn Observer) -> Vec<CertificateDer<'static>> {
    let reason = match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(certificates) if !certificates.is_empty() => return certificates,
        Ok(_) => "it has no certificate in the format PEM".to_owned(),
        Err(error) => error.to_string(),
    };
    observer.say(&format!(
        "warning: {} of AWS_CA_BUNDLE is not used: {reason}",
        path.display()
    ));
    Vec::new()
}

/// Returns the fix for an error with this text, if a certificate has caused it.
pub(super) fn advice(error: &str) -> Option<&'static str> {
    let is_unknown = ["UnknownIssuer", "CaUsedAsEndEntity", "BadSignature"];
    if error.contains("certificate") && is_unknown.iter().any(|cause| error.contains(cause)) {
        return Some(
            "set AWS_CA_BUNDLE to a file with the server's authority, or with its self-signed certificate",
        );
    }
    let advice = "AWS_ENDPOINT_URL must have a host that the certificate names";
    error.contains("not valid for name").then_some(advice)
}

fn check_validity(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let certificate =
        x509_cert::Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let validity = certificate.tbs_certificate().validity();
    match now.as_secs() {
        now if now < validity.not_before.to_unix_duration().as_secs() => Err(CertificateError::NotValidYet),
        now if now > validity.not_after.to_unix_duration().as_secs() => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

impl ServerCertVerifier for Authorities {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let is_trusted = self.certificates.iter().any(|trusted| trusted == leaf);
        if is_trusted {
            check_validity(leaf, now)?;
        } else {
            let algorithms = self.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, between, now, algorithms)?;
        }
        // Without further flags, OpenSSL writes the host only into the common name.
        let is_host = |common: String| common.eq_ignore_ascii_case(&name.to_str());
        if !(is_trusted && raftkv_tls::common_name(leaf).is_some_and(is_host)) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(
            message,
            leaf,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(
            message,
            leaf,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
