//! Translation of a checked transaction for the store.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_etcd::Code;
use raftkv_etcd::messages::{self as etcd, CompareResult, CompareTarget, PutRequest, RequestOp, TxnRequest};
use raftkv_protocol::{ClusterVersion, Compare, Keys, Lifetime, Op, Order, Relation, Revision, Test, Txn};

use super::Operation;
use crate::etcd::select::Selection;
use crate::etcd::{Result, errors, records};

/// Encodes a transaction without its reads of past revisions. `deleted` collects the keys that are deleted by
/// name.
pub(super) fn encode(
    txn: &TxnRequest,
    deleted: &mut BTreeSet<Bytes>,
    version: ClusterVersion,
) -> Result<Bytes> {
    let (then, otherwise) = (
        owned_parts(&txn.success, deleted, version)?,
        owned_parts(&txn.failure, deleted, version)?,
    );
    let txn = Txn {
        compare: txn
            .compare
            .iter()
            .filter_map(|condition| compare(condition, version).transpose())
            .collect::<Result<_>>()?,
        then: ops(&txn.success, &then)?,
        otherwise: ops(&txn.failure, &otherwise)?,
    };
    Ok(txn.encode())
}

/// Creates the bytes that each operation borrows: a nested transaction, or the end of a deleted range.
fn owned_parts(
    ops: &[RequestOp],
    deleted: &mut BTreeSet<Bytes>,
    version: ClusterVersion,
) -> Result<Vec<Bytes>> {
    let part = |op| match Operation::of(op)? {
        Operation::Txn(nested) => encode(nested, deleted, version),
        // The store refuses a second delete of a key by name, but deleted ranges may overlap anything.
        Operation::Delete(delete) if delete.range_end.is_empty() && !deleted.insert(delete.key.clone()) => {
            Ok(records::successor(&delete.key))
        }
        Operation::Delete(delete) => Ok(delete.range_end.clone()),
        Operation::Range(_) | Operation::Put(_) => Ok(Bytes::new()),
    };
    ops.iter().map(part).collect()
}

fn ops<'a>(requested: &'a [RequestOp], owned: &'a [Bytes]) -> Result<Vec<Op<'a>>> {
    let mut ops = Vec::with_capacity(requested.len());
    for (op, owned) in requested.iter().zip(owned) {
        ops.push(match Operation::of(op)? {
            Operation::Range(range) if range.revision > 0 => continue,
            Operation::Range(range) => {
                let selection = Selection::new(range)?;
                Op::Get {
                    keys: records::keys(&range.key, &range.range_end),
                    shape: selection.shape(),
                    limit: selection
                        .missing()
                        .filter(|_| selection.plain_order() == Some(Order::Ascending)),
                }
            }
            Operation::Put(put) => put_op(put),
            Operation::Delete(delete) => Op::Delete {
                keys: records::keys(&delete.key, owned),
                previous: records::previous(delete.prev_kv),
            },
            Operation::Txn(_) => Op::Txn(owned),
        });
    }
    Ok(ops)
}

pub(in crate::etcd) fn put_op(put: &PutRequest) -> Op<'_> {
    Op::Put {
        key: &put.key,
        value: &put.value,
        lifetime: match records::lease(put.lease) {
            Some(lease) => Lifetime::Lease(lease),
            None if put.ignore_lease => Lifetime::Kept,
            None => Lifetime::Unlimited,
        },
        previous: records::previous(put.prev_kv),
    }
}

/// Translates a condition; `None`: it always holds.
fn compare(compare: &etcd::Compare, version: ClusterVersion) -> Result<Option<Compare<'_>>> {
    let unknown = || {
        errors::own(
            Code::InvalidArgument,
            "a comparison has an unknown result or target",
        )
    };
    let relation = match CompareResult::of(compare.result).ok_or_else(unknown)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let revision = |number: i64| Revision(number.cast_unsigned());
    let (operand, test) = match CompareTarget::of(compare.target).ok_or_else(unknown)? {
        CompareTarget::Version => (
            compare.version,
            Test::Version(relation, compare.version.cast_unsigned()),
        ),
        CompareTarget::Create => (
            compare.create_revision,
            Test::CreateRevision(relation, revision(compare.create_revision)),
        ),
        CompareTarget::Mod => (
            compare.mod_revision,
            Test::ModRevision(relation, revision(compare.mod_revision)),
        ),
        CompareTarget::Lease => (
            compare.lease,
            Test::Lease(relation, records::lease(compare.lease)),
        ),
        CompareTarget::Value => (0, Test::Value(relation, &compare.value)),
    };
    let is_signed = matches!(test, Test::Lease(..)) && version >= ClusterVersion::V2;
    if operand >= 0 || is_signed {
        return Ok(Some(Compare {
            keys: records::keys(&compare.key, &compare.range_end),
            test,
        }));
    }
    // The store has no negative numbers, so the result is the same for every key.
    let never = Compare {
        keys: Keys::One(&compare.key),
        test: Test::ModRevision(Relation::Less, Revision(0)),
    };
    Ok((!relation.holds(&0, &operand)).then_some(never))
}
