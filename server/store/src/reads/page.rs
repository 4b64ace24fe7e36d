//! One page of a key range, read from a snapshot view or from history.
//!
//! A page has limits for keys, bytes and tombstones, and for the bytes that it reads. It returns the last key
//! that it covers, so that the next page can continue after it.
//!
//! [`PageReader`] keeps the snapshot view of a listing between its pages if
//! memory allows. Otherwise the next page is a historical read of the same revision, which needs a lookup for
//! each key changed since.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_protocol::{KeySpan, KeyValue, Order, Record, Revision, Shape};
use raftkv_raft::simulation::{buggify, mark, mutant};

use super::empty_ranges::{EmptyFinder, EmptyRange};
use super::history_page::{HistoryFound, HistoryParams};
use super::keys::Announcement;
use super::scan::Scanned;
use super::state::{MemoryView, State};
use crate::base::{Base, BaseView};
use crate::error::StoreError;
use crate::history::{History, HistoryError, Layers, Past};
use crate::records::record::{LazyRecord, Stored};

/// Memory use of a record in addition to key and value, in bytes. Counts towards the page's limit; otherwise
/// a page of very short keys would use a multiple of it.
const RECORD_BYTES: usize = 64;

/// Maximum number of tombstones, or of keys that did not exist at the page's revision, in one page.
/// Corresponds to a few tens of milliseconds, after which other pages get their turn. Lower in tests, which
/// have few keys.
const MAX_PASSED: u64 = if cfg!(test) { 5 } else { 1 << 16 };

/// Amount of data that a page reads before other pages get their turn, in bytes, unless it may return more.
const MAX_READ_BYTES: usize = 1 << 20;

/// Minimum that each key counts towards [`MAX_READ_BYTES`], which gives at most 8,192 keys.
const MIN_READ_BYTES: usize = 128;

/// Amount that a search in history counts towards [`MAX_READ_BYTES`].
const SEARCH_BYTES: usize = 4 << 10;

/// Number of tombstones in a row at which [`count`] ends. Lower in tests, which have few keys.
const MAX_PASSED_IN_A_ROW: u32 = if cfg!(test) { 2 } else { 64 };

/// Identifies a page read and the snapshot view kept after it. Never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PageNumber(pub u64);

/// Requested content of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageContent {
    /// Records of a range.
    Records(PageParams),
    /// Changes of a key, or differences between two revisions.
    History(HistoryParams),
}

/// Requested records of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageParams {
    /// Range of keys.
    pub range: KeySpan,
    /// Order of the keys.
    pub direction: Order,
    /// Parts of each record to return.
    pub shape: Shape,
    /// Maximum number of keys; at least one.
    pub max_keys: u32,
    /// Maximum size of the keys and values, in bytes. A single larger record is still returned.
    pub max_bytes: u32,
    /// State to read.
    pub at: PageAt,
}

/// State that a page shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageAt {
    /// The state of the snapshot view.
    Held,
    /// The state right after this revision.
    Revision(Revision),
    /// The latest state at this log time, in microseconds.
    LogTime(u64),
}

/// A page of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Revision of the state that the page shows.
    pub at: Revision,
    /// The records; empty if the request only counts keys.
    pub kvs: Vec<KeyValue>,
    /// Log times at which the keys of `kvs` expire, in microseconds. `None`: the key has no time to live of its own.
    pub deadlines_us: Vec<Option<u64>>,
    /// Lengths of the values of `kvs`, in bytes, if the page has only keys; otherwise empty.
    pub value_lengths: Vec<u32>,
    /// Number of keys that the page covers.
    pub count: u64,
    /// The last key that was read, if more keys may follow. Also set for an empty page that covers only
    /// tombstones.
    pub last: Option<Bytes>,
    /// Empty ranges that were found because they were slow to read.
    pub empty: Vec<EmptyRange>,
}

/// Source of a page.
#[derive(Clone, Debug)]
pub enum PageSource {
    /// The memtables at the time of the request, on top of the newest version of the LSM store.
    Memory(Box<MemoryView>),
    /// A snapshot view kept after an earlier page.
    Kept(PageNumber),
}

/// Use of the snapshot view after the page, if more pages follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Keep it under the page's number until it is released.
    ForMore,
    /// Drop it.
    Nothing,
}

