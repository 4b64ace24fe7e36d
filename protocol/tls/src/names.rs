//! Lookups of host names, with the last good answer for each.
//!
//! A resolver needs seconds when its first name server is down, and fails while all are. So a lookup outlives the
//! attempt that began it, and if its answer is late or missing, the last good one is used. Each lookup has a thread of its
//! own: a runtime would wait for a blocking task when the program ends.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Addresses;

/// The usual time limit for a new answer if an older one is known.
pub const FRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// Limit on the names that are not in use. Beyond it, the least recently used one is forgotten.
const MAX_NAMES: usize = 1024;

type Names = BTreeMap<String, Name>;

/// Returns the addresses of a host; none if its name does not exist.
type Resolver = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// What happens to the known addresses of a name when the resolver answers that the name does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenRemoved {
    /// They are forgotten, because they may belong to somebody else now.
    Forget,
    /// They stay in use. This suits a caller that checks whom it has reached.
    Keep,
}

/// The answers for the host names in use. All methods take `host:port`, where the host can also be an IP address.
pub struct NameCache {
    names: watch::Sender<Names>,
    resolver: Arc<Resolver>,
    when_removed: WhenRemoved,
}

/// Keeps a name in its cache for as long as this value exists.
#[derive(Clone, Debug, Default)]
pub struct HeldName(Arc<()>);

#[derive(Default)]
struct Name {
    /// The last answer that had addresses, without their port.
    last_good: Vec<SocketAddr>,
    last_failure: Option<(io::ErrorKind, String)>,
    /// See [`NameCache::pass_over`]; at most one for each port.
    passed_over: BTreeMap<u16, SocketAddr>,
    is_asked: bool,
    holders: HeldName,
    last_use: Option<Instant>,
}

impl Name {
    fn at_port(&self, port: u16) -> Vec<SocketAddr> {
        let mut sockets = self.last_good.clone();
        sockets.iter_mut().for_each(|socket| socket.set_port(port));
        sockets
    }

    fn addresses(&self, port: u16) -> io::Result<Addresses> {
        match (Addresses::new(self.at_port(port)), &self.last_failure) {
            (Some(addresses), _) => {
                let passed_over = self.passed_over.get(&port).copied();
                Ok(passed_over.into_iter().fold(addresses, Addresses::ending_with))
            }
            (None, Some((kind, cause))) => Err(io::Error::new(
                *kind,
                format!("the lookup of the host name has failed: {cause}"),
            )),
            (None, None) => Err(late()),
        }
    }

    fn note(&mut self, answer: io::Result<Vec<SocketAddr>>, when_removed: WhenRemoved) {
        self.is_asked = false;
        match answer {
            Ok(found) if !found.is_empty() => self.last_good = found,
            Ok(_) => {
                if when_removed == WhenRemoved::Forget {
                    self.last_good.clear();
                }
                self.last_failure = Some((io::ErrorKind::NotFound, "the name is not known".to_owned()));
            }
            Err(error) => self.last_failure = Some((error.kind(), error.to_string())),
        }
    }

    fn is_in_use(&self) -> bool {
        self.is_asked || Arc::strong_count(&self.holders.0) > 1
    }
}

impl fmt::Debug for NameCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NameCache")
    }
}

impl NameCache {
    /// Uses the resolver of the system.
    #[must_use]
    pub fn new(when_removed: WhenRemoved) -> NameCache {
        NameCache {
            names: watch::Sender::default(),
            resolver: Arc::new(look_up),
            when_removed,
        }
    }

