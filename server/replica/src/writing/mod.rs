//! How does a write enter the log? The leader admits it in turn, and a follower forwards it.
//!
//! ```text
//! queue.rs       pending and proposed writes
//! forwarding.rs  requests forwarded to the leader
//! throttle.rs    writes delayed during a flush
//! backlog.rs     committed entries that wait to be applied
//! ```

pub(super) mod backlog;
pub(super) mod forwarding;
pub(super) mod queue;
pub(super) mod throttle;
