//! Keeps gRPC clients away from a node that does not know its cluster yet.
//!
//! Such a client spreads its calls over all connected endpoints, and repeats no refused write. An endpoint counts as
//! connected when it has answered the preface of HTTP/2, so that answer waits. HTTP/1 is served, because probes and
//! `kvctl` ask for the reason.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;

use super::tls::Transport;
use crate::runtime::Stop;

/// The first bytes of HTTP/2 (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI ";

/// Longest wait of an HTTP/2 connection. A client that started together with its node needs no second attempt, and one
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
/// If it speaks HTTP/2, and the node stops or does not come to know its cluster in time.
pub(super) async fn admit(
    stream: Box<dyn Transport>,
    membership: &Stop,
    stop: &Stop,
) -> io::Result<Box<dyn Transport>> {
    if membership.has_begun() {
        return Ok(stream);
    }
    // Larger reads bypass the buffer.
    let mut stream = BufReader::with_capacity(PREFACE.len(), stream);
    let (mut membership, mut stop) = (membership.guard(), stop.guard());
    let is_http2 = tokio::select! {
        biased;
        () = membership.begun() => false,
        first = stream.fill_buf() => first? == PREFACE,
        // A removed node drains its port, and still answers probes. Their request can be on its way.
        () = stop.begun() => false,
    };
    if is_http2 {
        tokio::select! {
            biased;
            () = membership.begun() => {}
            _ = tokio::time::timeout(LONGEST_WAIT, stop.begun()) => {
                return Err(io::Error::other("this node does not know its cluster yet"));
            }
        }
    }
    Ok(Box::new(stream))
}
