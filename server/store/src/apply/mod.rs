//! Apply: what does a log entry change?
//!
//! Only this part knows [`Store`](machine::Store).
//!
//! # Files
//! ```text
//! machine.rs  Store: applies entries in order, keeps the numbers of the whole state
//! execute.rs  execution of commands
//! once.rs     commands with an idempotency key
//! txn.rs      transactions, planned before anything changes
//! txn/        what a plan reads: memory, or a snapshot view on the lookup thread
//! written.rs  keys and ranges written so far by a transaction
//! expiry.rs   expiry of keys, leases, sessions and idempotency keys
//! chunked.rs  changes of many keys, applied in steps
//! replay.rs   replay of another store
//! sizes.rs    sizes of the prefixes with a size limit
//! needs.rs    keys and ranges that a command depends on
//! ranges.rs   content of the ranges that a transaction depends on
//! lookup.rs   lookup in memory, and the keys to read from the LSM store
//! budget.rs   memory of the memtables and the cache
//! readers.rs  snapshot views, and answers from the tables
//! ```

mod budget;
pub(super) mod chunked;
mod execute;
pub(super) mod expiry;
pub(super) mod lookup;
pub(super) mod machine;
mod needs;
pub(super) mod once;
pub(super) mod ranges;
mod readers;
mod replay;
pub(super) mod sizes;
mod txn;
mod written;
