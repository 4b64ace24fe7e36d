//! Files with certificates, keys and authorities.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::client::VerifierBuilderError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::{self, Decode};

use crate::TlsError;
use crate::pem::PemFile;
use crate::revocation::{self, Lists};

/// Paths of the PEM files of one side. The files are read again when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The presented certificate, followed by the intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// Private key of the certificate (PKCS #8, SEC 1 or PKCS #1).
    pub key: Option<PathBuf>,
    /// Trusted certificate authorities.
    pub authorities: Option<PathBuf>,
    /// Certificate revocation lists, one for each authority (RFC 5280, section 5). A single one can also be in DER form.
    pub revoked: Option<PathBuf>,
}

/// All files of one side.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) files: TlsFiles,
    /// A separate certificate for dialling other nodes, and its key.
    pub(crate) dialling: Option<(PathBuf, PathBuf)>,
    /// Separate authorities of nodes.
    pub(crate) node_authorities: Option<PathBuf>,
    /// An older revocation list replaces a newer one, as in etcd.
    pub(crate) allows_rollback: bool,
}

/// Content of the [`Sources`].
#[derive(Clone, Debug)]
pub(crate) struct Material {
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) dialling: Option<Arc<Identity>>,
    pub(crate) authorities: Option<Arc<RootCertStore>>,
    pub(crate) node_authorities: Option<Arc<RootCertStore>>,
    pub(crate) revoked: Lists,
    /// The certificates are in use already, and only the revocation lists are new.
    pub(crate) is_in_use: bool,
}

/// Certificate and key that this side presents.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    /// Earliest expiry of the certificates in the chain.
    pub(crate) expires: SystemTime,
}

/// Metadata of a file; a difference means that the file must be read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp {
    inode: u64,
    size_bytes: u64,
    /// Modification time, which programs can set, and change time, which they cannot. In seconds and
    /// nanoseconds.
    times: [(i64, i64); 2],
}

impl FileStamp {
    /// Reads the metadata of a file. `None`: the file does not exist or is not accessible.
    #[must_use]
    pub fn of(path: &Path) -> Option<FileStamp> {
        let metadata = std::fs::metadata(path).ok()?;
        Some(FileStamp {
            inode: metadata.ino(),
            size_bytes: metadata.len(),
            times: [
                (metadata.mtime(), metadata.mtime_nsec()),
                (metadata.ctime(), metadata.ctime_nsec()),
            ],
        })
    }
}

/// Metadata of all files, taken before they were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stamp(Vec<Option<FileStamp>>);

impl From<TlsFiles> for Sources {
    fn from(files: TlsFiles) -> Sources {
        Sources {
            files,
            ..Sources::default()
        }
    }
}

impl Sources {
    /// Reads all files except the revocation lists.
    pub(crate) fn read_certificates(&self) -> Result<Material, TlsError> {
        let own = match (&self.files.certificate, &self.files.key) {
            (Some(certificate), Some(key)) => Some(identity(certificate, key)?),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => return Err(TlsError::HalfIdentity),
        };
        let dialling = self.dialling.as_ref();
        Ok(Material {
            identity: own,
            dialling: dialling
                .map(|(certificate, key)| identity(certificate, key))
                .transpose()?,
            authorities: self.files.authorities.as_deref().map(authorities).transpose()?,
            node_authorities: self.node_authorities.as_deref().map(authorities).transpose()?,
            revoked: Lists::new(),
            is_in_use: false,
        })
    }

    /// Reads the revocation lists that are to replace those in force.
    pub(crate) fn read_lists(&self, in_force: &Lists) -> Result<Lists, TlsError> {
        let Some(path) = &self.files.revoked else {
            return Ok(Lists::new());
        };
        let lists = revocation::read(path)?;
        if !self.allows_rollback && revocation::is_rollback(in_force, &lists) {
            return Err(TlsError::Revoked {
                path: path.clone(),
                reason: "it lacks revocations of the list in use, and would admit those certificates again, as it will \
                         after a restart: replace it with the newest list, or revoke them again"
                    .to_owned(),
            });
        }
        Ok(lists)
    }

    pub(crate) fn stamp(&self) -> Stamp {
        let own = &self.files;
        let files = [
            &own.certificate,
            &own.key,
            &own.authorities,
            &own.revoked,
            &self.node_authorities,
        ];
        let dialling = self
            .dialling
            .iter()
            .flat_map(|(certificate, key)| [certificate, key]);
        let files = files.into_iter().flatten().chain(dialling);
        Stamp(files.map(|path| FileStamp::of(path)).collect())
    }
}

impl TlsFiles {
    /// Creates the error for authorities or revocation lists that cannot verify certificates.
    pub(crate) fn no_judge(&self, error: &VerifierBuilderError) -> TlsError {
        let reason = error.to_string();
        match error {
            VerifierBuilderError::InvalidCrl(_) => TlsError::Revoked {
                path: self.revoked.clone().unwrap_or_default(),
                reason,
            },
            _ => TlsError::Authority {
                path: self.authorities.clone().unwrap_or_default(),
                reason,
            },
        }
    }

    /// Creates the error for an identity that cannot be presented.
    pub(crate) fn unusable(&self, source: rustls::Error) -> TlsError {
        TlsError::Identity {
            certificate: self.certificate.clone().unwrap_or_default(),
            key: self.key.clone().unwrap_or_default(),
            source,
        }
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    PemFile::read(path)?.all("certificate")
}

fn identity(certificate: &Path, key: &Path) -> Result<Arc<Identity>, TlsError> {
    let chain = certificates(certificate)?;
    Ok(Arc::new(Identity {
        expires: expiry(certificate, &chain)?,
        chain,
        key: PemFile::read(key)?.private_key()?,
    }))
}

fn expiry(path: &Path, chain: &[CertificateDer<'static>]) -> Result<SystemTime, TlsError> {
    let expiry = |certificate: &CertificateDer<'_>| {
        let read = x509_cert::Certificate::from_der(certificate)?;
        let validity = read.tbs_certificate().validity();
        Ok(SystemTime::UNIX_EPOCH + validity.not_after.to_unix_duration())
    };
    let expiries: Result<Vec<_>, _> = chain.iter().map(expiry).collect();
    let expiries = expiries.map_err(|error: der::Error| TlsError::Content {
        path: path.to_owned(),
        wanted: "certificate",
        reason: error.to_string(),
    })?;
    // The chain is never empty.
    Ok(expiries.into_iter().min().unwrap_or(SystemTime::UNIX_EPOCH))
}

fn authorities(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let roots = roots(certificates(path)?).map_err(|error| TlsError::Authority {
        path: path.to_owned(),
        reason: error.to_string(),
    })?;
    Ok(Arc::new(roots))
}

/// Creates the set of trusted roots from these authorities.
pub(crate) fn roots(
    authorities: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<RootCertStore, rustls::Error> {
    let mut roots = RootCertStore::empty();
    authorities
        .into_iter()
        .try_for_each(|certificate| roots.add(certificate))?;
    Ok(roots)
}
