//! The expiry of the tokens of logins by password. Times are whole seconds since 1970, and callers pass the present.
//!
//! A token has the time of its login, and each node applies its own [`Periods`]. As in etcd, a use restarts the idle
//! time only at the node that sees it.
//!
//! A member without periods accepts only tokens without a time. While one answers, as during a rolling change of the
//! settings, all nodes issue and accept those. That admits nobody whom this member would refuse.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use raftkv_protocol::Owner;

use crate::sync::{Mutex, MutexGuard};

/// Maximum number of tokens whose last use a node remembers. Beyond it, the user with the most gives way. The idle
/// time of a token that is not remembered counts from its login.
const MAX_REMEMBERED: usize = 100_000;

/// The times after which a token expires, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Periods {
    /// Counts from the login.
    pub(crate) lifetime: Option<u64>,
    /// Counts from the last use.
    pub(crate) idle: Option<u64>,
}

/// The user of a token, and the time of the login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    pub(super) owner: Owner,
    pub(super) issued: u64,
}

/// The present, rounded down.
pub(super) fn now() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.unwrap_or_default().as_secs()
}

/// The expiry at one node. Without periods it takes no lock.
#[derive(Debug, Default)]
pub(crate) struct LoginExpiry(OnceLock<Mutex<Ledger>>);

impl LoginExpiry {
    /// Sets the periods, before the node serves.
    pub(crate) fn set(&self, periods: Periods) {
        if periods.lifetime.or(periods.idle).is_some() {
            self.0.get_or_init(|| Mutex::new(Ledger::new(periods)));
        }
    }

    /// Returns whether this node has periods.
    pub(crate) fn is_set(&self) -> bool {
        self.0.get().is_some()
    }

    fn ledger(&self) -> Option<MutexGuard<'_, Ledger>> {
        Some(self.0.get()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Notes whether a member without periods answers. Returns whether that is a change.
    pub(crate) fn suspend(&self, is_suspended: bool) -> bool {
        self.ledger().is_some_and(|mut ledger| {
            std::mem::replace(&mut ledger.is_suspended, is_suspended) != is_suspended
        })
    }

    /// The time for a new token; `None`: it gets none. It is rounded up, so no token expires early.
    pub(super) fn time_of_login(&self, now: u64) -> Option<NonZeroU32> {
        let time = NonZeroU32::MIN.saturating_add(now.try_into().unwrap_or(u32::MAX));
        (!self.ledger()?.is_suspended).then_some(time)
    }

    /// The time from which a token is refused, unless it is used before; `None`: never.
    pub(super) fn end(&self, token: Option<Stamp>) -> Option<u64> {
        match self.ledger() {
            Some(ledger) => ledger.end(token),
            None => token.map(|_| 0),
        }
    }

    /// Returns whether a token is still valid, and then restarts its idle time. Only a node with periods asks for
    /// the present.
    pub(super) fn admit(&self, token: Option<Stamp>, now: impl FnOnce() -> u64) -> bool {
        match self.ledger() {
            Some(mut ledger) => ledger.admit(token, now()),
            // Another node may have let a token with a time expire.
            None => token.is_none(),
        }
    }
}

#[derive(Debug)]
struct Ledger {
    periods: Periods,
    is_suspended: bool,
    /// The last use of each token that was used after the second of its login, rounded up.
    last_uses: BTreeMap<Stamp, u64>,
    /// Number of the tokens of each user in `last_uses`.
    counts: BTreeMap<Owner, usize>,
    /// Time of the last removal of idle tokens.
    swept_at: u64,
}

impl Ledger {
    fn new(periods: Periods) -> Ledger {
        Ledger {
            periods,
            is_suspended: false,
            last_uses: BTreeMap::new(),
            counts: BTreeMap::new(),
            swept_at: 0,
        }
    }

    fn end(&self, token: Option<Stamp>) -> Option<u64> {
        let Some(token) = token else {
            return (!self.is_suspended).then_some(0);
        };
        let used = self.last_uses.get(&token).map_or(token.issued, |used| *used);
        let after = |start: u64, period: Option<u64>| Some(start.saturating_add(period?));
        let ends = [
            after(token.issued, self.periods.lifetime),
            after(used, self.periods.idle),
        ];
        ends.into_iter().flatten().min()
    }

    fn admit(&mut self, token: Option<Stamp>, now: u64) -> bool {
        if self.end(token).is_some_and(|end| end <= now) {
            return false;
        }
        if let (Some(token), Some(idle)) = (token.filter(|token| token.issued <= now), self.periods.idle) {
            if now.abs_diff(self.swept_at) >= idle {
                self.swept_at = now;
                self.last_uses.retain(|_, used| used.saturating_add(idle) > now);
                self.counts.clear();
                for remembered in self.last_uses.keys() {
                    *self.counts.entry(remembered.owner).or_default() += 1;
                }
            }
            if self.last_uses.contains_key(&token) || self.take_place(token.owner) {
                self.last_uses.insert(token, now + 1);
            }
        }
        true
    }

