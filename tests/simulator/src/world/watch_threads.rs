//! Watch thread of a process. Its orders wait in a queue, and reads of history take time.

use std::collections::{BTreeMap, VecDeque};

use raftkv_protocol::{
    Answer, Failure, Header, PartKind, Response, Revision, WatchControl, WatchPart, WatchStart,
};
use raftkv_replica::{Input, WatchBegin};
use raftkv_store::base::{Base, TwinView};
use raftkv_store::history::EventBlock;
use raftkv_store::watch::{
    Begin, ConnectionId, Effect, Hub, HubSettings, Output, PageParams, Reader, Start, WatchId, Window,
    shared_charge,
};
use raftkv_store::{MemoryView, State, Store};

use super::machine::Waiting;
use super::watchers::{Received, WatchName, WatchStep};
use super::{Happening, Micros, ProcessId, World};
use crate::random::exponential;
use crate::trace::Traced;

/// The credit of a watch that only the queue of its connection limits, as in the etcd API.
pub(super) const UNLIMITED_CREDIT: u32 = u32::MAX;

/// Number of watchers on one connection, in the runs in which they share it.
const SHARING: usize = 4;

/// Order to the thread.
pub(super) enum Order {
    Begin {
        begin: Box<Begin>,
        trimmed_before: Option<Revision>,
        header: Header,
        snapshot: Option<(MemoryView, TwinView)>,
        name: WatchName,
        is_patient: bool,
    },
    Applied(EventBlock),
    Control(WatchName, WatchControl),
    /// Events with this number of bytes have left the outbox of the watcher.
    MemtableFlushed(WatchName, u64),
    /// The connection of the watcher broke.
    Closed(WatchName),
    /// The watcher asks how far all watches of its connection are.
    Progress(WatchName),
    Hurry(Revision),
    EndAll(Failure),
    /// A snapshot of this revision replaced the store.
    Replaced(Revision),
}

/// Data that the thread is reading.
enum Reading {
    Window(Window),
    Page(PageParams),
    /// Whatever the hub needs next, in the short steps that the server takes.
    Step,
}

/// Watch thread of one process.
pub(super) struct WatchThread {
    hub: Hub,
    orders: VecDeque<Order>,
    is_taking: bool,
    /// Read in progress.
    reading: Option<Reading>,
    /// Whether the last [`Reading::Step`] has found nothing to read, and no order has come since.
    is_caught_up: bool,
    /// Size of the parts in the queues of shared connections; `None`: each watch has a connection of its own.
    shared_bytes: Option<u64>,
    states: BTreeMap<WatchId, State<TwinView>>,
    names: BTreeMap<WatchId, WatchName>,
    by_name: BTreeMap<WatchName, WatchId>,
    /// Number of active watches. While there are none, the thread is not notified of recorded events.
    watching: usize,
    /// Last revision recorded while a watch was active, including those without a notification.
    head: Revision,
    header: Option<Header>,
    tick_at: Option<Micros>,
}

impl WatchThread {
    pub(super) fn new(settings: HubSettings) -> WatchThread {
        WatchThread {
            hub: Hub::new(settings),
            orders: VecDeque::new(),
            is_taking: false,
            reading: None,
            is_caught_up: true,
            shared_bytes: None,
            states: BTreeMap::new(),
            names: BTreeMap::new(),
            by_name: BTreeMap::new(),
            watching: 0,
            head: Revision(0),
            header: None,
            tick_at: None,
        }
    }

    /// Returns the open watches, if the thread has neither an order nor a read left.
    pub(super) fn open_when_idle(&self) -> Option<impl Iterator<Item = WatchName>> {
        (self.orders.is_empty() && self.reading.is_none()).then(|| self.by_name.keys().copied())
    }
}

fn connection(name: WatchName) -> ConnectionId {
    ConnectionId((name.watcher as u64) << 32 | name.attempt)
}

impl World {
    /// Notifies the thread of a recorded batch, which is already in history.
    pub(super) fn watches_recorded(&mut self, id: ProcessId, events: &EventBlock) {
        let max = self.scenario.plan.watches.queue;
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let thread = &mut process.watches;
        if thread.watching == 0 {
            return;
        }
        thread.head = events.revisions().1;
        if thread.orders.len() < max {
            self.order(id, Order::Applied(events.clone()));
        }
    }

