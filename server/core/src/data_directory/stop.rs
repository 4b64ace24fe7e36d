//! The reason why a node stays out of consensus until an operator deletes this file. Releases up to 0.5 ignore it.
//!
//! ```text
//! file `stopped`   0  8  magic "RAFTKVSP"          18  1  cause: 0 gave way, 1 outdated, 2 other history
//!                  8  2  format version            19     the explanation, and the CRC-32C of everything before
//!                 10  8  the cluster's id          (numbers are little-endian)
//! ```

use raftkv_protocol::ClusterId;
use raftkv_protocol::internal::StopCause;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, MAX_TEXT_BYTES, SmallFile, SmallFileError};
use crate::internal::Stop;

const FILE: SmallFile = SmallFile {
    name: "stopped",
    temporary_name: "stopped.new",
    magic: b"RAFTKVSP",
    version: Some(1),
    remedy: "this node had stopped serving because of another cluster or node; delete the file only if that is gone",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde(with = "postcard::fixint::le")]
    cluster: u64,
    cause: StopCause,
}

/// Reads the stop, if there is one.
pub fn load(disk: &impl Disk) -> Result<Option<Stop>, SmallFileError> {
    let found = FILE.read::<Fields>(disk)?;
    Ok(found.map(|(Fields { cluster, cause }, explanation)| Stop {
        cluster: ClusterId(cluster),
        cause,
        explanation,
    }))
}

/// Durably stores it.
pub fn store(disk: &impl Disk, stop: &Stop) -> Result<(), SmallFileError> {
    let (cluster, cause) = (stop.cluster.0, stop.cause);
    let text = &stop.explanation[..stop.explanation.floor_char_boundary(MAX_TEXT_BYTES)];
    FILE.replace(disk, &Fields { cluster, cause }, text)
}

/// Durably removes it.
pub fn remove(disk: &impl Disk) -> Result<(), SmallFileError> {
    FILE.remove(disk)
}
