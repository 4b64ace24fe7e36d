//! Passes the damage of history to the node, and logs the steps of all repairs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use raftkv_protocol::{Repair, RepairKind, RepairStep};
use raftkv_raft::Time;
use raftkv_replica::Input;

use super::NodeLoop;

/// Minimum interval between two log lines about the same step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The repairs as they were last logged.
#[derive(Debug, Default)]
pub(super) struct RepairLog(BTreeMap<RepairKind, Logged>);

#[derive(Debug)]
struct Logged {
    repair: Repair,
    at: Time,
    wall_time: SystemTime,
}

impl RepairLog {
    /// Time of the last log line for each kind.
    pub(super) fn times(&self) -> Vec<(RepairKind, SystemTime)> {
        self.0
            .iter()
            .map(|(kind, logged)| (*kind, logged.wall_time))
            .collect()
    }

    /// Returns whether to log a repair: at once after a new cause or step, and otherwise now and then while it changes.
    fn is_due(&mut self, repair: &Repair, now: Time) -> bool {
        let is_due = self
            .0
            .get(&repair.kind)
            .is_none_or(|Logged { repair: last, at, .. }| {
                (last.step, &last.cause) != (repair.step, &repair.cause)
                    || (last != repair && now.since(*at) >= PROGRESS_INTERVAL)
            });
        if is_due {
            let logged = Logged {
                repair: repair.clone(),
                at: now,
                wall_time: SystemTime::now(),
            };
            self.0.insert(repair.kind, logged);
        }
        is_due
    }
}

impl NodeLoop {
    /// Continues the repair of the current history, or forbids it.
    pub(super) fn follow_history(&mut self) {
        let history = &self.store.files().history;
        if !self.node.settings().may_repair {
            return history.forbid_repair();
        }
        if let Some(repair) = history.take_repair() {
            self.handle(Input::HistoryRepair(repair));
            self.store.finish_repair();
        }
    }

    pub(super) fn report_repairs(&mut self, now: Time) {
        for repair in self.node.repairs() {
            if !self.repairs.is_due(&repair, now) {
                continue;
            }
            let (kind, step) = (repair.kind.name(), repair.step.name());
            match repair.step {
                RepairStep::Stopped => tracing::error!(kind, step, "repair: {repair}"),
                _ => tracing::warn!(kind, step, "repair: {repair}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_is_logged_once_and_progress_every_ten_seconds() {
        use RepairStep::{CatchingUp, Copying, Done};
        let mut log = RepairLog::default();
        for (second, cause, step, copied_bytes, is_due) in [
            (0, "a", Copying, 0, true),
            (9, "a", Copying, 5, false),
            (10, "a", Copying, 5, true),
            (30, "a", Copying, 5, false),
            (30, "a", CatchingUp, 5, true),
            (30, "a", Done, 5, true),
            (99, "a", Done, 5, false),
            (99, "b", Done, 5, true),
        ] {
            let mut repair = Repair::new(RepairKind::State, cause, step);
            repair.copied_bytes = copied_bytes;
            assert_eq!(
                log.is_due(&repair, Time(second * 1_000_000)),
                is_due,
                "{second}: {repair}"
            );
        }
    }
}
