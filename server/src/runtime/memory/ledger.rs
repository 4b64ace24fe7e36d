//! The reservations in one half of the budget: which may grow, which is next, and which belong to slow clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use raftkv_store::client::ClientKey;
use raftkv_store::shares::{self, Shares};

use super::Transfer;
use super::slow::{Awaited, CHECK_INTERVAL};
use crate::permits::{Turn, Turns};
use crate::sync::Notify;

/// Size up to which a message is small.
const SMALL_BYTES: u64 = 64 << 10;

/// Room for all small messages, and for all large ones. Each has the reserve of [`shares::ceiling`] in addition.
const SMALL_ROOM: u64 = 16 << 20;
const LARGE_ROOM: u64 = 48 << 20;
const ROOM: [u64; 2] = [SMALL_ROOM, LARGE_ROOM];

/// The programs of one host can be one client. So a message of any client passes while it fits so many times
/// below the middle of the reserve, and stalled lists do not stop the read of a value.
const SHORT_TIMES: u64 = 8;

/// Size of the large messages beyond which connections are closed at once, however fast they are.
const MAX_FORCED: u64 = 192 << 20;

/// The right of a reservation to grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// It cannot become large or overdraw while others of its client wait.
    InTurn,
    /// It passes the others of its client.
    First,
    /// The memory is already in use.
    Forced,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<u64, Entry>,
    last_id: u64,
    /// The small and the large entries, without the overdraft.
    shares: [Shares<ClientKey>; 2],
    /// The entry that can grow without a limit.
    overdraft: Option<u64>,
    /// Every other overdraft goes to the longest wait instead of the smallest share, so that no message starves.
    is_overdraft_by_age: bool,
    waiting: Turns<Wish>,
    /// The waiting entry that may grow now.
    next: Option<Wish>,
    next_check: Option<Instant>,
    /// The entry that was next at the last check.
    called: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    owner: ClientKey,
    bytes: u64,
    awaited: Option<Awaited>,
    /// Its position in the queue.
    turn: Option<Turn>,
}

/// The size for which an entry waits.
#[derive(Clone, Debug)]
struct Wish {
    id: u64,
    bytes: u64,
    signal: Arc<Notify>,
}

fn class(bytes: u64) -> usize {
    usize::from(bytes > SMALL_BYTES)
}

impl Ledger {
    pub(super) fn open(&mut self, owner: ClientKey) -> u64 {
        self.last_id += 1;
        let entry = Entry {
            owner,
            bytes: 0,
            awaited: None,
            turn: None,
        };
        self.entries.insert(self.last_id, entry);
        self.last_id
    }

    pub(super) fn close(&mut self, id: u64) {
        self.resize(id, 0, Claim::Forced);
        self.entries.remove(&id);
    }

    fn entry(&mut self, id: u64) -> &mut Entry {
        self.entries
            .get_mut(&id)
            .expect("an entry exists until it is closed")
    }

    /// Returns whether the new size is granted. That also ends the wait of the entry.
    pub(super) fn resize(&mut self, id: u64, bytes: u64, claim: Claim) -> bool {
        let entry = &self.entries[&id];
        let overdraws = if bytes == entry.bytes && entry.turn.is_none() {
            return true;
        } else if self.overdraft == Some(id) {
            !self.fits(id, bytes, self.excess())
        } else if bytes <= entry.bytes || claim == Claim::Forced {
            false
        } else {
            let Some(overdraws) = self.decide(id, bytes, claim) else {
                return false;
            };
            self.is_overdraft_by_age ^= overdraws;
            overdraws
        };
        let was_overdraft = self.overdraft.take_if(|overdraft| *overdraft == id).is_some();
        let entry = self.entries.get_mut(&id).expect("it was read above");
        // The new size is added first, so that the entry of the owner stays.
        match overdraws {
            true => self.overdraft = Some(id),
            false => self.shares[class(bytes)].add(&entry.owner, bytes),
        }
        if !was_overdraft {
            self.shares[class(entry.bytes)].remove(&entry.owner, entry.bytes);
        }
        // A buffer that shrinks has passed on a message.
        if let Some(awaited) = entry.awaited.as_mut().filter(|_| bytes < entry.bytes) {
            awaited.begin_message();
        }
        entry.bytes = bytes;
        self.leave_queue(id);
        true
    }

