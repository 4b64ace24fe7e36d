//! Runs a server: starts its threads and stops them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use raftkv_protocol::{Address, Introduction, NodeId, Urls};
use tokio::sync::oneshot;

use super::listeners::{self, Listeners};
use super::more_listeners::AllListeners;
use super::node_thread::{self, NodeSetup};
use super::rejoin::Rejoin;
use super::signals::{self, StopSignals};
use super::storage::Storage;
use super::superseded::{self, Next};
use super::{damage, systemd};
use crate::access::AccessFile;
use crate::config::endpoints::{Endpoints, tcp_url};
use crate::config::{
    Bounds, Config, Flags, HostPort, Invocation, LimitFlags, NodeTrustFlags, RepairFlags, Settings,
};
use crate::error::ServerError;
use crate::http::{self, HttpPort, HttpServer, HttpSettings, HttpSocket, Served};
use crate::logging::flush_logging;
use crate::native;
use crate::queues::{EventQueue, LoopEvent};
use crate::replica::{DataLoss, HistoryDefaults, MemoryDefaults, NodeConfig};
use crate::runtime::{MemoryBudget, NodeHandle, Stop, reply_batch};
use crate::transport::{FileBudget, Identity, PortTls, open_files};
use crate::workers::LogListener;

/// Starts servers.
#[derive(Debug)]
pub struct Server;

/// A running server. If it is dropped, it stops in the background.
#[derive(Debug)]
pub struct ServerHandle {
    native: SocketAddr,
    http: Option<SocketAddr>,
    probes: Option<SocketAddr>,
    event_queue: EventQueue,
    threads: Option<Threads>,
    ended: Option<oneshot::Receiver<()>>,
    identity: NodeId,
    superseded: Stop,
    /// The removal of the node, if that ends the process.
    removal: Option<Stop>,
    /// A start with the directory of a removed member, if the node then asks to be added again.
    outdated: Option<Stop>,
}

#[derive(Debug)]
struct Threads {
    node: JoinHandle<Result<(), ServerError>>,
    http: Option<HttpServer>,
}

impl Server {
    /// Binds the ports and starts the server. On return connections are accepted, but the cluster may not be
    /// bootstrapped yet.
    ///
    /// # Errors
    /// When a port is taken, or the data directory is locked, damaged or belongs to another node.
    pub fn start(config: &Config) -> Result<ServerHandle, ServerError> {
        let listeners = Listeners::bind(config)?;
        Server::start_on(config, listeners)
    }

    /// Like [`Server::start`], with sockets that are already bound. So several servers of one process can
    /// know each other's addresses before the first one starts.
    ///
    /// # Errors
    /// When the data directory is locked, damaged or belongs to another node.
    pub fn start_on(config: &Config, listeners: Listeners) -> Result<ServerHandle, ServerError> {
        Server::start_with(config, &MoreFlags::default(), &Rejoin::default(), listeners)
    }

