//! The reason why a node stays out of consensus until an operator deletes the file `stopped`. The file `rival` then remains.
//! Releases up to 0.5 ignore both.
//!
//! ```text
//! file `stopped`   0  8  magic "RAFTKVSP"          18  1  cause: 0 gave way, 1 outdated, 2 other history
//!                  8  2  format version            19     the explanation, and the CRC-32C of everything before
//!                 10  8  the cluster's id          (numbers are little-endian)
//!
//! file `rival`     0  8  magic "RAFTKVRV"          18  8  the id of the other cluster
//!                  8  2  format version            26  8  the time of the stop, in microseconds since 1970
//!                 10  8  the cluster's id          34  4  the CRC-32C of everything before
//! ```

use raftkv_protocol::ClusterId;
use raftkv_protocol::internal::StopCause;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, MAX_TEXT_BYTES, SmallFile, SmallFileError};
use crate::internal::{Defeat, Stop};

const FILE: SmallFile = SmallFile {
    name: "stopped",
    temporary_name: "stopped.new",
    magic: b"RAFTKVSP",
    version: Some(1),
    remedy: "this node had stopped serving because of another cluster or node; delete the file only if that is gone",
};

const RIVAL: SmallFile = SmallFile {
    name: "rival",
    temporary_name: "rival.new",
    magic: b"RAFTKVRV",
    version: Some(1),
    remedy: "delete the file",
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

/// Reads the last defeat. An unreadable file counts as none: the cluster then only gives way again.
pub fn load_defeat(disk: &impl Disk) -> Option<Defeat> {
    let (numbers, _) = RIVAL.read::<[[u8; 8]; 3]>(disk).ok()??;
    let [cluster, rival, at_us] = numbers.map(u64::from_le_bytes);
    let (cluster, rival) = (ClusterId(cluster), ClusterId(rival));
    Some(Defeat {
        cluster,
        rival,
        at_us,
    })
}

/// Durably stores it.
pub fn store_defeat(disk: &impl Disk, defeat: Defeat) -> Result<(), SmallFileError> {
    let numbers = [defeat.cluster.0, defeat.rival.0, defeat.at_us];
    RIVAL.replace(disk, &numbers.map(u64::to_le_bytes), "")
}
