//! LSM store for the simulator and for tests. Its tree is a map in memory. Its value files are on a simulated
//! disk of their own, and the code of the real store writes, reads, collects and deletes them.
//!
//! The tree has the state of the last completed ingest, and survives a crash of the simulated process, as the real
//! one does. Deterministic: it uses no threads, no random numbers, and no order except that of keys.

mod folder;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftkv_log::disk::SimulatedDisk;
use raftkv_log::disk::simulated::Tables;
use raftkv_log::disk::simulated::steps::{self, Step};

use super::lsm::collecting::{Copies, Space};
use super::lsm::separating::Separated;
use super::lsm::value_files::{FILE_STATES, ValueDirectory};
use super::lsm::version::{ValueFiles, Version};
use super::{Base, BaseView, Collection, CompressedRows, Row, RowAndTombstoneIter};
use crate::error::StoreError;

/// Size at which a value file is complete, in bytes. Small, so that few values cause a collection.
const FILE_BYTES: u64 = 1024;

/// The keys of the values that cannot be read, until they are written again.
type Unreadable = Arc<Mutex<BTreeSet<Bytes>>>;

fn lock(unreadable: &Unreadable) -> MutexGuard<'_, BTreeSet<Bytes>> {
    unreadable.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An in-memory LSM store. All clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct TwinBase {
    state: Arc<Mutex<State>>,
    updating: Arc<Mutex<()>>,
    ingesting: Arc<Mutex<()>>,
    unreadable: Option<Unreadable>,
}

#[derive(Debug, Default)]
struct State {
    newest: Arc<Tree>,
    files: Files,
    /// Number of rows that the next ingest accepts before it fails.
    fail_after: Option<u64>,
    is_full: bool,
    /// The disk whose space the store takes, and that space.
    volume: Option<(SimulatedDisk, Arc<Tables>)>,
    /// Number of steps until the simulated process dies.
    crash_after: Option<u64>,
    has_crashed: bool,
    ingests: u64,
}

/// The value files of one process.
struct Files {
    disk: SimulatedDisk,
    directory: Arc<ValueDirectory<SimulatedDisk>>,
}

impl Files {
    fn on(disk: SimulatedDisk) -> Files {
        let directory = ValueDirectory::open(disk.clone(), FILE_BYTES).expect("this disk has no faults");
        Files {
            disk,
            directory: Arc::new(directory),
        }
    }
}

impl Default for Files {
    fn default() -> Files {
        Files::on(SimulatedDisk::new(0))
    }
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.disk.fmt(f)
    }
}

/// One version of the tree.
#[derive(Default)]
struct Tree {
    rows: BTreeMap<Bytes, Bytes>,
    value_files: ValueFiles<SimulatedDisk>,
}

impl Tree {
    fn new(
        rows: BTreeMap<Bytes, Bytes>,
        directory: &Arc<ValueDirectory<SimulatedDisk>>,
        before: Option<&Tree>,
    ) -> Arc<Tree> {
        let mut tree = Tree {
            rows,
            value_files: BTreeMap::new(),
        };
        let listed = tree.list_value_files(directory, before);
        tree.value_files = listed.expect("rows in memory are not damaged");
        Arc::new(tree)
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows.fmt(f)
    }
}

impl Version for Tree {
    type Folder = SimulatedDisk;
    type Walk = ();

    fn value_files(&self) -> &ValueFiles<SimulatedDisk> {
        &self.value_files
    }

    fn live_rows(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> {
        let bounds = (
            Bound::Included(from),
            to.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let rows = self.rows.range::<[u8], _>(bounds);
        rows.map(|(key, value)| Ok((key.clone(), value.clone())))
    }

    fn walk(&self) {}

    fn look_up(&self, (): &mut (), key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.rows.get(key).cloned())
    }
}

impl TwinBase {
    /// The disk of the value files.
    #[cfg(test)]
    pub(crate) fn value_disk(&self) -> SimulatedDisk {
        self.state.lock().unwrap().files.disk.clone()
    }

    /// Creates an empty store.
    #[must_use]
    pub fn new() -> TwinBase {
        TwinBase::default()
    }

    /// The same store, as a reader sees it for which some values are damaged.
    #[must_use]
    pub fn with_unreadable(&self, values: &Unreadable) -> TwinBase {
        TwinBase {
            unreadable: Some(Arc::clone(values)),
            ..self.clone()
        }
    }

    /// Lets the store take space of this disk, so that an ingest can find it full. A fork shares the files of its
    /// `origin`.
    pub fn place_on(&self, disk: &SimulatedDisk, origin: Option<&TwinBase>) {
        let shared = origin.and_then(|origin| origin.state().volume.clone());
        let tables = disk.add_tables(shared.as_ref().map(|(_, tables)| tables));
        tables.resize(self.size_bytes());
        self.state().volume = Some((disk.clone(), tables));
    }

