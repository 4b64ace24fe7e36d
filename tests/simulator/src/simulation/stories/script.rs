//! Moves in a fixed order. The seed decides identities, time-outs and the delay of the links.

use fastrand::Rng;
use serde::Deserialize;

use super::site::Site;
use super::{SECOND, losses, renewals};
use crate::simulation::queue::Micros;
use crate::simulation::random::log_uniform;

/// A cluster grows from its founders, and then has these moves. All faults end after the last one.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FixedMoves {
    pub(super) founders: usize,
    pub(super) nodes: usize,
    moves: Vec<Move>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Move {
    RunUs(Micros),
    /// Runs for this number of the delays of a link.
    RunDelays(u64),
    /// Lets time pass, in which no process runs.
    PauseUs(Micros),
    GrantLeaseUs(Micros),
    /// Renews the lease, and runs until the answer is due.
    Renew,
    Write,
    Stall(Who),
    Kill(Who),
    Start(Who),
    Wipe(Who),
    /// Wipes, and keeps the former directory beside the new one.
    SetAside(Who),
    /// Restarts from an older copy of the directory.
    PutBackOlder(Who),
    /// Restarts from a copy that was made in two passes.
    CopyInTwoPasses(Who),
    /// Moves to a new machine. The former one keeps its directory.
    Relocate(Who),
    /// Runs a copy of the directory beside the node, and then without it.
    RunCopy(Who),
    CutOff(Who),
    FailDuringACatchUp,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Who {
    Nobody,
    Leader,
    /// The first node that does not lead.
    Follower,
    Founders,
    All,
}

impl FixedMoves {
    pub(super) fn play(&self, site: &mut Site, rng: &mut Rng) {
        site.set_links(false, log_uniform(rng, 100, 2_000));
        site.grow();
        site.run_for(SECOND);
        let mut lease_ttl_us = None;
        for next in &self.moves {
            next.make(site, rng);
            if let Move::GrantLeaseUs(ttl_us) = next {
                lease_ttl_us = Some(*ttl_us);
            }
        }
        match lease_ttl_us {
            Some(ttl_us) => renewals::end(site, ttl_us),
            None => losses::end(site),
        }
    }
}

impl Move {
    fn make(self, site: &mut Site, rng: &mut Rng) {
        match self {
            Move::RunUs(time) => site.run_for(time),
            Move::RunDelays(count) => site.run_for(count * site.delay_us),
            Move::PauseUs(time) => site.pause(time),
            Move::GrantLeaseUs(ttl_us) => renewals::grant(site, ttl_us),
            Move::Renew => renewals::renew_and_wait(site),
            Move::Write => renewals::write(site),
            Move::Stall(who) => who.each(site, |site, slot| site.stall(slot, true)),
            Move::Kill(who) => who.each(site, Site::kill),
            Move::Start(who) => who.each(site, Site::start),
            Move::Wipe(who) => who.each(site, |site, slot| site.wipe(slot, false)),
            Move::SetAside(who) => who.each(site, |site, slot| site.wipe(slot, true)),
            Move::PutBackOlder(who) => who.each(site, |site, slot| site.put_back_older(slot, rng)),
            Move::CopyInTwoPasses(who) => who.each(site, |site, slot| site.copy_in_two_passes(slot, rng)),
            Move::Relocate(who) => who.each(site, Site::move_member),
            Move::RunCopy(who) => who.each(site, |site, slot| site.run_copy(slot, rng)),
            Move::CutOff(who) => site.cut_off(&who.slots(site)),
            Move::FailDuringACatchUp => {
                Who::Leader.each(site, |site, slot| {
                    renewals::fail_during_a_catch_up(site, rng, slot)
                });
            }
        }
    }
}

impl Who {
    fn slots(self, site: &Site) -> Vec<usize> {
        let (all, leader) = (0..site.hosts.len(), site.leader().map(|(slot, _)| slot));
        match self {
            Who::Nobody => Vec::new(),
            Who::Leader => Vec::from_iter(leader),
            Who::Follower => all.filter(|slot| Some(*slot) != leader).take(1).collect(),
            Who::Founders => all.take(site.flags.founders()).collect(),
            Who::All => all.collect(),
        }
    }

    fn each(self, site: &mut Site, mut act: impl FnMut(&mut Site, usize)) {
        for slot in self.slots(site) {
            act(site, slot);
        }
    }
}
