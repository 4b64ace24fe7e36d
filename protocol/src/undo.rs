//! The rules of an undo, which the client library and the HTTP API share. [`UndoPlan`] keeps its pages, and
//! [`UndoStep`] decides which keys of a page are written. This file has the transaction that writes them.
//!
//! Each key has a nested transaction, so a concurrent change of one key does not stop the others:
//! ```text
//! if the key is as it was before:        nothing
//! else if the key has not changed since: put or delete    (with force: if it has no lease)
//! else:                                  conflict, or leased
//! ```

mod plan;
mod step;

use std::fmt;

use bytes::Bytes;

use crate::{
    Branch, CheckedCommand, Command, Compare, Difference, Failure, Keys, Lifetime, Limits, Op, OpResult,
    Previous, Relation, Revision, Test, Txn, TxnResult,
};
pub use plan::UndoPlan;
pub use step::UndoStep;

/// Effect of an undo on one key. In a dry run, the effect that it would have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UndoAction {
    /// The key gets its older value again.
    Restore,
    /// The key is deleted, because it did not exist.
    Delete,
    /// The key already has its older state.
    None,
    /// The key is skipped, because it has changed again since.
    Conflict,
    /// The key is skipped, because it belongs to a lease. An undo must not create or release a lock.
    Leased,
    /// The key is skipped, because the time to live of its older value has passed.
    Expired,
}

impl UndoAction {
    /// Returns whether the key is restored or deleted.
    #[must_use]
    pub fn is_write(self) -> bool {
        matches!(self, UndoAction::Restore | UndoAction::Delete)
    }
}

impl fmt::Display for UndoAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            UndoAction::Restore => "restore",
            UndoAction::Delete => "delete",
            UndoAction::None => "none",
            UndoAction::Conflict => "conflict",
            UndoAction::Leased => "leased",
            UndoAction::Expired => "expired",
        })
    }
}

/// Options of an undo. The default is a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UndoOptions {
    /// Write the keys.
    pub apply: bool,
    /// Also overwrite keys that have changed again since.
    pub force: bool,
}

impl UndoOptions {
    /// Creates the transaction for one page of differences.
    ///
    /// # Errors
    /// `too_large` if the transaction exceeds a limit.
    pub fn command(self, differences: &[Difference], limits: &Limits) -> Result<CheckedCommand, Failure> {
        let writes = differences.iter().filter_map(|one| Some((one, write(one).ok()?)));
        let nested: Vec<Bytes> = writes.map(|(one, write)| self.guarded(one, write)).collect();
        let txn = Txn {
            then: nested.iter().map(|encoded| Op::Txn(encoded)).collect(),
            ..Txn::default()
        };
        CheckedCommand::new(&Command::Txn(txn), limits)
    }

    /// Encodes the nested transaction of one key.
    fn guarded(self, difference: &Difference, write: Op<'_>) -> Bytes {
        let keys = Keys::One(&difference.key);
        let compare = |test| Compare { keys, test };
        let after = difference.change.record.as_ref();
        let expected = after.map_or(Revision(0), |record| record.mod_revision);
        let is_unchanged = compare(Test::ModRevision(Relation::Equal, expected));
        let has_no_lease = compare(Test::Lease(Relation::Equal, None));
        let reason = Txn {
            compare: vec![has_no_lease],
            ..Txn::default()
        };
        let reason = reason.encode();
        let write = Txn {
            compare: vec![if self.force { has_no_lease } else { is_unchanged }],
            then: Vec::from_iter(self.apply.then_some(write)),
            otherwise: vec![Op::Txn(&reason)],
        };
        let write = write.encode();
        let is_as_before = match &difference.before {
            None => vec![compare(Test::Absent)],
            Some(before) => vec![
                compare(Test::Value(Relation::Equal, &before.value)),
                has_no_lease,
                // No condition can test the time to live, which may be the only difference.
                compare(Test::ModRevision(Relation::NotEqual, expected)),
            ],
        };
        let txn = Txn {
            compare: is_as_before,
            then: Vec::new(),
            otherwise: vec![Op::Txn(&write)],
        };
        txn.encode()
    }
}

/// Creates a transaction that changes nothing, but needs the permissions for the undo of these differences.
///
/// # Errors
/// `too_large` if the transaction exceeds a limit.
pub fn undo_permission_check(differences: &[Difference], limits: &Limits) -> Result<CheckedCommand, Failure> {
    let written = differences.iter().filter(|difference| write(difference).is_ok());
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

/// The operation that takes back a difference, or the reason to skip the key.
fn write(difference: &Difference) -> Result<Op<'_>, UndoAction> {
    let (key, previous) = (&difference.key[..], Previous::Unwanted);
    let mut records = difference.before.iter().chain(&difference.change.record);
    if records.any(|record| record.lease.is_some()) {
        return Err(UndoAction::Leased);
    }
    let Some(before) = &difference.before else {
        let keys = Keys::One(key);
        return Ok(Op::Delete { keys, previous });
    };
    let lifetime = match difference.before_remaining_ms {
        None => Lifetime::Unlimited,
        Some(0) => return Err(UndoAction::Expired),
        Some(ttl_ms) => Lifetime::Ttl { ttl_ms },
    };
    Ok(Op::Put {
        key,
        value: &before.value,
        lifetime,
        previous,
    })
}

/// The effect on each key, given the result of [`UndoOptions::command`]; `None` for the result of another
/// transaction.
#[must_use]
pub fn undo_actions(differences: &[Difference], result: &TxnResult) -> Option<Vec<UndoAction>> {
    let mut results = result.results.iter();
    let action = |difference: &Difference| {
        if let Err(skipped) = write(difference) {
            return Some(skipped);
        }
        let (Branch::Otherwise, inner) = nested(results.next()?)? else {
            return Some(UndoAction::None);
        };
        let (branch, reason) = nested(inner.first()?)?;
        let has_lease = matches!(reason.first().and_then(nested), Some((Branch::Otherwise, _)));
        Some(match (branch, &difference.before) {
            (Branch::Then, Some(_)) => UndoAction::Restore,
            (Branch::Then, None) => UndoAction::Delete,
            (Branch::Otherwise, _) if has_lease => UndoAction::Leased,
            (Branch::Otherwise, _) => UndoAction::Conflict,
        })
    };
    differences.iter().map(action).collect()
}

fn nested(result: &OpResult) -> Option<(Branch, &[OpResult])> {
    match result {
        OpResult::Txn { branch, results } => Some((*branch, results)),
        _ => None,
    }
}
