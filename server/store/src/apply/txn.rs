//! Planning of transactions before anything changes, so that a transaction rejected halfway has no effect.
//!
//! Each operation sees the effects of the earlier ones. A key changes at most once, so the previous record of
//! a planned change is always the one in the store.
//!
//! The planner reads the state before the transaction from a [`Source`]: memory on the node thread, or a
//! snapshot view on the lookup thread ([`view`]). The view serves ranges of any size, because the planner
//! keeps only verdicts, counts and the records of the answer ([`best`]). It reads a value only if the result depends
//! on it ([`work`]).

mod best;
mod source;
mod view;
mod work;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_protocol::{
    Branch, Compare, Dialect, ErrorCode, Failure, KeySpan, KeyValue, Keys, LeaseId, Lifetime, Op, OpResult,
    Previous, Query, Reason, Record, Relation, Revision, Shape, Test, Txn, without_records,
};
use raftkv_raft::simulation::{mark, mutant, planted};

use super::machine::Store;
use super::needs::{Need, need_of, nested};
use super::sizes::{Growth, is_limited};
use super::written::{Fate, Written};
use crate::reads::empty_ranges::EmptyRange;
use crate::records::record::{LazyRecord, Lineage, Stored, Value};
use crate::rules::Rules;
use crate::tables::context::deadline_after;
use best::{Best, Room};
use source::{Memory, Source, Stop, Visit, outline_of};
pub(super) use view::{Planned, Unplanned};

/// Planned change of one key or range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// The key is set.
    Put {
        value: Cow<'a, [u8]>,
        deadline_us: Option<u64>,
        lease: Option<LeaseId>,
    },
    /// The key existed and is deleted.
    Delete,
    /// All keys from the key up to `to` that are left after the earlier changes are deleted; `count` is their
    /// number.
    DeleteRange { to: Option<Bytes>, count: u64 },
}

/// A transaction that can be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan<'a> {
    /// Changes in the order of the operations; each key changes once.
    pub(super) changes: Vec<(Cow<'a, [u8]>, Change<'a>)>,
    pub(super) branch: Branch,
    pub(super) results: Vec<OpResult>,
    /// Ranges that are empty after the transaction.
    pub(super) cleared: Vec<EmptyRange>,
    pub(super) growth: Growth,
}

impl Store {
    /// Plans `txn` on the current state, unless the lookup thread has done so. Otherwise all records that it
    /// depends on must be in memory.
    ///
    /// # Errors
    /// The reason why the whole transaction is rejected; equal on every node.
    pub(super) fn plan<'a>(&mut self, txn: &Txn<'a>, dialect: Dialect) -> Result<Plan<'a>, Failure> {
        if let Some(planned) = self.take_planned() {
            return planned.at(self.revision);
        }
        self.check_ranges()?;
        match Planner::new(&Memory::of(self), Moment::of(self), dialect).plan(txn) {
            Ok((plan, _)) => Ok(plan),
            Err(Stop::Refused(failure)) => Err(failure),
            Err(Stop::Failed(error)) => unreachable!("planning in memory reads no file: {error}"),
        }
    }
}

/// Numbers of the state before a transaction.
#[derive(Clone, Copy, Debug)]
struct Moment {
    rules: &'static Rules,
    revision: Revision,
    oldest_kept: Revision,
    log_time_us: u64,
}

impl Moment {
    fn of(store: &Store) -> Moment {
        Moment {
            rules: store.rules,
            revision: store.revision,
            oldest_kept: store.oldest_kept,
            log_time_us: deadline_after(store.log_time_us, 0),
        }
    }
}

/// Keys with their records.
type Listed = Vec<(Bytes, Stored)>;

struct Planner<'s, 'a, S> {
    source: &'s S,
    before: Moment,
    dialect: Dialect,
    changes: Vec<(Cow<'a, [u8]>, Change<'a>)>,
    written: Written<'a>,
    /// Values of the puts that later operations have read, by their positions in `changes`.
    read_back: BTreeMap<usize, Bytes>,
    /// Ranges deleted so far, if no key was put in them since.
    cleared: Vec<EmptyRange>,
    /// The keys of deleted ranges that have a change of their own, and their size with values.
    listed: Listed,
    listed_bytes: usize,
    /// Number and total length of the keys in deleted ranges.
    deleted: (u64, u64),
    /// Size of the values that puts have kept.
    kept_bytes: usize,
    growth: Growth,
    /// Rest of the limit for the answer.
    room: Room,
}

