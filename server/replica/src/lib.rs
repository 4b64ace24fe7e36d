//! All decisions of a node. The [`replica`] takes inputs, such as requests and messages, drives Raft and the state
//! machine, and returns outputs, such as answers and work for the disk.
//!
//! Begin with `replica/interface/`, and then follow a write through `replica/writing/writes.rs` and `replica/formed/apply.rs`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod answer_size;
pub mod cold_files;
pub mod replica;

use raftkv_log::{disk, log, membership};
use raftkv_store::{client, shares, store, watch};
