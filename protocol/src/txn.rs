//! Transactions: check conditions, then run one of two lists of operations, atomically and at one revision.
//!
//! Operations run in order, and each one sees the effects of the earlier ones. A transaction can write each
//! key at most once; it is rejected if it writes a key twice, touches too many keys or returns too much data.
//! A rejected transaction changes nothing.
//!
//! A deleted range counts as written, including keys that do not exist in it: the same transaction cannot
//! put any of its keys, before or after. Only other deletes may overlap the range; they delete the keys that
//! are left.
//!
//! [`Dialect::Etcd`] lists the differences of a transaction of the etcd API.

use bytes::Bytes;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::command::check_ttl;
use crate::kv::check_end;
use crate::{ErrorCode, Failure, KeyValue, LeaseId, Limits, Query, Record, Revision};

/// Maximum number of conditions and operations in a transaction, including both branches and nested
/// transactions.
pub const MAX_TXN_OPS: usize = 50_000;

/// Maximum number of distinct keys in all ranges of a transaction. Must be equal on every node, because it
/// decides whether a log entry is applied.
pub const MAX_TXN_KEYS: usize = 10_000;

/// Maximum size of the keys and values in all ranges of a transaction, in bytes; each key counts once. Must
/// be equal on every node.
pub const MAX_TXN_RANGE_BYTES: usize = 32 << 20;

/// Maximum number of keys that the ranges of a transaction can visit. A key counts once for each range that
/// contains it; otherwise thousands of overlapping ranges could multiply the work. Must be equal on every
/// node.
pub const MAX_TXN_KEYS_PASSED: usize = 5 * MAX_TXN_KEYS;

/// Maximum size of the keys and values that a transaction can return, in bytes. Cluster version 2 adds
/// [`MAX_VALUE_BYTES`](crate::MAX_VALUE_BYTES).
pub const MAX_TXN_ANSWER_BYTES: usize = 4 << 20;

/// Maximum nesting depth of transactions, including the outermost one.
pub const MAX_TXN_DEPTH: usize = 8;

/// Like [`MAX_TXN_DEPTH`] for [`Dialect::Etcd`]. The decoders of protobuf and JSON, also those of clients, end
/// their recursion a few levels deeper.
const MAX_ETCD_TXN_DEPTH: usize = 40;

/// The rules by which a transaction runs, including its nested ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The rules of [`Command::Txn`](crate::Command::Txn).
    Native,
    /// The rules of [`Command::EtcdTxn`](crate::Command::EtcdTxn):
    /// - All conditions, also nested ones, test the state before the transaction.
    /// - Deletes may repeat, and a put may follow a delete of a key that did not exist.
    /// - Records beyond the limit of the answer are omitted ([`without_records`]).
    /// - [`Op::Update`] and [`Op::Select`] are allowed.
    Etcd,
}

/// A transaction that borrows from its encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn<'a> {
    /// Conditions; all of them must hold to run `then`.
    #[serde(borrow, deserialize_with = "bounded")]
    pub compare: Vec<Compare<'a>>,
    /// Operations to run if all conditions hold.
    #[serde(deserialize_with = "bounded")]
    pub then: Vec<Op<'a>>,
    /// Operations to run otherwise.
    #[serde(deserialize_with = "bounded")]
    pub otherwise: Vec<Op<'a>>,
}

/// Decodes a list of a transaction. An element takes up to 30 times the size of its encoding, so a list that is
/// too long keeps only enough of them to be refused by [`Txn::check`].
fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(decoder: D) -> Result<Vec<T>, D::Error> {
    struct Bounded<T>(Vec<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Bounded<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Vec<T>, A::Error> {
            self.0
                .reserve_exact(list.size_hint().unwrap_or(0).min(MAX_TXN_OPS + 1));
            while let Some(element) = list.next_element()? {
                if self.0.len() <= MAX_TXN_OPS {
                    self.0.push(element);
                }
            }
            Ok(self.0)
        }
    }

    decoder.deserialize_seq(Bounded(Vec::new()))
}

/// A key or a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keys<'a> {
    /// One key.
    One(#[serde(with = "serde_bytes")] &'a [u8]),
    /// All keys from `from` (inclusive) to `to` (exclusive).
    Range {
        /// Lower bound; empty: start with the first stored key.
        #[serde(with = "serde_bytes")]
        from: &'a [u8],
        /// Upper bound; `None`: no upper bound.
        #[serde(with = "serde_bytes")]
        to: Option<&'a [u8]>,
    },
}

