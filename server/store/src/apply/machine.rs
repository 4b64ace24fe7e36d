//! The store itself: applies entries in order, and keeps the numbers of the whole state.

use std::sync::Arc;

use raftkv_log::membership::cluster_version_in;
use raftkv_protocol::{ClusterVersion, Command, Revision, decode_command};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, EntryId, EntryKind, Index};

use super::chunked::ChunkedApply;
use super::lookup::Gathered;
use super::sizes::Sizes;
use crate::config::StoreConfig;
use crate::effects::{EffectsHash, kind};
use crate::history::{EventBlock, EventBuffer};
use crate::memory::cache::Cache;
use crate::memory::memtables::{ImmutableMemtable, Memtables};
use crate::reads::empty_ranges::KnownEmpty;
use crate::reads::scrub::ScrubParams;
use crate::records::authors::BatchAuthors;
use crate::records::checkpoint::{Checkpoint, StoredConfiguration};
use crate::records::record::MemtableNumber;
use crate::records::wall_clock::{WallClock, WallTime};
use crate::rules::Rules;
use crate::tables::Tables;
use crate::tables::context::Context;
use crate::tables::outcome::Outcome;

/// Result of [`Store::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The entry was applied. The outcome is `None` for entries without an answer.
    Done(Option<Outcome>),
    /// The entry needs the lookup that [`Store::missing`] returns. Nothing changed, unless
    /// [`Store::is_within_entry`].
    Waits,
}

/// An entry that is applied in part.
#[derive(Debug)]
struct Begun {
    revision_before: Revision,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    /// The command has not run yet. `left` more keys, leases or sessions may expire before it.
    Expiring { left: usize },
    /// The command has run, and its sweep or the count of a prefix remains.
    Executed(Option<Outcome>),
}

/// Size of the values deleted in the active memtable; their before-images will need as much disk space.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeletedBytes {
    bytes: u64,
    /// The last revision that deleted something, and the size of the values it deleted.
    last: (Revision, u64),
}

impl DeletedBytes {
    pub(super) fn add(&mut self, revision: Revision, bytes: u64) {
        self.bytes += bytes;
        if self.last.0 != revision {
            self.last = (revision, 0);
        }
        self.last.1 += bytes;
    }

    /// Adjusts the size after history before `revision`, the current one, was trimmed.
    pub(super) fn keep_last(&mut self, revision: Revision) {
        self.bytes = match self.last.0 == revision {
            true => self.last.1,
            false => 0,
        };
    }
}

/// Maximum log time covered by one block of events, in microseconds.
const EVENTS_SPAN_US: u64 = 100_000;

/// The key-value state machine: a pure function of the entries applied to it (R73).
#[derive(Debug)]
pub struct Store {
    pub(super) config: StoreConfig,
    /// Whether large values lower the budget of the memtables (`budget.rs`).
    pub(super) has_flexible_budget: bool,
    /// The budget of the memtables that the disk allows.
    pub(super) disk_budget_bytes: u64,
    pub(crate) rules: &'static Rules,
    pub(crate) memtables: Memtables,
    pub(super) cache: Cache,
    pub(super) gathered: Gathered,
    pub(crate) tables: Tables,
    /// Index of the next entry.
    pub(super) next: Index,
    applied: Option<EntryId>,
    begun: Option<Begun>,
    pub(super) chunked: ChunkedApply,
    pub(super) revision: Revision,
    pub(super) oldest_kept: Revision,
    /// Highest log time applied, in microseconds.
    pub(super) log_time_us: u64,
    wall_clock: WallClock,
    /// Authors of the latest batch with named clients.
    authors: Option<BatchAuthors>,
    /// Log time of the first event that was not taken yet.
    events_since_us: Option<u64>,
    pub(super) effects: EffectsHash,
    /// The hash before the last entry that has begun.
    effects_before: EffectsHash,
    names_from: u64,
    pub(super) events: EventBuffer,
    pub(super) deleted: DeletedBytes,
    /// Scrub requested by the last entry.
    pub(super) scrub: Option<ScrubParams>,
    /// Known empty ranges, which speed up scans and are not part of the state.
    pub(super) empty: KnownEmpty,
    /// The sizes of the limited prefixes that are counted. Each has a limit.
    pub(super) sizes: Sizes,
}

