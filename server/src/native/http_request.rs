//! An HTTP request at the native port. It gets one answer, and then the connection ends.

use std::io;

use raftkv_tls::Stream;

use super::accept::ListenerContext;
use crate::etcd::{self, PeerPage};
use crate::transport::socket::{Read, ReadBuffer};
use crate::transport::{NodeContext, bad_request, handshake};

/// Limits for the head of a request: its size, and the number of its fields.
const MAX_HEAD_BYTES: usize = 16 << 10;
const MAX_FIELDS: usize = 64;

/// Answers the request that begins with `received`. Under `server etcd`, whoever may act as a node gets the pages of
/// etcd's peer port. All other requests get the address of the HTTP API.
pub(super) async fn answer(
    stream: &Stream,
    received: ReadBuffer,
    shared: &ListenerContext,
) -> io::Result<()> {
    let context = &shared.context;
    let page = if context.ports.etcd.is_of_etcd
        && handshake::may_act_as_node(context, stream)
        && let Some(path) = read_path(stream, received).await?
    {
        etcd::peer_page(&path, &shared.node, context).await
    } else {
        None
    };
    let answer = page.map_or_else(|| redirection(context), |page| encode(&page));
    stream.write_all(answer.as_bytes()).await
}

/// Reads the rest of the head, and returns its path; `None`: it is no valid `GET`.
async fn read_path(stream: &Stream, mut received: ReadBuffer) -> io::Result<Option<String>> {
    loop {
        let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let mut request = httparse::Request::new(&mut fields);
        match request.parse(&received.bytes) {
            Ok(httparse::Status::Complete(_)) if request.method == Some("GET") => {
                return Ok(request
                    .path
                    .and_then(|target| target.split('?').next())
                    .map(str::to_owned));
            }
            Ok(httparse::Status::Partial) if received.bytes.len() < MAX_HEAD_BYTES => {}
            Ok(_) | Err(_) => return Ok(None),
        }
        if received.fill(stream).await? == Read::End {
            return Err(handshake::closed());
        }
    }
}

fn encode(
    PeerPage {
        status,
        cluster,
        json,
    }: &PeerPage,
) -> String {
    let cluster = cluster.map(|id| format!("X-Etcd-Cluster-Id: {:x}\r\n", u64::from(id)));
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\n{}Content-Length: {}\r\nConnection: close\r\n\r\n{json}\n",
        cluster.unwrap_or_default(),
        json.len() + 1
    )
}

fn redirection(context: &NodeContext) -> String {
    let scheme = if context.ports.clients.is_some() {
        "https"
    } else {
        "http"
    };
    let hint = match &context.http {
        Some(http) => format!("the HTTP API is at {scheme}://{http}"),
        None => "this server has no HTTP API (start it with --http :8080)".to_owned(),
    };
    bad_request(&format!("this port speaks raftkv's native protocol; {hint}"))
}
