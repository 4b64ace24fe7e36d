//! The random search. An adversary makes the moves of one run. It decides which node runs and which packet arrives,
//! so deposed leaders live long and messages are many terms late.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use raftkv_raft::{ChangeChecks, Config, Configuration, LeaderLeases, NodeId};

use super::cluster::{Cluster, DRIFT_PPM, Totals};
use super::fork::Fork;
use super::liveness;
use super::member::{Input, Member, Packet, founders, node_id};
use super::older_disks::OlderDisks;

const MOVES: usize = 120;

/// Limit of the deliveries after one move. A planted bug can make two nodes talk forever.
const MAX_DELIVERIES: usize = 500;

/// Number of packets that count as the recent ones of a link.
const RECENT: usize = 16;

type Move = fn(&mut Adversary);

/// Each move with its usual weight. A run changes the weights and leaves some moves out, because all faults at
/// once hide the bugs that need many steps of one kind.
const WEIGHTS: [(Move, usize); 25] = [
    (Adversary::read, 6),
    (Adversary::read_everywhere, 3),
    (Adversary::write, 8),
    (Adversary::heartbeat, 8),
    (Adversary::time_out, 3),
    (Adversary::wait, 1),
    (Adversary::suspend, 1),
    (Adversary::tick_overdue, 2),
    (Adversary::coup, 5),
    (Adversary::partition, 3),
    (Adversary::stall_link, 2),
    (Adversary::neglect, 2),
    (Adversary::heal, 4),
    (Adversary::release, 6),
    (Adversary::replay, 4),
    (Adversary::replay_terms, 2),
    (Adversary::slow_down, 3),
    (Adversary::work, 6),
    (Adversary::restart, 3),
    (Adversary::restart_several, 1),
    (Adversary::change, 4),
    (Adversary::readmit, 1),
    (Adversary::transfer, 3),
    (Adversary::compact, 2),
    (Adversary::signal, 2),
];

struct Adversary {
    cluster: Cluster,
    config: Config,
    founders: Configuration,
    moves: Vec<Move>,
    /// Probability that a packet stays in its link although later ones arrive.
    delay: f32,
    /// Probability that the next move comes before the next delivery.
    interruption: f32,
    /// Probability that a node is attacked at a turning point, before it can tell the others.
    ambush: f32,
    /// Probability that a node which has missed an election gets a read after a move.
    suspicion: f32,
    /// Nodes that time out, one after the other, when no packet is on its way and they do not lead.
    campaigns: Vec<usize>,
    /// The node that half of all choices fall on, so that one node reads often, or leads again.
    favourite: usize,
    /// Nodes that any configuration has listed as voters.
    ever_voters: BTreeSet<NodeId>,
}

/// Runs one seed.
///
/// # Panics
/// At the first violation.
pub(super) fn run(seed: u64, is_traced: bool) -> Totals {
    let mut adversary = Adversary::new(seed);
    adversary.cluster.is_traced = is_traced;
    let mut older_disks = (seed % 4 == 1).then(|| OlderDisks::new(seed));
    let mut fork = (seed % 4 == 2).then(|| Fork::new(seed));
    for _ in 0..MOVES {
        let chosen = adversary.cluster.rng.usize(..adversary.moves.len());
        adversary.moves[chosen](&mut adversary);
        adversary.flow();
        adversary.interrogate();
        if let Some(older_disks) = &mut older_disks {
            older_disks.act(&mut adversary.cluster);
        }
        if let Some(fork) = &mut fork {
            fork.act(&adversary.cluster);
        }
    }
    // The recovery takes as long as the rest of the run.
    if seed.is_multiple_of(4) {
        liveness::check(&mut adversary.cluster, &adversary.config);
    }
    adversary.cluster.totals
}

