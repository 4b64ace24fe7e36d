//! Damage that costs only history: in its files, or in a value that a change has replaced.

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;

use crate::base::{Base, BaseView};
use crate::error::StoreError;
use crate::history::History;
use crate::values::{delete_replaced, replaced_at};

impl<D: Disk> History<D> {
    /// Gives up the history through the memtable in which a reader of `view` has met this error, and returns the oldest
    /// revision that remains. `None`: the error concerns more than history, or repairs are forbidden.
    ///
    /// The driver learns of the damage from [`History::take_repair`].
    pub fn give_up(&self, error: &StoreError, view: &impl BaseView) -> Option<Revision> {
        if !self.may_repair() {
            return None;
        }
        if !self.give_up_file(error) {
            // Offset 0 stands for a whole value file, which can have current values too.
            let StoreError::Damaged {
                file,
                offset: offset @ 1..,
                ..
            } = error
            else {
                return None;
            };
            let place = (file.clone(), *offset);
            if !self.has_given_up_value(&place) {
                self.give_up_value(replaced_at(view, &place)?, place, error);
            }
        }
        Some(self.oldest_kept())
    }

    /// Like [`History::give_up`], for a reader without a view. Returns whether the error cost only history.
    pub fn absorbs(&self, error: &StoreError, base: &impl Base) -> bool {
        base.view().is_ok_and(|view| self.give_up(error, &view).is_some())
    }

    /// Durably deletes the files and values that were given up, as soon as their memtable is flushed. No flush may run
    /// at the same time.
    ///
    /// # Errors
    /// If the disk or the LSM store fails.
    pub fn finish_repair(&self, base: &impl Base) -> Result<(), StoreError> {
        if let Some((repaired, last)) = self.delete_given_up()? {
            delete_replaced(base, last)?;
            self.note_repaired(repaired);
        }
        Ok(())
    }
}