/// A condition on a key or range. For a range, it must hold for each existing key. An empty range is treated
/// like one key that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare<'a> {
    /// Key or range to test.
    #[serde(borrow)]
    pub keys: Keys<'a>,
    /// Test for each key.
    pub test: Test<'a>,
}

/// Test of a key. For a key that does not exist, revisions and version are 0, and value and lease are absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test<'a> {
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
    /// Compares the value bytewise. False if the key does not exist.
    Value(Relation, #[serde(with = "serde_bytes")] &'a [u8]),
    /// Compares the version.
    Version(Relation, u64),
    /// Compares the revision that created the key.
    CreateRevision(Relation, Revision),
    /// Compares the revision that last changed the key.
    ModRevision(Relation, Revision),
    /// Compares the lease that the key is attached to; no lease counts as 0.
    Lease(Relation, Option<LeaseId>),
}

impl Test<'_> {
    /// Returns whether the test holds for a record; `None` stands for a key that does not exist. Lease ids
    /// compare as signed numbers, as they do from cluster version 2 on.
    #[must_use]
    pub fn holds(&self, record: Option<&Record>) -> bool {
        let number = |of: fn(&Record) -> u64| record.map_or(0, of);
        match *self {
            Test::Exists => record.is_some(),
            Test::Absent => record.is_none(),
            Test::Value(relation, value) => {
                record.is_some_and(|record| relation.holds(&record.value[..], value))
            }
            Test::Version(relation, version) => relation.holds(&number(|record| record.version), &version),
            Test::CreateRevision(relation, revision) => {
                relation.holds(&number(|record| record.create_revision.0), &revision.0)
            }
            Test::ModRevision(relation, revision) => {
                relation.holds(&number(|record| record.mod_revision.0), &revision.0)
            }
            Test::Lease(relation, lease) => {
                let id = |lease: Option<LeaseId>| lease.map_or(0, |lease| lease.0.cast_signed());
                relation.holds(&id(record.and_then(|record| record.lease)), &id(lease))
            }
        }
    }
}

/// Relation between the key's attribute (left) and the given value (right).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

impl Relation {
    /// Returns whether the relation holds between the two values.
    #[must_use]
    pub fn holds<T: Ord + ?Sized>(self, left: &T, right: &T) -> bool {
        match self {
            Relation::Equal => left == right,
            Relation::NotEqual => left != right,
            Relation::Less => left < right,
            Relation::Greater => left > right,
        }
    }
}

/// Lifetime of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Lifetime {
    /// The key never expires.
    #[default]
    Unlimited,
    /// The key expires after this time; 1 to [`MAX_TTL_MS`](crate::MAX_TTL_MS).
    Ttl {
        /// Time to live, in milliseconds of log time.
        ttl_ms: u64,
    },
    /// The key is deleted when this lease ends.
    Lease(LeaseId),
    /// The key keeps its current lifetime; a new key never expires.
    Kept,
}

/// Option to return the records from before a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Previous {
    /// Do not return them.
    #[default]
    Unwanted,
    /// Return them.
    Wanted,
}

/// Parts of each record to return.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Shape {
    /// The whole record.
    #[default]
    Records,
    /// The record without its value.
    KeysOnly,
    /// Only the number of records.
    CountOnly,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op<'a> {
    /// Sets a key.
    Put {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        /// The value.
        #[serde(with = "serde_bytes")]
        value: &'a [u8],
        /// Lifetime of the key.
        lifetime: Lifetime,
        /// Option to return the previous record.
        previous: Previous,
    },
    /// Adds to the number in a key's value, written in decimal ASCII digits. A missing key counts as 0. The
    /// key's lifetime does not change. The transaction is rejected if the value is not a number or the result
    /// does not fit in 64 bits.
    Increment {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        /// Number to add.
        by: i64,
    },
    /// Deletes a key or range.
    Delete {
        /// Key or range to delete.
        #[serde(borrow)]
        keys: Keys<'a>,
        /// Option to return the previous records.
        previous: Previous,
    },
    /// Reads a key or range. All keys of the range are counted, whatever the limit.
    Get {
        /// Key or range to read.
        #[serde(borrow)]
        keys: Keys<'a>,
        /// Parts of each record to return.
        shape: Shape,
        /// Maximum number of records to return; `None`: all.
        limit: Option<u32>,
    },
    /// A nested transaction: a [`Txn`] encoded by [`Txn::encode`], so that its depth can be checked before it
    /// is decoded.
    Txn(#[serde(with = "serde_bytes")] &'a [u8]),
    /// Like [`Op::Put`], but the transaction is rejected with `key_not_found` unless the key existed before it.
    /// Only in [`Dialect::Etcd`].
    Update {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
        /// The value; `None`: the key keeps its value.
        #[serde(with = "serde_bytes")]
        value: Option<&'a [u8]>,
        /// Lifetime of the key.
        lifetime: Lifetime,
        /// Option to return the previous record.
        previous: Previous,
    },
    /// Like [`Op::Get`], with filters and an order. The count ignores the filters. Only in [`Dialect::Etcd`].
    Select {
        /// Key or range to read.
        #[serde(borrow)]
        keys: Keys<'a>,
        /// Parts of each record to return and to sort by.
        shape: Shape,
        /// The records to return.
        query: Box<Query>,
    },
}

