//! Wrong logic of the planted bugs in flushes.

use raftkv_log::disk::Disk;

use super::{FlushReport, FlushRows};
use crate::base::{Base, BaseView, Row};
use crate::error::StoreError;
use crate::history::History;
use crate::memory::memtables::ImmutableMemtable;
use crate::records::checkpoint;

/// Ends a flush with two ingests: one for the checkpoint, and one for the records.
pub(super) fn split_in_two<B: Base, V: BaseView, D: Disk>(
    base: &B,
    mut flushed: FlushRows<'_, V, D>,
    history: &History<D>,
    immutable: &ImmutableMemtable,
) -> Result<FlushReport, StoreError> {
    let rows: Vec<_> = flushed.by_ref().collect::<Result<_, _>>()?;
    let is_proof = |row: &&Row| row.key == checkpoint::ROW_KEY;
    // The metadata comes first, as an engine that writes in batches might do.
    base.ingest(&mut rows.iter().filter(is_proof).cloned().map(Ok))?;
    base.ingest(&mut rows.iter().filter(|row| !is_proof(row)).cloned().map(Ok))?;
    history.note_ingested(immutable.number());
    Ok(flushed.report)
}
