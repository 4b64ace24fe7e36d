//! Tests of the library and the programs against a scripted server.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

mod behaviour;
mod fake_server;
mod misuse;
mod options;
#[cfg(feature = "cli")]
mod programs;
mod ranges;
mod released;
mod runtimes;
mod services;
mod stopping;
mod watches;
