//! The faults, and the rows that combine each with a node and a length.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

use crate::outages::Victim;

/// What happens to one node, the patient, or to its whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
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
    /// It gets SIGKILL.
    Killed,
    /// Another program has left it less than half of its reserve, so it has stopped storing puts.
    FullDisk,
    /// Its links to the other nodes carry nothing.
    CutOff,
    /// It gets SIGSTOP.
    Frozen,
    /// Its syncs do not return.
    HangingDisk,
    /// The syncs of all nodes do not return.
    AllDisksHanging,
    /// The other two nodes are killed.
    NoQuorum,
    /// It is killed, and starts again while it is cut off.
    RestartCutOff,
    /// It is killed, misses large writes, and must fetch them over a slow link.
    RestartFarBehind,
    /// All nodes are killed. It starts first, and the others follow one by one.
    PowerCut,
    /// One node after the other gets SIGTERM, and starts again.
    RollingRestart,
}

impl Fault {
    /// Returns whether a member of etcd can be in this state. One with damaged or lost files ends at once, and a restored one
    /// is a cluster of its own. It also ends when its disk is full.
    #[must_use]
    pub fn exists_in_etcd(self) -> bool {
        !matches!(
            self,
            Fault::Damaged | Fault::Rejoining | Fault::Restoring | Fault::FullDisk
        )
    }

    /// A part of the reason that `/readyz` of raftkv gives; `None`: the node does not answer, or its reason changes.
    pub(super) fn symptom(self) -> Option<&'static str> {
        match self {
            Fault::Damaged => Some("damaged"),
            Fault::Diverged => Some("stored records differ"),
            Fault::Fenced => Some("removed"),
            Fault::Rejoining => Some("join"),
            Fault::Restoring => Some("when a second node"),
            Fault::CutOff => Some("no leader"),
            Fault::HangingDisk => Some("check its disk"),
            Fault::FullDisk => Some("keeps voting"),
            _ => None,
        }
    }

    /// Time from the first failure of `/readyz`, or from the signal, until the node counts as knowing its state.
    pub(super) fn doubt(self) -> Duration {
        match self {
            // Until then it can be an ordinary election.
            Fault::CutOff | Fault::Killed => Duration::from_millis(2500),
            // It never knows. A client takes 10 s of silence for a reason to ask, and then waits for its time-out.
            Fault::Frozen => Duration::from_secs(15),
            _ => Duration::ZERO,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

/// A share of the rows that fits into one step of CI, even if each row must run three times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// A follower falls sick for good.
    Follower,
    /// The leader falls sick for good.
    Leader,
    /// Faults of 5 s.
    Short,
    /// Faults of 20 s.
    Long,
    /// Nodes start again.
    Restarts,
}

/// One row of the matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// What happens.
    pub fault: Fault,
    /// The role of the patient before the fault.
    pub victim: Victim,
    /// The group of rows, which also says how long the fault lasts.
    pub part: Part,
}

impl Row {
    /// All rows, in the order of the published table.
    #[must_use]
    pub fn all() -> Vec<Row> {
        use Fault::{
            AllDisksHanging, CutOff, Damaged, Diverged, Fenced, Frozen, FullDisk, HangingDisk, Killed,
            NoQuorum, PowerCut, Rejoining, RestartCutOff, RestartFarBehind, Restoring, RollingRestart,
            Stopping,
        };
        use Victim::{Follower, Leader};
        let lasting = [
            Damaged, Rejoining, Restoring, FullDisk, Diverged, Fenced, Stopping, Killed,
        ];
        let restarts = [RestartCutOff, RestartFarBehind, PowerCut, RollingRestart];
        let groups: [(Part, Victim, &[Fault]); 7] = [
            (Part::Follower, Follower, &lasting),
            (Part::Leader, Leader, &lasting),
            (Part::Short, Follower, &[CutOff, Frozen, NoQuorum]),
            (Part::Short, Leader, &[CutOff, Frozen]),
            (
                Part::Long,
                Follower,
                &[CutOff, Frozen, NoQuorum, HangingDisk, AllDisksHanging],
            ),
            (Part::Long, Leader, &[CutOff, Frozen, HangingDisk]),
            (Part::Restarts, Follower, &restarts),
        ];
        let mut rows = Vec::new();
        for (part, victim, faults) in groups {
            rows.extend(faults.iter().map(|&fault| Row { fault, victim, part }));
        }
        rows
    }

    /// The time after which the fault is repaired; `None`: never.
    pub(super) fn length(self) -> Option<Duration> {
        match self.part {
            Part::Follower | Part::Leader => None,
            Part::Short => Some(Duration::from_secs(5)),
            Part::Long => Some(Duration::from_secs(20)),
            Part::Restarts => Some(Duration::from_secs(15)),
        }
    }

    /// Returns whether one node is sick for long enough to know it, while the others serve. Only then can a client be held
    /// to fixed bounds.
    pub(super) fn has_bounds(self) -> bool {
        match self.part {
            Part::Follower | Part::Leader => true,
            Part::Long => self.hits_one_node(),
            Part::Short | Part::Restarts => false,
        }
    }

    fn hits_one_node(self) -> bool {
        self.part != Part::Restarts && !matches!(self.fault, Fault::NoQuorum | Fault::AllDisksHanging)
    }
}

/// A name such as `cut-off/leader/5s`.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.fault)?;
        match self.victim {
            _ if !self.hits_one_node() => {}
            Victim::Follower => f.write_str("/follower")?,
            Victim::Leader => f.write_str("/leader")?,
        }
        match self.length().filter(|_| self.part != Part::Restarts) {
            Some(length) => write!(f, "/{}s", length.as_secs()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_replica::{Gate, Outage};

    use super::*;

    /// This test stops compiling when the gate gets a new reason to close. Add a row for it.
    #[test]
    fn each_reason_to_close_the_gate_has_a_published_row() {
        let fault_of = |gate| match gate {
            Gate::Open | Gate::Opening => None,
            // Only an upgrade leads there, and its tests cover that.
            Gate::Closed(Outage::OldVersion) => None,
            Gate::Closed(Outage::Damaged) => Some(Fault::Damaged),
            Gate::Closed(Outage::Diverged) => Some(Fault::Diverged),
            Gate::Closed(Outage::Suspended) => Some(Fault::Fenced),
            Gate::Closed(Outage::Uninitialized) => Some(Fault::Rejoining),
            Gate::Closed(Outage::Restoring) => Some(Fault::Restoring),
            Gate::Closed(Outage::Stopping) => Some(Fault::Stopping),
            Gate::Leaderless => Some(Fault::CutOff),
            Gate::Full => Some(Fault::FullDisk),
            Gate::Stalled => Some(Fault::HangingDisk),
        };
        assert_eq!(fault_of(Gate::Open), None);
        let page = include_str!("../../../bench/sick-node.md");
        for fault in Fault::value_variants() {
            assert!(
                Row::all().iter().any(|row| row.fault == *fault),
                "{fault} has no row"
            );
            assert!(page.contains(&format!("\n| {fault}")), "{fault} is not published");
        }
    }
}
