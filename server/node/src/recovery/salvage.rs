//! Salvage of a damaged data directory: fills an empty store with everything that is certain, and reports the
//! rest. [`begin_anew`](super::begin_anew) then makes a new cluster of it. The damaged files are only read.
//!
//! # Why no key is wrong
//! **The start.** The log is replayed over an earlier state if that avoids damage: over the empty state if the log
//! is complete, or else over the state before a damaged flush. Damage in the log before that state does not count.
//!
//! **Rows.** A row is copied only if its checksum holds, and no unreadable block of a newer table can have its key.
//! So no older value and no deleted key comes back; such keys are reported. The range of the block is reported too,
//! for the keys that only it had. A key whose lease is lost is given up, because its end is unknown.
//!
//! **Values.** A record whose large value is lost gets zeros of the same length. An entry that deletes or replaces
//! it then has its true effects. If the zeros remain until the end, the key is removed.
//!
//! **Entries.** An entry is *undecided* if its effects depend on anything unknown: a record, a lost value, a lease,
//! an undecided attempt of the same write, or the rights of its client. Once rows are lost, a refusal is undecided
//! too. All keys that such an entry can write, in any branch, become unknown, and are removed at the end. A later
//! put that is decided makes its key known again.
//!
//! **Revisions.** An undecided entry, or the expiry of an unknown key, may or may not have taken a revision. From
//! then on revisions continue far above the true ones, so none gets a second meaning. A comparison with a revision
//! after that point is undecided.
//!
//! **Unreadable entries** can have changed any key. That is the one loss after which a key can have an outdated
//! value, as after any recovery from a node that lagged; it is reported as such. Later entries find every key
//! unknown. The same holds, but without a loss, if the checkpoint is lost: the whole log is then replayed over
//! rows that may already include it.
//!
//! **Users.** Permissions only grant, so lost users, roles and tokens admit nobody. If the switch of authentication
//! is lost, if a change of users meets lost rows, or if unreadable entries can have changed rights, nothing of
//! the table is trusted: authentication is enabled, with only `root` and without a password.
//!
//! **Several directories.** Each state gets the rows that it lacks from the others, like that of a running node (R123),
//! and the logs fill each other's gaps (`logs.rs`). The state that then lacks the least is salvaged.
//!
//! # Limits
//! History, sessions and idempotency keys are always given up. Memory holds a block of each table, the keys that
//! the log writes, and a hash for each lost value.
//!
//! A lost data block of a table (4 KiB) costs its keys and about 1 % of the older keys in its range, and a lost block of pointers
//! to large values about 100 keys. A lost table costs all keys in its possible range that no newer table has.

use std::path::Path;

use bytes::Bytes;
use raftkv_log::ReadableLog;
use raftkv_log::disk::Disk;
use raftkv_log::membership::Membership;
use raftkv_protocol::{ClusterId, ClusterVersion, Member, NodeName, Revision, SigningKey};
use raftkv_raft::{Entry, EntryId, Index};
use raftkv_store::base::{Base, LsmView, ReadableBase};
use raftkv_store::history::History;
use raftkv_store::salvage::{Flushed, Lacks, Loss, Readable, Salvage, Verdict, certain_metadata, rebuild};
use raftkv_store::snapshot::{Builder, current_copy, digests_of, first_metadata, remove_history_of};
use raftkv_store::{
    Checkpoint, Store, StoreConfig, StoreError, StoreNumber, StoredConfiguration, checkpoint_in,
    rewrite_checkpoint, tables_in,
};

use super::logs::Logs;
use super::{RecoveryError, SHORTEST_LEAP, StateFiles, apply, flush_now, place, stored};

/// The readable parts of a damaged data directory.
pub struct Remains<D> {
    base: ReadableBase,
    log: ReadableLog<D>,
    start: Start,
    /// The place of the history.
    store: Option<(D, StoreNumber)>,
    /// The directories of other nodes, whose logs count too.
    others: Vec<Remains<D>>,
}

/// The state over which the log is replayed.
enum Start {
    Empty,
    Flushed(Box<Checkpoint>),
    /// The rows are those of an unknown entry.
    Unplaced,
}

/// The empty files for a salvaged state, which becomes the first store of `disk`.
#[derive(Debug)]
pub struct SalvageTarget<'a, B, D> {
    /// The new LSM store.
    pub base: &'a B,
    /// The directory for its history.
    pub disk: &'a D,
    /// Settings of the state machine.
    pub store: StoreConfig,
    /// The former member, if no list of members is readable.
    pub member: Member,
    /// A new key for logins, if the users are lost.
    pub key: SigningKey,
}

