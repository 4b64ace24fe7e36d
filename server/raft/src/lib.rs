//! The consensus core of raftkv: Raft as plain, deterministic code.
//!
//! One [`Raft`] is one group on one node. It does no I/O, reads no clock, starts no thread and awaits
//! nothing: events go in as calls that carry the time, and everything that must happen next comes out of
//! [`Raft::take_ready`] as one value. So whole clusters run in one thread under a seed, and each failure can
//! be replayed.
//!
//! # Protocol
//!
//! **Log.** The group agrees on a log of entries, each identified by its [`EntryId`]: term and index. Two
//! logs that hold the same id hold the same prefix (paper §5.3). All members hold the same bootstrap entry at
//! index 1, so each append has an entry before it to be checked against. The core keeps the terms of all
//! entries, and the newest entries; it requests older ones from the durable log by a [`Fetch`].
//!
//! **Elections.** A follower that hears from no leader for a time-out, drawn anew each time (paper §5.2),
//! first asks whether it could win (pre-vote, thesis 9.6). Voters that heard from a leader recently refuse,
//! and ignore real vote requests too (thesis 4.2.3); a leader that no quorum answers steps down
//! (check-quorum, thesis 6.2). These three are one feature and always on: each alone lets a partly connected
//! node lead, or depose leaders, forever. Delays are no reason for an election: a node counts neither the
//! time in which it did not run ([`Raft::overslept`]) nor the time that its disk takes for its vote, and the
//! time-out grows where live nodes are often late. A voter votes once in a term, for a log at least as
//! up-to-date as its own (paper §5.4.1). A follower requests pre-votes early if the connection to the leader's
//! process is reset, and after its own restart.
//!
//! **Replication.** The new leader appends a no-op, and finds the last entry that it shares with each
//! follower, by whole terms rather than single entries (end of paper §5.3). Then it pipelines appends within
//! a window. A follower truncates only entries that really conflict, and acknowledges only entries that are
//! durable.
//!
//! **Commitment.** An entry of the leader's own term is committed once a quorum has made it durable; older
//! entries are committed with it (paper §5.4.2). The leader writes to its own disk while its appends travel
//! (thesis 10.2.1), and counts itself only once that write is durable. So a leader whose disk stalls can
//! still commit. A node applies committed entries even if its own disk lags: they are on a quorum of disks,
//! and never change.
//!
//! **Reads.** ReadIndex (thesis 6.4): a leader with a commit in its term confirms its commit index by a round
//! of heartbeats that was sent after the read arrived; one round confirms all reads that gathered. Any node
//! may ask for an index, and serves the read from its own state. Its request counts like the answer to a
//! heartbeat, and a distant node asks the rest of the quorum itself, so a read takes one round trip at each node.
//!
//! **Snapshots.** The caller cuts its durable log after a snapshot of its own, and reports that
//! ([`Raft::compacted`]). A follower whose next entry is gone receives a snapshot instead (thesis 5.1): the
//! leader's core asks its caller for it ([`Ready::snapshots`]) and sends only heartbeats in the meantime. The
//! snapshot's bytes travel outside of the core. The receiver's core accepts or refuses each part
//! ([`Raft::snapshot_part`]), and the complete snapshot replaces log and state ([`Raft::install`],
//! [`Ready::install`]) as one step in the sequence of writes, acknowledged like entries.
//!
//! **Configurations** take effect when they are appended, and truncation rolls them back (thesis 4.1). Voters
//! change only by joint consensus (thesis 4.3): [`Raft::propose_change`] appends a configuration whose
//! quorums need both halves. Once that is committed, the present leader asks its caller for the entry that
//! leaves it ([`Ready::leave_joint`]). Only one change can be in progress, and none before the leader has a
//! commit in its term. Learners receive the log and do not vote; they may be promoted when they have caught
//! up ([`Raft::is_caught_up`], thesis 4.2.1). A leader that is no voter any more leads until that is
//! committed, transfers leadership, and no longer campaigns (thesis 4.2.2).
//!
//! **Transfer** of leadership (thesis 3.10): [`Raft::transfer`] stops proposals, brings the target up to
//! date, and makes it campaign at once. This campaign skips the pre-vote, and voters accept it although they
//! hear a leader.
//!
//! **Leader leases** (thesis 6.4.1), off by default: [`Raft::lease`] lets a leader serve reads without a
//! round, while voters have promised to elect no other node, within a configured limit of clock drift.
//! Nothing else depends on clocks.
//!
//! # Duties of the caller
//!
//! * Do each [`Install`] and [`Write`] in the order of its number, and report it by [`Raft::persisted`].
//!   Messages may be sent at once: the core itself holds back those that depend on a write ([`Ready`]).
//! * Apply [`Ready::committed`] in order, and report it by [`Raft::applied`]. Answer each [`Fetch`] and each
//!   [`SendSnapshot`]. Propose the configuration in [`Ready::leave_joint`].
//! * Call [`Raft::tick`] at [`Raft::next_deadline`].
//! * Stop the node when a write fails: the core can not repair a log that may or may not be on disk.
//!
//! # Example
//!
//! A group of one leads at once, and commits when its own disk is done:
//!
//! ```
//! use raftkv_raft::{
//!     Config, Configuration, EntryId, EntryKind, HardState, Index, NodeId, Proposal, Raft, Restored, Stamp,
//!     Term, Time,
//! };
//!
//! /// Carries out each `Ready` on a disk that is always in time. Returns the payloads applied.
//! fn work(raft: &mut Raft, now: Time) -> Vec<bytes::Bytes> {
//!     let mut applied = Vec::new();
//!     loop {
//!         let ready = raft.take_ready(now);
//!         if ready.is_empty() {
//!             return applied;
//!         }
//!         if let Some(write) = ready.write {
//!             raft.persisted(now, write.number);
//!         }
//!         if let Some(last) = ready.committed.last().map(|entry| entry.id.index) {
//!             applied.extend(ready.committed.into_iter().map(|entry| entry.payload));
//!             raft.applied(last);
//!         }
//!     }
//! }
//!
//! let founding = EntryId { term: Term(1), index: Index::FIRST };
//! let restored = Restored {
//!     hard_state: HardState { term: Term(1), vote: None, commit: founding.index },
//!     base: founding,
//!     configuration: Configuration::of_voters([NodeId(1)]),
//!     later_configurations: Vec::new(),
//!     term_runs: Vec::new(),
//!     last: founding,
//!     applied: founding.index,
//! };
//! let now = Time(0);
//! let mut raft = Raft::new(NodeId(1), Config::default(), restored, 42, now)?;
//!
//! raft.tick(now); // the deadline of a group of one has come at once
//! work(&mut raft, now);
//! let put = Proposal { kind: EntryKind::Command, stamp: Stamp::default(), payload: "hello".into() };
//! raft.propose(now, vec![put])?;
//! assert_eq!(work(&mut raft, now), ["hello"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Deliberately absent
//!
//! Single-server changes (joint consensus covers them), quiescence of idle groups, and forwarding of
//! proposals. The caller is responsible for the bytes of snapshots, the encoding of configurations, and the
//! list of removed members.
//!
//! # Files
//! ```text
//! raft.rs           the node: state shared by all roles, and the role
//! role/             follower, pre-candidate, candidate and leader
//! step.rs           received messages: the term check, and the dispatch to the role
//! shared.rs         state that every role needs: term, vote, log, timers
//! voting.rs         answers to vote requests
//! patience.rs       election time-out, longer where live nodes are often late
//! log/              terms, in-memory tail and durability of the log
//! outbox.rs         messages that wait for a durable write
//! apply.rs          committed entries for the state machine
//! progress/         replication state of one follower
//! quorum/           majorities of plain and joint configurations
//! read.rs           linearizable reads by ReadIndex
//! read/             pace of reads between distant nodes
//! lease.rs          reads by leader lease
//! change.rs         configuration changes
//! membership.rs     configurations in the log
//! transfer.rs       transfer of leadership
//! snapshot.rs       decisions about snapshots
//! restore.rs        state after a restart, and its checks
//! message.rs        messages between nodes
//! proposal.rs       proposals and their errors
//! ready.rs          the output: writes, messages, committed entries
//! inspect.rs        a leader's view of its peers
//! config.rs         settings
//! types.rs          term, index, entry, time
//! simulation.rs     hooks of the simulator
//! ```
#![forbid(unsafe_code)]

