//! Replaces a history that is missing completely at startup. Releases up to 0.3 can leave such a directory, if
//! they end during a flush that follows a trim. The state is complete without it.

use std::io::ErrorKind;

use raftkv_protocol::Revision;

use super::format::{Footer, HEADER_BYTES, Span, put_header};
use super::handle::History;
use super::names::{Content, FileId};
use crate::disk::{Disk, DiskFile};
use crate::store::error::io_error;
use crate::store::{FlushMetadata, StoreError, StoreNumber};

/// Name of a file until it is complete.
const UNFINISHED: &str = "history.unfinished";

impl<D: Disk> History<D> {
    /// Opens the history of a node's current store, whose LSM store has this flush metadata.
    ///
    /// Unlike [`History::open`], it accepts that the history of all flushed memtables is missing. History then
    /// begins at the revision of the LSM store, which is returned so that the caller can report the loss.
    ///
    /// # Errors
    /// Same as [`History::open`]. A gap between files is damage, and nothing is changed.
    pub fn open_or_repair(
        disk: D,
        store: StoreNumber,
        flushed: Option<&FlushMetadata>,
    ) -> Result<(History<D>, Option<Revision>), StoreError> {
        let Some(flushed) = flushed else {
            return Ok((History::open(disk, store, None, Revision(1))?, None));
        };
        let [images, events] = [Content::Images, Content::Events].map(|content| FileId {
            store,
            memtable: flushed.memtable,
            content,
        });
        let names = disk
            .list()
            .map_err(io_error("listing", "the directory of history"))?;
        // A trim deletes the before-images last, and a repair writes them first.
        let is_missing = names
            .iter()
            .filter_map(|name| FileId::parse(name))
            .all(|id| id.store != store || id.memtable > flushed.memtable || id == images);
        if is_missing {
            for id in [images, events] {
                let content = empty_file(id, flushed.revision, flushed.log_time_us);
                let name = id.name();
                replace(&disk, &name, &content).map_err(io_error("replacing", &name))?;
            }
        }
        let history = History::open(disk, store, Some(flushed.memtable), flushed.oldest_kept)?;
        Ok((history, is_missing.then_some(flushed.revision)))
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
