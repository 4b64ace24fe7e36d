//! A node that belongs to a cluster: a list of parts, and the order in which they run.
//!
//! Each part owns its state. It sees the shared core (`state/shared.rs`), and no other part: what another part needs is
//! an argument or a result, and this module passes it on. The parts have the same methods, as far as they need
//! them:
//!
//! ```text
//! take_request   accepts a request of a client
//! poll           ends what has timed out, repeats messages
//! propose        adds entries to the next log write
//! submit         starts work on disk
//! next_deadline  latest time of the next poll
//! ```
//! `RunningNode::act` runs the parts in this order:
//! 1. **`poll` of each part**, so that nothing that has timed out is proposed or served any more. The peers are
//!    first, because they decide whether this node participates. Integrity is last: if it finds that this
//!    replica has diverged, the requests of all parts end.
//! 2. **Freeze** the memtable, if it is due. Otherwise it would grow by a whole batch of entries while writes
//!    wait for the last flush.
//! 3. **`propose` and apply** until the consensus core has nothing more to do. Proposals come before each look at
//!    the core, so that one log write carries everything that is due.
//! 4. **Serve reads**, which the applied entries may have completed. Not earlier, because step 3 also installs a
//!    received snapshot, from which this node reads already.
//! 5. **`submit` of each part**: disks work while the node waits for the next event.
//!
//! ```text
//! requests.rs        which part serves a request
//! starting.rs        requests that wait for the replay of the log, or for the present users
//! disk_state.rs      what a node does when its disk is low or full
//! gatekeeper.rs      a node that cannot follow its cluster sends its clients away
//! apply.rs           carries out a `Ready` of the consensus core
//! repairing.rs       the start and the end of a repair
//! pause_detector.rs  time in which the process did not run
//! status.rs          readiness; statistics.rs and alarms.rs are for monitoring
//! invariants.rs      what holds after each poll
//! ```

pub(super) mod alarms;
mod apply;
mod disk_state;
mod gatekeeper;
mod invariants;
pub(super) mod pause_detector;
mod repairing;
mod requests;
mod settings;
mod starting;
pub(super) mod statistics;
mod status;

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_log::Extent;
use raftkv_protocol::{
    Address, ErrorCode, GroupId, NodeId, NodeMessage, PeerMessage, RaftMessage, Response, Sites,
};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, Entry, RestoreError, Time};
use raftkv_store::history::HistoryStatistics;
use raftkv_store::{MemtableNumber, StoreNumber};

use self::disk_state::DiskState;
use self::gatekeeper::Following;
use self::pause_detector::PauseDetector;
use self::starting::{Starting, own_purpose};
use super::reading::lookups::Lookups;
use super::reading::ranges::Ranges;
use super::repair::discarding::Discarding;
use super::repair::integrity::Integrity;
use super::storage::appends::Appends;
use super::storage::commit_writes::CommitWrites;
use super::storage::flushes::FlushCycle;
use super::storage::former_files::FormerFiles;
use super::storage::idle::Idle;
use super::transfer::backups::Backups;
use super::transfer::receiving::{NewState, Receiving};
use super::transfer::sending::Sendings;
use super::writing::backlog::{Backlog, Delays};
use super::writing::forwarding::{Forwarded, Forwards};
use super::{LogEvent, Origin, Restored, RunningStatistics, ScrubStatus, Warning};
use crate::io::input::Handled;
use crate::io::restart::Restart;
use crate::markers::damage_record::Finding;
use crate::membership::hold_release::HoldRelease;
use crate::membership::reachability::Reachability;
use crate::membership::{ForLeader, Peers};
use crate::reading::queue::Reads;
use crate::repair::state::StateRepair;
use crate::settings::ReplicaSettings;
use crate::state::mode::Gate;
use crate::state::outbox::{Asked, Outbox};
use crate::state::shared::SharedState;
use crate::state::translate;
use crate::state::waits::Work;
use crate::writing::queue::Writes;
use crate::{Input, Output};

