//! Why a leader has no quorum with enough space. `membership/free_space.rs` finds that out from the reports of the members.

use std::time::Duration;

use raftkv_raft::Time;

/// Time for which silent or stalled voters must have prevented puts before they count as low. So a restart beside one full
/// disk costs no history.
const SILENCE_TOLERATED: Duration = Duration::from_secs(60);

/// The reason why no quorum is normal, answers and follows the log.
#[derive(Clone, Debug)]
pub(crate) struct Lack {
    /// Names of the voters that are low or full.
    pub(crate) names: String,
    /// Whether another node is among them. Its reports do not say how much it has left.
    pub(crate) has_other_node: bool,
    /// Whether the others would be a quorum if all of them answered and followed the log.
    pub(crate) is_due_to_silence: bool,
}

impl Lack {
    /// Names the voters for whose disks puts are refused, and the cure.
    pub(crate) fn explanation(&self) -> String {
        let (history, start) = match self.is_due_to_silence {
            true => (
                "after a minute ",
                ", or start the voters that do not answer, and repair those that lag",
            ),
            false => ("", ""),
        };
        format!(
            "puts are refused, because no majority of the voters has enough free space, and {history}most \
             history is discarded. Nearly full disks: {}. No acknowledged write is lost. Reads and deletes \
             still work, unless a majority is completely full. Free disk space there or delete keys{start}",
            self.names
        )
    }
}

/// The disks of the voters, as their leader sees them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voters {
    /// The present lack, and its start.
    lack: Option<(Lack, Time)>,
    is_majority_low: bool,
}

impl Voters {
    /// Stores the present lack; `None`: there is none, or this node does not lead.
    pub(crate) fn follow(&mut self, now: Time, lack: Option<Lack>) {
        let since = self.lack.as_ref().map_or(now, |(_, since)| *since);
        let is_certain = |lack: &Lack| !lack.is_due_to_silence || now.since(since) >= SILENCE_TOLERATED;
        self.is_majority_low = lack.as_ref().is_some_and(is_certain);
        self.lack = lack.map(|lack| (lack, since));
    }

    /// The reason why this leader refuses puts.
    pub(crate) fn lack(&self) -> Option<&Lack> {
        self.lack.as_ref().map(|(lack, _)| lack)
    }

    /// Returns whether this leader gives up history and stored answers (R130).
    pub(crate) fn is_majority_low(&self) -> bool {
        self.is_majority_low
    }
}