/// Request to read a page.
#[derive(Clone, Debug)]
pub struct PageJob {
    /// Number of the page.
    pub page: PageNumber,
    /// Source of the page.
    pub source: PageSource,
    /// Requested content.
    pub wanted: PageContent,
    /// Use of the snapshot view after the page.
    pub keep: Keep,
}

/// Result of reading a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageOutcome {
    /// The page.
    Read(Page),
    /// The page of history.
    History(Box<HistoryFound>),
    /// The LSM store already contains newer memtables than the snapshot view. Retry with a new one.
    Overtaken,
    /// No snapshot view is kept under this number.
    NotKept,
    /// The revision is no longer in history.
    Compacted {
        /// The oldest readable revision.
        oldest_kept: Revision,
    },
    /// The store has not reached the revision yet.
    Future {
        /// The current revision.
        current: Revision,
    },
}

/// Reads pages and keeps snapshot views for the following ones, if requested. Several pages can be read at
/// the same time.
#[derive(Debug)]
pub struct PageReader<V> {
    kept: Mutex<BTreeMap<PageNumber, State<V>>>,
}

impl<V> Default for PageReader<V> {
    fn default() -> PageReader<V> {
        PageReader {
            kept: Mutex::default(),
        }
    }
}

impl<V: BaseView> PageReader<V> {
    fn states(&self) -> MutexGuard<'_, BTreeMap<PageNumber, State<V>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Number of snapshot views kept.
    #[must_use]
    pub fn kept(&self) -> usize {
        self.states().len()
    }

    /// Opens the snapshot view for a page.
    ///
    /// # Errors
    /// If the LSM store fails. The inner result is the outcome of the page if no such view exists.
    pub fn open<B: Base<View = V>>(
        &self,
        base: &B,
        source: PageSource,
    ) -> Result<Result<State<V>, PageOutcome>, StoreError> {
        match source {
            PageSource::Memory(memory) => {
                let state = memory.over(base.view()?)?;
                Ok(state.map_err(|_| PageOutcome::Overtaken))
            }
            PageSource::Kept(number) => Ok(self.states().get(&number).cloned().ok_or(PageOutcome::NotKept)),
        }
    }

    /// Reads a page, and keeps the snapshot view if this is requested and more pages follow.
    ///
    /// # Errors
    /// If the LSM store or the disk fails. Damaged history is given up instead.
    pub fn read<D: Disk>(
        &self,
        history: &History<D>,
        state: State<V>,
        (page, keep): (PageNumber, Keep),
        wanted: &PageContent,
    ) -> Result<PageOutcome, StoreError> {
        let attempt = || match wanted {
            PageContent::Records(wanted) => read_page(&state, history, wanted).map(PageOutcome::Read),
            PageContent::History(wanted) => wanted
                .read(&state, history)
                .map(Box::new)
                .map(PageOutcome::History),
        };
        let is_past = !matches!(wanted, PageContent::Records(PageParams { at: PageAt::Held, .. }));
        let given_up = |read: &Result<_, _>| match read {
            Err(HistoryError::Store(error)) if is_past => history.give_up(error, state.view()),
            Ok(_) | Err(_) => None,
        };
        let (mut read, mut lost) = (attempt(), None);
        // The search for a later state also passes older files, so the remaining history may suffice.
        while let Some(last) = given_up(&read) {
            if lost.replace(last) == Some(last) {
                let oldest_kept = Revision(last.0 + 1);
                return Ok(PageOutcome::Compacted { oldest_kept });
            }
            read = attempt();
        }
        let read = match read {
            Ok(read) => read,
            Err(HistoryError::Compacted { oldest_kept }) => {
                return Ok(PageOutcome::Compacted { oldest_kept });
            }
            Err(HistoryError::Future { current }) => return Ok(PageOutcome::Future { current }),
            Err(HistoryError::Store(error)) => return Err(error),
        };
        if keep == Keep::ForMore && matches!(read, PageOutcome::Read(Page { last: Some(_), .. })) {
            self.states().insert(page, state);
        }
        Ok(read)
    }

    /// Drops a snapshot view that was kept.
    pub fn release(&self, number: PageNumber) {
        // The view may free memtables and delete files, so it is dropped outside the lock.
        let released = self.states().remove(&number);
        drop(released);
    }
}

