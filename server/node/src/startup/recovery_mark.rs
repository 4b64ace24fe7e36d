//! Progress file of a recovery or a restore. It exists while one is in progress. After a crash no server
//! starts with the directory; `server recover` continues, and `server restore` begins again.
//!
//! ```text
//! offset  size
//!      0     8  magic "RAFTKVRC"
//!      8     1  stage: 1 log still needed, 2 LSM store contains everything, 3 restore of a backup,
//!               4 removal of a restored state that a peer has too
//!      9     8  the new cluster's id
//!     17     8  the new identity
//!     25     4  CRC-32C of all before
//! ```
//! All numbers are little-endian.

use raftkv_log::disk::{Disk, SmallFile, SmallFileError};
use raftkv_protocol::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// The progress file.
pub const FILE: SmallFile = SmallFile {
    name: "recovery.begun",
    temporary_name: "recovery.begun.new",
    magic: b"RAFTKVRC",
    version: None,
    remedy: "a recovery or a restore is incomplete; begin it again with a copy of this data directory, or with \
             an empty one",
};

#[derive(Serialize, Deserialize)]
struct Fields {
    stage: u8,
    #[serde(with = "postcard::fixint::le")]
    cluster: u64,
    #[serde(with = "postcard::fixint::le")]
    identity: u64,
}

/// Content of the progress file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryMark {
    /// The progress.
    pub stage: Stage,
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The new identity.
    pub identity: NodeId,
}

/// The content of the directory while the file exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The state consists of the LSM store and the log after it.
    Log,
    /// The state consists of the LSM store only.
    Base,
    /// There is no state yet: everything comes from a backup and can be created again.
    Restore,
    /// The restored state is being removed, because a peer has the same.
    Superseded,
}

impl Stage {
    /// Returns whether the directory has no data of its own.
    pub fn holds_nothing(self) -> bool {
        matches!(self, Stage::Restore | Stage::Superseded)
    }
}

impl RecoveryMark {
    fn fields(self) -> Fields {
        Fields {
            stage: match self.stage {
                Stage::Log => 1,
                Stage::Base => 2,
                Stage::Restore => 3,
                Stage::Superseded => 4,
            },
            cluster: self.cluster.0,
            identity: self.identity.0,
        }
    }
}

/// Reads the progress file; `None`: no recovery is in progress.
pub fn read(disk: &impl Disk) -> Result<Option<RecoveryMark>, SmallFileError> {
    let Some((fields, _)) = FILE.read::<Fields>(disk)? else {
        return Ok(None);
    };
    Ok(Some(RecoveryMark {
        stage: match fields.stage {
            1 => Stage::Log,
            2 => Stage::Base,
            3 => Stage::Restore,
            4 => Stage::Superseded,
            _ => return Err(FILE.damaged("its stage is unknown")),
        },
        cluster: ClusterId(fields.cluster),
        identity: NodeId(fields.identity),
    }))
}

/// Durably stores the progress.
pub fn write(disk: &impl Disk, mark: RecoveryMark) -> Result<(), SmallFileError> {
    FILE.replace(disk, &mark.fields(), "")
}

/// Removes the progress file after the last step.
pub fn remove(disk: &impl Disk) -> Result<(), SmallFileError> {
    FILE.remove(disk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_log::disk::RealDisk;

    const MARK: RecoveryMark = RecoveryMark {
        stage: Stage::Base,
        cluster: ClusterId(0x0102_0304_0506_0708),
        identity: NodeId(9),
    };

    #[test]
    fn the_bytes_never_change() {
        let mut expected = b"RAFTKVRC\x02\x08\x07\x06\x05\x04\x03\x02\x01\x09\0\0\0\0\0\0\0".to_vec();
        expected.extend_from_slice(&crc32c::crc32c(&expected).to_le_bytes());
        assert_eq!(FILE.encode(&MARK.fields(), ""), expected);
    }

    #[test]
    fn a_mark_stands_until_it_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        assert_eq!(read(&disk).unwrap(), None);
        write(
            &disk,
            RecoveryMark {
                stage: Stage::Log,
                ..MARK
            },
        )
        .unwrap();
        write(&disk, MARK).unwrap();
        assert_eq!(read(&disk).unwrap(), Some(MARK));
        remove(&disk).unwrap();
        remove(&disk).unwrap();
        assert_eq!(read(&disk).unwrap(), None);
    }
}