fn draw_config(rng: &mut Rng) -> Config {
    let leader_leases = match rng.bool() {
        true => LeaderLeases::On {
            max_clock_drift_ppm: DRIFT_PPM,
        },
        false => LeaderLeases::Off,
    };
    let election_timeout = Duration::from_millis([150, 300][rng.usize(..2)]);
    let usual = Config {
        leader_leases,
        election_timeout,
        min_election_timeout: election_timeout,
        ..Config::default()
    };
    if rng.bool() {
        return usual;
    }
    Config {
        max_append_entries: rng.usize(1..3),
        max_inflight_appends: rng.usize(1..4),
        max_uncommitted_bytes: rng.usize(1..4000),
        tail_bytes: rng.usize(1..300),
        max_apply_bytes: rng.usize(1..300),
        max_pending_reads: rng.usize(1..20),
        ..usual
    }
}

impl Adversary {
    fn new(seed: u64) -> Adversary {
        let mut rng = Rng::with_seed(seed);
        let voters = [1, 2, 2, 3, 3, 3, 3, 4, 4, 5, 5, 5][rng.usize(..12)];
        let learners = rng.usize(..2);
        let size = (voters + learners + rng.usize(..3)).max(2);
        let (founders, config) = (founders(voters, learners), draw_config(&mut rng));
        let mut moves: Vec<Move> = vec![Self::read, Self::time_out, Self::heartbeat, Self::heal];
        for (kind, weight) in WEIGHTS {
            moves.extend(std::iter::repeat_n(kind, weight * [0, 1, 1, 4][rng.usize(..4)]));
        }
        let mut cluster = Cluster::new(rng.fork(), size, &founders, &config);
        let older_share = [0.0, 0.5, 1.0][rng.usize(..3)];
        for member in &mut cluster.members {
            member.is_older = rng.f32() < older_share;
        }
        Adversary {
            cluster,
            config,
            moves,
            delay: [0.0, 0.03, 0.2][rng.usize(..3)],
            interruption: [0.0, 0.03, 0.2][rng.usize(..3)],
            ambush: [0.0, 0.1, 0.3, 0.6][rng.usize(..4)],
            suspicion: [0.0, 0.1, 0.3][rng.usize(..3)],
            campaigns: Vec::new(),
            favourite: rng.usize(..size),
            ever_voters: founders.voters.clone(),
            founders,
        }
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.cluster.rng
    }

    fn any(&mut self) -> usize {
        self.cluster.rng.usize(..self.cluster.members.len())
    }

    fn pick(&mut self) -> usize {
        if self.rng().bool() {
            self.favourite
        } else {
            self.any()
        }
    }

    /// A node with this property, if there is one.
    fn find(&mut self, fits: impl Fn(usize, &Member) -> bool) -> Option<usize> {
        let (first, size) = (self.pick(), self.cluster.size());
        let mut slots = (first..first + size).map(|slot| slot % size);
        slots.find(|slot| fits(*slot, &self.cluster.members[*slot]))
    }

    /// A node that believes that it leads. Without one, a node times out instead.
    fn leader(&mut self) -> Option<usize> {
        let leader = self.find(|_, member| member.leads());
        if leader.is_none() {
            self.time_out();
        }
        leader
    }

    /// Delivers or delays packets until none is left, or the next move interrupts.
    fn flow(&mut self) {
        for _ in 0..MAX_DELIVERIES {
            if let Some(node) = self.cluster.turning_point.take()
                && self.rng().f32() < self.ambush
            {
                self.attack(node);
            }
            if self.rng().f32() < self.interruption {
                return;
            }
            if self.cluster.wire.is_empty() {
                match self.campaigns.pop() {
                    Some(rival) if !self.cluster.members[rival].leads() => self.cluster.time_out(rival),
                    _ => return,
                }
            } else if self.rng().f32() >= self.delay {
                self.cluster.carry_one();
            } else if let Some(packet) = self.cluster.wire.pop_front() {
                let (from, to) = packet.link();
                self.cluster.links[from][to].waiting.push(packet);
            }
        }
    }

