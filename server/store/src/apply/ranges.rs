//! Ranges that a transaction depends on.
//!
//! The lookup thread reads their content before the entry is applied. It uses a snapshot view taken while the
//! entry is the first one waiting. No other entry is applied until the result arrives, so the result is the
//! exact state that the entry is applied to, even if a flush completes in between. The result can contain
//! expired keys; they are deleted before the entry's command runs and are then ignored.
//!
//! From cluster version 2 on, the lookup thread returns the plan of the transaction instead of the content
//! (`txn/view.rs`), except for an import.
//!
//! The limits for the ranges of a transaction depend only on the replicated state, so every replica rejects
//! the same transactions.

use bytes::Bytes;
use raftkv_protocol::{
    Command, ErrorCode, Failure, KeySpan, Keys, Op, Order, Part, decode_command, decode_inner,
};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Entry, Index};

use super::machine::Store;
use super::needs::tell_needs;
use super::txn::{Planned, Unplanned};
use crate::base::BaseView;
use crate::error::StoreError;
use crate::history::Layers;
use crate::reads::empty_ranges::{EmptyFinder, EmptyRange};
use crate::reads::scan::Scanned;
use crate::reads::state::{MemoryView, Overtaken, State};
use crate::records::reading::owned;
use crate::records::record::Stored;
use crate::rules::Rules;

/// Ranges to read for the first waiting entry, with the snapshot view to read them from.
#[derive(Clone, Debug)]
pub struct RangesParams {
    entry: Index,
    /// The ranges, ascending and disjoint.
    ranges: Vec<KeySpan>,
    memory: MemoryView,
    rules: &'static Rules,
    /// The transaction to plan; `None`: the content of the ranges is wanted.
    txn: Option<Unplanned>,
}

/// Content of the ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangesFound {
    entry: Index,
    ranges: Vec<KeySpan>,
    held: HeldInRanges,
    /// Empty ranges that were found because they were slow to read.
    empty: Vec<EmptyRange>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum HeldInRanges {
    /// Keys in ascending order, with their complete records.
    Records(Vec<(Bytes, Stored)>),
    /// The plan of the transaction, and the records that it deletes one by one.
    Planned(Planned, Vec<(Bytes, Stored)>),
    /// The content exceeds the limit of a transaction.
    TooMuch,
    /// The LSM store already contains newer memtables than the snapshot view; the lookup must be repeated.
    Overtaken,
}

impl RangesParams {
    /// Reads the ranges from the snapshot view, with `view` as the current version of the LSM store.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn read<V: BaseView>(self, view: V) -> Result<RangesFound, StoreError> {
        let RangesParams {
            entry,
            ranges,
            memory,
            rules,
            txn,
        } = self;
        let mut empty = Vec::new();
        let held = match (memory.over(view)?, txn) {
            (Ok(state), Some(txn)) => {
                let (planned, deleted) = txn.plan(&state, &mut empty)?;
                HeldInRanges::Planned(planned, deleted)
            }
            (Ok(state), None) => held_in(&ranges, &state, rules, &mut empty)?,
            (Err(Overtaken), _) => HeldInRanges::Overtaken,
        };
        Ok(RangesFound {
            entry,
            ranges,
            held,
            empty,
        })
    }
}

fn held_in<V: BaseView>(
    ranges: &[KeySpan],
    state: &State<V>,
    rules: &Rules,
    empty: &mut Vec<EmptyRange>,
) -> Result<HeldInRanges, StoreError> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for range in ranges {
        let mut finder = EmptyFinder::new(range, Order::Ascending);
        for scanned in state.scan(range, Order::Ascending) {
            let (key, stored) = match scanned? {
                Scanned::Live(key, stored) => (Bytes::copy_from_slice(&key), stored),
                Scanned::Deleted(_) => {
                    finder.passed();
                    continue;
                }
                Scanned::Jumped => {
                    finder.jumped();
                    continue;
                }
            };
            finder.live(&key);
            bytes += key.len() + stored.value.len();
            if records.len() == rules.max_range_keys || bytes > rules.max_range_bytes {
                return Ok(HeldInRanges::TooMuch);
            }
            let stored = state.load(&key, stored)?;
            records.push((key, owned(&stored)));
        }
        empty.extend(finder.finish(None));
    }
    Ok(HeldInRanges::Records(records))
}

/// Preloaded ranges of the next entry.
#[derive(Debug)]
pub(super) struct GatheredRanges {
    entry: Index,
    ranges: Vec<KeySpan>,
    /// Keys in the ranges, ascending; `None`: the content exceeds the limit of a transaction, or was not wanted.
    keys: Option<Vec<Bytes>>,
    planned: Option<Planned>,
}

impl GatheredRanges {
    /// Returns whether the key is in a completely preloaded range. If its record was not preloaded, the key
    /// does not exist.
    pub(super) fn cover(&self, key: &[u8]) -> bool {
        let at = self.ranges.partition_point(|range| range.from <= key);
        let range = at.checked_sub(1).map(|at| &self.ranges[at]);
        self.keys.is_some() && range.is_some_and(|range| range.contains(key))
    }
}

impl Store {
    /// Ranges that the next entry's command depends on; `None`: there are none, or they are already
    /// preloaded. A transaction that `is_wide` is planned even without ranges.
    pub(super) fn ranges_wanted(&self, entry: &Entry, is_wide: bool) -> Option<Box<RangesParams>> {
        if self.has_ranges_of(entry.id.index) {
            return None;
        }
        let named = named_in(&entry.payload);
        if named.is_empty() && !is_wide {
            return None;
        }
        Some(Box::new(RangesParams {
            entry: entry.id.index,
            ranges: KeySpan::joined(named).into_iter().collect(),
            memory: self.pin_within_entry(),
            rules: self.rules,
            txn: Unplanned::of(self, entry),
        }))
    }

