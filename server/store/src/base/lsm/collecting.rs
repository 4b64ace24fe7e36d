//! Garbage collection and verification of value files.
//!
//! A file is deleted with its last live value. A collection copies the live values of the emptiest files to a
//! new one. It is due when half of the bytes are garbage: with uniform updates the emptiest files then have a
//! fifth of their values left, so four updates cause one copy. It is due earlier if the disk needs the space.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::key_after;
use raftkv_raft::simulation::{mark, mutant};

use super::engine::LsmBase;
use super::growing::BYTES_A_SYNC;
use super::separating::FileChanges;
use super::tombstones::Pace;
use super::value_files::{FileState, Pointer, ValueDirectory, ValueWriter, inconsistent};
use super::value_folder::VALUE_FILES;
use super::version::Version;
use crate::base::{Row, VALUES};
use crate::error::{StoreError, io_error};

/// A file is small below this fraction of the usual size. Less garbage than that is not collected.
const SMALL: u64 = 8;
/// Number of small files at which they are merged. Each flush with few values adds one.
const MANY_SMALL: usize = 16;
/// On a tight disk, a collection is due if this fraction of the bytes is garbage.
const GARBAGE_ON_A_TIGHT_DISK: u64 = 16;
/// The minimum garbage for a collection is at most this fraction of the free space, because puts may need that space.
const GARBAGE_OF_FREE_SPACE: u64 = 8;
/// A disk is tight below this multiple of the reserve of compactions. That is twice the reserve for puts.
const RESERVES: u64 = 8;
/// A collection uses at most this fraction of the free space. It may use the reserve if it frees more; see [`chosen`].
const OF_FREE_SPACE: u64 = 4;
/// The same for one file that is mostly garbage. It may have been written when the disk had more space.
const ONE_FILE_OF_FREE_SPACE: u64 = 2;

/// Result of [`LsmBase::collect_values`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Collection {
    /// Some files were replaced; more may be due.
    Done,
    /// The files have little garbage.
    NotDue,
    /// The disk has no space for a copy of the live values of a file, or the pace function ended the collection.
    Postponed,
}

/// Disk space, in bytes.
#[derive(Clone, Copy, Debug)]
pub(in crate::base) struct Space {
    pub(in crate::base) free: u64,
    /// Free space beyond [`RESERVES`].
    pub(in crate::base) room: u64,
}

/// The files that are worth a collection, the best first.
fn candidates<'f>(
    files: impl Iterator<Item = (u64, &'f FileState)>,
    file_bytes: u64,
    space: Space,
) -> Vec<(u64, &'f FileState)> {
    let mut files: Vec<_> = files.collect();
    let all: u64 = files.iter().map(|(_, state)| state.bytes).sum();
    let live: u64 = files.iter().map(|(_, state)| state.live_bytes).sum();
    let garbage = all - live;
    let exceeds = |min: u64| garbage > min.min(space.free / GARBAGE_OF_FREE_SPACE);
    let is_tight = garbage > space.room && exceeds(all / GARBAGE_ON_A_TIGHT_DISK);
    if exceeds(file_bytes / SMALL) && (garbage > live || is_tight) {
        let live_share = |live: u64, of: u64| (u128::from(live) << 32) / u128::from(of.max(1));
        files.retain(|(_, state)| live_share(state.live_bytes, state.bytes) <= live_share(live, all));
        files.sort_by_key(|(_, state)| live_share(state.live_bytes, state.bytes));
        return files;
    }
    files.retain(|(_, state)| state.bytes < file_bytes / SMALL);
    if files.len() < MANY_SMALL || space.room < file_bytes {
        files.clear();
    }
    files
}

