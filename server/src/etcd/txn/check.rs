//! The checks that etcd applies to a write before it runs, and the limits of the translation.

use raftkv_etcd::Code;
use raftkv_etcd::messages::{PutRequest, TxnRequest};
use raftkv_protocol::KeySpan;

use super::{Operation, duplicates};
use crate::config::LimitFlags;
use crate::etcd::select::Selection;
use crate::etcd::{Result, errors, records};

pub(in crate::etcd) fn size(request: &impl prost::Message, limits: &LimitFlags) -> Result<()> {
    if request.encoded_len() > limits.max_request_bytes {
        Err(errors::TOO_LARGE)
    } else {
        Ok(())
    }
}

pub(in crate::etcd) fn key(key: &[u8]) -> Result<()> {
    if key.is_empty() {
        Err(errors::EMPTY_KEY)
    } else {
        Ok(())
    }
}

pub(in crate::etcd) fn put(put: &PutRequest) -> Result<()> {
    key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(errors::VALUE_PROVIDED);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(errors::LEASE_PROVIDED);
    }
    Ok(())
}

/// Checks both branches of a transaction, whichever will run.
pub(super) fn txn(txn: &TxnRequest, limits: &LimitFlags) -> Result<()> {
    well_formed(txn, limits.max_txn_ops)?;
    duplicates::check(txn)?;
    size(txn, limits)?;
    translatable(txn, &mut Vec::new())
}

/// `max_ops` limits each list. Nested transactions get what the longest list leaves.
fn well_formed(txn: &TxnRequest, max_ops: usize) -> Result<()> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(errors::TOO_MANY_OPS)?;
    txn.compare.iter().try_for_each(|compare| key(&compare.key))?;
    for op in txn.success.iter().chain(&txn.failure) {
        match Operation::of(op)? {
            Operation::Range(range) => drop(Selection::new(range)?),
            Operation::Put(request) => put(request)?,
            Operation::Delete(delete) => key(&delete.key)?,
            Operation::Txn(nested) => well_formed(nested, left)?,
        }
    }
    Ok(())
}

/// Refuses what the store would execute differently. etcd evaluates nested conditions before the first
/// operation, the store after the earlier ones. `written` has the keys that these can write.
fn translatable(txn: &TxnRequest, written: &mut Vec<KeySpan>) -> Result<()> {
    let refused = |message| Err(errors::own(Code::Unimplemented, message));
    for compare in &txn.compare {
        let compared = records::span(&compare.key, &compare.range_end);
        if written.iter().any(|span| overlap(span, &compared)) {
            return refused(
                "a nested transaction compares a key that an earlier operation writes; move it before that \
                 operation",
            );
        }
    }
    let (before, mut by_branches) = (written.len(), Vec::new());
    for branch in [&txn.success, &txn.failure] {
        for op in branch {
            match Operation::of(op)? {
                Operation::Range(_) => {}
                Operation::Put(put) if put.ignore_value || put.ignore_lease => {
                    return refused(
                        "ignore_value and ignore_lease are not served within a transaction; send the value \
                         and the lease, and compare mod_revision",
                    );
                }
                Operation::Put(put) => written.push(KeySpan::one(&put.key)),
                Operation::Delete(delete) => written.push(records::span(&delete.key, &delete.range_end)),
                Operation::Txn(nested) => translatable(nested, written)?,
            }
        }
        by_branches.extend(written.drain(before..));
    }
    written.extend(by_branches);
    Ok(())
}

fn overlap(a: &KeySpan, b: &KeySpan) -> bool {
    let first = (&a.from).max(&b.from);
    a.contains(first) && b.contains(first)
}
