//! The real LSM store: how does it use the crate `lsm-tree`, and which properties of this crate does it
//! depend on? One tree, written only by bulk ingestion.
//!
//! # Behaviour of lsm-tree 3.1.10, according to its sources
//! - An ingestion writes complete tables, syncs each of them and the directory `tables`, then writes and
//!   syncs a new list of tables (`v<N>`). Then it replaces `current` with a synced file, a rename and a sync
//!   of the directory. `current` is the commit point: an ingestion takes effect completely or not at all, and
//!   is durable when it returns.
//! - An ingestion that is dropped earlier leaves table files that no list names. Opening the tree deletes
//!   them; [`LsmBase`] does the same when no write is running.
//! - An ingestion can also fail after the commit point, because the sync of the directory needs a file
//!   descriptor. The tree in memory then uses the old version, but `current` names the new one. Only the next
//!   start may write or delete anything after that.
//! - Opening the tree uses the list of tables without verifying its checksum, and deletes every table that is
//!   not in it.
//! - The list has the checksum of each whole table, which the engine never verifies. A short write makes it wrong.
//! - All rows of an ingestion get the same sequence number. Only the engine uses these numbers, to order its
//!   rows: reads use a fixed version and see all of it. The counter is not stored; opening the tree sets it
//!   above the highest number in any table.
//! - Deletes are strong tombstones. Weak ones are valid only for keys that are written once between two
//!   deletes.
//! - Ingested tables get Bloom filters only while `expect_point_read_hits` is off.
//!
//! # Views instead of snapshots by sequence number
//! The engine's own reads take a lock that a change of version holds while it syncs files, and a read at an
//! older sequence number misses rows dropped by a compaction (lsm-tree issue 321). A view holds the version
//! itself: its tables stay on disk, and reads take no lock of the engine. This uses parts of the engine that
//! are public but undocumented, which is another reason to pin its exact version.
//!
//! # Out of scope
//! - Threads: the owner calls [`LsmBase::compact_step`] when [`LsmBase::needs_compaction`] returns true.
//! - A lock file: the data directory has one.
//! - Compression of tables: their rows are small, and the store is optimised for CPU time per write.
//! - The engine's own separation of values: before-images could not refer to its values (`bench/storage.md`).
//!
//! # Files
//! ```text
//! engine.rs        LsmBase: opening, ingestion, compaction, removal of unfinished tables
//! config.rs        BaseConfig, and the engine's configuration
//! list.rs          checks of the engine's files before it opens them
//! surveying.rs     reads of a store that is not open, without any change
//! verifying.rs     checksums of whole tables, which show a block in the wrong place
//! checksums.rs     the true checksums of tables, which a short write falsifies in the list
//! view.rs          LsmView: a fixed version, with lookups and iterators
//! tables.rs        tables for readers, with as many indexes and filters in memory as fit
//! sparse.rs        tables whose index does not fit in memory
//! rereading.rs     repetition of short and interrupted reads
//! rows.rs          rows of a range, merged from all runs
//! keys.rs          scan of keys without allocations, for counts
//! ascending.rs     lookups of many ascending keys
//! commits.rs       serialised changes of the list of tables
//! compacting.rs    control of a running compaction: disk space, syncs
//! tombstones.rs    compaction triggered by deletes
//! forking.rs       a second store with the same files, for snapshots on a tight disk
//! growing.rs       syncs of tables while they are written
//! value_files.rs   files for large values, and pointers to them
//! value_folder.rs  file operations on value files
//! version.rs       the value files of one version of the tree
//! separating.rs    the part of an ingestion that writes value files
//! collecting.rs    garbage collection and verification of value files
//! readable/        reads of a damaged store, without the engine
//! ```

mod ascending;
mod checksums;
pub(super) mod collecting;
mod commits;
mod compacting;
mod config;
mod engine;
mod failures;
mod forking;
mod growing;
mod keys;
mod list;
mod readable;
mod rereading;
mod rows;
pub(super) mod separating;
mod sparse;
mod surveying;
mod tables;
#[cfg(test)]
mod tests;
mod tombstones;
pub(super) mod value_files;
pub(super) mod value_folder;
mod verifying;
pub(super) mod version;
mod view;

pub use collecting::Collection;
pub use config::BaseConfig;
pub use engine::{CompactionStep, LsmBase};
pub use readable::ReadableBase;
pub(crate) use readable::ReadableRow;
pub use readable::damaged_table;
pub(crate) use surveying::Found;
pub use tombstones::{Pace, TombstoneCompaction};
pub use view::LsmView;
