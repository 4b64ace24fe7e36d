//! One page of the changes of a key or a range, or of the differences between two revisions.
//!
//! None scans the LSM store. The changes of a key are found through the index of the events. A diff looks
//! up only keys that were written: it takes them from the events if these are few, and otherwise from the
//! memtables and before-images of the interval, which are in key order.

mod range_changes;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use raftkv_protocol::{MAX_PAGE_BYTES, Revision};
use raftkv_raft::simulation::{buggify, planted};

use super::archive_page::ArchiveWanted;
use super::state::State;
use crate::disk::{Disk, DiskFile};
use crate::store::base::BaseView;
use crate::store::error::StoreError;
use crate::store::history::{History, HistoryError, HistoryView, KeyRange, Origin, Past, SortedKeys};
use crate::store::records::reading::owned;
use crate::store::records::record::{Slot, Stored};

/// Maximum number of keys that one page of a diff compares, after which other reads get their turn. Lower in
/// tests, which have few keys.
const MOST_COMPARED: usize = if cfg!(test) { 3 } else { 4096 };

/// Upper bound of the size of an item without its key and values, in bytes.
const ITEM_BYTES: usize = 400;

/// Deadlines count as equal up to this difference, in microseconds. An undo restores them only approximately.
const DEADLINE_TOLERANCE_US: u64 = 1_000_000;

/// Requested content of a page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryWanted {
    /// Keys and older bound.
    pub query: HistoryQuery,
    /// Newest revision to include; at most that of the snapshot view.
    pub to: Revision,
    /// The oldest readable revision according to the log. The files can reach further back.
    pub oldest_kept: Revision,
    /// Maximum number of items; at least one.
    pub max_items: u32,
}

/// Kind of a page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryQuery {
    /// The changes of a key, newest first.
    Key(Bytes),
    /// The keys of a range that differ from an older state, ascending.
    Diff(KeyRange, Since),
    /// The changes of all keys, oldest first.
    Archive(Box<ArchiveWanted>),
    /// The changes of a range, newest first.
    Changes {
        /// The range.
        range: KeyRange,
        /// First key to include in the newest revision.
        first: Bytes,
    },
}

/// Older state of a diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// The state right after this revision.
    Revision(Revision),
    /// The latest state at this log time, in microseconds.
    LogTime(u64),
    /// A state at an unknown time up to this log time. It is known only if the store was still empty.
    UpToLogTime(u64),
}

/// A change of a key. Lineages are resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The key.
    pub key: Bytes,
    /// In a diff: the record at the older revision. In the changes of a range: the replaced record.
    pub before: Option<Stored>,
    /// State of the key after the change.
    pub after: Slot,
}

/// A page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryFound {
    /// Older revision of a diff; for the changes of a key, the oldest readable revision.
    pub from: Revision,
    /// Newest revision that the page includes.
    pub to: Revision,
    /// The changes.
    pub items: Vec<Changed>,
    /// Origins of the revisions of the changes, as far as they are retained.
    pub origins: BTreeMap<Revision, Origin>,
    /// First key and newest revision of the next page; `None`: this is the last one.
    pub next: Option<(Bytes, Revision)>,
    /// The page for an archive. It is encoded here, so that the node thread does not visit its changes.
    pub archived: Bytes,
}

fn most_compared() -> usize {
    match buggify("a page of history compares one key") {
        true => 1,
        false => MOST_COMPARED,
    }
}

