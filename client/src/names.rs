//! Lookups of host names, shared by all clients of the process.
//!
//! A resolver needs seconds when its first name server is down, and fails while all are. So a lookup outlives the
//! attempt that began it, and if its answer is late or missing, the last good one is used. An answer that the name does
//! not exist ends that. Each lookup has a thread of its own: a runtime would wait for a blocking task when the program ends.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use raftkv_protocol::Address;
use raftkv_tls::{Addresses, RESOLUTION_TIMEOUT};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::url::host_and_port;

/// Time limit for a new answer if an older one is known.
pub(crate) const FRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// The same for a new client. It has no lease to lose, and the older answer, which another client got, can be of any age.
pub(crate) const FIRST_FRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit on the names whose lookups have ended. Beyond it, the least recently used one is forgotten.
const MAX_NAMES: usize = 1024;

type Names = BTreeMap<String, Name>;

static NAMES: LazyLock<watch::Sender<Names>> = LazyLock::new(watch::Sender::default);

#[derive(Default)]
struct Name {
    /// The last answer that had addresses, without their port.
    last_good: Vec<SocketAddr>,
    last_failure: Option<(io::ErrorKind, String)>,
    is_asked: bool,
    last_use: Option<std::time::Instant>,
}

impl Name {
    fn at_port(&self, port: u16) -> impl Iterator<Item = SocketAddr> {
        self.last_good.iter().copied().map(move |mut socket| {
            socket.set_port(port);
            socket
        })
    }
}

/// What an endpoint names.
enum Target {
    Socket(SocketAddr),
    Host(String, u16),
}

impl Target {
    fn of(address: &Address) -> io::Result<Target> {
        let text = host_and_port(address);
        if let Ok(socket) = text.parse() {
            return Ok(Target::Socket(socket));
        }
        let parts = text.rsplit_once(':');
        let host = parts.and_then(|(host, port)| Some(Target::Host(host.to_owned(), port.parse().ok()?)));
        host.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the address is not host:port"))
    }
}