/// A node that belongs to a cluster.
#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) shared: SharedState,
    pub(super) starting: Starting,
    pub(super) repair: StateRepair,
    pub(super) reachability: Reachability,
    appends: Appends,
    commit_writes: CommitWrites,
    peers: Peers,
    writes: Writes,
    forwards: Forwards,
    reads: Reads,
    lookups: Lookups,
    ranges: Ranges,
    sendings: Sendings,
    receiving: Receiving,
    backups: Backups,
    following: Following,
    /// The gate as of the last poll, unless the mode has an outage.
    gate: Gate,
    /// The time until which the node counts as starting if it finds no leader; `None`: its start is over.
    starting_until: Option<Time>,
    disk_state: DiskState,
    integrity: Integrity,
    flushes: FlushCycle,
    former_files: FormerFiles,
    idle: Idle,
    pub(super) discarding: Discarding,
    pub(super) pause_detector: PauseDetector,
    hold_release: HoldRelease,
    delays: Delays,
    /// Committed entries that are not applied yet.
    unapplied: VecDeque<Entry>,
}

impl RunningNode {
    /// Creates the node from a log and an LSM store that were recovered or created just now.
    pub(super) fn new(
        config: ReplicaSettings,
        restored: Restored,
        seed: u64,
        now: Time,
    ) -> Result<RunningNode, RestoreError> {
        let (base, commit) = (restored.log.base.index, restored.log.hard_state.commit);
        let shared = SharedState::new(config, restored, seed, now)?;
        Ok(RunningNode {
            starting: Starting::new(&shared, now),
            repair: StateRepair::default(),
            reachability: Reachability::starting(now),
            appends: Appends::default(),
            commit_writes: CommitWrites::new(&shared),
            peers: Peers::new(&shared, commit, now),
            writes: Writes::new(),
            forwards: Forwards::new(),
            reads: Reads::new(),
            lookups: Lookups::new(),
            ranges: Ranges::new(),
            sendings: Sendings::default(),
            receiving: Receiving::default(),
            backups: Backups::default(),
            following: Following::default(),
            gate: Gate::Open,
            starting_until: Some(now.after(gatekeeper::LONGEST_START_ALONE)),
            disk_state: DiskState::default(),
            integrity: Integrity::new(now, &shared.config.scrub),
            flushes: FlushCycle::new(&shared, base, now),
            former_files: FormerFiles::default(),
            idle: Idle::new(&shared),
            discarding: Discarding::default(),
            pause_detector: PauseDetector::starting(now, &shared.config.raft),
            hold_release: HoldRelease::default(),
            delays: Delays::default(),
            unapplied: VecDeque::new(),
            shared,
        })
    }

    /// Counts the log that earlier processes have written.
    pub(super) fn log_found(&mut self, extents: Vec<Extent>) {
        self.flushes.log_found(&self.shared, extents);
    }

    /// Dates the history that earlier processes have written.
    pub(super) fn history_found(&mut self, history: &HistoryStatistics) {
        self.flushes.history_found(history);
    }

