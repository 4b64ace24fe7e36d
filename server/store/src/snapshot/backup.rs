//! Backup files: a snapshot written by `kvctl backup` and read by `server restore`.
//! [`raftkv_protocol::backup_file`] describes the format.

use std::io::{self, Read};

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_protocol::ClusterVersion;
use raftkv_protocol::backup_file::{Title, expect_end, invalid, read_part};
use raftkv_raft::{EntryId, Index, Term};
use thiserror::Error;

use super::receiver::{Received, Receiver, Taken};
use crate::StoreError;
use crate::base::Base;

/// The first chunk of a backup file for a snapshot that ends with the entry `last`.
#[must_use]
pub fn backup_title(last: EntryId, version: ClusterVersion) -> Bytes {
    Title::of_state(version, last.term.0, last.index.get()).encode()
}

/// Reason why a backup could not be restored.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The file cannot be read, or is not a complete backup (`InvalidData`).
    #[error(transparent)]
    File(#[from] io::Error),
    /// The new store cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Reader for a backup file.
#[derive(Debug)]
pub struct BackupFile<R> {
    file: R,
    last: EntryId,
}

impl<R: Read> BackupFile<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the file cannot be read. `InvalidData` with the reason if it is not a backup of this version.
    pub fn open(mut file: R) -> io::Result<BackupFile<R>> {
        let title = Title::read(&mut file)?;
        let last = EntryId {
            term: Term(title.term),
            index: Index::new(title.index).ok_or_else(|| invalid("its header names no entry"))?,
        };
        Ok(BackupFile { file, last })
    }

    /// The last log entry included in the backup.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// Reads all parts into a receiver that was created with [`BackupFile::last`].
    ///
    /// # Errors
    /// If a part is damaged or missing, if extra data follows the last one, or if the disk fails.
    pub fn read_into<B: Base, D: Disk>(
        mut self,
        mut receiver: Receiver<B, D>,
    ) -> Result<Box<Received<B, D>>, BackupError> {
        loop {
            let part = read_part(&mut self.file)?;
            let position = receiver.expected().clone();
            match receiver.take(part)? {
                // The receiver requests the same position again if a part is damaged.
                Taken::Next(next) if next == position => {
                    return Err(invalid("a part is damaged").into());
                }
                Taken::Next(_) => {}
                Taken::Broken(what) => return Err(invalid(what).into()),
                Taken::Whole(received) => {
                    expect_end(&mut self.file)?;
                    return Ok(received);
                }
            }
        }
    }
}
