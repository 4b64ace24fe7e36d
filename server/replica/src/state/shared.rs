//! State that the parts of a node in a cluster share: consensus, the store, the members, log time, and
//! the settings.
//!
//! A part keeps all other state to itself. If several parts need a fact, it is here, or a part returns it to
//! `running.rs`, which passes it on.

use std::time::Duration;

use raftkv_protocol::{
    Address, CheckedCommand, GroupId, MemberId, NodeId, PeerMessage, RaftBody, RaftMessage,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{
    self as raft, EntryId, EntryKind, Index, Proposal, ProposeError, Raft, RestoreError, RoleName, Stamp,
    Time,
};
use raftkv_store::{PageNumber, Store, StoreNumber};

use super::log_clock::LogClock;
use super::members::{Members, contradiction, may_grow};
use super::outbox::Outbox;
use super::participation::Participation;
use super::promises::Promises;
use super::space::Space;
use super::waits::Waits;
use crate::settings::ReplicaSettings;
use crate::{Output, Quarantine, ReceivedState, Restored, RestoredState, SnapshotNumber};

/// Shared state of a node that belongs to a cluster.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) config: ReplicaSettings,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    /// Number of the store; a received snapshot brings a new one.
    pub(crate) store_number: StoreNumber,
    pub(crate) members: Members,
    /// Public id from this node's admission, which its log shows only later.
    pub(crate) admitted_as: Option<MemberId>,
    pub(crate) participation: Participation,
    pub(crate) clock: LogClock,
    pub(crate) promises: Promises,
    pub(crate) space: Space,
    pub(crate) waits: Waits,
    /// Whether the store is unusable, until `state.rs` has replaced it.
    pub(crate) is_damaged: bool,
    /// Finding that made this replica stop serving, if it has diverged.
    pub(crate) quarantine: Option<Quarantine>,
    /// Latest time for which it is proven that the store contains everything acknowledged before.
    pub(crate) fresh_as_of: Option<Time>,
    /// Time at which this process began to be a member.
    pub(crate) started_at: Time,
    /// Arrival of the last report of an archiver, and the lag of its archive then.
    pub(crate) archive_report: Option<(Time, Duration)>,
    next_page: PageNumber,
    next_snapshot: SnapshotNumber,
    /// Set by the part that finds that this node must not serve, until all parts have ended their requests.
    pub(crate) ending: Option<Ending>,
}

/// Reason to end pending requests.
#[derive(Debug)]
pub(crate) enum Ending {
    /// This replica has diverged: results that it has computed already are unreliable too.
    Diverged { explanation: String },
    /// This node does not participate in its cluster at present.
    SetAside { reason: String },
}

impl SharedState {
    /// Creates the state from a log and an LSM store that were recovered or created just now.
    pub(crate) fn new(
        config: ReplicaSettings,
        restored: Restored,
        seed: u64,
        now: Time,
    ) -> Result<SharedState, RestoreError> {
        let mut members = Members::of(&restored)?;
        let committed = restored.committed();
        let Restored {
            log,
            store: store_number,
            state,
            quarantine,
        } = restored;
        let mut configurations = members.configurations();
        members.shrink_before(committed);
        let later = configurations.partition_point(|(index, _)| *index <= log.base.index);
        let later_configurations = configurations.split_off(later);
        // A fetched state can lack the configuration as of this log's base. A later committed one serves as well,
        // because no truncation goes back before it.
        let later = later_configurations
            .first()
            .filter(|(index, _)| *index <= committed);
        let Some((_, configuration)) = configurations.pop().or_else(|| later.cloned()) else {
            return Err(contradiction(format!(
                "the configuration as of the log's base {} is missing",
                log.base
            )));
        };
        let mut store = restored_store(&config, &members, log.base.index, state);
        store.set_flexible_budget(config.memory_defaults.memtables);
        let to_raft = raft::Restored {
            hard_state: log.hard_state,
            base: log.base,
            configuration,
            later_configurations,
            term_runs: log.term_runs,
            last: log.last,
            applied: store.applied().unwrap_or(log.base.index),
        };
        let id = raft::NodeId(config.introduction.identity.0);
        let clock = LogClock::restored(store.log_time_us(), log.log_times, now);
        planted!("quarantine_forgotten_at_restart" => let quarantine = None);
        Ok(SharedState {
            // The seed serves as incarnation: it is random, so no two processes share it.
            participation: Participation::new(seed, &config.introduction, members.current(), now),
            raft: Raft::new(id, config.raft.clone(), to_raft, seed, now)?,
            store,
            store_number,
            members,
            admitted_as: None,
            clock,
            promises: Promises::default(),
            space: Space::new(config.retention.reserve_bytes),
            waits: Waits::new(config.raft.election_timeout),
            is_damaged: false,
            quarantine,
            fresh_as_of: None,
            started_at: now,
            archive_report: None,
            next_page: PageNumber(1),
            // A receiver that has outlived this node's former process must not take a new snapshot for the
            // rest of an old one.
            next_snapshot: SnapshotNumber(fastrand::Rng::with_seed(seed).u64(..)),
            ending: None,
            config,
        })
    }

