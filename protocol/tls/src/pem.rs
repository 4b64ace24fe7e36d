//! PEM files, read as Go reads them. Many tools write files that only Go accepts, and the users of etcd never notice.
//!
//! The parser of rustls takes the format of a private key from its label, and rejects header lines. Go looks at the
//! content of each block whose label ends in `PRIVATE KEY`, and skips the headers.

use std::io;
use std::path::Path;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::TlsError;
use crate::text::follow_mark;

/// The content of a file, with its path for errors.
pub(crate) struct PemFile<'a> {
    path: &'a Path,
    pub(crate) bytes: Vec<u8>,
}

impl PemFile<'_> {
    pub(crate) fn read(path: &Path) -> Result<PemFile<'_>, TlsError> {
        let bytes = std::fs::read(path).and_then(|bytes| Ok(follow_mark(&bytes)?.into_owned()));
        let bytes = bytes.map_err(|source| TlsError::Read {
            path: path.to_owned(),
            source,
        })?;
        Ok(PemFile { path, bytes })
    }

    /// All items of one kind; at least one.
    pub(crate) fn all<T: PemObject>(&self, wanted: &'static str) -> Result<Vec<T>, TlsError> {
        all(&self.bytes).map_err(|error| self.unusable(wanted, &error))
    }

    /// The first private key.
    pub(crate) fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        private_key(&self.bytes).map_err(|error| self.unusable("private key", &error))
    }

    fn unusable(&self, wanted: &'static str, error: &PemError) -> TlsError {
        let (path, reason) = (self.path.to_owned(), error.to_string());
        match error {
            PemError::Absent => TlsError::Content { path, wanted, reason },
            _ => TlsError::Read {
                path,
                source: io::Error::new(io::ErrorKind::InvalidData, reason),
            },
        }
    }
}

/// Reason why a text cannot be used. No message repeats the text, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PemError {
    #[error("no block of this kind was found")]
    Absent,
    #[error("it is cut off, because a PEM block has no END line: copy the file again")]
    CutOff,
    #[error("a PEM block is damaged: copy the file again")]
    Damaged,
    #[error("the key has a password: remove it with `openssl pkey -in FILE -out NEW`")]
    Encrypted,
    #[error("the key is damaged, or in another format than PKCS #8, PKCS #1 and SEC 1")]
    KeyFormat,
}

impl From<pem::Error> for PemError {
    fn from(error: pem::Error) -> PemError {
        match error {
            pem::Error::NoItemsFound => PemError::Absent,
            pem::Error::MissingSectionEnd { .. } => PemError::CutOff,
            _ => PemError::Damaged,
        }
    }
}

/// All items of one kind in a text; at least one.
pub(crate) fn all<T: PemObject>(text: &[u8]) -> Result<Vec<T>, PemError> {
    let items: Vec<T> = T::pem_slice_iter(normalised(text).as_bytes()).collect::<Result<_, _>>()?;
    match items.is_empty() {
        true => Err(PemError::Absent),
        false => Ok(items),
    }
}

/// The first private key in a text.
pub(crate) fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    // All keys now have the label of PKCS #8, whatever they contain.
    let block = PrivatePkcs8KeyDer::from_pem_slice(normalised(text).as_bytes())?;
    match PrivateKeyDer::try_from(block.secret_pkcs8_der()) {
        Ok(key) => Ok(key.clone_key()),
        Err(_) if String::from_utf8_lossy(text).contains("ENCRYPTED") => Err(PemError::Encrypted),
        Err(_) => Err(PemError::KeyFormat),
    }
}

/// Removes header lines, and gives all private keys the same label.
fn normalised(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let lines = text.split(['\n', '\r']).filter(|line| !line.contains(':'));
    let lines = lines.map(|line| match line.trim_end().strip_suffix("PRIVATE KEY-----") {
        Some(start) if start.starts_with("-----BEGIN ") => "-----BEGIN PRIVATE KEY-----",
        Some(start) if start.starts_with("-----END ") => "-----END PRIVATE KEY-----",
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}
