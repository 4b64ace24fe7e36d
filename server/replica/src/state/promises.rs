//! Renewals of leases that are answered before the log has them (R106), so that they wait for no disk.
//!
//! Such a renewal is a *promise*. All voters note it in memory before its client gets the answer; `writing/queue/renewals.rs`
//! has that exchange. Two rules bring it into the log before its lease can end:
//!
//! 1. The leader proposes its promises before any other entry, and after [`INTERVAL`] at the latest.
//! 2. A new leader first applies its log, and renews each lease that can have a promise beyond it. It knows those leases,
//!    unless it has just restarted.
//!
//! So each entry with a later log time follows the renewal, and a node forgets a promise when it has applied such an entry.
//! A restarted node asks its leader for the log time, because all that it has forgotten lies before that.
//!
//! A restarted leader *prolongs* the leases whose promises it may have forgotten. Such a lease gets no promise before its
//! client has renewed it in the log, so the next restart need not prolong it again (R146). The mark in the state is a record
//! of the wall-clock time, one microsecond after the renewal. `docs/internals/rules.md` has the arguments.
//!
//! While the leader changes, renewals wait for the disks. If the disk of a needed voter stalls during those few round trips,
//! no lease is renewed until that disk returns.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    CheckedCommand, ClusterVersion, Command, Guard, LeaseId, LeaseState, Limits, MAX_TXN_KEYS, NodeId,
    NodeMessage,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{EntryId, EntryKind, Proposal, ProposeError, RoleName, Stamp, Term, Time};
use raftkv_store::{LeaseTimes, WallTime};

use super::outbox::Outbox;
use super::shared::SharedState;

/// Time for which promises gather for one entry.
const INTERVAL: Duration = Duration::from_millis(20);
const INTERVAL_US: u64 = INTERVAL.as_micros() as u64;

/// Number of promises within one [`INTERVAL`]. Further renewals take their turn like other writes, so that a flood of them
/// delays nobody.
const MAX_PER_INTERVAL: usize = 4_000;

/// Largest log time between a promise and the previous renewal. A restarted leader prolongs no lease by more.
const REACH_US: u64 = 60_000_000;

// One gathering overlaps two such intervals at most, and must fit into one entry: a node that has applied its log time
// forgets all its promises.
const _: () = assert!(2 * MAX_PER_INTERVAL <= MAX_TXN_KEYS);
const _: () = assert!(INTERVAL_US < REACH_US);

/// Time after which a restarted node repeats its question for the log time.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Time after a restart in which a leader ticks often, because another restart loses the time since the last tick.
const CRASH_LOOP: Duration = Duration::from_secs(60);

/// The promises that an earlier process of this node may have noted, and that its store may lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Forgotten {
    #[default]
    None,
    /// Their log time is unknown. The leader is asked for a bound at this time.
    Any { ask_at: Time },
    /// The leader of this term had this log time after the restart.
    Until { term: Term, log_time_us: u64 },
}

/// The newest promise for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Promise {
    pub(crate) term: Term,
    pub(crate) log_time_us: u64,
    /// Tells the lease from a later one with its id.
    pub(crate) ttl_ms: u64,
}

/// The promises that this node knows.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    forgotten: Forgotten,
    pub(super) has_earlier_process: bool,
    /// The first entry of this node as a leader.
    pub(crate) noop: Option<EntryId>,
    noted: BTreeMap<LeaseId, Promise>,
    /// Earliest time of the next search for promises that can be forgotten.
    tidy_at: Time,
    /// The term in which this node has taken over the promises of earlier leaders.
    taken_over: Option<Term>,
    /// This leader's promises that are not proposed yet.
    pub(crate) gathered: Vec<LeaseId>,
    /// Log time of the first of them.
    gathered_from_us: u64,
    /// Time at which a refused proposal of them is repeated.
    retry_at: Time,
    /// The number of promises until this time.
    made: (usize, Time),
}

impl Promises {
    /// Notes that this node has had an earlier process.
    pub(crate) fn restart(&mut self) {
        self.forgotten = Forgotten::Any { ask_at: Time(0) };
        self.has_earlier_process = true;
    }

    /// Returns whether this leader has proposed all its promises up to this log time.
    pub(crate) fn are_proposed_until(&self, log_time_us: u64) -> bool {
        self.gathered.is_empty() || log_time_us < self.gathered_from_us
    }

    fn note(&mut self, id: LeaseId, promise: Promise) {
        let known = self.noted.entry(id).or_insert(promise);
        *known = promise.max(*known);
    }
}

