//! The certain part of a damaged store: which rows and which effects of later entries can be trusted?
//! `recovery/salvage.rs` has the argument, and runs these steps.
//!
//! # Files
//! ```text
//! mod.rs     follows the entries of the log, and removes what is unknown at the end
//! copy.rs    copies the certain rows to an empty LSM store
//! doubts.rs  decides whether an entry depends on something unknown
//! flushed.rs reads the intact rows of a state for another node
//! lacks.rs   finds what a state lacks, and takes it from the rows of other nodes
//! spans.rs   operations on ranges of rows
//! ```

mod copy;
mod doubts;
mod flushed;
mod lacks;
mod spans;

use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_protocol::{Command, Guard, KeySpan, Keys, ROOT, Revision, SigningKey, split_guard, with_guard};
use raftkv_raft::{Entry, EntryKind};

use super::apply::machine::{Store, decoded};
use super::base::{Base, BaseView, ReadableBase};
use super::error::StoreError;
use super::records::checkpoint::{self, Checkpoint};
use super::records::reading::{damaged, lazy_record_in, record_of_row};
use super::records::rows::{
    self, AUTH, BATCHES, CACHED_RESPONSE_ORDER, CACHED_RESPONSES, RECORDS, RECORDS_END, REMEMBERED, SESSIONS,
};
use super::snapshot::Builder;
use super::tables::auth::AuthState;
use super::tables::outcome::Outcome;
use super::values::loaded;
use copy::value_of;
use doubts::{Doubts, Known, Users, inner};
pub use flushed::{Flushed, Readable};
pub use lacks::{Lacks, rebuild};

/// Something that a salvage could not save.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// The key is left out, because its state is unknown. It may also have been deleted.
    Key {
        /// Name of the key.
        key: Bytes,
        /// A value that it once had or may have had.
        doubtful: Option<Bytes>,
    },
    /// Keys in this range may be missing, and their names are unknown.
    Range(KeySpan),
    /// The key has its true value, but another version and creation revision.
    Version(Bytes),
    /// Entries of the log are unreadable. Any key may lack their changes.
    Entries {
        /// Index of the first one.
        first: u64,
        /// Index of the last one, if it is known.
        last: Option<u64>,
    },
    /// The changes after this revision have new revisions.
    RevisionsAfter(Revision),
    /// Leases may be missing.
    Leases,
    /// Users, roles or tokens may be missing. If `root` was among them, it has no password.
    SomeUsers,
    /// All users, roles and tokens are given up. Authentication is enabled, and `root` has no password.
    AllUsers,
}

/// Receives the losses.
pub type Report<'a> = &'a mut dyn FnMut(Loss) -> Result<(), StoreError>;

/// The checkpoint of a damaged store: `None` if it is unknown, `Some(None)` if there was no flush.
pub fn certain_metadata(old: &ReadableBase) -> Result<Option<Option<Checkpoint>>, StoreError> {
    let row = old.row(checkpoint::ROW_KEY)?;
    let metadata = row.value.map(|row| Checkpoint::decode(&row).map_err(damaged));
    Ok(row.is_certain.then_some(metadata.transpose()?))
}

/// Reads all rows and all current values.
pub fn verify(view: &impl BaseView) -> Result<(), StoreError> {
    for row in view.range(&[RECORDS], Some(RECORDS_END)) {
        let (key, row) = row?;
        loaded(view, &rows::key_of_row(&key), record_of_row(row)?)?;
    }
    view.visit_keys(RECORDS_END, &[u8::MAX], &mut |_, _| ControlFlow::Continue(()))
}

/// The treatment of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It has its true effects, unless the store refuses it.
    Decided,
    /// It is applied, but only for the doubtful values of its keys.
    Undecided,
    /// It cannot be applied.
    Skipped,
}

/// A new state that is made of a damaged one.
pub struct Salvage<'a, B: Base, D> {
    old: &'a ReadableBase,
    builder: Builder<B, D>,
    /// The new LSM store right after the copy.
    copied: B::View,
    doubts: Doubts,
}

impl<'a, B: Base, D: Disk> Salvage<'a, B, D> {
    /// Copies the certain rows to an empty store. Returns the highest revision of a record too. Unless
    /// `is_placed`, the rows may already include any of the entries that follow.
    pub fn begin(
        old: &'a ReadableBase,
        mut builder: Builder<B, D>,
        is_placed: bool,
    ) -> Result<(Salvage<'a, B, D>, Revision), StoreError> {
        let (mut doubts, highest) = copy::copy(old, &mut builder, is_placed)?;
        if !is_placed {
            doubts.go_blind(doubts.users);
            (doubts.exact_through, doubts.has_lost_sessions) = (Some(Revision(0)), true);
        }
        let copied = builder.base.view()?;
        Ok((
            Salvage {
                old,
                builder,
                copied,
                doubts,
            },
            highest,
        ))
    }