/// The error of a call whose time has passed during a lookup.
pub(crate) fn late() -> io::Error {
    let message = "the lookup of the host name has not been answered; check the name servers";
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// The addresses of an endpoint, in the order in which to try them. An older answer is used after `fresh_timeout`.
pub(crate) async fn resolve(address: &Address, fresh_timeout: Duration) -> io::Result<Addresses> {
    let (host, port) = match Target::of(address)? {
        Target::Socket(socket) => return Ok(Addresses::new(vec![socket]).expect("one address")),
        Target::Host(host, port) => (host, port),
    };
    let is_known = has_addresses(&NAMES.borrow(), &host);
    ask(&host);
    let patience = if is_known {
        fresh_timeout
    } else {
        RESOLUTION_TIMEOUT
    };
    let _late = timeout(patience, until(|names| !is_asked(names, &host))).await;
    let names = NAMES.borrow();
    let name = names.get(&host).ok_or_else(late)?;
    Addresses::new(name.at_port(port).collect()).ok_or_else(|| match &name.last_failure {
        Some((kind, cause)) => {
            io::Error::new(*kind, format!("the lookup of the host name has failed: {cause}"))
        }
        None => late(),
    })
}

/// The `host:port` of an endpoint, and the addresses that are known for it.
pub(crate) fn spellings(address: &Address) -> Vec<String> {
    let mut spellings = vec![host_and_port(address)];
    if let Ok(Target::Host(host, port)) = Target::of(address)
        && let Some(name) = NAMES.borrow().get(&host)
    {
        spellings.extend(name.at_port(port).map(|socket| socket.to_string()));
    }
    spellings
}

fn has_addresses(names: &Names, host: &str) -> bool {
    names.get(host).is_some_and(|name| !name.last_good.is_empty())
}

fn is_asked(names: &Names, host: &str) -> bool {
    names.get(host).is_some_and(|name| name.is_asked)
}

async fn until(holds: impl FnMut(&Names) -> bool) {
    // The sender is static, so it never ends.
    drop(NAMES.subscribe().wait_for(holds).await);
}

/// Begins a lookup, unless one is running.
fn ask(host: &str) {
    let mut was_asked = false;
    NAMES.send_if_modified(|names| {
        was_asked = std::mem::replace(&mut used(names, host).is_asked, true);
        false
    });
    if was_asked {
        return;
    }
    let asked = host.to_owned();
    let work = move || note(&asked, look_up(&asked));
    if let Err(error) = std::thread::Builder::new().name("lookup".into()).spawn(work) {
        note(host, Err(error));
    }
}

/// Returns no address if the name does not exist. The standard library cannot tell that from a failure of the resolver.
fn look_up(host: &str) -> io::Result<Vec<SocketAddr>> {
    let hints = AddrInfoHints {
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    match getaddrinfo(Some(host), None, Some(hints)) {
        Ok(found) => found.map(|entry| Ok(entry?.sockaddr)).collect(),
        Err(error) if matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData) => {
            Ok(Vec::new())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the entry of a name, for which it makes room. A running lookup keeps its entry, because calls wait for it.
fn used<'n>(names: &'n mut Names, host: &str) -> &'n mut Name {
    while names.len() >= MAX_NAMES && !names.contains_key(host) {
        let idle = names.iter().filter(|(_, name)| !name.is_asked);
        let Some((oldest, _)) = idle.min_by_key(|(_, name)| name.last_use) else {
            break;
        };
        let oldest = oldest.clone();
        names.remove(&oldest);
    }
    let name = names.entry(host.to_owned()).or_default();
    name.last_use = Some(std::time::Instant::now());
    name
}

fn note(host: &str, answer: io::Result<Vec<SocketAddr>>) {
    NAMES.send_modify(|names| {
        let name = used(names, host);
        name.is_asked = false;
        match answer {
            Ok(found) if !found.is_empty() => name.last_good = found,
            Ok(_) => {
                name.last_good.clear();
                name.last_failure = Some((io::ErrorKind::NotFound, "the name is not known".to_owned()));
            }
            Err(error) => name.last_failure = Some((error.kind(), error.to_string())),
        }
    });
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
        let host = |address| match Target::of(address) {
            Ok(Target::Host(host, _)) => Some(host),
            Ok(Target::Socket(_)) | Err(_) => None,
        };
        let hosts: Option<Vec<String>> = endpoints.iter().map(host).collect();
        FirstLookup {
            is_over: AtomicBool::new(hosts.is_none()),
            hosts: hosts.unwrap_or_default(),
            limit: OnceLock::new(),
        }
    }

    /// Returns whether the client still has to wait. The first call begins the lookups of all endpoints.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed) && self.is_still_pending()
    }

    fn is_still_pending(&self) -> bool {
        let is_over = self.begin() <= Instant::now() || self.is_settled(&NAMES.borrow());
        !(self.is_over.fetch_or(is_over, Ordering::Relaxed) || is_over)
    }

    /// Waits until an endpoint has an address, or all lookups have failed.
    pub(crate) async fn wait(&self) {
        let _late = timeout_at(self.begin(), until(|names| self.is_settled(names))).await;
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// Returns the time limit of the wait.
    fn begin(&self) -> Instant {
        *self.limit.get_or_init(|| {
            self.hosts.iter().for_each(|host| ask(host));
            Instant::now() + RESOLUTION_TIMEOUT
        })
    }

    fn is_settled(&self, names: &Names) -> bool {
        self.hosts.iter().any(|host| has_addresses(names, host))
            || self.hosts.iter().all(|host| !is_asked(names, host))
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_NAMES, Names, used};

    #[test]
    fn a_new_name_evicts_the_least_recently_used_one_whose_lookup_has_ended() {
        let mut names = Names::new();
        used(&mut names, "running").is_asked = true;
        used(&mut names, "popular").last_good = vec![([127, 0, 0, 1], 0).into()];
        used(&mut names, "gone");
        for number in 0..MAX_NAMES + 10 {
            used(&mut names, &format!("host-{number}"));
            used(&mut names, "popular");
        }
        assert_eq!(names.len(), MAX_NAMES);
        assert!(names["running"].is_asked && !names["popular"].last_good.is_empty());
        assert!(!names.contains_key("gone"));
    }

    #[test]
    fn running_lookups_do_not_keep_a_new_name_out() {
        let mut names = Names::new();
        for number in 0..MAX_NAMES + 10 {
            used(&mut names, &format!("host-{number}")).is_asked = true;
        }
        assert_eq!(names.len(), MAX_NAMES + 10);
        names.values_mut().for_each(|name| name.is_asked = false);
        used(&mut names, "new");
        assert_eq!(names.len(), MAX_NAMES);
    }
}