impl<D: Disk> Remains<D> {
    /// Verifies the log on `disk` and the tables of the LSM store in `base`, and changes nothing.
    ///
    /// # Errors
    /// When a file can not be opened, or the directory contains nothing to recover.
    pub fn survey(disk: &D, base: &Path) -> Result<Remains<D>, RecoveryError> {
        Remains::survey_store(disk, base, None)
    }

    /// Like [`Remains::survey`]. With the number of the store it also uses its history and the copy of its flush
    /// metadata.
    pub fn survey_store(
        disk: &D,
        base: &Path,
        store: Option<StoreNumber>,
    ) -> Result<Remains<D>, RecoveryError> {
        let (mut base, log) = (ReadableBase::survey(base)?, ReadableLog::survey(disk)?);
        let applied = certain_metadata(&base)?
            .flatten()
            .map(|flushed| flushed.applied.index);
        if log.covers(Index::FIRST, applied) {
            base.clear();
        }
        // The log must have the last entry of the earlier state too. Otherwise that state may be a part of a
        // snapshot or a restore, which fill a store in several ingests.
        base.go_back(|earlier| {
            let flushed = certain_metadata(earlier)?.flatten();
            Ok(flushed.is_some_and(|flushed| log.covers(flushed.applied.index, applied)))
        })?;
        Remains::placed(disk, base, log, store)
    }

    /// Like [`Remains::survey_store`], but it keeps the rows that the log could repeat, for another node.
    pub(crate) fn survey_rows(
        disk: &D,
        base: &Path,
        store: StoreNumber,
    ) -> Result<Remains<D>, RecoveryError> {
        Remains::placed(
            disk,
            ReadableBase::survey(base)?,
            ReadableLog::survey(disk)?,
            Some(store),
        )
    }

    /// Finds the entry at which the rows of `base` end.
    fn placed(
        disk: &D,
        base: ReadableBase,
        log: ReadableLog<D>,
        store: Option<StoreNumber>,
    ) -> Result<Remains<D>, RecoveryError> {
        let copy = || store.and_then(|store| current_copy(disk, store)).map(Some);
        let start = match certain_metadata(&base)?.or_else(copy) {
            Some(Some(flushed)) => Start::Flushed(Box::new(flushed)),
            Some(None) if !log.has_entries_after(Index::FIRST) => return Err(RecoveryError::Nothing),
            Some(None) => Start::Empty,
            None => Start::Unplaced,
        };
        Ok(Remains {
            base,
            log,
            start,
            store: store.map(|store| (disk.clone(), store)),
            others: Vec::new(),
        })
    }

    /// Adds the intact rows and entries of other directories of the same cluster.
    pub fn combined(self, others: Vec<Remains<D>>) -> Result<Remains<D>, RecoveryError> {
        if others.is_empty() {
            return Ok(self);
        }
        let mut all = Vec::from_iter([self].into_iter().chain(others));
        all.sort_by_key(|remains| std::cmp::Reverse(remains.flushed_index()));
        let logs = Logs::of(&Vec::from_iter(
            all.iter().map(|one| (&one.log, one.flushed_index())),
        ))?;
        let mut best = None;
        for (at, own) in all.iter().enumerate() {
            let lacks = own.fetch_from(&all)?;
            let is_unplaced = matches!(own.start, Start::Unplaced);
            let losses = (
                is_unplaced,
                logs.missing_after(own.flushed_index().max(1)),
                lacks.count(),
            );
            if best.as_ref().is_none_or(|(min, _, _)| losses < *min) {
                best = Some((losses, at, lacks));
            }
            if losses == (false, 0, 0) {
                break;
            }
        }
        let (_, at, lacks) = best.expect("there is a directory");
        let mut chosen = all.remove(at);
        if chosen.metadata().is_some() {
            lacks.apply_to(&mut chosen.base);
        }
        chosen.others = all;
        Ok(chosen)
    }

    /// Takes what this state lacks from the others. A failed read costs only the rest of that state.
    fn fetch_from(&self, all: &[Remains<D>]) -> Result<Lacks, StoreError> {
        let Some(own) = self.flushed() else {
            return Ok(Lacks::default());
        };
        let mut lacks = Lacks::of(&own, None)?;
        let others = all.iter().filter(|other| !std::ptr::eq(*other, self));
        for other in others.filter_map(Remains::flushed) {
            let mut from = Bytes::new();
            while let Some(Ok(found)) = lacks.wanted(&own, &from).map(|wanted| other.read(&wanted)) {
                lacks.take(&own, &found);
                from = found.next;
            }
        }
        Ok(lacks)
    }

    /// The checkpoint of the state over which the log is replayed, unless that is empty or unknown.
    pub(crate) fn metadata(&self) -> Option<&Checkpoint> {
        match &self.start {
            Start::Flushed(flushed) => Some(flushed),
            Start::Empty | Start::Unplaced => None,
        }
    }

