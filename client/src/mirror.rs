//! Mirrors: local copies of a range of keys that follow a watch.

mod bounds;
mod follower;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Record, Revision};
use tokio::sync::watch;

use crate::client::Client;
use crate::error::Error;
pub use bounds::OutOfRange;
use follower::{Follower, State};

/// Copy of a range of keys in memory; see [`Client::mirror`]. Clones share the copy and its task, which ends
/// with the last of them. The task belongs to the runtime in which the mirror was created.
#[derive(Clone, Debug)]
pub struct Mirror {
    state: watch::Receiver<State>,
    /// Number of updates at the last return of [`Mirror::changed`].
    seen_updates: u64,
}

/// The keys of a [`Mirror`] at one revision. A view never changes and never contains a part of a transaction.
///
/// Taking a view copies nothing. If it is still held at the next change, the mirror copies its index, but not
/// the keys and values. Hold views of large mirrors only briefly.
#[derive(Clone, Debug)]
pub struct MirrorView {
    records: Arc<BTreeMap<Bytes, Record>>,
    revision: Revision,
    span: KeySpan,
}

impl Client {
    /// Reads all keys that begin with `prefix` into memory, and keeps them up to date in the background.
    ///
    /// The mirror lags the cluster slightly, and keeps its last state while no node can be reached. If it has
    /// missed changes that are no longer in history, or the cluster was restored, it reads all keys again. The
    /// [front page](crate#live-configuration) has examples.
    ///
    /// # Errors
    /// If the client may not read the keys, or the first reading makes no progress for the client's time-out.
    pub async fn mirror(&self, prefix: impl AsRef<[u8]>) -> Result<Mirror, Error> {
        self.mirror_range(KeySpan::prefix(prefix.as_ref())).await
    }

    /// Like [`Client::mirror`], for any range of keys.
    ///
    /// # Errors
    /// The same as [`Client::mirror`].
    pub async fn mirror_range(&self, span: KeySpan) -> Result<Mirror, Error> {
        let (follower, state) = Follower::start(self.clone(), span).await?;
        tokio::spawn(follower.run());
        Ok(Mirror {
            state,
            seen_updates: 0,
        })
    }
}

impl Mirror {
    /// Returns the current state, without a request. While no node can be reached, that is the last known
    /// state, and [`Mirror::age`] grows.
    ///
    /// # Errors
    /// While the cluster refuses the mirror, for example because the client has lost its permission. The mirror
    /// keeps trying, and recovers when the permission is back. [`Error::Closed`] if its runtime has ended.
    pub fn current(&self) -> Result<MirrorView, Error> {
        self.state.has_changed().map_err(|_| Error::Closed)?;
        Ok(self.state.borrow().checked()?.view)
    }

    /// Waits until keys have changed since the last call, or since the mirror was created, and returns the
    /// current state. A slow caller skips states. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The same as [`Mirror::current`].
    pub async fn changed(&mut self) -> Result<MirrorView, Error> {
        let state = self.wait_for(|state| state.updates > self.seen_updates).await?;
        self.seen_updates = state.updates;
        Ok(state.view)
    }

    /// Waits until the mirror contains a revision, such as that of the program's own write. This can take three
    /// seconds if the revision changed no key of the mirror. The wait has no time-out.
    ///
    /// # Errors
    /// The same as [`Mirror::current`].
    pub async fn reached(&self, revision: Revision) -> Result<MirrorView, Error> {
        Ok(self.wait_for(|state| state.view.revision >= revision).await?.view)
    }

    /// Returns the time at which a node last updated or confirmed the state. A connected node does so at least
    /// every three seconds.
    #[must_use]
    pub fn last_contact(&self) -> Instant {
        self.state.borrow().last_contact.instant()
    }

    /// Returns the time since [`Mirror::last_contact`], including any time during which the machine was suspended.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.state.borrow().last_contact.age()
    }

    async fn wait_for(&self, is_wanted: impl Fn(&State) -> bool) -> Result<State, Error> {
        let mut state = self.state.clone();
        let state = state.wait_for(|state| is_wanted(state) || state.refusal.is_some());
        state.await.map_err(|_| Error::Closed)?.checked()
    }
}

impl MirrorView {
    /// Returns the revision of the store that this view shows.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the record of a key, or `None` if it does not exist. The key includes the prefix.
    ///
    /// # Errors
    /// If the key is outside of the mirror's range.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&Record>, OutOfRange> {
        bounds::check(&self.span, key.as_ref())?;
        Ok(self.records.get(key.as_ref()))
    }

    /// Returns all records, ordered by key.
    #[must_use]
    pub fn records(&self) -> &BTreeMap<Bytes, Record> {
        &self.records
    }
}
