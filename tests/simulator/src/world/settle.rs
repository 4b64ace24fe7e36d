//! Liveness (I20) and stability (I21). A quorum is healed, and all other faults become permanent. The healed
//! core must then elect a leader and agree on one state within a bounded time. Each of its members must be ready, have an
//! open gate, and serve a write and a linearizable read. An error or an unknown outcome does not count as service.
//!
//! Nodes with a hanging thread stay connected to the core, and may lead. So may a node outside the core, which keeps its faults
//! (`poor_leaders.rs`).

use raftkv_protocol::NodeName;
use raftkv_raft::{Configuration, NodeId, Raft, RoleName};
use raftkv_replica::Gate;

use super::machine::Process;
use super::{Happening, Micros, World};
use crate::end::End;
use crate::operators::SparesCome;
use crate::plan::{Ending, Plan};
use crate::random::{Stream, stream};
use crate::schedule::{Action, Asked, NodeSet, Remains};
use crate::trace::Traced;

/// Maximum time to live of keys with their own deadline.
const LONGEST_KEY_TTL_MS: u64 = 5_000;
/// Time until a node that returned under another address participates, with a margin. A link can repeat a message of its former
/// process for 10 s. The members then wait for 5 s of silence, and the node for another 5 s.
pub(super) const MOVED_US: Micros = 22_000_000;
/// Time after which a snapshot that did not fit is first tried again (docs/operations/repair.md).
const SNAPSHOT_AGAIN_US: Micros = 30_000_000;
/// Interval between checks whether the cluster has come to rest.
const LOOK_EVERY_US: Micros = 100_000;

/// State of a cluster that must come to rest.
pub(super) struct Settling {
    core: Vec<usize>,
    /// Time by which the core must have come to rest, and then the time by which everything must have expired.
    until: Micros,
    /// Highest term at the start.
    term: u64,
    /// Time at which the core came to rest. From then on leases and sessions expire.
    rests_since: Option<Micros>,
}

impl World {
    pub(super) fn settle(&mut self) {
        let ending = self.scenario.plan.ending;
        if ending == Ending::Abrupt {
            return self.end_with(End::Abrupt);
        }
        let core = match ending {
            Ending::Calm => (0..self.machines.len()).collect(),
            Ending::Whole => self.core_beside_hangs().unwrap_or_else(|| self.good_members()),
            Ending::Abrupt | Ending::Settled => {
                self.core_beside_hangs().unwrap_or_else(|| self.choose_core())
            }
        };
        self.settle_with(core);
    }

    fn settle_with(&mut self, core: Vec<usize>) {
        let ending = self.scenario.plan.ending;
        self.trace
            .note(self.now, None, Traced::Settle, [core.len() as u64, 0], || {
                format!("core {core:?}")
            });
        if !self.can_go_on(&core) {
            self.quorum_is_lost();
            return;
        }
        // Writes held by a stalled disk complete at the scheduled end of the stall.
        let hanging = self.hanging();
        let bystanders = self.bystanders();
        let healed = [&core[..], &hanging, &bystanders, &self.running_after_removal()].concat();
        let stalls = healed.iter().map(|&slot| self.machines[slot].stalled_until);
        let until = stalls.max().unwrap_or(0).max(self.now) + self.rest_bound();
        let heals = matches!(ending, Ending::Settled | Ending::Whole);
        if heals {
            self.heal(&healed);
            if ending == Ending::Settled && healed == core {
                self.isolate_perhaps(&core);
            }
            self.clients.heal(core.clone());
            if let Some((address, _)) = self.hanging_at_the_gate() {
                self.clients.begin_mover(address);
            }
            self.tenants.heal();
        }
        let term = self.highest_term();
        self.settling = heals.then(|| Settling {
            core: core.clone(),
            until,
            term,
            rests_since: None,
        });
        if ending == Ending::Calm {
            self.calm = Some(Settling {
                core,
                until,
                term,
                rests_since: None,
            });
        }
        self.queue.push(self.now + LOOK_EVERY_US, Happening::CheckRest);
    }

