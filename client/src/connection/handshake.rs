//! Opens a connection: TCP, TLS, the upgrade of a URL, and the first frames.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use raftkv_protocol::{
    Address, ClusterId, ConnectionContext, FrameDecoder, HANDSHAKE_BYTES, HandshakeReply, Hello,
    MAX_PAGE_BYTES, Speaker, decode_handshake_reply, encode_hello_line,
};
use raftkv_tls::token::Token;
use raftkv_tls::{ClientTls, Stream};
use tokio::net::TcpStream;
use tokio_util::codec::Decoder;

use super::{Connection, ConnectionError, READ_BYTES, Trust, secrets};
use crate::url::{Url, host_and_port};

/// Maximum size of an answer beyond its key and value, in bytes: headers, or a status with all members.
const ANSWER_OVERHEAD_BYTES: usize = 64 << 10;

/// How a connection is opened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Opening<'a> {
    pub(crate) tls: Option<&'a ClientTls>,
    pub(crate) trust: Trust,
    pub(crate) token: Option<&'a Token>,
    /// The client has a password or a token, so it has no use for a connection that would expose it.
    pub(crate) has_secret: bool,
    /// A node of another cluster refuses the connection; `None`: any cluster will do.
    pub(crate) cluster: Option<ClusterId>,
}

pub(super) async fn handshake(
    address: Address,
    socket: SocketAddr,
    opening: Opening<'_>,
) -> Result<Connection, ConnectionError> {
    let Opening { tls, token, .. } = opening;
    let is_private = tls.is_some() || opening.trust.covers(socket.ip());
    if !is_private && (opening.has_secret || token.is_some()) {
        return Err(ConnectionError::refused(address, secrets::refusal()));
    }
    let hello = Hello {
        authentication: token.map(|token| token.secret().into()),
        ..Hello::new(Speaker::Client, opening.cluster, None)
    };
    let connect = |source| ConnectionError::Connect {
        address: address.clone(),
        source,
    };
    let url = Url::parse(&address.0);
    if let Some(url) = url.filter(|url| url.has_tls != tls.is_some()) {
        return Err(connect(io::Error::other(format!(
            "the URL {}",
            url.tls_mismatch()
        ))));
    }
    let tcp = TcpStream::connect(socket).await.map_err(connect)?;
    // Requests are batched here, so Nagle's algorithm in the kernel would only add latency.
    tcp.set_nodelay(true).map_err(connect)?;
    let stream = match tls {
        None => Stream::from(tcp),
        Some(tls) => {
            tls.dial(tcp, &host_and_port(&address))
                .await
                .map_err(|source| ConnectionError::Tls {
                    address: address.clone(),
                    source,
                })?
        }
    };
    if let Some(url) = url {
        url.upgrade(&stream).await.map_err(connect)?;
    }
    let mut outgoing = BytesMut::new();
    encode_hello_line(&mut outgoing, &hello);
    let lost = |source| ConnectionError::Lost {
        address: address.clone(),
        source,
    };
    stream.write_all(&outgoing).await.map_err(lost)?;
    outgoing.clear();

    let mut decoder = FrameDecoder::awaiting_handshake(HANDSHAKE_BYTES);
    let mut incoming = BytesMut::with_capacity(READ_BYTES);
    let body = loop {
        let frame = |source| ConnectionError::Frame {
            address: address.clone(),
            source,
        };
        if let Some(body) = decoder.decode(&mut incoming).map_err(frame)? {
            break body;
        }
        if stream.read(&mut incoming).await.map_err(lost)? == 0 {
            return Err(ConnectionError::Closed { address });
        }
    };
    match decode_handshake_reply(&body) {
        Ok(HandshakeReply::Welcome(welcome)) => {
            if let Err(rejection) = welcome.check_release() {
                return Err(ConnectionError::Rejected { address, rejection });
            }
            // A page of a range may be larger than any request.
            let largest = welcome.limits.request_bytes.max(MAX_PAGE_BYTES as usize);
            decoder.set_max_frame_bytes(largest.saturating_add(ANSWER_OVERHEAD_BYTES));
            let context = ConnectionContext::from(&welcome);
            Ok(Connection {
                address,
                stream,
                decoder,
                incoming,
                outgoing,
                context,
                limits: welcome.limits,
                features: welcome.features,
                is_private,
            })
        }
        Ok(HandshakeReply::Rejection(rejection)) => Err(ConnectionError::Rejected { address, rejection }),
        Err(source) => Err(ConnectionError::Protocol { address, source }),
    }
}
