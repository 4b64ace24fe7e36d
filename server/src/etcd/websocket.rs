//! A call of the gateway over a WebSocket. Received messages are its requests, and each response is one text
//! message. The socket closes when the call ends.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_sink::Sink;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use raftkv_etcd::Code;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_websockets::{Config, Limits, Message, ServerBuilder, WebSocketStream};

use super::call::memory_of;
use super::reply::Encoding;
use super::requests::{RequestBody, max_json_bytes};
use super::{Service, errors};
use crate::access::Caller;
use crate::metrics::MethodName;
use crate::runtime::{Reservation, Transfer, UNCOUNTED_BYTES};

/// Maximum size of a received message outside of the service `KV`. These calls can last for ever, and the socket
/// keeps the buffer of its largest message.
const SMALL_MESSAGE_BYTES: usize = 32 << 10;

/// Size by which the reservation for an arriving message grows.
const STEP_BYTES: usize = 32 << 10;

/// Size of the header of a client's control frame.
const CONTROL_HEADER_BYTES: usize = 6;

/// Time for the client to confirm the end of the socket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The constant of the opening handshake (RFC 6455).
const HANDSHAKE_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Returns whether a request opens a WebSocket, or a tunnel for the native protocol.
pub(crate) fn is_upgrade<B>(request: &Request<B>) -> bool {
    let is_websocket = |protocol: &HeaderValue| protocol.as_bytes().eq_ignore_ascii_case(b"websocket");
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request.headers().get(header::UPGRADE).is_some_and(is_websocket)
        || crate::transport::is_tunnel(request)
}

/// The work that continues a connection after its upgrade. The task of the connection runs it, so that all limits
/// of connections still apply.
#[derive(Clone, Default)]
pub(crate) struct AfterUpgrade(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl AfterUpgrade {
    pub(crate) fn put(&self, work: BoxFuture<'static, ()>) {
        *lock(&self.0) = Some(work);
    }

    pub(crate) fn take(&self) -> Option<BoxFuture<'static, ()>> {
        lock(&self.0).take()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Answers the opening handshake. `call` begins the call, which runs when the socket is open.
pub(super) fn accept(
    service: &Service,
    (method, caller, client): (&MethodName, &Caller, &Transfer),
    mut request: Request<Incoming>,
    call: impl FnOnce(Request<RequestBody>) -> BoxFuture<'static, Response>,
) -> Response {
    let Some(mut response) = handshake(request.headers()) else {
        let message = "a WebSocket needs Sec-WebSocket-Key, and Sec-WebSocket-Version: 13";
        let mut refusal = Encoding::Json.refusal(&errors::own(Code::InvalidArgument, message));
        let fields = refusal.headers_mut();
        fields.insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        return refusal;
    };
    if let Some(token) = token(request.headers()) {
        request.headers_mut().insert(header::AUTHORIZATION, token);
        let fields = response.headers_mut();
        fields.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    let max_bytes = match method.service {
        "etcdserverpb.KV" => max_json_bytes(&service.settings),
        _ => SMALL_MESSAGE_BYTES,
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let after: AfterUpgrade = request.extensions_mut().remove().unwrap_or_default();
    let held = memory_of(service, caller, method, request.headers()).request(client);
    let (requests, received) = mpsc::channel(1);
    let answer = call(request.map(|_| RequestBody::Socket(received)));
    after.put(Box::pin(async move {
        let Ok(stream) = upgrade.await else { return };
        let socket = Socket::new(stream, max_bytes);
        tokio::select! {
            _ = socket.receive(requests, held, max_bytes) => {}
            _ = socket.respond(answer) => {}
        }
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.close()).await;
    }));
    response
}

fn handshake(fields: &HeaderMap) -> Option<Response> {
    fields
        .get(header::SEC_WEBSOCKET_VERSION)
        .filter(|version| *version == "13")?;
    let key = [
        fields.get(header::SEC_WEBSOCKET_KEY)?.as_bytes(),
        HANDSHAKE_SUFFIX,
    ]
    .concat();
    let proof = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &key));
    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, proof)
        .body(Body::empty())
        .ok()
}

