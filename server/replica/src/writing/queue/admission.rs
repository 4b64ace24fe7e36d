//! Decides whose write enters the leader's log next, and whose is refused (R90, R91).
//!
//! Entries are applied in order, so everything in the log delays all later requests. Therefore the log gets only a
//! short [`Window`] of work, and the rest waits here, where the order can still change. The client that has used the
//! least time recently goes first. A client with much work is refused after [`LONGEST_WAIT`].
//!
//! While everything fits, a batch passes as a whole, and no share is counted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Index, Time};
use raftkv_store::shares::Shares;

use super::WaitingWrite;
use super::window::{LONE_US, Owner, SHARED_US, Window, is_open_ended, owner_of, weight_of};
use crate::state::expiry::Expiry;
use crate::writing::backlog::{Backlog, REPORT_INTERVAL, REPORTED_DELAY};
use crate::writing::throttle::MIN_BURST_BYTES;

/// Time after which the write of a large share is refused.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Share up to which a client waits until its timeout, and does not wait for followers, in microseconds.
const SMALL_SHARE_US: u64 = SHARED_US;

/// Time after which past work counts half.
const HALF_LIFE: Duration = Duration::from_secs(1);

/// Number of halvings after which nothing is left of a share.
const MAX_HALVINGS: u64 = 32;

/// Delay of a follower from which it no longer slows the cluster: it is faulty, and a majority serves without it.
const HOPELESS_DELAY: Duration = Duration::from_secs(2);

// Otherwise no delay of a follower would slow the writes (R90).
const _: () = assert!(REPORTED_DELAY.as_micros() < HOPELESS_DELAY.as_micros());
const _: () = assert!((LONE_US as u128) < HOPELESS_DELAY.as_micros());

/// Interval between attempts, as while a flush delays writes.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(1);

/// Minimum interval between two searches for writes to refuse.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(5);

/// Time for which the status shows a refusal.
const REFUSAL_SHOWN: Duration = Duration::from_secs(3);

/// Approximate memtable overhead of an entry, in bytes.
const WRITE_OVERHEAD_BYTES: u64 = 176;

const TOO_MUCH_WORK: &str = "writes arrive faster than the cluster can commit and apply them, and the clients that \
    cause the most work are refused first; nothing was proposed, retry later";
const SLOW_FLUSH: &str =
    "writes arrive faster than this node's disk can store them; nothing was proposed, retry later";

fn memtable_bytes(write: &WaitingWrite) -> u64 {
    write.stored_bytes() + WRITE_OVERHEAD_BYTES
}

#[derive(Debug)]
struct Queued {
    write: WaitingWrite,
    /// Position in the order of arrival.
    number: u64,
    /// Time at which it is refused if its share is large.
    due: Time,
}

/// The remaining capacity of one batch.
struct Room {
    weight: u64,
    open_places: usize,
    /// See [`Admission::select`].
    allowance: u64,
    /// Growth of the memtable by the writes so far.
    bytes: u64,
}

impl Room {
    /// Returns whether the flush allows a write. With a full allowance the first one passes, however large it is.
    fn has_bytes_for(&self, write: &WaitingWrite) -> bool {
        self.bytes + memtable_bytes(write) <= self.allowance
            || (self.bytes == 0 && self.allowance >= MIN_BURST_BYTES)
    }
}

/// The writes that wait for their turn, and the shares of their clients.
#[derive(Debug, Default)]
pub(super) struct Admission {
    window: Window,
    /// No queue is empty.
    queues: BTreeMap<Owner, VecDeque<Queued>>,
    arrivals: u64,
    /// Recent work in microseconds.
    shares: Shares<Owner>,
    halved_at: Time,
    /// Weight of the last selected batch, and whether it may have open-ended writes.
    selected: (u64, bool),
    /// Time of the next attempt; `None`: after the next applied entry.
    attempt_at: Option<Time>,
    /// Whether a flush has delayed a write in the last attempt.
    is_slowed: bool,
    /// Time until which large shares wait for a follower.
    held_until: Time,
    /// Time of the next search for writes to refuse.
    search_at: Time,
    refused: u64,
    refusing_until: Time,
}

impl Admission {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    fn len(&self) -> usize {
        self.queues.values().map(VecDeque::len).sum()
    }

    /// Number of writes that are delayed because of a flush.
    pub(super) fn slowed(&self) -> usize {
        if self.is_slowed { self.len() } else { 0 }
    }

