//! Responses and the final status of a call, for gRPC and for the gateway.

use std::borrow::Cow;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use raftkv_etcd::{CONTENT_TYPE, Code, Message, Status, write_frame};
use raftkv_protocol::ErrorCode;
use serde_json::{Value, json};

use super::outgoing::{Outgoing, Prepared, Style};
use super::pieces::Pieces;
use super::{Result, Service, errors};
use crate::metrics::{CountedCall, MethodName, RequestKind};
use crate::permits::Permit;
use crate::runtime::{MemoryBudget, Reservation, Transfer};

/// Size up to which responses of a gRPC stream that are ready together are sent in one piece.
const BATCH_BYTES: usize = 32 << 10;

/// Size from which a single response is encoded in pieces.
const LARGE_BYTES: u32 = 128 << 10;

/// Size above which etcd sends a single response of the gateway as one chunk, without a length. Some clients parse
/// each chunk as a document, but of a body with a length each read of their socket.
const UNCHUNKED_BYTES: usize = 2048;

/// Size up to which such a chunk is built in memory. A larger response is sent in pieces, with its length.
const JOINED_BYTES: usize = 30 << 20;

const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The header of gRPC, as etcd's gateway passes it on.
const METADATA_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// Form of the messages of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Grpc,
    Json,
}

/// Marks a stream of the gateway. It sends nothing while it is idle, so only the connection can notice that
/// the client has gone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndsWithClient;

impl Encoding {
    fn response(self, body: Body) -> Response {
        let mut response = Response::new(body);
        let content_type = match self {
            Encoding::Grpc => CONTENT_TYPE,
            Encoding::Json => HeaderValue::from_static("application/json"),
        };
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    }

    /// The answer to a call that has a response.
    fn success(self, body: Body) -> Response {
        let is_chunked = body.size_hint().lower() > UNCHUNKED_BYTES as u64;
        let mut response = self.response(body);
        if self == Encoding::Json {
            let fields = response.headers_mut();
            fields.insert(METADATA_CONTENT_TYPE, CONTENT_TYPE);
            if is_chunked {
                // In HTTP/1.0 and HTTP/2, hyper sends the length instead.
                fields.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
        }
        response
    }

    /// The answer to a request that is no call.
    pub(super) fn refusal(self, status: &Status) -> Response {
        self.refusal_with(status, |status| json!(status.message))
    }

    /// The answer to a call that fails before its first response.
    pub(super) fn refusal_of(self, method: &MethodName, status: &Status) -> Response {
        match method.kind {
            "unary" => self.refusal(status),
            _ => self.refusal_with(status, error_of_stream),
        }
    }

    fn refusal_with(self, status: &Status, error: fn(&Status) -> Value) -> Response {
        let mut response = self.response(Body::empty());
        let status = &explain_limit(status, response.headers_mut());
        if self == Encoding::Grpc {
            status.write(response.headers_mut());
            return response;
        }
        let body = json!({"error": error(status), "message": status.message, "code": status.code as u8});
        *response.body_mut() = body.to_string().into();
        *response.status_mut() = http_status(status.code);
        // Some HTTP libraries treat the status 401 without this field as a violation of the protocol.
        if status.code == Code::Unauthenticated
            && let Ok(reason) = HeaderValue::try_from(&*status.message)
        {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, reason);
        }
        response
    }

    /// The last part of a stream.
    fn end(self, status: &Status) -> Option<Frame<Bytes>> {
        match self {
            Encoding::Grpc => Some(trailers(status)),
            Encoding::Json if status.code == Code::OK => None,
            Encoding::Json => {
                let line = json!({"error": error_of_stream(status)});
                Some(Frame::data(format!("{line}\n").into()))
            }
        }
    }
}

/// The field `error` in a stream of the gateway.
fn error_of_stream(status: &Status) -> Value {
    let (code, http) = (status.code as u8, http_status(status.code));
    json!({
        "grpc_code": code,
        "code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason(),
        "message": status.message,
    })
}

/// The refusal of a stream of the gateway that would occupy one connection too many.
pub(super) fn no_permit() -> Status {
    let message = "this node has reached its limit of HTTP watches and streams, three quarters of its HTTP connections; use gRPC or another node";
    errors::own(Code::Unavailable, message)
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut fields = HeaderMap::with_capacity(2);
    // etcd also sends an empty one.
    fields.insert(GRPC_MESSAGE, HeaderValue::from_static(""));
    explain_limit(status, &mut fields).write(&mut fields);
    Frame::trailers(fields)
}