impl HistoryWanted {
    /// Reads the page.
    ///
    /// # Errors
    /// If a revision is no longer in history, or if the LSM store or history fails.
    pub fn read<V: BaseView, D: Disk>(
        &self,
        state: &State<V>,
        history: &History<D>,
    ) -> Result<HistoryFound, HistoryError> {
        let past = Past::new(history, state.clone(), state.revision());
        let oldest_kept = self.oldest_kept.max(past.view().oldest_kept());
        let at_time = |log_time_us| past.view().revision_at(log_time_us, self.to);
        let from = match self.query {
            HistoryQuery::Archive(ref wanted) => {
                return Ok(HistoryFound {
                    from: self.to,
                    to: self.to,
                    items: Vec::new(),
                    origins: BTreeMap::new(),
                    next: None,
                    archived: wanted.read(past.view(), self.to)?,
                });
            }
            HistoryQuery::Key(_) | HistoryQuery::Changes { .. } => oldest_kept,
            HistoryQuery::Diff(_, Since::Revision(from)) => from,
            HistoryQuery::Diff(_, Since::LogTime(log_time_us)) => at_time(log_time_us)?,
            HistoryQuery::Diff(_, Since::UpToLogTime(log_time_us)) => match at_time(log_time_us)? {
                Revision(1) => Revision(1),
                _ => return Err(HistoryError::Compacted { oldest_kept }),
            },
        };
        let (from, to) = (from.min(self.to), self.to);
        if from < oldest_kept {
            return Err(HistoryError::Compacted { oldest_kept });
        }
        let mut page = Gathering {
            past: &past,
            interval: (from, to),
            items: Vec::new(),
            max_items: self.max_items as usize,
            bytes: 0,
        };
        let next = match &self.query {
            HistoryQuery::Archive(_) => unreachable!("a page for an archive was returned above"),
            HistoryQuery::Key(key) => page.changes(key)?.map(|to| (Bytes::new(), to)),
            HistoryQuery::Changes { range, first } => page.range_changes(state, range, first)?,
            HistoryQuery::Diff(range, _) => {
                let keys = written_keys(state, past.view(), range, (from, to))?;
                page.differences(keys)?.map(|key| (key, to))
            }
        };
        let revisions = page.items.iter().map(|item| item.after.mod_revision());
        Ok(HistoryFound {
            from,
            to,
            origins: past.view().origins(&revisions.collect())?,
            items: page.items,
            next,
            archived: Bytes::new(),
        })
    }
}

/// A page that is being read.
struct Gathering<'p, F, V> {
    past: &'p Past<F, State<V>>,
    interval: (Revision, Revision),
    items: Vec<Changed>,
    max_items: usize,
    bytes: usize,
}

