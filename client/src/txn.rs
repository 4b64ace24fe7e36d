//! Transactions: check conditions, then run one of two lists of operations, atomically and at one revision.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Command, Compare, Keys, LeaseId, Lifetime, Op, OpResult, Previous, Relation, Revision, Shape,
    Test, Txn, TxnResult,
};

use crate::client::{Client, unexpected};
use crate::coordination::FencingToken;
use crate::delete_range::NEEDS_ALL;
use crate::error::{Applied, Error};
use crate::into_bytes::{IntoBytes, bytes};
use crate::request::write_once;
use crate::target::Target;

/// Condition of a [`Transaction`]. On a range it must hold for every existing key; an empty range is treated
/// like a single key that does not exist. The revisions and the version of a key that does not exist are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    target: Target,
    test: Wanted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Wanted {
    Value(Relation, Bytes),
    Other(Test<'static>),
}

impl Check {
    fn new(target: impl Into<Target>, test: Test<'static>) -> Check {
        Check {
            target: target.into(),
            test: Wanted::Other(test),
        }
    }

    /// Requires that the key exists.
    pub fn exists(target: impl Into<Target>) -> Check {
        Check::new(target, Test::Exists)
    }

    /// Requires that the key does not exist.
    pub fn absent(target: impl Into<Target>) -> Check {
        Check::new(target, Test::Absent)
    }

    /// Compares the value, byte by byte. Never holds for a key that does not exist.
    pub fn value<V>(target: impl Into<Target>, relation: Relation, value: impl IntoBytes<V>) -> Check {
        Check {
            target: target.into(),
            test: Wanted::Value(relation, bytes(value)),
        }
    }

    /// Compares the version: the number of writes since the key was created.
    pub fn version(target: impl Into<Target>, relation: Relation, version: u64) -> Check {
        Check::new(target, Test::Version(relation, version))
    }

    /// Compares the revision that created the key. For a key of a lock it is the holder's fencing token.
    pub fn create_revision(target: impl Into<Target>, relation: Relation, revision: Revision) -> Check {
        Check::new(target, Test::CreateRevision(relation, revision))
    }

    /// Compares the revision that last changed the key.
    pub fn mod_revision(target: impl Into<Target>, relation: Relation, revision: Revision) -> Check {
        Check::new(target, Test::ModRevision(relation, revision))
    }

    /// Compares the lease to which the key is attached; `None` stands for no lease.
    pub fn lease(target: impl Into<Target>, relation: Relation, lease: Option<LeaseId>) -> Check {
        Check::new(target, Test::Lease(relation, lease))
    }

    fn borrow(&self) -> Compare<'_> {
        Compare {
            keys: self.target.borrow(),
            test: match &self.test {
                Wanted::Value(relation, value) => Test::Value(*relation, value),
                Wanted::Other(test) => *test,
            },
        }
    }
}

/// Operation of a [`Transaction`]. It sees the effects of the operations before it.
///
/// A transaction is rejected if an operation has an option of another kind, such as a delete with a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation(Kind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Put {
        key: Bytes,
        value: Bytes,
        lifetime: Lifetime,
        previous: Previous,
    },
    Increment {
        key: Bytes,
        by: i64,
    },
    Delete {
        target: Target,
        allows_all: bool,
        previous: Previous,
    },
    Get {
        target: Target,
        shape: Shape,
        limit: Option<u32>,
    },
    /// Encoded transaction.
    Nested(Bytes),
    /// An operation that must not be sent, with the reason.
    Invalid(&'static str),
}

