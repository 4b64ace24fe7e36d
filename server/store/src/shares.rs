//! The rule for all budgets that clients share: under shortage, the largest share waits or is refused first.
//!
//! [`Shares`] counts what each client holds, in any unit. Its owner asks one of three questions:
//! - [`Shares::admits`]: may this client take more now?
//! - [`Shares::first_of`]: which of the waiting clients is next?
//! - [`Shares::gives_way_to`]: who loses a part, if the budget is never given back voluntarily?
//!
//! A lone client can use the whole limit. A reserve above the limit lets in the clients that come later.

use std::collections::BTreeMap;

/// The reserve is the limit divided by this number.
const RESERVE_DIVISOR: u64 = 4;

/// The parts of one budget that clients hold. Only a client that holds something has an entry.
#[derive(Clone, Debug)]
pub struct Shares<K> {
    held: BTreeMap<K, u64>,
    total: u64,
}

impl<K> Default for Shares<K> {
    fn default() -> Self {
        Shares {
            held: BTreeMap::new(),
            total: 0,
        }
    }
}

/// The limit with its reserve: the most that [`Shares::admits`] lets all clients hold.
#[must_use]
pub const fn ceiling(limit: u64) -> u64 {
    limit.saturating_add(limit / RESERVE_DIVISOR)
}

/// The rule of [`Shares::admits`], for an owner that counts a client's share only under shortage.
#[must_use]
pub fn admits(total: u64, held: impl FnOnce() -> u64, amount: u64, limit: u64) -> bool {
    total == 0
        || total.saturating_add(amount) <= limit
        || held().saturating_add(amount) <= ceiling(limit).saturating_sub(total)
}

impl<K: Ord + Clone> Shares<K> {
    /// Sum of all shares.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Share of `client`.
    #[must_use]
    pub fn of(&self, client: &K) -> u64 {
        self.held.get(client).copied().unwrap_or(0)
    }

