//! The watch thread: runs the hub and executes its effects. It matches and reads, so that neither delays a write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_log::disk::RealDisk;
use raftkv_protocol::{ErrorCode, Failure, Header, Previous, Response, WatchControl, WatchPart, WhenSlow};
use raftkv_raft::Time;
use raftkv_replica::Patience;
use raftkv_store::base::{LsmBase, LsmView};
use raftkv_store::watch::{Effect, Hub, HubSettings, Output, Place, Reader, WatchId, shared_charge};
use raftkv_store::{State, StoreError};
use tokio::runtime::Handle;

use super::store_workers::{StoreFiles, Trimmer, worker};
use super::watch_courier::Courier;
use super::watch_parts::SharedParts;
use super::watch_sender::{
    Beginning, Counts, Delivery, Order, Orders, Received, Sink, UNLIMITED_CREDIT, WatchKey, WatchSender,
};
use super::watch_trims::DelayedTrims;
use crate::error::ServerError;
use crate::load::Watched;
use crate::queues::{Clock, EventQueue};

/// Maximum number of messages to process before history is read again for lagging watches.
const ORDERS_AT_ONCE: usize = 64;

/// Starts the thread with an open store. It ends when all feeds are dropped. `connections` runs its receivers.
pub(crate) fn start(
    files: StoreFiles,
    header: Header,
    clock: Clock,
    event_queue: &EventQueue,
    connections: &Handle,
) -> Result<(WatchSender, JoinHandle<()>), ServerError> {
    let (courier, deliveries) = Courier::new();
    connections.spawn(deliveries);
    let counts = Arc::new(Counts::default());
    let (watch_sender, orders) = WatchSender::new(counts.clone());
    let thread = worker("watch", event_queue, move |event_queue| {
        let worker = Worker {
            event_queue: event_queue.of_store(files.number),
            hub: Hub::new(HubSettings::default()),
            reader: reader(files),
            trims: DelayedTrims::default(),
            trimmer: Trimmer::default(),
            clock,
            header,
            clients: Vec::new(),
            by_key: BTreeMap::new(),
            states: BTreeMap::new(),
            courier,
            parts: SharedParts::counting(counts.pending_events.clone()),
            output: Output::new(),
            counts,
        };
        worker.run(&orders)
    })?;
    Ok((watch_sender, thread))
}

fn damaged() -> Failure {
    Failure::new(
        ErrorCode::NotServing,
        "the data of this node is damaged; watch through another node",
    )
}

fn reader(files: StoreFiles) -> Reader<RealDisk, LsmBase> {
    Reader::new(files.history, files.base)
}

/// Receiver of a watch's parts.
struct Client {
    key: WatchKey,
    sink: Sink,
    watched: Arc<Watched>,
    previous: Previous,
    place: Place,
}

struct Worker {
    hub: Hub,
    reader: Reader<RealDisk, LsmBase>,
    trims: DelayedTrims,
    trimmer: Trimmer,
    clock: Clock,
    /// Header of outgoing parts.
    header: Header,
    /// Clients by the low half of their watch id, which is the slot in the hub.
    clients: Vec<Option<Client>>,
    by_key: BTreeMap<WatchKey, WatchId>,
    /// States of the watches that read a snapshot.
    states: BTreeMap<WatchId, State<LsmView>>,
    courier: Courier,
    parts: SharedParts,
    output: Output,
    counts: Arc<Counts>,
    event_queue: EventQueue,
}

/// Can the thread continue without new messages?
#[derive(PartialEq, Eq)]
enum Work {
    Left,
    None,
}

impl Worker {
    /// Damage ends all watches, but not the thread: the node repairs itself, or stops.
    fn run(mut self, orders: &Orders) -> Result<(), StoreError> {
        loop {
            match self.serve(orders) {
                Err(error) if error.is_damage() => self.event_queue.store_failed(error),
                ended => return ended,
            }
            self.hub.end_all(&damaged(), &mut self.output);
            self.carry_out();
            self.courier.flush();
        }
    }