/// Moves the explanation of a rate limit from a status to the field `raftkv-limit`.
fn explain_limit<'a>(status: &'a Status, fields: &mut HeaderMap) -> Cow<'a, Status> {
    let Some(explanation) = errors::rate_limit_in(status) else {
        return Cow::Borrowed(status);
    };
    if let Ok(explanation) = HeaderValue::try_from(explanation) {
        fields.insert("raftkv-limit", explanation);
    }
    fields.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    Cow::Owned(errors::TOO_MANY_REQUESTS)
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::OK => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Canceled | Code::Unknown | Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The answer that a call still has to get.
pub(super) struct Reply {
    pub(super) encoding: Encoding,
    /// Each piece of the body has to consist of whole messages, for gzip or the gateway.
    pub(super) is_whole: bool,
    pub(super) count: CountedCall,
    pub(super) client: Transfer,
    pub(super) memory: MemoryBudget,
}

/// Waits for room to encode a response. A read has had its turn already.
async fn with_room<R: Message>(
    response: R,
    mut held: Reservation,
    method: &MethodName,
) -> Result<(R, Reservation)> {
    let bytes = response.encoded_len();
    match method.method {
        "Put" | "DeleteRange" | "Txn" => {
            let resized = held.resize_answer(bytes, bytes).await;
            // Most other codes would promise that nothing was changed.
            resized.map_err(|lost| errors::own(Code::Unknown, &lost.to_string()))?;
        }
        _ => held.resize_first(bytes).await,
    }
    Ok((response, held))
}

impl Reply {
    pub(super) fn refuse(mut self, status: &Status) -> Response {
        self.count.code = status.code;
        self.encoding.refusal_of(self.count.method, status)
    }

    pub(super) async fn one<R: Message>(mut self, outcome: Result<R>) -> Response {
        let outcome = match outcome {
            Ok(response) => with_room(response, self.memory.response(), self.count.method).await,
            Err(status) => Err(status),
        };
        let (mut response, held) = match outcome {
            Ok(with_room) => with_room,
            Err(status) => return self.refuse(&status),
        };
        self.count.code = Code::OK;
        self.count.sent(held.bytes(), 0);
        if let Ok(length @ LARGE_BYTES..) = held.bytes().try_into()
            && let Some(pieces) = Pieces::of(&mut response, length, self.encoding)
        {
            // The rare case is boxed, because each call contains this future.
            return Box::pin(self.in_pieces(pieces, held)).await;
        }
        self.encoding.success(match self.encoding {
            Encoding::Grpc => {
                let mut data = BytesMut::new();
                write_frame(&mut data, &response);
                let data = held.until_sent(data.freeze(), &self.client);
                let frames = [Frame::data(data), trailers(&Status::OK)];
                Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))))
            }
            Encoding::Json => {
                let mut text = String::with_capacity(held.bytes() * 3 / 2);
                R::write(&response, &mut text);
                held.until_sent(text.into(), &self.client).into()
            }
        })
    }

    async fn in_pieces(self, mut pieces: Pieces, held: Reservation) -> Response {
        // The buffer is allocated once, because reallocation can double its size.
        let expected = match self.encoding {
            _ if !self.is_whole => 0,
            Encoding::Grpc => held.bytes() + UNCHUNKED_BYTES,
            Encoding::Json => (held.bytes() * 3 / 2).min(JOINED_BYTES + LARGE_BYTES as usize),
        };
        let (mut joined, mut length) = (Vec::with_capacity(expected), 0);
        while self.is_whole && (joined.len() < JOINED_BYTES || self.encoding == Encoding::Grpc) {
            let Some(piece) = pieces.next() else { break };
            joined.extend_from_slice(&piece);
            tokio::task::yield_now().await;
        }
        if self.encoding == Encoding::Json {
            for piece in pieces.clone() {
                length += piece.len();
                tokio::task::yield_now().await;
            }
            if length == 0 {
                return self
                    .encoding
                    .success(held.until_sent(joined.into(), &self.client).into());
            }
            length += joined.len();
        }
        let joined = Some(Bytes::from(joined)).filter(|joined| !joined.is_empty());
        let data = held.until_all_sent(joined.into_iter().chain(pieces), &self.client);
        let frames = data.map(Frame::data).chain(self.encoding.end(&Status::OK));
        let body = StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>)));
        let mut response = self.encoding.success(Body::new(body));
        if length > 0 {
            response
                .headers_mut()
                .insert(header::CONTENT_LENGTH, length.into());
        }
        response
    }

    /// Returns whether the answer is an endless one of the gateway. A renewal is answered at once, and must not fail because
    /// watches have taken all permits.
    fn is_endless_json(&self) -> bool {
        self.encoding == Encoding::Json && self.count.method.method != "LeaseKeepAlive"
    }

    /// Takes the permit that a stream of responses has to hold, if it needs one.
    pub(super) fn permit(&self, service: &Service) -> Result<Option<Permit>> {
        if !self.is_endless_json() {
            return Ok(None);
        }
        let permit = service.settings.endless_answers.try_acquire(service.owner());
        permit.map(Some).ok_or_else(|| {
            service.note_refused(RequestKind::Watch, ErrorCode::Overloaded);
            no_permit()
        })
    }

    /// Sends `responses` up to the first error. They are produced only as fast as the client reads.
    pub(super) fn many<R: Outgoing>(
        self,
        responses: impl Stream<Item = Result<R>> + Send + Unpin + 'static,
    ) -> Response {
        let (encoding, is_endless_json) = (self.encoding, self.is_endless_json());
        let memory = self.memory.clone();
        let style = Style {
            encoding,
            is_whole: self.is_whole,
        };
        let responses = responses.and_then(move |response| {
            let (response, mut held) = (response.prepare(style), memory.response());
            async move {
                held.resize_first(response.own_bytes()).await;
                Ok((response, held))
            }
        });
        // A snapshot is the only stream of the gateway whose responses are worthless without the last one.
        let is_file = encoding == Encoding::Json && self.count.method.method == "Snapshot";
        let body = Streamed {
            is_file,
            reply: self,
            responses: Some(responses.boxed()),
            shared: None,
            end: None,
        };
        let mut response = encoding.success(Body::new(body));
        if is_endless_json && !is_file {
            response.extensions_mut().insert(EndsWithClient);
        }
        response
    }
}