/// Result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnResult {
    /// Revision of the change; the store's current revision if nothing changed.
    pub revision: Revision,
    /// The branch that ran.
    pub branch: Branch,
    /// Results of the operations that ran, in order.
    pub results: Vec<OpResult>,
}

impl TxnResult {
    /// Returns whether all conditions held.
    #[must_use]
    pub fn succeeded(&self) -> bool {
        self.branch == Branch::Then
    }

    /// Records read by the operation at this position; empty if it was not an [`Op::Get`].
    #[must_use]
    pub fn read(&self, place: usize) -> &[KeyValue] {
        match self.results.get(place) {
            Some(OpResult::Got { kvs, .. }) => kvs,
            _ => &[],
        }
    }
}

/// Branch of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Branch {
    /// `then`: all conditions held.
    Then,
    /// `otherwise`: at least one condition failed.
    Otherwise,
}

/// Result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpResult {
    /// The key was set.
    Put {
        /// The previous record, if requested and present.
        previous: Option<KeyValue>,
    },
    /// The number was incremented.
    Incremented {
        /// The new number.
        value: i64,
    },
    /// The keys were deleted.
    Deleted {
        /// Number of deleted keys.
        count: u64,
        /// The previous records in key order, if requested.
        previous: Vec<KeyValue>,
    },
    /// The requested records.
    Got {
        /// Records in key order.
        kvs: Vec<KeyValue>,
        /// Number of keys in the range, whatever the limit.
        count: u64,
    },
    /// Result of a nested transaction.
    Txn {
        /// The branch that ran.
        branch: Branch,
        /// Results of the operations that ran.
        results: Vec<OpResult>,
    },
}

/// Marks the result of an operation whose records are omitted. The mark has the form of a nested transaction,
/// because released programs match [`OpResult`] exhaustively.
#[must_use]
pub fn without_records(result: OpResult) -> OpResult {
    OpResult::Txn {
        branch: Branch::Otherwise,
        results: vec![result],
    }
}

/// Removes the mark of [`without_records`] from the result of an operation other than [`Op::Txn`]. Also returns
/// whether it had one.
#[must_use]
pub fn unwrap_omitted(result: OpResult) -> (OpResult, bool) {
    match result {
        OpResult::Txn { mut results, .. } if results.len() == 1 => (results.remove(0), true),
        complete => (complete, false),
    }
}

impl<'a> Op<'a> {
    /// The keys that the operation reads or writes; `None`: it is a nested transaction.
    #[must_use]
    pub fn keys(&self) -> Option<Keys<'a>> {
        match *self {
            Op::Put { key, .. } | Op::Update { key, .. } | Op::Increment { key, .. } => Some(Keys::One(key)),
            Op::Delete { keys, .. } | Op::Get { keys, .. } | Op::Select { keys, .. } => Some(keys),
            Op::Txn(_) => None,
        }
    }
}

