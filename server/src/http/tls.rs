//! HTTP connections within TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftkv_tls::HandshakeError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::transport::{Tls, bad_request};

/// Time-out of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The first byte of a TLS connection (RFC 8446, 5.1: the type of a handshake record).
pub(super) const HANDSHAKE_RECORD: u8 = 0x16;

/// Protocols for ALPN, the preferred one first. A client that offers only others is refused.
pub(super) const PROTOCOLS: &[&str] = &["h2", "http/1.1", "http/1.0"];

/// The protocols while HTTP/2 has to wait (`gate.rs`). Probes and browsers offer both, and gRPC only HTTP/2.
pub(super) const HTTP1_FIRST: &[&str] = &["http/1.1", "http/1.0", "h2"];

/// Size of the request that a refused client can complete: the largest value in base64, and a margin.
const MAX_DISCARDED_BYTES: u64 = 24 << 20;

/// The answer to plain HTTP. Without it curl and browsers would report a broken connection.
const PLAIN_REFUSED: &str = "this port requires TLS: use https://";

/// The bytes of a connection. It is passed as a trait object, or all of hyper and h2 would be compiled for each kind.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

impl Transport for UnixStream {}

impl Transport for TlsStream<Box<dyn Transport>> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.get_ref().0.tcp()
    }
}

/// Performs the TLS handshake and checks the certificate of the client.
///
/// # Errors
/// If the certificate is missing or not accepted, the handshake takes too long, or the client speaks plain
/// HTTP.
pub(super) async fn accept(
    stream: Box<dyn Transport>,
    from: Option<SocketAddr>,
    tls: &Tls,
    protocols: &[&str],
) -> io::Result<TlsStream<Box<dyn Transport>>> {
    let accept = async {
        if let Some(tcp) = stream.tcp() {
            refuse_plain(tcp).await?;
        }
        let mut config = tls.node().acceptor();
        if !protocols.is_empty() {
            Arc::make_mut(&mut config).alpn_protocols = protocols.iter().copied().map(Vec::from).collect();
        }
        let (error, stream) = match TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(accepted) => return Ok(accepted),
            Err(failed) => failed,
        };
        // The error includes the alert of TLS itself.
        if let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref()).cloned() {
            tls.note_refused(from, &HandshakeError::Tls(cause));
            discard_request(stream).await;
        }
        Err(error)
    };
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accept).await;
    accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Reads what a refused client still sends. In TLS 1.3 it writes its request before it learns of the refusal. Closing the socket
/// with that unread would reset the connection, and the client could lose the alert that says that its write had no effect.
async fn discard_request(mut stream: Box<dyn Transport>) {
    let _ = stream.shutdown().await;
    let _ = tokio::io::copy(&mut stream.take(MAX_DISCARDED_BYTES), &mut tokio::io::sink()).await;
}

async fn refuse_plain(stream: &TcpStream) -> io::Result<()> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || first[0] == HANDSHAKE_RECORD {
        return Ok(());
    }
    // Closing a socket with unread data resets the connection, and the client may lose the answer.
    while stream.try_read(&mut [0; 4096]).is_ok_and(|count| count > 0) {}
    stream.try_write(bad_request(PLAIN_REFUSED).as_bytes())?;
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        "received plain HTTP on a port with TLS",
    ))
}
