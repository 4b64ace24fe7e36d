//! What a committed entry does: the state machine with its LSM store and history ([`store`]), and the receivers of
//! its changes ([`watch`]).
//!
//! Begin with `store/apply/`, which applies an entry to the memtable, and `store/flush/`, which makes a memtable durable.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod client;
pub mod shares;
pub mod store;
pub mod watch;

use raftkv_log::{disk, identity_file, membership, system};
