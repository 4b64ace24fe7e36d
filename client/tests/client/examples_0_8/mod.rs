//! The Rust examples of release 0.8.0 (commit b0553e4). They are compiled, and never run. A change that requires an edit
//! here breaks the programs of users, so it needs an upgrade step in the changelog and a line in this list:
//!
//! - `MirrorView::get` returns a `Result`. The callers in `recipes/configuration.rs`, `recipes/job_queue.rs`,
//!   `service/mod.rs` and `crate_page.rs` handle its error.
//!
//! Apart from that, each `main.rs` is a `mod.rs` here, and the tests of the service lack their attribute.
#![allow(
    dead_code,
    reason = "code that nothing calls is checked, but costs no code generation"
)]

mod crate_page;
mod names;
mod recipes;
mod service;

/// The recipes import this from the root of the crate.
pub(crate) type Outcome = Result<(), Box<dyn std::error::Error>>;
