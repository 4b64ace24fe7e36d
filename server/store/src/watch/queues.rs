//! The queues of connections: their limits, and the order in which waiting watches continue.
//!
//! The watches of a connection lag while its queue is full. They are woken when it is half empty, those that have
//! waited longest first. If woken watches find the queue full again, fewer are woken next time, so the work for each
//! sent byte does not grow with the number of watches.
//!
//! Connections that [share parts](Hub::share_parts) have one budget for the node. While it is used up, their
//! queues and all parts are small, except that clients with a small share fill their queues from a reserve
//! ([`crate::shares`]). No queue is ever closed completely, so a client that stops reading cannot stop the others.

use std::collections::BTreeSet;

use super::hub::Hub;
use super::large_parts::LargePart;
use super::phases::Phase;
use super::{ConnectionId, HubSettings, WatchId};
use crate::client::ClientKey;
use crate::shares::{self, Shares};

/// Accounted size of each further receiver of a shared part on one connection, in bytes.
const RECEIVER_BYTES: u64 = 8;

/// Accounted size of a part for a connection that shares it among so many of its watches. `charged` is that of
/// [`Effect::Send`](super::Effect::Send).
#[must_use]
pub fn shared_charge(charged: u64, receivers: usize) -> u64 {
    match charged {
        0 => 0,
        _ => charged + RECEIVER_BYTES * (receivers as u64 - 1),
    }
}

/// Watches of a connection and their queued parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    pub(super) watches: BTreeSet<WatchId>,
    /// Approximate size of the parts that the connection has not sent yet, in bytes.
    queued_bytes: u64,
    shares_parts: bool,
    client: ClientKey,
    /// The part of `queued_bytes` that exceeds a small queue, and the part of that which is from the reserve.
    backlog_bytes: u64,
    borrowed_bytes: u64,
    /// Number of the last part in the queue.
    last_part: u64,
    /// Watches that wait for space in the queue, by their turn.
    pub(super) starved: BTreeSet<(u64, WatchId)>,
    /// Number of watches that were woken last; `None`: these were all that waited.
    woken: Option<usize>,
    /// Number of watches that were woken last and have not found the queue full.
    served: usize,
    has_woken_too_many: bool,
    /// Number of the [large part](super::large_parts) in the queue.
    large_part: Option<u64>,
    awaits_large_part: bool,
}

impl Connection {
    /// Notes that a watch was ready, but the queue was full before its turn.
    pub(super) fn note_passed_over(&mut self) {
        self.served = self.served.saturating_sub(1);
        self.has_woken_too_many = true;
    }

    /// Number of watches to wake next.
    fn wakes(&self) -> usize {
        match (self.has_woken_too_many, self.woken) {
            (true, _) => self.served.max(1),
            (false, Some(woken)) => woken * 2,
            (false, None) => usize::MAX,
        }
    }
}

/// Memory of the parts that connections share.
#[derive(Debug, Default)]
pub(super) struct Held {
    bytes: u64,
    /// Number of the last part that is included.
    last_part: u64,
    /// The backlog of each client. So a connection that keeps up costs no work here.
    backlogs: Shares<ClientKey>,
    borrowed_bytes: u64,
}

impl Held {
    /// Returns whether the budget is not used up, or includes this part already.
    pub(super) fn has_free_space_for(&self, part: u64, settings: &HubSettings) -> bool {
        self.bytes < settings.max_held_bytes || self.last_part == part
    }

    /// Current limit for the queue of a connection, in bytes.
    fn limit_of(&self, connection: &Connection, settings: &HubSettings) -> u64 {
        let (budget, small) = (settings.max_held_bytes, settings.small_queue_bytes);
        let backlog = || self.backlogs.of(&connection.client);
        let is_large = !connection.shares_parts
            || self.bytes < budget
            || shares::admits(budget + self.borrowed_bytes, backlog, small, budget);
        match is_large {
            true => settings.max_queued_bytes,
            false => small,
        }
    }