    /// Returns whether the ranges of this entry's command are preloaded.
    pub(super) fn has_ranges_of(&self, entry: Index) -> bool {
        let ranges = self.gathered.ranges.as_ref();
        ranges.is_some_and(|ranges| ranges.entry == entry)
    }

    /// Returns whether the lookup thread has planned the transaction of this entry.
    pub(super) fn has_plan_of(&self, entry: Index) -> bool {
        let ranges = self.gathered.ranges.as_ref();
        ranges.is_some_and(|ranges| ranges.entry == entry && ranges.planned.is_some())
    }

    /// Stores the preloaded ranges of the next entry.
    pub(super) fn gather_ranges(&mut self, found: RangesFound) {
        // Readers can have brought all records of a transaction without ranges.
        if self.applied() >= Some(found.entry) {
            return;
        }
        let mut planned = None;
        let keys = match found.held {
            HeldInRanges::Planned(plan, deleted) => {
                for (key, stored) in deleted {
                    self.gather_whole(&key, stored);
                }
                planned = Some(plan);
                None
            }
            HeldInRanges::Overtaken => return,
            HeldInRanges::TooMuch => None,
            HeldInRanges::Records(records) => {
                let mut keys = Vec::with_capacity(records.len());
                for (key, stored) in records {
                    self.gather_whole(&key, stored);
                    keys.push(key);
                }
                Some(keys)
            }
        };
        // The empty ranges are still valid, because no entry was applied since the snapshot view was taken.
        for empty in found.empty {
            self.empty.learn(empty);
        }
        self.gathered.ranges = Some(GatheredRanges {
            entry: found.entry,
            ranges: found.ranges,
            keys,
            planned,
        });
    }

    /// The plan of the current transaction, if the lookup thread has made it.
    pub(super) fn take_planned(&mut self) -> Option<Planned> {
        self.gathered.ranges.as_mut()?.planned.take()
    }

    /// Checks the content of the ranges that the current transaction depends on.
    ///
    /// # Errors
    /// If the content exceeds the limit of a transaction.
    pub(super) fn check_ranges(&self) -> Result<(), Failure> {
        match &self.gathered.ranges {
            Some(GatheredRanges { keys: None, .. }) => Err(too_much(self.rules)),
            Some(_) | None => Ok(()),
        }
    }

    /// Keys in `from..to`, ascending, that existed before the current entry. Some of them may have expired
    /// with it.
    pub(super) fn gathered_in(&self, from: &[u8], to: Option<&[u8]>) -> &[Bytes] {
        let ranges = self.gathered.ranges.as_ref();
        let keys = ranges.and_then(|ranges| ranges.keys.as_deref());
        let keys = keys.unwrap_or_else(|| unreachable!("an entry waits until its ranges are preloaded"));
        let begin = keys.partition_point(|key| key[..] < *from);
        let end = to.map_or(keys.len(), |to| keys.partition_point(|key| key[..] < *to));
        &keys[begin..end.max(begin)]
    }
}

/// Ranges that a command depends on, ascending and disjoint; empty if the command cannot be decoded.
#[must_use]
pub fn ranges_of(command: &[u8]) -> Vec<KeySpan> {
    let joined = KeySpan::joined(named_in(command));
    joined.into_iter().collect()
}

/// The stored data that a command can write again, in any branch.
#[derive(Debug)]
pub struct Rewritten {
    /// The ranges that it deletes, ascending and disjoint.
    pub deleted: Vec<KeySpan>,
    /// The keys that it updates without a value of its own.
    pub kept: Vec<KeySpan>,
}

impl Rewritten {
    /// What this encoded command writes.
    pub fn by(command: &[u8]) -> Rewritten {
        let (mut deleted, mut kept) = (Vec::new(), Vec::new());
        if let Ok(txn @ (Command::Txn(_) | Command::EtcdTxn(_))) = decode_inner(command) {
            txn.walk(|part| match part {
                Part::Op(&Op::Delete {
                    keys: Keys::Range { from, to },
                    ..
                }) => deleted.push(KeySpan {
                    from: Bytes::copy_from_slice(from),
                    to: to.map(Bytes::copy_from_slice),
                }),
                Part::Op(&Op::Update { key, value: None, .. }) => kept.push(KeySpan::one(key)),
                _ => {}
            });
        }
        let deleted = KeySpan::joined(deleted).into_iter().collect();
        Rewritten { deleted, kept }
    }
}

/// Returns whether a command waits for its ranges. It also does if they all end before they begin, and so hold no key.
pub(super) fn names_ranges(command: &[u8]) -> bool {
    planted!("empty_range_planned_before_the_expiry" => return !ranges_of(command).is_empty());
    !named_in(command).is_empty()
}

/// Ranges as written in the command.
fn named_in(command: &[u8]) -> Vec<KeySpan> {
    let mut ranges = Vec::new();
    if let Ok(command) = decode_command(command) {
        tell_needs(&command, &[], &mut |keys, _| {
            if let Keys::Range { from, to } = keys {
                ranges.push(KeySpan {
                    from: Bytes::copy_from_slice(from),
                    to: to.map(Bytes::copy_from_slice),
                });
            }
        });
    }
    ranges
}

fn too_much(rules: &Rules) -> Failure {
    let (keys, bytes) = (rules.max_range_keys, rules.max_range_bytes);
    let message = format!(
        "the ranges of the transaction contain more than {keys} keys, or more than {bytes} bytes of keys \
         and values; nothing was changed. Use narrower ranges"
    );
    Failure::new(ErrorCode::TooLarge, message)
}
