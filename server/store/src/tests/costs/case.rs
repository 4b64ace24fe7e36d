//! A case of the search: a state, a request and a watch. Any list of genes is one.

use raftkv_protocol::{
    CheckedCommand, Command, Compare, Condition, Keys, LeaseId, Lifetime, Limits, MAX_TXN_OPS, Op, Order,
    Previous, Query, Relation, Revision, Shape, SortBy, Test, Txn,
};

use crate::rules::Rules;
use crate::watch::HubSettings;

pub(super) type Genes = [u8; 40];

/// The lease of the state.
pub(super) const LEASE: LeaseId = LeaseId(7);

/// All limits, divided by one number.
pub(super) struct Scale {
    divisor: usize,
    pub(super) rules: &'static Rules,
    pub(super) hub: HubSettings,
}

impl Scale {
    pub(super) fn new(divisor: usize) -> Scale {
        let (rules, hub) = (
            Rules::of(raftkv_protocol::ClusterVersion::HIGHEST),
            HubSettings::default(),
        );
        let rules = Rules {
            max_range_keys: rules.max_range_keys / divisor,
            max_range_bytes: rules.max_range_bytes / divisor,
            max_answer_bytes: rules.max_answer_bytes / divisor,
            max_answer_records: rules.max_answer_records / divisor,
            max_repeated_visits: rules.max_repeated_visits / divisor,
            max_examined_bytes: rules.max_examined_bytes / divisor as u64,
            ..*rules
        };
        let hub = HubSettings {
            max_message_bytes: hub.max_message_bytes / divisor as u64,
            part_bytes: hub.part_bytes / divisor as u64,
            ..hub
        };
        let rules = Box::leak(Box::new(rules));
        Scale { divisor, rules, hub }
    }
}

/// Turns genes into choices.
struct Choices<'a>(std::slice::Iter<'a, u8>);

impl Choices<'_> {
    fn gene(&mut self) -> usize {
        usize::from(*self.0.next().expect("there are enough genes"))
    }

    fn one_of<T, const N: usize>(&mut self, all: [T; N]) -> T {
        all.into_iter().nth(self.gene() * N / 256).unwrap()
    }

    fn flag(&mut self) -> bool {
        self.one_of([false, true])
    }

    /// A number from 1 to `max`, on a logarithmic scale.
    fn up_to(&mut self, max: usize) -> usize {
        (max.max(1) as f64).powf(self.gene() as f64 / 255.0).round() as usize
    }
}

/// The stored data. All keys have one size, and all values.
#[derive(Debug)]
pub(super) struct State {
    pub(super) keys: usize,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    /// Number of the first keys that are deleted again.
    pub(super) deleted: usize,
    pub(super) lifetime: Lifetime,
    /// Number of the permissions of the sender.
    pub(super) permissions: usize,
    pub(super) is_flushed: bool,
}

impl State {
    pub(super) fn key(&self, number: usize) -> Vec<u8> {
        format!("k{number:07}{}", "-".repeat(self.key_bytes - 8)).into_bytes()
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    CompareRevision,
    CompareValue,
    Count,
    List,
    Get,
    GetLast(SortBy),
    Put(Lifetime),
    Keep,
    Increment,
    Delete,
}

/// Similar conditions or operations.
#[derive(Debug)]
struct Clause {
    step: Step,
    count: usize,
    /// Number of the first key, and its increase from one step to the next.
    first: usize,
    stride: usize,
    /// Number of the keys in each range; `None`: a single key.
    width: Option<usize>,
    previous: Previous,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    Delete,
    Renew,
    Revoke,
    Txn,
    EtcdTxn,
}

/// The means by which a retry is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    Unsafe,
    Key,
    Session,
}

/// A watch of all keys.
#[derive(Debug)]
pub(super) struct Watch {
    pub(super) previous: Previous,
    pub(super) is_metered: bool,
    pub(super) lags: bool,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) state: State,
    kind: Kind,
    clauses: Vec<Clause>,
    value_bytes: usize,
    pub(super) retry: Retry,
    pub(super) watch: Watch,
}