impl SharedState {
    /// Returns whether this leader can promise so many renewals now. All voters must be able to note them, and the store
    /// must show all that any client has seen.
    pub(crate) fn can_promise(&mut self, now: Time, leases: usize) -> bool {
        if now >= self.promises.made.1 {
            self.promises.made = (0, now.after(INTERVAL));
        }
        let configuration = self.raft.configuration();
        let is_alive = |voter: &raftkv_raft::NodeId| self.is_alive(now, NodeId(voter.0));
        self.has_promises()
            && self.promises.taken_over == Some(self.raft.term())
            && self.promises.made.0 + leases <= MAX_PER_INTERVAL
            && self.has_applied_its_term()
            && self.applied() == self.raft.commit()
            && (!self.clock.has_record_after(self.store.log_time_us())
                || mutant("promise_before_the_mark_is_applied"))
            && self.members.latest_index() <= self.applied()
            && configuration.outgoing.is_none()
            && configuration.voters.iter().all(is_alive)
            && self.raft.transfer_target().is_none()
            && self.clock.now_us(now) < self.promises_due_us()
    }

    /// Returns whether a leader of this cluster version can have made promises.
    fn has_promises(&self) -> bool {
        self.members.version() >= ClusterVersion::V4
    }

    fn has_applied_its_term(&self) -> bool {
        let noop = self.promises.noop;
        noop.is_some_and(|noop| noop.term == self.raft.term() && noop.index <= self.applied())
    }

    /// The log time of the present leader's last promise for a lease.
    fn promised_at_us(&self, id: LeaseId, ttl_ms: u64) -> Option<u64> {
        let promise = self.promises.noted.get(&id)?;
        ((promise.term, promise.ttl_ms) == (self.raft.term(), ttl_ms)).then_some(promise.log_time_us)
    }

    /// Returns whether the last renewal of a lease has the mark of a restarted leader. Any other renewal right before a
    /// record counts too, which only makes the next one wait for the disks. Leaders of cluster version 4 have ignored the mark.
    fn is_prolonged(&self, lease: LeaseTimes) -> bool {
        self.members.version() >= ClusterVersion::V5
            && self.store.wall_clock().has_record_at(lease.renewed_us + 1)
    }

    /// Returns whether a lease certainly outlives the next entry of promises, and its client has renewed it recently.
    pub(crate) fn is_promisable(&self, now: Time, id: LeaseId, lease: LeaseTimes) -> bool {
        if self.is_prolonged(lease) && !mutant("prolonged_lease_promised") {
            return false;
        }
        let renewed_us = self
            .promised_at_us(id, lease.ttl_ms)
            .unwrap_or(0)
            .max(lease.renewed_us);
        let next_us = self.clock.now_us(now) + INTERVAL_US;
        planted!("promise_beyond_the_reach_of_a_restart" => return next_us < renewed_us + lease.ttl_ms * 1000);
        next_us < reach_us(renewed_us, lease)
    }

    /// Makes a promise, after [`SharedState::can_promise`] and [`SharedState::is_promisable`].
    pub(crate) fn promise(&mut self, now: Time, id: LeaseId, ttl_ms: u64) {
        let (term, log_time_us) = (self.raft.term(), self.clock.now_us(now));
        assert!(
            self.promises.taken_over == Some(term) && log_time_us < self.promises_due_us(),
            "a promise follows those of earlier leaders, and its entry gets no earlier log time (R106)"
        );
        let promises = &mut self.promises;
        if promises.gathered.is_empty() {
            promises.gathered_from_us = log_time_us;
        }
        promises.gathered.push(id);
        promises.made.0 += 1;
        promises.note(
            id,
            Promise {
                term,
                log_time_us,
                ttl_ms,
            },
        );
    }

    /// Notes the promises of this node's leader, and answers it.
    pub(crate) fn note_promises(&mut self, promises: &raftkv_protocol::Promises, out: &mut Outbox) {
        let (leader, term) = (raftkv_raft::NodeId(promises.leader.0), Term(promises.term));
        let follows = (self.raft.leader(), self.raft.term()) == (Some(leader), term);
        if !self.mode().votes || !follows {
            return;
        }
        for &(id, ttl_ms) in &promises.leases {
            let log_time_us = promises.log_time_us;
            self.promises.note(
                id,
                Promise {
                    term,
                    log_time_us,
                    ttl_ms,
                },
            );
        }
        if let Some(to) = self.address_of(leader) {
            let (identity, term, round) = (self.config.introduction.identity, term.0, promises.round);
            out.send(
                to,
                NodeMessage::PromisesNoted {
                    identity,
                    term,
                    round,
                },
            );
        }
    }

