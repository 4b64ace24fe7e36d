//! The LSM tree: opening, ingestion and compaction.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::{fs, io};

use bytes::Bytes;
use lsm_tree::compaction::{CompactionStrategy, Leveled};
use lsm_tree::{AbstractTree, AnyTree, SequenceNumberCounter, Table};
use raftkv_log::disk::Operation;

use super::commits::{Commits, Turn};
use super::compacting::{Compactions, RESERVES_BESIDE_A_FLUSH, free_bytes};
use super::config::{BaseConfig, Caches, engine_config, leave_removed_directory};
use super::failures::{Work, engine_error};
use super::growing::GrowingTables;
use super::rereading::repeated;
use super::separating::Separated;
use super::tombstones::{MAX_COPIED_BYTES, Pacing, RowStatistics};
use super::value_files::ValueDirectory;
use super::value_folder::RealFolder;
use super::version::Version;
use super::view::{Held, LsmView};
use super::{checksums, list, tables, verifying};
use crate::base::{Base, CompressedRows, Row};
use crate::error::{StoreError, fs_error, io_error};

/// Directory with the engine's tables, below its main directory.
pub(super) const TABLES: &str = "tables";
/// Prefix of the engine's temporary files. A killed process can leave one, and the engine never removes it.
const TEMPORARY: &str = ".tmp";

/// Result of [`LsmBase::compact_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionStep {
    /// Tables were merged or moved; more compactions may be due.
    Done,
    /// No compaction was due.
    Nothing,
}

/// The LSM store. See the module documentation.
#[derive(Clone)]
pub struct LsmBase {
    shared: Arc<Shared>,
}

struct Shared {
    tree: AnyTree,
    /// The engine's counter, with the sequence number of the next change.
    next_number: SequenceNumberCounter,
    directory: PathBuf,
    strategy: Leveled,
    table_size_bytes: u64,
    level_zero_tables: usize,
    tables: Arc<tables::Shared>,
    values: Arc<ValueDirectory<RealFolder>>,
    pacing: Arc<Pacing>,
    compaction_reserve_bytes: u64,
    views: Mutex<Views>,
    /// Held while the newest view is replaced, so that an older version never replaces a newer one.
    refresh: Mutex<()>,
    /// See [`Base::lock_for_update`].
    updating: Mutex<()>,
    /// Allows one ingestion at a time.
    ingesting: Arc<Mutex<()>>,
    /// Allows one compaction at a time.
    compacting: Mutex<()>,
    /// Allows one collection of value files at a time.
    collecting: Mutex<()>,
    commits: Arc<Commits>,
    /// The turn of compactions.
    compaction_turn: Arc<Turn>,
    /// Set by each ingestion until a compaction step finds nothing to do.
    compaction_due: AtomicBool,
    /// Set after a failed ingestion or compaction, which may have left unused files.
    leftovers: AtomicBool,
}

struct Views {
    newest: Arc<Held>,
    /// Older views that may still be in use. They are dropped by ingestions and compactions: dropping the
    /// last reference to a table deletes its file, which a reader should not have to wait for.
    older: Vec<Arc<Held>>,
}

/// Number of overlapping runs in level 0 at which an ingestion first runs a compaction; at [`MAX_RUNS`] it
/// is refused. The engine (3.1.10) stores this number in one byte, and with 256 runs it cannot read its own
/// list of tables.
const MANY_RUNS: usize = 128;
const MAX_RUNS: usize = 250;

/// With values stored apart, a flush adds a small table, but its merge still rewrites all of level 1. Up to this
/// number of tables therefore wait, until they are [`WORTH_A_MERGE`] of the tree.
const MAX_SMALL_TABLES: usize = 12;
/// See [`MAX_SMALL_TABLES`]; a fraction of the size of all tables.
const WORTH_A_MERGE: u64 = 4;

/// A tree whose value files are this many times larger gets tables and levels that are this many times smaller. Its
/// flushes have few rows, and a level 1 of the usual size would be rewritten for a hundredth of new rows.
const SMALLER_LEVELS: u64 = 8;

