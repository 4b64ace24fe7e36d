//! Verification of immutable files: the log, completed files of history, and the LSM store's list of tables and
//! value files. Damage in them shows late: at a lagging follower, in a historical read, or at the next start. So with each
//! pass of the scrub every node reads its own files and verifies all checksums (R47).
//!
//! **Damage is reported, and the node keeps running.** Every reader of these files verifies the checksums,
//! too, so damaged data is never returned to a client. The scrub itself compares the current data.
//! A read of a damaged value stops the node, like that of a damaged table. The operator decides whether to replace a node with a
//! failing disk.

use std::ops::ControlFlow;

use crate::disk::Disk;
use crate::log::LogReader;
use crate::store::MemtableNumber;
use crate::store::base::Base;
use crate::store::history::History;

/// Result of the verification of all files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesChecked {
    /// Size of the data read, in bytes.
    pub bytes: u64,
    /// Descriptions of the damage, in sentences.
    pub damage: Vec<String>,
}

/// Verifies all files. Calls `rest` with the number of bytes after each read, so that it can limit the rate
/// or stop the verification. `None`: it was stopped. Files that are compacted, trimmed or overwritten
/// meanwhile do not count as damaged.
pub fn check_cold_files<D: Disk>(
    log: &LogReader<D>,
    base: &impl Base,
    history: &History<D>,
    rest: &mut dyn FnMut(u64) -> ControlFlow<()>,
) -> Option<FilesChecked> {
    let mut checked = FilesChecked::default();
    let mut is_ended = false;
    let mut count = |bytes| {
        checked.bytes += bytes;
        let flow = rest(bytes);
        is_ended |= flow.is_break();
        flow
    };
    let mut damage = Vec::new();
    damage.extend(log.check(&mut count).err().map(|error| error.to_string()));
    damage.extend(base.check_files(&mut count).err().map(|error| error.to_string()));
    for file in history.view().files(MemtableNumber(u64::MAX)) {
        damage.extend(file.check(&mut count).err().map(|error| error.to_string()));
    }
    if is_ended {
        return None;
    }
    checked.damage = damage;
    Some(checked)
}
