//! Digests of the replicated tables, which show that two flushes at different entries have an equal table (R123).

use bytes::Bytes;
use raftkv_protocol::KeySpan;
use xxhash_rust::xxh3::Xxh3;

use crate::base::BaseView;
use crate::records::rows::{
    ATTACHED, AUTH, BATCHES, COMPACTIONS_ROW, HOLD, LEASES, SESSIONS, SUMMARY_ROW, VALUE_LISTS,
};

/// Size beyond which a table has no digest, in bytes. Each flush reads up to this much of each table.
const MAX_BYTES: usize = 2 << 20;

/// The digest of ascending rows; `None`: a row is unknown, or they are too many.
pub(crate) fn of_rows(rows: impl Iterator<Item = Option<(Bytes, Bytes)>>) -> Option<u128> {
    let (mut hash, mut bytes) = (Xxh3::new(), 0);
    for row in rows {
        for part in <[Bytes; 2]>::from(row?) {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(&part);
            bytes += part.len() + size_of::<u64>();
        }
        if bytes > MAX_BYTES {
            return None;
        }
    }
    Some(hash.digest128())
}

/// The digest of each of [`tables`].
pub(crate) fn digests_in(view: &impl BaseView) -> Vec<Option<u128>> {
    let of_table = |table: KeySpan| of_rows(view.range(&table.from, table.to.as_deref()).map(Result::ok));
    tables().map(of_table).collect()
}

/// The rows of each replicated table, ascending. Stored digests have this order.
pub fn tables() -> impl Iterator<Item = KeySpan> {
    let bounds: [(&'static [u8], &'static [u8]); 6] = [
        (&[LEASES], &[ATTACHED]),
        (&[SESSIONS], COMPACTIONS_ROW),
        (COMPACTIONS_ROW, SUMMARY_ROW),
        (&[AUTH], &[HOLD]),
        (&[HOLD], &[BATCHES]),
        (&[BATCHES], &[VALUE_LISTS]),
    ];
    bounds.into_iter().map(|(from, to)| KeySpan {
        from: Bytes::from_static(from),
        to: Some(Bytes::from_static(to)),
    })
}
