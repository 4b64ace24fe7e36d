//! Transactions of tenants, with conditions, ranges, lifetimes and nested transactions.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{
    CheckedCommand, Command, Compare, KeySpan, Keys, Lifetime, Op, Order, Previous, Query, Relation,
    Revision, Shape, SortBy, Test, Txn,
};

use super::commands::{Material, checked, only};
use crate::mix::Mix;
use crate::random::log_uniform;

/// First seed for the random ranges.
const RANGES: u64 = 1 << 32;

/// First seed for the operations that only the dialect of etcd has.
const ETCD: u64 = 2 << 32;

/// Maximum depth of nested transactions. Both branches hold the inner one, so each level doubles the size.
const MAX_DEPTH: usize = 4;

/// The usual keys of all tenants.
const ALL_KEYS: Keys<'_> = Keys::Range {
    from: b"number",
    to: Some(b"texu"),
};

impl Material<'_> {
    /// Returns a transaction with comparisons and operations over several keys, some of them with nested
    /// transactions. With `may_import`, a few are imports, about half of which skip revisions, or compactions. With
    /// `has_version_2`, some are in the dialect of etcd.
    pub(super) fn transact(&self, draw: u32, may_import: bool, has_version_2: bool) -> CheckedCommand {
        let mix = self.arguments.mix;
        let mut etcd = Rng::with_seed(ETCD + u64::from(draw));
        let is_of_etcd = etcd.u32(..3) == 0 || mix.varies(&mut etcd, "clients of etcd");
        let rng = &mut Rng::with_seed(u64::from(draw));
        let (texts, numbers): (Vec<Bytes>, Vec<Bytes>) = (0..self.keys)
            .map(|key| (self.text_key(key), self.number_key(key)))
            .unzip();
        let spans = Vec::from_iter((0..if mix.is_usual() { 0 } else { 4 }).map(|_| self.arguments.span(rng)));
        let from = Source {
            texts: &texts,
            numbers: &numbers,
            spans: &spans,
            value: &self.arguments.value(self.attempt),
            material: self,
            mix,
            // A separate random stream for ranges keeps the other draws independent of them.
            ranges: RefCell::new(Rng::with_seed(RANGES + u64::from(draw))),
            etcd: (has_version_2 && is_of_etcd).then_some(RefCell::new(etcd)),
            next_key: mix
                .varies(rng, "consecutive keys")
                .then(|| Cell::new(rng.usize(..texts.len()))),
        };
        let inner = from.nested(rng, 2);
        let inner = (rng.u32(..5) == 0 || (from.etcd.is_some() && rng.bool())).then_some(&inner[..]);
        let txn = from.txn(rng, inner);
        if from.etcd.is_some() {
            return checked(&Command::EtcdTxn(txn));
        }
        if may_import && rng.u32(..8) == 0 {
            let floor = Revision((self.revision + rng.u64(..200)).saturating_sub(100));
            return checked(&Command::Import { floor, txn });
        }
        if may_import && rng.u32(..16) == 0 {
            let oldest = Revision((self.revision + 10).saturating_sub(rng.u64(..100)));
            return checked(&Command::Compact { oldest });
        }
        checked(&Command::Txn(txn))
    }

    /// Returns a transaction that writes nearly `max` keys.
    pub(super) fn load(&self, rng: &mut Rng, max: u32) -> CheckedCommand {
        let keys = Vec::from_iter((rng.u32(..max / 10)..max).map(|number| format!("load{number:04}")));
        let value = self.attempt.value(0);
        let lifetime = match (rng.u32(..3), self.lease) {
            (0, _) => Lifetime::Unlimited,
            (1, Some(lease)) => Lifetime::Lease(lease),
            _ => Lifetime::Ttl {
                ttl_ms: self.key_ttl_ms(rng),
            },
        };
        let puts = keys.iter().map(|key| Op::Put {
            key: key.as_bytes(),
            value: &value,
            lifetime,
            previous: Previous::Unwanted,
        });
        checked(&Command::Txn(Txn {
            then: puts.collect(),
            ..Txn::default()
        }))
    }

    /// Returns a transaction that deletes most keys of the loads.
    pub(super) fn unload(&self, rng: &mut Rng) -> CheckedCommand {
        let from = format!("load{:04}", rng.u32(..50));
        only(Op::Delete {
            keys: Keys::Range {
                from: from.as_bytes(),
                to: Some(b"loae"),
            },
            previous: [Previous::Unwanted, Previous::Wanted][rng.usize(..2)],
        })
    }
}

/// Data that operations borrow from.
struct Source<'a> {
    texts: &'a [Bytes],
    numbers: &'a [Bytes],
    /// Ranges with any bounds.
    spans: &'a [KeySpan],
    value: &'a Bytes,
    material: &'a Material<'a>,
    mix: Mix,
    ranges: RefCell<Rng>,
    /// Random stream for the dialect of etcd; `None`: the transaction is native.
    etcd: Option<RefCell<Rng>>,
    /// The next key to write; `None`: any. With random keys, a long transaction fails because it writes one twice.
    next_key: Option<Cell<usize>>,
}

