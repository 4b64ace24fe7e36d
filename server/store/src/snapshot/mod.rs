//! Snapshots: how does a lagging node or a backup get a consistent copy of the store (thesis 5.1, R48 to
//! R54)?
//!
//! A snapshot consists of the LSM store as of its last flush and the matching history files. Both are
//! immutable while the sender holds them, so sending a snapshot blocks nothing and needs no copy. It is
//! transferred in *parts* of limited size. The receiver requests each part by its [`Position`]. A lost part,
//! a duplicate or a broken connection therefore costs only that part: the receiver reports its position, and
//! the sender continues there.
//!
//! # Invariants
//! - A received snapshot becomes the current store only when it is complete, durable and verified.
//! - A row is sent only after the checksum of its whole table was verified for this snapshot (R101).
//! - From cluster version 5 on, it has no value that a trim has made unreadable (R121).
//! - Receiving it never fills the disk, and a lack of space does not stop the node.
//! - Memory use does not depend on the amount of data: the sender needs one part for each receiver, the
//!   receiver one part and a batch of [`BATCH_BYTES`].
//!
//! # Files
//! ```text
//! source.rs         the sender's side: returns any part by its position
//! builder.rs        fills a new store in batches, also for restores and salvage
//! receiver.rs       the receiver's side: fills a new store without touching the current one
//! difference.rs     the same without history, in a fork of the current store
//! intake.rs         chooses between these two by the free disk space
//! free_space.rs     checks of the free disk space
//! size.rs           the size that the first part announces
//! twin.rs           stores in memory, for the simulator and tests
//! backup.rs         backup files
//! state_file.rs     fills a store from an extract of an archive
//! pointer.rs        number of the current store in the data directory
//! metadata_copy.rs  the member list of a store that cannot be opened
//! digests.rs        digests of the tables, which that copy keeps
//! contents.rs       reads the state in a snapshot, for its conversion to another format
//! ```

mod backup;
mod builder;
mod contents;
mod difference;
pub mod digests;
mod for_client;
mod free_space;
mod intake;
mod metadata_copy;
pub(super) mod pointer;
mod receiver;
mod size;
mod source;
mod state_file;
#[cfg(test)]
pub mod tests;
#[cfg(any(test, feature = "simulation"))]
mod twin;

use raftkv_protocol::backup_file as part;

pub use super::tables::auth::login_key::replace_login_key;
pub use backup::{BackupError, BackupFile, backup_title};
pub use builder::BATCH_BYTES;
pub use builder::{Builder, first_metadata};
pub use contents::Contents;
pub use for_client::part_for_client;
pub use free_space::Shortage;
pub use intake::{Intake, NO_FREE_SPACE, Stores};
pub use metadata_copy::{copy_flush, current_copy, digests_of};
pub use metadata_copy::{copy_metadata, metadata_copies};
pub use part::{Position, positions_of};
pub use receiver::store_of_file;
pub use receiver::{Received, Receiver, Taken, remove_history_of};
pub use size::announced_bytes;
pub use source::Source;
pub use state_file::load_state;
#[cfg(any(test, feature = "simulation"))]
pub use twin::TwinStores;

/// Maximum size of the rows or file data in a part, in bytes.
pub const PART_BYTES: usize = 1 << 20;
