//! Wrong logic of the planted bugs in reads.

use super::{PendingRead, Reads};

impl Reads {
    /// Adds a read to a batch whose request has left already, if there is one.
    pub(super) fn join_last_batch(&mut self, read: PendingRead) {
        match self.asked.back_mut() {
            Some(batch) => batch.reads.push(read),
            None => self.gathering.push(read),
        }
    }
}
