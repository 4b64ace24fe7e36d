//! The HTTP server: accepts connections, and enforces their limits and time-outs.
//!
//! It stops in two steps. The *drain* closes the port of the API and sends its clients elsewhere, while the node
//! still serves their calls. The *end* follows that of the node, and sends the last answers.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;
use raftkv_replica::Handshake;
use raftkv_store::client::Client;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::activity::Activity;
use super::api::Api;
use super::calls::Served;
use super::cluster::LatestSurvey;
use super::connection::{Connection, MAX_LEAVING};
use super::counts::Counts;
use super::executor::Executor;
use super::host::AllowedHosts;
use super::key_total::KeyTotal;
use super::liveness::Checked;
use super::services::Services;
use super::sockets::{Accepted, HttpSocket, Sockets};
use super::threads;
use super::tls::{HTTP1_FIRST, PROTOCOLS, Transport};
use crate::access::AccessFile;
use crate::config::{EtcdPorts, Proxies, RequestSettings};
use crate::permits::Permits;
use crate::queues::Turns;
use crate::runtime::{MemoryBudget, NodeHandle, ReplyBatches, STREAM_WINDOW_BYTES, Stop, WAITING_BYTES};
use crate::transport::{ConnectionLimit, FileBudget, Place, PortTls, Tls, Trust, credentials, socket};

/// Concurrent requests on one HTTP/2 connection. A gRPC client that reaches the limit waits without an error,
/// and some use a stream for each watch.
const MAX_STREAMS: u32 = 10_000;

/// Unread bytes of one connection. Waiting requests must not use them up, or the requests that they wait for could
/// not finish. `h2` also derives its limit of unread frames from this size.
const CONNECTION_WINDOW_BYTES: u32 = 2 * WAITING_BYTES;

/// Interval of the search for connections that have been idle too long.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Time for clients to finish their calls and to close their connections before the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for requests that are under way when the server stops; the node itself has stopped answering by then.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of the HTTP API.
#[derive(Clone, Debug)]
pub(crate) struct HttpSettings {
    pub(crate) memory: MemoryBudget,
    pub(crate) requests: RequestSettings,
    pub(crate) undo_plans: Arc<super::UndoPlans>,
    pub(crate) tls: PortTls,
    pub(crate) hosts: Arc<AllowedHosts>,
    /// `None`: every client may do everything.
    pub(crate) access: Option<Arc<AccessFile>>,
}

/// A port that is served.
#[derive(Debug)]
pub(crate) struct HttpPort {
    /// Its addresses, which share the limit of connections.
    pub(crate) sockets: Vec<HttpSocket>,
    pub(crate) served: Served,
    pub(crate) max_connections: usize,
    /// Budget of open files for its connections.
    pub(crate) files: FileBudget,
}

/// The running HTTP threads.
#[derive(Debug)]
pub(crate) struct HttpServer {
    steps: Steps,
    /// Closed when the drain is complete.
    drained: Mutex<mpsc::Receiver<()>>,
    thread: JoinHandle<()>,
    runtime: Handle,
}

/// The steps of the stop. Dropping them stops the server.
#[derive(Debug, Default)]
struct Steps {
    drain: Stop,
    end: Stop,
}

impl Drop for Steps {
    fn drop(&mut self) {
        self.drain.begin();
        self.end.begin();
    }
}

