//! Does every node keep the invariants of Raft and of the store?
//!
//! The observer sees everything that the nodes write, send, apply and answer, and checks the invariants after
//! each event. It shares no code with the system under test: it keeps its own copy of each log and its own
//! model of the store (`raftkv_model`).
//!
//! The content of a node is known from the writes that it requests ([`NodeView`]). The content that would
//! survive a power failure is known from the completed syncs. All data is updated incrementally, so a check
//! never needs a scan.
//!
//! # Files
//! ```text
//! clusters.rs       one observer for each cluster
//! view.rs           the observer's copy of one node
//! elections.rs      terms, votes, leaders
//! logs.rs           logs and commitment
//! conduct/          what one process does with its inputs
//! durability.rs     files that must be synced
//! proposals.rs      entries of puts that have failed, or are repeated
//! members.rs        configurations
//! member_table.rs   public ids, URLs, reservations
//! rejoins.rs        replacements without an operator
//! messages.rs       consensus messages
//! confirmations.rs  quorums that confirm reads
//! answers.rs        answers to single-key operations
//! pages.rs          pages of listings
//! history.rs        pages of history, and diffs
//! archive.rs        pages of an archive
//! replay.rs         replay of another store
//! tenure.rs         transactions, leases, sessions
//! leases.rs         reads of leases
//! dates.rs          times and authors in answers
//! renewals.rs       renewals that are answered before the log has them
//! timekeeping.rs    the clocks of a run
//! watches.rs        watch events
//! sights.rs         what clients may see, and the state after a restart
//! states.rs         state in memory and on disk
//! recovered.rs      logs that continue another one
//! branches.rs       several histories of one cluster, after a rollback
//! ```

mod answers;
mod archive;
mod branches;
mod clusters;
mod conduct;
mod confirmations;
mod dates;
mod durability;
mod elections;
mod history;
mod leases;
mod logs;
mod member_table;
mod members;
mod messages;
mod pages;
mod proposals;
mod recovered;
mod rejoins;
mod renewals;
mod replay;
mod sights;
mod states;
mod tenure;
mod timekeeping;
mod view;
mod watches;

use std::collections::{BTreeSet, HashMap, HashSet};

use raftkv_log::membership::cluster_version_in;
use raftkv_model::Model;
use raftkv_raft::Index;
use raftkv_replica::{LogEvent, Output, Replica};

pub(crate) use answers::Invocation;
pub(crate) use archive::Archive;
pub(crate) use branches::Branches;
pub(crate) use clusters::{CopiedView, Inheritance, Observers};
pub(crate) use conduct::{Conduct, Verdict};
pub(crate) use durability::Needed;
pub(crate) use history::HistoryListing;
pub(crate) use member_table::MemberTableRequestSent;
pub(crate) use pages::Listing;
pub(crate) use raftkv_model::{Attempt, ProposalId};
pub(crate) use recovered::Recovery;
pub(crate) use sights::Sight;
pub(crate) use states::PastCheck;
pub(crate) use tenure::{Floor, is_outcome};
pub(crate) use timekeeping::Timekeeping;
pub(crate) use watches::WatchView;

use self::view::NodeView;
use super::queue::Micros;

/// Violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant: `I1` to `I30`, or `panic`.
    pub invariant: &'static str,
    /// Virtual time of the violation, in microseconds.
    pub at_us: Micros,
    /// Slot of the node at fault, if the violation concerns one node.
    pub node: Option<usize>,
    /// Expected and observed values.
    pub what: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let at = self.at_us;
        write!(f, "{} broken at {}.{:03}ms", self.invariant, at / 1000, at % 1000)?;
        if let Some(slot) = self.node {
            write!(f, " by node{}", slot + 1)?;
        }
        write!(f, ": {}", self.what)
    }
}

/// Entry that is present in at least one log.
#[derive(Clone)]
struct Undecided {
    entry: raftkv_raft::Entry,
    /// Virtual time at which the entry first appeared.
    since: Micros,
}

