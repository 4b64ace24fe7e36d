//! Every directory that has ever existed stays, with its address and its flags, and can be switched on at any time: before
//! and after moves and a recovery, and while other members lag or are down (R108, R110, I42, I43).

use std::collections::BTreeSet;

use fastrand::Rng;

use super::SECOND;
use super::checks::GRACE_US;
use super::site::{Role, Site};
use crate::simulation::trace::Traced;

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.set_links(false, site.delay_us);
    site.checks.revisions = Some(BTreeSet::new());
    site.grow();
    // A directory with only its first entry has nothing to recover.
    site.wait_for_a_write();
    for _ in 0..rng.usize(3..8) {
        let some: Vec<usize> = (0..site.hosts.len()).filter(|_| rng.bool()).collect();
        match (rng.u8(..8), rng.choice(site.slots_of(Role::Member))) {
            (0 | 1, Some(slot)) => site.move_member(slot),
            (2, Some(slot)) => site.recover(slot),
            (3, _) => site.cut_off(&some[..some.len().min(1)]),
            (4, _) => some.iter().for_each(|slot| site.kill(*slot)),
            (5, _) => {
                (0..site.hosts.len()).for_each(|slot| site.kill(slot));
                site.cut_off(&[]);
                some.iter().for_each(|slot| site.start(*slot));
            }
            _ => some.iter().for_each(|slot| site.start(*slot)),
        }
        site.run_for(rng.u64(..3 * SECOND));
    }
    site.cut_off(&[]);
    let mut all: Vec<usize> = (0..site.hosts.len()).collect();
    rng.shuffle(&mut all);
    for slot in all {
        site.start(slot);
        site.run_for(rng.u64(..SECOND));
    }
    site.run_for(GRACE_US);
    site.wait_for_all_voters();
    site.wait_for_a_write();
}

impl Site {
    fn slots_of(&self, role: Role) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|slot| self.hosts[*slot].role == role)
            .collect()
    }

    /// Moves a member as the manual says: it ends when all members have stored the new address.
    pub(super) fn move_member(&mut self, slot: usize) {
        self.cut_off(&[]);
        self.slots_of(Role::Member)
            .into_iter()
            .for_each(|member| self.start(member));
        self.wait_for_all_voters();
        self.kill(slot);
        let to = self.copy_directory(slot);
        self.hosts[slot].role = Role::MovedAway;
        self.start(to);
        self.wait_for_all_voters();
    }

    /// Stops all members, and makes a new cluster of one.
    fn recover(&mut self, slot: usize) {
        for member in self.slots_of(Role::Member) {
            self.kill(member);
            self.hosts[member].role = Role::Buried;
        }
        // The last calls of the old leader must have arrived, or the recovered node would wait for a restart.
        self.run_for(SECOND);
        self.note(Some(slot), Traced::Step, "recovered".to_owned());
        self.cluster.recover(slot);
        self.hosts[slot].role = Role::Recovered;
        self.start(slot);
        self.wait_for_a_write();
    }

    /// Runs until the cluster that the operator has chosen acknowledges a write, and a little longer.
    fn wait_for_a_write(&mut self) {
        let chosen = [Role::Recovered, Role::Member]
            .map(|role| self.slots_of(role))
            .concat()[0];
        let (cluster, since) = (
            self.cluster.last_members(chosen).map(|(cluster, _)| cluster),
            self.now(),
        );
        while self.checks.violation.is_none() && self.checks.written_at.get(&cluster) < Some(&since) {
            if self.now() > since + 20 * SECOND {
                self.violate(
                    "I42",
                    Some(chosen),
                    "former machines keep its cluster from serving",
                );
            }
            self.run_for(SECOND);
        }
        self.run_for(SECOND);
    }
}