impl Operation {
    /// Sets a key. The key exists until it is deleted, unless [`Operation::ttl`] or
    /// [`Operation::lease`] is called.
    pub fn put<K, V>(key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Operation {
        Operation(Kind::Put {
            key: bytes(key),
            value: bytes(value),
            lifetime: Lifetime::Unlimited,
            previous: Previous::Unwanted,
        })
    }

    /// Adds to the number stored in a key, in decimal digits. A key that does not exist counts as 0.
    pub fn increment<K>(key: impl IntoBytes<K>, by: i64) -> Operation {
        Operation(Kind::Increment { key: bytes(key), by })
    }

    /// Deletes a key or all keys of a range. The same transaction must not put any
    /// of these keys, before or after. A range whose prefix or start is empty needs [`Operation::all`].
    pub fn delete(target: impl Into<Target>) -> Operation {
        Operation(Kind::Delete {
            target: target.into(),
            allows_all: false,
            previous: Previous::Unwanted,
        })
    }

    /// Reads a key, or all keys of a range.
    pub fn get(target: impl Into<Target>) -> Operation {
        Operation(Kind::Get {
            target: target.into(),
            shape: Shape::Records,
            limit: None,
        })
    }

    /// Runs another transaction inside this one.
    pub fn nested(transaction: &Transaction) -> Operation {
        Operation(transaction.encoded().map_or_else(Kind::Invalid, Kind::Nested))
    }

    /// Deletes the key automatically after this time. Only for a put.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Operation {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        self.living(Lifetime::Ttl { ttl_ms })
    }

    /// Attaches the key to a lease. Only for a put.
    #[must_use]
    pub fn lease(self, lease: LeaseId) -> Operation {
        self.living(Lifetime::Lease(lease))
    }

    /// Keeps the time to live or the lease of the key. Only for a put.
    #[must_use]
    pub fn keep_lifetime(self) -> Operation {
        self.living(Lifetime::Kept)
    }

    pub(crate) fn living(mut self, wanted: Lifetime) -> Operation {
        let Kind::Put { lifetime, .. } = &mut self.0 else {
            return Operation(Kind::Invalid(
                "only a put takes ttl, lease or keep_lifetime: remove that call",
            ));
        };
        *lifetime = wanted;
        self
    }

    /// Confirms a range whose prefix or start is empty. Only for a delete.
    #[must_use]
    pub fn all(mut self) -> Operation {
        let Kind::Delete { allows_all, .. } = &mut self.0 else {
            return Operation(Kind::Invalid("only a delete takes all: remove that call"));
        };
        *allows_all = true;
        self
    }

    /// Also returns the old records. Only for a put or delete.
    #[must_use]
    pub fn with_previous(mut self) -> Operation {
        let (Kind::Put { previous, .. } | Kind::Delete { previous, .. }) = &mut self.0 else {
            return Operation(Kind::Invalid(
                "only a put or a delete takes with_previous: remove that call",
            ));
        };
        *previous = Previous::Wanted;
        self
    }

    /// Sets the returned data: whole records, keys without values, or only the number of keys. Only for a get.
    #[must_use]
    pub fn shape(mut self, wanted: Shape) -> Operation {
        let Kind::Get { shape, .. } = &mut self.0 else {
            return Operation(Kind::Invalid("only a get takes a shape: remove that call"));
        };
        *shape = wanted;
        self
    }

    /// Sets the maximum number of returned records. Only for a get. All keys of the range are counted, so the
    /// limits of a transaction apply to the whole range.
    #[must_use]
    pub fn limit(mut self, keys: u32) -> Operation {
        let Kind::Get { limit, .. } = &mut self.0 else {
            return Operation(Kind::Invalid("only a get takes a limit: remove that call"));
        };
        *limit = Some(keys);
        self
    }

    fn borrow(&self) -> Result<Op<'_>, &'static str> {
        Ok(match &self.0 {
            Kind::Put {
                key,
                value,
                lifetime,
                previous,
            } => Op::Put {
                key,
                value,
                lifetime: *lifetime,
                previous: *previous,
            },
            Kind::Increment { key, by } => Op::Increment { key, by: *by },
            Kind::Delete {
                target: Target::Range(span),
                allows_all: false,
                ..
            } if span.from.is_empty() => return Err(NEEDS_ALL),
            Kind::Delete { target, previous, .. } => Op::Delete {
                keys: target.borrow(),
                previous: *previous,
            },
            Kind::Get { target, shape, limit } => Op::Get {
                keys: target.borrow(),
                shape: *shape,
                limit: *limit,
            },
            Kind::Nested(encoded) => Op::Txn(encoded),
            Kind::Invalid(reason) => return Err(reason),
        })
    }
}