    fn highest_term(&self) -> u64 {
        let terms = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref()?.node.raft());
        terms.map(|raft| raft.term().0).max().unwrap_or(0)
    }

    /// Handles a majority without its data. The faults leave a majority of each configuration, and of each that a
    /// learner's promotion can give, so only a quarantine, which can hit any node (R47), or the loss of many disks explains that.
    fn quorum_is_lost(&mut self) {
        if !(self.observer.has_accused() || self.disasters.has_lost_majority) {
            let in_force = self.observer.configurations_in_force();
            let what = format!(
                "only {:?} hold their data, which is no majority of {in_force:?}",
                self.good_members()
            );
            self.observer.violate("I20", None, what);
        }
        self.trace.note(self.now, None, Traced::Settle, [0, 1], || {
            "no quorum is left".to_owned()
        });
        self.end_with(End::QuorumLost);
    }

    fn end_with(&mut self, end: End) {
        (self.end, self.is_over) = (Some(end), true);
    }

    /// Returns the way in which a run without a violation has ended. Only a stated limit ends one before its final check.
    pub(crate) fn end(&self) -> End {
        self.end.unwrap_or(End::StatedLimit)
    }

    /// Chooses a quorum of members with intact data. Until a cluster exists, all bootstrapping nodes are
    /// needed. During a change of members, all members are needed, because the next quorum is unknown. All
    /// are also needed if one is in quarantine, because it sends its state to no other node.
    fn choose_core(&self) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.machines.len()).collect();
        let Some(configuration) = self.observer.decided_configuration() else {
            if self.scenario.plan.operators.spares_come == SparesCome::Asking {
                all.truncate(self.scenario.plan.bootstrapping_nodes());
            }
            return all;
        };
        let rng = &mut stream(self.scenario.plan.seed, Stream::Settle, 0);
        rng.shuffle(&mut all);
        all.retain(|&slot| self.is_good_member(slot) || self.is_awaited(slot));
        if self.needs_all_members() {
            all.sort_unstable();
            return all;
        }
        // Only members count for the quorum. Those with a log come first: the others can get one only through them.
        all.sort_by_key(|&slot| (!self.is_good_member(slot), !self.observer.is_initialized(slot)));
        let quorum = configuration.voters.len() / 2 + 1;
        let max = all.len().max(quorum);
        all.truncate(if rng.bool() {
            quorum
        } else {
            rng.usize(quorum..=max)
        });
        all.sort_unstable();
        all
    }

    pub(super) fn needs_all_members(&self) -> bool {
        self.may_members_change()
            || self.observer.has_accused()
            || self.has_damaged()
            || self.operators.has_swapped && self.is_any_moving()
    }

    /// Returns all members with intact data, or all machines if no cluster exists yet.
    pub(super) fn good_members(&self) -> Vec<usize> {
        let all = 0..self.machines.len();
        match self.observer.decided_configuration() {
            None => all.collect(),
            Some(_) => all
                .filter(|&slot| self.is_good_member(slot) || self.is_awaited(slot))
                .collect(),
        }
    }

    /// Returns whether the machine is a member in any configuration in force, and has intact data.
    pub(super) fn is_good_member(&self, slot: usize) -> bool {
        let in_force = self.observer.configurations_in_force();
        let identity = self.machines[slot].good_identity();
        identity.is_some_and(|identity| in_force.iter().any(|known| known.is_member(identity)))
    }

    pub(super) fn heal(&mut self, core: &[usize]) {
        let (set, has_slow_link) = (NodeSet::of(core), self.has_slow_link());
        self.network.heal(set);
        for slot in 0..self.machines.len() {
            let is_core = set.contains(slot);
            let machine = &mut self.machines[slot];
            machine.crash_at_effect = None;
            machine.crash_in_disk = None;
            machine.crash_in_flush = None;
            machine.disk.heal();
            machine.base.heal();
            // The leader may be outside the core, and must accept writes.
            machine.make_room();
            // Behind slow links, a node with a fast clock can win each election (docs/reference/nodes.md).
            if is_core || has_slow_link {
                machine.clock.set_rate(self.now, machine.rate_ppm);
            }
            if !is_core {
                // A machine that is down stays down.
                machine.is_given_up |= machine.process.is_none();
                self.clock_changed(slot);
                continue;
            }
            machine.is_given_up = false;
            machine.stalled_until = 0;
            machine.slower_us = 0;
            machine.paused_until = self.now;
            let after = machine.life;
            if machine.process.is_none() {
                self.queue.push(self.now, Happening::Start { slot, after });
            } else {
                self.clock_changed(slot);
            }
        }
    }

    /// Leaves the links between the core and the others as the active faults have them, or cuts them, in each
    /// direction independently.
    fn isolate_perhaps(&mut self, core: &[usize]) {
        let core = NodeSet::of(core);
        let others = NodeSet(!core.0);
        let choice = stream(self.scenario.plan.seed, Stream::Settle, 1).u32(..4);
        if choice & 1 != 0 {
            self.network.cut(core, others);
        }
        if choice & 2 != 0 {
            self.network.cut(others, core);
        }
    }

    /// Returns the time limit: ten times the longest wait before an election (five election timeouts, four of
    /// them added where nodes were late), and the time to bring a follower up to date entry by entry, with a
    /// flush for each.
    pub(super) fn rest_bound(&self) -> Micros {
        let plan = &self.scenario.plan;
        let elections = 50 * plan.raft.election_timeout_us;
        let entries = self.observer.decided_entries() + 200;
        // A client may contact nodes without a leader, and each of them lets the request wait.
        let clients = 4 * self.machines.len() as Micros * plan.leader_wait_us;
        // A node that moved participates once its former process has been silent for five seconds.
        let moves = if self.is_any_moving() { MOVED_US } else { 0 };
        // A request for the state that was sent before the healing can take its longest time-out.
        let repairs = 200 * plan.raft.election_timeout_us * Micros::from(self.has_damaged());
        // A node that has not seen its free space grow tries a snapshot again after a delay that doubles.
        let processes = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref());
        let shortages = processes.map(|process| process.snapshots.shortages).max();
        let snapshots = shortages
            .filter(|count| *count > 0)
            .map_or(0, |count| SNAPSHOT_AGAIN_US << count.min(5));
        elections
            + snapshots
            + clients
            + moves
            + repairs
            + self.relief_us()
            + self.aftermath_us()
            + 2_000_000
            + entries * (round_trip_us(plan) + applying_us(plan))
    }

    pub(super) fn check_rest(&mut self) {
        if let Some(calm) = &self.calm {
            let term = calm.term;
            let now_term = self.highest_term();
            if now_term != term {
                let what = format!("without any fault the term went from {term} to {now_term}");
                self.observer.violate("I21", None, what);
                return;
            }
            if self.now < self.scenario.plan.length_us {
                self.queue.push(self.now + LOOK_EVERY_US, Happening::CheckRest);
                return;
            }
            let core = calm.core.clone();
            let until = self.now + self.rest_bound();
            self.settling = Some(Settling {
                core,
                until,
                term,
                rests_since: None,
            });
            self.calm = None;
        }
        self.look_at_core();
    }

    fn look_at_core(&mut self) {
        let Some(settling) = &self.settling else {
            return;
        };
        let (core, until) = (settling.core.clone(), settling.until);
        let checker = self.clients.checker();
        if self.clients.is_idle(checker) {
            for (slot, asked) in self.unchecked(&core) {
                // The first attempt goes to the node after `via`.
                let before = core.partition_point(|other| *other < slot) + core.len() - 1;
                self.ask(checker, asked, 0, before);
            }
        }
        if self.clients.is_mover_waiting && self.clients.is_idle(self.clients.mover()) {
            let asked = self.hanging_at_the_gate().map_or(Asked::Get, |(_, asked)| asked);
            self.ask(self.clients.mover(), asked, 0, 0);
        }
        if !self.can_go_on(&core) {
            // A machine outside the core has become a voter that the quorum needs, so it is healed too.
            self.settling = None;
            let core = self.core_beside_hangs().unwrap_or_else(|| self.good_members());
            return self.settle_with(core);
        }
        let reached = self.reached_by_leader(&core);
        let unrest = self.unrest(&core, &reached).map(|what| ("I20", what));
        let unrest = unrest.or_else(|| {
            self.unmet_rule(&reached)
                .or_else(|| self.serves_after_removal(&reached))
        });
        let rests_since = self.settling.as_ref().and_then(|settling| settling.rests_since);
        match (unrest, rests_since) {
            (Some(_), _) if self.now >= until && self.is_beyond_repair(&core) => {
                return self.end_with(End::BeyondRepair);
            }
            (Some((invariant, what)), _) if self.now >= until => {
                let Some((help, core)) = self.help_as_operator(core) else {
                    return self.observer.violate(invariant, None, what);
                };
                (self.help, self.settling) = (self.help.or(Some(help)), None);
                return self.settle_with(core);
            }
            (None, since) if self.has_all_ended(&core, since.unwrap_or(self.now)) => {
                let end = if reached == core {
                    End::Whole
                } else {
                    End::LedFromOutside
                };
                return self.end_with(self.help.unwrap_or(end));
            }
            (None, None) => {
                let until = self.now + self.expiry_bound();
                if let Some(settling) = &mut self.settling {
                    (settling.rests_since, settling.until) = (Some(self.now), until);
                }
            }
            (Some(_) | None, _) => {}
        }
        self.queue.push(self.now + LOOK_EVERY_US, Happening::CheckRest);
    }

    /// Does what the manual tells an operator to do if the core cannot come to rest by itself. Returns that help, and the
    /// next core.
    fn help_as_operator(&mut self, core: Vec<usize>) -> Option<(End, Vec<usize>)> {
        let recently = self.now.saturating_sub(self.rest_bound() / 2);
        let (help, stopped) = if let Some(leader) = self.leader_with_poor_links(&core, recently) {
            (End::PoorLeaderStopped, leader)
        } else if let Some(leader) = self.stranded_leader(&core) {
            (End::DamagedLeaderStopped, leader)
        } else if let Some(voter) = self.voter_with_absent_peer(&core) {
            self.machines[voter].peers = Some(NodeSet::of(&core));
            (End::AbsentPeerRemoved, voter)
        } else if self.has_no_successor(&core) {
            self.end_hangs();
            return Some((End::NoSuccessor, self.good_members()));
        } else {
            return None;
        };
        self.kill(stopped, Remains::PageCache, 0);
        Some((help, core))
    }

    /// Returns whether everything with a time to live has expired, if the plan demands it. Nothing is renewed
    /// any more, so the limit is the longest time to live and one tick entry.
    fn has_all_ended(&mut self, core: &[usize], since: Micros) -> bool {
        let plan = &self.scenario.plan;
        let is_led = self.leader().is_some_and(|leader| core.contains(&leader));
        if !plan.tenants.must_end || !is_led || !self.observer.awaits_an_end() {
            return true;
        }
        if self.now > since + self.expiry_bound() {
            let what = "keys, leases or sessions did not expire though their deadline has passed".to_owned();
            self.observer.violate("I20", None, what);
        }
        false
    }

    fn expiry_bound(&self) -> Micros {
        let tenants = &self.scenario.plan.tenants;
        let longest_ms = tenants.session_ttl_ms.max(tenants.lease_ttl_ms);
        2 * 1000 * longest_ms.max(LONGEST_KEY_TTL_MS) + self.rest_bound()
    }

    /// Returns the only voter if it does not lead, and its `--peers` has a machine outside the core that is no member. It waits
    /// for that machine (R164), so an operator takes it off the list (docs/operations/members.md).
    fn voter_with_absent_peer(&self, core: &[usize]) -> Option<usize> {
        let is_absent = |name: &NodeName| {
            let mut outside = self
                .machines
                .iter()
                .filter(|machine| !core.contains(&machine.slot));
            outside.any(|machine| machine.name == *name && !self.is_member(machine.slot))
        };
        let waits = |process: &Process| {
            let is_alone =
                |raft: &Raft| raft.configuration().voters.iter().eq([&raft.id()]) && raft.leader().is_none();
            let mut peers = process.node.settings().introduction.peers.iter();
            process.node.raft().is_some_and(is_alone) && peers.any(|(name, _)| is_absent(name))
        };
        let mut slots = core.iter().copied();
        slots.find(|slot| self.machines[*slot].process.as_ref().is_some_and(waits))
    }

    fn has_slow_link(&self) -> bool {
        let is_slow = |fault: &Action| matches!(fault, Action::SlowLink { .. });
        self.lasting.values().any(is_slow)
    }

    /// Returns the operations that members of the core have yet to serve for the checker. If the leader has a sound link to none
    /// of them, any one member is enough.
    fn unchecked(&self, core: &[usize]) -> Vec<(usize, Asked)> {
        let serves = |slot: &usize| self.is_member(*slot) && !self.observer.is_accused(*slot);
        let reached = self.reached_by_leader(core);
        let is_any_enough = !reached.iter().any(serves);
        let is_checked = |&(slot, asked): &(usize, Asked)| {
            let mut checked = self.clients.checked.iter();
            checked.any(|&(by, served)| served == asked && (by == slot || is_any_enough))
        };
        let slots = if is_any_enough { core } else { &reached };
        slots
            .iter()
            .filter(|slot| serves(slot))
            .flat_map(|&slot| [(slot, Asked::Put), (slot, Asked::Get)])
            .filter(|operation| !is_checked(operation))
            .collect()
    }

    /// Returns the reason why the core is not at rest. Only the machines that the leader has `reached` can follow it.
    fn unrest(&self, core: &[usize], reached: &[usize]) -> Option<String> {
        let hanging = self.hanging();
        if let Some((slot, asked)) = self.unchecked(core).first() {
            return Some(format!(
                "node{} of the healed core {core:?} serves no {asked:?}; threads hang on {hanging:?}",
                slot + 1
            ));
        }
        if !self.clients.is_idle(self.clients.checker()) {
            return Some(format!(
                "a client of the healed core {core:?} waits for an answer"
            ));
        }
        if let Some(wrong) = self.wrong_voters() {
            return Some(wrong);
        }
        if self.clients.is_mover_waiting && reached == core {
            return Some(format!(
                "a client is neither served nor sent away; threads hang on {hanging:?}"
            ));
        }
        let decided = self.observer.decided_configuration();
        if decided.is_some_and(|configuration| configuration.outgoing.is_some()) {
            return Some(format!(
                "the healed core {core:?} does not leave a joint configuration"
            ));
        }
        self.disagreement(core, reached)
    }

    /// Returns the reason why these machines of the core are not all ready with the same state.
    fn disagreement(&self, core: &[usize], reached: &[usize]) -> Option<String> {
        let mut states = Vec::new();
        for &slot in reached.iter().filter(|&&slot| self.is_member(slot)) {
            let Some(process) = &self.machines[slot].process else {
                return Some(format!(
                    "node{} of the healed core {core:?} does not run",
                    slot + 1
                ));
            };
            let (Some(raft), Some(store)) = (process.node.raft(), process.node.store()) else {
                return Some(format!("node{} of the healed core {core:?} has no log", slot + 1));
            };
            if process.node.is_state_damaged() {
                return Some(format!(
                    "node{} of the healed core {core:?} is not repaired",
                    slot + 1
                ));
            }
            if raft.leader().is_none() {
                return Some(format!(
                    "node{} of the healed core {core:?} knows no leader ({:?})",
                    slot + 1,
                    raft.role()
                ));
            }
            let status = process.node.status(self.machines[slot].clock.local(self.now));
            let gate = process.node.gate();
            let is_open = gate == Gate::Open && !process.node.is_starting();
            if !(status.ready && is_open || self.observer.is_accused(slot)) {
                return Some(format!(
                    "node{} of the healed core {core:?} is not ready, or its gate is not open: {gate:?}, {:?}",
                    slot + 1,
                    status.not_ready_because
                ));
            }
            states.push((store.applied(), store.state_hash()));
        }
        let is_one = states.windows(2).all(|pair| pair[0] == pair[1]);
        (!is_one).then(|| format!("the healed core {core:?} does not agree on one state: {states:?}"))
    }

    /// Returns the difference from the expected voters and leader, if a sweep defines them.
    fn wrong_voters(&self) -> Option<String> {
        let swept = self.scenario.plan.swept.as_ref()?;
        let identities = |nodes: NodeSet| {
            let machines = self
                .machines
                .iter()
                .filter(move |machine| nodes.contains(machine.slot));
            machines.map(|machine| NodeId(machine.identity.0))
        };
        let wanted = Configuration {
            learners: identities(swept.learners).collect(),
            ..Configuration::of_voters(identities(swept.voters))
        };
        let (decided, leader) = (self.observer.decided_configuration(), self.leader());
        let is_so = decided.is_some_and(|decided| **decided == wanted)
            && (swept.leader.is_none() || swept.leader == leader);
        (!is_so)
            .then(|| format!("{decided:?} was committed last and {leader:?} leads; expected was {wanted:?}"))
    }

    /// Returns whether a machine is a member in the latest committed configuration. Until a cluster exists,
    /// all machines count as members.
    pub(super) fn is_member(&self, slot: usize) -> bool {
        let identity = NodeId(self.machines[slot].identity.0);
        let decided = self.observer.decided_configuration();
        decided.is_none_or(|configuration| configuration.is_member(identity))
    }

    /// Returns the leader of the highest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let rafts = self
            .machines
            .iter()
            .filter(|machine| !machine.is_left_out)
            .filter_map(|machine| Some((machine.slot, machine.process.as_ref()?.node.raft()?)));
        let leaders = rafts.filter(|(_, raft)| raft.role() == RoleName::Leader);
        leaders.max_by_key(|(_, raft)| raft.term()).map(|(slot, _)| slot)
    }
}

/// Returns the time for which the checker waits for an answer. The time-out of the other clients can be shorter than one sync.
pub(super) fn checker_timeout_us(plan: &Plan) -> Micros {
    let enough = 8 * (round_trip_us(plan) + applying_us(plan));
    plan.workload.timeout_us.max(enough)
}

/// Returns the time to apply one entry if memory is full and every record must be looked up.
fn applying_us(plan: &Plan) -> Micros {
    let store = &plan.store;
    let entry_bytes = 200 + plan.workload.value_bytes as u64;
    let entries_per_flush = (store.memtables_bytes / 2 / entry_bytes).max(1);
    let flush_memtable = 4 * (store.seal_us + store.flush_us) + 2 * plan.gather_us + 1_000;
    flush_memtable / entries_per_flush + 4 * store.lookup_us
}

/// Returns the time for one entry to reach a follower that receives entries one by one.
pub(super) fn round_trip_us(plan: &Plan) -> Micros {
    let network = plan.network.delay_us + 4 * plan.network.jitter_us;
    let disk = plan.disk.sync_us + 4 * plan.disk.jitter_us;
    2 * network + 2 * disk + 4 * plan.gather_us + 500
}
