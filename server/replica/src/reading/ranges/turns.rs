//! The shares of clients in the places for pending reads, and in the time of the read threads.

use std::sync::Arc;
use std::time::Duration;

use raftkv_raft::Time;
use raftkv_store::client::ClientKey;
use raftkv_store::shares::{self, Shares};

/// Time after which the use of the read threads counts half.
const HALF_LIFE: Duration = Duration::from_secs(1);

/// Decides which client may have another pending read, and whose page is read next.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The client of each place. A place is taken while its read holds a clone.
    places: Vec<Arc<ClientKey>>,
    /// Recent time of the read threads while other reads have waited, in microseconds.
    used: Shares<ClientKey>,
    halved_at: Time,
}

impl Turns {
    /// Takes one of `limit` places, or one of their reserve.
    pub(super) fn place(&mut self, client: ClientKey, limit: usize) -> Option<Arc<ClientKey>> {
        self.places.retain(|place| Arc::strong_count(place) > 1);
        let held = || self.places.iter().filter(|place| ***place == client).count() as u64;
        if !shares::admits(self.places.len() as u64, held, 1, limit as u64) {
            return None;
        }
        let place = Arc::new(client);
        self.places.push(place.clone());
        Some(place)
    }

    /// Position of the waiting client whose page is next.
    pub(super) fn next<'a>(&self, waiting: impl Iterator<Item = &'a ClientKey>) -> Option<usize> {
        self.used.first_of(waiting)
    }

    /// Counts a page that was read from `since` until `now`.
    pub(super) fn count(&mut self, client: &ClientKey, since: Time, now: Time) {
        if now.since(self.halved_at) >= HALF_LIFE {
            self.halved_at = now;
            self.used.halve();
        }
        self.used
            .add(client, (now.since(since).as_micros() as u64).max(1));
    }

    /// Forgets the use of the threads, because no read waits for them.
    pub(super) fn forget(&mut self) {
        self.used = Shares::default();
    }
}