/// Transaction: conditions, and operations that run at one revision. A transaction can put each key only
/// once. If it is rejected, nothing is changed.
///
/// Conditions and reads can cover ranges of any size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    checks: Vec<Check>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
    /// Tokens that must all be valid for the transaction to run.
    guards: Vec<FencingToken>,
    idempotency_key: Option<Bytes>,
}

impl Transaction {
    /// Creates a transaction without conditions and operations.
    #[must_use]
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Adds conditions, all of which must hold.
    #[must_use]
    pub fn when(mut self, checks: impl IntoIterator<Item = Check>) -> Transaction {
        self.checks.extend(checks);
        self
    }

    /// Adds operations that run if all conditions hold.
    #[must_use]
    pub fn then(mut self, operations: impl IntoIterator<Item = Operation>) -> Transaction {
        self.then.extend(operations);
        self
    }

    /// Adds operations that run if a condition does not hold.
    #[must_use]
    pub fn otherwise(mut self, operations: impl IntoIterator<Item = Operation>) -> Transaction {
        self.otherwise.extend(operations);
        self
    }

    /// Runs the transaction only if the lock, permit or leadership of this token is still held when the
    /// transaction is applied; otherwise the result is [`Error::NotHeld`] and nothing is changed. A holder
    /// that was paused, and does not know yet that another client took over, can therefore do no harm.
    ///
    /// The guard counts as one level of nesting. If a guarded transaction runs inside
    /// another one ([`Operation::nested`]) and its guard does not hold, it does nothing; its
    /// result is nested one level deeper.
    #[must_use]
    pub fn guarded_by(mut self, token: &FencingToken) -> Transaction {
        self.guards.push(token.clone());
        self
    }

    /// Makes the transaction safe to repeat; see [`Set::idempotency_key`](crate::Set::idempotency_key). The key
    /// has no effect on a nested transaction, or on one that only reads.
    #[must_use]
    pub fn idempotency_key<K>(mut self, key: impl IntoBytes<K>) -> Transaction {
        self.idempotency_key = Some(bytes(key));
        self
    }

