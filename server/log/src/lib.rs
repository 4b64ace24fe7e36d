//! The durable Raft log: segments, group commit and recovery. `format.rs` describes the files.
//!
//! * [`Log`] writes: all waiting writes become one batch with one write and one sync. One thread owns it.
//! * [`LogReader`] reads entries from the files. Only their positions are kept in memory.
//! * [`Log::open`] recovers the log: it truncates and reports a torn tail, and refuses damage. Its first half,
//!   the survey, only reads.
//! * [`SparePool`] prepares segment files in advance.
//! * [`LogThread`] runs the log on a thread with a queue.
//!
//! Everything except [`LogThread`] is deterministic and runs on the simulated disk as on the real one.
//!
//! Limits: the log knows the commit index only from the hard state. It repairs no entry: damaged segments can only
//! be cut, if the state covers them (`damage.rs`). It contains the entries of a single group, although records
//! have a field for the group.
//!
//! Begin with `append.rs`, which writes and syncs a batch of entries, and `format.rs`, which draws the bytes.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod append;
mod batch;
mod compaction;
mod config;
mod damage;
mod discard;
pub mod disk;
mod error;
mod format;
pub mod identity_file;
mod index;
mod lead;
mod made;
pub mod membership;
mod names;
mod outline;
mod readable;
mod reader;
mod record;
mod recovery;
mod replay;
mod segment;
mod spare;
pub mod system;
#[cfg(test)]
mod tests;
mod window;
mod writer;

pub use append::{Log, Marked};
pub use config::{LogConfig, LogOwner};
pub use damage::LogDamage;
pub use discard::discard;
pub use error::LogError;
pub use format::BLOCK_BYTES;
pub use index::Extent;
pub use names::is_segment;
pub use names::{is_unfinished, owns};
pub use readable::ReadableLog;
pub use reader::LogReader;
pub use recovery::SurveyedLog;
pub use recovery::{Recovered, TornTail};
pub use spare::SparePool;
pub use writer::{LogReport, LogThread};
