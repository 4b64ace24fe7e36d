//! Execution of commands.

use std::borrow::Cow;

use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, Branch, Command, Condition, Dialect, KeySpan, LeaseId, Once, Revision, SessionId,
    Txn, TxnResult,
};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, Stamp};

use super::chunked::Later;
use super::lookup::Truth;
use super::machine::Store;
use super::txn::{Change, lease_not_found};
use crate::effects::kind;
use crate::memory::memtable::{Beneath, Put};
use crate::reads::scrub::ScrubParams;
use crate::records::record::{Lineage, Slot, SlotRef};
use crate::tables::context::deadline_after;
use crate::tables::outcome::Outcome;

impl Store {
    /// Executes an entry's command, within the session named by its stamp, if any.
    pub(super) fn execute_entry(&mut self, entry: &Entry, command: &Command<'_>) -> Option<Outcome> {
        // A session must not store this refusal: the retry is admitted anew.
        if let Err(refusal) = self
            .auth()
            .check_guard(&self.tables.leases, &entry.payload, command)
            .and_then(|()| self.tables.hold.check_hold(command))
        {
            return Some(Err(refusal));
        }
        let Some(once) = once_of(&entry.stamp) else {
            return self.execute(entry, command);
        };
        let (tables, mut context) = self.tables_in_context();
        if let Some(outcome) = tables.sessions.begin_write(once, &mut context) {
            return Some(outcome);
        }
        let outcome = self.execute(entry, command)?;
        self.tables
            .sessions
            .applied(once, &outcome, self.revision, self.rules);
        Some(outcome)
    }

    /// Executes the command of an entry. Returns `None` for commands without an answer.
    pub(super) fn execute(&mut self, entry: &Entry, command: &Command<'_>) -> Option<Outcome> {
        let name = self.fresh_name(entry.id.index);
        let (tables, mut context) = self.tables_in_context();
        let context = &mut context;
        match *command {
            Command::Put {
                key,
                value,
                condition,
                ttl_ms,
            } => Some(self.put(key, value, condition, ttl_ms)),
            Command::Delete { key, condition } => Some(Ok(self.delete(key, condition))),
            Command::Txn(ref txn) => Some(self.transact(txn, Dialect::Native)),
            Command::EtcdTxn(ref txn) => Some(self.transact(txn, Dialect::Etcd)),
            Command::Import { floor, ref txn } => Some(self.import(floor, txn)),
            Command::Once {
                idempotency_key,
                command,
            } => self.execute_once(entry, idempotency_key, command),
            Command::Admin(ref change) => Some(Ok(match **change {
                AdminCommand::Forget(forgetting) => self.forget(forgetting),
                AdminCommand::RemoveSizeLimit(ref prefix) => {
                    let answer = tables.auth.change_auth(change, context);
                    self.sizes.remove(prefix);
                    answer
                }
                // The table of users also stores the limits, and whether there is an archive.
                _ => tables.auth.change_auth(change, context),
            })),
            Command::GrantLease { id, ttl_ms } => {
                let caller = tables.auth().caller(entry);
                Some(tables.leases.grant_lease(name, id, ttl_ms, caller, context))
            }
            Command::RenewLeases { ref ids } => Some(tables.leases.renew_leases(ids, context)),
            Command::RevokeLease { id } => Some(self.revoke_lease(id)),
            Command::OpenSession { ttl_ms } => {
                // The id is unique among all sessions that ever existed.
                let session = SessionId(name);
                Some(tables.sessions.open_session(session, ttl_ms, context))
            }
            Command::OpenSessionAs { session, ttl_ms } => {
                Some(tables.sessions.open_session(session, ttl_ms, context))
            }
            Command::RenewSession { session } => Some(tables.sessions.keep_session(session, context)),
            Command::CloseSession { session } => Some(tables.sessions.close_session(session, context)),
            // `Store::apply` records times and authors.
            Command::Tick | Command::WallTime { .. } | Command::Authors { .. } => None,
            Command::Replay(ref step) => Some(self.replay(step)),
            Command::Compact { oldest } => Some(self.compact(oldest)),
            Command::KeepHistoryFrom { oldest } => {
                self.keep_history_from(oldest);
                None
            }
            Command::Scrub {
                from,
                max_keys,
                max_bytes,
            } => {
                self.scrub = Some(ScrubParams {
                    from: Bytes::copy_from_slice(from),
                    max_keys,
                    max_bytes,
                });
                None
            }
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8], condition: Condition, ttl_ms: Option<u64>) -> Outcome {
        if condition != Condition::Always {
            let current = self.current_revision(key);
            if !holds(condition, current) {
                return Ok(Answer::ConditionFailed { current });
            }
        }
        self.grow(&self.growth_by(key, Some(value.len())))?;
        let revision = self.next_revision();
        let put = Put {
            value,
            revision,
            deadline_us: ttl_ms.map(|ttl_ms| deadline_after(self.log_time_us, ttl_ms)),
            lease: None,
        };
        self.write(key, put);
        Ok(Answer::Put { revision })
    }

