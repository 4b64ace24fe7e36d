//! The faults of a disk that are active, and the errors that each of them excuses.
//!
//! | fault | identity | ends | excuses |
//! |---|---|---|---|
//! | a failed call | the call | with the process that has made it | an error that quotes `EIO` |
//! | a damaged old file | its name | at the first start that no longer has the file | the loss of history, and a cut of the log |
//! | rot | the disk | when the node has other files | any error |
//!
//! A full disk excuses only the failure of a small file, because the log and the flush must wait for space. Refusals for
//! lack of space are judged by what the node knows (`observer/conduct/space.rs`).

use raftkv_log::is_segment;
use raftkv_store::history::store_of;

use super::Machine;

const EIO: &str = "Input/output error";
const FULL: &str = "no storage space";

/// Returns whether an error is about a file that must wait for space.
fn is_of_large_file(error: &str) -> bool {
    // An empty file replaces each damaged one.
    let endings = [".raftlog", ".events", ".images"];
    endings.iter().any(|ending| error.contains(ending)) && !error.contains("replacing")
}

impl Machine {
    /// Returns whether an injected fault has failed a call of the present process, and this error quotes it.
    pub(super) fn has_failed_with(&self, error: &str) -> bool {
        error.contains(EIO) && !self.disk.failures().is_empty()
    }

    /// Returns whether a running process may stop with this error.
    pub(super) fn may_stop_with(&self, error: &str) -> bool {
        self.is_rotten || self.has_failed_with(error) || error.contains(FULL) && !is_of_large_file(error)
    }

    /// Returns whether a start may fail with this error, which is not about damage. A start needs a few free blocks.
    pub(super) fn may_refuse_with(&self, error: &str) -> bool {
        self.has_failed_with(error) || error.contains(FULL)
    }

    /// Returns whether the node may find damage in its history or in its old log.
    pub(super) fn has_damaged_files(&self) -> bool {
        self.is_rotten || !self.damaged_files.is_empty()
    }

    /// Notes that the damage of a rotten disk may be in any old file that has stayed.
    pub(super) fn suspect_old_files(&mut self) {
        let names = self.disk.durable_image().files.into_keys();
        self.damaged_files
            .extend(names.filter(|name| store_of(name).is_some() || is_segment(name)));
    }

    /// Ends the damage of the files that are gone. The start has completed all repairs of earlier processes.
    pub(super) fn forget_repaired_files(&mut self) {
        if !self.damaged_files.is_empty() {
            let files = self.disk.durable_image().files;
            self.damaged_files.retain(|name| files.contains_key(name));
        }
    }
}
