//! Transactions by the rules of the data model. Operations run in order, and each sees those before it. A key
//! is written at most once. All changes share one revision, or none is made. A deleted range counts as
//! written, whatever it contains: none of its keys may be put before or after, and only deletes may overlap
//! it.
//!
//! In the dialect of etcd all conditions see the state before the transaction, and a write is refused only if
//! it would change a key for the second time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Branch, Compare, Dialect, ErrorCode, KeyValue, Keys, LeaseId, Lifetime, Op, OpResult, Order,
    Previous, Query, Record, Revision, Shape, SortBy, Test, Txn, TxnResult, without_records,
};

use super::{Model, Outcome};

/// State of a key: its record and its deadline.
type Cell = Option<(Record, Option<u64>)>;

/// Transaction during its execution.
struct Scratch<'m> {
    model: &'m Model,
    dialect: Dialect,
    /// Written keys and their new states.
    written: BTreeMap<Bytes, Cell>,
    /// Changed keys in the order of their changes.
    changed: Vec<Bytes>,
    /// Keys that were deleted individually, and deleted ranges.
    deleted: BTreeSet<Bytes>,
    cleared: Vec<Span>,
}

/// Key range from an inclusive start to an exclusive end; `None`: to the last key.
type Span = (Bytes, Option<Bytes>);

fn holds_key((from, to): &Span, key: &[u8]) -> bool {
    key >= &from[..] && to.as_ref().is_none_or(|to| key < &to[..])
}

impl Model {
    /// With a `floor`, the transaction is an import: each change has its own revision, from there on.
    pub(super) fn transact(&mut self, txn: &Txn<'_>, dialect: Dialect, floor: Option<Revision>) -> Outcome {
        let mut scratch = Scratch::new(self, dialect);
        let (branch, mut results) = scratch.run(txn)?;
        let Scratch {
            mut written, changed, ..
        } = scratch;
        let length = |cell: &Cell| cell.as_ref().map(|(record, _)| record.value.len());
        let lengths = changed
            .iter()
            .map(|key| (key.clone(), written.get(key).and_then(length)));
        self.check_sizes(&lengths.collect())?;
        if floor.is_some() {
            results.clear();
        } else if !changed.is_empty() {
            self.revision += 1;
        }
        for key in changed {
            if let Some(floor) = floor {
                self.revision = floor.0.max(self.revision + 1);
                self.oldest_kept = self.oldest_kept.max(floor.0);
            }
            match written.remove(&key).flatten() {
                Some((mut record, deadline_us)) => {
                    record.mod_revision = Revision(self.revision);
                    if record.version == 1 {
                        record.create_revision = record.mod_revision;
                    }
                    self.set(&key, Some(record), deadline_us);
                }
                None => self.set(&key, None, None),
            }
        }
        Ok(Answer::Txn(TxnResult {
            revision: Revision(self.revision),
            branch,
            results,
        }))
    }
}