    fn delete(&mut self, key: &[u8], condition: Condition) -> Answer {
        let current = self.current_revision(key);
        if !holds(condition, current) {
            return Answer::ConditionFailed { current };
        }
        let existed = current.is_some();
        if existed {
            let revision = self.next_revision();
            self.shrink_by(key);
            self.remove(kind::DELETED, key, revision);
        }
        Answer::Deleted {
            existed,
            revision: self.revision,
        }
    }

    /// Sets the remaining time of a lease. Only for a state that no log has yet.
    pub fn shorten_lease(&mut self, id: LeaseId, remaining_ms: u64) {
        let (tables, context) = self.tables_in_context();
        tables.leases.shorten_lease(id, remaining_ms, &context);
    }

    fn revoke_lease(&mut self, id: LeaseId) -> Outcome {
        if self.tables.leases.get(id).is_none() {
            return Err(lease_not_found(id));
        }
        let deleted = self.end_lease(id) as u64;
        Ok(Answer::LeaseRevoked {
            deleted,
            revision: self.revision,
        })
    }

    /// Ends an existing lease and deletes its keys at one revision. Returns the number of keys.
    pub(super) fn end_lease(&mut self, id: LeaseId) -> usize {
        self.effects.add(kind::LEASE_ENDED, id.0);
        let keys = self.tables.leases.end(id);
        let count = keys.len();
        if count > 0 {
            self.next_revision();
            self.delete_keys(keys);
        }
        count
    }

    /// Applies all changes of a transaction at one revision, or none.
    fn transact(&mut self, txn: &Txn<'_>, dialect: Dialect) -> Outcome {
        let plan = self.plan(txn, dialect)?;
        self.grow(&plan.growth)?;
        if !plan.changes.is_empty() {
            let revision = self.next_revision();
            self.effects.add(kind::TXN, revision.0);
            for (count, (key, change)) in plan.changes.iter().enumerate() {
                if count == self.rules.changes_before_steps {
                    self.chunked.pause();
                }
                self.carry_out(key, change, revision);
            }
        }
        for range in plan.cleared {
            match self.chunked.is_running() {
                true => self.chunked.postpone(Later::Cleared(range)),
                false => self.empty.learn(range),
            }
        }
        Ok(Answer::Txn(TxnResult {
            revision: self.revision,
            branch: plan.branch,
            results: plan.results,
        }))
    }

