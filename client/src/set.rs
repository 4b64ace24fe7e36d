//! Setting a key.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Answer, Command, Condition, LeaseId, Lifetime, Relation, Revision, Shape};

use crate::client::{Client, unexpected};
use crate::coordination::FencingToken;
use crate::error::{Applied, Error};
use crate::into_bytes::{IntoBytes, bytes};
use crate::request::{OwnedClient, Sending, unchanged_since, write_once};
use crate::txn::{Check, Operation, Transaction};

/// Write of a key; see [`Client::set`]. By default the key exists until it is deleted, even if it had a
/// time to live or a lease before. The last call of [`Set::ttl`], [`Set::lease`] and
/// [`Set::keep_lifetime`] changes that.
#[derive(Clone, Debug)]
#[must_use = "a write begins when it is awaited"]
pub struct Set<'a> {
    client: OwnedClient<'a>,
    key: Bytes,
    value: Bytes,
    condition: Condition,
    lifetime: Lifetime,
    guard: Option<FencingToken>,
    idempotency_key: Option<Bytes>,
}

impl<'a> Set<'a> {
    pub(crate) fn new(client: &Client, key: Bytes, value: Bytes) -> Set<'a> {
        Set {
            client: OwnedClient::new(client),
            key,
            value,
            condition: Condition::Always,
            lifetime: Lifetime::Unlimited,
            guard: None,
            idempotency_key: None,
        }
    }

    /// Writes only if this revision was the last to change the key; else the result is
    /// [`Error::ConditionFailed`]. Revision 0 stands for a key that does not exist.
    pub fn if_revision(mut self, revision: Revision) -> Set<'a> {
        self.condition = unchanged_since(revision);
        self
    }

    /// Writes only if the key does not exist; else the result is [`Error::ConditionFailed`].
    pub fn if_absent(mut self) -> Set<'a> {
        self.condition = Condition::Absent;
        self
    }

    /// Deletes the key automatically after this time, measured in milliseconds of the cluster's log time; a
    /// hundred years at most.
    pub fn ttl(mut self, ttl: Duration) -> Set<'a> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        self.lifetime = Lifetime::Ttl { ttl_ms };
        self
    }

    /// Attaches the key to a lease. The result is [`Error::Rejected`] with
    /// `lease_not_found` if the lease has ended.
    pub fn lease(mut self, lease: LeaseId) -> Set<'a> {
        self.lifetime = Lifetime::Lease(lease);
        self
    }

    /// Keeps the time to live or the lease of the key, if it has one.
    pub fn keep_lifetime(mut self) -> Set<'a> {
        self.lifetime = Lifetime::Kept;
        self
    }

    /// Writes only while the lock, permit or leadership of this token is held; else the result is
    /// [`Error::NotHeld`]. See [`Transaction::guarded_by`].
    pub fn guarded_by(mut self, token: &FencingToken) -> Set<'a> {
        self.guard = Some(token.clone());
        self
    }

    /// Names the write, so that it can be repeated after [`Error::OutcomeUnknown`], also by another process.
    /// For up to 24 hours, the same write with the same name is not applied again and returns the first result. A
    /// different write with that name is rejected with `idempotency_conflict`. The name has 1 to 255 bytes.
    ///
    /// The cluster keeps 10 million names, with 4 GiB of names and results.
    /// Beyond that the user with the most loses its oldest ones, and `kvctl status` shows for
    /// how long a repetition is still safe. If the result exceeded 64 KiB, a repetition is not applied and returns
    /// [`Error::OutcomeUnknown`].
    pub fn idempotency_key<K>(mut self, key: impl IntoBytes<K>) -> Set<'a> {
        self.idempotency_key = Some(bytes(key));
        self
    }

    async fn run(self) -> Result<Revision, Error> {
        let ttl_ms = match (self.lifetime, &self.guard) {
            (Lifetime::Unlimited, None) => None,
            (Lifetime::Ttl { ttl_ms }, None) => Some(ttl_ms),
            (Lifetime::Unlimited | Lifetime::Ttl { .. } | Lifetime::Lease(_) | Lifetime::Kept, _) => {
                return self.transact().await;
            }
        };
        let command = Command::Put {
            key: &self.key,
            value: &self.value,
            condition: self.condition,
            ttl_ms,
        };
        match write_once(&self.client, self.idempotency_key.as_deref(), &command).await? {
            Answer::Put { revision } => Ok(revision),
            other => Err(unexpected("the revision of a put", &other, Applied::Unknown)),
        }
    }

    /// Sets the key in a transaction, which has more options than the command for a single key.
    async fn transact(self) -> Result<Revision, Error> {
        let check = match self.condition {
            Condition::Always => None,
            Condition::Absent => Some(Check::absent(self.key.clone())),
            Condition::ModRevision(revision) => {
                Some(Check::mod_revision(self.key.clone(), Relation::Equal, revision))
            }
        };
        let transaction = Transaction::new()
            .when(check)
            .then([Operation::put(self.key.clone(), self.value).living(self.lifetime)])
            .otherwise([Operation::get(self.key).shape(Shape::KeysOnly)]);
        let transaction = match &self.guard {
            Some(token) => transaction.guarded_by(token),
            None => transaction,
        };
        let transaction = match self.idempotency_key {
            Some(key) => transaction.idempotency_key(key),
            None => transaction,
        };
        let done = self.client.transact(transaction).await?;
        match done.succeeded() {
            true => Ok(done.revision),
            false => Err(Error::ConditionFailed {
                current: done.read(0).first().map(|kv| kv.record.mod_revision),
            }),
        }
    }
}

impl<'a> IntoFuture for Set<'a> {
    type Output = Result<Revision, Error>;
    type IntoFuture = Sending<'a, Revision>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
