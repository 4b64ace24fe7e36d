//! The nodes of a random run, with their clocks and the links between them. A link forgets nothing: each packet
//! that it has carried can arrive again, however many terms later.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use raftkv_raft::{Config, Configuration, Message, ReadId, ReadOutcome, Time};

use super::history::History;
use super::member::{Input, Member, Packet, node_id, slot};

/// Limit of the deviation of each clock, in millionths.
pub(super) const DRIFT_PPM: u32 = 100_000;

/// Number of configured election time-outs for which a timer may run: four where nodes are often late, one for the random
/// part, and one that the other disks get after a slow vote.
const MAX_TIMEOUTS: u32 = 6;

const MILLION: u64 = 1_000_000;

/// One direction between two nodes.
#[derive(Clone, Default)]
pub(super) struct Link {
    pub(super) is_stalled: bool,
    /// Packets that have not arrived, in their order.
    pub(super) waiting: Vec<Rc<Packet>>,
    /// All packets so far.
    pub(super) sent: Vec<Rc<Packet>>,
}

/// Counts that show whether a search has done anything.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) inputs: u64,
    pub(super) elections: u64,
    pub(super) commits: u64,
    pub(super) reads: u64,
    pub(super) lease_checks: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Totals) {
        self.inputs += other.inputs;
        self.elections += other.elections;
        self.commits += other.commits;
        self.reads += other.reads;
        self.lease_checks += other.lease_checks;
    }
}

pub(super) struct Cluster {
    pub(super) rng: Rng,
    pub(super) members: Vec<Member>,
    /// By sender and receiver.
    pub(super) links: Vec<Vec<Link>>,
    /// Packets that were sent, and have neither arrived nor met a stalled link.
    pub(super) wire: VecDeque<Rc<Packet>>,
    pub(super) history: History,
    pub(super) totals: Totals,
    /// Upper limit of the time that one input takes, in microseconds.
    pub(super) pace_us: u64,
    pub(super) is_traced: bool,
    /// The node of the last step, if that has elected it, or has changed its configuration or the commit index.
    pub(super) turning_point: Option<usize>,
    /// True time, which no node sees.
    now: Time,
    /// Rate of each node's clock, in millionths.
    rates: Vec<u64>,
    /// Time of each node's last step, on its own clock.
    ran_at: Vec<Time>,
    next_read: u64,
    /// Limit of the time until a node's next deadline.
    longest_timer: Duration,
}

impl Cluster {
    pub(super) fn new(mut rng: Rng, size: usize, founders: &Configuration, config: &Config) -> Cluster {
        let drift = u64::from(DRIFT_PPM);
        Cluster {
            members: (0..size)
                .map(|slot| Member::new(slot, founders, config, rng.u64(..), Time(0)))
                .collect(),
            links: vec![vec![Link::default(); size]; size],
            wire: VecDeque::new(),
            history: History::new(),
            totals: Totals::default(),
            pace_us: [20, 2_000, 2_000, 8_000][rng.usize(..4)],
            is_traced: false,
            turning_point: None,
            now: Time(0),
            rates: (0..size)
                .map(|_| MILLION - drift + drift * rng.u64(..3))
                .collect(),
            ran_at: vec![Time(0); size],
            next_read: 0,
            longest_timer: config.election_timeout * MAX_TIMEOUTS,
            rng,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    pub(super) fn clock(&self, slot: usize) -> Time {
        Time(self.now.0 * self.rates[slot] / MILLION)
    }

    /// True time of a node's next deadline.
    fn deadline(&self, slot: usize) -> Option<Time> {
        let local = self.members[slot].raft().next_deadline();
        (local != Time::NEVER).then(|| Time((local.0 * MILLION).div_ceil(self.rates[slot])).max(self.now))
    }

    /// Gives one input to a node, and checks all that it shows.
    pub(super) fn input(&mut self, slot: usize, input: Input) {
        self.now.0 += self.rng.u64(..self.pace_us);
        if self.is_traced {
            println!("{:>10.3} ms  n{slot} {input}", self.now.0 as f64 / 1000.0);
        }
        self.check_leases();
        self.ran_at[slot] = self.clock(slot);
        let patience = self.patience_before(slot, &input);
        let out = self.members[slot].step(self.ran_at[slot], input);
        let is_first_commit = out
            .commit
            .is_some_and(|commit| commit.index > self.history.commit().index);
        self.turning_point =
            (out.elected.is_some() || out.is_reconfigured || is_first_commit).then_some(slot);
        self.history.observe(node_id(slot), &out);
        self.check_leases();
        self.check_matches(slot);
        self.check_timer(slot);
        assert!(
            !self.members[slot].raft().is_behind(),
            "R99: n{slot} has lost nothing"
        );
        assert!(
            self.members[slot].raft().rejected_leader().is_none(),
            "R19: n{slot} has met another history"
        );
        if let Some(before) = patience {
            self.check_patience(slot, before);
        }
        let is_confirmed = |outcome: &&ReadOutcome| matches!(outcome, ReadOutcome::Confirmed { .. });
        self.totals.inputs += 1;
        self.totals.elections += u64::from(out.elected.is_some());
        self.totals.commits += u64::from(out.commit.is_some());
        self.totals.reads += out.reads.iter().filter(is_confirmed).count() as u64;
        for packet in out.sent {
            let (from, to) = packet.link();
            self.links[from][to].sent.push(packet.clone());
            self.wire.push_back(packet);
        }
    }

    pub(super) fn read(&mut self, slot: usize) {
        self.next_read += 1;
        self.input(slot, Input::Read(ReadId(self.next_read)));
    }

    pub(super) fn deliver(&mut self, packet: Rc<Packet>) {
        self.input(packet.link().1, Input::Receive(packet));
    }

    /// Moves the oldest packet on the wire to its receiver, or into its stalled link. Returns whether there was one.
    pub(super) fn carry_one(&mut self) -> bool {
        let Some(packet) = self.wire.pop_front() else {
            return false;
        };
        let (from, to) = packet.link();
        match self.links[from][to].is_stalled {
            true => self.links[from][to].waiting.push(packet),
            false => self.deliver(packet),
        }
        true
    }

    /// Stalls exactly the links between the two sides.
    pub(super) fn split(&mut self, is_inside: impl Fn(usize) -> bool) {
        for (from, links) in self.links.iter_mut().enumerate() {
            for (to, link) in links.iter_mut().enumerate() {
                link.is_stalled = is_inside(from) != is_inside(to);
            }
        }
    }

    /// Lets time pass until the deadline of one node. No other node runs meanwhile.
    pub(super) fn time_out(&mut self, slot: usize) {
        if let Some(deadline) = self.deadline(slot) {
            self.now = deadline;
            self.input(slot, Input::Tick);
        }
    }

    /// Returns whether the deadline of a node has passed.
    pub(super) fn is_due(&self, slot: usize) -> bool {
        self.deadline(slot) == Some(self.now)
    }

    /// Tells a node that it has not run since its last step, so that a deposed leader keeps its role.
    pub(super) fn wake(&mut self, slot: usize) {
        let paused = self.clock(slot).since(self.ran_at[slot]);
        self.input(slot, Input::Overslept(paused));
    }

    /// Suspends all nodes, like a host that sleeps, and then tells each one how long it has not run.
    pub(super) fn suspend(&mut self, pause: Duration) {
        let began = Vec::from_iter((0..self.size()).map(|slot| self.clock(slot)));
        self.now = self.now.after(pause);
        for (slot, began) in began.into_iter().enumerate() {
            self.input(slot, Input::Overslept(self.clock(slot).since(began)));
        }
    }

    /// Runs all timers and open links until `is_done`, but at most for `limit`. Returns whether it is done.
    pub(super) fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Cluster) -> bool) -> bool {
        let end = self.now.after(limit);
        while self.now < end && !is_done(self) {
            let deadlines = (0..self.size()).filter_map(|slot| Some((self.deadline(slot)?, slot)));
            let (deadline, slot) = deadlines.min().unwrap_or((Time::NEVER, 0));
            if deadline > self.now && self.carry_one() {
                continue;
            }
            match deadline < end {
                true => self.time_out(slot),
                false => self.now = end,
            }
        }
        is_done(self)
    }

