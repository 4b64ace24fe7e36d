//! How does one node turn requests and messages into a replicated store? As a deterministic state machine
//! that is driven by events.
//!
//! ```text
//! event loop of the server (and of the simulator):
//!     for each queued event { node.handle(now, event) }
//!     node.poll(now, &mut effects)            // one batch: propose, replicate, apply, answer
//!     carry out every effect, in order
//! ```
//! There is no clock, randomness or I/O in this folder: time and a seed are arguments, and everything else
//! leaves as an [`Effect`].
//!
//! # Invariants
//! - A node that has a log keeps it. A node without a log has no vote and serves no requests.
//! - A write is answered once it is applied here (R31). The errors `no_leader`, `overloaded` and `not_leader`
//!   guarantee that it was not applied and never will be. Every other failure of a proposed write is
//!   `outcome_unknown` (I18). A write that was replaced by an entry of another term at its index is known to
//!   be lost, and ends as `no_leader`.
//! - A linearizable read is served by the node that received it, from its own store, once that has applied
//!   the read index (R68, R69). It changes nothing, so each of its failures may be `no_leader` or `overloaded`.
//! - A request waits for a leader for at most [`NodeConfig::leader_wait`], and for anything else until its
//!   deadline.
//! - At most [`NodeConfig::max_pending_requests`] requests are pending; further ones are refused at once.

mod formed;
mod forming;
mod node;
mod peers;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod reading;
mod repair;
mod shared;
mod storage;
#[cfg(test)]
mod tests;
mod transfer;
mod types;
mod writing;

pub use formed::statistics::{
    FollowerStatistics, FormedStatistics, LogStatistics, MemtablesStatistics, NodeStatistics,
};
pub use forming::rejoin::{DamagedFiles, DataLoss};
pub use node::Node;
#[cfg(any(test, feature = "simulation"))]
pub use planted::MUTANTS;
pub use repair::integrity::{CompletePass, ScrubStatus};
pub use shared::restoring::Origin;
pub use shared::space::DiskStatistics;
pub use shared::status::NO_LEADER_FOR_CHANGE;
pub use shared::warnings::{Warning, WarningKind};
pub use transfer::backups::place_after_history;
pub use types::config::{
    HistoryDefaults, MemoryDefaults, NodeConfig, Restored, RestoredLog, RestoredState, RetentionConfig,
    ScrubConfig,
};
pub use types::damage_record::DamageRecord;
pub use types::event::{
    Effect, Event, ForwardOutcome, Hop, LookupNumber, PartTaken, ReceivedState, SnapshotNumber, Token,
    WatchBegin,
};
pub use types::log_event::{LogEvent, Trouble};
pub use types::quarantine::{Finding, Hashes, Quarantine};
pub use writing::backlog::Backlog;
pub use writing::throttle::{FlushRate, Throttle};