    /// Number of clients that hold something.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.held.len()
    }

    /// Adds to the share of `client`, without regard to a limit.
    pub fn add(&mut self, client: &K, amount: u64) {
        let amount = amount.min(u64::MAX - self.total);
        self.total += amount;
        if let Some(held) = self.held.get_mut(client) {
            *held += amount;
        } else if amount > 0 {
            self.held.insert(client.clone(), amount);
        }
    }

    /// Takes from the share of `client`, at most all of it.
    pub fn remove(&mut self, client: &K, amount: u64) {
        let Some(held) = self.held.get_mut(client) else {
            return;
        };
        let amount = amount.min(*held);
        *held -= amount;
        self.total -= amount;
        if *held == 0 {
            self.held.remove(client);
        }
    }

    /// Halves all shares, for a budget that counts recent use and is never given back.
    pub fn halve(&mut self) {
        self.held.retain(|_, held| {
            *held /= 2;
            *held > 0
        });
        self.total = self.held.values().sum();
    }

    /// Returns whether `client` may take `amount` more.
    ///
    /// Up to `limit` every client may. Beyond it, a share may grow to the size of the room that is left below
    /// the [`ceiling`]. So large shares are refused first, and leave room for smaller ones. An unused budget admits
    /// any amount, because a larger one than the limit would otherwise wait forever.
    #[must_use]
    pub fn admits(&self, client: &K, amount: u64, limit: u64) -> bool {
        admits(self.total, || self.of(client), amount, limit)
    }

    /// Adds `amount` to the share of `client` if [`Shares::admits`] allows it, and returns whether it does.
    #[must_use]
    pub fn try_add(&mut self, client: &K, amount: u64, limit: u64) -> bool {
        let is_admitted = self.admits(client, amount, limit);
        if is_admitted {
            self.add(client, amount);
        }
        is_admitted
    }

    /// Position of the waiting client that is served next: the first of those with the smallest share.
    pub fn first_of<'a>(&self, waiting: impl IntoIterator<Item = &'a K>) -> Option<usize>
    where
        K: 'a,
    {
        let shares = waiting.into_iter().map(|client| self.of(client));
        let first = shares.enumerate().min_by_key(|(_, held)| *held);
        first.map(|(position, _)| position)
    }

    /// The client with the largest share, and that share. It looks at all clients.
    #[must_use]
    pub fn largest(&self) -> Option<(&K, u64)> {
        let shares = self.held.iter().map(|(client, held)| (client, *held));
        shares.max_by_key(|(_, held)| *held)
    }

    /// The client that must give up a part so that `client` can take `amount`: the one with the largest share, if
    /// that exceeds what `client` would hold. So two clients never take turns in displacing each other.
    #[must_use]
    pub fn gives_way_to(&self, client: &K, amount: u64) -> Option<&K> {
        let (largest, held) = self.largest()?;
        (held > self.of(client).saturating_add(amount)).then_some(largest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: u64 = 1000;

    /// Lets `client` take single units until it is refused.
    fn flood(shares: &mut Shares<u8>, client: u8) -> u64 {
        while shares.try_add(&client, 1, LIMIT) {}
        shares.of(&client)
    }

    #[test]
    fn a_lone_client_uses_the_whole_limit() {
        assert_eq!(flood(&mut Shares::default(), 0), LIMIT);
    }

    #[test]
    fn each_flood_leaves_room_for_a_small_client() {
        let mut shares = Shares::default();
        let taken = [0, 1, 2, 3].map(|client| flood(&mut shares, client));
        assert_eq!(taken, [1000, 125, 63, 31]);
        assert!(shares.admits(&9, 31, LIMIT));
        assert!(!shares.admits(&9, 32, LIMIT));
    }

    #[test]
    fn only_an_unused_budget_admits_more_than_the_ceiling() {
        let mut shares = Shares::default();
        assert!(shares.try_add(&0, 5 * LIMIT, LIMIT));
        assert!(!shares.admits(&1, 1, LIMIT));
    }

    #[test]
    fn the_smallest_share_is_served_first_and_equal_ones_in_order() {
        let mut shares = Shares::default();
        shares.add(&0, 7);
        shares.add(&1, 3);
        shares.add(&2, 3);
        assert_eq!(shares.first_of(&[0, 2, 1]), Some(1));
        assert_eq!(shares.first_of(&[0, 2, 5]), Some(2));
        assert_eq!(shares.first_of(&[]), None);
    }

    #[test]
    fn the_largest_share_gives_way_until_the_shares_are_equal() {
        let mut shares = Shares::default();
        shares.add(&0, 11);
        while let Some(&largest) = shares.gives_way_to(&1, 1) {
            shares.remove(&largest, 1);
            shares.add(&1, 1);
        }
        assert_eq!((shares.of(&0), shares.of(&1)), (6, 5));
        assert_eq!(shares.gives_way_to(&0, 1), None);
    }

    #[test]
    fn halving_forgets_a_client_in_the_end() {
        let mut shares = Shares::default();
        shares.add(&0, 9);
        shares.add(&1, 1);
        shares.halve();
        assert_eq!((shares.total(), shares.clients()), (4, 1));
    }

    proptest! {
        #[test]
        fn shares_keep_to_the_ceiling_and_larger_ones_are_refused_first(
            steps in prop::collection::vec((0..6_u8, 0..400_u64, prop::bool::weighted(0.7)), 0..60),
        ) {
            let (mut shares, mut model) = (Shares::default(), [0_u64; 6]);
            for (client, amount, is_taking) in steps {
                let held = &mut model[usize::from(client)];
                if !is_taking {
                    shares.remove(&client, amount);
                    *held = held.saturating_sub(amount);
                } else if shares.try_add(&client, amount, LIMIT) {
                    *held += amount;
                } else {
                    prop_assert!(shares.total() + amount > LIMIT);
                    for larger in (0..6).filter(|other| shares.of(other) >= shares.of(&client)) {
                        prop_assert!(!shares.admits(&larger, amount, LIMIT));
                    }
                }
                prop_assert_eq!([0, 1, 2, 3, 4, 5].map(|client| shares.of(&client)), model);
                prop_assert_eq!(shares.total(), model.iter().sum::<u64>());
                prop_assert_eq!(shares.clients(), model.iter().filter(|held| **held > 0).count());
                prop_assert!(shares.total() <= ceiling(LIMIT));
            }
        }
    }
}
