//! Sweeps: changes of so many keys that the entry is applied in steps.
//!
//! A step deletes at most [`KEYS_PER_STEP`] keys. The entry then waits for the lookup thread, which reads the
//! keys of the next step, and the node handles heartbeats in the meantime. The keys of a lease are in memory,
//! and so are the changes that a transaction names. Their steps are separated by lookups that are empty, unless
//! a size limit needs the lengths of the values.
//!
//! The size of the steps has no effect on records, events or the state hash. Between two steps the store
//! holds a part of a revision ([`Store::is_within_entry`]). Readers then wait, the events stay in their buffer,
//! and the memtable is not frozen. Files therefore never contain a part, and a restart repeats the whole entry.
//!
//! A chunked apply keeps no values, but a tombstone and an event for each key until the next flush. The rules limit
//! the number and the size of its keys for this reason.

use std::collections::VecDeque;

use bytes::Bytes;
use raftkv_protocol::{KeySpan, LeaseId, Order, Revision};
use raftkv_raft::simulation::{buggify, mark};

use super::lookup::{ScanFound, ScanParams};
use super::machine::Store;
use super::sizes::is_limited;
use crate::base::BaseView;
use crate::effects::kind;
use crate::error::StoreError;
use crate::memory::memtable::Put;
use crate::reads::empty_ranges::EmptyRange;
use crate::reads::scan::Scanned;
use crate::reads::state::MemoryView;
use crate::records::key::Key;
use crate::tables::leases::PackedKeys;

/// Maximum number of keys that one step deletes.
pub(crate) const KEYS_PER_STEP: usize = 4096;

/// Maximum number of the named changes of a transaction in one step. A put with a lease costs several deletes.
pub(crate) const CHANGES_PER_STEP: usize = 1024;

/// Changes of the current revision that are not applied yet, in order.
#[derive(Debug, Default)]
pub(super) struct ChunkedApply {
    rest: VecDeque<Part>,
}

#[derive(Debug)]
enum Part {
    /// The `left` live keys of a range are deleted.
    Range { range: KeySpan, left: u64 },
    /// The keys of an ended lease are deleted.
    Keys(PackedKeys),
    /// A stored part of a replayed revision is applied, as one step.
    Replayed(Bytes),
    /// The following changes wait for another step.
    Pause,
    /// A change that follows one of the other parts in its transaction.
    Later(Later),
}

/// A small change that waits for the steps before it, so that events keep the order of the operations.
#[derive(Debug)]
pub(super) enum Later {
    Put {
        key: Key,
        value: Bytes,
        deadline_us: Option<u64>,
        lease: Option<LeaseId>,
    },
    Delete(Key),
    /// The range is known to be empty from here on.
    Cleared(EmptyRange),
}

impl ChunkedApply {
    pub(super) fn is_running(&self) -> bool {
        !self.rest.is_empty()
    }

    /// Adds the delete of all `count` keys that are live in a range after the earlier changes.
    pub(super) fn delete_range(&mut self, range: KeySpan, count: u64) {
        mark("range deleted in steps");
        self.rest.push_back(Part::Range { range, left: count });
    }

    /// Adds the stored parts of a replayed revision.
    pub(super) fn replay(&mut self, parts: Vec<Bytes>) {
        self.rest.extend(parts.into_iter().map(Part::Replayed));
    }

    /// Leaves all further changes of this revision to later steps.
    pub(super) fn pause(&mut self) {
        self.rest.push_back(Part::Pause);
    }

    pub(super) fn postpone(&mut self, change: Later) {
        self.rest.push_back(Part::Later(change));
    }
}

/// Request for the first keys of a range.
#[derive(Clone, Debug)]
pub struct PortionParams {
    range: KeySpan,
    max_keys: usize,
    memory: MemoryView,
}

/// The first live keys of a range, ascending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Portion {
    records: Vec<Outline>,
    /// The next live key, if there is one.
    next: Option<Bytes>,
}

/// The parts of a record that its delete needs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Outline {
    key: Key,
    value_bytes: u64,
    deadline_us: Option<u64>,
}

impl PortionParams {
    /// Reads the keys, with `view` as the current version of the LSM store. Returns `None` if that version
    /// does not fit the snapshot view.
    pub(super) fn read<V: BaseView>(self, view: V) -> Result<Option<Portion>, StoreError> {
        let Ok(state) = self.memory.over(view)? else {
            return Ok(None);
        };
        let mut records = Vec::with_capacity(self.max_keys);
        for scanned in state.scan(&self.range, Order::Ascending) {
            let Scanned::Live(key, stored) = scanned? else {
                continue;
            };
            if records.len() == self.max_keys {
                let next = Some(Bytes::copy_from_slice(&key));
                return Ok(Some(Portion { records, next }));
            }
            records.push(Outline {
                key: key[..].into(),
                value_bytes: stored.value.len() as u64,
                deadline_us: stored.deadline_us,
            });
        }
        Ok(Some(Portion { records, next: None }))
    }
}

