//! Verification of immutable files: the log, completed files of history, and the LSM store's list of tables and
//! value files. Damage in them shows late: at a lagging follower, in a historical read, or at the next start. So with each
//! pass of the scrub every node reads its own files and verifies all checksums (R47).
//!
//! Every reader of these files verifies the checksums, too, so damaged data is never returned to a client. The scrub
//! itself compares the current data. Damaged history is given up, and a damaged segment of the log can be cut. Other
//! damage is reported to the node.

use std::ops::ControlFlow;

use raftkv_log::disk::Disk;
use raftkv_log::{LogDamage, LogReader};
use raftkv_store::base::Base;
use raftkv_store::history::History;
use raftkv_store::{MemtableNumber, StoreError};

/// Result of the verification of all files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesChecked {
    /// Size of the data read, in bytes.
    pub bytes: u64,
    /// Descriptions of the damage, in sentences.
    pub damage: Vec<String>,
}

/// Verifies all files, and locates the damage of the log, whose description is the first one. Calls `rest` with the number
/// of bytes after each read, so that it can limit the rate or stop the verification. `None`: it was stopped. Files that
/// are compacted, trimmed or overwritten meanwhile do not count as damaged.
pub fn check_and_locate<D: Disk>(
    log: &LogReader<D>,
    base: &impl Base,
    history: &History<D>,
    rest: &mut dyn FnMut(u64) -> ControlFlow<()>,
) -> Option<(FilesChecked, Option<LogDamage>)> {
    let mut checked = FilesChecked::default();
    let mut is_ended = false;
    let mut count = |bytes| {
        checked.bytes += bytes;
        let flow = rest(bytes);
        is_ended |= flow.is_break();
        flow
    };
    let of_log = log.check(&mut count).err();
    let located = of_log.as_ref().and_then(|error| log.damage(error));
    let mut damage = Vec::from_iter(of_log.map(|error| error.to_string()));
    let remaining = |checked: Result<(), StoreError>| {
        let error = checked.err().filter(|error| !history.absorbs(error, base));
        error.map(|error| error.to_string())
    };
    damage.extend(remaining(base.check_files(&mut count)));
    for file in history.view().files(MemtableNumber(u64::MAX)) {
        damage.extend(remaining(file.check(&mut count)));
    }
    if is_ended {
        return None;
    }
    checked.damage = damage;
    Some((checked, located))
}