impl<F: DiskFile, V: BaseView> Gathering<'_, F, V> {
    /// Adds the changes of a key. Returns the newest revision of the next page.
    fn changes(&mut self, key: &Bytes) -> Result<Option<Revision>, HistoryError> {
        let (oldest, mut at) = self.interval;
        while let Some(change) = self.last_change(key, at)? {
            let revision = change.mod_revision();
            if !self.add(key, None, change) {
                return Ok(Some(at));
            }
            at = Revision(revision.0 - 1);
        }
        let first = self.past.stored_at(key, oldest)?;
        let fits = first.is_none_or(|first| self.add(key, None, Slot::Live(owned(&first))));
        Ok((!fits).then_some(at))
    }

    /// Adds those of `keys` that differ. Returns the first key of the next page.
    fn differences(&mut self, mut keys: Union<'_>) -> Result<Option<Bytes>, HistoryError> {
        let (from, to) = self.interval;
        for _ in 0..most_compared() {
            let Some(key) = keys.next()? else { break };
            let Some(change) = self.last_change(&key, to)? else {
                continue;
            };
            let before = self.past.stored_at(&key, from)?;
            if self.differ(before.as_ref(), change.live())?
                && !self.add(&key, before.as_ref().map(owned), change)
            {
                planted!("diff_loses_a_key_between_pages" => break);
                return Ok(Some(key));
            }
        }
        Ok(keys.next()?)
    }

    /// Returns whether two records of a key differ. A renewal of the time to live is no difference: its undo
    /// would let the key of a live client expire.
    fn differ(&self, before: Option<&Stored>, after: Option<&Stored>) -> Result<bool, HistoryError> {
        if before.map(content) != after.map(content) {
            return Ok(true);
        }
        let expiry = |stored: &Stored| Some((stored.mod_revision, stored.deadline_us?));
        let Some(((old, old_us), (new, new_us))) = before.and_then(expiry).zip(after.and_then(expiry)) else {
            return Ok(false);
        };
        if new_us <= old_us.saturating_add(DEADLINE_TOLERANCE_US) {
            return Ok(old_us.saturating_sub(new_us) > DEADLINE_TOLERANCE_US);
        }
        // A renewal moves the deadline by the time between the two writes. It is assumed if that is unknown.
        let origins = self.past.view().origins(&[old, new].into())?;
        Ok(origins
            .get(&old)
            .zip(origins.get(&new))
            .is_some_and(|(old, new)| {
                new_us - old_us > new.log_time_us.saturating_sub(old.log_time_us) + DEADLINE_TOLERANCE_US
            }))
    }

    /// The last change of a key up to revision `at`, if it is within the interval.
    fn last_change(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError> {
        let event = self.past.view().newest_event_after(key, self.interval.0, at)?;
        match event {
            Some(live @ Slot::Live(_)) => {
                let resolved = self.past.resolve_slot(key, live)?;
                Ok(resolved.map(|stored| Slot::Live(owned(&stored))))
            }
            Some(Slot::Deleted(_)) | None => Ok(event),
        }
    }

    /// Adds an item, and returns whether it fits. The first one always does.
    fn add(&mut self, key: &Bytes, before: Option<Stored>, after: Slot) -> bool {
        let values = before.iter().chain(after.live());
        self.bytes += ITEM_BYTES + key.len() + values.map(|stored| stored.value.len()).sum::<usize>();
        let is_full = self.items.len() >= self.max_items || self.bytes > MAX_PAGE_BYTES as usize;
        if is_full && !self.items.is_empty() {
            return false;
        }
        let key = key.clone();
        self.items.push(Changed { key, before, after });
        true
    }
}

/// The parts of a record that a diff compares exactly.
fn content(stored: &Stored) -> impl PartialEq {
    (&stored.value, stored.lease, stored.deadline_us.is_some())
}

/// All keys of a range that were written within an interval, and possibly others of the same memtables.
fn written_keys<'a, F: DiskFile, V: BaseView>(
    state: &'a State<V>,
    view: &'a HistoryView<F>,
    range: &KeyRange,
    interval: (Revision, Revision),
) -> Result<Union<'a>, HistoryError> {
    let few = match range.only_key() {
        Some(key) => Some([key].into()),
        None => view.keys_of_few_events(range, interval)?,
    };
    let lists: Vec<SortedKeys<'a>> = match few {
        Some(keys) => vec![Box::new(keys.into_iter().map(Ok))],
        None => {
            let mut lists = view.flushed_keys(range, interval)?;
            lists.extend(state.keys_in_memtables(range, interval));
            lists
        }
    };
    Ok(Union::of(lists)?)
}

/// The keys of several sorted lists, ascending and without duplicates.
struct Union<'a> {
    lists: Vec<SortedKeys<'a>>,
    /// The next key of each list, with the position of the list.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
}

impl<'a> Union<'a> {
    fn of(lists: Vec<SortedKeys<'a>>) -> Result<Union<'a>, StoreError> {
        let heads = BinaryHeap::new();
        let mut union = Union { lists, heads };
        (0..union.lists.len()).try_for_each(|list| union.advance(list))?;
        Ok(union)
    }

    fn advance(&mut self, list: usize) -> Result<(), StoreError> {
        let key = self.lists[list].next().transpose()?;
        self.heads.extend(key.map(|key| Reverse((key, list))));
        Ok(())
    }

    fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        while let Some(Reverse((key, list))) = self.heads.pop() {
            self.advance(list)?;
            if self.heads.peek().is_none_or(|Reverse((next, _))| *next != key) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }
}