/// Observer of one cluster.
pub(crate) struct Observer {
    now: Micros,
    /// Views of all node identities, past and present. The view of a wiped node stays.
    views: Vec<NodeView>,
    /// Index of the view that belongs to the current identity of each slot.
    current: Vec<usize>,
    /// Views whose nodes were notified that they are the diverged replica.
    accused: BTreeSet<usize>,
    by_identity: HashMap<u64, usize>,
    /// Leader of each term (I1).
    leaders: HashMap<u64, usize>,
    /// Votes: (view, term) to candidate (I2).
    votes: HashMap<(usize, u64), u64>,
    /// Chained hash of each (index, term) that was ever in a log (I4).
    chains: HashMap<(u64, u64), u64>,
    /// Commands that are not committed yet, by chained hash.
    undecided: HashMap<u64, Undecided>,
    /// The one log (I7): chained hashes of all entries that a valid quorum committed, starting at index 1.
    decided: Vec<u64>,
    /// Cluster that the log belongs to.
    cluster: Option<u64>,
    /// The cluster that an operator has declared dead when this one was made, and those that it had superseded (R110).
    supersedes: Vec<u64>,
    /// Whether the log is a second history of its cluster, which an older copy has begun.
    is_fork: bool,
    /// The members whose older copies have begun such a history.
    forkers: Vec<u64>,
    /// Set once a copy may have cost committed entries. The observer then watches no machine.
    pub(crate) branches: Option<Branches>,
    /// The recoveries and restores that the log has passed through.
    leaps: Vec<recovered::Leap>,
    /// Content of the committed entries.
    decided_entries: Vec<Undecided>,
    /// Terms of the committed entries, and the configurations among them.
    decided_terms: Vec<u64>,
    decided_configurations: Vec<(u64, std::sync::Arc<raftkv_raft::Configuration>)>,
    /// Term in which each entry was committed: never falls.
    decided_in: Vec<u64>,
    /// Match index that each leader knew of each peer: (leader, peer) to term and match (I9).
    matches: HashMap<(usize, u64), (u64, u64)>,
    /// State hash for each applied index (I7).
    state_hashes: HashMap<u64, u64>,
    /// Highest index that each peer acknowledged to each leader, with its term: (peer, leader).
    acknowledged: HashMap<(usize, u64), (u64, u64)>,
    /// Entries that each peer has refused: (peer, leader, term, index).
    refused: BTreeSet<(usize, u64, u64, u64)>,
    model: Model,
    member_tables: member_table::MemberTables,
    /// For each view, the rounds of the last two terms in which it has led.
    rounds: HashMap<usize, [messages::Rounds; 2]>,
    rejoins: rejoins::Rejoins,
    confirmations: confirmations::Confirmations,
    /// Highest revision up to which history was discarded for lack of space, or by a trim whose entry a
    /// recovery has lost. A node may report this, whatever the cluster agreed to keep.
    past_given_up: u64,
    /// Attempts that were reported as failed. They must never have an effect (I18).
    failed_attempts: HashSet<Attempt>,
    /// The last entry that was made of each attempt.
    proposals: HashMap<Attempt, raftkv_raft::EntryId>,
    /// For each slot, the first log segment on which its process relies.
    first_segments: HashMap<usize, String>,
    /// Highest revision that a completed operation has shown.
    shown_revision: u64,
    /// Index of the last entry whose outcome a client has received.
    shown_index: u64,
    /// Copies of the proposals of tenants.
    copies: HashMap<ProposalId, tenure::Copies>,
    /// The authors of the writes of clients and tenants.
    authors: HashMap<ProposalId, Option<raftkv_protocol::Author>>,
    renewals: renewals::Renewals,
    timekeeping: Timekeeping,
    /// Term and revision of the last trim of history.
    trim: Option<(raftkv_raft::Term, raftkv_protocol::Revision)>,
    /// Whether the last committed command was anything but a trim of history.
    is_write_decided: bool,
    limits: AppendLimits,
    elections: u64,
    /// Time of the last commit, and the longest time between two.
    pub(crate) committed_at: Option<Micros>,
    longest_gap_us: Micros,
    violations: Vec<Violation>,
    only_invariant: Option<String>,
}

