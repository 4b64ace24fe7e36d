//! Lookup of keys in memory, and the keys that must be read from the LSM store.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::{Command, Keys, Record, decode_command};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Entry, EntryKind, Index};

use super::chunked::{Portion, PortionParams};
use super::expiry::{DeadlinesFound, DeadlinesParams};
use super::machine::{Store, decoded};
use super::needs::{Need, tell_needs};
use super::ranges::{GatheredRanges, RangesFound, RangesParams};
use super::sizes::{Sizes, SizesParams};
use crate::base::BaseView;
use crate::error::StoreError;
use crate::reads::state::lazy_records_of;
use crate::records::key::Key;
use crate::records::reading::{checkpoint_in, owned};
use crate::records::record::{Lineage, MemtableNumber, Slot, Stored};
use crate::tables::once::cached_responses::{CachedResponse, StoredCachedResponses, cached_responses_of};
use crate::values::{LARGE_BYTES, loaded};

/// Maximum number of keys in one lookup for waiting entries. Further keys follow in the next lookup.
pub(super) const KEYS_PER_LOOKUP: usize = 4096;

/// Maximum number of records that are preloaded for one transaction, each with its value.
const MAX_PRELOADED: usize = 32;

/// Size of the large values after which a lookup leaves out the keys of further ones, in bytes.
pub const LOOKUP_BYTES: usize = 8 << 20;

/// A record with the length of its value; `None`: the key does not exist.
type Outline = Option<Stored<usize>>;

/// State of a key as far as memory knows it.
pub(super) enum Truth<'a> {
    /// The key exists. Its lineage may be unresolved.
    Live(&'a Stored),
    /// The key does not exist.
    Absent,
    /// The key must be looked up in the LSM store.
    Unknown,
}

/// Result of a read from memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Looked {
    /// The record.
    Found(Record),
    /// The key does not exist.
    Absent,
    /// The key must be looked up in the LSM store; [`Store::looked_up`] then returns the record.
    Unknown,
}

/// Result of a lookup in the LSM store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseRecords {
    /// Last memtable whose flush the lookup includes.
    pub through: Option<MemtableNumber>,
    /// Each key with its record.
    pub records: Vec<(Bytes, Option<Stored>)>,
    /// Content of the requested ranges, if any.
    pub ranges: Option<ScanFound>,
}

/// Part of a lookup that only waiting entries can request. Ranges and steps belong to the first one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ScanParams {
    /// The ranges that its command depends on.
    Ranges(Box<RangesParams>),
    /// The keys that the next step of its sweep deletes.
    Portion(PortionParams),
    /// Nothing: the lookup only separates two steps of its sweep.
    Pause,
    /// The cached responses of these idempotency keys, in addition to another part.
    CachedResponses(BTreeSet<Bytes>, Option<Box<ScanParams>>),
    /// The next deadlines that memory does not hold.
    Deadlines(DeadlinesParams),
    /// The records of these keys without their values, in addition to another part.
    Outlines(BTreeSet<Bytes>, Option<Box<ScanParams>>),
    /// The sizes of limited prefixes. They are also wanted while no entry waits.
    Sizes(SizesParams),
}

/// Result of a [`ScanParams`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScanFound {
    /// Content of the ranges.
    Ranges(Box<RangesFound>),
    /// The keys for the next step.
    Portion(Portion),
    /// The next step may follow.
    Pause,
    /// The cached responses, and the result of the other part.
    CachedResponses(CachedResponsesFound),
    /// The next deadlines.
    Deadlines(DeadlinesFound),
    /// The records without their values, and the result of the other part.
    Outlines(Vec<(Bytes, Outline)>, Option<Box<ScanFound>>),
    /// The sizes of the prefixes.
    Sizes(Sizes),
}

/// Result of [`ScanParams::CachedResponses`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedResponsesFound {
    cached_responses: StoredCachedResponses,
    other: Option<Box<ScanFound>>,
}

