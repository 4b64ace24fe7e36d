//! The sockets of all addresses: those of [`Listeners`], and one for each further entry of the lists.

use std::io;
use std::net::TcpListener;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use super::listeners::{Listeners, bind};
use crate::config::endpoints::{Endpoint, Endpoints, SocketName};
use crate::disk::DataDirectoryError;
use crate::error::ServerError;
use crate::http::{Bound, HttpSocket};

/// All sockets of the three ports.
pub(super) struct AllListeners {
    pub(super) native: Vec<TcpListener>,
    pub(super) http: Vec<HttpSocket>,
    pub(super) probes: Vec<HttpSocket>,
}

impl AllListeners {
    /// `first` has the first TCP address of each list. `has_certificate` is the default for the HTTP API.
    pub(super) fn bind(
        first: Listeners,
        endpoints: &Endpoints,
        has_certificate: bool,
    ) -> Result<AllListeners, ServerError> {
        let further = endpoints
            .listen
            .iter()
            .skip(1)
            .map(|address| bind("--listen", address));
        Ok(AllListeners {
            native: [Ok(first.native)]
                .into_iter()
                .chain(further)
                .collect::<Result<_, _>>()?,
            http: sockets("--http", first.http, &endpoints.http, has_certificate)?,
            probes: sockets("--probes", first.probes, &endpoints.probes, false)?,
        })
    }
}

fn sockets(
    flag: &'static str,
    mut first: Option<TcpListener>,
    endpoints: &[Endpoint],
    has_tls: bool,
) -> Result<Vec<HttpSocket>, ServerError> {
    let mut sockets = Vec::new();
    for endpoint in endpoints {
        let bound = match &endpoint.socket {
            SocketName::Tcp(address) => Bound::Tcp(first.take().map_or_else(|| bind(flag, address), Ok)?),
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
    // An embedding program has no lists.
    sockets.extend(first.map(|listener| HttpSocket {
        bound: Bound::Tcp(listener),
        has_tls,
    }));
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