/// A browser cannot set header fields, so it offers the two protocols `Bearer` and its token.
fn token(fields: &HeaderMap) -> Option<HeaderValue> {
    let offered = fields.get(header::SEC_WEBSOCKET_PROTOCOL)?.as_bytes();
    let token = offered.strip_prefix(b"Bearer")?.trim_ascii_start();
    HeaderValue::from_bytes(token.strip_prefix(b",").unwrap_or(token).trim_ascii()).ok()
}

/// An open socket. Both directions run in one task, and lock it only while they poll it.
struct Socket(Mutex<WebSocketStream<Rationed>>);

impl Socket {
    fn new(stream: Upgraded, max_bytes: usize) -> Socket {
        let stream = Rationed {
            stream: TokioIo::new(stream),
            buffered: 0,
            room: UNCOUNTED_BYTES,
        };
        let builder = ServerBuilder::new()
            .limits(Limits::default().max_payload_len(Some(max_bytes)))
            // Some clients do not join fragments.
            .config(Config::default().frame_size(usize::MAX));
        Socket(Mutex::new(builder.serve(stream)))
    }

    /// Passes messages to the call until the client leaves or violates the protocol.
    async fn receive(
        &self,
        requests: mpsc::Sender<Bytes>,
        mut held: Reservation,
        max_bytes: usize,
    ) -> Option<()> {
        loop {
            let next = poll_fn(|context| {
                let mut socket = lock(&self.0);
                match socket.poll_next_unpin(context) {
                    Poll::Pending if socket.get_ref().left() == 0 => Poll::Ready(Err(socket.get_ref().room)),
                    polled => polled.map(Ok),
                }
            });
            let message = match next.await {
                Ok(message) => message?.ok().filter(|message| !message.is_close())?,
                // The headers of tiny fragments could add up for ever.
                Err(room) if room > 2 * max_bytes => return None,
                Err(room) => {
                    held.resize(room + STEP_BYTES).await;
                    lock(&self.0).get_mut().room = held.bytes();
                    continue;
                }
            };
            if message.is_ping() || message.is_pong() {
                {
                    let mut socket = lock(&self.0);
                    let buffered = &mut socket.get_mut().buffered;
                    *buffered = buffered.saturating_sub(CONTROL_HEADER_BYTES + message.as_payload().len());
                }
                // Pongs must not pile up for a client that does not read.
                self.flush().await?;
            } else {
                // A call with one request takes no further ones.
                let _ = requests.send(message.into_payload().into()).await;
                held.set(0);
                lock(&self.0).get_mut().reset();
            }
        }
    }

    /// Runs the call, and sends its responses. Each piece of its body is one line of JSON.
    async fn respond(&self, answer: BoxFuture<'static, Response>) -> Option<()> {
        let mut lines = answer.await.into_body().into_data_stream();
        loop {
            let mut line = lines.next().await?.ok()?;
            line.truncate(line.trim_ascii_end().len());
            poll_fn(|context| Pin::new(&mut *lock(&self.0)).poll_ready(context))
                .await
                .ok()?;
            Pin::new(&mut *lock(&self.0))
                .start_send(Message::text(line))
                .ok()?;
            self.flush().await?;
        }
    }

    async fn flush(&self) -> Option<()> {
        poll_fn(|context| Pin::new(&mut *lock(&self.0)).poll_flush(context))
            .await
            .ok()
    }

    async fn close(&self) -> Option<()> {
        lock(&self.0).get_mut().reset();
        poll_fn(|context| Pin::new(&mut *lock(&self.0)).poll_close(context))
            .await
            .ok()
    }
}

/// A stream that reads only as much as the memory budget has granted. Its owner has to notice the end of the room,
/// and to poll again.
struct Rationed {
    stream: TokioIo<Upgraded>,
    /// Bytes that were read since the last message, and their limit.
    buffered: usize,
    room: usize,
}

impl Rationed {
    fn left(&self) -> usize {
        self.room - self.buffered
    }

    fn reset(&mut self) {
        (self.buffered, self.room) = (0, UNCOUNTED_BYTES);
    }
}

impl AsyncRead for Rationed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left() == 0 {
            return Poll::Pending;
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(self.left().min(buffer.remaining())));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
        let count = part.filled().len();
        buffer.advance(count);
        self.buffered += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Rationed {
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
