//! `GET /v1/native` with `Upgrade: raftkv`: the native protocol on the HTTP port, for `kvctl` and the Rust library.
//!
//! The task of the HTTP connection keeps its socket and its TLS, and copies bytes to and from a socket pair. The
//! native listener serves the other end like any client, but never as a node.

use std::io;

use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use raftkv_protocol::ErrorCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::access::Caller;
use crate::etcd::AfterUpgrade;
use crate::http::api::Api;
use crate::http::error::HttpError;
use crate::transport::{Place, TUNNEL_PROTOCOL, Tunnel};

/// Size of the buffer of each direction.
const BUFFER_BYTES: usize = 32 << 10;

/// Answers the request, and leaves the copying to the task of its connection. The client logs in within the native protocol.
pub(super) fn open(api: &Api, caller: &Caller, place: Place, mut request: Request<Incoming>) -> Response {
    let pair = || {
        let (ours, theirs) = UnixStream::pair()?;
        io::Result::Ok((ours, theirs.into_std()?))
    };
    let Ok((ours, socket)) = pair() else {
        let message = "this node has too many open files: use another node, or the port of --listen";
        return HttpError::from_code(ErrorCode::Overloaded, message).into_response();
    };
    let (node, caller) = (api.node_handle.clone(), caller.clone());
    let after: AfterUpgrade = request.extensions_mut().remove().unwrap_or_default();
    let upgrade = hyper::upgrade::on(request);
    after.put(Box::pin(async move {
        let Ok(client) = upgrade.await else { return };
        node.state().tunnels.push(Tunnel {
            socket,
            caller,
            place,
        });
        relay(TokioIo::new(client), ours).await;
    }));
    let fields = [
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, TUNNEL_PROTOCOL),
    ];
    (StatusCode::SWITCHING_PROTOCOLS, fields).into_response()
}

/// Copies in both directions until the node has closed its end and its last answer is sent.
async fn relay(client: impl AsyncRead + AsyncWrite, mut node: UnixStream) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_node, mut to_node) = node.split();
    let requests = async {
        if copy(from_client, &mut to_node).await.is_err() {
            let _ = to_node.shutdown().await;
        }
        std::future::pending().await
    };
    tokio::select! {
        () = requests => {}
        _ = copy(from_node, to_client) => {}
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        buffer.clear();
    }
    to.shutdown().await
}