    pub(super) fn order(&mut self, id: ProcessId, order: Order) {
        let mean_us = self.scenario.plan.watches.order_us;
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        self.service.note_order(id.slot, &order);
        process.watches.orders.push_back(order);
        if !std::mem::replace(&mut process.watches.is_taking, true) {
            let at = self.now + 1 + exponential(&mut self.watchers.rng, mean_us);
            self.queue.push(at, Happening::Watch(WatchStep::Order(id)));
        }
    }

    pub(super) fn begin_watch(&mut self, id: ProcessId, begin: WatchBegin) {
        let WatchBegin {
            token,
            request,
            header,
            snapshot,
        } = begin;
        let local = self.machines[id.slot].clock.local(self.now);
        let base = self.machines[id.slot].base.clone();
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let Some(Waiting::Watcher(name)) = process.waiting.remove(&token) else {
            self.observer.violate(
                "I19",
                Some(id.slot),
                format!("a watch begins for {token:?}, which did not request one"),
            );
            return;
        };
        process.watches.watching += 1;
        if self.scenario.plan.watches.shared_bytes.is_some() {
            process.watches.shared_bytes.get_or_insert(0);
        }
        // The previous records of some events come from memory, those of others from history.
        let is_wanted = header.revision.0.is_multiple_of(2);
        process.node.handle(local, Input::KeepReplaced(is_wanted));
        let start = match request.start {
            WatchStart::Now => Start::From(Revision(header.revision.0 + 1)),
            WatchStart::Revision(from) => Start::From(from),
            WatchStart::Snapshot => Start::Snapshot(header.revision),
        };
        let view = base.view().ok();
        let begin = Box::new(Begin {
            request,
            start,
            head: header.revision,
            connection: process.watches.connection_of(name),
        });
        let order = Order::Begin {
            begin,
            trimmed_before: process.node.store().and_then(Store::trimmed_before),
            header,
            snapshot: snapshot.zip(view),
            name,
            is_patient: self.watchers.is_patient(name),
        };
        self.order(id, order);
    }

    /// Takes some of the waiting orders.
    pub(super) fn take_orders(&mut self, id: ProcessId) {
        let at_once = self.watchers.rng.usize(1..8);
        let machine = &mut self.machines[id.slot];
        let (now, base) = (machine.clock.local(self.now), machine.base.clone());
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let reader = Reader::new(process.history.clone(), base);
        let thread = &mut process.watches;
        (thread.is_taking, thread.is_caught_up) = (false, false);
        let head = thread.head;
        let (mut out, mut failed) = (Output::new(), None);
        for _ in 0..at_once {
            let Some(order) = thread.orders.pop_front() else {
                break;
            };
            if let Err(error) = thread.take(now, order, &reader, &mut out) {
                failed = Some(error);
                break;
            }
        }
        let is_left = !thread.orders.is_empty();
        if !is_left {
            thread.hub.jump(head);
        }
        if let Some(error) = failed {
            self.survives::<(), _>(id, Err(error));
            return;
        }
        self.follow_history(id);
        self.watch_effects(id, out);
        if is_left {
            let Some(process) = self.machines[id.slot].process_of(id.life) else {
                return;
            };
            process.watches.is_taking = true;
            let at = self.now + 1 + exponential(&mut self.watchers.rng, self.scenario.plan.watches.order_us);
            self.queue.push(at, Happening::Watch(WatchStep::Order(id)));
        }
    }

    /// Carries out the effects of the hub: sends events, ends watches, and schedules the next read.
    fn watch_effects(&mut self, id: ProcessId, out: Output) {
        for effect in out {
            let Some(process) = self.machines[id.slot].process_of(id.life) else {
                return;
            };
            let thread = &mut process.watches;
            let header = thread.header;
            match effect {
                Effect::Send { to, part, charged } => {
                    let Some(header) = header else { continue };
                    for (name, charged) in thread.receivers(&to, charged) {
                        let outcome = Ok(Answer::Watch(part.clone()));
                        self.tell_watcher(id, name, Response { header, outcome }, charged);
                    }
                }
                Effect::Release(watch) => drop(thread.states.remove(&watch)),
                Effect::End { watch, failure } => {
                    thread.watching -= 1;
                    let Some(name) = thread.names.remove(&watch) else {
                        continue;
                    };
                    thread.by_name.remove(&name);
                    if let (Some(header), Some(failure)) = (header, failure) {
                        let outcome = Err(failure);
                        self.tell_watcher(id, name, Response { header, outcome }, 0);
                    }
                }
            }
        }
        self.arrange_watch_work(id);
    }

