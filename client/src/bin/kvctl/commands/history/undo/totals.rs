//! Totals of the pages of an undo.

use raftkv_client::{UndoAction, UndoPage};

use crate::output;

/// Totals of the pages so far.
#[derive(Default)]
pub(super) struct Totals {
    /// The revisions of `--to` and `--until`.
    pub(super) interval: (u64, u64),
    pub(super) revision: u64,
    pub(super) restored: u64,
    pub(super) deleted: u64,
    pub(super) conflicts: u64,
    pub(super) leased: u64,
    /// The revision before the first write, and that of the last one.
    pub(super) written: Option<(u64, u64)>,
    /// Other changes lie between the writes.
    pub(super) is_interleaved: bool,
}

impl Totals {
    pub(super) fn add(&mut self, page: &UndoPage) {
        (self.interval, self.revision) = ((page.to.0, page.until.0), page.revision.0);
        for (_, action) in &page.keys {
            self.restored += u64::from(*action == UndoAction::Restore);
            self.deleted += u64::from(*action == UndoAction::Delete);
            self.conflicts += u64::from(*action == UndoAction::Conflict);
            self.leased += u64::from(*action == UndoAction::Leased);
        }
        if page.keys.iter().any(|(_, action)| action.is_write()) {
            let before = self.revision - 1;
            let (first, last) = self.written.unwrap_or((before, before));
            self.is_interleaved |= last != before;
            self.written = Some((first, self.revision));
        }
    }

    /// Formats the numbers of keys with these forms of "restore" and "delete".
    pub(super) fn effect(&self, restore: &str, delete: &str) -> String {
        let [restored, deleted] = [self.restored, self.deleted].map(output::number_of_keys);
        format!("{restore} {restored} and {delete} {deleted}")
    }
}