    fn serve(&mut self, orders: &Orders) -> Result<(), StoreError> {
        let mut work = Work::None;
        loop {
            let mut next = match work {
                Work::Left => orders.try_next(),
                Work::None => match orders.next_within(self.time_to_next_tick()) {
                    Ok(order) => Some(order),
                    Err(RecvTimeoutError::Timeout) => None,
                    Err(RecvTimeoutError::Disconnected) => return Ok(()),
                },
            };
            self.hub.set_held_bytes(self.parts.held_bytes());
            let mut taken = 0;
            while let Some(order) = next {
                if let Order::Stop = order {
                    return Ok(());
                }
                self.take(order)?;
                taken += 1;
                next = (taken < ORDERS_AT_ONCE).then(|| orders.try_next()).flatten();
            }
            let now = self.clock.now();
            if self.hub.next_tick() <= now {
                self.hub.tick(now, &mut self.output);
                self.carry_out();
            }
            if let Some(oldest_kept) = self.trims.release(now, |kept| self.hub.oldest_needed(kept)) {
                self.trimmer.trim(oldest_kept);
                self.reader.forget_before(oldest_kept);
            }
            work = self.read()?;
            self.courier.flush();
            if self.hub.is_empty() {
                self.reader.forget_recent();
            }
        }
    }

    fn time_to_next_tick(&self) -> Duration {
        // Without watches no progress is due.
        const LONGEST: Duration = Duration::from_secs(60);
        match self.hub.next_tick().min(self.trims.next_check()) {
            Time::NEVER => LONGEST,
            at => at.since(self.clock.now()).min(LONGEST),
        }
    }

    fn take(&mut self, order: Order) -> Result<(), StoreError> {
        match order {
            Order::Begin(beginning) => self.begin(*beginning)?,
            Order::Applied { block, term } => {
                self.header.revision = block.revisions().1;
                self.header.term = self.header.term.max(term);
                self.hub
                    .block_applied(self.clock.now(), block, &self.reader, &mut self.output)?;
            }
            Order::Skipped(head) => self.hub.jump(head),
            Order::Control { key, control } => {
                if let Some(id) = self.by_key.get(&key).copied() {
                    match control {
                        WatchControl::Credit { bytes } => self.hub.credit(id, bytes),
                        WatchControl::Cancel => self.hub.cancel(id, &mut self.output),
                    }
                }
            }
            Order::End(key, failure) => {
                if let Some(id) = self.by_key.get(&key) {
                    self.hub.fail(*id, failure, &mut self.output);
                }
            }
            Order::Stop => unreachable!("it ends the thread"),
            Order::Closed(connection) => self.hub.closed(connection, &mut self.output),
            Order::Written { connection, bytes } => self.hub.written(connection, bytes),
            Order::Progress(connection, receiver) => {
                if let Some(revision) = self.hub.progress_of(connection) {
                    let header = Header {
                        revision,
                        ..self.header
                    };
                    self.courier
                        .put(connection, &receiver, Delivery::Progress(header));
                }
            }
            Order::Trim(trimmer, oldest_kept) => {
                self.trimmer = trimmer;
                self.trims.push(self.clock.now(), oldest_kept);
            }
            Order::Hurry(revision) => {
                self.hub.end_snapshots_before(revision, &mut self.output);
                self.trims.hurry(self.clock.now());
            }
            Order::EndAll(failure) => self.hub.send_away(&failure, &mut self.output),
            Order::LastProgress => self.hub.report_progress(&mut self.output),
            Order::Replaced(files, revision) => {
                self.event_queue = self.event_queue.of_store(files.number);
                self.reader = reader(files);
                self.trims = DelayedTrims::default();
                // Events up to there come with the snapshot's history, and were not queued.
                self.hub.jump(revision);
            }
        }
        self.carry_out();
        Ok(())
    }

    fn begin(&mut self, beginning: Beginning) -> Result<(), StoreError> {
        let Beginning {
            key,
            begin,
            trimmed_before,
            header,
            snapshot,
            sink,
            watched,
            place: taken,
            patience,
        } = beginning;
        self.header = header;
        let client = Client {
            key,
            sink,
            watched,
            previous: begin.request.previous,
            place: taken,
        };
        let state = snapshot.map(|(memory, base)| memory.over(base)).transpose();
        let begun = state.and_then(|state| {
            let (now, begin) = (self.clock.now(), (&begin, trimmed_before));
            Ok((
                state,
                self.hub
                    .begin_or_resume(now, begin, &self.reader, &mut self.output)?,
            ))
        });
        let (state, id) = begun.inspect_err(|_| self.refuse(&client))?;
        self.hub.set_client(id, client.place.client());
        if patience == Patience::Deadline {
            self.hub.make_patient(id);
        }
        if begin.request.credit_bytes == UNLIMITED_CREDIT {
            self.hub.limit_by_queue_only(id);
        }
        // A watch that ends when it lags must not end because of other clients.
        if begin.request.when_slow != WhenSlow::Drop {
            self.hub.share_parts(id);
        }
        if let Some(state) = state {
            let state =
                state.expect("the view of the LSM store belongs to the same moment as the memtables' part");
            self.states.insert(id, state);
        }
        let place = place(id);
        if self.clients.len() <= place {
            self.clients.resize_with(place + 1, || None);
        }
        self.clients[place] = Some(client);
        self.by_key.insert(key, id);
        Ok(())
    }

