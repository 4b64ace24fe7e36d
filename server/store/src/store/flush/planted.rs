//! Wrong logic of the planted bugs in flushes.

use super::{FlushReport, FlushRows};
use crate::disk::Disk;
use crate::store::base::{Base, BaseView, Row};
use crate::store::error::StoreError;
use crate::store::history::History;
use crate::store::memory::memtables::ImmutableMemtable;
use crate::store::records::flush_metadata;

/// Ends a flush with two ingests: one for the flush metadata, and one for the records.
pub(super) fn split_in_two<B: Base, V: BaseView, D: Disk>(
    base: &B,
    mut flushed: FlushRows<'_, V, D>,
    history: &History<D>,
    immutable: &ImmutableMemtable,
) -> Result<FlushReport, StoreError> {
    let rows: Vec<_> = flushed.by_ref().collect::<Result<_, _>>()?;
    let is_proof = |row: &&Row| row.key == flush_metadata::ROW_KEY;
    // The metadata comes first, as an engine that writes in batches might do.
    base.ingest(&mut rows.iter().filter(is_proof).cloned().map(Ok))?;
    base.ingest(&mut rows.iter().filter(|row| !is_proof(row)).cloned().map(Ok))?;
    history.note_ingested(immutable.number());
    Ok(flushed.report)
}