    fn attack(&mut self, node: usize) {
        match self.rng().u8(..4) {
            0 => self.cut_power(node),
            1 => {
                self.cut_off(node);
                if self.rng().bool() {
                    self.cut_power(node);
                }
            }
            _ => self.overthrow(node),
        }
    }

    fn read(&mut self) {
        let reader = self.pick();
        self.cluster.read(reader);
    }

    /// Reads twice at each node. A leader learns from the first reads that it is distant, and its followers learn
    /// from the second ones to ask witnesses.
    fn read_everywhere(&mut self) {
        for _ in 0..2 {
            for reader in 0..self.cluster.size() {
                self.cluster.read(reader);
            }
            while self.cluster.carry_one() {}
        }
    }

    /// Reads at the nodes that have missed the leader of the last commit, and tries to get the reads confirmed.
    fn interrogate(&mut self) {
        for reader in 0..self.cluster.size() {
            let raft = self.cluster.members[reader].raft();
            let (term, knows_leader) = (raft.term(), raft.leader().is_some());
            if !knows_leader
                || term >= self.cluster.history.commit().term
                || self.rng().f32() >= self.suspicion
            {
                continue;
            }
            let others = std::mem::take(&mut self.cluster.wire);
            self.cluster.read(reader);
            if self.rng().bool() {
                for from in 0..self.cluster.size() {
                    self.replay_recent((from, reader), |packet| packet.term() <= term);
                }
            }
            // The questions of the reader, and then their answers, pass stalled links too.
            for _ in 0..2 {
                let mut packets = Vec::from(std::mem::take(&mut self.cluster.wire));
                self.rng().shuffle(&mut packets);
                for packet in packets {
                    let (from, to) = packet.link();
                    match (from == reader || to == reader) && self.rng().u8(..4) > 0 {
                        true => self.cluster.deliver(packet),
                        false => self.cluster.links[from][to].waiting.push(packet),
                    }
                }
            }
            self.cluster.wire.extend(others);
        }
    }

    fn write(&mut self) {
        // Other nodes than leaders must refuse.
        let node = if self.rng().u8(..8) == 0 {
            Some(self.any())
        } else {
            self.leader()
        };
        if let Some(node) = node {
            self.cluster.input(node, Input::Write);
        }
    }

    fn heartbeat(&mut self) {
        if let Some(leader) = self.leader() {
            self.cluster.wake(leader);
            self.cluster.time_out(leader);
        }
    }

    fn time_out(&mut self) {
        let node = self.pick();
        self.cluster.time_out(node);
    }

    fn wait(&mut self) {
        let limit = Duration::from_millis(self.rng().u64(..500));
        self.cluster.run_until(limit, |_| false);
    }

    fn suspend(&mut self) {
        let pause = Duration::from_millis(self.rng().u64(..5_000));
        self.cluster.suspend(pause);
    }

    /// Runs the timers of the followers whose deadline has passed, so that hardly any time passes.
    fn tick_overdue(&mut self) {
        for node in 0..self.cluster.size() {
            if self.cluster.is_due(node) && !self.cluster.members[node].leads() {
                self.cluster.input(node, Input::Tick);
            }
        }
    }

    fn coup(&mut self) {
        match self.rng().u8(..3) {
            0 => self.read_everywhere(),
            1 => self.replay_terms(),
            _ => {}
        }
        if let Some(leader) = self.leader() {
            self.overthrow(leader);
        }
    }

    /// Separates a node, perhaps with some others, from the rest.
    fn cut_off(&mut self, node: usize) {
        let share = self.rng().f32() / 2.0;
        let is_inside: Vec<bool> = (0..self.cluster.size())
            .map(|slot| slot == node || self.rng().f32() < share)
            .collect();
        self.cluster.split(|slot| is_inside[slot]);
    }

    /// Cuts off a node, and lets one on the other side campaign.
    fn overthrow(&mut self, node: usize) {
        self.cut_off(node);
        let is_outside: Vec<bool> = self.cluster.links[node]
            .iter()
            .map(|link| link.is_stalled)
            .collect();
        if let Some(rival) = self.find(|slot, _| is_outside[slot]) {
            // The first attempt may only show it the present term.
            self.campaigns = vec![rival; 2];
        }
    }

