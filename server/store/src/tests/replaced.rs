//! Previous records for watches: their content, and the reads that they take.

use std::collections::BTreeMap;

use raftkv_log::disk::SimulatedDisk;
use raftkv_protocol::{
    CheckedCommand, Command, Condition, KeySpan, Keys, LeaseId, Lifetime, Limits, Op, Previous, Record,
    Revision, Txn, WatchEvent, WatchRequest,
};
use raftkv_raft::{EntryKind, Time};

use super::rig::{Applier, delete, put};
use crate::base::{Base, TwinBase};
use crate::watch::{Begin, ConnectionId, Effect, Hub, HubSettings, Output, Reader, Start, WatchId};
use crate::{Applied, BaseRecords};

/// A store with a hub.
struct Watched {
    a: Applier,
    hub: Hub,
    reader: Reader<SimulatedDisk, TwinBase>,
    out: Output,
    received: BTreeMap<WatchId, Vec<WatchEvent>>,
    /// Operations of the hub on the files of history.
    reads: u64,
}

impl Watched {
    /// Flushed records do not stay in memory.
    fn new(settings: HubSettings) -> Watched {
        let mut a = Applier::with_memtables(0);
        a.raise_version();
        a.store.keep_replaced(true);
        Watched {
            reader: Reader::new(a.history().clone(), a.base().clone()),
            a,
            hub: Hub::new(settings),
            out: Output::new(),
            received: BTreeMap::new(),
            reads: 0,
        }
    }

    fn watch(&mut self, prefix: &str, from: Option<u64>) -> WatchId {
        let head = self.a.store.revision();
        let begin = Begin {
            request: WatchRequest {
                previous: Previous::Wanted,
                credit_bytes: u32::MAX,
                ..WatchRequest::new(KeySpan::prefix(prefix.as_bytes()))
            },
            start: Start::From(Revision(from.unwrap_or(head.0 + 1))),
            head,
            connection: ConnectionId(self.hub.len() as u64),
        };
        let id = self.hub.begin(Time(0), &begin, &mut self.out);
        self.receive();
        id
    }

    /// Applies a command. The hub gets its events when they have left the memory of history.
    fn apply(&mut self, command: &Command<'_>) {
        let command = CheckedCommand::new(command, &Limits::default()).unwrap();
        let entry = self.a.entry(EntryKind::Command, 0, command.encoded().clone());
        while self.a.store.apply(&entry) == Applied::Waits {
            let missing = self.a.store.missing([&entry].into_iter());
            let keys = Vec::from_iter(missing.keys);
            let found = BaseRecords::read(&self.a.base().view().unwrap(), &keys, missing.ranges).unwrap();
            self.a.store.gathered(entry.id.index, found);
        }
        let Some(mut events) = self.a.store.take_events() else {
            return;
        };
        let block = events.split_for_watches();
        self.a.history().push(events);
        self.a.history().write_pending().unwrap();
        let before = self.a.disk().operations();
        let applied = self
            .hub
            .block_applied(Time(0), block, &self.reader, &mut self.out);
        applied.unwrap();
        self.reads += self.a.disk().operations() - before;
        self.receive();
    }

    /// Writes a key in the way of Kubernetes.
    fn update(&mut self, key: &str, value: &[u8]) {
        let current = self.a.get(key.as_bytes()).map(|record| record.mod_revision);
        let condition = current.map_or(Condition::Absent, Condition::ModRevision);
        self.apply(&put(key.as_bytes(), value, condition, None));
    }

    fn flush(&mut self) {
        self.a.freeze();
        self.a.flush_memtable();
    }

    fn step(&mut self) -> bool {
        let before = self.a.disk().operations();
        let has_worked = self.hub.catch_up(Time(0), &self.reader, &mut self.out).unwrap();
        self.reads += self.a.disk().operations() - before;
        self.receive();
        has_worked
    }

    fn receive(&mut self) {
        for effect in std::mem::take(&mut self.out) {
            let Effect::Send { to, part, charged } = effect else {
                panic!("{effect:?}");
            };
            for id in to {
                self.received.entry(id).or_default().extend(part.events.clone());
                self.hub
                    .written(ConnectionId(id.0 & u64::from(u32::MAX)), charged);
            }
        }
    }
}

fn previous_of(event: &WatchEvent) -> Option<&Record> {
    let (WatchEvent::Put { previous, .. } | WatchEvent::Delete { previous, .. }) = event;
    previous.as_ref()
}

fn txn(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Txn(Txn {
        then,
        ..Txn::default()
    })
}

fn put_op(key: &str, lifetime: Lifetime) -> Op<'_> {
    Op::Put {
        key: key.as_bytes(),
        value: key.as_bytes(),
        lifetime,
        previous: Previous::Unwanted,
    }
}

