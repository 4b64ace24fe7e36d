//! Creates the state of a new cluster from commands, without a log.

use raftkv_log::disk::Disk;
use raftkv_log::membership::{MemberTable, Membership};
use raftkv_protocol::{CheckedCommand, ClusterVersion, LeaseId};
use raftkv_raft::{Entry, EntryKind, Stamp};
use raftkv_store::base::Base;
use raftkv_store::{Outcome, Store, StoreError, StoredConfiguration};

use super::{StateFiles, apply, flush_now, place};

/// A state that is being loaded into empty files. [`begin_anew`](super::begin_anew) then gives it a log.
pub struct Loader<'a, B, D: Disk> {
    store: Store,
    files: StateFiles<'a, B, D>,
    configuration: StoredConfiguration,
    /// Index of the last entry; entry 1 is the bootstrap entry.
    index: u64,
}

impl<'a, B: Base, D: Disk> Loader<'a, B, D> {
    /// Begins with an empty store at the highest cluster version.
    #[must_use]
    pub fn new(
        files: StateFiles<'a, B, D>,
        membership: &Membership,
        member_table: &MemberTable,
    ) -> Loader<'a, B, D> {
        let version = ClusterVersion::HIGHEST;
        Loader {
            store: Store::at_version(place(1, 2).index, files.store, version),
            files,
            configuration: StoredConfiguration {
                id: place(1, 1),
                payload: membership.encode_with(member_table, version),
            },
            index: 1,
        }
    }

    /// The state so far.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Applies a command. Log time stands still, so nothing expires.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn execute(&mut self, command: &CheckedCommand) -> Result<Option<Outcome>, StoreError> {
        self.index += 1;
        let entry = Entry {
            id: place(1, self.index),
            kind: EntryKind::Command,
            stamp: Stamp::default(),
            payload: command.encoded().clone(),
            configuration: None,
        };
        let outcome = apply(&mut self.store, &entry, self.files.base)?;
        if let Some(events) = self.store.take_events() {
            self.files.history.push(events);
            self.files.history.write_pending()?;
        }
        if self.store.memtables_bytes().1 >= self.files.store.freeze_bytes() {
            self.flush()?;
        }
        Ok(outcome)
    }

    /// Sets the remaining time of a lease, if it exists. A renewal, or the end of a hold, restores its full time.
    pub fn shorten_lease(&mut self, id: LeaseId, remaining_ms: u64) {
        self.store.shorten_lease(id, remaining_ms);
    }

    /// Makes the state durable, and deletes the history that it has trimmed.
    ///
    /// # Errors
    /// If the disk fails.
    ///
    /// # Panics
    /// If no command was applied.
    pub fn flush(&mut self) -> Result<(), StoreError> {
        flush_now(&mut self.store, &self.files, vec![self.configuration.clone()])?;
        self.files.history.trim(self.store.oldest_kept())
    }
}

impl<B, D: Disk> std::fmt::Debug for Loader<'_, B, D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loader")
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}