    fn start_with(
        config: &Config,
        more: &MoreFlags,
        rejoin: &Rejoin,
        listeners: Listeners,
    ) -> Result<ServerHandle, ServerError> {
        config.raft.validate()?;
        let native = listeners.native_address()?;
        let (http, probes) = (listeners.http_address()?, listeners.probes_address()?);
        let access = config
            .access_file()
            .map(AccessFile::open)
            .transpose()?
            .map(Arc::new);
        let event_queue = EventQueue::default();
        let (node_handle, calls) = NodeHandle::new(event_queue.clone());
        let removal = more
            .ends_when_removed
            .then(|| node_handle.state().removal.clone());
        let outdated =
            (removal.is_none() && more.repair.is_on()).then(|| node_handle.state().outdated.clone());
        let superseded = node_handle.state().superseded.clone();
        let users = &node_handle.state().users;
        users.passwords.rescue_from(&config.data_dir);
        users.passwords.set_cost(more.password_cost);
        users.login_expiry.set(crate::access::Periods {
            lifetime: more.limits.logins.login_lifetime_seconds,
            idle: more.limits.logins.login_idle_seconds,
        });
        let mut tls = PortTls::new(config, &more.trust, access.as_ref(), users)?;
        let mut listeners = AllListeners::bind(listeners, &more.endpoints, tls.clients.is_some())?;
        listeners.native.retain(|_| !tls.etcd.has_no_peer_port);
        tls.exposure = listeners::exposure(&listeners, &tls);
        // Logged before the data is read, which may take long: if that fails, this line must be in the log.
        listeners::announce(config, native, http, probes, (&listeners, &tls));
        let storage = rejoin.open(config, more.repair.is_on())?;
        let identity = more.identity(config, (&storage, rejoin), (native, http), &tls);
        let may_be_lost = storage.log.is_none() && more.repair.is_on();
        let loss = may_be_lost.then(|| rejoin.loss(config, &more.contacts)).flatten();
        if storage.log.is_none() && loss.is_none() {
            config.check_join(&identity.address)?;
        }
        more.prepare_tls(&tls, &identity, loss.as_ref());
        let own_identity = identity.identity;
        let (answers, batches) = reply_batch();
        let files = file_budget(&config.bounds, &listeners);
        let bounds = with_connections(config.bounds, more.limits.capacity.max_connections, &files);
        let ports = http_ports(&bounds, &files, listeners.http, listeners.probes);
        let memory = MemoryBudget::default();
        let limits = config.limits.for_values_of(more.limits.max_request_bytes);
        let settings = HttpSettings {
            memory: memory.clone(),
            limits,
            flags: more.limits,
            request_timeout: config.bounds.request_timeout,
            survey_timeout: config.bounds.survey_timeout(),
            body_timeout: config.bounds.http_body_timeout,
            undo_plans: crate::http::UndoPlans::new(config.data_dir.clone(), config.retention.reserve_bytes),
            tls: tls.clone(),
            access: access.clone(),
        };
        let http_server =
            (!ports.is_empty()).then(|| HttpServer::start(ports, settings, node_handle, batches));
        let http_server = http_server.transpose().map_err(ServerError::Threads)?;
        let (end, ended) = oneshot::channel();
        let setup = NodeSetup {
            node: node_config(config, more, &identity),
            urls: more.urls(&identity, &tls),
            history_defaults: more.history_defaults,
            memory_defaults: more.memory_defaults,
            may_repair: more.repair.is_on(),
            loss,
            identity,
            limits,
            limit_flags: more.limits,
            bounds,
            files,
            memory,
            tls,
            access,
            log: config.log,
            log_listener: more.log_listener.clone(),
            storage,
            listeners: listeners.native,
            calls,
            answers,
            event_queue: event_queue.clone(),
        };
        let node = node_thread::spawn(setup, end)?;
        Ok(ServerHandle {
            native,
            http,
            probes,
            event_queue,
            threads: Some(Threads {
                node,
                http: http_server,
            }),
            ended: Some(ended),
            identity: own_identity,
            superseded,
            removal,
            outdated,
        })
    }
}

impl ServerHandle {
    /// Address for peers and native clients.
    #[must_use]
    pub fn native_address(&self) -> SocketAddr {
        self.native
    }

    /// Address of the HTTP API.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http
    }

    /// Address for probes and metrics only.
    #[must_use]
    pub fn probes_address(&self) -> Option<SocketAddr> {
        self.probes
    }

    /// Stops gracefully: sends HTTP clients elsewhere, refuses new requests, answers pending ones (for a limited
    /// time), and makes the log durable. Returns when all threads have ended and the data directory is free.
    ///
    /// # Errors
    /// When the server had failed, or fails while it stops.
    pub fn stop(mut self) -> Result<(), ServerError> {
        if let Some(Threads { http: Some(http), .. }) = &self.threads {
            http.drain();
        }
        self.event_queue.send(LoopEvent::Stop);
        self.join()
    }

    /// Waits until the server ends on its own, which only happens after a failure.
    ///
    /// # Errors
    /// The failure.
    pub fn wait(mut self) -> Result<(), ServerError> {
        self.join()
    }

    fn join(&mut self) -> Result<(), ServerError> {
        let Some(threads) = self.threads.take() else {
            return Ok(());
        };
        let outcome = threads.node.join().unwrap_or(Err(ServerError::NodeThread));
        if let Some(http) = threads.http {
            http.stop();
        }
        outcome
    }
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.event_queue.send(LoopEvent::Stop);
    }
}