    pub(super) fn describe(&self, now: Time, backlog: &mut Backlog) {
        backlog.queued_writes = self.len();
        backlog.refused_writes = self.refused;
        backlog.is_refusing = now < self.refusing_until;
    }

    pub(super) fn next_deadline(&self) -> Time {
        match self.is_empty() {
            true => Time::NEVER,
            false => self.search_at.min(self.attempt_at.unwrap_or(Time::NEVER)),
        }
    }

    /// Replaces the new writes in `batch` by those that enter the log now, and returns their size in the memtable.
    /// `allowance` is the size that a flush allows; `None`: unlimited.
    pub(super) fn select(&mut self, now: Time, batch: &mut Vec<WaitingWrite>, allowance: Option<u64>) -> u64 {
        let (mut weight, mut bytes, mut has_open) = (0, 0, false);
        for write in batch.iter() {
            self.window.hear(now, write.command.sender());
            weight += weight_of(write);
            bytes += memtable_bytes(write);
            has_open |= is_open_ended(&write.command);
        }
        let allowance = allowance.unwrap_or(u64::MAX);
        let is_plain = !has_open && self.is_empty() && now >= self.held_until;
        if is_plain && bytes <= allowance && weight <= self.window.room(now) {
            self.selected = (weight, false);
            return bytes;
        }
        if batch.is_empty() && self.attempt_at.is_none_or(|at| now < at) {
            return 0;
        }
        batch.drain(..).for_each(|write| self.enqueue(now, write));
        self.age(now);
        let mut room = Room {
            weight: self.window.room(now),
            open_places: self.window.open_places(),
            allowance,
            bytes: 0,
        };
        let mut taken = self.take_turns(now, &mut room);
        self.queues.retain(|_, queue| !queue.is_empty());
        if self.is_empty() {
            taken.sort_unstable_by_key(|queued| queued.number);
        }
        batch.extend(taken.into_iter().map(|queued| queued.write));
        self.selected = (batch.iter().map(weight_of).sum(), true);
        // The batch can still be refused, and then no applied entry causes the next attempt.
        self.attempt_at = match self.is_slowed || !batch.is_empty() {
            true => Some(now.after(ATTEMPT_INTERVAL)),
            false => Some(self.held_until).filter(|until| now < *until),
        };
        room.bytes
    }

    fn enqueue(&mut self, now: Time, write: WaitingWrite) {
        // The refusal must reach the client before its timeout.
        let due = now.after(LONGEST_WAIT.min(write.ticket.deadline.since(now) / 2));
        self.search_at = if self.is_empty() {
            due
        } else {
            due.min(self.search_at)
        };
        self.arrivals += 1;
        let number = self.arrivals;
        let queue = self.queues.entry(owner_of(&write.command)).or_default();
        queue.push_back(Queued { write, number, due });
    }

    /// Lets past work fade.
    fn age(&mut self, now: Time) {
        let halvings = now.since(self.halved_at).as_secs() / HALF_LIFE.as_secs();
        for _ in 0..halvings.min(MAX_HALVINGS) {
            self.shares.halve();
            self.window.age();
            self.halved_at = now;
        }
    }

    /// Position of a queue in the order of admission: its share after its first write.
    fn rank(&self, owner: &Owner) -> Option<Reverse<u64>> {
        let (cost_us, _) = self.window.cost(&self.queues.get(owner)?.front()?.write);
        let share_us = self.shares.of(owner) + cost_us;
        planted!("largest_share_admitted_first" => let share_us = u64::MAX - share_us);
        Some(Reverse(share_us))
    }

    /// Takes writes from the smallest shares while there is room. The last one may exceed the room, so a write
    /// of any size gets its turn.
    fn take_turns(&mut self, now: Time, room: &mut Room) -> Vec<Queued> {
        let mut taken = Vec::new();
        self.is_slowed = false;
        if room.weight == 0 {
            return taken;
        }
        let turn = |owner: &Owner| Some((self.rank(owner)?, *owner, self.window.open_places_of(owner)));
        let mut turns: BinaryHeap<_> = self.queues.keys().filter_map(turn).collect();
        while room.weight > 0
            && let Some((_, owner, open_places)) = turns.pop()
            && let Some(queue) = self.queues.get_mut(&owner)
            && let Some(Queued { write, .. }) = queue.front()
        {
            let is_open = is_open_ended(&write.command);
            let (cost_us, weight) = self.window.cost(write);
            if write.ticket.deadline <= now || (is_open && (open_places == 0 || room.open_places == 0)) {
                continue;
            }
            if now < self.held_until && self.shares.of(&owner) + cost_us > SMALL_SHARE_US {
                mark("write waits for a follower");
                continue;
            }
            if !room.has_bytes_for(write) {
                mark("writes slowed");
                self.is_slowed = true;
                break;
            }
            room.bytes += memtable_bytes(write);
            room.weight = room.weight.saturating_sub(weight);
            room.open_places -= usize::from(is_open);
            self.shares.add(&owner, cost_us);
            taken.extend(queue.pop_front());
            let open_places = open_places - u64::from(is_open);
            turns.extend(self.rank(&owner).map(|rank| (rank, owner, open_places)));
        }
        taken
    }

