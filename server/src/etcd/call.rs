//! One call over gRPC or the gateway: identifies the client, reads its requests and runs the handler.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, Request, header};
use axum::response::Response;
use futures_util::future::{FutureExt, OptionFuture};
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use raftkv_etcd::{Code, Message, Status};
use raftkv_protocol::ErrorCode;

use super::ending::Ending;
use super::idempotency::IdempotencyKey;
use super::outgoing::Outgoing;
use super::reply::{Encoding, Reply};
pub(super) use super::requests::Requests;
use super::requests::{RequestBody, Unread};
use super::session::Session;
use super::{Result, Service, errors, gzip};
use crate::access::{Caller, Login};
use crate::metrics::{MethodName, RequestKind};
use crate::runtime::{MemoryBudget, Revocable, Transfer, when_woken, within};
use raftkv_replica::Patience;
use raftkv_store::client::Client;

const API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
const TOKEN: HeaderName = HeaderName::from_static("token");

// The gateway of etcd passes each field `Grpc-Metadata-NAME` on as the metadata `NAME`. etcd reads these four.
const GATEWAY_API_VERSION: HeaderName = HeaderName::from_static("grpc-metadata-client-api-version");
const GATEWAY_HAS_LEADER: HeaderName = HeaderName::from_static("grpc-metadata-hasleader");
const GATEWAY_TOKEN: HeaderName = HeaderName::from_static("grpc-metadata-token");
const GATEWAY_AUTHORIZATION: HeaderName = HeaderName::from_static("grpc-metadata-authorization");

/// A call whose requests were not read yet.
pub(super) struct Call {
    session: Session,
    body: Unread,
    reply: Reply,
    ending: Ending,
    /// The method returns stored data and changes nothing.
    is_read: bool,
}

