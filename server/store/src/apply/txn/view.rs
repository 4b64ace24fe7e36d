//! Planning on the lookup thread, for a transaction with ranges, or with many keys that are not in memory.
//!
//! The snapshot view is the exact state that the command runs on: the expiry of its entry is done, and no other
//! entry is applied until the plan arrives. The limits count only live keys, so they do not depend on how a
//! node stores its data.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    Command, Dialect, ErrorCode, Failure, KeySpan, LeaseId, Lifetime, Op, Order, Revision, SizeLimit, Spans,
    Txn, decode_inner, key_after,
};
use raftkv_raft::Entry;
use raftkv_raft::simulation::{buggify, planted};

use super::source::{Memory, Source, Stop, Visit};
use super::work::Work;
use super::{Change, Listed, Moment, Plan, Planner};
use crate::apply::machine::Store;
use crate::apply::needs::{Need, nested};
use crate::base::BaseView;
use crate::error::StoreError;
use crate::history::Layers;
use crate::reads::empty_ranges::{EmptyFinder, EmptyRange};
use crate::reads::scan::Scanned;
use crate::reads::state::State;
use crate::records::record::{LazyRecord, Value};

/// Number of repeated visits that each key in the ranges adds to the limit.
const REPEATS_PER_KEY: usize = 8;

/// Size up to which a value can be a small part of a block of the LSM store, in bytes.
const SLICED_BYTES: usize = 8 << 10;

/// A transaction, with what its plan depends on apart from records.
#[derive(Clone, Debug)]
pub(crate) struct Unplanned {
    command: Bytes,
    before: Moment,
    size_limits: Arc<Vec<SizeLimit>>,
    /// Failures of the puts that cannot attach their key to their lease.
    refusals: BTreeMap<(LeaseId, Vec<u8>), Failure>,
}

/// The outcome of planning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    /// Revision of the state that was read.
    before: Revision,
    plan: Result<Plan<'static>, Failure>,
}

impl Planned {
    /// Returns the plan for the store, whose revision is `revision`.
    pub(super) fn at(self, revision: Revision) -> Result<Plan<'static>, Failure> {
        assert_eq!(
            self.before, revision,
            "a transaction is planned on the state that it is applied to"
        );
        self.plan
    }
}

impl Unplanned {
    /// Prepares the next command of the store; `None`: it is planned in memory.
    pub(crate) fn of(store: &Store, entry: &Entry) -> Option<Unplanned> {
        let command = &entry.payload;
        let (txn, _) = store.rules.streams_ranges.then(|| txn_in(command))??;
        let mut unplanned = Unplanned {
            command: command.clone(),
            before: Moment {
                log_time_us: store.log_time_of(entry),
                ..Moment::of(store)
            },
            size_limits: Arc::clone(store.auth().size_limits()),
            refusals: BTreeMap::new(),
        };
        unplanned.check_leases(&Memory::of(store), &txn);
        Some(unplanned)
    }

    fn check_leases(&mut self, memory: &Memory<'_>, txn: &Txn<'_>) {
        for op in txn.then.iter().chain(&txn.otherwise) {
            if let Op::Put { key, lifetime, .. } | Op::Update { key, lifetime, .. } = *op
                && let Lifetime::Lease(id) = lifetime
                && let Err(failure) = memory.check_lease(id, key)
            {
                self.refusals.insert((id, key.to_vec()), failure);
            } else if let Op::Txn(encoded) = op {
                self.check_leases(memory, &nested(encoded));
            }
        }
    }

    /// Plans the transaction. Also returns the records that it deletes one by one from ranges, and adds the
    /// empty ranges that it finds to `empty`.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub(crate) fn plan<V: BaseView>(
        &self,
        state: &State<V>,
        empty: &mut Vec<EmptyRange>,
    ) -> Result<(Planned, Listed), StoreError> {
        let (txn, dialect) = txn_in(&self.command).expect("the command was decoded before");
        let view = View {
            unplanned: self,
            state: RefCell::new(state.clone()),
            empty: RefCell::new(empty),
            visited: RefCell::default(),
            keys: Cell::new(0),
            repeats: Cell::new(0),
            work: Work::new(self.before.rules),
        };
        let (plan, listed) = match Planner::new(&view, self.before, dialect).plan(&txn) {
            Ok((plan, listed)) => (Ok(owned(plan)), listed),
            Err(Stop::Refused(failure)) => (Err(failure), Vec::new()),
            Err(Stop::Failed(error)) => return Err(error),
        };
        let before = self.before.revision;
        Ok((Planned { before, plan }, listed))
    }
}

/// The transaction of a command. An import is none: it gives each key a revision, so it has to list them all.
fn txn_in(command: &[u8]) -> Option<(Txn<'_>, Dialect)> {
    match decode_inner(command).ok()? {
        Command::Txn(txn) => Some((txn, Dialect::Native)),
        Command::EtcdTxn(txn) => Some((txn, Dialect::Etcd)),
        _ => None,
    }
}