impl Scratch<'_> {
    fn new(model: &Model, dialect: Dialect) -> Scratch<'_> {
        Scratch {
            model,
            dialect,
            written: BTreeMap::new(),
            changed: Vec::new(),
            deleted: BTreeSet::new(),
            cleared: Vec::new(),
        }
    }

    fn run(&mut self, txn: &Txn<'_>) -> Result<(Branch, Vec<OpResult>), ErrorCode> {
        let (branch, ops) = match txn.compare.iter().all(|compare| self.holds(compare)) {
            true => (Branch::Then, &txn.then),
            false => (Branch::Otherwise, &txn.otherwise),
        };
        let results: Result<Vec<OpResult>, ErrorCode> = ops.iter().map(|op| self.op(op)).collect();
        Ok((branch, results?))
    }

    fn holds(&self, Compare { keys, test }: &Compare<'_>) -> bool {
        let found = match self.dialect {
            Dialect::Native => self.present(keys),
            Dialect::Etcd => Scratch::new(self.model, Dialect::Etcd).present(keys),
        };
        match &found[..] {
            [] => passes(None, test),
            kvs => kvs.iter().all(|kv| passes(Some(&kv.record), test)),
        }
    }

    fn op(&mut self, op: &Op<'_>) -> Result<OpResult, ErrorCode> {
        match *op {
            Op::Put {
                key,
                value,
                lifetime,
                previous,
            } => {
                let key = Bytes::copy_from_slice(key);
                let before = self.kv(&key).filter(|_| previous == Previous::Wanted);
                let (deadline_us, lease) = self.lifetime(&key, lifetime)?;
                self.put(&key, Bytes::copy_from_slice(value), (deadline_us, lease))?;
                Ok(OpResult::Put { previous: before })
            }
            Op::Update {
                key,
                value,
                lifetime,
                previous,
            } => {
                let old = self.model.cell(&Bytes::copy_from_slice(key));
                let (old, _) = old.ok_or(ErrorCode::KeyNotFound)?;
                let value = value.unwrap_or(&old.value);
                self.op(&Op::Put {
                    key,
                    value,
                    lifetime,
                    previous,
                })
            }
            Op::Select {
                ref keys,
                shape,
                ref query,
            } => self.select(keys, shape, query),
            Op::Increment { key, by } => {
                let key = Bytes::copy_from_slice(key);
                let number = match self.cell(&key) {
                    None => 0,
                    Some((record, _)) => number_in(&record.value).ok_or(ErrorCode::NotANumber)?,
                };
                let sum = i64::try_from(number + i128::from(by)).map_err(|_| ErrorCode::NotANumber)?;
                let lifetime = self.lifetime(&key, Lifetime::Kept)?;
                self.put(&key, sum.to_string().into(), lifetime)?;
                Ok(OpResult::Incremented { value: sum })
            }
            Op::Delete { ref keys, previous } => {
                let found = self.present(keys);
                match span(keys) {
                    Some(span) => self.clear(span)?,
                    None => self.write(one(keys), None)?,
                }
                for kv in &found {
                    self.written.insert(kv.key.clone(), None);
                    self.changed.push(kv.key.clone());
                }
                Ok(OpResult::Deleted {
                    count: found.len() as u64,
                    previous: match previous {
                        Previous::Wanted => found,
                        Previous::Unwanted => Vec::new(),
                    },
                })
            }
            Op::Get {
                ref keys,
                shape,
                limit,
            } => {
                let mut query = Query::default();
                query.limit = limit;
                self.select(keys, shape, &query)
            }
            Op::Txn(encoded) => {
                let txn = Txn::decode(encoded).expect("it was checked before it was proposed");
                let (branch, results) = self.run(&txn)?;
                Ok(OpResult::Txn { branch, results })
            }
        }
    }

    fn select(&self, keys: &Keys<'_>, shape: Shape, query: &Query) -> Result<OpResult, ErrorCode> {
        let (kvs, count) = (Vec::new(), 0);
        match query.at {
            Some(Revision(at)) if at > self.model.revision => return Err(ErrorCode::FutureRevision),
            Some(Revision(at)) if at < self.model.oldest_kept => return Err(ErrorCode::Compacted),
            Some(_) => return Ok(without_records(OpResult::Got { kvs, count })),
            None => {}
        }
        let mut kvs = self.present(keys);
        let count = kvs.len() as u64;
        kvs.retain(|kv| {
            let record = &kv.record;
            query.created.contains(&record.create_revision) && query.modified.contains(&record.mod_revision)
        });
        if shape == Shape::KeysOnly {
            kvs.iter_mut().for_each(|kv| kv.record.value = Bytes::new());
        }
        let rank = |kv: &KeyValue| match query.sort_by {
            SortBy::Version => (kv.record.version, Bytes::new()),
            SortBy::CreateRevision => (kv.record.create_revision.0, Bytes::new()),
            SortBy::ModRevision => (kv.record.mod_revision.0, Bytes::new()),
            SortBy::Value => (0, kv.record.value.clone()),
            _ => (0, kv.key.clone()),
        };
        // The sort is stable, so equal ranks stay in the order of their keys.
        match query.order {
            Order::Ascending => kvs.sort_by_key(rank),
            Order::Descending => kvs.sort_by_key(|kv| Reverse(rank(kv))),
        }
        kvs.truncate(match shape {
            Shape::CountOnly => 0,
            Shape::Records | Shape::KeysOnly => query.limit.map_or(usize::MAX, |limit| limit as usize),
        });
        Ok(OpResult::Got { kvs, count })
    }

    /// Returns the existing records of these keys, ascending.
    fn present(&self, keys: &Keys<'_>) -> Vec<KeyValue> {
        let Some(span) = span(keys) else {
            return self.kv(&one(keys)).into_iter().collect();
        };
        let known = self.model.keys.keys().chain(self.written.keys());
        let inside: BTreeSet<&Bytes> = known.filter(|key| holds_key(&span, key)).collect();
        inside.into_iter().filter_map(|key| self.kv(key)).collect()
    }

    /// Deletes a range. No key in it may have been put.
    fn clear(&mut self, span: Span) -> Result<(), ErrorCode> {
        let mut puts = self.written.iter().filter(|(_, cell)| cell.is_some());
        if puts.any(|(key, _)| holds_key(&span, key)) {
            return Err(ErrorCode::BadRequest);
        }
        self.cleared.push(span);
        Ok(())
    }

    /// Returns the deadline and the lease that a put gives its key.
    fn lifetime(&self, key: &Bytes, lifetime: Lifetime) -> Result<(Option<u64>, Option<LeaseId>), ErrorCode> {
        match lifetime {
            Lifetime::Unlimited => Ok((None, None)),
            Lifetime::Ttl { ttl_ms } => Ok((Some(self.model.log_time_us + ttl_ms * 1000), None)),
            Lifetime::Lease(id) if self.model.leases.now(&id).is_none() => Err(ErrorCode::LeaseNotFound),
            Lifetime::Lease(id) => Ok((None, Some(id))),
            Lifetime::Kept => Ok(self
                .cell(key)
                .map_or((None, None), |(record, deadline_us)| (deadline_us, record.lease))),
        }
    }

    fn put(
        &mut self,
        key: &Bytes,
        value: Bytes,
        (deadline_us, lease): (Option<u64>, Option<LeaseId>),
    ) -> Result<(), ErrorCode> {
        let revision = Revision(self.model.revision + 1);
        let old = self.cell(key).map(|(record, _)| record);
        let record = Record {
            value,
            create_revision: old.as_ref().map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(0, |old| old.version) + 1,
            lease,
        };
        self.write(key.clone(), Some((record, deadline_us)))?;
        self.changed.push(key.clone());
        Ok(())
    }

    /// Puts or deletes one key, at most once per transaction.
    fn write(&mut self, key: Bytes, cell: Cell) -> Result<(), ErrorCode> {
        let known = self.written.get(&key);
        let is_free = match cell {
            Some(_) if self.dialect == Dialect::Etcd => !self.changed.contains(&key),
            None if self.dialect == Dialect::Etcd => known.is_none_or(Option::is_none),
            Some(_) => known.is_none() && !self.cleared.iter().any(|span| holds_key(span, &key)),
            None => known.is_none_or(Option::is_none) && self.deleted.insert(key.clone()),
        };
        if !is_free {
            return Err(ErrorCode::BadRequest);
        }
        self.written.insert(key, cell);
        Ok(())
    }

    fn cell(&self, key: &Bytes) -> Cell {
        match self.written.get(key) {
            Some(cell) => cell.clone(),
            None => self.model.cell(key),
        }
    }

    fn kv(&self, key: &Bytes) -> Option<KeyValue> {
        let (record, _) = self.cell(key)?;
        let key = key.clone();
        Some(KeyValue { key, record })
    }
}

