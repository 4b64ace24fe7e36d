//! The files of etcd 3.4 to 3.7: what do they contain, and how does it become the state of raftkv?
//!
//! ```text
//! bolt/         bbolt, the format of etcd's database: pages and trees
//! schema.rs     etcd's buckets and rows
//! database.rs   reads a database or a snapshot
//! commands.rs   turns a database into commands of raftkv
//! log.rs        reads the write-ahead log, which can be ahead of the database
//! entry.rs      the request in an entry of the log
//! cluster.rs    finds the members that etcd would use
//! version2.rs   finds the keys of the API v2
//! snapshot.rs   writes a snapshot
//! ```
//! Damage is reported as [`io::ErrorKind::InvalidData`], with its cause.
#![forbid(unsafe_code)]

mod bolt;
mod cluster;
mod commands;
mod database;
mod entry;
mod log;
mod schema;
mod snapshot;
#[cfg(test)]
mod tests;
mod version2;

use std::io;

pub use bolt::is_database;
pub use cluster::Cluster;
pub use commands::{ChangeBatch, Changes, Summary, replayed};
pub use database::{Alarm, Database, Member};
pub use entry::{LogEntry, Operation};
pub use log::{Log, LogPosition};
pub use snapshot::{SnapshotContent, SnapshotRecords};

fn damaged(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged: {cause}"))
}
