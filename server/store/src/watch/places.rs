//! The places for watches on one node. Clients never give a leaked watch back, so at the limit the client with the
//! most watches is refused, and loses its newest one to any client that has fewer.

use std::collections::BTreeMap;

use crate::client::ClientKey;
use crate::shares::Shares;

/// The watches of all clients, each known to the caller as a `W`.
#[derive(Debug)]
pub struct Places<W> {
    shares: Shares<ClientKey>,
    /// The watches of each client by their age.
    watches: BTreeMap<ClientKey, BTreeMap<u64, W>>,
    last: u64,
}

impl<W> Default for Places<W> {
    fn default() -> Places<W> {
        Places {
            shares: Shares::default(),
            watches: BTreeMap::new(),
            last: 0,
        }
    }
}

/// The place of one watch.
#[derive(Debug)]
pub struct Place {
    client: ClientKey,
    number: u64,
}

impl Place {
    /// The client of the watch.
    #[must_use]
    pub fn client(&self) -> &ClientKey {
        &self.client
    }
}

impl<W> Places<W> {
    /// Finds a place for a watch, and returns it with the watch that has lost it, if any. `None`: it is refused.
    pub fn take(&mut self, client: ClientKey, watch: W, limit: u64) -> Option<(Place, Option<W>)> {
        let displaced = match self.shares.total() < limit {
            true => None,
            false => Some(self.displace(&client)?),
        };
        self.last += 1;
        self.shares.add(&client, 1);
        let watches = self.watches.entry(client.clone()).or_default();
        watches.insert(self.last, watch);
        let number = self.last;
        Some((Place { client, number }, displaced))
    }

    fn displace(&mut self, client: &ClientKey) -> Option<W> {
        // The flood of the largest client does not cost a search through all clients.
        if 2 * self.shares.of(client) >= self.shares.total() {
            return None;
        }
        let client = self.shares.gives_way_to(client, 1)?.clone();
        let (&number, _) = self.watches.get(&client)?.last_key_value()?;
        self.give_back(&Place { client, number })
    }

    /// Frees the place of a watch that has ended, and returns the watch; `None`: it had lost the place before.
    pub fn give_back(&mut self, place: &Place) -> Option<W> {
        let watches = self.watches.get_mut(&place.client)?;
        let watch = watches.remove(&place.number)?;
        if watches.is_empty() {
            self.watches.remove(&place.client);
        }
        self.shares.remove(&place.client, 1);
        Some(watch)
    }

    /// The client with the most watches, and their number.
    #[must_use]
    pub fn largest(&self) -> Option<(&ClientKey, u64)> {
        self.shares.largest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 20;

    #[test]
    fn the_limit_holds_and_only_the_largest_share_is_refused_or_loses_its_newest_watch() {
        let (mut rng, mut places) = (fastrand::Rng::with_seed(1), Places::default());
        // The watches that have a place, oldest first.
        let mut model: Vec<(u32, Place)> = Vec::new();
        let (mut refusals, mut losses) = (0, 0);
        for watch in 0..5000 {
            if !model.is_empty() && rng.u8(..4) == 0 {
                let (ended, place) = model.remove(rng.usize(..model.len()));
                assert_eq!(places.give_back(&place), Some(ended));
                continue;
            }
            let client = ClientKey::Address([192, 0, 2, rng.u8(..12).saturating_sub(7)].into());
            let count =
                |client: &ClientKey| model.iter().filter(|(_, place)| place.client == *client).count();
            let max = model
                .iter()
                .map(|(_, place)| count(&place.client))
                .max()
                .unwrap_or(0);
            let (own, is_full) = (count(&client), model.len() == LIMIT);
            let Some((place, displaced)) = places.take(client, watch, LIMIT as u64) else {
                assert!(is_full && own + 1 >= max);
                refusals += 1;
                continue;
            };
            assert_eq!(displaced.is_some(), is_full);
            if let Some(lost) = model.iter().position(|(watch, _)| Some(*watch) == displaced) {
                assert!(count(&model[lost].1.client) == max && own + 1 < max);
                let (_, former) = model.remove(lost);
                assert!(
                    model[lost..]
                        .iter()
                        .all(|(_, later)| later.client != former.client)
                );
                assert_eq!(places.give_back(&former), None);
                losses += 1;
            }
            model.push((watch, place));
            assert!(model.len() <= LIMIT);
        }
        assert!(refusals > 100 && losses > 100, "{refusals}, {losses}");
    }
}
