//! One page of the changes of a key or a range, or of the differences between two revisions.
//!
//! None scans the LSM store. The changes of a key are found through the index of the events. A diff looks
//! up only keys that were written, and reads at most two events for each.

mod range_changes;
mod written_keys;

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::{KeySpan, MAX_PAGE_BYTES, Revision};
use raftkv_raft::simulation::{buggify, planted};

use super::archive_page::ArchiveParams;
use super::state::State;
use crate::base::BaseView;
use crate::error::StoreError;
use crate::history::{BeforeChange, History, HistoryError, Layers, Origin, Past};
use crate::records::reading::owned;
use crate::records::record::{Slot, Stored};
use written_keys::{FirstChange, Lists, WrittenKeys};

/// The work after which a page ends, so that other reads get their turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageLimits {
    /// Number of keys that a page compares, and of the events in one revision of a window.
    pub(crate) keys: usize,
    /// Effort of the search for keys or changes, in small entries. One stands for 256 bytes of a larger entry.
    pub(crate) page_effort: usize,
}

impl PageLimits {
    /// Limits that correspond to a few tens of milliseconds.
    pub(crate) const USUAL: PageLimits = PageLimits {
        keys: 4096,
        page_effort: 1 << 15,
    };

    /// The simulator has few keys, and reaches only lower limits.
    fn chosen() -> PageLimits {
        let PageLimits { keys, page_effort } = PageLimits::USUAL;
        PageLimits {
            keys: if buggify("a page of history compares one key") {
                1
            } else {
                keys
            },
            page_effort: if buggify("a page of history reads one window") {
                1
            } else {
                page_effort
            },
        }
    }
}

/// Upper bound of the size of an item without its key and values, in bytes.
const ITEM_BYTES: usize = 400;

/// Deadlines count as equal up to this difference, in microseconds. An undo restores them only approximately.
const DEADLINE_TOLERANCE_US: u64 = 1_000_000;

/// Requested content of a page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryParams {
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
    Diff(KeySpan, Since),
    /// The changes of all keys, oldest first.
    Archive(Box<ArchiveParams>),
    /// The changes of a range, newest first.
    Changes {
        /// The range.
        range: KeySpan,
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

impl HistoryParams {
    /// Reads the page.
    ///
    /// # Errors
    /// If a revision is no longer in history, or if the LSM store or history fails.
    pub fn read<V: BaseView, D: Disk>(
        &self,
        state: &State<V>,
        history: &History<D>,
    ) -> Result<HistoryFound, HistoryError> {
        self.read_within(state, history, PageLimits::chosen())
    }

    pub(crate) fn read_within<V: BaseView, D: Disk>(
        &self,
        state: &State<V>,
        history: &History<D>,
        limits: PageLimits,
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
            state,
            interval: (from, to),
            limits,
            items: Vec::new(),
            origins: BTreeMap::new(),
            max_items: self.max_items as usize,
            bytes: 0,
        };
        let next = match &self.query {
            HistoryQuery::Archive(_) => unreachable!("a page for an archive was returned above"),
            HistoryQuery::Key(key) => page.changes(key)?.map(|to| (Bytes::new(), to)),
            HistoryQuery::Changes { range, first } => page.range_changes(range, first)?,
            HistoryQuery::Diff(range, _) => page.differences(range)?.map(|key| (key, to)),
        };
        Ok(HistoryFound {
            from,
            to,
            items: page.items,
            origins: page.origins,
            next,
            archived: Bytes::new(),
        })
    }
}

/// A page that is being read.
struct Gathering<'p, F, V> {
    past: &'p Past<F, State<V>>,
    state: &'p State<V>,
    interval: (Revision, Revision),
    limits: PageLimits,
    items: Vec<Changed>,
    origins: BTreeMap<Revision, Origin>,
    max_items: usize,
    bytes: usize,
}

impl<'p, F: DiskFile, V: BaseView> Gathering<'p, F, V> {
    /// Adds the changes of a key. Returns the newest revision of the next page.
    fn changes(&mut self, key: &Bytes) -> Result<Option<Revision>, HistoryError> {
        let (view, (oldest, mut at)) = (self.past.view(), self.interval);
        let item = |after| Changed {
            key: key.clone(),
            before: None,
            after,
        };
        while let Some(change) = view.last_change(key, (oldest, at))? {
            let revision = change.slot.mod_revision();
            if !self.add(item(self.resolved(key, change.slot, None)?), &change.author)? {
                return Ok(Some(at));
            }
            at = Revision(revision.0 - 1);
        }
        let Some(first) = self.past.stored_at(key, oldest)? else {
            return Ok(None);
        };
        if !self.push(item(Slot::Live(owned(&first)))) {
            return Ok(Some(at));
        }
        let origin = view.origin_of(key, first.mod_revision)?;
        self.origins
            .extend(origin.map(|origin| (first.mod_revision, origin)));
        Ok(None)
    }

