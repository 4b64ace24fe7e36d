//! Flags that take lists of addresses.

use std::fmt;
use std::path::PathBuf;

use raftkv_protocol::{Address, MAX_URL_BYTES, MAX_URLS, NodeName, Urls};

use super::{ConfigError, Flags, HostPort, InvalidAddress, address, peers};

/// Address of a listening socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SocketName {
    Tcp(HostPort),
    Unix(PathBuf),
}

/// An address with an optional scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) socket: SocketName,
    /// `None`: the address has no scheme, so the default of its flag applies.
    pub(crate) has_tls: Option<bool>,
}

impl Endpoint {
    /// Parses `HOST:PORT`, alone or after `http://` or `https://`, or a path after `unix://` or `unixs://`.
    pub(super) fn parse(text: &str) -> Result<Endpoint, InvalidAddress> {
        let invalid = || InvalidAddress(text.to_owned());
        let tcp = |address: &str| address.parse().map(SocketName::Tcp).map_err(|_| invalid());
        let (socket, has_tls) = match text.split_once("://") {
            None => (tcp(text)?, None),
            Some((scheme @ ("http" | "https"), address)) => (tcp(address)?, Some(scheme == "https")),
            Some((scheme @ ("unix" | "unixs"), path)) if !path.is_empty() => {
                (SocketName::Unix(path.into()), Some(scheme == "unixs"))
            }
            Some(_) => return Err(invalid()),
        };
        Ok(Endpoint { socket, has_tls })
    }

    pub(crate) fn tcp(&self) -> Option<&HostPort> {
        match &self.socket {
            SocketName::Tcp(address) => Some(address),
            SocketName::Unix(_) => None,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secure = if self.has_tls == Some(true) { "s" } else { "" };
        match &self.socket {
            SocketName::Tcp(address) if self.has_tls.is_none() => address.fmt(to),
            SocketName::Tcp(address) => write!(to, "http{secure}://{address}"),
            SocketName::Unix(path) => write!(to, "unix{secure}://{}", path.display()),
        }
    }
}

/// The complete lists, in the order of the flags.
#[derive(Clone, Debug)]
pub(crate) struct Endpoints {
    /// It is never empty.
    pub(crate) listen: Vec<HostPort>,
    pub(crate) http: Vec<Endpoint>,
    pub(crate) probes: Vec<Endpoint>,
    pub(crate) advertise_http: Vec<Endpoint>,
    pub(crate) join: Vec<HostPort>,
}

impl Endpoints {
    pub(crate) fn from_flags(flags: &Flags, name: &NodeName) -> Result<Endpoints, ConfigError> {
        let has_certificate = flags.tls.tls_cert.is_some();
        let listen = match &flags.listen {
            Some(list) => items(list)
                .map(|text| Ok(address::parse_own("--listen", text)?.or(anywhere(has_certificate))))
                .collect::<Result<_, ConfigError>>()?,
            None => {
                vec![peers::by_convention(name).ok_or_else(|| ConfigError::NoListen { name: name.clone() })?]
            }
        };
        let own = |flag, list: &Option<String>| {
            let list = list.iter().flat_map(|list| items(list));
            list.map(|text| own(flag, text, has_certificate))
                .collect::<Result<_, _>>()
        };
        let advertised = flags.advertise_http.iter().flat_map(|list| items(list));
        let members = flags.join.iter().flat_map(|list| items(list));
        let endpoints = Endpoints {
            listen,
            http: own("--http", &flags.http)?,
            probes: own("--probes", &flags.probes)?,
            advertise_http: advertised.map(advertised_http).collect::<Result<_, _>>()?,
            join: members.map(member).collect::<Result<_, _>>()?,
        };
        endpoints.refuse_shared_ports()?;
        if !Urls::new(Vec::new(), endpoints.client_urls(None, true)).are_within_limits() {
            let source = InvalidAddress(format!(
                "a list of more than {MAX_URLS} addresses or {MAX_URL_BYTES} bytes each"
            ));
            return Err(ConfigError::Address {
                flag: "--advertise-http",
                source,
            });
        }
        Ok(endpoints)
    }

