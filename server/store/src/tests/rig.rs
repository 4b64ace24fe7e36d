//! Test rig: a store with an in-memory LSM store and a history on a simulated disk. Each operation of a
//! replica is one call.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::disk::{SimulatedDisk, SimulatedFile};
use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Answer, CheckedCommand, ClusterId, ClusterVersion, Command, Condition, Limits, Record, Revision,
};
use raftkv_raft::{Entry, EntryId, EntryKind, Index, Stamp, Term};
use raftkv_store::base::{Base, TwinBase};
use raftkv_store::history::History;
use raftkv_store::snapshot::Source;
use raftkv_store::{
    Applied, BaseRecords, ImmutableMemtable, Looked, MemtableNumber, Outcome, State, Store, StoreConfig,
    StoreNumber, StoredConfiguration, checkpoint_in, flush_memtable, tables_in,
};

/// Applies commands one after the other, at log times in milliseconds.
pub(crate) struct Applier<B: Base = TwinBase> {
    pub(crate) store: Store,
    config: StoreConfig,
    next: Index,
    base: B,
    disk: SimulatedDisk,
    history: History<SimulatedDisk>,
    immutable: VecDeque<Arc<ImmutableMemtable>>,
    /// All applied entries; represents the log.
    log: Vec<Entry>,
}

impl Applier {
    /// Creates a store that keeps everything in memory.
    pub(crate) fn new() -> Applier {
        Applier::with_memtables(1 << 30)
    }

    /// Creates a store that drops flushed memtables above this memory use.
    pub(crate) fn with_memtables(memtables_bytes: u64) -> Applier {
        Applier::over(TwinBase::new(), memtables_bytes)
    }
}

impl<B: Base> Applier<B> {
    /// Like [`Applier::with_memtables`], with another empty LSM store.
    pub(crate) fn over(base: B, memtables_bytes: u64) -> Applier<B> {
        let config = StoreConfig {
            memtables_bytes,
            cache_bytes: memtables_bytes.min(1 << 20),
        };
        let disk = SimulatedDisk::new(1);
        Applier {
            store: Store::new(Index::FIRST, config),
            config,
            next: Index::FIRST,
            base,
            history: open_history(&disk, None, Revision(1)),
            disk,
            immutable: VecDeque::new(),
            log: Vec::new(),
        }
    }

    pub(crate) fn entry(&mut self, kind: EntryKind, log_time_ms: u64, payload: Bytes) -> Entry {
        let index = self.next;
        self.next = index.next();
        Entry {
            id: EntryId { term: Term(1), index },
            kind,
            stamp: Stamp {
                log_time_us: log_time_ms * 1000,
                ..Stamp::default()
            },
            payload,
            configuration: None,
        }
    }

    /// Executes a command that must succeed.
    pub(crate) fn apply(&mut self, log_time_ms: u64, command: &Command<'_>) -> Option<Answer> {
        let outcome = self.execute(log_time_ms, command);
        outcome.map(|outcome| outcome.expect("not refused"))
    }

    pub(crate) fn execute(&mut self, log_time_ms: u64, command: &Command<'_>) -> Option<Outcome> {
        let encoded = match command {
            Command::Tick => CheckedCommand::tick(),
            Command::KeepHistoryFrom { oldest } => CheckedCommand::keep_history_from(*oldest),
            Command::Scrub {
                from,
                max_keys,
                max_bytes,
            } => CheckedCommand::scrub(from, *max_keys, *max_bytes),
            _ => CheckedCommand::new(command, &Limits::default()).unwrap(),
        };
        self.apply_checked(log_time_ms, &encoded)
    }

    pub(crate) fn apply_checked(&mut self, log_time_ms: u64, command: &CheckedCommand) -> Option<Outcome> {
        let mut entry = self.entry(EntryKind::Command, log_time_ms, command.encoded().clone());
        if let Some(once) = command.once() {
            entry.stamp.session = once.session.0;
            entry.stamp.sequence = once.sequence;
            entry.stamp.first_unacknowledged = once.first_unacknowledged;
        }
        self.log.push(entry.clone());
        self.apply_first(&[entry])
    }

    /// Applies the first waiting entry. Repeats lookups until all its records are available; each lookup also
    /// preloads records for the later entries.
    pub(crate) fn apply_first(&mut self, waiting: &[Entry]) -> Option<Outcome> {
        let entry = &waiting[0];
        self.store.prefetch(waiting.iter());
        for _ in 0..100 {
            let hash = self.store.state_hash();
            match self.store.apply(entry) {
                Applied::Done(outcome) => {
                    if let Some(events) = self.store.take_events() {
                        self.history.push(events);
                    }
                    return outcome;
                }
                Applied::Waits => {
                    assert!(
                        self.store.state_hash() == hash || self.store.is_within_entry(),
                        "an entry that waits changes nothing"
                    );
                    let missing = self.store.missing(waiting.iter());
                    assert!(!missing.is_empty(), "a waiting entry lacks a record or a range");
                    let keys: Vec<Bytes> = missing.keys.into_iter().collect();
                    let found = BaseRecords::read(&self.base.view().unwrap(), &keys, missing.ranges).unwrap();
                    self.store
                        .gathered(missing.through.expect("an entry waits"), found);
                }
            }
        }
        panic!("{entry:?} waits for ever")
    }