    /// Applies each change of a transaction at a revision of its own, from `floor` on. Revisions are skipped
    /// only before a change, so the last event of history always has the current revision.
    fn import(&mut self, floor: Revision, txn: &Txn<'_>) -> Outcome {
        let plan = self.plan(txn, Dialect::Native)?;
        self.grow(&plan.growth)?;
        for (key, change) in &plan.changes {
            let next = self.next_revision();
            if next < floor {
                self.events.skip(next, floor);
                self.revision = floor;
            }
            self.effects.add(kind::TXN, self.revision.0);
            self.carry_out(key, change, self.revision);
            self.keep_history_from(floor);
            self.tables.compactions.note_import(floor);
        }
        Ok(Answer::Txn(TxnResult {
            revision: self.revision,
            branch: plan.branch,
            results: Vec::new(),
        }))
    }

    fn carry_out(&mut self, key: &[u8], change: &Change<'_>, revision: Revision) {
        match change {
            Change::Put {
                value,
                deadline_us,
                lease,
            } => {
                let value: &[u8] = match value {
                    Cow::Borrowed(value) => value,
                    Cow::Owned(value) => value,
                };
                if self.chunked.is_running() {
                    return self.chunked.postpone(Later::Put {
                        key: key.into(),
                        value: Bytes::copy_from_slice(value),
                        deadline_us: *deadline_us,
                        lease: *lease,
                    });
                }
                let put = Put {
                    value,
                    revision,
                    deadline_us: *deadline_us,
                    lease: *lease,
                };
                self.write(key, put);
            }
            Change::Delete if self.chunked.is_running() => self.chunked.postpone(Later::Delete(key.into())),
            Change::Delete => self.remove(kind::DELETED, key, revision),
            Change::DeleteRange { to, count } => {
                let from = Bytes::copy_from_slice(key);
                self.chunked
                    .delete_range(KeySpan { from, to: to.clone() }, *count);
            }
        }
    }

    /// Starts a transaction that changes something, and returns its revision.
    pub(super) fn next_revision(&mut self) -> Revision {
        self.revision.0 += 1;
        self.revision
    }

    /// Writes a new record for a key.
    pub(super) fn write(&mut self, key: &[u8], put: Put<'_>) {
        self.write_as(key, put, None);
    }

    /// Like [`Store::write`]. A `given` lineage replaces the one that follows from the old record.
    pub(super) fn write_as(&mut self, key: &[u8], put: Put<'_>, given: Option<Lineage>) {
        self.note_replaced(key, put.revision);
        self.forget_deadline(key);
        self.tables.leases.detach(key);
        self.empty.put(key, put.revision);
        let lineage = match self.memtables.active_mut().put_again(key, put) {
            Some(lineage) => lineage,
            None => {
                let beneath = self.take_beneath(key);
                self.memtables.active_mut().put_first(key, put, beneath)
            }
        };
        if let Some(given) = given {
            self.memtables.active_mut().resolve(key, given);
        }
        let lineage = given.unwrap_or(lineage);
        if let Some(deadline_us) = put.deadline_us {
            self.tables.deadlines.add(deadline_us, key);
        }
        let event = SlotRef::Live {
            value: put.value,
            mod_revision: put.revision,
            lineage,
            deadline_us: put.deadline_us,
            lease: put.lease,
        };
        self.events.push(key, event);
        self.effects.add(kind::PUT, put.deadline_us.unwrap_or(u64::MAX));
        self.effects.add_bytes(key);
        self.effects.add_bytes(put.value);
        if let Some(lease) = put.lease {
            self.tables.leases.attach(key, lease);
            self.effects.add(kind::ATTACHED, lease.0);
        }
    }

    /// Deletes an existing key.
    pub(super) fn remove(&mut self, kind: u64, key: &[u8], revision: Revision) {
        self.forget_deadline(key);
        if let Some(Some(outline)) = self.outline(key) {
            self.deleted.add(revision, outline.value as u64);
        }
        self.write_tombstone(kind, key, revision);
    }

    /// Deletes an existing key whose deadline and size the caller has handled.
    pub(super) fn write_tombstone(&mut self, kind: u64, key: &[u8], revision: Revision) {
        self.note_replaced(key, revision);
        self.tables.leases.detach(key);
        self.memtables.active_mut().delete(key, revision);
        self.cache.take(key);
        self.events.push(key, SlotRef::Deleted(revision));
        self.effects.add(kind, revision.0);
        self.effects.add_bytes(key);
    }