    /// Notes that the entries of this many batches are missing before the next one.
    pub fn skip(&mut self, store: &Store, batches: u64) {
        // Authentication can only be enabled after the answer to the creation of `root`, so not in the same batch.
        let stays_disabled =
            batches == 1 && self.doubts.users == Users::All && store.auth().user(ROOT).is_none();
        self.doubts.go_blind(if stays_disabled {
            Users::Some
        } else {
            Users::Unknown
        });
    }

    /// Judges the next entry.
    pub fn judge(&mut self, store: &Store, entry: &Entry) -> Verdict {
        let Some(command) = command_of(entry) else {
            return Verdict::Decided;
        };
        let is_unknown = !store.rules.has_command(&command);
        if matches!(*inner(&command), Command::Admin(_))
            && (is_unknown || self.doubts.users != Users::All || self.doubts.has_lost_sessions)
        {
            self.doubts.users = Users::Unknown;
            return Verdict::Skipped;
        }
        let hidden = |key: &[u8]| is_hidden(self.old, &self.copied, key);
        let is_confirmed = guard_of(entry).is_none_or(|guard| store.auth().confirm(&guard).is_ok());
        if !is_unknown
            && self.doubts.decides(&entry.stamp, &command, is_confirmed, &hidden)
            && self
                .doubts
                .has_sizes(&command, store.auth().size_limits(), &hidden)
        {
            return Verdict::Decided;
        }
        self.give_up(store, entry, &command);
        if is_unknown {
            Verdict::Skipped
        } else {
            Verdict::Undecided
        }
    }

    /// The entry that is applied for one with this verdict.
    pub fn replacement(&self, entry: &Entry, verdict: Verdict) -> Entry {
        let (kind, payload) = match verdict {
            Verdict::Skipped => (EntryKind::Noop, Bytes::new()),
            // The store would refuse a lost user, and the doubtful values would lack its writes.
            Verdict::Undecided if self.doubts.users != Users::All && guard_of(entry).is_some() => {
                (entry.kind, with_guard(&entry.payload, &Guard::Node))
            }
            Verdict::Decided | Verdict::Undecided => return entry.clone(),
        };
        Entry {
            kind,
            payload,
            ..entry.clone()
        }
    }

    /// Returns whether an unknown key may expire before this entry.
    pub fn may_expire_before(&self, entry: &Entry) -> bool {
        self.doubts
            .expiry_us
            .is_some_and(|at_us| at_us <= entry.stamp.log_time_us)
    }

    /// Notes that the revisions after the present one are unknown. Returns false if they were before.
    pub fn lose_revisions(&mut self, store: &Store) -> bool {
        let is_first = self.doubts.exact_through.is_none();
        self.doubts.exact_through.get_or_insert(store.revision());
        is_first
    }

    /// Takes the outcome of a decided entry, which was applied at revision `before`. Returns false if its effects
    /// are unknown after all.
    pub fn applied(
        &mut self,
        store: &Store,
        entry: &Entry,
        before: Revision,
        outcome: Option<&Outcome>,
    ) -> bool {
        let Some(command) = command_of(entry) else {
            return true;
        };
        if matches!(outcome, Some(Err(_)))
            && (self.doubts.has_lost_rows || self.doubts.exact_through.is_some())
        {
            self.give_up(store, entry, &command);
            return false;
        }
        let exists_anew = |key: &[u8]| {
            let held = store
                .memtables
                .find(key)
                .filter(|held| held.slot.mod_revision() > before);
            held.map(|held| held.slot.live().is_some())
        };
        let hidden = |key: &[u8]| is_hidden(self.old, &self.copied, key);
        self.doubts.decided(&command, &hidden, exists_anew);
        true
    }

    fn give_up(&mut self, store: &Store, entry: &Entry, command: &Command<'_>) {
        self.doubts.undecided(&entry.stamp, command);
        match *inner(command) {
            Command::Admin(_) => self.doubts.users = Users::Unknown,
            Command::RevokeLease { .. } | Command::RenewLeases { .. } => {
                let leases = command.used_leases().into_iter();
                for key in leases.flat_map(|id| store.tables.leases.keys_from(id, &[])) {
                    self.doubts.forget(Keys::One(key.as_bytes()));
                }
            }
            _ => {}
        }
    }

