//! Operations on ascending lists of disjoint spans of row keys.

use bytes::Bytes;
use raftkv_protocol::{Flush, KeySpan};
use raftkv_raft::simulation::planted;

use crate::records::rows::{self, RECORDS};
use crate::snapshot::digests::tables;

pub(super) fn between(from: &[u8], to: &[u8]) -> KeySpan {
    KeySpan {
        from: Bytes::copy_from_slice(from),
        to: Some(Bytes::copy_from_slice(to)),
    }
}

pub(super) fn records() -> KeySpan {
    between(&[RECORDS], rows::RECORDS_END)
}

/// The rows that one flush can have in common with another: the records, and the tables that are equal in both.
pub(super) fn shared(one: &Flush, other: &Flush) -> Vec<KeySpan> {
    let digest = |flush: &Flush, table: usize| flush.digests.get(table).copied().flatten();
    let is_equal = |table: usize| {
        planted!("tables_of_any_flush_fit" => return true);
        one.index == other.index || digest(one, table).is_some_and(|own| Some(own) == digest(other, table))
    };
    let tables = tables().enumerate().filter(|(table, _)| is_equal(*table));
    [records()]
        .into_iter()
        .chain(tables.map(|(_, span)| span))
        .collect()
}

/// The rows that are equal on all nodes at one entry. All other rows follow from these, or belong to one node.
pub(super) fn replicated() -> impl Iterator<Item = KeySpan> {
    [records()].into_iter().chain(tables())
}

pub(super) fn is_record(key: &[u8]) -> bool {
    key.first() == Some(&RECORDS)
}

/// The keys of the clients in a span of records.
pub(super) fn keys_in(span: &KeySpan) -> KeySpan {
    KeySpan {
        from: rows::key_of_row(&span.from),
        to: span.to.as_ref().filter(|to| is_record(to)).map(rows::key_of_row),
    }
}

/// The spans of a list that end after `key`.
fn ending_after<'s>(spans: &'s [KeySpan], key: &[u8]) -> &'s [KeySpan] {
    &spans[spans.partition_point(|span| span.to.as_ref().is_some_and(|to| to[..] <= *key))..]
}

pub(super) fn contains(spans: &[KeySpan], key: &[u8]) -> bool {
    ending_after(spans, key)
        .first()
        .is_some_and(|span| span.contains(key))
}

/// The parts of `spans` within `limit`.
pub(super) fn within<'s>(spans: &'s [KeySpan], limit: &'s KeySpan) -> impl Iterator<Item = KeySpan> + 's {
    let clipped = ending_after(spans, &limit.from).iter().map(|span| KeySpan {
        from: span.from.clone().max(limit.from.clone()),
        to: span.to.iter().chain(&limit.to).min().cloned(),
    });
    clipped.take_while(|span| !span.is_empty())
}

/// The parts of `spans` outside of `removed`.
pub(super) fn without(spans: &[KeySpan], removed: &[KeySpan]) -> Vec<KeySpan> {
    let mut left = Vec::new();
    for span in spans {
        let mut from = Some(span.from.clone());
        for gap in within(removed, span) {
            let to = Some(gap.from);
            left.extend(std::mem::replace(&mut from, gap.to).map(|from| KeySpan { from, to }));
        }
        let to = span.to.clone();
        left.extend(from.map(|from| KeySpan { from, to }));
    }
    left.retain(|span| !span.is_empty());
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operations_agree_with_those_on_sets() {
        let mut random = fastrand::Rng::with_seed(0);
        let mut span = || KeySpan {
            from: vec![random.u8(..12)].into(),
            to: Some(vec![random.u8(..14)].into()).filter(|_| random.u8(..8) > 0),
        };
        for _ in 0..1000 {
            let [one, other] = [(); 2].map(|()| KeySpan::joined(vec![span(), span(), span()]));
            let limit = span();
            let (left, clipped) = (without(&one, &other), Vec::from_iter(within(&one, &limit)));
            for key in (0..15).map(|key| [key]) {
                let has = |spans: &[KeySpan]| spans.iter().any(|span| span.contains(&key));
                assert_eq!(contains(&left, &key), has(&one) && !has(&other));
                assert_eq!(contains(&clipped, &key), has(&one) && limit.contains(&key));
            }
        }
    }
}
