//! Listening sockets of a server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use raftkv_log::disk::DataDirectoryError;
use raftkv_tls::ClientCertificates;
use socket2::{Domain, Protocol, Socket, Type};

use super::ServerSettings;
use super::storage::full_path;
use crate::config::HostPort;
use crate::config::endpoints::{Endpoint, Endpoints, SocketName};
use crate::error::ServerError;
use crate::http::{Bound, HttpSocket};
use crate::transport::PortTls;

/// Maximum number of connections that wait to be accepted. With a short queue, simultaneous clients lose
/// their first packet and retry a second later. The system may enforce a lower limit (`net.core.somaxconn`).
const QUEUE: i32 = 4096;

/// The sockets of the three ports: one for each of their addresses.
pub(super) struct Listeners {
    pub(super) native: Vec<TcpListener>,
    pub(super) http: Vec<HttpSocket>,
    pub(super) probes: Vec<HttpSocket>,
    pub(super) first: FirstAddresses,
}

/// The first TCP address of each port, with the number that the system may have chosen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstAddresses {
    pub(crate) native: SocketAddr,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) probes: Option<SocketAddr>,
}

impl Listeners {
    /// # Errors
    /// When a port is taken, or an address does not belong to this machine.
    pub(super) fn bind(endpoints: &Endpoints, tls: &PortTls) -> Result<Listeners, ServerError> {
        let native = endpoints.listen.iter().map(|address| bind("--listen", address));
        let mut native: Vec<TcpListener> = native.collect::<Result<_, _>>()?;
        let http = sockets("--http", &endpoints.http, tls.clients.is_some())?;
        let probes = sockets("--probes", &endpoints.probes, false)?;
        let first = FirstAddresses {
            native: native[0].local_addr().map_err(ServerError::Threads)?,
            http: first_address(&http)?,
            probes: first_address(&probes)?,
        };
        if tls.etcd.has_no_peer_port {
            native.clear();
        }
        Ok(Listeners {
            native,
            http,
            probes,
            first,
        })
    }
}

fn first_address(sockets: &[HttpSocket]) -> Result<Option<SocketAddr>, ServerError> {
    let first = sockets.iter().find_map(|socket| match &socket.bound {
        Bound::Tcp(listener) => Some(listener.local_addr()),
        Bound::Unix(_) => None,
    });
    first.transpose().map_err(ServerError::Threads)
}

/// `has_tls` is the default for addresses without a scheme.
fn sockets(
    flag: &'static str,
    endpoints: &[Endpoint],
    has_tls: bool,
) -> Result<Vec<HttpSocket>, ServerError> {
    let mut sockets = Vec::new();
    for endpoint in endpoints {
        let bound = match &endpoint.socket {
            SocketName::Tcp(address) => Bound::Tcp(bind(flag, address)?),
            SocketName::Unix(path) => {
                Bound::Unix(bind_unix(path).map_err(|source| DataDirectoryError::Io {
                    action: "listening on the unix socket",
                    path: path.clone(),
                    source,
                })?)
            }
        };
        if !sockets.is_empty() || endpoint.tcp().is_none() {
            tracing::info!(flag, address = %endpoint, "listening on a further address");
        }
        sockets.push(HttpSocket {
            bound,
            has_tls: endpoint.has_tls.unwrap_or(has_tls),
        });
    }
    Ok(sockets)
}

/// Replaces the socket of a process that has ended, but never one in use or another kind of file.
fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    let is_socket = path
        .symlink_metadata()
        .is_ok_and(|file| file.file_type().is_socket());
    if is_socket
        && UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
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
pub(super) fn announce(settings: &ServerSettings, all: &Listeners, tls: &PortTls) {
    let FirstAddresses { native, http, probes } = all.first;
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
        Some(_) if network.access_file.is_some() => {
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
    fn only_an_abandoned_socket_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let (socket, file) = (directory.path().join("socket"), directory.path().join("file"));
        let first = bind_unix(&socket).expect("listens");
        assert_eq!(
            bind_unix(&socket).expect_err("in use").kind(),
            io::ErrorKind::AddrInUse
        );
        drop(first);
        // A child process that another test is starting can hold the socket for a moment.
        raftkv_harness::eventually("the socket is replaced", || bind_unix(&socket).is_ok());
        std::fs::write(&file, "data").expect("a file");
        assert!(bind_unix(&file).is_err());
        assert_eq!(std::fs::read(&file).expect("stays"), b"data");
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
