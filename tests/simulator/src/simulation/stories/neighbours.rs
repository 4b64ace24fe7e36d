//! Production shares its machines with other clusters and test restores, and one of its members can start from an older
//! copy of its directory. After each such move, its quorum must serve again, with all its writes (I52).
//!
//! Nobody removes a machine from its former cluster before it is used again. At most one member of production is without
//! its own data at a time, and nothing supersedes production, so no rule permits it to stop.

use fastrand::Rng;
use raftkv_protocol::{
    Answer, CheckedCommand, Command, Condition, Consistency, Force, Limits, MemberCommand, Promotion,
    Request, Response,
};

use super::SECOND;
use super::site::{OwnFlags, Role, Site, name};
use crate::simulation::queue::Micros;
use crate::simulation::trace::Traced;
use crate::simulation::world::scripted::DirectoryCopy;

pub(super) const MACHINES: usize = 9;

/// Time within which a quorum with working links serves again: eight election time-outs.
const RECOVERY_US: Micros = 8 * SECOND;

/// Time within which a change of the members ends.
const CHANGE_US: Micros = 40 * SECOND;

/// The cluster that must keep serving.
struct Production<'a> {
    site: &'a mut Site,
    rng: &'a mut Rng,
    members: Vec<usize>,
    /// The member that was rolled back, or whose machine was taken away.
    lost: Option<usize>,
    /// Copies of the directories of the members, the oldest first.
    copies: Vec<(usize, DirectoryCopy)>,
    /// Number of the keys that it has acknowledged.
    keys: usize,
}

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.cluster.has_wall_clocks = true;
    site.set_links(false, site.delay_us);
    let mut production = Production {
        site,
        rng,
        members: Vec::new(),
        lost: None,
        copies: Vec::new(),
        keys: 0,
    };
    production.found();
    for _ in 0..6 {
        if production.site.checks.violation.is_none() {
            production.make_a_move();
            production.check_service();
        }
    }
}

fn put(key: &str) -> CheckedCommand {
    let put = Command::Put {
        key: key.as_bytes(),
        value: b"v",
        condition: Condition::Always,
        ttl_ms: None,
    };
    CheckedCommand::new(&put, &Limits::default()).expect("it is small")
}

