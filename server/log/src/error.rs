//! Errors of the log.

use std::io;

use raftkv_protocol::{ClusterId, NodeId};
use raftkv_raft::Index;
use thiserror::Error;

/// Errors of a running log or of opening one. After any error of a running log the process stops (R37),
/// except for [`LogError::NotInLog`], which only answers a reader.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum LogError {
    #[error(
        "{action} {file} failed: {source}; the node must stop, because the content of the disk is unknown now"
    )]
    Io {
        action: &'static str,
        file: String,
        source: io::Error,
    },
    #[error(
        "log file {file} is damaged at byte {offset}: {what}. This is not a torn write, so the node may have \
         lost votes and confirmed writes: replace it (kvctl member replace NAME) with an empty one"
    )]
    Damaged { file: String, offset: u64, what: String },
    #[error(
        "log file {file} belongs to node {found_node} of cluster {found_cluster}, expected node {expected_node}"
    )]
    Foreign {
        file: String,
        found_cluster: ClusterId,
        found_node: NodeId,
        expected_node: NodeId,
    },
    #[error(
        "the log's files are missing, although {file} shows that there was a log. Do not start this node \
         without them, because it would forget its votes and confirmed writes: replace the node \
         (kvctl member replace NAME) with an empty one"
    )]
    Lost { file: &'static str },
    #[error(
        "log file {missing} is missing; the newest existing one is {found}. Do not start this node without \
         it, because it would forget its votes and confirmed writes: replace the node \
         (kvctl member replace NAME) with an empty one"
    )]
    NewestLost { missing: String, found: String },
    #[error("log file {file} has format version {found}, this program reads up to {supported}")]
    NewerFormat {
        file: String,
        found: u16,
        supported: u16,
    },
    #[error("the log refuses writes after an earlier failure; the node must stop (R37)")]
    Stopped,
    #[error("entry {wanted} is not in the log: it was truncated or compacted meanwhile")]
    NotInLog { wanted: Index },
}

/// Adds the file and the failed action to an error of the disk.
pub(super) fn io_error(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> LogError {
    move |source| LogError::Io {
        action,
        file: file.to_owned(),
        source,
    }
}

impl LogError {
    /// Returns whether the disk is full or the quota is used up.
    pub(super) fn is_full(&self) -> bool {
        matches!(self, LogError::Io { source, .. } if crate::disk::is_full(source))
    }

    /// Describes the failure alone, where the node does not have to stop after it.
    pub fn reason(&self) -> String {
        match self {
            LogError::Damaged { file, offset, what } => {
                format!("log file {file} is damaged at byte {offset}: {what}")
            }
            LogError::Io { action, file, source } => format!("{action} {file} failed: {source}"),
            other => other.to_string(),
        }
    }
}