/// The body of a call with many responses.
struct Streamed<S> {
    /// An error fails the transfer, after its line.
    is_file: bool,
    reply: Reply,
    /// `None` after the last response.
    responses: Option<S>,
    /// Bytes that follow the last piece.
    shared: Option<Bytes>,
    end: Option<Frame<Bytes>>,
}

impl<R: Message, S: Stream<Item = Result<(Prepared<R>, Reservation)>> + Unpin> Streamed<S> {
    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<Option<(Prepared<R>, Reservation)>> {
        if let Some(responses) = &mut self.responses {
            match ready!(responses.poll_next_unpin(context)).unwrap_or(Err(Status::OK)) {
                Ok(response) => return Poll::Ready(Some(response)),
                Err(status) => {
                    self.responses = None;
                    self.reply.count.code = status.code;
                    self.end = self.reply.encoding.end(&status);
                }
            }
        }
        Poll::Ready(None)
    }
}

impl<R: Message, S: Stream<Item = Result<(Prepared<R>, Reservation)>> + Unpin> HttpBody for Streamed<S> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(shared) = self.shared.take() {
            return Poll::Ready(Some(Ok(Frame::data(shared))));
        }
        let Some((response, mut held)) = ready!(self.poll_response(context)) else {
            let has_failed = self.is_file && self.reply.count.code != Code::OK;
            let failure = || has_failed.then(|| Err(io::Error::other("the snapshot is incomplete")));
            return Poll::Ready(self.end.take().map(Ok).or_else(failure));
        };
        let (encoding, mut data, mut messages) = (self.reply.encoding, BytesMut::new(), 1);
        self.shared = response.write(encoding, &mut data);
        // Some clients of the gateway parse each chunk as one document.
        while encoding == Encoding::Grpc
            && self.shared.is_none()
            && data.len() < BATCH_BYTES
            && let Poll::Ready(Some((response, last))) = self.poll_response(context)
        {
            // Only the last response of a batch can be large.
            held = last;
            messages += 1;
            self.shared = response.write(encoding, &mut data);
        }
        let sent = data.len() + self.shared.as_ref().map_or(0, Bytes::len);
        self.reply.count.sent(sent, messages);
        let data = match self.shared.take_if(|_| data.is_empty()) {
            Some(shared) => shared,
            None => held.until_sent(data.freeze(), &self.reply.client),
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}
