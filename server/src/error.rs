//! Errors that prevent the start of a server or end it.

use std::io;
use std::path::{Path, PathBuf};

use raftkv_log::LogError;
use raftkv_log::disk::{DataDirectoryError, SmallFileError};
use raftkv_node::data_directory::identity::IdentityError;
use raftkv_node::startup::Fault;
use raftkv_protocol::shell_word;
use raftkv_raft::RestoreError;
use raftkv_store::StoreError;
use thiserror::Error;

use crate::config::{ConfigError, HostPort};

/// Error of a server, as one message for the operator.
#[derive(Debug, Error)]
pub(crate) enum ServerError {
    /// Errors that are only visible once the data directory is open.
    #[error(transparent)]
    CommandLine(#[from] ConfigError),
    #[error(
        "{address} is taken by another program ({flag}): stop that program, or choose another port with {flag}"
    )]
    PortTaken { flag: &'static str, address: HostPort },
    #[error("failed to listen on {address} ({flag}): {source}")]
    Listen {
        flag: &'static str,
        address: HostPort,
        source: io::Error,
    },
    #[error("{0} (--tls-cert, --tls-key, --tls-ca)")]
    Tls(#[from] raftkv_tls::TlsError),
    #[error("{0} (--access)")]
    Access(#[from] crate::access::AccessError),
    #[error(transparent)]
    DataDirectory(#[from] DataDirectoryError),
    #[error("the data directory {} can not be used: {source}", directory.display())]
    Identity {
        directory: PathBuf,
        source: IdentityError,
    },
    #[error(transparent)]
    SmallFile(#[from] SmallFileError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the data directory contains a state but no log: replace the node (kvctl member replace NAME) \
         with an empty one"
    )]
    StateWithoutLog,
    #[error(
        "{}/current, the list of existing tables, is missing: put it back if it was only moved, or replace the node \
         (kvctl member replace NAME) with an empty one. Nothing was changed",
        directory.display()
    )]
    TablesWithoutList { directory: PathBuf },
    #[error(
        "log entries are missing: the log starts after entry {starts_after}, but the state in {} ends at \
         entry {applied}: put the missing files back if they were only moved, or replace the node (kvctl member replace \
         NAME) with an empty one. Nothing was changed",
        directory.display()
    )]
    StateBeforeLog {
        directory: PathBuf,
        applied: u64,
        starts_after: u64,
    },
    #[error(
        "the log is inconsistent ({0}): do not start this node with it, replace the node (kvctl member \
         replace NAME)"
    )]
    Restore(#[from] RestoreError),
    #[error("the log's bootstrap entry can not be read: {0}")]
    Bootstrap(#[from] raftkv_log::membership::UnreadableMembership),
    #[error("the consensus settings contradict each other: {0}")]
    Settings(#[from] raftkv_raft::ConfigError),
    #[error("failed to get random numbers from the system: {0}")]
    Randomness(getrandom::Error),
    #[error("failed to start the server's threads: {0}")]
    Threads(io::Error),
    #[error("the node's thread ended unexpectedly; the lines above show the reason")]
    NodeThread,
    #[error(
        "the {part} thread ended unexpectedly, so the node stops; report the lines above, and start it again"
    )]
    Panicked { part: &'static str },
    #[error(
        "a received snapshot was missing when it should be installed; this is a defect of the server, start \
         it again"
    )]
    SnapshotLost,
    #[error(
        "a recovery of the data directory {} was begun but not completed: run `raftkv recover --data-dir {} \
         --new-cluster` again",
        directory.display(),
        shell_word(directory)
    )]
    RecoveryUnfinished { directory: PathBuf },
    #[error(
        "a backup was not completely restored into {}: run `raftkv restore FILE --id NAME --data-dir {}` \
         again",
        directory.display(),
        shell_word(directory)
    )]
    RestoreUnfinished { directory: PathBuf },
    #[error("the data directory {} belongs to no member of a cluster, or contains only a bootstrap entry: \
         there is nothing to recover", directory.display())]
    NothingToRecover { directory: PathBuf },
    #[error("the data directory {} can not be recovered: {explanation}. Recover from another node's \
         directory; if there is none, remove the file `quarantine` from this one: the new cluster then takes \
         over its deviating state", directory.display())]
    RecoveryFromQuarantine { directory: PathBuf, explanation: String },
    #[error("{} can not be restored: {source}. No cluster was created; correct the cause, or use another \
         backup", file.display())]
    Backup { file: PathBuf, source: io::Error },
    #[error("{} is not empty: choose another --data-dir, or move it away. A restore never overwrites \
         existing data, so the files there are unchanged", directory.display())]
    RestoreOverData { directory: PathBuf },
    #[error("failed to create the data directory {}: {source}", directory.display())]
    RestoreDirectory { directory: PathBuf, source: io::Error },
    #[error("failed to run the local cluster: {source}")]
    Dev { source: io::Error },
    #[error(
        "port {port} is taken by another program: choose other ports with {flag}, or omit it to use free ones"
    )]
    DevPortTaken { flag: &'static str, port: u16 },
    #[error("no free ports found from {first} on: choose some with {flag}")]
    NoDevPorts { flag: &'static str, first: u16 },
    #[error("{} contains a cluster of {held} nodes: omit --nodes, or choose another --data-dir", directory.display())]
    DevNodes { directory: PathBuf, held: u16 },
    #[error("{name} stopped with an error; see its log lines above")]
    DevNode { name: String },
}

impl ServerError {
    /// Converts a fault of this data directory.
    pub(crate) fn of(directory: &Path, fault: Fault) -> ServerError {
        let directory = directory.to_owned();
        match fault {
            Fault::Directory(source) => source.into(),
            Fault::SmallFile(source) => source.into(),
            Fault::Log(source) => source.into(),
            Fault::Store(source) => source.into(),
            Fault::Members(source) => source.into(),
            Fault::Identity(source) => ServerError::Identity { directory, source },
            Fault::Behind => ServerError::DataDirectory(DataDirectoryError::Io {
                action: "opening the data directory",
                path: directory,
                source: io::Error::other(format!(
                    "{fault}: put the newest one in its place, or replace the node (kvctl member replace NAME) with \
                     an empty one"
                )),
            }),
            Fault::StateWithoutLog => ServerError::StateWithoutLog,
            Fault::TablesWithoutList { directory } => ServerError::TablesWithoutList { directory },
            Fault::StateBeforeLog {
                directory,
                applied,
                starts_after,
            } => ServerError::StateBeforeLog {
                directory,
                applied,
                starts_after,
            },
            Fault::RecoveryUnfinished => ServerError::RecoveryUnfinished { directory },
            Fault::RestoreUnfinished => ServerError::RestoreUnfinished { directory },
        }
    }

    /// Describes damage that a copy of another member's state cures; `None` for all other errors.
    pub(crate) fn state_damage(&self) -> Option<String> {
        Some(match self {
            ServerError::Store(error) if error.is_damage() => match error {
                StoreError::Io { file, source, .. } if !error.is_damage_in_engine() => {
                    format!("{file} cannot be read: {source}")
                }
                other => other.damage(),
            },
            ServerError::TablesWithoutList { directory } => {
                format!("{}/current, the list of tables, is missing", directory.display())
            }
            ServerError::StateBeforeLog { directory, .. } => {
                format!(
                    "the state in {} is missing or older than the log",
                    directory.display()
                )
            }
            _ => return None,
        })
    }
}