    /// Returns the addresses in the order in which to try them. It waits `first_timeout` for the first answer, and
    /// `fresh_timeout` if an older one is known.
    ///
    /// # Errors
    /// If no address is known after that time.
    pub async fn resolve(
        &self,
        address: &str,
        first_timeout: Duration,
        fresh_timeout: Duration,
    ) -> io::Result<Addresses> {
        if let Ok(socket) = address.parse() {
            return Ok(Addresses::new(vec![socket]).expect("one address"));
        }
        let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "the address is not host:port");
        let (host, port) = host_name(address).ok_or_else(invalid)?;
        let is_known = has_addresses(&self.names.borrow(), host);
        self.begin_lookup(address);
        let patience = if is_known { fresh_timeout } else { first_timeout };
        let _late = timeout(patience, self.until(|names| !is_asked(names, host))).await;
        self.names.borrow().get(host).ok_or_else(late)?.addresses(port)
    }

    /// Returns the addresses of the last good answer, without a lookup.
    #[must_use]
    pub fn known(&self, address: &str) -> Vec<SocketAddr> {
        let names = self.names.borrow();
        let known = host_name(address).and_then(|(host, port)| Some(names.get(host)?.at_port(port)));
        known.unwrap_or_default()
    }

    /// Begins a lookup, unless one is running.
    pub fn begin_lookup(&self, address: &str) {
        let Some((host, _)) = host_name(address) else {
            return;
        };
        if self.change(host, |name| std::mem::replace(&mut name.is_asked, true)) {
            return;
        }
        let (names, when_removed, asked) = (self.names.clone(), self.when_removed, host.to_owned());
        let note = move |answer| names.send_modify(|names| used(names, &asked).note(answer, when_removed));
        let (resolver, host, on_answer) = (Arc::clone(&self.resolver), host.to_owned(), note.clone());
        let thread = std::thread::Builder::new().name("lookup".into());
        if let Err(error) = thread.spawn(move || on_answer(resolver(&host))) {
            note(Err(error));
        }
    }

    /// Returns whether one of these names has an address, or none has a running lookup.
    #[must_use]
    pub fn is_settled(&self, addresses: &[String]) -> bool {
        is_settled(&self.names.borrow(), addresses)
    }

    /// Waits until [`NameCache::is_settled`].
    pub async fn settled(&self, addresses: &[String]) {
        self.until(|names| is_settled(names, addresses)).await;
    }

    /// Protects the last good answer for a name, however many other names are looked up.
    #[must_use]
    pub fn hold(&self, address: &str) -> HeldName {
        let held = host_name(address).map(|(host, _)| self.change(host, |name| name.holders.clone()));
        held.unwrap_or_default()
    }

    /// Notes that `wrong` has accepted a connection, but is not the server of this name. Later attempts begin with the
    /// next address, so each one gets its turn.
    pub fn pass_over(&self, address: &str, wrong: SocketAddr) {
        if let Some((host, port)) = host_name(address) {
            self.change(host, |name| name.passed_over.insert(port, wrong));
        }
    }

    /// Makes a change for which nobody waits.
    fn change<T>(&self, host: &str, change: impl FnOnce(&mut Name) -> T) -> T {
        let mut result = None;
        self.names.send_if_modified(|names| {
            result = Some(change(used(names, host)));
            false
        });
        result.expect("the closure has run")
    }

    async fn until(&self, holds: impl FnMut(&Names) -> bool) {
        // The cache owns a sender, so the channel stays open.
        drop(self.names.subscribe().wait_for(holds).await);
    }
}

/// The error of a call whose time has passed during a lookup.
#[must_use]
pub fn late() -> io::Error {
    let message = "the lookup of the host name has not been answered; check the name servers";
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Splits `host:port`; `None` if the host is an IP address, or the text has another form.
fn host_name(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    address
        .parse::<SocketAddr>()
        .is_err()
        .then_some((host, port.parse().ok()?))
}

fn has_addresses(names: &Names, host: &str) -> bool {
    names.get(host).is_some_and(|name| !name.last_good.is_empty())
}

fn is_asked(names: &Names, host: &str) -> bool {
    names.get(host).is_some_and(|name| name.is_asked)
}

fn is_settled(names: &Names, addresses: &[String]) -> bool {
    let hosts = || addresses.iter().filter_map(|address| host_name(address));
    hosts().any(|(host, _)| has_addresses(names, host)) || hosts().all(|(host, _)| !is_asked(names, host))
}

/// The standard library cannot tell a name that does not exist from a failure of the resolver.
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

/// Returns the entry of a name, for which it makes room.
fn used<'n>(names: &'n mut Names, host: &str) -> &'n mut Name {
    while names.len() >= MAX_NAMES && !names.contains_key(host) {
        let idle = names.iter().filter(|(_, name)| !name.is_in_use());
        let Some((oldest, _)) = idle.min_by_key(|(_, name)| name.last_use) else {
            break;
        };
        let oldest = oldest.clone();
        names.remove(&oldest);
    }
    let name = names.entry(host.to_owned()).or_default();
    name.last_use = Some(Instant::now());
    name
}