fn one(keys: &Keys<'_>) -> Bytes {
    match keys {
        Keys::One(key) => Bytes::copy_from_slice(key),
        Keys::Range { .. } => unreachable!("the caller has handled ranges"),
    }
}

/// Returns the bounds of a range, or `None` for a single key.
fn span(keys: &Keys<'_>) -> Option<Span> {
    match keys {
        Keys::One(_) => None,
        Keys::Range { from, to } => Some((Bytes::copy_from_slice(from), to.map(Bytes::copy_from_slice))),
    }
}

/// Returns whether a record, or its absence, passes a test.
fn passes(record: Option<&Record>, test: &Test<'_>) -> bool {
    let number = |of: fn(&Record) -> u64| record.map_or(0, of);
    match *test {
        Test::Exists => record.is_some(),
        Test::Absent => record.is_none(),
        Test::Value(relation, value) => record.is_some_and(|record| relation.holds(&record.value[..], value)),
        Test::Version(relation, version) => relation.holds(&number(|record| record.version), &version),
        Test::CreateRevision(relation, revision) => {
            relation.holds(&number(|record| record.create_revision.0), &revision.0)
        }
        Test::ModRevision(relation, revision) => {
            relation.holds(&number(|record| record.mod_revision.0), &revision.0)
        }
        Test::Lease(relation, lease) => relation.holds(
            &number(|record| record.lease.map_or(0, |lease| lease.0)).cast_signed(),
            &lease.map_or(0, |lease| lease.0).cast_signed(),
        ),
    }
}

/// Parses decimal digits with an optional minus sign, as a number of at most 64 bits.
fn number_in(value: &[u8]) -> Option<i128> {
    let (sign, digits) = match value.strip_prefix(b"-") {
        Some(digits) => (-1, digits),
        None => (1, value),
    };
    if digits.is_empty() {
        return None;
    }
    let number = digits.iter().try_fold(0_i128, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| i128::from(digit - b'0'))?;
        let number = number * 10 + digit;
        (number <= 1 << 64).then_some(number)
    })?;
    let number = sign * number;
    i64::try_from(number).ok().map(i128::from)
}
