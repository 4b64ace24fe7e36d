//! Reads: how is the state at one moment read, while writes continue?
//!
//! # Files
//! ```text
//! state.rs         snapshot view of the whole state: point reads and ordered iteration
//! merged.rs        merging iterator over memtables and LSM store
//! scan.rs          scan that skips empty ranges
//! keys.rs          scan of keys alone, for counts
//! empty_ranges.rs  key ranges that are known to be empty
//! page.rs          one page of a range, from a snapshot view or from history
//! history_page.rs  one page of the changes of a key, or of a diff
//! archive_page.rs  one page of the changes of all keys, for an archive
//! damage.rs        damage that costs only history
//! trimmed.rs       changes that a watch may have missed before history begins
//! summary.rs       bounded summary of all changes
//! scrub.rs         hash of stored records, for comparison with other replicas
//! ```

pub(super) mod archive_page;
mod damage;
pub(super) mod empty_ranges;
pub(super) mod history_page;
mod keys;
pub(super) mod merged;
pub(super) mod page;
pub(super) mod scan;
pub(super) mod scrub;
pub(super) mod state;
mod summary;
pub(super) mod trimmed;
