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
//!
//! The highest bit of the field `n` says that this identity has had a log (R98). Only release 0.1 reads that
//! field, so the bit is set from version 2 on.

use std::io;
use std::sync::{Mutex, PoisonError};

use raftkv_protocol::{ClusterVersion, NodeId};
use raftkv_raft::simulation::mutant;
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, SmallFile, SmallFileError};

/// The name and the framing of the file.
pub const FILE: SmallFile = SmallFile {
    name: "identity",
    temporary_name: "identity.new",
    magic: b"RAFTKVID",
    version: None,
    remedy: "replace the node (kvctl member replace NAME) with an empty one",
};

/// Bit of [`Fields::name_bytes`].
const HAS_HAD_LOG: u16 = 1 << 15;

/// Fields of the file; its text is the node's name.
#[derive(Serialize, Deserialize)]
pub struct Fields {
    /// The cluster version that a build must know to open the directory.
    #[serde(with = "postcard::fixint::le")]
    pub version: u16,
    /// The length of the name. Its highest bit says that this identity has had a log.
    #[serde(with = "postcard::fixint::le")]
    pub name_bytes: u16,
    /// The identity of the node.
    #[serde(with = "postcard::fixint::le")]
    pub identity: u64,
}

/// Reads the file as a build does that knows cluster versions up to `highest`; `None`: it does not exist.
pub fn read(disk: &impl Disk, highest: ClusterVersion) -> Result<Option<(Fields, String)>, SmallFileError> {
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
pub fn raise_version(disk: &impl Disk, version: ClusterVersion) -> io::Result<()> {
    if version == ClusterVersion::V1 || mutant("directory_keeps_its_version") {
        return Ok(());
    }
    let version = u16::from(version.0);
    change(disk, |fields| {
        (fields.version < version).then_some(Fields { version, ..fields })
    })
}

/// Durably notes that `node` has a log, if the file has that identity and a version that allows it.
pub(crate) fn note_log(disk: &impl Disk, node: NodeId) -> io::Result<()> {
    change(disk, |fields| {
        let name_bytes = fields.name_bytes | HAS_HAD_LOG;
        let is_allowed = fields.identity == node.0 && fields.version > u16::from(ClusterVersion::V1.0);
        let is_new = is_allowed && name_bytes != fields.name_bytes;
        is_new.then_some(Fields { name_bytes, ..fields })
    })
}

/// Does the file say that `node` has had a log?
pub(crate) fn has_had_log(disk: &impl Disk, node: NodeId) -> io::Result<bool> {
    let found = read(disk, ClusterVersion::HIGHEST).map_err(into_io)?;
    Ok(found.is_some_and(|(fields, _)| fields.identity == node.0 && fields.name_bytes & HAS_HAD_LOG != 0))
}

/// Durably replaces the fields, if the file exists and `changed` returns new ones.
fn change(disk: &impl Disk, changed: impl FnOnce(Fields) -> Option<Fields>) -> io::Result<()> {
    /// The log and a received snapshot are written by different threads.
    static WRITER: Mutex<()> = Mutex::new(());

    #[cfg(any(test, feature = "simulation"))]
    let _one_step = crate::disk::simulated::steps::OneStep::begin();
    let _alone = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    let found = read(disk, ClusterVersion::HIGHEST).map_err(into_io)?;
    match found.and_then(|(fields, name)| Some((changed(fields)?, name))) {
        Some((fields, name)) => FILE.replace(disk, &fields, &name).map_err(into_io),
        None => Ok(()),
    }
}

fn into_io(error: SmallFileError) -> io::Error {
    match error {
        SmallFileError::Io { source, .. } => source,
        other => io::Error::other(other),
    }
}
