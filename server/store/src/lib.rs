//! The state machine: how does a replica turn log entries into the current state, and how are the records
//! stored and read?
//!
//! [`Store::apply`] is a pure function of the state and the entry (R73): it uses no clock, no random numbers,
//! no hash order and no settings of this node. The only source of time is the entry's log time (R74).
//!
//! # Layers
//! ```text
//!            memory                                       disk
//!   active memtable                          events of each memtable       \
//!   immutable memtables  --- flush --->      before-images of each flush    } history/
//!   cache of records read from disk          LSM store                        base/
//! ```
//! Writes go to the active memtable, which finds keys by hash; a reader that needs key order sorts it. When
//! the memtable is large or old enough it becomes immutable, and [`flush_memtable`] flushes it to the LSM
//! store in one atomic ingest, on a thread of its own. The same ingest contains the checkpoint
//! ([`Checkpoint`]): the numbers that a restart needs. The LSM store is therefore always the state as of
//! one entry (R45), and a restart needs only the log after this entry.
//!
//! Applying an entry never reads the LSM store. An unconditional put replaces a record without reading it;
//! its creation revision and version are then stored relative to the older layers ([`Lineage`]) and resolved
//! by the first reader, at the latest by the flush. An entry that depends on a record which is not in memory
//! *waits* ([`Applied::Waits`]) until the record was looked up.
//!
//! # Invariants
//! - `revision` is 1 for an empty store and increases by exactly 1 for each transaction that changes
//!   something. Failed conditions, deletes of missing keys, no-ops, ticks and configurations do not increase
//!   it. An import takes one revision for each change, and can skip revisions before its first one.
//! - A key's `version` counts its writes since it was created, and starts at 1 again after a delete.
//! - Log time never decreases: an entry with an older stamp is applied at the current log time.
//! - Expiry happens only when an entry is applied, before its command: first keys in (deadline, key) order,
//!   each in its own transaction; then leases in (deadline, id) order, each with its attached keys in one
//!   transaction; then sessions and idempotency keys. While keys, leases or sessions can expire, the leader
//!   proposes `Tick` entries to advance log time (`replica/state/log_clock.rs`).
//! - At most [`EXPIRIES_PER_ENTRY`] keys expire with one entry (more only if one lease has more keys), which
//!   limits the time to apply it. The rest expires with the following entries.
//! - An entry that deletes many keys is applied in steps (`apply/chunked.rs`). No reader and no flush sees a part of it.
//! - Memory holds all leases and sessions. Each flush writes the ones that changed. The results for idempotency
//!   keys are looked up like records (`tables/once.rs`).
//! - A memtable is freed only after its flush. A flush commits only after its history (events and
//!   before-images) is durable.
//! - The store copies keys and values. A slice of an entry would keep the whole block or frame in memory,
//!   even for a value of a hundred bytes.
//!
//! # Parts
//! Imports lead only downwards, and parts in one group do not import each other. `server/src/layers.rs`
//! tests that.
//! ```text
//! salvage/        the certain part of a damaged store, for a recovery
//! survey.rs       the state in a directory, read without any change
//!
//! apply/          Store: applies entries to memory and tables
//!
//! flush/          flush of a memtable to the LSM store
//! snapshot/       copies of LSM store and history for other nodes and for backups
//!
//! reads/          snapshot views of the state, and the scans and pages that read them
//!
//! memory/         memtables, and the cache of records
//!
//! tables/         replicated tables, such as leases and users, with their commands
//! history/        events and before-images, for historical reads and watches
//! values/         large values, stored apart from their keys
//!
//! records/        formats of records, keys and checkpoint
//!
//! base/           the LSM store
//!
//! rules.rs        rules and limits of each cluster version
//! effects.rs      chained hash of all applied effects
//! compression.rs  compression of large values
//! config.rs       settings
//! error.rs        errors of the store's files
//! ```
//!
//! Begin with `apply/`, which applies an entry to the memtable, and `flush/`, which makes a memtable durable.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// The tests of `raftkv-node` share `tests/rig.rs`.
#[cfg(test)]
extern crate self as raftkv_store;

mod apply;
pub mod base;
pub mod client;
mod compression;
mod config;
mod effects;
pub mod error;
mod flush;
pub mod history;
mod memory;
mod reads;
mod records;
mod rules;
pub mod salvage;
pub mod shares;
pub mod snapshot;
pub mod survey;
mod tables;
#[cfg(test)]
mod tests;
mod values;
pub mod watch;

pub use apply::chunked::{Portion, PortionParams};
pub use apply::expiry::{DeadlinesFound, DeadlinesParams};
pub use apply::lookup::LOOKUP_BYTES;
pub use apply::lookup::{BaseRecords, CachedResponsesFound, Looked, Missing, ScanFound, ScanParams};
pub use apply::machine::{Applied, Store};
pub use apply::once::IdempotencyKeys;
pub use apply::ranges::Rewritten;
pub use apply::ranges::{RangesFound, RangesParams, ranges_of};
pub use apply::sizes::{Sizes, SizesParams};
pub use config::StoreConfig;
pub use error::StoreError;
pub use error::{is_disk_fault, is_failed_read};
pub use flush::continue_flush;
pub use flush::pressure::Pressure;
pub use flush::{FlushReport, flush_memtable, rewrite_checkpoint};
pub use memory::memtables::ImmutableMemtable;
pub use memory::prefetch::PREFETCHED_AT_ONCE;
pub use reads::archive_page::ArchiveParams;
pub use reads::empty_ranges::EmptyRange;
pub use reads::history_page::{Changed, HistoryFound, HistoryParams, HistoryQuery, Since};
pub use reads::merged::Records;
pub use reads::page::{
    Keep, Page, PageAt, PageContent, PageJob, PageNumber, PageOutcome, PageParams, PageReader, PageSource,
    read_page,
};
pub use reads::scrub::{OpenedScrub, ScrubJob, ScrubNumber, ScrubParams, Scrubbed};
pub use reads::state::{MemoryView, Overtaken, State, record_in, records_of};
pub(crate) use reads::trimmed::TrimmedChanges;
pub use records::authors::BatchAuthors;
pub use records::checkpoint::{Checkpoint, StoredConfiguration};
pub use records::key::Key;
pub use records::reading::{checkpoint_in, lazy_record_in};
pub use records::record::{
    LazyRecord, Lineage, MemtableNumber, Slot, SlotRef, StoreNumber, Stored, Value, ValueRef,
};
pub use records::wall_clock::{BeforeFirstRecord, WallClock, WallTime};
pub use rules::EXPIRIES_PER_ENTRY;
pub use snapshot::pointer::current_store_again;
pub use snapshot::pointer::{current_store, make_current};
pub use tables::auth::{AuthState, StoredLimit, User};
pub use tables::holdings::LeaseCallers;
pub use tables::leases::LeaseTimes;
pub use tables::once::LOCK_KEY_OWNER;
#[cfg(any(test, feature = "simulation"))]
pub use tables::once::cached_responses::remembered_in;
pub use tables::outcome::Outcome;
pub use tables::{Tables, tables_in};
pub(crate) use values::loaded_before;
pub use values::{MigrationStep, ValueMigration, loaded};
