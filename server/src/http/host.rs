//! The host names by which clients without TLS can call a node.
//!
//! The owner of a web page can let its host name resolve to a node (DNS rebinding). The browser then takes the node for
//! the origin of the page, and lets the page read and change everything. Only the header field `Host` gives it away.

use std::net::Ipv4Addr;

use axum::http::{HeaderValue, Request, Version, header};
use hyper::body::Incoming;
use raftkv_protocol::ErrorCode;

use super::calls::PROBES;
use super::error::HttpError;
use crate::access::Users;
use crate::config::NetworkSettings;
use crate::config::endpoints::Endpoint;
use crate::etcd;
use crate::transport::Exposure;

/// Names that no stranger can register. `*.local` is missing, because each machine of a network can claim those.
const RESERVED: [&str; 6] = [
    "*.localhost",
    "*.internal",
    "*.svc",
    "*.cluster.local",
    "*.home.arpa",
    "*.test",
];

/// The hosts that a request can name.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedHosts {
    /// Names that are allowed beside those that nobody can register. A leading `*` matches any beginning.
    patterns: Vec<String>,
    /// etcd's `--host-whitelist`. Unless it is empty, it alone decides.
    whitelist: Vec<String>,
}

impl AllowedHosts {
    pub(crate) fn new(listed: &[String], network: &NetworkSettings, exposure: &Exposure) -> AllowedHosts {
        let (lists, etcd) = (&network.endpoints, network.trust.etcd.as_ref());
        let urls = lists.http.iter().chain(&lists.advertise_http);
        let own = urls
            .filter_map(Endpoint::tcp)
            .chain([network.own_address()])
            .map(|address| address.host.trim_end_matches('.').to_owned());
        // Clients in a network call etcd by any name, and its flags must keep working.
        let any = (etcd.is_some() && !exposure.addresses.is_empty()).then(|| "*".to_owned());
        AllowedHosts {
            patterns: own.chain(listed.iter().cloned()).chain(any).collect(),
            whitelist: etcd.map(|etcd| etcd.plain_hosts.clone()).unwrap_or_default(),
        }
    }

    /// Refuses a request that a stranger's web page could have sent. Browsers do not use HTTP/2 without TLS.
    pub(super) fn check(&self, request: &Request<Incoming>, users: &Users) -> Result<(), HttpError> {
        if request.version() == Version::HTTP_2 {
            return Ok(());
        }
        let field = request.headers().get(header::HOST);
        let field = String::from_utf8_lossy(field.map_or(&b""[..], HeaderValue::as_bytes));
        let host = without_port(&field);
        if !self.whitelist.is_empty() {
            return check_whitelist(host, &self.whitelist);
        }
        if self.is_safe(host) || users.is_enabled() || is_probe(request) {
            return Ok(());
        }
        // A starting node may yet find that its cluster has users, so its client should try again.
        let code = match users.may_miss_users() {
            true => ErrorCode::NotServing,
            false => ErrorCode::PermissionDenied,
        };
        let message = format!(
            "this node does not know the host name {host}, so the request may come from a stranger's web page (DNS \
             rebinding). If the name is yours, add it to --allowed-hosts (RAFTKV_ALLOWED_HOSTS) of the nodes, or enable \
             TLS or users"
        );
        Err(HttpError::from_code(code, message))
    }

    /// Returns whether this host is ours, or one that no stranger can own. An IPv6 address has no brackets.
    pub(crate) fn is_safe(&self, host: &str) -> bool {
        let name = host.strip_suffix('.').unwrap_or(host);
        let mut patterns = RESERVED
            .into_iter()
            .chain(self.patterns.iter().map(String::as_str));
        !name.contains('.')
            || name.contains(':')
            || name.parse::<Ipv4Addr>().is_ok()
            || patterns.any(|pattern| matches(pattern, name))
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(ending) => {
            let start = name.len().saturating_sub(ending.len());
            name.as_bytes()[start..].eq_ignore_ascii_case(ending.as_bytes())
        }
        None => pattern.eq_ignore_ascii_case(name),
    }
}

/// As in etcd, the list also applies to probes, and in a cluster with users.
fn check_whitelist(host: &str, whitelist: &[String]) -> Result<(), HttpError> {
    match whitelist.iter().any(|listed| listed == host || listed == "*") {
        true => Ok(()),
        false => Err(HttpError::from_code(
            ErrorCode::PermissionDenied,
            format!("the host {host} is not in --host-whitelist: add it there, or use TLS"),
        )),
    }
}

fn without_port(field: &str) -> &str {
    let host = match field.rsplit_once(':') {
        Some((host, _)) if !field.ends_with(']') => host,
        _ => field,
    };
    host.trim_matches(['[', ']'])
}

fn is_probe(request: &Request<Incoming>) -> bool {
    PROBES.contains(&request.uri().path()) || etcd::Route::of(request).is_some_and(|route| route.is_probe())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_safe_if_it_is_listed_or_nobody_can_register_it() {
        let hosts = AllowedHosts {
            patterns: vec!["kv.example.com".to_owned(), "*.Example.org".to_owned()],
            whitelist: Vec::new(),
        };
        let safe = "10.0.0.1 ::1 ::ffff:10.0.0.1 localhost node1 a.localhost host.docker.internal kv.default.svc \
                    kv.default.svc.cluster.local. KV.example.com kv.example.com. a.b.example.org";
        for host in safe.split(' ') {
            assert!(hosts.is_safe(host), "{host}");
        }
        let foreign = "evil.example 10.0.0.1.evil.example localhost.evil.example a.internal.example a.xinternal \
                       printer.local a.kv.example.com xkv.example.com example.org xexample.org";
        for host in foreign.split(' ') {
            assert!(!hosts.is_safe(host), "{host}");
        }
    }
}
