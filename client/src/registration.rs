//! Registrations: keys that exist for as long as their program runs.
//!
//! A lease does not age while its cluster is down. So a registration, unlike a lock, never gives its lease up
//! because renewals fail: after the outage the key is still there, and the next renewal keeps it. Only a key
//! that is really gone is written again.

use std::convert::Infallible;
use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, KeySpan};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::error::Error;
use crate::into_bytes::{IntoBytes, bytes};
use crate::lease::KeepAlive;
use crate::request::Sending;
use crate::txn::{Check, Operation, Transaction};

const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// Pause after a failure to follow or to restore the key.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Client {
    /// Sets a key, and keeps it alive until the returned [`Registration`] is closed or dropped. After a crash
    /// of the program, the key expires.
    ///
    /// The key stays through an outage of the cluster. If it is deleted or expires, it is put back as soon as
    /// possible. If another client overwrites it, that value stays for as long as it exists. The client must
    /// be allowed to read and to write the key. The [front page](crate#service-discovery) has an example.
    pub fn register<K, V>(&self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Register {
        Register {
            client: self.clone(),
            key: bytes(key),
            value: bytes(value),
            ttl: DEFAULT_TTL,
        }
    }
}

/// Request for a [`Registration`]; see [`Client::register`]. It fails if the first write of the key fails.
#[derive(Clone, Debug)]
#[must_use = "a registration begins when it is awaited"]
pub struct Register {
    client: Client,
    key: Bytes,
    value: Bytes,
    ttl: Duration,
}

impl Register {
    /// Sets the time after which the key of a crashed program expires. Default: 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Register {
        self.ttl = ttl;
        self
    }

    async fn start(self) -> Result<Registration, Error> {
        let lease = self.client.hold_lease(self.ttl).await?;
        // The condition makes no difference here, but a client that may not read the key fails now.
        let overwrite = self.put_if_absent(&lease).otherwise([self.put(&lease)]);
        self.client.transact(overwrite).await?;
        let (open, closed) = oneshot::channel();
        let task = tokio::spawn(self.keep_until(closed, lease));
        Ok(Registration { open, task })
    }

    fn put(&self, lease: &KeepAlive) -> Operation {
        Operation::put(self.key.clone(), self.value.clone()).lease(lease.id())
    }

    fn put_if_absent(&self, lease: &KeepAlive) -> Transaction {
        Transaction::new()
            .when([Check::absent(&self.key)])
            .then([self.put(lease)])
    }

    async fn keep_until(
        self,
        closed: oneshot::Receiver<Infallible>,
        mut lease: KeepAlive,
    ) -> Result<(), Error> {
        tokio::select! {
            _ = closed => {}
            never = self.keep(&mut lease) => match never {},
        }
        // The key of a successor has another lease, so it stays.
        lease.revoke().await.map(drop)
    }

    async fn keep(&self, lease: &mut KeepAlive) -> Infallible {
        let mut is_failing = false;
        loop {
            let Err(error) = self.follow(lease, &mut is_failing).await;
            if !std::mem::replace(&mut is_failing, true) {
                let key = self.key.escape_ascii();
                tracing::warn!(%key, %error, "a registration cannot check or restore its key, and keeps trying");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Puts the key back whenever it is missing.
    async fn follow(&self, lease: &mut KeepAlive, is_failing: &mut bool) -> Result<Infallible, Error> {
        let mut mirror = self.client.mirror_range(KeySpan::one(&self.key)).await?;
        let mut view = mirror.current()?;
        loop {
            if view.records().is_empty() {
                self.restore(lease).await?;
            }
            *is_failing = false;
            view = mirror.changed().await?;
        }
    }

    async fn restore(&self, lease: &mut KeepAlive) -> Result<(), Error> {
        match self.client.transact(self.put_if_absent(lease)).await {
            Err(error) if error.code() == Some(ErrorCode::LeaseNotFound) => {
                *lease = self.client.hold_lease(self.ttl).await?;
                self.client.transact(self.put_if_absent(lease)).await.map(drop)
            }
            outcome => outcome.map(drop),
        }
    }
}

impl IntoFuture for Register {
    type Output = Result<Registration, Error>;
    type IntoFuture = Sending<'static, Registration>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

/// Handle that keeps a key alive; see [`Client::register`]. Dropping it removes the key in the background.
///
/// Its work is a task of the runtime in which it was created, and pauses while that runtime does not run.
#[derive(Debug)]
#[must_use = "dropping a registration removes its key"]
pub struct Registration {
    /// The task ends when this is dropped.
    open: oneshot::Sender<Infallible>,
    task: JoinHandle<Result<(), Error>>,
}

impl Registration {
    /// Removes the key, unless another client has overwritten it.
    ///
    /// # Errors
    /// The same as any write. The key is no longer kept alive, so it expires in any case.
    pub async fn close(self) -> Result<(), Error> {
        drop(self.open);
        self.task.await.map_err(|_| Error::Closed)?
    }
}