mod apply;
mod change;
mod config;
mod inspect;
pub mod internal;
mod lease;
mod log;
mod membership;
mod message;
mod outbox;
mod patience;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod progress;
mod proposal;
mod quorum;
mod raft;
mod read;
mod ready;
mod restore;
mod role;
mod shared;
pub mod simulation;
mod snapshot;
mod step;
mod transfer;
mod types;
mod voting;

pub use change::{ChangeChecks, ChangeError, ConfigurationChange};
pub use config::{Config, ConfigError};
pub use inspect::{PeerProgress, ProgressState};
pub use lease::{LeaderLease, LeaderLeases};
pub use membership::Configuration;
pub use message::{Campaign, Envelope, Message, ReadId, ReplicationSession, Round, Verdict};
pub use proposal::{Proposal, ProposeError, ReadError};
pub use raft::{Raft, RoleName};
pub use ready::{Fetch, FetchPurpose, Install, ReadOutcome, Ready, StepDown, Transition, Write, WriteNumber};
pub use restore::{RestoreError, Restored};
pub use snapshot::{SendSnapshot, SnapshotOffer, SnapshotVerdict};
pub use transfer::TransferError;
pub use types::{Entry, EntryId, EntryKind, HardState, Index, NodeId, Stamp, Term, Time};