impl Case {
    pub(super) fn of(genes: &Genes, scale: &Scale) -> Case {
        let (mut choose, divisor, limits) = (Choices(genes.iter()), scale.divisor, Limits::default());
        let lifetimes = [
            Lifetime::Unlimited,
            Lifetime::Ttl { ttl_ms: 1 << 30 },
            Lifetime::Lease(LEASE),
        ];
        let key_bytes = 7 + choose.up_to((limits.key_bytes - 7) / divisor.isqrt());
        let value_bytes = choose.up_to(limits.value_bytes / divisor);
        let keys = choose
            .up_to((1 << 18) / divisor)
            .min((1 << 30) / divisor / (key_bytes + value_bytes));
        let state = State {
            keys,
            key_bytes,
            value_bytes,
            deleted: choose.one_of([keys / 16 * 15, keys / 2, 0, 0]),
            lifetime: choose.one_of(lifetimes),
            permissions: choose.up_to((100_000 / divisor).max(1000)),
            is_flushed: choose.one_of([false, true, true]),
        };
        let kind = choose.one_of([
            Kind::Txn,
            Kind::Txn,
            Kind::Put,
            Kind::Delete,
            Kind::Renew,
            Kind::Revoke,
            Kind::Txn,
            Kind::EtcdTxn,
        ]);
        let count = choose.one_of([1, 2, 3, 2]);
        let clause = |_| {
            let lifetime = choose.one_of(lifetimes);
            Clause {
                step: choose.one_of([
                    Step::Get,
                    Step::CompareRevision,
                    Step::CompareValue,
                    Step::Count,
                    Step::List,
                    Step::GetLast(SortBy::ModRevision),
                    Step::GetLast(SortBy::Value),
                    Step::Put(lifetime),
                    Step::Keep,
                    Step::Increment,
                    Step::Delete,
                ]),
                count: choose.up_to(MAX_TXN_OPS / divisor / count),
                first: choose.one_of([0, 0, keys, keys / 2, 0]),
                stride: choose.one_of([0, 1]),
                width: Some(choose.up_to(keys)).filter(|_| choose.flag()),
                previous: choose.one_of([Previous::Unwanted, Previous::Wanted]),
            }
        };
        let mut clauses = Vec::from_iter((0..3).map(clause));
        clauses.truncate(count);
        Case {
            state,
            kind,
            clauses,
            value_bytes: choose.up_to(limits.value_bytes / divisor),
            retry: choose.one_of([Retry::Unsafe, Retry::Session, Retry::Key]),
            watch: Watch {
                previous: choose.one_of([Previous::Unwanted, Previous::Wanted]),
                is_metered: choose.flag(),
                lags: choose.flag(),
            },
        }
    }

    /// Number of the stored values that the request can write again.
    pub(super) fn kept_values(&self) -> u64 {
        let keeping = self
            .clauses
            .iter()
            .filter(|clause| matches!(clause.step, Step::Keep));
        keeping.map(|clause| clause.count as u64).sum()
    }

    /// The request; `None`: it is not valid.
    pub(super) fn command(&self, scale: &Scale) -> Option<CheckedCommand> {
        let mut targets = Vec::new();
        for clause in &self.clauses {
            for first in (0..clause.count).map(|step| clause.first + step * clause.stride) {
                let to = clause.width.map(|width| self.state.key(first + width));
                targets.push((clause, self.state.key(first), to));
            }
        }
        let limits = Limits::default();
        let value = vec![
            b'1';
            self.value_bytes
                .min(limits.request_bytes / scale.divisor / targets.len())
        ];
        let mut txn = Txn::default();
        for (clause, from, to) in &targets {
            clause.add_to(&mut txn, (from, to.as_deref()), &value);
        }
        let (key, condition, ttl_ms) = (&targets[0].1[..], Condition::Always, None);
        let command = match self.kind {
            Kind::Put => Command::Put {
                key,
                value: &value,
                condition,
                ttl_ms,
            },
            Kind::Delete => Command::Delete { key, condition },
            Kind::Renew => Command::RenewLeases {
                ids: vec![LEASE; targets.len()],
            },
            Kind::Revoke => Command::RevokeLease { id: LEASE },
            Kind::Txn => Command::Txn(txn),
            Kind::EtcdTxn => Command::EtcdTxn(txn),
        };
        let command = CheckedCommand::new(&command, &limits).ok()?;
        if self.retry != Retry::Key {
            return Some(command);
        }
        let once = Command::Once {
            idempotency_key: b"key",
            command: command.encoded(),
        };
        CheckedCommand::new(&once, &limits).ok()
    }
}

impl Clause {
    fn add_to<'a>(&self, txn: &mut Txn<'a>, (key, to): (&'a [u8], Option<&'a [u8]>), value: &'a [u8]) {
        let (keys, previous) = (
            to.map_or(Keys::One(key), |_| Keys::Range { from: key, to }),
            self.previous,
        );
        let get = |shape| Op::Get {
            keys,
            shape,
            limit: None,
        };
        let mut compare = |test| txn.compare.push(Compare { keys, test });
        let op = match self.step {
            Step::CompareRevision => return compare(Test::ModRevision(Relation::Less, Revision(1 << 50))),
            Step::CompareValue => return compare(Test::Value(Relation::Less, value)),
            Step::Count => get(Shape::CountOnly),
            Step::List => get(Shape::KeysOnly),
            Step::Get => get(Shape::Records),
            Step::GetLast(sort_by) => {
                let mut query = Query::default();
                (query.sort_by, query.order, query.limit) = (sort_by, Order::Descending, Some(1));
                Op::Select {
                    keys,
                    shape: Shape::Records,
                    query: Box::new(query),
                }
            }
            Step::Put(lifetime) => Op::Put {
                key,
                value,
                lifetime,
                previous,
            },
            Step::Keep => Op::Update {
                key,
                value: None,
                lifetime: Lifetime::Kept,
                previous,
            },
            Step::Increment => Op::Increment { key, by: 1 },
            Step::Delete => Op::Delete { keys, previous },
        };
        txn.then.push(op);
    }
}
