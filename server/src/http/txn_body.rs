//! The meaning of the body of `POST /v1/txn`, which [`super::documents`] defines.

use bytes::Bytes;
use raftkv_protocol::{
    Compare, KeySpan, Keys, LeaseId, Lifetime, Limits, MAX_TXN_DEPTH, Op, Relation, Revision, Test, Txn,
};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::documents::{self, Kind, Nullable, Octets, Operation, Schemas, Word};
use super::json::{Node, Parse, Read, Refusal, each};
use super::list::check_start;
use super::number::Seconds;
use super::read::{previous, shape};

impl documents::Txn<'_> {
    /// The transaction for the node, borrowed from the body.
    pub(super) fn txn(&self) -> Read<Txn<'_>> {
        Ok(Txn {
            compare: list("compare", self.compare.as_deref(), documents::Compare::compare)?,
            then: list("then", self.then.as_deref(), Operation::op)?,
            otherwise: list("else", self.otherwise.as_deref(), Operation::op)?,
        })
    }
}

fn list<'b, I, T>(name: &str, items: Option<&'b [I]>, read: impl Fn(&'b I) -> Read<T>) -> Read<Vec<T>> {
    each(items.unwrap_or_default(), read).map_err(|refusal| refusal.in_field(name))
}

/// A nested transaction, encoded.
#[derive(Debug)]
pub(super) struct Nested {
    encoded: Bytes,
    /// Number of levels, including this one.
    depth: usize,
}

impl Kind for Nested {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        documents::Txn::schema(about, schemas)
    }
}

impl Parse<'_> for Nested {
    fn parse(node: &Node, limits: &Limits) -> Read<Self> {
        let txn = documents::Txn::parse(node, limits)?;
        let ops = [&txn.then, &txn.otherwise].into_iter().flatten().flatten();
        let below = ops.filter_map(|op| Some(op.txn.as_ref()?.depth)).max();
        let depth = 1 + below.unwrap_or(0);
        // The outermost transaction is a level as well.
        if depth >= MAX_TXN_DEPTH {
            let message = format!("transactions are nested more than {MAX_TXN_DEPTH} deep");
            return Err(Refusal::new(message));
        }
        let encoded = txn.txn()?.encode();
        Ok(Nested { encoded, depth })
    }
}

/// The keys that an object with these fields selects.
fn keys<'b>(
    key: &'b Option<Octets<'_>>,
    prefix: &'b Option<KeySpan>,
    [from, to]: [&'b Option<Octets<'_>>; 2],
) -> Read<Keys<'b>> {
    let is_range = from.is_some() || to.is_some();
    match (key, prefix) {
        (Some(key), None) if !is_range => Ok(Keys::One(key)),
        (None, Some(KeySpan { from, to })) if !is_range => Ok(Keys::Range {
            from,
            to: to.as_deref(),
        }),
        (None, None) if is_range => Ok(Keys::Range {
            from: from.as_deref().unwrap_or_default(),
            to: to.as_deref(),
        }),
        _ => Err(Refusal::new(
            "missing keys: give exactly one of key, prefix (empty: all keys), or from and to",
        )),
    }
}

