//! What a node does around its replica: the start on a data directory, recovery, the jobs of the workers, and the rights and
//! rate limits of clients. It reaches files only through [`raftkv_log::disk::Disk`] and [`raftkv_store::base::Base`]. The server
//! adds threads, sockets and clocks; the simulator replaces them.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod data_directory;
pub mod jobs;
pub mod rate_limits;
pub mod recovery;
pub mod rights;
pub mod startup;
#[cfg(test)]
mod tests;
