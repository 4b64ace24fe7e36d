//! Lock with one holder at a time.

use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::Shape;

use super::place::Place;
use super::queue::{Queue, token_of};
use super::token::FencingToken;
use crate::client::Client;
use crate::error::Error;

/// Lock that one client at a time can hold. Waiting clients get it in the order of their
/// requests; see [`Client::lock`].
#[derive(Clone, Debug)]
pub struct Lock(Queue);

impl Client {
    /// Returns the lock with this name. Its keys are `NAME/` followed by the id of a lease. This call sends
    /// nothing to the cluster.
    ///
    /// ```
    /// use raftkv_client::{Client, Operation, Transaction};
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    /// # let client = example.client();
    /// let guard = client.lock("lock/report").acquire().await?;
    /// // The cluster checks the token when it applies the write. If the lock was lost,
    /// // the result is `Error::NotHeld` and nothing is changed.
    /// let write = Transaction::new()
    ///     .guarded_by(guard.token())
    ///     .then([Operation::put("report", "done")]);
    /// client.transact(write).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, name: impl AsRef<[u8]>) -> Lock {
        Lock(Queue::new(self, name.as_ref(), NonZeroUsize::MIN))
    }
}

impl Lock {
    /// Sets the time until the lock is released if its holder crashes or can not reach the cluster. Default:
    /// 10 s. The holder renews its lease three times in that time.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Lock {
        Lock(self.0.with_ttl(ttl))
    }

    /// Sets a description of the holder, such as its host and process, for others who inspect the lock.
    #[must_use]
    pub fn owner(self, owner: impl Into<Bytes>) -> Lock {
        Lock(self.0.with_value(owner.into()))
    }

    /// Waits for the lock without a time limit. Clients get it in the order of their requests. The wait
    /// continues across failures of nodes. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// If the cluster can not be reached, or the position in the queue is lost ([`Error::NotHeld`]) because
    /// the lease was revoked or could not be renewed in time.
    pub async fn acquire(&self) -> Result<LockGuard, Error> {
        self.0.acquire().await.map(LockGuard)
    }

    /// Waits for the lock at most this long.
    ///
    /// # Errors
    /// [`Error::NotAcquired`] if the time has passed; else the same as [`Lock::acquire`].
    pub async fn acquire_within(&self, patience: Duration) -> Result<LockGuard, Error> {
        self.0.acquire_within(patience).await.map(LockGuard)
    }

    /// Waits for the lock until `given_up` completes; then it leaves the queue and returns `None`. Use it in
    /// programs that can be asked to stop: if a program only drops [`Lock::acquire`] and exits, its key may
    /// stay in the queue until the lease expires.
    ///
    /// # Errors
    /// The same as [`Lock::acquire`].
    pub async fn acquire_unless(
        &self,
        given_up: impl Future<Output = ()>,
    ) -> Result<Option<LockGuard>, Error> {
        Ok(self.0.acquire_unless(given_up).await?.map(LockGuard))
    }

    /// Waits for the lock at most this long, but returns `None` like [`Lock::acquire_unless`] if `given_up` completes first.
    ///
    /// # Errors
    /// The same as [`Lock::acquire_within`].
    pub async fn acquire_within_unless(
        &self,
        patience: Duration,
        given_up: impl Future<Output = ()>,
    ) -> Result<Option<LockGuard>, Error> {
        Ok(self
            .0
            .acquire_within_unless(patience, given_up)
            .await?
            .map(LockGuard))
    }

    /// Takes the lock if no other client holds it or waits for it; else returns `None`.
    ///
    /// # Errors
    /// The same as [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>, Error> {
        Ok(self.0.try_acquire().await?.map(LockGuard))
    }

    /// Returns the fencing token and the description of the current holder, or `None` if the lock is free.
    ///
    /// # Errors
    /// The same as any read.
    pub async fn holder(&self) -> Result<Option<(FencingToken, Bytes)>, Error> {
        let (all, _) = self.0.list(Shape::Records).await?;
        let first = all.into_iter().next();
        Ok(first.map(|kv| (token_of(&kv), kv.record.value)))
    }
}

/// Held lock. Dropping it releases the lock in the background, for which the runtime must keep running;
/// otherwise the lease expires.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct LockGuard(Place);

impl LockGuard {
    /// Returns the fencing token, to guard writes with [`crate::Transaction::guarded_by`].
    #[must_use]
    pub fn token(&self) -> &FencingToken {
        self.0.token()
    }

    /// Reports whether the lock is known to be held at this moment. The answer relies on this machine's
    /// clock, and becomes false before the cluster can give the lock to another client. A write may arrive
    /// later than it was sent, so writes that need mutual exclusion must be guarded with the token.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Waits until the lock is no longer known to be held, because it could not be renewed in time or its
    /// lease was revoked.
    pub async fn lost(&self) {
        self.0.lost_within(Duration::ZERO).await;
    }

    /// Waits until the lock may be lost within `margin`, which leaves that time to stop the protected work.
    /// With a margin above half of the time to live, this can happen in normal operation.
    pub async fn lost_within(&self, margin: Duration) {
        self.0.lost_within(margin).await;
    }

    /// Releases the lock. When this call returns, the lock is no longer held.
    ///
    /// # Errors
    /// If the cluster can not be reached. Further attempts run in the background until the lease expires.
    pub async fn release(self) -> Result<(), Error> {
        self.0.leave().await
    }
}
