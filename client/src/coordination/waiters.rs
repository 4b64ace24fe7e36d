//! What the waiting tasks of one client share, so that their cost grows only with their number.
//!
//! If a thousand tasks want the same lock, none can get it before the task ahead of it. So each waits for that
//! task in memory, and only the first one reads the queue and watches a key. It leaves its listing to the others.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use raftkv_protocol::{KeyValue, Revision};
use tokio::sync::watch;

use super::token::FencingToken;

/// The prefix of a queue, and its number of permits.
type Name = (Bytes, NonZeroUsize);

/// The create revision and the key of an entry, which is the order of a queue.
pub(super) type Entry = (Revision, Bytes);

/// The waiting tasks of a client, for each queue that has some.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<HashMap<Name, Shared>>);

#[derive(Debug, Default)]
struct Shared {
    /// Each channel closes when its task stops waiting.
    waiting: BTreeMap<Entry, watch::Receiver<()>>,
    /// The queue at the last listing, without the keys that are known to be gone.
    listed: BTreeSet<Entry>,
}

/// A task that waits. Dropping it wakes the next one.
#[derive(Debug)]
pub(super) struct Waiter<'a> {
    all: &'a Waiters,
    name: Name,
    entry: Entry,
    _is_waiting: watch::Sender<()>,
}

pub(super) fn entry_of(kv: &KeyValue) -> Entry {
    // A slice would keep the whole answer in memory.
    (kv.record.create_revision, Bytes::copy_from_slice(&kv.key))
}

impl Waiters {
    pub(super) fn enter(&self, name: Name, token: &FencingToken) -> Waiter<'_> {
        let (sender, receiver) = watch::channel(());
        let waiter = Waiter {
            all: self,
            name,
            entry: (token.revision(), token.key().clone()),
            _is_waiting: sender,
        };
        waiter.with(|shared| shared.waiting.insert(waiter.entry.clone(), receiver));
        waiter
    }
}

impl Waiter<'_> {
    pub(super) fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Returns the nearest task that waits ahead of this one, with a channel that closes when it stops waiting.
    pub(super) fn task_ahead(&self) -> Option<(Entry, watch::Receiver<()>)> {
        self.with(|shared| {
            let (entry, is_waiting) = shared.waiting.range(..&self.entry).next_back()?;
            Some((entry.clone(), is_waiting.clone()))
        })
    }

    /// Returns up to `count` of the keys that may still be ahead, the nearest first. Nobody joins a queue in the
    /// middle, so any listing that has this waiter's key also has those. `None` means that there is no such listing.
    pub(super) fn listed_ahead(&self, count: usize) -> Option<Vec<Entry>> {
        self.with(|shared| {
            let ahead = shared.listed.range(..&self.entry).rev().take(count);
            shared
                .listed
                .contains(&self.entry)
                .then(|| ahead.cloned().collect())
        })
    }

    pub(super) fn remember(&self, listing: &[KeyValue]) {
        let listed = listing.iter().map(entry_of).collect();
        self.with(|shared| shared.listed = listed);
    }

    pub(super) fn forget(&self, gone: &Entry) {
        self.with(|shared| shared.listed.remove(gone));
    }

    fn with<T>(&self, action: impl FnOnce(&mut Shared) -> T) -> T {
        let mut all = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = all.entry(self.name.clone()).or_default();
        let result = action(shared);
        if shared.waiting.is_empty() {
            all.remove(&self.name);
        }
        result
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.with(|shared| shared.waiting.remove(&self.entry));
    }
}
