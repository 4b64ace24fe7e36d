//! Runs a server: starts its threads and stops them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use raftkv_node::startup::{Left, Purpose};
use raftkv_protocol::{Address, NodeId, Urls};
use raftkv_replica::DataLoss;
use tokio::sync::oneshot;

use super::fence::StoredFence;
use super::listeners::{self, FirstAddresses, Listeners};
use super::node_thread::{self, NodeSetup};
use super::signals::{self, StopSignals};
use super::storage::{self, Occasion, Storage};
use super::{ServerSettings, damage, exposure, systemd};
use crate::access::{AccessFile, Periods, Users};
use crate::config::endpoints::{check_join, tcp_url};
use crate::config::{Bounds, HostPort, NetworkSettings, RequestSettings};
use crate::error::ServerError;
use crate::http::{AllowedHosts, HttpPort, HttpServer, HttpSettings, HttpSocket, Served, UndoPlans};
use crate::logging::{check_system_clock, flush_logging};
use crate::queues::{EventQueue, LoopEvent};
use crate::runtime::{Leaving, MemoryBudget, NodeHandle, Stop, reply_batch};
use crate::transport::{Exposure, FileBudget, Identity, NodeContext, PortTls, RESERVED, open_files};
use crate::workers::wait_for_space;

/// A running server. If it is dropped, it stops in the background.
#[derive(Debug)]
pub(crate) struct ServerHandle {
    pub(crate) addresses: FirstAddresses,
    event_queue: EventQueue,
    threads: Option<Threads>,
    ended: Option<oneshot::Receiver<()>>,
    identity: NodeId,
    /// The damage beside which the node waits.
    cause: Option<String>,
    leaving: Leaving,
    /// The removal of the node, if that ends the process.
    removal: Option<Stop>,
    fence: StoredFence,
}

#[derive(Debug)]
struct Threads {
    node: JoinHandle<Result<(), ServerError>>,
    http: HttpServer,
}

impl ServerHandle {
    /// Binds the ports and starts a server. On return connections are accepted, but the cluster may not be bootstrapped
    /// yet. `left` is the end of the previous server of this process.
    ///
    /// # Errors
    /// When a port is taken, or the data directory is locked, damaged or belongs to another node.
    pub(crate) fn start(
        mut settings: ServerSettings,
        left: Option<Left>,
    ) -> Result<ServerHandle, ServerError> {
        check_system_clock().map_err(ServerError::Threads)?;
        let network = &settings.network;
        settings.replica.raft.validate()?;
        let access = open_access_file(network)?;
        let event_queue = EventQueue::default();
        let (node_handle, calls) = NodeHandle::new(event_queue.clone());
        let state = calls.state.clone();
        state
            .ends_when_removed
            .store(settings.ends_when_removed, Ordering::Release);
        prepare_logins(&settings, &state.users);
        let mut tls = PortTls::new(network, access.as_ref(), &state.users)?;
        tls.exposure = exposure::checked(&settings, &tls)?;
        if tls.exposure.needs_users() {
            state.users.require();
        }
        let listeners = Listeners::bind(&network.endpoints, &tls)?;
        let addresses = listeners.first;
        // Logged before the data is read, which may take long: if that fails, this line must be in the log.
        listeners::announce(&settings, &listeners, &tls);
        let mut storage = storage::open_for(&settings.storage, occasion(&settings, left))?;
        let identity = identity(&settings, &storage, addresses, &tls);
        if let Some(loss) = &mut storage.found.loss {
            loss.members.extend_from_slice(&network.contacts);
            loss.members.sort();
            loss.members.dedup();
        }
        let loss = storage.found.loss.clone();
        let fence = StoredFence::new(&settings.storage.data_dir, state.fence.clone(), &storage.found);
        if storage.log.is_none() && loss.is_none() {
            check_join(&network.endpoints.join, &identity.address)?;
        }
        prepare_tls(network, &tls, &identity, loss.as_ref());
        let urls = urls(network, &identity, &tls);
        settings.introduce(&identity, urls);
        let files = file_budget(&settings.requests.bounds, &listeners);
        limit_connections(&mut settings.requests, &files);
        let bounds = &settings.requests.bounds;
        let ports = http_ports(bounds, &files, listeners.http, listeners.probes);
        let (memory, (answers, batches)) = (MemoryBudget::default(), reply_batch());
        let http_settings = HttpSettings {
            memory: memory.clone(),
            requests: settings.requests.clone(),
            undo_plans: UndoPlans::new(settings.storage.data_dir.clone(), settings.storage.reserve_bytes),
            tls: tls.clone(),
            hosts: Arc::new(AllowedHosts::new(
                &settings.requests.proxies.allowed_hosts,
                &settings.network,
                &tls.exposure,
            )),
            access: access.clone(),
        };
        let http_server = HttpServer::start(ports, http_settings, node_handle.clone(), batches);
        let http_server = http_server.map_err(ServerError::Threads)?;
        let (own_identity, ends_when_removed) = (identity.identity, settings.ends_when_removed);
        let (end, ended) = oneshot::channel();
        let setup = NodeSetup {
            context: NodeContext::new(identity, &settings.requests, tls, access, state.users.clone()),
            settings,
            storage,
            listeners: listeners.native,
            files,
            memory,
            client_threads: http_server.threads(),
            node_handle,
            calls,
            answers,
            event_queue: event_queue.clone(),
        };
        Ok(ServerHandle {
            addresses,
            event_queue,
            threads: Some(Threads {
                node: node_thread::spawn(setup, end)?,
                http: http_server,
            }),
            ended: Some(ended),
            identity: own_identity,
            cause: loss.map(|loss| loss.cause),
            leaving: state.leaving.clone(),
            removal: ends_when_removed.then(|| state.removal.clone()),
            fence,
        })
    }

