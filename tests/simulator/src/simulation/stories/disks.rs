//! The disks have a size. The cluster fills them with its own data, and another program takes and returns space at random.
//! Meanwhile a client writes and deletes, another one renews a lease, and each node has a watch.
//!
//! | invariant | holds |
//! |---|---|
//! | I53 | No entry trims history within its budget while a majority is normal. |
//! | I54 | A watch delivers or ends. |
//! | I55 | Time alone adds no files, and causes no flushes beyond those for age. |
//! | I56 | No write is lost, and no lease, unless a leader has stayed beside a full majority. Deletes empty a cluster of its own data, and all is normal soon after the space returns. |

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use fastrand::Rng;
use raftkv_core::internal::{Gate, Output};
use raftkv_core::replica::{Hop, LogEvent, Token};
use raftkv_protocol::{
    Answer, CheckedCommand, Command, Condition, Consistency, ErrorCode, LeaseId, Limits, Request, Response,
    Revision,
};

use super::SECOND;
use super::site::Site;
use crate::simulation::queue::Micros;
use crate::simulation::trace::Traced;

/// The sizes have the proportions of a small real volume.
const VOLUME_BYTES: u64 = 2 << 20;
const RESERVE_BYTES: u64 = VOLUME_BYTES / 8;
const MEMTABLES_BYTES: u64 = 48 << 10;
const MOST_VALUE_BYTES: usize = 12_000;
const SNAPSHOT_PART_BYTES: usize = 8 << 10;

/// Interval between two measurements, as in the server. The lease is renewed at every third.
const MEASURE_EVERY_US: Micros = SECOND / 10;
const LEASE_MS: u64 = 8_000;
const FREEZE_AGE_US: Micros = SECOND;

/// Time for which a leader can act on a report, and within which a watch must deliver or end.
const REPORT_HOLDS_US: Micros = 6 * SECOND;
const DELIVERS_WITHIN_US: Micros = 5 * SECOND;

/// Time within which all is normal after the space has returned.
const RECOVERY_US: Micros = 15 * SECOND;

#[derive(Clone, Copy, Default)]
struct Volume {
    /// The space of the other program, and the free space at the last measurement.
    taken_bytes: u64,
    free_bytes: u64,
    /// The last time at which the node can have been low or full.
    low_at: Option<Micros>,
    /// The time since which the node has had a watch.
    watched_since: Option<Micros>,
}

struct Disks<'a> {
    site: &'a mut Site,
    rng: &'a mut Rng,
    volumes: Vec<Volume>,
    measured_at: Micros,
    measurements: u64,
    /// The keys that may exist, each with its value; `None`: the outcome of its last write is unknown.
    keys: BTreeMap<String, Option<Vec<u8>>>,
    next_key: u64,
    /// The acknowledged revisions of the last seconds, with their time.
    acknowledged: VecDeque<(Micros, Revision)>,
    /// Upper bounds for the history of the writes, by the newest revision that was known before each.
    history: Vec<(Revision, u64)>,
    revision: Revision,
    oldest_kept: Revision,
    lease: Option<LeaseId>,
    renewals: Vec<Token>,
    /// The time since the last successful renewal for which there was a leader, and a majority was full.
    led_in_vain_us: Micros,
}

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    let mut disks = Disks::new(site, rng);
    disks.found();
    for _ in 0..12 {
        disks.make_a_move();
    }
    disks.return_all_space();
    if disks.rng.u8(..3) == 0 {
        disks.fill_and_empty();
    }
}

/// A follower has too little space to catch up, for longer than a watch may be silent. Random moves rarely keep a node behind
/// for that long.
pub(super) fn full_follower(site: &mut Site, rng: &mut Rng) {
    let mut disks = Disks::new(site, rng);
    disks.found();
    let leader = disks.site.leader().map_or(0, |(leader, _)| leader);
    disks.leave_free((leader + 1) % disks.volumes.len(), 10);
    // After a few puts, it would catch up by a snapshot in time.
    for key in 0..20 {
        disks.write(format!("key{key}"), true);
    }
    disks.run_for(2 * DELIVERS_WITHIN_US);
    disks.return_all_space();
}

