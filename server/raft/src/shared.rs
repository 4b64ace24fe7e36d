//! State that a node has in every role.

mod histories;
#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::apply::Apply;
use crate::log::Log;
use crate::membership::Configurations;
use crate::outbox::Outbox;
use crate::patience::Patience;
use crate::simulation::{mark, planted};
use crate::{
    Config, Configuration, Entry, EntryId, Envelope, Fetch, FetchPurpose, HardState, Index, Install, Message,
    NodeId, ReadId, ReadOutcome, Restored, Term, Time, Transition, Write, WriteNumber,
};

/// State that a node has in every role.
///
/// # Invariants
/// * `term` and `commit` never decrease; `vote` changes only from none to a node, or to none with a new term
///   (R2).
/// * applied ≤ commit ≤ last, and persisted ≤ last. Each of commit and persisted may be ahead of the other.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    rng: fastrand::Rng,
    term: Term,
    vote: Option<NodeId>,
    hard_state_changed: bool,
    /// Write that contains, or will contain, the present term and vote.
    hard_state_write: WriteNumber,
    commit: Index,
    /// Commit index that a restart finds once all writes are durable.
    written_commit: Index,
    pub(crate) log: Log,
    pub(crate) configurations: Configurations,
    pub(crate) apply: Apply,
    outbox: Outbox,
    open_fetches: BTreeMap<FetchPurpose, Fetch>,
    new_fetches: Vec<Fetch>,
    transitions: Vec<Transition>,
    follows: Option<(Term, Option<NodeId>)>,
    read_outcomes: Vec<ReadOutcome>,
    /// Whether a snapshot has replaced the log in memory, and the disk has to follow.
    is_install_due: bool,
    /// Time at which this node requests pre-votes, unless the timer is restarted. Unused while it leads.
    pub(crate) election_deadline: Time,
    /// Time of the last start of the election timer.
    timer_started: Time,
    pub(crate) patience: Patience,
    /// Whether this process has neither voted nor heard a leader yet.
    pub(crate) is_starting: bool,
    /// Whether the caller lets this node lead; see [`crate::internal::set_may_lead`].
    pub(crate) may_lead: bool,
    /// A campaign leaves out the terms below this one (R109).
    pub(crate) min_campaign_term: Term,
    /// Whether a leader has shown that this node has lost acknowledged entries (R99).
    pub(crate) is_behind: bool,
    /// The leader of this term that this node ignores, because it has another history (R19).
    pub(crate) rejected_leader: Option<NodeId>,
    /// Time of the last message of a leader, for status.
    pub(crate) leader_contact: Option<Time>,
    next_read_id: u64,
    /// With leases on: time until which a leader may rely on this node not to vote for another one (R71).
    promised_until: Time,
}

