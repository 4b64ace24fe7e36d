//! Records: what do the rows of the LSM store contain?
//!
//! # Files
//! ```text
//! record.rs      records, in memory and on disk
//! key.rs         in-memory representation of keys
//! rows.rs        keys of the LSM store's rows
//! reading.rs     reads of single rows from the LSM store
//! checkpoint.rs  what a restart needs besides the records
//! wall_clock.rs  wall-clock times recorded in the log
//! authors.rs     names of clients recorded in the log
//! ```

pub(super) mod authors;
pub(super) mod checkpoint;
pub(super) mod key;
pub(super) mod reading;
pub(super) mod record;
pub(super) mod rows;
pub(super) mod wall_clock;