    /// Returns whether an entry overdraws as it grows; `None`: it has to wait.
    fn decide(&self, id: u64, bytes: u64, claim: Claim) -> Option<bool> {
        let entry = &self.entries[&id];
        if entry.turn.is_some() {
            let is_next = self.next.as_ref().is_some_and(|next| next.id == id);
            return is_next.then(|| !self.fits(id, bytes, self.excess()));
        }
        let shares = &self.shares[class(bytes)];
        let precedes = |next: &Wish| {
            let owner = &self.entries[&next.id].owner;
            class(next.bytes) == class(bytes)
                && *owner != entry.owner
                && shares.of(owner) <= shares.of(&entry.owner)
        };
        if self.next.as_ref().is_some_and(precedes) {
            return None;
        }
        let is_first = claim == Claim::First || !self.waiting.has(&entry.owner);
        if self.fits(id, bytes, self.excess()) {
            return (is_first || class(entry.bytes) == class(bytes) || self.is_short(bytes)).then_some(false);
        }
        (self.overdraft.is_none() && (claim == Claim::First || self.waiting.is_empty())).then_some(true)
    }

    /// Memory that one client has forced beyond the room. It does not use up the reserve of the others.
    fn excess(&self) -> [u64; 2] {
        [0, 1].map(|class| {
            let shares = Some(&self.shares[class]).filter(|shares| shares.total() > ROOM[class]);
            let largest = shares.and_then(Shares::largest);
            largest.map_or(0, |(_, held)| held.saturating_sub(ROOM[class]))
        })
    }

    fn fits(&self, id: u64, bytes: u64, excess: [u64; 2]) -> bool {
        let (entry, new) = (&self.entries[&id], class(bytes));
        let is_counted = class(entry.bytes) == new && self.overdraft != Some(id);
        let growth = bytes.saturating_sub(if is_counted { entry.bytes } else { 0 });
        let (total, held) = (self.shares[new].total(), || self.shares[new].of(&entry.owner));
        // A larger message would take the reserve of all other clients.
        let is_admitted = bytes <= ROOM[new] && shares::admits(total - excess[new], held, growth, ROOM[new]);
        growth == 0 || is_admitted || self.is_short(bytes)
    }

    fn is_short(&self, bytes: u64) -> bool {
        let middle = LARGE_ROOM.midpoint(shares::ceiling(LARGE_ROOM));
        class(bytes) == 1 && self.shares[1].total() + bytes.saturating_mul(SHORT_TIMES) <= middle
    }

    /// Puts an entry into the queue, unless it is there. `signal` is notified when it is next.
    pub(super) fn enter_queue(&mut self, id: u64, bytes: u64, claim: Claim, signal: &Arc<Notify>) {
        let entry = &self.entries[&id];
        if entry.turn.is_some() {
            return;
        }
        let signal = signal.clone();
        let turn = match claim {
            Claim::First => self.waiting.push_ahead(&entry.owner, Wish { id, bytes, signal }),
            Claim::InTurn | Claim::Forced => self.waiting.push(&entry.owner, Wish { id, bytes, signal }),
        };
        self.entry(id).turn = Some(turn);
        self.choose_next();
    }

    /// Ends the wait of an entry, if it has one, and finds the next one.
    pub(super) fn leave_queue(&mut self, id: u64) {
        if self.waiting.is_empty() {
            return;
        }
        if let Some(turn) = self.entry(id).turn.take() {
            self.called.take_if(|called| *called == id);
            self.waiting.remove(&self.entries[&id].owner, turn);
        }
        self.choose_next();
    }

