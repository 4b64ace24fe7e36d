//! The event loop of the node: collects events, lets the node process them, and executes the resulting
//! effects.
//!
//! The tasks of the peers run before the loop, because the runtime schedules tasks in order and the first of them
//! wakes the loop. So one batch contains the messages of all readable sockets.

mod repairing;
mod repairs;
mod reports;
mod top;
mod watch_limit;
mod watches;

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_node::data_directory::{fence, quarantine};
use raftkv_node::jobs::Part;
use raftkv_protocol::{Header, Response};
use raftkv_raft::Time;
use raftkv_replica::{Handled, Input, Output, Replica, Token};
use tokio::time::Sleep;

use self::reports::Reports;
use super::inbox::Inbox;
use super::log_event::LogEventWriter;
use super::memory::MemoryBudget;
use super::node_handle;
use super::node_state::NodeState;
use super::pending::Waiting;
use super::reply_batch::ReplyBatch;
use super::slow_log::SlowLog;
use crate::error::ServerError;
use crate::metrics::{EventCounts, Requests, WorkStatistics};
use crate::queues::{Clock, EventQueue, LocalEvents, LoopEvent, WallClock, Work};
use crate::transport::{Forward, ForwardLinks, NodeContext, PeerLinks, Probes};
use crate::workers::{LogWorkers, SnapshotWorkers, StoreWorkers, WatchSender};

/// Time without new requests after which a stopping node ends.
const FAREWELL: Duration = Duration::from_millis(150);

/// Interval between attempts to connect to the voters ahead of a write.
const PREPARATION_INTERVAL: Duration = Duration::from_secs(2);

/// State of the event loop.
pub(crate) struct NodeLoop {
    node: Replica,
    clock: Clock,
    wall_clock: WallClock,
    event_queue: EventQueue,
    local_events: Rc<LocalEvents>,
    inbox: Rc<Inbox>,
    context: Arc<NodeContext>,
    peers: Rc<PeerLinks>,
    forwards: ForwardLinks,
    next_preparation: Time,
    probes: Probes,
    /// Answers to callers on other threads.
    answers: ReplyBatch,
    state: Arc<NodeState>,
    log: LogWorkers,
    store: StoreWorkers,
    snapshots: SnapshotWorkers,
    bulk: Rc<PeerLinks>,
    log_events: LogEventWriter,
    slow_log: SlowLog,
    memory: MemoryBudget,
    alarm: Alarm,
    watches: WatchSender,
    watch_thread: JoinHandle<()>,
    /// Earliest time of the next warning about the limit of watches.
    next_watch_warning: Time,
    requests: Requests,
    work: WorkStatistics,
    event_counts: EventCounts,
    reports: Reports,
    repairs: repairs::RepairLog,
    shutdown_until: Option<Time>,
    /// Time of the last request.
    last_request: Time,
    /// Time when the answers of this batch were ready.
    answered_at: Time,
    // Reused between batches to avoid allocations.
    loop_events: Vec<LoopEvent>,
    inputs: Vec<Input>,
    outputs: Vec<Output>,
}

/// Components of a [`NodeLoop`].
pub(crate) struct Parts {
    pub(crate) node: Replica,
    pub(crate) clock: Clock,
    pub(crate) event_queue: EventQueue,
    pub(crate) local_events: Rc<LocalEvents>,
    pub(crate) inbox: Rc<Inbox>,
    pub(crate) context: Arc<NodeContext>,
    pub(crate) peers: Rc<PeerLinks>,
    pub(crate) forwards: ForwardLinks,
    pub(crate) answers: ReplyBatch,
    pub(crate) state: Arc<NodeState>,
    pub(crate) log: LogWorkers,
    pub(crate) store: StoreWorkers,
    pub(crate) snapshots: SnapshotWorkers,
    pub(crate) bulk: Rc<PeerLinks>,
    pub(crate) log_events: LogEventWriter,
    pub(crate) slow_log: SlowLog,
    pub(crate) memory: MemoryBudget,
    pub(crate) watches: WatchSender,
    pub(crate) watch_thread: JoinHandle<()>,
}

