//! The node thread: a single-threaded runtime with the listener, all native connections and the event loop.

use std::net::TcpListener as StdListener;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_protocol::{Header, Limits, Revision, Urls};
use raftkv_raft::Time;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

use super::etcd_data;
use super::storage::{Storage, full_path};
use crate::access::AccessFile;
use crate::config::{Bounds, LimitFlags};
use crate::disk::{Disk, RealDisk};
use crate::error::ServerError;
use crate::log::LogConfig;
use crate::native::{self, ListenerContext};
use crate::queues::{Clock, EventQueue, LocalEvents, LoopEvent};
use crate::replica::{DataLoss, Event, HistoryDefaults, MemoryDefaults, Node, NodeConfig, WarningKind};
use crate::runtime::{
    Calls, Clients, Inbox, LogEventWriter, MemoryBudget, NodeLoop, Parts, ReplyBatch, SlowLog, WatchRegistry,
};
use crate::transport::{
    Dialer, FileBudget, ForwardLinks, Identity, LOOK_INTERVAL, NodeContext, PeerLinks, PortTls,
};
use crate::workers::{
    LogListener, LogSetup, LogWorkers, Periodic, SnapshotWorkers, StoreWorkers, watch_worker,
};

/// Interval between measurements of the free disk space.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

/// Settings and resources of the thread.
pub(super) struct NodeSetup {
    pub(super) node: NodeConfig,
    pub(super) history_defaults: HistoryDefaults,
    pub(super) memory_defaults: MemoryDefaults,
    pub(super) may_repair: bool,
    pub(super) loss: Option<DataLoss>,
    pub(super) identity: Identity,
    pub(super) urls: Urls,
    pub(super) limits: Limits,
    pub(super) limit_flags: LimitFlags,
    pub(super) bounds: Bounds,
    /// Budget of open files for clients' connections.
    pub(super) files: FileBudget,
    pub(super) memory: MemoryBudget,
    pub(super) tls: PortTls,
    pub(super) access: Option<Arc<AccessFile>>,
    pub(super) log: LogConfig,
    pub(super) log_listener: Option<Arc<dyn LogListener>>,
    pub(super) storage: Storage,
    pub(super) listeners: Vec<StdListener>,
    pub(super) calls: Calls,
    pub(super) answers: ReplyBatch,
    pub(super) event_queue: EventQueue,
}

/// Starts the thread. `ended` is dropped when the thread ends.
pub(super) fn spawn(
    setup: NodeSetup,
    ended: oneshot::Sender<()>,
) -> Result<JoinHandle<Result<(), ServerError>>, ServerError> {
    let run = move || {
        let outcome = run(setup);
        drop(ended);
        outcome
    };
    std::thread::Builder::new()
        .name("node".into())
        .spawn(run)
        .map_err(ServerError::Threads)
}

fn run(setup: NodeSetup) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ServerError::Threads)?;
    let local = LocalSet::new();
    let outcome = local.block_on(&runtime, async {
        // A separate task runs after the connection tasks that have woken it; this future itself would not.
        let node = tokio::task::spawn_local(serve(setup));
        node.await.unwrap_or(Err(ServerError::NodeThread))
    });
    drop(local);
    // The runtime resolves host names on a separate thread, which may wait half a minute for the resolver.
    // The shutdown does not wait for it.
    runtime.shutdown_background();
    outcome
}