    /// Stops gracefully: sends HTTP clients elsewhere, refuses new requests, answers pending ones (for a limited
    /// time), and makes the log durable. Returns when all threads have ended and the data directory is free.
    ///
    /// # Errors
    /// When the server had failed, or fails while it stops.
    pub(crate) fn stop(mut self) -> Result<(), ServerError> {
        if let Some(Threads { http, .. }) = &self.threads {
            self.event_queue.send(LoopEvent::Draining);
            http.drain();
        }
        self.event_queue.send(LoopEvent::Stop);
        self.join()
    }

    /// Waits until the server ends on its own, which only happens after a failure.
    ///
    /// # Errors
    /// The failure.
    fn wait(mut self) -> Result<(), ServerError> {
        self.join()
    }

    fn join(&mut self) -> Result<(), ServerError> {
        let Some(threads) = self.threads.take() else {
            return Ok(());
        };
        let outcome = threads.node.join().unwrap_or(Err(ServerError::NodeThread));
        threads.http.stop();
        outcome
    }
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.event_queue.send(LoopEvent::Stop);
    }
}

/// Checks the certificates, permissions and addresses as a start does, without using ports or opening the data directory.
pub(crate) fn check_settings(settings: &ServerSettings) -> Result<Exposure, ServerError> {
    let tls = PortTls::new(&settings.network, None, &Arc::default())?;
    open_access_file(&settings.network)?;
    Ok(exposure::checked(settings, &tls)?)
}

fn open_access_file(network: &NetworkSettings) -> Result<Option<Arc<AccessFile>>, ServerError> {
    let file = network.access_file.as_deref().map(AccessFile::open);
    Ok(file.transpose()?.map(Arc::new))
}

/// Runs a server until it fails or a signal stops it gracefully.
///
/// # Errors
/// When it can not start, and when it fails.
pub(crate) fn run(settings: &ServerSettings) -> Result<(), ServerError> {
    supervise(settings).map_err(|error| damage::with_file(&settings.storage.data_dir, error))
}

/// Starts a server that is started again when it leaves. `left` is the end of the previous one.
fn start(settings: &ServerSettings, left: Option<Left>) -> Result<ServerHandle, ServerError> {
    wait_for_space(&settings.storage.data_dir);
    ServerHandle::start(settings.clone(), left)
}

fn occasion(settings: &ServerSettings, left: Option<Left>) -> Occasion {
    let (name, network) = (&settings.storage.name, &settings.network);
    Occasion {
        purpose: match settings.storage.may_repair {
            true => Purpose::RepairOrRejoin,
            false => Purpose::Use,
        },
        has_contacts: !network.endpoints.join.is_empty()
            || !network.contacts.is_empty()
            || network.peers.iter().any(|(peer, _)| peer != name),
        left,
    }
}

