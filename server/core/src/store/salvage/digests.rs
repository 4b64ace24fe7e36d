//! Digests of the replicated tables, which show that two flushes at different entries have an equal table (R123).

use bytes::Bytes;
use raftkv_protocol::KeySpan;
use raftkv_protocol::internal::Flush;
use raftkv_raft::simulation::planted;
use xxhash_rust::xxh3::Xxh3;

use super::spans;
use crate::store::base::BaseView;

/// Size beyond which a table has no digest, in bytes. Each flush reads up to this much of each table.
const MOST_BYTES: usize = 2 << 20;

/// The digest of ascending rows; `None`: a row is unknown, or they are too many.
pub(super) fn of_rows(rows: impl Iterator<Item = Option<(Bytes, Bytes)>>) -> Option<u128> {
    let (mut hash, mut bytes) = (Xxh3::new(), 0);
    for row in rows {
        for part in <[Bytes; 2]>::from(row?) {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(&part);
            bytes += part.len() + size_of::<u64>();
        }
        if bytes > MOST_BYTES {
            return None;
        }
    }
    Some(hash.digest128())
}

/// The digest of each of [`spans::tables`].
pub(crate) fn digests_in(view: &impl BaseView) -> Vec<Option<u128>> {
    let of_table = |table: KeySpan| of_rows(view.range(&table.from, table.to.as_deref()).map(Result::ok));
    spans::tables().map(of_table).collect()
}

/// The rows that one flush can have in common with another: the records, and the tables that are equal in both.
pub(super) fn shared(one: &Flush, other: &Flush) -> Vec<KeySpan> {
    let digest = |flush: &Flush, table: usize| flush.digests.get(table).copied().flatten();
    let is_equal = |table: usize| {
        planted!("tables_of_any_flush_fit" => return true);
        one.index == other.index || digest(one, table).is_some_and(|own| Some(own) == digest(other, table))
    };
    let tables = spans::tables().enumerate().filter(|(table, _)| is_equal(*table));
    [spans::records()]
        .into_iter()
        .chain(tables.map(|(_, span)| span))
        .collect()
}
