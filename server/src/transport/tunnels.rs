//! Native connections that have arrived at the HTTP port, on their way to the native listener.

use std::collections::VecDeque;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::http::{Method, Request, Version, header};
use tokio::sync::Notify;

use super::Place;
use crate::access::Caller;

/// Name of the native protocol in the header field `Upgrade`.
pub(crate) const TUNNEL_PROTOCOL: &str = "raftkv";

/// Returns whether a request asks to continue its connection in the native protocol.
pub(crate) fn is_tunnel<B>(request: &Request<B>) -> bool {
    request.uri().path() == "/v1/native"
        && request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request
            .headers()
            .get(header::UPGRADE)
            .is_some_and(|name| name == TUNNEL_PROTOCOL)
}

/// The node's end of a connection that the HTTP port relays.
#[derive(Debug)]
pub(crate) struct Tunnel {
    pub(crate) socket: UnixStream,
    /// The client as the HTTP port has identified it.
    pub(crate) caller: Caller,
    /// Its slot at the HTTP port, which learns the login from the native handshake.
    pub(crate) place: Place,
}

/// Queue of new tunnels. Each belongs to an HTTP connection, so the limit of those bounds it.
#[derive(Debug, Default)]
pub(crate) struct Tunnels {
    waiting: Mutex<VecDeque<Tunnel>>,
    arrived: Notify,
}

impl Tunnels {
    pub(crate) fn push(&self, tunnel: Tunnel) {
        self.waiting().push_back(tunnel);
        self.arrived.notify_one();
    }

    /// Waits for the next tunnel. Cancelling this call loses none.
    pub(crate) async fn next(&self) -> Tunnel {
        loop {
            if let Some(tunnel) = self.waiting().pop_front() {
                return tunnel;
            }
            self.arrived.notified().await;
        }
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Tunnel>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
