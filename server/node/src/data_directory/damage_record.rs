//! The mark of a damaged state and the times of its last repairs, which must survive a restart.
//!
//! ```text
//! file `repairs`    0  8  magic "RAFTKVRP"                  27 24  starts of the last three repairs
//!                   8  2  format version                    51  n  the latest damage, UTF-8
//!                  10  8  identity of the node          51 + n  4  CRC-32C of everything before
//!                  18  8  last damaged store; 0: none
//!                  26  1  1: the repairs have stopped       (numbers are little-endian)
//! ```
//! The loss of the file is safe: the next reader finds the damage again by its checksum.

use raftkv_log::disk::{Disk, MAX_TEXT_BYTES, SmallFile, SmallFileError};
use raftkv_protocol::{NodeId, Reason};
use raftkv_replica::DamageRecord;
use raftkv_store::StoreNumber;
use serde::{Deserialize, Serialize};

const FILE: SmallFile = SmallFile {
    name: "repairs",
    temporary_name: "repairs.new",
    magic: b"RAFTKVRP",
    version: Some(1),
    remedy: "remove it",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    identity: [u8; 8],
    store: [u8; 8],
    is_stopped: bool,
    began_us: [[u8; 8]; 3],
}

/// The record of the node `identity`. It is empty if the file is missing, damaged, or that of another node.
///
/// # Errors
/// When the file can not be read, or comes from a newer program.
pub fn load<D: Disk>(disk: &D, identity: NodeId) -> Result<DamageRecord, SmallFileError> {
    match FILE.read::<Fields>(disk) {
        Ok(Some((fields, cause))) if u64::from_le_bytes(fields.identity) == identity.0 => {
            let mut record = DamageRecord::default();
            record.store = Some(StoreNumber(u64::from_le_bytes(fields.store))).filter(|store| store.0 != 0);
            record.is_stopped = fields.is_stopped;
            record.began_us = fields.began_us.map(u64::from_le_bytes);
            record.is_read_error = Reason::ReadError.is_stated_by(&cause);
            record.cause = cause;
            Ok(record)
        }
        Ok(_) | Err(SmallFileError::Damaged { .. }) => Ok(DamageRecord::default()),
        Err(error) => Err(error),
    }
}

/// Durably replaces the record.
///
/// # Errors
/// When the disk fails; then either record may be in place.
pub fn store<D: Disk>(disk: &D, identity: NodeId, record: &DamageRecord) -> Result<(), SmallFileError> {
    let fields = Fields {
        identity: identity.0.to_le_bytes(),
        store: record.store.map_or(0, |store| store.0).to_le_bytes(),
        is_stopped: record.is_stopped,
        began_us: record.began_us.map(u64::to_le_bytes),
    };
    // The format has no field for a read error. All releases recognise one by a mark in the text.
    let mark = Reason::ReadError.text();
    let cause = &record.cause[..record.cause.floor_char_boundary(MAX_TEXT_BYTES - mark.len())];
    let lacks_mark = record.is_read_error && !Reason::ReadError.is_stated_by(cause);
    FILE.replace(
        disk,
        &fields,
        &[cause, if lacks_mark { mark } else { "" }].concat(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_log::disk::SimulatedDisk;

    #[test]
    fn a_read_error_outlasts_a_restart_whatever_its_text() {
        let disk = SimulatedDisk::new(1);
        for cause in ["the disk has failed".to_owned(), "x".repeat(2 * MAX_TEXT_BYTES)] {
            for is_read_error in [false, true] {
                let mut record = DamageRecord::default();
                (record.cause, record.is_read_error) = (cause.clone(), is_read_error);
                store(&disk, NodeId(1), &record).unwrap();
                assert_eq!(load(&disk, NodeId(1)).unwrap().is_read_error, is_read_error);
            }
        }
    }
}
