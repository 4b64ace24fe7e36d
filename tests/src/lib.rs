//! Does the whole product work, across its crates?
//!
//! ```text
//! ledger/           expected records of all keys
//! every_interface/  the same operations over all interfaces
//! outages.rs        time without writes after a fault
//! workload/         random load with a recorded history
//! ```
//!
//! The crate `raftkv-harness` runs the real server processes, and `raftkv-simulator` the simulated ones.

pub mod every_interface;
pub mod ledger;
pub mod outages;
pub mod workload;

pub use raftkv_harness as harness;
pub use raftkv_harness::proxy;
pub use raftkv_linearizability as linearizability;