/// Reads one page. For an older revision, memory use also includes that of [`Past::range_at`].
///
/// # Errors
/// If the revision is no longer in history or does not exist yet, or if the LSM store or history fails.
pub fn read_page<V: BaseView, D: Disk>(
    state: &State<V>,
    history: &History<D>,
    wanted: &PageParams,
) -> Result<Page, HistoryError> {
    let at = match wanted.at {
        PageAt::Held => state.revision(),
        PageAt::Revision(at) => at,
        PageAt::LogTime(log_time_us) => history.view().revision_at(log_time_us, state.revision())?,
    };
    let is_count = (wanted.shape, wanted.direction) == (Shape::CountOnly, Order::Ascending);
    if at == state.revision() || mutant("page_read_from_a_newer_state") {
        let existed = |_: &[u8]| unreachable!("no memtable has a change after the view's revision");
        if is_count && let Some(page) = count(state, state.revision(), wanted, existed)? {
            return Ok(Page { at, ..page });
        }
        return gather_present(state, at, wanted).map_err(HistoryError::from);
    }
    let past = Past::new(history, state.clone(), state.revision());
    past.check(at)?;
    if is_count
        && state.flushed() <= at
        && let Some(page) = count(state, at, wanted, |key| Ok(past.stored_at(key, at)?.is_some()))?
    {
        return Ok(page);
    }
    if let Some(key) = wanted.range.only_key() {
        let mut page = Gathering::new(state, at, wanted);
        if let Some(stored) = past.stored_at(&key, at)? {
            page.add(key, stored.into())?;
        }
        return Ok(page.page);
    }
    let mut records = past.range_at(&wanted.range, at, wanted.direction)?;
    let mut page = Gathering::new(state, at, wanted);
    while let Some(passed) = records.pass() {
        let is_full = match passed? {
            (key, Some(stored)) => page.add(Bytes::copy_from_slice(&key), stored)?,
            (key, None) => page.pass(&key),
        };
        if is_full == Full::Yes {
            break;
        }
    }
    Ok(page.page)
}

fn gather_present<V: BaseView>(
    state: &State<V>,
    at: Revision,
    wanted: &PageParams,
) -> Result<Page, StoreError> {
    let mut page = Gathering::new(state, at, wanted);
    let mut finder = EmptyFinder::new(&wanted.range, wanted.direction);
    let mut end = None;
    for scanned in state.scan(&wanted.range, wanted.direction) {
        match scanned? {
            Scanned::Live(key, stored) => {
                finder.live(&key);
                if page.add(key, stored)? == Full::Yes {
                    return Ok(Page {
                        empty: finder.finish(end.as_ref()),
                        ..page.page
                    });
                }
            }
            Scanned::Deleted(key) => {
                finder.passed();
                if page.pass(&key) == Full::Yes {
                    end = Some(key);
                    break;
                }
            }
            Scanned::Jumped => finder.jumped(),
        }
    }
    page.page.empty = finder.finish(end.as_ref());
    Ok(page.page)
}

/// Counts keys up to the limits or the first run of tombstones. `None`: the range begins with such a run, which a
/// full scan can skip or remember. `existed` searches history for a key that the view does not determine.
fn count<V: BaseView>(
    state: &State<V>,
    at: Revision,
    wanted: &PageParams,
    existed: impl Fn(&[u8]) -> Result<bool, HistoryError>,
) -> Result<Option<Page>, HistoryError> {
    let mut page = Gathering::new(state, at, wanted).page;
    let most_bytes = MAX_READ_BYTES.max(wanted.max_bytes as usize);
    let (mut read_bytes, mut passed, mut last) = (0, 0, Vec::new());
    let mut failure = None;
    state.visit_keys(&wanted.range, at, &mut |key, announcement| {
        let size = match announcement {
            Announcement::Live(size) => Some(size),
            Announcement::Deleted => None,
            Announcement::Unknown => match existed(key) {
                Ok(existed) => existed.then_some(SEARCH_BYTES),
                Err(error) => {
                    failure = Some(error);
                    return ControlFlow::Break(());
                }
            },
        };
        read_bytes += MIN_READ_BYTES.max(key.len() + size.unwrap_or(0));
        passed = if size.is_none() { passed + 1 } else { 0 };
        let has_enough = size.is_some() && page.count >= u64::from(wanted.max_keys);
        if passed >= MAX_PASSED_IN_A_ROW || (page.count > 0 && (has_enough || read_bytes > most_bytes)) {
            page.last = Some(std::mem::take(&mut last).into());
            return ControlFlow::Break(());
        }
        if size.is_some() {
            page.count += 1;
            key.clone_into(&mut last);
        }
        ControlFlow::Continue(())
    })?;
    failure.map_or(Ok((page.count > 0 || page.last.is_none()).then_some(page)), Err)
}