impl<'s, 'a, S: Source> Planner<'s, 'a, S> {
    fn new(source: &'s S, before: Moment, dialect: Dialect) -> Self {
        Planner {
            source,
            before,
            dialect,
            changes: Vec::new(),
            written: Written::default(),
            read_back: BTreeMap::new(),
            cleared: Vec::new(),
            listed: Vec::new(),
            listed_bytes: 0,
            deleted: (0, 0),
            kept_bytes: 0,
            growth: Growth::default(),
            room: Room::of(before.rules),
        }
    }

    /// Returns the plan, and the records that it deletes one by one from ranges.
    fn plan(mut self, txn: &Txn<'a>) -> Result<(Plan<'a>, Listed), Stop> {
        let (branch, results) = self.run(txn)?;
        let plan = Plan {
            changes: self.changes,
            cleared: self.cleared,
            growth: self.growth,
            branch,
            results,
        };
        Ok((plan, self.listed))
    }

    fn run(&mut self, txn: &Txn<'a>) -> Result<(Branch, Vec<OpResult>), Stop> {
        let holds = self.all_hold(&txn.compare)? || mutant("branch_taken_without_its_compares");
        let (branch, ops) = match holds {
            true => (Branch::Then, &txn.then),
            false => {
                mark("transaction: the other branch ran");
                (Branch::Otherwise, &txn.otherwise)
            }
        };
        let results: Result<Vec<_>, _> = ops.iter().map(|op| self.run_op(op)).collect();
        Ok((branch, results?))
    }

