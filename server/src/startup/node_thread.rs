//! The node thread: a single-threaded runtime with the event loop and the connections of the peers.

use std::net::TcpListener as StdListener;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftkv_log::disk::RealDisk;
use raftkv_node::startup::{RealDirectory, Recheck};
use raftkv_protocol::{Header, Revision};
use raftkv_raft::Time;
use raftkv_replica::{Input, Replica, ReplicaSettings, Restart, Start, WarningKind};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

use super::storage::{Storage, full_path};
use super::{ServerSettings, StorageSettings, etcd_data};
use crate::error::ServerError;
use crate::native::{self, ListenerContext, PeerContext};
use crate::queues::{Clock, EventQueue, LocalEvents, LoopEvent};
use crate::runtime::{
    Calls, Inbox, Leaving, LogEventWriter, MemoryBudget, NodeHandle, NodeLoop, Parts, ReplyBatch, SlowLog,
    Stop,
};
use crate::transport::{Dialer, FileBudget, ForwardLinks, LOOK_INTERVAL, NodeContext, PeerLinks};
use crate::workers::{
    CurrentBase, LogSetup, LogWorkers, Periodic, SnapshotWorkers, StoreWorkers, measure, watch_worker,
};

/// Pause after a measurement of the free disk space has failed.
const MEASURE_RETRY: Duration = Duration::from_millis(100);

/// Minimum interval between two tests of files that have failed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after such a test is this many times as long as the test.
const RECHECK_PAUSES: u32 = 10;

/// Settings and resources of the thread.
pub(super) struct NodeSetup {
    pub(super) settings: ServerSettings,
    pub(super) context: NodeContext,
    pub(super) storage: Storage,
    pub(super) listeners: Vec<StdListener>,
    /// Budget of open files for clients' connections.
    pub(super) files: FileBudget,
    pub(super) memory: MemoryBudget,
    /// The threads that serve the clients, and the step of the stop that waits for their connections.
    pub(super) client_threads: (Handle, Stop),
    pub(super) node_handle: NodeHandle,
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
        let end = setup.calls.state.end.clone();
        let outcome = run(setup);
        end.begin();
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
        let node = spawn_local(serve(setup));
        node.await.unwrap_or(Err(ServerError::NodeThread))
    });
    drop(local);
    // The runtime resolves host names on a separate thread, which may wait half a minute for the resolver.
    // The shutdown does not wait for it.
    runtime.shutdown_background();
    outcome
}

async fn serve(mut setup: NodeSetup) -> Result<(), ServerError> {
    let (disk, damage) = (setup.storage.disk.clone(), setup.storage.damage.take());
    let shutdown_timeout = setup.context.bounds.shutdown_timeout;
    let (recheck, reserve_bytes) = (setup.storage.recheck.take(), setup.storage.reserve_bytes);
    let parts = assemble(setup)?;
    let mut periodic = start_periodic_work(&disk, reserve_bytes, &parts)?;
    if let Some(recheck) = recheck {
        let work = test_again(recheck, parts.state.leaving.clone());
        periodic.push(Periodic::start(
            "recheck",
            RECHECK_INTERVAL,
            &parts.event_queue,
            work,
        )?);
    }
    let watches = parts.watches.clone();
    let mut node_loop = NodeLoop::new(parts);
    if let Some(damage) = damage {
        node_loop.repair_or_fail(damage)?;
    }
    let outcome = node_loop.run(shutdown_timeout).await;
    // Also after a failure, because the connections wait for the ends of their watches.
    watches.stop();
    if outcome.is_ok() {
        disk.note_graceful_stop();
        if let Err(error) = disk.advance_file_times() {
            tracing::warn!(%error, "failed to advance the times of the files; copy this directory only with `rsync --checksum`");
        }
    }
    // The threads use the data directory until they have stopped.
    periodic.into_iter().for_each(Periodic::stop);
    outcome
}

