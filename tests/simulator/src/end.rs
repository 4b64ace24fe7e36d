//! The ways in which a run can end without a violation.

/// The check that a run has passed at its end. All but the first are weaker than the whole final check (I20).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// Each member of the healed core has served, and all agree.
    Whole,
    /// The leader was outside the healed core, and some members of the core had no sound link to it.
    LedFromOutside,
    /// An operator had to stop a leader with slow or lossy links.
    PoorLeaderStopped,
    /// An operator had to stop a damaged leader whose followers needed a snapshot.
    DamagedLeaderStopped,
    /// An operator had to take an absent machine off the `--peers` of the only voter.
    AbsentPeerRemoved,
    /// The hang of a leader had to end, because all other voters waited for the hanging thread.
    NoSuccessor,
    /// The plan has no final check.
    Abrupt,
    /// A disaster or a quarantine has cost the cluster its majority.
    QuorumLost,
    /// Damaged nodes had no source for their repair.
    BeyondRepair,
    /// A copy of a directory may have cost writes, and the promises that remain then were kept (I68).
    WritesAtRisk,
    /// A copy of a directory, or a moved node, has reached a limit that the manual states.
    StatedLimit,
}

impl End {
    /// Returns the words for the summary of a search.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            End::Whole => "passed the whole final check",
            End::LedFromOutside => "passed it except at the nodes without a sound link to the leader",
            End::PoorLeaderStopped => "passed it after the stop of a leader with slow or lossy links",
            End::DamagedLeaderStopped => "passed it after the stop of a damaged leader",
            End::AbsentPeerRemoved => "passed it after the removal of an absent peer",
            End::NoSuccessor => "passed it after the end of the hang of a leader without a successor",
            End::Abrupt => "had no final check in their plan",
            End::QuorumLost => "ended early without a majority",
            End::BeyondRepair => "ended early with damage beyond repair",
            End::WritesAtRisk => "kept the promises that remain after a rollback that may cost writes",
            End::StatedLimit => "ended early at a limit that the manual states for copies and moves",
        }
    }
}
