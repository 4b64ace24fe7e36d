//! Limits of failed logins, for each client address. They slow down guessing, and leave other addresses alone.
//! Only a new guess counts, so a client that repeats an old password does not lock out others at its address.
//!
//! Attempts beyond a limit wait in a line, so a guesser cannot take each new allowance before the owner of the
//! password. The line treats all passwords alike: any preference for the right one would reveal it without a check.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use raftkv_protocol::Owner;
use tokio::sync::Mutex;

/// Failures that are allowed at once, and the interval between further ones.
#[derive(Clone, Copy)]
struct Rate(u32, Duration);

const FOR_ONE_NAME: Rate = Rate(10, Duration::from_secs(1));
const FOR_ALL_NAMES: Rate = Rate(100, Duration::from_millis(200));

/// Number of remembered addresses.
const MAX_SOURCES: usize = 4096;

/// Number of wrong guesses that are remembered for one address.
const MAX_GUESSES: usize = 128;

/// Short digest of a name and a password, and of the stored hash that it was compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Guess(pub(super) [u8; 8]);

/// Time at which all recorded failures are forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Debt(Instant);

impl Debt {
    /// Time until a further attempt is allowed.
    fn delay(self, Rate(burst, interval): Rate, now: Instant) -> Duration {
        self.0.saturating_duration_since(now + interval * (burst - 1))
    }

    fn add(&mut self, Rate(_, interval): Rate, now: Instant) {
        self.0 = self.0.max(now) + interval;
    }
}

/// One of the limits of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    Name(Owner),
    AllNames,
}

/// The recent failures of one address.
#[derive(Debug)]
pub(super) struct Source {
    all: Debt,
    by_name: BTreeMap<Owner, Debt>,
    /// The lines in which attempts wait.
    lines: BTreeMap<Limit, Weak<Mutex<()>>>,
    /// The wrong guesses, with the most recently used one last.
    wrong: VecDeque<Guess>,
    /// Held while a hash is computed for this address. So parallel attempts cannot pass the limits together,
    /// and one address cannot occupy all workers.
    pub(super) turn: Arc<Mutex<()>>,
}

impl Source {
    pub(super) fn allows_name(&self, name: &str, now: Instant) -> bool {
        self.delay(Limit::Name(Owner::of(name)), now).is_zero()
    }

    pub(super) fn allows_any(&self, now: Instant) -> bool {
        self.delay(Limit::AllNames, now).is_zero()
    }

    /// Time until this limit allows a further attempt.
    pub(super) fn delay(&self, limit: Limit, now: Instant) -> Duration {
        match limit {
            Limit::Name(name) => self
                .by_name
                .get(&name)
                .map_or(Duration::ZERO, |debt| debt.delay(FOR_ONE_NAME, now)),
            Limit::AllNames => self.all.delay(FOR_ALL_NAMES, now),
        }
    }

    /// The line for this limit, which serves in the order of arrival. `None`: an attempt need not wait.
    pub(super) fn line(&mut self, limit: Limit, now: Instant) -> Option<Arc<Mutex<()>>> {
        let waiting = self.lines.get(&limit).and_then(Weak::upgrade);
        if waiting.is_some() || self.delay(limit, now).is_zero() {
            return waiting;
        }
        let line = Arc::default();
        self.lines.retain(|_, line| line.strong_count() > 0);
        self.lines.insert(limit, Arc::downgrade(&line));
        Some(line)
    }

    /// Returns whether this guess has been found wrong before.
    pub(super) fn repeats(&mut self, guess: Guess) -> bool {
        let place = self.wrong.iter().position(|wrong| *wrong == guess);
        let known = place.and_then(|place| self.wrong.remove(place));
        self.wrong.extend(known);
        known.is_some()
    }

    pub(super) fn note_wrong(&mut self, guess: Guess) {
        if self.wrong.len() == MAX_GUESSES {
            self.wrong.pop_front();
        }
        self.wrong.push_back(guess);
    }

    pub(super) fn note_failure(&mut self, name: &str, now: Instant) {
        self.by_name.retain(|_, debt| debt.0 > now);
        let debt = self.by_name.entry(Owner::of(name)).or_insert(Debt(now));
        debt.add(FOR_ONE_NAME, now);
        if self.allows_any(now) {
            self.all.add(FOR_ALL_NAMES, now);
        }
    }
}

/// The addresses that have tried passwords.
#[derive(Debug, Default)]
pub(super) struct Throttle(BTreeMap<Option<IpAddr>, Source>);

impl Throttle {
    pub(super) fn source(&mut self, address: Option<IpAddr>, now: Instant) -> &mut Source {
        let address = address.map(network);
        if self.0.len() >= MAX_SOURCES && !self.0.contains_key(&address) {
            // The half with the fewest recent failures is forgotten.
            let debt = |source: &Source| source.by_name.values().copied().fold(source.all, Debt::max);
            let mut debts: Vec<_> = self
                .0
                .iter()
                .map(|(address, source)| (debt(source), *address))
                .collect();
            debts.sort_unstable();
            for (_, address) in &debts[..MAX_SOURCES / 2] {
                self.0.remove(address);
            }
        }
        self.0.entry(address).or_insert_with(|| Source {
            all: Debt(now),
            by_name: BTreeMap::new(),
            lines: BTreeMap::new(),
            wrong: VecDeque::new(),
            turn: Arc::default(),
        })
    }
}

/// One IPv6 client can use all addresses of its /64 network.
pub(super) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Option<IpAddr> {
        text.parse().ok()
    }

    #[test]
    fn failures_slow_down_only_their_name_at_their_address() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..10 {
            let source = throttle.source(address("2001:db8::1"), now);
            assert!(source.allows_name("root", now));
            source.note_failure("root", now);
        }
        let source = throttle.source(address("2001:db8::2"), now);
        assert!(!source.allows_name("root", now));
        assert!(source.allows_name("root", now + Duration::from_secs(1)));
        assert!(source.allows_name("alice", now) && source.allows_any(now));
        (0..90).for_each(|number| source.note_failure(&number.to_string(), now));
        assert!(!source.allows_any(now) && source.allows_any(now + Duration::from_millis(200)));
        let elsewhere = throttle.source(address("2001:db8:1::1"), now);
        assert!(elsewhere.allows_name("root", now) && elsewhere.allows_any(now));
    }

    #[test]
    fn many_addresses_do_not_displace_one_that_fails() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        (0..10).for_each(|_| throttle.source(None, now).note_failure("root", now));
        for number in 0..3 * MAX_SOURCES as u32 {
            throttle.source(Some(number.to_be_bytes().into()), now);
        }
        assert!(throttle.0.len() <= MAX_SOURCES);
        assert!(!throttle.source(None, now).allows_name("root", now));
    }

    #[test]
    fn few_guesses_are_remembered_and_a_repeated_one_stays() {
        let mut throttle = Throttle::default();
        let source = throttle.source(None, Instant::now());
        let guess = |number: usize| Guess((number as u64).to_be_bytes());
        for number in 0..3 * MAX_GUESSES {
            assert!(!source.repeats(guess(number)));
            source.note_wrong(guess(number));
            assert!(source.repeats(guess(0)));
        }
        assert_eq!(source.wrong.len(), MAX_GUESSES);
        assert!(!source.repeats(guess(1)));
    }
}