fn supervise(settings: &ServerSettings) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ServerError::Threads)?;
    open_files::raise_limit();
    let mut server = start(settings, None)?;
    // Installed after the start: a signal during a long start ends the process at once, which loses nothing.
    let mut signals = runtime.block_on(async { StopSignals::handle() });
    let mut stop = std::pin::pin!(signals::input_ended(settings.stop_with_input));
    loop {
        let reports = runtime.spawn(systemd::report(server.event_queue.clone()));
        let end = runtime.block_on(wait_for_end(&mut server, &mut signals, &mut stop));
        reports.abort();
        match end {
            End::Failed => return server.wait(),
            End::Requested => break,
            End::Left => {
                let (identity, cause, leaving) =
                    (server.identity, server.cause.take(), server.leaving.clone());
                server.stop()?;
                // An admission may have arrived during the stop.
                let left = leaving.reason().map(|reason| Left {
                    reason,
                    identity,
                    cause,
                });
                server = start(settings, left)?;
            }
        }
    }
    systemd::report_stop();
    // From now on another signal ends the process at once.
    let stop_at_once = move || {
        let signal = runtime.block_on(signals.requested());
        tracing::warn!(signal, "second signal: stopping immediately");
        flush_logging();
        std::process::exit(1);
    };
    // Without this thread only the immediate stop is missing.
    let _ = std::thread::Builder::new()
        .name("signals".into())
        .spawn(stop_at_once);
    server.stop()?;
    tracing::info!("stopped");
    Ok(())
}

/// Reason why a server stops.
enum End {
    Failed,
    Requested,
    Left,
}

async fn wait_for_end(
    server: &mut ServerHandle,
    signals: &mut StopSignals,
    stop: impl Future<Output = ()>,
) -> End {
    let ended = server.ended.take();
    let ended = async {
        match ended {
            Some(ended) => drop(ended.await),
            None => std::future::pending().await,
        }
    };
    let begun = async |stop: &Option<Stop>| match stop {
        Some(stop) => stop.guard().begun().await,
        None => std::future::pending().await,
    };
    tokio::select! {
        biased;
        () = ended => End::Failed,
        signal = signals.requested() => {
            tracing::info!(signal, "received a signal to stop");
            End::Requested
        }
        () = stop => End::Requested,
        () = server.leaving.begun() => End::Left,
        () = server.fence.lifted() => {
            tracing::info!("the fence of this node was lifted, so it opens its data directory again");
            End::Left
        }
        () = begun(&server.removal) => {
            tracing::warn!("the member has been permanently removed from the cluster, so the process ends");
            End::Requested
        }
    }
}

fn prepare_logins(settings: &ServerSettings, users: &Users) {
    users.passwords.rescue_from(&settings.storage.data_dir);
    users.passwords.set_cost(settings.password_cost);
    users.login_expiry.set(Periods {
        lifetime: settings.logins.login_lifetime_seconds,
        idle: settings.logins.login_idle_seconds,
    });
}

/// The identity and the addresses that the node announces.
fn identity(
    settings: &ServerSettings,
    storage: &Storage,
    FirstAddresses { native, http, .. }: FirstAddresses,
    tls: &PortTls,
) -> Identity {
    let (name, network) = (&settings.storage.name, &settings.network);
    let members = storage
        .membership
        .iter()
        .flat_map(|membership| membership.everyone());
    let former = storage
        .members_before_loss
        .iter()
        .filter(|member| member.name == *name);
    let kept = members
        .filter(|member| member.identity == storage.identity)
        .chain(former)
        .find(|member| keeps(network, &member.address, tls));
    let own = || advertised(network.advertise.as_ref(), network.listen(), native);
    Identity {
        name: name.clone(),
        identity: storage.identity,
        address: kept.map_or_else(own, |member| member.address.clone()),
        http: advertised_http(network, native, http),
        cluster: storage.membership.as_ref().map(|membership| membership.cluster),
    }
}

/// Checks the names in the certificates, and makes further nodes known.
fn prepare_tls(network: &NetworkSettings, tls: &PortTls, identity: &Identity, loss: Option<&DataLoss>) {
    if let Some(tls) = &tls.nodes {
        tls.warn_of_names([&identity.address]);
        let joined = network.endpoints.join.iter().skip(1).map(Address::from);
        let former = loss.into_iter().flat_map(|loss| loss.members.clone());
        tls.known().add_join_addresses(joined.chain(former));
    }
    if let Some(tls) = &tls.clients {
        tls.warn_of_names(&identity.http);
    }
}

