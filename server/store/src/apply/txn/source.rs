//! The state before a transaction, as the planner reads it.

use std::cell::Cell;
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, Failure, Keys, LeaseId, Record, Revision, SizeLimit};

use super::lease_not_found;
use super::work::Work;
use crate::apply::lookup::Truth;
use crate::apply::machine::Store;
use crate::apply::needs::Need;
use crate::error::StoreError;
use crate::records::record::{LazyRecord, Lineage, Stored, Value};

/// Reason why planning has ended early.
pub(super) enum Stop {
    /// The transaction is rejected, on every node.
    Refused(Failure),
    /// The files of this node have failed.
    Failed(StoreError),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Refused(failure)
    }
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Stop {
        Stop::Failed(error)
    }
}

/// The decision of a visitor whether a scan continues.
pub(super) type Flow = Result<ControlFlow<()>, Stop>;

/// Receiver of keys with their records.
pub(super) type Visit<'v> = &'v mut dyn FnMut(&[u8], &LazyRecord) -> Flow;

/// The state before a transaction. It limits the work of scans, and reads a value only on request.
pub(super) trait Source {
    /// The record of a key. Only with [`Need::Whole`] is its lineage certain to be resolved.
    fn get(&self, key: &[u8], need: Need) -> Result<Option<LazyRecord>, Stop>;

    /// Visits the keys of a range, ascending.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, need: Need, visit: Visit<'_>) -> Result<(), Stop>;

    /// The value of a record. It does not count as work, so the caller needs another limit.
    fn load(&self, key: &[u8], record: &LazyRecord) -> Result<Bytes, Stop>;

    fn work(&self) -> &Work;

    fn size_limits(&self) -> &[SizeLimit];

    /// Adds keys that the transaction has put to the work of the next scan.
    fn count_own(&self, keys: usize);

    /// Checks that a put can attach `key` to the lease.
    fn check_lease(&self, id: LeaseId, key: &[u8]) -> Result<(), Failure>;

    /// Returns whether a range is deleted as a whole although its keys could be listed. The result is the same.
    fn prefers_steps(&self) -> bool {
        false
    }

    /// Returns a record in a form that keeps little other data in memory.
    fn keep(record: &LazyRecord) -> LazyRecord {
        record.clone()
    }

    /// The value of a record, which counts as work.
    fn examine(&self, key: &[u8], record: &LazyRecord) -> Result<Bytes, Stop> {
        self.work().examine(record.value.len())?;
        self.load(key, record)
    }

    /// Visits a key if it exists, or the keys of a range.
    fn each(&self, keys: Keys<'_>, need: Need, visit: Visit<'_>) -> Result<(), Stop> {
        match keys {
            Keys::Range { from, to } => self.scan(from, to, need, visit),
            Keys::One(key) => match self.get(key, need)? {
                Some(record) => visit(key, &record).map(drop),
                None => Ok(()),
            },
        }
    }
}

/// A record with an empty value. If the lineage is unresolved, creation revision and version are 0.
pub(super) fn outline_of(record: &LazyRecord) -> Record {
    let (create_revision, version) = match record.lineage {
        Lineage::Known {
            create_revision,
            version,
        } => (create_revision, version),
        Lineage::Over { .. } => (Revision(0), 0),
    };
    Record {
        value: Bytes::new(),
        create_revision,
        mod_revision: record.mod_revision,
        version,
        lease: record.lease,
    }
}

/// The records and ranges that were preloaded for the entry (`lookup.rs`, `ranges.rs`).
pub(super) struct Memory<'s> {
    store: &'s Store,
    /// Number of keys visited by ranges so far.
    keys_passed: Cell<usize>,
    work: Work,
}

impl Memory<'_> {
    pub(super) fn of(store: &Store) -> Memory<'_> {
        Memory {
            store,
            keys_passed: Cell::new(0),
            work: Work::new(store.rules),
        }
    }

    fn find(&self, key: &[u8], need: Need) -> Option<&Stored> {
        let truth = match need {
            Need::Record => self.store.truth(key),
            Need::Whole => self.store.whole(key),
        };
        match truth {
            Truth::Live(stored) => Some(stored),
            Truth::Absent => None,
            Truth::Unknown => unreachable!("an entry waits for the records that it depends on"),
        }
    }
}

impl Source for Memory<'_> {
    fn get(&self, key: &[u8], need: Need) -> Result<Option<LazyRecord>, Stop> {
        Ok(self
            .find(key, need)
            .map(|stored| stored.clone().map(Value::Inline)))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, need: Need, visit: Visit<'_>) -> Result<(), Stop> {
        let keys = self.store.gathered_in(from, to);
        self.count_own(1 + keys.len());
        let max = self.store.rules.max_keys_passed;
        if self.keys_passed.get() > max {
            let message = format!(
                "the ranges of the transaction visit more than {max} keys, counting a key once for each range that contains \
                 it; nothing was changed. Use fewer or narrower ranges"
            );
            return Err(Failure::new(ErrorCode::TooLarge, message).into());
        }
        // Some of the keys may have expired with this entry.
        for key in keys {
            if let Some(record) = self.get(key, need)?
                && visit(key, &record)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }

    fn load(&self, _: &[u8], record: &LazyRecord) -> Result<Bytes, Stop> {
        match &record.value {
            Value::Inline(value) => Ok(value.clone()),
            Value::Apart(_) => unreachable!("preloaded records have their values"),
        }
    }

    fn work(&self) -> &Work {
        &self.work
    }

    fn size_limits(&self) -> &[SizeLimit] {
        self.store.size_limits()
    }

    fn count_own(&self, keys: usize) {
        self.keys_passed.set(self.keys_passed.get() + keys);
    }

    fn check_lease(&self, id: LeaseId, key: &[u8]) -> Result<(), Failure> {
        if self.store.tables.leases.get(id).is_none() {
            return Err(lease_not_found(id));
        }
        self.store
            .tables
            .leases
            .check_lease_free_space(id, key, self.store.rules, self.store.auth())
    }
}
