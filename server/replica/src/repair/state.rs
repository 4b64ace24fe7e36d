//! Replaces the damaged pieces of a state (R124), or the whole state by a copy from another member (R82).
//!
//! ```text
//! Found ─► Waiting ⇄ Fetching ─► Received ─(the log holds its last entry)─► Switching ─► CatchingUp ─► Done
//!   └─(too many repairs, or a quarantine)─► Stopped
//! Stopped ─(no other member keeps the leadership)─► Waiting
//! Stopped, or Waiting without a donor ─(its own files pass their checks)─► Passed ─► a new start
//! Waiting ─(a partial repair is complete)─► Passed
//! ```
//! Log, term and vote are promises to other nodes, and a repair never changes them. The state follows from committed
//! entries, so any member's copy can take its place. Until then the node votes and appends, and neither applies nor
//! serves. A snapshot of the leader, which a node gets if its log lags too far, also ends the damage.
//!
//! The cheapest cure is tried first: a partial repair of single values, then a copy, and without a donor a partial repair of all files.

mod fetching;
mod partial;
mod placeholder;
mod recheck;

use std::collections::BTreeMap;
use std::time::Duration;

use partial::PartialRepair;
use raftkv_log::membership::Membership;
use raftkv_protocol::{FoundRows, NodeId, Pieces, Repair, RepairKind, RepairStep, WantedRows, shell_operand};
use raftkv_raft::internal::transfer_to_any;
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, EntryId, Index, RoleName, Time};
use raftkv_store::StoreNumber;

use crate::io::output::Output;
use crate::io::partial_repair::{PartialRepairResult, PartialRepairScope};
use crate::io::restart::Restart;
use crate::markers::damage_record::{Finding, MAX_REPAIRS};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::{DamageRecord, ReceivedState};
use fetching::Fetching;
use recheck::Recheck;

/// Time in which [`MAX_REPAIRS`] are allowed.
const REPAIR_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Number of election time-outs for which a member is not offered the leadership again.
const PASSED_OVER_FOR: u32 = 3;

/// Number of election time-outs after which a node that leads again, or still, disregards the limit of repairs.
const NEEDED_AFTER: u32 = 10;

/// A complete copy of another member's state.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) from: raft::NodeId,
    pub(crate) last: EntryId,
    pub(crate) received: ReceivedState,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Intact,
    /// The damage is not counted yet.
    Found,
    Fetching,
    /// The log does not hold the last entry of the copy as committed and durable yet.
    Received(Box<Fetched>),
    /// The driver makes the copy the current store.
    Switching(Box<Fetched>),
    CatchingUp,
    Done,
    Stopped,
    /// The files of the own state are intact again. Jobs on them were dropped, so the node starts again.
    Passed(Restart),
}

/// The repair of this node's state.
#[derive(Debug, Default)]
pub(crate) struct StateRepair {
    stage: Stage,
    record: DamageRecord,
    is_record_due: bool,
    switch: Option<StoreNumber>,
    fetching: Fetching,
    partial: PartialRepair,
    recheck: Recheck,
    /// Members that are damaged too or were just offered the leadership, and until when they are passed over.
    passed_over: BTreeMap<raft::NodeId, Time>,
    /// When this node first led after its repairs had stopped.
    led_at: Option<Time>,
}

/// Returns whether a node can get the state elsewhere. Learners may lack writes that the only voter has answered.
fn has_other_voter(membership: &Membership, own: NodeId) -> bool {
    let voters = membership.configuration().voters;
    voters.iter().any(|voter| voter.0 != own.0)
}

impl SharedState {
    /// Returns whether this node may fetch its state again.
    pub(crate) fn can_repair(&self) -> bool {
        self.config.may_repair && has_other_voter(self.members.current(), self.config.introduction.identity)
    }
}

impl StateRepair {
    /// Continues from the record of an earlier process. Returns whether the current store is damaged.
    pub(crate) fn restore(&mut self, shared: &SharedState, record: DamageRecord) -> bool {
        let is_marked = record.store >= Some(shared.store_number) && !mutant("damage_forgotten_at_restart");
        self.stage = match (record.is_stopped, is_marked) {
            (true, _) => Stage::Stopped,
            (false, true) if shared.quarantine.is_some() => Stage::Stopped,
            (false, true) => Stage::Fetching,
            (false, false) => Stage::Intact,
        };
        self.record = record;
        self.begin_partial_repair(shared);
        !matches!(self.stage, Stage::Intact)
    }

