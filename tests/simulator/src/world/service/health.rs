//! Which nodes and links are healthy, and since when?
//!
//! The world answers that from what it has done itself, and never from the opinion of a replica. A link counts as faulty
//! when it has really lost or delayed a message, so a run with a low rate of losses has healthy periods too.

use raftkv_protocol::{NodeMessage, PeerMessage};
use raftkv_raft::Time;
use raftkv_replica::Input;

use crate::clock::TRUE_RATE_PPM;
use crate::network::Arrival;
use crate::plan::Plan;
use crate::world::machine::{Machine, Process};
use crate::world::settle::MOVED_US;
use crate::world::store::StoreStep;
use crate::world::workers::Worker;
use crate::world::{Micros, World};

/// Multiple of the mean jitter from which a message or a sync is late. One in 22,000 is late without a fault.
const LATE_JITTERS: u64 = 10;

/// Free space below which a node can have to wait for its next measurement.
const AMPLE_BYTES: u64 = 16 << 20;

/// Time without a break after which the work on a state counts as a slow disk. A node reports it after 5 s.
const SLOW_WORK_US: Micros = 4_000_000;

/// Shortest time without work that counts as a break.
const BREAK_US: Micros = 20_000;

/// Time for which a leader may hold back writes after a follower has reported a backlog.
const HELD_BACK_US: Micros = 50_000;

/// The last faults of all machines and links.
pub(in crate::world) struct Health {
    late_message_us: Micros,
    late_sync_us: Micros,
    machines: Vec<MachineHealth>,
    followed_at: Micros,
    /// Whether a second copy or a second cluster has run. The manual then promises service only in the end (I20).
    has_had_disaster: bool,
}

#[derive(Clone, Default)]
struct MachineHealth {
    faulty_until: Micros,
    /// The end of the last fault of the link to each other machine.
    link_faulty_until: Vec<Micros>,
    /// The arrival of the last late message, from any machine.
    late_message_at: Micros,
    /// The last period in which its workers have read or flushed the state without a break.
    busy_since: Micros,
    busy_until: Micros,
    has_ample_space: bool,
    does_flush_wait: bool,
    /// The reading of its clock at `followed_at`.
    local: Time,
}

impl Health {
    pub(super) fn new(plan: &Plan, machines: usize) -> Health {
        let machine = MachineHealth {
            link_faulty_until: vec![0; machines],
            ..MachineHealth::default()
        };
        Health {
            late_message_us: plan.network.delay_us + LATE_JITTERS * plan.network.jitter_us,
            late_sync_us: plan.disk.sync_us + LATE_JITTERS * plan.disk.jitter_us,
            machines: vec![machine; machines],
            followed_at: 0,
            has_had_disaster: false,
        }
    }

    /// Returns the end of the last fault of a machine. It is not in the past while that fault lasts.
    pub(super) fn faulty_until(&self, slot: usize) -> Micros {
        self.machines[slot].faulty_until
    }

    /// Likewise for two machines and the links between them.
    pub(super) fn apart_until(&self, one: usize, other: usize) -> Micros {
        let until = |from: usize, to: usize| {
            self.faulty_until(from)
                .max(self.machines[from].link_faulty_until[to])
        };
        until(one, other).max(until(other, one))
    }

    pub(super) fn late_message_at(&self, slot: usize) -> Micros {
        self.machines[slot].late_message_at
    }

    /// Returns the end of the work on a state that calls can have to wait for.
    pub(super) fn busy_until(&self, slot: usize) -> Micros {
        self.machines[slot].busy_until
    }

    pub(super) fn note_start(&mut self, now: Micros, slot: usize) {
        let machine = &mut self.machines[slot];
        machine.faulty_until = machine.faulty_until.max(now);
        (machine.has_ample_space, machine.does_flush_wait) = (false, false);
        (machine.busy_since, machine.busy_until) = (now, now);
    }

    /// Notes that a link has a fault until this time.
    pub(in crate::world) fn note_link_fault(&mut self, (from, to): (usize, usize), until: Micros) {
        let known = &mut self.machines[from].link_faulty_until[to];
        *known = until.max(*known);
    }

    /// Notes what the network does with a message that is sent now.
    pub(in crate::world) fn note_message(
        &mut self,
        now: Micros,
        (from, to): (usize, usize),
        arrivals: &[Arrival],
    ) {
        if !matches!(arrivals.first(), Some(Arrival::Whole(_))) {
            self.note_link_fault((from, to), now);
        }
        for arrival in arrivals {
            let (Arrival::Whole(at) | Arrival::Corrupted(at)) = *arrival;
            if at > now + self.late_message_us {
                self.note_link_fault((from, to), at);
                self.machines[to].late_message_at = at.max(self.machines[to].late_message_at);
            }
        }
    }

