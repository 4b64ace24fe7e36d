//! The HTTP API of whole servers.

mod console;
mod crowded;
mod hosts;
mod input;
mod kv;
mod probes;
mod txn;
