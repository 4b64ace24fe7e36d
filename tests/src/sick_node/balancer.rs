//! A TCP balancer that works like a service of Kubernetes: it leads new connections to a ready node, and ends none.

use std::net::{Ipv4Addr, TcpListener as StdListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use raftkv_harness::HttpClient;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Time after which a probe has failed. It is the default of Kubernetes.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Backend {
    port: u16,
    /// The time since which it gets no new connections; `None`: it is ready.
    dropped: Mutex<Option<Instant>>,
}

impl Backend {
    fn dropped(&self) -> MutexGuard<'_, Option<Instant>> {
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running balancer. It ends when it is dropped.
#[derive(Debug)]
pub(super) struct Balancer {
    port: u16,
    backends: Arc<[Arc<Backend>]>,
    _runtime: Runtime,
}

impl Balancer {
    /// Starts a balancer for these HTTP ports of ready nodes. It prefers the earlier ones.
    pub(super) fn start(ports: &[u16]) -> Balancer {
        let backend = |&port| {
            let dropped = Mutex::new(None);
            let backend = Arc::new(Backend { port, dropped });
            let probed = Arc::downgrade(&backend);
            thread::spawn(move || probe(&probed, port));
            backend
        };
        Balancer::serve(ports.iter().map(backend).collect())
    }

    /// Starts a balancer for one port, which it does not probe. It closes each connection until [`Balancer::open`].
    pub(super) fn closed(port: u16) -> Balancer {
        let dropped = Mutex::new(Some(Instant::now()));
        Balancer::serve(Arc::new([Arc::new(Backend { port, dropped })]))
    }

    pub(super) fn open(&self) {
        for backend in &*self.backends {
            *backend.dropped() = None;
        }
    }

    /// The time since which the first node gets no new connections.
    pub(super) fn first_dropped(&self) -> Option<Instant> {
        *self.backends[0].dropped()
    }

    fn serve(backends: Arc<[Arc<Backend>]>) -> Balancer {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let port = listener.local_addr().expect("it is bound").port();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        runtime.spawn(accept(listener, backends.clone()));
        Balancer {
            port,
            backends,
            _runtime: runtime,
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }
}

fn probe(backend: &Weak<Backend>, port: u16) {
    let node = HttpClient::new(port, PROBE_TIMEOUT);
    while let Some(backend) = backend.upgrade() {
        let is_ready = node.get_path("/readyz").is_ok_and(|reply| reply.status == 200);
        let before = *backend.dropped();
        *backend.dropped() = (!is_ready).then(|| before.unwrap_or_else(Instant::now));
        thread::sleep(PROBE_INTERVAL);
    }
}

async fn accept(listener: StdListener, backends: Arc<[Arc<Backend>]>) {
    let listener = TcpListener::from_std(listener).expect("a socket");
    while let Ok((client, _)) = listener.accept().await {
        let mut ready = backends.iter().filter(|backend| backend.dropped().is_none());
        if let Some(backend) = ready.next() {
            tokio::spawn(carry(client, backend.port));
        }
    }
}

async fn carry(mut client: TcpStream, port: u16) -> std::io::Result<()> {
    let mut node = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}