    /// I17: a read by lease is not stale, although its node may have paused since it looked at its clock.
    fn check_leases(&mut self) {
        for (slot, member) in self.members.iter().enumerate() {
            if let Some(lease) = member.raft().lease(self.ran_at[slot])
                && member.raft().still_holds(self.clock(slot), lease)
            {
                self.totals.lease_checks += 1;
                let commit = self.history.commit().index;
                assert!(
                    lease.index >= commit,
                    "I17: n{slot} holds {lease:?} after the commit of {commit}"
                );
            }
        }
    }

    /// I9: a peer stores what its leader counts for it, until it follows a later leader.
    fn check_matches(&self, leader: usize) {
        let member = &self.members[leader];
        for peer in member.raft().peer_progress() {
            let disk = self.members[slot(peer.peer)].disk();
            if let Some(matched) = peer.matched.and_then(|index| member.disk().id_at(index))
                && matched.term == member.raft().term()
                && disk.hard_state.term <= member.raft().term()
            {
                let is_stored =
                    matched.index < disk.snapshot.last.index || disk.id_at(matched.index) == Some(matched);
                assert!(is_stored, "I9: {} does not store its match {matched}", peer.peer);
            }
        }
    }

    /// R7: whatever has happened before, a node that may campaign does so soon.
    fn check_timer(&self, slot: usize) {
        let deadline = self.members[slot].raft().next_deadline();
        let left = deadline.since(self.clock(slot));
        assert!(
            deadline == Time::NEVER || left <= self.longest_timer,
            "R7: n{slot} waits for {left:?}"
        );
    }

    /// The deadline of a node without a leader that is about to be asked for a vote or pre-vote.
    fn patience_before(&self, slot: usize, input: &Input) -> Option<Time> {
        let Input::Receive(packet) = input else {
            return None;
        };
        let is_request = matches!(
            packet.message()?,
            Message::PreVoteRequest { .. } | Message::VoteRequest { .. }
        );
        let (member, deadline) = (&self.members[slot], self.members[slot].raft().next_deadline());
        (is_request && !member.is_slow && member.raft().leader().is_none()).then_some(deadline)
    }

    /// R6: a candidate that gets no vote can not keep other nodes from campaigning.
    fn check_patience(&self, slot: usize, before: Time) {
        let member = &self.members[slot];
        let has_voted = member.disk().hard_state.vote.is_some();
        assert!(
            has_voted || member.raft().next_deadline() <= before,
            "R6: n{slot} postpones its campaign without a vote"
        );
    }
}
