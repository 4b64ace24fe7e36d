//! The deterministic core of a raftkv node. It receives events and returns effects, and reaches files only
//! through [`disk::Disk`] and [`store::base::Base`]. The server adds threads, sockets and clocks; the simulator
//! replaces them.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod answer_size;
pub mod client;
pub mod cold_files;
pub mod data_directory;
pub mod disk;
mod identity_file;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod life;
pub mod log;
pub mod membership;
pub mod rate_limits;
pub mod recovery;
pub mod replica;
pub mod rights;
pub mod shares;
pub mod store;
#[doc(hidden)]
pub mod system;
pub mod watch;