/// Makes the node, and starts its worker threads and the tasks that bring it requests.
fn assemble(setup: NodeSetup) -> Result<Parts, ServerError> {
    let (settings, mut storage, event_queue) = (setup.settings, setup.storage, setup.event_queue);
    let (clock, context) = (Clock::start(), Arc::new(setup.context));
    let local_events = Rc::new(LocalEvents::beside(&event_queue));
    setup.calls.state.context.get_or_init(|| context.clone());
    context.set_former_members(storage.former_members());
    let mut log_events = LogEventWriter::new(full_path(storage.disk.path()));
    if let Some(membership) = &storage.membership {
        log_events.know(membership);
        context.know_members(membership);
    }
    let node = make_node(settings.replica, &mut storage, clock)?;
    if let Some(text) = storage.history_lost.take() {
        event_queue.warn(WarningKind::HistoryLost, text);
    }
    let log = start_log(settings.storage, &mut storage, &event_queue)?;
    let header = Header {
        cluster: context.cluster(),
        node: context.identity,
        term: 0,
        revision: Revision(1),
        epoch: context.epoch(),
    };
    let (watch_sender, watch_thread) = watch_worker::start(
        storage.store.clone(),
        header,
        clock,
        &event_queue,
        &setup.client_threads.0,
    )?;
    let (bounds, dialer) = (context.bounds, Rc::new(Dialer::new(context.clone())));
    let links = || PeerLinks::new(dialer.clone(), local_events.clone(), bounds.max_peer_unsent_bytes);
    let pending = (bounds.max_pending_requests, bounds.max_pending_bytes);
    let inbox = Inbox::new(local_events.clone(), clock, pending, context.users.clone());
    let parts = Parts {
        node,
        clock,
        log,
        snapshots: SnapshotWorkers::start(
            (storage.directory, storage.beside),
            storage.reserve_bytes,
            storage.store.number,
            &event_queue,
        )?,
        store: StoreWorkers::start(storage.store, CurrentBase::default(), &event_queue)?,
        watch_thread,
        watches: watch_sender,
        inbox: Rc::new(inbox),
        peers: Rc::new(links()),
        // Snapshots have separate connections, so that they delay no other messages.
        bulk: Rc::new(links()),
        forwards: ForwardLinks::new(dialer, local_events.clone(), clock),
        answers: setup.answers,
        state: setup.calls.state.clone(),
        memory: setup.memory,
        slow_log: SlowLog::new(settings.slow_log),
        log_events,
        local_events,
        event_queue,
        context,
    };
    spawn_local(setup.calls.pass_to(parts.inbox.clone()));
    spawn_tasks(
        &parts,
        (setup.listeners, setup.files),
        setup.node_handle,
        setup.client_threads,
    )?;
    Ok(parts)
}

/// Makes the node from its stored state, and from what the start has found.
fn make_node(settings: ReplicaSettings, storage: &mut Storage, clock: Clock) -> Result<Replica, ServerError> {
    let mut node = Replica::new(Start {
        settings,
        restored: storage.restored.take(),
        found: std::mem::take(&mut storage.found),
        seed: getrandom::u64().map_err(ServerError::Randomness)?,
        now: clock.now(),
    })?;
    if let Some(warning) = etcd_data::warning(storage.disk.path()) {
        let until = Time::NEVER;
        node.handle(clock.now(), Input::Warning { warning, until });
    }
    Ok(node)
}

/// Notes the start in the data directory, and starts the threads of the log if the node has one.
fn start_log(
    settings: StorageSettings,
    storage: &mut Storage,
    event_queue: &EventQueue,
) -> Result<LogWorkers, ServerError> {
    if storage.disk.note_start() {
        tracing::warn!(
            "the previous server with this data directory was killed or failed, without a graceful shutdown"
        );
    }
    let mut log = LogWorkers::new(LogSetup {
        disk: storage.disk.clone(),
        config: settings.log,
        identity: storage.identity,
        listener: settings.log_listener,
        event_queue: event_queue.clone(),
    });
    if let Some(opened) = storage.log.take() {
        log.start(opened)?;
    }
    Ok(log)
}

