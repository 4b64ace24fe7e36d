//! A copy of a store's flush metadata outside of its LSM store. The member list is often in no log entry any more,
//! and with the copy a node can vote although its LSM store cannot be opened.
//!
//! ```text
//! NNNN.metadata   magic "raftkvMD"   the flush metadata, as in its row   CRC-32C of all before: u32 LE
//! ```
//! It is written after each flush, before the log is cut. An outdated copy is useless, but harmless.

use std::io::{self, ErrorKind};

use crate::disk::{Disk, DiskFile};
use crate::store::error::io_error;
use crate::store::history::History;
use crate::store::{FlushMetadata, StoreError, StoreNumber};

const MAGIC: &[u8; 8] = b"raftkvMD";
const ENDING: &str = ".metadata";
const UNFINISHED: &str = ".new";

/// Maximum size of a file that is read; a larger one is damaged.
const MOST_BYTES: u64 = 64 << 20;

/// The store that a complete or unfinished copy belongs to; `None` for other files.
pub(super) fn store_of_copy(name: &str) -> Option<StoreNumber> {
    let name = name.strip_suffix(UNFINISHED).unwrap_or(name);
    name.strip_suffix(ENDING)?.parse().ok().map(StoreNumber)
}

/// Durably replaces the copy of `store`.
///
/// # Errors
/// If the disk fails. Either copy may then be in place.
pub fn copy_metadata(
    disk: &impl Disk,
    store: StoreNumber,
    metadata: &FlushMetadata,
) -> Result<(), StoreError> {
    let name = format!("{:04}{ENDING}", store.0);
    let unfinished = format!("{name}{UNFINISHED}");
    let mut bytes = [&MAGIC[..], &metadata.encode()].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    let replace = || {
        match disk.remove(&unfinished) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        let file = disk.create(&unfinished)?;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        disk.rename(&unfinished, &name)?;
        disk.sync_directory()
    };
    replace().map_err(io_error("replacing", &name))
}

/// The readable copies of all stores.
///
/// # Errors
/// If the directory cannot be listed.
pub fn metadata_copies(disk: &impl Disk) -> Result<Vec<FlushMetadata>, StoreError> {
    let names = disk.list().map_err(io_error("listing", "the data directory"))?;
    let copies = names.iter().filter(|name| store_of_copy(name).is_some());
    Ok(copies
        .filter_map(|name| decode(&read(disk, name).ok()?))
        .collect())
}

/// The copy of `store`, if no later flush can have committed. The before-images of a flush precede its commit.
pub(crate) fn current_copy<D: Disk>(disk: &D, store: StoreNumber) -> Option<FlushMetadata> {
    let copy = decode(&read(disk, &format!("{:04}{ENDING}", store.0)).ok()?)?;
    (History::last_with_images(disk, store) == Some(copy.memtable)).then_some(copy)
}

fn read(disk: &impl Disk, name: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = vec![0; file.len()?.min(MOST_BYTES) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<FlushMetadata> {
    let (body, checksum) = bytes.split_last_chunk()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }
    FlushMetadata::decode(body.strip_prefix(MAGIC)?).ok()
}
