//! The requests that take back one batch of differences.
//!
//! 1. Transactions read the revision of each key.
//! 2. Range reads fetch the keys that were written since, because only they report a time to live.
//! 3. The leases of skipped keys are looked up, to tell the change of a client from the end of a lease.
//! 4. One transaction writes all keys, on condition that they are still as they were read. A dry run differs only
//!    in leaving this out.
//!
//! If another client was quicker, the transaction writes nothing, and its keys begin again at step 1. Busy clients
//! must not hold up the undo for ever. So a key that was written again with its value is then compared by that value,
//! and in the last attempt each key succeeds or fails alone.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::effect::{State, Verdict, judge};
use super::subject::span_from;
use super::transaction::{Condition, Size, group, written_groups, written_revision};
use super::{Exchange, Revisions, UndoAction, UndoCapacity, UndoEffect, UndoOptions, UndoSubject};
use crate::{
    Answer, CheckedCommand, Command, Difference, Failure, KeySpan, Keys, LeaseId, LeaseQuery,
    MAX_PAGE_CHANGES, Op, RangePage, RangeRequest, Request, Revision, Shape, Txn, TxnResult,
};

/// Number of transactions that try to write a key. After them it counts as a conflict.
const ATTEMPTS: u8 = 3;

/// Undo of one batch. After an error, the caller starts it again.
#[derive(Debug)]
pub struct UndoStep<'a> {
    options: UndoOptions,
    capacity: UndoCapacity,
    spans: &'a [KeySpan],
    differences: &'a [Difference],
    effects: Vec<UndoEffect>,
    /// Positions of the keys that wait for each of the four steps, ascending.
    unchecked: VecDeque<usize>,
    unread: VecDeque<usize>,
    leases: BTreeMap<LeaseId, Vec<usize>>,
    writes: BTreeMap<usize, Write>,
    asked: Asked,
    revision: Option<Revision>,
    written: Revisions,
}

/// A key that is still to be written.
#[derive(Clone, Copy, Debug)]
struct Write {
    condition: Condition,
    failures: u8,
}

/// The request that waits for its answer.
#[derive(Debug)]
enum Asked {
    Nothing,
    /// The revisions of the keys at these positions.
    Revisions(Vec<usize>),
    /// The values of this number of unread keys.
    Values(usize),
    /// The first lease.
    Lease,
    /// The writes of these groups of positions.
    Writes(Vec<Vec<usize>>),
}

