//! Lists of URLs, and `--initial-cluster`.

use std::collections::BTreeMap;

use raftkv_protocol::NodeName;

use super::{EtcdSettings, InvalidEtcdSetting, member_name};
use crate::config::HostPort;
use crate::config::endpoints::{Endpoint, SocketName};

/// Parses a list of URLs, without repetitions.
pub(super) fn parse(list: &str) -> Result<Vec<Endpoint>, String> {
    let mut urls = Vec::new();
    for text in list.split(',').map(str::trim) {
        let url = Endpoint::parse(&normalised(text))
            .ok()
            .filter(|url| url.has_tls.is_some());
        let url = url.ok_or_else(|| {
            format!("{text:?} is not a URL like https://10.0.0.1:2379 or unix:///run/etcd.sock")
        })?;
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// Like [`parse`] for URLs that etcd only stores, whose host can be any text, such as `$(HOST)`. Such URLs are
/// returned separately.
pub(super) fn parse_advertised(list: &str) -> Result<(Vec<Endpoint>, Vec<&str>), String> {
    let is_odd = |text: &&str| {
        let has_port = |(_, port): (_, &str)| port.bytes().all(|c| c.is_ascii_digit());
        text.contains("://") && text.rsplit_once(':').is_some_and(has_port) && parse(text).is_err()
    };
    let (odd, usual): (Vec<_>, Vec<_>) = list.split(',').map(str::trim).partition(is_odd);
    let urls = if usual.is_empty() {
        Vec::new()
    } else {
        parse(&usual.join(","))?
    };
    Ok((urls, odd))
}

/// Removes what Go accepts in a URL and etcd does not use: capitals in the scheme, a user, a query and a fragment.
fn normalised(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once(':') else {
        return url.to_owned();
    };
    let (scheme, rest) = (
        scheme.to_lowercase(),
        rest.split(['?', '#']).next().unwrap_or(rest),
    );
    match rest.strip_prefix("//") {
        _ if scheme.starts_with("unix") => format!("{scheme}://{}", rest.strip_prefix("//").unwrap_or(rest)),
        Some(address) => {
            let address = address.rsplit('@').next().unwrap_or(address);
            format!(
                "{scheme}://{address}{}",
                if address.ends_with(':') { "0" } else { "" }
            )
        }
        None => url.to_owned(),
    }
}

pub(super) fn has_tls(urls: &[Endpoint]) -> bool {
    urls.iter().any(|url| url.has_tls == Some(true))
}

/// The TCP addresses with one scheme in alphabetical order, so that all members choose the same first one.
pub(super) fn addresses(urls: &[Endpoint], has_tls: bool) -> Vec<HostPort> {
    let urls = urls.iter().filter(|url| url.has_tls == Some(has_tls));
    let mut addresses: Vec<_> = urls.filter_map(Endpoint::tcp).cloned().collect();
    addresses.sort_by_key(HostPort::to_string);
    addresses
}

/// The address that Go connects to: every interface means this machine. `None`: there is none.
pub(super) fn dialled(address: &HostPort) -> Option<HostPort> {
    (!address.host.is_empty() && address.port != 0).then(|| match address.is_unspecified() {
        true => HostPort::loopback(address.port),
        false => address.clone(),
    })
}

/// The result of [`dialled`] for those of [`addresses`] that have one. Those for every interface come last.
pub(super) fn dialled_addresses(urls: &[Endpoint], has_tls: bool) -> Vec<HostPort> {
    let mut addresses = addresses(urls, has_tls);
    addresses.sort_by_key(HostPort::is_unspecified);
    addresses.iter().filter_map(dialled).collect()
}

/// The address that Go listens on: `0.0.0.0` includes IPv6, and `localhost` prefers IPv4.
pub(super) fn bound(address: &HostPort) -> HostPort {
    let host = match &*address.host {
        "" | "0.0.0.0" => "::",
        "localhost" => "127.0.0.1",
        other => other,
    };
    HostPort {
        host: host.to_owned(),
        port: address.port,
    }
}

/// Returns whether a listener for every interface includes `address`. etcd binds both with `--socket-reuse-port`.
fn is_covered(address: &HostPort, all: &[HostPort]) -> bool {
    let covers = |other: &HostPort| bound(other).is_unspecified() && other.port == address.port;
    address.port != 0 && !bound(address).is_unspecified() && all.iter().any(covers)
}

/// The addresses for `--listen`.
pub(super) fn bound_once(all: &[HostPort]) -> impl Iterator<Item = HostPort> {
    all.iter().filter(|address| !is_covered(address, all)).map(bound)
}

/// The URLs for `--http` or `--probes`.
pub(super) fn listeners(urls: &[Endpoint]) -> Vec<Endpoint> {
    let listener = |url: &Endpoint| {
        let socket = match url.tcp() {
            Some(address) if is_covered(address, &addresses(urls, url.has_tls == Some(true))) => return None,
            Some(address) => SocketName::Tcp(bound(address)),
            None => url.socket.clone(),
        };
        let has_tls = url.has_tls;
        Some(Endpoint { socket, has_tls })
    };
    urls.iter().filter_map(listener).collect()
}

/// Removes the listeners without TLS at the address of one with TLS, and returns their addresses.
pub(super) fn without_plain_twins(mut listeners: Vec<Endpoint>) -> (Vec<Endpoint>, Vec<HostPort>) {
    let secure = addresses(&listeners, true);
    let is_twin = |url: &mut Endpoint| {
        url.has_tls == Some(false)
            && url
                .tcp()
                .is_some_and(|address| address.port != 0 && secure.contains(address))
    };
    let twins = listeners
        .extract_if(.., is_twin)
        .filter_map(|url| url.tcp().cloned())
        .collect();
    (listeners, twins)
}

/// Formats a list without repetitions.
pub(super) fn join(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut texts = Vec::new();
    for text in items.into_iter().map(|item| item.to_string()) {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts.join(",")
}

impl EtcdSettings {
    /// The members of `--initial-cluster` including this node, sorted by name. Empty: the setting is not given,
    /// or its only member has no address that others could use.
    ///
    /// # Errors
    /// If the list is malformed.
    pub(crate) fn initial_cluster(&self) -> Result<Vec<(NodeName, HostPort)>, InvalidEtcdSetting> {
        let members = self
            .initial_cluster
            .as_ref()
            .map(|list| members(list, self.has_peer_tls));
        let members = members.unwrap_or(Ok(Vec::new()));
        members.map_err(|problem| InvalidEtcdSetting(format!("--initial-cluster: {problem}")))
    }
}

fn members(list: &str, has_tls: bool) -> Result<Vec<(NodeName, HostPort)>, String> {
    let mut urls = BTreeMap::<_, Vec<_>>::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (name, url) = item
            .split_once('=')
            .ok_or_else(|| format!("write NAME=URL, not {item:?}"))?;
        // `etcdctl member add` lists members that have not started without a name.
        if !name.is_empty() {
            urls.entry(member_name(name))
                .or_default()
                .extend(parse_advertised(url)?.0);
        }
    }
    let (is_alone, scheme) = (urls.len() == 1, if has_tls { "https" } else { "http" });
    let member = |(name, urls): (NodeName, Vec<Endpoint>)| match dialled_addresses(&urls, has_tls)
        .into_iter()
        .next()
    {
        Some(address) => Some(Ok((name, address))),
        // Nobody connects to the only member.
        None if is_alone => None,
        None => Some(Err(format!(
            "{name} needs a URL with a host, a port and the scheme of --listen-peer-urls, {scheme}"
        ))),
    };
    urls.into_iter().filter_map(member).collect()
}