impl ScanParams {
    /// Runs the scan. Returns `None` if it must be repeated.
    fn read(self, view: &impl BaseView) -> Result<Option<ScanFound>, StoreError> {
        let read = |other: Option<Box<ScanParams>>| -> Result<_, StoreError> {
            let found = other.map(|other| other.read(view)).transpose()?;
            Ok(found.flatten().map(Box::new))
        };
        Ok(match self {
            ScanParams::Ranges(ranges) => Some(ScanFound::Ranges(Box::new(ranges.read(view.clone())?))),
            ScanParams::Portion(portion) => portion.read(view.clone())?.map(ScanFound::Portion),
            ScanParams::Deadlines(deadlines) => deadlines.read(view.clone())?.map(ScanFound::Deadlines),
            ScanParams::Sizes(sizes) => sizes.read(view.clone())?.map(ScanFound::Sizes),
            ScanParams::Pause => Some(ScanFound::Pause),
            ScanParams::CachedResponses(keys, other) => {
                Some(ScanFound::CachedResponses(CachedResponsesFound {
                    cached_responses: cached_responses_of(view, keys.iter())?,
                    other: read(other)?,
                }))
            }
            ScanParams::Outlines(keys, other) => {
                let mut outlines = Vec::with_capacity(keys.len());
                lazy_records_of(view, keys.iter(), &mut |key, record| {
                    outlines.push((key, record.map(|record| record.map(|value| value.len()))));
                    Ok(())
                })?;
                Some(ScanFound::Outlines(outlines, read(other)?))
            }
        })
    }
}

impl BaseRecords {
    /// Looks up `keys`, which must be ascending, in `view`. Also reads `ranges` from their snapshot view.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn read(
        view: &impl BaseView,
        keys: &[Bytes],
        ranges: Option<Box<ScanParams>>,
    ) -> Result<BaseRecords, StoreError> {
        BaseRecords::read_within(view, keys, ranges, usize::MAX)
    }

    /// Like [`BaseRecords::read`], but once large values have filled `room_bytes`, the keys of further ones are left
    /// out. A replica asks for those again, a few at a time.
    pub fn read_within(
        view: &impl BaseView,
        keys: &[Bytes],
        ranges: Option<Box<ScanParams>>,
        room_bytes: usize,
    ) -> Result<BaseRecords, StoreError> {
        let through = checkpoint_in(view)?.map(|checkpoint| checkpoint.memtable);
        let (mut records, mut large_bytes) = (Vec::with_capacity(keys.len()), 0);
        lazy_records_of(view, keys.iter(), &mut |key, record| {
            let bytes = record.as_ref().map_or(0, |record| record.value.len());
            if bytes >= LARGE_BYTES {
                if large_bytes >= room_bytes {
                    mark("lookup leaves out a large value");
                    return Ok(());
                }
                large_bytes += bytes;
            }
            let record = record.map(|record| loaded(view, &key, record)).transpose()?;
            records.push((key, record));
            Ok(())
        })?;
        let ranges = ranges.map(|ranges| ranges.read(view)).transpose()?.flatten();
        Ok(BaseRecords {
            through,
            records,
            ranges,
        })
    }
}

/// Preloaded records for the entries waiting at the head of the queue. No entry is applied while they wait.
/// The state of a key in the LSM store therefore stays correct until then, if memory has no newer one.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    records: BTreeMap<Key, Option<Stored>>,
    /// Keys that can expire. An entry needs so many of them that their values may not fit into memory.
    outlines: BTreeMap<Bytes, Outline>,
    pub(super) cached_responses: BTreeMap<Bytes, Option<CachedResponse>>,
    /// The last entry whose records were preloaded.
    through: Option<Index>,
    /// Preloaded ranges of the first waiting entry.
    pub(super) ranges: Option<GatheredRanges>,
}

