//! The value files of one version of the tree. The simulator replaces the tree, and runs all code above it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{Reason, key_after};

use super::value_files::{FILE_STATES, FileState, Pointer, ValueDirectory, ValueFile, inconsistent};
use super::value_folder::Folder;
use crate::base::VALUES;
use crate::error::StoreError;

/// Number of value files whose headers a start reads. A large store has thousands, each a seek away.
const HEADERS_AT_A_START: usize = 64;

/// Number of damaged values above which their search ends.
const MAX_DAMAGED: usize = 100_000;

/// A value file with its state in one version.
type ListedFile<F> = (Arc<ValueFile<F>>, FileState);

/// Value files, by number.
pub(in crate::base) type ValueFiles<F> = BTreeMap<u64, ListedFile<F>>;

/// A fixed version of the tree, with rows as the tree stores them.
pub(in crate::base) trait Version {
    /// The place of the value files.
    type Folder: Folder;
    /// Position of lookups of ascending keys.
    type Walk;

    /// The result of [`Version::list_value_files`].
    fn value_files(&self) -> &ValueFiles<Self::Folder>;

    /// The live rows in `from..to` (`None`: no upper bound).
    fn live_rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>>;

    /// Starts lookups of ascending keys.
    fn walk(&self) -> Self::Walk;

    /// Looks up the next key of a walk.
    fn look_up(&self, walk: &mut Self::Walk, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Reads the list of value files from the rows. Reuses the files of `before`.
    fn list_value_files(
        &self,
        directory: &Arc<ValueDirectory<Self::Folder>>,
        before: Option<&Self>,
    ) -> Result<ValueFiles<Self::Folder>, StoreError> {
        let mut files = BTreeMap::new();
        for row in self.live_rows(&[FILE_STATES], None) {
            let (key, state) = row?;
            let (number, state) = FileState::decode(&key, &state)?;
            let file = match before.and_then(|before| before.value_files().get(&number)) {
                Some((file, _)) => Arc::clone(file),
                None => Arc::new(ValueFile::new(number, directory)),
            };
            files.insert(number, (file, state));
        }
        Ok(files)
    }

    /// Lets the last view delete the files that `newest` does not have. That version must be durable.
    fn replaced_by(&self, newest: &Self) {
        for (number, (file, _)) in self.value_files() {
            if !newest.value_files().contains_key(number) {
                file.mark_obsolete();
            }
        }
    }

    /// The pointers in `from..to`, which must be within the key space of values.
    fn pointers(&self, from: &[u8], to: &[u8]) -> impl Iterator<Item = Result<(Bytes, Pointer), StoreError>> {
        let rows = self.live_rows(from, Some(to));
        rows.map(|row| row.and_then(|(key, pointer)| Ok((key, Pointer::decode(&pointer)?))))
    }

    /// The file of a pointer.
    fn value_file(&self, pointer: Pointer) -> Result<&ListedFile<Self::Folder>, StoreError> {
        let listed = self.value_files().get(&pointer.file);
        listed.ok_or_else(|| inconsistent("a row points to a file that is not listed"))
    }

    /// The value of a row that the tree stores as `stored`; `None`: views do not show the row.
    fn value_of(&self, key: &[u8], stored: Option<Bytes>) -> Result<Option<Bytes>, StoreError> {
        match (key.first(), stored) {
            (Some(&VALUES), Some(pointer)) => {
                let pointer = Pointer::decode(&pointer)?;
                self.value_file(pointer)?.0.read(pointer).map(Some)
            }
            (Some(&FILE_STATES), _) => Ok(None),
            (_, stored) => Ok(stored),
        }
    }

    /// Checks that all value files exist with their header and length.
    fn check_value_files(&self) -> Result<(), StoreError> {
        let mut files = self.value_files().values();
        files.try_for_each(|(file, state)| file.check(state))
    }

    /// Like [`Version::check_value_files`], but reads only the newest headers. Each value has its own checksum.
    fn check_value_files_briefly(&self) -> Result<(), StoreError> {
        let mut files = self.value_files().values().rev();
        let mut newest = files.by_ref().take(HEADERS_AT_A_START);
        newest.try_for_each(|(file, state)| file.check(state))?;
        files.try_for_each(|(file, state)| file.check_length(state))
    }

    /// See [`BaseView::damaged_values`](crate::base::BaseView::damaged_values).
    fn damaged_values(&self, cause: Option<&str>) -> Result<BTreeSet<Bytes>, StoreError> {
        let is_named = |file: &ValueFile<Self::Folder>| {
            cause.is_none_or(|cause| Reason::names_file(cause, &file.name()))
        };
        let mut files = BTreeMap::new();
        for (number, (file, state)) in self.value_files().iter().filter(|(_, (file, _))| is_named(file)) {
            file.check(state)?;
            files.insert(*number, (file, state));
        }
        let first = files.values().map(|(_, state)| &state.first).min();
        let last = files.values().map(|(_, state)| &state.last).max();
        let mut damaged = BTreeSet::new();
        let Some((first, end)) = first.zip(last.map(|last| key_after(last))) else {
            return Ok(damaged);
        };
        for row in self.pointers(first, &end) {
            let (key, pointer) = row?;
            match files
                .get(&pointer.file)
                .map(|(file, _)| file.read_stored(pointer))
            {
                Some(Err(error)) if !error.is_damage() || damaged.len() == MAX_DAMAGED => return Err(error),
                Some(Err(_)) => drop(damaged.insert(Bytes::copy_from_slice(&key))),
                Some(Ok(_)) | None => {}
            }
        }
        Ok(damaged)
    }

    /// Size of the value files, in bytes.
    fn value_bytes(&self) -> u64 {
        self.value_files()
            .values()
            .map(|(_, state)| state.file_bytes())
            .sum()
    }
}
