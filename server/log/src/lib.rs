//! Where a write becomes durable: the Raft log on disk ([`log`]), and the file operations below it ([`disk`]).
//!
//! Begin with `log/append.rs`, which writes and syncs a batch of entries, and `log/format.rs`, which draws the bytes.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod disk;
pub mod identity_file;
pub mod log;
pub mod membership;
pub mod system;
