//! The listening sockets of a port: TCP or unix, each with or without TLS.

use std::future::poll_fn;
use std::io;
use std::net::Ipv4Addr;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::connection::Client;
use crate::transport::socket;

/// Pause after a failed accept (mostly too many open files): an immediate retry would only use CPU time.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A bound socket.
#[derive(Debug)]
pub(crate) enum Bound {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

/// One address of a port.
#[derive(Debug)]
pub(crate) struct HttpSocket {
    pub(crate) bound: Bound,
    pub(crate) has_tls: bool,
}

enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// An accepted connection.
pub(super) enum Accepted {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Accepted {
    /// A client of a unix socket is on this machine, so it counts as one of the loopback interface.
    pub(super) fn client(&self) -> Client {
        Client(match self {
            Accepted::Tcp(stream) => stream.peer_addr().ok(),
            Accepted::Unix(_) => Some((Ipv4Addr::LOCALHOST, 0).into()),
        })
    }
}

impl Listener {
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        Poll::Ready(Ok(match self {
            Listener::Tcp(listener) => {
                let (stream, _) = ready!(listener.poll_accept(context))?;
                // Without these options the connection is only slower, or is closed later.
                let _ = socket::configure(&stream);
                Accepted::Tcp(stream)
            }
            Listener::Unix(listener) => Accepted::Unix(ready!(listener.poll_accept(context))?.0),
        }))
    }
}

/// All sockets of a port, each with its use of TLS.
pub(super) struct Sockets(Vec<(Listener, bool)>);

impl Sockets {
    /// Registers the sockets with the current runtime.
    pub(super) fn new(sockets: Vec<HttpSocket>) -> io::Result<Sockets> {
        let register = |socket: HttpSocket| {
            let listener = match socket.bound {
                Bound::Tcp(listener) => {
                    listener.set_nonblocking(true)?;
                    Listener::Tcp(TcpListener::from_std(listener)?)
                }
                Bound::Unix(listener) => {
                    listener.set_nonblocking(true)?;
                    Listener::Unix(UnixListener::from_std(listener)?)
                }
            };
            Ok((listener, socket.has_tls))
        };
        sockets
            .into_iter()
            .map(register)
            .collect::<io::Result<_>>()
            .map(Sockets)
    }

    /// Returns the next connection of any socket, and whether it uses TLS.
    pub(super) async fn accept(&mut self) -> (Accepted, bool) {
        loop {
            // The sockets take turns, so that a busy one does not starve the others.
            self.0.rotate_left(1);
            let (accepted, has_tls) = poll_fn(|context| {
                let mut polls = self.0.iter().map(|(listener, has_tls)| {
                    listener.poll_accept(context).map(|accepted| (accepted, *has_tls))
                });
                polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
            })
            .await;
            match accepted {
                Ok(accepted) => return (accepted, has_tls),
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an HTTP connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
