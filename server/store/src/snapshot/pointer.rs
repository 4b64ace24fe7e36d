//! The number of the current store in the data directory, in a small file that is replaced by a rename.
//!
//! A received snapshot creates new files under the next [`StoreNumber`] and does not touch the current store.
//! When all new files are durable, this file is replaced, and only then are the old files deleted. After a
//! crash at any point, the node has either the old state or the new one (R49).
//!
//! ```text
//! offset  size
//!      0     8  magic "raftkvST"
//!      8     2  format version (1)
//!     10     8  store number
//!     18     4  CRC-32C of all before
//! ```
//! All numbers are little-endian. If the file does not exist, the current store is the first one.

use raftkv_log::disk::{Disk, SmallFile, SmallFileError};
use serde::{Deserialize, Serialize};

use crate::error::{StoreError, io_error};
use crate::records::record::StoreNumber;

const FILE: SmallFile = SmallFile {
    name: "store.current",
    temporary_name: "store.current.unfinished",
    magic: b"raftkvST",
    version: Some(1),
    remedy: "replace this node (kvctl member replace NAME)",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde(with = "postcard::fixint::le")]
    number: u64,
}

/// Reads the number of the current store.
///
/// # Errors
/// If the disk fails or the file is damaged.
pub fn current_store<D: Disk>(disk: &D) -> Result<StoreNumber, StoreError> {
    let found = FILE.read::<Fields>(disk).map_err(store_error)?;
    Ok(found.map_or(StoreNumber::FIRST, |(fields, _)| StoreNumber(fields.number)))
}

/// Like [`current_store`], for a running node. It makes no sync, whose failure would have to stop the node (R37).
pub fn current_store_again<D: Disk>(disk: &D) -> Result<StoreNumber, StoreError> {
    let found = FILE.read_again::<Fields>(disk).map_err(store_error)?;
    Ok(found.map_or(StoreNumber::FIRST, |(fields, _)| StoreNumber(fields.number)))
}

/// Makes `number` the current store, durably. All its files must already be durable.
///
/// # Errors
/// If the disk fails. It is then unknown which store is current, and the process must stop.
pub fn make_current<D: Disk>(disk: &D, number: StoreNumber) -> Result<(), StoreError> {
    FILE.replace(disk, &Fields { number: number.0 }, "")
        .map_err(store_error)
}

fn store_error(error: SmallFileError) -> StoreError {
    match error {
        SmallFileError::Io { action, file, source } => io_error(action, file)(source),
        SmallFileError::Damaged { file, what, .. } => StoreError::Damaged {
            file: file.to_owned(),
            offset: 0,
            what: what.to_owned(),
        },
        SmallFileError::NewerFormat {
            file,
            found,
            supported,
        } => StoreError::NewerFormat {
            file: file.to_owned(),
            found,
            supported,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_log::disk::SimulatedDisk;

    #[test]
    fn the_first_store_is_current_until_another_one_is_made_so() {
        let disk = SimulatedDisk::new(1);
        assert_eq!(current_store(&disk).expect("readable"), StoreNumber(1));
        for number in [StoreNumber(2), StoreNumber(3)] {
            make_current(&disk, number).expect("a good disk");
            assert_eq!(current_store(&disk).expect("readable"), number);
        }
    }

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let hex: String = FILE
            .encode(&Fields { number: 2 }, "")
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(hex, "726166746b76535401000200000000000000ffad62c9");
    }
}
