//! Watchers. Each follows some keys, and moves from one node to the next.

use fastrand::Rng;
use raftkv_protocol::{
    Answer, ErrorCode, EventFilter, KeySpan, PartKind, Previous, Request, Response, Revision, WatchControl,
    WatchPart, WatchRequest, WatchStart, WhenSlow,
};

use super::machine::Waiting;
use super::watch_threads::{Order, UNLIMITED_CREDIT};
use super::{Happening, Micros, ProcessId, World};
use crate::arguments::{Arguments, revision_near};
use crate::observer::WatchView;
use crate::plan::Plan;
use crate::random::{Stream, chance_ppm, exponential, log_uniform, stream};

/// Time without an event after which a watcher contacts another node.
const PATIENCE_US: Micros = 3_000_000;
/// Pause before it does so.
const PAUSE_US: Micros = 50_000;

/// Identifier of one attempt of one watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchName {
    pub(super) watcher: usize,
    pub(super) attempt: u64,
}

/// Response that a watcher receives, with its sender.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) by: ProcessId,
    pub(super) response: Response,
    /// Size of the response in the outbox, in bytes.
    pub(super) charged: u64,
    /// Whether the hub ended the watch while damaged history of its node was not flushed yet.
    pub(super) has_unflushed_damage: bool,
}

/// Event of watches.
#[derive(Debug)]
pub(super) enum WatchStep {
    /// A watcher sends a request to a node.
    Ask(usize),
    /// The request arrives at the node.
    Arrives {
        name: WatchName,
        to: usize,
    },
    /// A watch thread takes waiting orders.
    Order(ProcessId),
    /// A watch thread has completed a read.
    Read(ProcessId),
    Tick(ProcessId),
    /// A watcher receives a response.
    Received(WatchName, Box<Received>),
    /// A watcher has consumed events with this number of bytes.
    Takes(WatchName, u32),
    /// A control message of a watcher arrives.
    Control(WatchName, ProcessId, WatchControl),
    /// The watcher checks whether it has received anything.
    Look(WatchName),
    /// The watcher moves to another node.
    Leaves(WatchName),
}

impl WatchStep {
    /// Returns the machine whose process must run for this event.
    pub(super) fn needs_running(&self) -> Option<usize> {
        match self {
            WatchStep::Arrives { to, .. } => Some(*to),
            WatchStep::Order(id)
            | WatchStep::Read(id)
            | WatchStep::Tick(id)
            | WatchStep::Control(_, id, _) => Some(id.slot),
            WatchStep::Ask(_)
            | WatchStep::Received(..)
            | WatchStep::Takes(..)
            | WatchStep::Look(_)
            | WatchStep::Leaves(_) => None,
        }
    }
}

struct Watcher {
    view: WatchView,
    attempt: u64,
    /// The only machine that it uses, if it behaves like a client of the etcd API. Its watch then outlasts a missing leader.
    only_address: Option<usize>,
    /// Process that serves the watch.
    at: Option<ProcessId>,
    last_heard: Micros,
    /// Arrival time of the last response. The connection delivers in order.
    last_arrival: Micros,
    /// Time at which the last event is consumed. Events are consumed one after the other.
    last_taken: Micros,
    rng: Rng,
}

pub(super) struct Watchers {
    watchers: Vec<Watcher>,
    pub(super) rng: Rng,
}

impl Watchers {
    pub(super) fn new(plan: &Plan) -> Watchers {
        let watcher = |number: usize| {
            let mut rng = stream(plan.seed, Stream::Watch, 1 + number as u64);
            // Equal watches form a group, which gets each part together.
            let wish = match plan.workload.mix.has("equal watches", 3) {
                true => draw_wish(
                    plan,
                    &mut stream(plan.seed, Stream::Variety, 2 + number as u64 % 2),
                ),
                false => draw_wish(plan, &mut rng),
            };
            Watcher {
                view: WatchView::new(wish),
                attempt: 0,
                only_address: (plan.workload.holds_connections && number.is_multiple_of(2))
                    .then_some(number / 2 % plan.nodes),
                at: None,
                last_heard: 0,
                last_arrival: 0,
                last_taken: 0,
                rng,
            }
        };
        Watchers {
            watchers: (0..plan.watches.watchers).map(watcher).collect(),
            rng: stream(plan.seed, Stream::Watch, 0),
        }
    }

    /// Resets all watchers: they have no state, and watch from the beginning again.
    pub(super) fn begin_anew(&mut self, plan: &Plan) {
        *self = Watchers::new(plan);
    }