impl Shared {
    pub(crate) fn new(id: NodeId, config: Config, restored: Restored, seed: u64) -> Shared {
        let mut rng = fastrand::Rng::with_seed(seed);
        let commit = restored
            .hard_state
            .commit
            .max(restored.applied)
            .max(restored.base.index);
        let vote = restored.hard_state.vote;
        planted!("X03_vote_forgotten_at_restart" => let vote = None);
        // An answer to a request of a former process of this node must not be taken for one of this process.
        let next_read_id = rng.u64(..);
        planted!("X23_read_ids_reused_after_restart" => let (rng, next_read_id) = (fastrand::Rng::with_seed(seed), 0));
        Shared {
            id,
            patience: Patience::new(config.election_timeout),
            config,
            term: restored.hard_state.term,
            vote,
            hard_state_changed: false,
            hard_state_write: WriteNumber(0),
            commit,
            written_commit: commit,
            log: Log::restored(restored.base, &restored.term_runs, restored.last),
            configurations: Configurations::new(
                restored.base.index,
                restored.configuration,
                restored.later_configurations,
            ),
            apply: Apply::new(restored.applied),
            outbox: Outbox::default(),
            open_fetches: BTreeMap::new(),
            new_fetches: Vec::new(),
            transitions: Vec::new(),
            follows: Some((restored.hard_state.term, None)),
            read_outcomes: Vec::new(),
            is_install_due: false,
            election_deadline: Time(0),
            timer_started: Time(0),
            is_starting: true,
            may_lead: true,
            min_campaign_term: Term(0),
            is_behind: false,
            rejected_leader: None,
            leader_contact: None,
            next_read_id,
            promised_until: Time(0),
            rng,
        }
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    pub(crate) fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    pub(crate) fn is_commit_written(&self) -> bool {
        self.written_commit == self.commit
    }

    /// Requests a write for the commit index. No message waits for it.
    pub(crate) fn write_commit(&mut self) {
        self.hard_state_changed |= !self.is_commit_written();
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        self.configurations.latest()
    }

    /// Returns whether this node may campaign (R14). Voters may. A voter that its own latest configuration
    /// removes may do so while that configuration is not committed: it may be the only node that holds the
    /// entry.
    pub(crate) fn may_campaign(&self) -> bool {
        self.configuration().is_voter(self.id) || self.configurations.committed(self.commit).is_voter(self.id)
    }

    /// Enters a higher term, without a vote (R2, R4).
    pub(crate) fn enter_term(&mut self, term: Term) {
        assert!(term > self.term, "the term rises: {term} after {}", self.term);
        self.term = term;
        self.vote = None;
        self.rejected_leader = None;
        self.outbox.forget_held();
        self.hard_state_changes();
    }

    /// Casts the only vote of this term (R1).
    pub(crate) fn cast_vote(&mut self, candidate: NodeId) {
        assert!(
            self.vote.is_none_or(|vote| vote == candidate),
            "one vote a term: {candidate} asks in term {}, which went to {:?}",
            self.term,
            self.vote
        );
        self.is_starting = false;
        if self.vote.is_none() {
            self.vote = Some(candidate);
            self.hard_state_changes();
        }
    }

    fn hard_state_changes(&mut self) {
        self.hard_state_changed = true;
        self.hard_state_write = self.log.next_write();
    }

    /// Returns whether the present term and vote are durable.
    pub(crate) fn is_hard_state_persisted(&self) -> bool {
        self.log.persisted_write() >= self.hard_state_write
    }

    /// Sends a message once the present term and vote are durable, which is nearly always at once.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        if self.is_hard_state_persisted() {
            self.outbox.send(envelope);
        } else {
            self.outbox.send_after(self.hard_state_write, envelope);
        }
    }

    /// Sends a message without waiting for the disk. Only for messages that promise nothing about log or
    /// votes: an answer to a heartbeat must not wait for a disk. A crash may undo the term that it shows, but
    /// no node relies on that.
    pub(crate) fn send_at_once(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        self.outbox.send(envelope);
    }

    fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope {
            from: self.id,
            to,
            term: self.term,
            message,
        }
    }

    /// Appends to the log. A configuration is in effect at once (R56).
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            if let Some(configuration) = &entry.configuration {
                self.configurations.append(entry.id.index, configuration.clone());
            }
        }
        self.log.append(entries);
    }

    /// Removes conflicting entries and their configurations (R18, R56).
    ///
    /// # Panics
    /// When a committed entry would be removed (R19): some node has lost durable entries, and every further
    /// step would spread the damage.
    pub(crate) fn truncate(&mut self, from: Index) {
        assert!(
            from > self.commit,
            "conflicting entry at or below commit: cut from {from}, commit {}; keep this node's data directory",
            self.commit
        );
        self.log.truncate(from);
        self.configurations.truncate(from);
    }

    /// Replaces state, log and configurations by a snapshot up to `last` (R50, R51). Term and vote remain, so
    /// messages that promise nothing about the log need not wait for the disk: heartbeats are answered all
    /// the time.
    pub(crate) fn install(&mut self, last: EntryId, configuration: Configuration) {
        self.close_all_fetches();
        self.apply.jump(last.index);
        self.configurations.reset(last.index, configuration);
        self.log.reset(last, self.commit);
        self.commit = last.index;
        self.is_install_due = true;
    }

    /// Raises the commit index to `index`, at most to the end of the log.
    pub(crate) fn commit_to(&mut self, index: Index) {
        let index = index.min(self.log.last().index);
        if index > self.commit {
            self.commit = index;
        }
    }

    /// Notes that all writes up to `number` are durable.
    pub(crate) fn finish_writes(&mut self, now: Time, number: WriteNumber) {
        let was_persisted = self.is_hard_state_persisted();
        self.log.finish_writes(number);
        self.outbox.release(self.log.persisted_write());
        if !was_persisted && self.is_hard_state_persisted() && self.vote.is_some() {
            self.vote_is_durable(now);
        }
    }

    /// Moves the election deadline when a vote, for this node or another one, has become durable and is sent.
    /// The time that the disk needed does not count, and the other disks get the same time again: otherwise
    /// slow disks would cause one election after another.
    fn vote_is_durable(&mut self, now: Time) {
        let took = now.since(self.timer_started);
        let for_others = took.min(self.config.election_timeout);
        self.election_deadline = self.election_deadline.after(took).after(for_others);
    }

    /// Time at which this node campaigns; never while its vote or term is not durable, because its requests
    /// could not leave.
    pub(crate) fn campaign_at(&self) -> Time {
        if self.may_campaign() && self.may_lead && !self.is_behind && self.is_hard_state_persisted() {
            self.election_deadline
        } else {
            Time::NEVER
        }
    }

    /// Frees entries in memory above the limit.
    pub(crate) fn evict(&mut self) {
        let unneeded = match self.apply.is_paused {
            true => self.commit,
            false => self.apply.applied(),
        };
        self.log.evict(self.config.tail_bytes, unneeded);
    }

    /// Hands out no more entries, and drops those that are being read back for that.
    pub(crate) fn pause_applying(&mut self) {
        self.apply.is_paused = true;
        self.open_fetches.remove(&FetchPurpose::Apply);
        self.new_fetches
            .retain(|fetch| fetch.purpose != FetchPurpose::Apply);
    }

    /// Promises not to vote for another node for an election time-out, because a leader was heard, or may
    /// have been heard just before a restart (R71). Leases rely on this.
    pub(crate) fn promise_lease(&mut self, now: Time) {
        if self.config.leader_leases.are_on() {
            self.promised_until = now.after(self.config.min_election_timeout);
        }
    }

    pub(crate) fn keeps_lease_promise(&self, now: Time) -> bool {
        now < self.promised_until
    }

    /// Time until which a leader may rely on this node's promise.
    pub(crate) fn promised_until(&self) -> Time {
        self.promised_until
    }

    /// Present election time-out: the configured one, or a longer one where live nodes were late.
    pub(crate) fn election_timeout(&self, now: Time) -> Duration {
        self.patience.timeout(now)
    }

    /// Restarts the election timer with a new random time-out (R6, R7).
    pub(crate) fn restart_election_timer(&mut self, now: Time) {
        let min = self.election_timeout(now);
        let spread = self.random_below(self.config.election_spread());
        self.timer_started = now;
        self.election_deadline = now.after(min).after(spread);
    }

    /// Holds the election timer for the time in which this node did not run. Its start moves too: otherwise a pause during
    /// the write of a vote would count a second time, as a slow disk.
    pub(crate) fn overslept(&mut self, by: Duration) {
        self.election_deadline = self.election_deadline.after(by);
        self.patience.overslept(by);
        planted!("pause_counts_as_a_slow_vote" => return);
        self.timer_started = self.timer_started.after(by);
    }

    /// Random duration in [0, `limit`).
    pub(crate) fn random_below(&mut self, limit: Duration) -> Duration {
        let micros = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.u64(..micros.max(1)))
    }

    /// New id for a read request.
    pub(crate) fn fresh_read_id(&mut self) -> ReadId {
        self.next_read_id = self.next_read_id.wrapping_add(1);
        ReadId(self.next_read_id)
    }

    pub(crate) fn read_outcome(&mut self, outcome: ReadOutcome) {
        self.read_outcomes.push(outcome);
    }

    pub(crate) fn report(&mut self, transition: Transition) {
        self.transitions.push(transition);
    }

    /// Reports the leader that this node follows, if it has changed.
    pub(crate) fn report_follows(&mut self, leader: Option<NodeId>) {
        if self.follows != Some((self.term, leader)) {
            self.follows = Some((self.term, leader));
            self.transitions.push(Transition::Follows {
                term: self.term,
                leader,
            });
        }
    }

    /// Makes the next leader count as a change, because this node campaigns or leads.
    pub(crate) fn follows_nobody(&mut self) {
        self.follows = None;
    }

    /// Requests entries, unless a request for the same purpose is open.
    pub(crate) fn fetch(&mut self, fetch: Fetch) {
        assert!(
            fetch.from <= fetch.to,
            "an empty range is never fetched: {fetch:?}"
        );
        if let std::collections::btree_map::Entry::Vacant(place) = self.open_fetches.entry(fetch.purpose) {
            place.insert(fetch);
            self.new_fetches.push(fetch);
        }
    }

    pub(crate) fn has_open_fetch(&self, purpose: FetchPurpose) -> bool {
        self.open_fetches.contains_key(&purpose)
    }

    /// Closes an answered fetch. Returns whether it was open.
    pub(crate) fn close_fetch(&mut self, fetch: &Fetch) -> bool {
        let is_open = self.open_fetches.get(&fetch.purpose) == Some(fetch);
        if is_open {
            self.open_fetches.remove(&fetch.purpose);
        } else {
            mark("fetch that was not open dropped");
        }
        is_open
    }

    /// Closes the fetches for entries up to `base`, which the log no longer holds. Their results will be
    /// dropped.
    pub(crate) fn close_fetches_up_to(&mut self, base: Index) {
        self.open_fetches.retain(|_, fetch| fetch.from > base);
        self.new_fetches.retain(|fetch| fetch.from > base);
    }

    fn close_all_fetches(&mut self) {
        self.open_fetches.clear();
        self.new_fetches.clear();
    }

    /// The parts of [`Ready`](crate::Ready) that all roles share.
    pub(crate) fn take_ready(&mut self, now: Time) -> crate::Ready {
        let install = self.take_install(now);
        let write = self.take_write(now);
        let ready_to_apply = self.applicable();
        let committed = self.apply.next_batch(&self.log, ready_to_apply, &self.config);
        if !self.has_open_fetch(FetchPurpose::Apply)
            && let Some(fetch) = self.apply.wanted_fetch(&self.log, ready_to_apply, &self.config)
        {
            self.fetch(fetch);
        }
        crate::Ready {
            install,
            write,
            messages: self.outbox.take(),
            committed,
            reads: std::mem::take(&mut self.read_outcomes),
            fetches: std::mem::take(&mut self.new_fetches),
            snapshots: Vec::new(),
            leave_joint: None,
            transitions: std::mem::take(&mut self.transitions),
        }
    }

    /// Last entry that may be applied: the last committed one, even if it is not durable here (R29). After a
    /// snapshot, none until that is installed durably.
    fn applicable(&self) -> Index {
        if self.apply.is_paused {
            Index::FIRST
        } else if self.log.persisted() < self.log.base().index {
            self.log.persisted()
        } else {
            self.commit
        }
    }

    fn take_install(&mut self, now: Time) -> Option<Install> {
        if !std::mem::take(&mut self.is_install_due) {
            return None;
        }
        self.hard_state_changed = false;
        self.written_commit = self.log.base().index;
        Some(Install {
            number: self.log.start_install(now),
            last: self.log.base(),
            hard_state: HardState {
                term: self.term,
                vote: self.vote,
                commit: self.log.base().index,
            },
        })
    }

    fn take_write(&mut self, now: Time) -> Option<Write> {
        if !self.hard_state_changed && !self.log.has_unwritten() {
            return None;
        }
        self.hard_state_changed = false;
        let (span, entries) = self.log.start_write(now);
        // A crash may keep the hard state and lose the entries of the same write, but a stored commit index
        // must not be beyond the end of the log (R46). So it is limited to the entries of earlier writes.
        let carried = span
            .first
            .previous()
            .expect("the first index is never written by the core");
        self.written_commit = self.commit.min(carried);
        Some(Write {
            number: span.number,
            hard_state: HardState {
                term: self.term,
                vote: self.vote,
                commit: self.written_commit,
            },
            truncate_from: span.truncate_from,
            entries,
        })
    }
}