impl Store {
    /// Creates an empty store at revision 1 with an empty LSM store; `first` is the index of its first entry.
    /// The cluster version is 1.
    #[must_use]
    pub fn new(first: Index, config: StoreConfig) -> Store {
        Store::at_version(first, config, ClusterVersion::V1)
    }

    /// Like [`Store::new`], for a cluster that was bootstrapped at this version.
    ///
    /// # Panics
    /// If this build does not know the version.
    #[must_use]
    pub fn at_version(first: Index, config: StoreConfig, version: ClusterVersion) -> Store {
        Store {
            rules: Rules::of(version),
            memtables: Memtables::over(None),
            cache: Cache::with_capacity(config.cache_bytes),
            config,
            has_flexible_budget: false,
            disk_budget_bytes: u64::MAX,
            gathered: Gathered::default(),
            tables: Tables::default(),
            next: first,
            applied: None,
            begun: None,
            chunked: ChunkedApply::default(),
            revision: Revision(1),
            oldest_kept: Revision(1),
            log_time_us: 0,
            wall_clock: WallClock::default(),
            authors: None,
            events_since_us: None,
            effects: EffectsHash::EMPTY,
            effects_before: EffectsHash::EMPTY,
            names_from: 0,
            events: EventBuffer::default(),
            deleted: DeletedBytes::default(),
            scrub: None,
            empty: KnownEmpty::default(),
            sizes: Sizes::new(),
        }
    }

    /// Restores a store from the content of the LSM store.
    #[must_use]
    pub fn over_base(checkpoint: &Checkpoint, tables: Tables, config: StoreConfig) -> Store {
        let version = checkpoint.cluster_version();
        planted!("version_forgotten_at_restart" => let version = ClusterVersion::V1);
        Store {
            memtables: Memtables::over(Some(checkpoint.memtable)),
            tables,
            applied: Some(checkpoint.applied),
            revision: checkpoint.revision,
            oldest_kept: checkpoint.oldest_kept,
            log_time_us: checkpoint.log_time_us,
            wall_clock: WallClock::restored(&checkpoint.wall_times),
            authors: checkpoint.authors.clone(),
            effects: EffectsHash::restored(checkpoint.effects),
            names_from: checkpoint.names_from,
            ..Store::at_version(checkpoint.applied.index.next(), config, version)
        }
    }

    /// Unique number for ids created by the entry at `index`. No other entry uses it, not even one that was
    /// lost in a recovery.
    pub(super) fn fresh_name(&self, index: Index) -> u64 {
        self.names_from + index.get()
    }

    /// The tables, and what their commands need of the rest of the store.
    pub(super) fn tables_in_context(&mut self) -> (&mut Tables, Context<'_>) {
        let context = Context {
            rules: self.rules,
            log_time_us: self.log_time_us,
            wall_clock: &self.wall_clock,
            is_on_hold: self.hold().is_some(),
            effects: &mut self.effects,
        };
        (&mut self.tables, context)
    }

