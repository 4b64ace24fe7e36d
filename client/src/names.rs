//! The host names of endpoints. All clients of the process share their lookups.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use raftkv_protocol::Address;
pub(crate) use raftkv_tls::names::{FRESH_TIMEOUT, late};
use raftkv_tls::names::{NameCache, WhenRemoved};
use raftkv_tls::{Addresses, RESOLUTION_TIMEOUT};
use tokio::time::{Instant, timeout_at};

use crate::url::host_and_port;

/// [`FRESH_TIMEOUT`] for a new client. It has no lease to lose, and the older answer, which another client got, can be of
/// any age.
pub(crate) const FIRST_FRESH_TIMEOUT: Duration = Duration::from_secs(1);

static NAMES: LazyLock<NameCache> = LazyLock::new(|| NameCache::new(WhenRemoved::Forget));

/// The addresses of an endpoint, in the order in which to try them. An older answer is used after `fresh_timeout`.
pub(crate) async fn resolve(address: &Address, fresh_timeout: Duration) -> io::Result<Addresses> {
    NAMES
        .resolve(&host_and_port(address), RESOLUTION_TIMEOUT, fresh_timeout)
        .await
}

/// The `host:port` of an endpoint, and the addresses that are known for it.
pub(crate) fn spellings(address: &Address) -> Vec<String> {
    let name = host_and_port(address);
    let known = NAMES.known(&name);
    std::iter::once(name)
        .chain(known.iter().map(ToString::to_string))
        .collect()
}

/// The wait of a new client for the first address of one of its endpoints. A silent name server takes the whole
/// default time-out, so that time-out begins after this wait.
#[derive(Debug)]
pub(crate) struct FirstLookup {
    hosts: Vec<String>,
    limit: OnceLock<Instant>,
    is_over: AtomicBool,
}

impl FirstLookup {
    pub(crate) fn new(endpoints: &[Address]) -> FirstLookup {
        let hosts = Vec::from_iter(endpoints.iter().map(host_and_port));
        FirstLookup {
            is_over: AtomicBool::new(hosts.iter().any(|host| host.parse::<SocketAddr>().is_ok())),
            hosts,
            limit: OnceLock::new(),
        }
    }

    /// Returns whether the client still has to wait. The first call begins the lookups of all endpoints.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed) && self.is_still_pending()
    }

    fn is_still_pending(&self) -> bool {
        let is_over = self.begin() <= Instant::now() || NAMES.is_settled(&self.hosts);
        !(self.is_over.fetch_or(is_over, Ordering::Relaxed) || is_over)
    }

    /// Waits until an endpoint has an address, or all lookups have failed.
    pub(crate) async fn wait(&self) {
        let _late = timeout_at(self.begin(), NAMES.settled(&self.hosts)).await;
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// Returns the time limit of the wait.
    fn begin(&self) -> Instant {
        *self.limit.get_or_init(|| {
            self.hosts.iter().for_each(|host| NAMES.begin_lookup(host));
            Instant::now() + RESOLUTION_TIMEOUT
        })
    }
}
