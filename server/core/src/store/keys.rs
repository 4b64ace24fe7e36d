//! Ascending scan of the keys of a snapshot view, for counts. It decodes no record and allocates nothing for a key.

use std::iter::Peekable;
use std::ops::ControlFlow;

use super::base::{BaseView, KeyVisitor};
use super::error::StoreError;
use super::held_rows::HeldRow;
use super::history::KeyRange;
use super::layer::SortedRows;
use super::rows;

/// The newest row of each key in the memtables.
struct MemoryRows<'s> {
    /// The first row and the rest of each run, newest memtable first.
    runs: Vec<(&'s HeldRow, SortedRows<'s>)>,
}

impl<'s> Iterator for MemoryRows<'s> {
    type Item = &'s HeldRow;

    fn next(&mut self) -> Option<&'s HeldRow> {
        // The newest memtable wins a tie, because `min_by_key` returns the first minimum.
        let firsts = self.runs.iter().map(|(first, _)| *first);
        let lowest = firsts.min_by_key(|row| row.key.as_bytes())?;
        self.runs.retain_mut(|(first, rest)| {
            first.key != lowest.key || rest.next().map(|next| *first = next).is_some()
        });
        Some(lowest)
    }
}

/// Visits the keys of `range` in the memtables and the LSM store, including tombstones. The size of a record in
/// memory is 0. `runs` must begin with the newest memtable.
pub(super) fn visit_keys<'s>(
    runs: impl Iterator<Item = SortedRows<'s>>,
    view: &impl BaseView,
    range: &KeyRange,
    visit: KeyVisitor<'_>,
) -> Result<(), StoreError> {
    let runs = runs.filter_map(|mut rest| Some((rest.next()?, rest))).collect();
    let mut memory = MemoryRows { runs }.peekable();
    let end = range.to.as_deref().map(rows::record_row);
    let end = end.as_deref().unwrap_or(rows::RECORDS_END);
    let mut flow = ControlFlow::Continue(());
    view.visit_keys(&rows::record_row(&range.from), end, &mut |row_key, size| {
        flow = visit_through(&mut memory, (&row_key[1..], size), visit);
        flow
    })?;
    if flow.is_continue() {
        let _ = memory.try_for_each(|row| visit(row.key.as_bytes(), size_in_memory(row)));
    }
    Ok(())
}

/// Visits the rows in memory up to a key of the LSM store, and then that key, unless memory has replaced it.
fn visit_through(
    memory: &mut Peekable<MemoryRows<'_>>,
    (key, size): (&[u8], Option<usize>),
    visit: KeyVisitor<'_>,
) -> ControlFlow<()> {
    while let Some(row) = memory.next_if(|row| row.key.as_bytes() <= key) {
        visit(row.key.as_bytes(), size_in_memory(row))?;
        if row.key.as_bytes() == key {
            return ControlFlow::Continue(());
        }
    }
    visit(key, size)
}

fn size_in_memory(row: &HeldRow) -> Option<usize> {
    row.held.slot.live().map(|_| 0)
}