/// The first of `candidates` whose live values fill one file and fit on the disk. A file that `is_held` by a reader of an
/// older version, such as a backup, stays on the disk after its collection. Its copy therefore gets nothing of the reserve.
fn chosen<'f>(
    candidates: &[(u64, &'f FileState)],
    file_bytes: u64,
    space: Space,
    is_held: impl Fn(u64) -> bool,
) -> Vec<(u64, &'f FileState)> {
    let mut chosen = Vec::new();
    let mut bytes = 0;
    for &(number, state) in candidates {
        let with_it = bytes + state.live_bytes;
        let is_worth_more = chosen.is_empty() && state.live_bytes < state.bytes / 2;
        let fraction = if is_worth_more {
            ONE_FILE_OF_FREE_SPACE
        } else {
            OF_FREE_SPACE
        };
        let usable = if is_held(number) { space.room } else { space.free };
        if with_it <= usable / fraction && (with_it <= file_bytes || chosen.is_empty()) {
            chosen.push((number, state));
            bytes = with_it;
        }
    }
    chosen
}

/// The live values of some files, ascending.
fn live_values(
    held: &impl Version,
    files: &[(u64, &FileState)],
) -> Result<Vec<(Bytes, Pointer)>, StoreError> {
    let mut found: BTreeMap<u64, u64> = files.iter().map(|(number, _)| (*number, 0)).collect();
    let mut spans: Vec<_> = files
        .iter()
        .map(|(_, state)| (&state.first, &state.last))
        .collect();
    spans.sort_unstable();
    // Files of earlier collections can each span most keys, so no row is read twice.
    let (mut live, mut read_to) = (Vec::new(), Bytes::new());
    for (first, last) in spans {
        if *last < read_to {
            continue;
        }
        let from = read_to.max(first.clone());
        read_to = key_after(last);
        for row in held.pointers(&from, &read_to) {
            let (key, pointer) = row?;
            if let Some(count) = found.get_mut(&pointer.file) {
                *count += 1;
                live.push((Bytes::copy_from_slice(&key), pointer));
            }
        }
    }
    if files
        .iter()
        .any(|(number, state)| found[number] != state.live_values)
    {
        return Err(inconsistent("a file has other values than its state shows"));
    }
    Ok(live)
}

impl LsmBase {
    /// Replaces some value files with one that has only their live values, if that is due. Reads and
    /// ingestions continue. Call again until it finds nothing to do.
    ///
    /// # Errors
    /// If the engine fails, or a value is damaged.
    pub fn collect_values(&self, pace: &Pace) -> Result<Collection, StoreError> {
        match self.collecting(|| self.collect(pace)) {
            Err(StoreError::BaseFull { .. }) => Ok(Collection::Postponed),
            collected => collected,
        }
    }

    fn space(&self) -> Result<Space, StoreError> {
        let measured = self.free_and_reserved_bytes();
        let (free, reserve) = measured.map_err(io_error("measuring the disk of", VALUE_FILES))?;
        let room = free.saturating_sub(reserve.saturating_mul(RESERVES));
        Ok(Space { free, room })
    }

    /// Returns whether the disk has space for a second copy of the tables' content, of which `moved_bytes` are
    /// already in value files.
    #[must_use]
    pub fn has_room_to_separate(&self, moved_bytes: u64) -> bool {
        let rest = self.row_statistics().bytes.saturating_sub(moved_bytes);
        self.space().is_ok_and(|space| space.room > rest)
    }

    /// Size of the value files, and of the live values in them, in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> (u64, u64) {
        let held = self.newest();
        let live = held.value_files().values().map(|(_, state)| state.live_bytes);
        (held.value_bytes(), live.sum())
    }

    fn collect(&self, pace: &Pace) -> Result<Collection, StoreError> {
        self.let_go()?;
        let held = self.newest();
        if held.value_files().is_empty() {
            return Ok(Collection::NotDue);
        }
        let copies = match Copies::write(&*held, self.value_directory(), self.space()?, pace)? {
            ControlFlow::Continue(copies) => copies,
            ControlFlow::Break(collection) => return Ok(collection),
        };
        drop(held);
        self.ingest_stored(|held| copies.into_rows(held))?;
        Ok(Collection::Done)
    }

    /// Verifies the headers of the value files and all live values. Holds no view while `read` runs.
    pub(super) fn check_values(
        &self,
        read: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.newest().check_value_files()?;
        let mut next = Some(vec![VALUES]);
        while let Some(from) = next.take() {
            let held = self.newest();
            let mut bytes = 0;
            for row in held.pointers(&from, &[VALUES + 1]) {
                let (key, pointer) = row?;
                if bytes >= BYTES_A_SYNC {
                    next = Some(key.to_vec());
                    break;
                }
                bytes += held.value_file(pointer)?.0.read_stored(pointer)?.len();
            }
            drop(held);
            if bytes > 0 && read(bytes as u64).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// The live values of some files, copied to new files that are durable.
pub(in crate::base) struct Copies {
    /// Each key with its old and its new pointer, ascending.
    moved: Vec<(Bytes, Pointer, Pointer)>,
    written: BTreeMap<u64, FileState>,
}

impl Copies {
    /// The first part of a collection, during which ingestions continue. `Break`: nothing was copied.
    pub(in crate::base) fn write<V: Version>(
        held: &V,
        directory: &Arc<ValueDirectory<V::Folder>>,
        space: Space,
        pace: &Pace,
    ) -> Result<ControlFlow<Collection, Copies>, StoreError> {
        let files = held
            .value_files()
            .iter()
            .map(|(number, (_, state))| (*number, state));
        let candidates = candidates(files, directory.file_bytes, space);
        if candidates.is_empty() {
            return Ok(ControlFlow::Break(Collection::NotDue));
        }
        // Each version that lists a file has one reference to it.
        let is_held = |number| Arc::strong_count(&held.value_files()[&number].0) > 1;
        let files = chosen(&candidates, directory.file_bytes, space, is_held);
        // A single file without garbage would be copied again and again.
        if files.len() < 2 && files.iter().all(|(_, state)| state.live_bytes == state.bytes) {
            return Ok(ControlFlow::Break(Collection::Postponed));
        }
        let mut writer = ValueWriter::new(directory);
        let (mut moved, mut unpaced_bytes) = (Vec::new(), 0);
        for (key, from) in live_values(held, &files)? {
            let stored = held.value_file(from)?.0.read_stored(from)?;
            let to = writer.copy(&key, &stored, from)?;
            moved.push((key, from, to));
            unpaced_bytes += stored.len();
            if unpaced_bytes >= BYTES_A_SYNC && pace(std::mem::take(&mut unpaced_bytes) as u64).is_break() {
                // Like a full disk, this removes the copy.
                return Err(StoreError::BaseFull {
                    action: "collecting values",
                });
            }
        }
        let written = writer.finish()?;
        mark("values: live ones copied by a collection");
        Ok(ControlFlow::Continue(Copies { moved, written }))
    }

    /// The rows that point to the copies, for an ingestion over `held`. Other ingestions may have changed some of
    /// the values during the copy.
    pub(in crate::base) fn into_rows(self, held: Arc<impl Version>) -> Result<Vec<Row>, StoreError> {
        let mut changes = FileChanges::new(held);
        changes.add(self.written);
        let mut rows = Vec::with_capacity(self.moved.len());
        for (key, from, to) in self.moved {
            if changes.pointer_of(&key)? == Some(from) || mutant("collection_ignores_a_later_flush") {
                changes.release(from)?;
                let value = Some(to.encode());
                rows.push(Row { key, value });
            } else {
                mark("values: one was deleted while a collection copied it");
                changes.release(to)?;
            }
        }
        rows.extend(changes.into_rows());
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLENTY: Space = Space {
        free: 1 << 40,
        room: 1 << 40,
    };

    /// The files to collect, of those with these sizes and live bytes. The usual size is 800.
    fn choice(files: &[(u64, u64)], space: Space) -> Vec<u64> {
        let state = |&(bytes, live_bytes): &(u64, u64)| FileState {
            bytes,
            live_bytes,
            ..FileState::default()
        };
        let states: Vec<FileState> = files.iter().map(state).collect();
        let chosen = chosen(&candidates((0..).zip(&states), 800, space), 800, space, |_| false);
        chosen.into_iter().map(|(number, _)| number).collect()
    }

    #[test]
    fn the_emptiest_files_are_collected_when_half_is_garbage() {
        assert_eq!(choice(&[(800, 700), (800, 100)], PLENTY), [0; 0]);
        assert_eq!(choice(&[(800, 700), (800, 200), (800, 100)], PLENTY), [2, 1]);
        assert_eq!(choice(&[(800, 300); 5], PLENTY), [0, 1]);
    }

    #[test]
    fn a_tight_disk_collects_earlier_and_only_what_fits() {
        let files = [(800, 800), (800, 500), (800, 200)];
        assert_eq!(
            choice(
                &files,
                Space {
                    free: 4000,
                    room: 1000
                }
            ),
            [0; 0]
        );
        assert_eq!(choice(&files, Space { free: 4000, room: 0 }), [2, 1]);
        assert_eq!(choice(&files, Space { free: 800, room: 0 }), [2]);
        assert_eq!(choice(&files, Space { free: 400, room: 0 }), [2]);
        assert_eq!(choice(&files, Space { free: 398, room: 0 }), [0; 0]);
    }

    #[test]
    fn a_nearly_full_disk_collects_little_garbage() {
        let files = [(800, 800), (800, 800), (100, 10)];
        assert_eq!(choice(&files, Space { free: 800, room: 0 }), [0; 0]);
        assert_eq!(choice(&files, Space { free: 400, room: 0 }), [2]);
    }

    #[test]
    fn many_small_files_are_merged() {
        assert_eq!(choice(&[(10, 10); 15], PLENTY), [0; 0]);
        assert_eq!(choice(&[(10, 10); 16], PLENTY).len(), 16);
    }
}