impl Gathered {
    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.outlines.clear();
        self.cached_responses.clear();
        self.through = None;
        self.ranges = None;
    }

    /// Drops preloaded records that are no longer needed after the entry at `index` was applied.
    pub(super) fn passed(&mut self, index: Index) {
        self.ranges = None;
        if self.through.is_some_and(|through| through <= index) {
            self.clear();
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&Stored>> {
        if self.records.is_empty() {
            return None;
        }
        self.records.get(key).map(Option::as_ref)
    }

    /// Drops the outline of a key that memory has a newer state of.
    pub(super) fn forget_outline(&mut self, key: &[u8]) {
        self.outlines.remove(key);
    }

    /// Returns whether the key is in a completely preloaded range.
    fn cover(&self, key: &[u8]) -> bool {
        self.ranges.as_ref().is_some_and(|ranges| ranges.cover(key))
    }
}

impl Store {
    pub(super) fn truth(&self, key: &[u8]) -> Truth<'_> {
        if let Some(held) = self.memtables.find(key) {
            return match &held.slot {
                Slot::Live(stored) => Truth::Live(stored),
                Slot::Deleted(_) => Truth::Absent,
            };
        }
        let known = self.cache.get(key).or_else(|| self.gathered.get(key));
        match known {
            Some(Some(stored)) => Truth::Live(stored),
            Some(None) => Truth::Absent,
            // Nothing was flushed to the LSM store yet.
            None if self.memtables.flushed().is_none() => Truth::Absent,
            None if self.gathered.cover(key) => Truth::Absent,
            None => Truth::Unknown,
        }
    }

    /// Like [`Store::truth`], without the value; `None`: it is unknown.
    pub(super) fn outline(&self, key: &[u8]) -> Option<Outline> {
        match self.truth(key) {
            Truth::Live(stored) => Some(Some(stored.clone().map(|value| value.len()))),
            Truth::Absent => Some(None),
            Truth::Unknown => self.gathered.outlines.get(key).cloned(),
        }
    }

    /// Like [`Store::truth`], but a record with an unresolved lineage counts as unknown.
    pub(super) fn whole(&self, key: &[u8]) -> Truth<'_> {
        let stored = match self.truth(key) {
            Truth::Live(stored) if is_open(stored) => stored,
            known => return known,
        };
        // The lineage was resolved after the memtable was frozen; the cache or the preloaded records then
        // have the complete record.
        let resolved = [self.cache.get(key), self.gathered.get(key)];
        let mut resolved = resolved.into_iter().flatten().flatten();
        resolved
            .find(|resolved| resolved.mod_revision == stored.mod_revision && !is_open(resolved))
            .map_or(Truth::Unknown, Truth::Live)
    }

    /// Reads the latest record of `key` from memory. No record is known while an entry is applied in part.
    #[must_use]
    pub fn look(&self, key: &[u8]) -> Looked {
        if self.is_within_entry() {
            return Looked::Unknown;
        }
        match self.whole(key) {
            Truth::Live(stored) => stored.record().map_or(Looked::Unknown, Looked::Found),
            Truth::Absent => Looked::Absent,
            Truth::Unknown => Looked::Unknown,
        }
    }

    /// Combines the result of a reader's lookup with newer states in memory, and caches it. Returns the keys'
    /// current records in the same order, or `None` if memory has dropped a newer memtable in the meantime
    /// or an entry is applied in part; the lookup must then be repeated.
    pub fn looked_up(&mut self, found: BaseRecords) -> Option<Vec<(Bytes, Option<Record>)>> {
        if self.is_within_entry() {
            return None;
        }
        if found.through < self.memtables.dropped() && !mutant("old_lookup_believed") {
            mark("lookup overtaken by a flush");
            return None;
        }
        let now = |(key, base): (Bytes, Option<Stored>)| {
            let stored = self.keep(&key, base);
            let record = stored.map(|stored| stored.record().expect("a looked-up record is resolved"));
            (key, record)
        };
        Some(found.records.into_iter().map(now).collect())
    }

    /// Combines the state in the LSM store with newer ones in memory. Caches the result for later reads.
    fn keep(&mut self, key: &[u8], base: Option<Stored>) -> Option<Stored> {
        let Some(held) = self.memtables.find(key) else {
            let base = base.as_ref().map(owned);
            self.cache.insert(key.into(), base.clone());
            return base;
        };
        let is_open = held.slot.live().is_some_and(is_open);
        let resolved = self.memtables.resolved(key, base);
        let Some(stored) = resolved.as_ref().filter(|_| is_open) else {
            return resolved;
        };
        mark("lineage resolved for a reader");
        if self.memtables.active().get(key).is_some() {
            self.memtables.active_mut().resolve(key, stored.lineage);
        } else {
            self.cache.insert(key.into(), resolved.clone());
        }
        resolved
    }

    /// Keys and ranges that the `waiting` entries need from the LSM store; empty if the first entry does not
    /// have to wait. Ranges are included only for the first entry, because it can change the content of later
    /// entries' ranges.
    #[must_use]
    pub fn missing<'a>(&self, waiting: impl Iterator<Item = &'a Entry>) -> Missing {
        let mut missing = Missing::default();
        if self.lacks_sizes() {
            missing.through = Some(self.next);
            missing.ranges = Some(Box::new(ScanParams::Sizes(self.sizes_wanted())));
            return missing;
        }
        let (mut due, mut cached_responses) = (self.due_keys(), BTreeSet::new());
        for entry in waiting {
            // Deadlines whose records are in memory count too, or each lookup could pass those of a whole backlog.
            if missing.keys.len() + due.passed + cached_responses.len() >= KEYS_PER_LOOKUP {
                break;
            }
            let is_first = missing.through.is_none();
            missing.through = Some(entry.id.index);
            if self.chunked.is_running() {
                missing.ranges = self.step_wanted().map(Box::new);
                break;
            }
            if due.add_entry(self.log_time_of(entry)) && is_first && !self.is_within_entry() {
                missing.ranges = self
                    .deadlines_wanted(entry.id.index)
                    .map(ScanParams::Deadlines)
                    .map(Box::new);
                break;
            }
            if entry.kind == EntryKind::Command {
                let command = decoded(entry);
                let is_wide = self.is_wide(&command);
                if !is_wide {
                    self.miss(&command, &mut missing);
                }
                cached_responses.extend(self.missing_cached_responses(&command));
                if is_first && !self.expires_before_ranges(entry) {
                    missing.ranges = self
                        .ranges_wanted(entry, is_wide)
                        .map(ScanParams::Ranges)
                        .map(Box::new);
                }
            }
            if missing.ranges.is_some() {
                break;
            }
        }
        if !due.missing.is_empty() {
            missing.ranges = Some(Box::new(ScanParams::Outlines(due.missing, missing.ranges)));
        }
        if !cached_responses.is_empty() {
            missing.ranges = Some(Box::new(ScanParams::CachedResponses(
                cached_responses,
                missing.ranges,
            )));
        }
        missing
    }

    /// Returns whether a transaction lacks so many records that the lookup thread plans it, which reads only the values
    /// that the result depends on. The result is the same.
    pub(super) fn is_wide(&self, command: &Command<'_>) -> bool {
        match command {
            Command::Once { command, .. } => decode_command(command).is_ok_and(|inner| self.is_wide(&inner)),
            Command::Txn(_) | Command::EtcdTxn(_) if self.rules.streams_ranges => {
                planted!("all_values_of_a_transaction_preloaded" => return false);
                let mut lacking = 0;
                tell_needs(command, self.size_limits(), &mut |keys, need| {
                    let is_open = lacking <= MAX_PRELOADED;
                    lacking +=
                        usize::from(is_open && matches!(keys, Keys::One(key) if !self.knows(key, need)));
                });
                lacking > MAX_PRELOADED
            }
            _ => false,
        }
    }

    /// Adds the keys that a command depends on and that are not in memory.
    fn miss(&self, command: &Command<'_>, missing: &mut Missing) {
        tell_needs(command, self.size_limits(), &mut |keys, need| {
            if let Keys::One(key) = keys
                && !self.knows(key, need)
            {
                missing.add(key);
            }
        });
    }

    /// Stores the result of a lookup for [`Store::missing`]. No entry was applied in between.
    pub fn gathered(&mut self, through: Index, found: BaseRecords) {
        if found.through < self.memtables.dropped() && !mutant("old_lookup_believed") {
            mark("lookup for an entry overtaken by a flush");
            return;
        }
        for (key, record) in found.records {
            planted!("gathered_record_of_a_key_lost" => { self.gathered.note_missing(&key); continue });
            let record = record.as_ref().map(owned);
            self.gather(&key, record);
        }
        self.gathered.through = Some(through);
        self.gather_scan(found.ranges);
    }

    fn gather_scan(&mut self, found: Option<ScanFound>) {
        match found {
            Some(ScanFound::Ranges(ranges)) => self.gather_ranges(*ranges),
            Some(ScanFound::CachedResponses(CachedResponsesFound {
                cached_responses,
                other,
            })) => {
                self.gathered.cached_responses.extend(cached_responses);
                self.gather_scan(other.map(|other| *other));
            }
            Some(ScanFound::Outlines(outlines, other)) => {
                self.gathered.outlines.extend(outlines);
                self.gather_scan(other.map(|other| *other));
            }
            Some(ScanFound::Deadlines(deadlines)) => self.gather_deadlines(deadlines),
            Some(ScanFound::Sizes(sizes)) => self.sizes.extend(sizes),
            Some(found) => self.step(found),
            None => {}
        }
    }

    /// Stores the complete record of a key, if memory does not have it.
    pub(super) fn gather_whole(&mut self, key: &[u8], stored: Stored) {
        match self
            .memtables
            .find(key)
            .map(|held| held.slot.live().is_some_and(is_open))
        {
            Some(false) => {}
            Some(true) if self.memtables.active().get(key).is_some() => {
                self.memtables.active_mut().resolve(key, stored.lineage);
            }
            Some(true) | None => drop(self.gathered.records.insert(key.into(), Some(stored))),
        }
    }

    /// Stores the state of a key in the LSM store. If memory has a newer record with an unresolved lineage,
    /// resolves that one instead.
    fn gather(&mut self, key: &[u8], base: Option<Stored>) {
        let held = self.memtables.find(key);
        if !held.is_some_and(|held| held.slot.live().is_some_and(is_open)) {
            self.gathered.records.insert(key.into(), base);
            return;
        }
        let resolved = self.memtables.resolved(key, base);
        match &resolved {
            Some(stored) if self.memtables.active().get(key).is_some() => {
                let lineage = stored.lineage;
                self.memtables.active_mut().resolve(key, lineage);
            }
            Some(_) | None => drop(self.gathered.records.insert(key.into(), resolved)),
        }
    }

    /// Returns whether memory has all records that the entry's command depends on.
    pub(super) fn is_ready(&self, entry: Index, command: &Command<'_>) -> bool {
        let mut is_ready = self.missing_cached_responses(command).is_empty();
        if self.has_plan_of(entry) {
            return is_ready;
        }
        tell_needs(command, self.size_limits(), &mut |keys, need| {
            is_ready = is_ready
                && match keys {
                    Keys::One(key) => self.knows(key, need),
                    Keys::Range { .. } => self.has_ranges_of(entry),
                };
        });
        is_ready
    }

    fn knows(&self, key: &[u8], need: Need) -> bool {
        let truth = match need {
            Need::Record => self.truth(key),
            Need::Whole => self.whole(key),
        };
        !matches!(truth, Truth::Unknown)
    }
}

/// Keys and ranges that must be looked up before entries can be applied.
#[derive(Clone, Debug, Default)]
pub struct Missing {
    /// Keys to look up, ascending.
    pub keys: BTreeSet<Bytes>,
    /// Ranges of the first waiting entry, and cached responses.
    pub ranges: Option<Box<ScanParams>>,
    /// The last entry covered by the lookup.
    pub through: Option<Index>,
}

impl Missing {
    /// Returns whether nothing has to be looked up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_none()
    }

    fn add(&mut self, key: &[u8]) {
        self.keys.insert(Bytes::copy_from_slice(key));
    }
}

/// Returns whether the lineage is unresolved, so that the older layers determine creation revision and
/// version.
fn is_open(stored: &Stored) -> bool {
    matches!(stored.lineage, Lineage::Over { .. })
}