#[test]
fn previous_records_are_the_same_from_memory_and_from_disk() {
    const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
    for seed in 0..30 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut w = Watched::new(HubSettings {
            max_reads: rng.usize(1..4),
            window_revisions: rng.u64(1..40),
            ..HubSettings::default()
        });
        let mut watches = vec![w.watch("", None)];
        let state = |w: &Watched| BTreeMap::from(KEYS.map(|key| (key.as_bytes(), w.a.get(key.as_bytes()))));
        let mut states = BTreeMap::from([(1, state(&w))]);
        for _ in 0..150 {
            let (key, value) = (KEYS[rng.usize(..KEYS.len())], [rng.u8(..); 4]);
            let all = Op::Delete {
                keys: Keys::Range { from: b"a", to: None },
                previous: Previous::Unwanted,
            };
            match rng.u8(..20) {
                0..5 => w.apply(&put(key.as_bytes(), &value, Condition::Always, None)),
                5..8 => w.update(key, &value),
                8 => w.apply(&delete(key.as_bytes(), Condition::Always)),
                9 => w.apply(&txn(vec![all])),
                10 => w.apply(&txn(KEYS.map(|key| put_op(key, Lifetime::Unlimited)).into())),
                11 => w.a.freeze(),
                12 | 13 => w.a.flush_memtable(),
                14 => w.a.store.keep_replaced(rng.bool()),
                15 => w.reader.forget_recent(),
                16 => watches.push(w.watch("", Some(2))),
                _ => drop(w.step()),
            }
            states.insert(w.a.store.revision().0, state(&w));
        }
        while w.step() {}
        let changes = states
            .values()
            .zip(states.values().skip(1))
            .flat_map(|(old, new)| {
                let changed = old.values().zip(new.values()).filter(|(old, new)| old != new);
                changed.map(|(old, new)| (old.as_ref(), new.as_ref()))
            });
        let expected: Vec<_> = changes.collect();
        for id in watches {
            let received = w.received[&id].iter().map(|event| match event {
                WatchEvent::Put { kv, .. } => (previous_of(event), Some(&kv.record)),
                WatchEvent::Delete { .. } => (previous_of(event), None),
            });
            assert_eq!(received.collect::<Vec<_>>(), expected, "seed {seed}, {id:?}");
        }
    }
}

#[test]
fn live_and_recent_events_need_no_read() {
    let mut w = Watched::new(HubSettings::default());
    let keys: Vec<_> = (0..50).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| w.update(key, b"0"));
    w.flush();
    // A read of the LSM store would find nothing.
    w.reader = Reader::new(w.a.history().clone(), TwinBase::new());
    let (from, live) = (w.a.store.revision().0 + 1, w.watch("k", None));
    for key in &keys {
        w.update(key, b"1");
        w.apply(&put(key.as_bytes(), b"2", Condition::Always, None));
        w.apply(&delete(key.as_bytes(), Condition::Always));
    }
    let late = w.watch("k", Some(from));
    while w.step() {}
    for id in [live, late] {
        let previous = w.received[&id]
            .iter()
            .map(|event| previous_of(event).unwrap().value[0]);
        assert_eq!(previous.collect::<Vec<_>>(), b"012".repeat(50));
    }
    assert_eq!(w.reads, 0);
}

#[test]
fn blind_puts_of_a_cold_key_read_only_at_first() {
    let mut w = Watched::new(HubSettings::default());
    w.update("k", b"v");
    w.flush();
    let id = w.watch("k", None);
    let write = |w: &mut Watched| w.apply(&put(b"k", b"v", Condition::Always, None));
    (0..2).for_each(|_| write(&mut w));
    w.reads = 0;
    (0..50).for_each(|_| write(&mut w));
    let versions = w.received[&id]
        .iter()
        .map(|event| previous_of(event).unwrap().version);
    assert_eq!(
        (versions.collect::<Vec<_>>(), w.reads),
        (Vec::from_iter(1..=52), 0)
    );
}

#[test]
fn a_previous_record_is_right_after_the_history_of_its_memtable_has_ended() {
    let mut w = Watched::new(HubSettings::default());
    let write = |w: &mut Watched| w.apply(&put(b"k", b"v", Condition::Always, None));
    w.update("k", b"v");
    w.flush();
    let other = w.watch("other", None);
    write(&mut w);
    w.a.freeze();
    w.update("unwatched", b"v");
    let expected = w.a.get(b"k");
    write(&mut w);
    let revision = w.a.store.revision();
    w.a.flush_memtable();
    w.flush();
    w.a.history().trim(revision).unwrap();
    let id = w.watch("k", Some(revision.0));
    while w.step() {}
    assert_eq!(previous_of(&w.received[&id][0]), expected.as_ref());
    assert!(w.received[&other].is_empty());
}

#[test]
fn catching_up_reads_each_previous_record_once() {
    const KEYS: u64 = 600;
    let mut w = Watched::new(HubSettings::default());
    for _ in 0..2 {
        for number in 0..KEYS {
            w.update(&format!("k{number}"), &[7; 4000]);
            if number % 100 == 99 {
                w.flush();
            }
        }
    }
    w.reader.forget_recent();
    let id = w.watch("k", Some(KEYS + 2));
    while w.step() {}
    assert_eq!(
        w.received[&id].iter().filter_map(previous_of).count() as u64,
        KEYS
    );
    // A page of the index, and the before-image in two pieces. The events take one read for 16 of them.
    assert!(
        (KEYS..3 * KEYS + KEYS / 8).contains(&w.reads),
        "{} reads",
        w.reads
    );
}

#[test]
fn the_end_of_a_large_lease_delays_only_the_watch_that_reads_its_records() {
    let (id, ttl_ms) = (LeaseId(7), 1000);
    let mut w = Watched::new(HubSettings {
        max_reads: 10,
        ..HubSettings::default()
    });
    w.apply(&Command::GrantLease { id: Some(id), ttl_ms });
    let keys: Vec<_> = (0..100).map(|number| format!("k{number:03}")).collect();
    w.apply(&txn(keys
        .iter()
        .map(|key| put_op(key, Lifetime::Lease(id)))
        .collect()));
    w.flush();
    let (leased, other) = (w.watch("k", None), w.watch("other", None));
    w.apply(&Command::RevokeLease { id });
    let mut steps = 0;
    while w.received[&leased].is_empty() {
        w.update("other", b"v");
        steps += 1;
        assert_eq!(w.received[&other].len(), steps);
        assert!(w.step());
    }
    assert_eq!(steps, 10);
    let previous = w.received[&leased]
        .iter()
        .map(|event| &previous_of(event).unwrap().value);
    assert!(previous.eq(&keys));
}
