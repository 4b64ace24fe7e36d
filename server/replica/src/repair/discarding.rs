//! Damage that costs no state: the node gives up history, or cuts its log. It needs no peer, and keeps serving.
//!
//! Both wait until the LSM store has the entries of the damaged file, and ask for that flush.

use std::time::Duration;

use raftkv_log::LogDamage;
use raftkv_protocol::{Repair, RepairKind, RepairStep, Revision};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Fetch, Index, Time};
use raftkv_store::history::HistoryRepair;

use crate::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::storage::flushes::FlushCycle;

/// Interval between requests for a cut. The log refuses one until it has stored that the entries are committed.
const CUT_INTERVAL: Duration = Duration::from_secs(1);

/// The repairs of history and log.
#[derive(Debug, Default)]
pub(crate) struct Discarding {
    /// The history that is not deleted yet, and the last entry that must be flushed for that.
    history: Option<(String, Option<Index>)>,
    cut: Option<Cut>,
    /// The cause and the loss of the last repair that has ended.
    done: Option<String>,
}

/// A damaged segment that is not cut yet.
#[derive(Debug)]
struct Cut {
    damage: LogDamage,
    /// The fetches that have met it. An answer before the cut would only cause the same fetch again.
    fetches: Vec<Fetch>,
    ask_at: Time,
}

fn history_lost(cause: &str, oldest_kept: Revision) -> String {
    format!("{cause}; this node gives up its history before revision {oldest_kept}")
}

fn log_lost(LogDamage { cause, through, .. }: &LogDamage) -> String {
    format!("{cause}; this node cuts its log through entry {through}, and loses no data")
}

impl Discarding {
    /// The repair that waits, or else the last one.
    pub(crate) fn repair(&self) -> Option<Repair> {
        let history = self.history.as_ref().map(|(cause, _)| cause.clone());
        let waiting = history.or_else(|| self.cut.as_ref().map(|cut| log_lost(&cut.damage)));
        let step = waiting.as_ref().map_or(RepairStep::Done, |_| RepairStep::Waiting);
        Some(Repair::new(
            RepairKind::History,
            waiting.or_else(|| self.done.clone())?,
            step,
        ))
    }

    /// Notes that the start has cut a damaged segment.
    pub(crate) fn log_discarded(&mut self, damage: &LogDamage) {
        self.done = Some(log_lost(damage));
    }

    /// Notes that the start has also discarded the history before this revision.
    pub(crate) fn history_discarded(&mut self, cause: &str, oldest_kept: Revision) {
        let earlier = self.done.take().map(|earlier| earlier + "; ");
        self.done = Some(earlier.unwrap_or_default() + &history_lost(cause, oldest_kept));
    }

    /// Follows a step in the repair of history.
    pub(crate) fn follow_history(&mut self, shared: &SharedState, repair: &HistoryRepair) {
        let cause = history_lost(&repair.cause, repair.oldest_kept);
        match repair.is_done {
            true => (self.history, self.done) = (None, Some(cause)),
            false => self.history = Some((cause, repair.needs_flush.then(|| shared.applied()))),
        }
    }

    /// The last entry that must be flushed.
    pub(crate) fn wanted_flush(&self) -> Option<Index> {
        let of_history = self.history.as_ref().and_then(|(_, flush)| *flush);
        of_history.max(self.cut.as_ref().map(|cut| cut.damage.through))
    }

    /// Ends the repair of a history that a snapshot has replaced.
    pub(crate) fn state_replaced(&mut self) {
        self.done = self.history.take().map(|(cause, _)| cause).or(self.done.take());
    }

    /// Takes the fetches that have waited for a cut, once it is done.
    pub(crate) fn take_cut(&mut self, flushes: &FlushCycle) -> Vec<Fetch> {
        let Some(cut) = self.cut.take_if(|cut| cut.damage.through <= flushes.log_base()) else {
            return Vec::new();
        };
        mark("damaged segment cut by a running node");
        self.done = Some(log_lost(&cut.damage));
        cut.fetches
    }

    /// Requests the cut, if the LSM store has its entries.
    pub(crate) fn submit(&mut self, flushes: &FlushCycle, now: Time, out: &mut Outbox) {
        let Some(cut) = self.cut.as_mut().filter(|cut| now >= cut.ask_at) else {
            return;
        };
        cut.ask_at = now.after(CUT_INTERVAL);
        if flushes.in_base() >= cut.damage.through || mutant("damaged_log_cut_before_its_flush") {
            let keep_from = cut.damage.through.next();
            out.push(Output::CutLog { keep_from });
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.cut.as_ref().map_or(Time::NEVER, |cut| cut.ask_at)
    }

    /// Returns false if the node has not applied the damaged entries, or must not repair itself.
    pub(crate) fn log_damaged(
        &mut self,
        shared: &SharedState,
        damage: LogDamage,
        fetch: Option<Fetch>,
    ) -> bool {
        if !shared.config.may_repair || damage.through > shared.applied() {
            return false;
        }
        let cut = self.cut.get_or_insert_with(|| Cut {
            damage: damage.clone(),
            fetches: Vec::new(),
            ask_at: Time(0),
        });
        if damage.through > cut.damage.through {
            cut.damage = damage;
        }
        cut.fetches.extend(fetch);
        true
    }
}