    /// Applies the next entry, or returns that it has to wait.
    ///
    /// # Panics
    /// If `entry` is not the next one, or if its command cannot be decoded. Commands are checked before they
    /// are proposed, so continuing would let this replica diverge from the others.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        let id = entry.id;
        assert_eq!(
            id.index, self.next,
            "entries are applied in order, each exactly once"
        );
        if self.chunked.is_running() || self.lacks_sizes() {
            return Applied::Waits;
        }
        let command = match entry.kind {
            EntryKind::Noop | EntryKind::Configuration => None,
            EntryKind::Command => Some(decoded(entry)),
        };
        let Some(outcome) = self.advance(entry, command.as_ref()) else {
            mark("entry waits for a lookup");
            return Applied::Waits;
        };
        self.next = id.index.next();
        self.applied = Some(id);
        match (entry.kind, command) {
            (EntryKind::Noop, _) => self.authors = BatchAuthors::announced_by(entry),
            (EntryKind::Configuration, _) => self.follow_version(cluster_version_in(&entry.payload)),
            (_, Some(Command::Authors { names, entries })) => {
                self.authors = Some(BatchAuthors::after(id, names, entries))
            }
            (EntryKind::Command, _) => {}
        }
        self.gathered.passed(id.index);
        if self.events_since_us.is_none() && !self.events.is_empty() {
            self.events_since_us = Some(self.log_time_us);
        }
        Applied::Done(outcome)
    }

    /// Runs the expiry and the command of an entry as far as possible. Returns the outcome once both are
    /// complete.
    fn advance(&mut self, entry: &Entry, command: Option<&Command<'_>>) -> Option<Option<Outcome>> {
        if let Some(Progress::Executed(outcome)) = self.begun.as_mut().map(|begun| &mut begun.progress) {
            let outcome = outcome.take();
            self.begun = None;
            self.events.set_author("", self.rules);
            return Some(outcome);
        }
        let is_ready = command.is_none_or(|command| self.is_ready(entry.id.index, command));
        let (revision_before, mut left) = match self.begun.take() {
            Some(Begun {
                revision_before,
                progress: Progress::Expiring { left },
            }) => (revision_before, left),
            _ => {
                let may_begin = is_ready || self.expires_before_ranges(entry);
                if !may_begin || !self.is_expiry_ready(self.log_time_of(entry)) {
                    return None;
                }
                self.begin(entry);
                (self.revision, self.rules.expiries_per_entry)
            }
        };
        self.expire_due(&mut left);
        let progress = if self.chunked.is_running() || !is_ready {
            Progress::Expiring { left }
        } else {
            let outcome = command.and_then(|command| self.execute_with_author(entry, command));
            if !self.chunked.is_running() && !self.lacks_sizes() {
                return Some(outcome);
            }
            Progress::Executed(outcome)
        };
        self.begun = Some(Begun {
            revision_before,
            progress,
        });
        None
    }

    /// Log time at which an entry is applied. A new leader's clock starts from its last applied log time, so a
    /// stamp can be older than the log time here, which never decreases (R74).
    pub(super) fn log_time_of(&self, entry: &Entry) -> u64 {
        self.log_time_us.max(entry.stamp.log_time_us)
    }

    fn begin(&mut self, entry: &Entry) {
        self.effects_before = self.effects;
        self.log_time_us = self.log_time_of(entry);
        self.wall_clock.applied(entry, self.log_time_us);
        self.effects
            .add(kind::ENTRY ^ (entry.id.index.get() << 8), self.log_time_us);
    }

    /// Returns whether an entry is applied in part. Until it is complete, records and leases must not be read,
    /// and the memtable must not be frozen.
    #[must_use]
    pub fn is_within_entry(&self) -> bool {
        self.begun.is_some()
    }

    /// Applies all later entries by the rules of this version.
    fn follow_version(&mut self, version: ClusterVersion) {
        if let Some(rules) = self.rules.raised_to(version) {
            mark("cluster version raised");
            self.rules = rules;
            self.effects.add(kind::VERSION_RAISED, version.0.into());
        }
    }

    /// The cluster version as of the last applied entry.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.rules.version
    }

    /// Name of the client that has sent the next entry, if the log has it.
    pub fn author_of(&self, entry: &Entry) -> Option<&str> {
        self.authors.as_ref()?.of(entry.id)
    }

    /// Executes the command of an entry, and records its author with its events.
    fn execute_with_author(&mut self, entry: &Entry, command: &Command<'_>) -> Option<Outcome> {
        assert!(
            self.rules.has_command(command),
            "the command of entry {} needs a higher cluster version than {}",
            entry.id,
            self.rules.version
        );
        let Some(author) = self.authors.as_ref().and_then(|authors| authors.of(entry.id)) else {
            return self.execute_entry(entry, command);
        };
        self.events.set_author(author, self.rules);
        let outcome = self.execute_entry(entry, command);
        if !self.chunked.is_running() {
            self.events.set_author("", self.rules);
        }
        outcome
    }

    /// Returns whether events must be taken before `entry` is applied. All events of a block have one log
    /// time, which historical reads by age use. After a restart one batch can contain the entries of several
    /// hours. A raise of the cluster version can precede the new leader's record of the wall-clock time, so it ends them too.
    #[must_use]
    pub fn ends_events_before(&self, entry: &Entry) -> bool {
        self.events_since_us.is_some_and(|since_us| {
            let is_far = entry.stamp.log_time_us > since_us.saturating_add(EVENTS_SPAN_US);
            is_far || entry.kind == EntryKind::Configuration || WallTime::recorded_by(entry).is_some()
        })
    }

    /// The revision: 1 for an empty store, plus 1 for each transaction that changed something. An entry
    /// counts once it is complete.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.begun
            .as_ref()
            .map_or(self.revision, |begun| begun.revision_before)
    }

    /// The oldest readable revision, agreed through the log.
    #[must_use]
    pub fn oldest_kept(&self) -> Revision {
        self.oldest_kept
    }

    /// The last applied entry; `None` if there is none.
    #[must_use]
    pub fn applied(&self) -> Option<Index> {
        self.next.previous()
    }

    /// Chained hash of the effects of all applied entries (divergence check, I7).
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        match self.is_within_entry() {
            true => self.effects_before.value(),
            false => self.effects.value(),
        }
    }

    /// Changes the hash, to simulate a defect in memory or in the program.
    #[cfg(any(test, feature = "simulation"))]
    pub fn corrupt(&mut self) {
        self.effects.add(0, 0);
    }

    /// Current log time, in microseconds. Never decreases.
    #[must_use]
    pub fn log_time_us(&self) -> u64 {
        self.log_time_us
    }

    /// Wall-clock times that leaders recorded.
    #[must_use]
    pub fn wall_clock(&self) -> &WallClock {
        &self.wall_clock
    }

    /// Returns whether any key, lease or session can expire. If so, the leader advances log time.
    #[must_use]
    pub fn has_deadlines(&self) -> bool {
        self.next_deadline_us().is_some()
    }

    /// Log time of the next possible expiry of a key, lease or session, in microseconds. Excludes idempotency
    /// keys: clients do not notice their expiry, and log time would have to advance for a day after each one.
    #[must_use]
    pub fn next_deadline_us(&self) -> Option<u64> {
        planted!("log_time_rests_while_leases_run" => return self.tables.deadlines.next_us());
        let of_leases = self.tables.leases.first_due().map(|(deadline_us, _)| deadline_us);
        let all = [
            self.tables.deadlines.next_us(),
            of_leases,
            self.tables.sessions.next_us(),
            self.auth().next_deadline_us(),
        ];
        all.into_iter().flatten().min()
    }

    /// A counter of the bytes of large events, which wraps.
    pub fn event_bytes(&self) -> usize {
        self.events.large_bytes()
    }

    /// Events recorded since the last call, for history; `None` if there are none. Must be called after each
    /// batch. The events of an entry stay here until it is complete.
    pub fn take_events(&mut self) -> Option<EventBlock> {
        self.events_since_us = None;
        let memtable = self.memtables.active().number();
        let block = match &self.begun {
            None => self.events.take(memtable, self.log_time_us),
            Some(begun) => self
                .events
                .take_through(begun.revision_before, memtable, self.log_time_us),
        };
        block.map(|block| block.at_version(self.rules))
    }

    /// Memory use of all memtables, and of the active one, in bytes. Includes the changes to leases, sessions
    /// and idempotency keys. Without them, a load that only renews leases would never trigger a flush, and
    /// the log could not be truncated.
    #[must_use]
    pub fn memtables_bytes(&self) -> (u64, u64) {
        let changed = self.tables.changed_bytes();
        let active = self.memtables.active().size_bytes();
        (self.memtables.size_bytes() + changed, active + changed)
    }

    /// Part of the memtables' memory that belongs to leases, sessions and idempotency keys, in bytes.
    #[must_use]
    pub fn table_bytes(&self) -> u64 {
        self.memtables.table_bytes() + self.tables.changed_bytes()
    }

    /// Number of active leases.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.tables.leases.count()
    }

    /// Number of active sessions.
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.tables.sessions.count()
    }

    /// Settings of the store.
    #[must_use]
    pub fn config(&self) -> &StoreConfig {
        &self.config
    }

    /// Number of the active memtable.
    #[must_use]
    pub fn memtable(&self) -> MemtableNumber {
        self.memtables.active().number()
    }

    /// Number of immutable memtables that are not flushed yet, including the one being flushed.
    #[must_use]
    pub fn pending_flushes(&self) -> usize {
        self.memtables.pending_flushes()
    }

    /// The last memtable flushed to the LSM store.
    #[must_use]
    pub fn flushed(&self) -> Option<MemtableNumber> {
        self.memtables.flushed()
    }

    /// Freezes the active memtable and starts a new one. The frozen one is flushed together with the given
    /// configuration entries.
    ///
    /// # Panics
    /// If no entry was applied yet, if one is applied in part, or if events were not taken.
    pub fn freeze(
        &mut self,
        configurations: Vec<StoredConfiguration>,
        bootstrap: Option<StoredConfiguration>,
    ) -> Arc<ImmutableMemtable> {
        assert!(
            self.events.is_empty(),
            "events are taken before a memtable is frozen"
        );
        assert!(!self.is_within_entry(), "a flush contains only whole entries");
        let applied = self.applied.expect("a memtable is frozen after an entry");
        let checkpoint = Checkpoint {
            memtable: self.memtables.active().number(),
            applied,
            revision: self.revision,
            log_time_us: self.log_time_us,
            effects: self.effects.value(),
            oldest_kept: self.oldest_kept,
            configurations,
            bootstrap,
            names_from: self.names_from,
            wall_times: self.wall_clock.records(),
            authors: self
                .authors
                .clone()
                .filter(|authors| authors.continues_after(applied)),
        };
        assert_eq!(
            checkpoint.cluster_version(),
            self.rules.version,
            "a flush stores the configuration of its state"
        );
        self.deleted = DeletedBytes::default();
        let tables = self.tables.take_changed();
        self.memtables.freeze(checkpoint, tables)
    }

    /// Size of the values deleted since the last freeze and still needed by history, in bytes.
    #[must_use]
    pub fn deleted_bytes(&self) -> u64 {
        self.deleted.bytes
    }

    /// Records that the memtable `number` was flushed.
    pub fn flushed_up_to(&mut self, number: MemtableNumber) {
        self.memtables.flushed_up_to(number);
    }
}

/// Decodes the command of an entry.
///
/// # Panics
/// If the command cannot be decoded.
pub(crate) fn decoded(entry: &Entry) -> Command<'_> {
    match decode_command(&entry.payload) {
        Ok(command) => command,
        Err(error) => panic!(
            "the command of entry {} cannot be decoded ({error}), though commands are checked before they are proposed: a \
             newer version of this program may have written it. Start that version on this data directory, or replace this \
             node",
            entry.id
        ),
    }
}
