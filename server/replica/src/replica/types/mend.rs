//! The work of a mend, which replaces only the damaged pieces of a state, and its results.

use raftkv_protocol::ClusterId;
use raftkv_protocol::internal::{FoundRows, Pieces, WantedRows};
use raftkv_raft::Index;

use crate::store::StoreNumber;

/// The files in which a mend looks for damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MendScope {
    /// The value file that this description names.
    File(String),
    /// All value files, if the tables are intact.
    Values,
    /// All files. Other damage than that of single values costs a new store, and the history.
    Everything,
}

/// A job for `jobs::Incoming::mend`. It runs in order with the parts of snapshots and the records of damage.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum MendJob {
    /// Find what the state lacks. It must be one of this cluster that a log after `log_base` continues.
    Begin {
        scope: MendScope,
        cluster: ClusterId,
        log_base: Index,
    },
    /// Take the rows of another member, and complete the mend if they were the last.
    Take(FoundRows),
    /// Durably make the store of [`Mended::Done`] the current one. It has no answer.
    Adopt(StoreNumber),
    /// Free the memory of a mend. It has no answer.
    End,
    /// Read rows for another member; answered by [`Mended::Read`].
    Read {
        request: Pieces<WantedRows>,
        is_damaged: bool,
    },
}

/// The result of a [`MendJob`].
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Mended {
    Lacks(Lacking),
    /// The state is verified, and ends with the entry `applied` (`None`: it is empty). `store` is a new one.
    Done {
        applied: Option<Index>,
        store: Option<StoreNumber>,
    },
    /// No mend of this scope can cure the damage.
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
