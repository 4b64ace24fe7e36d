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
    #[error("the certificate {} and the key {} cannot be used together: {source}", certificate.display(), key.display())]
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

/// Combines the error of the TLS library with advice for the operator.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Bad, Error};
    let advice = match error {
        Error::InvalidMessage(_) => "does the other side speak TLS at all?",
        Error::InvalidCertificate(Bad::UnknownIssuer | Bad::BadSignature) => {
            "its certificate is not signed by the authority configured here"
        }
        Error::InvalidCertificate(Bad::NotValidForName | Bad::NotValidForNameContext { .. }) => {
            "its certificate must name the host or IP address that was dialled (subject alternative name)"
        }
        Error::InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => {
            "its certificate has expired: renew it"
        }
        Error::InvalidCertificate(Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. }) => {
            "its certificate does not allow this use: a node certificate needs both serverAuth and clientAuth (extended key usage)"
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
            "the other side does not trust the authority of the local certificate"
        }
        Error::AlertReceived(Alert::CertificateExpired) => "the local certificate has expired: renew it",
        _ => return format!("TLS failed: {error}"),
    };
    format!("TLS failed: {error}; {advice}")
}