    /// Returns whether the user gets a place for a further token. It can be that of the newest token of a user who
    /// has at least two more.
    fn take_place(&mut self, user: Owner) -> bool {
        if self.last_uses.len() >= MAX_REMEMBERED {
            let own = self.counts.get(&user).copied().unwrap_or(0);
            let largest = self.counts.iter_mut().max_by_key(|(_, count)| **count);
            let Some((&owner, count)) = largest.filter(|(_, count)| **count > own + 1) else {
                return false;
            };
            *count -= 1;
            let issued = u64::MAX;
            if let Some((&newest, _)) = self.last_uses.range(..=Stamp { owner, issued }).next_back() {
                self.last_uses.remove(&newest);
            }
        }
        *self.counts.entry(user).or_default() += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn node(lifetime: Option<u64>, idle: Option<u64>) -> LoginExpiry {
        let expiry = LoginExpiry::default();
        expiry.set(Periods { lifetime, idle });
        expiry
    }

    fn log_in(node: &LoginExpiry, name: &str, now: u64) -> Option<Stamp> {
        let (owner, issued) = (Owner::of(name), node.time_of_login(now)?.get().into());
        Some(Stamp { owner, issued })
    }

    #[test]
    fn a_use_restarts_the_idle_time_and_not_the_lifetime() {
        for (lifetime, idle, uses, admitted) in [
            (Some(10), None, [1005, 1010, 1011, 1012], 2),
            (None, Some(10), [1010, 1020, 1031, 1032], 2),
            (None, Some(10), [1011, 1012, 1013, 1014], 0),
            (Some(25), Some(10), [1010, 1020, 1025, 1026], 3),
            (Some(u64::MAX), Some(u64::MAX), [999, 1000, 1001, 1 << 40], 4),
            (None, None, [0, 1000, 2000, 1 << 40], 4),
        ] {
            let node = node(lifetime, idle);
            let token = log_in(&node, "alice", 1000);
            let answers = uses.map(|now| node.admit(token, || now));
            assert_eq!(answers, [0, 1, 2, 3].map(|place| place < admitted), "{uses:?}");
        }
    }

    #[test]
    fn a_use_counts_only_for_its_own_token() {
        let node = node(None, Some(10));
        let tokens =
            [("alice", 1000), ("alice", 1001), ("bob", 1000)].map(|(name, at)| log_in(&node, name, at));
        assert!(node.admit(tokens[0], || 1009));
        assert_eq!(tokens.map(|token| node.end(token)), [1020, 1012, 1011].map(Some));
    }

    #[test]
    fn tokens_without_a_time_are_valid_only_beside_a_member_without_periods() {
        let (with, without) = (node(Some(10), None), node(None, None));
        let timed = log_in(&with, "alice", 1000);
        assert!(!with.admit(None, || 1000) && !without.admit(timed, || 1000));
        assert!(with.suspend(true) && !with.suspend(true));
        assert_eq!((log_in(&with, "alice", 1000), with.end(None)), (None, None));
        assert!(with.admit(None, || 5000) && with.admit(timed, || 1010) && !with.admit(timed, || 1011));
        assert!(with.suspend(false) && !with.admit(None, || 1000));
    }

    #[test]
    fn the_remembered_tokens_are_limited_and_idle_ones_are_forgotten() {
        let (idle, now) = (1_000_000, 500_000);
        let mut ledger = Ledger::new(Periods {
            lifetime: None,
            idle: Some(idle),
        });
        let owner = Owner::of("alice");
        let token = |issued| Some(Stamp { owner, issued });
        let beyond = MAX_REMEMBERED as u64 + 1;
        assert!((1..=beyond).all(|issued| ledger.admit(token(issued), now)));
        assert_eq!(ledger.end(token(beyond - 1)), Some(now + 1 + idle));
        assert_eq!(ledger.end(token(beyond)), Some(beyond + idle));
        // Another user takes the place of the newest token.
        let other = Some(Stamp {
            owner: Owner::of("bob"),
            issued: 1,
        });
        assert!(ledger.admit(other, now));
        assert_eq!(ledger.end(other), Some(now + 1 + idle));
        assert_eq!(ledger.end(token(beyond - 1)), Some(beyond - 1 + idle));
        assert_eq!(ledger.last_uses.len(), MAX_REMEMBERED);
        assert!(ledger.admit(token(2 * idle), 2 * idle));
        assert_eq!(ledger.last_uses.len(), 1);
        assert!(!ledger.admit(token(1), 2 * idle));
    }

    #[test]
    fn in_any_order_no_use_is_lost() {
        crate::sync::check(|| {
            let node = Arc::new(node(None, Some(10)));
            let [alice, bob] = ["alice", "bob"].map(|name| log_in(&node, name, 1000));
            let other = node.clone();
            let other = shuttle::thread::spawn(move || other.admit(bob, || 1008));
            assert!(node.admit(alice, || 1009) && other.join().expect("no panic"));
            assert_eq!((node.end(alice), node.end(bob)), (Some(1020), Some(1019)));
        });
    }
}
