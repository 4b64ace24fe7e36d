//! An archive at its location, and the operations on it.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use raftkv_protocol::archive::Source;
use raftkv_tls::encryption::SecretKeys;

use super::cluster::Cluster;
use super::error::ArchiveError;
use super::extract::Extract;
use super::files::read_identity;
use super::format::Name;
use super::inspect::{self, Summary};
use super::key_sets;
use super::log::{Log, LogEntry};
use super::observer::Observer;
use super::run::{Archiver, Settings};
use super::state::State;
use super::storage::{Bucket, Directory, Place};

/// An archive in a directory or a bucket. It need not exist yet.
pub struct Archive(Place);

impl Archive {
    /// The archive in a directory.
    #[must_use]
    pub fn in_directory(path: PathBuf) -> Archive {
        Archive(Place::Directory(Directory::new(path)))
    }

    /// The archive below a prefix of a bucket, and the address of its server. The settings come from the `AWS_` variables.
    ///
    /// # Errors
    /// If a name or a setting is invalid. No request is sent.
    pub fn in_bucket(
        bucket: &str,
        prefix: &str,
        observer: &dyn Observer,
    ) -> Result<(Archive, String), ArchiveError> {
        let bucket = Bucket::open(bucket, prefix, observer)?;
        let server = bucket.server();
        Ok((Archive(Place::Bucket(Box::new(bucket))), server))
    }

    /// Returns whether a directory has an archive.
    #[must_use]
    pub fn exists_in(directory: &Path) -> bool {
        directory.join(Name::Identity.to_string()).exists()
    }

    /// The history that the archive belongs to; `None` if it is new.
    ///
    /// # Errors
    /// If `archive.json` cannot be read.
    pub async fn source(&self) -> Result<Option<Source>, ArchiveError> {
        Ok(read_identity(&self.0).await?.map(|claim| claim.source))
    }

    /// Copies the changes and regular full backups of a cluster, until `stop` is ready.
    ///
    /// # Errors
    /// Failures at the start, and those that no further attempt can cure.
    pub async fn run(
        &self,
        cluster: &impl Cluster,
        settings: Settings<'_>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), ArchiveError> {
        Archiver::run((&self.0, cluster), settings, stop).await
    }

    /// Reads the state at one point.
    ///
    /// # Errors
    /// If that point cannot be restored.
    pub async fn extract<'a>(&self, request: &Extract<'a>) -> Result<State<'a>, ArchiveError> {
        request.run(&self.0).await
    }

    /// Passes the changes to `take`, oldest first, until it breaks.
    ///
    /// # Errors
    /// Those of `take`. The list continues after gaps and unusable files, and fails at its end if there were such files.
    pub async fn log<E: From<ArchiveError>>(
        &self,
        request: &Log<'_>,
        take: impl FnMut(LogEntry<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        request.run(&self.0, take).await
    }

    /// Describes the archive from the listing of its files.
    ///
    /// # Errors
    /// If there is no archive, or the storage fails.
    pub async fn status(&self, observer: &dyn Observer) -> Result<Summary, ArchiveError> {
        let mut catalog = inspect::status(&self.0, observer).await?;
        let summary = inspect::summary(&self.0, &catalog).await;
        inspect::excuse_withheld(&mut catalog, observer);
        let verdict = inspect::verdict(&catalog);
        Ok(Summary { verdict, ..summary })
    }

    /// Reads and checks every file.
    ///
    /// # Errors
    /// The same as [`Archive::status`].
    pub async fn verify(&self, keys: &SecretKeys, observer: &dyn Observer) -> Result<Summary, ArchiveError> {
        let catalog = inspect::verify(&self.0, keys, observer).await?;
        Ok(inspect::summary(&self.0, &catalog).await)
    }

    /// Returns an error that also names the public keys of a file, if `error` is about its missing secret key.
    pub async fn explain(&self, error: &ArchiveError) -> Option<ArchiveError> {
        key_sets::explain(&self.0, error).await
    }
}