/// Reads the certificates and permissions as a start does, without using ports or the data directory.
pub(crate) fn check_files(config: &Config, trust: &NodeTrustFlags) -> Result<(), ServerError> {
    PortTls::new(config, trust, None, &Arc::default())?;
    config.access_file().map(AccessFile::open).transpose()?;
    Ok(())
}

/// Runs a server until it fails or a signal stops it gracefully.
///
/// # Errors
/// When it can not start, and when it fails.
pub fn run(config: &Config) -> Result<(), ServerError> {
    supervise(config, &MoreFlags::default(), std::future::pending())
}

/// Runs a server with the flags of the command line; see [`run`].
///
/// # Errors
/// When it can not start, and when it fails.
pub fn run_flags(flags: &Flags, config: &Config) -> Result<(), ServerError> {
    run_with(flags, config, &MoreFlags::default())
}

/// Like [`run_flags`], with all settings of the program.
///
/// # Errors
/// When it can not start, and when it fails.
pub fn run_invocation(invocation: &Invocation, config: &Config) -> Result<(), ServerError> {
    run_with(&invocation.flags, config, &MoreFlags::of(invocation, config)?)
}

/// The settings that are no part of [`Config`].
#[derive(Debug, Default)]
pub(crate) struct MoreFlags {
    trust: NodeTrustFlags,
    limits: LimitFlags,
    pub(crate) repair: RepairFlags,
    history_defaults: HistoryDefaults,
    memory_defaults: MemoryDefaults,
    pub(crate) endpoints: Endpoints,
    /// Peer URLs for the member list; empty: they follow from the announced address.
    peer_urls: Vec<String>,
    /// A member announces the address that it has in its stored membership.
    keeps_address: bool,
    password_cost: Option<u32>,
    /// The process ends like etcd when the node is removed from its cluster.
    ends_when_removed: bool,
    pub(crate) log_listener: Option<Arc<dyn LogListener>>,
    /// Further addresses at which a damaged node looks for its cluster.
    pub(crate) contacts: Vec<Address>,
}

impl MoreFlags {
    pub(crate) fn of(invocation: &Invocation, config: &Config) -> Result<MoreFlags, ServerError> {
        let etcd = invocation.etcd.as_ref();
        Ok(MoreFlags {
            trust: invocation.node_trust.clone(),
            limits: invocation.limits,
            repair: invocation.repair,
            history_defaults: history_defaults(&invocation.settings),
            memory_defaults: memory_defaults(&invocation.settings),
            endpoints: Endpoints::from_flags(&invocation.flags, &config.name)?,
            peer_urls: etcd.map(|etcd| etcd.peer_urls.clone()).unwrap_or_default(),
            keeps_address: etcd.is_some_and(|etcd| etcd.keeps_address),
            password_cost: etcd.and_then(|etcd| etcd.password_cost),
            ends_when_removed: etcd.is_some(),
            log_listener: None,
            contacts: Vec::new(),
        })
    }

    /// The identity and the addresses that the node announces.
    fn identity(
        &self,
        config: &Config,
        (storage, rejoin): (&Storage, &Rejoin),
        (native, http): (SocketAddr, Option<SocketAddr>),
        tls: &PortTls,
    ) -> Identity {
        let members = storage
            .membership
            .iter()
            .flat_map(|membership| membership.everyone());
        let former = rejoin.members.iter().filter(|member| member.name == config.name);
        let kept = members
            .filter(|member| member.identity == storage.identity)
            .chain(former)
            .find(|member| self.keeps(&member.address, config, tls));
        let own = || advertised(config.advertise.as_ref(), &config.listen, native);
        Identity {
            name: config.name.clone(),
            identity: storage.identity,
            address: kept.map_or_else(own, |member| member.address.clone()),
            http: advertised_http(config, native, http),
            cluster: storage.membership.as_ref().map(|membership| membership.cluster),
        }
    }

    /// Checks the names in the certificates, and makes further nodes known.
    fn prepare_tls(&self, tls: &PortTls, identity: &Identity, loss: Option<&DataLoss>) {
        if let Some(tls) = &tls.nodes {
            tls.warn_of_names([&identity.address]);
            let joined = self.endpoints.join.iter().skip(1).map(Address::from);
            let former = loss.into_iter().flat_map(|loss| loss.members.clone());
            tls.known().add_join_addresses(joined.chain(former));
        }
        if let Some(tls) = &tls.clients {
            tls.warn_of_names(&identity.http);
        }
    }