    /// Adds the promise for a lease to its remaining time.
    pub(crate) fn with_promise(&self, now_us: u64, mut lease: LeaseState) -> LeaseState {
        if let Some(renewed_us) = self.promised_at_us(lease.id, lease.ttl_ms) {
            let passed_ms = now_us.saturating_sub(renewed_us).div_ceil(1000);
            lease.remaining_ms = lease.remaining_ms.max(lease.ttl_ms.saturating_sub(passed_ms));
        }
        lease
    }

    fn promises_due_us(&self) -> u64 {
        match self.promises.gathered.is_empty() {
            true => u64::MAX,
            false => self.promises.gathered_from_us + INTERVAL_US,
        }
    }

    /// The time at which [`SharedState::keep_promises`] must propose.
    pub(crate) fn promises_due(&self) -> Time {
        match self.promises.gathered.is_empty() {
            true => Time::NEVER,
            false => self
                .clock
                .when(self.promises_due_us())
                .max(self.promises.retry_at),
        }
    }

    /// Proposes the promises that are due, and forgets those that the store has. Returns whether a new leader has just
    /// become able to propose.
    pub(crate) fn keep_promises(&mut self, now: Time, out: &mut Outbox) -> bool {
        self.outlive_forgotten(now, out);
        if now >= self.promises.tidy_at {
            self.promises.tidy_at = now.after(INTERVAL);
            self.forget_kept_promises();
        }
        if self.raft.role() != RoleName::Leader {
            self.promises.gathered.clear();
            return false;
        }
        if self.promises.taken_over != Some(self.raft.term()) {
            return self.take_over_promises(now);
        }
        if self.promises.has_earlier_process && now.since(self.started_at) < CRASH_LOOP {
            self.clock.want_stamp();
        }
        if now >= self.promises_due() && self.propose_promises(now).is_err() {
            self.promises.retry_at = now.after(INTERVAL);
        }
        false
    }

    /// Repeats a refused proposal of promises before its time, because no further promise is possible without it.
    pub(crate) fn propose_overdue_promises(&mut self, now: Time) {
        planted!("overdue_promises_hold_up_renewals" => return);
        if self.clock.now_us(now) >= self.promises_due_us() {
            // After another refusal, renewals are ordinary writes.
            let _ = self.propose_promises(now);
        }
    }

    /// Finds out when the store has all that an earlier process has noted.
    fn outlive_forgotten(&mut self, now: Time, out: &mut Outbox) {
        if matches!(self.promises.forgotten, Forgotten::Until { term, .. } if term != self.raft.term()) {
            self.promises.restart();
        }
        match self.promises.forgotten {
            Forgotten::None => {}
            Forgotten::Until { log_time_us, .. } => {
                if log_time_us < self.store.log_time_us() || mutant("forgotten_promises_taken_for_kept") {
                    mark("a restarted node has all that it had noted");
                    self.promises.forgotten = Forgotten::None;
                }
            }
            Forgotten::Any { .. } if self.promises.taken_over == Some(self.raft.term()) => {
                let (term, log_time_us) = (self.raft.term(), self.clock.now_us(now));
                self.promises.forgotten = Forgotten::Until { term, log_time_us };
            }
            Forgotten::Any { ask_at } => {
                let leader = self
                    .raft
                    .leader()
                    .filter(|leader| self.mode().votes && now >= ask_at && *leader != self.raft.id());
                if let Some(to) = leader.and_then(|leader| self.address_of(leader)) {
                    let (identity, incarnation) =
                        (self.config.introduction.identity, self.participation.incarnation);
                    out.send(
                        to,
                        NodeMessage::AskLogTime {
                            identity,
                            incarnation,
                        },
                    );
                    self.promises.forgotten = Forgotten::Any {
                        ask_at: now.after(ASK_INTERVAL),
                    };
                }
            }
        }
    }

    /// Answers a restarted member, if this node leads. A tick then passes that log time.
    pub(crate) fn tell_log_time(&mut self, now: Time, member: NodeId, incarnation: u64, out: &mut Outbox) {
        let leads =
            self.raft.role() == RoleName::Leader && self.promises.taken_over == Some(self.raft.term());
        if let Some(to) = self.address_of(raftkv_raft::NodeId(member.0)).filter(|_| leads) {
            let (term, log_time_us) = (self.raft.term().0, self.clock.now_us(now));
            out.send(
                to,
                NodeMessage::LogTime {
                    incarnation,
                    term,
                    log_time_us,
                },
            );
            self.clock.want_stamp();
        }
    }

