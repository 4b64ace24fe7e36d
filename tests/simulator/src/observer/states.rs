//! Checks of the state on disk and in memory against the model: I7, I15.
//!
//! Revisions number the states. Every state that a node holds must therefore equal the model's state of that
//! revision in every field: memtables above the LSM store, an LSM store alone, a scan that was held open, and
//! history at a kept revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use raftkv_log::disk::SimulatedDisk;
use raftkv_model::{Listed, Outcome};
use raftkv_protocol::{KeySpan, LeaseId, Order, PrefixSize, Record, Revision};
use raftkv_raft::Index;
use raftkv_store::base::{Base, TwinBase, TwinView};
use raftkv_store::history::{History, HistoryError, Known, Layers, Past};
use raftkv_store::snapshot::Received;
use raftkv_store::{
    AuthState, Checkpoint, LazyRecord, Slot, State, Store, StoreError, Stored, Tables, checkpoint_in,
    tables_in,
};

use super::Observer;
use super::tenure::Floor;
use crate::tenants::LOGIN_KEY;

/// Converts the users of a store to the form of the model.
pub(super) fn listed_users(state: &AuthState) -> Listed {
    let users = state.users().map(|(name, user)| {
        let roles = user.roles.iter().cloned().collect();
        (name.to_owned(), (user.password.clone(), roles))
    });
    Listed {
        is_enabled: state.is_enabled(),
        changes: state.revision() - 1,
        users: users.collect(),
        roles: state
            .roles()
            .map(|(name, role)| (name.to_owned(), role.to_vec()))
            .collect(),
        tokens: state
            .tokens()
            .map(|token| (token.name.clone(), token.user.clone()))
            .collect(),
        public: state.public().to_vec(),
        limits: state
            .limits()
            .iter()
            .map(|stored| {
                (
                    stored.limit.scope.clone(),
                    (stored.limit.clone(), stored.deadline_us),
                )
            })
            .collect(),
        size_limits: state
            .size_limits()
            .iter()
            .map(|limit| (limit.prefix.clone(), limit.max_bytes))
            .collect(),
    }
}

/// Removes the human-readable text from an outcome.
fn reported(outcome: raftkv_store::Outcome) -> Outcome {
    outcome.map_err(|failure| failure.code)
}

fn are_same<T: PartialEq + std::fmt::Debug>(
    what: &str,
    found: impl Iterator<Item = T>,
    expected: impl Iterator<Item = T>,
) -> Result<(), String> {
    let (found, expected): (Vec<T>, Vec<T>) = (found.collect(), expected.collect());
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what} are {found:?}, the log has {expected:?}")),
    }
}

/// Revisions of a historical read, and the data that it reads.
pub(crate) struct PastCheck<'a> {
    pub(crate) history: &'a History<SimulatedDisk>,
    pub(crate) state: &'a State<TwinView>,
    pub(crate) revisions: &'a [Revision],
}

/// Key with its record and its deadline.
type Row = (Bytes, Record, Option<u64>);

fn row((key, stored): (Bytes, Stored)) -> Result<Row, String> {
    match stored.record() {
        Some(record) => Ok((key, record, stored.deadline_us)),
        None => Err(format!("the lineage of {key:?} is unknown")),
    }
}

/// Returns all records of a state, and checks that both directions of iteration agree.
fn rows(state: &State<TwinView>) -> Result<Vec<Row>, String> {
    let read = |item: Result<(Bytes, Stored), StoreError>| row(item.map_err(|error| error.to_string())?);
    let forwards: Vec<Row> = state.range(&[], None).map(read).collect::<Result<_, _>>()?;
    let mut backwards: Vec<Row> = state.range(&[], None).rev().map(read).collect::<Result<_, _>>()?;
    backwards.reverse();
    if forwards != backwards {
        return Err(format!("forwards {forwards:?}, backwards {backwards:?}"));
    }
    Ok(forwards)
}

impl Observer {
    /// Checks an LSM store after a flush.
    pub(crate) fn flushed(&mut self, slot: usize, base: &TwinBase) {
        if !self.is_watched(slot) {
            return;
        }
        self.ingested(slot, base);
        let checked = self.check_base(base);
        if let Err(what) = checked {
            self.violate("I15", Some(slot), format!("after a flush {what}"));
        }
    }