    /// Notes a step of a worker, which ends at `until`.
    pub(in crate::world) fn note_step(&mut self, now: Micros, slot: usize, step: &StoreStep, until: Micros) {
        let is_background = match step {
            StoreStep::Measure | StoreStep::Scan(_) | StoreStep::CheckFiles | StoreStep::WriteEvents => true,
            StoreStep::Resume(worker, _) => {
                matches!(worker, Worker::Compact(_) | Worker::Scrub(..) | Worker::Clean)
            }
            StoreStep::Report(input) => matches!(**input, Input::Scrubbed { .. }),
            _ => false,
        };
        if !is_background {
            self.machines[slot].note_work(now, until);
        }
    }

    pub(super) fn note_input(&mut self, now: Micros, slot: usize, input: &Input) {
        let machine = &mut self.machines[slot];
        match input {
            Input::FreeSpace(measurement) => machine.has_ample_space = measurement.free_bytes >= AMPLE_BYTES,
            Input::FlushLacksSpace { .. } => machine.does_flush_wait = true,
            Input::MemtableFlushed { .. } => machine.does_flush_wait = false,
            Input::Peer(PeerMessage::Node(NodeMessage::Backlog { .. })) => {
                machine.note_work(now, now + HELD_BACK_US)
            }
            _ => {}
        }
        if machine.does_flush_wait || !machine.has_ample_space {
            machine.faulty_until = machine.faulty_until.max(now);
        }
    }
}

impl MachineHealth {
    fn note_work(&mut self, now: Micros, until: Micros) {
        if now > self.busy_until + BREAK_US {
            self.busy_since = now;
        }
        self.busy_until = self.busy_until.max(until);
    }
}

impl World {
    /// Notes the faults that last at this moment.
    pub(in crate::world) fn follow_faults(&mut self) {
        let (now, count) = (self.now, self.machines.len());
        self.service.health.has_had_disaster |= self.aftermath_us() > 0
            || self.disasters.has_lost_majority
            || self.machines.iter().any(Machine::runs_a_copy);
        for slot in 0..count {
            let (machine, has_fault) = (&self.machines[slot], self.has_fault(slot));
            let known = &mut self.service.health.machines[slot];
            if machine.is_moving {
                known.faulty_until = now + MOVED_US;
            } else if has_fault {
                known.faulty_until = known.faulty_until.max(now);
            }
            known.local = machine.clock.local(now);
            for to in (0..count).filter(|to| *to != slot) {
                if self.network.is_disturbed(now, slot, to) || self.is_crossed(to) {
                    self.service.health.note_link_fault((slot, to), now);
                }
            }
        }
        self.service.health.followed_at = now;
    }

    fn has_fault(&self, slot: usize) -> bool {
        let machine = &self.machines[slot];
        let Some(process) = &machine.process else {
            return true;
        };
        let has_bad_data = machine.has_lost_data() || machine.is_damaged() || self.observer.is_accused(slot);
        self.service.health.has_had_disaster
            || has_bad_data
            || machine.paused_until >= self.now
            || self.has_wrong_clock(machine)
            || self.has_bad_disk(machine, process)
    }

    /// Returns whether the clock has jumped, or has changed its rate, since the last look at it.
    fn has_wrong_clock(&self, machine: &Machine) -> bool {
        let health = &self.service.health;
        let expected_us = (self.now - health.followed_at) * machine.rate_ppm / TRUE_RATE_PPM;
        let passed_us = machine
            .clock
            .local(self.now)
            .0
            .abs_diff(health.machines[machine.slot].local.0);
        // Both readings are rounded.
        passed_us.abs_diff(expected_us) > 2
    }

    fn has_bad_disk(&self, machine: &Machine, process: &Process) -> bool {
        let health = &self.service.health;
        let known = &health.machines[machine.slot];
        let is_sync_late = process.syncing.is_some() && self.now > process.last_append + health.late_sync_us;
        let is_work_slow = known.busy_until >= self.now && self.now > known.busy_since + SLOW_WORK_US;
        let is_slow =
            machine.stalled_until >= self.now || machine.slower_us > 0 || is_sync_late || is_work_slow;
        // A job keeps the log while it waits for space.
        let lacks_space = !known.has_ample_space
            || known.does_flush_wait
            || process.snapshots.shortages > 0
            || process.log.is_none();
        is_slow || lacks_space || process.hang.is_some() || !machine.disk.failures().is_empty()
    }
}