    /// Continues the report of the repair that has caused this start.
    pub(crate) fn continue_after_partial_repair(&mut self) {
        if matches!(self.stage, Stage::Intact) {
            self.stage = Stage::CatchingUp;
        }
    }

    /// Tries to repair single values. A read error can pass, so it causes no write. The second damage of a day checks all
    /// values, so that one bad disk does not use up the repairs file by file.
    fn begin_partial_repair(&mut self, shared: &SharedState) {
        if matches!(self.stage, Stage::Fetching) && !self.record.is_read_error {
            let [.., before_us, last_us] = self.record.began_us;
            let is_repeated =
                before_us != 0 && Duration::from_micros(last_us.abs_diff(before_us)) < REPAIR_PERIOD;
            let scope = match is_repeated {
                true => PartialRepairScope::Values,
                false => PartialRepairScope::File(self.record.cause.clone()),
            };
            self.partial.begin(shared, scope);
        }
    }

    /// Begins a repair.
    pub(crate) fn begin(&mut self, shared: &SharedState, cause: &str, finding: Finding) {
        mark("damaged state found");
        self.stage = Stage::Found;
        self.record.store = Some(shared.store_number);
        cause.clone_into(&mut self.record.cause);
        self.record.is_read_error = finding == Finding::ReadError;
        self.fetching.begin_anew();
        self.recheck.begin_anew();
    }

    /// Replaces the description of the damage.
    pub(crate) fn describe(&mut self, cause: String) {
        if !self.record.is_read_error {
            self.record.cause = cause;
        }
    }

    /// Counts the damage unless it can pass, and decides whether it is repaired. A diverged replica is left to the
    /// operator.
    fn count(&mut self, shared: &SharedState, now: Time) {
        if !self.record.is_read_error || mutant("read_errors_use_up_repairs") {
            let now_us = shared.clock.own_wall_us(now).unwrap_or(1);
            let [oldest_us, ..] = self.record.began_us;
            let age = Duration::from_micros(now_us.abs_diff(oldest_us));
            self.record.is_stopped = oldest_us != 0 && age < REPAIR_PERIOD;
            self.record.began_us.rotate_left(1);
            self.record.began_us[MAX_REPAIRS - 1] = now_us;
        }
        self.is_record_due = true;
        self.stage = match self.record.is_stopped || shared.quarantine.is_some() {
            true => Stage::Stopped,
            false => Stage::Fetching,
        };
        self.begin_partial_repair(shared);
    }

    /// Takes the next step. `is_receiving`: a snapshot of the leader is being received or installed.
    pub(crate) fn poll(&mut self, shared: &mut SharedState, now: Time, is_receiving: bool, out: &mut Outbox) {
        if matches!(self.stage, Stage::Found) {
            self.count(shared, now);
        }
        if !shared.is_damaged {
            if !is_receiving && shared.config.may_repair && self.record.store.take().is_some() {
                self.is_record_due = true;
            }
            return;
        }
        shared.clock.forget_committed(shared.raft.commit());
        self.resume_if_needed(shared, now);
        self.hand_over(shared, now);
        let is_copying = is_receiving || self.fetching.is_copying() || !matches!(self.stage, Stage::Fetching);
        self.partial.poll(shared, now, is_copying, out);
        match self.stage {
            Stage::Fetching if self.partial.is_in_first_round() => {}
            Stage::Fetching => self.fetching.poll(shared, now, is_receiving, out),
            Stage::Received(_) => self.switch_if_due(shared, now, out),
            _ => {}
        }
        let has_no_donor = match self.stage {
            Stage::Fetching => self.fetching.has_no_donor(shared),
            _ => matches!(self.stage, Stage::Stopped),
        };
        if has_no_donor && !is_receiving {
            self.recheck.want(now);
        }
    }

    /// Ends the damage if the own state is intact, and the log continues it (R100).
    pub(crate) fn rechecked(
        &mut self,
        shared: &SharedState,
        now: Time,
        result: Result<Option<Index>, String>,
    ) {
        let fits =
            result.and_then(
                |applied| match shared.raft.base().index <= applied.unwrap_or(Index::FIRST) {
                    true => Ok(()),
                    false => Err("its state is missing or older than its log".to_owned()),
                },
            );
        if self.recheck.ended(shared, now, fits) {
            if matches!(self.stage, Stage::Fetching | Stage::Stopped) {
                mark("damaged state passes its checks again");
                self.pass(Restart::Recheck);
            }
        } else if matches!(self.stage, Stage::Fetching)
            && self.partial.is_at_rest()
            && self.recheck.is_final(self.record.is_read_error)
        {
            // A new store needs as much room as a copy.
            let scope = match self.fetching.lacks_free_space() {
                true => PartialRepairScope::Values,
                false => PartialRepairScope::Everything,
            };
            self.partial.widen(shared, scope);
        }
    }

