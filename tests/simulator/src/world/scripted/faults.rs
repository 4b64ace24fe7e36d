//! Faults of processes, links and workers, as moves of a script.

use std::time::Duration;

use raftkv_log::disk::simulated::UnsyncedSectors;
use raftkv_node::startup::Left;
use raftkv_protocol::ClusterVersion;
use raftkv_replica::cold_files::FilesChecked;
use raftkv_replica::{Input, Measurement};

use super::{Cluster, micros};
use crate::schedule::Remains;
use crate::world::volume::Volume;

/// Selects the results of one worker.
pub type Results = fn(&Input) -> bool;

impl Cluster {
    /// Kills the process, if one runs. A stalled disk loses what it has not synced.
    pub fn kill(&mut self, machine: usize) {
        if self.is_up(machine) {
            if self.machines[machine].is_stalled {
                self.world.machines[machine]
                    .disk
                    .set_unsynced(UnsyncedSectors::Lost);
                self.world.machines[machine].disk.power_lost();
            }
            self.world.kill(machine, Remains::PageCache, 0);
        }
    }

    /// Ends a process that has asked for it, and tells the next start why.
    pub fn leave(&mut self, machine: usize) {
        let reason = self.restart_wanted(machine).expect("it has asked to start again");
        self.kill(machine);
        let (identity, cause) = (self.world.machines[machine].identity, None);
        self.world.machines[machine].left = Some(Left {
            reason,
            identity,
            cause,
        });
    }

    /// Suspends some processes while all others run.
    pub fn sleep(&mut self, machines: impl IntoIterator<Item = usize>, duration: Duration) {
        for machine in machines {
            self.pause(machine, duration);
        }
        self.run_for(duration);
    }

    /// Suspends a process from now on, while the script continues.
    pub fn pause(&mut self, machine: usize, duration: Duration) {
        self.world.machines[machine].paused_until = self.now.after(duration).0;
    }

    /// Cuts all links of a machine.
    pub fn isolate(&mut self, machine: usize) {
        self.isolated.insert(machine);
        self.set_cuts(self.cuts.clone());
    }

    /// Ends that.
    pub fn rejoin(&mut self, machine: usize) {
        self.isolated.remove(&machine);
        self.set_cuts(self.cuts.clone());
    }

    /// Cuts exactly these links, each from one machine to another, besides those of isolated machines.
    pub fn set_cuts(&mut self, cuts: Vec<[usize; 2]>) {
        let is_cut =
            |from, to| [from, to].iter().any(|one| self.isolated.contains(one)) || cuts.contains(&[from, to]);
        self.world.network.set_cuts(is_cut);
        self.cuts = cuts;
    }

    /// Like [`Cluster::set_cuts`], in both directions.
    pub fn set_apart(&mut self, pairs: &[[usize; 2]]) {
        self.set_cuts(
            pairs
                .iter()
                .flat_map(|&[one, other]| [[one, other], [other, one]])
                .collect(),
        );
    }

    /// Lets links lose this fraction of their messages.
    pub fn set_loss(&mut self, fraction: f64) {
        self.world.network.set_loss((fraction * 1e6) as u32);
    }

    /// Sets the time of a message from each machine to each other.
    pub fn set_delays(&mut self, delay: impl Fn(usize, usize) -> Duration) {
        self.world.network.set_delays(|from, to| micros(delay(from, to)));
    }

    /// Sets the time of a sync of the log.
    pub fn set_sync_time(&mut self, time: Duration) {
        self.world.scenario.plan.disk.sync_us = micros(time);
    }

    /// Lets exactly these machines report cluster version 1 as their highest. From their next start on, all machines serve at
    /// any version.
    pub fn set_old_builds(&mut self, machines: &[usize]) {
        self.set_builds_of(ClusterVersion::V1, machines);
    }

    /// Gives a machine the present build from its next start on.
    pub fn set_present_build(&mut self, machine: usize) {
        self.world.upgrades.use_new_build(machine);
        self.world.upgrades.is_present[machine] = true;
    }

    /// Like [`Cluster::set_old_builds`], for any old version.
    pub fn set_builds_of(&mut self, version: ClusterVersion, machines: &[usize]) {
        self.world.upgrades.old = version;
        self.world.upgrades.is_present.fill(false);
        for (machine, highest) in self.world.upgrades.highest.iter_mut().enumerate() {
            *highest = if machines.contains(&machine) {
                version
            } else {
                ClusterVersion::HIGHEST
            };
        }
    }

    /// Lets no sync of the machine's log end, also after a restart.
    pub fn stall_disk(&mut self, machine: usize) {
        self.machines[machine].is_stalled = true;
    }

    /// Ends that.
    pub fn resume_disk(&mut self, machine: usize) {
        self.machines[machine].is_stalled = false;
        self.release_held(machine);
    }

    /// Begins or ends the time in which the machine's log is not created.
    pub fn hold_creation(&mut self, machine: usize, holds: bool) {
        self.machines[machine].holds_creation = holds;
        self.release_held(machine);
    }

    /// Keeps back all results of lookups and page reads in the machine's LSM store.
    pub fn silence_base(&mut self, machine: usize) {
        self.machines[machine].is_base_silent = true;
    }

    /// Delivers the results that were kept back.
    pub fn end_silence_of_base(&mut self) {
        for machine in 0..self.machines.len() {
            self.machines[machine].is_base_silent = false;
            self.release_held(machine);
        }
    }

    /// Those that still have to wait are held again.
    fn release_held(&mut self, machine: usize) {
        for happening in std::mem::take(&mut self.machines[machine].held) {
            self.world.queue.push(self.world.now, happening);
        }
    }

    /// Lets each further result of a machine's worker arrive late.
    pub fn slow_down(&mut self, machine: usize, results: Results, by: Duration) {
        self.machines[machine].slow = Some((results, micros(by)));
    }

    /// Sets the result of all later checks of the machine's immutable files.
    pub fn cold_files_hold(&mut self, machine: usize, checked: FilesChecked) {
        self.machines[machine].checked = Some(checked);
    }

    /// Reports the free disk space to a node. After the start, only the script measures it.
    pub fn measure(&mut self, machine: usize, bytes: u64) {
        self.tell(machine, Input::FreeSpace(Measurement::of_free(bytes)));
    }

    /// Gives a machine's disk a size. Its node learns of that from [`Cluster::measure_volume`].
    pub fn resize(&mut self, machine: usize, size_bytes: u64) {
        let machine = &mut self.world.machines[machine];
        machine.volume = Volume::of(&machine.disk, Some(size_bytes));
    }

    /// Reports the true size and free space of its disk to a node.
    pub fn measure_volume(&mut self, machine: usize) {
        self.tell(machine, Input::FreeSpace(self.world.machines[machine].measure()));
    }

    /// Limits the free space of a machine's disk, and reports it to the node.
    pub fn leave_free(&mut self, machine: usize, bytes: u64) {
        self.world.machines[machine].disk.limit_free_bytes(Some(bytes));
        self.measure(machine, bytes);
    }
}
