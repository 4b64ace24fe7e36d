//! Identity of a data directory: a random number, durable before the node sends its first message, and never
//! reused (R44). `identity_file.rs` has the format.

use raftkv_log::disk::{Disk, SmallFileError};
use raftkv_log::identity_file::{self, FILE, Fields};
use raftkv_protocol::{ClusterVersion, NodeId, NodeName, shell_word};
use thiserror::Error;

/// Errors of the identity file.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The file can not be read or written.
    #[error(transparent)]
    File(#[from] SmallFileError),
    /// The directory belongs to another node.
    #[error(
        "the data directory belongs to {found}, and this node was started as {expected}: use --id {}, or another --data-dir",
        shell_word(&*found.0)
    )]
    OtherName {
        /// Name in the file.
        found: NodeName,
        /// Name of the started node.
        expected: NodeName,
    },
    /// There is a log without an identity. With a new identity the node could vote twice in the same term
    /// (R44).
    #[error(
        "the data directory holds a log and no identity file: restore that file from a copy of this directory, or replace the node (kvctl member replace NAME) with an empty one"
    )]
    LogWithoutIdentity,
}

/// Reads the identity of a data directory. An empty directory durably receives the identity `fresh`.
///
/// # Errors
/// When the directory belongs to a node with another name, or its identity can not be read or written.
pub fn load_or_create<D: Disk>(disk: &D, name: &NodeName, fresh: NodeId) -> Result<NodeId, IdentityError> {
    let Some((identity, found)) = load(disk)? else {
        refuse_log(disk)?;
        replace(disk, name, fresh)?;
        return Ok(fresh);
    };
    if found != *name {
        return Err(IdentityError::OtherName {
            found,
            expected: name.clone(),
        });
    }
    Ok(identity)
}

/// Identity and name of the data directory's node; `None`: it has none yet.
///
/// # Errors
/// When the identity can not be read.
pub fn load<D: Disk>(disk: &D) -> Result<Option<(NodeId, NodeName)>, IdentityError> {
    load_up_to(disk, ClusterVersion::HIGHEST)
}

/// Like [`load`], for a build that knows cluster versions up to `highest`.
///
/// # Errors
/// When the identity can not be read, or the directory needs a newer build.
pub fn load_up_to<D: Disk>(
    disk: &D,
    highest: ClusterVersion,
) -> Result<Option<(NodeId, NodeName)>, IdentityError> {
    let found = identity_file::read(disk, highest)?;
    Ok(found.map(|(fields, name)| (NodeId(fields.identity), NodeName::from(name.as_str()))))
}

/// Durably replaces the identity of the data directory, for a node that leaves its cluster for ever.
///
/// # Errors
/// When the identity can not be written.
pub fn replace<D: Disk>(disk: &D, name: &NodeName, identity: NodeId) -> Result<(), IdentityError> {
    Ok(FILE.replace(disk, &fields(name, identity), &name.0)?)
}

fn fields(name: &NodeName, identity: NodeId) -> Fields {
    Fields {
        version: ClusterVersion::V1.0.into(),
        name_bytes: name.0.len() as u16,
        identity: identity.0,
    }
}

fn refuse_log<D: Disk>(disk: &D) -> Result<(), IdentityError> {
    let files = disk.list().map_err(FILE.failed("listing the directory of"))?;
    match files.iter().any(|file| raftkv_log::is_segment(file)) {
        true => Err(IdentityError::LogWithoutIdentity),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_log::disk::RealDisk;

    fn name(text: &str) -> NodeName {
        NodeName::from(text)
    }

    #[test]
    fn r44_an_identity_is_made_once_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        assert_eq!(load_or_create(&disk, &name("n1"), NodeId(7)).unwrap(), NodeId(7));
        assert_eq!(load_or_create(&disk, &name("n1"), NodeId(8)).unwrap(), NodeId(7));
    }

    #[test]
    fn a_directory_of_another_name_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        load_or_create(&disk, &name("n1"), NodeId(7)).unwrap();
        let refused = load_or_create(&disk, &name("n2"), NodeId(8)).unwrap_err();
        assert!(matches!(refused, IdentityError::OtherName { .. }), "{refused}");
    }

    #[test]
    fn r44_a_log_without_identity_gets_none() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        disk.create("0000000000000001.raftlog").unwrap();
        let refused = load_or_create(&disk, &name("n1"), NodeId(7)).unwrap_err();
        assert!(matches!(refused, IdentityError::LogWithoutIdentity), "{refused}");
        assert!(disk.open(FILE.name).is_err(), "nothing was made");
    }

    #[test]
    fn the_format_of_version_1_is_fixed() {
        let mut expected = b"RAFTKVID\x01\x00\x05\x00\xf0\xde\xbc\x9a\x78\x56\x34\x12node1".to_vec();
        expected.extend_from_slice(&crc32c::crc32c(&expected).to_le_bytes());
        let fields = fields(&name("node1"), NodeId(0x1234_5678_9abc_def0));
        assert_eq!(FILE.encode(&fields, "node1"), expected);
    }
}
