//! The record in `raftkv` that `member` exists and has a mark. Only this record makes a missing `member` a wipe.
//! Released builds ignore the file.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use raftkv_log::disk::{RealDisk, SmallFile, SmallFileError};
use serde::{Deserialize, Serialize};

use super::decision::Tie;
use super::steps;

pub(super) const FILE: SmallFile = SmallFile {
    name: "etcd.tie",
    temporary_name: "etcd.tie.new",
    magic: b"RAFTKVET",
    version: Some(1),
    remedy: "delete it; the node then keeps its data",
};

/// The text of the record once `member` looks to start scripts like that of an etcd with data. Release 0.8 and earlier
/// ones write no text, and ignore this one.
const LOOKS_USED: &str = "member looks used";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fields {
    #[serde(with = "postcard::fixint::le")]
    mark: u64,
    /// Differs in a copy: the inodes of `raftkv` and of its parent, and the time at which `raftkv` was created.
    place: [[u8; 8]; 3],
}

impl Fields {
    fn new(mark: u64, own: &Path) -> io::Result<Fields> {
        let metadata = |path: &Path| fs::metadata(path).map_err(steps::at(path));
        let (inner, outer) = (metadata(own)?, metadata(&own.with_file_name("."))?);
        // Not every file system has this time.
        let created = inner
            .created()
            .ok()
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let created_ns = created.map_or(0, |time| time.as_nanos() as u64);
        Ok(Fields {
            mark,
            place: [inner.ino(), outer.ino(), created_ns].map(u64::to_le_bytes),
        })
    }
}

/// Reads the record of the directory `own`. `is_apart`: `member` is on another volume.
pub(super) fn read(disk: &RealDisk, own: &Path, is_apart: bool) -> io::Result<Tie> {
    let read = FILE.read::<Fields>(disk);
    if matches!(read, Err(SmallFileError::Damaged { .. })) {
        return Ok(Tie::Doubtful);
    }
    Ok(match read.map_err(io::Error::other)? {
        None => Tie::None,
        Some((fields, text)) if !is_apart && fields == Fields::new(fields.mark, own)? => Tie::Valid {
            mark: fields.mark,
            looks_used: text == LOOKS_USED,
        },
        Some(_) => Tie::Doubtful,
    })
}

pub(super) fn write(disk: &RealDisk, own: &Path, mark: u64) -> io::Result<()> {
    FILE.replace(disk, &Fields::new(mark, own)?, LOOKS_USED)
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_version_1_is_fixed() {
        let place = [[2; 8], [3; 8], [4; 8]];
        let mut expected = [&b"RAFTKVET\x01\0\x01\0\0\0\0\0\0\0"[..], place.as_flattened()].concat();
        expected.extend_from_slice(&crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(FILE.encode(&Fields { mark: 1, place }, ""), expected);
    }
}
