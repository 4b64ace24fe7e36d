//! Finds a key that one operation of a transaction puts and another one puts or deletes.
//!
//! The check refuses what etcd refuses. It overlooks deletes without an end, and a nested delete after a nested
//! put. In those cases the store decides whether a key would change twice.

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
        let (mut all, ops) = (Writes::default(), ops.iter().flat_map(Operation::of));
        for op in ops.clone() {
            if let Operation::Delete(delete) = op
                && delete.range_end != [0][..]
            {
                all.add_delete(records::span(&delete.key, &delete.range_end));
            }
        }
        for op in ops.clone() {
            if let Operation::Txn(nested) = op {
                let own = Writes::of_txn(nested)?;
                own.puts.iter().try_for_each(|key| all.check_put(key))?;
                all.add(own);
            }
        }
        for op in ops {
            if let Operation::Put(put) = op {
                all.check_put(&put.key)?;
                all.puts.insert(&put.key);
            }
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

    fn check_put(&self, key: &[u8]) -> Result<()> {
        match self.puts.contains(key) || self.deletes(key) {
            true => Err(errors::DUPLICATE_KEY),
            false => Ok(()),
        }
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