impl documents::Compare<'_> {
    fn compare(&self) -> Read<Compare<'_>> {
        let relation = self.relation.map(|Word(relation)| relation);
        if self.exists.is_some() && relation.is_some() {
            return Err(Refusal::new(
                "relation is not supported for exists, which is true or false",
            ));
        }
        let relation = relation.unwrap_or(Relation::Equal);
        let exists = |exists| if exists { Test::Exists } else { Test::Absent };
        let revision =
            |test: fn(Relation, Revision) -> Test<'static>| move |number| test(relation, Revision(number));
        let tests = [
            self.exists.map(exists),
            self.value.as_deref().map(|value| Test::Value(relation, value)),
            self.version.map(|version| Test::Version(relation, version)),
            self.create_revision.map(revision(Test::CreateRevision)),
            self.mod_revision.map(revision(Test::ModRevision)),
            self.lease
                .and_then(|lease| Some(Test::Lease(relation, Some(lease.0?)))),
        ];
        let mut tests = tests.into_iter().flatten();
        let test = match (tests.next(), tests.next(), self.lease) {
            (Some(test), None, _) => test,
            // Beside another test, null means "not given".
            (None, None, Some(Nullable(None))) => Test::Lease(relation, None),
            (first, ..) => {
                let problem = first.map_or("missing comparison", |_| "more than one comparison");
                return Err(Refusal::new(format!(
                    "{problem}: give one of exists, value, version, create_revision, mod_revision, lease"
                )));
            }
        };
        let keys = keys(&self.key, &self.prefix, [&self.from, &self.to])?;
        Ok(Compare { keys, test })
    }
}

impl Operation<'_> {
    fn op(&self) -> Read<Op<'_>> {
        let (name, op) = match (&self.put, &self.increment, &self.delete, &self.get, &self.txn) {
            (Some(put), None, None, None, None) => ("put", put.op()),
            (None, Some(increment), None, None, None) => ("increment", Ok(increment.op())),
            (None, None, Some(delete), None, None) => ("delete", delete.op()),
            (None, None, None, Some(get), None) => ("get", get.op()),
            (None, None, None, None, Some(txn)) => ("txn", Ok(Op::Txn(&txn.encoded))),
            _ => {
                return Err(Refusal::new(
                    "an operation must be an object with exactly one of put, increment, delete, get, txn",
                ));
            }
        };
        op.map_err(|refusal| refusal.in_field(name))
    }
}

impl documents::OperationPut<'_> {
    fn op(&self) -> Read<Op<'_>> {
        Ok(Op::Put {
            key: &self.key,
            value: &self.value,
            lifetime: lifetime(self.ttl_seconds, self.lease, self.keep_lifetime)?,
            previous: previous(self.previous == Some(true)),
        })
    }
}

/// The lifetime of a key with these fields.
pub(super) fn lifetime(
    ttl_seconds: Option<Seconds>,
    lease: Option<LeaseId>,
    keep_lifetime: Option<bool>,
) -> Read<Lifetime> {
    match (ttl_seconds, lease, keep_lifetime == Some(true)) {
        (None, None, false) => Ok(Lifetime::Unlimited),
        (Some(Seconds(ttl_ms)), None, false) => Ok(Lifetime::Ttl { ttl_ms }),
        (None, Some(lease), false) => Ok(Lifetime::Lease(lease)),
        (None, None, true) => Ok(Lifetime::Kept),
        _ => Err(Refusal::new(
            "ttl_seconds, lease and keep_lifetime exclude each other: give one",
        )),
    }
}

impl documents::Increment<'_> {
    pub(super) fn op(&self) -> Op<'_> {
        Op::Increment {
            key: &self.key,
            by: self.by.unwrap_or(1),
        }
    }
}

impl documents::OperationDelete<'_> {
    fn op(&self) -> Read<Op<'_>> {
        let prefix = self.prefix.as_ref().map(|span| &span.from[..]);
        check_start(prefix.or(self.from.as_deref()), self.all).map_err(Refusal::new)?;
        Ok(Op::Delete {
            keys: keys(&self.key, &self.prefix, [&self.from, &self.to])?,
            previous: previous(self.previous == Some(true)),
        })
    }
}

impl documents::OperationGet<'_> {
    fn op(&self) -> Read<Op<'_>> {
        Ok(Op::Get {
            keys: keys(&self.key, &self.prefix, [&self.from, &self.to])?,
            shape: shape(self.keys_only == Some(true), self.count_only == Some(true))
                .map_err(Refusal::new)?,
            limit: self.limit.map(|limit| u32::try_from(limit).unwrap_or(u32::MAX)),
        })
    }
}

#[cfg(test)]
mod tests;
