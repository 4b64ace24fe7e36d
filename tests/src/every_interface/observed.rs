//! Answers, in one form for all interfaces.

use bytes::Bytes;
use raftkv_protocol::{
    Branch as TakenBranch, ErrorCode, KeyValue, LeaseState, OpResult, Record, Revision, TxnResult,
};

use super::ask::LeaseName;
use super::interfaces::Leases;

/// Maximum duration of a test, in milliseconds. The remaining time of a lease may be shorter by this much.
const LONGEST_TEST_MS: u64 = 900_000;

/// Key with its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Name of the key.
    pub key: Bytes,
    /// Value; empty if it was not requested.
    pub value: Bytes,
    /// Revision that created the key.
    pub created: Revision,
    /// Revision that last changed the key.
    pub changed: Revision,
    /// Number of writes since the key was created.
    pub version: u64,
    /// Lease that the key is attached to.
    pub lease: Option<LeaseName>,
}

/// Lease in an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedLease {
    /// Name of the lease.
    pub name: LeaseName,
    /// Time to live without renewal, in milliseconds.
    pub ttl_ms: u64,
    /// Number of attached keys.
    pub key_count: u64,
    /// Attached keys, if they were requested.
    pub keys: Vec<Bytes>,
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// Whether all tests passed.
    pub succeeded: bool,
    /// Result of each operation.
    pub done: Vec<Done>,
}

/// Result of an operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// The key was set. Contains the old record, if it was requested.
    Put(Option<Row>),
    /// The number now has this value.
    Sum(i64),
    /// This number of keys was deleted. Contains their old records, if they were requested.
    Deleted(u64, Vec<Row>),
    /// Records found, and the total number of matching keys.
    Got(Vec<Row>, u64),
    /// Result of a nested transaction.
    Nested(Branch),
}

/// Answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The key was set at this revision.
    Set(Revision),
    /// The condition failed. Contains the current revision of the key.
    ConditionFailed(Option<Revision>),
    /// Record of a key, if it exists.
    Found(Option<Row>),
    /// Whether the key existed, and the store's revision after the delete.
    Deleted(bool, Revision),
    /// Number of deleted keys, the store's revision after the delete, and the old records, if they were
    /// requested.
    DeletedRange(u64, Revision, Vec<Row>),
    /// The number now has this value.
    Sum(i64),
    /// The transaction ran. Contains the store's revision after it.
    Transacted(Revision, Branch),
    /// Page of a range.
    Page {
        /// Revision of the page.
        at: Revision,
        /// Records of the page.
        rows: Vec<Row>,
        /// Number of keys that the page covers.
        count: u64,
        /// Whether more pages follow.
        goes_on: bool,
    },
    /// The listing has no further page.
    NoPage,
    /// A lease was granted with this time to live, in milliseconds.
    Granted(u64),
    /// The lease was renewed for this time, in milliseconds; `None`: it does not exist.
    Renewed(Option<u64>),
    /// The lease was revoked, and this number of attached keys deleted.
    Revoked(u64),
    /// Data of a lease, if it exists.
    Lease(Option<ObservedLease>),
    /// Data of all leases.
    Leases(Vec<ObservedLease>),
    /// The request was refused.
    Refused(ErrorCode),
}

impl Row {
    pub(super) fn of(key: &Bytes, record: Record, leases: &Leases) -> Row {
        Row {
            key: key.clone(),
            value: record.value,
            created: record.create_revision,
            changed: record.mod_revision,
            version: record.version,
            lease: record.lease.map(|lease| leases.name(lease)),
        }
    }

    pub(super) fn all(kvs: Vec<KeyValue>, leases: &Leases) -> Vec<Row> {
        let row = |kv: KeyValue| Row::of(&kv.key, kv.record, leases);
        kvs.into_iter().map(row).collect()
    }
}

impl ObservedLease {
    pub(super) fn of(state: LeaseState, leases: &Leases) -> ObservedLease {
        let LeaseState {
            id,
            ttl_ms,
            remaining_ms,
            key_count,
            keys,
        } = state;
        assert!(
            remaining_ms <= ttl_ms && remaining_ms + LONGEST_TEST_MS >= ttl_ms,
            "a lease of {ttl_ms} ms has {remaining_ms} ms left"
        );
        ObservedLease {
            name: leases.name(id),
            ttl_ms,
            key_count,
            keys,
        }
    }
}

impl Branch {
    fn of(branch: TakenBranch, results: Vec<OpResult>, leases: &Leases) -> Branch {
        let done = |result| match result {
            OpResult::Put { previous } => Done::Put(previous.map(|kv| Row::of(&kv.key, kv.record, leases))),
            OpResult::Incremented { value } => Done::Sum(value),
            OpResult::Deleted { count, previous } => Done::Deleted(count, Row::all(previous, leases)),
            OpResult::Got { kvs, count } => Done::Got(Row::all(kvs, leases), count),
            OpResult::Txn { branch, results } => Done::Nested(Branch::of(branch, results, leases)),
        };
        Branch {
            succeeded: branch == TakenBranch::Then,
            done: results.into_iter().map(done).collect(),
        }
    }
}

impl Observed {
    pub(super) fn transacted(result: TxnResult, leases: &Leases) -> Observed {
        Observed::Transacted(result.revision, Branch::of(result.branch, result.results, leases))
    }

    /// A server lists its leases by their random ids. This puts them in the order of their grant.
    pub(super) fn listed(mut observed: Vec<ObservedLease>, leases: &Leases) -> Observed {
        assert!(
            observed.is_sorted_by_key(|lease| leases.id(lease.name)),
            "{observed:?}"
        );
        observed.sort_by_key(|lease| lease.name.0);
        Observed::Leases(observed)
    }

    /// Converts the answer to a transaction of [`super::ask::set_as_transaction`] into the answer to a set.
    pub(super) fn into_set(self) -> Observed {
        match self {
            Observed::Transacted(revision, Branch { succeeded: true, .. }) => Observed::Set(revision),
            Observed::Transacted(_, Branch { done, .. }) => match &done[..] {
                [Done::Got(rows, _)] => Observed::ConditionFailed(rows.first().map(|row| row.changed)),
                other => panic!("a set with a failed condition reads its key: {other:?}"),
            },
            other => other,
        }
    }
}
