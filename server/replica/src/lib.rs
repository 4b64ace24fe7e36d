//! How does one node turn requests and messages into a replicated store? As a deterministic state machine.
//!
//! ```text
//! event loop of the server (and of the simulator):
//!     for each queued input { replica.handle(now, input) }
//!     replica.poll(now, &mut outputs)         // one batch: propose, replicate, apply, answer
//!     carry out every output, in order
//! ```
//! There is no clock, randomness or I/O in this crate: time and a seed are arguments, and everything else
//! leaves as an output.
//!
//! # Invariants
//! - A node that has a log keeps it. A node without a log has no vote and serves no requests.
//! - A write is answered once it is applied here (R31). The errors `no_leader`, `overloaded` and `not_leader`
//!   guarantee that it was not applied and never will be. Every other failure of a proposed write is
//!   `outcome_unknown` (I18). A write that was replaced by an entry of another term at its index is known to
//!   be lost, and ends as `no_leader`.
//! - A linearizable read is served by the node that received it, from its own store, once that has applied
//!   the read index (R68, R69). It changes nothing, so each of its failures may be `no_leader` or `overloaded`.
//! - A request waits for a leader for at most [`ReplicaSettings::leader_wait`], and for anything else until its
//!   deadline. A node that has had no leader for that time refuses at once. Only a request with `Patience::Deadline` waits on.
//! - At most [`ReplicaSettings::max_pending_requests`] requests are pending; further ones are refused at once.
//!
//! # Parts
//! Imports lead only downwards, and parts in one group do not import each other. `server/src/layers.rs`
//! tests that.
//! ```text
//! interface/   Replica: its start, inputs and outputs
//!
//! running/     a node in a cluster: runs the parts below in their order
//!
//! repair/      the replacement of a damaged state, and the search for wrong data
//!
//! transfer/    snapshots and backups
//!
//! reading/     reads, and the start of watches
//! storage/     flushes, compaction of the log, trims of history
//!
//! writing/     writes on their way into the log
//!
//! membership/  who founds, joins, leaves or leads the cluster; rejoins, recoveries and fencing
//!
//! state/       consensus, store, members, clock and mode, which all parts see
//!
//! io/          inputs and outputs
//! settings.rs  settings, and the state that a start has restored
//!
//! markers/     the content of the marker files of a data directory
//! ```
//!
//! Begin with `interface/`, and then follow a write through `writing/queue.rs` and `running/apply.rs`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod answer_size;
pub mod cold_files;
mod interface;
mod io;
mod markers;
mod membership;
mod reading;
mod repair;
mod running;
mod settings;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod transfer;
mod writing;

pub use interface::{Found, Replica, Start};
pub use io::input::{Handled, Input, Patience, ReadOptions};
pub use io::log_event::{DiskProblem, LogEvent};
pub use io::measurement::Measurement;
pub use io::output::Output;
pub use io::partial_repair::{Lacking, PartialRepairJob, PartialRepairResult, PartialRepairScope};
pub use io::restart::Restart;
pub use io::values::{
    ForwardOutcome, Hop, LookupNumber, PartOutcome, ReceivedState, SnapshotNumber, Token, WatchBegin,
};
pub use io::warning::{Warning, WarningKind};
pub use markers::damage_record::DamageRecord;
pub use markers::fence::Fence;
pub use markers::origin::Origin;
pub use markers::quarantine::{Finding, Hashes, Quarantine};
pub use membership::discovery::BOOTSTRAP_WAIT;
pub use membership::rejoin::loss::{DamagedFiles, DataLoss, RemainingFiles};
pub use membership::settings::DifferingSetting;
pub use reading::ranges::MAX_RANGE_READS;
pub use repair::integrity::{CompletePass, ScrubStatus};
pub use running::alarms::Alarms;
pub use running::pause_detector::PauseDetector;
pub use running::statistics::{
    FollowerStatistics, LogStatistics, MemtablesStatistics, NodeStatistics, RunningStatistics,
};
pub use settings::{
    HistoryDefaults, MemoryDefaults, ReplicaSettings, Restored, RestoredLog, RestoredState, RetentionConfig,
    ScrubConfig,
};
pub use state::mode::{Gate, Handshake, Mode, Outage};
pub use state::space::DiskStatistics;
pub use state::status::NO_LEADER_FOR_CHANGE;
pub use storage::history_cuts::ShortHistory;
pub use transfer::backups::{place_after_history, place_to_abandon};
pub use writing::backlog::Backlog;
pub use writing::throttle::{FlushRate, Throttle};
