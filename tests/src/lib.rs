//! Does the whole product work, across its crates?
//!
//! ```text
//! ageing/           a year in the life of a node
//! ledger/           expected records of all keys
//! every_interface/  the same operations over all interfaces
//! hanging_syncs.rs  a disk that hangs
//! outages.rs        time without writes after a fault
//! pace.rs           bursts and pauses of a load
//! sick_node/        what clients notice of one sick node
//! small_disk.rs     a disk that fills up
//! workload/         random load with a recorded history
//! ```
//!
//! The crate `raftkv-harness` runs the real server processes, and `raftkv-linearizability` checks their histories.

pub mod ageing;
pub mod every_interface;
pub mod hanging_syncs;
pub mod ledger;
pub mod outages;
pub mod pace;
pub mod sick_node;
pub mod small_disk;
pub mod workload;

pub use raftkv_harness as harness;
pub use raftkv_harness::proxy;
pub use raftkv_linearizability as linearizability;
