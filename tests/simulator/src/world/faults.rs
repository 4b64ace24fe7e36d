//! Execution of the steps of the schedule.

use raftkv_raft::simulation::mark;
use raftkv_store::history::store_of;

use super::clients::Reply;
use super::machine::{ArmedCrash, Process, Waiting};
use super::promises::Risk;
use super::{Happening, Machine, Micros, World};
use crate::random::exponential;
use crate::schedule::{Action, DiskCall, LeaderFault, NodeSet, Remains};
use crate::trace::Traced;

/// Interval and maximum number of checks for a moment at which a disk may be corrupted.
const ROT_AGAIN_US: Micros = 7_000;
const ROT_TRIES: u32 = 500;
/// Rate of a slow clock, in parts per million.
const SLOW_CLOCK_PPM: u64 = 400_000;

impl World {
    pub(super) fn step(&mut self, number: usize) {
        match self.scenario.steps[number].action.clone() {
            Action::Strike(strike) => self.strikes.wait(number, strike),
            action => self.perform(number, action, self.leader().unwrap_or(0)),
        }
    }

    /// Performs the action of a step. A fault of the leader hits `victim`.
    pub(super) fn perform(&mut self, number: usize, mut action: Action, victim: usize) {
        // Scheduled faults after the end of the fault period are skipped.
        if !action.is_asked() {
            if self.settling.is_some() || action.target().is_some_and(|node| *node >= self.machines.len()) {
                return;
            }
            self.trace
                .note(self.now, None, Traced::Step, [number as u64, 0], || {
                    format!("{action:?}")
                });
        }
        let action = self.aimed(action, victim);
        if let Some(for_us) = self.begin(&action) {
            self.lasting.insert(number, action);
            self.queue.push(self.now + for_us, Happening::StepEnds(number));
        }
    }

    /// Replaces a fault of the leader by one of this node.
    fn aimed(&mut self, action: Action, node: usize) -> Action {
        let Action::Leader { fault, for_us } = action else {
            return action;
        };
        let (one, others) = self.halves(NodeSet::one(node), NodeSet(0));
        match fault {
            LeaderFault::Crash(remains) => Action::Crash {
                node,
                remains,
                down_us: for_us,
            },
            LeaderFault::Isolated => Action::Split {
                half: one,
                bridge: NodeSet(0),
                for_us,
            },
            LeaderFault::Mute => Action::Cut {
                from: one,
                to: others,
                for_us,
            },
            LeaderFault::Deaf => Action::Cut {
                from: others,
                to: one,
                for_us,
            },
            LeaderFault::Lagging => {
                // When messages from the leader are lost, messages to it that are in transit keep arriving
                // for a while.
                let lag_us = self.lag_us();
                self.network.slow(others, one, lag_us);
                let happening = Happening::LagGoesMute {
                    leader: one,
                    others,
                    for_us,
                };
                self.queue.push(self.now + lag_us, happening);
                Action::SlowLink {
                    from: NodeSet(0),
                    to: NodeSet(0),
                    by_us: 0,
                    for_us,
                }
            }
            LeaderFault::Paused => Action::Pause { node, for_us },
            LeaderFault::SlowClock => {
                // An isolated leader with a slow clock considers itself leader for longer than the others do.
                self.machines[node].clock.set_rate(self.now, SLOW_CLOCK_PPM);
                self.clock_changed(node);
                self.queue
                    .push(self.now + for_us, Happening::ClockIsTrue { node });
                Action::Split {
                    half: one,
                    bridge: NodeSet(0),
                    for_us,
                }
            }
        }
    }

    /// Returns the delay of messages to a lagging leader. It is short enough that the leader does not step
    /// down.
    fn lag_us(&self) -> Micros {
        self.scenario.plan.raft.election_timeout_us / 2
    }

    pub(super) fn clock_is_true(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.clock.set_rate(self.now, machine.rate_ppm);
        self.clock_changed(node);
    }

    /// Cuts all messages from a lagging leader, until both faults end.
    pub(super) fn lag_goes_mute(&mut self, leader: NodeSet, others: NodeSet, for_us: Micros) {
        if self.settling.is_some() {
            return;
        }
        // The other nodes consider it dead at once, while their last replies still reach it.
        for slot in 0..self.machines.len() {
            if leader.contains(slot) {
                self.reset_connections(slot);
            }
        }
        self.network.cut(leader, others);
        self.queue
            .push(self.now + for_us, Happening::LagEnds { leader, others });
    }

