//! How does one node turn requests and messages into a replicated store? As a deterministic state machine.
//!
//! ```text
//! event loop of the server (and of the simulator):
//!     for each queued input { replica.handle(now, input) }
//!     replica.poll(now, &mut outputs)         // one batch: propose, replicate, apply, answer
//!     carry out every output, in order
//! ```
//! There is no clock, randomness or I/O in this folder: time and a seed are arguments, and everything else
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
//! Imports lead only downwards, and parts in one group do not import each other. `server/src/layers/parts.rs`
//! tests that.
//! ```text
//! interface/   Replica: its start, inputs and outputs
//!
//! formed/      a node in a cluster: runs the parts below in their order
//!
//! repair/      wrong and damaged data
//!
//! transfer/    snapshots and backups
//!
//! reading/     reads, and the start of watches
//! storage/     flushes, cuts of the log, trims of history
//!
//! writing/     writes on their way into the log
//!
//! peers/       who founds, joins, leaves or leads the cluster
//!
//! shared/      consensus, store, members and mode, which all parts see
//!
//! types/       settings and outputs
//! ```

mod formed;
mod interface;
mod peers;
mod reading;
mod repair;
mod shared;
mod storage;
#[cfg(test)]
mod tests;
mod transfer;
mod types;
mod writing;

/// The items of [`crate::internal`].
pub mod unstable {
    pub use crate::replica::formed::alarms::Alarms;
    pub use crate::replica::formed::pause_detector::PauseDetector;
    pub use crate::replica::interface::{Found, Replica, Start};
    pub use crate::replica::peers::settings::DifferingSetting;
    pub use crate::replica::peers::standing::FOUNDING_WAIT;
    pub use crate::replica::peers::standing::loss::RemainingFiles;
    pub use crate::replica::reading::ranges::MAX_RANGE_READS;
    pub use crate::replica::shared::input::{Handled, Input, Patience, ReadOptions};
    pub use crate::replica::shared::mode::{Gate, Handshake, Mode, Outage};
    pub use crate::replica::shared::space::Measurement;
    pub use crate::replica::storage::history_cuts::ShortHistory;
    pub use crate::replica::transfer::backups::place_to_abandon;
    pub use crate::replica::types::carried::PartOutcome;
    pub use crate::replica::types::config::ReplicaSettings;
    pub use crate::replica::types::fence::Fence;
    pub use crate::replica::types::mend::{Lacking, MendJob, MendScope, Mended};
    pub use crate::replica::types::output::Output;
    pub use crate::replica::types::restart::Restart;
}

pub use formed::statistics::{
    FollowerStatistics, FormedStatistics, LogStatistics, MemtablesStatistics, NodeStatistics,
};
pub use peers::standing::loss::{DamagedFiles, DataLoss};
pub use repair::integrity::{CompletePass, ScrubStatus};
pub(crate) use shared::input::Input;
pub use shared::space::DiskStatistics;
pub use shared::status::NO_LEADER_FOR_CHANGE;
pub use shared::warnings::{Warning, WarningKind};
pub use transfer::backups::place_after_history;
pub use types::carried::{
    ForwardOutcome, Hop, LookupNumber, ReceivedState, SnapshotNumber, Token, WatchBegin,
};
pub use types::config::{
    HistoryDefaults, MemoryDefaults, ReplicaSettings, Restored, RestoredLog, RestoredState, RetentionConfig,
    ScrubConfig,
};
pub use types::damage_record::DamageRecord;
pub use types::log_event::{LogEvent, Trouble};
pub use types::origin::Origin;
pub(crate) use types::output::Output;
pub use types::quarantine::{Finding, Hashes, Quarantine};
pub use writing::backlog::Backlog;
pub use writing::throttle::{FlushRate, Throttle};
