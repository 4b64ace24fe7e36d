//! One call over gRPC or the gateway: identifies the client, reads its requests and runs the handler.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use axum::http::{HeaderMap, Request, header};
use axum::response::Response;
use futures_util::future::OptionFuture;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use raftkv_etcd::{Code, Frames, Message, Status};
use serde_json::Value;

use super::ending::Ending;
use super::reply::{Encoding, Reply};
use super::session::Session;
use super::{Result, Service, errors};
use crate::access::{Credentials, LoginError};
use crate::metrics::MethodName;

/// Maximum size of a received message, as in etcd.
const MAX_MESSAGE_BYTES: usize = 2 << 20;

/// Maximum size of the body of a gateway call: a message of that size in base64.
const MAX_JSON_BYTES: usize = 3 << 20;

/// A call whose requests were not read yet.
pub(super) struct Call {
    session: Session,
    body: Incoming,
    reply: Reply,
    ending: Ending,
}

impl Call {
    pub(super) fn new(
        service: &Arc<Service>,
        credentials: &Credentials,
        (encoding, method): (Encoding, &'static MethodName),
        request: Request<Incoming>,
    ) -> Result<Call> {
        let mut count = service.calls.start(method);
        let fields = request.headers();
        // Clients send their invalid token along when they ask for a new one.
        let token = token(fields).filter(|_| method.method != "Authenticate");
        let login = credentials
            .log_in(token)
            .map_err(|error| login_refused(&error, errors::INVALID_TOKEN));
        let has_leader = match encoding {
            Encoding::Grpc => "hasleader",
            Encoding::Json => "grpc-metadata-hasleader",
        };
        let session = Session {
            service: service.clone(),
            login: login.inspect_err(|status| count.code = status.code)?,
            requires_leader: fields.get(has_leader).is_some_and(|value| value == "true"),
        };
        Ok(Call {
            session,
            ending: Ending::new(encoding, method.method, fields)
                .inspect_err(|status| count.code = status.code)?,
            body: request.into_body(),
            reply: Reply { encoding, count },
        })
    }

    /// Serves a method with one request and one response.
    pub(super) async fn unary<M: Message, R: Message>(
        self,
        handler: impl AsyncFnOnce(&Session, M) -> Result<R>,
    ) -> Response {
        let Call {
            session,
            body,
            reply,
            ending,
        } = self;
        let request = match single(&session, reply.encoding, body).await {
            Ok(request) => request,
            Err(status) => return reply.refuse(&status),
        };
        let ended = ending
            .is_possible()
            .then(|| Box::pin(ending.reached(session.clone())));
        let outcome = tokio::select! {
            biased;
            Some(status) = OptionFuture::from(ended) => Err(status),
            outcome = handler(&session, request) => outcome,
        };
        reply.one(outcome)
    }

    /// Serves a method with one request and many responses.
    pub(super) async fn server_stream<M: Message, R: Message, S>(
        self,
        handler: fn(Session, M) -> S,
    ) -> Response
    where
        S: Stream<Item = Result<R>> + Send + 'static,
    {
        let first = async {
            Requests::open(self.reply.encoding, self.body)
                .await?
                .next()
                .await?
                .ok_or_else(incomplete)
        };
        let request = in_time(&self.session, first).await;
        let responses = request.map(|request| handler(self.session.clone(), request));
        begin_stream(self.session, self.reply, self.ending, responses).await
    }

    /// Serves a method with many requests and responses.
    pub(super) async fn bidi_stream<M: Message, R: Message, S>(
        self,
        handler: fn(Session, Requests<M>) -> S,
    ) -> Response
    where
        S: Stream<Item = Result<R>> + Send + 'static,
    {
        let requests = in_time(&self.session, Requests::open(self.reply.encoding, self.body)).await;
        let responses = requests.map(|requests| handler(self.session.clone(), requests));
        begin_stream(self.session, self.reply, self.ending, responses).await
    }
}

fn token(fields: &HeaderMap) -> Option<&[u8]> {
    let token = fields
        .get("token")
        .or_else(|| fields.get(header::AUTHORIZATION))?
        .as_bytes();
    Some(token.strip_prefix(b"Bearer ").unwrap_or(token)).filter(|token| !token.is_empty())
}

/// Translates a refused token. `invalid` is the error if the token itself is at fault.
pub(super) fn login_refused(error: &LoginError, invalid: Status) -> Status {
    match error {
        LoginError::NotPrivate => errors::own(Code::Unauthenticated, &error.to_string()),
        _ => invalid,
    }
}

async fn in_time<T>(session: &Session, read: impl Future<Output = Result<T>>) -> Result<T> {
    let read = tokio::time::timeout(session.service.settings.body_timeout, read).await;
    read.map_err(|_| {
        errors::own(
            Code::DeadlineExceeded,
            "the request did not arrive completely in time",
        )
    })?
}

async fn single<M: Message>(session: &Session, encoding: Encoding, body: Incoming) -> Result<M> {
    let read = async {
        let mut requests = Requests::open(encoding, body).await?;
        match (requests.next().await?, requests.next().await?) {
            (Some(request), None) => Ok(request),
            (None, _) if encoding == Encoding::Json => Ok(M::default()),
            _ => Err(errors::own(
                Code::InvalidArgument,
                "this method takes exactly one request",
            )),
        }
    };
    in_time(session, read).await
}

/// Sends responses until they end, or until the call has to end.
async fn begin_stream<R: Message>(
    session: Session,
    reply: Reply,
    ending: Ending,
    responses: Result<impl Stream<Item = Result<R>> + Send + 'static>,
) -> Response {
    let responses = match session.check_leader().await.and(responses) {
        Ok(responses) => responses,
        Err(status) => return reply.refuse(&status),
    };
    let client = session.clone();
    let mut responses = responses
        .or_else(move |status| client.clone().end_stream(status))
        .boxed();
    let mut ended = Box::pin(ending.reached(session.clone()));
    let responses = stream::poll_fn(move |context| match ended.as_mut().poll(context) {
        Poll::Ready(status) => Poll::Ready(Some(Err(status))),
        Poll::Pending => responses.poll_next_unpin(context),
    });
    reply.many(responses, &session.service.settings.endless_answers)
}

/// The requests of a call.
pub(super) enum Requests<M> {
    /// gRPC requests, which arrive while responses are sent.
    Arriving(Incoming, Frames),
    /// Requests of a complete body.
    Received(VecDeque<M>),
}

impl<M: Message> Requests<M> {
    async fn open(encoding: Encoding, body: Incoming) -> Result<Requests<M>> {
        if encoding == Encoding::Grpc {
            return Ok(Requests::Arriving(body, Frames::new(MAX_MESSAGE_BYTES)));
        }
        let text = match Limited::new(body, MAX_JSON_BYTES).collect().await {
            Ok(collected) => collected.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => return Err(errors::TOO_LARGE),
            Err(_) => return Err(incomplete()),
        };
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
        let documents = serde_json::Deserializer::from_slice(text).into_iter::<Value>();
        let requests = documents.map(|json| {
            let request = json
                .map_err(|error| error.to_string())
                .and_then(|json| M::read(&json));
            request.map_err(|error| errors::own(Code::InvalidArgument, &format!("invalid JSON: {error}")))
        });
        requests.collect::<Result<_>>().map(Requests::Received)
    }

    /// Waits for the next request; `None`: the client sends no more. Cancelling this future loses nothing.
    pub(super) async fn next(&mut self) -> Result<Option<M>> {
        loop {
            let (body, frames) = match self {
                Requests::Arriving(body, frames) => (body, frames),
                Requests::Received(requests) => return Ok(requests.pop_front()),
            };
            if let Some(request) = frames.pop()? {
                return Ok(Some(request));
            }
            match body.frame().await {
                Some(Ok(frame)) => frames.push(frame.data_ref().map_or(&[], |data| data)),
                None if frames.is_empty() => *self = Requests::Received(VecDeque::new()),
                None | Some(Err(_)) => return Err(incomplete()),
            }
        }
    }
}

fn incomplete() -> Status {
    errors::own(Code::Canceled, "the request is incomplete")
}