    fn handle_message(&mut self, now: Time, message: NodeMessage, out: &mut Outbox) {
        let (peers, shared) = (&mut self.peers, &mut self.shared);
        match message {
            NodeMessage::Rejoin(message) => peers.rejoin_requested(shared, now, &message, out),
            NodeMessage::Backlog { identity, delay_ms } => self.follower_lags(now, identity, delay_ms),
            NodeMessage::Waits {
                identity,
                is_stuck,
                longest_ms,
            } => peers.waits_received(shared, now, identity, (is_stuck, longest_ms), out),
            NodeMessage::Restored { introduction, .. } => peers.meet(shared, now, &introduction, out),
            NodeMessage::Archived { cluster, lag_us } => shared.note_archive(now, cluster, lag_us),
            NodeMessage::Promises(promises) => shared.note_promises(&promises, out),
            NodeMessage::PromisesNoted {
                identity,
                term,
                round,
            } => self
                .writes
                .promises_noted(shared, identity, (raft::Term(term), round), out),
            NodeMessage::AskLogTime {
                identity,
                incarnation,
            } => shared.tell_log_time(now, identity, incarnation, out),
            NodeMessage::LogTime {
                incarnation,
                term,
                log_time_us,
            } => shared.log_time_told(incarnation, raft::Term(term), log_time_us),
            NodeMessage::Original { address, copy } => Peers::original_answered(shared, address, copy),
            NodeMessage::Copy(announcement) if announcement.cluster == shared.members.current().cluster => {
                peers.hear_copy(&announcement, now)
            }
            NodeMessage::Outdated { incarnation, address } => {
                shared.told_outdated(now, incarnation, &address, out)
            }
            NodeMessage::Superseded {
                incarnation,
                successor,
                address,
            } => shared.told_superseded(now, incarnation, (successor, &address), out),
            // A report arrives as its occasion.
            NodeMessage::Copy(_) | NodeMessage::NodeReport(_) => {}
            NodeMessage::Offer { identity, able_ms } => peers.offer_received(shared, now, identity, able_ms),
            NodeMessage::Settings { identity, values } => {
                peers.settings_received(shared, now, (identity, values), out)
            }
            NodeMessage::HistoryCut { identity, cut } => self.flushes.cuts.received(shared, identity, cut),
            NodeMessage::AskPieces(request) => self.repair.pieces_asked(shared, *request),
            NodeMessage::Pieces(answer) => self.repair.pieces_answered(shared, now, *answer),
        }
    }