    /// Checks a restored backup, which must include every state that was visible when it began.
    pub(crate) fn backed_up(
        &mut self,
        slot: usize,
        restored: &Received<TwinBase, SimulatedDisk>,
        floor: Floor,
        rng: &mut Rng,
    ) {
        if !self.is_watched(slot) {
            return;
        }
        let (index, revision) = (
            restored.checkpoint.applied.index.get(),
            restored.checkpoint.revision.0,
        );
        if index < floor.index || revision < floor.revision {
            let what = format!(
                "a backup ends with entry {index} at revision {revision}, clients had seen {floor:?} before it began"
            );
            return self.violate("I16", Some(slot), what);
        }
        if restored.tables.auth().signing_key() == Some(&LOGIN_KEY) {
            let what = "the backup of a client has the key that signs login tokens".to_owned();
            return self.violate("I29", Some(slot), what);
        }
        let state = match self.check_base(&restored.base) {
            Ok(state) => state,
            Err(what) => return self.violate("I15", Some(slot), format!("in a backup {what}")),
        };
        let oldest = restored.history.oldest_kept().min(state.revision());
        let past = PastCheck {
            history: &restored.history,
            state: &state,
            revisions: &[oldest, Revision(rng.u64(oldest.0..=revision))],
        };
        if let Err(error) = self.check_past(slot, &past, rng) {
            self.violate(
                "I15",
                Some(slot),
                format!("history in a backup cannot be read: {error}"),
            );
        }
    }

    /// Checks a log that begins, or is told to begin, after `begin`: the LSM store must hold the removed entries.
    pub(crate) fn log_cut(&mut self, slot: usize, begin: Index, base: &TwinBase) {
        if !self.is_watched(slot) {
            return;
        }
        let checkpoint = base.view().and_then(|view| checkpoint_in(&view));
        let applied = checkpoint.map(|checkpoint| checkpoint.map(|checkpoint| checkpoint.applied.index));
        let is_covered = match &applied {
            Ok(applied) => begin <= applied.unwrap_or(Index::FIRST),
            Err(_) => false,
        };
        if !is_covered {
            let what = format!("the log begins after {begin}, the LSM store holds {applied:?}");
            self.violate("I15", Some(slot), what);
        }
    }

    /// Checks the complete current state: memtables above the LSM store.
    pub(crate) fn check_whole_state(&mut self, slot: usize, store: &Store, base: &TwinBase) {
        if !self.is_watched(slot) {
            return;
        }
        let held = base.view().and_then(|view| store.pin().over(view));
        match held {
            Ok(Ok(state)) => self.check_scan(slot, &state),
            Ok(Err(_)) => {
                let what = "the LSM store and the memtables do not match".to_owned();
                self.violate("I7", Some(slot), what);
            }
            Err(error) => self.violate("I7", Some(slot), error.to_string()),
        }
        let applied = store.applied().map_or(0, Index::get);
        if let Err(what) = self.check_leases(applied, store) {
            self.violate("I7", Some(slot), format!("at index {applied} {what}"));
        }
        for PrefixSize { limit, bytes, .. } in store.prefix_sizes() {
            let expected = self.model.size_at(&limit.prefix, store.revision().0);
            if bytes.is_some_and(|bytes| bytes != expected) {
                let what =
                    format!("has the size {bytes:?} for {limit:?} at index {applied}, the model {expected}");
                self.violate("I7", Some(slot), what);
            }
        }
        let (oldest_kept, expected) = (store.oldest_kept().0, self.model.oldest_kept_at_index(applied));
        if Some(oldest_kept) != expected {
            let what = format!(
                "keeps history from {oldest_kept} on at index {applied}, the model from {expected:?}"
            );
            self.violate("I7", Some(slot), what);
        }
    }

    /// Checks the hold, the leases in memory and the number of keys attached to each.
    fn check_leases(&self, applied: u64, store: &Store) -> Result<(), String> {
        if store.hold().is_some() != self.model.is_held_at(applied) {
            return Err(format!("has the hold {:?}, unlike the log", store.hold()));
        }
        let held = store.leases_after(LeaseId(0), store.log_time_us());
        let held = held.into_iter();
        let held = held.map(|lease| (lease.id, lease.ttl_ms, lease.remaining_ms, lease.key_count));
        let (revision, now_us) = (store.revision().0, store.log_time_us());
        let expected = self.model.leases_at(applied).map(|(id, lease)| {
            let remaining_ms = match self.model.is_held_at(applied) {
                true => lease.ttl_ms,
                false => lease.deadline_us.saturating_sub(now_us) / 1000,
            };
            let keys = self.model.keys_on(*id, revision).len() as u64;
            (*id, lease.ttl_ms, remaining_ms, keys)
        });
        are_same("the leases in memory", held, expected)
    }