    fn arrange_watch_work(&mut self, id: ProcessId) {
        let read_us = self.scenario.plan.watches.read_us;
        let machine = &mut self.machines[id.slot];
        let clock = machine.clock;
        let stalled_until = machine.stalled_until;
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let thread = &mut process.watches;
        thread.hub.set_held_bytes(thread.shared_bytes.unwrap_or(0));
        if thread.reading.is_none() {
            thread.reading = match self.scenario.plan.watches.max_reads {
                Some(_) => (!thread.is_caught_up && !thread.hub.is_empty()).then_some(Reading::Step),
                None => {
                    let window = thread.hub.next_window().map(Reading::Window);
                    window.or_else(|| thread.hub.next_page().map(Reading::Page))
                }
            };
            if thread.reading.is_some() {
                let takes = 20 + exponential(&mut self.watchers.rng, read_us);
                let at = self.now.max(stalled_until) + takes;
                self.queue.push(at, Happening::Watch(WatchStep::Read(id)));
            }
        }
        let next = thread.hub.next_tick();
        if next < raftkv_raft::Time::NEVER {
            let at = clock.world(next, self.now + 1);
            if thread.tick_at.is_none_or(|arranged| arranged > at) {
                thread.tick_at = Some(at);
                self.queue.push(at, Happening::Watch(WatchStep::Tick(id)));
            }
        }
    }

    /// Completes a read. Other orders may have been handled in the meantime.
    pub(super) fn watch_reads(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let (now, base) = (machine.clock.local(self.now), machine.base.clone());
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let reader = Reader::new(process.history.clone(), base);
        let thread = &mut process.watches;
        let mut out = Output::new();
        let done = match thread.reading.take() {
            Some(Reading::Window(window)) => reader.read(window).and_then(|read| {
                let records = reader.now();
                thread.hub.window_read(now, read, &records, &mut out)
            }),
            Some(Reading::Page(wanted)) => thread.read_page(now, &wanted, &mut out),
            Some(Reading::Step) => thread.hub.catch_up(now, &reader, &mut out).and_then(|has_read| {
                let wanted = thread.hub.next_page();
                thread.is_caught_up = !has_read && wanted.is_none();
                wanted.map_or(Ok(()), |wanted| thread.read_page(now, &wanted, &mut out))
            }),
            None => Ok(()),
        };
        if self.survives(id, done).is_some() {
            self.watch_effects(id, out);
        }
    }

    pub(super) fn watch_ticks(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let now = machine.clock.local(self.now);
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        if process.watches.tick_at.is_none_or(|at| at > self.now) {
            return;
        }
        (process.watches.tick_at, process.watches.is_caught_up) = (None, false);
        let mut out = Output::new();
        process.watches.hub.tick(now, &mut out);
        self.watch_effects(id, out);
    }

    /// Adds an event of the hub to the trace, as two words.
    pub(super) fn trace_watch(&mut self, slot: usize, words: [u64; 2], line: impl FnOnce() -> String) {
        self.trace.note(self.now, Some(slot), Traced::Watch, words, line);
    }

    fn tell_watcher(&mut self, id: ProcessId, name: WatchName, response: Response, charged: u64) {
        let words = [connection(name).0, response.header.revision.0];
        self.trace_watch(id.slot, words, || format!("{name:?} {:?}", response.outcome));
        self.service.note_part(id.slot, name, &response, charged);
        let has_unflushed_damage = response.outcome.is_err() && self.has_unflushed_damage(id.slot);
        self.watcher_hears(
            id,
            name,
            Received {
                by: id,
                response,
                charged,
                has_unflushed_damage,
            },
        );
    }
}