    pub(super) fn handle(&mut self, now: Time, input: Input, out: &mut Outbox) -> Handled {
        self.pause_detector
            .look_around(&mut self.shared, &mut self.writes, now);
        let input = self.peers.node_reports.hear(now, input);
        let Some(input) = input.and_then(|input| self.pass_to_repair(now, input, out)) else {
            return Handled::Accepted;
        };
        let mut is_repairable = true;
        match input {
            Input::Cancelled(tokens) => self.cancel(now, &tokens, out),
            Input::Peer(PeerMessage::Node(message)) => self.handle_message(now, message, out),
            Input::Peer(PeerMessage::Raft(message)) => self.step(now, message, out),
            Input::Peer(PeerMessage::Introduce(theirs)) => {
                self.peers.meet(&mut self.shared, now, &theirs, out)
            }
            Input::Peer(PeerMessage::Bootstrap(_)) => mark("founding ignored by a formed node"),
            Input::Peer(PeerMessage::Membership(message)) => {
                self.peers.step(&mut self.shared, now, &message, out)
            }
            Input::PeerReset(address) => self.peer_reset(now, &address),
            Input::Persisted(number) => {
                self.shared.raft.persisted(now, number);
                self.receiving.persisted(&self.shared, number, out);
            }
            Input::Fetched { fetch, entries } => self.fetched(now, fetch, Some(entries), out),
            Input::FetchGone(fetch) => self.fetched(now, fetch, None, out),
            Input::Forwarded { token, outcome } => {
                if let Some(request) = self.forwards.answered(&self.shared, token, outcome, out) {
                    self.not_forwarded(now, request, out);
                }
            }
            Input::LookedUp { lookup, found } => {
                self.lookups.looked_up(&mut self.shared, now, lookup, found, out)
            }
            Input::PageRead { page, outcome } => self.page_read(now, page, outcome, out),
            Input::Scrubbed { scrub, outcome } => {
                self.integrity
                    .scrubbed(&mut self.shared, now, (scrub, outcome), out)
            }
            Input::FilesChecked { mut checked, of_log } => {
                // The first description is that of the log. Damage that a cut removes needs no warning.
                if of_log.is_some_and(|damage| self.log_damaged(damage, None)) {
                    checked.damage.drain(..checked.damage.len().min(1));
                }
                self.integrity.files_checked(now, checked, out);
            }
            Input::Sealed { store, memtable } => {
                self.flushes.sealed(&self.shared, now, (store, memtable), out)
            }
            Input::FlushLacksSpace { store, widest_trim } => {
                self.flushes
                    .lacks_space(&mut self.shared, now, (store, widest_trim), out);
            }
            Input::MemtableFlushed {
                store,
                memtable,
                history,
            } => self.flushed(now, (store, memtable), &history, out),
            Input::Tombstones { rows } => self.writes.tombstones_counted(rows),
            Input::SnapshotOpened { snapshot, last } => {
                out.snapshot_reads.answered();
                if !self.backups.opened(&self.shared, snapshot, last, out) {
                    self.sendings.opened(&mut self.shared, now, snapshot, last, out);
                }
            }
            Input::PartRead { snapshot, part } => {
                out.snapshot_reads.answered();
                if !self.backups.part_read(&self.shared, snapshot, part.as_ref(), out) {
                    self.sendings
                        .part_read(&mut self.shared, now, snapshot, part, out);
                }
            }
            Input::PartTaken {
                from,
                snapshot,
                taken,
            } => {
                let new = self
                    .receiving
                    .part_taken(&mut self.shared, now, (from, snapshot), taken, out);
                new.into_iter().for_each(|new| self.replace_state(now, new, out));
            }
            Input::LogCut { base } => {
                self.flushes.log_cut(&mut self.shared, base);
                self.sendings.log_cut(&mut self.shared, now, base.index, out);
            }
            Input::FreeSpace(measurement) => self.space_measured(now, measurement, out),
            Input::StateDamaged { cause } => is_repairable = self.state_damaged(&cause, Finding::Damage, out),
            Input::StateUnreadable { cause } => {
                is_repairable = self.state_damaged(&cause, Finding::ReadError, out)
            }
            Input::FetchDamaged { fetch, damage } => is_repairable = self.log_damaged(damage, Some(fetch)),
            Input::DamageLocated { cause } => self.repair.describe(cause),
            Input::Rechecked(result) => self.repair.rechecked(&self.shared, now, result),
            Input::PartialRepairResult(result) => self.partially_repaired(now, *result, out),
            Input::StoreSwitched => self.state_switched(now, out),
            Input::HistoryRepair(repair) => self.history_repair(&repair, out),
            Input::KeepReplaced(is_wanted) => self.shared.store.keep_replaced(is_wanted),
            Input::ProbeAnswered(member) => self.reachability.answered(&self.shared, now, member, out),
            Input::Request { .. }
            | Input::Warning { .. }
            | Input::LogCreated
            | Input::WallClock { .. }
            | Input::Shutdown => {
                unreachable!("the replica takes these in every phase")
            }
        }
        self.peers.judge_rejected_leader(&mut self.shared, now, out);
        self.end_requests(out);
        match is_repairable {
            true => Handled::Accepted,
            false => Handled::Unrepairable,
        }
    }

    /// The backlog of a voter slows writes. That of a learner does not (R150).
    fn follower_lags(&mut self, now: Time, follower: NodeId, delay_ms: u32) {
        let (raft, follower) = (&self.shared.raft, raft::NodeId(follower.0));
        if raft.progress(follower).is_some()
            && (raft.configuration().is_voter(follower) || mutant("learner_slows_the_leader"))
        {
            self.writes
                .follower_lags(now, Duration::from_millis(delay_ms.into()));
        }
    }

    /// Handles the result of a fetch; `None`: its entries are gone.
    fn fetched(&mut self, now: Time, fetch: raft::Fetch, entries: Option<Vec<Entry>>, out: &mut Outbox) {
        out.log_reads.answered();
        match entries {
            _ if fetch.purpose == own_purpose(&self.shared) => {
                self.starting.fetched(&self.shared, entries.as_deref(), out);
            }
            Some(entries) => self.shared.raft.fetched(now, fetch, entries),
            None => self.shared.raft.fetch_gone(fetch),
        }
    }

