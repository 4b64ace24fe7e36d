//! Ascending scan of the keys of a snapshot view, for counts. It decodes no record and allocates nothing for a key.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use raftkv_protocol::{KeySpan, Revision};

use crate::base::BaseView;
use crate::error::StoreError;
use crate::memory::held_rows::HeldRow;
use crate::memory::layer::SortedRows;
use crate::memory::memtable::Held;
use crate::records::record::Lineage;
use crate::records::rows;

/// State of a key at the revision of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Announcement {
    /// The key existed. Its value has this size in the tables, or 0 in memory.
    Live(usize),
    /// The key has a tombstone, or was created later.
    Deleted,
    /// A memtable changed the key both before and after the revision, so only history has its state.
    Unknown,
}

/// Receives the keys of a scan.
pub(super) type PresenceVisitor<'v> = &'v mut dyn FnMut(&[u8], Announcement) -> ControlFlow<()>;

/// The rows of all memtables, by key.
struct MemoryRows<'s> {
    /// The first row and the rest of each run, in descending order. Among equal keys the newest memtable is last.
    runs: Vec<Cursor<'s>>,
    at: Revision,
}

struct Cursor<'s> {
    /// Key of `row`, and the position of its run among all.
    order: (&'s [u8], usize),
    row: &'s HeldRow,
    rest: SortedRows<'s>,
}

impl<'s> MemoryRows<'s> {
    fn insert(&mut self, position: usize, mut rest: SortedRows<'s>) {
        let Some(row) = rest.next() else { return };
        let order = (row.key.as_bytes(), position);
        // The few long runs have most rows, so their place is near the end.
        let above = self.runs.iter().rposition(|run| run.order > order);
        let place = above.map_or(0, |above| above + 1);
        self.runs.insert(place, Cursor { order, row, rest });
    }

    fn peek(&self) -> Option<&'s [u8]> {
        self.runs.last().map(|run| run.order.0)
    }

    /// Moves past `key`, which must be the lowest. `None`: all its changes in memory are later than the revision.
    fn take(&mut self, key: &[u8]) -> Option<Announcement> {
        let mut announcement = None;
        while let Some(run) = self.runs.pop_if(|run| run.order.0 == key) {
            announcement = announcement.or_else(|| announcement_at(&run.row.held, self.at));
            self.insert(run.order.1, run.rest);
        }
        announcement
    }
}

fn announcement_at(held: &Held, at: Revision) -> Option<Announcement> {
    let is_old = held.slot.mod_revision() <= at;
    Some(match held.slot.live().map(|stored| stored.lineage) {
        _ if held.first_revision > at => return None,
        Some(_) if is_old => Announcement::Live(0),
        None if is_old => Announcement::Deleted,
        Some(Lineage::Known { create_revision, .. }) if create_revision <= at => Announcement::Live(0),
        Some(_) | None => Announcement::Unknown,
    })
}

/// Visits the keys of `range` in the memtables and the LSM store, as of revision `at`. `runs` must begin with the
/// newest memtable, and the LSM store must have no later revision.
pub(crate) fn visit_keys<'s>(
    runs: impl Iterator<Item = SortedRows<'s>>,
    view: &impl BaseView,
    (range, at): (&KeySpan, Revision),
    visit: PresenceVisitor<'_>,
) -> Result<(), StoreError> {
    let mut memory = MemoryRows { runs: Vec::new(), at };
    for (position, run) in runs.enumerate() {
        memory.insert(position, run);
    }
    let end = range.to.as_deref().map(rows::record_row);
    let end = end.as_deref().unwrap_or(rows::RECORDS_END);
    let mut flow = ControlFlow::Continue(());
    view.visit_keys(&rows::record_row(&range.from), end, &mut |row_key, size| {
        let announcement = size.map_or(Announcement::Deleted, Announcement::Live);
        flow = visit_through(&mut memory, (&row_key[1..], announcement), visit);
        flow
    })?;
    while flow.is_continue()
        && let Some(key) = memory.peek()
    {
        flow = visit(key, memory.take(key).unwrap_or(Announcement::Deleted));
    }
    Ok(())
}

/// Visits the rows in memory up to a key of the LSM store, and then that key.
fn visit_through(
    memory: &mut MemoryRows<'_>,
    (key, flushed): (&[u8], Announcement),
    visit: PresenceVisitor<'_>,
) -> ControlFlow<()> {
    while let Some(in_memory) = memory.peek() {
        match in_memory.cmp(key) {
            Ordering::Less => visit(in_memory, memory.take(in_memory).unwrap_or(Announcement::Deleted))?,
            Ordering::Equal => return visit(key, memory.take(key).unwrap_or(flushed)),
            Ordering::Greater => break,
        }
    }
    visit(key, flushed)
}
