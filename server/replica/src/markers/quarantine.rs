//! The report of a diverged replica: the finding, and the next steps for its operator.
//!
//! The finding is stored in the data directory (`data_directory/quarantine.rs`), because it may not be found
//! again: the entry at which the states differed may be cut from every log, and the next scrub pass may be a
//! day away. Until then, a process that has forgotten the finding would serve data that is known to be wrong.
//!
//! **Only a new data directory ends the quarantine.** An installed snapshot does replace the whole state and
//! removes the difference, but not its cause. Memory, disk or program of that machine changed data without
//! any checksum noticing. A node that repaired itself would hide this from the operator, who can fix it. So
//! the operator ends it, with `member replace` and an empty directory, which also creates a new identity.
//!
//! **A diverged replica still votes and stores the log**, whose entries have their own checksums. Otherwise a
//! cluster of three with one diverged replica could not lose another node; this way it can.

use raftkv_raft::Index;

/// Reason why a diverged replica has stopped serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantine {
    /// Log index at which the states were compared.
    pub found_at: Index,
    /// Kind of difference.
    pub finding: Finding,
}

/// Kind of difference between this replica and the majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The effects of the log entries differ.
    Effects {
        /// Last entry up to which the states were identical; `None`: unknown since the process started.
        agreed: Option<Index>,
        /// Differing hashes.
        hashes: Hashes,
    },
    /// The stored records differ.
    Records {
        /// Description of the key range that contains them.
        keys: String,
        /// Differing hashes.
        hashes: Hashes,
    },
}

/// Two different hashes of the same data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashes {
    /// Hash of this replica.
    pub own: u64,
    /// Hash of the majority.
    pub majority: u64,
}

impl Quarantine {
    /// Message for the operator: the difference, the affected keys, and the next steps.
    #[must_use]
    pub fn report(&self) -> String {
        match &self.finding {
            Finding::Effects { .. } => self.explanation(),
            Finding::Records { keys, .. } => self.describe(&format!("among the keys {keys}, ")),
        }
    }

    /// Message for clients: the difference and the next steps. It names no keys, because clients without a
    /// certificate receive it too.
    #[must_use]
    pub fn explanation(&self) -> String {
        self.describe("")
    }

    fn describe(&self, among: &str) -> String {
        let Quarantine { found_at, finding } = self;
        let differs = match finding {
            Finding::Effects { agreed, hashes } => {
                let since = agreed.map_or_else(|| "startup".to_owned(), |agreed| format!("entry {agreed}"));
                format!(
                    "this node's state differs from that of the other nodes: it was identical at {since} and \
                     differs at entry {found_at} ({hashes})"
                )
            }
            Finding::Records { hashes, .. } => format!(
                "this node's stored records differ from those of the other nodes: {among}as of entry \
                 {found_at}, data was lost or changed on its disk or in its memory ({hashes})"
            ),
        };
        format!(
            "{differs}; the node has stopped serving, and a restart does not change that. Keep its data \
             directory: it shows a bug, or has writes that the others have lost. If the cluster serves without it, \
             replace the node (kvctl member replace NAME) with an empty one"
        )
    }
}

impl std::fmt::Display for Hashes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "hash {:016x}, a majority has {:016x}", self.own, self.majority)
    }
}
