//! Reads a damaged LSM store without the engine, and changes no file.
//!
//! An unreadable part of a table is a *hole*: a range of keys whose rows in that table are unknown. A row is
//! *certain* unless a hole in its own or a newer table can have a later version of it. The table's Bloom filter
//! has all its keys, also those of tombstones, so it clears almost all other keys in the range of a hole.
//!
//! # Files
//! ```text
//! mod.rs         the rows of all tables, merged
//! listing.rs     the tables and their order, also from a damaged list
//! table.rs       the readable blocks and the holes of one table
//! consistent.rs  whether the blocks of a table fit together
//! ```

mod consistent;
mod listing;
mod table;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::DescriptorTable;
use raftkv_protocol::KeySpan;

use super::engine::TABLES;
use super::list::Listed;
use super::value_files::{Pointer, ValueDirectory, ValueFile};
use super::value_folder::RealFolder;
use super::verifying::Unverified;
use crate::error::{StoreError, is_disk_fault};
pub(super) use consistent::is_consistent;
use table::{ReadableTable, TableRow, key_after};

/// Maximum number of open value files.
const OPEN_FILES: usize = 64;

/// The newest readable version of a row.
#[derive(Debug)]
pub(crate) struct ReadableRow {
    pub(crate) key: Bytes,
    /// `None`: a tombstone.
    pub(crate) value: Option<Bytes>,
    /// No hole can have a later version.
    pub(crate) is_certain: bool,
}

/// The readable parts of an LSM store.
pub struct ReadableBase {
    /// The tables of the state, from new to old.
    tables: Vec<(Listed, ReadableTable)>,
    /// Tables of later states, which only serve to find values.
    later: Vec<(Listed, ReadableTable)>,
    /// Rows from other nodes, which take the place of those in the tables.
    mended: BTreeMap<Bytes, Option<Bytes>>,
    values: Arc<ValueDirectory<RealFolder>>,
    /// The damaged files that were met so far.
    damaged: RefCell<BTreeSet<String>>,
}

impl ReadableBase {
    /// Verifies every block of the LSM store in `directory`.
    pub fn survey(directory: &Path) -> Result<ReadableBase, StoreError> {
        let mut damaged = BTreeSet::new();
        let mut tables = Vec::new();
        for listed in listing::tables_in(directory, &mut damaged)? {
            let Some(number) = listed.number else {
                tables.push((listed, ReadableTable::missing()));
                continue;
            };
            let path = directory.join(TABLES).join(number.to_string());
            let table = ReadableTable::survey(&path)?;
            if table.damaged_at.is_some() || !table.holes.is_empty() {
                damaged.insert(path.display().to_string());
            }
            tables.push((listed, table));
        }
        narrow_by_neighbours(&mut tables);
        let folder = RealFolder {
            parent: directory.to_owned(),
            tree: 0,
            descriptors: Arc::new(DescriptorTable::new(OPEN_FILES)),
        };
        Ok(ReadableBase {
            tables,
            later: Vec::new(),
            mended: BTreeMap::new(),
            values: Arc::new(ValueDirectory::open(folder, 0)?),
            damaged: RefCell::new(damaged),
        })
    }

    /// Gives up each table whose checksum is wrong although no block is damaged: one is in the wrong place (R101).
    pub fn give_up_misplaced(&mut self) -> Result<(), StoreError> {
        for (listed, table) in &mut self.tables {
            let has_no_damage = table.damaged_at.is_none() && table.holes.is_empty();
            let Some(checksum) = listed.checksum.filter(|_| has_no_damage) else {
                continue;
            };
            match Unverified::open(&table.path, checksum).and_then(Unverified::verify) {
                Err(error) if error.is_damage() => *table = ReadableTable::missing(),
                verified => verified?,
            }
        }
        narrow_by_neighbours(&mut self.tables);
        Ok(())
    }

    /// Adds the rows that other nodes had. `left` returns the parts of a hole that are still unknown.
    pub(crate) fn fill_holes(
        &mut self,
        rows: BTreeMap<Bytes, Option<Bytes>>,
        left: impl Fn(&KeySpan) -> Vec<KeySpan>,
    ) {
        self.mended = rows;
        for (_, table) in &mut self.tables {
            table.holes = table.holes.iter().flat_map(&left).collect();
        }
    }

    /// Paths of the damaged or missing files that were met so far.
    pub fn damaged_files(&self) -> Vec<String> {
        self.damaged.borrow().iter().cloned().collect()
    }

    /// Goes back to the state before the oldest damaged ingestion that no compaction has merged, if `accepts`
    /// agrees to that state. Compactions take all of level 0, so the other tables are older.
    pub fn go_back(
        &mut self,
        accepts: impl FnOnce(&ReadableBase) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let holed = self.tables.iter().filter(|(_, table)| !table.holes.is_empty());
        let Some(oldest) = holed.filter_map(|(listed, _)| listed.ingestion).min() else {
            return Ok(());
        };
        let is_later = |(listed, _): &mut (Listed, ReadableTable)| listed.ingestion >= Some(oldest);
        self.later = self.tables.extract_if(.., is_later).collect();
        if !accepts(self)? {
            self.tables.append(&mut self.later);
            self.tables.sort_by_key(|(listed, _)| listed.run);
        }
        Ok(())
    }

