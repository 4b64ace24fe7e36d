//! Random commands of every kind, with flushes, lookups and restarts in between. `model.rs` runs them.

use bytes::Bytes;
use proptest::prelude::*;
use raftkv_model::Model;
use raftkv_protocol::{
    CheckedCommand, Command, Compare, Condition, Keys, LeaseId, Lifetime, Limits, Once, Op, Previous,
    Relation, Revision, SessionId, Shape, Test, Txn,
};

use super::rig::{delete, put};

pub(super) const KEYS: [&[u8]; 5] = [b"a", b"b", b"c", b"d", b"e"];
/// Bounds of ranges: at keys, between them, and outside of them.
const ENDS: [&[u8]; 6] = [b"", b"a", b"b", b"bb", b"d", b"f"];
const DAY_MS: u64 = 24 * 3600 * 1000;
const VALUES: [&[u8]; 5] = [b"", b"7", b"-3", b"word", b"9223372036854775807"];

#[derive(Clone, Debug)]
pub(super) enum Step {
    Ask(Ask),
    /// Freezes the active memtable.
    Freeze,
    /// Flushes the oldest immutable memtable; it may then be dropped from memory.
    FlushMemtable,
    /// Looks up a key in the LSM store for a reader.
    Lookup(usize),
    /// Takes a snapshot view, which is read at the end.
    Hold,
    /// Restarts the process and replays entries that were not flushed.
    Restart,
}

/// A command.
#[derive(Clone, Debug)]
pub(super) enum Ask {
    Put(usize, Vec<u8>, ConditionSpec, Option<u64>),
    Delete(usize, ConditionSpec),
    Txn(TxnSpec),
    Grant(Option<u64>, u64),
    Renew(Vec<u64>),
    Revoke(u64),
    Open(u64),
    /// Renews a session, chosen by its position among all sessions ever opened.
    Keep(usize),
    Close(usize),
    Once(u8, Box<Ask>),
    /// A write within a session: session, sequence number and first unacknowledged one.
    Within((usize, u64, u64), Box<Ask>),
    Tick,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ConditionSpec {
    Always,
    Absent,
    /// The revision that last changed the key, plus this number.
    Current(u64),
}

/// A generated transaction; keys and values are given by their positions.
#[derive(Clone, Debug)]
pub(super) struct TxnSpec {
    pub(super) compare: Vec<(KeysSpec, TestSpec)>,
    pub(super) then: Vec<OpSpec>,
    pub(super) otherwise: Vec<OpSpec>,
}

/// A key, or a range between two bounds.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeysSpec {
    One(usize),
    Range(usize, Option<usize>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum TestSpec {
    Exists,
    Absent,
    Value(Relation, usize),
    Version(Relation, u64),
    Created(Relation, u64),
    Changed(Relation, u64),
    Lease(Relation, Option<u64>),
}

#[derive(Clone, Debug)]
pub(super) enum OpSpec {
    Put(usize, usize, Lifetime, Previous),
    Increment(usize, i64),
    Delete(KeysSpec, Previous),
    Get(KeysSpec, Shape, Option<u32>),
    Txn(TxnSpec),
}

impl TxnSpec {
    fn encode(&self) -> Bytes {
        let nested = |ops: &[OpSpec]| -> Vec<Bytes> {
            let nested = |op: &OpSpec| match op {
                OpSpec::Txn(txn) => txn.encode(),
                _ => Bytes::new(),
            };
            ops.iter().map(nested).collect()
        };
        let (in_then, in_otherwise) = (nested(&self.then), nested(&self.otherwise));
        let compare = self.compare.iter().map(|(keys, test)| Compare {
            keys: keys.plain(),
            test: test.plain(),
        });
        fn plain<'a>((op, nested): (&OpSpec, &'a Bytes)) -> Op<'a> {
            op.plain(nested)
        }
        let txn = Txn {
            compare: compare.collect(),
            then: self.then.iter().zip(&in_then).map(plain).collect(),
            otherwise: self.otherwise.iter().zip(&in_otherwise).map(plain).collect(),
        };
        txn.encode()
    }
}

impl KeysSpec {
    fn plain(self) -> Keys<'static> {
        match self {
            KeysSpec::One(key) => Keys::One(KEYS[key]),
            KeysSpec::Range(from, to) => Keys::Range {
                from: ENDS[from],
                to: to.map(|to| ENDS[to]),
            },
        }
    }
}

impl TestSpec {
    fn plain(self) -> Test<'static> {
        match self {
            TestSpec::Exists => Test::Exists,
            TestSpec::Absent => Test::Absent,
            TestSpec::Value(relation, value) => Test::Value(relation, VALUES[value]),
            TestSpec::Version(relation, version) => Test::Version(relation, version),
            TestSpec::Created(relation, revision) => Test::CreateRevision(relation, Revision(revision)),
            TestSpec::Changed(relation, revision) => Test::ModRevision(relation, Revision(revision)),
            TestSpec::Lease(relation, lease) => Test::Lease(relation, lease.map(LeaseId)),
        }
    }
}