    /// Handles the answer of a leader.
    pub(crate) fn log_time_told(&mut self, incarnation: u64, term: Term, log_time_us: u64) {
        if incarnation == self.participation.incarnation
            && matches!(self.promises.forgotten, Forgotten::Any { .. })
        {
            self.promises.forgotten = Forgotten::Until { term, log_time_us };
        }
    }

    fn forget_kept_promises(&mut self) {
        let applied_us = self.store.log_time_us();
        self.promises
            .noted
            .retain(|_, promise| promise.log_time_us >= applied_us);
    }

    /// Renews the leases whose promises can be missing in the log. Returns whether that is done.
    fn take_over_promises(&mut self, now: Time) -> bool {
        self.promises.gathered.clear();
        self.forget_kept_promises();
        planted!("new_leader_forgets_promises" => self.promises.noted.clear());
        let has_restarted =
            self.promises.forgotten != Forgotten::None && !mutant("restarted_leader_trusts_its_log");
        if self.has_promises() && (has_restarted || !self.promises.noted.is_empty()) {
            if !self.has_applied_its_term() {
                return false;
            }
            let (end_us, uptime) = (self.store.log_time_us(), now.since(self.started_at));
            let may_have_promise = |(id, lease): &(LeaseId, LeaseTimes)| {
                let is_forgotten = has_restarted
                    && uptime < Duration::from_millis(lease.ttl_ms)
                    && (!self.is_prolonged(*lease) || mutant("each_restart_prolongs_a_lease"));
                end_us < reach_us(lease.renewed_us, *lease)
                    && (is_forgotten || self.promises.noted.contains_key(id))
            };
            let ids = Vec::from_iter(
                self.store
                    .lease_times()
                    .filter(may_have_promise)
                    .map(|(id, _)| id),
            );
            if !ids.is_empty() {
                mark("a new leader renews leases that can have promises");
                let wall_us = self.clock.own_wall_us(now).filter(|_| has_restarted);
                let log_time_us = end_us + 1;
                let record = wall_us.map(|wall_us| WallTime { log_time_us, wall_us });
                let mut proposals = renewals(&ids, end_us);
                proposals.extend(record.map(WallTime::proposal));
                if self.raft.propose(now, proposals).is_err() {
                    return false;
                }
                // Only the time in the log is known to end no such lease.
                self.clock.start_at_the_last_entry(now);
                if let Some(record) = record {
                    self.clock.record_proposed(now, record);
                }
            }
        }
        self.promises.taken_over = Some(self.raft.term());
        self.clock.tick_now();
        true
    }

    /// Proposes the gathered promises. Each other proposal of a leader must follow a success of this call.
    ///
    /// # Errors
    /// Those of the core, or `NotLeader` if the promises of earlier leaders are not proposed yet.
    pub(crate) fn propose_promises(&mut self, now: Time) -> Result<(), ProposeError> {
        if self.promises.taken_over != Some(self.raft.term()) {
            return Err(ProposeError::NotLeader { leader: None });
        }
        if !self.promises.gathered.is_empty() {
            // After a pause, the present time could end the leases before they are renewed.
            let log_time_us = self.clock.stamp_us(now).min(self.promises_due_us());
            planted!("promises_stamped_after_a_pause" => let log_time_us = self.clock.stamp_us(now));
            self.promises.gathered.sort_unstable();
            self.promises.gathered.dedup();
            assert!(
                self.promises.gathered.len() <= MAX_TXN_KEYS,
                "one entry has all promises before its log time (R106)"
            );
            self.raft
                .propose(now, renewals(&self.promises.gathered, log_time_us))?;
            self.promises.gathered.clear();
        }
        Ok(())
    }
}

/// The log time before which a lease can get a promise after this renewal. A new leader relies on the same bound.
fn reach_us(renewed_us: u64, lease: LeaseTimes) -> u64 {
    renewed_us + REACH_US.min(lease.ttl_ms * 1000)
}

/// Entries that renew these leases. The rights of their clients were checked for the promises.
fn renewals(ids: &[LeaseId], log_time_us: u64) -> Vec<Proposal> {
    let proposal = |ids: &[LeaseId]| {
        let command = Command::RenewLeases { ids: ids.to_vec() };
        let mut command = CheckedCommand::new(&command, &Limits::default()).expect("it is within the limits");
        command.set_guard(&Guard::Node);
        Proposal {
            kind: EntryKind::Command,
            stamp: Stamp {
                log_time_us,
                ..Stamp::default()
            },
            payload: command.encoded().clone(),
        }
    };
    ids.chunks(MAX_TXN_KEYS).map(proposal).collect()
}
