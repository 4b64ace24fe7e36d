//! Receives a snapshot into a new store.

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_log::identity_file;
use raftkv_raft::EntryId;
use raftkv_raft::simulation::mark;

use super::builder::{Builder, Failure};
use super::metadata_copy::store_of_copy;
use super::part::{Content, Position, decode, take_row};
use crate::base::Base;
use crate::error::io_error;
use crate::history::{History, IncomingFile, store_of};
use crate::{Checkpoint, StoreError, StoreNumber, Tables, checkpoint_in, tables_in};

/// A snapshot that is being received. It does not affect the node's state until the pointer file is replaced.
pub struct Receiver<B, D: Disk> {
    pub(super) builder: Builder<B, D>,
    /// The last entry of the snapshot, as announced by the sender.
    pub(super) last: EntryId,
    expected: Position,
    file: Option<IncomingFile<D::File>>,
}

/// Result of receiving a part.
pub enum Taken<B, D: Disk> {
    /// Position of the next part. Unchanged if the part was damaged or not the expected one.
    Next(Position),
    /// The snapshot is complete, durable and valid.
    Whole(Box<Received<B, D>>),
    /// The snapshot is invalid and must be dropped; a correct sender does not send it.
    Broken(&'static str),
}

/// A received snapshot, durable in files of its own.
pub struct Received<B, D: Disk> {
    /// Number of the new store.
    pub store: StoreNumber,
    /// The new LSM store.
    pub base: B,
    /// The new history.
    pub history: History<D>,
    /// Checkpoint of the snapshot.
    pub checkpoint: Checkpoint,
    /// Tables that must be completely in memory.
    pub tables: Tables,
}

impl<B: Base, D: Disk> Receiver<B, D> {
    /// Starts to fill store `store` with a snapshot that ends with the entry `last`. `base` must be empty.
    /// Deletes history files that an earlier attempt left in that store.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn begin(base: B, disk: D, store: StoreNumber, last: EntryId) -> Result<Receiver<B, D>, StoreError> {
        remove_history_of(&disk, |of| of == store)?;
        Ok(Receiver {
            builder: Builder::new(base, disk, store),
            last,
            expected: Position::START,
            file: None,
        })
    }

    /// Makes each write fail like on a full disk if it would leave less than `bytes` free.
    pub(super) fn leaving_free(mut self, bytes: u64) -> Receiver<B, D> {
        self.builder = self.builder.leaving_free(bytes);
        self
    }

    /// Position of the next part.
    #[must_use]
    pub fn expected(&self) -> &Position {
        &self.expected
    }

    /// Processes a part.
    ///
    /// # Errors
    /// If the disk or the LSM store fails. The data received so far is then unusable.
    pub fn take(&mut self, part: Bytes) -> Result<Taken<B, D>, StoreError> {
        self.take_part(part).or_else(Taken::of_failure)
    }

    fn take_part(&mut self, part: Bytes) -> Result<Taken<B, D>, Failure> {
        let Some((head, body)) = decode(part) else {
            mark("snapshot: damaged part dropped");
            return Ok(Taken::Next(self.expected.clone()));
        };
        if head.position != self.expected {
            mark("snapshot: part out of turn dropped");
            return Ok(Taken::Next(self.expected.clone()));
        }
        match head.content {
            Content::Rows => self.builder.append(rows_in(body))?,
            Content::Piece { name, size_bytes } => {
                self.builder.ingest()?;
                let Position::File { offset, .. } = head.position else {
                    return Err(Failure::Broken("file data is in the place of rows"));
                };
                self.take_piece(&name, size_bytes, offset, &body)?;
            }
            Content::Nothing => {}
        }
        self.expected = head.next;
        if self.expected != Position::End {
            return Ok(Taken::Next(self.expected.clone()));
        }
        self.builder.ingest()?;
        verified(&self.builder, self.last)
    }