    /// Notes the progress of all work. A node with a damaged state waits only for its repair.
    fn follow_waits(&mut self, now: Time, out: &Outbox) {
        let shared = &mut self.shared;
        // The leader stops sending entries to a follower that acknowledges none. Only a read index reveals that.
        let is_log_stuck = shared.waits.is_log_stuck(now) && !mutant("stuck_follower_misses_its_lag");
        self.reads.measure_lag(is_log_stuck);
        let known_commit = match is_log_stuck {
            true => self.reads.awaited_index().max(Some(shared.raft.commit())),
            false => Some(shared.raft.commit()),
        };
        for work in Work::ALL {
            let step = match work {
                Work::LogWrite => shared.raft.writes_since().map(|since| since.0),
                Work::Apply => (Some(shared.applied()) < known_commit).then(|| shared.applied().get()),
                Work::Flush => self.flushes.in_progress().map(|memtable| memtable.0),
                Work::Lookup => self.lookups.oldest_for_reads().map(|lookup| lookup.0),
                Work::Scan => {
                    let pages = self
                        .writes
                        .oldest_survey()
                        .into_iter()
                        .chain(self.ranges.oldest_page());
                    pages.min().map(|page| page.0)
                }
                Work::LogRead => out.log_reads.current(),
                Work::SnapshotRead => out.snapshot_reads.current(),
                Work::SnapshotWrite => self.receiving.part_in_progress(shared),
            };
            shared
                .waits
                .follow(now, work, step.filter(|_| shared.mode().applies));
        }
        shared.waits.is_flush_urgent = self.flushes.is_urgent(shared);
    }

    fn freeze_if_due(&mut self, now: Time, out: &mut Outbox) {
        let wanted = self.backups.wanted_flush().max(self.discarding.wanted_flush());
        let wanted = wanted.max(self.idle.wanted_flush());
        let wanted = wanted.max(self.repair.wanted_flush());
        self.flushes.freeze_if_due(&mut self.shared, now, wanted, out);
    }

    /// Ends the backups with an error that their clients retry.
    fn end_backups(&mut self, why: &str, out: &mut Outbox) {
        self.backups.end(&self.shared, (ErrorCode::NotServing, why), out);
    }

    /// Frees flushed memtables while they are too large or too many.
    fn release_flushed(&mut self, out: &mut Outbox) {
        let released = match self.idle.frees_memtables(&self.shared) {
            true => self.shared.store.release_while_idle(),
            false => self.shared.store.release(),
        };
        if !released.is_empty() {
            mark("flushed memtable released");
            self.ranges.release_kept_states(out);
            out.push(Output::Discard(released));
        }
    }

    /// Handles the end of a flush.
    fn flushed(
        &mut self,
        now: Time,
        key: (StoreNumber, MemtableNumber),
        history: &HistoryStatistics,
        out: &mut Outbox,
    ) {
        let Some(flushed) = self.flushes.flushed(&mut self.shared, now, key) else {
            return;
        };
        self.open_flushed_backups(out);
        self.release_flushed(out);
        let needs = self.sendings.needs(&self.shared, now, self.flushes.log_base());
        self.flushes
            .trim(&mut self.shared, now, (flushed, &needs), history, out);
    }

    /// Continues with the state of a received snapshot.
    fn replace_state(&mut self, now: Time, new: NewState, out: &mut Outbox) {
        let NewState {
            from,
            last,
            members,
            received,
        } = new;
        let history = received.history.clone();
        self.shared.replace_state(members, received);
        self.unapplied.clear();
        self.starting.state_replaced();
        self.reads.leader_changed();
        let why = "this node's state was replaced by a snapshot: start the backup again";
        self.end_backups(why, out);
        self.lookups.ask_again();
        self.ranges.read_again();
        self.writes.survey_again();
        self.ranges.release_kept_states(out);
        self.integrity.state_replaced();
        self.discarding.state_replaced();
        self.flushes.state_replaced(&mut self.shared, now, &history);
        self.repair.state_replaced(&mut self.shared, now);
        self.writes.end_replaced(&self.shared, last.index, out);
        self.shared
            .clock
            .applied(last.index, self.shared.store.log_time_us(), now);
        out.log_event(LogEvent::SnapshotInstalled { from, last });
    }