fn request(command: &Command<'_>) -> Request {
    Request::Write(CheckedCommand::new(command, &Limits::default()).expect("it is small"))
}

impl<'a> Disks<'a> {
    fn new(site: &'a mut Site, rng: &'a mut Rng) -> Disks<'a> {
        site.set_links(false, site.delay_us / 10);
        Disks {
            volumes: vec![Volume::default(); site.hosts.len()],
            site,
            rng,
            measured_at: 0,
            measurements: 0,
            keys: BTreeMap::new(),
            next_key: 0,
            acknowledged: VecDeque::new(),
            history: Vec::new(),
            revision: Revision(1),
            oldest_kept: Revision(1),
            lease: None,
            renewals: Vec::new(),
            led_in_vain_us: 0,
        }
    }

    fn is_sound(&self) -> bool {
        self.site.checks.violation.is_none()
    }

    fn found(&mut self) {
        self.site.cluster.snapshot_part_bytes = Some(SNAPSHOT_PART_BYTES);
        for slot in 0..self.volumes.len() {
            let mut config = self.site.config(slot);
            config.store.memtables_bytes = MEMTABLES_BYTES;
            config.limits.value_bytes = MOST_VALUE_BYTES;
            config.retention.reserve_bytes = RESERVE_BYTES;
            config.retention.freeze_age = Duration::from_micros(FREEZE_AGE_US);
            config.retention.freeze_log_bytes = MEMTABLES_BYTES;
            config.retention.log_tail_bytes = MEMTABLES_BYTES;
            self.site.cluster.reconfigure(slot, config);
            self.site.cluster.start(slot);
        }
        self.wait_until_normal();
        let (id, ttl_ms) = (None, LEASE_MS);
        match self
            .call(request(&Command::GrantLease { id, ttl_ms }))
            .map(|it| it.outcome)
        {
            Some(Ok(Answer::LeaseGranted { id, .. })) => self.lease = Some(id),
            other => self
                .site
                .violate("I56", None, format!("no lease is granted: {other:?}")),
        }
    }

    fn make_a_move(&mut self) {
        let slot = self.rng.usize(..self.volumes.len());
        let leader = self.site.leader().map_or(slot, |(leader, _)| leader);
        match self.rng.u8(..12) {
            0 | 1 => self.take_space(slot),
            2 => self.take_space(leader),
            3 => self.volumes[slot].taken_bytes = 0,
            4 => self.return_all_space(),
            5 if self.volumes[slot].taken_bytes == 0 => {
                self.site.note(Some(slot), Traced::Stop, "restarted".to_owned());
                self.site.cluster.kill(slot);
                self.volumes[slot].watched_since = None;
                self.run_for_up_to(2 * SECOND);
                self.site.cluster.start(slot);
            }
            5..=7 => self.only_renew(),
            _ => {
                for _ in 0..self.rng.u8(..16) {
                    let key = format!("key{}", self.rng.u8(..12));
                    let is_put = self.rng.u8(..4) > 0;
                    self.write(key, is_put);
                }
            }
        }
        self.run_for_up_to(SECOND);
    }

    /// The other program leaves a little less than the reserve, less than half of it, or less than the floor.
    fn take_space(&mut self, slot: usize) {
        let percent_of_reserve = [90, 70, 40, 25, 10][self.rng.usize(..5)];
        self.leave_free(slot, percent_of_reserve);
    }

    fn leave_free(&mut self, slot: usize, percent_of_reserve: u64) {
        let left_bytes = RESERVE_BYTES / 100 * percent_of_reserve;
        let volume = &mut self.volumes[slot];
        volume.taken_bytes = (volume.taken_bytes + volume.free_bytes).saturating_sub(left_bytes);
        self.site
            .note(Some(slot), Traced::Step, format!("{left_bytes} bytes are left"));
    }

    fn only_renew(&mut self) {
        // The work of earlier moves ends.
        self.run_for(2 * SECOND);
        let (seconds, before) = (self.rng.u64(3..10), self.files_and_flushes());
        let earlier_events = self.site.cluster.log_events.len();
        self.run_for(seconds * SECOND);
        for (slot, (before, after)) in before.into_iter().zip(self.files_and_flushes()).enumerate() {
            // A node that has caught up meanwhile has done so with new files. A snapshot also changes the numbers of its
            // memtables, even if it brings only renewals.
            let has_installed = self.site.cluster.log_events[earlier_events..]
                .iter()
                .any(|(node, event)| *node == slot && matches!(event, LogEvent::SnapshotInstalled { .. }));
            if let Some((before, after)) = before.zip(after)
                && before.0 == after.0
                && !has_installed
            {
                let (files, flushes) = (after.1.saturating_sub(before.1), after.2.saturating_sub(before.2));
                if files > 2 || flushes > seconds * SECOND / FREEZE_AGE_US + 3 {
                    let what = format!(
                        "{seconds} s of renewals cause {flushes} flushes, and add the files of {files}"
                    );
                    self.site.violate("I55", Some(slot), what);
                }
            }
        }
    }

    /// For each node its revision, the number of the memtables in its history, and the last of them.
    fn files_and_flushes(&self) -> Vec<Option<(Revision, usize, u64)>> {
        let of_node = |slot| {
            let revision = self.site.node(slot)?.store()?.revision();
            let memtables = self.site.cluster.kept(slot).1.memtables;
            Some((revision, memtables.len(), memtables.last()?.number.0))
        };
        (0..self.volumes.len()).map(of_node).collect()
    }

    /// Puts or deletes a key. Returns the code of a refusal; an unknown outcome counts as one.
    fn write(&mut self, key: String, is_put: bool) -> Option<ErrorCode> {
        let mut value = vec![0; self.rng.usize(..=MOST_VALUE_BYTES)];
        self.rng.fill(&mut value);
        let (key_bytes, condition) = (key.as_bytes(), Condition::Always);
        let command = match is_put {
            true => Command::Put {
                key: key_bytes,
                value: &value,
                condition,
                ttl_ms: None,
            },
            false => Command::Delete {
                key: key_bytes,
                condition,
            },
        };
        let Some(response) = self.call(request(&command)) else {
            return Some(ErrorCode::NoLeader);
        };
        let code = response.outcome.as_ref().err().map(|failure| failure.code);
        if code.is_none_or(|code| code == ErrorCode::OutcomeUnknown) {
            // The event has the new value, and the before-image the former one. Both files can need a page for their index.
            let replaced = self
                .keys
                .get(&key)
                .map_or(0, |it| it.as_ref().map_or(MOST_VALUE_BYTES, Vec::len));
            let bytes = usize::from(is_put) * value.len() + replaced + 9_000;
            self.history.push((self.revision, bytes as u64));
        }
        match code {
            None => {
                self.revision = response.header.revision;
                self.acknowledged.push_back((self.site.now(), self.revision));
                match is_put {
                    true => self.keys.insert(key, Some(value)),
                    false => self.keys.remove(&key),
                };
            }
            Some(ErrorCode::OutcomeUnknown) => drop(self.keys.insert(key, None)),
            Some(_) => {}
        }
        code
    }

    /// Sends a request to the leader. `None`: there is none.
    fn call(&mut self, request: Request) -> Option<Response> {
        let Some(token) = self.ask(request) else {
            self.run_for(SECOND / 5);
            return None;
        };
        while self.is_sound() && self.site.cluster.answer(token).is_none() {
            self.run_for(SECOND / 100);
        }
        self.site.cluster.answers.remove(&token)
    }

    fn ask(&mut self, request: Request) -> Option<Token> {
        let (leader, _) = self.site.leader()?;
        let cluster = &mut self.site.cluster;
        let token = cluster.enqueue(leader, request, Hop::Last, Duration::from_secs(1));
        cluster.settle(leader);
        Some(token)
    }

    /// The other program deletes its files. All nodes must become normal, and have all writes.
    fn return_all_space(&mut self) {
        self.site.note(None, Traced::Step, "all space returns".to_owned());
        self.volumes.iter_mut().for_each(|volume| volume.taken_bytes = 0);
        self.wait_until_normal();
        for (key, value) in self.keys.clone() {
            let (key, consistency) = (key.into(), Consistency::Linearizable);
            let read = Request::Get { key, consistency };
            match (self.call(read.clone()).map(|it| it.outcome), value) {
                (Some(Ok(Answer::Found(record))), Some(value)) if record.value == value => {}
                (Some(Ok(_)), None) => {}
                (other, _) => self.site.violate(
                    "I56",
                    None,
                    format!("{read:?} gives {:.200}", format!("{other:?}")),
                ),
            }
        }
    }

    fn wait_until_normal(&mut self) {
        let end = self.site.now() + RECOVERY_US;
        while self.is_sound() {
            self.run_for(SECOND / 2);
            let now = self.site.cluster.now;
            let problem = |slot| Some((slot, self.site.node(slot)?.status(now).not_ready_because?));
            match (0..self.volumes.len()).find_map(problem) {
                None => return,
                Some((slot, problem)) if now.0 > end => self.site.violate("I56", Some(slot), problem),
                Some(_) => {}
            }
        }
    }

    /// Puts new keys until that is refused for good. Deletes must then work, and make room for puts.
    fn fill_and_empty(&mut self) {
        self.site.note(None, Traced::Step, "fills its disks".to_owned());
        let mut accepted_at = self.site.now();
        while self.is_sound() && self.site.now() < accepted_at + 8 * SECOND {
            self.next_key += 1;
            match self.write(format!("filling{}", self.next_key), true) {
                None => accepted_at = self.site.now(),
                Some(_) => self.run_for(SECOND / 10),
            }
        }
        let stored_bytes: usize = self.keys.values().flatten().map(Vec::len).sum();
        if (stored_bytes as u64) < VOLUME_BYTES / 2 {
            let what = format!("puts are refused with only {stored_bytes} bytes of data");
            self.site.violate("I56", None, what);
        }
        for key in Vec::from_iter(self.keys.keys().cloned()) {
            let end = self.site.now() + RECOVERY_US;
            while let Some(code) = self.write(key.clone(), false).filter(|_| self.is_sound()) {
                if code == ErrorCode::NoSpace || self.site.now() > end {
                    self.site.violate("I56", None, format!("a delete gets {code:?}"));
                }
                self.run_for(SECOND / 10);
            }
        }
        self.wait_until_normal();
        if let Some(code) = self.write("again".to_owned(), true) {
            self.site
                .violate("I56", None, format!("a put gets {code:?} in an empty cluster"));
        }
    }

    fn run_for_up_to(&mut self, most: Micros) {
        let duration = self.rng.u64(..most);
        self.run_for(duration);
    }

    /// Lets time pass, with the periodic work and its checks.
    fn run_for(&mut self, duration: Micros) {
        let end = self.site.now() + duration;
        while self.is_sound() && self.site.now() < end {
            let step = (end - self.site.now()).min(MEASURE_EVERY_US);
            self.site.cluster.run_for(Duration::from_micros(step));
            if self.site.now() >= self.measured_at + MEASURE_EVERY_US {
                (self.measured_at, self.measurements) = (self.site.now(), self.measurements + 1);
                self.measure();
                self.renew();
                self.check_history();
                self.check_watches();
            }
        }
    }

    fn measure(&mut self) {
        let now = self.site.now();
        for (slot, volume) in self.volumes.iter_mut().enumerate() {
            let cluster = &mut self.site.cluster;
            volume.free_bytes = cluster.measure_volume(slot, VOLUME_BYTES, volume.taken_bytes);
            let is_full = cluster.is_up(slot) && cluster.node(slot).gate() == Gate::Full;
            if is_full || volume.free_bytes < RESERVE_BYTES + RESERVE_BYTES / 4 {
                volume.low_at = Some(now);
            }
        }
    }

    /// Log time runs under every leader (R74), also under one whose renewals fail because a majority is full. The lease
    /// may end only if that has used up more than half of its time to live; the elections around it take the rest.
    fn renew(&mut self) {
        let nodes = (0..self.volumes.len()).filter_map(|slot| self.site.node(slot));
        let full = nodes.filter(|node| node.gate() == Gate::Full).count();
        if 2 * full > self.volumes.len() && self.site.leader().is_some() {
            self.led_in_vain_us += MEASURE_EVERY_US;
        }
        for token in std::mem::take(&mut self.renewals) {
            match self.site.cluster.answers.remove(&token).map(|it| it.outcome) {
                Some(Ok(Answer::LeasesRenewed(times))) if times[0].is_some() => self.led_in_vain_us = 0,
                Some(Ok(_)) if self.led_in_vain_us > LEASE_MS * 1_000 / 2 => self.lease = None,
                Some(Ok(_)) => {
                    let what = "the lease has ended, although its client has never stopped renewing it";
                    self.site.violate("I56", None, what.to_owned());
                }
                Some(Err(_)) => {}
                None => self.renewals.push(token),
            }
        }
        if let Some(id) = self.lease.filter(|_| self.measurements.is_multiple_of(3)) {
            let token = self.ask(request(&Command::RenewLeases { ids: vec![id] }));
            self.renewals.extend(token);
        }
    }

    fn check_history(&mut self) {
        let stores = (0..self.volumes.len()).filter_map(|slot| self.site.node(slot)?.store());
        let oldest = stores
            .map(|store| store.oldest_kept())
            .fold(self.oldest_kept, Ord::max);
        let before = std::mem::replace(&mut self.oldest_kept, oldest);
        let now = self.site.now();
        let was_low = |volume: &&Volume| volume.low_at.is_some_and(|at| now < at + REPORT_HOLDS_US);
        if oldest == before || 2 * self.volumes.iter().filter(was_low).count() > self.volumes.len() {
            return;
        }
        // History is trimmed by whole memtables, and a write with an unknown outcome can take effect late.
        let later = self
            .history
            .iter()
            .filter(|(revision, _)| revision.0 + 20 >= before.0);
        let bytes: u64 = later.map(|(_, bytes)| bytes).sum();
        if bytes < VOLUME_BYTES / 4 {
            let what = format!(
                "history of at most {bytes} bytes is trimmed to revision {oldest}, although a majority is normal"
            );
            self.site.violate("I53", None, what);
        }
    }

    /// A watch begins at each node whose gate is open. It gets the revisions that the node applies.
    fn check_watches(&mut self) {
        let now = self.site.now();
        let is_old = |(at, _): &(Micros, Revision)| at + DELIVERS_WITHIN_US < now;
        while self.acknowledged.get(1).is_some_and(is_old) {
            self.acknowledged.pop_front();
        }
        let due = self.acknowledged.front().copied().filter(is_old);
        for slot in 0..self.volumes.len() {
            let outputs = self.site.cluster.take_unanswered(slot);
            let since = &mut self.volumes[slot].watched_since;
            since.take_if(|_| {
                outputs
                    .iter()
                    .any(|output| matches!(output, Output::EndWatches(_)))
            });
            let Some(node) = self.site.node(slot) else {
                continue;
            };
            if node.gate() == Gate::Open {
                since.get_or_insert(now);
            }
            let applied = node.store().map(|store| store.revision());
            if let Some((_, revision)) = due.filter(|(_, revision)| applied < Some(*revision))
                && since.is_some_and(|since| since + DELIVERS_WITHIN_US < now)
            {
                let what = format!("its watch neither delivers revision {revision} nor ends");
                self.site.violate("I54", Some(slot), what);
            }
        }
    }
}
