//! The work that the leader has put into its log and not applied yet, as an estimate of its time.
//!
//! Most writes take time in proportion to their weight, which follows from their bytes and steps. The leader measures
//! the weight per millisecond that disks, network and state machine achieve together. The time of an open-ended
//! write, such as a transaction over a range, is known only afterwards. It is estimated from the client's earlier
//! ones, and the number of such writes in the log is limited, because the estimate can be wrong.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raftkv_protocol::{CheckedCommand, Lane, Sender};
use raftkv_raft::simulation::mutant;
use raftkv_raft::{Index, Time};

use super::WaitingWrite;

/// Work allowed in the log while one client writes, and while several do, in microseconds.
pub(super) const LONE_US: u64 = 150_000;
pub(super) const SHARED_US: u64 = 40_000;

/// Time after a change of the sender for which several clients count as active.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// Number of bytes that take as long as one step of a command.
const STEP_WEIGHT: u64 = 512;

/// Weight per millisecond: at first, at least and at most. The last keeps the log below the consensus core's limit of
/// uncommitted bytes.
const FIRST_RATE: u64 = 64 << 10;
const MIN_RATE: u64 = 12 << 10;
const MAX_RATE: u64 = 320 << 10;

/// Weight in the log up to which the time of a write shows only the delays of disk and network.
const IDLE_WEIGHT: u64 = 512 << 10;

/// Maximum of these delays that the window makes up for, in microseconds.
const MAX_IDLE_US: u64 = 250_000;

/// Maximum number of open-ended writes in the log, of one share and of all.
const MAX_OPEN_OF_ONE: u64 = 32;
const MAX_OPEN: usize = 64;

// One client must leave room for the others (R91).
const _: () = assert!(MAX_OPEN_OF_ONE < MAX_OPEN as u64);
const _: () = assert!(MIN_RATE <= FIRST_RATE && FIRST_RATE <= MAX_RATE);

/// Assumed time of an open-ended write of a client without earlier ones, in microseconds.
const UNMEASURED_US: u64 = 1_000;

/// The owner of a share.
pub(super) type Owner = (Sender, Lane);

pub(super) fn owner_of(command: &CheckedCommand) -> Owner {
    (command.sender(), command.effort().lane)
}

pub(super) fn weight_of(write: &WaitingWrite) -> u64 {
    write.stored_bytes() + u64::from(write.command.effort().steps) * STEP_WEIGHT
}

pub(super) fn is_open_ended(command: &CheckedCommand) -> bool {
    command.effort().is_open_ended && !mutant("ranges_cost_nothing")
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Writes that were proposed together.
#[derive(Debug)]
struct Batch {
    last: Index,
    at: Time,
    weight: u64,
    /// Weight of the log with this batch.
    depth: u64,
    /// Whether little else was in the log.
    is_idle: bool,
}

/// An open-ended write in the log.
#[derive(Debug)]
struct Open {
    index: Index,
    owner: Owner,
    estimate_us: u64,
}

/// The recent open-ended writes of one owner.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    in_log: u64,
    measured: u64,
    sum_us: u64,
    sum_of_squares: u64,
}

impl Record {
    /// The mean in which each write counts by its time. So many cheap writes do not hide the expensive ones.
    fn estimate_us(&self) -> u64 {
        match self.measured {
            0 => UNMEASURED_US,
            _ => self.sum_of_squares / self.sum_us.max(1),
        }
    }
}

/// The work in the log, and the measurements from which it is estimated.
#[derive(Debug)]
pub(super) struct Window {
    /// Ascending by index, like `open`.
    batches: VecDeque<Batch>,
    weight: u64,
    open: VecDeque<Open>,
    records: BTreeMap<Owner, Record>,
    /// Weight per millisecond.
    rate: u64,
    /// Time of a write without load.
    idle_us: u64,
    last_sender: Option<Sender>,
    shared_until: Time,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            batches: VecDeque::new(),
            weight: 0,
            open: VecDeque::new(),
            records: BTreeMap::new(),
            rate: FIRST_RATE,
            idle_us: 0,
            last_sender: None,
            shared_until: Time(0),
        }
    }
}