    /// Handles a consensus message, if it is for this cluster and this node (R61).
    fn step(&mut self, now: Time, message: RaftMessage, out: &mut Outbox) {
        let itself = self.shared.config.introduction.identity;
        if message.cluster != self.shared.members.current().cluster
            || message.to != itself
            || message.group != GroupId(0)
        {
            mark("message for another node or of another cluster dropped");
            return;
        }
        if !self.shared.mode().votes {
            mark("consensus message dropped by a node that takes no part");
            return;
        }
        // Older copies of removed members can elect one of them (R109).
        let is_usurper = message.term > self.shared.raft.term().0
            && self
                .shared
                .members
                .has_left(message.from, self.shared.raft.commit());
        if is_usurper && !mutant("removed_member_raises_the_term") {
            return;
        }
        if self.integrity.step(&mut self.shared, &message, out)
            || self.sendings.step(&mut self.shared, now, &message, out)
            || self.step_receiving(now, &message, out)
        {
            return;
        }
        match translate::from_wire(message) {
            Ok(mut envelope) => {
                if !self.appends.limit(&mut self.shared, now, &mut envelope) {
                    return;
                }
                if let Some(member) = self.shared.members.current().member(envelope.from) {
                    self.shared
                        .participation
                        .heard_from(member.identity, &member.address, now);
                }
                let (from, term) = (envelope.from, envelope.term);
                if matches!(envelope.message, raft::Message::AppendAccepted { .. }) {
                    self.shared.clock.member_updated(now);
                }
                // A leader that has resigned still answers requests in its term, but its log time has stopped (R74).
                let sender_leads = matches!(
                    envelope.message,
                    raft::Message::Append { .. } | raft::Message::Heartbeat { .. }
                ) || mutant("resigned_leader_advances_log_time");
                self.shared.raft.step(now, envelope);
                self.shared.members.forget_truncated(&self.shared.raft);
                if sender_leads && (self.shared.raft.leader(), self.shared.raft.term()) == (Some(from), term)
                {
                    let timeout = self.shared.config.raft.election_timeout;
                    self.shared.clock.leader_heard(term, now, timeout);
                }
            }
            Err(_) => mark("malformed consensus message dropped"),
        }
    }

    fn peer_reset(&mut self, now: Time, address: &Address) {
        let itself = self.shared.config.introduction.identity;
        self.shared.participation.reset(address);
        let there = self
            .shared
            .members
            .at_address(address)
            .map(|member| member.identity);
        let there: Vec<_> = there.filter(|identity| *identity != itself).collect();
        for identity in there {
            self.shared.raft.peer_reset(now, raft::NodeId(identity.0));
        }
    }

    /// Turns everything that was handled since the last poll into one batch of effects. A result of the core
    /// or an applied entry may unblock something else, so the work is repeated until nothing changes: the
    /// next event may be hours away. Returns the requests that have waited for the start of the node.
    pub(super) fn poll(&mut self, now: Time, is_stopping: bool, out: &mut Outbox) -> Vec<Asked> {
        self.pause_detector
            .look_around(&mut self.shared, &mut self.writes, now);
        self.commit_writes.is_stopping = is_stopping;
        while self.act(now, out) {}
        let is_ready = self.reads.is_caught_up()
            && !is_stopping
            && self.delays.backlog(&self.shared, now).explanation().is_none();
        if self.peers.follow_preference(&mut self.shared, now, is_ready, out) {
            while self.act(now, out) {}
        }
        match self.unapplied.is_empty() {
            true => self.delays.clear(),
            false => self
                .delays
                .poll(&self.shared, now, self.reads.is_caught_up(), out),
        }
        let is_caught_up = self.reads.is_caught_up() && self.shared.mode().applies;
        if is_caught_up {
            self.repair.caught_up();
        }
        self.follow_start(now, is_caught_up);
        self.assert_invariants(now);
        self.reachability.poll(&self.shared, now, out);
        let progress = (is_caught_up, is_stopping);
        self.starting.poll(&self.shared, now, progress, out)
    }

