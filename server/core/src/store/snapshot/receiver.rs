//! Receives a snapshot into a new store.

use bytes::Bytes;
use raftkv_raft::EntryId;
use raftkv_raft::simulation::mark;

use super::metadata_copy::store_of_copy;
use super::part::{Content, Position, decode, take_row};
use super::room::{self, ROW_OVERHEAD_BYTES};
use crate::disk::Disk;
use crate::identity_file;
use crate::store::base::{Base, Row};
use crate::store::error::io_error;
use crate::store::history::{History, IncomingFile, store_of};
use crate::store::{FlushMetadata, StoreError, StoreNumber, Tables, flush_metadata_in, tables_in};

/// Size of the batches in which received rows are ingested, in bytes.
pub const BATCH_BYTES: usize = 16 << 20;

/// A snapshot that is being received. It does not affect the node's state until the pointer file is replaced.
pub struct Receiver<B, D: Disk> {
    base: B,
    disk: D,
    store: StoreNumber,
    /// The last entry of the snapshot, as announced by the sender.
    last: EntryId,
    expected: Position,
    rows: Vec<Row>,
    rows_bytes: usize,
    file: Option<IncomingFile<D::File>>,
    /// Disk space that stays free, in bytes; `None`: only a failed write shows a full disk.
    floor_bytes: Option<u64>,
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
    /// Flush metadata of the snapshot.
    pub flush_metadata: FlushMetadata,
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
            base,
            disk,
            store,
            last,
            expected: Position::START,
            rows: Vec::new(),
            rows_bytes: 0,
            file: None,
            floor_bytes: None,
        })
    }

    /// Makes each write fail like on a full disk if it would leave less than `bytes` free.
    pub(super) fn leaving_free(mut self, bytes: u64) -> Receiver<B, D> {
        self.floor_bytes = Some(bytes);
        self
    }

    fn check_room(&self, bytes: usize) -> Result<(), StoreError> {
        self.floor_bytes
            .map_or(Ok(()), |floor| room::check(&self.disk, floor, bytes as u64))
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
        let Some((head, body)) = decode(part) else {
            mark("snapshot: damaged part dropped");
            return Ok(Taken::Next(self.expected.clone()));
        };
        if head.position != self.expected {
            mark("snapshot: part out of turn dropped");
            return Ok(Taken::Next(self.expected.clone()));
        }
        match head.content {
            Content::Rows => {
                if let Some(broken) = self.take_rows(body)? {
                    return Ok(Taken::Broken(broken));
                }
            }
            Content::Piece { name, size_bytes } => {
                self.flush_rows()?;
                let Position::File { offset, .. } = head.position else {
                    return Ok(Taken::Broken("file data is in the place of rows"));
                };
                if let Some(broken) = self.take_piece(&name, size_bytes, offset, &body)? {
                    return Ok(Taken::Broken(broken));
                }
            }
            Content::Nothing => {}
        }
        self.expected = head.next;
        if self.expected != Position::End {
            return Ok(Taken::Next(self.expected.clone()));
        }
        self.flush_rows()?;
        verified(&self.base, &self.disk, self.store, self.last)
    }

    fn take_rows(&mut self, mut body: Bytes) -> Result<Option<&'static str>, StoreError> {
        while !body.is_empty() {
            let Some((key, value)) = take_row(&mut body) else {
                return Ok(Some("a row is truncated"));
            };
            if self.rows.last().is_some_and(|last| last.key >= key) {
                return Ok(Some("the rows are not in order"));
            }
            self.rows_bytes += key.len() + value.len();
            self.rows.push(Row {
                key,
                value: Some(value),
            });
        }
        if self.rows_bytes >= BATCH_BYTES {
            self.flush_rows()?;
        }
        Ok(None)
    }

    fn flush_rows(&mut self) -> Result<(), StoreError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        self.check_room(self.rows_bytes + self.rows.len() * ROW_OVERHEAD_BYTES)?;
        self.rows_bytes = 0;
        let mut rows = std::mem::take(&mut self.rows).into_iter().map(Ok);
        self.base.ingest(&mut rows)
    }

    fn take_piece(
        &mut self,
        name: &str,
        size_bytes: u64,
        offset: u64,
        body: &[u8],
    ) -> Result<Option<&'static str>, StoreError> {
        self.check_room(body.len())?;
        if offset == 0 {
            self.file = IncomingFile::create(&self.disk, name, self.store)?;
        }
        let Some(file) = &self.file else {
            return Ok(Some("a file does not have the name of a history file"));
        };
        file.write(offset, body)?;
        if offset + body.len() as u64 >= size_bytes
            && let Some(file) = self.file.take()
        {
            return broken_or(file.finish()).map(Result::err);
        }
        Ok(None)
    }
}

/// Makes the file names durable after the last part, and checks that this is the announced snapshot.
pub(super) fn verified<B: Base, D: Disk>(
    base: &B,
    disk: &D,
    store: StoreNumber,
    last: EntryId,
) -> Result<Taken<B, D>, StoreError> {
    disk.sync_directory()
        .map_err(io_error("syncing", "the data directory"))?;
    let view = base.view()?;
    let Some(flush_metadata) = flush_metadata_in(&view)? else {
        return Ok(Taken::Broken("it has no flush metadata"));
    };
    if flush_metadata.applied != last {
        return Ok(Taken::Broken("it ends at another entry than announced"));
    }
    let version = flush_metadata.cluster_version();
    if !version.is_known() {
        return Ok(Taken::Broken("it comes from a newer version of the server"));
    }
    identity_file::raise_version(disk, version)
        .map_err(io_error("raising the version in", identity_file::FILE.name))?;
    let tables = tables_in(&view)?;
    let opened = History::open(
        disk.clone(),
        store,
        Some(flush_metadata.memtable),
        flush_metadata.oldest_kept,
    );
    let history = match broken_or(opened)? {
        Ok(history) => history,
        Err(broken) => return Ok(Taken::Broken(broken)),
    };
    mark("snapshot: received whole");
    Ok(Taken::Whole(Box::new(Received {
        store,
        base: base.clone(),
        history,
        flush_metadata,
        tables,
    })))
}

/// Converts damage into an invalid snapshot: the file was already damaged at the sender, which is no reason
/// to stop this node.
fn broken_or<T>(done: Result<T, StoreError>) -> Result<Result<T, &'static str>, StoreError> {
    match done {
        Ok(done) => Ok(Ok(done)),
        Err(StoreError::Damaged { .. }) => {
            mark("snapshot: damaged file refused");
            Ok(Err("a history file is damaged at the sender"))
        }
        Err(StoreError::NewerFormat { .. }) => Ok(Err("it comes from a newer version of the server")),
        Err(error) => Err(error),
    }
}

impl<B, D: Disk> std::fmt::Debug for Receiver<B, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receiver")
            .field("store", &self.store)
            .field("expected", &self.expected)
            .finish_non_exhaustive()
    }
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
    for name in names.iter().filter(|name| {
        store_of(name)
            .or_else(|| store_of_copy(name))
            .is_some_and(&is_given_up)
    }) {
        disk.remove(name).map_err(io_error("removing", name))?;
        gone += 1;
    }
    if gone > 0 {
        disk.sync_directory()
            .map_err(io_error("syncing", "the data directory"))?;
    }
    Ok(())
}
