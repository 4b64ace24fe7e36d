//! Position in a queue: a key attached to a lease that is kept alive. The holder of
//! a lock has the first position.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, EventFilter, KeySpan, OpResult, Revision, Shape};
use tokio::runtime::Handle;

use super::queue::{Entered, changed};
use super::token::FencingToken;
use crate::client::Client;
use crate::error::{Applied, Error};
use crate::lease::{KeepAlive, Lease};
use crate::token::awaits_new_token;
use crate::txn::{Check, Operation, Transaction};

/// Pause after a failed attempt.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Position in a queue, of a waiting client or a holder. Dropping it leaves the queue: the lease is revoked
/// in the background, or expires if that fails.
#[derive(Debug)]
pub(super) struct Place {
    client: Client,
    lease: Lease,
    keep_alive: Option<KeepAlive>,
    token: FencingToken,
    runtime: Handle,
    has_left: bool,
}

impl Place {
    /// Creates the lease for a position in the queue of keys that begin with `prefix`.
    pub(super) async fn new(client: &Client, prefix: &[u8], ttl: Duration) -> Result<Place, Error> {
        let keep_alive = client.hold_lease(ttl).await?;
        let lease = keep_alive.lease();
        let key = Bytes::from([prefix, format!("{:016x}", lease.id.0).as_bytes()].concat());
        Ok(Place {
            client: client.clone(),
            lease,
            keep_alive: Some(keep_alive),
            token: FencingToken::new(key, Revision(0)),
            runtime: Handle::current(),
            has_left: false,
        })
    }

    /// Joins the queue at its end. The key may exist even if this call fails or is cancelled.
    pub(super) async fn join(&mut self, value: Bytes) -> Result<(), Error> {
        let revision = self.put_key(value).await?;
        self.token = FencingToken::new(self.token.key().clone(), revision);
        Ok(())
    }

    /// Puts the key exactly once, even if the request must be repeated, and returns its create
    /// revision. The lease makes repetition safe: an attempt that is applied late finds that the key
    /// exists, or that the lease is gone.
    async fn put_key(&self, value: Bytes) -> Result<Revision, Error> {
        let key = self.token.key();
        let entry = Transaction::new()
            .when([Check::absent(key.clone())])
            .then([Operation::put(key.clone(), value).lease(self.lease.id)])
            .otherwise([Operation::get(key.clone())]);
        loop {
            match self.client.transact(entry.clone()).await {
                Ok(done) if done.succeeded() => return Ok(done.revision),
                Ok(done) => match &done.results[..] {
                    [OpResult::Got { kvs, .. }] if kvs.len() == 1 => {
                        return Ok(kvs[0].record.create_revision);
                    }
                    _ => return Err(self.not_held()),
                },
                Err(error) if error.applied() == Applied::Unknown && self.is_held() => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn token(&self) -> &FencingToken {
        &self.token
    }

    /// Returns the position as it appears in a listing of the queue.
    pub(super) fn entered(&self) -> Entered<'_> {
        Entered {
            revision: self.token.revision(),
            key: self.token.key(),
        }
    }

    pub(super) fn not_held(&self) -> Error {
        Error::NotHeld {
            token: self.token.clone(),
        }
    }

    /// Reports whether the lease is known to be alive at this moment, by this machine's clock.
    pub(super) fn is_held(&self) -> bool {
        self.keep_alive.as_ref().is_some_and(KeepAlive::is_held)
    }

    /// Waits until the lease is known to have ended.
    pub(super) async fn ended(&self) {
        if let Some(keep_alive) = &self.keep_alive {
            keep_alive.ended().await;
        }
    }

    /// Waits until the key may be gone within `margin`.
    pub(super) async fn lost_within(&self, margin: Duration) {
        let Some(keep_alive) = &self.keep_alive else {
            return;
        };
        tokio::select! {
            () = keep_alive.ending_within(margin) => {}
            () = self.taken_away() => {}
        }
    }

    /// Waits until the cluster reports that the key was deleted. Before the lease expires this happens only
    /// if somebody revokes it; the next renewal would notice that too, but later.
    async fn taken_away(&self) {
        let span = KeySpan::one(self.token.key());
        let mut after = self.token.revision();
        loop {
            // A failed watch (history no longer has the revision) is treated like a
            // change: the key is read again.
            let _ = changed(&self.client, span.clone(), EventFilter::Deletes, after).await;
            match self
                .client
                .range(span.clone())
                .shape(Shape::KeysOnly)
                .page()
                .await
            {
                Ok(page) => match page.kvs.first() {
                    Some(kv) if kv.record.create_revision == self.token.revision() => after = page.at,
                    Some(_) | None => return,
                },
                // The lease's own clock keeps running meanwhile.
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Writes a new value to the key, if the position is still held.
    pub(super) async fn rewrite(&self, value: Bytes) -> Result<Revision, Error> {
        let put = Operation::put(self.token.key().clone(), value).lease(self.lease.id);
        let written = Transaction::new().guarded_by(&self.token).then([put]);
        match self.client.transact(written).await {
            Ok(done) => Ok(done.revision),
            Err(Error::Rejected(failure)) if failure.code == ErrorCode::LeaseNotFound => Err(self.not_held()),
            Err(error) => Err(error),
        }
    }

    /// Leaves the queue, and waits until that is done.
    pub(super) async fn leave(mut self) -> Result<(), Error> {
        self.keep_alive = None;
        let leaving = tokio::time::timeout(self.lease.ttl, leave(&self.client, self.lease));
        let left = leaving.await.unwrap_or(Err(Error::TimedOut {
            after: self.lease.ttl,
        }));
        // A failed attempt is repeated in the background when `self` is dropped.
        self.has_left = left.is_ok();
        left
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.keep_alive = None;
        if self.has_left {
            return;
        }
        let (client, lease) = (self.client.clone(), self.lease);
        self.runtime.spawn(async move {
            let leaving = async {
                while leave(&client, lease).await.is_err_and(|error| may_help(&error)) {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            };
            // After that time the lease has expired.
            let _ = tokio::time::timeout(lease.ttl, leaving).await;
        });
    }
}

/// Reports whether the same request could succeed a little later.
pub(super) fn may_help(error: &Error) -> bool {
    match error {
        Error::NoLeader(_)
        | Error::Overloaded(_)
        | Error::Unreachable(_)
        | Error::TimedOut { .. }
        | Error::OutcomeUnknown { .. }
        | Error::Unanswered(_) => true,
        Error::Rejected(failure) => awaits_new_token(failure),
        Error::NoEndpoints
        | Error::InvalidEndpoint { .. }
        | Error::Tls(_)
        | Error::ConditionFailed { .. }
        | Error::NotHeld { .. }
        | Error::NotAcquired { .. }
        | Error::UnexpectedAnswer { .. }
        | Error::Closed => false,
    }
}

async fn leave(client: &Client, lease: Lease) -> Result<(), Error> {
    loop {
        match client.revoke_lease(lease.id).await {
            Ok(_) => return Ok(()),
            Err(Error::Rejected(failure)) if failure.code == ErrorCode::LeaseNotFound => return Ok(()),
            // Revoking a lease twice does no harm.
            Err(Error::OutcomeUnknown { .. }) => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
