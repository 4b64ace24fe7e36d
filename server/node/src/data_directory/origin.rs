//! The restore or recovery that has created a data directory. Released builds ignore the file.
//!
//! ```text
//! file `origin`    0  8  magic "RAFTKVOR"                 26  1  1: a restore, 0: a recovery
//!                  8  2  format version                   27  8  hash of the restored file
//!                 10  8  the new cluster's id             35     a text that only release 0.6 writes and reads,
//!                 18  8  last index of the new log               and the CRC-32C of everything before
//! ```
//! The other numbers are little-endian.

use raftkv_log::disk::{Disk, SmallFile, SmallFileError};
use raftkv_protocol::ClusterId;
use raftkv_raft::Index;
use raftkv_replica::Origin;
use serde::{Deserialize, Serialize};

const FILE: SmallFile = SmallFile {
    name: "origin",
    temporary_name: "origin.new",
    magic: b"RAFTKVOR",
    version: Some(1),
    remedy: "delete it if this node has served since its restore or recovery; otherwise repeat that",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde(with = "postcard::fixint::le")]
    cluster: u64,
    #[serde(with = "postcard::fixint::le")]
    last: u64,
    is_backup: bool,
    #[serde(with = "postcard::fixint::le")]
    backup: u64,
}

/// Reads the origin; `None`: the directory has none.
///
/// # Errors
/// When the file can not be read.
pub fn load<D: Disk>(disk: &D) -> Result<Option<Origin>, SmallFileError> {
    let Some((fields, _)) = FILE.read::<Fields>(disk)? else {
        return Ok(None);
    };
    Ok(Some(Origin::new(
        ClusterId(fields.cluster),
        Index::new(fields.last).ok_or_else(|| FILE.damaged("its log index is 0"))?,
        fields.is_backup.then_some(fields.backup),
    )))
}

/// Durably stores the origin.
///
/// # Errors
/// When the disk fails.
pub fn store<D: Disk>(disk: &D, origin: Origin) -> Result<(), SmallFileError> {
    FILE.replace(disk, &fields(origin), "")
}

/// Durably removes the origin.
///
/// # Errors
/// When the disk fails.
pub fn remove<D: Disk>(disk: &D) -> Result<(), SmallFileError> {
    FILE.remove(disk)
}

fn fields(origin: Origin) -> Fields {
    Fields {
        cluster: origin.cluster.0,
        last: origin.last.get(),
        is_backup: origin.backup.is_some(),
        backup: origin.backup.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_version_1_is_fixed() {
        let origin = Origin::new(ClusterId(0x0102), Index::FIRST, Some(9));
        let mut expected =
            b"RAFTKVOR\x01\x00\x02\x01\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x09\0\0\0\0\0\0\0".to_vec();
        expected.extend_from_slice(&crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(FILE.encode(&fields(origin), ""), expected);
    }
}