impl<'a> Txn<'a> {
    /// Encodes the transaction for use in [`Op::Txn`].
    #[must_use]
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(self)
            .expect("plain data always encodes")
            .into()
    }

    /// Decodes a transaction.
    ///
    /// # Errors
    /// If the bytes are not exactly one transaction.
    pub fn decode(encoded: &'a [u8]) -> Result<Txn<'a>, postcard::Error> {
        match postcard::take_from_bytes(encoded)? {
            (txn, []) => Ok(txn),
            (_, _) => Err(postcard::Error::DeserializeBadEncoding),
        }
    }

    /// Returns whether one of the branches can write a key.
    #[must_use]
    pub fn has_puts(&self) -> bool {
        self.then.iter().chain(&self.otherwise).any(|op| match op {
            Op::Put { .. } | Op::Update { .. } | Op::Increment { .. } => true,
            Op::Delete { .. } | Op::Get { .. } | Op::Select { .. } => false,
            Op::Txn(encoded) => Txn::decode(encoded).is_ok_and(|txn| txn.has_puts()),
        })
    }

    /// Returns whether neither branch can write anything.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|op| match op {
            Op::Get { .. } | Op::Select { .. } => true,
            Op::Put { .. } | Op::Update { .. } | Op::Increment { .. } | Op::Delete { .. } => false,
            Op::Txn(encoded) => Txn::decode(encoded).is_ok_and(|txn| txn.only_reads()),
        })
    }

    /// Checks a transaction received from a client.
    pub(crate) fn check(&self, limits: &Limits) -> Result<(), Failure> {
        self.check_at((Dialect::Native, 1), &mut 0, limits)
    }

    /// Like [`Txn::check`] for [`Dialect::Etcd`].
    pub(crate) fn check_etcd(&self, limits: &Limits) -> Result<(), Failure> {
        self.check_at((Dialect::Etcd, 1), &mut 0, limits)
    }

    /// Checks one nesting level. `count` is the number of conditions and operations checked so far.
    fn check_at(&self, level: Level, count: &mut usize, limits: &Limits) -> Result<(), Failure> {
        let max = match level.0 {
            Dialect::Native => MAX_TXN_DEPTH,
            Dialect::Etcd => MAX_ETCD_TXN_DEPTH,
        };
        if level.1 > max {
            return Err(refused(format!("transactions are nested more than {max} deep")));
        }
        *count += self.compare.len() + self.then.len() + self.otherwise.len();
        if *count > MAX_TXN_OPS {
            return Err(Failure::new(
                ErrorCode::TooLarge,
                format!("the transaction has more than {MAX_TXN_OPS} conditions and operations"),
            ));
        }
        for compare in &self.compare {
            check_keys(&compare.keys, limits)?;
            if let Test::Value(_, value) = compare.test {
                limits.check_value(value)?;
            }
        }
        let mut ops = self.then.iter().chain(&self.otherwise);
        ops.try_for_each(|op| check_op(op, level, count, limits))
    }
}

/// The dialect of a transaction, and its nesting depth from 1.
type Level = (Dialect, usize);

fn check_op(op: &Op<'_>, (dialect, depth): Level, count: &mut usize, limits: &Limits) -> Result<(), Failure> {
    match op {
        Op::Update { .. } | Op::Select { .. } if dialect == Dialect::Native => Err(refused(
            "only a transaction of the etcd API can update and select".to_owned(),
        )),
        Op::Put {
            key, value, lifetime, ..
        } => check_put(key, value, *lifetime, limits),
        Op::Update {
            key, value, lifetime, ..
        } => check_put(key, value.unwrap_or_default(), *lifetime, limits),
        Op::Increment { key, .. } => limits.check_key(key),
        Op::Delete { keys, .. } | Op::Get { keys, .. } | Op::Select { keys, .. } => check_keys(keys, limits),
        Op::Txn(encoded) => Txn::decode(encoded)
            .map_err(|error| refused(format!("a nested transaction is not valid: {error}")))?
            .check_at((dialect, depth + 1), count, limits),
    }
}

fn check_put(key: &[u8], value: &[u8], lifetime: Lifetime, limits: &Limits) -> Result<(), Failure> {
    limits.check_key(key)?;
    limits.check_value(value)?;
    match lifetime {
        Lifetime::Ttl { ttl_ms } => check_ttl(ttl_ms),
        Lifetime::Lease(LeaseId(0)) => Err(refused("there is no lease 0".to_owned())),
        _ => Ok(()),
    }
}

fn check_keys(keys: &Keys<'_>, limits: &Limits) -> Result<(), Failure> {
    match keys {
        Keys::One(key) => limits.check_key(key),
        Keys::Range { from, to } => {
            check_end(from, limits)?;
            to.map_or(Ok(()), |to| check_end(to, limits))
        }
    }
}

