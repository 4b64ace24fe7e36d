//! Wrong logic of the planted bugs in the list of configurations.

use raftkv_raft::Write;

use super::Members;

impl Members {
    /// Cuts the list only when the log is written, although the commit index has already moved.
    pub(super) fn truncate_late(&mut self, write: &Write) {
        if let Some(from) = write.truncate_from {
            self.known.retain(|known| known.entry.id.index < from);
        }
    }
}
