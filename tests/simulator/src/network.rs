//! Network between nodes. Each directed link has a delay, random losses, and the effects of active faults.

use fastrand::Rng;

use super::disasters::MAX_MACHINES;
use super::plan::{NetworkPlan, Plan};
use super::queue::Micros;
use super::random::{Stream, chance_ppm, exponential, stream};
use super::schedule::NodeSet;

/// Maximum delay of a replayed copy of a message.
const REPLAY_WITHIN_US: u64 = 10_000_000;

/// Directed link from one node to another.
struct Link {
    rng: Rng,
    /// Number of active faults that cut the link.
    cuts: u32,
    /// Extra delay of each message, in microseconds.
    slower_us: u64,
    /// End of the current congestion. Messages sent before it arrive after it.
    clogged_until: Micros,
    /// Arrival time of the latest message. As on a TCP connection, messages stay in order unless reordering
    /// is enabled.
    last_arrival: Micros,
    /// Whether random faults are disabled.
    is_healed: bool,
}

/// Arrival time and condition of one copy of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// Unchanged copy.
    Whole(Micros),
    /// Copy with one flipped bit.
    Corrupted(Micros),
}

/// All links of the cluster.
pub(crate) struct Network {
    plan: NetworkPlan,
    /// Plan without random faults, for healed links.
    healed: NetworkPlan,
    links: Vec<Link>,
    nodes: usize,
}