impl Store {
    /// Deletes the keys of an ended lease at the current revision: at once, or in steps.
    pub(super) fn delete_keys(&mut self, keys: PackedKeys) {
        let needs_steps = || {
            let lacks_length = |key: Key| self.is_counted(&key) && self.outline(key.as_bytes()).is_none();
            keys.len() > KEYS_PER_STEP || (!self.sizes.is_empty() && keys.keys_from(&[]).any(lacks_length))
        };
        if self.rules.has_chunked_apply && (needs_steps() || buggify("a lease ends in steps")) {
            mark("keys of a lease deleted in steps");
            return self.chunked.rest.push_back(Part::Keys(keys));
        }
        for key in keys.keys_from(&[]) {
            self.shrink_by(key.as_bytes());
            self.remove(kind::DELETED, key.as_bytes(), self.revision);
        }
    }

    fn is_counted(&self, key: &Key) -> bool {
        !self.sizes.is_empty() && is_limited(self.size_limits(), key.as_bytes())
    }

    /// The lookup before the next keys of a lease. It also has the keys that memory knows now, but may drop before the step.
    fn lengths_wanted(&self, keys: &PackedKeys) -> ScanParams {
        let next = keys.keys_from(&[]).take(keys_per_step(keys.len() as u64));
        let counted = next.filter(|key| self.is_counted(key));
        let counted = counted.map(|key| Bytes::copy_from_slice(key.as_bytes()));
        ScanParams::Outlines(counted.collect(), Some(Box::new(ScanParams::Pause)))
    }

    /// The lookup that precedes the next step; `None`: no sweep is running.
    pub(super) fn step_wanted(&self) -> Option<ScanParams> {
        Some(match self.chunked.rest.front()? {
            Part::Range { range, left } => ScanParams::Portion(PortionParams {
                range: range.clone(),
                max_keys: keys_per_step(*left),
                memory: self.pin_within_entry(),
            }),
            Part::Keys(keys) if !self.sizes.is_empty() => self.lengths_wanted(keys),
            Part::Keys(_) | Part::Replayed(_) | Part::Pause => ScanParams::Pause,
            Part::Later(_) => unreachable!("a step ends before a part that needs a lookup"),
        })
    }

    /// Takes the next step, after the lookup from [`Store::step_wanted`].
    pub(super) fn step(&mut self, found: ScanFound) {
        let revision = self.revision;
        let rest = match (self.chunked.rest.pop_front(), found) {
            (Some(Part::Range { range, left }), ScanFound::Portion(portion)) => {
                self.delete_portion((range, left), portion, revision)
            }
            (Some(Part::Keys(mut keys)), ScanFound::Pause) => {
                let count = keys_per_step(keys.len() as u64);
                for key in std::iter::from_fn(|| keys.pop_first()).take(count) {
                    self.shrink_by(key.as_bytes());
                    self.remove(kind::DELETED, key.as_bytes(), revision);
                    self.gathered.forget_outline(key.as_bytes());
                }
                (!keys.is_empty()).then_some(Part::Keys(keys))
            }
            (Some(Part::Replayed(part)), ScanFound::Pause) => {
                self.replay_part(&part);
                None
            }
            (Some(Part::Pause), ScanFound::Pause) => None,
            _ => unreachable!("a step follows its own lookup"),
        };
        if let Some(rest) = rest {
            return self.chunked.rest.push_front(rest);
        }
        let is_small = |part: &mut Part| matches!(part, Part::Later(_));
        for _ in 0..CHANGES_PER_STEP {
            let Some(Part::Later(change)) = self.chunked.rest.pop_front_if(is_small) else {
                return;
            };
            self.catch_up(change, revision);
        }
        if self.chunked.rest.front_mut().is_some_and(is_small) {
            self.chunked.rest.push_front(Part::Pause);
        }
    }

    /// Deletes the first keys of a range, and returns the rest of it.
    fn delete_portion(
        &mut self,
        (range, left): (KeySpan, u64),
        portion: Portion,
        revision: Revision,
    ) -> Option<Part> {
        let count = portion.records.len() as u64;
        assert!(
            count <= left && (count < left) == portion.next.is_some(),
            "revision {revision} deletes as many keys of a range as its answer reports"
        );
        for record in portion.records {
            let key = record.key.as_bytes();
            if let Some(deadline_us) = record.deadline_us {
                self.tables.deadlines.remove(deadline_us, key);
            }
            self.deleted.add(revision, record.value_bytes);
            self.write_tombstone(kind::DELETED, key, revision);
        }
        Some(Part::Range {
            range: KeySpan {
                from: portion.next?,
                ..range
            },
            left: left - count,
        })
    }

    fn catch_up(&mut self, change: Later, revision: Revision) {
        match change {
            Later::Put {
                key,
                value,
                deadline_us,
                lease,
            } => {
                let put = Put {
                    value: &value,
                    revision,
                    deadline_us,
                    lease,
                };
                self.write(key.as_bytes(), put);
            }
            Later::Delete(key) => self.remove(kind::DELETED, key.as_bytes(), revision),
            Later::Cleared(range) => self.empty.learn(range),
        }
    }
}

/// Size of the next step. The last steps get smaller, so that the few keys of a simulation also take several.
fn keys_per_step(left: u64) -> usize {
    (left / 2).clamp(1, KEYS_PER_STEP as u64) as usize
}