impl HttpServer {
    /// Serves on `ports` until stopped.
    ///
    /// # Errors
    /// If the system cannot create the thread or its poller.
    pub(crate) fn start(
        ports: Vec<HttpPort>,
        settings: HttpSettings,
        node_handle: NodeHandle,
        answers: ReplyBatches,
    ) -> io::Result<HttpServer> {
        let (flags, bounds) = (settings.requests.flags, settings.requests.bounds);
        let runtime = threads::runtime(flags.capacity.threads())?;
        let steps = Steps::default();
        let (drain, end) = (steps.drain.clone(), steps.end.clone());
        let of_api = ports.iter().filter(|port| port.served == Served::All);
        let connections: usize = of_api.map(|port| port.max_connections).sum();
        let etcd_metrics = settings.requests.etcd_metrics;
        let api = Arc::new(Api {
            memory: settings.memory.clone(),
            etcd_metrics,
            key_total: etcd_metrics.map(|_| KeyTotal::new(node_handle.clone(), bounds.request_timeout)),
            counts: Counts::new(node_handle.state().refusals.clone()),
            node_handle,
            limits: settings.requests.limits,
            flags,
            request_timeout: bounds.request_timeout,
            etcd_timeout: settings.requests.etcd_timeout.unwrap_or(bounds.request_timeout),
            body_timeout: bounds.http_body_timeout,
            undo_plans: settings.undo_plans,
            survey: Arc::new(LatestSurvey::new(bounds.survey_timeout())),
            tls: settings.tls,
            access: settings.access.clone(),
            // A quarter of the connections is reserved for requests that end.
            watches: Permits::new(connections - connections / 4),
            grants: None,
        });
        runtime.spawn(answers.pass_on());
        runtime.spawn(api.node_handle.clone().wake_the_node());
        for port in ports {
            let _inside = runtime.enter();
            let sockets = Sockets::new(port.sockets)?;
            // Health checks and metrics are served to the end.
            let stop = if port.served == Served::All { &drain } else { &end };
            let entrance = Entrance::new(
                &api,
                port.served,
                (port.max_connections, port.files),
                stop,
                &settings.memory,
                settings.requests.proxies.clone(),
            );
            runtime.spawn(serve(
                sockets,
                entrance,
                (
                    api.tls.clients.clone(),
                    (port.served == Served::All).then(|| api.tls.etcd.clone()),
                ),
                (port.served == Served::All).then(|| settings.hosts.clone()),
                settings.access.clone(),
                (stop.clone(), end.clone()),
            ));
        }
        let (draining, drained) = mpsc::channel();
        runtime.spawn(async move {
            drain.finished(DRAIN_TIMEOUT).await;
            drop(draining);
        });
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new()
            .name(threads::NAME.into())
            .spawn(move || runtime.block_on(end.finished(STOP_TIMEOUT)))?;
        Ok(HttpServer {
            steps,
            drained: Mutex::new(drained),
            thread,
            runtime: handle,
        })
    }

    /// The threads, for the tasks of other protocols, and the step of the stop that waits for those.
    pub(crate) fn threads(&self) -> (Handle, Stop) {
        (self.runtime.clone(), self.steps.end.clone())
    }

    /// Sends the clients of the API to other nodes, and returns when they have left. A gRPC client leaves only
    /// after GOAWAY and repeats no refused write, so the node has to serve until then.
    pub(crate) fn drain(&self) {
        self.steps.drain.begin();
        let _ = self.drained.lock().map(|drained| drained.recv());
    }

    /// Refuses new connections, waits for requests under way, and returns when the threads have ended.
    pub(crate) fn stop(self) {
        drop(self.steps);
        if self.thread.join().is_err() {
            tracing::error!("the HTTP thread had panicked");
        }
    }
}

/// The limit of a port, and what it serves its connections with.
#[derive(Debug)]
struct Entrance {
    limit: ConnectionLimit,
    http: auto::Builder<Executor>,
    /// For connections that end after one answer, which only HTTP/1 provides.
    single_answer: auto::Builder<Executor>,
    services: Services,
    proxies: Arc<Proxies>,
    counts: Counts,
    longest_silence: Option<Duration>,
}

impl Entrance {
    fn new(
        api: &Arc<Api>,
        served: Served,
        (max_connections, files): (usize, FileBudget),
        stop: &Stop,
        memory: &MemoryBudget,
        proxies: Arc<Proxies>,
    ) -> Entrance {
        let mut http = auto::Builder::new(Executor);
        // hyper's own time-out begins when the previous answer is sent, and would close idle connections.
        // [`Activity`] has both time-outs.
        http.http1().header_read_timeout(None);
        // A client that shuts down its sending side after the request, as `nc -N` does, still gets its
        // answer.
        http.http1().half_close(true);
        // Some clients of etcd know `Content-Length` and `Transfer-Encoding` only in this spelling.
        http.http1().title_case_headers(true);
        http.http2()
            .max_concurrent_streams(MAX_STREAMS)
            // A client may cancel all its calls at once.
            .max_pending_accept_reset_streams(MAX_STREAMS as usize)
            // The path of a request may contain a long key in percent encoding.
            .max_header_list_size(64 << 10)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        // TCP keepalive passes no proxy, and finds no process that hangs.
        if let Some((interval, timeout)) = api.flags.pings() {
            http.http2()
                .timer(TokioTimer::new())
                .keep_alive_interval(interval)
                .keep_alive_timeout(timeout);
        }
        let mut single_answer = http.clone();
        single_answer.http1().keep_alive(false);
        let name = if served == Served::All { "http" } else { "probes" };
        Entrance {
            limit: ConnectionLimit::new(name, max_connections, files),
            http,
            single_answer: single_answer.http1_only(),
            services: Services::new(api, served, stop, memory),
            proxies,
            counts: api.counts.clone(),
            longest_silence: api.flags.pings().map(|(interval, timeout)| interval + timeout),
        }
    }

