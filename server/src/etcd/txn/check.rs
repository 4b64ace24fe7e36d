//! The checks that etcd applies to a write before it runs.

use raftkv_etcd::messages::{PutRequest, TxnRequest};

use super::{Operation, duplicates};
use crate::config::LimitFlags;
use crate::etcd::select::Selection;
use crate::etcd::{Result, errors};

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
    size(txn, limits)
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