impl Window {
    /// Notes the sender of a write.
    pub(super) fn hear(&mut self, now: Time, sender: Sender) {
        if self.last_sender != Some(sender) && self.last_sender.replace(sender).is_some() {
            self.shared_until = now.after(SHARED_FOR);
        }
    }

    pub(super) fn is_shared(&self, now: Time) -> bool {
        now < self.shared_until
    }

    fn size_us(&self, now: Time) -> u64 {
        if self.is_shared(now) { SHARED_US } else { LONE_US }
    }

    /// The weight that takes as long as the work that the log may hold.
    pub(super) fn room(&self, now: Time) -> u64 {
        let estimate_us = |open: &Open| self.estimate_us(&open.owner);
        let left_us = self
            .size_us(now)
            .saturating_sub(self.open.iter().map(estimate_us).sum());
        (left_us * self.rate / 1000).saturating_sub(self.weight)
    }

    fn estimate_us(&self, owner: &Owner) -> u64 {
        self.records.get(owner).map_or(UNMEASURED_US, Record::estimate_us)
    }

    /// The estimated time of a write in microseconds, and the room that it takes.
    pub(super) fn cost(&self, write: &WaitingWrite) -> (u64, u64) {
        let (weight, command) = (weight_of(write), &write.command);
        let open_us = match is_open_ended(command) {
            true => self.estimate_us(&owner_of(command)),
            false => 0,
        };
        (
            (weight * 1000).div_ceil(self.rate) + open_us,
            weight + open_us * self.rate / 1000,
        )
    }

    /// Number of further open-ended writes that the log takes.
    pub(super) fn open_places(&self) -> usize {
        MAX_OPEN.saturating_sub(self.open.len())
    }

    /// Like [`Window::open_places`] for one owner. It starts with one place, and gains one with each measurement.
    pub(super) fn open_places_of(&self, owner: &Owner) -> u64 {
        let record = self.records.get(owner).copied().unwrap_or_default();
        let places = (record.measured + 1).min(MAX_OPEN_OF_ONE);
        places.saturating_sub(record.in_log)
    }

    /// Adds `count` writes of this weight in total, whose entries end at `last`.
    pub(super) fn add_batch(&mut self, now: Time, last: Index, weight: u64, count: usize) {
        let is_alone = count == 1 && self.batches.is_empty();
        self.weight += weight;
        self.batches.push_back(Batch {
            last,
            at: now,
            weight,
            depth: self.weight,
            is_idle: self.open.is_empty() && (is_alone || self.weight <= IDLE_WEIGHT),
        });
    }

    /// Adds the open-ended write at `index`.
    pub(super) fn add_open(&mut self, index: Index, owner: Owner) {
        let record = self.records.entry(owner).or_default();
        record.in_log += 1;
        self.open.push_back(Open {
            index,
            owner,
            estimate_us: record.estimate_us(),
        });
    }

    /// Removes the next open-ended write up to `last`. Returns its owner, and its estimated and its true time.
    pub(super) fn take_open(
        &mut self,
        last: Index,
        waited: Option<(Index, Duration)>,
    ) -> Option<(Owner, u64, u64)> {
        self.open.front().filter(|open| open.index <= last)?;
        let open = self.open.pop_front()?;
        let waited = waited.filter(|(index, _)| *index == open.index);
        let took_us = waited.map_or(0, |(_, took)| micros(took));
        let record = self.records.entry(open.owner).or_default();
        record.in_log -= 1;
        record.measured += 1;
        // A longer time would change no decision, and fade more slowly.
        let counted_us = took_us.min(LONE_US);
        record.sum_us += counted_us;
        record.sum_of_squares += counted_us.pow(2);
        Some((open.owner, open.estimate_us, took_us))
    }

