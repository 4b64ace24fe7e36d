//! The private parts of released types, for the scenario tests.

#![allow(deprecated)]

use raftkv_protocol::Revision;
use raftkv_raft::{Index, Time};

use super::Node;
use crate::log::LogDamage;
use crate::replica::interface::Replica;
use crate::replica::peers::standing::loss::RemainingFiles;
use crate::replica::{DataLoss, Output};
use crate::store::history::HistoryRepair;

/// Puts the adapter around a replica, whose last poll has left these outputs.
#[must_use]
pub fn adapter(replica: Replica, outputs: Vec<Output>, now: Time) -> Node {
    let mut node = Node::around(replica, now);
    node.outputs = outputs;
    node
}

/// Takes the replica out again.
#[must_use]
pub fn replica(node: Node) -> Replica {
    node.replica
}

/// Adds what a start has read of the damaged files.
pub fn set_remains(loss: &mut DataLoss, remains: RemainingFiles) {
    loss.remains = Some(remains);
}

/// Damage in the log, up to this entry.
#[must_use]
pub fn log_damage(cause: &str, through: Index) -> LogDamage {
    LogDamage::new(cause.to_owned(), through)
}

/// A repair of history that needs no flush.
#[must_use]
pub fn history_repair(cause: &str, oldest_kept: Revision, is_done: bool) -> HistoryRepair {
    HistoryRepair::without_flush(cause.to_owned(), oldest_kept, is_done)
}
