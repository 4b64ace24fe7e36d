//! The work of a partial repair, which replaces only the damaged pieces of a state, and its results.

use raftkv_protocol::{ClusterId, FoundRows, Pieces, WantedRows};
use raftkv_raft::Index;
use raftkv_store::StoreNumber;

/// The files in which a partial repair looks for damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartialRepairScope {
    /// The value file that this description names.
    File(String),
    /// All value files, if the tables are intact.
    Values,
    /// All files. Other damage than that of single values costs a new store, and the history.
    Everything,
}

/// A job for `jobs::Incoming::repair_partially`. It runs in order with the parts of snapshots and the records of damage.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum PartialRepairJob {
    /// Find what the state lacks. It must be one of this cluster that a log after `log_base` continues.
    Begin {
        scope: PartialRepairScope,
        cluster: ClusterId,
        log_base: Index,
    },
    /// Take the rows of another member, and complete the partial repair if they were the last.
    Take(FoundRows),
    /// Durably make the store of [`PartialRepairResult::Done`] the current one. It has no answer.
    Adopt(StoreNumber),
    /// Free the memory of a partial repair. It has no answer.
    End,
    /// Read rows for another member; answered by [`PartialRepairResult::Read`].
    Read {
        request: Pieces<WantedRows>,
        is_damaged: bool,
    },
}

/// The result of a [`PartialRepairJob`].
#[derive(Debug)]
#[allow(missing_docs)]
pub enum PartialRepairResult {
    Lacks(Lacking),
    /// The state is verified, and ends with the entry `applied` (`None`: it is empty). `store` is a new one.
    Done {
        applied: Option<Index>,
        store: Option<StoreNumber>,
    },
    /// No repair of this scope can cure the damage.
    Failed(String),
    /// The request with the rows that this node has for it.
    Read(Pieces<Option<FoundRows>>),
}

/// What a state lacks.
#[derive(Debug)]
pub struct Lacking {
    /// The first request for a member.
    pub first: WantedRows,
    /// The next request for the member whose rows were just taken.
    pub rest: Option<WantedRows>,
    /// Number of the keys and ranges.
    pub count: usize,
    /// The first of them, for the log.
    pub names: String,
}
