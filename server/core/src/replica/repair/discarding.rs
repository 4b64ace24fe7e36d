//! Damage that costs no state: the node gives up history, or cuts its log. It needs no peer, and keeps serving.
//!
//! Both wait until the LSM store has the entries of the damaged file, and ask for that flush.

use std::time::Duration;

use raftkv_protocol::{Repair, RepairKind, RepairStep, Revision};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Fetch, Index, Time};

use crate::cold_files::FilesChecked;
use crate::log::LogDamage;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::storage::flushes::FlushCycle;
use crate::replica::{Effect, Event, Node};
use crate::store::history::HistoryRepair;

/// Interval between requests for a cut. The log refuses one until it has stored a commit index beyond it.
const CUT_INTERVAL: Duration = Duration::from_secs(1);

/// The repairs of history and log.
#[derive(Debug, Default)]
pub(crate) struct GivingUp {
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

fn log_lost(LogDamage { cause, through }: &LogDamage) -> String {
    format!("{cause}; this node cuts its log through entry {through}, and loses no data")
}

impl GivingUp {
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
            out.push(Effect::CutLog { keep_from });
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.cut.as_ref().map_or(Time::NEVER, |cut| cut.ask_at)
    }

    fn log_damaged(&mut self, core: &Core, damage: LogDamage, fetch: Option<Fetch>) -> bool {
        if !core.may_repair || damage.through > core.applied() {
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

impl Node {
    /// Passes on the result of [`History::take_repair`](crate::store::history::History::take_repair), before the
    /// events of the reader that has met the damage.
    pub fn history_repair(&mut self, repair: &HistoryRepair) {
        let Some((formed, out)) = self.formed_with_outbox() else {
            return;
        };
        let cause = history_lost(&repair.cause, repair.oldest_kept);
        if repair.is_done {
            (formed.giving_up.history, formed.giving_up.done) = (None, Some(cause));
            return;
        }
        let flush = repair.needs_flush.then(|| formed.core.applied());
        formed.giving_up.history = Some((cause, flush));
        if repair.has_value {
            formed.end_backups(
                "this node has given up damaged history: start the backup again",
                out,
            );
        }
    }

    /// Reports the damage that [`Effect::Fetch`] has met, in place of an answer. Returns false if no cut can remove it,
    /// because the node has not applied its entries or must not repair itself.
    #[must_use]
    pub fn fetch_damaged(&mut self, fetch: Fetch, damage: LogDamage) -> bool {
        self.log_damaged(damage, Some(fetch))
    }

    /// Handles the result of [`check_and_locate`](crate::cold_files::check_and_locate), like [`Event::FilesChecked`].
    pub fn files_checked(&mut self, now: Time, mut checked: FilesChecked, of_log: Option<LogDamage>) {
        if of_log.is_some_and(|damage| self.log_damaged(damage, None)) {
            checked.damage.drain(..checked.damage.len().min(1));
        }
        self.handle(now, Event::FilesChecked(checked));
    }

    /// Records that the start has given up the history before this revision.
    pub fn history_given_up(&mut self, cause: &str, oldest_kept: Revision) {
        if let Some((formed, _)) = self.formed_with_outbox() {
            let earlier = formed.giving_up.done.take().map(|earlier| earlier + "; ");
            formed.giving_up.done = Some(earlier.unwrap_or_default() + &history_lost(cause, oldest_kept));
        }
    }

    /// Records that the start has cut a damaged segment. It must precede [`Node::history_given_up`].
    pub fn log_given_up(&mut self, damage: &LogDamage) {
        if let Some((formed, _)) = self.formed_with_outbox() {
            formed.giving_up.done = Some(log_lost(damage));
        }
    }

    fn log_damaged(&mut self, damage: LogDamage, fetch: Option<Fetch>) -> bool {
        self.formed_with_outbox()
            .is_some_and(|(formed, _)| formed.giving_up.log_damaged(&formed.core, damage, fetch))
    }
}