    /// Ends a watch that the hub has not accepted.
    fn refuse(&mut self, client: &Client) {
        self.counts.watching.fetch_sub(1, Ordering::AcqRel);
        self.counts.places().give_back(&client.place);
        if client.previous == Previous::Wanted {
            self.counts.with_previous.fetch_sub(1, Ordering::Relaxed);
        }
        self.fail(client, damaged());
    }

    /// Reads one window of history and one page of a snapshot, if requested.
    fn read(&mut self) -> Result<Work, StoreError> {
        let mut work = Work::None;
        if self
            .hub
            .catch_up(self.clock.now(), &self.reader, &mut self.output)?
        {
            work = Work::Left;
            self.carry_out();
        }
        if let Some(wanted) = self.hub.next_page() {
            work = Work::Left;
            let state = self.states.get(&wanted.watch);
            let state = state.expect("the state is held while it is read");
            let page = state.watch_page(&wanted)?;
            // The header of a page names the revision of its snapshot, so that a receiver can list the rest.
            let latest = std::mem::replace(&mut self.header.revision, state.revision());
            self.hub
                .page_read(self.clock.now(), wanted.watch, page, &mut self.output);
            self.carry_out();
            self.header.revision = latest;
        }
        Ok(work)
    }

    fn carry_out(&mut self) {
        let mut output = std::mem::take(&mut self.output);
        for effect in output.drain(..) {
            match effect {
                Effect::Send { to, part, charged } => self.send(&to, &part, charged),
                Effect::Release(watch) => drop(self.states.remove(&watch)),
                Effect::End { watch, failure } => {
                    self.counts.watching.fetch_sub(1, Ordering::AcqRel);
                    let Some(client) = self.clients[place(watch)].take() else {
                        continue;
                    };
                    self.by_key.remove(&client.key);
                    self.counts.places().give_back(&client.place);
                    if client.previous == Previous::Wanted {
                        self.counts.with_previous.fetch_sub(1, Ordering::Relaxed);
                    }
                    if let Some(failure) = failure {
                        self.fail(&client, failure);
                    }
                }
            }
        }
        self.hub.set_held_bytes(self.parts.held_bytes());
        if self.output.is_empty() {
            self.output = output;
        } else {
            // A receiver has disappeared during the send.
            self.carry_out();
        }
    }

    /// Sends a part, with one delivery for all watches of a connection.
    fn send(&mut self, to: &[WatchId], part: &WatchPart, charged: u64) {
        let shared = self.parts.share(part, charged);
        let receiver = |id: &WatchId| {
            let client = self.clients[place(*id)].as_ref()?;
            client.watched.note_sent(shared.credit_bytes);
            Some((client.key, *id))
        };
        let mut to: Vec<_> = to.iter().filter_map(receiver).collect();
        to.sort_unstable();
        for watches in to.chunk_by(|(one, _), (other, _)| one.connection == other.connection) {
            let (key, id) = watches[0];
            let others: Vec<_> = watches[1..].iter().map(|(key, _)| key.request).collect();
            shared.add_references(size_of::<Delivery>() + size_of_val(&others[..]));
            let delivery = Delivery::Part {
                first: Received {
                    request: key.request,
                    header: self.header,
                    outcome: Ok(shared.clone()),
                },
                others,
                charged: shared_charge(charged, watches.len()),
            };
            match self.clients[place(id)]
                .as_ref()
                .filter(|client| !client.sink.0.is_closed())
            {
                Some(client) => self.courier.put(key.connection, &client.sink, delivery),
                None => self.hub.closed(key.connection, &mut self.output),
            }
        }
    }

    fn fail(&mut self, client: &Client, failure: Failure) {
        let (header, outcome) = (self.header, Err(failure));
        let delivery = Delivery::failure(client.key.request, Response { header, outcome });
        self.courier.put(client.key.connection, &client.sink, delivery);
    }
}

fn place(id: WatchId) -> usize {
    (id.0 & u64::from(u32::MAX)) as usize
}
