//! The checks that etcd applies to a write before it runs, and the limits of the translation.

use raftkv_etcd::Code;
use raftkv_etcd::messages::{PutRequest, RequestOp, TxnRequest};
use raftkv_protocol::KeySpan;

use super::Operation;
use crate::etcd::select::Selection;
use crate::etcd::{Result, errors, records};

/// Maximum length of each list of a transaction. Nested transactions share the rest.
const MAX_OPS: usize = 128;

/// Maximum size of a write, as in etcd.
const MAX_REQUEST_BYTES: usize = 1536 << 10;

pub(in crate::etcd) fn size(request: &impl prost::Message) -> Result<()> {
    if request.encoded_len() > MAX_REQUEST_BYTES {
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
pub(super) fn txn(txn: &TxnRequest) -> Result<()> {
    // The later checks are quadratic in this number.
    if well_formed(txn, MAX_OPS)? > raftkv_protocol::MAX_TXN_KEYS {
        return Err(errors::TOO_MANY_OPS);
    }
    Writes::of_txn(txn)?;
    size(txn)?;
    translatable(txn, &mut Vec::new())
}

/// Returns the number of all conditions and operations.
fn well_formed(txn: &TxnRequest, max_ops: usize) -> Result<usize> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(errors::TOO_MANY_OPS)?;
    txn.compare.iter().try_for_each(|compare| key(&compare.key))?;
    let mut count = txn.compare.len() + txn.success.len() + txn.failure.len();
    for op in txn.success.iter().chain(&txn.failure) {
        match Operation::of(op)? {
            Operation::Range(range) => drop(Selection::new(range)?),
            Operation::Put(request) => put(request)?,
            Operation::Delete(delete) => key(&delete.key)?,
            Operation::Txn(nested) => count += well_formed(nested, left)?,
        }
    }
    Ok(count)
}

/// The keys that operations can write.
#[derive(Default)]
struct Writes<'r> {
    puts: Vec<&'r [u8]>,
    deletes: Vec<KeySpan>,
}

impl<'r> Writes<'r> {
    /// Only one branch runs, so both may write the same key.
    fn of_txn(txn: &'r TxnRequest) -> Result<Writes<'r>> {
        let mut writes = Writes::of_branch(&txn.success)?;
        writes.add(Writes::of_branch(&txn.failure)?);
        Ok(writes)
    }

    /// Refuses a key that one operation puts and another one puts or deletes.
    fn of_branch(ops: &'r [RequestOp]) -> Result<Writes<'r>> {
        let mut all = Writes::default();
        for op in ops {
            let mut own = Writes::default();
            match Operation::of(op)? {
                Operation::Range(_) => {}
                Operation::Put(put) => own.puts.push(&put.key),
                Operation::Delete(delete) => own.deletes.push(records::span(&delete.key, &delete.range_end)),
                Operation::Txn(nested) => own = Writes::of_txn(nested)?,
            }
            if own
                .puts
                .iter()
                .any(|key| all.puts.contains(key) || all.deletes(key))
                || all.puts.iter().any(|key| own.deletes(key))
            {
                return Err(errors::DUPLICATE_KEY);
            }
            all.add(own);
        }
        Ok(all)
    }

    fn deletes(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|span| span.contains(key))
    }

    fn add(&mut self, other: Writes<'r>) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }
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
