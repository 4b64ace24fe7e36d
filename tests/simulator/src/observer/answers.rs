//! Checks of the answers that clients receive: I12, I16 by the order of the log, I18.
//!
//! Revisions number the states of the store. An answer that carries a revision therefore names the position
//! of its operation in the one order of the log. The history is linearizable if every answer matches the
//! state at its position, and if no operation is ordered before one that had ended when it began.

use bytes::Bytes;
use raftkv_protocol::{Answer, Condition, Consistency, KeyValue, Record, Response, Revision};

use super::{Attempt, Listing, Observer};
use crate::schedule::Asked;

/// Operation in progress, with the data needed to check its answer.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) asked: Asked,
    pub(crate) key: Bytes,
    pub(crate) condition: Condition,
    /// Range that the operation lists, if any.
    pub(crate) listing: Option<Listing>,
    /// Highest revision that completed operations had shown when this one began, or its limit of staleness before that.
    pub(crate) floor: u64,
}

impl Observer {
    /// Returns the highest revision that a completed operation has shown. No operation that begins now may
    /// see a lower one.
    pub(crate) fn shown_revision(&self) -> u64 {
        self.shown_revision
    }

    /// Returns the record of a key at that revision.
    pub(crate) fn shown_record(&self, key: &[u8]) -> Option<Record> {
        self.model.record_at(key, self.shown_revision)
    }

    /// Records an attempt that was reported as failed. It must never have an effect.
    pub(crate) fn attempt_failed(&mut self, attempt: Attempt) {
        self.failed_attempts.insert(attempt);
        if let Some(entry) = self.possible_entry_of(attempt) {
            let what = format!(
                "{attempt:?} was reported as failed, but its entry {entry} has or can have an effect"
            );
            self.violate("I18", None, what);
        }
    }

    /// Checks the answer that a client received.
    pub(crate) fn answered(
        &mut self,
        slot: usize,
        invocation: &Invocation,
        attempt: Attempt,
        response: &Response,
    ) {
        let Ok(answer) = &response.outcome else { return };
        let shown = response.header.revision.0;
        if shown > self.model.revision() {
            let what = format!(
                "an answer shows revision {shown}, committed is {}",
                self.model.revision()
            );
            self.violate("I12", Some(slot), what);
            return;
        }
        let place = match answer {
            Answer::Found(record)
            | Answer::Read {
                record: Some(record), ..
            } => self.read(slot, invocation, Some(record), shown),
            Answer::NotFound | Answer::Read { record: None, .. } => self.read(slot, invocation, None, shown),
            Answer::Range(page) => self.page(slot, invocation, page),
            Answer::Put { revision } => self.put(slot, invocation, attempt, *revision),
            Answer::Deleted { existed, revision } => self.deleted(slot, invocation, *existed, *revision),
            Answer::ConditionFailed { current } => {
                self.condition_failed(slot, invocation, *current, shown);
                None
            }
            _ => None,
        };
        self.shown_revision = self.shown_revision.max(place.unwrap_or(0));
    }

    /// Checks the answer to a read of several keys. It has the records of the first ones, all at one revision.
    pub(crate) fn several_answered(
        &mut self,
        slot: usize,
        (keys, consistency): (&[Bytes], Consistency),
        floor: u64,
        response: &Response,
    ) {
        let Ok(answer) = &response.outcome else { return };
        let at = response.header.revision.0;
        let existing = |key: &Bytes| {
            let (key, record) = (key.clone(), self.model.record_at(key, at)?);
            Some(KeyValue { key, record })
        };
        let is_true = matches!(answer, Answer::Range(page) if page.at.0 == at
            && (1..=keys.len() as u64).contains(&page.count)
            && page.kvs == Vec::from_iter(keys.iter().take(page.count as usize).filter_map(existing)));
        if !is_true || at > self.model.revision() || (at < floor && !consistency.is_local()) {
            let what = format!("{keys:?} were read as {answer:?} at revision {at}, after {floor} was shown");
            self.violate("I16", Some(slot), what);
        } else if !consistency.is_local() {
            self.shown_revision = self.shown_revision.max(at);
        }
    }

    fn read(&mut self, slot: usize, invocation: &Invocation, found: Option<&Record>, at: u64) -> Option<u64> {
        let expected = self.model.record_at(&invocation.key, at);
        if found != expected.as_ref() {
            let what = format!("{invocation:?} read {found:?} at revision {at}, the log has {expected:?}");
            self.violate("I16", Some(slot), what);
        }
        if invocation.asked == Asked::StaleGet {
            return None;
        }
        if at < invocation.floor {
            let what = format!("{invocation:?} read at revision {at}, older than the state it must see");
            self.violate("I16", Some(slot), what);
        }
        // A local read can be ahead of what other clients see.
        (!matches!(invocation.asked, Asked::RecentGet { .. })).then_some(at)
    }

    fn put(
        &mut self,
        slot: usize,
        invocation: &Invocation,
        attempt: Attempt,
        revision: Revision,
    ) -> Option<u64> {
        let decided = self.model.effect(attempt).map(|effect| effect.answer.clone());
        if decided != Some(Answer::Put { revision }) {
            let what =
                format!("{invocation:?} was acknowledged at revision {revision}, the log has {decided:?}");
            self.violate("I12", Some(slot), what);
        }
        self.must_follow(slot, invocation, revision.0);
        Some(revision.0)
    }

    fn deleted(
        &mut self,
        slot: usize,
        invocation: &Invocation,
        existed: bool,
        revision: Revision,
    ) -> Option<u64> {
        if existed {
            if !self.model.is_deletion(&invocation.key, revision.0) {
                let what = format!(
                    "{invocation:?} was acknowledged at revision {revision}, which did not delete the key"
                );
                self.violate("I12", Some(slot), what);
            }
            self.must_follow(slot, invocation, revision.0);
        } else if self.model.record_at(&invocation.key, revision.0).is_some() || revision.0 < invocation.floor
        {
            let what = format!("{invocation:?} found nothing to delete at revision {revision}");
            self.violate("I16", Some(slot), what);
        }
        Some(revision.0)
    }

    fn condition_failed(
        &mut self,
        slot: usize,
        invocation: &Invocation,
        current: Option<Revision>,
        shown: u64,
    ) {
        let is_met = match invocation.condition {
            Condition::Always => true,
            Condition::Absent => current.is_none(),
            Condition::ModRevision(revision) => current == Some(revision),
        };
        let was = self
            .model
            .was_ever(&invocation.key, current, invocation.floor, shown);
        if is_met || !was {
            let what = format!(
                "{invocation:?} failed its condition on {current:?}, a state the key never had in {}..={shown}",
                invocation.floor
            );
            self.violate("I16", Some(slot), what);
        }
    }

    /// A write creates a revision of its own, above every revision that was shown before it began.
    fn must_follow(&mut self, slot: usize, invocation: &Invocation, revision: u64) {
        if revision <= invocation.floor {
            let what = format!("{invocation:?} is at revision {revision}, below one it must follow");
            self.violate("I16", Some(slot), what);
        }
    }
}