    fn flushed_index(&self) -> u64 {
        self.metadata().map_or(0, |flushed| flushed.applied.index.get())
    }

    /// Returns whether the log repeats the whole state.
    pub(crate) fn starts_empty(&self) -> bool {
        matches!(self.start, Start::Empty)
    }

    /// The state of [`Remains::metadata`].
    pub(crate) fn flushed(&self) -> Option<Flushed<'_, LsmView, D::File>> {
        let metadata = self.metadata()?;
        let store = self.store.as_ref();
        Some(Flushed {
            base: Readable::Unopened(&self.base),
            history: store.and_then(|(disk, store)| History::view_unopened(disk, *store, metadata).ok()),
            digests: store
                .map(|(disk, store)| digests_of(disk, *store, metadata))
                .unwrap_or_default(),
            metadata,
        })
    }

    /// See [`ReadableBase::give_up_misplaced`]. Returns whether the checkpoint is still known.
    pub(crate) fn give_up_misplaced(&mut self) -> Result<bool, StoreError> {
        self.base.give_up_misplaced()?;
        let copy = self
            .store
            .as_ref()
            .and_then(|(disk, store)| current_copy(disk, *store));
        Ok(certain_metadata(&self.base)?.is_some() || (copy.is_some() && copy.as_ref() == self.metadata()))
    }

    /// Fills an empty store with this state, once nothing is lacking.
    pub(crate) fn rebuild(
        mut self,
        lacks: Lacks,
        builder: Builder<impl Base, impl Disk>,
    ) -> Result<(), StoreError> {
        lacks.apply_to(&mut self.base);
        self.metadata()
            .map_or(Ok(()), |metadata| rebuild(&self.base, metadata, builder))
    }

    fn all(&self) -> impl Iterator<Item = &Remains<D>> {
        std::iter::once(self).chain(&self.others)
    }

    /// The cluster to which the directory belongs.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        let stored = self.metadata().and_then(|flushed| flushed.configurations.last());
        let of_state = stored.and_then(|stored| Membership::decode(&stored.payload).ok());
        of_state
            .map(|members| members.cluster)
            .or(self.log.owner.map(|owner| owner.cluster))
    }

    /// The latest readable list of members.
    #[must_use]
    pub fn members(&self) -> Option<Membership> {
        let flushed = self
            .metadata()
            .and_then(|flushed| flushed.configurations.last().cloned());
        let logged = self
            .all()
            .filter_map(|one| one.log.configurations.last().map(stored));
        let known = flushed.into_iter().chain(logged);
        Membership::decode(&known.max_by_key(|stored| stored.id.index)?.payload).ok()
    }

    /// The name of the member that owns the log.
    #[must_use]
    pub fn name(&self) -> Option<NodeName> {
        let (owner, members) = (self.log.owner?, self.members()?);
        let member = members.everyone().find(|member| member.identity == owner.node);
        member.map(|member| member.name.clone())
    }

    /// The damaged or missing files that were met so far.
    #[must_use]
    pub fn damaged_files(&self) -> Vec<String> {
        let of_one = |one: &Remains<D>| {
            Vec::from_iter(one.log.damaged.iter().cloned().chain(one.base.damaged_files()))
        };
        self.all().flat_map(of_one).collect()
    }

    /// Writes the certain state to `target`, and reports each loss. Returns the number of applied entries.
    ///
    /// # Errors
    /// When the disk or `report` fails.
    pub fn save<B: Base, T: Disk>(
        &self,
        target: &SalvageTarget<'_, B, T>,
        report: &mut dyn FnMut(Loss) -> Result<(), StoreError>,
    ) -> Result<u64, RecoveryError> {
        let alone = || Membership::of(ClusterId(0), vec![target.member.clone()]);
        let members = self.members().unwrap_or_else(alone);
        let is_placed = !matches!(self.start, Start::Unplaced);
        let builder = Builder::new(target.base.clone(), target.disk.clone(), StoreNumber::FIRST);
        let (salvage, highest) = Salvage::begin(&self.base, builder, is_placed)?;
        let metadata = self.first_metadata(&members, highest);
        let (store, history) = open(target, &metadata)?;
        let mut replay = Replay {
            target,
            members,
            salvage,
            store,
            history,
            applied: metadata.applied,
        };
        let mut count = 0;
        let logs = Logs::of(&Vec::from_iter(
            self.all().map(|one| (&one.log, one.flushed_index())),
        ))?;
        while let Some((entries, lost_before)) = logs.after(replay.applied.index)? {
            for entry in entries {
                let (first, last) = (replay.applied.index.get() + 1, entry.id.index.get() - 1);
                if first <= last {
                    report(Loss::Entries {
                        first,
                        last: Some(last),
                    })?;
                    replay.skip(lost_before, place(entry.id.term.0, last))?;
                }
                replay.take(&entry)?;
                count += 1;
            }
        }
        let (first, last) = (replay.applied.index.get() + 1, logs.leading().end);
        if last.is_none_or(|last| first <= last) {
            report(Loss::Entries { first, last })?;
            replay.salvage.skip(&replay.store, logs.leading().lost_at_end);
        }
        replay.restart(|metadata| metadata.oldest_kept = metadata.revision)?;
        replay.salvage.finish(&replay.store, target.key.clone(), report)?;
        Ok(count)
    }

    /// The checkpoint of the start. `highest` is the highest revision of a record.
    fn first_metadata(&self, members: &Membership, highest: Revision) -> Checkpoint {
        let empty = first_metadata(members.encode_at(ClusterVersion::HIGHEST));
        let mut firsts = self.all().filter_map(|one| one.log.configurations.first());
        let bootstrap = firsts.find(|entry| entry.id.index == Index::FIRST);
        match (&self.start, bootstrap) {
            (Start::Flushed(flushed), _) => (**flushed).clone(),
            (Start::Empty, None) => empty,
            (Start::Empty, Some(bootstrap)) => Checkpoint {
                configurations: vec![stored(bootstrap)],
                ..empty
            },
            // Recoveries raise revisions and ids by the same amount.
            (Start::Unplaced, _) => Checkpoint {
                applied: place(1, self.log.first().map_or(2, |first| first.max(2) - 1)),
                revision: Revision(highest.0 + SHORTEST_LEAP),
                names_from: highest.0 + SHORTEST_LEAP,
                ..empty
            },
        }
    }
}

