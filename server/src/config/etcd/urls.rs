//! Lists of URLs, and `--initial-cluster`.

use std::collections::BTreeMap;

use raftkv_protocol::NodeName;

use super::{EtcdSettings, InvalidEtcdSetting};
use crate::config::endpoints::{Endpoint, SocketName, check_reachable};
use crate::config::{HostPort, peers};

/// Parses a list of URLs, without repetitions.
pub(super) fn parse(list: &str) -> Result<Vec<Endpoint>, String> {
    let mut urls = Vec::new();
    for text in list.split(',').map(str::trim) {
        let url = Endpoint::parse(text).ok().filter(|url| url.has_tls.is_some());
        let url = url.ok_or_else(|| {
            format!("{text:?} is not a URL like https://10.0.0.1:2379 or unix:///run/etcd.sock")
        })?;
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

pub(super) fn has_tls(urls: &[Endpoint]) -> bool {
    urls.iter().any(|url| url.has_tls == Some(true))
}

/// Returns the addresses of peer URLs in alphabetical order, so that all members choose the same first one.
pub(super) fn peer_addresses(urls: &[Endpoint], has_tls: bool) -> Result<Vec<HostPort>, String> {
    let scheme = if has_tls { "https" } else { "http" };
    let address = |url: &Endpoint| {
        let address = url.tcp().filter(|_| url.has_tls == Some(has_tls)).cloned();
        address.ok_or_else(|| {
            format!("all peer URLs need the scheme of --listen-peer-urls, {scheme}; {url} differs")
        })
    };
    let mut addresses = urls.iter().map(address).collect::<Result<Vec<_>, _>>()?;
    addresses.sort_by_key(HostPort::to_string);
    Ok(addresses)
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

/// Formats URLs for `--http` or `--probes`.
pub(super) fn listeners(urls: &[Endpoint]) -> String {
    let listener = |url: &Endpoint| {
        let socket = url
            .tcp()
            .map_or_else(|| url.socket.clone(), |address| SocketName::Tcp(bound(address)));
        Endpoint {
            socket,
            has_tls: url.has_tls,
        }
    };
    join(urls.iter().map(listener))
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
    /// The members of `--initial-cluster` including this node, sorted by name. Empty: the setting is not given.
    ///
    /// # Errors
    /// If the list is malformed.
    pub fn initial_cluster(&self) -> Result<Vec<(NodeName, HostPort)>, InvalidEtcdSetting> {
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
            let name = peers::name(name).map_err(|error| error.to_string())?;
            urls.entry(name).or_default().extend(parse(url)?);
        }
    }
    let member = |(name, urls): (NodeName, Vec<Endpoint>)| {
        let address = peer_addresses(&urls, has_tls)?.remove(0);
        check_reachable("the address", &address).map_err(|error| error.to_string())?;
        Ok((name, address))
    };
    urls.into_iter().map(member).collect()
}
