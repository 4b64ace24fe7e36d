//! Requests with their options. A request is sent when it is awaited.

use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, CheckedCommand, Command, Condition, Consistency, KeySpan, Limits, RangeRequest, ReadBasis,
    Record, Request, Revision,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::into_bytes::{IntoBytes, bytes};
use crate::range::{ago_of, ask};

/// Future of a request.
pub(crate) type Sending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Limits for checks before sending: none, because the server's limits are known only after connecting. Only
/// requests that are always invalid (an empty key, a time to live of zero) are rejected here.
pub(crate) const NO_LIMITS: Limits = Limits {
    key_bytes: usize::MAX,
    value_bytes: usize::MAX,
    request_bytes: usize::MAX,
};

/// Maximum size of a value that is copied out of the read buffer. A caller that keeps a small value must not
/// keep the whole buffer in memory. For larger values, copying would cost more than the rest of the buffer.
const COPIED_VALUE_BYTES: usize = 16 << 10;

/// The client of a request. A request owns a clone, so that it can be spawned. The lifetime borrows nothing; it
/// exists because programs name types such as `Get<'_>`.
#[derive(Clone, Debug)]
pub(crate) struct OwnedClient<'a>(Client, PhantomData<&'a ()>);

impl OwnedClient<'_> {
    pub(crate) fn new(client: &Client) -> Self {
        OwnedClient(client.clone(), PhantomData)
    }
}

impl Deref for OwnedClient<'_> {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

/// Read of a key; see [`Client::get`].
#[derive(Clone, Debug)]
#[must_use = "a read begins when it is awaited"]
pub struct Get<'a> {
    client: OwnedClient<'a>,
    key: Bytes,
    consistency: Consistency,
    at: At,
}

impl<'a> Get<'a> {
    pub(crate) fn new(client: &Client, key: Bytes) -> Get<'a> {
        Get {
            client: OwnedClient::new(client),
            key,
            consistency: Consistency::Linearizable,
            at: At::Latest,
        }
    }

    /// Sets the consistency level. Stale reads go to the configured endpoints in
    /// their order, not to the leader.
    pub fn consistency(mut self, consistency: Consistency) -> Get<'a> {
        self.consistency = consistency;
        self
    }

    /// Reads the state right after this revision. The read is rejected with
    /// `compacted` if history no longer has it.
    pub fn at_revision(mut self, revision: Revision) -> Get<'a> {
        self.at = At::Revision(revision);
        self
    }

    /// Reads the state of this long ago, by the leader's clock. The read is rejected with `compacted` if
    /// history no longer has it.
    pub fn ago(mut self, ago: Duration) -> Get<'a> {
        self.at = ago_of(ago);
        self
    }

    /// Reads the record, and also returns how the read was served; `None` for an ordinary linearizable read.
    ///
    /// # Errors
    /// The same as awaiting the read itself.
    pub async fn with_basis(self) -> Result<(Option<Record>, Option<ReadBasis>), Error> {
        if self.at != At::Latest {
            // An empty key would be valid as the beginning of a range, so it is rejected here.
            NO_LIMITS.check_key(&self.key).map_err(Error::Rejected)?;
            let past = RangeRequest {
                at: self.at,
                consistency: self.consistency,
                ..RangeRequest::new(KeySpan::one(&self.key))
            };
            let page = ask(&self.client, past).await?;
            let found = page.kvs.into_iter().next();
            return Ok((found.map(|kv| kv.record), page.basis));
        }
        let request = Request::Get {
            key: self.key,
            consistency: self.consistency,
        };
        match self.client.execute(request).await? {
            Answer::Found(record) => Ok((Some(unpinned(record)), None)),
            Answer::NotFound => Ok((None, None)),
            Answer::Read { record, basis } => Ok((record.map(unpinned), Some(basis))),
            other => Err(unexpected("a record", &other, Applied::No)),
        }
    }
}

fn unpinned(mut record: Record) -> Record {
    if record.value.len() <= COPIED_VALUE_BYTES {
        record.value = Bytes::copy_from_slice(&record.value);
    }
    record
}

impl<'a> IntoFuture for Get<'a> {
    type Output = Result<Option<Record>, Error>;
    type IntoFuture = Sending<'a, Option<Record>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.with_basis().await?.0) })
    }
}

/// Deletion of a key; see [`Client::delete`].
#[derive(Clone, Debug)]
#[must_use = "a delete begins when it is awaited"]
pub struct Delete<'a> {
    client: OwnedClient<'a>,
    key: Bytes,
    condition: Condition,
    idempotency_key: Option<Bytes>,
}

/// Result of the deletion of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// True if the key existed.
    pub existed: bool,
    /// Revision of the deletion, or the store's current revision if the key did not exist.
    pub revision: Revision,
}

impl<'a> Delete<'a> {
    pub(crate) fn new(client: &Client, key: Bytes) -> Delete<'a> {
        Delete {
            client: OwnedClient::new(client),
            key,
            condition: Condition::Always,
            idempotency_key: None,
        }
    }

    /// Deletes the key only if this revision was the last to change it; else the result is
    /// [`Error::ConditionFailed`]. Revision 0 stands for a key that does not exist.
    pub fn if_revision(mut self, revision: Revision) -> Delete<'a> {
        self.condition = unchanged_since(revision);
        self
    }

    /// Makes the deletion safe to repeat; see [`Set::idempotency_key`](crate::Set::idempotency_key).
    pub fn idempotency_key<K>(mut self, key: impl IntoBytes<K>) -> Delete<'a> {
        self.idempotency_key = Some(bytes(key));
        self
    }

    async fn run(self) -> Result<Deleted, Error> {
        let command = Command::Delete {
            key: &self.key,
            condition: self.condition,
        };
        match write_once(&self.client, self.idempotency_key.as_deref(), &command).await? {
            Answer::Deleted { existed, revision } => Ok(Deleted { existed, revision }),
            other => Err(unexpected("the result of a delete", &other, Applied::Unknown)),
        }
    }
}

impl<'a> IntoFuture for Delete<'a> {
    type Output = Result<Deleted, Error>;
    type IntoFuture = Sending<'a, Deleted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// Returns the condition that the key has this `mod_revision`; 0 stands for a key that does not exist.
pub(crate) fn unchanged_since(revision: Revision) -> Condition {
    match revision {
        Revision(0) => Condition::Absent,
        revision => Condition::ModRevision(revision),
    }
}

/// Executes a command, under an idempotency key if there is one.
pub(crate) async fn write_once(
    client: &Client,
    idempotency_key: Option<&[u8]>,
    command: &Command<'_>,
) -> Result<Answer, Error> {
    let Some(idempotency_key) = idempotency_key else {
        return write(client, command).await;
    };
    let checked = CheckedCommand::new(command, &NO_LIMITS).map_err(Error::Rejected)?;
    let once = Command::Once {
        idempotency_key,
        command: checked.encoded(),
    };
    write(client, &once).await
}

pub(crate) async fn write(client: &Client, command: &Command<'_>) -> Result<Answer, Error> {
    let checked = CheckedCommand::new(command, &NO_LIMITS).map_err(Error::Rejected)?;
    match client.execute_write(checked).await? {
        Answer::ConditionFailed { current } => Err(Error::ConditionFailed { current }),
        answer => Ok(answer),
    }
}
