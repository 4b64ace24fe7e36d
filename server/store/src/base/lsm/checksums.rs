//! The true checksums of large tables (R120).
//!
//! The engine hashes a buffer before it writes it. After a short or interrupted write it hashes the rest again, so the
//! list gets a wrong checksum for an intact table. That needs a block which bypasses its buffer of [`BUFFER_BYTES`].
//! Each table that can have one is therefore read back after it was written, and gets a note:
//! ```text
//! checksums/<N>   checksum in the list: u128   true checksum: u128   CRC-32C of both: u32   (little-endian)
//! ```
//! A table without a note is from an earlier release, or a crash has prevented the note. If its checksum is wrong, its
//! blocks decide. So notes need no sync, and their loss is no damage.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::list::numbers_in;
use super::readable::is_consistent;

/// Size from which the engine passes a block directly to the file, in bytes.
pub(super) const BUFFER_BYTES: u64 = u16::MAX as u64;

/// Directory with the notes, below the engine's main directory.
const CHECKSUMS: &str = "checksums";

fn place_of(table: &Path) -> Option<PathBuf> {
    Some(table.parent()?.with_file_name(CHECKSUMS).join(table.file_name()?))
}

fn encode(listed: u128, found: u128) -> Vec<u8> {
    let mut note = [listed.to_le_bytes(), found.to_le_bytes()].concat();
    note.extend(crc32c::crc32c(&note).to_le_bytes());
    note
}

/// The true checksum of a table, if it has a note. The engine can use the number of a deleted table again.
pub(super) fn noted(table: &Path, listed: u128) -> Option<u128> {
    let note = fs::read(place_of(table)?).ok()?;
    let found = u128::from_le_bytes(*note.get(16..)?.first_chunk()?);
    (note == encode(listed, found)).then_some(found)
}

/// Returns whether a table with the checksum `found` is the one that the list names.
pub(super) fn is_listed(table: &Path, listed: u128, found: u128) -> bool {
    found == listed || noted(table, listed).map_or_else(|| is_consistent(table), |noted| noted == found)
}

/// Notes the checksum of a verified table.
pub(super) fn note(table: &Path, listed: u128, found: u128) -> io::Result<()> {
    let place = place_of(table).ok_or(io::ErrorKind::InvalidInput)?;
    match place.parent().map(fs::create_dir) {
        Some(Err(error)) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::write(place, encode(listed, found)),
    }
}

/// Deletes the notes of replaced tables. A failure leaves them to the next call.
pub(super) fn remove_unused(directory: &Path, is_used: impl Fn(u64) -> bool) {
    let folder = directory.join(CHECKSUMS);
    for number in numbers_in(&folder, "").unwrap_or_default() {
        if !is_used(number) {
            drop(fs::remove_file(folder.join(number.to_string())));
        }
    }
}