    /// Rejects listeners with the same port: this server itself would have taken the port of the second one.
    fn refuse_shared_ports(&self) -> Result<(), ConfigError> {
        let mut all: Vec<_> = self.listen.iter().map(|address| ("--listen", address)).collect();
        for (flag, list) in [("--http", &self.http), ("--probes", &self.probes)] {
            all.extend(list.iter().filter_map(|endpoint| Some((flag, endpoint.tcp()?))));
        }
        for (place, &(second, address)) in all.iter().enumerate() {
            if let Some(&(first, _)) = all[..place]
                .iter()
                .find(|(_, other)| other.collides_with(address))
            {
                let address = address.clone();
                return Err(ConfigError::SharedPort {
                    first,
                    second,
                    address,
                });
            }
        }
        Ok(())
    }

    /// The URLs to announce to clients, where `own` is the announced HTTP address. Empty: that address says all.
    pub(crate) fn client_urls(&self, own: Option<&Address>, has_certificate: bool) -> Vec<String> {
        let url = |endpoint: &Endpoint| {
            let (socket, has_tls) = (
                endpoint.socket.clone(),
                endpoint.has_tls.or(Some(has_certificate)),
            );
            Endpoint { socket, has_tls }.to_string()
        };
        match (
            &self.advertise_http[..],
            first_tcp(&self.http).and_then(|first| first.has_tls).zip(own),
        ) {
            ([] | [Endpoint { has_tls: None, .. }], scheme) => scheme
                .map(|(has_tls, own)| tcp_url(has_tls, own))
                .into_iter()
                .collect(),
            (list, _) => list.iter().map(url).collect(),
        }
    }
}

pub(crate) fn tcp_url(has_tls: bool, address: &impl fmt::Display) -> String {
    format!("{}://{address}", if has_tls { "https" } else { "http" })
}

/// The endpoint of a list that others are told about.
pub(super) fn first_tcp(list: &[Endpoint]) -> Option<&Endpoint> {
    list.iter().find(|endpoint| endpoint.tcp().is_some())
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// Without TLS, an address without a host is loopback: unprotected ports are not reachable from other machines.
fn anywhere(has_tls: bool) -> &'static str {
    if has_tls { "::" } else { "127.0.0.1" }
}

fn own(flag: &'static str, text: &str, has_certificate: bool) -> Result<Endpoint, ConfigError> {
    let mut endpoint = Endpoint::parse(text).map_err(|source| ConfigError::OwnAddress { flag, source })?;
    if endpoint.has_tls == Some(true) && !has_certificate {
        return Err(ConfigError::HalfIdentity);
    }
    if let SocketName::Tcp(address) = &mut endpoint.socket {
        *address = address
            .clone()
            .or(anywhere(endpoint.has_tls.unwrap_or(has_certificate)));
    }
    Ok(endpoint)
}

fn advertised_http(text: &str) -> Result<Endpoint, ConfigError> {
    let flag = "--advertise-http";
    let endpoint = Endpoint::parse(text).map_err(|source| ConfigError::Address { flag, source })?;
    match endpoint.tcp() {
        // Many setups of etcd announce `http://0.0.0.0:2379`.
        Some(address) if endpoint.has_tls.is_some() && address.is_unspecified() => {}
        Some(address) => check_reachable(flag, address)?,
        None => {}
    }
    Ok(endpoint)
}

/// Checks an address to announce to others, which must have a usable host and port.
pub(super) fn check_reachable(flag: &'static str, address: &HostPort) -> Result<(), ConfigError> {
    if address.host.is_empty() || address.is_unspecified() || address.port == 0 {
        let address = address.clone();
        return Err(ConfigError::UnreachableAdvertise { flag, address });
    }
    Ok(())
}

/// Parses the address of a member to send join requests to.
fn member(text: &str) -> Result<HostPort, ConfigError> {
    let join = address::parse_other("--join", text)?.or("127.0.0.1");
    if join.is_unspecified() || join.port == 0 {
        return Err(ConfigError::UselessJoin { join });
    }
    Ok(join)
}

/// Rejects a `--join` address that is this node's own: it would send its join requests to itself for ever. Call it only
/// for a node that is not a member yet: for a member `--join` has no effect, and all members may have the same flag.
pub(crate) fn check_join(members: &[HostPort], own: &Address) -> Result<(), ConfigError> {
    match members.first() {
        Some(join) if members.iter().all(|member| Address::from(member) == *own) => {
            Err(ConfigError::UselessJoin { join: join.clone() })
        }
        Some(_) | None => Ok(()),
    }
}