    /// Adds the keys of a range that differ. Returns the first key of the next page.
    fn differences(&mut self, range: &KeySpan) -> Result<Option<Bytes>, HistoryError> {
        let mut keys = self.written_keys(range, self.interval)?;
        for _ in 0..self.limits.keys {
            let Some((key, firsts)) = keys.next()? else { break };
            let Some((item, author)) = self.compare(&key, self.interval, &firsts)? else {
                continue;
            };
            if self.differ(item.before.as_ref(), item.after.live())? && !self.add(item, &author)? {
                planted!("diff_loses_a_key_between_pages" => break);
                return Ok(Some(key));
            }
        }
        Ok(keys.next()?.map(|(key, _)| key))
    }

    /// The keys of a range that may have been written within an interval, from the cheaper of their two sources.
    fn written_keys(
        &self,
        range: &KeySpan,
        interval: (Revision, Revision),
    ) -> Result<WrittenKeys<'p>, HistoryError> {
        if let Some(key) = range.only_key() {
            return Ok(WrittenKeys::of_keys([key].into_iter())?);
        }
        let view = self.past.view();
        let lists = Lists::of(self.state, view, range, interval)?;
        // All pages together read the lists once, but each page reads all events again. So n events cost up to
        // n * n / max_items.
        let break_even = lists.effort.saturating_mul(self.max_items).isqrt();
        let max_effort = break_even.min(lists.effort).min(self.limits.page_effort);
        Ok(match view.keys_of_few_events(range, interval, max_effort)? {
            Some(keys) => WrittenKeys::of_keys(keys.into_iter())?,
            None => lists.merged()?,
        })
    }

    /// The last change of a key within an interval, with the record at its beginning and the author in the event. `firsts`
    /// are the first changes from [`WrittenKeys::next`], or empty.
    fn compare(
        &self,
        key: &Bytes,
        (from, to): (Revision, Revision),
        firsts: &[FirstChange],
    ) -> Result<Option<(Changed, Bytes)>, StoreError> {
        let Some(change) = self.past.view().last_change(key, (from, to))? else {
            return Ok(None);
        };
        let firsts = &firsts[..firsts.partition_point(|first| first.revision <= to)];
        let newest = match firsts.last() {
            Some(first) => Some(first.before(key, self.state)?),
            None => self.past.below_blind_puts(key, &change.slot)?,
        };
        let oldest = match firsts {
            [first, _, ..] => Some(first.before(key, self.state)?),
            [_] | [] => None,
        };
        // The key has kept its record from `from` until the first of these changes.
        let unchanged_until = firsts
            .first()
            .map_or(from, |first| from.max(Revision(first.revision.0 - 1)));
        let before = self
            .past
            .search(key, unchanged_until, oldest.as_ref().or(newest.as_ref()))?;
        let before = before.map(|record| self.state.load(key, record)).transpose()?;
        let item = Changed {
            key: key.clone(),
            before: before.as_ref().map(owned),
            after: self.resolved(key, change.slot, newest.as_ref())?,
        };
        Ok(Some((item, change.author)))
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
        let origin = |revision| self.past.view().origin(revision, &[]);
        Ok(origin(old)?.zip(origin(new)?).is_some_and(|(old, new)| {
            new_us - old_us > new.log_time_us.saturating_sub(old.log_time_us) + DEADLINE_TOLERANCE_US
        }))
    }

    /// A copy of the slot of an event, with a resolved lineage.
    fn resolved(&self, key: &[u8], slot: Slot, known: Option<&BeforeChange>) -> Result<Slot, StoreError> {
        let revision = slot.mod_revision();
        let stored = self.past.resolve_slot(key, slot, known)?;
        Ok(stored.map_or(Slot::Deleted(revision), |stored| Slot::Live(owned(&stored))))
    }

    /// Like [`Gathering::push`], and adds the origin of the change, given the author in its event.
    fn add(&mut self, item: Changed, author: &[u8]) -> Result<bool, StoreError> {
        let revision = item.after.mod_revision();
        let fits = self.push(item);
        if fits && !self.origins.contains_key(&revision) {
            let origin = self.past.view().origin(revision, author)?;
            self.origins.extend(origin.map(|origin| (revision, origin)));
        }
        Ok(fits)
    }

    /// Adds an item, and returns whether it fits. The first one always does.
    fn push(&mut self, item: Changed) -> bool {
        let values = item.before.iter().chain(item.after.live());
        self.bytes += ITEM_BYTES + item.key.len() + values.map(|stored| stored.value.len()).sum::<usize>();
        let is_full = self.items.len() >= self.max_items || self.bytes > MAX_PAGE_BYTES as usize;
        if is_full && !self.items.is_empty() {
            return false;
        }
        self.items.push(item);
        true
    }
}

/// The parts of a record that a diff compares exactly.
fn content(stored: &Stored) -> impl PartialEq {
    (&stored.value, stored.lease, stored.deadline_us.is_some())
}