    /// Returns whether a member announces its stored address. To etcd, a host name and its address are the same.
    fn keeps(&self, stored: &Address, config: &Config, tls: &PortTls) -> bool {
        let is_same = |own: &HostPort| {
            stored
                .0
                .parse()
                .is_ok_and(|stored| own.resolves_like(&stored).unwrap_or(false))
        };
        self.keeps_address
            || (self.trust.etcd.is_some()
                && tls.nodes.as_ref().is_none_or(|tls| tls.suits(stored))
                && config.advertise.as_ref().is_some_and(is_same))
    }

    /// The URLs that the member list can not derive from the addresses of this node.
    fn urls(&self, identity: &Identity, tls: &PortTls) -> Urls {
        let (has_peer_tls, has_client_tls) = (tls.nodes.is_some(), tls.clients.is_some());
        let peer = match self.peer_urls.len() {
            0 | 1 if has_peer_tls == has_client_tls => Vec::new(),
            0 => vec![tcp_url(has_peer_tls, &identity.address)],
            _ => self.peer_urls.clone(),
        };
        Urls::new(
            peer,
            self.endpoints.client_urls(identity.http.as_ref(), has_client_tls),
        )
    }
}

fn history_defaults(settings: &Settings) -> HistoryDefaults {
    let mut defaults = HistoryDefaults::default();
    defaults.age = !settings.is_set("history-seconds");
    defaults.events = !settings.is_set("history-events");
    defaults.bytes = !settings.is_set("history-mib");
    defaults.max_files = open_files::for_history();
    defaults
}

fn memory_defaults(settings: &Settings) -> MemoryDefaults {
    let mut defaults = MemoryDefaults::default();
    defaults.memtables = !settings.is_set("overlay-mib");
    defaults.cache = !settings.is_set("cache-mib");
    defaults
}

pub(crate) fn run_with(flags: &Flags, config: &Config, more: &MoreFlags) -> Result<(), ServerError> {
    let ended = if flags.stop_with_input {
        supervise(config, more, signals::input_ended())
    } else {
        supervise(config, more, std::future::pending())
    };
    ended.map_err(|error| damage::with_file(&config.data_dir, error))
}

/// Starts the server. If damage prevents that and other members may exist, it starts beside the damaged files.
fn start(config: &Config, more: &MoreFlags, rejoin: &mut Rejoin) -> Result<ServerHandle, ServerError> {
    let error = match Server::start_with(config, more, rejoin, Listeners::bind(config)?) {
        Err(error) if more.repair.is_on() && !rejoin.has_damaged_files() => {
            damage::with_file(&config.data_dir, error)
        }
        outcome => return outcome,
    };
    let Some(cause) = error.cause_of_rejoin() else {
        return Err(error);
    };
    if !rejoin.begin(config, cause.clone(), !more.contacts.is_empty()) {
        return Err(error);
    }
    tracing::error!(
        "{cause}. This node asks its cluster for its place under a new identity, and changes no file before a majority \
         has agreed. If no other node has the data, stop it and run `server recover --data-dir DIR --new-cluster \
         --salvage`"
    );
    Server::start_with(config, more, rejoin, Listeners::bind(config)?).map_err(|second| {
        tracing::error!("this node cannot rejoin its cluster: {second}");
        error
    })
}