    pub(super) fn lag_ends(&mut self, leader: NodeSet, others: NodeSet) {
        if self.settling.is_some() {
            return;
        }
        self.network.mend(leader, others);
        let lag_us = self.lag_us();
        self.network.speed_up(others, leader, lag_us);
    }

    /// Stalls a link of the leader, at most until the faults end.
    fn stall_link(&mut self, peer: usize, for_us: Micros, back_us: Micros) {
        let from = self.leader().unwrap_or(0);
        let to = (from + peer) % self.scenario.plan.nodes;
        let until = (self.now + for_us)
            .min(self.scenario.plan.length_us)
            .max(self.now);
        self.network.stall(from, to, until);
        let ends = Happening::StallEnds {
            from,
            to,
            back_us,
            elections: self.observer.elections(),
        };
        self.queue.push(until, ends);
    }

    /// Stalls the other direction, so that the answers to the old messages are late too.
    pub(super) fn stall_ends(&mut self, (from, to): (usize, usize), back_us: Micros, elections: u64) {
        if self.observer.elections() >= elections + 2 {
            mark("links: a stalled link delivered its messages after several elections");
        }
        let until = (self.now + back_us).min(self.scenario.plan.length_us);
        self.network.stall(to, from, until);
    }

    /// Starts an action, and returns its duration if its end needs an action, too.
    fn begin(&mut self, action: &Action) -> Option<Micros> {
        match *action {
            Action::Ask {
                client,
                asked,
                key,
                via,
            } => self.ask(client, asked, key, via),
            Action::Call { tenant, call, via } => self.call(tenant, call, via),
            Action::Operate {
                operation,
                via,
                patience_us,
            } => self.operate(operation, via, patience_us),
            Action::Crash {
                node,
                remains,
                down_us,
            } => self.kill(node, remains, down_us),
            Action::CrashAtEffect {
                node,
                effects,
                remains,
                down_us,
            } => {
                self.machines[node].crash_at_effect = Some(ArmedCrash {
                    effects: effects.max(1),
                    remains,
                    down_us,
                });
            }
            Action::CrashInDisk {
                node,
                calls,
                remains,
                down_us,
            } => {
                let machine = &mut self.machines[node];
                machine.crash_in_disk = Some(ArmedCrash {
                    effects: 0,
                    remains,
                    down_us,
                });
                machine.disk.crash_after(u64::from(calls));
            }
            Action::PowerFailure { down_us } => {
                for node in 0..self.machines.len() {
                    let later = exponential(&mut self.machines[node].rng, 50_000);
                    self.kill(node, Remains::Synced, down_us + later);
                }
            }
            Action::Pause { node, for_us } => {
                let machine = &mut self.machines[node];
                machine.paused_until = machine.paused_until.max(self.now + for_us);
            }
            Action::ClockJump { node, by_us } => {
                self.machines[node].clock.jump(self.now, by_us);
                self.clock_changed(node);
            }
            Action::ClockRate {
                node,
                rate_ppm,
                for_us,
            } => {
                self.machines[node].clock.set_rate(self.now, rate_ppm);
                self.clock_changed(node);
                return Some(for_us);
            }
            Action::ResetConnections { node } => self.reset_connections(node),
            Action::Cut { from, to, for_us } => {
                self.network.cut(from, to);
                return Some(for_us);
            }
            Action::Split { half, bridge, for_us } => {
                let (one, other) = self.halves(half, bridge);
                self.network.cut(one, other);
                self.network.cut(other, one);
                return Some(for_us);
            }
            Action::SlowLink {
                from,
                to,
                by_us,
                for_us,
            } => {
                self.network.slow(from, to, by_us);
                return Some(for_us);
            }
            Action::ReadsFail {
                nodes,
                prevents_start,
                for_us,
            } => self.fail_reads(nodes, prevents_start, for_us),
            Action::DamageState { node, prevents_start } => self.damage_state(node, prevents_start),
            Action::Disaster(disaster) => self.try_disaster(disaster, 0),
            Action::DamageCold { node } => self.damage_cold(node),
            Action::Clog { from, to, for_us } => self.network.clog(from, to, self.now + for_us),
            Action::StallLink {
                peer,
                for_us,
                back_us,
            } => self.stall_link(peer, for_us, back_us),
            Action::CrossAddresses { node, other, for_us } => {
                return (node.max(other) < self.machines.len()).then_some(for_us);
            }
            Action::Hang { node, thread } => self.hang(node.or(self.leader()).unwrap_or(0), thread),
            // These actions have been replaced by now.
            Action::Leader { .. } | Action::Strike(_) => {}
            Action::CrashInFlush { .. }
            | Action::DiskStall { .. }
            | Action::DiskSlow { .. }
            | Action::DiskFull { .. }
            | Action::DiskError { .. }
            | Action::BitRot { .. }
            | Action::Wipe { .. } => return self.begin_disk_fault(action),
        }
        None
    }