    fn partition(&mut self) {
        let share = self.rng().f32() / 2.0;
        for link in self.cluster.links.iter_mut().flatten() {
            link.is_stalled = self.cluster.rng.f32() < share;
        }
    }

    fn stall_link(&mut self) {
        let (from, to) = self.link();
        self.cluster.links[from][to].is_stalled = true;
    }

    /// Separates one node from its leader, and runs all timers until it campaigns.
    fn neglect(&mut self) {
        let (Some(leader), node) = (self.leader(), self.any()) else {
            return;
        };
        self.cluster.links[leader][node].is_stalled = true;
        self.cluster.links[node][leader].is_stalled = true;
        let has_given_up = |cluster: &Cluster| cluster.members[node].raft().leader().is_none();
        self.cluster
            .run_until(self.config.election_timeout * 2, has_given_up);
        if self.rng().bool() {
            self.restart();
        }
    }

    /// Opens all links. Their waiting packets stay for [`Adversary::release`].
    fn heal(&mut self) {
        self.cluster.split(|_| true);
    }

    /// Delivers the waiting packets of one link in their order: all, or the first ones.
    fn release(&mut self) {
        let links = self.cluster.links.iter_mut().flatten();
        let mut links: Vec<_> = links.filter(|link| !link.waiting.is_empty()).collect();
        let rng = &mut self.cluster.rng;
        let Some(link) = rng.choice(&mut links) else {
            return;
        };
        let max = if rng.bool() { usize::MAX } else { rng.usize(1..5) };
        let released: Vec<_> = link.waiting.drain(..max.min(link.waiting.len())).collect();
        for packet in released {
            self.cluster.deliver(packet);
        }
    }

    /// A link from or to the favourite, more often than not.
    fn link(&mut self) -> (usize, usize) {
        let (one, other) = (self.pick(), self.any());
        if self.rng().bool() {
            (one, other)
        } else {
            (other, one)
        }
    }

    /// Delivers some earlier packets of one link, whether they have arrived before or not.
    fn replay(&mut self) {
        let (from, to) = self.link();
        let sent = self.cluster.links[from][to].sent.len();
        let oldest = [sent.saturating_sub(RECENT), 0][self.rng().usize(..2)];
        let first = self.rng().usize(oldest..=sent);
        for place in first..sent.min(first + self.rng().usize(1..RECENT)) {
            self.cluster
                .deliver(self.cluster.links[from][to].sent[place].clone());
        }
    }

    /// Delivers what a leader and its peers have sent each other in earlier terms.
    fn replay_terms(&mut self) {
        let Some(leader) = self.leader() else { return };
        let term = self.cluster.members[leader].raft().term();
        for peer in 0..self.cluster.size() {
            let link = if self.rng().u8(..3) > 0 {
                (leader, peer)
            } else {
                (peer, leader)
            };
            self.replay_recent(link, |packet| packet.term() < term);
        }
    }

    /// Delivers the last packets of a link that fit, in their order.
    fn replay_recent(&mut self, (from, to): (usize, usize), fits: impl Fn(&Packet) -> bool) {
        let sent = self.cluster.links[from][to].sent.iter().rev();
        let recent: Vec<_> = sent.filter(|packet| fits(packet)).take(RECENT).cloned().collect();
        for packet in recent.into_iter().rev() {
            self.cluster.deliver(packet);
        }
    }

    fn slow_down(&mut self) {
        let node = self.any();
        self.cluster.members[node].is_slow = self.rng().u8(..3) == 0;
        self.cluster.input(node, Input::Sync);
    }

    /// Finishes one piece of work at a slow node.
    fn work(&mut self) {
        let Some(node) = self.find(|_, member| member.is_slow) else {
            return;
        };
        let work = match self.rng().u8(..6) {
            0 => Input::Fetch,
            1 => Input::EndTransfer {
                has_succeeded: self.rng().bool(),
            },
            _ => Input::Sync,
        };
        self.cluster.input(node, work);
    }

