//! How does a test run real server processes on this machine?
//!
//! The harness starts, kills, pauses and restarts them, and sends them requests. Everything is on loopback,
//! in temporary directories, and on ports that no other test process uses at the same time. Every wait is for
//! a condition, with a deadline. A failing test prints the end of each node's output and keeps its directory.
//!
//! [`Binaries`] builds `server`, `kvctl` and `kvbench` from this source tree, so no test runs an outdated program.
//! `cargo test --workspace` has built them already. They share their libraries with the tests, and so contain the
//! planted bugs, all switched off.
//!
//! ```text
//! cluster.rs       several nodes
//! node.rs          one server process
//! kvctl.rs         the command line client
//! commands.rs      `server restore`, `server recover` and `server resume`
//! http.rs          the HTTP API of a node
//! certificates.rs  TLS certificates
//! binaries.rs      the programs under test
//! ports.rs         ports for one test
//! proxy/           faulty links between the nodes
//! files.rs         files in a data directory
//! wait.rs          conditions with a deadline
//! skip.rs          tests that cannot run
//! error.rs         errors of the harness
//! ```

mod binaries;
mod certificates;
mod cluster;
mod commands;
mod error;
mod files;
mod http;
mod kvctl;
mod node;
mod ports;
pub mod proxy;
mod skip;
mod wait;

pub use binaries::Binaries;
pub use certificates::{Certificates, TLS_FLAGS, block_on, dial};
pub use cluster::{Cluster, Links, NODE_NAMES};
pub use commands::{recover, restore, restore_with, resume};
pub use error::HarnessError;
pub use files::{DataFiles, incompressible};
pub use http::{HttpClient, Reply, Status, agent, delete, get, metric, post};
pub use kvctl::{Kvctl, Printed, RunningKvctl, ok};
pub use node::{Exit, Node, NodeFlags};
pub use ports::{ConventionPorts, PortBlock};
pub use skip::skip;
pub use wait::{Deadline, LONG_PATIENCE, PATIENCE, eventually, wait_for};