    fn begin_disk_fault(&mut self, action: &Action) -> Option<Micros> {
        match *action {
            Action::DiskStall { node, for_us } => {
                let machine = &mut self.machines[node];
                machine.stalled_until = machine.stalled_until.max(self.now + for_us);
            }
            Action::DiskSlow { node, by_us, for_us } => {
                self.machines[node].slower_us += by_us;
                return Some(for_us);
            }
            Action::DiskFull {
                node,
                free_bytes,
                for_us,
            } => {
                self.machines[node].leave_free(free_bytes);
                return Some(for_us);
            }
            Action::DiskError {
                node, call, after, ..
            } => {
                let machine = &mut self.machines[node];
                let after = u64::from(after);
                match call {
                    DiskCall::Read => machine.disk.fail_read_after(after),
                    DiskCall::Write => machine.disk.fail_write_after(after),
                    DiskCall::Sync => machine.disk.fail_sync_after(after),
                }
            }
            Action::CrashInFlush {
                node,
                rows,
                remains,
                down_us,
            } => {
                let machine = &mut self.machines[node];
                machine.crash_in_flush = Some(ArmedCrash {
                    effects: 0,
                    remains,
                    down_us,
                });
                machine.base.crash_after(u64::from(rows));
            }
            Action::BitRot { node } => self.rot_when_proven(node, 0),
            Action::Wipe { node, down_us } => self.wipe(node, down_us),
            _ => {}
        }
        None
    }

    /// Ends a scheduled fault, unless faults have become permanent.
    pub(super) fn step_ends(&mut self, number: usize) {
        if self.settling.is_some() {
            return;
        }
        let Some(action) = self.lasting.remove(&number) else {
            return;
        };
        match action {
            Action::ClockRate { node, .. } => {
                let machine = &mut self.machines[node];
                machine.clock.set_rate(self.now, machine.rate_ppm);
                self.clock_changed(node);
            }
            Action::Cut { from, to, .. } => self.network.mend(from, to),
            Action::Split { half, bridge, .. } => {
                let (one, other) = self.halves(half, bridge);
                self.network.mend(one, other);
                self.network.mend(other, one);
            }
            Action::SlowLink { from, to, by_us, .. } => self.network.speed_up(from, to, by_us),
            Action::DiskSlow { node, by_us, .. } => {
                let machine = &mut self.machines[node];
                machine.slower_us = machine.slower_us.saturating_sub(by_us);
            }
            Action::DiskFull { node, .. } => self.machines[node].leave_free(u64::MAX),
            _ => {}
        }
    }

    fn halves(&self, half: NodeSet, bridge: NodeSet) -> (NodeSet, NodeSet) {
        let all = ((1_u16 << self.machines.len()) - 1) as u8;
        (NodeSet(half.0 & !bridge.0), NodeSet(all & !half.0 & !bridge.0))
    }

    pub(super) fn clock_changed(&mut self, node: usize) {
        if let Some(id) = self.machines[node].process_id() {
            self.arrange_timer(id);
        }
    }

    /// Kills the process and schedules its restart. Only durable data can be relied on.
    pub(super) fn kill(&mut self, slot: usize, remains: Remains, down_us: u64) {
        let machine = &mut self.machines[slot];
        machine.crash_at_effect = None;
        machine.disk_after_crash(remains);
        machine.paused_until = machine.paused_until.min(self.now);
        let Some(process) = self.machines[slot].process.take() else {
            return;
        };
        let words = [u64::from(process.life), remains as u64];
        self.trace.note(self.now, Some(slot), Traced::Crash, words, || {
            format!("{remains:?} remains")
        });
        self.observer.at(slot).crashed(slot);
        process.workers.mark_crash();
        let is_reported = remains == Remains::PageCache && self.scenario.plan.network.resets_told;
        for waiting in process.waiting.into_values() {
            match waiting {
                Waiting::Client { client, attempt } if is_reported => {
                    self.reply(slot, client, attempt, Reply::Lost)
                }
                Waiting::Tenant(name) if is_reported => self.tell_tenant(name, Reply::Lost),
                Waiting::Backup(name) if is_reported => self.tell_of_piece(name, Reply::Lost),
                // Clients without an answer retry at another node.
                Waiting::Client { .. }
                | Waiting::Tenant(_)
                | Waiting::Watcher(_)
                | Waiting::Visitor(_)
                | Waiting::Flood(_)
                | Waiting::Operator(_)
                | Waiting::Job(_)
                | Waiting::Script
                | Waiting::Backup(_) => {}
                Waiting::Node { origin, token } => self.forward_lost(slot, origin, token),
            }
        }
        if is_reported {
            self.reset_connections(slot);
        }
        let after = self.machines[slot].life;
        self.queue
            .push(self.now + down_us, Happening::Start { slot, after });
    }