impl Network {
    pub(crate) fn new(plan: &Plan) -> Network {
        let nodes = plan.nodes.max(MAX_MACHINES);
        // The links of further machines do not change the random streams of the others.
        let stream_of = |(from, to): (usize, usize)| match from.max(to) < plan.nodes {
            true => from * plan.nodes + to,
            false => (nodes + from) * nodes + to,
        };
        let links = (0..nodes * nodes)
            .map(|link| Link {
                rng: stream(
                    plan.seed,
                    Stream::Link,
                    stream_of((link / nodes, link % nodes)) as u64,
                ),
                cuts: 0,
                slower_us: 0,
                clogged_until: 0,
                last_arrival: 0,
                is_healed: false,
            })
            .collect();
        Network {
            plan: plan.network,
            healed: NetworkPlan {
                lost_ppm: 0,
                doubled_ppm: 0,
                reordered_ppm: 0,
                replayed_ppm: 0,
                corrupted_ppm: 0,
                ..plan.network
            },
            links,
            nodes,
        }
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.nodes + to]
    }

    /// Returns whether the link drops every message sent now.
    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.links[from * self.nodes + to].cuts > 0
    }

    /// Returns whether a fault adds a delay to each message of the link.
    pub(crate) fn is_slow(&self, from: usize, to: usize) -> bool {
        self.links[from * self.nodes + to].slower_us > 0
    }

    /// Returns whether the link drops or delays every message sent now.
    pub(crate) fn is_disturbed(&self, now: Micros, from: usize, to: usize) -> bool {
        self.is_cut(from, to)
            || self.is_slow(from, to)
            || now < self.links[from * self.nodes + to].clogged_until
    }

    /// Returns the share of messages that the link loses, corrupts or holds back at random, in parts per million.
    pub(crate) fn loss_ppm(&self, from: usize, to: usize) -> u32 {
        match self.links[from * self.nodes + to].is_healed {
            true => 0,
            false => self.plan.lost_ppm + self.plan.corrupted_ppm + self.plan.reordered_ppm,
        }
    }

    /// Sends a message and adds the arrivals of its copies; a lost message adds none.
    pub(crate) fn send(&mut self, now: Micros, from: usize, to: usize, arrivals: &mut Vec<Arrival>) {
        let link = &mut self.links[from * self.nodes + to];
        let plan = if link.is_healed { &self.healed } else { &self.plan };
        if link.cuts > 0 || chance_ppm(&mut link.rng, plan.lost_ppm) {
            return;
        }
        let at = link.arrival(now, plan);
        let at = if chance_ppm(&mut link.rng, plan.reordered_ppm) {
            at + link.rng.u64(..=plan.reorder_us)
        } else {
            link.last_arrival = link.last_arrival.max(at);
            link.last_arrival
        };
        if chance_ppm(&mut link.rng, plan.corrupted_ppm) {
            arrivals.push(Arrival::Corrupted(at));
        } else {
            arrivals.push(Arrival::Whole(at));
        }
        if chance_ppm(&mut link.rng, plan.doubled_ppm) {
            let again = at + exponential(&mut link.rng, 2 * plan.jitter_us);
            arrivals.push(Arrival::Whole(again));
        }
        if chance_ppm(&mut link.rng, plan.replayed_ppm) {
            arrivals.push(Arrival::Whole(at + link.rng.u64(..REPLAY_WITHIN_US)));
        }
    }

    /// Arrival time of traffic that is neither lost nor duplicated: replies on forwarding connections, and
    /// resets.
    pub(crate) fn delay(&mut self, now: Micros, from: usize, to: usize) -> Micros {
        let plan = self.plan;
        self.link(from, to).arrival(now, &plan)
    }

    /// Each link with its two ends.
    fn all(&mut self) -> impl Iterator<Item = (usize, usize, &mut Link)> {
        let nodes = self.nodes;
        (0..)
            .zip(&mut self.links)
            .map(move |(number, link)| (number / nodes, number % nodes, link))
    }

    pub(crate) fn set_cuts(&mut self, is_cut: impl Fn(usize, usize) -> bool) {
        self.all()
            .for_each(|(from, to, link)| link.cuts = is_cut(from, to).into());
    }

    pub(crate) fn set_delays(&mut self, delay_us: impl Fn(usize, usize) -> u64) {
        self.plan.delay_us = 0;
        self.all()
            .for_each(|(from, to, link)| link.slower_us = delay_us(from, to));
    }

    pub(crate) fn set_loss(&mut self, lost_ppm: u32) {
        self.plan.lost_ppm = lost_ppm;
    }

    /// Applies `change` to every link from `from` to `to`.
    fn each(&mut self, from: NodeSet, to: NodeSet, mut change: impl FnMut(&mut Link)) {
        for source in 0..self.nodes {
            for target in 0..self.nodes {
                if source != target && from.contains(source) && to.contains(target) {
                    change(self.link(source, target));
                }
            }
        }
    }

    pub(crate) fn cut(&mut self, from: NodeSet, to: NodeSet) {
        self.each(from, to, |link| link.cuts += 1);
    }

    pub(crate) fn mend(&mut self, from: NodeSet, to: NodeSet) {
        self.each(from, to, |link| link.cuts = link.cuts.saturating_sub(1));
    }

    pub(crate) fn slow(&mut self, from: NodeSet, to: NodeSet, by_us: u64) {
        self.each(from, to, |link| link.slower_us += by_us);
    }

    pub(crate) fn speed_up(&mut self, from: NodeSet, to: NodeSet, by_us: u64) {
        self.each(from, to, |link| {
            link.slower_us = link.slower_us.saturating_sub(by_us)
        });
    }

    pub(crate) fn clog(&mut self, from: NodeSet, to: NodeSet, until: Micros) {
        self.each(from, to, |link| {
            link.clogged_until = link.clogged_until.max(until)
        });
    }

    /// Holds back the further messages of a link until this time. They keep their order.
    pub(crate) fn stall(&mut self, from: usize, to: usize, until: Micros) {
        let link = self.link(from, to);
        link.last_arrival = link.last_arrival.max(until);
    }

    /// Removes every fault from the links among these nodes; all other links stay unchanged.
    pub(crate) fn heal(&mut self, core: NodeSet) {
        self.each(core, core, |link| {
            link.cuts = 0;
            link.slower_us = 0;
            link.clogged_until = 0;
            link.last_arrival = 0;
            link.is_healed = true;
        });
    }
}

impl Link {
    fn arrival(&mut self, now: Micros, plan: &NetworkPlan) -> Micros {
        let at = now + plan.delay_us + self.slower_us + exponential(&mut self.rng, plan.jitter_us);
        if now < self.clogged_until {
            // Messages that were held back arrive in random order.
            return self.clogged_until + self.rng.u64(..2_000);
        }
        at
    }
}
