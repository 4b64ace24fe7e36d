//! Expiry of keys, leases, sessions, idempotency keys and rate limits. Runs before an entry's command, in a fixed order.

use std::collections::BTreeSet;
use std::iter::Peekable;

use bytes::Bytes;
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, EntryKind, Index};

use super::lookup::KEYS_PER_LOOKUP;
use super::machine::{Store, decoded};
use super::ranges::names_ranges;
use crate::base::BaseView;
use crate::effects::kind;
use crate::error::StoreError;
use crate::reads::state::MemoryView;
use crate::records::key::Key;
use crate::tables::deadlines::Deadlines;

/// Request for the deadlines from the horizon of memory on.
#[derive(Clone, Debug)]
pub struct DeadlinesParams {
    entry: Index,
    from: (u64, Key),
    memory: MemoryView,
}

/// Result of a [`DeadlinesParams`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadlinesFound {
    entry: Index,
    next: Deadlines,
}

impl DeadlinesParams {
    /// Reads the deadlines. Returns `None` if `view` does not fit the snapshot view.
    pub(super) fn read<V: BaseView>(self, view: V) -> Result<Option<DeadlinesFound>, StoreError> {
        let Ok(state) = self.memory.over(view)? else {
            return Ok(None);
        };
        let next = Deadlines::read_from(&self.from, state.view(), state.unflushed_deadlines())?;
        let entry = self.entry;
        Ok(Some(DeadlinesFound { entry, next }))
    }
}

impl Store {
    /// Expires what is due at the current log time, up to `left` items. Stops at a lease that ends in steps;
    /// the next call continues after them.
    pub(super) fn expire_due(&mut self, left: &mut usize) {
        // Runs before the command of every entry. If no entry is due to be written, the leader writes a
        // `Tick` entry for it (`replica/state/log_clock.rs`).
        self.expire_keys(left);
        self.expire_leases(left);
        if !self.chunked.is_running() {
            let (tables, mut context) = self.tables_in_context();
            tables.sessions.expire_sessions(left, &mut context);
            tables.once.forget_names(left, &mut context);
            tables.batches.expire(left, &mut context);
            tables.auth.expire_limits(&mut context);
        }
    }

    /// Returns whether the ranges of the next entry must not be read yet, because keys can expire before its
    /// command. At cluster version 1 the ranges are read first.
    pub(super) fn expires_before_ranges(&self, entry: &Entry) -> bool {
        let of_leases = self.tables.leases.first_due().map(|(deadline_us, _)| deadline_us);
        let mut deadlines = self.tables.deadlines.next_us().into_iter().chain(of_leases);
        self.rules.has_chunked_apply
            && !self.is_within_entry()
            && deadlines.any(|deadline_us| deadline_us <= self.log_time_of(entry))
            && entry.kind == EntryKind::Command
            && (names_ranges(&entry.payload) || self.is_wide(&decoded(entry)))
    }

    /// Expires keys, each in its own transaction.
    fn expire_keys(&mut self, left: &mut usize) {
        while *left > 0 {
            let Some((deadline_us, key)) = self.tables.deadlines.take_due(self.log_time_us) else {
                return;
            };
            if self.expires_at(key.as_bytes(), deadline_us) {
                let revision = self.next_revision();
                self.shrink_by(key.as_bytes());
                self.remove(kind::EXPIRED, key.as_bytes(), revision);
                mark("key expired");
                *left = left.saturating_sub(self.rules.expiry_cost(key.as_bytes()));
            } else {
                mark("deadline of a changed key passed over");
            }
        }
        if self.tables.deadlines.due(self.log_time_us).next().is_some() {
            mark("expiry backlog");
        }
    }

    /// Expires leases, each with all attached keys.
    fn expire_leases(&mut self, left: &mut usize) {
        while let Some((deadline_us, id)) = self.tables.leases.first_due() {
            if deadline_us > self.log_time_us || *left == 0 || self.chunked.is_running() {
                return;
            }
            planted!("expired_lease_leaves_its_keys" => { self.tables.leases.end(id); continue });
            mark("lease expired");
            let deleted = self.end_lease(id);
            if deleted > 0 {
                mark("lease expired with its keys");
            }
            *left = left.saturating_sub(1 + deleted);
        }
    }