    /// Removes the batches up to `last`, and learns the rate from their times.
    pub(super) fn remove_batches(&mut self, now: Time, last: Index) {
        while self.batches.front().is_some_and(|batch| batch.last <= last)
            && let Some(batch) = self.batches.pop_front()
        {
            self.weight -= batch.weight;
            let took_us = micros(now.since(batch.at));
            if batch.is_idle {
                // One stall must not widen the window.
                self.idle_us = took_us.min((7 * self.idle_us + took_us) / 8).min(MAX_IDLE_US);
            }
            let size_us = self.size_us(now);
            let allowed_us = size_us + self.idle_us;
            // A fast batch in a log that was far from full says nothing about the limit.
            if took_us > allowed_us || 2000 * batch.depth > self.rate * size_us {
                let fitting = batch.depth * allowed_us / took_us.max(allowed_us / 4);
                let mut seen = fitting * 1000 / size_us;
                if took_us <= allowed_us {
                    seen = seen.max(self.rate);
                }
                self.rate = ((3 * self.rate + seen) / 4).clamp(MIN_RATE, MAX_RATE);
            }
        }
    }

    /// Halves the influence of all measurements of open-ended writes, and forgets idle owners.
    pub(super) fn age(&mut self) {
        self.records.retain(|_, record| {
            // The estimate must outlast a write that takes seconds.
            if record.in_log == 0 || record.measured > 1 {
                record.measured /= 2;
                record.sum_us /= 2;
                record.sum_of_squares /= 2;
            }
            record.in_log > 0 || record.measured > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps the window full, over a disk of this weight per millisecond behind a network with this delay. Returns the
    /// weight of the last second, and the time of the last batch in milliseconds.
    fn saturate(disk_rate: u64, delay_ms: u64) -> (u64, u64) {
        let (mut window, mut index) = (Window::default(), Index::FIRST);
        window.hear(Time(0), Sender(1));
        window.hear(Time(0), Sender(2));
        // Some single writes show the delay.
        for _ in 0..20 {
            window.add_batch(Time(0), index, 1000, 1);
            window.remove_batches(Time(delay_ms * 1000), index);
        }
        let (mut pending, mut disk_free_us, mut done, mut took_ms) = (VecDeque::new(), 0, 0, 0);
        for now in (1000..4000).map(|millis| Time(millis * 1000)) {
            while let Some(&(ends_us, last, weight, at)) = pending.front()
                && ends_us <= now.0
            {
                pending.pop_front();
                window.remove_batches(now, last);
                done += if now.0 >= 3_000_000 { weight } else { 0 };
                took_ms = (now.0 - at) / 1000;
            }
            while window.room(now) > 0 {
                let weight = 100_000;
                index = index.next();
                window.add_batch(now, index, weight, 1);
                disk_free_us = now.0.max(disk_free_us) + weight * 1000 / disk_rate;
                pending.push_back((disk_free_us + delay_ms * 1000, index, weight, now.0));
            }
        }
        (done, took_ms)
    }

    #[test]
    fn the_window_keeps_the_disk_busy_and_its_queue_short() {
        for (disk_rate, delay_ms) in [(15_000, 1), (200_000, 1), (100_000, 50)] {
            let (done, took_ms) = saturate(disk_rate, delay_ms);
            assert!(done >= disk_rate * 900, "{done} at {disk_rate}");
            assert!(took_ms <= delay_ms + 80, "{took_ms} ms at {disk_rate}");
        }
    }

    #[test]
    fn cheap_ranges_gain_places_and_do_not_hide_an_expensive_one() {
        let (mut window, owner) = (Window::default(), (Sender(1), Lane::Data));
        let apply = |window: &mut Window, took_us| {
            window.add_open(Index::FIRST, owner);
            window.take_open(Index::FIRST, Some((Index::FIRST, Duration::from_micros(took_us))));
        };
        assert_eq!(window.open_places_of(&owner), 1);
        (0..100).for_each(|_| apply(&mut window, 50));
        assert_eq!(
            (window.open_places_of(&owner), window.estimate_us(&owner)),
            (32, 50)
        );
        apply(&mut window, 30_000);
        assert_eq!(window.estimate_us(&owner) / 1000, 25);
        (0..7).for_each(|_| window.age());
        assert!(window.records.is_empty());
    }
}