    /// Notes the record of a key that is about to change at this revision, so that watches need not read it from
    /// disk. This is no part of the replicated state. It never reads: a record that is not in memory is left out.
    fn note_replaced(&mut self, key: &[u8], revision: Revision) {
        if !self.events.takes_replaced() {
            return;
        }
        let record = match self.memtables.find(key) {
            // All changes of a key in one revision have the record from before that revision.
            Some(held) if held.slot.mod_revision() >= revision => return,
            Some(held) => held.slot.live(),
            None => match self.cache.get(key).or_else(|| self.gathered.get(key)) {
                Some(record) => record,
                None if self.memtables.flushed().is_none() => None,
                None => return,
            },
        };
        self.events.push_replaced(key, revision, record.cloned());
    }

    pub(super) fn keep_history_from(&mut self, oldest: Revision) {
        // Revisions above the current one do not exist yet and cannot be trimmed.
        let oldest = oldest.min(self.revision);
        if oldest == self.revision {
            self.deleted.keep_last(oldest);
        }
        if oldest > self.oldest_kept {
            mark("history given up through the log");
            self.oldest_kept = oldest;
            self.effects.add(kind::OLDEST_KEPT, oldest.0);
        }
    }

    /// Executes a client's compaction. It also succeeds where the leader has trimmed history already.
    fn compact(&mut self, oldest: Revision) -> Outcome {
        let latest = self.revision;
        let (tables, mut context) = self.tables_in_context();
        tables.compactions.compact(oldest, latest, &mut context)?;
        self.keep_history_from(oldest);
        assert!(
            self.compacted() <= self.oldest_kept,
            "compacted revisions are trimmed"
        );
        Ok(Answer::Txn(TxnResult {
            revision: self.revision,
            branch: Branch::Then,
            results: Vec::new(),
        }))
    }

    /// The `mod_revision` of a key that the current entry depends on.
    fn current_revision(&self, key: &[u8]) -> Option<Revision> {
        match self.truth(key) {
            Truth::Live(stored) => Some(stored.mod_revision),
            Truth::Absent => None,
            Truth::Unknown => unreachable!("an entry waits for the records that it depends on"),
        }
    }

    /// State that a put of the key replaces in the layers below the active memtable, as far as it is in
    /// memory. Removes the key from the cache, because its entry becomes outdated.
    fn take_beneath(&mut self, key: &[u8]) -> Beneath {
        let cached = self.cache.take(key);
        // A cached key is never in the active memtable as well.
        if let Some(held) = self.memtables.find_immutable(key) {
            return match &held.slot {
                Slot::Deleted(_) => Beneath::Absent,
                Slot::Live(stored) => Beneath::Live(stored.lineage),
            };
        }
        match cached
            .as_ref()
            .map(Option::as_ref)
            .or_else(|| self.gathered.get(key))
        {
            Some(Some(stored)) => Beneath::Live(stored.lineage),
            Some(None) => Beneath::Absent,
            None if self.memtables.flushed().is_none() => Beneath::Absent,
            None => Beneath::Unknown,
        }
    }
}

/// Returns whether `condition` holds for a key last changed at `current` (`None`: the key does not exist).
fn holds(condition: Condition, current: Option<Revision>) -> bool {
    match condition {
        Condition::Always => true,
        Condition::Absent => current.is_none(),
        Condition::ModRevision(revision) => current == Some(revision),
    }
}

/// Session and sequence number of an entry's write.
fn once_of(stamp: &Stamp) -> Option<Once> {
    (stamp.session != 0).then_some(Once {
        session: SessionId(stamp.session),
        sequence: stamp.sequence,
        first_unacknowledged: stamp.first_unacknowledged,
    })
}