    /// Selects how a new connection is served. If its address is all that will be known about its client, a
    /// refusal comes before HTTP/2 begins, so that a gRPC client uses its other endpoints.
    fn admit(
        &self,
        place: &Place,
        from: Option<IpAddr>,
        may_be_named: bool,
    ) -> (auto::Builder<Executor>, Services) {
        let proxies = from
            .filter(|from| self.proxies.trusts(*from))
            .map(|_| self.proxies.clone());
        if may_be_named || proxies.is_some() || place.charge(Client::new(None, from).key(), Instant::now()) {
            return (
                self.http.clone(),
                self.services.for_connection(place.clone(), proxies),
            );
        }
        (self.single_answer.clone(), self.services.refusing())
    }
}

async fn serve(
    mut sockets: Sockets,
    entrance: Entrance,
    (tls, plain): (Option<Arc<Tls>>, Option<Arc<EtcdPorts>>),
    hosts: Option<Arc<AllowedHosts>>,
    access: Option<Arc<AccessFile>>,
    (stop, end): (Stop, Stop),
) {
    let (mut listening, leaving) = (stop.guard(), Arc::new(Semaphore::new(MAX_LEAVING)));
    let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
    let mut turns = Turns::default();
    loop {
        let (stream, has_tls) = tokio::select! {
            accepted = sockets.accept() => accepted,
            _ = sweep.tick() => {
                entrance.limit.end_overdue(Instant::now());
                continue;
            }
            () = listening.begun() => break,
        };
        let (now, client) = (Instant::now(), stream.client());
        let (activity, from) = (Arc::new(Activity::new(now)), client.0.map(|from| from.ip()));
        let Some(slot) = entrance.limit.take(from, activity.clone(), now) else {
            entrance.counts.refused();
            continue;
        };
        let (place, replaces) = (slot.place().clone(), slot.replaces);
        let may_be_named = has_tls || access.is_some() || entrance.services.users().is_enabled();
        let (http, services) = entrance.admit(&place, from, may_be_named);
        let connection = Connection {
            http,
            services,
            counts: entrance.counts.clone(),
            activity,
            client,
            stop: stop.clone(),
            serving: stop.guard(),
            leaving: leaving.clone(),
            hosts: hosts.clone(),
            longest_silence: entrance.longest_silence,
        };
        let tls = has_tls.then(|| tls.clone().expect("an address with TLS has a certificate"));
        let (plain, access, open) = (plain.clone(), access.clone(), entrance.counts.connection());
        let task = end.spawn(async move {
            let stream: Box<dyn Transport> = match stream {
                Accepted::Tcp(stream) => Box::new(Checked::new(stream)),
                Accepted::Unix(stream) => Box::new(stream),
            };
            if let Err(error) = run((tls, plain), access.as_ref(), stream, connection).await {
                tracing::debug!(%error, "an HTTP connection ended early");
            }
            drop((slot, open));
        });
        place.served_by(task.abort_handle());
        if replaces {
            tokio::task::yield_now().await;
        }
        turns.count(socket::greeting_time(has_tls)).await;
    }
}

/// Serves a connection until it ends, or the certificate of the client is revoked.
async fn run(
    (tls, plain): (Option<Arc<Tls>>, Option<Arc<EtcdPorts>>),
    access: Option<&Arc<AccessFile>>,
    stream: Box<dyn Transport>,
    mut connection: Connection,
) -> io::Result<()> {
    let tls = match (tls, stream.tcp(), &plain) {
        (Some(_), Some(tcp), Some(ports)) if super::plain::is_chosen(tcp, ports).await => None,
        (tls, ..) => tls,
    };
    let Some(tls) = &tls else {
        let credentials = credentials(
            (access, connection.services.users()),
            None,
            None,
            connection.client.0,
        );
        return connection.run(stream, credentials).await;
    };
    connection.hosts = None;
    let trust = Trust::begin(Some(tls));
    let protocols = match connection.services.gate() {
        _ if !connection.http.is_http2_available() => &[],
        Some(gate) if gate.handshake() != Handshake::Answer => HTTP1_FIRST,
        _ => PROTOCOLS,
    };
    let stream = super::tls::accept(stream, connection.client.0, tls, protocols).await?;
    let presented = stream.get_ref().1.peer_certificates().map(Vec::from);
    let credentials = credentials(
        (access, connection.services.users()),
        Some(tls),
        presented.as_deref(),
        connection.client.0,
    );
    tokio::select! {
        ended = connection.run(Box::new(stream), credentials) => ended,
        error = trust.lost(presented) => Err(error),
    }
}
