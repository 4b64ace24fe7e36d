//! The error type of the crate.

use std::io;
use std::path::PathBuf;

use raftkv_cli::counted;
use raftkv_protocol::archive::Source;
use raftkv_tls::encryption::Locked;
use thiserror::Error;

use super::cluster::ClusterError;
use super::format::Name;
use super::passes::Unclear;
use super::plan::Unusable;
use super::sealing::Refusal;

/// Advice for an archive without a usable point.
pub(crate) const NEW_BACKUP: &str =
    "recover the files from a copy, or run kvctl archive run with an empty location";

/// Failure of an operation on an archive.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the message of each variant describes it")]
pub enum ArchiveError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("cannot read {}: {source}", path.display())]
    UnreadableFile { path: PathBuf, source: io::Error },
    #[error("{0}")]
    Location(String),
    #[error("cannot {action} {name} of the archive: {source}")]
    Storage {
        action: &'static str,
        name: String,
        source: io::Error,
    },
    #[error("cannot use a temporary file in {}: {source}; choose another directory with --temp-dir", directory.display())]
    Temporary { directory: PathBuf, source: io::Error },
    #[error("this location has no archive: check the URL, or create the archive with kvctl archive run")]
    NoArchive,
    #[error("{name} is unusable: {reason}")]
    Damaged { name: Name, reason: &'static str },
    #[error("{name} cannot be read: {reason}")]
    Locked { name: Name, reason: Locked },
    #[error("{} cannot be read: {reason}", path.display())]
    LockedFile { path: PathBuf, reason: Locked },
    #[error("{problem}. Its public key, which `age-keygen -y KEY_FILE` prints, is {keys}")]
    NeedsKey { problem: String, keys: String },
    #[error("only the checksums were checked of {}, such as {name}: {reason}", counted(*count, "file"))]
    Unchecked {
        count: usize,
        name: Name,
        reason: Locked,
    },
    #[error(
        "the archive is encrypted, and is never continued in clear: give its public key in --encrypt-to, or use a new \
         URL"
    )]
    Encrypted,
    #[error("{} is unusable: {source}", path.display())]
    DamagedFile { path: PathBuf, source: io::Error },
    #[error("the archive has missing or damaged files; the restorable times above do not need them")]
    HasProblems,
    #[error("nothing can be restored, because files are missing or damaged; {NEW_BACKUP}")]
    NothingLeft,
    #[error("nothing can be restored until kvctl archive run has completed a full backup")]
    NothingRestorable,
    #[error("{0}")]
    Unusable(Box<Unusable>),
    #[error("{0}")]
    Unclear(Unclear),
    #[error(
        "with the later revocations, no administrator could log in to a cluster with this state: extract a later state, \
         or add --keep-access, which keeps the users as they were, and repeat the revocations in the new cluster"
    )]
    NoAdministrator,
    #[error("a newer version of raftkv has created this archive: use its kvctl")]
    NewerFormat,
    #[error(
        "the archive belongs to cluster {} with history epoch {}, but the endpoints lead to cluster {} \
         with epoch {}, whose data is not archived here: check --endpoints; a restored or recovered \
         cluster needs a new URL. The existing archive can still be restored",
        archived.cluster, archived.epoch, found.cluster, found.epoch
    )]
    OtherCluster { archived: Source, found: Source },
    #[error(
        "the cluster has lost changes that the archive has ({0}): its data was replaced by an older copy. Archive it \
         at a new URL"
    )]
    Rewound(String),
    #[error(
        "the bucket ignores If-None-Match, so two archivers could overwrite each other's files: use a server with \
         conditional writes"
    )]
    NoConditionalWrites,
    #[error("another archiver writes to this archive")]
    OtherWriter,
    #[error("the archive has lost {0}, which the backup needs")]
    Lost(Name),
    #[error("the cluster has sent an unusable backup: {0}")]
    Backup(&'static str),
}

impl ArchiveError {
    /// Returns whether another attempt of an archiver cannot succeed.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            ArchiveError::NewerFormat
                | ArchiveError::Encrypted
                | ArchiveError::OtherCluster { .. }
                | ArchiveError::Rewound(_)
                | ArchiveError::NoConditionalWrites
        )
    }

    /// Returns whether a write has found the volume full.
    pub(crate) fn lacks_space(&self) -> bool {
        matches!(self, ArchiveError::Storage { source, .. } if super::storage::is_full(source))
    }

    /// Returns whether an archiver must stop writing, for good or until another one has ended.
    pub(crate) fn ends_writer(&self) -> bool {
        self.is_final() || matches!(self, ArchiveError::OtherWriter)
    }
}

/// The file and the reason, if a read has found an unusable file.
pub(crate) fn damage_in<T>(read: &Result<T, ArchiveError>) -> Option<(Name, &'static str)> {
    match read.as_ref().err()? {
        ArchiveError::Damaged { name, reason } => Some((*name, reason)),
        _ => None,
    }
}

/// The file and the reason, if a read lacks the key of a file.
pub(crate) fn lock_in<T>(read: &Result<T, ArchiveError>) -> Option<(Name, Locked)> {
    match read.as_ref().err()? {
        ArchiveError::Locked { name, reason } => Some((*name, *reason)),
        _ => None,
    }
}

/// Converts the reason why a block is not read.
pub(crate) fn refused(name: Name) -> impl Fn(Refusal) -> ArchiveError {
    move |refusal| match refusal {
        Refusal::Damaged(reason) => damaged(name)(reason),
        Refusal::Locked(reason) => ArchiveError::Locked { name, reason },
    }
}

/// Converts the reason why a file is unusable.
pub(crate) fn damaged(name: Name) -> impl Fn(&'static str) -> ArchiveError {
    move |reason| ArchiveError::Damaged { name, reason }
}

/// Converts an error of the directory or bucket.
pub(crate) fn failed(action: &'static str, name: impl ToString) -> impl FnOnce(io::Error) -> ArchiveError {
    move |source| {
        let name = name.to_string();
        ArchiveError::Storage { action, name, source }
    }
}
