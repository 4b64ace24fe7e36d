//! Translates the URLs of clients and peers.

use raftkv_protocol::{MAX_URL_BYTES, MAX_URLS};

use super::{Result, Translator};
use crate::config::HostPort;
use crate::config::endpoints::{Endpoint, tcp_url};
use crate::config::etcd::sources::Value;
use crate::config::etcd::{EtcdSettings, member_name, urls};

const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

impl Translator {
    pub(super) fn clients(&mut self, rest: &mut EtcdSettings) -> Result<()> {
        let listen = self.take_or("listen-client-urls", DEFAULT_CLIENT_URL);
        let mut served = parse_urls(&listen)?;
        if let Some(more) = self.take("listen-client-http-urls") {
            served.extend(parse_urls(&more)?);
        }
        let (listeners, also_plain) = urls::without_plain_twins(urls::listeners(&served));
        rest.ports.also_plain = also_plain;
        self.set("http", urls::join(listeners), &listen);
        match self.take("advertise-client-urls") {
            Some(advertised) => self.advertise_clients(&advertised)?,
            None if listen.text == DEFAULT_CLIENT_URL => self.set("advertise-http", &listen.text, &listen),
            None => {}
        }
        let mut has_tls = urls::has_tls(&served);
        if let Some(metrics) = self.take("listen-metrics-urls") {
            let probes = parse_urls(&metrics)?;
            has_tls |= urls::has_tls(&probes);
            self.set("probes", urls::join(urls::listeners(&probes)), &metrics);
        }
        let plain = urls::join(served.iter().filter(|url| url.has_tls == Some(false)));
        if has_tls && !plain.is_empty() {
            self.warn(format!(
                "as in etcd, clients of {plain} need no TLS and no certificate"
            ));
        }
        rest.ports.plain_hosts = self.take_list("host-whitelist");
        self.client_tls(has_tls.then_some(&served), rest)
    }

    fn advertised_urls(&mut self, value: &Value) -> Result<Vec<Endpoint>> {
        let (urls, odd) = urls::parse_advertised(&value.text).map_err(|problem| value.invalid(problem))?;
        if !odd.is_empty() {
            self.warn(format!(
                "{}: {} has no valid address and is ignored",
                value.origin,
                odd.join(",")
            ));
        }
        Ok(urls)
    }

    fn advertise_clients(&mut self, advertised: &Value) -> Result<()> {
        let is_usable = |url: &Endpoint| {
            url.to_string().len() <= MAX_URL_BYTES
                && url.tcp().is_none_or(|address| urls::dialled(address).is_some())
        };
        let mut listed = self.advertised_urls(advertised)?;
        let mut unused: Vec<_> = listed.extract_if(.., |url| !is_usable(url)).collect();
        unused.extend(listed.split_off(listed.len().min(MAX_URLS)));
        if !unused.is_empty() {
            self.warn(format!(
                "{}: the member list has up to {MAX_URLS} URLs with a host and a port, so it omits {}",
                advertised.origin,
                urls::join(unused)
            ));
        }
        if !listed.is_empty() {
            self.set("advertise-http", urls::join(listed), advertised);
        }
        Ok(())
    }

    pub(super) fn peers(&mut self, name: &str, rest: &mut EtcdSettings) -> Result<()> {
        let listen = self.take_or("listen-peer-urls", DEFAULT_PEER_URL);
        let advertised = self.take("initial-advertise-peer-urls");
        let all = parse_urls(&listen)?;
        let announced = advertised
            .as_ref()
            .map_or(Ok(Vec::new()), |value| self.advertised_urls(value))?;
        let has = |urls: &[Endpoint], has_tls| !urls::addresses(urls, has_tls).is_empty();
        let has_tls = has(&all, true) && (!has(&all, false) || has(&announced, true));
        rest.has_peer_tls = has_tls;
        let unused = urls::join(
            all.iter()
                .filter(|url| url.tcp().is_none() || url.has_tls != Some(has_tls)),
        );
        if !unused.is_empty() {
            self.warn(format!(
                "{}: peers use TCP and one scheme, so {unused} is not served",
                listen.origin
            ));
        }
        let mut served = urls::addresses(&all, has_tls);
        rest.ports.has_no_peer_port = served.is_empty();
        let address = match &advertised {
            Some(advertised) => self.advertised_peer(advertised, &announced, rest),
            None => {
                let listed = rest.initial_cluster().unwrap_or_default();
                let listed = listed
                    .into_iter()
                    .find(|(member, _)| *member == member_name(name));
                listed.map(|(_, address)| address)
            }
        };
        match address.or_else(|| reachable(&served)) {
            Some(address) => {
                self.set("advertise", address, advertised.as_ref().unwrap_or(&listen));
                // A member does not exchange its address for one that is only a guess.
                let is_real = |address: &HostPort| urls::dialled(address).as_ref() == Some(address);
                rest.keeps_address = !announced.iter().filter_map(Endpoint::tcp).any(is_real);
            }
            // The system chooses a port, which no other member knows.
            None => served.clear(),
        }
        if served.is_empty() {
            served.push(HostPort::loopback(0));
            self.warn(format!(
                "{} has no fixed TCP port, so this node works only as a cluster of one",
                listen.origin
            ));
        }
        self.set("listen", urls::join(urls::bound_once(&served)), &listen);
        self.peer_tls(has_tls.then_some(&all), &listen, rest)
    }

    /// Selects the address to announce; `None`: no URL has a usable one.
    fn advertised_peer(
        &mut self,
        from: &Value,
        urls: &[Endpoint],
        rest: &mut EtcdSettings,
    ) -> Option<HostPort> {
        let (origin, has_tls) = (&from.origin, rest.has_peer_tls);
        let mut all = urls::dialled_addresses(urls, has_tls);
        if all.is_empty() {
            all = urls::dialled_addresses(urls, !has_tls);
            self.warn(format!(
                "{origin} has no URL with a host, a port and the scheme of --listen-peer-urls: correct it before \
                 another member is added"
            ));
        }
        let first = all.first()?.clone();
        if all.len() > 1 {
            self.notes.push(format!("{origin}: other nodes use only {first}"));
        }
        if urls
            .iter()
            .filter_map(Endpoint::tcp)
            .any(HostPort::is_unspecified)
            && first.is_loopback()
        {
            self.warn(format!(
                "{origin} names every interface, which stands for {first}: set an address of this machine before a \
                 member on another one is added"
            ));
        }
        rest.peer_urls = all.iter().map(|address| tcp_url(has_tls, address)).collect();
        Some(first)
    }
}

fn parse_urls(value: &Value) -> Result<Vec<Endpoint>> {
    urls::parse(&value.text).map_err(|problem| value.invalid(problem))
}

/// The best address to announce among those that are served; `None`: none has a fixed port.
fn reachable(served: &[HostPort]) -> Option<HostPort> {
    let fixed = || served.iter().filter(|address| address.port != 0);
    let named = fixed().filter(|address| !urls::bound(address).is_unspecified());
    named
        .min_by_key(|address| address.is_loopback())
        .cloned()
        .or_else(|| {
            Some(HostPort {
                host: "localhost".to_owned(),
                port: fixed().next()?.port,
            })
        })
}
