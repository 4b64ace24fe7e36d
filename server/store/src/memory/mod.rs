//! Memory: where are the recent writes, and the records that were read from disk?
//!
//! # Files
//! ```text
//! memtables.rs  all memtables
//! memtable.rs   one memtable: hash index and rows
//! held_rows.rs  persistent vector for the rows of a memtable
//! layer.rs      snapshot of a memtable, sorted for readers
//! cache.rs      cache of records read from the LSM store
//! prefetch.rs   prefetch of keys into the processor's cache
//! ```

pub(super) mod cache;
pub(super) mod held_rows;
pub(super) mod layer;
pub(super) mod memtable;
pub(super) mod memtables;
pub(super) mod prefetch;