    fn take_piece(&mut self, name: &str, size_bytes: u64, offset: u64, body: &[u8]) -> Result<(), Failure> {
        self.builder.check_room(body.len())?;
        if offset == 0 {
            self.file = IncomingFile::create(&self.builder.disk, name, self.builder.store)?;
        }
        let Some(file) = &self.file else {
            return Err(Failure::Broken("a file does not have the name of a history file"));
        };
        file.write(offset, body)?;
        if offset + body.len() as u64 >= size_bytes
            && let Some(file) = self.file.take()
        {
            file.finish().map_err(of_received_file)?;
        }
        Ok(())
    }
}

impl<B, D: Disk> Taken<B, D> {
    pub(super) fn of_failure(failure: Failure) -> Result<Taken<B, D>, StoreError> {
        match failure {
            Failure::Broken(what) => Ok(Taken::Broken(what)),
            Failure::Store(error) => Err(error),
        }
    }
}

/// The keys and values in the body of a part.
pub(super) fn rows_in(mut body: Bytes) -> impl Iterator<Item = Result<(Bytes, Bytes), Failure>> {
    std::iter::from_fn(move || {
        (!body.is_empty()).then(|| take_row(&mut body).ok_or(Failure::Broken("a row is truncated")))
    })
}

/// Makes the file names durable after the last part, and checks that this is the announced snapshot.
pub(super) fn verified<B: Base, D: Disk>(
    builder: &Builder<B, D>,
    last: EntryId,
) -> Result<Taken<B, D>, Failure> {
    let (base, disk, store) = (&builder.base, &builder.disk, builder.store);
    disk.sync_directory()
        .map_err(io_error("syncing", "the data directory"))?;
    let view = base.view()?;
    let checkpoint = checkpoint_in(&view)?.ok_or(Failure::Broken("it has no flush metadata"))?;
    if checkpoint.applied != last {
        return Err(Failure::Broken("it ends at another entry than announced"));
    }
    let version = checkpoint.cluster_version();
    if !version.is_known() {
        return Err(Failure::Broken("it comes from a newer version of the server"));
    }
    identity_file::raise_version(disk, version)
        .map_err(io_error("raising the version in", identity_file::FILE.name))?;
    let tables = tables_in(&view)?;
    let opened = History::open(
        disk.clone(),
        store,
        Some(checkpoint.memtable),
        checkpoint.oldest_kept,
    );
    let history = opened.map_err(of_received_file)?;
    mark("snapshot: received whole");
    Ok(Taken::Whole(Box::new(Received {
        store,
        base: base.clone(),
        history,
        checkpoint,
        tables,
    })))
}

/// Converts damage into an invalid snapshot: the file was already damaged at the sender, which is no reason
/// to stop this node.
fn of_received_file(error: StoreError) -> Failure {
    match error {
        StoreError::Damaged { .. } => {
            mark("snapshot: damaged file refused");
            Failure::Broken("a history file is damaged at the sender")
        }
        StoreError::NewerFormat { .. } => Failure::Broken("it comes from a newer version of the server"),
        error => Failure::Store(error),
    }
}

impl<B, D: Disk> std::fmt::Debug for Receiver<B, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receiver")
            .field("store", &self.builder.store)
            .field("expected", &self.expected)
            .finish_non_exhaustive()
    }
}

/// The store to which a file of history or of copied metadata belongs; `None` for other files.
#[must_use]
pub fn store_of_file(name: &str) -> Option<StoreNumber> {
    store_of(name).or_else(|| store_of_copy(name))
}

/// Deletes the history files and the copied metadata of stores for which `is_given_up` returns true. Durable on
/// return.
///
/// # Errors
/// If the disk fails.
pub fn remove_history_of<D: Disk>(
    disk: &D,
    is_given_up: impl Fn(StoreNumber) -> bool,
) -> Result<(), StoreError> {
    let names = disk.list().map_err(io_error("listing", "the data directory"))?;
    let mut gone = 0;
    for name in names
        .iter()
        .filter(|name| store_of_file(name).is_some_and(&is_given_up))
    {
        disk.remove(name).map_err(io_error("removing", name))?;
        gone += 1;
    }
    if gone > 0 {
        disk.sync_directory()
            .map_err(io_error("syncing", "the data directory"))?;
    }
    Ok(())
}