/// Passes a store error through code that knows only those of the engine; [`engine_error`] returns it again.
pub(super) fn carried(error: StoreError) -> lsm_tree::Error {
    io::Error::other(error).into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks the mutex; `None` if it is already locked.
fn try_lock<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    match mutex.try_lock() {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

impl LsmBase {
    /// Opens the LSM store in `directory`, or creates it. Removes unfinished files of an earlier process,
    /// unless the list of tables is damaged.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] and [`StoreError::UnexpectedFile`], in which case nothing was changed. Other
    /// errors if the file system or the engine fails.
    pub fn open(directory: &Path, config: &BaseConfig) -> Result<LsmBase, StoreError> {
        let leftovers = list::check_files(directory)?;
        verifying::verify_at_a_start(directory)?;
        prepare(directory, &leftovers).map_err(io_error("preparing", &directory.display().to_string()))?;
        let next_number = SequenceNumberCounter::default();
        let commits = Arc::new(Commits::of(directory)?);
        let compaction_turn = Arc::new(Turn::new(&commits));
        let pacing = Arc::<Pacing>::default();
        let ingesting = Arc::default();
        let compactions = Compactions::new(
            directory,
            config,
            Arc::clone(&ingesting),
            Arc::clone(&compaction_turn),
            Arc::clone(&pacing),
        );
        let caches = Caches::new(config);
        let compactions = Arc::new(compactions);
        let open = || {
            leave_removed_directory(directory)?;
            let config = engine_config(directory, config, &next_number, &caches);
            config
                .with_compaction_filter_factory(Some(compactions.clone()))
                .open()
        };
        let tree = repeated(open).map_err(engine_error(Work::Open, "opening"))?;
        next_number.set(
            tree.get_highest_persisted_seqno()
                .map_or(0, |highest| highest + 1),
        );
        let strategy = Leveled::default()
            .with_l0_threshold(config.level_zero_tables)
            .with_level_ratio_policy(vec![f32::from(config.level_ratio)]);
        let folder = RealFolder {
            parent: directory.to_owned(),
            tree: tree.id(),
            descriptors: Arc::clone(&caches.files),
        };
        let values = Arc::new(ValueDirectory::open(folder, config.table_size_bytes / 2)?);
        let tables = Arc::new(tables::Shared {
            tree: tree.id(),
            caches,
            index_bytes: config.index_bytes,
        });
        let newest = Held::newest(&tree, &tables, &values, None)?;
        newest.check_value_files_briefly()?;
        values.remove_unused(|number| newest.value_files().contains_key(&number))?;
        Ok(LsmBase {
            shared: Arc::new(Shared {
                tree,
                next_number,
                directory: directory.to_owned(),
                strategy,
                table_size_bytes: config.table_size_bytes,
                level_zero_tables: config.level_zero_tables.into(),
                tables,
                values,
                pacing,
                compaction_reserve_bytes: config.compaction_reserve_bytes,
                views: Mutex::new(Views {
                    newest: Arc::new(newest),
                    older: Vec::new(),
                }),
                refresh: Mutex::new(()),
                updating: Mutex::new(()),
                ingesting,
                compacting: Mutex::new(()),
                collecting: Mutex::new(()),
                commits,
                compaction_turn,
                compaction_due: AtomicBool::new(true),
                leftovers: AtomicBool::new(false),
            }),
        })
    }

    /// Returns whether [`LsmBase::compact_step`] may find something to do.
    #[must_use]
    pub fn needs_compaction(&self) -> bool {
        self.shared.compaction_due.load(Ordering::Acquire)
    }

    /// Number of overlapping tables that wait for a compaction. If it stays above
    /// [`BaseConfig::level_zero_tables`], or above 12 in a store with value files, compaction is lagging.
    #[must_use]
    pub fn waiting_tables(&self) -> usize {
        lock(&self.shared.views)
            .newest
            .tables()
            .first()
            .map_or(0, Vec::len)
    }

    pub(super) fn row_statistics(&self) -> RowStatistics {
        lock(&self.shared.views).newest.statistics()
    }

    pub(super) fn pacing(&self) -> &Pacing {
        &self.shared.pacing
    }

    pub(super) fn newest(&self) -> Arc<Held> {
        self.shared.newest()
    }

    /// Like [`LsmBase::newest`], but with every change that the engine has completed.
    pub(super) fn current(&self) -> Result<Arc<Held>, StoreError> {
        self.shared.current()
    }

    pub(super) fn directory(&self) -> &Path {
        &self.shared.directory
    }

    pub(super) fn value_directory(&self) -> &Arc<ValueDirectory<RealFolder>> {
        &self.shared.values
    }

    /// Free disk space, and the part of it that compactions leave free, in bytes.
    pub(super) fn free_and_reserved_bytes(&self) -> io::Result<(u64, u64)> {
        Ok((
            free_bytes(&self.shared.directory)?,
            self.shared.compaction_reserve_bytes,
        ))
    }

    /// Disk space that compactions can use now, in bytes.
    pub(super) fn room_to_compact(&self) -> io::Result<u64> {
        let (free_bytes, reserve_bytes) = self.free_and_reserved_bytes()?;
        Ok(free_bytes.saturating_sub(reserve_bytes))
    }

    /// Runs a collection of value files, and removes its files if it fails.
    pub(super) fn collecting<T>(
        &self,
        collect: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.shared.commits.check_open()?;
        let collected = {
            let _one = lock(&self.shared.collecting);
            collect()
        };
        self.shared.cleaned_up(collected)
    }

    /// Ingests rows as the tree stores them. `rows` creates them from the version that they change.
    pub(super) fn ingest_stored(
        &self,
        rows: impl FnOnce(Arc<Held>) -> Result<Vec<Row>, StoreError>,
    ) -> Result<(), StoreError> {
        self.merge_what_waits()?;
        let _one = lock(&self.shared.ingesting);
        let rows = rows(self.shared.current()?)?;
        // No version names a copy whose values were all deleted in the meantime.
        self.shared.leftovers.store(true, Ordering::Release);
        self.shared.ingest(&mut rows.into_iter().map(Ok))
    }

    /// Number of tables below level 0.
    #[cfg(test)]
    pub(super) fn table_count(&self) -> usize {
        self.shared.lower_levels().iter().map(Vec::len).sum()
    }

    /// Memory use of indexes and filters, in bytes.
    #[must_use]
    pub fn index_bytes(&self) -> u64 {
        lock(&self.shared.views).newest.index_bytes()
    }

    /// Deletes the files that only dropped views used. Otherwise the next ingestion or compaction does this.
    /// Returns `false` if replaced tables remain because views still use them.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn let_go(&self) -> Result<bool, StoreError> {
        let _one = lock(&self.shared.refresh);
        self.shared.drop_unused_views()?;
        Ok(lock(&self.shared.views).older.is_empty())
    }

    /// Runs the most urgent compaction, if any. It can take seconds; reads and ingestions continue in the
    /// meantime. Call again until it finds nothing to do.
    ///
    /// # Errors
    /// If the engine fails. No data is lost; after [`StoreError::BaseFull`] the compaction can be retried
    /// later.
    pub fn compact_step(&self) -> Result<CompactionStep, StoreError> {
        self.compact_once().map_err(|error| self.shared.give_up(error))
    }

    fn compact_once(&self) -> Result<CompactionStep, StoreError> {
        let shared = &*self.shared;
        let _one = lock(&shared.compacting);
        // Reset before the compaction, so that a concurrent ingestion can set it again.
        shared.compaction_due.store(false, Ordering::Release);
        if shared.waits_for_more_tables() {
            return Ok(CompactionStep::Nothing);
        }
        let before = shared.lower_levels();
        // A newer row replaces older ones below this sequence number. Views keep their own tables, so all
        // older rows can be dropped.
        let below = shared.next_number.get();
        let strategy = shared.strategy();
        shared.compact(Some(&*strategy), |tree| tree.compact(strategy.clone(), below))?;
        // Concurrent ingestions change only level 0; a compaction always changes a lower level.
        if before == shared.lower_levels() {
            return Ok(CompactionStep::Nothing);
        }
        shared.compaction_due.store(true, Ordering::Release);
        Ok(CompactionStep::Done)
    }

    /// Keeps the number of runs in level 0 below the engine's limit when compaction is lagging. If a full
    /// disk prevents compactions, ingestions continue up to the limit.
    fn merge_what_waits(&self) -> Result<(), StoreError> {
        loop {
            let runs = self.shared.tree.l0_run_count();
            if runs < MANY_RUNS {
                return Ok(());
            }
            match self.compact_step() {
                Ok(CompactionStep::Done) => {}
                Ok(CompactionStep::Nothing) | Err(StoreError::BaseFull { .. }) if runs < MAX_RUNS => {
                    return Ok(());
                }
                Ok(CompactionStep::Nothing) => {
                    return Err(StoreError::Engine {
                        action: "ingesting",
                        what: format!("{runs} ingestions wait for a compaction, and none is possible"),
                    });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Rewrites everything into the last level, for tests and to free disk space immediately.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn compact_all(&self) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let compacted = {
            let _one = lock(&shared.compacting);
            let below = shared.next_number.get();
            shared.compact(None, |tree| {
                tree.major_compact(BaseConfig::default().table_size_bytes, below)
            })
        };
        compacted.map_err(|error| shared.give_up(error))
    }
}

impl Base for LsmBase {
    type View = LsmView;

    fn view(&self) -> Result<LsmView, StoreError> {
        Ok(LsmView::new(self.newest()))
    }

    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
        self.ingest_reusing(rows, &mut |_| None)
    }

    fn ingest_reusing(
        &self,
        rows: &mut dyn Iterator<Item = Result<Row, StoreError>>,
        compressed: CompressedRows<'_>,
    ) -> Result<(), StoreError> {
        let shared = &*self.shared;
        shared.commits.check_open()?;
        self.merge_what_waits()?;
        let ingested = {
            let _alone = shared.exclude_tight_compactions()?;
            let _one = lock(&shared.ingesting);
            let held = shared.current();
            held.and_then(|held| shared.ingest(&mut Separated::new(rows, compressed, &shared.values, held)))
        };
        shared.cleaned_up(ingested)
    }

    fn lock_for_update(&self) -> MutexGuard<'_, ()> {
        lock(&self.shared.updating)
    }

    fn size_bytes(&self) -> u64 {
        let held = self.newest();
        held.statistics().bytes + held.value_bytes()
    }

    fn check_files(&self, read: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        match read(list::check_list(&self.shared.directory)?) {
            ControlFlow::Continue(()) => self.check_values(read),
            ControlFlow::Break(()) => Ok(()),
        }
    }
}

impl Shared {
    fn newest(&self) -> Arc<Held> {
        Arc::clone(&lock(&self.views).newest)
    }

    /// A view with all completed ingestions, also with one that has failed after its commit.
    fn current(&self) -> Result<Arc<Held>, StoreError> {
        if self.newest().version() != self.tree.current_version().id() {
            self.refresh()?;
        }
        Ok(self.newest())
    }

    /// Removes unfinished files after a write, and returns its result.
    fn cleaned_up<T>(&self, written: Result<T, StoreError>) -> Result<T, StoreError> {
        match written {
            Ok(written) => {
                self.remove_leftovers().map_err(StoreError::after_the_commit)?;
                Ok(written)
            }
            Err(error) => Err(self.give_up(error)),
        }
    }

    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
        // An ingestion without rows would leave an empty file.
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        let before = self.newest().tables().concat();
        let mut growing = GrowingTables::new(&self.directory).map_err(fs_error(
            Operation::Inspect,
            "listing the tables in",
            TABLES,
        ))?;
        let mut ingestion = self
            .tree
            .ingestion()
            .map_err(engine_error(Work::Write, "starting an ingestion"))?;
        for row in rows {
            let row = row?;
            let bytes = row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
            let written = match row.value {
                Some(value) => ingestion.write(row.key, value),
                None => ingestion.write_tombstone(row.key),
            };
            written.map_err(engine_error(Work::Write, "writing rows"))?;
            growing
                .wrote(bytes)
                .map_err(|error| engine_error(Work::Write, "syncing rows")(error.into()))?;
        }
        Turn::new(&self.commits).run(
            || {
                ingestion
                    .finish()
                    .map_err(engine_error(Work::Write, "completing an ingestion"))
            },
            |error| self.judge(error),
        )?;
        self.compaction_due.store(true, Ordering::Release);
        self.use_new_tables(&before).map_err(StoreError::after_the_commit)
    }

    /// Follows a change of the tree, which had these tables `before`.
    fn use_new_tables(&self, before: &[u64]) -> Result<(), StoreError> {
        self.refresh()?;
        verifying::note_new_tables(&self.newest(), before);
        checksums::remove_unused(&self.directory, |number| self.newest().table(number).is_some());
        Ok(())
    }

    /// Returns whether the next compaction would merge too little of level 0; see [`MAX_SMALL_TABLES`].
    fn waits_for_more_tables(&self) -> bool {
        let held = self.newest();
        let waiting = held.tables().first().map_or(0, Vec::len);
        !held.value_files().is_empty()
            && (self.level_zero_tables..MAX_SMALL_TABLES).contains(&waiting)
            && held.waiting_bytes() < held.statistics().bytes / WORTH_A_MERGE
    }

    /// The strategy for the next compaction; see [`SMALLER_LEVELS`].
    fn strategy(&self) -> Arc<Leveled> {
        let held = self.newest();
        // A small tree is cheap to rewrite, and scans are faster in one level.
        let suitable = self.table_size_bytes..held.value_bytes() / SMALLER_LEVELS;
        let table_bytes = match suitable.contains(&held.statistics().bytes) {
            true => self.table_size_bytes.div_ceil(SMALLER_LEVELS),
            false => self.table_size_bytes,
        };
        Arc::new(self.strategy.clone().with_table_target_size(table_bytes))
    }

    /// Tables of level 1 and below.
    fn lower_levels(&self) -> Vec<Vec<u64>> {
        lock(&self.views)
            .newest
            .tables()
            .iter()
            .skip(1)
            .cloned()
            .collect()
    }

    /// Runs a compaction of the tables that `strategy` chooses; `None`: of all.
    fn compact(
        &self,
        strategy: Option<&dyn CompactionStrategy>,
        compact: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>,
    ) -> Result<(), StoreError> {
        let before = self.newest().tables().concat();
        self.compaction_turn.run(
            || {
                self.verify_inputs(strategy)?;
                compact(&self.tree).map_err(engine_error(Work::Compact, "compacting"))
            },
            |error| self.judge(error),
        )?;
        self.use_new_tables(&before)
    }

    /// Verifies the tables of the next merge (R101). Ingestions continue in the meantime, and can change the choice.
    /// It returns during the turn, so the engine makes the same one.
    fn verify_inputs(&self, strategy: Option<&dyn CompactionStrategy>) -> Result<(), StoreError> {
        let mut verified = BTreeSet::new();
        loop {
            let mut inputs = verifying::inputs(&self.tree, strategy);
            inputs.retain(|table| verified.insert(table.id()));
            if inputs.is_empty() {
                return Ok(());
            }
            self.compaction_turn.end();
            self.check_free_space_for_held(&inputs)?;
            if verifying::verify_all(&inputs, &mut |bytes| self.pacing.merged(bytes))?.is_break() {
                // As in `compacting.rs`.
                return Err(StoreError::BaseFull { action: "compacting" });
            }
            self.compaction_turn.begin()?;
        }
    }

    /// Refuses to spend the reserve of puts on a copy of tables that a reader of an older version holds, such as a backup.
    /// The merge would not free them.
    fn check_free_space_for_held(&self, inputs: &[Table]) -> Result<(), StoreError> {
        let held_bytes: u64 = {
            let views = lock(&self.views);
            let read = || views.older.iter().filter(|view| Arc::strong_count(view) > 1);
            let is_held = |table: &&Table| read().any(|view| view.table(table.id()).is_some());
            inputs.iter().filter(is_held).map(tables::file_bytes).sum()
        };
        let reserve_bytes = (self.compaction_reserve_bytes).saturating_mul(RESERVES_BESIDE_A_FLUSH);
        let is_too_little = |free: u64| free.saturating_sub(reserve_bytes) < held_bytes;
        match free_bytes(&self.directory).is_ok_and(is_too_little) {
            true => Err(StoreError::BaseFull { action: "compacting" }),
            false => Ok(()),
        }
    }

    /// Checks after `error` whether the tree still uses the list of tables on disk. If not, the tables of
    /// both lists must be kept: all writes and removals stop, the node stops, and the next start continues
    /// with the list on disk.
    fn judge(&self, error: StoreError) -> StoreError {
        if self.commits.check_open().is_err() {
            return StoreError::Stopped;
        }
        if self.has_current_list() {
            return error;
        }
        self.commits.close();
        error.while_changing_tables()
    }

    /// Deletes unfinished tables after `error`, because their disk space is needed.
    fn give_up(&self, error: StoreError) -> StoreError {
        if self.commits.check_open().is_err() {
            return error;
        }
        self.leftovers.store(true, Ordering::Release);
        match self.remove_leftovers() {
            Ok(()) => error,
            Err(removing) => removing,
        }
    }

    /// Returns whether the tree uses the list of tables that `current` names.
    fn has_current_list(&self) -> bool {
        loop {
            // Repeats if a concurrent change has replaced the list.
            let version = self.tree.current_version().id();
            let on_disk = list::version_on_disk(&self.directory);
            if self.tree.current_version().id() == version {
                return matches!(on_disk, Ok(Some(on_disk)) if on_disk == version);
            }
        }
    }

    /// Makes the tree's newest version the newest view, and drops views that are no longer in use.
    fn refresh(&self) -> Result<(), StoreError> {
        let _one = lock(&self.refresh);
        let before = self.newest();
        let newest = Arc::new(Held::newest(
            &self.tree,
            &self.tables,
            &self.values,
            Some(&before),
        )?);
        before.replaced_by(&newest);
        // Otherwise this reference would count as a reader.
        drop(before);
        {
            let mut views = lock(&self.views);
            let replaced = std::mem::replace(&mut views.newest, newest);
            views.older.push(replaced);
        }
        self.drop_unused_views()
    }

    /// Drops replaced views without readers, and deletes the files that only they used. The caller holds the
    /// lock `refresh`.
    fn drop_unused_views(&self) -> Result<(), StoreError> {
        let released: Vec<Arc<Held>> = {
            let mut views = lock(&self.views);
            // Older views are cloned only from other clones, so a view with a single reference has no
            // readers.
            views
                .older
                .extract_if(.., |view| Arc::strong_count(view) == 1)
                .collect()
        };
        // Deletes files outside of the lock that readers use.
        drop(released);
        // The engine keeps old versions and their tables until it is notified that no reader uses their
        // sequence numbers.
        self.tree
            .get_version_history_lock()
            .maintenance(&self.directory, self.next_number.get())
            .map_err(engine_error(Work::Write, "removing old lists of tables"))
    }

    /// Makes an ingestion and compactions take turns, if the disk may have no space for both. A compaction that runs then frees
    /// its inputs or its output soon.
    fn exclude_tight_compactions(&self) -> Result<Option<MutexGuard<'_, ()>>, StoreError> {
        let min = self
            .compaction_reserve_bytes
            .saturating_mul(RESERVES_BESIDE_A_FLUSH)
            .saturating_add(2 * self.newest().statistics().bytes.min(MAX_COPIED_BYTES));
        if !free_bytes(&self.directory).is_ok_and(|free| free < min) {
            return Ok(None);
        }
        if try_lock(&self.compacting).is_none() {
            drop(lock(&self.compacting));
            self.leftovers.store(true, Ordering::Release);
        }
        self.remove_leftovers()?;
        Ok(Some(lock(&self.compacting)))
    }

    /// Deletes files that no version names, left by failed ingestions and compactions. Their space is needed
    /// most when the disk is full. Does nothing while an ingestion, compaction or collection is running; the
    /// next ingestion tries again.
    ///
    /// # Errors
    /// If `current` does not name the list of tables that the tree uses. Nothing is deleted then.
    fn remove_leftovers(&self) -> Result<(), StoreError> {
        if !self.leftovers.load(Ordering::Acquire) {
            return Ok(());
        }
        let writers = [&*self.ingesting, &self.compacting, &self.collecting].map(try_lock);
        if writers.iter().any(Option::is_none) {
            return Ok(());
        }
        if !self.has_current_list() {
            self.commits.close();
            return Err(StoreError::Engine {
                action: "removing unfinished tables",
                what: "`current` does not name the list of tables that is in use".to_owned(),
            });
        }
        // The failed operation may have changed the tree.
        self.refresh()?;
        let (mut named, mut value_files) = (BTreeSet::<u64>::new(), BTreeSet::<u64>::new());
        {
            let views = lock(&self.views);
            for view in views.older.iter().chain([&views.newest]) {
                named.extend(view.tables().iter().flatten());
                value_files.extend(view.value_files().keys());
            }
        }
        self.values
            .remove_unused(|number| value_files.contains(&number))?;
        let tables = self.directory.join(TABLES);
        remove_files(&tables, |name| {
            name.parse().is_ok_and(|number| !named.contains(&number))
        })
        .map_err(fs_error(
            Operation::Write,
            "removing unfinished tables from",
            TABLES,
        ))?;
        self.leftovers.store(false, Ordering::Release);
        Ok(())
    }
}

/// Makes the directory durable, creates it if necessary, and deletes temporary files and `leftovers`.
fn prepare(directory: &Path, leftovers: &[PathBuf]) -> io::Result<()> {
    for leftover in leftovers {
        match fs::remove_file(leftover) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    if !directory.try_exists()? {
        raftkv_log::disk::create_private_directory(directory)?;
        if let Some(parent) = directory.parent() {
            fs::File::open(parent)?.sync_all()?;
        }
    }
    // If a process died between rename and sync, the new `current` may exist only in the page cache. The
    // engine then deletes all tables that it does not name, so it must be durable first.
    fs::File::open(directory)?.sync_all()?;
    remove_files(directory, |name| name.starts_with(TEMPORARY))
}

fn remove_files(directory: &Path, is_leftover: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&is_leftover) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