    /// Sets the size of a queue.
    fn resize(&mut self, connection: &mut Connection, bytes: u64, settings: &HubSettings) {
        connection.queued_bytes = bytes;
        let (old, new) = (
            connection.backlog_bytes,
            bytes.saturating_sub(settings.small_queue_bytes),
        );
        if old == new || !connection.shares_parts {
            return;
        }
        self.backlogs.add(&connection.client, new);
        self.backlogs.remove(&connection.client, old);
        // The part that fills a small queue needs no reserve.
        let borrowed = match self.bytes >= settings.max_held_bytes && 0 < old && old < new {
            true => connection.borrowed_bytes + (new - old),
            false => connection.borrowed_bytes.min(new),
        };
        self.borrowed_bytes = self.borrowed_bytes + borrowed - connection.borrowed_bytes;
        (connection.backlog_bytes, connection.borrowed_bytes) = (new, borrowed);
    }
}

#[cfg(test)]
impl Hub {
    /// Checks the sums of the backlogs against the connections.
    pub(super) fn assert_backlogs(&self) {
        let sum = |bytes: fn(&Connection) -> u64| self.connections.values().map(bytes).sum::<u64>();
        assert_eq!(self.held.backlogs.total(), sum(|this| this.backlog_bytes));
        assert_eq!(self.held.borrowed_bytes, sum(|this| this.borrowed_bytes));
    }
}

impl Hub {
    /// Notes that the connection of a watch holds each part only once, however many of its watches receive it
    /// ([`shared_charge`]). Its parts count towards the budget of the node.
    pub fn share_parts(&mut self, id: WatchId) {
        if let Some(connection) = self.connection_of(id) {
            connection.shares_parts = true;
        }
    }

    /// Names the client for whose share the queue of a watch's connection counts.
    pub fn set_client(&mut self, id: WatchId, client: &ClientKey) {
        // A share must be given back by the client that has taken it.
        if let Some(connection) = self.connection_of(id).filter(|this| this.backlog_bytes == 0) {
            connection.client.clone_from(client);
        }
    }

    pub(super) fn remove_connection(&mut self, connection: ConnectionId) {
        if let Some(mut gone) = self.connections.remove(&connection) {
            self.held.resize(&mut gone, 0, &self.settings);
            if let Some(part) = gone.large_part {
                self.large_parts.give_back(part);
            }
            if gone.awaits_large_part {
                self.large_parts.forget(connection);
            }
        }
    }

    /// Sets the memory that shared parts take. The hub adds those that it sends, until the next call.
    pub fn set_held_bytes(&mut self, bytes: u64) {
        self.held.bytes = bytes;
    }

    /// Returns the accounted size of parts that the connection has sent.
    pub fn written(&mut self, connection: ConnectionId, bytes: u64) {
        if let Some(this) = self.connections.get_mut(&connection) {
            self.held
                .resize(this, this.queued_bytes.saturating_sub(bytes), &self.settings);
            let is_sent = this.queued_bytes <= self.settings.max_queued_bytes;
            if let Some(part) = this.large_part.take_if(|_| is_sent) {
                self.large_parts.give_back(part);
            }
            if !this.starved.is_empty() {
                self.waking.insert(connection);
            }
        }
    }

    pub(super) fn connection_of(&mut self, id: WatchId) -> Option<&mut Connection> {
        self.connections.get_mut(&self.watches.get(id.0)?.connection)
    }

    /// Current limit for the queues of connections that share parts and borrow nothing, in bytes.
    pub(super) fn shared_queue_bytes(&self) -> u64 {
        match self.held.bytes < self.settings.max_held_bytes {
            true => self.settings.max_queued_bytes,
            false => self.settings.small_queue_bytes,
        }
    }

    /// Current size at which a part ends, in bytes.
    pub(super) fn part_bytes(&self) -> u64 {
        match self.held.bytes < self.settings.max_held_bytes {
            true => self.settings.part_bytes,
            false => self.settings.part_bytes.min(self.settings.small_queue_bytes / 2),
        }
    }

