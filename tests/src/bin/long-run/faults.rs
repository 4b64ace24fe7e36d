//! One fault for each round. The first node is never restarted, so that its plots show what grows within one process.

use std::thread::sleep;
use std::time::Duration;

use crate::Result;
use crate::site::{ARCHIVER, STANDBY, Site, patiently};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    KilledLeader,
    PausedLeader,
    LostDisk,
    KilledMajority,
    StoppedLeader,
    KilledStandby,
    KilledArchiver,
}

const SERIES: [Fault; 7] = [
    Fault::KilledLeader,
    Fault::PausedLeader,
    Fault::LostDisk,
    Fault::KilledMajority,
    Fault::StoppedLeader,
    Fault::KilledStandby,
    Fault::KilledArchiver,
];

/// Two nodes take turns, and the cluster replaces each only three times a day.
const MAX_LOST_DISKS: usize = 6;

pub(crate) fn of_round(round: usize) -> Fault {
    match SERIES[round % SERIES.len()] {
        Fault::LostDisk if round / SERIES.len() >= MAX_LOST_DISKS => Fault::KilledLeader,
        fault => fault,
    }
}

impl Fault {
    pub(crate) fn description(self) -> &'static str {
        match self {
            Fault::KilledLeader => "the leader is killed",
            Fault::PausedLeader => "the leader is paused",
            Fault::LostDisk => "the leader loses its disk",
            Fault::KilledMajority => "the leader and a follower are killed",
            Fault::StoppedLeader => "the leader is restarted",
            Fault::KilledStandby => "the standby is killed",
            Fault::KilledArchiver => "the archiver is killed",
        }
    }

    /// Makes the victim the leader, if the fault needs that. Returns its place.
    pub(crate) fn aim(self, site: &Site, round: usize) -> Result<usize> {
        let victim = match self {
            Fault::KilledStandby => return Ok(STANDBY),
            Fault::KilledArchiver => return Ok(ARCHIVER),
            Fault::PausedLeader => 0,
            _ => 1 + round % 2,
        };
        patiently(|| site.admin(&format!("member transfer-leader {}", site.machine(victim).name)))?;
        Ok(victim)
    }

    /// Causes the fault, and ends it after `length`.
    pub(crate) fn strike(self, site: &mut Site, victim: usize, length: Duration) -> Result<()> {
        if self == Fault::PausedLeader {
            site.process(victim).signal("STOP")?;
            sleep(length);
            return site.process(victim).signal("CONT");
        }
        let mut victims = vec![victim];
        let process = site.take(victim)?;
        if self == Fault::StoppedLeader {
            let status = process.stop()?;
            if !status.success() {
                return Err(format!("{} has stopped with {status}", site.machine(victim).name).into());
            }
        } else {
            drop(process);
        }
        if self == Fault::KilledMajority {
            victims.push(STANDBY - victim);
            drop(site.take(STANDBY - victim)?);
        }
        if self == Fault::LostDisk {
            site.machine(victim).run("rm -r data")?;
        }
        sleep(length);
        victims.into_iter().try_for_each(|victim| site.launch(victim))
    }
}