    /// Checks a state that was held open for a while. It must equal one revision, whatever was flushed in the
    /// meantime.
    pub(crate) fn check_scan(&mut self, slot: usize, state: &State<TwinView>) {
        if !self.is_watched(slot) {
            return;
        }
        let revision = state.revision().0;
        let checked = rows(state).and_then(|rows| self.check_rows(revision, &rows));
        if let Err(what) = checked {
            self.violate("I7", Some(slot), format!("a scan at revision {revision}: {what}"));
        }
    }

    fn check_rows(&self, revision: u64, found: &[Row]) -> Result<(), String> {
        let mut expected = self.model.state_at(revision);
        let mut found = found.iter();
        loop {
            match (expected.next(), found.next()) {
                (None, None) => return Ok(()),
                (Some((key, record, deadline_us)), Some(found))
                    if (key, record, deadline_us) == (&found.0, &found.1, found.2) => {}
                (expected, found) => return Err(format!("holds {found:?}, the log has {expected:?}")),
            }
        }
    }

    /// Checks that an LSM store holds the state as of the entry in its checkpoint, and returns that
    /// state.
    fn check_base(&mut self, base: &TwinBase) -> Result<State<TwinView>, String> {
        let reported = |error: StoreError| error.to_string();
        let view = base.view().map_err(reported)?;
        let Some(checkpoint) = checkpoint_in(&view).map_err(reported)? else {
            return Err("the LSM store has no flush metadata".to_owned());
        };
        self.check_checkpoint(&checkpoint)?;
        let revision = checkpoint.revision.0;
        let empty = Store::over_base(
            &checkpoint,
            Tables::default(),
            raftkv_store::StoreConfig::default(),
        );
        let state = match empty.pin().over(view.clone()).map_err(reported)? {
            Ok(state) => state,
            Err(_) => return Err("the LSM store is inconsistent".to_owned()),
        };
        self.check_rows(revision, &rows(&state)?)?;
        let mut expected: Vec<(u64, Bytes)> = self
            .model
            .state_at(revision)
            .filter_map(|(key, _, deadline_us)| Some((deadline_us?, key.clone())))
            .collect();
        expected.sort();
        let tables = tables_in(&view).map_err(reported)?;
        let found: Vec<(u64, Bytes)> = tables
            .deadlines()
            .map(|(deadline_us, key)| (deadline_us, Bytes::copy_from_slice(key.as_bytes())))
            .collect();
        if found != expected {
            return Err(format!(
                "the LSM store holds deadlines {found:?}, the log has {expected:?}"
            ));
        }
        self.check_tenure(checkpoint.applied.index.get(), revision, &tables)?;
        self.check_names(checkpoint.applied.index.get(), &view)?;
        Ok(state)
    }

    /// Checks leases with their attached keys, sessions with their answers, and users, as of one entry.
    fn check_tenure(&self, index: u64, revision: u64, tables: &Tables) -> Result<(), String> {
        let leases = self.model.leases_at(index);
        let leases = leases.map(|(id, lease)| ((*id, lease.ttl_ms, lease.deadline_us), lease.caller));
        let callers = tables.lease_callers();
        let stored = tables.leases().map(|lease| (lease, callers.of(lease.0)));
        are_same("the leases in the LSM store", stored, leases)?;
        let on = |id: LeaseId| {
            let keys = self.model.keys_on(id, revision).into_iter();
            keys.map(move |key| (id, key))
        };
        let attached = tables.attached();
        let attached = attached.map(|(id, key)| (id, Bytes::copy_from_slice(key.as_bytes())));
        let ids = self.model.leases_at(index).map(|(id, _)| *id);
        are_same(
            "the keys attached to leases in the LSM store",
            attached,
            ids.flat_map(on),
        )?;
        let sessions = self.model.sessions_at(index);
        let sessions = sessions.map(|(id, session)| (*id, session.deadline_us, session.outcomes.clone()));
        let found = tables.sessions().map(|(id, deadline_us, outcomes)| {
            let reported = outcomes
                .into_iter()
                .map(|(sequence, outcome)| (sequence, reported(outcome)));
            (id, deadline_us, reported.collect())
        });
        are_same("the sessions in the LSM store", found, sessions)?;
        let users = [listed_users(tables.auth())].into_iter();
        are_same(
            "the users in the LSM store",
            users,
            [self.model.users_at(index)].into_iter(),
        )
    }