impl NodeLoop {
    pub(crate) fn new(parts: Parts) -> NodeLoop {
        NodeLoop {
            node: parts.node,
            clock: parts.clock,
            wall_clock: WallClock::default(),
            event_queue: parts.event_queue,
            local_events: parts.local_events,
            inbox: parts.inbox,
            context: parts.context,
            peers: parts.peers,
            forwards: parts.forwards,
            next_preparation: Time(0),
            probes: Probes::default(),
            answers: parts.answers,
            state: parts.state,
            log: parts.log,
            store: parts.store,
            snapshots: parts.snapshots,
            bulk: parts.bulk,
            log_events: parts.log_events,
            slow_log: parts.slow_log,
            memory: parts.memory,
            watches: parts.watches,
            watch_thread: parts.watch_thread,
            next_watch_warning: Time(0),
            alarm: Alarm::new(),
            requests: Requests::default(),
            work: WorkStatistics::default(),
            event_counts: EventCounts::default(),
            reports: Reports::default(),
            repairs: repairs::RepairLog::default(),
            shutdown_until: None,
            last_request: Time(0),
            answered_at: Time(0),
            loop_events: Vec::new(),
            inputs: Vec::new(),
            outputs: Vec::new(),
        }
    }

    /// Runs until a graceful shutdown is complete.
    ///
    /// # Errors
    /// When the log or the store has failed. No request is answered after that.
    pub(crate) async fn run(mut self, shutdown_timeout: Duration) -> Result<(), ServerError> {
        self.batch(shutdown_timeout)?;
        self.store.check_after_start();
        while !self.is_shut_down() {
            let until = self
                .shutdown_until
                .map_or(Time::NEVER, |until| until.min(self.soon()));
            self.alarm.arm(self.node.next_deadline().min(until), self.clock);
            tokio::select! {
                biased;
                () = self.event_queue.wait() => {}
                () = &mut self.alarm.sleep => {}
            }
            self.batch(shutdown_timeout)?;
            // The next step of a large delete can be ready at once, so the loop would serve no socket until its end.
            if self
                .node
                .store()
                .is_some_and(raftkv_store::Store::is_within_entry)
            {
                tokio::task::yield_now().await;
            }
        }
        self.refuse_unhandled();
        self.snapshots.stop();
        self.store.stop();
        self.watches.stop();
        // A panic was reported by the thread's guard.
        let _ = self.watch_thread.join();
        self.log.stop()
    }

