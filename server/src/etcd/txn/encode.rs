//! Translation of a checked transaction for the store.

use bytes::Bytes;
use raftkv_etcd::Code;
use raftkv_etcd::messages::{
    self as etcd, CompareResult, CompareTarget, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raftkv_protocol::{Compare, Keys, Lifetime, Op, Order, Relation, Revision, Test, Txn};

use super::Operation;
use crate::etcd::select::Selection;
use crate::etcd::{Result, errors, records};

/// Encodes one transaction.
#[derive(Default)]
pub(super) struct Encoder {
    /// Highest revision that this node is known to be unable to read.
    compacted: i64,
}

impl Encoder {
    /// Lets the reads up to this revision fail, also if the history of other nodes still has them.
    pub(super) fn compacted_up_to(compacted: i64) -> Encoder {
        Encoder { compacted }
    }

    pub(super) fn txn(&self, txn: &TxnRequest) -> Result<Bytes> {
        let parts = self.parts(txn)?;
        Ok(self.translate(txn, &parts)?.encode())
    }

    /// Creates the bytes that the translation borrows, for each of the two branches.
    pub(super) fn parts(&self, txn: &TxnRequest) -> Result<[Vec<Bytes>; 2]> {
        Ok([self.owned_parts(&txn.success)?, self.owned_parts(&txn.failure)?])
    }

    pub(super) fn translate<'a>(
        &self,
        txn: &'a TxnRequest,
        [then, otherwise]: &'a [Vec<Bytes>; 2],
    ) -> Result<Txn<'a>> {
        Ok(Txn {
            compare: txn
                .compare
                .iter()
                .filter_map(|condition| compare(condition).transpose())
                .collect::<Result<_>>()?,
            then: self.ops(&txn.success, then)?,
            otherwise: self.ops(&txn.failure, otherwise)?,
        })
    }

    /// Creates the bytes that each operation borrows: a nested transaction, or the end of a deleted range.
    fn owned_parts(&self, ops: &[RequestOp]) -> Result<Vec<Bytes>> {
        let part = |op| match Operation::of(op)? {
            Operation::Txn(nested) => self.txn(nested),
            Operation::Delete(delete) => Ok(delete.range_end.clone()),
            Operation::Range(_) | Operation::Put(_) => Ok(Bytes::new()),
        };
        ops.iter().map(part).collect()
    }

    fn ops<'a>(&self, requested: &'a [RequestOp], owned: &'a [Bytes]) -> Result<Vec<Op<'a>>> {
        let mut ops = Vec::with_capacity(requested.len());
        for (op, owned) in requested.iter().zip(owned) {
            ops.push(match Operation::of(op)? {
                Operation::Range(range) => self.read(range)?,
                Operation::Put(put) if put.ignore_value || put.ignore_lease => Op::Update {
                    key: &put.key,
                    value: (!put.ignore_value).then_some(&put.value),
                    lifetime: lifetime(put),
                    previous: records::previous(put.prev_kv),
                },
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

    fn read<'a>(&self, range: &'a RangeRequest) -> Result<Op<'a>> {
        let selection = Selection::new(range)?;
        let (keys, shape) = (records::keys(&range.key, &range.range_end), selection.shape());
        let is_plain = selection.plain_order() == Some(Order::Ascending);
        if is_plain && range.revision <= 0 {
            let limit = selection.missing();
            return Ok(Op::Get { keys, shape, limit });
        }
        let mut query = Box::new(selection.query());
        // No history contains revision 0.
        query.at = records::past(range.revision).map(|at| match range.revision <= self.compacted {
            true => Revision(0),
            false => at,
        });
        Ok(Op::Select { keys, shape, query })
    }
}

/// Translates a put, which must have its value.
pub(in crate::etcd) fn put_op(put: &PutRequest) -> Op<'_> {
    Op::Put {
        key: &put.key,
        value: &put.value,
        lifetime: lifetime(put),
        previous: records::previous(put.prev_kv),
    }
}

fn lifetime(put: &PutRequest) -> Lifetime {
    match records::lease(put.lease) {
        Some(lease) => Lifetime::Lease(lease),
        None if put.ignore_lease => Lifetime::Kept,
        None => Lifetime::Unlimited,
    }
}

/// Translates a condition; `None`: it always holds.
pub(super) fn compare(compare: &etcd::Compare) -> Result<Option<Compare<'_>>> {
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
    let is_signed = matches!(test, Test::Lease(..));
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