/// Limits of one append in the plan (I19).
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendLimits {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

impl Observer {
    pub(crate) fn new(nodes: usize, limits: AppendLimits, timekeeping: Timekeeping) -> Observer {
        Observer {
            now: 0,
            views: Vec::new(),
            current: vec![clusters::UNWATCHED; nodes],
            accused: BTreeSet::new(),
            by_identity: HashMap::new(),
            leaders: HashMap::new(),
            votes: HashMap::new(),
            chains: HashMap::new(),
            undecided: HashMap::new(),
            decided: Vec::new(),
            cluster: None,
            supersedes: Vec::new(),
            is_fork: false,
            forkers: Vec::new(),
            branches: None,
            leaps: Vec::new(),
            decided_entries: Vec::new(),
            decided_terms: Vec::new(),
            decided_configurations: Vec::new(),
            decided_in: Vec::new(),
            matches: HashMap::new(),
            state_hashes: HashMap::new(),
            acknowledged: HashMap::new(),
            refused: BTreeSet::new(),
            model: Model::new(cluster_version_in),
            member_tables: member_table::MemberTables::default(),
            rounds: HashMap::new(),
            rejoins: rejoins::Rejoins::default(),
            confirmations: confirmations::Confirmations::default(),
            past_given_up: 0,
            failed_attempts: HashSet::new(),
            proposals: HashMap::new(),
            first_segments: HashMap::new(),
            shown_revision: 1,
            shown_index: 0,
            copies: HashMap::new(),
            authors: HashMap::new(),
            renewals: renewals::Renewals::default(),
            timekeeping,
            trim: None,
            is_write_decided: false,
            limits,
            elections: 0,
            committed_at: None,
            longest_gap_us: 0,
            violations: Vec::new(),
            only_invariant: None,
        }
    }

    pub(crate) fn set_now(&mut self, now: Micros) {
        self.now = now;
    }

    /// Limits the reports to one invariant, and to panics.
    pub(crate) fn reporting_only(self, only_invariant: Option<String>) -> Observer {
        Observer {
            only_invariant,
            ..self
        }
    }

    /// Returns all violations so far. A run stops at the first one.
    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the number of elections won.
    pub(crate) fn elections(&self) -> u64 {
        self.elections
    }

    /// Returns the longest time between two commits.
    pub(crate) fn longest_gap_us(&self) -> Micros {
        self.longest_gap_us
    }

    /// Returns the number of committed entries.
    pub(crate) fn decided_entries(&self) -> u64 {
        self.decided.len() as u64
    }

    /// Returns the end of the committed log, if the node in this slot has a log. Otherwise it may still enter another cluster.
    pub(crate) fn committed_for(&self, slot: usize) -> Option<Floor> {
        self.is_initialized(slot).then(|| Floor {
            index: self.decided.len() as u64,
            revision: self.model.revision(),
        })
    }

    /// Records the result of a check of a process.
    pub(crate) fn judge(&mut self, slot: usize, verdict: Verdict) {
        if let Err((invariant, what)) = verdict {
            self.violate(invariant, Some(slot), what);
        }
    }

    /// Returns whether the node in this slot has a durable log.
    pub(crate) fn is_initialized(&self, slot: usize) -> bool {
        self.views
            .get(self.current[slot])
            .is_some_and(NodeView::is_initialized)
    }

    /// Records a violation.
    pub(crate) fn violate(&mut self, invariant: &'static str, node: Option<usize>, what: String) {
        if self.only_invariant.as_ref().is_some_and(|only| only != invariant) && invariant != "panic" {
            return;
        }
        if self.branches.is_some() && !branches::STILL_CHECKED.contains(&invariant) {
            return;
        }
        self.violations.push(Violation {
            invariant,
            at_us: self.now,
            node,
            what,
        });
    }

    fn violate_at(&mut self, invariant: &'static str, view: usize, what: String) {
        self.violate(invariant, Some(self.views[view].slot), what);
    }

    /// Records that the node in this slot was notified that it is the diverged replica. The report it then
    /// makes is no violation.
    pub(crate) fn accused(&mut self, slot: usize) {
        self.accused.insert(self.current[slot]);
    }

    /// Returns whether any node was notified that it diverged.
    pub(crate) fn has_accused(&self) -> bool {
        !self.accused.is_empty()
    }

    /// Returns whether the node in this slot was notified that it diverged.
    pub(crate) fn is_accused(&self, slot: usize) -> bool {
        self.accused.contains(&self.current[slot])
    }

    /// Checks the decisions of a poll, before any of its effects is carried out.
    pub(crate) fn polled(&mut self, slot: usize, node: &Replica, outputs: &[Output]) {
        if !self.is_watched(slot) {
            return;
        }
        let view = self.current[slot];
        let governing = self.views[view].configuration();
        self.views[view].governing = governing;
        let mut trimmed = 0;
        for effect in outputs {
            match effect {
                Output::Write(write) => self.write_asked(view, write),
                Output::FlushMemtable { immutable, .. } => {
                    self.check_flush(view, immutable.checkpoint().applied.index.get())
                }
                Output::Install { install, .. } => {
                    self.install_asked(view, install);
                    self.note_new_state(view);
                }
                Output::CreateLog { .. } => self.note_new_state(view),
                Output::TrimHistory { oldest_kept } => trimmed = trimmed.max(oldest_kept.0),
                Output::LogEvent(LogEvent::Transition(raftkv_raft::Transition::Elected { term, .. })) => {
                    self.elected(view, term.0);
                }
                // Disks return the data that was written, and correct replicas compute equal states. A node
                // that reports a difference is therefore wrong, unless one of the two has begun a history of its own.
                Output::LogEvent(LogEvent::StatesDiffer { peer, .. })
                    if self.is_fork || self.forkers.contains(&peer.0) => {}
                Output::LogEvent(
                    log_event @ (LogEvent::StatesDiffer { .. } | LogEvent::Quarantined { .. }),
                ) if !self.accused.contains(&view) => {
                    self.violate_at("I7", view, format!("{log_event:?}"));
                }
                _ => {}
            }
        }
        self.check_state(view, node);
        let agreed = self.oldest_kept_anywhere().max(1);
        if trimmed > agreed {
            let what = format!("deletes its history before {trimmed}, the cluster agreed on {agreed}");
            self.violate_at("I35", view, what);
        }
    }

    /// A node applies committed entries, even if its own log does not hold them durably yet. Its LSM store
    /// must not contain them: a restart would find a state that is ahead of the log (I11).
    fn check_flush(&mut self, view: usize, through: u64) {
        let durable = self.views[view].durable.len() as u64;
        if through > durable {
            let what =
                format!("flushes the state as of {through}, but its log is durable only up to {durable}");
            self.violate_at("I11", view, what);
        }
    }

    /// Checks a fetched state up to `last` that is about to become the current one.
    pub(crate) fn state_fetched(&mut self, slot: usize, last: u64) {
        if !self.is_watched(slot) {
            return;
        }
        let view = self.current[slot];
        self.check_flush(view, last);
        let applied = self.views[view].applied;
        if last < applied {
            self.violate_at(
                "I36",
                view,
                format!("fetched the state as of {last}, and had applied {applied}"),
            );
        }
    }

    /// Records that a fetched state is in use.
    pub(crate) fn state_switched(&mut self, slot: usize) {
        if self.is_watched(slot) {
            self.note_new_state(self.current[slot]);
        }
    }

    fn check_state(&mut self, view: usize, node: &Replica) {
        let applied = node.store().and_then(raftkv_store::Store::applied);
        self.views[view].users_applied = applied.map_or(0, Index::get);
        let Some(raft) = node.raft() else { return };
        self.check_term(view, raft);
        self.check_own_log(view, raft);
        self.check_commit(view, raft);
        self.check_changes(view);
        self.check_progress(view, raft);
        self.note_learners_heard(view, raft);
        if let Some(store) = node.store().filter(|_| !node.is_state_damaged()) {
            self.check_applied(view, store);
        }
    }

    fn check_applied(&mut self, view: usize, store: &raftkv_store::Store) {
        let applied = store.applied().map_or(0, Index::get);
        let (before, commit) = (self.views[view].applied, self.views[view].commit);
        if applied == before {
            return;
        }
        self.views[view].applied = applied;
        if applied < before {
            self.violate_at("I8", view, format!("applied fell from {before} to {applied}"));
        }
        if applied > commit {
            self.violate_at(
                "I9",
                view,
                format!("applied {applied} is above its commit {commit}"),
            );
        }
        let hash = store.state_hash();
        let first = *self.state_hashes.entry(applied).or_insert(hash);
        if first != hash {
            let what = format!("two state hashes at index {applied}: {first:016x} and {hash:016x}");
            self.violate_at("I7", view, what);
        }
        let revision = store.revision().0;
        let expected = self.model.revision_at_index(applied);
        if expected != Some(revision) {
            let what = format!("revision {revision} at index {applied}, the model has {expected:?}");
            self.violate_at("I7", view, what);
        }
    }
}