impl Production<'_> {
    /// Begins with one founder, or rarely with three, and grows to three voters. Another cluster may exist already.
    fn found(&mut self) {
        self.members = (0..[1, 1, 1, 3][self.rng.usize(..4)]).collect();
        self.found_on(&self.members.clone());
        if self.rng.bool() {
            let machines = self.some_other_machines();
            self.found_on(&machines);
        }
        self.check_service();
        for _ in self.members.len()..3 {
            self.add_member();
        }
    }

    fn make_a_move(&mut self) {
        match self.rng.u8(..12) {
            0 | 1 => {
                let machines = self.some_other_machines();
                self.found_on(&machines);
            }
            2 | 3 => self.restore_for_a_test(),
            4..=6 => {
                self.repair();
                match self.members.len() {
                    5 => self.remove_member(),
                    _ => self.add_member(),
                }
            }
            7..=9 => self.roll_back(),
            10 => {
                self.repair();
                self.remove_member();
            }
            _ => self.disturb(),
        }
    }

    /// The members that have their own data.
    fn healthy(&self) -> Vec<usize> {
        Vec::from_iter(
            self.members
                .iter()
                .copied()
                .filter(|slot| Some(*slot) != self.lost),
        )
    }

    /// One or three machines outside of production, whatever runs on them.
    fn some_other_machines(&mut self) -> Vec<usize> {
        let mut others = Vec::from_iter((0..MACHINES).filter(|slot| !self.members.contains(slot)));
        self.rng.shuffle(&mut others);
        others.truncate([1, 3, 3][self.rng.usize(..3)]);
        others
    }

    /// Empties a machine, and gives it these flags.
    fn reuse(&mut self, slot: usize, flags: OwnFlags) {
        self.site.wipe(slot, false);
        (self.site.hosts[slot].role, self.site.hosts[slot].flags) = (Role::Member, Some(flags));
    }

    /// Empties these machines, and makes each a peer of the others.
    fn make_peers(&mut self, machines: &[usize]) {
        for slot in machines {
            let (peers, join) = (machines.to_vec(), Vec::new());
            self.reuse(*slot, OwnFlags { peers, join });
        }
    }

    fn found_on(&mut self, machines: &[usize]) {
        self.make_peers(machines);
        machines.iter().for_each(|slot| self.site.start(*slot));
    }

    /// Restores a backup of production on other machines, or on that of a member. Later the restored node may get the flags
    /// of production.
    fn restore_for_a_test(&mut self) {
        let mut machines = self.some_other_machines();
        if self.rng.bool() {
            machines[0] = self.lose_a_member();
        }
        let (first, backup) = (
            machines[0],
            self.site.cluster.remains(self.healthy()[0]).membership,
        );
        self.make_peers(&machines);
        self.site
            .note(Some(first), Traced::Step, "restored for a test".to_owned());
        self.site
            .cluster
            .restore_with(first, Some(self.rng.u64(..)), &backup, &put("backup"));
        self.site.hosts[first].role = Role::Restored;
        machines.iter().for_each(|slot| self.site.start(*slot));
        self.site.run_for(self.rng.u64(..3 * SECOND));
        if self.rng.bool() {
            let (peers, join) = (self.members.clone(), Vec::new());
            self.site.hosts[first].flags = Some(OwnFlags { peers, join });
            self.site.kill(first);
            self.site.start(first);
        }
    }

    /// Keeps a copy of the directory of each member, with a chance of one in so many.
    fn maybe_copy_directories(&mut self, one_in: usize) {
        if self.rng.usize(..one_in) == 0 {
            for slot in self.healthy() {
                self.copies.push((slot, self.site.cluster.files(slot)));
            }
        }
    }

    /// Starts a member from an older copy of its directory. Its network can come up late.
    fn roll_back(&mut self) {
        self.repair();
        self.maybe_copy_directories(1);
        self.site.run_for(2 * SECOND);
        // The oldest copy is preferred, because it differs most.
        let chosen = self.rng.usize(..self.copies.len()) * usize::from(self.rng.u8(..3) == 0);
        let (slot, copy) = self.copies.remove(chosen);
        self.lost = Some(slot);
        self.site.kill(slot);
        self.site.note(Some(slot), Traced::Step, "rolled back".to_owned());
        self.site.cluster.put_files(slot, copy);
        // Without any contact, a founder that has to rejoin would refuse to start.
        self.site.hosts[slot].flags.get_or_insert_default().join = self.healthy();
        self.site.cut_off(&[slot]);
        self.site.start(slot);
        self.site.run_for(self.rng.u64(..5 * SECOND));
    }

    /// Restarts some machines of any cluster, and cuts them off for a while.
    fn disturb(&mut self) {
        let running = (0..MACHINES).filter(|slot| self.site.cluster.is_up(*slot));
        let some = Vec::from_iter(running.filter(|_| self.rng.bool()));
        some.iter().for_each(|slot| self.site.kill(*slot));
        self.site.cut_off(&some);
        some.iter().for_each(|slot| self.site.start(*slot));
        self.site.run_for(self.rng.u64(..5 * SECOND));
    }

    fn lose_a_member(&mut self) -> usize {
        self.repair();
        let slot = self.members[self.rng.usize(..self.members.len())];
        self.lost = Some(slot);
        slot
    }

    /// Gives the lost member an empty directory, and waits until it votes again.
    fn repair(&mut self) {
        if let Some(slot) = self.lost {
            let (name, force) = (name(slot), Force::No);
            self.start_joining(slot);
            self.change(&MemberCommand::Replace { name, force }, &self.members.clone());
            self.lost = None;
        }
    }

    /// Adds a machine as a learner, and then promotes it. A machine on which a node of another cluster runs is preferred.
    fn add_member(&mut self) {
        let mut others = Vec::from_iter((0..MACHINES).filter(|slot| !self.members.contains(slot)));
        self.rng.shuffle(&mut others);
        let used = others.iter().find(|slot| self.site.cluster.is_up(**slot));
        let slot = *used.unwrap_or(&others[0]);
        let add = MemberCommand::Add {
            name: name(slot),
            address: None,
            promotion: Promotion::Asked,
        };
        self.maybe_copy_directories(3);
        self.start_joining(slot);
        self.repeat(&add, |site| {
            site.cluster.node(slot).status(site.cluster.now).ready
        });
        self.maybe_copy_directories(1);
        self.members.push(slot);
        let (name, force) = (name(slot), Force::No);
        self.change(&MemberCommand::Promote { name, force }, &self.members.clone());
    }

    fn start_joining(&mut self, slot: usize) {
        let (peers, join) = (Vec::new(), self.healthy());
        self.reuse(slot, OwnFlags { peers, join });
        self.site.start(slot);
    }

    /// Removes a member if three remain. Its process keeps running.
    fn remove_member(&mut self) {
        if self.members.len() > 3 {
            let mut remaining = self.members.clone();
            let slot = remaining.remove(self.rng.usize(..remaining.len()));
            self.copies.retain(|(of, _)| *of != slot);
            let (name, force) = (name(slot), Force::No);
            self.change(&MemberCommand::Remove { name, force }, &remaining);
            self.members = remaining;
        }
    }

    /// Repeats a change until exactly these machines are the voters, and each of them has stored that.
    fn change(&mut self, change: &MemberCommand, voters: &[usize]) {
        let is_done = |site: &Site, slot: &usize| {
            let (members, ready) = (
                site.members(*slot),
                site.cluster.node(*slot).status(site.cluster.now).ready,
            );
            let votes = |voter: &usize| {
                members
                    .iter()
                    .any(|one| one.voter && one.identity == site.identity(*voter))
            };
            ready && members.len() == voters.len() && voters.iter().all(votes)
        };
        self.repeat(change, |site| voters.iter().all(|slot| is_done(site, slot)));
    }

    /// Repeats a change until it is done, and then lets all members store its commit.
    fn repeat(&mut self, change: &MemberCommand, is_done: impl Fn(&Site) -> bool) {
        let end = self.site.now() + CHANGE_US;
        while self.site.checks.violation.is_none() && !is_done(self.site) {
            if self.site.now() > end {
                self.site
                    .violate("I52", None, format!("production does not complete {change:?}"));
            }
            if let Some(leader) = self.leader() {
                self.site.call(leader, Request::Member(change.clone()));
            }
            self.site.run_for(SECOND / 2);
        }
        self.site.run_for(2 * SECOND);
    }

    /// The leader of the healthy members. It can be the lost member if that has repaired itself, and they store its entries.
    fn leader(&self) -> Option<usize> {
        let rafts = Vec::from_iter(
            self.healthy()
                .into_iter()
                .filter_map(|slot| self.site.cluster.raft(slot)),
        );
        let leaders = self.site.leaders().filter(|(slot, term)| {
            let id = self.site.cluster.raft(*slot).map(|raft| raft.id());
            rafts
                .iter()
                .any(|raft| raft.leader() == id && raft.last().term == *term)
        });
        Some(leaders.max_by_key(|(_, term)| *term)?.0)
    }

    /// Repeats a request at the leader of the healthy members until it succeeds. `None`: that takes too long.
    fn call(&mut self, request: &Request) -> Option<Answer> {
        let end = self.site.now() + RECOVERY_US;
        while self.site.checks.violation.is_none() && self.site.now() < end {
            let response = self
                .leader()
                .and_then(|leader| self.site.call(leader, request.clone()));
            if let Some(Response {
                outcome: Ok(answer), ..
            }) = response
            {
                return Some(answer);
            }
            self.site.run_for(SECOND / 5);
        }
        None
    }

    /// Restores all links, and lets the nodes meet. The healthy members must then take part, have the last key, and accept
    /// another one.
    fn check_service(&mut self) {
        self.site.cut_off(&[]);
        self.site.run_for(self.rng.u64(2 * SECOND..4 * SECOND));
        let read = Request::Get {
            key: format!("key{}", self.keys).into(),
            consistency: Consistency::Linearizable,
        };
        let fault = match self.call(&read) {
            None => "answers no read",
            Some(Answer::NotFound) if self.keys > 0 => "has lost an acknowledged write",
            Some(_)
                if self
                    .call(&Request::Write(put(&format!("key{}", self.keys + 1))))
                    .is_none() =>
            {
                "accepts no write"
            }
            Some(_)
                if self
                    .healthy()
                    .iter()
                    .any(|slot| !self.site.cluster.node(*slot).mode().votes) =>
            {
                "has a healthy member that takes no part"
            }
            Some(_) => {
                self.keys += 1;
                return;
            }
        };
        let what = format!(
            "production {fault}, although the machines {:?} have their own data",
            self.healthy()
        );
        self.site.violate("I52", None, what);
    }
}
