//! Quotas: the number of leases or sessions that each client uses, so that one client cannot use up the total
//! limit. The id of a session names its client. A lease records its [`Caller`], or else its id names the client too.
//! Administrators have no quota.

use std::collections::BTreeMap;

use raftkv_protocol::{ErrorCode, Failure, Owner};

/// The client that the guard of an entry names (R105).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// `None`: it has no name, and may do everything.
    pub(super) owner: Option<Owner>,
    pub(super) has_quota: bool,
}

/// Quota of one client, given the total limit.
pub(super) const fn share_of(max: usize) -> usize {
    max / 8
}

/// Checks the total limit `max` and the client's quota before another lease or session is created.
pub(super) fn check_room(
    what: &str,
    (all, own): (usize, usize),
    max: usize,
    remedy: &str,
) -> Result<(), Failure> {
    let share = share_of(max);
    let reported = match (all >= max, own >= share) {
        (true, _) => format!("the limit of {max} {what} is reached"),
        (false, true) => format!("this client has reached its quota of {share} {what}"),
        (false, false) => return Ok(()),
    };
    let message = format!("{reported}; nothing was changed; {remedy}");
    Err(Failure::new(ErrorCode::Overloaded, message))
}

/// Number of leases, sessions or bytes of each owner.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares(BTreeMap<Owner, usize>);

impl Shares {
    pub(super) fn add(&mut self, owner: Option<Owner>, amount: usize) {
        if let Some(owner) = owner.filter(|_| amount > 0) {
            *self.0.entry(owner).or_default() += amount;
        }
    }

    pub(super) fn remove(&mut self, owner: Option<Owner>, amount: usize) {
        let Some(owner) = owner.filter(|_| amount > 0) else {
            return;
        };
        let left = self.0.get_mut(&owner).map(|count| {
            *count -= amount;
            *count
        });
        if left == Some(0) {
            self.0.remove(&owner);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Owner, u64)> {
        self.0.iter().map(|(owner, count)| (*owner, *count as u64))
    }

    /// Number of an owner; 0 for `None`.
    pub(super) fn of(&self, owner: Option<Owner>) -> usize {
        owner.and_then(|owner| self.0.get(&owner)).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_its_own_count_and_nobody_none() {
        let (alice, bob) = (Owner::of("alice"), Owner::of("bob"));
        let mut shares = Shares::default();
        for owner in [Some(alice), None, Some(alice), Some(bob)] {
            shares.add(owner, 1);
        }
        shares.remove(Some(alice), 1);
        shares.remove(Some(bob), 1);
        shares.remove(None, 1);
        assert_eq!((shares.of(Some(alice)), shares.of(Some(bob))), (1, 0));
        assert_eq!(shares.0.len(), 1);
    }
}
