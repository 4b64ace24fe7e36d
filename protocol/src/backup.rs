//! Backups: the whole state of a node, transferred in chunks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::archive::ArchiveRequest;

/// Selects the chunk of a backup to return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// The first chunk of a new backup. The backup contains every write acknowledged before this request.
    Begin,
    /// The chunk named by [`BackupPiece::next`] of the previous one. Must go to the same node; can be
    /// repeated.
    Continue(Bytes),
    /// A request of an archiver.
    Archive(ArchiveRequest),
}

/// A chunk of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPiece {
    /// Raw bytes of the chunk. `server restore` reads a file of all chunks, each preceded by its length (32
    /// bits, little-endian).
    pub bytes: Bytes,
    /// Token that requests the next chunk; `None`: this is the last one.
    pub next: Option<Bytes>,
}
