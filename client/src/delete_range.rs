//! Deletion of a range of keys.

use std::future::IntoFuture;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Command, KeySpan, KeyValue, Keys, Op, OpResult, Previous, Revision, Txn, TxnResult,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::into_bytes::{IntoBytes, bytes};
use crate::request::{OwnedClient, Sending, write_once};

/// The refusal of a range with an empty start, which is what an unset variable leaves behind.
pub(crate) const NEEDS_ALL: &str = "the prefix or the start of the range is empty, which selects all keys, or all \
    up to the end of the range; nothing was changed. If you mean that, add .all()";

/// Deletion of a range; see [`Client::delete_range`].
#[derive(Clone, Debug)]
#[must_use = "a delete begins when it is awaited"]
pub struct DeleteRange<'a> {
    client: OwnedClient<'a>,
    span: KeySpan,
    allows_all: bool,
    previous: Previous,
    idempotency_key: Option<Bytes>,
}

/// Result of the deletion of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedRange {
    /// Number of deleted keys.
    pub count: u64,
    /// Revision of the deletion, or the store's current revision if there were no keys.
    pub revision: Revision,
    /// Deleted records in key order, if [`DeleteRange::with_previous`] was called; else empty.
    pub previous: Vec<KeyValue>,
}

impl<'a> DeleteRange<'a> {
    pub(crate) fn new(client: &Client, span: KeySpan) -> DeleteRange<'a> {
        DeleteRange {
            client: OwnedClient::new(client),
            span,
            allows_all: false,
            previous: Previous::Unwanted,
            idempotency_key: None,
        }
    }

    /// Confirms a range whose prefix or start is empty. Without this call, its deletion is rejected.
    pub fn all(mut self) -> DeleteRange<'a> {
        self.allows_all = true;
        self
    }

    /// Also returns the deleted records.
    pub fn with_previous(mut self) -> DeleteRange<'a> {
        self.previous = Previous::Wanted;
        self
    }

    /// Makes the deletion safe to repeat; see [`Set::idempotency_key`](crate::Set::idempotency_key).
    pub fn idempotency_key<K>(mut self, key: impl IntoBytes<K>) -> DeleteRange<'a> {
        self.idempotency_key = Some(bytes(key));
        self
    }

    async fn run(self) -> Result<DeletedRange, Error> {
        if self.span.from.is_empty() && !self.allows_all {
            return Err(Error::bad_request(NEEDS_ALL));
        }
        let delete = Op::Delete {
            keys: Keys::Range {
                from: &self.span.from,
                to: self.span.to.as_deref(),
            },
            previous: self.previous,
        };
        let txn = Txn {
            then: vec![delete],
            ..Txn::default()
        };
        match write_once(&self.client, self.idempotency_key.as_deref(), &Command::Txn(txn)).await? {
            Answer::Txn(result) => deleted(result),
            other => Err(unexpected(
                "the result of the deletion of a range",
                &other,
                Applied::Unknown,
            )),
        }
    }
}

fn deleted(result: TxnResult) -> Result<DeletedRange, Error> {
    match result.results.into_iter().next() {
        Some(OpResult::Deleted { count, previous }) => Ok(DeletedRange {
            count,
            revision: result.revision,
            previous,
        }),
        Some(_) | None => Err(Error::UnexpectedAnswer {
            expected: "the number of deleted keys",
            got: "another result",
            applied: Applied::Unknown,
        }),
    }
}

impl<'a> IntoFuture for DeleteRange<'a> {
    type Output = Result<DeletedRange, Error>;
    type IntoFuture = Sending<'a, DeletedRange>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