    /// Does everything that is due. Returns whether the core produced anything or an entry was applied.
    fn act(&mut self, now: Time, out: &mut Outbox) -> bool {
        let applied = self.shared.applied();
        let mut has_moved = false;
        self.follow_waits(now, out);
        self.follow_disk_state(now, out);
        self.shared.skip_forgotten_terms(now);
        self.peers.end_silent_accusation(&mut self.shared, now, out);
        self.peers.decide_part(&mut self.shared, now, out);
        if self.shared.mode().votes && now >= self.shared.raft.next_deadline() {
            self.shared.raft.tick(now);
        }
        let unconfirmed = self.lookups.check_leases(&mut self.shared, now, out);
        unconfirmed.into_iter().for_each(|read| self.reads.push(read));
        for (to, request) in self.peers.poll(&mut self.shared, now, out) {
            let request = match request {
                ForLeader::Change(change) => Forwarded::Change(change),
                ForLeader::Raise(ticket) => Forwarded::Raise(ticket),
            };
            self.forwards.send(to, request, out);
        }
        self.writes.poll(&self.shared, now, out);
        self.forwards.poll(&self.shared, now, out);
        self.reads.poll(&self.shared, now, out);
        self.lookups.poll(&mut self.shared, now, out);
        self.ranges.poll(&self.shared, now, out);
        self.sendings.poll(&mut self.shared, now, out);
        self.receiving.poll(&self.shared, out);
        self.backups.poll(&self.shared, now, out);
        self.keep_gate(now, out);
        for fetch in self.discarding.take_cut(&self.flushes) {
            self.fetched(now, fetch, None, out);
        }
        self.repair
            .poll(&mut self.shared, now, self.receiving.is_busy(), out);
        if !self.shared.mode().applies {
            return self.act_without_state(now, out);
        }
        self.peers
            .follow_free_space(&mut self.shared, now, self.flushes.in_base());
        self.integrity.poll(&mut self.shared, now, out);
        self.end_requests(out);
        self.freeze_if_due(now, out);
        self.apply_waiting(now, out);
        loop {
            if self.shared.keep_promises(now, out) {
                self.writes.retry_now();
            }
            self.shared.propose_wall_time(now);
            self.flushes.propose(&mut self.shared, now, out);
            self.hold_release.propose(&mut self.shared, now);
            let flush = self.flushes.rate_in_progress();
            for (to, request) in self.writes.submit(&mut self.shared, now, flush, out) {
                self.forwards.send(to, request, out);
            }
            self.reads.submit(&mut self.shared, now);
            self.shared.propose_tick(now);
            self.integrity.propose(&mut self.shared, now);
            self.commit_writes.propose(&mut self.shared, now);
            let ready = self.shared.raft.take_ready(now);
            if ready.is_empty() {
                break;
            }
            has_moved = true;
            self.carry_out(now, ready, out);
        }
        self.writes.answer_renewals(&self.shared, out);
        self.serve_reads(now, out);
        self.idle.poll(&mut self.shared, now);
        self.release_flushed(out);
        self.freeze_if_due(now, out);
        self.flushes.flush_sealed(&self.shared, now, out);
        self.discarding.submit(&self.flushes, now, out);
        self.lookups.submit(&self.shared, out);
        self.ranges.submit(&mut self.shared, now, out);
        self.integrity.submit(&self.shared, out);
        has_moved || self.shared.applied() > applied
    }

