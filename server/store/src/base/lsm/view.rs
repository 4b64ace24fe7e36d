//! A fixed version of the tree, for reads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, Slice, Table};

use super::ascending::Walk;
use super::failures::{Work, engine_error};
use super::keys::visit_keys;
use super::rows::merged;
use super::tables::{self, ReadTable, Run};
use super::tombstones::RowStatistics;
use super::value_files::{FILE_STATES, ValueDirectory};
use super::value_folder::RealFolder;
use super::version::{ValueFiles, Version};
use crate::base::{BaseView, KeyVisitor, RowAndTombstoneIter};
use crate::error::StoreError;

type EngineRow = lsm_tree::Result<InternalValue>;
type EngineRows = Box<dyn DoubleEndedIterator<Item = EngineRow> + Send>;

/// Minimum number of keys for a walk. A walk first decodes the indexes of the tables it reaches, which takes
/// a millisecond for a million rows. Fewer keys are cheaper to look up individually, through the engine's
/// cache. Lower in tests, which have small tables.
const WORTH_A_WALK: usize = if cfg!(test) { 4 } else { 256 };

/// State shared by all clones of a view.
pub(super) struct Held {
    /// Number of the engine's version.
    version: u64,
    /// Runs from new to old.
    runs: Vec<Run>,
    /// Tables of the runs, by number.
    readers: BTreeMap<u64, Arc<ReadTable>>,
    /// Numbers of the tables, by level.
    tables: Vec<Vec<u64>>,
    statistics: RowStatistics,
    /// Value files, by number.
    value_files: ValueFiles<RealFolder>,
}

impl Held {
    /// Creates a view of the tree's newest version. Reuses open tables and value files of `before`.
    pub(super) fn newest(
        tree: &AnyTree,
        shared: &Arc<tables::Shared>,
        directory: &Arc<ValueDirectory<RealFolder>>,
        before: Option<&Held>,
    ) -> Result<Held, StoreError> {
        let version = tree.current_version();
        let levels = version.iter_levels().map(|level| {
            let runs = level.iter().map(|run| run.iter().cloned().collect());
            runs.collect()
        });
        let levels: Vec<_> = levels.collect();
        Held::of_levels(version.id(), &levels, shared, directory, before)
    }

    /// Creates a view of these tables. Levels, and the runs within a level, are ordered from new to old.
    pub(super) fn of_levels(
        version: u64,
        levels: &[Vec<Vec<Table>>],
        shared: &Arc<tables::Shared>,
        directory: &Arc<ValueDirectory<RealFolder>>,
        before: Option<&Held>,
    ) -> Result<Held, StoreError> {
        let runs = || levels.iter().flatten();
        let all: Vec<Table> = runs().flatten().cloned().collect();
        let readers = tables::readers(shared, &all, before.map(|held| &held.readers))?;
        let reader = |table: &Table| readers.get(&table.id()).map(Arc::clone);
        let numbers = |level: &Vec<Vec<Table>>| level.iter().flatten().map(Table::id).collect();
        let mut held = Held {
            version,
            value_files: BTreeMap::new(),
            runs: runs()
                .map(|run| run.iter().filter_map(reader).collect())
                .collect(),
            tables: levels.iter().map(numbers).collect(),
            statistics: RowStatistics {
                rows: all.iter().map(|table| table.metadata.item_count).sum(),
                tombstones: all.iter().map(Table::tombstone_count).sum(),
                bytes: all.iter().map(tables::file_bytes).sum(),
            },
            readers,
        };
        held.value_files = held.list_value_files(directory, before)?;
        Ok(held)
    }

    fn get(&self, key: &[u8]) -> lsm_tree::Result<Option<InternalValue>> {
        let hash = standard_bloom::Builder::get_hash(key);
        for run in &self.runs {
            let at = run.partition_point(|table| table.last_key() < key);
            if let Some(table) = run.get(at)
                && table.first_key() <= key
                && let Some(row) = table.get(key, hash)?
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Rows as the tree stores them, including tombstones.
    fn stored_rows(&self, from: &[u8], to: Bound<Slice>) -> EngineRows {
        Box::new(merged(&self.runs, &(Bound::Included(Slice::from(from)), to)))
    }

    /// Number of the engine's version.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Numbers of the tables, by level.
    pub(super) fn tables(&self) -> &[Vec<u64>] {
        &self.tables
    }

    /// The table with this number.
    pub(super) fn table(&self, number: u64) -> Option<&Table> {
        self.readers.get(&number).map(|reader| reader.table())
    }

    /// Size of the tables in level 0, in bytes.
    pub(super) fn waiting_bytes(&self) -> u64 {
        let waiting = self.tables.first().into_iter().flatten();
        let readers = waiting.filter_map(|number| self.readers.get(number));
        readers.map(|reader| tables::file_bytes(reader.table())).sum()
    }

    /// Memory use of the indexes and filters of all tables, in bytes.
    pub(super) fn index_bytes(&self) -> u64 {
        self.readers.values().map(|reader| reader.index_bytes()).sum()
    }

    /// Statistics of the tables.
    pub(super) fn statistics(&self) -> RowStatistics {
        self.statistics
    }
}

impl Version for Held {
    type Folder = RealFolder;
    type Walk = Walk;

    fn value_files(&self) -> &ValueFiles<RealFolder> {
        &self.value_files
    }

    fn live_rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> {
        let to = to.map_or(Bound::Unbounded, |to| Bound::Excluded(Slice::from(to)));
        self.stored_rows(from, to)
            .filter_map(|row| match stored_row(row) {
                Ok((key, value)) => Some(Ok((key, value?))),
                Err(error) => Some(Err(error)),
            })
    }

    fn walk(&self) -> Walk {
        Walk::new(&self.runs)
    }

    fn look_up(&self, walk: &mut Walk, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        walk.look_up(key)
            .map_err(engine_error(Work::Read, "reading old rows"))
    }
}

/// A fixed version of an [`super::LsmBase`]. Clones are cheap.
pub struct LsmView {
    held: Arc<Held>,
    /// Position after the last [`BaseView::get_ascending`]. A flush looks up one chunk of keys after the
    /// other and continues there.
    walk: Mutex<Option<Walk>>,
}

impl Clone for LsmView {
    fn clone(&self) -> LsmView {
        LsmView::new(Arc::clone(&self.held))
    }
}

impl LsmView {
    pub(super) fn new(held: Arc<Held>) -> LsmView {
        let walk = Mutex::new(None);
        LsmView { held, walk }
    }

    /// Returns whether a walk is in progress.
    #[cfg(test)]
    pub(super) fn walks(&self) -> bool {
        self.walk.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }
}

impl BaseView for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let row = self
            .held
            .get(key)
            .map_err(engine_error(Work::Read, "reading a row"))?;
        let stored = row.filter(|row| !row.is_tombstone()).map(|row| row.value.into());
        self.held.value_of(key, stored)
    }