    fn restart(&mut self) {
        let node = self.pick();
        self.cut_power(node);
    }

    fn restart_several(&mut self) {
        for node in 0..self.cluster.size() {
            if self.rng().u8(..3) > 0 {
                self.cut_power(node);
            }
        }
    }

    fn cut_power(&mut self, node: usize) {
        let unfinished = self.cluster.members[node].unfinished_writes();
        let rng = self.rng();
        let restart = Input::Restart {
            seed: rng.u64(..),
            kept: rng.usize(..=unfinished),
            torn: rng.bool().then(|| rng.usize(..3)),
        };
        self.cluster.input(node, restart);
        if self.rng().bool() {
            self.tick_overdue();
        }
    }

    /// Adds, removes, promotes, demotes or replaces some members.
    fn change(&mut self) {
        let Some(leader) = self.leader() else { return };
        let latest = self.cluster.members[leader].raft().configuration().clone();
        let (mut voters, mut learners) = (latest.voters.clone(), latest.learners.clone());
        for _ in 0..self.rng().usize(1..=5) {
            let node = node_id(self.any());
            let was_voter = voters.remove(&node);
            learners.remove(&node);
            if self.rng().u8(..4) == 0 {
                learners.insert(node);
            } else if !was_voter {
                voters.insert(node);
            }
        }
        self.ever_voters.extend(&voters);
        let checks = [ChangeChecks::All, ChangeChecks::SafetyAlone][usize::from(self.rng().u8(..4) > 0)];
        self.cluster
            .input(leader, Input::Change(latest.towards(voters, learners), checks));
    }

    /// Removes a learner, or adds it again with an empty disk. A node that has never voted has promised nothing,
    /// but the answers of its former membership are no longer true.
    fn readmit(&mut self) {
        let (Some(leader), slot) = (self.leader(), self.cluster.size() - 1) else {
            return;
        };
        let (node, members) = (node_id(slot), &self.cluster.members);
        let mut wanted = members[leader].raft().configuration().clone();
        if self.ever_voters.contains(&node) {
            return;
        }
        if members
            .iter()
            .all(|member| member.raft().progress(node).is_none())
        {
            let (seed, now) = (self.rng().u64(..), self.cluster.clock(slot));
            self.cluster.members[slot] = Member::new(slot, &self.founders, &self.config, seed, now);
            self.cluster.wire.retain(|packet| packet.link().1 != slot);
            for links in &mut self.cluster.links {
                links[slot].sent.clear();
                links[slot].waiting.clear();
            }
        }
        if !wanted.learners.remove(&node) {
            wanted.learners.insert(node);
        }
        self.cluster
            .input(leader, Input::Change(wanted, ChangeChecks::SafetyAlone));
    }

    fn transfer(&mut self) {
        if let (Some(leader), target) = (self.leader(), self.pick()) {
            self.cluster.input(leader, Input::Transfer(node_id(target)));
        }
    }

    fn compact(&mut self) {
        let keep = self.rng().u64(..3);
        for node in 0..self.cluster.size() {
            if self.rng().bool() {
                self.cluster.input(node, Input::Compact(keep));
            }
        }
    }

    /// Makes one of the calls that only give the core a hint.
    fn signal(&mut self) {
        let (node, peer) = (self.any(), self.pick());
        let input = match self.rng().u8(..10) {
            0 => Input::MemberAppeared,
            1 => Input::CampaignFirst,
            2 => Input::ClockJumped,
            3 => Input::ExpediteCommit,
            4 => Input::WriteCommit,
            5 => Input::ReleaseEntries,
            _ => Input::ConnectionReset(
                self.cluster.members[node]
                    .raft()
                    .leader()
                    .unwrap_or(node_id(peer)),
            ),
        };
        self.cluster.input(node, input);
    }
}