/// Returns whether a member announces its stored address. To etcd, a host name and its address are the same.
fn keeps(network: &NetworkSettings, stored: &Address, tls: &PortTls) -> bool {
    let is_same = |own: &HostPort| {
        stored
            .0
            .parse()
            .is_ok_and(|stored| own.resolves_like(&stored).unwrap_or(false))
    };
    network.keeps_address
        || (network.trust.etcd.is_some()
            && tls.nodes.as_ref().is_none_or(|tls| tls.suits(stored))
            && network.advertise.as_ref().is_some_and(is_same))
}

/// The URLs that the member list can not derive from the addresses of this node.
fn urls(network: &NetworkSettings, identity: &Identity, tls: &PortTls) -> Urls {
    let (has_peer_tls, has_client_tls) = (tls.nodes.is_some(), tls.clients.is_some());
    let peer = match network.peer_urls.len() {
        0 | 1 if has_peer_tls == has_client_tls => Vec::new(),
        0 => vec![tcp_url(has_peer_tls, &identity.address)],
        _ => network.peer_urls.clone(),
    };
    let client = network
        .endpoints
        .client_urls(identity.http.as_ref(), has_client_tls);
    Urls::new(peer, client)
}

/// Address to announce to others: the one set by the operator, otherwise the bound one (which contains the
/// actual port if the configured one is 0).
fn advertised(said: Option<&HostPort>, asked: &HostPort, bound: SocketAddr) -> Address {
    let by_name = HostPort {
        host: asked.host.clone(),
        port: bound.port(),
    };
    Address::from(said.unwrap_or(&by_name))
}

/// Budget for clients' connections. Each port has additional slots for other nodes, probes and short
/// refusals.
fn file_budget(bounds: &Bounds, listeners: &Listeners) -> FileBudget {
    let of_http = listeners.http.first().map_or(0, |_| RESERVED);
    let of_probes = listeners
        .probes
        .first()
        .map_or(0, |_| bounds.max_probe_connections + RESERVED);
    FileBudget::of_process(RESERVED + of_http + of_probes)
}

/// Limits the connections of both ports by the flag and the open files.
fn limit_connections(requests: &mut RequestSettings, files: &FileBudget) {
    let (flag, bounds) = (requests.flags.capacity.max_connections, &mut requests.bounds);
    if let Some(wanted) = flag.filter(|wanted| files.share(*wanted) < *wanted) {
        tracing::warn!(
            "--max-connections is {wanted}, but the limit of open files allows only {}; raise that limit to \
             {} (ulimit -Hn, LimitNOFILE)",
            files.share(wanted),
            open_files::needed_for(wanted),
        );
    }
    bounds.max_connections = files.share(flag.unwrap_or(bounds.max_connections));
    bounds.max_http_connections = files.share(flag.unwrap_or(bounds.max_http_connections));
}

fn http_ports(
    bounds: &Bounds,
    files: &FileBudget,
    http: Vec<HttpSocket>,
    probes: Vec<HttpSocket>,
) -> Vec<HttpPort> {
    let http = (!http.is_empty()).then(|| HttpPort {
        sockets: http,
        served: Served::All,
        max_connections: bounds.max_http_connections,
        files: files.clone(),
    });
    let probes = (!probes.is_empty()).then(|| HttpPort {
        sockets: probes,
        served: Served::Probes,
        max_connections: bounds.max_probe_connections,
        files: FileBudget::new(bounds.max_probe_connections),
    });
    http.into_iter().chain(probes).collect()
}

fn advertised_http(
    network: &NetworkSettings,
    native: SocketAddr,
    bound: Option<SocketAddr>,
) -> Option<Address> {
    let (asked, bound) = (network.http()?, bound?);
    if network.advertise_http().is_none() && asked.is_unspecified() {
        // "Every interface" is not an address for clients, but the host at which peers reach this node is.
        let native = network.advertise.clone().unwrap_or_else(|| native.into());
        return Some(Address::from(&HostPort {
            host: native.host,
            port: bound.port(),
        }));
    }
    Some(advertised(network.advertise_http(), asked, bound))
}

#[cfg(test)]
mod tests;