    fn range_with_tombstones(&self, from: &[u8], to: Option<&[u8]>) -> RowAndTombstoneIter {
        let end: &[u8] = &[FILE_STATES];
        let to = to.map_or(end, |to| to.min(end));
        if to <= from {
            return Box::new(std::iter::empty());
        }
        Box::new(HeldRows {
            rows: self.held.stored_rows(from, Bound::Excluded(Slice::from(to))),
            held: Arc::clone(&self.held),
        })
    }

    fn visit_keys(&self, from: &[u8], to: &[u8], visit: KeyVisitor<'_>) -> Result<(), StoreError> {
        let to = to.min(&[FILE_STATES]);
        visit_keys(&self.held.runs, from, to, visit).map_err(engine_error(Work::Read, "iterating over keys"))
    }

    fn damaged_values(&self, cause: Option<&str>) -> Result<BTreeSet<Bytes>, StoreError> {
        self.held.damaged_values(cause)
    }

    fn doubt_tables(&self) {
        self.held.readers.values().for_each(|table| table.doubt());
    }

    fn verify_tables(&self, first: &[u8], last: Option<&[u8]>) -> Result<(), StoreError> {
        let tables = self.held.readers.values();
        tables
            .filter(|table| first <= table.last_key() && last.is_none_or(|last| table.first_key() <= last))
            .try_for_each(|table| table.verify())
    }

    fn get_ascending(
        &self,
        keys: &mut dyn Iterator<Item = Bytes>,
        found: &mut dyn FnMut(Bytes, Option<Bytes>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // Removed during the lookup, so that `found` can also read from this view.
        let mut kept = self.walk.lock().unwrap_or_else(PoisonError::into_inner).take();
        let first: Vec<Bytes> = keys.take(WORTH_A_WALK).collect();
        let goes_on = kept
            .as_ref()
            .zip(first.first())
            .is_some_and(|(walk, key)| walk.is_before(key));
        if first.len() < WORTH_A_WALK && !goes_on {
            *self.walk.lock().unwrap_or_else(PoisonError::into_inner) = kept;
            return first.into_iter().try_for_each(|key| {
                let value = self.get(&key)?;
                found(key, value)
            });
        }
        for key in first.into_iter().chain(keys) {
            let mut walk = match kept.take() {
                Some(walk) if walk.is_before(&key) => walk,
                _ => self.held.walk(),
            };
            let value = self.held.look_up(&mut walk, &key)?;
            let value = self.held.value_of(&key, value)?;
            kept = Some(walk);
            found(key, value)?;
        }
        *self.walk.lock().unwrap_or_else(PoisonError::into_inner) = kept;
        Ok(())
    }
}

/// An iterator that keeps its view alive, so that the store knows which tables are in use.
struct HeldRows {
    rows: EngineRows,
    held: Arc<Held>,
}

impl HeldRows {
    fn row(&self, item: EngineRow) -> Result<(Bytes, Option<Bytes>), StoreError> {
        let (key, stored) = stored_row(item)?;
        let value = self.held.value_of(&key, stored)?;
        Ok((key, value))
    }
}

fn stored_row(item: EngineRow) -> Result<(Bytes, Option<Bytes>), StoreError> {
    let item = item.map_err(engine_error(Work::Read, "iterating over rows"))?;
    let value = (!item.is_tombstone()).then(|| item.value.into());
    Ok((item.key.user_key.into(), value))
}

impl Iterator for HeldRows {
    type Item = Result<(Bytes, Option<Bytes>), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.rows.next().map(|item| self.row(item))
    }
}

impl DoubleEndedIterator for HeldRows {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.rows.next_back().map(|item| self.row(item))
    }
}