    /// Goes back to the empty state.
    pub fn clear(&mut self) {
        self.tables.clear();
    }

    /// The holes of all tables.
    pub(crate) fn holes(&self) -> impl Iterator<Item = &KeySpan> {
        self.tables.iter().flat_map(|(_, table)| &table.holes)
    }

    /// Returns whether a hole can have a row with this key.
    pub(crate) fn may_hide(&self, key: &[u8]) -> bool {
        !self.mended.contains_key(key) && self.tables.iter().any(|(_, table)| table.may_hide(key))
    }

    /// The rows from `from` on, ascending.
    pub(crate) fn rows<'a>(
        &'a self,
        from: &[u8],
    ) -> Result<impl Iterator<Item = Result<ReadableRow, StoreError>> + use<'a>, StoreError> {
        let from = Bytes::copy_from_slice(from);
        self.rows_in(KeySpan { from, to: None })
    }

    /// The rows of a span, ascending. Memory holds one block of each table.
    pub(crate) fn rows_in(
        &self,
        span: KeySpan,
    ) -> Result<impl Iterator<Item = Result<ReadableRow, StoreError>> + use<'_>, StoreError> {
        type Cursor<'c> = Box<dyn FnMut() -> Result<Option<TableRow>, StoreError> + 'c>;
        let tables = || self.tables.iter().map(|(_, table)| table);
        let holed: Vec<_> = (1..)
            .zip(tables())
            .filter(|(_, table)| !table.holes.is_empty())
            .collect();
        let mut mended = self.mended.range(span.from.clone()..);
        let mended = move || Ok(mended.next().map(|(key, row)| (key.clone(), row.clone())));
        let mut cursors: Vec<Cursor<'_>> = vec![Box::new(mended)];
        for mut cursor in tables().map(|table| table.rows(&span)) {
            cursors.push(Box::new(move || cursor.next()));
        }
        let mut heads = BinaryHeap::new();
        for (at, cursor) in cursors.iter_mut().enumerate() {
            heads.extend(cursor()?.map(|(key, value)| Reverse((key, at, value))));
        }
        let mut last: Option<Bytes> = None;
        let mut next = move || {
            while let Some(Reverse((key, at, value))) = heads.pop().filter(|head| span.contains(&head.0.0)) {
                heads.extend(cursors[at]()?.map(|(key, value)| Reverse((key, at, value))));
                if last.replace(key.clone()).as_ref() != Some(&key) {
                    let mut newer = holed.iter().take_while(|(place, _)| *place <= at);
                    let is_certain = !newer.any(|(_, table)| table.may_hide(&key));
                    return Ok(Some(ReadableRow {
                        key,
                        value,
                        is_certain,
                    }));
                }
            }
            Ok(None)
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }

    /// The newest readable version of one row, or a tombstone.
    pub(crate) fn row(&self, key: &[u8]) -> Result<ReadableRow, StoreError> {
        let found = self.rows_in(KeySpan::one(key))?.next().transpose()?;
        Ok(found.unwrap_or_else(|| ReadableRow {
            key: Bytes::copy_from_slice(key),
            value: None,
            is_certain: !self.may_hide(key),
        }))
    }

    /// The row of a large value; `None` if it is lost. Such a row never changes, and its pointer has its checksum.
    /// So any pointer to it will do, also an outdated one, and the header of the file is not needed.
    pub(crate) fn value(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        for (_, table) in self.later.iter().chain(&self.tables) {
            let Some(pointer) = table.pointer(key)? else {
                continue;
            };
            let pointer = Pointer::decode(&pointer)?;
            match ValueFile::new(pointer.file, &self.values).read(pointer) {
                Ok(row) => return Ok(Some(row)),
                Err(StoreError::Damaged { file, .. }) => self.damaged.borrow_mut().insert(file),
                Err(StoreError::Io { file, source, .. }) if is_disk_fault(&source) => {
                    self.damaged.borrow_mut().insert(file)
                }
                Err(error) => return Err(error),
            };
        }
        Ok(None)
    }
}

/// Limits each hole by the next tables of its run, which do not overlap it.
fn narrow_by_neighbours(tables: &mut [(Listed, ReadableTable)]) {
    for run in tables.chunk_by_mut(|one, next| one.0.run == next.0.run) {
        for at in 0..run.len() {
            let before = run[..at]
                .iter()
                .rev()
                .find_map(|(_, table)| table.last_key.clone());
            let after = run[at + 1..]
                .iter()
                .find_map(|(_, table)| table.first_key.clone());
            for hole in &mut run[at].1.holes {
                if let Some(before) = before.as_ref().filter(|_| hole.from.is_empty()) {
                    hole.from = key_after(before);
                }
                hole.to = hole.to.take().or_else(|| after.clone());
            }
        }
    }
}

/// Path of a damaged table of the LSM store in `directory`, with the position of its first damaged block. It reads
/// all tables.
///
/// # Errors
/// If the file system fails.
pub fn damaged_table(directory: &Path) -> Result<Option<(String, u64)>, StoreError> {
    let tables = ReadableBase::survey(directory)?.tables;
    Ok(tables
        .iter()
        .find_map(|(_, table)| Some((table.path.display().to_string(), table.damaged_at?))))
}
