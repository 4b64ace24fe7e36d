//! Finds a key that one operation of a transaction puts and another one puts or deletes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use raftkv_etcd::messages::{RequestOp, TxnRequest};
use raftkv_protocol::KeySpan;

use super::Operation;
use crate::etcd::{Result, errors, records};

/// Checks both branches of a transaction.
pub(super) fn check(txn: &TxnRequest) -> Result<()> {
    Writes::of_txn(txn).map(drop)
}

/// The keys that operations can write.
#[derive(Default)]
struct Writes<'r> {
    puts: BTreeSet<&'r [u8]>,
    /// Disjoint ranges by their first key.
    deletes: BTreeMap<Bytes, KeySpan>,
}

impl<'r> Writes<'r> {
    /// Only one branch runs, so both may write the same key.
    fn of_txn(txn: &'r TxnRequest) -> Result<Writes<'r>> {
        let mut writes = Writes::of_branch(&txn.success)?;
        writes.add(Writes::of_branch(&txn.failure)?);
        Ok(writes)
    }

    fn of_branch(ops: &'r [RequestOp]) -> Result<Writes<'r>> {
        let mut all = Writes::default();
        for op in ops {
            let mut own = Writes::default();
            match Operation::of(op)? {
                Operation::Range(_) => {}
                Operation::Put(put) => own.puts.extend([&put.key[..]]),
                Operation::Delete(delete) => own.add_delete(records::span(&delete.key, &delete.range_end)),
                Operation::Txn(nested) => own = Writes::of_txn(nested)?,
            }
            let is_written = |key: &&[u8]| all.puts.contains(key) || all.deletes(key);
            if own.puts.iter().any(is_written) || own.deletes.values().any(|span| all.puts_within(span)) {
                return Err(errors::DUPLICATE_KEY);
            }
            all.add(own);
        }
        Ok(all)
    }

    /// The last deleted range that begins at or before the bound.
    fn last_delete(&self, bound: Bound<&[u8]>) -> Option<&KeySpan> {
        let mut before = self.deletes.range::<[u8], _>((Bound::Unbounded, bound));
        before.next_back().map(|(_, span)| span)
    }

    fn deletes(&self, key: &[u8]) -> bool {
        self.last_delete(Bound::Included(key))
            .is_some_and(|span| span.contains(key))
    }

    fn puts_within(&self, span: &KeySpan) -> bool {
        let from = (Bound::Included(&span.from[..]), Bound::Unbounded);
        let first = self.puts.range::<[u8], _>(from).next();
        first.is_some_and(|key| span.contains(key))
    }

    /// Adds a range, and merges it with those that it overlaps.
    fn add_delete(&mut self, mut span: KeySpan) {
        if span.is_empty() {
            return;
        }
        while let Some(other) = self
            .last_delete(span.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
            .filter(|other| other.to.as_ref().is_none_or(|to| *to > span.from))
            .cloned()
        {
            self.deletes.remove(&other.from);
            span.from = span.from.min(other.from);
            span.to = span.to.zip(other.to).map(|(one, other)| one.max(other));
        }
        self.deletes.insert(span.from.clone(), span);
    }

    fn add(&mut self, other: Writes<'r>) {
        self.puts.extend(other.puts);
        other.deletes.into_values().for_each(|span| self.add_delete(span));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_ranges_contain_the_keys_of_their_parts() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let (mut writes, mut spans) = (Writes::default(), Vec::new());
            for _ in 0..6 {
                let from = rng.u8(..30);
                let to =
                    (rng.u8(..20) > 0).then(|| Bytes::from(vec![(from + rng.u8(..9)).saturating_sub(1)]));
                let from = Bytes::from(vec![from]);
                spans.push(KeySpan { from, to });
                writes.add_delete(spans[spans.len() - 1].clone());
                for key in 0..40 {
                    let expected = spans.iter().any(|span| span.contains(&[key]));
                    assert_eq!(writes.deletes(&[key]), expected, "{key} in {spans:?}");
                }
            }
        }
    }
}