    /// Last applied entry.
    pub(crate) fn applied(&self) -> Index {
        self.store
            .applied()
            .expect("a node's store starts after the bootstrap entry")
    }

    /// Returns whether the log ends at a cluster version that is only replayed.
    pub(crate) fn needs_raise(&self) -> bool {
        self.members.version() < self.config.lowest_serving_version
    }

    /// Returns whether `member` has responded within the last election time-out.
    pub(crate) fn is_alive(&self, now: Time, member: NodeId) -> bool {
        let heard = self.last_response(now, member);
        heard.is_some_and(|heard| now.since(heard) < self.config.raft.election_timeout)
    }

    /// The time at which `member` has last responded to this leader. For this node itself, that is `now`.
    pub(crate) fn last_response(&self, now: Time, member: NodeId) -> Option<Time> {
        match member == self.config.introduction.identity {
            true => Some(now),
            false => self.raft.progress(raft::NodeId(member.0))?.last_heard,
        }
    }

    /// Returns whether this node leads and there are other voters.
    pub(crate) fn could_hand_over(&self) -> bool {
        self.raft.role() == RoleName::Leader && self.raft.configuration().voters.len() > 1
    }

    /// Returns whether this cluster has never had a second member and was neither recovered nor restored. A node that joins
    /// later begins with the same first entry, which names only the founder, so that one member must be this node.
    pub(crate) fn is_bootstrapped_alone(&self) -> bool {
        let current = self.members.current();
        may_grow(self.members.bootstrap_payload().as_ref())
            && current.everyone().count() == 1
            && current.removed.is_empty()
            && (self.is_member(self.config.introduction.identity) || mutant("joiner_acts_as_the_founder"))
    }

    pub(crate) fn is_member(&self, identity: NodeId) -> bool {
        self.members.current().member(raft::NodeId(identity.0)).is_some()
    }

    /// Returns whether an identity has been neither admitted nor removed. Each is admitted only once (R63).
    pub(crate) fn is_new(&self, identity: NodeId) -> bool {
        !self.is_member(identity) && !self.members.current().was_removed(identity)
    }

    /// Returns whether the log ends before the admission of this node. Its configuration is then one of the past.
    pub(crate) fn lacks_own_admission(&self) -> bool {
        self.is_new(self.config.introduction.identity) && !mutant("new_member_acts_on_a_former_list")
    }

    /// Address of a node: preferably as announced by itself, then as configured, then as learned indirectly. The members of an
    /// admission are among the last, and replace those of a log that ends earlier.
    pub(crate) fn address_of(&self, node: raft::NodeId) -> Option<&Address> {
        let identity = NodeId(node.0);
        let is_current = |_: &&Address| self.admitted_as.is_none() || !self.lacks_own_admission();
        let itself = self.participation.address(identity);
        itself
            .or_else(|| self.members.address(node).filter(is_current))
            .or_else(|| self.participation.learned_addresses.get(&identity))
    }

