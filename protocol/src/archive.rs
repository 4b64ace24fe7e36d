//! Continuous backup: the requests of `kvctl archive run`, and the file that `kvctl archive extract` writes for
//! `server restore`.
//!
//! An archive stores the encodings of these types, so a released one never changes.

mod state;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ClusterId, ClusterVersion, HistoryEpoch, LeaseId, Revision};
pub use state::{STATE_MAGIC, StatePart, StateReader, StateRecord, StateSummary};

/// A request of an archiver. None changes a key. Each is answered by a [`BackupPiece`](crate::BackupPiece).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveRequest {
    /// Begins a backup, unless the node has another history than this one.
    Begin(Source),
    /// Ends a backup whose remaining parts contain only history. Has the token of the next piece.
    SkipHistory(Bytes),
    /// The request of archivers up to release 0.5, which is refused. It keeps its number.
    Retired(ChangesRequest),
    /// Tells the members how far the archive reaches, for their warnings and metrics. The piece is empty.
    Report {
        /// The archived history.
        source: Source,
        /// The newest time that can be restored, in microseconds since 1970.
        time_us: u64,
    },
    /// Begins a backup of what the node has applied, without a leader. It can lack acknowledged writes, so it is
    /// for operators, and no archiver sends it.
    BeginStale,
    /// Reads changes. The piece is an encoded [`OwnedPage`](crate::OwnedPage).
    Changes(ChangesRequest),
    /// Reads the leases after this one. The piece is an encoded [`LeasePage`](crate::LeasePage).
    LeasesAfter(LeaseId),
}

/// Identity of an archived history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its history epoch.
    pub epoch: HistoryEpoch,
}

/// A place in the sequence of all changes. A revision can have more changes than fit into a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCursor {
    /// The last revision that lies completely before the place.
    pub revision: Revision,
    /// Number of changes of the next revision before the place.
    pub partial: u64,
}

impl ChangeCursor {
    /// The place after all changes of a revision.
    #[must_use]
    pub fn after(revision: Revision) -> ChangeCursor {
        ChangeCursor { revision, partial: 0 }
    }
}

/// Request for a page of changes. It is linearizable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    /// Start of the page. Without it, or in another history, the page starts at the present and has no changes.
    pub after: Option<(Source, ChangeCursor)>,
    /// The tables that the client has; the page leaves them out.
    pub known: Option<Digests>,
}

/// Identifies the content of the tables that have no revisions. Opaque to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Changes when a lease begins or ends, but not when it is renewed.
    pub leases: u64,
    /// Changes with each user, role and token.
    pub users: u64,
}

/// Consecutive changes of all keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// The history of the node that answered.
    pub source: Source,
    /// The changes, in order.
    pub changes: Vec<ArchivedChange>,
    /// The place after them.
    pub next: ChangeCursor,
    /// The state at `next`, if that is the present. `None`: the page is full.
    pub present: Option<Present>,
}

impl ChangePage {
    /// Encodes the page.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let changes: usize = self.changes.iter().map(ArchivedChange::size_bytes).sum();
        let encoded = postcard::to_extend(self, Vec::with_capacity(changes));
        encoded.expect("plain data always encodes").into()
    }

    /// Decodes a page; `None` if the bytes are invalid. Ignores fields that later versions append.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<ChangePage> {
        postcard::from_bytes(bytes).ok()
    }
}

/// A moment by both clocks of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// Time by the leader's clock, in microseconds since 1970.
    pub time_us: u64,
    /// Log time, in microseconds. Deadlines refer to it.
    pub log_time_us: u64,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedChange {
    /// Revision of the change.
    pub revision: Revision,
    /// Time of the change, up to 0.1 s late.
    pub moment: Moment,
    /// Name of the client that made the change, if it was recorded.
    pub author: Option<String>,
    /// The key.
    pub key: Bytes,
    /// The new record; `None`: the key was deleted or has expired.
    pub put: Option<ArchivedPut>,
}

impl ArchivedChange {
    /// Size of the change in memory, in bytes. Its encoding is smaller.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let author = self.author.as_ref().map_or(0, String::len);
        let value = self.put.as_ref().map_or(0, |put| put.value.len());
        size_of::<ArchivedChange>() + author + self.key.len() + value
    }
}

/// The record that a put has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedPut {
    /// The value.
    pub value: Bytes,
    /// Creation revision and version. `None`: the node would have to read the previous record. The put then adds
    /// 1 to the version of that record, or creates the key.
    pub lineage: Option<(Revision, u64)>,
    /// Log time at which the key expires, in microseconds.
    pub deadline_us: Option<u64>,
    /// Lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

/// Everything besides the keys that a restore needs, as of one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Present {
    /// The moment.
    pub moment: Moment,
    /// The cluster version.
    pub cluster_version: ClusterVersion,
    /// The last number from which the cluster can have derived an id of a lease or session.
    pub last_id: u64,
    /// Identity of the two tables.
    pub digests: Digests,
    /// All leases with their times to live in milliseconds, ascending; `None`: the client has them.
    pub leases: Option<Vec<(LeaseId, u64)>>,
    /// The stored rows of all users, roles and tokens, opaque to clients; `None`: the client has them.
    pub users: Option<Vec<(Bytes, Bytes)>>,
}