    /// Latest time at which [`RunningNode::poll`] must be called again.
    pub(super) fn next_deadline(&self) -> Time {
        let consensus = match self.shared.mode().votes {
            true => self.shared.raft.next_deadline(),
            false => Time::NEVER,
        };
        let of_state = match self.shared.mode().applies {
            true => self.next_deadline_of_state(),
            false => self.repair.next_deadline(),
        };
        consensus
            .min(of_state)
            .min(self.pause_detector.next_look(&self.shared.config.raft))
            .min(self.peers.next_deadline(&self.shared))
            .min(self.writes.next_deadline(&self.shared))
            .min(self.forwards.next_deadline())
            .min(self.lookups.next_deadline())
            .min(self.ranges.next_deadline())
            .min(self.sendings.next_deadline())
            .min(self.backups.next_deadline())
            .min(self.following.next_deadline())
            .min(self.starting_until.unwrap_or(Time::NEVER))
            .min(self.starting.next_deadline(&self.shared))
            .min(self.commit_writes.next_deadline())
    }

    /// The deadline of the parts that rest while the state is damaged.
    fn next_deadline_of_state(&self) -> Time {
        self.shared
            .next_tick()
            .min(self.shared.promises_due())
            .min(self.delays.next_deadline())
            .min(self.reads.next_deadline(&self.shared))
            .min(self.flushes.next_deadline(&self.shared))
            .min(self.idle.next_deadline())
            .min(self.discarding.next_deadline())
            .min(self.integrity.next_deadline(&self.shared))
    }

    pub(super) fn backlog(&self, now: Time) -> Backlog {
        let mut backlog = self.delays.backlog(&self.shared, now);
        self.writes.describe(now, &mut backlog);
        backlog
    }

    /// Dangers to the data that the parts know of.
    pub(super) fn warnings(&self, now: Time) -> impl Iterator<Item = Warning> {
        let of_members = self.peers.warnings(&self.shared, now);
        let of_data = self.integrity.warnings(&self.shared);
        let of_time = [
            self.shared.idempotency_warning(now),
            self.shared.archive_warning(now),
            self.shared.clock_warning(now),
        ];
        let of_members = of_members.into_iter().flatten();
        of_members.chain(of_data).chain(of_time.into_iter().flatten())
    }

    /// The reason why the node cannot continue with its data directory.
    pub(super) fn restart(&self) -> Option<Restart> {
        let shared = &self.shared;
        if shared.raft.is_behind() {
            Some(Restart::Behind)
        } else if let Some(restart) = self.peers.restart(shared).or_else(|| self.repair.restart()) {
            Some(restart)
        } else {
            (shared.participation.is_removed() && shared.config.may_repair).then_some(Restart::Removed)
        }
    }

    /// Answer to a request for the status of the scrub.
    pub(super) fn scrub_status(&self, now: Time) -> Response {
        self.integrity.status(&self.shared, now)
    }

    pub(super) fn sites(&self, now: Time) -> Sites {
        self.peers.sites(&self.shared, now)
    }

    pub(super) fn scrub_progress(&self) -> ScrubStatus {
        self.integrity.progress()
    }

    pub(super) fn statistics(&self, now: Time) -> RunningStatistics {
        RunningStatistics::new(&self.shared, self.writes.slowed(), now)
    }

    /// Sets the origin of the data directory, before the first poll.
    pub(super) fn set_origin(&mut self, now: Time, origin: Origin) {
        self.peers
            .member
            .restoring
            .set_origin(&mut self.shared, now, origin);
    }

    /// The time until which the first node of a restored or recovered cluster listens for others.
    pub(super) fn listening_until(&self) -> Time {
        self.peers.member.restoring.listening_until
    }

    /// Transfers leadership before this node stops.
    pub(super) fn hand_over(&mut self, now: Time) {
        self.peers.hand_over(&mut self.shared, now);
    }
}