    fn limit_of(&self, connection: &Connection) -> u64 {
        self.held.limit_of(connection, &self.settings)
    }

    /// Can the queue of a connection take another part?
    pub(super) fn has_space(&self, connection: ConnectionId) -> bool {
        let connection = self.connections.get(&connection);
        connection.is_some_and(|this| this.queued_bytes < self.limit_of(this) && !this.awaits_large_part)
    }

    /// Adds the newest part to the queue of a connection, for one of its watches. Returns whether it fits.
    pub(super) fn enqueue(&mut self, connection: ConnectionId, size_bytes: u64) -> bool {
        let part = self.parts_made;
        let Some(this) = self.connections.get_mut(&connection) else {
            return false;
        };
        if this.shares_parts && this.last_part == part {
            this.queued_bytes += RECEIVER_BYTES;
            return true;
        }
        if this.queued_bytes >= self.held.limit_of(this, &self.settings) {
            return false;
        }
        if size_bytes > self.settings.max_queued_bytes {
            let large = LargePart {
                number: part,
                bytes: size_bytes,
                client: this.client.clone(),
            };
            if !self.large_parts.take(&large, self.settings.max_held_bytes) {
                if !std::mem::replace(&mut this.awaits_large_part, true) {
                    self.large_parts.wait(connection, large);
                }
                return false;
            }
            let former = this.large_part.replace(part);
            assert!(former.is_none(), "a large part fills the queue");
        }
        self.held
            .resize(this, this.queued_bytes + size_bytes, &self.settings);
        this.last_part = part;
        if this.shares_parts && self.held.last_part != part {
            self.held.bytes += size_bytes;
            self.held.last_part = part;
        }
        true
    }

    /// Lets the connections continue whose large parts fit now.
    pub(super) fn wake_for_large_parts(&mut self) {
        for connection in self.large_parts.next_turn(self.settings.max_held_bytes) {
            if let Some(this) = self.connections.get_mut(&connection) {
                this.awaits_large_part = false;
                self.waking.insert(connection);
            }
        }
    }

    /// Wakes some waiting watches of each connection that has space for them.
    pub(super) fn wake_starved(&mut self) {
        for connection in std::mem::take(&mut self.waking) {
            let woken = self.next_to_wake(connection);
            let Some(this) = self.connections.get_mut(&connection) else {
                continue;
            };
            if woken.is_empty() {
                continue;
            }
            for turn in &woken {
                this.starved.remove(turn);
            }
            this.served = woken.len();
            this.has_woken_too_many = false;
            this.woken = (!this.starved.is_empty()).then_some(woken.len());
            if this.woken.is_some() {
                self.waking.insert(connection);
            }
            for (_, id) in woken {
                self.settle(id);
            }
        }
    }

    fn next_to_wake(&self, connection: ConnectionId) -> Vec<(u64, WatchId)> {
        let is_half_empty = |this: &&Connection| {
            this.queued_bytes < self.limit_of(this).div_ceil(2) && !this.awaits_large_part
        };
        let Some(this) = self.connections.get(&connection).filter(is_half_empty) else {
            return Vec::new();
        };
        let mut waiting = this.starved.iter().copied();
        let mut woken: Vec<_> = waiting.by_ref().take(this.wakes()).collect();
        // Watches of one group at one position need space only once, and should stay together.
        let position = |(_, id): &(u64, WatchId)| {
            let watch = self.watches.get(id.0)?;
            match watch.phase {
                Phase::CatchingUp { next, .. } => Some((watch.group, next)),
                Phase::Snapshot(_) | Phase::Future { .. } | Phase::Live => None,
            }
        };
        if let Some(last) = woken.last().and_then(position).filter(|_| this.shares_parts) {
            woken.extend(waiting.take_while(|turn| position(turn) == Some(last)));
        }
        woken
    }
}
