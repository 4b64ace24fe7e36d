//! The raftkv server: the threads and connections around the deterministic core of a node. Imports lead only to lower
//! layers; `layers.rs` has their order.

// These macros panic if standard output or error is closed; `complain` and `tell` do not.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod commands;
mod config;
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
pub mod testing;
mod transport;
mod workers;

pub use commands::run_program;
