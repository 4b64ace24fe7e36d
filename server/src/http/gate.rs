//! What the HTTP port does while the node cannot serve (`runtime/gate.rs`).
//!
//! A gRPC client spreads its calls over all connected endpoints, and repeats no refused write. So its connection gets
//! GOAWAY (`connection.rs`), and it must not get a new one. An endpoint counts as connected when it has answered the preface
//! of HTTP/2, so it gets no such answer. HTTP/1 gets one answer for each connection, because probes and `kvctl` ask for the reason.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::http::{Request, Version, header};
use bytes::BytesMut;
use raftkv_replica::Handshake;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::early_calls::EarlyCalls;
use super::tls::Transport;
use crate::runtime::{SharedGate, Stop, Visit};

/// The first bytes of HTTP/2 (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI ";

/// Size up to which a waiting connection is read, in order to notice its calls and its end. HTTP/2 allows 64 KiB of data before the
/// handshake is answered, and most clients send less than 100 bytes.
const MAX_EARLY_BYTES: usize = 128 << 10;

/// A connection that may be served.
pub(super) struct Admitted {
    pub(super) stream: Box<dyn Transport>,
    pub(super) visit: Visit,
    pub(super) early_calls: Option<EarlyCalls>,
}

/// Returns the connection when it may be served.
///
/// # Errors
/// If it speaks HTTP/2, and the node closes such connections, or the client gives up.
pub(super) async fn admit(
    stream: Box<dyn Transport>,
    gate: &Arc<SharedGate>,
    stop: &Stop,
) -> io::Result<Admitted> {
    let admitted = |stream: Box<dyn Transport>, visit, early_calls| {
        Ok(Admitted {
            stream,
            visit,
            early_calls,
        })
    };
    let visit = gate.visit();
    if gate.handshake() == Handshake::Answer {
        return admitted(stream, visit, None);
    }
    let (early, mut stop) = (BytesMut::new(), stop.guard());
    let mut stream = ReadEarly { early, stream };
    tokio::select! {
        biased;
        read = stream.read_more() => drop(read?),
        Some(visit) = gate.after_handshake() => return admitted(Box::new(stream), visit, None),
        () = stop.begun() => {}
    }
    if !stream.early.starts_with(PREFACE) {
        return admitted(Box::new(stream), gate.visit(), None);
    }
    let mut calls = EarlyCalls::default();
    let visit = tokio::select! {
        biased;
        // The calls of a client that has gone must not run.
        _ = stream.ended(&mut calls) => None,
        visit = gate.after_handshake() => visit,
        () = stop.begun() => None,
    };
    let visit = visit.ok_or_else(|| io::Error::other("this node cannot serve"))?;
    admitted(Box::new(stream), visit, Some(calls))
}

/// A connection whose first bytes were read before it was admitted.
struct ReadEarly {
    early: BytesMut,
    stream: Box<dyn Transport>,
}

impl ReadEarly {
    /// Returns `false` at the end of the stream.
    async fn read_more(&mut self) -> io::Result<bool> {
        Ok(self.stream.read_buf(&mut self.early).await? > 0)
    }

    /// Waits until the client closes the connection, and notes its calls meanwhile.
    async fn ended(&mut self, calls: &mut EarlyCalls) -> io::Result<()> {
        loop {
            calls.note(&self.early, Instant::now());
            if self.early.len() >= MAX_EARLY_BYTES {
                return std::future::pending().await;
            }
            if !self.read_more().await? {
                return Ok(());
            }
        }
    }
}

impl AsyncRead for ReadEarly {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.early.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = self.early.len().min(buffer.remaining());
        buffer.put_slice(&self.early.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadEarly {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Transport for ReadEarly {
    fn tcp(&self) -> Option<&TcpStream> {
        self.stream.tcp()
    }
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