impl Call {
    pub(super) fn new(
        service: &Arc<Service>,
        (login, client): (Result<Login>, Transfer),
        (encoding, method): (Encoding, &'static MethodName),
        request: Request<RequestBody>,
    ) -> Result<Call> {
        let fields = request.headers();
        let version = fields
            .get(API_VERSION)
            .or_else(|| fields.get(GATEWAY_API_VERSION));
        let mut count = service
            .calls
            .start(method, version.map(|version| version.as_bytes()));
        let has_leader = match encoding {
            Encoding::Grpc => HAS_LEADER,
            Encoding::Json => GATEWAY_HAS_LEADER,
        };
        let login = login.inspect_err(|status| count.code = status.code)?;
        let requires_leader = fields.get(has_leader).is_some_and(|value| value == "true");
        let ending = Ending::new(encoding, method.method, &request);
        let meter = login.meter().filter(|_| is_limited(method));
        let session = Session {
            service: service.for_client(
                (&login, meter),
                patience(method, requires_leader),
                ending.deadline_of_requests(),
            ),
            login,
            needs: None,
            requires_leader,
            key: IdempotencyKey::of(method.method, fields),
        };
        let is_whole = encoding == Encoding::Json || gzip::is_used(fields);
        Ok(Call {
            is_read: matches!(
                method.method,
                "Range" | "LeaseTimeToLive" | "LeaseLeases" | "Hash" | "HashKV" | "Leader"
            ),
            ending,
            body: Unread::new(&session, &client, encoding, request),
            reply: Reply {
                encoding,
                is_whole,
                count,
                client,
                memory: session.service.memory.clone(),
            },
            session,
        })
    }

    /// Serves a method with one request and one response.
    pub(super) fn unary<M: Message + Clone, R: Message>(
        mut self,
        handler: impl AsyncFn(&Session, M) -> Result<R>,
    ) -> impl Future<Output = Response> {
        self.session.needs = self.ending.is_endless.then(Arc::default);
        // An `async fn` would keep room for the call twice, and so would each future that is not pinned in place.
        async move {
            let (session, ending) = (&self.session, self.ending);
            let (request, held) = match in_time(session, pin!(self.body.first::<M>(session, true))).await {
                Ok(request) => request,
                Err(status) => return self.reply.refuse(&status),
            };
            if ending.has_deadline_passed() {
                return self.reply.refuse(&errors::DEADLINE_EXCEEDED);
            }
            // A call that waits for a lock must not make others wait for memory.
            let held = (!ending.is_endless).then_some(held);
            let ended = ending
                .is_possible()
                .then(|| Box::pin(ending.reached(session.clone())));
            let copy = session.login.may_have_rules().then(|| Box::new(request.clone()));
            let outcome = {
                let answer = pin!(async {
                    session.check_leader().await?;
                    let outcome = handler(session, request).await;
                    if !is_doubtful(session, self.is_read, &outcome) {
                        return outcome;
                    }
                    Box::pin(under_present_rights(
                        session,
                        self.is_read,
                        (copy, outcome),
                        &handler,
                    ))
                    .await
                });
                tokio::select! {
                    biased;
                    Some(status) = OptionFuture::from(ended) => Err(status),
                    outcome = answer => outcome,
                }
            };
            drop(held);
            self.reply
                .one(outcome.map_err(|status| ending.explain(status)))
                .await
        }
    }

    /// Serves a method with one request and many responses.
    pub(super) async fn server_stream<M: Message, R: Message, S>(
        mut self,
        handler: fn(Session, M) -> S,
    ) -> Response
    where
        S: Stream<Item = Result<R>> + Send + 'static,
    {
        self.session.needs = Some(Arc::default());
        let request = in_time(&self.session, pin!(self.body.first(&self.session, false))).await;
        let responses = request.map(|(request, _)| handler(self.session.clone(), request));
        begin_stream(self.session, self.reply, self.ending, responses).await
    }

    /// Serves a method with many requests and responses.
    pub(super) async fn bidi_stream<M: Message, R: Outgoing, S>(
        mut self,
        handler: fn(Session, Requests<M>) -> S,
    ) -> Response
    where
        S: Stream<Item = Result<R>> + Send + 'static,
    {
        self.session.needs = Some(Arc::default());
        let requests = in_time(
            &self.session,
            pin!(
                self.body
                    .all(&self.session, self.reply.count.method, self.ending.is_endless)
            ),
        )
        .await;
        if self.session.requires_leader && self.ending.is_renewing {
            let leader = self.session.service.node.state().leader_after(None);
            let _ = Box::pin(tokio::time::timeout(REOPENING_PAUSE, leader)).await;
        }
        let responses = requests.map(|requests| handler(self.session.clone(), requests));
        begin_stream(self.session, self.reply, self.ending, responses).await
    }
}

/// Time for which a new stream of renewals waits at a node without a leader. Go's client opens the next one 0.5 s after each
/// refusal, so it would otherwise do that twice a second for the whole outage.
const REOPENING_PAUSE: Duration = Duration::from_secs(1);

/// As in etcd, a call without `hasleader` waits for a leader until its time-out. A snapshot does not, because it can do
/// without one. Nor does a change of the members, which cannot be cancelled.
fn patience(method: &MethodName, requires_leader: bool) -> Patience {
    match method.method {
        "Snapshot" | "MemberAdd" | "MemberRemove" | "MemberUpdate" | "MemberPromote" | "MoveLeader" => {
            Patience::Election
        }
        _ if requires_leader => Patience::Election,
        _ => Patience::Deadline,
    }
}

/// Returns whether the rate limits count a call. In a stream of watches they count each watch instead. The other
/// methods administer the cluster, or keep or release a lease.
fn is_limited(method: &MethodName) -> bool {
    matches!(
        method.method,
        "Range"
            | "RangeStream"
            | "Put"
            | "Txn"
            | "DeleteRange"
            | "LeaseGrant"
            | "LeaseTimeToLive"
            | "LeaseLeases"
            | "Lock"
            | "Unlock"
            | "Campaign"
            | "Resign"
            | "Proclaim"
            | "Leader"
            | "Observe"
    )
}

/// The token in the header fields of a call.
pub(crate) fn token(fields: &HeaderMap) -> Option<&[u8]> {
    let token = fields
        .get(TOKEN)
        .or_else(|| fields.get(GATEWAY_TOKEN))
        .or_else(|| fields.get(header::AUTHORIZATION))
        .or_else(|| fields.get(GATEWAY_AUTHORIZATION))?
        .as_bytes();
    Some(token.strip_prefix(b"Bearer ").unwrap_or(token)).filter(|token| !token.is_empty())
}

/// Identifies the client of a call.
pub(super) fn log_in(caller: &Caller, method: &MethodName, fields: &HeaderMap) -> Result<Login> {
    // Clients send their invalid token along when they ask for a new one, and with health checks.
    let is_ignored = method.method == "Authenticate" || method.service == "grpc.health.v1.Health";
    let token = token(fields).filter(|_| !is_ignored);
    caller.log_in(token).map_err(|_| errors::INVALID_TOKEN)
}

/// The budget of the client, for messages that are counted outside of its call.
pub(super) fn memory_of(
    service: &Service,
    caller: &Caller,
    method: &MethodName,
    fields: &HeaderMap,
) -> MemoryBudget {
    let login = log_in(caller, method, fields);
    let client = login.map_or_else(|_| Client::new(None, caller.address), |login| login.client());
    service.memory.for_client(client.share())
}

/// Lets a stream of watches begin although its token is invalid. As in etcd, each of its watches is then cancelled.
/// Only after that does jetcd log in again.
pub(super) fn without_valid_token(caller: &Caller, method: &MethodName, refusal: Status) -> Result<Login> {
    match refusal == errors::INVALID_TOKEN && method.service == "etcdserverpb.Watch" {
        true => caller.with_refused_token().map_err(|_| errors::INVALID_TOKEN),
        false => Err(refusal),
    }
}

/// Returns whether a change of the users may have decided the outcome of a call.
fn is_doubtful<R>(session: &Session, is_read: bool, outcome: &Result<R>) -> bool {
    match outcome {
        // These refusals have no effect. A guard that fails arrives as `STOPPED`.
        Err(status) if [errors::PERMISSION_DENIED, errors::USER_EMPTY, errors::STOPPED].contains(status) => {
            true
        }
        _ => is_read && session.login.is_outdated(),
    }
}

/// Runs a handler again with the copy of its request, if the rights of the client have changed.
async fn under_present_rights<M, R>(
    session: &Session,
    is_read: bool,
    (copy, outcome): (Option<Box<M>>, Result<R>),
    handler: &impl AsyncFn(&Session, M) -> Result<R>,
) -> Result<R> {
    match (session.renewed().await, copy) {
        (Some(renewed), Some(request)) => handler(&renewed?, *request).await,
        // After these errors, clients log in and repeat the call.
        (Some(renewed), None) => renewed?.check_named().and(Err(errors::OLD_AUTH_REVISION)),
        (None, _) if is_read && session.login.is_outdated() => Err(errors::OLD_AUTH_REVISION),
        (None, _) => outcome,
    }
}

async fn in_time<T>(session: &Session, read: Pin<&mut impl Future<Output = Result<T>>>) -> Result<T> {
    let read = within(session.service.settings.body_timeout, read).await;
    read.ok_or_else(|| {
        errors::own(
            Code::DeadlineExceeded,
            "the request did not arrive completely in time",
        )
    })
    .flatten()
    .inspect_err(|_| {
        session
            .service
            .note_refused(RequestKind::Unread, ErrorCode::BadRequest)
    })
}

/// Sends responses until they end, or until the call has to end.
async fn begin_stream<R: Outgoing>(
    session: Session,
    reply: Reply,
    ending: Ending,
    responses: Result<impl Stream<Item = Result<R>> + Send + 'static>,
) -> Response {
    let responses = session.leader_lost().now_or_never().map_or(responses, Err);
    let (responses, permit) =
        match responses.and_then(|responses| Ok((responses, reply.permit(&session.service)?))) {
            Ok(permitted) => permitted,
            Err(status) => return reply.refuse(&status),
        };
    let client = session.clone();
    let responses = responses.or_else(move |status| {
        // The permit ends with these responses.
        let _held = &permit;
        client.clone().end_stream(status)
    });
    let client = session.clone();
    let refusal = async move { stream::iter([Err(client.rights_ended().await)]).boxed() };
    let responses = Revocable::new(responses.boxed(), refusal);
    let reached = ending.reached(session.clone());
    let mut ended = Box::pin(async move { when_woken(pin!(reached)).await });
    let responses = stream::poll_fn(move |context| {
        // The check comes last, so that it sees each change of the rules that precedes the response.
        let response = responses.lock().poll_next_unpin(context);
        match ended.as_mut().poll(context) {
            Poll::Ready(status) => Poll::Ready(Some(Err(status))),
            Poll::Pending => response,
        }
    });
    let mut responses = responses.fuse();
    let mut first = None;
    // As in etcd, a renewal or a snapshot of the gateway that fails at once has the HTTP status of its error.
    if reply.encoding == Encoding::Json && !ending.is_endless {
        first = match responses.next().await {
            Some(Err(status)) => return reply.refuse(&status),
            first => first,
        };
    }
    let responses = stream::iter(first).chain(responses);
    reply.many(responses)
}
