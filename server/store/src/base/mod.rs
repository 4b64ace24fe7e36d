//! The LSM store: where are flushed records stored, and how are they read? It holds the complete state, which
//! can be larger than memory.
//!
//! # Invariants
//! - An ingest is atomic and durable. There is one for each flush, so the LSM store always has the state as
//!   of one log entry (R45).
//! - A view is a fixed version. Later ingests and compactions do not change it.
//!
//! # Key spaces
//! The first byte of a row's key selects a key space, so that a flush can write all rows in one ascending
//! pass:
//! ```text
//! 1 key                    a live record (`records/record.rs`)
//! 2 deadline (BE) key      the key expires at this log time; empty value
//! 3                        the checkpoint (`records/checkpoint.rs`)
//! 4 lease (BE)             a lease (`tables/leases.rs`)
//! 5 lease (BE) key         the key is attached to this lease; empty value
//! 6 session (BE)           a session (`tables/sessions.rs`)
//! 7 index (BE)             an idempotency key used by the entry at this index (`tables/once.rs`)
//! 8 0                      the last compaction and import (`tables/compactions.rs`)
//! 8 1                      the summary of changes, which differs between members (`reads/trimmed.rs`)
//! 9 kind name              a user, role or token, or the settings of authentication (`tables/auth.rs`)
//! 10                       the reason why clients cannot write, and the state of a replay (`tables/hold.rs`)
//! 250                      the number of the next cached response (`tables/once/batches.rs`)
//! 250 number (BE)          the batch that begins with this cached response
//! 251 queue number (BE)    the idempotency key of this cached response (`tables/once/cached_responses.rs`)
//! 252 key                  the cached response of an idempotency key
//! 253 kind ...             the next number of a large value, and the replaced ones (`values/`)
//! 254 number (BE)          a large value; the real store keeps these rows in value files
//! 255                      reserved for the real store
//! ```
//!
//! # Files
//! ```text
//! mod.rs     the interface between store and engine
//! lsm/       the real LSM store
//! twin.rs    a replacement with the tree in memory, for the simulator and tests
//! ```

mod lsm;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "simulation"))]
mod twin;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::MutexGuard;

use bytes::Bytes;

pub use lsm::ReadableBase;
pub use lsm::{
    BaseConfig, Collection, CompactionStep, LsmBase, LsmView, Pace, TombstoneCompaction, damaged_table,
};
pub(super) use lsm::{Found, ReadableRow};
#[cfg(any(test, feature = "simulation"))]
pub use twin::{TwinBase, TwinView};

use super::error::StoreError;

/// Key space of large values.
pub(super) const VALUES: u8 = raftkv_protocol::backup_file::rows::VALUES;

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Key of the row; the module documentation lists the key spaces.
    pub key: Bytes,
    /// The new value; `None` deletes the row.
    pub value: Option<Bytes>,
}

/// Rows of a range in key order; iterates from both ends.
pub type RowIter = Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Bytes), StoreError>> + Send>;

/// Like [`RowIter`], but includes tombstones that the engine has not dropped yet, with the value `None`.
pub type RowAndTombstoneIter =
    Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Option<Bytes>), StoreError>> + Send>;

/// Receives a key with the size of its value in the tables, or with `None` for a tombstone.
pub type KeyVisitor<'v> = &'v mut dyn FnMut(&[u8], Option<usize>) -> ControlFlow<()>;

/// Returns a block of LZ4 with the content of a large value's row, if it has one at hand.
pub type CompressedRows<'c> = &'c mut dyn FnMut(&Bytes) -> Option<Vec<u8>>;