    fn encoded(&self) -> Result<Bytes, &'static str> {
        let inner = self.borrow()?.encode();
        Ok(match self.guards.is_empty() {
            true => inner,
            false => guarded(&self.guards, &inner).encode(),
        })
    }

    fn borrow(&self) -> Result<Txn<'_>, &'static str> {
        Ok(Txn {
            compare: self.checks.iter().map(Check::borrow).collect(),
            then: self
                .then
                .iter()
                .map(Operation::borrow)
                .collect::<Result<_, _>>()?,
            otherwise: self
                .otherwise
                .iter()
                .map(Operation::borrow)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl Client {
    /// Runs a transaction: one list of operations if all its conditions hold, else the other list. All
    /// operations run at one revision.
    ///
    /// ```
    /// use raftkv_client::{Check, Client, Operation, Relation, Target, Transaction};
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    /// # let client = example.client();
    /// let claim = Transaction::new()
    ///     .when([Check::absent("seat/12")])
    ///     .then([Operation::put("seat/12", "alice"), Operation::increment("sold", 1)])
    ///     .otherwise([Operation::get("seat/12")]);
    /// let done = client.transact(claim).await?;
    /// if !done.succeeded() {
    ///     println!("taken by {:?}", done.read(0)[0].record.value);
    /// }
    ///
    /// // Conditions can cover ranges: delete all jobs only if none of them is attached to a lease.
    /// let jobs = || Target::prefix("job/");
    /// let clear = Transaction::new()
    ///     .when([Check::lease(jobs(), Relation::Equal, None)])
    ///     .then([Operation::delete(jobs()).with_previous(), Operation::put("cleared", "yes")]);
    /// client.transact(clear).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Rejected`] if the whole transaction is rejected, [`Error::NotHeld`] if a token that guards it
    /// is no longer valid. Nothing is changed then.
    pub async fn transact(&self, transaction: Transaction) -> Result<TxnResult, Error> {
        let once = transaction.idempotency_key.as_deref();
        let txn = transaction.borrow().map_err(Error::bad_request)?;
        if transaction.guards.is_empty() {
            return run(self, once, txn).await;
        }
        let inner = txn.encode();
        let done = run(self, once, guarded(&transaction.guards, &inner)).await?;
        within_guards(done, &transaction.guards)
    }

    /// Runs a transaction that brings in keys of another store. Each change gets a revision of its own, in the
    /// order of the operations and at least `floor`. History before `floor` is trimmed, for all keys. The
    /// result has no results of operations.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the client is no administrator, if the
    /// transaction has guards, or as for [`Client::transact`]. Nothing is changed then.
    pub async fn import(&self, floor: Revision, transaction: Transaction) -> Result<TxnResult, Error> {
        if !transaction.guards.is_empty() {
            return Err(Error::bad_request("an import cannot have guards; use conditions"));
        }
        let command = Command::Import {
            floor,
            txn: transaction.borrow().map_err(Error::bad_request)?,
        };
        match write_once(self, transaction.idempotency_key.as_deref(), &command).await? {
            Answer::Txn(result) => Ok(result),
            other => Err(unexpected("the result of an import", &other, Applied::Unknown)),
        }
    }

    /// Adds to the number stored in a key, in decimal digits, and returns the sum. A key
    /// that does not exist counts as 0.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the value is not a number, or the sum does not fit into 64
    /// bits. Nothing is changed then.
    pub async fn increment<K>(&self, key: impl IntoBytes<K>, by: i64) -> Result<i64, Error> {
        let one = Transaction::new().then([Operation::increment(key, by)]);
        let done = self.transact(one).await?;
        match done.results.first() {
            Some(OpResult::Incremented { value }) => Ok(*value),
            _ => Err(Error::UnexpectedAnswer {
                expected: "a sum",
                got: "another result",
                applied: Applied::Unknown,
            }),
        }
    }
}

async fn run(
    client: &Client,
    idempotency_key: Option<&[u8]>,
    transaction: Txn<'_>,
) -> Result<TxnResult, Error> {
    // A read can be sent twice. It needs no session, which a client without write permission cannot open.
    let is_read = transaction.only_reads();
    let command = Command::Txn(transaction);
    let answer = match is_read {
        true => client.execute_read(&command).await?,
        false => write_once(client, idempotency_key, &command).await?,
    };
    match answer {
        Answer::Txn(result) => Ok(result),
        other => Err(unexpected(
            "the result of a transaction",
            &other,
            Applied::Unknown,
        )),
    }
}

/// Wraps an encoded transaction in another one that checks its guards, and reads the keys of
/// the guards if one is not valid.
fn guarded<'a>(guards: &'a [FencingToken], inner: &'a [u8]) -> Txn<'a> {
    let look = |guard: &'a FencingToken| Op::Get {
        keys: Keys::One(guard.key()),
        shape: Shape::KeysOnly,
        limit: None,
    };
    Txn {
        compare: guards.iter().map(FencingToken::compare).collect(),
        then: vec![Op::Txn(inner)],
        otherwise: guards.iter().map(look).collect(),
    }
}

/// Unwraps the result of a guarded transaction.
fn within_guards(done: TxnResult, guards: &[FencingToken]) -> Result<TxnResult, Error> {
    if !done.succeeded() {
        let is_missing = |place: usize| {
            let created = done.read(place).first().map(|kv| kv.record.create_revision);
            created != Some(guards[place].revision())
        };
        let place = (0..guards.len()).find(|place| is_missing(*place)).unwrap_or(0);
        let token = guards[place].clone();
        return Err(Error::NotHeld { token });
    }
    match <[OpResult; 1]>::try_from(done.results) {
        Ok([OpResult::Txn { branch, results }]) => Ok(TxnResult {
            revision: done.revision,
            branch,
            results,
        }),
        _ => Err(Error::UnexpectedAnswer {
            expected: "the result of a guarded transaction",
            got: "another result",
            applied: Applied::Unknown,
        }),
    }
}
