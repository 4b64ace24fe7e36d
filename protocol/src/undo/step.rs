//! The requests that take back one page of differences.
//!
//! 1. A transaction reads the revision and lease of each key.
//! 2. Range reads fetch the keys that were written since, because no condition can test a time to live.
//! 3. A transaction writes the keys, under conditions. A dry run differs only in leaving this out.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{UndoAction, UndoOptions, undo_actions, write};
use crate::{
    Answer, CheckedCommand, Command, Difference, Failure, KeySpan, Keys, Limits, Op, RangePage, RangeRequest,
    Record, Request, Revision, Shape, Txn, TxnResult,
};

/// Two times to live count as equal up to this difference, in milliseconds. A restored one is longer than the
/// original by the duration of the write.
const TTL_TOLERANCE_MS: u64 = 5000;

/// Undo of one page. The caller sends each [`UndoStep::request`] and passes the answer to
/// [`UndoStep::accept`]. After an error it starts the page again.
#[derive(Debug)]
pub struct UndoStep<'a> {
    options: UndoOptions,
    differences: &'a [Difference],
    phase: Phase,
    /// The effect on each key, and whether it replaces a later change.
    effects: Vec<(UndoAction, bool)>,
    /// Positions of the keys whose current value is needed, ascending.
    unread: VecDeque<usize>,
    /// Positions of the keys to write, with their differences from the current state.
    writes: (Vec<usize>, Vec<Difference>),
    revision: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Check,
    Read,
    Write,
    Done,
}

impl<'a> UndoStep<'a> {
    /// Starts the undo of the differences of one page.
    #[must_use]
    pub fn new(options: UndoOptions, differences: &'a [Difference]) -> UndoStep<'a> {
        UndoStep {
            options,
            differences,
            phase: Phase::Check,
            effects: vec![(UndoAction::None, false); differences.len()],
            unread: VecDeque::new(),
            writes: Default::default(),
            revision: Revision(0),
        }
    }

    /// The next request; `None`: the page is complete.
    ///
    /// # Errors
    /// `too_large` if a transaction exceeds a limit.
    pub fn request(&self, limits: &Limits) -> Result<Option<Request>, Failure> {
        Ok(Some(match self.phase {
            Phase::Check => {
                let gets = self.differences.iter().map(|difference| Op::Get {
                    keys: Keys::One(&difference.key),
                    shape: Shape::KeysOnly,
                    limit: None,
                });
                let txn = Txn {
                    then: gets.collect(),
                    ..Txn::default()
                };
                Request::Write(CheckedCommand::new(&Command::Txn(txn), limits)?)
            }
            Phase::Read => {
                let key = |place: usize| &self.differences[self.unread[place]].key;
                let span = KeySpan {
                    from: key(0).clone(),
                    ..KeySpan::one(key(self.unread.len() - 1))
                };
                Request::Range(RangeRequest {
                    limit: self.unread.len().try_into().ok(),
                    with_lifetimes: true,
                    ..RangeRequest::new(span)
                })
            }
            Phase::Write => Request::Write(self.options.command(&self.writes.1, limits)?),
            Phase::Done => return Ok(None),
        }))
    }

    /// Returns whether the next request can change keys.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.phase == Phase::Write
    }

    /// Takes the answer to the last request. Returns `None` if it belongs to another request.
    #[must_use]
    pub fn accept(&mut self, answer: &Answer) -> Option<()> {
        match (self.phase, answer) {
            (Phase::Check, Answer::Txn(result)) if result.results.len() == self.differences.len() => {
                self.checked(result);
            }
            (Phase::Read, Answer::Range(page)) => self.read(page)?,
            (Phase::Write, Answer::Txn(result)) => {
                let (places, written) = std::mem::take(&mut self.writes);
                for (place, action) in places.into_iter().zip(undo_actions(&written, result)?) {
                    self.effects[place] = (action, action.is_write() && self.effects[place].1);
                }
                self.revision = result.revision;
            }
            _ => return None,
        }
        self.phase = if !self.unread.is_empty() {
            Phase::Read
        } else if self.options.apply && !self.writes.0.is_empty() {
            Phase::Write
        } else {
            Phase::Done
        };
        Some(())
    }

    /// The store's revision after the last transaction.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The effect on each key of a complete page, and whether it replaces a later change by force.
    #[must_use]
    pub fn into_effects(self) -> Vec<(UndoAction, bool)> {
        self.effects
    }

    fn checked(&mut self, result: &TxnResult) {
        self.revision = result.revision;
        for (place, difference) in self.differences.iter().enumerate() {
            let current = result.read(place).first().map(|kv| &kv.record);
            match (&difference.before, current) {
                (Some(_), Some(now)) if now.lease.is_none() && has_changed(difference, current) => {
                    self.unread.push_back(place);
                }
                (before, _) => self.decide(place, current, before.is_none() && current.is_none()),
            }
        }
    }

    fn read(&mut self, page: &RangePage) -> Option<()> {
        while let Some(&place) = self.unread.front() {
            let difference = &self.differences[place];
            match page.kvs.binary_search_by(|kv| kv.key.cmp(&difference.key)) {
                Ok(at) => {
                    let (current, remaining_ms) =
                        (&page.kvs[at].record, page.remaining_ms.as_ref()?.get(at)?);
                    self.decide(
                        place,
                        Some(current),
                        is_as_before(difference, current, *remaining_ms),
                    );
                }
                // A page always covers the key at which it begins.
                Err(at) if at > 0 && at == page.kvs.len() && page.cursor.is_some() => break,
                Err(_) => self.decide(place, None, false),
            }
            self.unread.pop_front();
        }
        Some(())
    }

    fn decide(&mut self, place: usize, current: Option<&Record>, is_as_before: bool) {
        let mut difference = self.differences[place].clone();
        let has_changed = has_changed(&difference, current);
        // The value would keep the whole answer in memory.
        difference.change.record = current.map(|record| Record {
            value: Bytes::new(),
            ..*record
        });
        let action = match write(&difference) {
            Err(skipped) => skipped,
            Ok(_) if is_as_before => UndoAction::None,
            Ok(_) if has_changed && !self.options.force => UndoAction::Conflict,
            Ok(Op::Delete { .. }) => UndoAction::Delete,
            Ok(_) => UndoAction::Restore,
        };
        self.effects[place] = (action, action.is_write() && has_changed);
        if action.is_write() {
            self.writes.0.push(place);
            self.writes.1.push(difference);
        }
    }
}

/// Returns whether a key has changed after the newer revision of its difference.
fn has_changed(difference: &Difference, current: Option<&Record>) -> bool {
    let revision = |record: &Record| record.mod_revision;
    difference.change.record.as_ref().map(revision) != current.map(revision)
}

fn is_as_before(difference: &Difference, current: &Record, remaining_ms: Option<u64>) -> bool {
    let has_same_lifetime = match (difference.before_remaining_ms, remaining_ms) {
        (Some(before), Some(now)) => before.abs_diff(now) <= TTL_TOLERANCE_MS,
        (before, now) => before == now,
    };
    has_same_lifetime
        && difference
            .before
            .as_ref()
            .is_some_and(|before| before.value == current.value)
}
