//! The jobs that workers run for the outputs of the replica.
//!
//! Each job is one function from an output and the files to an input. The threads of the server and the coroutines of the
//! simulator only decide when these functions run, so the searches cover the order of their file operations.
//!
//! ```text
//! log.rs             reads entries, and installs a snapshot
//! store.rs           seals and flushes memtables, reads pages, checks files
//! outgoing.rs        reads snapshots for other nodes and for backups
//! incoming.rs        receives a snapshot
//! partial_repair.rs  replaces the damaged pieces of a state, and reads pieces for other nodes
//! directory.rs       removes former files, and verifies a state that has failed
//! ```
//! A job that is a single call, such as an append or a lookup, has no function here.
//! An error ends the process, unless it is damage that the replica can repair.

mod directory;
mod incoming;
mod log;
mod outgoing;
mod partial_repair;
mod store;
#[cfg(test)]
mod tests;

use raftkv_protocol::Revision;

pub use self::directory::{recheck, release_former_files, remove_stores};
pub use self::incoming::{Incoming, Part, ReceivedStore, ReceivedStores};
pub use self::log::{FetchFailure, fetch, install};
pub use self::outgoing::Outgoing;
pub use self::store::StoreFiles;
use raftkv_replica::Warning;
use raftkv_store::{StoreError, StoreNumber};

/// The findings of a job besides its result.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Incident {
    /// This node, or the receiver of its snapshot, has no history before this revision.
    HistoryGivenUp { before: Revision, warning: Warning },
    /// A file of this store is damaged. The worker outlives the repair, so this is no error of the job.
    Damage(StoreNumber, StoreError),
}