impl OpSpec {
    fn plain<'a>(&self, nested: &'a [u8]) -> Op<'a> {
        match *self {
            OpSpec::Put(key, value, lifetime, previous) => Op::Put {
                key: KEYS[key],
                value: VALUES[value],
                lifetime,
                previous,
            },
            OpSpec::Increment(key, by) => Op::Increment { key: KEYS[key], by },
            OpSpec::Delete(keys, previous) => Op::Delete {
                keys: keys.plain(),
                previous,
            },
            OpSpec::Get(keys, shape, limit) => Op::Get {
                keys: keys.plain(),
                shape,
                limit,
            },
            OpSpec::Txn(_) => Op::Txn(nested),
        }
    }
}

fn relation() -> impl Strategy<Value = Relation> {
    prop_oneof![
        2 => Just(Relation::Equal),
        1 => Just(Relation::NotEqual),
        1 => Just(Relation::Less),
        1 => Just(Relation::Greater),
    ]
}

fn test() -> impl Strategy<Value = TestSpec> {
    let lease = proptest::option::of(1..4_u64);
    prop_oneof![
        2 => Just(TestSpec::Exists),
        2 => Just(TestSpec::Absent),
        1 => (relation(), 0..VALUES.len()).prop_map(|(relation, value)| TestSpec::Value(relation, value)),
        2 => (relation(), 0..4_u64).prop_map(|(relation, version)| TestSpec::Version(relation, version)),
        1 => (relation(), 0..20_u64).prop_map(|(relation, revision)| TestSpec::Created(relation, revision)),
        1 => (relation(), 0..20_u64).prop_map(|(relation, revision)| TestSpec::Changed(relation, revision)),
        1 => (relation(), lease).prop_map(|(relation, lease)| TestSpec::Lease(relation, lease)),
    ]
}

fn keys() -> impl Strategy<Value = KeysSpec> {
    prop_oneof![
        3 => (0..KEYS.len()).prop_map(KeysSpec::One),
        2 => (0..ENDS.len(), proptest::option::of(0..ENDS.len()))
            .prop_map(|(from, to)| KeysSpec::Range(from, to)),
    ]
}

fn op() -> impl Strategy<Value = OpSpec> {
    let key = || 0..KEYS.len();
    let previous = || prop_oneof![Just(Previous::Unwanted), Just(Previous::Wanted)];
    let lifetime = prop_oneof![
        4 => Just(Lifetime::Unlimited),
        2 => (1..50_u64).prop_map(|ttl_ms| Lifetime::Ttl { ttl_ms }),
        2 => Just(Lifetime::Kept),
        3 => (1..4_u64).prop_map(|id| Lifetime::Lease(LeaseId(id))),
    ];
    let shape = prop_oneof![
        3 => Just(Shape::Records),
        1 => Just(Shape::KeysOnly),
        1 => Just(Shape::CountOnly),
    ];
    prop_oneof![
        4 => (key(), 0..VALUES.len(), lifetime, previous())
            .prop_map(|(key, value, lifetime, previous)| OpSpec::Put(key, value, lifetime, previous)),
        2 => (key(), -5..5_i64).prop_map(|(key, by)| OpSpec::Increment(key, by)),
        2 => (keys(), previous()).prop_map(|(keys, previous)| OpSpec::Delete(keys, previous)),
        3 => (keys(), shape, proptest::option::weighted(0.2, 0..3_u32))
            .prop_map(|(keys, shape, limit)| OpSpec::Get(keys, shape, limit)),
    ]
}

fn txn() -> impl Strategy<Value = TxnSpec> {
    fn of(op: impl Strategy<Value = OpSpec> + Clone) -> impl Strategy<Value = TxnSpec> {
        let compare = proptest::collection::vec((keys(), test()), 0..3);
        let ops = proptest::collection::vec(op, 0..4);
        (compare, ops.clone(), ops).prop_map(|(compare, then, otherwise)| TxnSpec {
            compare,
            then,
            otherwise,
        })
    }
    let op = op().boxed();
    let nested = of(op.clone()).prop_map(OpSpec::Txn);
    of(prop_oneof![5 => op, 1 => nested].boxed())
}

