//! The file `identity`, and the version of the data directory in it.
//!
//! ```text
//!  0  8  magic "RAFTKVID"       20  n  the node's name, UTF-8
//!  8  2  version            20 + n  4  CRC-32C of everything before
//! 10  2  n, length of name
//! 12  8  identity             (numbers are little-endian)
//! ```
//! The version is the highest cluster version whose data the directory may contain. It is durable before such
//! data is used. Every build, also a released one, reads this file before it changes any other, and refuses a
//! version that it does not know.

use std::io;
use std::sync::{Mutex, PoisonError};

use raftkv_protocol::ClusterVersion;
use raftkv_raft::simulation::mutant;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, SmallFile, SmallFileError};

pub(crate) const FILE: SmallFile = SmallFile {
    name: "identity",
    temporary_name: "identity.new",
    magic: b"RAFTKVID",
    version: None,
    remedy: "restore it from a copy of this data directory, or replace the node (kvctl member replace NAME) \
             with an empty one",
};

/// Fields of the file; its text is the node's name.
#[derive(Serialize, Deserialize)]
pub(crate) struct Fields {
    #[serde(with = "postcard::fixint::le")]
    pub(crate) version: u16,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) name_bytes: u16,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) identity: u64,
}

/// Reads the file as a build does that knows cluster versions up to `highest`; `None`: it does not exist.
pub(crate) fn read(
    disk: &impl Disk,
    highest: ClusterVersion,
) -> Result<Option<(Fields, String)>, SmallFileError> {
    let supported = u16::from(highest.0);
    match FILE.read::<Fields>(disk)? {
        Some((fields, _)) if fields.version > supported => Err(SmallFileError::NewerFormat {
            file: FILE.name,
            found: fields.version,
            supported,
        }),
        found => Ok(found),
    }
}

/// Durably closes the directory to builds that do not know `version`. A directory without the file is being
/// restored; its new log raises the version later.
pub(crate) fn raise_version(disk: &impl Disk, version: ClusterVersion) -> io::Result<()> {
    /// The log and a received snapshot are written by different threads.
    static WRITER: Mutex<()> = Mutex::new(());

    if version == ClusterVersion::V1 || mutant("directory_keeps_its_version") {
        return Ok(());
    }
    #[cfg(any(test, feature = "simulation"))]
    let _one_step = crate::disk::simulated::steps::OneStep::begin();
    let _alone = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    let version = u16::from(version.0);
    let raised = read(disk, ClusterVersion::HIGHEST).and_then(|found| match found {
        Some((fields, name)) if fields.version < version => {
            FILE.replace(disk, &Fields { version, ..fields }, &name)
        }
        Some(_) | None => Ok(()),
    });
    raised.map_err(|error| match error {
        SmallFileError::Io { source, .. } => source,
        other => io::Error::other(other),
    })
}
