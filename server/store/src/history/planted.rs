//! Wrong logic of the planted bugs in history.

use raftkv_log::disk::DiskFile;

use super::shared::Kept;
use crate::MemtableNumber;

/// The last memtable with before-images, whether or not the LSM store holds it.
pub(super) fn last_with_images<F: DiskFile>(kept: &Kept<F>) -> Option<MemtableNumber> {
    let last = kept
        .memtables
        .iter()
        .rfind(|memtable| memtable.images().is_some());
    last.map(|memtable| memtable.number)
}