async fn serve(setup: NodeSetup) -> Result<(), ServerError> {
    let clock = Clock::start();
    let local_events = Rc::new(LocalEvents::beside(&setup.event_queue));
    let inbox = Rc::new(Inbox::new(
        local_events.clone(),
        clock,
        (setup.bounds.max_pending_requests, setup.bounds.max_pending_bytes),
        setup.calls.state.users.clone(),
    ));
    let context = Rc::new(NodeContext::new(
        setup.identity,
        (setup.limits, setup.limit_flags),
        setup.bounds,
        setup.tls,
        setup.access,
        setup.calls.state.users.clone(),
    ));
    let clients = Rc::new(Clients::default());
    let dialer = Rc::new(Dialer::new(context.clone()));
    let peers = Rc::new(PeerLinks::new(
        dialer.clone(),
        local_events.clone(),
        setup.bounds.max_peer_unsent_bytes,
    ));
    // Snapshots have separate connections, so that they delay no other messages.
    let bulk = Rc::new(PeerLinks::new(
        dialer.clone(),
        local_events.clone(),
        setup.bounds.max_peer_unsent_bytes,
    ));
    let storage = setup.storage;
    context.set_former_members(storage.former_members());
    let mut log_events = LogEventWriter::new(full_path(&storage.place.directory));
    if let Some(membership) = &storage.membership {
        log_events.know(membership);
        context.know_members(membership);
    }
    let mut node = Node::new(setup.node, storage.restored, seed()?, clock.now())?;
    node.set_history_defaults(setup.history_defaults);
    node.set_memory_defaults(setup.memory_defaults);
    node.set_repair(setup.may_repair);
    setup.loss.into_iter().for_each(|loss| node.set_loss(loss));
    storage.given_up.report_to(&mut node);
    node.advertise(setup.urls);
    if let Some(origin) = storage.origin {
        node.set_origin(clock.now(), origin);
    }
    if let Some(warning) = etcd_data::warning(&storage.place.directory) {
        node.warn(warning, Time::NEVER);
    }
    if let Some(text) = storage.history_lost {
        setup.event_queue.warn(WarningKind::HistoryLost, text);
    }
    let disk = storage.disk.clone();
    if disk.note_start() {
        tracing::warn!(
            "the previous server with this data directory was killed or failed, without a graceful shutdown"
        );
    }
    let log_setup = LogSetup {
        disk: storage.disk,
        config: setup.log,
        identity: storage.identity,
        listener: setup.log_listener,
        event_queue: setup.event_queue.clone(),
    };
    let mut log = LogWorkers::new(log_setup);
    if let Some(opened) = storage.log {
        log.start(opened)?;
    }
    let header = Header {
        cluster: context.cluster(),
        node: context.identity,
        term: 0,
        revision: Revision(1),
        epoch: context.epoch(),
    };
    let (watch_sender, watch_thread) =
        watch_worker::start(storage.store.clone(), header, clock, &setup.event_queue)?;
    let registry = Rc::new(WatchRegistry::new(watch_sender, setup.bounds));
    let snapshots = SnapshotWorkers::start(storage.place, storage.store.number, &setup.event_queue)?;
    let store = StoreWorkers::start(storage.store, &setup.event_queue)?;
    let measure = measure_space(disk.clone(), setup.event_queue.clone());
    let space = Periodic::start("free space", MEASURE_INTERVAL, &setup.event_queue, measure)?;
    let tend = |tender| Periodic::start("tls files", LOOK_INTERVAL, &setup.event_queue, tender);
    let tls_files = context.ports.tender().map(tend).transpose()?;
    let tend = |file: Arc<AccessFile>| {
        Periodic::start("access file", LOOK_INTERVAL, &setup.event_queue, move || {
            file.tend()
        })
    };
    let access_file = context.access.clone().map(tend).transpose()?;
    let shared = ListenerContext {
        context: context.clone(),
        clients: clients.clone(),
        local_events: local_events.clone(),
        event_queue: setup.event_queue.clone(),
        inbox: inbox.clone(),
        memory: setup.memory.clone(),
        peers: peers.clone(),
        watches: registry.clone(),
    };
    let register = |listener: StdListener| {
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    };
    let listeners = setup
        .listeners
        .into_iter()
        .map(register)
        .collect::<Result<_, _>>();
    let listeners = listeners.map_err(ServerError::Threads)?;
    let state = setup.calls.state.clone();
    tokio::task::spawn_local(shared.key_renewal());
    tokio::task::spawn_local(native::accept(
        listeners,
        state.tunnels.clone(),
        setup.files,
        Rc::new(shared),
    ));
    tokio::task::spawn_local(crate::transport::survey_login_expiry(context.clone()));
    tokio::task::spawn_local(setup.calls.pass_to(inbox.clone()));
    node.set_damage_record(storage.damage_record);
    let mut node_loop = NodeLoop::new(Parts {
        node,
        clock,
        event_queue: setup.event_queue,
        forwards: ForwardLinks::new(dialer, local_events.clone(), clock),
        local_events,
        inbox,
        context,
        clients,
        peers,
        answers: setup.answers,
        state,
        log,
        store,
        snapshots,
        bulk,
        log_events,
        slow_log: SlowLog::new(setup.limit_flags.slow_log),
        memory: setup.memory,
        watches: registry,
        watch_thread,
    });
    if let Some(damage) = storage.damage {
        node_loop.repair_or_fail(damage)?;
    }
    let outcome = node_loop.run(setup.bounds.shutdown_timeout).await;
    if outcome.is_ok() {
        disk.note_graceful_stop();
    }
    // The threads use the data directory until they have stopped.
    space.stop();
    for reloading in [tls_files, access_file].into_iter().flatten() {
        reloading.stop();
    }
    outcome
}

/// Reports the free disk space to the node.
fn measure_space(disk: RealDisk, event_queue: EventQueue) -> impl FnMut() + Send + 'static {
    let mut is_reported = false;
    move || match disk.free_bytes() {
        Ok(bytes) => {
            is_reported = false;
            event_queue.send(LoopEvent::Event(Event::FreeSpace { bytes }));
        }
        Err(error) => {
            if !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(%error, "failed to measure the free disk space");
            }
            event_queue.warn(WarningKind::DiskSpace, format!(
                "the free disk space could not be measured ({error}), so puts may fill the disk: check the file system"
            ));
        }
    }
}

fn seed() -> Result<u64, ServerError> {
    getrandom::u64().map_err(ServerError::Randomness)
}