impl<D> std::fmt::Debug for Remains<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Remains").finish_non_exhaustive()
    }
}

/// Gives the new LSM store this checkpoint and an empty history, and opens it.
fn open<B: Base, D: Disk>(
    target: &SalvageTarget<'_, B, D>,
    metadata: &Checkpoint,
) -> Result<(Store, History<D>), StoreError> {
    rewrite_checkpoint(target.base, metadata)?;
    remove_history_of(target.disk, |_| true)?;
    let (history, _) = History::open_or_repair(target.disk.clone(), StoreNumber::FIRST, Some(metadata))?;
    let tables = tables_in(&target.base.view()?)?;
    Ok((Store::over_base(metadata, tables, target.store), history))
}

/// The new state while the log is applied to it.
struct Replay<'a, B: Base, D: Disk> {
    target: &'a SalvageTarget<'a, B, D>,
    members: Membership,
    salvage: Salvage<'a, B, D>,
    store: Store,
    history: History<D>,
    applied: EntryId,
}

impl<B: Base, D: Disk> Replay<'_, B, D> {
    fn take(&mut self, entry: &Entry) -> Result<(), StoreError> {
        if self.salvage.may_expire_before(entry) {
            self.lose_revisions()?;
        }
        let verdict = self.salvage.judge(&self.store, entry);
        if verdict != Verdict::Decided {
            self.lose_revisions()?;
        }
        let (before, applied) = (self.store.revision(), self.salvage.replacement(entry, verdict));
        let outcome = apply(&mut self.store, &applied, self.target.base)?;
        self.applied = entry.id;
        if let Some(events) = self.store.take_events() {
            self.history.push(events);
        }
        if verdict == Verdict::Decided && !self.salvage.applied(&self.store, entry, before, outcome.as_ref())
        {
            self.lose_revisions()?;
        }
        match self.store.memtables_bytes().1 >= self.target.store.freeze_bytes() {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Continues after `last`, the last entry of these unreadable batches.
    fn skip(&mut self, batches: u64, last: EntryId) -> Result<(), StoreError> {
        self.salvage.skip(&self.store, batches);
        self.lose_revisions()?;
        self.applied = last;
        self.restart(|metadata| (metadata.applied, metadata.authors) = (last, None))
    }

    fn lose_revisions(&mut self) -> Result<(), StoreError> {
        match self.salvage.lose_revisions(&self.store) {
            true => self.restart(|metadata| metadata.revision.0 += SHORTEST_LEAP),
            false => Ok(()),
        }
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        let configuration = StoredConfiguration {
            id: place(1, 1),
            payload: self.members.encode_at(self.store.cluster_version()),
        };
        let files = StateFiles {
            base: self.target.base,
            history: &self.history,
            store: self.target.store,
        };
        flush_now(&mut self.store, &files, vec![configuration])
    }

    /// Flushes, and continues with a changed checkpoint and without history.
    fn restart(&mut self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), StoreError> {
        self.flush()?;
        let mut metadata = checkpoint_in(&self.target.base.view()?)?.expect("a flush writes its metadata");
        change(&mut metadata);
        (self.store, self.history) = open(self.target, &metadata)?;
        Ok(())
    }
}
