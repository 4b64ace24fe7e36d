//! Totals of the pages of an undo.

use bytes::Bytes;
use raftkv_client::{KeySpan, Revisions, UndoAction, UndoPage};

use crate::output;

/// Totals of the pages so far.
#[derive(Default)]
pub(super) struct Totals {
    /// The revisions of `--to` and `--until`.
    pub(super) interval: (u64, u64),
    pub(super) revision: u64,
    /// All keys that the revisions have changed, whatever becomes of them.
    pub(super) keys: u64,
    pub(super) restored: u64,
    pub(super) deleted: u64,
    /// The keys that are not put back, and those of them that have changed again.
    pub(super) unrestored: u64,
    pub(super) conflicts: u64,
    pub(super) is_atomic: bool,
    pub(super) limited_to: Option<Vec<KeySpan>>,
    /// The first key that is written, or in a dry run, that would be.
    pub(super) first_written: Option<Bytes>,
    pub(super) written: Revisions,
}

impl Totals {
    pub(super) fn add(&mut self, page: &UndoPage) {
        (self.interval, self.revision) = ((page.to.0, page.until.0), page.revision.0);
        (self.is_atomic, self.limited_to) = (page.is_atomic, page.limited_to.clone());
        self.keys += page.keys.len() as u64;
        self.unrestored += page.unrestored.len() as u64;
        for (difference, action) in &page.keys {
            self.restored += u64::from(*action == UndoAction::Restore);
            self.deleted += u64::from(*action == UndoAction::Delete);
            self.conflicts += u64::from(*action == UndoAction::Conflict);
            if action.is_write() {
                self.first_written.get_or_insert_with(|| difference.key.clone());
            }
        }
    }

    /// Formats the numbers of keys with these forms of "restore" and "delete".
    pub(super) fn effect(&self, restore: &str, delete: &str) -> String {
        let [restored, deleted] = [self.restored, self.deleted].map(output::number_of_keys);
        format!("{restore} {restored} and {delete} {deleted}")
    }
}