fn owned(plan: Plan<'_>) -> Plan<'static> {
    let changes = plan.changes.into_iter().map(|(key, change)| {
        let change = match change {
            Change::Put {
                value,
                deadline_us,
                lease,
            } => Change::Put {
                value: Cow::Owned(value.into_owned()),
                deadline_us,
                lease,
            },
            Change::Delete => Change::Delete,
            Change::DeleteRange { to, count } => Change::DeleteRange { to, count },
        };
        (Cow::Owned(key.into_owned()), change)
    });
    Plan {
        changes: changes.collect(),
        branch: plan.branch,
        results: plan.results,
        cleared: plan.cleared,
        growth: plan.growth,
    }
}

struct View<'v, V> {
    unplanned: &'v Unplanned,
    /// It learns the empty ranges of each scan, so the next ones do not pass their tombstones again.
    state: RefCell<State<V>>,
    empty: RefCell<&'v mut Vec<EmptyRange>>,
    /// Parts of the key space that were scanned.
    visited: RefCell<Spans<Bytes>>,
    /// Number of distinct keys that were visited, and of the further visits.
    keys: Cell<usize>,
    repeats: Cell<usize>,
    work: Work,
}

impl<V> View<'_, V> {
    /// Limits the work of overlapping ranges, for which all later entries wait.
    fn check_repeats(&self) -> Result<(), Failure> {
        let max = self.unplanned.before.rules.max_repeated_visits;
        if self.repeats.get() <= max + REPEATS_PER_KEY * self.keys.get() {
            return Ok(());
        }
        let message = format!(
            "the ranges of the transaction overlap too much: they may repeat {REPEATS_PER_KEY} visits for each of \
             their keys, and {max} more; nothing was changed. Use fewer or narrower ranges"
        );
        Err(Failure::new(ErrorCode::TooLarge, message))
    }
}

impl<V: BaseView> Source for View<'_, V> {
    fn get(&self, key: &[u8], _: Need) -> Result<Option<LazyRecord>, Stop> {
        Ok(self.state.borrow().get_lazily(key)?)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, _: Need, visit: Visit<'_>) -> Result<(), Stop> {
        self.check_repeats()?;
        let mut range = KeySpan {
            from: Bytes::copy_from_slice(from),
            to: to.map(Bytes::copy_from_slice),
        };
        let mut finder = EmptyFinder::new(&range, Order::Ascending);
        for scanned in self.state.borrow().scan(&range, Order::Ascending) {
            let (key, stored) = match scanned? {
                Scanned::Live(key, stored) => (key, stored),
                Scanned::Deleted(_) => {
                    finder.passed();
                    continue;
                }
                Scanned::Jumped => {
                    finder.jumped();
                    continue;
                }
            };
            finder.live(&Bytes::copy_from_slice(&key));
            if self.visited.borrow().contains(&key) {
                self.count_own(1);
            } else {
                self.keys.set(self.keys.get() + 1);
                self.work.allow(key.len(), stored.value.len());
            }
            self.check_repeats()?;
            self.work.examine(key.len())?;
            planted!("scan_loads_every_value" => self.load(&key, &stored)?);
            if visit(&key, &stored)?.is_break() {
                range.to = Some(key_after(&key));
                break;
            }
        }
        // After a break, no tombstone follows the last live key, so the finder adds nothing behind it.
        for found in finder.finish(None) {
            self.state.borrow_mut().learn(found.clone());
            self.empty.borrow_mut().push(found);
        }
        self.visited.borrow_mut().insert(range.from, range.to);
        Ok(())
    }

    fn load(&self, key: &[u8], record: &LazyRecord) -> Result<Bytes, Stop> {
        Ok(unsliced(&self.state.borrow().load(key, record.clone())?.value))
    }

    fn work(&self) -> &Work {
        &self.work
    }

    fn size_limits(&self) -> &[SizeLimit] {
        &self.unplanned.size_limits
    }

    fn count_own(&self, keys: usize) {
        self.repeats.set(self.repeats.get() + keys);
    }

    fn check_lease(&self, id: LeaseId, key: &[u8]) -> Result<(), Failure> {
        let refusal = self.unplanned.refusals.get(&(id, key.to_vec()));
        refusal.cloned().map_or(Ok(()), Err)
    }

    fn prefers_steps(&self) -> bool {
        buggify("a range is deleted in steps")
    }

    fn keep(record: &LazyRecord) -> LazyRecord {
        record.clone().map(|value| match value {
            Value::Inline(value) => Value::Inline(unsliced(&value)),
            apart @ Value::Apart(_) => apart,
        })
    }
}

/// Copies a value that could keep a much larger block in memory.
fn unsliced(value: &Bytes) -> Bytes {
    match value.len() <= SLICED_BYTES {
        true => Bytes::copy_from_slice(value),
        false => value.clone(),
    }
}
