//! The states of the sick node.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

/// A state of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// It has found a damaged file, and its repair makes no progress.
    Damaged,
    /// Its data differ from those of the others.
    Diverged,
    /// It was removed from the cluster, and still runs.
    Fenced,
    /// It has lost its disk, and waits for a snapshot.
    Rejoining,
    /// It was restored from a backup, and waits for a second voter.
    Restoring,
    /// It gets SIGTERM.
    Stopping,
    /// Its links to the other nodes carry nothing.
    CutOff,
    /// Its syncs never return.
    HangingDisk,
    /// Another program has left it less than half of its reserve, so it has stopped storing puts.
    FullDisk,
    /// It gets SIGSTOP.
    Frozen,
}

impl Row {
    /// Returns whether a member of etcd can be in this state. One with damaged or lost files ends at once, and a restored one
    /// is a cluster of its own. It also ends when its disk is full.
    #[must_use]
    pub fn exists_in_etcd(self) -> bool {
        !matches!(
            self,
            Row::Damaged | Row::Rejoining | Row::Restoring | Row::FullDisk
        )
    }

    /// A part of the reason that `/readyz` of raftkv gives; `None`: the node does not answer.
    pub(super) fn symptom(self) -> Option<&'static str> {
        match self {
            Row::Damaged => Some("damaged"),
            Row::Diverged => Some("stored records differ"),
            Row::Fenced => Some("removed"),
            Row::Rejoining => Some("join"),
            Row::Restoring => Some("when a second node"),
            Row::CutOff => Some("no leader"),
            Row::HangingDisk => Some("check its disk"),
            Row::FullDisk => Some("keeps voting"),
            Row::Stopping | Row::Frozen => None,
        }
    }

    /// Time from the first failure of `/readyz` until the node counts as knowing its state.
    pub(super) fn doubt(self) -> Duration {
        match self {
            // Until then it can be an ordinary election.
            Row::CutOff => Duration::from_millis(2500),
            // It never knows. A client takes 10 s of silence for a reason to ask, and then waits for its time-out.
            Row::Frozen => Duration::from_secs(15),
            _ => Duration::ZERO,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no row is hidden");
        f.write_str(&value.get_name().replace('-', " "))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_core::internal::{Gate, Outage};

    use super::*;

    /// This test stops compiling when the gate gets a new reason to close. Add a row for it.
    #[test]
    fn each_reason_to_close_the_gate_has_a_published_row() {
        let row_of = |gate| match gate {
            Gate::Open | Gate::Opening => None,
            Gate::Closed(Outage::Damaged) => Some(Row::Damaged),
            Gate::Closed(Outage::Diverged) => Some(Row::Diverged),
            Gate::Closed(Outage::Suspended) => Some(Row::Fenced),
            Gate::Closed(Outage::Unformed) => Some(Row::Rejoining),
            Gate::Closed(Outage::Restoring) => Some(Row::Restoring),
            Gate::Closed(Outage::Stopping) => Some(Row::Stopping),
            Gate::Leaderless => Some(Row::CutOff),
            Gate::Full => Some(Row::FullDisk),
            Gate::Stalled => Some(Row::HangingDisk),
        };
        assert_eq!(row_of(Gate::Open), None);
        let page = include_str!("../../../bench/sick-node.md");
        for row in Row::value_variants() {
            assert!(page.contains(&format!("\n| {row} |")), "{row} is not published");
        }
    }
}