/// Puts and deletes of single keys, so that many versions of each lie in the layers.
pub(super) fn writes() -> impl Strategy<Value = Vec<(u64, Step)>> {
    let key = || 0..KEYS.len();
    let condition = prop_oneof![
        3 => Just(ConditionSpec::Always),
        1 => Just(ConditionSpec::Absent),
        1 => (0..2u64).prop_map(ConditionSpec::Current),
    ];
    let value = proptest::collection::vec(any::<u8>(), 0..40);
    let step = prop_oneof![
        4 => (key(), value, condition.clone(), proptest::option::of(1..50u64))
            .prop_map(|(key, value, condition, ttl_ms)| Step::Ask(Ask::Put(key, value, condition, ttl_ms))),
        2 => (key(), condition).prop_map(|(key, condition)| Step::Ask(Ask::Delete(key, condition))),
        1 => Just(Step::Ask(Ask::Tick)),
        2 => Just(Step::Freeze),
        2 => Just(Step::FlushMemtable),
        2 => key().prop_map(Step::Lookup),
        1 => Just(Step::Hold),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec((0..200u64, step), 0..120)
}

/// Transactions, leases, sessions and idempotency keys.
pub(super) fn commands() -> impl Strategy<Value = Vec<(u64, Step)>> {
    let ttl_ms = || 20..150_u64;
    let plain = prop_oneof![
        2 => (0..KEYS.len(), 0..VALUES.len(), proptest::option::weighted(0.3, 1..50_u64))
            .prop_map(|(key, value, ttl_ms)| Ask::Put(key, VALUES[value].to_vec(), ConditionSpec::Always, ttl_ms)),
        6 => txn().prop_map(Ask::Txn),
        2 => (proptest::option::weighted(0.8, 1..4_u64), ttl_ms()).prop_map(|(id, ttl_ms)| Ask::Grant(id, ttl_ms)),
        1 => proptest::collection::vec(1..4_u64, 0..3).prop_map(Ask::Renew),
        1 => (1..4_u64).prop_map(Ask::Revoke),
        1 => ttl_ms().prop_map(Ask::Open),
        1 => (0..3_usize).prop_map(Ask::Keep),
        1 => (0..3_usize).prop_map(Ask::Close),
    ]
    .boxed();
    let named = (0..3_u8, plain.clone()).prop_map(|(name, ask)| Ask::Once(name, Box::new(ask)));
    let once = (0..3_usize, 1..6_u64, 1..3_u64)
        .prop_map(|(place, sequence, first)| (place, sequence, first.min(sequence)));
    let inner = prop_oneof![5 => plain.clone(), 1 => named.clone()];
    let within = (once, inner).prop_map(|(once, ask)| Ask::Within(once, Box::new(ask)));
    let ask = prop_oneof![
        15 => plain,
        3 => named,
        6 => within,
        1 => Just(Ask::Tick),
    ];
    // Idempotency keys expire after a day.
    let log_time_ms = prop_oneof![40 => 0..200_u64, 1 => DAY_MS..DAY_MS + 200];
    let step = prop_oneof![
        10 => ask.prop_map(Step::Ask),
        2 => Just(Step::Freeze),
        2 => Just(Step::FlushMemtable),
        1 => (0..KEYS.len()).prop_map(Step::Lookup),
        1 => Just(Step::Hold),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec((log_time_ms, step), 0..100)
}

/// Encodes and checks a command, as a client does. `opened` has all sessions ever opened.
pub(super) fn encoded(model: &Model, opened: &[SessionId], ask: &Ask) -> CheckedCommand {
    let checked = |command: &Command<'_>| CheckedCommand::new(command, &Limits::default()).unwrap();
    let session = |place: &usize| match opened.len() {
        0 => SessionId(9999),
        count => opened[place % count],
    };
    let plain = |key: usize, condition| match condition {
        ConditionSpec::Always => Condition::Always,
        ConditionSpec::Absent => Condition::Absent,
        ConditionSpec::Current(offset) => {
            let record = model.record_at(KEYS[key], model.revision());
            Condition::ModRevision(Revision(
                record.map_or(1, |record| record.mod_revision.0) + offset,
            ))
        }
    };
    match ask {
        Ask::Put(key, value, condition, ttl_ms) => {
            checked(&put(KEYS[*key], value, plain(*key, *condition), *ttl_ms))
        }
        Ask::Delete(key, condition) => checked(&delete(KEYS[*key], plain(*key, *condition))),
        Ask::Txn(spec) => {
            let encoded = spec.encode();
            checked(&Command::Txn(Txn::decode(&encoded).unwrap()))
        }
        Ask::Grant(id, ttl_ms) => checked(&Command::GrantLease {
            id: id.map(LeaseId),
            ttl_ms: *ttl_ms,
        }),
        Ask::Renew(ids) => checked(&Command::RenewLeases {
            ids: ids.iter().copied().map(LeaseId).collect(),
        }),
        Ask::Revoke(id) => checked(&Command::RevokeLease { id: LeaseId(*id) }),
        Ask::Open(ttl_ms) => checked(&Command::OpenSession { ttl_ms: *ttl_ms }),
        Ask::Keep(place) => checked(&Command::RenewSession {
            session: session(place),
        }),
        Ask::Close(place) => checked(&Command::CloseSession {
            session: session(place),
        }),
        Ask::Once(name, ask) => checked(&Command::Once {
            idempotency_key: &[*name],
            command: encoded(model, opened, ask).encoded(),
        }),
        Ask::Within((place, sequence, first_unacknowledged), ask) => {
            encoded(model, opened, ask).within(Once {
                session: session(place),
                sequence: *sequence,
                first_unacknowledged: *first_unacknowledged,
            })
        }
        Ask::Tick => CheckedCommand::tick(),
    }
}
