//! Tests of the library and the programs against a scripted server.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

mod behaviour;
#[cfg(all(unix, feature = "json"))]
mod examples_0_8;
mod fake_server;
mod misuse;
mod options;
#[cfg(feature = "cli")]
mod programs;
mod ranges;
mod runtimes;
mod services;
mod stopping;
mod watches;

#[cfg(all(unix, feature = "json"))]
use examples_0_8::Outcome;