    /// Notes that the selected batch is in the log. Its entries begin at `first`.
    pub(super) fn proposed(&mut self, now: Time, first: Index, batch: &[WaitingWrite]) {
        let (weight, may_have_open) = self.selected;
        let index = |number: usize| first.plus(number as u64);
        if may_have_open {
            for (number, write) in batch.iter().enumerate() {
                if is_open_ended(&write.command) {
                    self.window.add_open(index(number), owner_of(&write.command));
                }
            }
        }
        self.window
            .add_batch(now, index(batch.len() - 1), weight, batch.len());
    }

    /// Notes that the entries up to `last` are applied. `waited` is the one that needed lookups, with their time.
    pub(super) fn progressed(&mut self, now: Time, last: Index, waited: Option<(Index, Duration)>) {
        while let Some((owner, estimate_us, took_us)) = self.window.take_open(last, waited) {
            self.shares.remove(&owner, estimate_us);
            self.shares.add(&owner, took_us);
        }
        self.window.remove_batches(now, last);
        self.attempt_at = Some(now);
    }

    /// Notes that committed entries have waited this long at a follower.
    pub(super) fn follower_lags(&mut self, now: Time, delay: Duration) {
        let tolerated = match self.window.is_shared(now) {
            true => REPORTED_DELAY,
            false => Duration::from_micros(LONE_US),
        };
        if (tolerated..HOPELESS_DELAY).contains(&delay) && !mutant("backlog_of_follower_ignored") {
            self.held_until = now.after(2 * REPORT_INTERVAL);
        }
    }

    /// Removes the writes that have waited too long, each with the reason.
    pub(super) fn take_refused(&mut self, now: Time) -> Vec<(WaitingWrite, &'static str)> {
        if self.is_empty() || now < self.search_at {
            return Vec::new();
        }
        let mut expiry = Expiry::at(now);
        for (owner, queue) in &mut self.queues {
            let costs = queue.iter().map(|queued| self.window.cost(&queued.write).0);
            let is_large = self.shares.of(owner) + costs.sum::<u64>() > SMALL_SHARE_US
                && !mutant("excess_writes_never_refused");
            expiry.scan_queue(queue, |queued| match is_large || now < queued.due {
                true => queued.due,
                // The share can still grow.
                false => queued.write.ticket.deadline.min(now.after(LONGEST_WAIT / 4)),
            });
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        self.search_at = expiry.until.max(now.after(REFUSAL_INTERVAL));
        if !expiry.expired.is_empty() {
            mark("write refused before the log");
            self.refused += expiry.expired.len() as u64;
            self.refusing_until = now.after(REFUSAL_SHOWN);
            self.attempt_at = Some(now);
        }
        let reason = if self.is_slowed { SLOW_FLUSH } else { TOO_MUCH_WORK };
        let refused = expiry.expired.into_iter();
        refused.map(|queued| (queued.write, reason)).collect()
    }

    /// Removes some writes, oldest first.
    pub(super) fn take(&mut self, is_taken: impl Fn(&WaitingWrite) -> bool) -> Vec<WaitingWrite> {
        let mut taken = Vec::new();
        self.queues.retain(|_, queue| {
            let mut list = Vec::from(std::mem::take(queue));
            taken.extend(list.extract_if(.., |queued| is_taken(&queued.write)));
            *queue = list.into();
            !queue.is_empty()
        });
        taken.sort_unstable_by_key(|queued| queued.number);
        taken.into_iter().map(|queued| queued.write).collect()
    }

    /// Removes all writes, oldest first, and forgets the work in the log.
    pub(super) fn reset(&mut self) -> Vec<WaitingWrite> {
        self.window = Window::default();
        self.take(|_| true)
    }
}
