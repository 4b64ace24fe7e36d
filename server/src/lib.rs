//! The raftkv server: deterministic modules ([`log`], [`store`], [`replica`]), and the threads and
//! connections around them. Imports lead only to lower layers; `layers.rs` has their order.

// These macros panic if standard output or error is closed; `complain` and `tell` do not.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
mod commands;
pub mod config;
mod error;
mod etcd;
mod http;
#[cfg(test)]
mod layers;
mod load;
mod logging;
mod metrics;
mod native;
mod permits;
mod queues;
mod runtime;
mod startup;
mod sync;
mod system;
mod transport;
mod workers;

pub use commands::{
    DescribeError, EtcdError, run_command, run_describe, run_etcd, run_recover_with, run_restore,
    run_restore_with, run_resume, run_salvage,
};
pub use error::ServerError;
#[doc(hidden)]
pub use logging::check_system_clock;
pub use logging::{
    complain, end_process_on_panic, flush_logging, init_logging, log_last_words, name_log_lines,
};
use raftkv_core::{client, internal, jobs, life, rate_limits, rights, shares};
pub use raftkv_core::{cold_files, data_directory, disk, log, membership, recovery, replica, store, watch};
pub use startup::{Listeners, Server, ServerHandle, run, run_flags, run_invocation};