impl WatchThread {
    fn connection_of(&self, name: WatchName) -> ConnectionId {
        match self.shared_bytes {
            Some(_) => ConnectionId((name.watcher / SHARING) as u64),
            None => connection(name),
        }
    }

    /// Returns the receivers of a part, each with the size that it takes in the queue. A connection holds a part only once.
    fn receivers(&mut self, to: &[WatchId], charged: u64) -> Vec<(WatchName, u64)> {
        let names = Vec::from_iter(to.iter().filter_map(|id| self.names.get(id).copied()));
        let charge = |name: &WatchName| {
            let mut sharing = names
                .iter()
                .filter(|other| self.connection_of(**other) == self.connection_of(*name));
            match sharing.next() == Some(name) {
                true => (*name, shared_charge(charged, 1 + sharing.count())),
                false => (*name, 0),
            }
        };
        let receivers = Vec::from_iter(names.iter().map(charge));
        if let Some(bytes) = &mut self.shared_bytes {
            *bytes += receivers.iter().map(|(_, charged)| charged).sum::<u64>();
        }
        receivers
    }

    fn read_page(
        &mut self,
        now: raftkv_raft::Time,
        wanted: &PageParams,
        out: &mut Output,
    ) -> Result<(), raftkv_store::StoreError> {
        // The watch can have ended while its page was read.
        if let Some(state) = self.states.get(&wanted.watch) {
            self.hub
                .page_read(now, wanted.watch, state.watch_page(wanted)?, out);
        }
        Ok(())
    }

    fn take<D: raftkv_log::disk::Disk, B: Base>(
        &mut self,
        now: raftkv_raft::Time,
        order: Order,
        reader: &Reader<D, B>,
        out: &mut Output,
    ) -> Result<(), raftkv_store::StoreError> {
        match order {
            Order::Begin {
                begin,
                trimmed_before,
                header,
                snapshot,
                name,
                is_patient,
            } => {
                self.header = Some(header);
                let watch = self
                    .hub
                    .begin_or_resume(now, (&begin, trimmed_before), reader, out)?;
                if is_patient {
                    self.hub.make_patient(watch);
                }
                if begin.request.credit_bytes == UNLIMITED_CREDIT {
                    self.hub.limit_by_queue_only(watch);
                }
                if self.shared_bytes.is_some() {
                    self.hub.share_parts(watch);
                }
                self.names.insert(watch, name);
                self.by_name.insert(name, watch);
                if let Some((pinned, view)) = snapshot {
                    let state = pinned.over(view)?;
                    self.states
                        .insert(watch, state.expect("both were taken at the same moment"));
                }
            }
            Order::Applied(block) => {
                if let Some(header) = &mut self.header {
                    header.revision = block.revisions().1;
                }
                self.hub.block_applied(now, block, reader, out)?;
            }
            Order::Control(name, control) => {
                if let Some(watch) = self.by_name.get(&name).copied() {
                    match control {
                        WatchControl::Credit { bytes } => self.hub.credit(watch, bytes),
                        WatchControl::Cancel => self.hub.cancel(watch, out),
                    }
                }
            }
            Order::MemtableFlushed(name, bytes) => {
                self.shared_bytes = self.shared_bytes.map(|shared| shared - bytes);
                self.hub.written(self.connection_of(name), bytes);
            }
            Order::Closed(name) if self.shared_bytes.is_some() => {
                return self.take(now, Order::Control(name, WatchControl::Cancel), reader, out);
            }
            Order::Closed(name) => self.hub.closed(self.connection_of(name), out),
            Order::Progress(name) => {
                let connection = self.connection_of(name);
                let watches = self
                    .by_name
                    .iter()
                    .filter(|(other, _)| self.connection_of(**other) == connection);
                out.extend(self.hub.progress_of(connection).map(|through| Effect::Send {
                    to: watches.map(|(_, watch)| *watch).collect(),
                    part: WatchPart {
                        kind: PartKind::Progress,
                        through,
                        events: Vec::new(),
                    },
                    charged: 0,
                }));
            }
            Order::Hurry(revision) => self.hub.end_snapshots_before(revision, out),
            Order::EndAll(failure) => self.hub.send_away(&failure, out),
            Order::Replaced(revision) => self.hub.jump(revision),
        }
        Ok(())
    }
}