fn known(stored: &Stored) -> Record {
    stored
        .record()
        .expect("the lineage is resolved in a snapshot view")
}

/// State of a page: full if it has reached one of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Full {
    Yes,
    No,
}

/// A page that is being read.
struct Gathering<'w> {
    wanted: &'w PageParams,
    /// Source of the values that are stored apart.
    layers: &'w dyn Layers,
    page: Page,
    bytes: usize,
    read_bytes: usize,
    /// Last revision in the LSM store. Newer records are in memory.
    flushed: Revision,
    /// Number of keys skipped: tombstones, and keys that did not exist at the page's revision.
    passed: u64,
    last: Bytes,
}

impl Gathering<'_> {
    fn new<'w, V: BaseView>(state: &'w State<V>, at: Revision, wanted: &'w PageParams) -> Gathering<'w> {
        Gathering {
            wanted,
            layers: state,
            page: Page {
                at,
                kvs: Vec::new(),
                deadlines_us: Vec::new(),
                value_lengths: Vec::new(),
                count: 0,
                last: None,
                empty: Vec::new(),
            },
            bytes: 0,
            read_bytes: 0,
            flushed: state.flushed(),
            passed: 0,
            last: Bytes::new(),
        }
    }

    /// Adds the next key, unless the page is already full.
    fn add(&mut self, key: Bytes, stored: LazyRecord) -> Result<Full, StoreError> {
        self.bytes += match self.wanted.shape {
            Shape::Records => RECORD_BYTES + key.len() + stored.value.len(),
            Shape::KeysOnly => RECORD_BYTES + key.len(),
            Shape::CountOnly => 0,
        };
        let has_enough = self.page.count >= u64::from(self.wanted.max_keys);
        let max_bytes = self.wanted.max_bytes as usize;
        if self.wanted.shape != Shape::Records {
            let is_on_disk = stored.mod_revision <= self.flushed;
            let value_bytes = if is_on_disk { stored.value.encoded_len() } else { 0 };
            self.read_bytes += MIN_READ_BYTES.max(key.len() + value_bytes);
        }
        let is_large = self.bytes > max_bytes || self.read_bytes > max_bytes.max(MAX_READ_BYTES);
        if self.page.count > 0 && (has_enough || is_large) {
            self.page.last = Some(std::mem::take(&mut self.last));
            return Ok(Full::Yes);
        }
        self.page.count += 1;
        let (key, stored) = match self.wanted.shape {
            Shape::Records => {
                let stored = self.layers.load(&key, stored)?;
                (key, stored)
            }
            Shape::KeysOnly => {
                let length = u32::try_from(stored.value.len()).expect("values are far below 4 GiB");
                self.page.value_lengths.push(length);
                // The key is a slice of its data block, and would keep the values in memory.
                (Bytes::copy_from_slice(&key), stored.map(|_| Bytes::new()))
            }
            Shape::CountOnly => {
                self.last = key;
                return Ok(Full::No);
            }
        };
        self.last = key.clone();
        let record = known(&stored);
        self.page.kvs.push(KeyValue { key, record });
        self.page.deadlines_us.push(stored.deadline_us);
        Ok(Full::No)
    }

    /// Skips a key that is not part of the result.
    fn pass(&mut self, key: &Bytes) -> Full {
        self.passed += 1;
        let has_enough = self.page.count >= u64::from(self.wanted.max_keys);
        let max = match buggify("a page passes few deleted keys") {
            true => 2,
            // The page has all its keys; the read only checks whether more follow.
            false if has_enough => MAX_PASSED / 64,
            false => MAX_PASSED,
        };
        if self.passed < max {
            return Full::No;
        }
        mark("page ended among deleted keys");
        self.page.last = Some(Bytes::copy_from_slice(key));
        Full::Yes
    }
}