    /// Checks the idempotency keys with their answers, as of one entry.
    fn check_names(&self, index: u64, view: &TwinView) -> Result<(), String> {
        let names = self.model.names_at(index);
        let names: BTreeMap<_, _> = names
            .map(|(_, named)| (named.name.clone(), named.outcome.clone()))
            .collect();
        let found = raftkv_store::remembered_in(view).map_err(|error| error.to_string())?;
        let found = found.into_iter().map(|(key, outcome)| (key, reported(outcome)));
        are_same("the idempotency keys in the LSM store", found, names.into_iter())
    }

    fn check_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), String> {
        let index = checkpoint.applied.index.get();
        let found = (
            Some(checkpoint.revision.0),
            Some(checkpoint.log_time_us),
            Some(checkpoint.oldest_kept.0),
            Some(checkpoint.effects),
        );
        let expected = (
            self.model.revision_at_index(index),
            self.model.log_time_at_index(index),
            self.model.oldest_kept_at_index(index),
            // A freeze within a poll can be the first sight of this index. All other nodes must then agree with it.
            Some(*self.state_hashes.entry(index).or_insert(checkpoint.effects)),
        );
        if found != expected {
            return Err(format!(
                "the LSM store has {found:?} for entry {index}, the log {expected:?}"
            ));
        }
        let stored = checkpoint.configurations.iter();
        let stored = Vec::from_iter(stored.map(|entry| entry.id.index.get()));
        let mut decided = self.decided_configurations.iter().map(|(at, _)| at);
        let in_effect = decided.rfind(|at| **at <= index);
        if !(1..=3).contains(&stored.len()) || in_effect.is_some_and(|at| stored.last() != Some(at)) {
            return Err(format!(
                "the LSM store holds the configurations {stored:?} for entry {index}, where {in_effect:?} is in effect"
            ));
        }
        Ok(())
    }

    /// Records a flush that had no space for itself or its before-images. Its node has no history before `oldest_kept`
    /// any more.
    pub(crate) fn past_given_up(&mut self, oldest_kept: Revision) {
        self.past_given_up = self.past_given_up.max(oldest_kept.0);
    }

    /// Checks the history that a start has found. No fault of the simulator deletes a file, so a crash must leave
    /// all history that the cluster retains, and no start may have to repair it (I35).
    pub(crate) fn history_found(
        &mut self,
        slot: usize,
        history: &History<SimulatedDisk>,
        lost_before: Option<Revision>,
    ) {
        let (oldest_kept, agreed) = (history.oldest_kept(), self.oldest_kept_anywhere());
        if let Some(revision) = lost_before {
            let what =
                format!("the history files are missing up to revision {revision}, which the LSM store holds");
            self.violate("I35", Some(slot), what);
        } else if self.is_watched(slot) && oldest_kept.0 > agreed.max(1) {
            let what = format!("starts with history from {oldest_kept} on, the cluster agreed on {agreed}");
            self.violate("I35", Some(slot), what);
        }
    }

    /// Returns the oldest revision from which no node may refuse historical reads.
    pub(super) fn oldest_kept_anywhere(&self) -> u64 {
        self.model.oldest_kept().max(self.past_given_up)
    }

    /// Checks historical reads.
    ///
    /// # Errors
    /// Returns an error of the disk.
    pub(crate) fn check_past(
        &mut self,
        slot: usize,
        check: &PastCheck<'_>,
        rng: &mut Rng,
    ) -> Result<(), StoreError> {
        if !self.is_watched(slot) {
            return Ok(());
        }
        let agreed = self.oldest_kept_anywhere();
        let oldest_kept = check.history.oldest_kept();
        if oldest_kept.0 > agreed {
            let what = format!("history begins at {oldest_kept}, the cluster agreed on {agreed}");
            self.violate("I7", Some(slot), what);
        }
        let keys: Vec<Bytes> = self.model.keys().cloned().collect();
        let layers = Held {
            state: check.state,
            keys: &keys,
        };
        let past = Past::new(check.history, layers, check.state.revision());
        for &at in check.revisions {
            let found = read_at(&past, at, &keys, rng);
            let checked = match found {
                Err(HistoryError::Store(error)) => return Err(error),
                Err(HistoryError::Compacted {
                    oldest_kept: reported,
                }) if at < oldest_kept && reported == oldest_kept => Ok(()),
                Err(error) => Err(error.to_string()),
                Ok(_) if at < oldest_kept => Err("is readable though it is not kept".to_owned()),
                Ok((rows, one)) => self.check_past_rows(at.0, &rows, one),
            };
            if let Err(what) = checked {
                let what = format!(
                    "revision {at}, read at {} with history from {oldest_kept} on: {what}",
                    check.state.revision()
                );
                self.violate("I7", Some(slot), what);
            }
        }
        Ok(())
    }

    fn check_past_rows(
        &self,
        at: u64,
        found: &[(Bytes, Record)],
        one: Option<(Bytes, Option<Record>)>,
    ) -> Result<(), String> {
        let expected = self.model.state_at(at).map(|(key, record, _)| (key, record));
        if !expected.eq(found.iter().map(|(key, record)| (key, record))) {
            let expected: Vec<_> = self.model.state_at(at).collect();
            return Err(format!("holds {found:?}, the log has {expected:?}"));
        }
        if let Some((key, record)) = one
            && record != self.model.record_at(&key, at)
        {
            return Err(format!(
                "{key:?} was {record:?}, the log has {:?}",
                self.model.record_at(&key, at)
            ));
        }
        Ok(())
    }
}