fn refused(message: String) -> Failure {
    Failure::new(ErrorCode::BadRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(key: &[u8]) -> Op<'_> {
        Op::Get {
            keys: Keys::One(key),
            shape: Shape::Records,
            limit: None,
        }
    }

    fn of(op: Op<'_>) -> Txn<'_> {
        Txn {
            then: vec![op],
            ..Txn::default()
        }
    }

    fn refusal(txn: &Txn<'_>) -> ErrorCode {
        txn.check(&Limits::default()).expect_err("refused").code
    }

    fn nested(depth: usize) -> Bytes {
        let mut encoded = Txn::default().encode();
        for _ in 1..depth {
            let txn = Txn {
                then: vec![Op::Txn(&encoded)],
                ..Txn::default()
            };
            encoded = txn.encode();
        }
        encoded
    }

    #[test]
    fn a_transaction_is_as_deep_as_the_limit_and_no_deeper() {
        let limits = Limits::default();
        let (deepest, deeper) = (nested(MAX_TXN_DEPTH), nested(MAX_TXN_DEPTH + 1));
        assert_eq!(Txn::decode(&deepest).expect("one").check(&limits), Ok(()));
        assert_eq!(
            refusal(&Txn::decode(&deeper).expect("one")),
            ErrorCode::BadRequest
        );
        assert_eq!(
            refusal(&Txn {
                otherwise: vec![Op::Txn(b"?")],
                ..Txn::default()
            }),
            ErrorCode::BadRequest
        );
    }

    #[test]
    fn the_dialect_of_etcd_has_more_levels_and_operations() {
        let limits = Limits::default();
        let (deepest, deeper) = (nested(MAX_ETCD_TXN_DEPTH), nested(MAX_ETCD_TXN_DEPTH + 1));
        assert_eq!(Txn::decode(&deepest).expect("one").check_etcd(&limits), Ok(()));
        assert!(Txn::decode(&deeper).expect("one").check_etcd(&limits).is_err());
        let update = of(Op::Update {
            key: b"k",
            value: None,
            lifetime: Lifetime::Kept,
            previous: Previous::Unwanted,
        });
        assert_eq!(update.check_etcd(&limits), Ok(()));
        assert_eq!(refusal(&of(Op::Txn(&update.encode()))), ErrorCode::BadRequest);
    }

    #[test]
    fn operations_are_counted_wherever_they_are_nested() {
        let half = Txn {
            then: vec![get(b"k"); MAX_TXN_OPS / 2],
            ..Txn::default()
        };
        assert_eq!(half.check(&Limits::default()), Ok(()));
        let encoded = half.encode();
        let whole = Txn {
            otherwise: vec![Op::Txn(&encoded); 2],
            ..Txn::default()
        };
        assert_eq!(refusal(&whole), ErrorCode::TooLarge);
    }

    #[test]
    fn times_to_live_of_nothing_and_keys_of_nothing_are_bad_requests() {
        let put = |lifetime| Op::Put {
            key: b"k",
            value: b"v",
            lifetime,
            previous: Previous::Unwanted,
        };
        for op in [
            put(Lifetime::Ttl { ttl_ms: 0 }),
            put(Lifetime::Lease(LeaseId(0))),
            Op::Increment { key: b"", by: 1 },
        ] {
            assert_eq!(refusal(&of(op)), ErrorCode::BadRequest);
        }
    }

    #[test]
    fn an_end_of_a_range_is_bounded_as_keys_are() {
        let limits = Limits {
            key_bytes: 4,
            ..Limits::default()
        };
        let delete = |from, to| {
            of(Op::Delete {
                keys: Keys::Range { from, to },
                previous: Previous::Unwanted,
            })
        };
        // All keys; up to the key after the longest one; an empty range.
        for (from, to) in [(&b""[..], None), (b"", Some(&b"aaaa\0"[..])), (b"b", Some(b"a"))] {
            assert_eq!(delete(from, to).check(&limits), Ok(()));
        }
        for (from, to) in [(&b"123456"[..], None), (b"", Some(&b"123456"[..]))] {
            let refused = delete(from, to).check(&limits).expect_err("over-long");
            assert_eq!(refused.code, ErrorCode::TooLarge);
            let compare = Compare {
                keys: Keys::Range { from, to },
                test: Test::Absent,
            };
            let compared = Txn {
                compare: vec![compare],
                ..Txn::default()
            };
            assert!(compared.check(&limits).is_err());
        }
    }
}
