//! Threads that may wait for a disk, so that the event loop never does. Each has a queue of jobs, and reports
//! to the event loop through [`EventQueue`](crate::queues::EventQueue). The work itself is in [`raftkv_node::jobs`].
//!
//! ```text
//! log_workers.rs       write, read and create the Raft log
//! first_files.rs       a node without a log waits for disk space
//! store_workers.rs     flush memtables, record history
//! lookup_workers.rs    look up records
//! range_workers.rs     read pages and historical states, scrub
//! checker.rs           verifies the files of the open store
//! compactor.rs         merges tables of the LSM store
//! snapshot_workers.rs  send and receive snapshots
//! watch_worker.rs      finds the events of each watch; watch_sender.rs is its queue
//! watch_parts.rs       events that watches share; watch_courier.rs carries them to the connections
//! watch_trims.rs       delays trims of history for watches that lag
//! pool.rs              threads that share a queue
//! periodic.rs          repeats work in an interval
//! panic_guard.rs       reports the panic of a thread
//! ```
//!
//! | threads | work | files in the data directory |
//! |---|---|---|
//! | `log`, `log reader`, `log spares` | write, read, prepare log files | `*.raftlog`, `*.spare` |
//! | `history` | writes changes, deletes old ones | `*.events` |
//! | `flush`, `release`, `compact` | flush, free memtables, merge tables and value files | `base-NNNN/`, `*.images`, `*.metadata` |
//! | `lookup`, `range` (pools) | read records; read listings and past states. Counts leave two threads to listings. | |
//! | `watch` | finds the watches of each change | |
//! | `snapshot out`, `snapshot in` | send and receive snapshots | `store.current`, `repairs` |
//! | `check`, `recheck`, `free space`, `tls files`, `access file`, `log lines` | as their names say | |

mod checker;
mod compactor;
mod first_files;
mod log_workers;
mod lookup_workers;
mod panic_guard;
mod periodic;
mod pool;
mod range_workers;

mod snapshot_workers;
mod store_workers;
mod watch_courier;
mod watch_parts;
mod watch_sender;
mod watch_trims;
pub(crate) mod watch_worker;

pub(crate) use first_files::wait_for_space;
pub(crate) use log_workers::{LogListener, LogSetup, LogWorkers};
pub(crate) use periodic::Periodic;
pub(crate) use range_workers::page_readers;
pub(crate) use snapshot_workers::SnapshotWorkers;
pub(crate) use store_workers::{CurrentBase, StoreFiles, StoreWorkers, measure};
#[cfg(test)]
pub(crate) use watch_parts::SharedParts;
pub(crate) use watch_parts::{Form, SharedPart};
pub(crate) use watch_sender::{Beginning, Delivery, Received, Sink, UNLIMITED_CREDIT, WatchKey, WatchSender};
