//! A lease is renewed while disks stall, and then nodes fail right after an answer (R106, I26). The client stops there, so
//! that the end of the lease shows what the cluster remembers.

use fastrand::Rng;
use raftkv_protocol::{Answer, Command, LeaseId};
use raftkv_raft::{Index, Term};

use super::SECOND;
use super::site::Site;
use crate::simulation::queue::Micros;
use crate::simulation::random::log_uniform;

const LEASE: LeaseId = LeaseId(7);

/// What the client and the world know of the lease.
#[derive(Debug)]
pub(super) struct WatchedLease {
    /// An entry at which it exists.
    granted: Option<Index>,
    /// The answers have promised that it lives until then.
    until: Micros,
    ended_at: Option<Micros>,
}

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.set_links(false, log_uniform(rng, 100, 10_000));
    site.grow();
    site.run_for(SECOND);
    let (all, ttl_us) = (0..site.hosts.len(), rng.u64(1..=4) * SECOND);
    grant(site, ttl_us);
    stall_disks(site, rng, ttl_us);
    site.run_for(rng.u64(..ttl_us * 9 / 10));
    if rng.u8(..4) == 0 {
        site.cut_off(&[rng.usize(all.clone())]);
    }
    renew_and_wait(site);
    for _ in 0..rng.u8(1..=3) {
        let leader = site.leader().map(|(slot, _)| slot);
        match rng.u8(..7) {
            0 => site.pause(rng.u64(..SECOND)),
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

/// Stalls some disks, each at a time of its own, and demands that all renewals succeed (R145). The demand ends if a disk
/// stalls within a transfer of leadership, which needs it.
fn stall_disks(site: &mut Site, rng: &mut Rng, ttl_us: Micros) {
    let mut slots = Vec::from_iter(0..site.hosts.len());
    rng.shuffle(&mut slots);
    slots.truncate([0, slots.len(), rng.usize(1..=slots.len())][rng.usize(..3)]);
    for slot in slots {
        let term = settled_term(site);
        site.stall(slot, true);
        site.run_for(site.delay_us + 1);
        if term.is_none() || settled_term(site) != term {
            return;
        }
        if rng.u8(..4) > 0 {
            keep_alive(site, rng.u64(..2 * SECOND), ttl_us);
        }
    }
    keep_alive(site, rng.u64(1..2 * ttl_us), ttl_us);
}

/// The term of a leader that has completed its election, and transfers nothing.
fn settled_term(site: &Site) -> Option<Term> {
    let (slot, term) = site.leader()?;
    let raft = site.node(slot)?.raft()?;
    (raft.has_committed_in_term() && raft.transfer_target().is_none()).then_some(term)
}

/// Renews the lease ten times a second. A transfer that succeeds delays that by a few round trips.
fn keep_alive(site: &mut Site, for_us: Micros, ttl_us: Micros) {
    let end = site.now() + for_us;
    while site.now() < end && site.checks.violation.is_none() {
        let wanted = site.now() + ttl_us;
        let is_renewed = (0..8).any(|_| {
            renew_and_wait(site);
            site.checks
                .lease
                .as_ref()
                .is_some_and(|lease| lease.until >= wanted)
        });
        if !is_renewed {
            site.violate(
                "I26",
                None,
                "a renewal gets no answer in time, although only disks stall",
            );
        }
        site.run_for(end.saturating_sub(site.now()).min(SECOND / 10));
    }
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
    for slot in 0..site.hosts.len() {
        site.stall(slot, false);
        site.start(slot);
    }
    let end = site.now() + ttl_us + 8 * SECOND;
    while site.checks.violation.is_none()
        && site
            .checks
            .lease
            .as_ref()
            .is_some_and(|lease| lease.ended_at.is_none())
    {
        site.run_for(SECOND / 2);
        if site.now() > end {
            site.violate("I20", None, "the lease does not end");
        }
    }
}

/// Restarts all followers, and kills their leader within the first round trips of their contact.
pub(super) fn fail_during_a_catch_up(site: &mut Site, rng: &mut Rng, leader: usize) {
    let followers = (0..site.hosts.len()).filter(|slot| *slot != leader);
    for slot in followers.clone() {
        site.kill(slot);
        site.start(slot);
    }
    let leader_of = |site: &Site, slot| site.cluster.raft(slot)?.leader();
    let end = site.now() + SECOND;
    while site.checks.violation.is_none()
        && site.now() < end
        && followers.clone().any(|slot| leader_of(site, slot).is_none())
    {
        site.run_for(site.delay_us);
    }
    site.run_for(rng.u64(..4 * site.delay_us));
    site.kill(leader);
}

impl Site {
    /// Notes the answer to a request of that time.
    pub(super) fn note_lease(&mut self, slot: usize, answer: &Answer, asked_at: Micros) {
        let granted = self.node(slot).and_then(|node| node.store()?.applied());
        match (answer, &mut self.checks.lease) {
            (Answer::LeaseGranted { ttl_ms, .. }, lease) => {
                let (until, ended_at) = (asked_at + ttl_ms * 1000, None);
                *lease = Some(WatchedLease {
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
        let store = self
            .cluster
            .is_up(slot)
            .then(|| self.cluster.node(slot).store())
            .flatten();
        let (Some(lease), Some(store)) = (&mut self.checks.lease, store) else {
            return;
        };
        if store.applied() >= lease.granted && store.lease(LEASE, 0).is_none() {
            lease.ended_at.get_or_insert(self.cluster.now.0);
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
