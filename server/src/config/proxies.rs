//! What stands between HTTP clients and the node: proxies that may name the address of their clients, and host names.

use std::net::{IpAddr, SocketAddr};

use clap::Args;
use raftkv_protocol::Network;

/// The trusted proxies, and the further names of the node.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Requests")]
pub(crate) struct Proxies {
    /// Addresses or networks of HTTP proxies, separated by commas. In their requests, X-Forwarded-For names the
    /// client for shares, limits and logs. Each of them must set or extend that field. Default: none
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = |text: &str| text.trim().parse::<Network>())]
    trusted_proxies: Vec<Network>,

    /// Further host names that HTTP clients can use while there are neither TLS nor users, separated by commas, such as
    /// kv.example.com or *.example.com. IP addresses, the node's own names, names without a dot and reserved ones such
    /// as *.internal always work. Default: none
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = host_pattern)]
    pub(crate) allowed_hosts: Vec<String>,
}

impl Proxies {
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies
            .iter()
            .any(|network| network.contains(address))
    }

    /// Warns of a network that contains all addresses.
    pub(super) fn warning(&self) -> Option<String> {
        let mut networks = self.trusted_proxies.iter().map(Network::to_string);
        let all = networks.find(|network| network.ends_with("/0"))?;
        Some(format!(
            "--trusted-proxies has {all}, so each client can choose its address for shares, limits and logs: list \
             only the proxies"
        ))
    }

    /// The client of a request from `peer` with these lines of `X-Forwarded-For`.
    ///
    /// Each proxy appends the address of its own peer, and a client can write anything before that. So the list is
    /// read from its end, and only as long as the writer of an entry is trusted.
    pub(crate) fn client<'a>(
        &self,
        peer: IpAddr,
        lines: impl DoubleEndedIterator<Item = &'a [u8]>,
    ) -> IpAddr {
        let mut entries = lines.rev().flat_map(|line| line.rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.trusts(client)
            && let Some(address) = entries.next().and_then(address_of)
        {
            client = address;
        }
        client
    }
}

/// Refuses an entry that could never match, or that would match the names of strangers like `*example.com`.
fn host_pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim().trim_end_matches('.');
    let name = pattern.strip_prefix("*.").unwrap_or(pattern);
    let is_name = !name.starts_with('.')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    match is_name || pattern == "*" {
        true => Ok(pattern.to_owned()),
        false => Err(
            "expected a name without a scheme or port, such as kv.example.com or *.example.com".to_owned(),
        ),
    }
}

/// Some load balancers add the port, or the brackets of an IPv6 address.
fn address_of(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let with_port = || text.parse().ok().as_ref().map(SocketAddr::ip);
    text.trim_matches(['[', ']']).parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_can_have_spaces_and_all_addresses_get_a_warning() {
        let read = |list: &str| {
            let arguments = ["server", "--id", "n1", "--trusted-proxies", list];
            crate::config::Flags::read(arguments.map(Into::into).to_vec(), &Default::default()).unwrap()
        };
        let spaced = read("10.0.0.9, 10.1.0.0/24");
        assert!(spaced.proxies.trusts([10, 1, 0, 7].into()) && spaced.sources.warnings.is_empty());
        for all in ["0.0.0.0/0", "::/0"] {
            assert!(read(&format!("10.0.0.9,{all}")).sources.warnings[0].contains(all));
        }
    }

    #[test]
    fn only_what_a_trusted_proxy_has_written_counts() {
        let trusted_proxies = vec!["10.0.0.0/24".parse().unwrap()];
        let proxies = Proxies {
            trusted_proxies,
            ..Proxies::default()
        };
        let cases: [(&str, &[&[u8]], &str); 12] = [
            ("192.0.2.9", &[b"192.0.2.1"], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("::ffff:10.0.0.1", &[b"192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &[b"192.0.2.6, 192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &[b"192.0.2.6", b"192.0.2.1"], "192.0.2.1"),
            (
                "10.0.0.1",
                &[b"192.0.2.6,10.0.0.3, 192.0.2.1", b"10.0.0.2"],
                "192.0.2.1",
            ),
            ("10.0.0.1", &[b"\xff, 192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &[b"192.0.2.6, unknown"], "10.0.0.1"),
            ("10.0.0.1", &[b"192.0.2.6,"], "10.0.0.1"),
            ("10.0.0.1", &[b"192.0.2.1:4711"], "192.0.2.1"),
            ("10.0.0.1", &[b"[2001:db8::1]:4711"], "2001:db8::1"),
            ("10.0.0.1", &[b"[2001:db8::1]"], "2001:db8::1"),
        ];
        for (peer, lines, expected) in cases {
            let client = proxies.client(peer.parse().unwrap(), lines.iter().copied());
            assert_eq!(client.to_string(), expected, "{peer}: {lines:?}");
        }
    }
}
