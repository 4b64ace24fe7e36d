//! The transactions that write the keys of an undo, and their size.
//!
//! A transaction consists of nested ones, each with the conditions and writes of a group of keys.

use bytes::Bytes;

use super::effect::{State, is_restorable};
use crate::{
    Branch, CheckedCommand, Command, Compare, Difference, Failure, Keys, Lifetime, Limits, MAX_TXN_OPS, Op,
    OpResult, Previous, Relation, Revision, Test, Txn, TxnResult,
};

/// Upper bound of the encoding of a transaction without its conditions and operations, in bytes.
const TXN_BYTES: usize = 16;

/// The largest transaction that a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoCapacity {
    /// Maximum number of keys, if the caller wants smaller transactions.
    pub keys: usize,
    pub(super) limits: Limits,
}

impl UndoCapacity {
    /// The capacity of a node with these limits.
    #[must_use]
    pub fn new(limits: Limits) -> UndoCapacity {
        UndoCapacity {
            keys: usize::MAX,
            limits,
        }
    }

    pub(super) fn holds(&self, size: Size) -> bool {
        let size = size.with_group();
        size.elements <= MAX_TXN_OPS && size.bytes + TXN_BYTES <= self.limits.request_bytes
    }
}

/// The size of the writes of a transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    elements: usize,
    bytes: usize,
}

impl Size {
    pub(super) fn with_write(self, difference: &Difference, condition: Condition) -> Size {
        let parts = (condition.compares(difference), operation(difference));
        let bytes = postcard::experimental::serialized_size(&parts).expect("plain data always encodes");
        Size {
            elements: self.elements + parts.0.len() + 1,
            bytes: self.bytes + bytes,
        }
    }

    pub(super) fn with_group(self) -> Size {
        Size {
            elements: self.elements + 1,
            bytes: self.bytes + TXN_BYTES,
        }
    }

    /// Adds the writes of those differences that can be taken back.
    pub(super) fn with_differences(self, differences: &[Difference]) -> Size {
        let restorable = differences.iter().filter(|difference| is_restorable(difference));
        restorable.fold(self, |size, difference| {
            size.with_write(
                difference,
                Condition::WrittenAt(State::after(difference).mod_revision()),
            )
        })
    }
}

/// The state in which a key must be for its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// It was last written at this revision; 0: it does not exist.
    WrittenAt(Revision),
    /// It has the newer value of its difference, and no lease.
    NewerValue,
    /// It has no lease.
    NoLease,
}

impl Condition {
    fn compares(self, difference: &Difference) -> Vec<Compare<'_>> {
        let keys = Keys::One(&difference.key);
        let compare = |test| Compare { keys, test };
        let has_no_lease = compare(Test::Lease(Relation::Equal, None));
        match (self, &difference.change.record) {
            (Condition::WrittenAt(at), _) => vec![compare(Test::ModRevision(Relation::Equal, at))],
            (Condition::NewerValue, Some(newer)) => {
                vec![compare(Test::Value(Relation::Equal, &newer.value)), has_no_lease]
            }
            (Condition::NewerValue, None) => vec![compare(Test::Absent)],
            (Condition::NoLease, _) => vec![has_no_lease],
        }
    }
}

/// The operation that takes back a difference.
fn operation(difference: &Difference) -> Op<'_> {
    let (key, previous) = (&difference.key[..], Previous::Unwanted);
    let Some(before) = &difference.before else {
        let keys = Keys::One(key);
        return Op::Delete { keys, previous };
    };
    let ttl_ms = difference.before_remaining_ms;
    Op::Put {
        key,
        value: &before.value,
        lifetime: ttl_ms.map_or(Lifetime::Unlimited, |ttl_ms| Lifetime::Ttl { ttl_ms }),
        previous,
    }
}

/// Encodes the nested transaction that writes all of these keys, or none.
pub(super) fn group<'a>(writes: impl Iterator<Item = (&'a Difference, Condition)>) -> Bytes {
    let mut txn = Txn::default();
    for (difference, condition) in writes {
        txn.compare.extend(condition.compares(difference));
        txn.then.push(operation(difference));
    }
    txn.encode()
}

/// Returns whether each group of a transaction was written; `None` for the result of another transaction.
pub(super) fn written_groups(result: &TxnResult) -> Option<Vec<bool>> {
    let is_written = |result: &OpResult| match result {
        OpResult::Txn { branch, .. } => Some(*branch == Branch::Then),
        _ => None,
    };
    result.results.iter().map(is_written).collect()
}

/// The revision that a native transaction has written. If it has changed nothing, its result has the revision of
/// another write, which must not be taken back in its place.
#[must_use]
pub fn written_revision(result: &TxnResult) -> Option<Revision> {
    fn is_change(result: &OpResult) -> bool {
        match result {
            OpResult::Put { .. } | OpResult::Incremented { .. } => true,
            OpResult::Deleted { count, .. } => *count > 0,
            OpResult::Got { .. } => false,
            OpResult::Txn { results, .. } => results.iter().any(is_change),
        }
    }
    result.results.iter().any(is_change).then_some(result.revision)
}

/// Creates a transaction that changes nothing, but needs the permissions for the undo of these differences.
///
/// # Errors
/// `too_large` if the transaction exceeds a limit.
pub fn undo_permission_check(differences: &[Difference], limits: &Limits) -> Result<CheckedCommand, Failure> {
    let written = differences.iter().filter(|difference| is_restorable(difference));
    let deletes = written.map(|difference| Op::Delete {
        keys: Keys::One(&difference.key),
        previous: Previous::Unwanted,
    });
    // Without conditions this branch never runs.
    let txn = Txn {
        otherwise: deletes.collect(),
        ..Txn::default()
    };
    CheckedCommand::new(&Command::Txn(txn), limits)
}