    /// A value file that the store refers to, although a power loss could change it.
    #[must_use]
    pub fn unsynced_value_file(&self) -> Option<String> {
        let state = self.state();
        let is_used = |name: &str| {
            name.parse()
                .is_ok_and(|number| state.newest.value_files.contains_key(&number))
        };
        state.files.disk.first_unsynced(is_used)
    }

    /// Makes the next ingest fail after this many rows, once. If it has fewer rows, it fails at the end.
    pub fn fail_next_ingest(&self, after_rows: u64) {
        self.state().fail_after = Some(after_rows);
    }

    /// Makes each ingest find the disk full before its commit, or ends that.
    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// Makes the process crash within an ingest after this many more steps, counted over all ingests.
    /// Accepting a row is one step, and so is committing an ingest.
    pub fn crash_after(&self, steps: u64) {
        self.state().crash_after = Some(steps);
    }

    /// Returns whether the crash point was reached, and [`TwinBase::process_crashed`] was not called since.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.state().has_crashed
    }

    /// Simulates the start of a new process, which finds the state of the last completed ingest, and only the
    /// durable part of the value files.
    ///
    /// # Panics
    /// Never: the disk of the value files has no faults.
    pub fn process_crashed(&self) {
        let mut state = self.state();
        state.has_crashed = false;
        // On a copy of the disk, so that views of the former process delete nothing.
        state.files = Files::on(SimulatedDisk::with_image(0, state.files.disk.durable_image()));
        state.newest = Tree::new(state.newest.rows.clone(), &state.files.directory, None);
        let is_used = |number| state.newest.value_files.contains_key(&number);
        let removed = state.files.directory.remove_unused(is_used);
        removed.expect("this disk has no faults");
    }

    /// Like [`LsmBase::collect_values`](super::LsmBase::collect_values), with this much free space, of which `room_bytes`
    /// are beyond the reserves.
    ///
    /// # Errors
    /// If the process crashes, or a value is damaged.
    pub fn collect_values(&self, free_bytes: u64, room_bytes: u64) -> Result<Collection, StoreError> {
        let space = Space {
            free: free_bytes,
            room: room_bytes,
        };
        let (held, directory) = self.newest();
        let copies = match Copies::write(&*held, &directory, space, &|_| ControlFlow::Continue(()))? {
            ControlFlow::Continue(copies) => copies,
            ControlFlow::Break(collection) => return Ok(collection),
        };
        drop(held);
        let _one = steps::lock(&self.ingesting);
        self.commit(copies.into_rows(self.newest().0)?)?;
        Ok(Collection::Done)
    }

    fn newest(&self) -> (Arc<Tree>, Arc<ValueDirectory<SimulatedDisk>>) {
        let state = self.state();
        (Arc::clone(&state.newest), Arc::clone(&state.files.directory))
    }

