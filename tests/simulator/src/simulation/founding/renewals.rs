//! A lease is renewed while disks stall, and then nodes fail right after an answer (R106, I26). The client stops there, so
//! that the end of the lease shows what the cluster remembers.

use fastrand::Rng;
use raftkv_protocol::{Answer, Command, LeaseId};
use raftkv_raft::Index;

use super::SECOND;
use super::site::{Machine, Site};
use crate::simulation::queue::Micros;
use crate::simulation::random::log_uniform;

const LEASE: LeaseId = LeaseId(7);

/// What the client and the world know of the lease.
#[derive(Debug)]
pub(super) struct Watched {
    /// An entry at which it exists.
    granted: Option<Index>,
    /// The answers have promised that it lives until then.
    until: Micros,
    ended_at: Option<Micros>,
}

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    (site.loss_percent, site.delay_us) = (0, log_uniform(rng, 100, 10_000));
    site.grow();
    site.run_for(SECOND);
    let (all, ttl_us) = (0..site.machines.len(), rng.u64(1..=4) * SECOND);
    grant(site, ttl_us);
    let stalls = rng.u8(..3);
    for slot in all.clone() {
        site.stall(slot, stalls == 0 || (stalls == 1 && rng.bool()));
    }
    for _ in 0..rng.u8(..6) {
        renew(site);
        site.run_for(rng.u64(..ttl_us * 3 / 4));
    }
    renew_and_wait(site);
    if site
        .checks
        .lease
        .as_ref()
        .is_none_or(|lease| lease.until < site.now + ttl_us - SECOND / 10)
    {
        return site.violate(
            "I26",
            None,
            "a renewal gets no answer in time, although only disks stall",
        );
    }
    site.run_for(rng.u64(..ttl_us * 9 / 10));
    if rng.u8(..4) == 0 {
        site.cut_off(&[rng.usize(all.clone())]);
    }
    renew_and_wait(site);
    for _ in 0..rng.u8(1..=3) {
        let leader = site.leader().map(|(slot, _)| slot);
        match rng.u8(..7) {
            0 => site.now += rng.u64(..SECOND),
            1 => write(site),
            2 => all
                .clone()
                .filter(|_| rng.u8(..4) > 0)
                .for_each(|slot| site.kill(slot)),
            3 => site.cut_off(leader.as_slice()),
            4 => leader
                .into_iter()
                .for_each(|slot| fail_during_a_catch_up(site, rng, slot)),
            _ => {
                site.cut_off(&[]);
                leader.into_iter().for_each(|slot| site.kill(slot));
            }
        }
        if rng.bool() {
            all.clone().for_each(|slot| site.stall(slot, false));
        }
        if rng.bool() {
            all.clone().for_each(|slot| site.start(slot));
        }
        site.run_for(log_uniform(rng, 100, 2 * SECOND));
    }
    end(site, ttl_us);
}

pub(super) fn grant(site: &mut Site, ttl_us: Micros) {
    site.write(&Command::GrantLease {
        id: Some(LEASE),
        ttl_ms: ttl_us / 1000,
    });
    site.run_for(SECOND / 10);
}

fn renew(site: &mut Site) {
    site.write(&Command::RenewLeases { ids: vec![LEASE] });
}

/// Renews the lease, and runs for the round trip that the answer needs.
pub(super) fn renew_and_wait(site: &mut Site) {
    renew(site);
    site.run_for(2 * site.delay_us);
}

/// Adds an entry with a later log time.
pub(super) fn write(site: &mut Site) {
    site.write(&Command::Delete {
        key: b"k",
        condition: raftkv_protocol::Condition::Always,
    });
}

/// Ends all faults, and runs until the lease has ended.
pub(super) fn end(site: &mut Site, ttl_us: Micros) {
    site.cut_off(&[]);
    for slot in 0..site.machines.len() {
        site.stall(slot, false);
        site.start(slot);
    }
    let end = site.now + ttl_us + 8 * SECOND;
    while site.checks.violation.is_none()
        && site
            .checks
            .lease
            .as_ref()
            .is_some_and(|lease| lease.ended_at.is_none())
    {
        site.run_for(SECOND / 2);
        if site.now > end {
            site.violate("I20", None, "the lease does not end");
        }
    }
}

/// Restarts all followers, and kills their leader within the first round trips of their contact.
pub(super) fn fail_during_a_catch_up(site: &mut Site, rng: &mut Rng, leader: usize) {
    let followers = (0..site.machines.len()).filter(|slot| *slot != leader);
    for slot in followers.clone() {
        site.kill(slot);
        site.start(slot);
    }
    let leader_of = |machine: &Machine| machine.node.as_ref()?.raft()?.leader();
    let end = site.now + SECOND;
    while site.checks.violation.is_none()
        && site.now < end
        && followers
            .clone()
            .any(|slot| leader_of(&site.machines[slot]).is_none())
    {
        site.run_for(site.delay_us);
    }
    site.run_for(rng.u64(..4 * site.delay_us));
    site.kill(leader);
}

impl Site {
    /// Notes the answer to a request of that time.
    pub(super) fn note_lease(&mut self, slot: usize, answer: &Answer, asked_at: Micros) {
        match (answer, &mut self.checks.lease) {
            (Answer::LeaseGranted { ttl_ms, .. }, lease) => {
                let granted = self.machines[slot]
                    .node
                    .as_ref()
                    .and_then(|node| node.store()?.applied());
                let (until, ended_at) = (asked_at + ttl_ms * 1000, None);
                *lease = Some(Watched {
                    granted,
                    until,
                    ended_at,
                });
            }
            (Answer::LeasesRenewed(times), Some(lease)) => {
                lease.until = lease
                    .until
                    .max(times[0].map_or(0, |ttl_ms| asked_at + ttl_ms * 1000));
            }
            _ => {}
        }
        self.check_lease(slot);
    }

    /// No node ends the lease before its time.
    pub(super) fn check_lease(&mut self, slot: usize) {
        let store = self.machines[slot].node.as_ref().and_then(|node| node.store());
        let (Some(lease), Some(store)) = (&mut self.checks.lease, store) else {
            return;
        };
        if store.applied() >= lease.granted && store.lease(LEASE, 0).is_none() {
            lease.ended_at.get_or_insert(self.now);
        }
        if let Some(early_us) = lease
            .ended_at
            .filter(|at| *at < lease.until)
            .map(|at| lease.until - at)
        {
            self.violate(
                "I26",
                Some(slot),
                format!("the lease has ended {early_us} us early"),
            );
        }
    }
}
