//! The refusals of `kvctl certificate`.

use std::path::PathBuf;

use raftkv_tls::mint::MintError;
use thiserror::Error;

use crate::outcome::{CommandError, Exit};

#[derive(Debug, Error)]
pub(super) enum CertificateError {
    #[error(
        "{0:?} can not be a file name here: use letters, digits, '-', '_', '.' and '@', begin with a letter or digit, and do not use \"ca\""
    )]
    Name(String),
    #[error("{} exists already: use --renew to replace the certificate", .0.display())]
    Exists(PathBuf),
    #[error(
        "{} is not known to be from this authority, so it is not replaced: move the certificate and key of this name away, or choose another name",
        .0.display()
    )]
    Foreign(PathBuf),
    #[error(
        "there is no authority in {}: name its directory with --directory. A first certificate, without --renew, creates a new authority",
        .0.display()
    )]
    NoAuthority(PathBuf),
    #[error(
        "{} is missing, but other files of its authority exist: put it back, or give another --directory to create a new authority",
        .0.display()
    )]
    Incomplete(PathBuf),
    #[error(
        "cannot use {}: {reason}. Copy the list back from a node. If no copy is left, add --new-list, which keeps only the revocations in ca.index",
        path.display()
    )]
    List { path: PathBuf, reason: String },
    #[error(
        "line {line} of {} is damaged: put a copy of the file back, or delete the line, which forgets that certificate",
        path.display()
    )]
    Index { path: PathBuf, line: usize },
    #[error(
        "{} is missing, so certificates that were renewed could no longer be revoked by their name: put it back. If no copy is left, add --new-list, and revoke those certificates by their files",
        .0.display()
    )]
    LostIndex(PathBuf),
    #[error("cannot use {}: {source}", path.display())]
    Unusable { path: PathBuf, source: MintError },
    #[error("{argument:?} is neither a file, nor the name of a certificate in {}", directory.display())]
    Unknown { argument: PathBuf, directory: PathBuf },
}

impl From<CertificateError> for CommandError {
    fn from(error: CertificateError) -> CommandError {
        let (error, exit) = (Box::new(error), Exit::Usage);
        CommandError::Specific { error, exit }
    }
}