impl<'a> Source<'a> {
    /// Draws a transaction at this depth, and those within it.
    fn nested(&self, rng: &mut Rng, depth: usize) -> Bytes {
        let goes_deeper = depth < MAX_DEPTH && self.mix.varies(rng, "deep transactions");
        let inner = goes_deeper.then(|| self.nested(rng, depth + 1));
        self.txn(rng, inner.as_deref()).encode()
    }

    fn txn<'t>(&self, rng: &mut Rng, inner: Option<&'t [u8]>) -> Txn<'t>
    where
        'a: 't,
    {
        let compare = (0..rng.usize(..3)).map(|_| self.compare(rng)).collect();
        let count = match &self.next_key {
            Some(_) => log_uniform(rng, 1, self.texts.len() as u64) as usize,
            None => rng.usize(1..5),
        };
        let mut then: Vec<Op<'t>> = (0..count).map(|_| self.op(rng)).collect();
        let mut otherwise: Vec<Op<'t>> = (0..rng.usize(..4)).map(|_| self.op(rng)).collect();
        for branch in [&mut then, &mut otherwise] {
            branch.extend(inner.map(Op::Txn));
            if self.mix.varies(rng, "nested transactions come first") {
                branch.reverse();
            }
        }
        Txn {
            compare,
            then,
            otherwise,
        }
    }

    fn key(&self, rng: &mut Rng) -> &'a [u8] {
        let all = if rng.bool() { self.texts } else { self.numbers };
        &all[rng.usize(..all.len())]
    }

    fn written_key(&self, rng: &mut Rng, all: &'a [Bytes]) -> &'a [u8] {
        match &self.next_key {
            Some(next) => &all[next.replace(next.get() + 1) % all.len()],
            None => &all[rng.usize(..all.len())],
        }
    }

    /// Draws a key or, in one of four cases of the usual mix, a range.
    fn keys(&self, rng: &mut Rng) -> Keys<'a> {
        let one = self.key(rng);
        let rng = &mut *self.ranges.borrow_mut();
        if self.mix.varies(rng, "ranges of transactions") {
            let KeySpan { from, to } = &self.spans[rng.usize(..self.spans.len())];
            let to = to.as_deref();
            return Keys::Range { from, to };
        }
        if rng.u32(..4) != 0 {
            return Keys::One(one);
        }
        let (from, to): (&[u8], &[u8]) = match rng.u32(..8) {
            0 => (b"number", b"texu"),
            1 => (b"number", b"numbes"),
            2 => (b"text", b"texu"),
            // Random bounds: the range is often empty, and covers any kind of key.
            3 => (one, self.key(rng)),
            _ => (one, if one.starts_with(b"n") { b"numbes" } else { b"texu" }),
        };
        match from < to {
            true => Keys::Range { from, to: Some(to) },
            false => Keys::One(one),
        }
    }

    /// Like [`Source::keys`], but spares the keys whose whole history the checker of linearizability must know.
    fn deleted_keys(&self, rng: &mut Rng) -> Keys<'a> {
        const FIRST: &[u8] = b"key";
        const END: &[u8] = b"kez";
        match self.keys(rng) {
            Keys::Range { from, to } if from < END && to.is_none_or(|to| to > FIRST) => match rng.bool() {
                true => Keys::Range { from: END, to },
                false => Keys::Range {
                    from,
                    to: Some(FIRST),
                },
            },
            keys => keys,
        }
    }

    fn compare(&self, rng: &mut Rng) -> Compare<'a> {
        let relations = [
            Relation::Equal,
            Relation::NotEqual,
            Relation::Less,
            Relation::Greater,
        ];
        let relation = relations[rng.usize(..4)];
        if self.mix.varies(rng, "compare and swap") {
            return self.compare_with_seen(rng, relation);
        }
        let material = self.material;
        let revision = Revision(material.revision.saturating_sub(rng.u64(..20)));
        let test = self.mix.draw(
            rng,
            "kinds of conditions",
            &[
                (1, &|_| Test::Exists),
                (1, &|_| Test::Absent),
                (1, &|_| Test::Value(relation, b"5")),
                (1, &|rng| Test::Version(relation, rng.u64(..4))),
                (1, &|_| Test::CreateRevision(relation, revision)),
                (2, &|_| Test::ModRevision(relation, revision)),
                (1, &|_| Test::Lease(relation, material.lease)),
                (0, &|rng| {
                    Test::Value(relation, material.arguments.common_value(rng))
                }),
            ],
        );
        Compare {
            keys: self.keys(rng),
            test,
        }
    }

    /// Draws a comparison with the record that a read would have returned just now.
    fn compare_with_seen(&self, rng: &mut Rng, relation: Relation) -> Compare<'a> {
        let key = self.key(rng);
        let test = match (self.material.observer.shown_record(key), rng.u32(..4)) {
            (None, 0) => Test::Version(relation, 0),
            (None, 1) => Test::ModRevision(relation, Revision(0)),
            (None, _) => Test::CreateRevision(relation, Revision(0)),
            (Some(seen), 0) => Test::Version(relation, seen.version),
            (Some(seen), 1) => Test::ModRevision(relation, seen.mod_revision),
            (Some(seen), 2) => Test::CreateRevision(relation, seen.create_revision),
            (Some(seen), _) => Test::Lease(relation, seen.lease),
        };
        let keys = Keys::One(key);
        Compare { keys, test }
    }

    fn op(&self, rng: &mut Rng) -> Op<'a> {
        let op = self.native_op(rng);
        let Some(etcd) = &self.etcd else { return op };
        let rng = &mut *etcd.borrow_mut();
        match op {
            Op::Put {
                key,
                value,
                lifetime,
                previous,
            } if rng.u32(..3) == 0 && self.may_update(key) => Op::Update {
                key,
                value: rng.bool().then_some(value),
                lifetime,
                previous,
            },
            Op::Get { keys, shape, .. } if rng.u32(..4) != 0 => Op::Select {
                keys: [keys, ALL_KEYS][rng.usize(..2)],
                shape,
                query: Box::new(self.query(rng)),
            },
            op => op,
        }
    }

    /// A long transaction would rarely find all the keys that it updates.
    fn may_update(&self, key: &[u8]) -> bool {
        self.next_key.is_none() || self.material.observer.shown_record(key).is_some()
    }

    fn query(&self, rng: &mut Rng) -> Query {
        let near = |rng: &mut Rng| Revision((self.material.revision + 5).saturating_sub(rng.u64(..40)));
        let filter = |rng: &mut Rng| match rng.u32(..6) {
            0 => near(rng)..=*Query::ANY.end(),
            1 => Revision(0)..=near(rng),
            _ => Query::ANY,
        };
        let attributes = [
            SortBy::Key,
            SortBy::Version,
            SortBy::CreateRevision,
            SortBy::ModRevision,
            SortBy::Value,
        ];
        let mut query = Query::default();
        query.at = (rng.u32(..8) == 0).then(|| near(rng));
        (query.created, query.modified) = (filter(rng), filter(rng));
        query.sort_by = attributes[rng.usize(..attributes.len())];
        query.order = [Order::Ascending, Order::Descending][rng.usize(..2)];
        query.limit = self.limit(rng, [None, Some(0), Some(1), Some(2)]);
        query
    }

    fn limit(&self, rng: &mut Rng, usual: [Option<u32>; 4]) -> Option<u32> {
        match self.mix.varies(rng, "limits of transactions") {
            true => Some(log_uniform(rng, 1, 2 * self.texts.len() as u64) as u32),
            false => usual[rng.usize(..4)],
        }
    }

    fn native_op(&self, rng: &mut Rng) -> Op<'a> {
        let previous = match rng.bool() {
            true => Previous::Wanted,
            false => Previous::Unwanted,
        };
        let put = |rng: &mut Rng, keys: &'a [Bytes], usual: &dyn Fn(&mut Rng) -> &'a [u8]| Op::Put {
            key: self.written_key(rng, keys),
            value: match self.mix.varies(rng, "common values") {
                true => self.material.arguments.common_value(rng),
                false => usual(rng),
            },
            lifetime: self.lifetime(rng),
            previous,
        };
        let number = |rng: &mut Rng| -> &'a [u8] { if rng.u32(..8) == 0 { b"no number" } else { b"41" } };
        self.mix.draw(
            rng,
            "kinds of operations in transactions",
            &[
                (3, &|rng| put(rng, self.texts, &|_| self.value)),
                (1, &|rng| put(rng, self.numbers, &number)),
                (2, &|rng| Op::Increment {
                    key: self.written_key(rng, self.numbers),
                    by: match self.mix.varies(rng, "summands") {
                        true => [0, 1, -1, -1, -100, i64::MAX, i64::MIN][rng.usize(..7)],
                        false => 1 + (self.material.attempt.0 & 0xffff) as i64,
                    },
                }),
                (1, &|rng| Op::Delete {
                    keys: self.deleted_keys(rng),
                    previous,
                }),
                (3, &|rng| Op::Get {
                    keys: self.keys(rng),
                    shape: [Shape::Records, Shape::Records, Shape::KeysOnly, Shape::CountOnly]
                        [rng.usize(..4)],
                    limit: self.limit(rng, [None, None, Some(0), Some(1)]),
                }),
            ],
        )
    }

    fn lifetime(&self, rng: &mut Rng) -> Lifetime {
        let material = self.material;
        let leased = material.lease.map_or(Lifetime::Unlimited, Lifetime::Lease);
        let expiring = |rng: &mut Rng| Lifetime::Ttl {
            ttl_ms: material.key_ttl_ms(rng),
        };
        self.mix.draw(
            rng,
            "lifetimes",
            &[
                (1, &expiring),
                (1, &|_| Lifetime::Kept),
                (2, &|_| leased),
                (4, &|_| Lifetime::Unlimited),
                (0, &|rng| {
                    rng.choice(material.leases)
                        .map_or(leased, |id| Lifetime::Lease(*id))
                }),
            ],
        )
    }
}