    /// Handles the result of a job of the partial repair. A complete one ends the damage, if the log continues its state.
    pub(crate) fn partially_repaired(
        &mut self,
        shared: &SharedState,
        now: Time,
        result: PartialRepairResult,
        is_receiving: bool,
        out: &mut Outbox,
    ) {
        if let Some(PartialRepairResult::Done { applied, store }) =
            self.partial.worked(shared, now, result, out)
            && matches!(self.stage, Stage::Fetching)
            && !is_receiving
            && shared.raft.base().index <= applied.unwrap_or(Index::FIRST)
        {
            self.partial.adopt(store);
            self.pass(Restart::PartialRepairResult);
        }
    }

    pub(crate) fn pieces_asked(&mut self, shared: &SharedState, request: Pieces<WantedRows>) {
        self.partial.asked(shared, request);
    }

    /// The entry through which the repair of another member needs a flush.
    pub(crate) fn wanted_flush(&self) -> Option<Index> {
        self.partial.wanted_flush
    }

    pub(crate) fn pieces_answered(
        &mut self,
        shared: &SharedState,
        now: Time,
        answer: Pieces<Option<FoundRows>>,
    ) {
        self.partial.answered(shared, now, answer);
    }

    fn pass(&mut self, restart: Restart) {
        self.stage = Stage::Passed(restart);
        (self.record.store, self.record.is_stopped, self.is_record_due) = (None, false, true);
    }

    /// The reason for which the node must start again with its own files.
    pub(crate) fn restart(&self) -> Option<Restart> {
        match self.stage {
            Stage::Passed(restart) => Some(restart),
            _ => None,
        }
    }

    /// Requests the switch once the log continues the copy. After a crash the start then finds the log consistent
    /// with either store, and keeps all of it.
    fn switch_if_due(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let Stage::Received(fetched) = std::mem::take(&mut self.stage) else {
            return;
        };
        let held = shared.raft.commit().min(shared.raft.persisted_index());
        planted!("repair_switches_ahead_of_the_durable_log" => let held = shared.raft.commit());
        self.stage = if held < fetched.last.index {
            mark("fetched state waits for the log");
            Stage::Received(fetched)
        } else if shared.raft.can_apply_after(fetched.last) {
            self.switch = Some(fetched.received.store);
            Stage::Switching(fetched)
        } else {
            out.push(Output::AbandonSnapshot);
            self.fetching.failed(
                shared,
                now,
                fetched.from,
                "its state does not fit this node's log",
            );
            Stage::Fetching
        };
    }

    /// Repairs beyond the limit if no other member takes the leadership for good. Such a cluster serves nobody, and can
    /// replace no node.
    fn resume_if_needed(&mut self, shared: &SharedState, now: Time) {
        let is_limited = matches!(self.stage, Stage::Stopped) && shared.quarantine.is_none();
        if is_limited
            && shared.raft.role() == RoleName::Leader
            && now.since(*self.led_at.get_or_insert(now))
                >= shared.config.raft.election_timeout * NEEDED_AFTER
        {
            (self.stage, self.led_at) = (Stage::Fetching, None);
            (self.record.is_stopped, self.is_record_due) = (false, true);
            self.fetching.begin_anew();
            self.begin_partial_repair(shared);
        }
    }

    /// Passes the leadership on. A damaged successor does the same, so each member is tried in turn.
    fn hand_over(&mut self, shared: &mut SharedState, now: Time) {
        self.passed_over.retain(|_, until| now < *until);
        let successor = transfer_to_any(&mut shared.raft, now, |peer| {
            !self.passed_over.contains_key(&peer.peer)
        });
        if let Some(successor) = successor {
            mark("damaged leader hands over");
            self.pass_over(shared, now, successor);
        }
    }

    fn pass_over(&mut self, shared: &SharedState, now: Time, member: raft::NodeId) {
        let until = now.after(shared.config.raft.election_timeout * PASSED_OVER_FOR);
        self.passed_over.insert(member, until);
    }

