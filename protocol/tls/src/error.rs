//! Errors of certificate files and TLS handshakes.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// Reason why certificate files cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A file does not contain the expected item, or the item is damaged.
    #[error("{} holds no {wanted} in PEM form: {reason}", path.display())]
    Content {
        /// Path of the file.
        path: PathBuf,
        /// The expected item.
        wanted: &'static str,
        /// Reason why it was not found.
        reason: String,
    },
    /// The certificate cannot be presented: it does not match the key, or the kind of key is not supported.
    #[error("the certificate {} and the key {} cannot be used together: {}", certificate.display(), key.display(), explain_identity(.source))]
    Identity {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Error of the TLS library.
        source: rustls::Error,
    },
    /// Other nodes would reject the certificate.
    #[error("other nodes will not accept the certificate {}: {}", certificate.display(), explain(.source))]
    Unfit {
        /// File of the certificate.
        certificate: PathBuf,
        /// Reason for the rejection.
        source: rustls::Error,
    },
    /// The certificate of an authority cannot be used to verify others.
    #[error("{} holds a certificate that cannot be used as an authority: {reason}", path.display())]
    Authority {
        /// File of the authorities.
        path: PathBuf,
        /// Reason.
        reason: String,
    },
    /// A certificate revocation list cannot be used.
    #[error("{} holds a certificate revocation list that cannot be used: {reason}", path.display())]
    Revoked {
        /// File of the list.
        path: PathBuf,
        /// Reason.
        reason: String,
    },
    /// Only one of certificate and key is configured.
    #[error("a certificate needs its key: configure both files or neither")]
    HalfIdentity,
    /// No trusted authority is configured, but the connection needs one.
    #[error("no trusted certificate authority is configured")]
    NoAuthority,
}

/// Reason why a TLS connection could not be established.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The connection failed, or was closed.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// The host of the address cannot occur in a certificate.
    #[error("{0:?} is not a valid host name or IP address")]
    Name(String),
    /// One side rejected the other's certificate, or the other side does not speak TLS.
    #[error("{}", explain(.0))]
    Tls(#[from] rustls::Error),
}

const ALGORITHMS: &str = "use a key of ECDSA P-256, P-384 or P-521, Ed25519, or RSA with 2048 to 8192 bits, and a \
                          certificate that is signed with SHA-256, SHA-384 or SHA-512";

fn explain_identity(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InconsistentKeys(_) => "the key belongs to another certificate".to_owned(),
        rustls::Error::General(_) => format!("the key is damaged or its type is not supported: {ALGORITHMS}"),
        other => explain(other),
    }
}

/// Combines the error of the TLS library with advice for the operator.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Bad, Error};
    let advice = match error {
        Error::InvalidMessage(_) => {
            "does the other side speak TLS at all? Either both sides must use TLS \
             (--tls-ca), or neither"
        }
        Error::InvalidCertificate(Bad::BadSignature) => {
            "its certificate is not signed by the authority configured here, or an RSA key has fewer than 2048 bits"
        }
        Error::InvalidCertificate(Bad::UnknownIssuer) => {
            "its certificate is not signed by the authority configured here: check that both sides use the \
             same CA (--tls-ca)"
        }
        Error::InvalidCertificate(Bad::NotValidForName | Bad::NotValidForNameContext { .. }) => {
            "its certificate must name the host or IP address that was dialled (subject alternative name)"
        }
        Error::InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => {
            "its certificate has expired: renew it"
        }
        Error::InvalidCertificate(Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. }) => {
            "its certificate does not allow this use: a client needs clientAuth (extended key usage), and a node \
             needs both serverAuth and clientAuth"
        }
        Error::InvalidCertificate(Bad::ApplicationVerificationFailure) => {
            "its certificate has none of the allowed names or hosts"
        }
        Error::InvalidCertificate(Bad::Revoked) => "its certificate has been revoked",
        Error::InvalidCertificate(Bad::UnknownRevocationStatus) => {
            "the authority of its certificate has no revocation list here, and one is required"
        }
        Error::InvalidCertRevocationList(_) => {
            "the revocation list must be signed by the authority of the certificate"
        }
        Error::AlertReceived(Alert::CertificateRevoked) => "the local certificate has been revoked",
        Error::NoCertificatesPresented | Error::AlertReceived(Alert::CertificateRequired) => {
            "the server requires a client certificate: configure one with its key; a token alone needs a \
             server with --tls-client-certificates optional"
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "the other side does not trust the authority of the local certificate: use a certificate that \
             is signed by a CA that it trusts"
        }
        Error::AlertReceived(Alert::CertificateExpired) => "the local certificate has expired: renew it",
        Error::InvalidCertificate(
            Bad::UnsupportedSignatureAlgorithmContext { .. }
            | Bad::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            return format!("TLS failed: the algorithm of its certificate is not supported; {ALGORITHMS}");
        }
        Error::PeerIncompatible(_) | Error::AlertReceived(Alert::HandshakeFailure) => {
            return format!(
                "TLS failed: {error}; the two sides have no version or algorithm in common: allow TLS 1.3, {ALGORITHMS}"
            );
        }
        Error::InvalidCertificate(Bad::NotValidYet | Bad::NotValidYetContext { .. }) => {
            "check the clocks of both sides"
        }
        Error::InvalidCertificate(Bad::Other(_) | Bad::BadEncoding) => {
            "issue its certificates again as X.509 version 3, without unknown critical extensions, and with CA:TRUE \
             for each intermediate authority"
        }
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
        ) => "the other side refuses the local certificate: its log names the cause",
        Error::General(reason) => return reason.clone(),
        _ => return format!("TLS failed: {error}"),
    };
    format!("TLS failed: {error}; {advice}")
}