type PastRead = (Vec<(Bytes, Record)>, Option<(Bytes, Option<Record>)>);

/// Reads a whole range in a random direction, and one key.
fn read_at<L: Layers>(
    past: &Past<raftkv_log::disk::SimulatedFile, L>,
    at: Revision,
    keys: &[Bytes],
    rng: &mut Rng,
) -> Result<PastRead, HistoryError> {
    let direction = if rng.bool() {
        Order::Ascending
    } else {
        Order::Descending
    };
    let range = past.range_at(&KeySpan::all(), at, direction)?;
    let mut rows = range.collect::<Result<Vec<_>, _>>()?;
    if direction == Order::Descending {
        rows.reverse();
    }
    let one = match rng.choice(keys) {
        Some(key) => Some((key.clone(), past.record_at(key, at)?)),
        None => None,
    };
    Ok((rows, one))
}

/// Held state, as the layers below history.
struct Held<'a> {
    state: &'a State<TwinView>,
    /// All keys that ever existed.
    keys: &'a [Bytes],
}

impl Layers for Held<'_> {
    fn newest(&self, key: &[u8]) -> Result<Option<Slot>, StoreError> {
        match self.state.newest_up_to(key, Revision(u64::MAX))? {
            Some(Slot::Live(_)) => Ok(self.state.get(key)?.map(Slot::Live)),
            deleted_or_unknown => Ok(deleted_or_unknown),
        }
    }

    fn newest_at_or_below(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError> {
        self.state.newest_up_to(key, at)
    }

    fn load(&self, key: &[u8], record: LazyRecord) -> Result<Stored, StoreError> {
        self.state.load(key, record)
    }

    fn known_at(
        &self,
        range: &KeySpan,
        at: Revision,
        direction: Order,
    ) -> Box<dyn Iterator<Item = Result<(Bytes, Known), StoreError>> + '_> {
        let range = range.clone();
        let inside = self.keys.iter().filter(move |key| range.contains(key));
        let known = move |key: &Bytes| {
            let newest = self.newest(key).transpose()?;
            Some(newest.map(|newest| {
                let known = match newest {
                    newest if newest.mod_revision() > at => Known::Unknown,
                    Slot::Live(stored) => Known::from(Some(stored)),
                    Slot::Deleted(_) => Known::Absent,
                };
                (key.clone(), known)
            }))
        };
        match direction {
            Order::Ascending => Box::new(inside.filter_map(known)),
            Order::Descending => Box::new(inside.rev().filter_map(known)),
        }
    }
}