    /// Lets half of the watchers begin at this revision.
    pub(super) fn go_on_from(&mut self, revision: u64) {
        for watcher in self.watchers.iter_mut().step_by(2) {
            watcher.view.next = Some(revision);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    pub(super) fn is_patient(&self, name: WatchName) -> bool {
        self.watchers[name.watcher].only_address.is_some()
    }

    /// Returns the watcher, if it is still in this attempt.
    fn of(&mut self, name: WatchName) -> Option<&mut Watcher> {
        let watcher = &mut self.watchers[name.watcher];
        (watcher.attempt == name.attempt).then_some(watcher)
    }
}

fn draw_wish(plan: &Plan, rng: &mut Rng) -> WatchRequest {
    let (arguments, mix) = (Arguments::of(plan), plan.workload.mix);
    let key = arguments.key("key", rng.u8(..plan.workload.keys));
    let span = match rng.u8(..6) {
        _ if mix.varies(rng, "ranges of watches") => arguments.span(rng),
        0 | 1 => KeySpan::all(),
        2 => KeySpan::one(&key),
        3 => KeySpan::prefix(b"ttl"),
        4 => KeySpan::prefix(&key),
        _ => KeySpan { from: key, to: None },
    };
    WatchRequest {
        previous: [Previous::Unwanted, Previous::Wanted][rng.usize(..2)],
        filter: [
            EventFilter::All,
            EventFilter::All,
            EventFilter::Puts,
            EventFilter::Deletes,
        ][rng.usize(..4)],
        when_slow: [
            WhenSlow::EveryEvent,
            WhenSlow::EveryEvent,
            WhenSlow::LatestPerKey,
            WhenSlow::Drop,
        ][rng.usize(..4)],
        progress_ms: Some(rng.u32(100..1500)),
        credit_bytes: match mix.varies(rng, "watches without credit") {
            true => UNLIMITED_CREDIT,
            false => log_uniform(rng, 1, plan.watches.credit_bytes.into()) as u32,
        },
        ..WatchRequest::new(span)
    }
}

impl World {
    pub(super) fn begin_watchers(&mut self) {
        for watcher in 0..self.watchers.len() {
            let at = self.now + exponential(&mut self.watchers.rng, 1_000_000);
            self.queue.push(at, Happening::Watch(WatchStep::Ask(watcher)));
        }
    }

    pub(super) fn watch_step(&mut self, step: WatchStep) {
        match step {
            WatchStep::Ask(watcher) => self.watcher_asks(watcher),
            WatchStep::Arrives { name, to } => self.watch_arrives(name, to),
            WatchStep::Order(id) => self.take_orders(id),
            WatchStep::Read(id) => self.watch_reads(id),
            WatchStep::Tick(id) => self.watch_ticks(id),
            WatchStep::Received(name, received) => self.watcher_received(name, *received),
            WatchStep::Takes(name, bytes) => self.watcher_takes(name, bytes),
            WatchStep::Control(name, to, control) => self.order(to, Order::Control(name, control)),
            WatchStep::Look(name) => self.watcher_looks(name),
            WatchStep::Leaves(name) => self.watcher_leaves(name),
        }
    }

    fn watch_delay(&mut self) -> Micros {
        let network = &self.scenario.plan.network;
        let mean_us = network.delay_us + network.jitter_us;
        50 + exponential(&mut self.watchers.rng, mean_us)
    }

    /// Continues a watch at the next revision, at any node, or begins a new one.
    fn watcher_asks(&mut self, number: usize) {
        let floor = self.observer.shown_revision();
        let stay_us = self.scenario.plan.watches.stay_us;
        let turn_to = self.clients.turn_to.clone();
        let delay = self.watch_delay();
        let watcher = &mut self.watchers.watchers[number];
        let any = turn_to[watcher.rng.usize(..turn_to.len())];
        let to = watcher.only_address.unwrap_or(any);
        watcher.attempt += 1;
        watcher.at = None;
        watcher.last_heard = self.now;
        let (plan, rng) = (&self.scenario.plan, &mut watcher.rng);
        if plan.workload.mix.varies(rng, "new watches") {
            watcher.view = WatchView::new(draw_wish(plan, rng));
        }
        if watcher.view.next.is_none() && plan.workload.mix.varies(rng, "watches from any revision") {
            watcher.view.next = Some(revision_near(rng, floor + 2).0);
        }
        // Without a leader, a patient watch begins at the present of its node.
        watcher
            .view
            .asks(if watcher.only_address.is_some() { 0 } else { floor });
        watcher.view.wish.start = match watcher.view.next {
            Some(next) => WatchStart::Revision(Revision(next)),
            None if watcher.rng.bool() => WatchStart::Snapshot,
            None => WatchStart::Now,
        };
        let name = WatchName {
            watcher: number,
            attempt: watcher.attempt,
        };
        let leaves_at = self.now + exponential(&mut watcher.rng, stay_us);
        let arrives = WatchStep::Arrives { name, to };
        self.queue.push(self.now + delay, Happening::Watch(arrives));
        self.queue
            .push(self.now + PATIENCE_US, Happening::Watch(WatchStep::Look(name)));
        self.queue
            .push(leaves_at, Happening::Watch(WatchStep::Leaves(name)));
    }

    fn watch_arrives(&mut self, name: WatchName, to: usize) {
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        let request = Request::Watch(watcher.view.wish.clone());
        self.hand(to, Waiting::Watcher(name), request, PATIENCE_US);
    }

    /// Sends a response to a watcher. Occasionally the connection breaks instead.
    pub(super) fn watcher_hears(&mut self, id: ProcessId, name: WatchName, received: Received) {
        let delay = self.watch_delay();
        let lost_ppm = self.scenario.plan.network.client_lost_ppm;
        let Some(watcher) = self.watchers.of(name) else {
            return self.part_dropped(name, &received);
        };
        if chance_ppm(&mut watcher.rng, lost_ppm) {
            self.part_dropped(name, &received);
            self.watcher_pauses(name);
            self.order(id, Order::Closed(name));
            return;
        }
        let at = watcher.last_arrival.max(self.now) + delay;
        watcher.last_arrival = at;
        self.queue.push(
            at,
            Happening::Watch(WatchStep::Received(name, Box::new(received))),
        );
    }

    /// Handles a part that reaches no watcher. It leaves the queue of a connection that other watches go on using.
    fn part_dropped(&mut self, name: WatchName, received: &Received) {
        if self.scenario.plan.watches.shared_bytes.is_some() {
            self.order(received.by, Order::MemtableFlushed(name, received.charged));
        }
    }

    fn watcher_received(&mut self, name: WatchName, received: Received) {
        if self.watchers.of(name).is_none() {
            return self.part_dropped(name, &received);
        }
        let Received {
            by,
            response,
            charged,
            has_unflushed_damage,
        } = received;
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        let has_begun = watcher.at.replace(by).is_some();
        watcher.last_heard = self.now;
        match response.outcome {
            Ok(Answer::Watch(part)) => {
                self.observer.watch_received(by.slot, &mut watcher.view, &part);
                self.order(by, Order::MemtableFlushed(name, charged));
                self.watcher_will_take(name, &part);
            }
            Ok(other) => {
                let what = format!("a watcher received {other:?}");
                self.observer.violate("I23", Some(by.slot), what);
            }
            Err(failure) => {
                if has_begun && watcher.only_address.is_some() && failure.code == ErrorCode::NoLeader {
                    let what = format!("ends a patient watch: {failure}");
                    self.observer.violate("R160", Some(by.slot), what);
                }
                self.observer
                    .watch_ended(by.slot, &watcher.view, &failure, has_unflushed_damage);
                if matches!(failure.code, ErrorCode::Compacted | ErrorCode::WatchTooSlow) {
                    watcher.view.begins_anew();
                }
                self.watcher_pauses(name);
            }
        }
    }

    fn watcher_will_take(&mut self, name: WatchName, part: &WatchPart) {
        let think_us = self.scenario.plan.watches.think_us;
        let bytes = part.credit_bytes();
        if part.kind == PartKind::Progress || bytes == 0 {
            return;
        }
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        let at = watcher.last_taken.max(self.now) + exponential(&mut watcher.rng, think_us);
        watcher.last_taken = at;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.queue
            .push(at, Happening::Watch(WatchStep::Takes(name, bytes)));
    }

    fn watcher_takes(&mut self, name: WatchName, bytes: u32) {
        let delay = self.watch_delay();
        let Some(to) = self.watchers.of(name).and_then(|watcher| watcher.at) else {
            return;
        };
        let mix = self.scenario.plan.workload.mix;
        if mix.varies(&mut self.watchers.rng, "requests for progress") {
            self.order(to, Order::Progress(name));
        }
        let control = WatchControl::Credit { bytes };
        let arrives = WatchStep::Control(name, to, control);
        self.queue.push(self.now + delay, Happening::Watch(arrives));
    }

    fn watcher_looks(&mut self, name: WatchName) {
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        let patient_until = watcher.last_heard + PATIENCE_US;
        if patient_until > self.now {
            self.queue
                .push(patient_until, Happening::Watch(WatchStep::Look(name)));
        } else {
            self.watcher_leaves(name);
        }
    }

    /// Moves the watcher to another node. It either cancels the watch or only breaks the connection.
    fn watcher_leaves(&mut self, name: WatchName) {
        let delay = self.watch_delay();
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        if let Some(at) = watcher.at {
            if watcher.rng.bool() {
                let cancel = WatchStep::Control(name, at, WatchControl::Cancel);
                self.queue.push(self.now + delay, Happening::Watch(cancel));
            } else {
                self.order(at, Order::Closed(name));
            }
        }
        self.watcher_pauses(name);
    }

    /// Starts a new attempt after a pause. Responses of the old attempt that are in transit no longer reach
    /// the watcher.
    fn watcher_pauses(&mut self, name: WatchName) {
        let Some(watcher) = self.watchers.of(name) else {
            return;
        };
        watcher.attempt += 1;
        let at = self.now + exponential(&mut watcher.rng, PAUSE_US);
        self.queue
            .push(at, Happening::Watch(WatchStep::Ask(name.watcher)));
    }
}