    /// Drops the own transfer, because a snapshot of the leader has taken its place on the disk.
    pub(crate) fn give_way(&mut self) {
        if matches!(self.stage, Stage::Fetching | Stage::Received(_)) {
            self.stage = Stage::Fetching;
            self.fetching.forget_transfer();
        }
    }

    /// Returns whether damage was found, and no other state has taken its place.
    pub(crate) fn lacks_state(&self) -> bool {
        !matches!(self.stage, Stage::Intact | Stage::CatchingUp | Stage::Done)
    }

    /// Returns whether the current store is about to change, so that no other snapshot may be received.
    pub(crate) fn is_switching(&self) -> bool {
        matches!(self.stage, Stage::Switching(_))
    }

    /// Returns the copy that has become the current store.
    pub(crate) fn switched(&mut self) -> Option<Fetched> {
        match std::mem::replace(&mut self.stage, Stage::Fetching) {
            Stage::Switching(fetched) => Some(*fetched),
            other => {
                self.stage = other;
                None
            }
        }
    }

    /// Ends the damage after any replacement of the state, unless the repairs have stopped.
    pub(crate) fn state_replaced(&mut self, shared: &mut SharedState, now: Time) {
        self.recheck.begin_anew();
        if matches!(self.stage, Stage::Found) {
            self.count(shared, now);
        }
        if shared.is_damaged {
            self.partial.end();
        }
        if matches!(self.stage, Stage::Stopped) {
            shared.raft.pause_applying();
        } else if std::mem::take(&mut shared.is_damaged) {
            mark("damaged state replaced");
            self.fetching.forget_transfer();
            self.stage = Stage::CatchingUp;
        }
    }

    /// Notes that the node has applied what the leader had committed.
    pub(crate) fn caught_up(&mut self) {
        if matches!(self.stage, Stage::CatchingUp) {
            self.stage = Stage::Done;
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        match self.stage {
            Stage::Found => Time(0),
            Stage::Fetching => self.fetching.next_deadline().min(self.partial.next_deadline()),
            _ => Time::NEVER,
        }
    }

    /// Takes the durable work that is due. It precedes the parts of snapshots in its batch.
    pub(crate) fn take_outputs(&mut self) -> Vec<Output> {
        // A partly repaired store becomes the current one before the mark of the damage is removed.
        let mut outputs = Vec::from_iter(self.partial.take_jobs());
        if std::mem::take(&mut self.is_record_due) {
            outputs.push(Output::RecordDamage(Box::new(self.record.clone())));
        }
        if let Some(store) = self.switch.take() {
            outputs.push(Output::SwitchStore(store));
        }
        if self.recheck.take_due() {
            outputs.push(Output::Recheck);
        }
        outputs
    }

    /// The latest repair of this process, for operators.
    pub(crate) fn report(&self, shared: &SharedState, is_receiving: bool) -> Option<Repair> {
        let (step, obstacle) = match self.stage {
            Stage::Intact => return None,
            Stage::Found => (RepairStep::Waiting, None),
            Stage::Fetching if is_receiving || self.fetching.is_copying() => (RepairStep::Copying, None),
            Stage::Fetching => (RepairStep::Waiting, self.fetching.obstacle(shared)),
            Stage::Received(_) | Stage::Switching(_) => (RepairStep::Copying, None),
            Stage::CatchingUp | Stage::Passed(_) => (RepairStep::CatchingUp, None),
            Stage::Done => (RepairStep::Done, None),
            Stage::Stopped => (RepairStep::Stopped, Some(self.why_stopped(shared))),
        };
        let mut repair = Repair::new(RepairKind::State, self.record.cause.as_str(), step);
        repair.copied_bytes = self.fetching.copied_bytes();
        repair.obstacle = obstacle.map(|obstacle| self.recheck.added_to(self.partial.added_to(obstacle)));
        Some(repair)
    }

    fn why_stopped(&self, shared: &SharedState) -> String {
        let why = match self.record.is_stopped {
            true => {
                format!("this node was repaired {MAX_REPAIRS} times within a day, so its disk may be failing")
            }
            false => "this node's data also differs from that of the other nodes".to_owned(),
        };
        format!(
            "{why}. It keeps voting, and its log grows: check the machine, and replace the node (kvctl member \
             replace {}) with an empty one. Keep its files until that command has succeeded",
            shell_operand(&shared.config.introduction.name.0)
        )
    }
}
