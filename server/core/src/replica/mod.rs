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
//! # Bootstrap and membership
//! ```text
//! Bootstrapping ─(all listed peers agree, this node has the smallest name)─► Creating ─(LogCreated)─► Formed
//!    ├──────(Bootstrap: bootstrap entry of a member, which lists this node)─────►┤
//!    └──────(Admit: admission to a running cluster, after a join request)───────►┘
//! ```
//! ```text
//! message           from -> to                 when                                  reply
//! Introduce         new node -> --peers        every 200 ms until it has a log       Introduce, Bootstrap or Admit
//! Bootstrap         bootstrapping node -> all  once the bootstrap entry is durable   none: creates its log
//! JoinRequest       new node -> member         every 200 ms with --join              Introduce, Bootstrap or Admit
//! JoinRequest       member -> leader           relays a join request                 Admit, to the new node
//! Admit             leader -> new node         its configuration entry is committed  none: creates its log
//! Present           member -> members          address and incarnation, every 2 s    MembershipStatus
//! MembershipStatus  member -> member           welcome, duplicate or removed         none
//! Room              member -> members          state of the disk, every 2 s          none
//! Version           new node -> any            before Introduce and JoinRequest      none
//! Version           member -> members          before the version is raised          Version
//! ```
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
//!
//! # Files
//! ```text
//! node.rs            the node: its phases, and acceptance of requests
//! config.rs          settings and restored state
//! event.rs           events and effects
//! attention.rs       time in which the process did not run
//! formed.rs          a node that belongs to a cluster: its parts, and the order in which they run
//! core.rs            what the parts share
//! formed/requests.rs which part serves a request
//! outbox.rs          effects of the current batch, tickets of pending requests
//! formed/apply.rs    carries out a `Ready` of the consensus core
//! translate.rs       consensus messages to and from the wire format
//!
//! Bootstrap and membership
//! bootstrapping.rs   a node without a log
//! bootstrapping/elsewhere.rs  a cluster that lives on without the listed peers
//! bootstrap.rs       the bootstrap entry
//! peers/meeting.rs   contacts with nodes outside of the cluster
//! peers/claims.rs    a second cluster that was created by mistake
//! restoring.rs       one cluster from nodes that were restored separately
//! peers/joining.rs   join requests and admission
//! peers/rejoins.rs   replacement of a member that has lost its log
//! bootstrapping/rejoining.rs  the request of its node
//! rejoin.rs          the progress of that node
//! new_nodes.rs       cluster versions of nodes without a log
//! peers/raising.rs   requests to raise the cluster version
//! members.rs         configurations in the log
//! peers/changes.rs   membership requests
//! peers/change_steps.rs  the configuration that each request leads to
//! peers/follow_ups.rs  automatic membership changes
//! peers/presence.rs  addresses and incarnations of the members
//! reachability.rs    members that cannot reach this node
//! peers/handing_over.rs  planned transfers of leadership
//! releasing.rs       the end of the hold after an import, when enough members have the data
//! peers/relief.rs    transfers of leadership because of disk trouble
//!
//! Requests
//! starting.rs        requests that wait for the replay of the log, or for the present users
//! writes.rs          pending and proposed writes
//! forwarding.rs      writes forwarded to the leader
//! writes/admission.rs  whose write enters the log next, and whose is refused
//! writes/window.rs   the work in the log, and how much of it is allowed
//! backlog.rs         committed entries that wait to be applied: reports to the leader, and health
//! waits.rs           work that makes no progress, for which a leader gives way
//! writes/proposals.rs  log entries for a batch of writes
//! writes/surveys.rs  scans of long ranges before a write
//! throttle.rs        writes delayed during a flush
//! reads.rs           linearizable reads, and readiness
//! consistency.rs     consistency levels of reads
//! ranges.rs          range reads in pages
//! ranges/requests.rs  checks of requests for pages
//! page_read.rs       the request for one page
//! history_read.rs    the request for one page of history, and its answer
//! kept_states.rs     snapshot views kept between pages
//! lookups.rs         lookups in the LSM store
//! lookups/several.rs  reads of several keys at one revision
//! watches.rs         the start of a watch
//! backups.rs         snapshots that clients read
//! archiving.rs       pages of changes for an archiver, and the lag of its archive
//! expiry.rs          timeouts of pending requests
//! log_clock.rs       log time, the clock for leases and expiring keys
//!
//! Storage
//! flushes.rs         the flush cycle: freeze, sync, flush, cut the log, trim history
//! idle.rs            the memory that an idle node returns
//! commit_writes.rs   the commit index, stored without entries
//! history_age.rs     history trimmed because of its age
//! history_limits.rs  how much history the leader keeps
//! last_trim.rs       the flush after a trim up to the current revision
//! giving_up.rs       damaged history and damaged log that the state does not need
//! space.rs           puts refused before the disk is full
//! sending.rs         snapshots sent to lagging followers
//! receiving.rs       a snapshot that is being received
//! shortage.rs        the wait for disk space after a snapshot that did not fit
//! state_repair.rs    a damaged state, fetched again from another member
//!
//! Integrity, in integrity/
//! divergence.rs      comparison of state hashes
//! quarantine.rs      the report of a diverged replica
//! scrub.rs           comparison of stored records
//! requests.rs        scrub requests of operators
//! cold_files.rs      verification of immutable files
//!
//! Operators
//! status.rs          status, response headers, refusals
//! statistics.rs      statistics for monitoring
//! warnings.rs        dangers to the data, for status and alerts
//! log_event.rs       log events
//! planted.rs         names of the planted bugs
//! ```

mod archiving;
mod attention;
mod backlog;
mod backups;
mod bootstrap;
mod bootstrapping;
mod commit_writes;
mod config;
mod consistency;
mod core;
mod event;
mod expiry;
mod flushes;
mod formed;
mod forwarding;
mod giving_up;
mod history_age;
mod history_limits;
mod history_read;
mod idle;
mod integrity;
mod kept_states;
mod last_trim;
mod log_clock;
mod log_event;
mod lookups;
mod members;
mod new_nodes;
mod node;
mod outbox;
mod page_read;
mod peers;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod ranges;
mod reachability;
mod reads;
mod receiving;
mod rejoin;
mod releasing;
mod restoring;
mod sending;
mod shortage;
mod space;
mod starting;
mod state_repair;
mod statistics;
mod status;
#[cfg(test)]
mod tests;
mod throttle;
mod translate;
mod waits;
mod warnings;
mod watches;
mod writes;

pub use backlog::Backlog;
pub use backups::place_after_history;
pub use config::{NodeConfig, Restored, RestoredLog, RestoredState, RetentionConfig};
pub use event::{
    Effect, Event, ForwardOutcome, Hop, LookupNumber, PartTaken, ReceivedState, SnapshotNumber, Token,
};
pub use history_limits::HistoryDefaults;
pub use idle::MemoryDefaults;
pub use integrity::{CompletePass, Finding, Hashes, Quarantine, ScrubConfig, ScrubStatus};
pub use log_event::{LogEvent, Trouble};
pub use node::Node;
#[cfg(any(test, feature = "simulation"))]
pub use planted::MUTANTS;
pub use rejoin::{DamagedFiles, DataLoss};
pub use restoring::Origin;
pub use state_repair::DamageRecord;
pub use statistics::{
    DiskStatistics, FollowerStatistics, FormedStatistics, LogStatistics, MemtablesStatistics, NodeStatistics,
};
pub use status::NO_LEADER_FOR_CHANGE;
pub use throttle::{FlushRate, Throttle};
pub use warnings::{Warning, WarningKind};
pub use watches::WatchBegin;
