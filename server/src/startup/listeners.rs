//! Listening sockets of a server, bound before everything else.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};

use raftkv_tls::ClientCertificates;
use socket2::{Domain, Protocol, Socket, Type};

use super::ServerSettings;
use super::more_listeners::AllListeners;
use super::storage::full_path;
use crate::config::{Config, HostPort, NetworkSettings};
use crate::error::ServerError;
use crate::transport::PortTls;

/// Maximum number of connections that wait to be accepted. With a short queue, simultaneous clients lose
/// their first packet and retry a second later. The system may enforce a lower limit (`net.core.somaxconn`).
const QUEUE: i32 = 4096;

/// Bound sockets. An embedding program may provide its own.
#[derive(Debug)]
pub struct Listeners {
    /// Socket for peers and native clients.
    pub native: TcpListener,
    /// Socket for the HTTP API, if enabled.
    pub http: Option<TcpListener>,
    /// Socket for probes and metrics only, without TLS, if enabled.
    pub probes: Option<TcpListener>,
}

impl Listeners {
    /// Binds the configured addresses.
    ///
    /// # Errors
    /// When a port is taken, or an address does not belong to this machine.
    pub fn bind(config: &Config) -> Result<Listeners, ServerError> {
        Listeners::of(&ServerSettings::new(config, None)?.network)
    }

    pub(super) fn of(network: &NetworkSettings) -> Result<Listeners, ServerError> {
        let perhaps = |flag, address: &Option<HostPort>| {
            let address = address.as_ref();
            address.map(|address| bind(flag, address)).transpose()
        };
        Ok(Listeners {
            native: bind("--listen", &network.listen)?,
            http: perhaps("--http", &network.http)?,
            probes: perhaps("--probes", &network.probes)?,
        })
    }

    pub(super) fn native_address(&self) -> Result<SocketAddr, ServerError> {
        self.native.local_addr().map_err(ServerError::Threads)
    }

    pub(super) fn http_address(&self) -> Result<Option<SocketAddr>, ServerError> {
        address_of(self.http.as_ref())
    }

    pub(super) fn probes_address(&self) -> Result<Option<SocketAddr>, ServerError> {
        address_of(self.probes.as_ref())
    }
}

fn address_of(listener: Option<&TcpListener>) -> Result<Option<SocketAddr>, ServerError> {
    let address = listener.map(TcpListener::local_addr).transpose();
    address.map_err(ServerError::Threads)
}

pub(crate) fn bind(flag: &'static str, address: &HostPort) -> Result<TcpListener, ServerError> {
    listen(address).map_err(|source| {
        let address = address.clone();
        match source.kind() {
            io::ErrorKind::AddrInUse => ServerError::PortTaken { flag, address },
            _ => ServerError::Listen {
                flag,
                address,
                source,
            },
        }
    })
}

