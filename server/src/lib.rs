//! The raftkv server: deterministic modules ([`log`], [`store`], [`replica`]), and the threads and
//! connections around them. Imports lead only to lower layers; `layers.rs` has their order.

// These macros panic if standard output or error is closed; `complain` and `tell` do not.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
pub mod cold_files;
mod commands;
pub mod config;
pub mod data_directory;
pub mod disk;
mod error;
mod etcd;
mod http;
#[cfg(test)]
mod layers;
pub mod log;
mod logging;
pub mod membership;
mod metrics;
mod native;
mod queues;
pub mod replica;
mod runtime;
mod startup;
pub mod store;
mod transport;
pub mod watch;
mod workers;

pub use commands::{DescribeError, recovery, run_command, run_describe};
pub use error::ServerError;
pub use logging::{
    complain, end_process_on_panic, flush_logging, init_logging, log_last_words, name_log_lines,
};
pub use startup::{Listeners, Server, ServerHandle, run, run_flags};