    /// Makes rows durable and visible, as the tree stores them. The caller holds the lock `ingesting`.
    fn commit(&self, changed: Vec<Row>) -> Result<(), StoreError> {
        steps::pause(Step::Commit);
        self.step()?;
        // The new rows take space before a merge frees that of the old ones.
        let bytes = |row: &Row| (row.key.len() + row.value.as_ref().map_or(0, Bytes::len)) as u64;
        let volume = self.state().volume.clone();
        if volume
            .as_ref()
            .is_some_and(|(disk, _)| disk.room_bytes() < changed.iter().map(bytes).sum())
        {
            return Err(StoreError::BaseFull {
                action: "writing rows",
            });
        }
        let (before, directory) = self.newest();
        let mut rows = before.rows.clone();
        for Row { key, value } in changed {
            if let Some(unreadable) = &self.unreadable {
                lock(unreadable).remove(&key);
            }
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        let newest = Tree::new(rows, &directory, Some(&before));
        before.replaced_by(&newest);
        {
            let mut state = self.state();
            state.newest = newest;
            state.ingests += 1;
        }
        if let Some((_, tables)) = volume {
            tables.resize(self.size_bytes());
        }
        steps::pause(Step::Committed);
        Ok(())
    }

    /// Removes a crash point that was not reached.
    pub fn heal(&self) {
        self.state().crash_after = None;
    }

    /// Number of completed ingests.
    #[must_use]
    pub fn ingests(&self) -> u64 {
        self.state().ingests
    }

    fn step(&self) -> Result<(), StoreError> {
        let mut state = self.state();
        if state.crash_after == Some(0) {
            state.crash_after = None;
            state.has_crashed = true;
        }
        state.crash_after = state.crash_after.map(|left| left - 1);
        if state.has_crashed {
            return Err(StoreError::Engine {
                action: "writing rows",
                what: "the simulated process has crashed".to_owned(),
            });
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Base for TwinBase {
    type View = TwinView;

    fn view(&self) -> Result<TwinView, StoreError> {
        let tree = Arc::clone(&self.state().newest);
        steps::pause(Step::Viewed);
        let unreadable = self.unreadable.clone();
        Ok(TwinView { tree, unreadable })
    }

    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
        self.ingest_reusing(rows, &mut |_| None)
    }

    fn ingest_reusing(
        &self,
        rows: &mut dyn Iterator<Item = Result<Row, StoreError>>,
        compressed: CompressedRows<'_>,
    ) -> Result<(), StoreError> {
        let _one = steps::lock(&self.ingesting);
        let mut fail_after = self.state().fail_after.take();
        let (held, directory) = self.newest();
        // The lock of the state is not held while rows are requested, because the iterator may read from a view of
        // this store.
        let mut ingested: Vec<Row> = Vec::new();
        for row in Separated::new(rows, compressed, &directory, held) {
            fail_if_due(fail_after)?;
            self.step()?;
            fail_after = fail_after.map(|left| left - 1);
            let row = row?;
            let ascends = ingested.last().is_none_or(|last| last.key < row.key);
            assert!(
                ascends,
                "keys of an ingest ascend strictly, {:?} does not",
                row.key
            );
            ingested.push(row);
        }
        fail_if_due(fail_after.map(|_| 0))?;
        if self.state().is_full {
            return Err(StoreError::BaseFull {
                action: "writing rows",
            });
        }
        self.commit(ingested)
    }

    fn lock_for_update(&self) -> MutexGuard<'_, ()> {
        steps::lock(&self.updating)
    }

    fn size_bytes(&self) -> u64 {
        let (tree, _) = self.newest();
        let rows = tree
            .rows
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64);
        rows.sum::<u64>() + tree.value_bytes()
    }

    fn check_files(&self, _: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.newest().0.check_value_files()
    }
}

fn fail_if_due(fail_after: Option<u64>) -> Result<(), StoreError> {
    if fail_after == Some(0) {
        return Err(StoreError::Engine {
            action: "writing rows",
            what: "the test wants this ingest to fail".to_owned(),
        });
    }
    Ok(())
}

/// A fixed state of a [`TwinBase`].
#[derive(Clone, Debug)]
pub struct TwinView {
    tree: Arc<Tree>,
    unreadable: Option<Unreadable>,
}

impl BaseView for TwinView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let row = self.tree.rows.get(key).cloned();
        if row.is_some()
            && self
                .unreadable
                .as_ref()
                .is_some_and(|values| lock(values).contains(key))
        {
            let (file, offset, what) = ("values".to_owned(), 0, "a simulated fault".to_owned());
            return Err(StoreError::Damaged { file, offset, what });
        }
        self.tree.value_of(key, row)
    }

    fn range_with_tombstones(&self, from: &[u8], to: Option<&[u8]>) -> RowAndTombstoneIter {
        let end: &[u8] = &[FILE_STATES];
        Box::new(Between {
            tree: Arc::clone(&self.tree),
            from: Bound::Included(Bytes::copy_from_slice(from)),
            to: Bytes::copy_from_slice(to.map_or(end, |to| to.min(end))),
        })
    }

    fn damaged_values(&self, cause: Option<&str>) -> Result<BTreeSet<Bytes>, StoreError> {
        match &self.unreadable {
            Some(values) => Ok(lock(values).clone()),
            None => self.tree.damaged_values(cause),
        }
    }

    fn get_ascending(
        &self,
        keys: &mut dyn Iterator<Item = Bytes>,
        found: &mut dyn FnMut(Bytes, Option<Bytes>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for key in keys {
            let value = self.get(&key)?;
            found(key, value)?;
        }
        Ok(())
    }
}

/// Rows between two bounds. Each step searches for the next key, so that the iterator can own the view.
struct Between {
    tree: Arc<Tree>,
    from: Bound<Bytes>,
    /// Exclusive.
    to: Bytes,
}

impl Between {
    fn left(&self) -> Option<impl DoubleEndedIterator<Item = (&Bytes, &Bytes)>> {
        // The map would panic for such bounds.
        if matches!(&self.from, Bound::Included(from) | Bound::Excluded(from) if *from >= self.to) {
            return None;
        }
        let bounds = (self.from.as_ref(), Bound::Excluded(&self.to));
        Some(self.tree.rows.range::<Bytes, _>(bounds))
    }

    fn row(&self, (key, stored): (&Bytes, &Bytes)) -> (Bytes, <Between as Iterator>::Item) {
        let value = self.tree.value_of(key, Some(stored.clone()));
        (key.clone(), value.map(|value| (key.clone(), value)))
    }
}

impl Iterator for Between {
    type Item = Result<(Bytes, Option<Bytes>), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (key, row) = self.row(self.left()?.next()?);
        self.from = Bound::Excluded(key);
        Some(row)
    }
}

impl DoubleEndedIterator for Between {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (key, row) = self.row(self.left()?.next_back()?);
        self.to = key;
        Some(row)
    }
}