    /// Notifies every other machine that its connections to this one broke, as far as the network allows.
    fn reset_connections(&mut self, of: usize) {
        for at in 0..self.machines.len() {
            if at != of && !self.network.is_cut(of, at) {
                let arrival = self.network.delay(self.now, of, at);
                self.queue.push(arrival, Happening::Reset { at, of });
            }
        }
    }

    /// Flips a bit once a mark in the log proves all durable data complete. Corruption in the last batch
    /// before its mark cannot be distinguished from a torn write (R41). It could destroy the last good copy
    /// of data that was just acknowledged, which the fault budget excludes.
    pub(super) fn rot_when_proven(&mut self, slot: usize, tries: u32) {
        if self.settling.is_some() || !self.may_risk(Risk::Loss(&[slot])) {
            return;
        }
        let machine = &self.machines[slot];
        let is_proven = machine.process.as_ref().is_some_and(Process::is_at_rest);
        if !is_proven {
            if tries < ROT_TRIES {
                self.queue.push(
                    self.now + ROT_AGAIN_US,
                    Happening::Rot {
                        slot,
                        tries: tries + 1,
                    },
                );
            }
            return;
        }
        self.observer.at(slot).rots(slot);
        if self.lose_files(slot) {
            return;
        }
        let machine = &mut self.machines[slot];
        let Some(place) = flip_written_bit(machine) else {
            return;
        };
        machine.is_rotten = true;
        let is_restarted = machine.disk_rng.bool();
        self.trace
            .note(self.now, Some(slot), Traced::Rot, [0, 0], || place);
        if is_restarted {
            self.kill(slot, Remains::PageCache, ROT_AGAIN_US);
        }
    }

    fn wipe(&mut self, slot: usize, down_us: u64) {
        if !self.may_risk(Risk::Loss(&[slot])) {
            return;
        }
        self.kill(slot, Remains::Synced, down_us);
        // If no node of the original bootstrap is still a member, these nodes would bootstrap a second
        // cluster with their old flags.
        let mut others = (0..self.scenario.plan.nodes).filter(|&other| other != slot);
        let initialized = others.find(|&other| self.observer.is_initialized(other));
        let is_peer = |first: usize| match self.machines[slot].peers {
            Some(peers) => peers.contains(first),
            None => first < self.scenario.plan.bootstrapping_nodes() && !self.was_recovered(),
        };
        let is_peer_left = initialized.is_some_and(is_peer);
        let machine = &mut self.machines[slot];
        machine.replace_disk(&self.scenario.plan);
        if !is_peer_left {
            machine.joins = initialized.or(machine.joins);
        }
        let after = machine.life;
        self.queue
            .push(self.now + down_us, Happening::Start { slot, after });
    }
}

impl Machine {
    /// Sets the content of the disk after the death of the process.
    pub(super) fn disk_after_crash(&mut self, remains: Remains) {
        for base in self.directory.bases().values() {
            base.process_crashed();
        }
        match remains {
            // A completed ingest is durable, so a power failure cannot remove it.
            Remains::PageCache => self.disk.process_crashed(),
            Remains::Synced => self.disk.power_lost(),
        }
    }
}

/// Flips a bit of a non-zero byte: most of a log's files are zeros that are never read.
fn flip_written_bit(machine: &mut Machine) -> Option<String> {
    let image = machine.disk.durable_image();
    // A snapshot copies the history files that it has verified without another check (docs/operations/repair.md).
    let process = machine.process.as_ref();
    let is_sending = process.is_some_and(|process| process.snapshots.is_sending());
    let files = image.files.iter();
    let files = files.filter(|(name, _)| !is_sending || store_of(name).is_none());
    let written = files.flat_map(|(name, bytes)| {
        let places = bytes.iter().enumerate().filter(|(_, byte)| **byte != 0);
        places.map(move |(offset, _)| (name, offset))
    });
    let places: Vec<_> = written.collect();
    let (name, offset) = machine.disk_rng.choice(&places)?;
    let bit = machine.disk_rng.u8(..8);
    machine.disk.flip_bit(name, *offset as u64, bit).ok()?;
    Some(format!("bit {bit} of byte {offset} of {name}"))
}