/// Listens on the first usable address of the host.
fn listen(address: &HostPort) -> io::Result<TcpListener> {
    let mut failed = io::Error::new(io::ErrorKind::AddrNotAvailable, "the host has no address");
    for bound in (address.host.as_str(), address.port).to_socket_addrs()? {
        match listen_at(bound).or_else(|error| without_ipv6(bound, error)) {
            Ok(listener) => return Ok(listener),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// Without IPv6, "every interface" means every IPv4 interface.
fn without_ipv6(bound: SocketAddr, error: io::Error) -> io::Result<TcpListener> {
    let is_every_interface = bound.is_ipv6() && bound.ip().is_unspecified();
    if is_every_interface
        && !matches!(
            error.kind(),
            io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied
        )
    {
        return listen_at((Ipv4Addr::UNSPECIFIED, bound.port()).into());
    }
    Err(error)
}

fn listen_at(bound: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(bound), Type::STREAM, Some(Protocol::TCP))?;
    // As in the standard library: a restarted server does not wait for its old connections to time out.
    socket.set_reuse_address(true)?;
    if bound.is_ipv6() && bound.ip().is_unspecified() {
        // Lets `[::]` accept IPv4 connections as well, independent of the system's default.
        socket.set_only_v6(false)?;
    }
    socket.bind(&bound.into())?;
    socket.listen(QUEUE)?;
    Ok(socket.into())
}

/// Logs who can reach the server, because the defaults may be unexpected.
pub(super) fn announce(
    settings: &ServerSettings,
    native: SocketAddr,
    http: Option<SocketAddr>,
    probes: Option<SocketAddr>,
    (all, tls): (&AllListeners, &PortTls),
) {
    let (name, network) = (&settings.storage.name, &settings.network);
    let data = full_path(&settings.storage.data_dir);
    match http {
        Some(http) => {
            tracing::info!(id = %name, listen = %native, %http, data = %data.display(), "starting")
        }
        None => {
            tracing::info!(id = %name, listen = %native, data = %data.display(), "starting")
        }
    }
    if let Some(probes) = probes.filter(|_| all.probes.iter().any(|socket| !socket.has_tls)) {
        tracing::info!(%probes, "probes and metrics are served without TLS at this address, to everyone who \
             can reach it");
    }
    if tls.exposure.is_trusted {
        tracing::info!("the network is trusted, so other machines may connect without TLS or a login");
    } else if network.access_file.is_some() && tls.nodes.is_none() {
        tracing::warn!(
            "--access without TLS: any program on this machine can act as a node on the port of --listen"
        );
    }
    match &network.tls {
        Some(tls) if tls.clients == ClientCertificates::Required => {
            tracing::info!("connections use TLS and require a certificate of the authority");
        }
        Some(tls) if tls.access.is_some() => {
            tracing::info!("connections use TLS, and clients log in with a token or a certificate");
        }
        _ if tls.exposure.is_empty() => {
            let flags = match settings.requests.etcd_metrics {
                Some(_) => "--listen-client-urls and --listen-peer-urls",
                None => "--http [::]:8080 --listen HOST:PORT, with TLS or --trusted-network",
            };
            tracing::info!("only this machine can connect; to serve others, set addresses: {flags}");
        }
        Some(_) => tracing::info!("connections use TLS, and clients need no certificate"),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, TcpStream};

    use super::*;

    fn every_interface() -> HostPort {
        HostPort {
            host: "::".to_owned(),
            port: 0,
        }
    }

    #[test]
    fn every_interface_is_reached_by_ipv4_and_by_ipv6_where_there_is_one() {
        let listener = listen(&every_interface()).expect("listens");
        let port = listener.local_addr().expect("bound").port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("IPv4 works");
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).expect("IPv6 works");
        } else {
            raftkv_harness::skip("this machine has no IPv6");
        }
    }

    #[test]
    fn every_interface_is_that_of_ipv4_where_there_is_no_ipv6() {
        let bound = (Ipv6Addr::UNSPECIFIED, 0).into();
        // Errors of Linux without the module, and with `net.ipv6.conf.all.disable_ipv6`.
        for error in [io::ErrorKind::Unsupported, io::ErrorKind::AddrNotAvailable] {
            let listener = without_ipv6(bound, error.into()).expect("listens");
            assert!(listener.local_addr().expect("bound").is_ipv4());
        }
        assert!(without_ipv6(bound, io::ErrorKind::AddrInUse.into()).is_err());
        let one = (Ipv6Addr::LOCALHOST, 0).into();
        assert!(without_ipv6(one, io::ErrorKind::AddrNotAvailable.into()).is_err());
    }

    #[test]
    fn many_connections_wait_to_be_accepted() {
        let listener = listen(&HostPort::loopback(0)).expect("listens");
        let address = listener.local_addr().expect("bound");
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").ok();
        if allowed.and_then(|text| text.trim().parse().ok()).unwrap_or(128) < 400 {
            return raftkv_harness::skip("net.core.somaxconn is below 400");
        }
        // With a shorter queue this would wait for a lost packet, and time out.
        let waiting: Vec<_> = (0..300)
            .map(|_| TcpStream::connect_timeout(&address, std::time::Duration::from_millis(900)))
            .collect();
        assert!(waiting.iter().all(Result::is_ok));
    }
}
