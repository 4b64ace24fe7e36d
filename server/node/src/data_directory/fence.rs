//! The file that keeps a node fenced across restarts, until `raftkv resume` removes it. Releases up to 0.5 ignore it.
//!
//! ```text
//! file `stopped`   0  8  magic "RAFTKVSP"          18  1  cause: 0 superseded, 1 outdated, 2 other history
//!                  8  2  format version            19     the explanation, and the CRC-32C of everything before
//!                 10  8  the cluster's id          (numbers are little-endian)
//! ```
//! Release 0.6 also wrote a file `rival`, which nothing reads any more.

use raftkv_log::disk::{Disk, MAX_TEXT_BYTES, SmallFile, SmallFileError};
use raftkv_protocol::{ClusterId, FenceCause};
use raftkv_replica::Fence;
use serde::{Deserialize, Serialize};

/// The name of the file in the data directory.
pub const NAME: &str = "stopped";

const FILE: SmallFile = SmallFile {
    name: NAME,
    temporary_name: "stopped.new",
    magic: b"RAFTKVSP",
    version: Some(1),
    remedy: "this node was fenced; delete the file to let it try again, unless this is the former machine of a moved node",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde(with = "postcard::fixint::le")]
    cluster: u64,
    cause: FenceCause,
}

fn fence((Fields { cluster, cause }, explanation): (Fields, String)) -> Fence {
    Fence::stored(ClusterId(cluster), cause, explanation)
}

/// Reads the fence, if there is one.
pub fn load(disk: &impl Disk) -> Result<Option<Fence>, SmallFileError> {
    Ok(FILE.read(disk)?.map(fence))
}

/// Decodes the content of the file, for a caller that cannot open the directory because its node runs.
pub fn decode(bytes: &[u8]) -> Result<Fence, SmallFileError> {
    FILE.decode(bytes).map(fence)
}

/// Durably stores it.
pub fn store(disk: &impl Disk, fence: &Fence) -> Result<(), SmallFileError> {
    let (cluster, cause) = (fence.cluster.0, fence.cause);
    let text = &fence.explanation[..fence.explanation.floor_char_boundary(MAX_TEXT_BYTES)];
    FILE.replace(disk, &Fields { cluster, cause }, text)
}

/// Durably removes it.
pub fn remove(disk: &impl Disk) -> Result<(), SmallFileError> {
    FILE.remove(disk)
}