fn supervise(config: &Config, more: &MoreFlags, stop: impl Future<Output = ()>) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ServerError::Threads)?;
    open_files::raise_limit();
    let mut rejoin = Rejoin::default();
    let mut server = start(config, more, &mut rejoin)?;
    // Installed after the start: a signal during a long start ends the process at once, which loses nothing.
    let mut signals = runtime.block_on(async { StopSignals::handle() });
    let mut stop = std::pin::pin!(stop);
    loop {
        let reports = runtime.spawn(systemd::report(server.event_queue.clone()));
        let end = runtime.block_on(wait_for_end(&mut server, &mut signals, &mut stop));
        reports.abort();
        match end {
            End::Failed => return server.wait(),
            End::Requested => break,
            End::Outdated => {
                server.stop()?;
                let cause = "the data directory belongs to a member that was removed";
                tracing::warn!("{cause}. Its files stay until the cluster admits this node as a new member");
                rejoin.begin(config, cause.to_owned(), true);
                server = start(config, more, &mut rejoin)?;
            }
            End::Superseded => {
                let identity = server.identity;
                server.stop()?;
                if rejoin.has_damaged_files() {
                    rejoin.give_up(config, identity)?;
                } else if superseded::give_up(config)? == Next::Rejoin {
                    let cause =
                        "the data directory was empty, and this node has created a second cluster in it";
                    tracing::warn!("{cause}. That cluster has no keys, so the node rejoins its former one");
                    rejoin.begin(config, cause.to_owned(), true);
                }
                server = start(config, more, &mut rejoin)?;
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
    Outdated,
    Superseded,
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
    let mut superseded = server.superseded.guard();
    tokio::select! {
        () = ended => End::Failed,
        () = begun(&server.removal) => {
            tracing::warn!("the member has been permanently removed from the cluster, so the process ends");
            End::Requested
        }
        signal = signals.requested() => {
            tracing::info!(signal, "received a signal to stop");
            End::Requested
        }
        () = stop => End::Requested,
        () = begun(&server.outdated) => End::Outdated,
        () = superseded.begun() => End::Superseded,
    }
}

fn node_config(config: &Config, more: &MoreFlags, identity: &Identity) -> NodeConfig {
    let mut peers = config.peers.clone();
    peers.push((identity.name.clone(), identity.address.clone()));
    peers.sort();
    let members = config.join.iter().chain(more.endpoints.join.iter().skip(1));
    let members: Vec<_> = members.map(HostPort::to_string).collect();
    NodeConfig {
        introduction: Introduction {
            name: identity.name.clone(),
            identity: identity.identity,
            address: identity.address.clone(),
            http: identity.http.clone(),
            peers,
            heard: Vec::new(),
            formed: None,
        },
        join: config
            .join
            .as_ref()
            .map(|_| Address::from(members.join(",").as_str())),
        raft: config.raft.clone(),
        limits: config.limits,
        // The inbox applies the limit by shares, and needs its reserve.
        max_pending_requests: crate::shares::ceiling(config.bounds.max_pending_requests as u64) as usize,
        page_readers: crate::workers::page_readers(),
        leader_wait: config.bounds.leader_wait,
        store: config.store,
        retention: config.retention,
        scrub: config.scrub,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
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
fn file_budget(bounds: &Bounds, listeners: &AllListeners) -> FileBudget {
    let of_http = listeners.http.first().map_or(0, |_| http::SPARE_CONNECTIONS);
    let of_probes = listeners
        .probes
        .first()
        .map_or(0, |_| bounds.max_probe_connections + http::SPARE_CONNECTIONS);
    FileBudget::of_process(native::RESERVED + of_http + of_probes)
}

/// Limits the connections of both ports by the flag and the open files.
fn with_connections(bounds: Bounds, flag: Option<usize>, files: &FileBudget) -> Bounds {
    if let Some(wanted) = flag.filter(|wanted| files.share(*wanted) < *wanted) {
        tracing::warn!(
            "--max-connections is {wanted}, but the limit of open files allows only {}; raise that limit to \
             {} (ulimit -Hn, LimitNOFILE)",
            files.share(wanted),
            open_files::needed_for(wanted),
        );
    }
    Bounds {
        max_connections: files.share(flag.unwrap_or(bounds.max_connections)),
        max_http_connections: files.share(flag.unwrap_or(bounds.max_http_connections)),
        ..bounds
    }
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

fn advertised_http(config: &Config, native: SocketAddr, bound: Option<SocketAddr>) -> Option<Address> {
    let (asked, bound) = (config.http.as_ref()?, bound?);
    if config.advertise_http.is_none() && asked.is_unspecified() {
        // "Every interface" is not an address for clients, but the host at which peers reach this node is.
        let native = config.advertise.clone().unwrap_or_else(|| native.into());
        return Some(Address::from(&HostPort {
            host: native.host,
            port: bound.port(),
        }));
    }
    Some(advertised(config.advertise_http.as_ref(), asked, bound))
}

#[cfg(test)]
mod tests;
