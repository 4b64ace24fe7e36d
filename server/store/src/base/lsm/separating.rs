//! The part of an ingestion that moves values to value files and keeps the states of these files exact.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use super::value_files::{FILE_STATES, FileState, Pointer, ValueDirectory, ValueWriter, inconsistent};
use super::value_folder::Folder;
use super::version::Version;
use crate::base::{CompressedRows, Row, VALUES};
use crate::error::StoreError;

/// Changes of one ingestion to the states of the value files.
pub(super) struct FileChanges<V: Version> {
    /// The version that the ingestion changes.
    held: Arc<V>,
    /// The highest key in any file.
    highest: Option<Bytes>,
    walk: V::Walk,
    changed: BTreeMap<u64, FileState>,
}

impl<V: Version> FileChanges<V> {
    pub(super) fn new(held: Arc<V>) -> FileChanges<V> {
        let last_keys = held.value_files().values().map(|(_, state)| &state.last);
        FileChanges {
            highest: last_keys.max().cloned(),
            walk: held.walk(),
            held,
            changed: BTreeMap::new(),
        }
    }

    /// The pointer of `key` before the ingestion. Keys must ascend.
    pub(super) fn pointer_of(&mut self, key: &Bytes) -> Result<Option<Pointer>, StoreError> {
        if Some(key) > self.highest.as_ref() {
            return Ok(None);
        }
        let row = self.held.look_up(&mut self.walk, key)?;
        row.map(|row| Pointer::decode(&row)).transpose()
    }

    /// Adds new files, which are durable.
    pub(super) fn add(&mut self, files: BTreeMap<u64, FileState>) {
        self.changed.extend(files);
    }

    /// Records that no row has this pointer any more.
    pub(super) fn release(&mut self, pointer: Pointer) -> Result<(), StoreError> {
        let state = match self.changed.entry(pointer.file) {
            Entry::Occupied(changed) => changed.into_mut(),
            Entry::Vacant(unchanged) => unchanged.insert(self.held.value_file(pointer)?.1.clone()),
        };
        let bytes = state.live_bytes.checked_sub(pointer.stored_bytes.into());
        (state.live_values, state.live_bytes) = (state.live_values.checked_sub(1).zip(bytes))
            .ok_or_else(|| inconsistent("a file has more values than its state shows"))?;
        Ok(())
    }

    /// The last rows of the ingestion. A file without live values loses its row.
    pub(super) fn into_rows(self) -> Vec<Row> {
        let rows = self.changed.into_iter().map(|(file, state)| Row {
            key: FileState::key(file),
            value: (state.live_values > 0).then(|| state.encode()),
        });
        rows.collect()
    }
}

/// The rows of an ingestion as the tree stores them: pointers replace values, and the states of the files follow.
pub(in crate::base) struct Separated<'r, V: Version> {
    rows: &'r mut dyn Iterator<Item = Result<Row, StoreError>>,
    compressed: CompressedRows<'r>,
    /// `None` after the last of `rows`.
    values: Option<(ValueWriter<V::Folder>, FileChanges<V>)>,
    states: std::vec::IntoIter<Row>,
}

impl<'r, V: Version> Separated<'r, V> {
    pub(in crate::base) fn new(
        rows: &'r mut dyn Iterator<Item = Result<Row, StoreError>>,
        compressed: CompressedRows<'r>,
        directory: &Arc<ValueDirectory<V::Folder>>,
        held: Arc<V>,
    ) -> Separated<'r, V> {
        Separated {
            rows,
            compressed,
            values: Some((ValueWriter::new(directory), FileChanges::new(held))),
            states: Vec::new().into_iter(),
        }
    }

    fn advance(&mut self) -> Result<Option<Row>, StoreError> {
        if let Some((writer, changes)) = &mut self.values
            && let Some(row) = self.rows.next().transpose()?
        {
            return match row.key.first() {
                Some(&VALUES) => separate(row, self.compressed, writer, changes).map(Some),
                Some(&FILE_STATES) => Err(StoreError::Engine {
                    action: "ingesting",
                    what: format!("the key space {FILE_STATES} is reserved"),
                }),
                Some(_) | None => Ok(Some(row)),
            };
        }
        if let Some((writer, mut changes)) = self.values.take() {
            changes.add(writer.finish()?);
            self.states = changes.into_rows().into_iter();
        }
        Ok(self.states.next())
    }
}

fn separate(
    row: Row,
    compressed: CompressedRows<'_>,
    writer: &mut ValueWriter<impl Folder>,
    changes: &mut FileChanges<impl Version>,
) -> Result<Row, StoreError> {
    let Row { key, value } = row;
    if let Some(old) = changes.pointer_of(&key)? {
        changes.release(old)?;
    }
    let pointer = value.map(|value| writer.add(&key, &value, compressed(&value).as_deref()));
    let value = pointer.transpose()?.map(Pointer::encode);
    Ok(Row { key, value })
}

impl<V: Version> Iterator for Separated<'_, V> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
