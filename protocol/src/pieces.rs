//! The exchange by which a node with a damaged state gets the rows that it lacks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ClusterId, KeySpan, NodeId, Revision};

/// A request for rows, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pieces<T> {
    /// The cluster of the sender.
    pub cluster: ClusterId,
    /// Identity of the sender.
    pub from: NodeId,
    /// Number of the request, which the answer repeats.
    pub number: u64,
    /// The content.
    pub rows: T,
}

/// The index and the digests of a flush. They show whether two states have equal leases, users and other tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    /// The last entry of the state.
    pub index: u64,
    /// A digest of each table, if it is known.
    pub digests: Vec<Option<u128>>,
}

/// The rows that a flushed state lacks. Their keys are those of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedRows {
    /// That state.
    pub flush: Flush,
    /// Its revision.
    pub revision: Revision,
    /// The ranges, ascending.
    pub spans: Vec<KeySpan>,
}

/// The intact rows of another flushed state, in the first of the wanted ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRows {
    /// The state in which the rows other than records hold.
    pub flush: Flush,
    /// The revision at which the records hold. It is not above the wanted one.
    pub revision: Revision,
    /// The rows, ascending; `None`: the row does not exist. Each record has its value.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// The ranges in which no other row exists, ascending.
    pub complete: Vec<KeySpan>,
    /// The first key that was not examined.
    pub next: Bytes,
}