    /// Uses the content of a received snapshot.
    pub(crate) fn replace_state(&mut self, members: Members, received: ReceivedState) {
        self.store = Store::over_base(&received.checkpoint, received.tables, self.config.store);
        self.store_number = received.store;
        self.members = members;
        self.store
            .set_flexible_budget(self.config.memory_defaults.memtables);
    }

    /// Maximum age of the store: it contains everything that was acknowledged earlier. `None`: unproven.
    pub(crate) fn state_age(&self, now: Time) -> Option<Duration> {
        self.fresh_as_of.map(|asked| now.since(asked))
    }

    /// Returns a number for a page to read.
    pub(crate) fn next_page(&mut self) -> PageNumber {
        let number = self.next_page;
        self.next_page = PageNumber(number.0 + 1);
        number
    }

    /// Returns a number for a new snapshot.
    pub(crate) fn next_snapshot(&mut self) -> SnapshotNumber {
        let number = self.next_snapshot;
        self.next_snapshot = SnapshotNumber(number.0.wrapping_add(1));
        number
    }

    /// Address of the leader, if one is known.
    pub(crate) fn leader_address(&self) -> Option<&Address> {
        self.address_of(self.raft.leader()?)
    }

    /// Sends a message that does not come from the core, in the same envelope. Large messages use a
    /// connection of their own.
    pub(crate) fn send_beside_the_core(
        &self,
        to: raft::NodeId,
        term: raft::Term,
        body: RaftBody,
        out: &mut Outbox,
    ) {
        if !self.raft.is_term_durable() {
            // The message would show a term that a crash may take back (R5). Every message sent here is
            // repeated by its protocol.
            mark("message beside the core dropped, its term is not durable");
            return;
        }
        // A joining node also answers members that no configuration in its own log lists yet.
        let Some(address) = self.address_of(to) else {
            return;
        };
        let is_bulk = matches!(body, RaftBody::SnapshotPart { .. });
        let message = PeerMessage::Raft(RaftMessage {
            cluster: self.members.current().cluster,
            group: GroupId(0),
            from: self.config.introduction.identity,
            to: NodeId(to.0),
            term: term.0,
            body,
        });
        let to = address.clone();
        out.push(match is_bulk {
            true => Output::SendBulk { to, message },
            false => Output::Send { to, message },
        });
    }

    /// Proposes a command of the leader itself.
    ///
    /// # Errors
    /// Those of [`SharedState::propose`], also if the cluster version lacks the command. Nothing was proposed.
    pub(crate) fn propose_own(&mut self, now: Time, command: &CheckedCommand) -> Result<(), ProposeError> {
        if command.cluster_version() > self.members.version() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let proposal = self.own(now, command);
        self.propose(now, vec![proposal]).map(drop)
    }

    /// Appends entries after the promises that precede them (R106), and returns the first one.
    ///
    /// # Errors
    /// Those of the core, or `NotLeader` before the leader has raised an old cluster version (R173). None of these entries was proposed.
    pub(crate) fn propose(&mut self, now: Time, proposals: Vec<Proposal>) -> Result<EntryId, ProposeError> {
        if self.needs_raise() && !mutant("entries_precede_the_raise") {
            return Err(ProposeError::NotLeader { leader: None });
        }
        planted!("entries_overtake_promises" => return self.raft.propose(now, proposals));
        self.propose_promises(now)?;
        self.raft.propose(now, proposals)
    }

    pub(crate) fn own(&mut self, now: Time, command: &CheckedCommand) -> Proposal {
        Proposal {
            kind: EntryKind::Command,
            stamp: self.stamp(now),
            payload: command.encoded().clone(),
        }
    }

    pub(crate) fn stamp(&mut self, now: Time) -> Stamp {
        Stamp {
            log_time_us: self.clock.stamp_us(now),
            ..Stamp::default()
        }
    }
}

/// The store over the flushed state, or an empty store that starts after the bootstrap entry.
fn restored_store(
    config: &ReplicaSettings,
    members: &Members,
    base: Index,
    state: Option<RestoredState>,
) -> Store {
    match state {
        None => Store::at_version(base.next(), config.store, members.version_as_of(base)),
        Some(state) => Store::over_base(&state.checkpoint, state.tables, config.store),
    }
}
