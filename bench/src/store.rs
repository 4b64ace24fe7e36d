//! State machine in memory: `apply` and `look`, without flushes and history.

use std::hint::black_box;

use bytes::Bytes;
use raftkv_raft::{Entry, EntryId, EntryKind, Index, Stamp, Term};
use raftkv_store::{Looked, Store, StoreConfig};

use crate::Operation;
use crate::commands::{KEYS, key, put, scattered};

/// Number of different prepared commands: more than fit in a processor cache.
const COMMANDS: u64 = 4096;

/// Number of applied entries between two transfers of events.
const BATCH: u64 = 64;

/// Measures an overwrite of one of 100,000 keys, far from the previous one.
#[must_use]
pub fn apply() -> Operation {
    let mut filled = Filled::new();
    let commands: Vec<Bytes> = (0..COMMANDS)
        .map(|n| put(scattered(n)).encoded().clone())
        .collect();
    let mut commands = commands.into_iter().cycle();
    Box::new(move || {
        let payload = commands.next().expect("the cycle is endless");
        filled.apply(payload);
    })
}

/// Measures a read of one of 100,000 keys, far from the previous one.
#[must_use]
pub fn get() -> Operation {
    let filled = Filled::new();
    let keys: Vec<Bytes> = (0..COMMANDS).map(|n| key(scattered(n))).collect();
    let mut keys = keys.into_iter().cycle();
    Box::new(move || {
        let key = keys.next().expect("the cycle is endless");
        let looked = black_box(filled.store.look(&key));
        assert!(matches!(looked, Looked::Found(_)), "every key was written");
    })
}

struct Filled {
    store: Store,
    next: Index,
}

impl Filled {
    fn new() -> Filled {
        let mut filled = Filled {
            store: Store::new(Index::FIRST, StoreConfig::default()),
            next: Index::FIRST,
        };
        for number in 0..KEYS {
            filled.apply(put(number).encoded().clone());
        }
        filled
    }

    fn apply(&mut self, payload: Bytes) {
        let index = self.next;
        self.next = index.next();
        let entry = Entry {
            id: EntryId { term: Term(1), index },
            kind: EntryKind::Command,
            stamp: Stamp::default(),
            payload,
            configuration: None,
        };
        black_box(self.store.apply(&entry));
        // A node passes the events to history after each batch.
        if index.get().is_multiple_of(BATCH) {
            black_box(self.store.take_events());
        }
    }
}
