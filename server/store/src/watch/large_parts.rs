//! The budget for parts that are larger than the whole queue of a connection (R133).
//!
//! A revision cannot be split, so each queue takes one part of any size. Without this budget, one large delete would take
//! its size once for each distinct request that watches it. A connection whose part does not fit lags, and waits for its turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftkv_raft::simulation::mutant;

use super::ConnectionId;
use crate::client::ClientKey;
use crate::shares::Shares;

/// Up to this many budgets, each client gets one part. So a client that does not read delays only its own watches.
const BUDGETS_FOR_FIRST_PARTS: u64 = 4;

/// A large part, for the client whose connection has asked for it first.
#[derive(Clone, Debug)]
pub(super) struct LargePart {
    pub(super) number: u64,
    pub(super) bytes: u64,
    pub(super) client: ClientKey,
}

#[derive(Debug, Default)]
pub(super) struct LargeParts {
    /// The queued parts by their numbers, with the number of their connections.
    held: BTreeMap<u64, (LargePart, usize)>,
    shares: Shares<ClientKey>,
    /// The connections whose parts did not fit, the first one first.
    waiting: VecDeque<(ConnectionId, LargePart)>,
}

impl LargeParts {
    /// Counts a part for one more connection. Returns false if it needs room and finds none.
    pub(super) fn take(&mut self, part: &LargePart, budget: u64) -> bool {
        if let Some((_, holders)) = self.held.get_mut(&part.number) {
            *holders += 1;
            return true;
        }
        let has_room = admits(&self.shares, part, budget) || mutant("large_watch_parts_without_a_budget");
        if has_room {
            self.shares.add(&part.client, part.bytes);
            self.held.insert(part.number, (part.clone(), 1));
        }
        has_room
    }

    /// Notes that one connection has sent a part, or is closed.
    pub(super) fn give_back(&mut self, number: u64) {
        let (part, holders) = self.held.get_mut(&number).expect("the part was taken");
        *holders -= 1;
        if *holders == 0 {
            self.shares.remove(&part.client, part.bytes);
            self.held.remove(&number);
        }
    }

    pub(super) fn wait(&mut self, connection: ConnectionId, part: LargePart) {
        self.waiting.push_back((connection, part));
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.waiting.retain(|(waiting, _)| *waiting != connection);
    }

    /// Ends the wait of as many connections as there is room for. Those of one part continue together, and share it.
    pub(super) fn next_turn(&mut self, budget: u64) -> Vec<ConnectionId> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let (mut promised, mut parts, mut woken) = (self.shares.clone(), BTreeSet::new(), Vec::new());
        self.waiting.retain(|(connection, part)| {
            let goes_on = parts.contains(&part.number) || admits(&promised, part, budget);
            if goes_on {
                if parts.insert(part.number) {
                    promised.add(&part.client, part.bytes);
                }
                woken.push(*connection);
            }
            !goes_on
        });
        woken
    }
}

fn admits(shares: &Shares<ClientKey>, part: &LargePart, budget: u64) -> bool {
    shares.admits(&part.client, part.bytes, budget)
        || (shares.of(&part.client) == 0 && shares.total() < budget.saturating_mul(BUDGETS_FOR_FIRST_PARTS))
}
