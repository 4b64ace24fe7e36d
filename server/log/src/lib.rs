//! Where a write becomes durable: the Raft log on disk ([`log`]), and the file operations below it ([`disk`]).
//!
//! Begin with `log/append.rs`, which writes and syncs a batch of entries, and `log/format.rs`, which draws the bytes.
//!
//! **This crate is unstable.** Programs use its items through `raftkv-core`, which has the released paths.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod disk;
#[doc(hidden)]
pub mod identity_file;
pub mod log;
pub mod membership;
#[doc(hidden)]
pub mod system;
