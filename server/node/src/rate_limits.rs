//! Counts the calls of one node against the rate limits of the cluster.
//!
//! ```text
//! request ──Demand::of──► its limits and size ──Counters::admit──► node ──answer_bytes──► Counters::charge
//! ```
//! Each rate has a leaky bucket that holds one second. A call needs room for itself in the bucket of calls, and any
//! room in that of bytes, which can therefore overflow: the size of an answer is known only afterwards. One call of
//! HTTP or etcd can send several requests, so a [`Call`] remembers the limits that have counted it.

#[cfg(test)]
mod tests;

use raftkv_protocol::{
    Command, HistorySubject, Keys, LeaseId, LeaseQuery, LimitScope, MAX_RATE_LIMITS, Part, RateLimit,
    Request, decode_command,
};
use raftkv_raft::Time;

use crate::rights::keys_of;
pub use raftkv_replica::answer_size::answer_bytes;
use raftkv_store::client::Client;

/// The key that `etcdctl endpoint health` reads.
const HEALTH_KEY: &[u8] = b"health";

const SECOND_US: u128 = 1_000_000;

/// Some limits of a list, as one bit for each place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitSet(u128);

const _: () = assert!(MAX_RATE_LIMITS <= u128::BITS as usize);

impl LimitSet {
    fn of(limits: &[RateLimit], mut is_in: impl FnMut(&RateLimit) -> bool) -> LimitSet {
        let places = limits.iter().enumerate().filter(|(_, limit)| is_in(limit));
        LimitSet(places.fold(0, |set, (place, _)| set | 1 << place))
    }

    /// The places, ascending.
    fn places(self) -> impl Iterator<Item = usize> {
        let rest = |set: u128| Some(set).filter(|set| *set != 0);
        std::iter::successors(rest(self.0), move |set| rest(set & (set - 1)))
            .map(|set| set.trailing_zeros() as usize)
    }
}

/// The part of a request that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    limits: LimitSet,
    bytes: u64,
    is_write: bool,
}

impl Demand {
    /// Finds the limits of a request, among at most [`MAX_RATE_LIMITS`]; `None`: it has none.
    ///
    /// Only requests about keys and leases count. Those that keep or release a lease or session do not, because a
    /// refusal would cost the client its locks. Neither do probes and administration.
    #[must_use]
    pub fn of(limits: &[RateLimit], client: &Client, request: &Request) -> Option<Demand> {
        let mut found = LimitSet::of(limits, |limit| match &limit.scope {
            LimitScope::User(name) => client.user.as_deref() == Some(name.as_str()),
            LimitScope::Address(network) => client.address.is_some_and(|address| network.contains(address)),
            _ => false,
        });
        let prefixes = LimitSet::of(limits, |limit| matches!(limit.scope, LimitScope::Prefix(_)));
        if found.0 | prefixes.0 == 0 {
            return None;
        }
        let bytes = visit_request(request, &mut |keys| {
            for place in LimitSet(prefixes.0 & !found.0).places() {
                if matches!(&limits[place].scope, LimitScope::Prefix(prefix) if overlaps(prefix, keys)) {
                    found.0 |= 1 << place;
                }
            }
        })?;
        (found.0 != 0).then_some(Demand {
            limits: found,
            bytes: bytes as u64,
            is_write: matches!(request, Request::Write(command) if !command.only_reads()),
        })
    }

    /// The limits that count the request.
    #[must_use]
    pub fn limits(&self) -> LimitSet {
        self.limits
    }

    /// The limits that count the bytes of the answer; `None`: there are none.
    #[must_use]
    pub fn limits_of_answer(&self, limits: &[RateLimit]) -> Option<LimitSet> {
        let counts_bytes = |place: usize| limits[place].bytes_per_second.is_some();
        self.limits.places().any(counts_bytes).then_some(self.limits)
    }
}

/// Returns whether one of the keys can have the prefix.
fn overlaps(prefix: &[u8], keys: Keys<'_>) -> bool {
    match keys {
        Keys::One(key) => key.starts_with(prefix),
        Keys::Range { from, .. } if from.starts_with(prefix) => true,
        Keys::Range { from, to } => from < prefix && to.is_none_or(|to| prefix < to),
    }
}