    /// Returns whether the key currently has this deadline. If not, the hint is outdated.
    fn expires_at(&self, key: &[u8], deadline_us: u64) -> bool {
        let known = self.has_deadline(key, deadline_us);
        known.expect("an entry that may expire a key waits for its record")
    }

    /// Like [`Store::expires_at`]; `None`: memory does not know.
    fn has_deadline(&self, key: &[u8], deadline_us: u64) -> Option<bool> {
        Some(self.outline(key)?.and_then(|outline| outline.deadline_us) == Some(deadline_us))
    }

    /// Removes the hint for the key's current deadline, if the record is in memory. Otherwise the hint stays
    /// and is skipped later.
    pub(super) fn forget_deadline(&mut self, key: &[u8]) {
        if self.tables.deadlines.is_empty() {
            return;
        }
        if let Some(deadline_us) = self.outline(key).and_then(|outline| outline?.deadline_us) {
            self.tables.deadlines.remove(deadline_us, key);
        }
    }

    /// Returns whether the records of all keys that can expire by `log_time_us` are in memory.
    pub(super) fn is_expiry_ready(&self, log_time_us: u64) -> bool {
        let mut expiring = 0;
        for (deadline_us, key) in self.tables.deadlines.due(log_time_us) {
            match self.has_deadline(key.as_bytes(), deadline_us) {
                Some(expires) => expiring += usize::from(expires) * self.rules.expiry_cost(key.as_bytes()),
                None => return false,
            }
            if expiring >= self.rules.expiries_per_entry {
                return true;
            }
        }
        self.tables.deadlines.reaches(log_time_us)
    }

    /// The lookup of the deadlines that follow those in memory; `None`: memory has all.
    pub(super) fn deadlines_wanted(&self, entry: Index) -> Option<DeadlinesParams> {
        Some(DeadlinesParams {
            entry,
            from: self.tables.deadlines.horizon()?.clone(),
            memory: self.pin_within_entry(),
        })
    }

    /// Stores the next deadlines, unless their entry has begun without them: readers can have brought its records.
    pub(super) fn gather_deadlines(&mut self, found: DeadlinesFound) {
        if self.applied() < Some(found.entry) && !self.is_within_entry() {
            self.tables.deadlines.extend(found.next);
        }
    }

    /// Begins to pass the deadlines for a series of waiting entries.
    pub(super) fn due_keys(&self) -> DueKeys<'_, impl Iterator<Item = (u64, &Key)>> {
        DueKeys {
            store: self,
            hints: self.tables.deadlines.due(u64::MAX).peekable(),
            passed: 0,
            missing: BTreeSet::new(),
        }
    }
}

/// One pass over the deadlines. Each entry continues where the previous one has stopped.
pub(super) struct DueKeys<'s, I: Iterator> {
    store: &'s Store,
    hints: Peekable<I>,
    /// Number of hints so far.
    pub(super) passed: usize,
    /// The keys among them whose records are not in memory.
    pub(super) missing: BTreeSet<Bytes>,
}

impl<'s, I: Iterator<Item = (u64, &'s Key)>> DueKeys<'s, I> {
    /// Adds the keys that the next entry can expire by `log_time_us`. Returns whether further deadlines are needed.
    pub(super) fn add_entry(&mut self, log_time_us: u64) -> bool {
        let (store, mut expiring) = (self.store, 0);
        while expiring < store.rules.expiries_per_entry {
            let Some(&(deadline_us, key)) = self.hints.peek().filter(|(at_us, _)| *at_us <= log_time_us)
            else {
                return !store.tables.deadlines.reaches(log_time_us);
            };
            if self.missing.len() >= KEYS_PER_LOOKUP {
                break;
            }
            self.hints.next();
            self.passed += 1;
            match store.has_deadline(key.as_bytes(), deadline_us) {
                Some(expires) => expiring += usize::from(expires) * store.rules.expiry_cost(key.as_bytes()),
                None => drop(self.missing.insert(Bytes::copy_from_slice(key.as_bytes()))),
            }
        }
        false
    }
}