    pub(crate) fn put(&mut self, log_time_ms: u64, key: &str, ttl_ms: Option<u64>) -> Option<Answer> {
        self.apply(
            log_time_ms,
            &put(key.as_bytes(), b"value", Condition::Always, ttl_ms),
        )
    }

    /// Applies an entry that raises the cluster version to the highest one.
    pub(crate) fn raise_version(&mut self) {
        self.raise_to(ClusterVersion::HIGHEST);
    }

    pub(crate) fn raise_to(&mut self, version: ClusterVersion) {
        let payload = Membership::of(ClusterId(1), Vec::new()).encode_at(version);
        let entry = self.entry(EntryKind::Configuration, 0, payload);
        self.log.push(entry.clone());
        self.apply_first(&[entry]);
    }

    pub(crate) fn freeze(&mut self) {
        if self.store.applied().is_some() && !self.log.is_empty() {
            let latest = self
                .log
                .iter()
                .rfind(|entry| entry.kind == EntryKind::Configuration)
                .map(|entry| StoredConfiguration {
                    id: entry.id,
                    payload: entry.payload.clone(),
                });
            let immutable = self.store.freeze(latest.into_iter().collect(), None);
            self.immutable.push_back(immutable);
        }
    }

    pub(crate) fn flush_memtable(&mut self) {
        self.flush_with_images(None);
    }

    /// Flushes the oldest immutable memtable, with this much space for before-images.
    pub(crate) fn flush_with_images(&mut self, max_image_bytes: Option<u64>) {
        let Some(immutable) = self.immutable.pop_front() else {
            return;
        };
        self.history.seal(immutable.number()).unwrap();
        let images = self
            .history
            .image_writer(immutable.number(), max_image_bytes)
            .unwrap();
        flush_memtable(&immutable, &self.base, images, &mut |_| {}).unwrap();
        self.store.flushed_up_to(immutable.number());
        self.store.release();
    }

    pub(crate) fn look_up(&mut self, key: &[u8]) {
        if self.store.look(key) == Looked::Unknown {
            let asked = [Bytes::copy_from_slice(key)];
            let found = BaseRecords::read(&self.base.view().unwrap(), &asked, None).unwrap();
            let expected = self.get(key);
            let records = self.store.looked_up(found).expect("no flush in between");
            assert_eq!(records, [(Bytes::copy_from_slice(key), expected)]);
        }
    }

    /// Restarts from the LSM store and history, and replays the rest of the log.
    pub(crate) fn restart(&mut self) {
        let view = self.base.view().unwrap();
        let checkpoint = checkpoint_in(&view).unwrap();
        self.immutable.clear();
        self.history = match &checkpoint {
            None => open_history(&self.disk, None, Revision(1)),
            Some(checkpoint) => open_history(&self.disk, Some(checkpoint.memtable), checkpoint.oldest_kept),
        };
        let (store, from) = match checkpoint {
            None => (Store::new(Index::FIRST, self.config), Index::FIRST),
            Some(checkpoint) => {
                let tables = tables_in(&view).unwrap();
                let from = checkpoint.applied.index.next();
                (Store::over_base(&checkpoint, tables, self.config), from)
            }
        };
        self.store = store;
        let log = self.log.clone();
        let after = log.partition_point(|entry| entry.id.index < from);
        for at in after..log.len() {
            self.apply_first(&log[at..]);
        }
    }

    /// The snapshot that this node would send to another one.
    pub(crate) fn source(&self) -> Source<B::View, SimulatedFile> {
        let source = Source::open(&self.base, &self.history).unwrap();
        source.expect("a memtable was flushed")
    }

    pub(crate) fn last_entry(&self) -> &Entry {
        self.log.last().expect("an entry was applied")
    }

    pub(crate) fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    pub(crate) fn base(&self) -> &B {
        &self.base
    }

    pub(crate) fn history(&self) -> &History<SimulatedDisk> {
        &self.history
    }

    /// Takes a snapshot view of the current state.
    pub(crate) fn hold(&self) -> State<B::View> {
        let memory = self.store.pin().over(self.base.view().unwrap()).unwrap();
        memory.expect("no flush in between")
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Record> {
        let stored = self.hold().get(key).unwrap()?;
        Some(stored.record().expect("resolved"))
    }

    pub(crate) fn keys(&self) -> Vec<Vec<u8>> {
        let state = self.hold();
        state
            .range(&[], None)
            .map(|item| item.unwrap().0.to_vec())
            .collect()
    }
}

fn open_history(
    disk: &SimulatedDisk,
    through: Option<MemtableNumber>,
    oldest_kept: Revision,
) -> History<SimulatedDisk> {
    History::open(disk.clone(), StoreNumber::FIRST, through, oldest_kept).unwrap()
}

pub(crate) fn put<'a>(
    key: &'a [u8],
    value: &'a [u8],
    condition: Condition,
    ttl_ms: Option<u64>,
) -> Command<'a> {
    Command::Put {
        key,
        value,
        condition,
        ttl_ms,
    }
}

pub(crate) fn delete(key: &[u8], condition: Condition) -> Command<'_> {
    Command::Delete { key, condition }
}