    fn all_hold(&mut self, compares: &[Compare<'a>]) -> Result<bool, Stop> {
        let (source, rules) = (self.source, self.before.rules);
        for Compare { keys, test } in compares {
            let mut verdict = None;
            let mut judge = |key: &[u8], stored: &LazyRecord| -> source::Flow {
                let holds = match *test {
                    Test::Value(relation @ (Relation::Equal | Relation::NotEqual), value)
                        if value.len() != stored.value.len() =>
                    {
                        relation == Relation::NotEqual
                    }
                    Test::Value(relation, value) => relation.holds(&source.examine(key, stored)?[..], value),
                    _ => passes(Some(&outline_of(stored)), test, rules),
                };
                verdict = Some(holds);
                Ok(match holds {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                })
            };
            match self.dialect {
                Dialect::Native => self.each(*keys, need_of(test), &mut judge)?,
                Dialect::Etcd => self.source.each(*keys, need_of(test), &mut judge)?,
            }
            if !verdict.unwrap_or_else(|| passes(None, test, rules)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn run_op(&mut self, op: &Op<'a>) -> Result<OpResult, Stop> {
        match *op {
            Op::Put {
                key,
                value,
                lifetime,
                previous,
            } => self.put(key, Cow::Borrowed(value), lifetime, previous),
            Op::Update {
                key,
                value,
                lifetime,
                previous,
            } => {
                let value = self.updated_value(key, value)?;
                self.put(key, value, lifetime, previous)
            }
            Op::Increment { key, by } => self.increment(key, by),
            Op::Delete { keys, previous } => match keys {
                Keys::One(key) => self.delete(key, previous),
                Keys::Range { from, to } => self.delete_range((from, to), previous),
            },
            Op::Get { keys, shape, limit } => {
                let mut query = Query::default();
                query.limit = limit;
                self.select(keys, shape, &query)
            }
            Op::Select {
                keys,
                shape,
                ref query,
            } => self.select(keys, shape, query),
            Op::Txn(encoded) => {
                mark("transaction: one within another ran");
                let (branch, results) = self.run(&nested(encoded))?;
                Ok(OpResult::Txn { branch, results })
            }
        }
    }

    fn put(
        &mut self,
        key: &'a [u8],
        value: Cow<'a, [u8]>,
        lifetime: Lifetime,
        previous: Previous,
    ) -> Result<OpResult, Stop> {
        let previous = self.previous(key, previous)?;
        let (deadline_us, lease) = match lifetime {
            Lifetime::Unlimited => (None, None),
            Lifetime::Ttl { ttl_ms } => {
                let ttl_us = ttl_ms.saturating_mul(1000);
                (Some(self.before.log_time_us.saturating_add(ttl_us)), None)
            }
            Lifetime::Lease(id) => {
                self.source.check_lease(id, key)?;
                (None, Some(id))
            }
            Lifetime::Kept => lifetime_of(self.current(key, Need::Record)?.as_ref()),
        };
        let change = Change::Put {
            value,
            deadline_us,
            lease,
        };
        self.change(key, change)?;
        Ok(with_records(previous, |mut kvs| OpResult::Put {
            previous: kvs.pop(),
        }))
    }

    /// The value that an update gives its key, which must have existed before the transaction.
    fn updated_value(&mut self, key: &[u8], value: Option<&'a [u8]>) -> Result<Cow<'a, [u8]>, Stop> {
        let Some(old) = self.source.get(key, Need::Record)? else {
            let message = "the key to update does not exist; nothing was changed";
            return Err(Failure::new(ErrorCode::KeyNotFound, message).into());
        };
        if let Some(value) = value {
            return Ok(Cow::Borrowed(value));
        }
        self.kept_bytes += old.value.len();
        let max = self.before.rules.max_range_bytes;
        if self.kept_bytes > max {
            let message = format!(
                "the transaction would write more than {max} bytes of kept values again; nothing was changed. \
                 Update fewer keys at a time"
            );
            return Err(Failure::new(ErrorCode::TooLarge, message).into());
        }
        Ok(Cow::Owned(self.source.load(key, &old)?.to_vec()))
    }

    fn increment(&mut self, key: &'a [u8], by: i64) -> Result<OpResult, Stop> {
        let current = self.current(key, Need::Record)?;
        let old = match &current {
            Some(current) => number_in(&self.source.examine(key, current)?)
                .ok_or_else(|| not_a_number("value is not a number"))?,
            None => 0,
        };
        planted!("increment_done_twice" => let by = by * 2);
        let sum = old.checked_add(by);
        let sum = sum.ok_or_else(|| not_a_number("the result does not fit in 64 bits"))?;
        let (deadline_us, lease) = lifetime_of(current.as_ref());
        let change = Change::Put {
            value: Cow::Owned(sum.to_string().into_bytes()),
            deadline_us,
            lease,
        };
        self.change(key, change)?;
        Ok(OpResult::Incremented { value: sum })
    }

    fn delete(&mut self, key: &'a [u8], previous: Previous) -> Result<OpResult, Stop> {
        let previous = self.previous(key, previous)?;
        let length = self.current(key, Need::Record)?.map(|old| old.value.len());
        self.growth.add(self.source.size_limits(), key, [length, None]);
        let is_there = length.is_some();
        if self.dialect == Dialect::Native || self.written.fate(key) != Fate::Gone {
            self.written.delete(key)?;
        }
        if is_there {
            self.changes.push((Cow::Borrowed(key), Change::Delete));
        }
        let count = u64::from(is_there);
        Ok(with_records(previous, |previous| OpResult::Deleted {
            count,
            previous,
        }))
    }

    fn delete_range(
        &mut self,
        (from, to): (&'a [u8], Option<&'a [u8]>),
        previous: Previous,
    ) -> Result<OpResult, Stop> {
        let (rules, query) = (self.before.rules, Query::default());
        let mut best = Best::new(self.source, &query, shape_of(previous), self.room);
        let max_keys = rules.max_range_keys - self.listed.len();
        let max_bytes = rules.max_range_bytes - self.listed_bytes;
        let (mut listed, mut count, mut key_bytes, mut bytes) = (Vec::new(), 0, 0, 0);
        let (source, mut growth) = (self.source, std::mem::take(&mut self.growth));
        self.each(Keys::Range { from, to }, Need::Whole, &mut |key, stored| {
            best.offer(key, stored)?;
            growth.add(source.size_limits(), key, [Some(stored.value.len()), None]);
            count += 1;
            key_bytes += key.len() as u64;
            bytes += key.len() + stored.value.len();
            if count <= max_keys && bytes <= max_bytes {
                listed.push((Bytes::copy_from_slice(key), S::keep(stored)));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.growth = growth;
        let previous = self.answered(best)?;
        self.written.delete_range(from, to)?;
        let is_listed = listed.len() == count && (count == 0 || !self.source.prefers_steps());
        let count = count as u64;
        self.deleted = (self.deleted.0 + count, self.deleted.1 + key_bytes);
        rules.check_deleted(self.deleted.0, self.deleted.1)?;
        let range = KeySpan {
            from: Bytes::copy_from_slice(from),
            to: to.map(Bytes::copy_from_slice),
        };
        if is_listed {
            for (key, record) in listed {
                let value = self.source.load(&key, &record)?;
                self.changes.push((Cow::Owned(key.to_vec()), Change::Delete));
                self.listed.push((key, record.map(|_| value)));
            }
            self.listed_bytes += bytes;
        } else {
            let to = range.to.clone();
            self.changes
                .push((Cow::Borrowed(from), Change::DeleteRange { to, count }));
        }
        self.cleared.push(EmptyRange { range, passed: count });
        Ok(with_records(previous, |previous| OpResult::Deleted {
            count,
            previous,
        }))
    }

    fn select(&mut self, keys: Keys<'a>, shape: Shape, query: &Query) -> Result<OpResult, Stop> {
        let (mut kvs, mut count) = (None, 0);
        if let Some(at) = query.at {
            self.check_past(at)?;
        } else {
            let need = match shape {
                Shape::CountOnly => Need::Record,
                Shape::Records | Shape::KeysOnly => Need::Whole,
            };
            let mut best = Best::new(self.source, query, shape, self.room);
            self.each(keys, need, &mut |key, stored| {
                count += 1;
                best.offer(key, stored).map(ControlFlow::Continue)
            })?;
            kvs = self.answered(best)?;
        }
        Ok(with_records(kvs, |kvs| OpResult::Got { kvs, count }))
    }

    fn check_past(&self, at: Revision) -> Result<(), Failure> {
        let (code, state) = if at > self.before.revision {
            (ErrorCode::FutureRevision, "does not exist yet")
        } else if at < self.before.oldest_kept {
            (ErrorCode::Compacted, "is no longer in history")
        } else {
            return Ok(());
        };
        let message = format!("revision {at} {state}; nothing was changed");
        Err(Failure::new(code, message))
    }

    /// Record of a key before a change, if requested; `None`: it is omitted.
    fn previous(&mut self, key: &[u8], previous: Previous) -> Result<Option<Vec<KeyValue>>, Stop> {
        if previous == Previous::Unwanted {
            return Ok(Some(Vec::new()));
        }
        let query = Query::default();
        let mut best = Best::new(self.source, &query, Shape::Records, self.room);
        if let Some(stored) = self.current(key, Need::Whole)? {
            best.offer(key, &stored)?;
        }
        self.answered(best)
    }

    /// Counts records towards the limit for answers; `None`: they exceed it and are omitted.
    fn answered(&mut self, best: Best<'_, S>) -> Result<Option<Vec<KeyValue>>, Stop> {
        match (best.finish()?, self.dialect) {
            (Some((kvs, left)), _) => {
                self.room = left;
                Ok(Some(kvs))
            }
            (None, Dialect::Etcd) => Ok(None),
            (None, Dialect::Native) => Err(Room::exceeded(self.before.rules).into()),
        }
    }

    /// Plans a put of a key.
    fn change(&mut self, key: &'a [u8], change: Change<'a>) -> Result<(), Stop> {
        let place = self.changes.len();
        if self.dialect == Dialect::Etcd && self.written.fate(key) == Fate::Gone {
            // The delete has not changed a key that did not exist.
            if self.source.get(key, Need::Record)?.is_some() {
                return Err(Reason::written_twice().into());
            }
            self.written.put_new(key, place);
            self.cleared.retain(|empty| !empty.range.contains(key));
        } else {
            self.written
                .put(key, place)
                .inspect_err(|_| mark("transaction: refused half-way"))?;
        }
        let limits = self.source.size_limits();
        if let Change::Put { value, .. } = &change
            && is_limited(limits, key)
        {
            let old = self.source.get(key, Need::Record)?.map(|old| old.value.len());
            self.growth.add(limits, key, [old, Some(value.len())]);
        }
        self.changes.push((Cow::Borrowed(key), change));
        Ok(())
    }

    /// State of a key for the next operation.
    fn current(&mut self, key: &[u8], need: Need) -> Result<Option<LazyRecord>, Stop> {
        let place = match fate(&self.written, key) {
            Fate::Untouched => return self.source.get(key, need),
            Fate::Gone => return Ok(None),
            Fate::Put(place) => place,
        };
        let revision = Revision(self.before.revision.0 + 1);
        let mut lineage = Lineage::Over {
            first: revision,
            writes: 1,
        };
        if need == Need::Whole {
            let beneath = self
                .source
                .get(key, need)?
                .map(|record| record.map(|_| Bytes::new()));
            lineage = lineage.over(beneath.as_ref());
        }
        let Change::Put {
            ref value,
            deadline_us,
            lease,
        } = self.changes[place].1
        else {
            unreachable!("a key that was put has the position of its put")
        };
        let copy = self.read_back.entry(place);
        Ok(Some(Stored {
            value: Value::Inline(copy.or_insert_with(|| Bytes::copy_from_slice(value)).clone()),
            mod_revision: revision,
            lineage,
            deadline_us,
            lease,
        }))
    }

    /// Visits the keys that exist for the next operation, ascending.
    fn each(&mut self, keys: Keys<'_>, need: Need, visit: Visit<'_>) -> Result<(), Stop> {
        let (from, to) = match keys {
            Keys::Range { from, to } => (from, to),
            Keys::One(key) => {
                let record = self.current(key, need)?;
                return record.map_or(Ok(()), |record| visit(key, &record).map(drop));
            }
        };
        let put: Vec<&[u8]> = self.written.put_in(from, to).collect();
        let mut own = Vec::with_capacity(put.len());
        for key in put {
            self.source.work().examine(key.len())?;
            own.extend(self.current(key, need)?.map(|stored| (key, stored)));
        }
        self.source.count_own(own.len());
        let (mut own, written) = (own.into_iter().peekable(), &self.written);
        let mut flow = ControlFlow::Continue(());
        let mut merge = |key: &[u8], stored: &LazyRecord| -> source::Flow {
            while let Some((earlier, stored)) = own.next_if(|(own, _)| *own < key) {
                if visit(earlier, &stored)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            match fate(written, key) {
                Fate::Untouched => visit(key, stored),
                Fate::Put(_) | Fate::Gone => Ok(ControlFlow::Continue(())),
            }
        };
        self.source.each(keys, need, &mut |key, stored| {
            flow = merge(key, stored)?;
            Ok(flow)
        })?;
        while flow.is_continue()
            && let Some((key, stored)) = own.next()
        {
            flow = visit(key, &stored)?;
        }
        Ok(())
    }
}

/// Effect of the earlier operations on a key, as the next one sees it.
fn fate(written: &Written<'_>, key: &[u8]) -> Fate {
    planted!("operation_blind_to_those_before" => return Fate::Untouched);
    written.fate(key)
}

/// Returns whether a test holds for a key; `None` stands for a key that does not exist.
fn passes(stored: Option<&Record>, test: &Test<'_>, rules: &Rules) -> bool {
    match *test {
        Test::Lease(relation, lease) if !rules.has_all_lease_ids => {
            let number = |lease: Option<LeaseId>| lease.map_or(0, |lease| lease.0);
            relation.holds(&number(stored.and_then(|stored| stored.lease)), &number(lease))
        }
        _ => test.holds(stored),
    }
}

/// Creates the result of an operation; `None`: its records are omitted.
fn with_records(kvs: Option<Vec<KeyValue>>, result: impl FnOnce(Vec<KeyValue>) -> OpResult) -> OpResult {
    match kvs {
        Some(kvs) => result(kvs),
        None => without_records(result(Vec::new())),
    }
}

fn shape_of(previous: Previous) -> Shape {
    match previous {
        Previous::Wanted => Shape::Records,
        Previous::Unwanted => Shape::CountOnly,
    }
}

/// Deadline and lease of a key.
fn lifetime_of(stored: Option<&LazyRecord>) -> (Option<u64>, Option<LeaseId>) {
    stored.map_or((None, None), |stored| (stored.deadline_us, stored.lease))
}

/// Parses a value as a number: decimal digits, optionally with a minus sign.
fn number_in(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value).ok()?;
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn not_a_number(what: &str) -> Failure {
    Failure::new(ErrorCode::NotANumber, format!("{what}; nothing was changed"))
}

pub(super) fn lease_not_found(id: LeaseId) -> Failure {
    let message = format!("lease {id} does not exist or has expired; nothing was changed");
    Failure::new(ErrorCode::LeaseNotFound, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_decimal_digits_and_nothing_else() {
        for (value, number) in [
            (&b"0"[..], Some(0)),
            (b"-7", Some(-7)),
            (b"007", Some(7)),
            (b"9223372036854775807", Some(i64::MAX)),
            (b"9223372036854775808", None),
            (b"+7", None),
            (b" 7", None),
            (b"7\n", None),
            (b"0x7", None),
            (b"", None),
            (b"-", None),
            (b"\xff", None),
        ] {
            assert_eq!(number_in(value), number, "{value:?}");
        }
    }
}