impl<'a> UndoStep<'a> {
    /// Starts the undo of the differences of one batch.
    #[must_use]
    pub fn new(
        options: UndoOptions,
        capacity: UndoCapacity,
        subject: &'a UndoSubject,
        differences: &'a [Difference],
    ) -> UndoStep<'a> {
        UndoStep {
            options,
            capacity,
            spans: subject.spans(),
            differences,
            effects: vec![UndoEffect::of(UndoAction::None); differences.len()],
            unchecked: (0..differences.len()).collect(),
            unread: VecDeque::new(),
            leases: BTreeMap::new(),
            writes: BTreeMap::new(),
            asked: Asked::Nothing,
            revision: None,
            written: Revisions::default(),
        }
    }

    /// The store's revision after the last transaction.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision.unwrap_or_default()
    }

    /// The revisions that the step has written so far.
    #[must_use]
    pub fn written(&self) -> &Revisions {
        &self.written
    }

    /// Returns whether the step has written at most one revision.
    #[must_use]
    pub fn is_atomic(&self) -> bool {
        self.written.bounds().is_none_or(|all| all.start() == all.end())
    }

    /// The effect on each key of a complete step.
    #[must_use]
    pub fn effects(&self) -> &[UndoEffect] {
        &self.effects
    }

    fn transaction(&self, then: Vec<Op<'_>>) -> Result<Request, Failure> {
        let txn = Txn {
            then,
            ..Txn::default()
        };
        CheckedCommand::new(&Command::Txn(txn), &self.capacity.limits).map(Request::Write)
    }

    fn ask_revisions(&mut self) -> Result<Request, Failure> {
        let count = self.unchecked.len().min(MAX_PAGE_CHANGES as usize);
        let places: Vec<usize> = self.unchecked.drain(..count).collect();
        let gets = places.iter().map(|&place| Op::Get {
            keys: Keys::One(&self.differences[place].key),
            shape: Shape::KeysOnly,
            limit: None,
        });
        let request = self.transaction(gets.collect());
        self.asked = Asked::Revisions(places);
        request
    }

    fn take_revisions(&mut self, places: &[usize], result: &TxnResult) {
        for (at, &place) in places.iter().enumerate() {
            let after = State::after(&self.differences[place]);
            match result.read(at).first() {
                None => self.decide(place, State::default()),
                Some(kv) if kv.record.mod_revision == after.mod_revision() => self.decide(place, after),
                Some(_) => self.unread.push_back(place),
            }
        }
    }

    fn ask_values(&mut self) -> Request {
        let key = |place: &usize| &self.differences[*place].key;
        let first = key(&self.unread[0]);
        // The client may lack the right to read the keys between two ranges.
        let covered = span_from(self.spans, first).unwrap_or_else(KeySpan::all);
        let count = self
            .unread
            .partition_point(|place| covered.contains(key(place)))
            .max(1);
        let span = KeySpan {
            from: first.clone(),
            ..KeySpan::one(key(&self.unread[count - 1]))
        };
        self.asked = Asked::Values(count);
        Request::Range(RangeRequest {
            limit: count.try_into().ok(),
            with_lifetimes: true,
            ..RangeRequest::new(span)
        })
    }

    fn take_values(&mut self, count: usize, page: &RangePage) -> Option<()> {
        for _ in 0..count {
            let place = *self.unread.front()?;
            let key = &self.differences[place].key;
            let current = match page.kvs.binary_search_by(|kv| kv.key.cmp(key)) {
                Ok(at) => State::new(Some(&page.kvs[at].record), *page.remaining_ms.as_ref()?.get(at)?),
                // A page always covers the key at which it begins.
                Err(at) if at > 0 && at == page.kvs.len() && page.cursor.is_some() => break,
                Err(_) => State::default(),
            };
            self.decide(place, current);
            self.unread.pop_front();
        }
        Some(())
    }

    /// Settles the keys of the first lease.
    fn take_lease(&mut self, is_unrestored: impl Fn(&Difference) -> bool) -> Option<()> {
        for place in self.leases.pop_first()?.1 {
            self.effects[place].is_unrestored = is_unrestored(&self.differences[place]);
        }
        Some(())
    }

    fn ask_writes(&mut self) -> Result<Request, Failure> {
        let is_last_attempt = self.writes.values().any(|write| write.failures == ATTEMPTS - 1);
        let (mut groups, mut size) = (Vec::<Vec<usize>>::new(), Size::default());
        for (&place, write) in &self.writes {
            size = size.with_write(&self.differences[place], write.condition);
            match groups.last_mut() {
                Some(_) if !self.capacity.holds(size) => break,
                Some(group) if !is_last_attempt => group.push(place),
                Some(_) | None => groups.push(vec![place]),
            }
            if is_last_attempt {
                size = size.with_group();
            }
        }
        let write = |place: &usize| (&self.differences[*place], self.writes[place].condition);
        let nested: Vec<Bytes> = groups
            .iter()
            .map(|places| group(places.iter().map(write)))
            .collect();
        self.asked = Asked::Writes(groups);
        self.transaction(nested.iter().map(|encoded| Op::Txn(encoded)).collect())
    }

    fn take_writes(&mut self, groups: Vec<Vec<usize>>, result: &TxnResult) -> Option<()> {
        let written = written_groups(result).filter(|written| written.len() == groups.len())?;
        self.written.extend(written_revision(result));
        for (places, is_written) in groups.into_iter().zip(written) {
            for place in places {
                if is_written {
                    self.writes.remove(&place);
                } else {
                    self.writes.get_mut(&place)?.failures += 1;
                    self.unchecked.push_back(place);
                }
            }
        }
        Some(())
    }

    fn decide(&mut self, place: usize, current: State<'_>) {
        let earlier = self.writes.remove(&place);
        let failures = earlier.map_or(0, |write| write.failures);
        let effect = match judge(&self.differences[place], current, self.options) {
            Verdict::Decided(effect) if effect.action.is_write() && failures == ATTEMPTS => {
                UndoEffect::unrestored(UndoAction::Conflict)
            }
            Verdict::Decided(effect) => effect,
            Verdict::UnrestoredIfAlive(lease) => {
                self.leases.entry(lease).or_default().push(place);
                UndoEffect::of(UndoAction::Leased)
            }
        };
        self.effects[place] = effect;
        if self.options.apply && effect.action.is_write() {
            let as_read = Condition::WrittenAt(current.mod_revision());
            let condition = match earlier {
                _ if self.options.force => Condition::NoLease,
                Some(earlier) if earlier.condition != as_read => Condition::NewerValue,
                Some(_) | None => as_read,
            };
            self.writes.insert(place, Write { condition, failures });
        }
    }
}

impl Exchange for UndoStep<'_> {
    fn request(&mut self) -> Result<Option<Request>, Failure> {
        Ok(Some(if !self.unread.is_empty() {
            self.ask_values()
        } else if !self.unchecked.is_empty() || self.revision.is_none() {
            self.ask_revisions()?
        } else if let Some(&lease) = self.leases.keys().next() {
            self.asked = Asked::Lease;
            Request::Lease(LeaseQuery::One(lease))
        } else if !self.writes.is_empty() {
            self.ask_writes()?
        } else {
            return Ok(None);
        }))
    }

    fn accept(&mut self, answer: &Answer) -> Option<()> {
        if let Answer::Txn(result) = answer {
            self.revision = Some(result.revision);
        }
        match (std::mem::replace(&mut self.asked, Asked::Nothing), answer) {
            (Asked::Revisions(places), Answer::Txn(result)) if result.results.len() == places.len() => {
                self.take_revisions(&places, result);
                Some(())
            }
            (Asked::Values(count), Answer::Range(page)) => self.take_values(count, page),
            (Asked::Lease, Answer::Lease(state)) => self.take_lease(|_| state.is_some()),
            (Asked::Writes(groups), Answer::Txn(result)) => self.take_writes(groups, result),
            _ => None,
        }
    }

    /// A client may be unable to see the lease of another one. Then the author tells, because an expiry has none.
    fn accept_denial(&mut self) -> bool {
        let has_author = |difference: &Difference| difference.change.author.is_some();
        matches!(self.asked, Asked::Lease) && self.take_lease(has_author).is_some()
    }
}
