//! What the HTTP port does while the node cannot serve (`runtime/gate.rs`).
//!
//! A gRPC client spreads its calls over all connected endpoints, and repeats no refused write. So its connection gets
//! GOAWAY (`connection.rs`), and it must not get a new one. An endpoint counts as connected when it has answered the preface
//! of HTTP/2, so it gets no such answer. HTTP/1 gets one answer for each connection, because probes and `kvctl` ask for the reason.

use std::io;
use std::time::Duration;

use axum::http::{Request, Version, header};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;

use super::tls::Transport;
use crate::internal::{Gate, Outage};
use crate::runtime::{SharedGate, Stop};

/// The first bytes of HTTP/2 (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI ";

/// Longest wait of an HTTP/2 connection at a node without a cluster. A client that started together with its node needs no second attempt, and one
/// that tries its endpoints in turn soon goes on.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

impl Transport for BufReader<Box<dyn Transport>> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.get_ref().tcp()
    }
}

/// Returns the connection when it may be served.
///
/// # Errors
/// If it speaks HTTP/2, and the node stops or does not come to serve in time.
pub(super) async fn admit(
    stream: Box<dyn Transport>,
    gate: &SharedGate,
    stop: &Stop,
) -> io::Result<Box<dyn Transport>> {
    if gate.get().admits_clients() {
        return Ok(stream);
    }
    // Larger reads bypass the buffer.
    let mut stream = BufReader::with_capacity(PREFACE.len(), stream);
    let mut stop = stop.guard();
    let is_http2 = tokio::select! {
        biased;
        () = gate.until(Gate::admits_clients) => false,
        first = stream.fill_buf() => first? == PREFACE,
        () = stop.begun() => false,
    };
    if is_http2 {
        // A sick node closes at once, so that a client behind a load balancer soon tries another.
        let has_cluster = |gate| gate != Gate::Closed(Outage::Unformed);
        let decided = async {
            match gate.get() {
                Gate::Opening => gate.settled().await,
                _ => drop(tokio::time::timeout(LONGEST_WAIT, gate.until(has_cluster)).await),
            }
        };
        tokio::select! {
            () = decided => {}
            () = stop.begun() => {}
        }
        if !gate.get().admits_clients() {
            return Err(io::Error::other("this node cannot serve"));
        }
    }
    Ok(Box::new(stream))
}

/// Returns whether a request waits while the node is about to serve. Those about the node itself never do.
pub(super) fn waits_for_opening(path: &str) -> bool {
    let is_about_node = ["/v1/native", "/v1/cluster", "/v1/scrub"].contains(&path);
    let is_versioned = path.starts_with("/v1/") || path.starts_with("/v3");
    ["/get", "/set", "/delete"].contains(&path) || (is_versioned && !is_about_node)
}

/// The reset for a gRPC call that was on its way when the gate closed. `REFUSED_STREAM` promises that nothing has
/// happened, so Go's gRPC repeats the call on another connection, even if it is a write. gRPC's C core fails it.
pub(super) fn refused_stream<B>(request: &Request<B>, gate: &SharedGate) -> Option<h2::Error> {
    let is_grpc = || {
        let content = request.headers().get(header::CONTENT_TYPE);
        content.is_some_and(|content| content.as_bytes().starts_with(b"application/grpc"))
    };
    let is_refused = !gate.get().admits_clients() && request.version() == Version::HTTP_2 && is_grpc();
    is_refused.then(|| h2::Reason::REFUSED_STREAM.into())
}
