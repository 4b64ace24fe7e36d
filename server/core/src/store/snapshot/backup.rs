//! Backup files: a snapshot written by `kvctl backup` and read by `server restore`.
//!
//! ```text
//! length u32, header    magic "raftkvBK", cluster version u32, term u64 and index u64 of the last entry,
//!                       CRC-32C of these
//! length u32, part      the parts of the snapshot in order; each has its own checksum (`part.rs`)
//! ...
//! ```
//! All numbers are little-endian. The last part is marked as such, so that a truncated file is detected.

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftkv_protocol::ClusterVersion;
use raftkv_raft::{EntryId, Index, Term};
use thiserror::Error;

use super::receiver::{Received, Receiver, Taken};
use crate::disk::Disk;
use crate::store::StoreError;
use crate::store::base::Base;

const MAGIC: &[u8; 8] = b"raftkvBK";
const TITLE_BYTES: usize = 32;
/// Maximum length of a part. A part ends with the row that fills it, and no row comes close to this size.
const LONGEST_PART_BYTES: u32 = 1 << 30;

/// The first chunk of a backup file for a snapshot that ends with the entry `last`, at cluster version 1.
#[must_use]
pub fn backup_title(last: EntryId) -> Bytes {
    backup_title_at(last, ClusterVersion::V1)
}

/// Like [`backup_title`], at any cluster version. A build that does not know it refuses the file.
#[must_use]
pub fn backup_title_at(last: EntryId, version: ClusterVersion) -> Bytes {
    let mut title = BytesMut::with_capacity(TITLE_BYTES);
    title.put_slice(MAGIC);
    title.put_u32_le(version.0.into());
    title.put_u64_le(last.term.0);
    title.put_u64_le(last.index.get());
    let checksum = crc32c::crc32c(&title);
    title.put_u32_le(checksum);
    title.freeze()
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
        let title = read_piece(&mut file, TITLE_BYTES as u32)?;
        let last = decode_title(title).map_err(invalid)?;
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
            let part = read_piece(&mut self.file, LONGEST_PART_BYTES)?;
            let position = receiver.expected().clone();
            match receiver.take(part)? {
                // The receiver requests the same position again if a part is damaged.
                Taken::Next(next) if next == position => {
                    return Err(invalid("a part is damaged").into());
                }
                Taken::Next(_) => {}
                Taken::Broken(what) => return Err(invalid(what).into()),
                Taken::Whole(received) => {
                    self.end()?;
                    return Ok(received);
                }
            }
        }
    }

    /// Checks that nothing follows the last part.
    fn end(mut self) -> io::Result<()> {
        match self.file.read_exact(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(invalid("extra data follows the end of the backup")),
        }
    }
}

fn decode_title(mut title: Bytes) -> Result<EntryId, &'static str> {
    if title.len() < TITLE_BYTES || title[..8] != *MAGIC {
        return Err("it is not a backup of raftkv");
    }
    if crc32c::crc32c(&title[..TITLE_BYTES - 4]) != (&title[TITLE_BYTES - 4..]).get_u32_le() {
        return Err("its header is damaged");
    }
    title.advance(MAGIC.len());
    if !u8::try_from(title.get_u32_le()).is_ok_and(|version| ClusterVersion(version).is_known()) {
        return Err("a newer version of raftkv wrote it");
    }
    let term = Term(title.get_u64_le());
    let index = Index::new(title.get_u64_le()).ok_or("its header names no entry")?;
    Ok(EntryId { term, index })
}

fn read_piece(file: &mut impl Read, most: u32) -> io::Result<Bytes> {
    let mut length = [0; 4];
    file.read_exact(&mut length).map_err(cut_off)?;
    let length = u32::from_le_bytes(length);
    if length > most {
        return Err(invalid("it is not a backup of raftkv, or damaged"));
    }
    // Memory grows with the data read, not with the announced length.
    let mut piece = Vec::new();
    file.take(length.into()).read_to_end(&mut piece)?;
    if piece.len() < length as usize {
        return Err(cut_off(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(piece.into())
}

fn cut_off(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid("it is truncated"),
        _ => error,
    }
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
