//! Finds the files of etcd, and remembers the state in which the node has found them.

use std::fs::{File, TryLockError};
use std::path::Path;

use raftkv_etcd_data::{Database, Log};
use raftkv_log::disk::SmallFile;

use super::EtcdFiles;
use super::loading::unusable;
use super::meeting::Report;
use crate::error::ServerError;

/// The state in which this node has found etcd's files. Its fields are a [`Report`]. It is removed when
/// those files are out of use.
pub(in crate::commands) const FOUND: SmallFile = SmallFile {
    name: "etcd.found",
    temporary_name: "etcd.found.new",
    magic: b"RAFTKVEF",
    version: Some(1),
    remedy: "move etcd's directory `member` away, if etcd has not run since the import",
};

impl EtcdFiles {
    pub(in crate::commands) fn at(data_dir: &Path, wal_dir: Option<&Path>) -> EtcdFiles {
        let member = data_dir.join("member");
        EtcdFiles {
            database: member.join("snap/db"),
            log: wal_dir.map_or_else(|| member.join("wal"), Path::to_owned),
            member,
        }
    }

    /// Returns the locked database, and the state of the files for a comparison with [`FOUND`].
    pub(in crate::commands) fn examine(&self) -> Result<(File, Fields), ServerError> {
        let file = self.lock()?;
        let applied = Database::open(&file).and_then(|mut database| database.applied_index());
        let applied = applied.map_err(unusable(&self.database))?;
        let log = Log::read(&self.log, applied).map_err(unusable(&self.log))?;
        let numbers = [log.cluster, log.member, log.position.term, log.position.index];
        Ok((file, Fields(numbers.map(u64::to_le_bytes))))
    }

    /// Opens the database. The lock keeps etcd from starting while the file is open.
    pub(super) fn lock(&self) -> Result<File, ServerError> {
        let file = File::open(&self.database).map_err(unusable(&self.database))?;
        match file.try_lock_shared() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(self.refusal("etcd is running on it: stop etcd first".to_owned()))
            }
            Err(TryLockError::Error(error)) => Err(unusable(&self.database)(error)),
        }
    }
}

/// A [`Report`] in fields of fixed length.
#[derive(PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(in crate::commands) struct Fields([[u8; 8]; 4]);

impl Fields {
    pub(super) fn of(report: Report) -> Fields {
        let Report {
            cluster,
            member,
            position,
        } = report;
        Fields([cluster, member, position.term, position.index].map(u64::to_le_bytes))
    }
}
