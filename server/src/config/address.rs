//! Addresses as typed on the command line: `host:port`.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use raftkv_protocol::{Address, complete_address};
use thiserror::Error;

use super::ConfigError;

/// A host (a name, or an IP address without brackets) and a port. The host is empty if only `:8080` was
/// typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPort {
    /// Name or IP address; empty: not given.
    pub(crate) host: String,
    /// Port number; 0: chosen by the system.
    pub(crate) port: u16,
}

/// An argument that is not `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0:?} is not an address: write HOST:PORT, such as 10.0.0.1:7000")]
pub(crate) struct InvalidAddress(pub String);

impl HostPort {
    /// The loopback address 127.0.0.1 with this port.
    #[must_use]
    pub(crate) fn loopback(port: u16) -> HostPort {
        HostPort {
            host: "127.0.0.1".into(),
            port,
        }
    }

    /// Fills in `host` if the address has none.
    #[must_use]
    pub(crate) fn or(self, host: &str) -> HostPort {
        if self.host.is_empty() {
            HostPort {
                host: host.into(),
                ..self
            }
        } else {
            self
        }
    }

    /// Is the address reachable from this machine only?
    #[must_use]
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Returns whether the host has only loopback addresses. It waits for the resolver if the host is a name.
    pub(crate) fn resolves_to_loopback(&self) -> bool {
        let resolved = (&*self.host, self.port).to_socket_addrs();
        resolved.is_ok_and(|mut all| all.all(|address| address.ip().to_canonical().is_loopback()))
    }

    /// Do two listeners at these addresses exclude each other?
    pub(super) fn collides_with(&self, other: &HostPort) -> bool {
        let is_same_host = self.host == other.host || self.is_unspecified() || other.is_unspecified();
        // For port 0 the system chooses a free port each time.
        self.port == other.port && self.port != 0 && is_same_host
    }

    /// Is it the address of all interfaces? One can listen there, but not connect.
    #[must_use]
    pub(crate) fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Returns whether both have the same port, and a common IP address. It waits for the resolver if the hosts differ.
    pub(crate) fn resolves_like(&self, other: &HostPort) -> io::Result<bool> {
        if self.port != other.port || self.host.eq_ignore_ascii_case(&other.host) {
            return Ok(self.port == other.port);
        }
        let own: Vec<_> = (&*self.host, self.port).to_socket_addrs()?.collect();
        Ok((&*other.host, other.port)
            .to_socket_addrs()?
            .any(|address| own.contains(&address)))
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl std::str::FromStr for HostPort {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<HostPort, InvalidAddress> {
        let invalid = || InvalidAddress(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(inner) if inner.parse::<std::net::Ipv6Addr>().is_ok() => inner,
            Some(_) => return Err(invalid()),
            None => host,
        };
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let is_ipv6 = host.contains(':') && text.starts_with('[');
        if is_ipv6 || host.chars().all(plain) {
            Ok(HostPort {
                host: host.to_owned(),
                port,
            })
        } else {
            Err(invalid())
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl From<&HostPort> for Address {
    fn from(address: &HostPort) -> Address {
        Address::from(address.to_string().as_str())
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> HostPort {
        HostPort {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

pub(super) fn parse(flag: &'static str, text: &str) -> Result<HostPort, ConfigError> {
    text.parse()
        .map_err(|source| ConfigError::Address { flag, source })
}

/// Parses the address of another node. The port may be left out, and the name of a local node may stand for
/// its address.
pub(super) fn parse_other(flag: &'static str, text: &str) -> Result<HostPort, ConfigError> {
    match complete_address(text).parse() {
        Ok(address) => Ok(address),
        Err(_) => parse(flag, text),
    }
}

/// Parses an address to listen on. The host may be left out.
pub(super) fn parse_own(flag: &'static str, text: &str) -> Result<HostPort, ConfigError> {
    text.parse()
        .map_err(|source| ConfigError::OwnAddress { flag, source })
}