/// Spawns the tasks that accept native connections and tend the logins.
fn spawn_tasks(
    parts: &Parts,
    (listeners, files): (Vec<StdListener>, FileBudget),
    node: NodeHandle,
    (client_threads, last_answers): (Handle, Stop),
) -> Result<(), ServerError> {
    let register = |listener: StdListener| {
        let _inside = client_threads.enter();
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    };
    let listeners = listeners.into_iter().map(register).collect::<Result<_, _>>();
    let listeners = listeners.map_err(ServerError::Threads)?;
    let (context, (peers, arrivals)) = (parts.context.clone(), mpsc::unbounded_channel());
    let of_peers = PeerContext {
        context: context.clone(),
        local_events: parts.local_events.clone(),
        peers: parts.peers.clone(),
    };
    spawn_local(native::serve_peers(arrivals, Rc::new(of_peers)));
    let shared = ListenerContext {
        context: context.clone(),
        node: node.clone(),
        memory: parts.memory.clone(),
        peers,
    };
    client_threads.spawn(native::accept(listeners, files, last_answers, Arc::new(shared)));
    spawn_local(crate::transport::survey_login_expiry(context.clone()));
    spawn_local(async move {
        let node = node.with_timeout(context.bounds.request_timeout);
        crate::access::renew_login_key(context.users.clone(), node).await;
    });
    Ok(())
}

/// Starts the threads that measure the free disk space, and reload certificates and permissions.
fn start_periodic_work(
    disk: &RealDisk,
    reserve_bytes: u64,
    parts: &Parts,
) -> Result<Vec<Periodic>, ServerError> {
    let Parts {
        context,
        event_queue,
        store,
        ..
    } = parts;
    let measure = measure_space(
        disk.clone(),
        reserve_bytes,
        store.current.clone(),
        event_queue.clone(),
    );
    let mut threads = vec![Periodic::paced("free space", event_queue, measure)?];
    if let Some(tend) = context.ports.tender() {
        threads.push(Periodic::start("tls files", LOOK_INTERVAL, event_queue, tend)?);
    }
    if let Some(file) = context.access.clone() {
        let tend = move || file.tend();
        threads.push(Periodic::start("access file", LOOK_INTERVAL, event_queue, tend)?);
    }
    Ok(threads)
}

/// Starts the node again when the files that have failed pass their checks.
fn test_again(recheck: Recheck<RealDirectory>, leaving: Leaving) -> impl FnMut() + Send + 'static {
    let mut due = Instant::now() + RECHECK_INTERVAL;
    move || {
        let began = Instant::now();
        if began < due || leaving.reason().is_some() {
            return;
        }
        if recheck.passes() {
            tracing::warn!("the files of this node pass their checks again, so it resumes with them");
            leaving.begin(Restart::Recheck);
        }
        due = Instant::now() + began.elapsed() * RECHECK_PAUSES;
    }
}

/// Reports the free disk space to the node, and stops it if its directory is no longer in place. The function returns
/// the pause until its next call.
fn measure_space(
    disk: RealDisk,
    reserve_bytes: u64,
    base: CurrentBase,
    event_queue: EventQueue,
) -> impl FnMut() -> Duration + Send + 'static {
    let mut is_reported = false;
    move || match disk
        .check_place()
        .map(|()| measure(&disk, || base.bytes_for_merges()))
    {
        Err(error) => {
            event_queue.send(LoopEvent::DirectoryLost(error));
            MEASURE_RETRY
        }
        Ok(Ok(measurement)) => {
            is_reported = false;
            event_queue.input(Input::FreeSpace(measurement));
            measurement.lasts(reserve_bytes)
        }
        Ok(Err(error)) => {
            if !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(%error, "failed to measure the free disk space");
            }
            event_queue.warn(WarningKind::DiskSpace, format!(
                "the free disk space could not be measured ({error}), so puts may fill the disk: check the file system"
            ));
            MEASURE_RETRY
        }
    }
}