/// Visits the keys of a request, and returns its size in bytes; `None`: it does not count.
fn visit_request(request: &Request, visit: &mut impl FnMut(Keys<'_>)) -> Option<usize> {
    let keys = match request {
        Request::Write(command) => {
            visit_command(&decode_command(command.encoded()).ok()?, visit)?;
            return Some(command.encoded().len());
        }
        Request::Get { key, .. } if key == HEALTH_KEY => return None,
        Request::Get { key, .. } => Keys::One(key),
        Request::Range(range) => keys_of(&range.span),
        Request::Watch(watch) => keys_of(&watch.span),
        Request::History(history) => match &history.subject {
            HistorySubject::Key(key) => Keys::One(key),
            HistorySubject::Diff { span, .. } | HistorySubject::Changes(span) => keys_of(span),
        },
        // No lease has this id. A node reads it to wait for all acknowledged writes.
        Request::Lease(LeaseQuery::One(LeaseId(0))) => return None,
        Request::Lease(_) | Request::LeaseKeys { .. } => return Some(0),
        _ => return None,
    };
    visit(keys);
    Some(match keys {
        Keys::One(key) => key.len(),
        Keys::Range { from, to } => from.len() + to.map_or(0, <[u8]>::len),
    })
}

/// Visits the keys of a command; `None`: it does not count.
fn visit_command(command: &Command<'_>, visit: &mut impl FnMut(Keys<'_>)) -> Option<()> {
    let mut counts = false;
    command.walk(|part| {
        let keys = match part {
            Part::Key(key) => Some(Keys::One(key)),
            Part::Compare(compare) => Some(compare.keys),
            Part::Op(op) => op.keys(),
            Part::Txn | Part::NewLease(_) => None,
            Part::Leases(_) | Part::NewSession | Part::Session(_) | Part::AnyData | Part::Administration => {
                return;
            }
        };
        counts = true;
        keys.into_iter().for_each(&mut *visit);
    });
    counts.then_some(())
}

/// The earlier requests of one call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Call {
    counted: LimitSet,
    /// A refusal promises that the call had no effect, so none follows a write.
    has_written: bool,
}

/// The recent use of a list of limits. Each method needs the same list.
#[derive(Clone, Debug, Default)]
pub struct Counters(Vec<Counter>);

/// The contents of the buckets of one limit, in millionths of a call or byte, so that each microsecond drains a
/// whole number.
#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    calls: u128,
    bytes: u128,
    drained_at: Time,
}

impl Counter {
    fn drain(&mut self, limit: &RateLimit, now: Time) {
        // Threads can read the clock in another order than they count.
        let elapsed_us = u128::from(now.0.saturating_sub(self.drained_at.0));
        let drained = |content: u128, rate: Option<u64>| {
            rate.map_or(0, |rate| content.saturating_sub(elapsed_us * u128::from(rate)))
        };
        self.calls = drained(self.calls, limit.calls_per_second);
        self.bytes = drained(self.bytes, limit.bytes_per_second);
        self.drained_at = self.drained_at.max(now);
    }

    fn has_room(&self, limit: &RateLimit) -> bool {
        let size = |rate: u64| u128::from(rate) * SECOND_US;
        limit
            .calls_per_second
            .is_none_or(|rate| self.calls + SECOND_US <= size(rate))
            && limit.bytes_per_second.is_none_or(|rate| self.bytes < size(rate))
    }
}

impl Counters {
    /// The counters for the list `new`. A limit whose rates are those in the list `old` keeps its count.
    #[must_use]
    pub fn following(&self, old: &[RateLimit], new: &[RateLimit]) -> Counters {
        let rates = |limit: &RateLimit| (limit.calls_per_second, limit.bytes_per_second);
        let counter = |new: &RateLimit| {
            let place = old
                .iter()
                .position(|old| old.scope == new.scope && rates(old) == rates(new));
            place.map_or_else(Counter::default, |place| self.0[place])
        };
        Counters(new.iter().map(counter).collect())
    }

    /// Counts a request of a call.
    ///
    /// # Errors
    /// The first limit that the call would exceed. No limit counts it then.
    pub fn admit<'a>(
        &mut self,
        limits: &'a [RateLimit],
        now: Time,
        call: &mut Call,
        demand: Demand,
    ) -> Result<(), &'a RateLimit> {
        let new = LimitSet(demand.limits.0 & !call.counted.0);
        for place in new.places() {
            self.0[place].drain(&limits[place], now);
            if !self.0[place].has_room(&limits[place]) && !call.has_written {
                return Err(&limits[place]);
            }
        }
        for place in new.places() {
            self.0[place].calls += SECOND_US;
        }
        call.counted.0 |= new.0;
        call.has_written |= demand.is_write;
        self.charge(limits, now, demand.limits, demand.bytes);
        Ok(())
    }

    /// Counts bytes of an admitted request or of its answer.
    pub fn charge(&mut self, limits: &[RateLimit], now: Time, charged: LimitSet, bytes: u64) {
        for place in charged.places() {
            self.0[place].drain(&limits[place], now);
            self.0[place].bytes += u128::from(bytes) * SECOND_US;
        }
    }
}
