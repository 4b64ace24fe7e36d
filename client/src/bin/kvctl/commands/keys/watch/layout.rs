//! Decides which keys of a prefix become files of `kvctl watch --into`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_client::Record;

use crate::output::file_names::{names, obstacle};

/// The files of one state, and the keys that it lacks. Both are listed by their paths.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) files: BTreeMap<Bytes, Bytes>,
    pub(super) left_out: BTreeMap<Bytes, &'static str>,
}

impl Layout {
    /// Arranges paths with their values, beside the `foreign` names that the directory has already.
    pub(super) fn of(values: impl Iterator<Item = (Bytes, Bytes)>, foreign: &BTreeSet<Vec<u8>>) -> Layout {
        let (mut layout, mut folders) = (Layout::default(), BTreeSet::new());
        for (path, value) in values {
            let reason = obstacle(&path).or_else(|| match first_name(&path) {
                [b'.', b'.', ..] => Some("names that begin with .. are reserved"),
                name if foreign.contains(name) => Some("the directory has another file with its name"),
                _ => None,
            });
            if let Some(reason) = reason {
                layout.left_out.insert(path, reason);
            } else {
                folders.extend(folders_of(&path).map(|folder| path.slice_ref(folder)));
                layout.files.insert(path, value);
            }
        }
        for folder in folders {
            layout.leave_out(folder, "it is also a folder");
        }
        layout
    }

    /// Leaves out the file with this path, if there is one.
    pub(super) fn leave_out(&mut self, path: Bytes, reason: &'static str) {
        if self.files.remove(&path).is_some() {
            self.left_out.insert(path, reason);
        }
    }
}

/// The records without the leased keys below another key. A lock that is named after a key has such keys, which would
/// turn the file of that key into a folder for as long as the lock is held.
pub(super) fn without_locks(records: &BTreeMap<Bytes, Record>) -> impl Iterator<Item = (&Bytes, &Record)> {
    let is_key = |folder: &[u8]| records.contains_key(folder);
    records
        .iter()
        .filter(move |(key, record)| record.lease.is_none() || !folders_of(key).any(is_key))
}

/// The name that a path has directly in the directory.
pub(super) fn first_name(path: &[u8]) -> &[u8] {
    names(path).next().unwrap_or_default()
}

/// The paths of the folders that contain a file, the outermost first.
pub(super) fn folders_of(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..path.len())
        .filter(|at| path[*at] == b'/')
        .map(|at| &path[..at])
}
