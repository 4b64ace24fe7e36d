//! The wrong logic of the planted bugs of this folder.

use raftkv_log::Log;
use raftkv_log::disk::Disk;
use raftkv_replica::Restored;

/// Discards the entries after the last flush.
pub(super) fn drop_log<D: Disk>(mut log: Log<D>, restored: &mut Restored) -> Log<D> {
    if let Some(last) = restored.state.as_ref().map(|state| state.checkpoint.applied) {
        let outline = &mut restored.log;
        outline.hard_state.commit = last.index;
        if log.begin_anew(last, outline.hard_state).is_ok() {
            (outline.base, outline.last, outline.term_runs) = (last, last, Vec::new());
            outline.configurations.clear();
        }
    }
    log
}
