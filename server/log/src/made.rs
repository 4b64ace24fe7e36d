//! The file `log.made`: it proves that the directory has contained a log, and says how far that has reached.
//!
//! The existence of a segment is only visible from its file name, and no other segment mentions the newest
//! one. If that file were lost unnoticed, the node would forget its vote and confirmed writes. So its number
//! is stored here, after the segment is durable and before anything is appended to it. This costs one more
//! sync for each segment, and none for a batch. A crash in between leaves the number of the previous segment.
//!
//! ```text
//! offset  size
//!      0     8  number of the newest segment
//!      8     4  CRC-32C of that
//!     12     8  number of a batch that was durable in that segment; 0: none
//!     20     4  CRC-32C of the two numbers
//! ```
//! Each batch is noted right after its sync. Without that, a segment that has lost its last blocks, or an
//! earlier copy of it, would pass for a torn write (R107). Releases up to 0.5 read and write only the first 12 bytes.
//!
//! All numbers are little-endian. If the file is empty (older versions) or damaged, it only proves that there
//! was a log.
//!
//! The file `identity` also records that there was a log, in case it is the only file that remains.

use std::io;

use raftkv_protocol::NodeId;
use raftkv_raft::simulation::{mutant, planted};

use super::error::{LogError, io_error};
use super::names::{self, MADE};
use crate::disk::{Disk, DiskFile};
use crate::identity_file;

const NOTE_BYTES: usize = 12;
const END_BYTES: usize = 12;

/// Durably stores that there is a log, and the number of its newest segment (R44). Returns the file, for [`note_end`].
pub(super) fn note<D: Disk>(disk: &D, newest: u64) -> Result<D::File, LogError> {
    let file = match disk.create(MADE) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(MADE),
        created => created,
    };
    let file = file.map_err(io_error("creating", MADE))?;
    let is_new = file.len().map_err(io_error("measuring", MADE))? == 0;
    // A power failure during this write can destroy the note. Then it only proves that there was a log, until
    // the next one is written.
    file.write_all_at(&[encode(newest), encode_end(newest, 0)].concat(), 0)
        .map_err(io_error("writing", MADE))?;
    file.sync_data().map_err(io_error("syncing", MADE))?;
    if is_new {
        disk.sync_directory()
            .map_err(io_error("syncing the directory of", MADE))?;
    }
    Ok(file)
}

/// Stores that this batch of the newest segment is durable. The note need not be: an older one only proves less.
pub(super) fn note_end(file: &impl DiskFile, newest: u64, batch: u64) -> Result<(), LogError> {
    planted!("end_of_the_log_not_noted" => return Ok(()));
    file.write_all_at(&encode_end(newest, batch), NOTE_BYTES as u64)
        .map_err(io_error("writing", MADE))
}

/// The last batch of the newest segment that is known to have been durable; 0: none.
pub(super) fn noted_end<D: Disk>(disk: &D, newest: u64) -> Result<u64, LogError> {
    let mut bytes = [0; END_BYTES];
    let read = disk
        .open(MADE)
        .and_then(|file| file.read_exact_at(&mut bytes, NOTE_BYTES as u64));
    match read {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
            ) =>
        {
            return Ok(0);
        }
        read => read.map_err(io_error("reading", MADE))?,
    }
    let batch = u64::from_le_bytes(*bytes.first_chunk().expect("it has 12 bytes"));
    Ok(if bytes == encode_end(newest, batch) {
        batch
    } else {
        0
    })
}

/// Refuses a log whose newest segment is missing. `found` is the newest existing one.
pub(super) fn check<D: Disk>(disk: &D, found: Option<u64>) -> Result<(), LogError> {
    let file = match disk.open(MADE) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error("opening", MADE)(error)),
    };
    // Without any segment, the existence of the file shows that the log is lost.
    let Some(found) = found else {
        return Err(LogError::Lost { file: MADE });
    };
    let mut bytes = [0; NOTE_BYTES];
    match file.read_exact_at(&mut bytes, 0) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
        read => read.map_err(io_error("reading", MADE))?,
    }
    match decode(&bytes) {
        Some(noted) if noted > found => Err(LogError::NewestLost {
            missing: names::segment(noted),
            found: names::segment(found),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Durably stores in `identity` that `node` has a log, before its first message depends on the log (R98).
pub(super) fn note_in_identity<D: Disk>(disk: &D, node: NodeId) -> Result<(), LogError> {
    identity_file::note_log(disk, node).map_err(io_error("noting the log in", identity_file::FILE.name))
}

/// Refuses a directory without a log, if `node` has had one.
pub(super) fn check_identity<D: Disk>(disk: &D, node: NodeId) -> Result<(), LogError> {
    let file = identity_file::FILE.name;
    let has_had_log = identity_file::has_had_log(disk, node).map_err(io_error("reading", file))?;
    match has_had_log && !mutant("identity_forgets_its_log") {
        true => Err(LogError::Lost { file }),
        false => Ok(()),
    }
}

fn encode(newest: u64) -> [u8; NOTE_BYTES] {
    let mut bytes = [0; NOTE_BYTES];
    bytes[..8].copy_from_slice(&newest.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes[..8]);
    bytes[8..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

fn encode_end(newest: u64, batch: u64) -> [u8; END_BYTES] {
    let checksum = crc32c::crc32c([newest, batch].map(u64::to_le_bytes).as_flattened());
    let mut bytes = [0; END_BYTES];
    bytes[..8].copy_from_slice(&batch.to_le_bytes());
    bytes[8..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8; NOTE_BYTES]) -> Option<u64> {
    let (newest, checksum) = bytes.split_first_chunk::<8>()?;
    let is_whole = crc32c::crc32c(newest).to_le_bytes() == *checksum;
    is_whole.then(|| u64::from_le_bytes(*newest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_note_never_change_and_damage_is_found() {
        let bytes = encode(7);
        assert_eq!(bytes, [7, 0, 0, 0, 0, 0, 0, 0, 142, 183, 113, 118]);
        assert_eq!(decode(&bytes), Some(7));
        for bit in 0..NOTE_BYTES * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&damaged), None, "bit {bit}");
        }
    }
}