/// An LSM store. All clones share the same data.
pub trait Base: Clone + Send + Sync + 'static {
    /// A fixed version of the store.
    type View: BaseView;

    /// Returns a view of the state after the last completed ingest. Later ingests and compactions do not
    /// change it.
    ///
    /// # Errors
    /// If the engine fails.
    fn view(&self) -> Result<Self::View, StoreError>;

    /// Adds all rows atomically: after a crash either all or none of them exist. Durable on return. Keys must
    /// be strictly ascending. If a row is an error, the ingest returns this error and changes nothing.
    /// Concurrent calls run one after the other.
    ///
    /// # Errors
    /// An error in `rows`, or a failure of the engine.
    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError>;

    /// Like [`Base::ingest`], but need not compress the large values that `compressed` knows.
    ///
    /// # Errors
    /// Same as [`Base::ingest`].
    fn ingest_reusing(
        &self,
        rows: &mut dyn Iterator<Item = Result<Row, StoreError>>,
        _compressed: CompressedRows<'_>,
    ) -> Result<(), StoreError> {
        self.ingest(rows)
    }

    /// Excludes other callers until the result is dropped. A writer whose rows depend on a view holds it from
    /// before that view until after its ingest.
    fn lock_for_update(&self) -> MutexGuard<'_, ()>;

    /// Approximate size on disk, in bytes.
    fn size_bytes(&self) -> u64;

    /// Verifies the checksums of data that is otherwise read only at startup or for history. Calls `read` with
    /// the number of bytes after each read; the call can end the check.
    ///
    /// # Errors
    /// [`StoreError::Damaged`], or an error of the file system.
    fn check_files(&self, read: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError>;
}

/// A fixed version of the LSM store. It keeps the tables of this version open, because reading at an old
/// sequence number would miss rows dropped by a compaction (lsm-tree issue 321).
pub trait BaseView: Clone + Send + Sync + 'static {
    /// Value of a row; `None` if the row does not exist.
    ///
    /// # Errors
    /// If the engine fails.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Rows with keys in `from..to` (`to` is exclusive; `None`: no upper bound).
    fn range(&self, from: &[u8], to: Option<&[u8]>) -> RowIter {
        let rows = self.range_with_tombstones(from, to);
        Box::new(rows.filter_map(|row| match row {
            Ok((key, value)) => value.map(|value| Ok((key, value))),
            Err(error) => Some(Err(error)),
        }))
    }

    /// Like [`BaseView::range`], but includes tombstones, so that the reader can limit its work.
    fn range_with_tombstones(&self, from: &[u8], to: Option<&[u8]>) -> RowAndTombstoneIter;

    /// Visits the keys of `from..to` in ascending order, including tombstones. Cheaper than a range of rows.
    ///
    /// # Errors
    /// If the engine fails.
    fn visit_keys(&self, from: &[u8], to: &[u8], visit: KeyVisitor<'_>) -> Result<(), StoreError> {
        for row in self.range_with_tombstones(from, Some(to)) {
            let (key, value) = row?;
            if visit(&key, value.as_ref().map(Bytes::len)).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Makes [`BaseView::verify_tables`] read each table of this view again.
    fn doubt_tables(&self) {}

    /// Proves that the rows from `first` through `last` (`None`: no upper bound) are in their own places, which the
    /// checksum of a block does not (R101). It reads each table only once, also over several views.
    ///
    /// # Errors
    /// Damage, or an error of the file system.
    fn verify_tables(&self, _first: &[u8], _last: Option<&[u8]>) -> Result<(), StoreError> {
        Ok(())
    }

    /// The keys of the damaged large values in the file that `cause` names, or without one in all files.
    ///
    /// # Errors
    /// Damage that is not confined to a limited number of values.
    fn damaged_values(&self, _cause: Option<&str>) -> Result<BTreeSet<Bytes>, StoreError> {
        Ok(BTreeSet::new())
    }

    /// Looks up `keys`, which must be ascending, and calls `found` for each in turn. Cheaper for keys that
    /// are close together.
    ///
    /// # Errors
    /// An error of `found`, or a failure of the engine.
    fn get_ascending(
        &self,
        keys: &mut dyn Iterator<Item = Bytes>,
        found: &mut dyn FnMut(Bytes, Option<Bytes>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError>;
}