    /// Removes everything unknown from the LSM store, to which `store` is flushed, and reports it. `key` signs
    /// logins if the users are unknown.
    pub fn finish(mut self, store: &Store, key: SigningKey, report: Report<'_>) -> Result<(), StoreError> {
        let view = self.builder.base.view()?;
        let users = match self.doubts.users {
            Users::All => None,
            // Users that were never stored cannot be listed, and they admit nobody.
            Users::Some if *store.auth() == AuthState::default() => None,
            Users::Some => Some((Loss::SomeUsers, store.auth().without_lost_items())),
            Users::Unknown => Some((Loss::AllUsers, AuthState::locked(key))),
        };
        // Stored answers can contain the zeros of lost values.
        for space in [
            SESSIONS,
            REMEMBERED,
            BATCHES,
            CACHED_RESPONSE_ORDER,
            CACHED_RESPONSES,
        ]
        .into_iter()
        .chain(users.is_some().then_some(AUTH))
        {
            for row in view.range(&[space], Some(&[space + 1])) {
                self.builder.set(&row?.0, None)?;
            }
        }
        if let Some((loss, users)) = users {
            report(loss)?;
            users
                .rows()
                .into_iter()
                .try_for_each(|(key, row)| self.builder.set(&key, Some(&row)))?;
        }
        let has_lost_leases = self
            .old
            .holes()
            .any(|hole| doubts::overlap(hole, &KeySpan::prefix(&[rows::LEASES])));
        let others = [
            has_lost_leases.then_some(Loss::Leases),
            self.doubts.exact_through.map(Loss::RevisionsAfter),
        ];
        others.into_iter().flatten().try_for_each(&mut *report)?;
        let ranges = KeySpan::joined([&self.doubts.holes[..], &self.doubts.ranges].concat());
        ranges.into_iter().map(Loss::Range).try_for_each(&mut *report)?;
        self.report_left_out(&view, report)?;
        self.remove_unknown(&view, report)?;
        let mut unnamed = self
            .doubts
            .keys
            .into_iter()
            .filter(|(_, known)| *known == Known::Nothing);
        unnamed.try_for_each(|(key, _)| report(Loss::Key { key, doubtful: None }))?;
        self.builder.ingest()
    }

    /// Reports the unknown keys that only the old store has.
    fn report_left_out(&mut self, view: &B::View, report: Report<'_>) -> Result<(), StoreError> {
        for row in self.old.rows(&[RECORDS])? {
            let row = row?;
            if row.key[0] != RECORDS {
                break;
            }
            let key = rows::key_of_row(&row.key);
            let is_outdated = !row.is_certain && !self.doubts.keys.contains_key(&key);
            if let Some(record) = row
                .value
                .filter(|_| is_outdated || self.doubts.is_undecided(&key))
                && view.get(&row.key)?.is_none()
            {
                let doubtful = value_of(self.old, &key, &record_of_row(record)?)?;
                self.doubts.keys.remove(&key);
                report(Loss::Key { key, doubtful })?;
            }
        }
        Ok(())
    }

    /// Removes and reports the unknown keys of the new store.
    fn remove_unknown(&mut self, view: &B::View, report: Report<'_>) -> Result<(), StoreError> {
        for row in view.range(&[RECORDS], Some(RECORDS_END)) {
            let (row_key, row) = row?;
            let key = rows::key_of_row(&row_key);
            let (lacks_value, is_undecided) = (self.doubts.lacks_value(&key), self.doubts.is_undecided(&key));
            let known = self.doubts.keys.remove(&key);
            if !lacks_value && !is_undecided {
                if known == Some(Known::WithoutLineage) {
                    report(Loss::Version(key))?;
                }
                continue;
            }
            let record = record_of_row(row)?;
            self.builder.delete(&key, &record)?;
            let doubtful = (!lacks_value).then_some(loaded(view, &key, record)?.value);
            report(Loss::Key { key, doubtful })?;
        }
        Ok(())
    }
}

fn command_of(entry: &Entry) -> Option<Command<'_>> {
    (entry.kind == EntryKind::Command).then(|| decoded(entry))
}

fn guard_of(command: &Entry) -> Option<Guard> {
    split_guard(&command.payload).expect("the command was decoded").0
}

/// Returns whether a hole can have the record of a key, and the copy has found no newer one.
fn is_hidden(old: &ReadableBase, copied: &impl BaseView, key: &[u8]) -> bool {
    old.may_hide(&rows::record_row(key)) && !matches!(lazy_record_in(copied, key), Ok(Some(_)))
}