    /// Chooses among the first messages of the clients: one that fits, or else one for the overdraft.
    fn choose_next(&mut self) {
        let excess = self.excess();
        let heads = || self.waiting.heads().map(|(owner, _, wish)| (owner, wish));
        // Among equal shares the shorter message is first.
        let rank =
            |(owner, wish): &(&ClientKey, &Wish)| (self.shares[class(wish.bytes)].of(owner), wish.bytes);
        let fitting = heads().filter(|(_, wish)| self.fits(wish.id, wish.bytes, excess));
        let next = fitting.min_by_key(rank).or_else(|| match self.overdraft {
            Some(_) => None,
            None if self.is_overdraft_by_age => heads().next(),
            None => heads().min_by_key(rank),
        });
        self.next = next.map(|(_, wish)| wish.clone());
        if let Some(next) = &self.next {
            next.signal.notify_one();
        }
    }

    pub(super) fn holders(&self) -> Vec<(ClientKey, u64)> {
        let held = self.entries.values().filter(|entry| entry.bytes > 0);
        held.map(|entry| (entry.owner.clone(), entry.bytes)).collect()
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.shares[0].total() > SMALL_ROOM || self.shares[1].total() > LARGE_ROOM
    }

    pub(super) fn depend_on(&mut self, id: u64, client: Option<&Transfer>) {
        let entry = self.entry(id);
        let client = client.filter(|_| entry.bytes > 0);
        entry.awaited = client.map(|client| entry.awaited.take().unwrap_or_else(|| Awaited::new(client)));
    }

    /// Returns whether a client waits although it holds nothing, because many others have used up the reserve.
    fn is_reserve_used_up(&self) -> bool {
        let overdrawn = self.overdraft.map(|id| &self.entries[&id].owner);
        self.next.is_none()
            && self.waiting.heads().any(|(owner, _, wish)| {
                let room = ROOM[class(wish.bytes)];
                let holds = self.shares.iter().any(|shares| shares.of(owner) > 0) || overdrawn == Some(owner);
                !holds && wish.bytes <= shares::ceiling(room) - room
            })
    }

    /// The connections with the oldest messages of the largest share, as far as they exceed [`MAX_FORCED`].
    fn excessive_clients(&self) -> Vec<Transfer> {
        let mut excess = self.shares[1].total().saturating_sub(MAX_FORCED);
        let mut clients = Vec::new();
        let Some((owner, _)) = (excess > 0).then(|| self.shares[1].largest()).flatten() else {
            return clients;
        };
        for (id, entry) in &self.entries {
            let counts = entry.owner == *owner && class(entry.bytes) == 1 && self.overdraft != Some(*id);
            if let Some(awaited) = entry.awaited.as_ref().filter(|_| counts && excess > 0) {
                excess = excess.saturating_sub(entry.bytes);
                clients.push(awaited.client.clone());
            }
        }
        clients
    }

    /// Returns the connections to close. It is called while room is lacking. Small messages count only if their
    /// own room is nearly full, because their end is of no use to large ones.
    pub(super) fn slow_clients(&mut self, now: Instant) -> Vec<Transfer> {
        let mut slow = self.excessive_clients();
        if self.next_check.is_some_and(|next| now < next) {
            return slow;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        // The future of a stream is not polled while its connection is stalled, so it would stop the queue.
        let next = self.next.as_ref().map(|next| next.id);
        if let Some(absent) = std::mem::replace(&mut self.called, next).filter(|id| Some(*id) == next) {
            self.leave_queue(absent);
        }
        let is_small_full = self.shares[0].total() + SMALL_BYTES > SMALL_ROOM;
        let is_urgent = self.is_reserve_used_up();
        for (id, entry) in &mut self.entries {
            let matters = entry.bytes > SMALL_BYTES || is_small_full || self.overdraft == Some(*id);
            if let Some(awaited) = entry.awaited.as_mut().filter(|_| matters)
                && awaited.is_too_slow(is_urgent)
            {
                slow.push(awaited.client.clone());
            }
        }
        slow
    }
}

#[cfg(test)]
mod tests;