    fn batch(&mut self, shutdown_timeout: Duration) -> Result<(), ServerError> {
        self.local_events.swap(&mut self.inputs);
        self.read_loop_events(shutdown_timeout)?;
        self.follow_history();
        let now = self.clock.now();
        if let Some(origin_us) = self.wall_clock.changed(now) {
            self.node.handle(now, Input::WallClock { origin_us });
        }
        for input in self.inputs.drain(..) {
            if matches!(input, Input::Request { .. } | Input::Shutdown) {
                self.last_request = now;
            }
            self.node.handle(now, input);
        }
        for member in self.probes.take_answered() {
            self.node.handle(now, Input::ProbeAnswered(member));
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        self.node.poll(now, &mut outputs);
        self.publish_state(now);
        self.publish_users(now);
        self.publish_gate(now);
        self.publish_watch_start();
        self.answered_at = self.clock.now();
        self.note_applied(now);
        self.note_cluster_version();
        self.slow_log.note_batch((now, self.answered_at), &self.node);
        for output in outputs.drain(..) {
            self.carry_out(output)?;
        }
        self.outputs = outputs;
        self.publish_removal();
        if let Some(store) = self.node.store() {
            let (_, active) = store.memtables_bytes();
            self.store.set_pressure(active, store.budget().memtable_bytes());
        }
        self.report_repairs(now);
        self.look_whether_ready(now)?;
        self.answer_refusals(now);
        // Before the messages, because no caller should wait for a notice of the commit that answers it.
        self.answers.flush();
        self.peers.flush();
        self.bulk.flush();
        self.prepare_forwards(now);
        self.forwards.flush();
        Ok(())
    }

    /// Connects to each member that can become the leader, so that no write waits for a handshake.
    fn prepare_forwards(&mut self, now: Time) {
        if now < self.next_preparation
            || self.node.leader_term(now).is_none()
            || self.shutdown_until.is_some()
        {
            return;
        }
        self.next_preparation = now.after(PREPARATION_INTERVAL);
        for member in self.context.other_members() {
            if member.voter {
                self.forwards.prepare(member.address, member.identity);
            }
        }
    }

    /// Passes an input to the node at once, before the queued ones of this batch.
    fn handle(&mut self, input: Input) -> Handled {
        self.node.handle(self.clock.now(), input)
    }

    fn read_loop_events(&mut self, shutdown_timeout: Duration) -> Result<(), ServerError> {
        let mut loop_events = std::mem::take(&mut self.loop_events);
        self.event_queue.take_into(&mut loop_events);
        let mut has_cancelled = false;
        for loop_event in loop_events.drain(..) {
            match loop_event {
                LoopEvent::Input(input) => self.inputs.push(input),
                LoopEvent::LargeInput(input, delivery) => {
                    self.inputs.push(input);
                    self.answers.add_delivery(delivery);
                }
                LoopEvent::Persisted { last, took } => {
                    if let Some(took) = took {
                        self.work.log_writes.record(took);
                    }
                    self.inputs.push(Input::Persisted(last));
                }
                LoopEvent::Took(Work::FlushMemtable, took) => self.work.flushes.record(took),
                LoopEvent::Took(Work::FlushEnd, took) => self.work.flush_ends.record(took),
                LoopEvent::Took(Work::Compaction, took) => self.work.compactions.record(took),
                LoopEvent::Cancelled => has_cancelled = true,
                LoopEvent::Draining => self.watches.report_last_progress(),
                LoopEvent::Warning(warning) => self.warn(warning),
                // The receiver may be gone; then the answer is dropped.
                LoopEvent::Statistics(answer) => drop(answer.send(Box::new(self.statistics()))),
                LoopEvent::Top(question) => self.take_top_question(question),
                LoopEvent::LogMade(log) => {
                    self.log.start(log)?;
                    self.inputs.push(Input::LogCreated);
                }
                LoopEvent::FetchFailed(failure) => {
                    if failure.damage.map(|damage| self.handle(damage)) != Some(Handled::Accepted) {
                        return Err(failure.error.into());
                    }
                }
                LoopEvent::LogFailed(error) => return Err(error.into()),
                LoopEvent::StoreFailed(store, error) => self.store_failed(store, error)?,
                // Without a repair the node continues, with the warning of the check.
                LoopEvent::StoreDamaged(store, error) => drop(self.store_failed(Some(store), error)),
                LoopEvent::Switched(store) => self.switched(store)?,
                LoopEvent::QuarantineFailed(error) => return Err(error.into()),
                LoopEvent::DirectoryLost(error) => return Err(error.into()),
                LoopEvent::Panicked { part } => return Err(ServerError::Panicked { part }),
                LoopEvent::Stop if self.shutdown_until.is_none() => {
                    tracing::info!("stopping: new requests are refused, pending ones are answered");
                    self.context.begin_stop();
                    self.log_events.know_stop();
                    self.shutdown_until = Some(self.clock.now().after(shutdown_timeout));
                    self.inputs.push(Input::Shutdown);
                }
                LoopEvent::Stop => {}
            }
        }
        self.loop_events = loop_events;
        if has_cancelled {
            let tokens = self.inbox.pending().cancelled();
            self.forwards.withdraw(&tokens);
            self.inputs.push(Input::Cancelled(tokens));
        }
        Ok(())
    }

    fn carry_out(&mut self, output: Output) -> Result<(), ServerError> {
        match output {
            Output::Send { to, message } => self.peers.send(&to, message),
            Output::Write(write) => self.log.write(write),
            Output::Fetch(fetch) => self.log.fetch(fetch),
            Output::CreateLog {
                membership,
                bootstrap,
                hard_state,
            } => {
                self.log.create(membership.cluster, bootstrap, hard_state);
            }
            Output::Answer { token, response } => self.answer(token, response),
            Output::BeginWatch(begin) => self.begin_watch(*begin)?,
            Output::HurryWatches(revision) => self.watches.hurry(revision),
            Output::EndWatches(failure) => self.watches.end_all(failure),
            Output::Forward {
                token,
                to,
                request,
                deadline,
            } => {
                let node = self.node.receiver_at(&to);
                self.forwards.forward(
                    to,
                    node,
                    Forward {
                        token,
                        request,
                        deadline,
                    },
                );
            }
            Output::LogEvent(log_event) => self.log_event(&log_event),
            Output::Quarantine(verdict) => self.log.record(move |disk| quarantine::store(disk, &verdict))?,
            Output::RecordFence(verdict) => {
                let stored = self.state.fence.clone();
                self.log
                    .record(move |disk| fence::store(disk, &verdict).map(|()| stored.begin()))?;
            }
            Output::Probe { member, address } => self.probes.start(self.context.clone(), member, address),
            Output::LogWarning(line) => tracing::warn!("{line}"),
            Output::Restart(restart) => self.leave(restart),
            Output::RecordDamage(record) => self.snapshots.record_damage(self.context.identity, *record),
            Output::SwitchStore(store) => self.snapshots.switch(store),
            Output::ReleaseAside { wanted_bytes } => self.snapshots.release_aside(wanted_bytes),
            Output::Recheck => self.snapshots.recheck(),
            Output::PartialRepair(job) => self.snapshots.repair_partially(job, self.store.files().clone()),
            Output::Lookup { lookup, keys, ranges } => self.store.look_up(lookup, keys, ranges),
            Output::Record(events) => self.record(events),
            Output::ReadPage { job, .. } => self.store.ranges().read(job),
            Output::Scrub { job, .. } => self.store.ranges().scrub(job),
            Output::CheckFiles => {
                // A member always has a log.
                if let Some(log) = self.log.reader() {
                    self.store.check_files(log);
                }
            }
            Output::ReleaseState(number) => self.store.ranges().release(number),
            Output::Seal { memtable, .. } => self.store.seal(memtable),
            Output::FlushMemtable {
                immutable,
                max_image_bytes,
                ..
            } => self.store.flush_memtable(immutable, max_image_bytes),
            Output::Discard(released) => self.store.discard(released),
            Output::TrimHistory { oldest_kept } => self.trim_history(oldest_kept),
            Output::CutLog { keep_from } => self.log.cut(keep_from),
            Output::SendBulk { to, message } => {
                self.note_sent_part(&message);
                self.bulk.send(&to, message);
            }
            Output::OpenSnapshot(snapshot) => self.snapshots.open(snapshot, self.store.files().clone()),
            Output::ReadPart { snapshot, position } => self.snapshots.read(snapshot, position),
            Output::CloseSnapshot(snapshot) => self.snapshots.close(snapshot),
            Output::TakePart {
                from,
                snapshot,
                last,
                part,
            } => {
                self.note_received_part(part.len() as u64);
                let intact = (!self.node.is_state_damaged()).then(|| self.store.files().clone());
                self.snapshots.take(
                    Part {
                        from,
                        snapshot,
                        last,
                        bytes: part,
                    },
                    intact,
                );
            }
            Output::AbandonSnapshot => {
                self.end_received_parts();
                self.snapshots.abandon();
            }
            Output::Install { install, store } => {
                let former = self.use_received(store)?;
                self.log.install(install, self.snapshots.switch_to(store, former));
            }
        }
        Ok(())
    }

    fn answer(&mut self, token: Token, mut response: Response) {
        self.context.add_warnings(&mut response);
        let waiting = self.inbox.pending().remove(token);
        match waiting {
            Some(Waiting {
                origin,
                asking,
                call,
                since,
                guard,
                need,
            }) => {
                if let Some(Err(failure)) =
                    guard.map(|guard| self.state.users.confirm(&guard, need.as_deref()))
                {
                    response.outcome = Err(failure);
                }
                let failure = response.outcome.as_ref().err().map(|failure| failure.code);
                self.requests
                    .record(asking, failure, self.answered_at.since(since));
                let times = (since, self.answered_at);
                self.state.users.load.answered(&call, times, &response.outcome);
                self.slow_log.answered(&call, times, &response.outcome);
                if let Some((origin, response)) = self.inbox.follow_up(token, origin, response) {
                    origin.send_by(&mut self.answers, response);
                }
            }
            None => tracing::error!(
                ?token,
                "a request was answered twice; this is a defect of the server"
            ),
        }
    }

    fn answer_refusals(&mut self, now: Time) {
        let refusals = self.inbox.take_refusals();
        if refusals.is_empty() {
            return;
        }
        let header = self.header(now);
        for refusal in refusals {
            let code = refusal.failure.code;
            self.requests.record(refusal.asking, Some(code), Duration::ZERO);
            let outcome = Err(refusal.failure);
            refusal
                .origin
                .send_by(&mut self.answers, Response { header, outcome });
        }
    }

    /// Refuses requests that arrived after the last batch: the node never saw them, so their senders can
    /// learn that nothing happened.
    fn refuse_unhandled(&mut self) {
        let header = self.header(self.clock.now());
        self.inbox.close();
        self.local_events.swap(&mut self.inputs);
        for input in std::mem::take(&mut self.inputs) {
            if let Input::Request { token, .. } = input {
                let outcome = Err(node_handle::stopping());
                self.answer(token, Response { header, outcome });
            }
        }
        self.answer_refusals(self.clock.now());
        self.answers.flush();
    }

    fn header(&self, now: Time) -> Header {
        let status = self.node.status(now);
        Header {
            cluster: status.cluster,
            node: self.context.identity,
            term: status.term,
            revision: status.revision,
            epoch: self.context.epoch(),
        }
    }

    fn is_shut_down(&self) -> bool {
        let Some(until) = self.shutdown_until else {
            return false;
        };
        let is_idle = self.inbox.pending().is_empty() && self.watches.watching() == 0;
        let is_done = is_idle && !self.node.is_handing_over() && !self.is_farewell();
        is_done || self.clock.now() >= until
    }

    /// Is the node still waiting for late requests? Connected clients learn from their next answer that they
    /// should use another node. Closing earlier would leave requests just sent unanswered, and the outcome of
    /// writes among them unknown.
    fn is_farewell(&self) -> bool {
        let quiet_at = self.last_request.after(FAREWELL);
        let has_clients = self.state.native_clients.load(Ordering::Relaxed) > 0;
        self.has_others() && has_clients && self.clock.now() < quiet_at
    }

    /// Does the cluster have other nodes?
    fn has_others(&self) -> bool {
        let raft = self.node.raft();
        raft.is_some_and(|raft| raft.configuration().members().len() > 1)
    }

    /// Time of the next check whether the shutdown is complete.
    fn soon(&self) -> Time {
        self.clock.now().after(Duration::from_millis(5))
    }
}

/// Timer that fires only at the last deadline that it was given.
struct Alarm {
    at: Time,
    sleep: Pin<Box<Sleep>>,
}

impl Alarm {
    fn new() -> Alarm {
        Alarm {
            at: Time(0),
            sleep: Box::pin(tokio::time::sleep(Duration::ZERO)),
        }
    }

    /// Replaces the timer. After `Sleep::reset` to a later time, tokio would still wake the thread at the earlier one.
    fn arm(&mut self, at: Time, clock: Clock) {
        if at != self.at || self.sleep.is_elapsed() {
            self.at = at;
            self.sleep.set(tokio::time::sleep_until(clock.instant(at)));
        }
    }
}
