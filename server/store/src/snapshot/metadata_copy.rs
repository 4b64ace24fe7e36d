//! A copy of a store's checkpoint outside of its LSM store. The member list is often in no log entry any more,
//! and with the copy a node can vote although its LSM store cannot be opened.
//!
//! ```text
//! NNNN.metadata   magic "raftkvMD"   the checkpoint, as in its row   CRC-32C of all before: u32 LE
//! NNNN.metadata   magic "raftkvM2"   digests of the tables, in postcard   the same
//! ```
//! It is written after each flush, before the log is cut. An outdated copy is useless, but harmless. The second form is
//! that of cluster version 5.

use std::io::{self, ErrorKind};

use raftkv_log::disk::{Disk, DiskFile};

use super::digests::digests_in;
use crate::base::Base;
use crate::error::io_error;
use crate::history::History;
use crate::rules::Rules;
use crate::{Checkpoint, StoreError, StoreNumber};

const MAGIC: &[u8; 8] = b"raftkvMD";
const MAGIC_WITH_DIGESTS: &[u8; 8] = b"raftkvM2";
const ENDING: &str = ".metadata";
const UNFINISHED: &str = ".new";

/// Maximum size of a file that is read; a larger one is damaged.
const MAX_BYTES: u64 = 64 << 20;

/// The store that a complete or unfinished copy belongs to; `None` for other files.
pub(super) fn store_of_copy(name: &str) -> Option<StoreNumber> {
    let name = name.strip_suffix(UNFINISHED).unwrap_or(name);
    name.strip_suffix(ENDING)?.parse().ok().map(StoreNumber)
}

/// Durably replaces the copy of `store`.
///
/// # Errors
/// If the disk fails. Either copy may then be in place.
pub fn copy_metadata(disk: &impl Disk, store: StoreNumber, metadata: &Checkpoint) -> Result<(), StoreError> {
    replace(disk, store, [&MAGIC[..], &metadata.encode()].concat())
}

/// Like [`copy_metadata`], with the digests of the tables in `base`, whose last flush this is.
pub fn copy_flush(
    disk: &impl Disk,
    (store, base): (StoreNumber, &impl Base),
    metadata: &Checkpoint,
) -> Result<(), StoreError> {
    if !Rules::of(metadata.cluster_version()).has_digests {
        return copy_metadata(disk, store, metadata);
    }
    let head = postcard::to_extend(&digests_in(&base.view()?), MAGIC_WITH_DIGESTS.to_vec());
    replace(
        disk,
        store,
        [&head.expect("numbers always encode")[..], &metadata.encode()].concat(),
    )
}

fn replace(disk: &impl Disk, store: StoreNumber, mut bytes: Vec<u8>) -> Result<(), StoreError> {
    let name = format!("{:04}{ENDING}", store.0);
    let unfinished = format!("{name}{UNFINISHED}");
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
pub fn metadata_copies(disk: &impl Disk) -> Result<Vec<Checkpoint>, StoreError> {
    let names = disk.list().map_err(io_error("listing", "the data directory"))?;
    let copies = names.iter().filter(|name| store_of_copy(name).is_some());
    Ok(copies
        .filter_map(|name| Some(decode(&read(disk, name).ok()?)?.0))
        .collect())
}

/// The copy of `store`, if no later flush can have committed. The before-images of a flush precede its commit.
pub fn current_copy<D: Disk>(disk: &D, store: StoreNumber) -> Option<Checkpoint> {
    let (copy, _) = copy_of(disk, store)?;
    (History::last_with_images(disk, store) == Some(copy.memtable)).then_some(copy)
}

/// The digests of the tables after this flush; empty if they are unknown.
pub fn digests_of(disk: &impl Disk, store: StoreNumber, flush: &Checkpoint) -> Vec<Option<u128>> {
    let copy = copy_of(disk, store).filter(|(copy, _)| copy == flush);
    copy.map(|(_, digests)| digests).unwrap_or_default()
}

fn copy_of(disk: &impl Disk, store: StoreNumber) -> Option<(Checkpoint, Vec<Option<u128>>)> {
    decode(&read(disk, &format!("{:04}{ENDING}", store.0)).ok()?)
}

fn read(disk: &impl Disk, name: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = vec![0; file.len()?.min(MAX_BYTES) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<(Checkpoint, Vec<Option<u128>>)> {
    let (body, checksum) = bytes.split_last_chunk()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (digests, row) = match body.strip_prefix(MAGIC_WITH_DIGESTS) {
        Some(rest) => postcard::take_from_bytes(rest).ok()?,
        None => (Vec::new(), body.strip_prefix(MAGIC)?),
    };
    Some((Checkpoint::decode(row).ok()?, digests))
}
