//! Replaces history files that are missing or damaged. The state is complete without them.
//!
//! The newest such memtable gets empty files that end at its last revision, and older files are deleted. A crash
//! in between leaves a history that is complete, or that the next start finds damaged again.
//!
//! Releases up to 0.3 can leave a directory without any history, if they end during a flush that follows a trim.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::mark;

use super::format::{Footer, HEADER_BYTES, Span, put_header};
use super::handle::History;
use super::names::{Content, FileId};
use super::open::{open_flushed, read_files};
use crate::error::io_error;
use crate::{Checkpoint, MemtableNumber, StoreError, StoreNumber};

/// Name of a file until it is complete.
const UNFINISHED: &str = "history.unfinished";

impl<D: Disk> History<D> {
    /// Opens the history of a node's current store, whose LSM store has this checkpoint.
    ///
    /// Unlike [`History::open`], it accepts that the history of all flushed memtables is missing. History then
    /// begins at the revision of the LSM store, which is returned so that the caller can report the loss.
    ///
    /// # Errors
    /// Same as [`History::open`]. A gap between files is damage, and nothing is changed.
    pub fn open_or_repair(
        disk: D,
        store: StoreNumber,
        flushed: Option<&Checkpoint>,
    ) -> Result<(History<D>, Option<Revision>), StoreError> {
        let Some(flushed) = flushed else {
            return Ok((History::open(disk, store, None, Revision(1))?, None));
        };
        let is_missing = is_missing(&disk, store, flushed.memtable)?;
        if is_missing {
            empty(
                &disk,
                (store, flushed.memtable),
                flushed.revision,
                flushed.log_time_us,
            )?;
        }
        let history = History::open(disk, store, Some(flushed.memtable), flushed.oldest_kept)?;
        Ok((history, is_missing.then_some(flushed.revision)))
    }

    /// Checks the files like [`History::open_or_repair`], but changes nothing.
    ///
    /// # Errors
    /// Same as [`History::open_or_repair`].
    pub fn survey(disk: &D, store: StoreNumber, flushed: Option<&Checkpoint>) -> Result<(), StoreError> {
        match flushed.map(|flushed| flushed.memtable) {
            Some(through) if is_missing(disk, store, through)? => Ok(()),
            through => read_files(disk, store, through).map(drop),
        }
    }

    /// Durably gives up the history through the newest memtable whose files are missing or cannot be opened. For a
    /// history that [`History::open_or_repair`] has refused as damaged. Returns the oldest revision that remains;
    /// `None`: all files are intact.
    ///
    /// # Errors
    /// If the disk fails, or a file has a newer format.
    pub fn give_up_damaged(
        disk: &D,
        store: StoreNumber,
        flushed: &Checkpoint,
    ) -> Result<Option<Revision>, StoreError> {
        let (mut last, mut log_time_us) = (flushed.revision, flushed.log_time_us);
        let names = disk
            .list()
            .map_err(io_error("listing", "the directory of history"))?;
        let files = names.iter().filter_map(|name| FileId::parse(name));
        let earlier = files.filter(|id| id.store == store && id.memtable < flushed.memtable);
        let numbers: BTreeSet<_> = earlier.map(|id| id.memtable).chain([flushed.memtable]).collect();
        for number in numbers.into_iter().rev() {
            match open_flushed(disk, store, number).map(|memtable| memtable.span()) {
                Ok(span) if span.last == last || number == flushed.memtable => {
                    (last, log_time_us) = (span.before, span.first_log_time_us);
                    continue;
                }
                Ok(_) | Err(StoreError::Damaged { .. }) => {}
                Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            remove_before(disk, store, number)?;
            empty(disk, (store, number), last, log_time_us)?;
            mark("history: damage given up at a start");
            return Ok(Some(last));
        }
        Ok(None)
    }
}

/// Returns whether the history of all memtables up to `through` is missing.
fn is_missing(disk: &impl Disk, store: StoreNumber, through: MemtableNumber) -> Result<bool, StoreError> {
    let [images, _] = files_of(store, through);
    let names = disk
        .list()
        .map_err(io_error("listing", "the directory of history"))?;
    // A trim deletes the before-images last, and a repair writes them first.
    let mut files = names.iter().filter_map(|name| FileId::parse(name));
    Ok(files.all(|id| id.store != store || id.memtable > through || id == images))
}

fn files_of(store: StoreNumber, memtable: MemtableNumber) -> [FileId; 2] {
    [Content::Images, Content::Events].map(|content| FileId {
        store,
        memtable,
        content,
    })
}

/// Durably replaces the files of a memtable that ends at revision `last` by empty ones.
pub(super) fn empty(
    disk: &impl Disk,
    (store, memtable): (StoreNumber, MemtableNumber),
    last: Revision,
    log_time_us: u64,
) -> Result<(), StoreError> {
    files_of(store, memtable).into_iter().try_for_each(|id| {
        let name = id.name();
        replace(disk, &name, &empty_file(id, last, log_time_us)).map_err(io_error("replacing", &name))
    })
}

/// Durably deletes the files of the memtables before `first`, in the order of a trim.
pub(super) fn remove_before(
    disk: &impl Disk,
    store: StoreNumber,
    first: MemtableNumber,
) -> Result<(), StoreError> {
    const DIRECTORY: &str = "the directory of history";
    let names = disk.list().map_err(io_error("listing", DIRECTORY))?;
    let files = names.iter().filter_map(|name| FileId::parse(name));
    let files: BTreeSet<_> = files
        .filter(|id| id.store == store && id.memtable < first)
        .collect();
    files.into_iter().try_for_each(|id| remove(disk, &id.name()))?;
    disk.sync_directory().map_err(io_error("syncing", DIRECTORY))
}

/// Deletes a file, unless it is missing.
pub(super) fn remove(disk: &impl Disk, name: &str) -> Result<(), StoreError> {
    match disk.remove(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("removing", name)),
    }
}

/// Writes a file atomically and durably.
fn replace(disk: &impl Disk, name: &str, content: &[u8]) -> std::io::Result<()> {
    match disk.remove(UNFINISHED) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    let file = disk.create(UNFINISHED)?;
    file.write_all_at(content, 0)?;
    file.sync_data()?;
    disk.rename(UNFINISHED, name)?;
    disk.sync_directory()
}

/// The content of a file without entries, for a memtable that ends at revision `last`.
pub(super) fn empty_file(id: FileId, last: Revision, log_time_us: u64) -> Vec<u8> {
    let footer = Footer {
        entries: 0,
        span: Span {
            before: last,
            last,
            first_log_time_us: log_time_us,
            last_log_time_us: log_time_us,
        },
        blocks_end: HEADER_BYTES as u64,
        strides: 0,
        tail_checksum: crc32c::crc32c(&[]),
        apart_bytes: 0,
    };
    let mut bytes = Vec::new();
    put_header(&mut bytes, id);
    footer.encode(&mut bytes, id);
    bytes
}
