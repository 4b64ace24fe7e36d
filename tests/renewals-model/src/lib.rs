//! A model of the renewal of leases without a disk write (R106, R146), for the model checker Stateright.
//!
//! Leader A answers a renewal as soon as the voters B and C have noted it in memory. Such a renewal is a *promise*, and
//! the log gets it later. The checker tries all orders of promises, entries, elections, restarts and changes of the
//! members, and looks for one in which the lease ends before the time that its client was told.
//!
//! ```text
//! cluster.rs    the state, and the actions that change it; begin here
//! promises.rs   how a leader makes a promise, answers it, and brings it into the log
//! takeover.rs   how a new leader keeps the promises of earlier ones
//! node.rs       what a node has in memory, and when it may forget it
//! log.rs        the entries, and the store that applies them
//! members.rs    nodes and configurations
//! time.rs       the scale of time
//! bugs.rs       the switches that break one rule each
//! model.rs      the bounds of a search, and the properties
//! situations.rs the situations that a search must reach
//! reduction.rs  merges states that have the same future
//! tests.rs      the searches
//! ```
//! The model shares no code with the server. Its rules follow `state/promises.rs` and `writing/queue/renewals.rs` in
//! `server/replica/src/`, mostly under the same names, so a change there needs a change here.
//! `docs/internals/rules.md` has the argument, whose steps the comments cite.
//!
//! # What is assumed
//! - **Raft is correct.** Only the newest leader commits, and its successor has all committed entries and any prefix of
//!   the others. Votes are not counted, so any nodes but the winner can stay with the old leader, as in a larger cluster.
//! - **Log time is never faster than real time** (R74). So a renewal that waits for the log is safe, and the property
//!   concerns only promises.
//! - **A message arrives or is lost, and its reply takes no time.** A later reply would tell the client the same deadline.
//!
//! # What is left out
//! There is one lease, which is never revoked, and a leader has one open round. All nodes have cluster version 5 or later.
//! Snapshots, lost disks, leadership transfers and proposals that Raft refuses do not occur.
//!
//! Run the searches with `cargo test -- --nocapture` in this folder. They print the number of states, and the trace for
//! each bug.

mod bugs;
mod cluster;
mod log;
mod members;
mod model;
mod node;
mod promises;
mod reduction;
mod situations;
mod takeover;
#[cfg(test)]
mod tests;
mod time;

pub use bugs::{Bug, NOT_MODELLED};
pub use members::{NodeId, NodeSet};
pub use model::{Bounds, LEASE_LASTS, ONE_PROLONGATION, Renewals};
