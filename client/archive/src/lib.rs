//! The engine of `kvctl archive`: a continuous backup, from which the state at any revision or time can be restored.
//!
//! ```text
//! handle.rs     the operations
//! format.rs     names and contents of the files             pure
//! sealing.rs    encryption of their blocks
//! key_sets.rs   the public keys of encrypted files
//! recorder.rs   segments for the pages of the cluster       pure
//! plan.rs       restorable points, choice of files, expiry  pure
//! clock.rs      jumps of the leaders' clocks                pure
//! passes.rs     the state that belongs to a time            pure
//! cut.rs        changes, leases and users up to a point     pure
//! users.rs      later revocations in the users of a state   pure
//! revocations.rs   the search for those revocations
//! sorter.rs     records and changes by key, in temporary files
//! storage.rs    a directory or a bucket
//! cluster.rs    requests to the cluster
//! observer.rs   messages and progress
//! files.rs      reads and checks files
//! backup_file.rs   reads the file of a backup or an extract
//! catalog.rs    lists an archive, and deletes old files
//! search.rs     finds the segments around a time
//! state.rs      the output of an extracted state
//! run.rs, extract.rs, inspect.rs, log.rs   the work of each operation
//! ```
//!
//! `run` asks for the changes after its last file, and creates the next numbered one. Only one writer can create a
//! name. It regularly lists the files of the newest point, and takes a full backup after a loss. Headers and trailers
//! stay clear in an encrypted archive, so the archiver needs no secret. `extract` sorts a full backup and the later
//! changes on disk, up to a revision or time, and `server restore` reads the result (`protocol/src/archive/state.rs`).

mod backup_file;
mod catalog;
mod clock;
mod cluster;
mod cut;
mod error;
mod extract;
mod files;
mod format;
mod handle;
mod inspect;
mod key_sets;
mod log;
mod observer;
mod passes;
mod plan;
mod recorder;
mod revocations;
mod run;
mod sealing;
mod search;
mod sorter;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod users;

pub use clock::Setback;
pub use cluster::{Cluster, ClusterError};
pub use error::ArchiveError;
pub use extract::Extract;
pub use handle::Archive;
pub use inspect::{KeyPeriod, Summary, verify_file};
pub use key_sets::describe_keys;
pub use log::{Log, LogEntry};
pub use observer::{Observer, Work};
pub use plan::{Point, Target};
pub use run::Settings;
pub use state::{Counts, SortedKeys, State};
pub use storage::Location;
