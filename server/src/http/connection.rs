//! One connection: its requests and answers. It records whether it is idle, because idle connections are
//! closed when the limit is reached ([`Activity`]).

use std::future::{pending, poll_fn};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::ops::DerefMut;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderName, HeaderValue, Request, Response, Version, header};
use axum::response::IntoResponse;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulConnection;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep, sleep_until};

use super::activity::{Activity, ClientEnd};
use super::authority::AuthorityFilter;
use super::breaking::Breaking;
use super::coalesced::Coalesced;
use super::content;
use super::counts::Counts;
use super::early_calls::EarlyCalls;
use super::error::HttpError;
use super::executor::{Executor, with_requests};
use super::foreign_page;
use super::gate;
use super::giving_up::GivingUp;
use super::host::AllowedHosts;
use super::pacing::Pacing;
use super::services::Services;
use super::tls::Transport;
use crate::access::Caller;
use crate::etcd::{AfterUpgrade, EndsWithClient, is_upgrade};
use crate::runtime::{Stop, StopGuard, Transfer, Visit, when_woken};
use crate::system;

/// Time that an HTTP/1 connection stays open after a stop or the gate has sent it away. A request that is on its way gets an answer
/// with `Connection: close`; a reset would leave its outcome unknown.
const LAST_REQUEST: Duration = Duration::from_millis(100);

/// Time that a displaced HTTP/2 connection stays after its GOAWAY, so that a call on its way is still served.
const LAST_CALLS: Duration = Duration::from_millis(250);

/// Number of such connections of a port. They have no file of the budget, so further ones end right after their GOAWAY.
pub(super) const MAX_LEAVING: usize = 32;

/// The address of a connection's client, if the system knows it.
#[derive(Clone, Debug)]
pub(super) struct Client(pub(super) Option<SocketAddr>);

/// Resources of one connection.
pub(super) struct Connection {
    pub(super) http: auto::Builder<Executor>,
    pub(super) services: Services,
    pub(super) counts: Counts,
    pub(super) activity: Arc<Activity>,
    pub(super) client: Client,
    /// Signals that the server stops.
    pub(super) stop: Stop,
    pub(super) serving: StopGuard,
    /// The places of [`MAX_LEAVING`].
    pub(super) leaving: Arc<Semaphore>,
    /// The hosts that a client of the API without TLS can name; `None`: it is another one.
    pub(super) hosts: Option<Arc<AllowedHosts>>,
    /// Time within which an HTTP/2 client has to send something, at least the answer to a ping; `None`: it gets no pings.
    pub(super) longest_silence: Option<Duration>,
}

impl Connection {
    /// Answers the requests of one connection until it or the server ends.
    pub(super) async fn run(self, stream: Box<dyn Transport>, credentials: Caller) -> io::Result<()> {
        let (stream, visit, early_calls) = match self.services.gate() {
            Some(gate) => {
                let admitted = gate::admit(stream, gate, &self.stop).await?;
                (admitted.stream, Some(admitted.visit), admitted.early_calls)
            }
            None => (stream, None, None),
        };
        let transfer = Transfer::default();
        let too_slow = pin!(transfer.too_slow(self.client.0));
        let after_upgrade = AfterUpgrade::default();
        let service = noted(
            self.services,
            credentials,
            self.counts,
            (self.activity.clone(), transfer.clone()),
            (self.stop, visit.clone(), after_upgrade.clone()),
            (self.hosts, early_calls),
        );
        let activity = self.activity;
        let stream = TokioIo::new(NotedStream {
            stream: Coalesced::new(stream),
            activity: activity.clone(),
            transfer: transfer.clone(),
            ahead: None,
            last_byte: Instant::now(),
            is_new: true,
            filter: AuthorityFilter::default(),
            silence: self.longest_silence.map(Silence::new),
        });
        let served = pin!(async {
            // With upgrades, the builder would ignore that a connection is restricted to HTTP/1.
            if !self.http.is_http2_available() {
                let connection = Box::pin(self.http.serve_connection(stream, service));
                return serve(connection, &activity, (self.serving, visit), &self.leaving)
                    .await
                    .map(drop);
            }
            let connection = pin!(self.http.serve_connection_with_upgrades(stream, service));
            let _serving = serve(connection, &activity, (self.serving, visit), &self.leaving).await?;
            if let Some(socket) = after_upgrade.take() {
                let _open = OpenRequest::new(&activity);
                socket.await;
            }
            Ok(())
        });
        tokio::select! {
            biased;
            error = when_woken(too_slow) => Err(error),
            ended = with_requests(served) => ended,
        }
    }
}

/// Speaks HTTP until the connection ends or is upgraded. Returns the guard if the stop still has to wait for it.
async fn serve(
    mut connection: Pin<impl DerefMut<Target: GracefulConnection<Error = BoxError>>>,
    activity: &Activity,
    (mut serving, visit): (StopGuard, Option<Visit>),
    leaving: &Semaphore,
) -> io::Result<Option<StopGuard>> {
    let is_displaced = {
        let sent_away = async {
            match &visit {
                Some(visit) => visit.sent_away(|| activity.is_multiplexed()).await,
                None => pending().await,
            }
        };
        let stopped = async {
            tokio::select! {
                () = serving.begun() => {}
                () = sent_away => {}
            }
            if !activity.is_multiplexed() {
                tokio::time::sleep(LAST_REQUEST).await;
            }
        };
        let has_to_end = pin!(async {
            tokio::select! {
                () = activity.displaced.notified() => true,
                () = stopped => false,
            }
        });
        tokio::select! {
            // GOAWAY has to precede the end of the streams, which clients then open elsewhere.
            biased;
            is_displaced = when_woken(has_to_end) => Ok(is_displaced),
            ended = connection.as_mut() => Err(ended),
        }
    };
    let is_displaced = match is_displaced {
        Ok(is_displaced) => is_displaced,
        Err(ended) => return ended.map(|()| Some(serving)).map_err(io::Error::other),
    };
    connection.as_mut().graceful_shutdown();
    if !is_displaced {
        // The node itself ends the watches of `/v1/watch`, so its stop must not wait for them.
        let serving = (!activity.is_endless()).then_some(serving);
        tokio::select! {
            ended = connection.as_mut() => return ended.map(|()| serving).map_err(io::Error::other),
            // A client that ignores GOAWAY must not keep its slot from others.
            () = activity.displaced.notified() => {}
        }
    }
    let place = leaving.try_acquire();
    let time = place.as_ref().map_or(Duration::from_millis(1), |_| LAST_CALLS);
    let ended = tokio::time::timeout(time, connection.as_mut()).await?;
    ended.map(|()| None).map_err(io::Error::other)
}

/// The service of one connection. It counts the answers and records the stage of the connection.
fn noted(
    services: Services,
    credentials: Caller,
    counts: Counts,
    (activity, transfer): (Arc<Activity>, Transfer),
    (stop, visit, after_upgrade): (Stop, Option<Visit>, AfterUpgrade),
    (hosts, early_calls): (Option<Arc<AllowedHosts>>, Option<EarlyCalls>),
) -> impl Service<Request<Incoming>, Response = Response<NotedBody>, Error = BoxError, Future: Send + 'static>
{
    let node = Arc::new(services.node().clone());
    service_fn(move |mut request: Request<Incoming>| {
        if request.version() == Version::HTTP_2 {
            add_host(&mut request);
        }
        let open = OpenRequest::new(&activity);
        let is_upgrade = is_upgrade(&request);
        if is_upgrade {
            request.extensions_mut().insert(after_upgrade.clone());
        }
        if let Some(arrival) = early_calls.as_ref().and_then(EarlyCalls::next) {
            request.extensions_mut().insert(arrival);
        }
        let mut giving_up = (!is_upgrade)
            .then(|| GivingUp::of(&request, &activity, &node))
            .flatten();
        let is_sent_away = || !is_upgrade && visit.as_ref().is_some_and(Visit::must_end);
        let is_last = !activity.is_multiplexed() && (stop.has_begun() || is_sent_away());
        let reset = visit
            .as_ref()
            .and_then(|visit| gate::refused_stream(&request, visit.gate()));
        let has_no_chunks = request.version() == Version::HTTP_10;
        let has_body = request.version() != Version::HTTP_2 && !request.body().is_end_stream();
        let named = hosts
            .as_ref()
            .map_or(Ok(()), |hosts| hosts.check(&request, services.users()));
        let answered = match named.and_then(|()| check(&request)) {
            Ok(()) => match reset {
                None => Ok(services.call(&credentials, &transfer, request)),
                Some(reset) => Err(BoxError::from(reset)),
            },
            Err(refused) => Ok(Box::pin(std::future::ready(refused.into_response())) as _),
        };
        let counts = counts.clone();
        async move {
            let mut answered = answered?;
            let mut polls = 0_u8;
            let mut response = poll_fn(|context| {
                polls = polls.saturating_add(1);
                if let Some(giving_up) = &mut giving_up {
                    giving_up.check(context)?;
                }
                answered.as_mut().poll(context).map(io::Result::Ok)
            })
            .await?;
            drop(giving_up);
            // hyper closes the connection after an unread body that is not complete. It says so in the answer only if it has
            // had a turn since the body was dropped.
            if has_body && (polls == 1 || !response.status().is_success()) {
                drop(answered);
                tokio::task::yield_now().await;
            }
            counts.answered(&response);
            add_proxy_fields(&mut response);
            if is_last {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            if has_no_chunks && response.body().size_hint().exact().is_none() {
                open.0.breaking.begin_unframed();
            }
            let marks = response.extensions_mut();
            let ends_with = marks.remove::<EndsWithClient>().map(|_| ClientEnd::default());
            if let Some(client) = marks.remove::<ClientEnd>().or_else(|| ends_with.clone()) {
                open.0.begin_endless_answer(client);
            }
            Ok(response.map(|body| NotedBody {
                body,
                ends_with,
                pacing: Pacing::default(),
                open,
            }))
        }
    })
}

/// Adds `Host` to a browser's HTTP/2 request, which has it in its target. It is compared with `Origin`.
fn add_host(request: &mut Request<Incoming>) {
    if request.headers().contains_key(header::ORIGIN)
        && let Some(Ok(host)) = request.uri().authority().map(|host| host.as_str().parse())
    {
        request.headers_mut().insert(header::HOST, host);
    }
}

/// Refuses requests that no call may execute.
fn check(request: &Request<Incoming>) -> Result<(), HttpError> {
    let (method, path, fields) = (request.method(), request.uri().path(), request.headers());
    // A browser lets every page open a WebSocket, and read from it.
    if is_upgrade(request) {
        foreign_page::refuse(fields)?;
    }
    foreign_page::refuse_change(method, fields)?;
    content::check_condition(method, path, fields)
}

/// Adds header fields for caches and proxies, unless the answer has its own. gRPC needs none.
fn add_proxy_fields(response: &mut Response<Body>) {
    if response.headers().get(header::CONTENT_TYPE) == Some(&raftkv_etcd::CONTENT_TYPE) {
        return;
    }
    let is_stream = response.body().size_hint().exact().is_none();
    let fields = response.headers_mut();
    // Without it a cache may keep an answer and serve it after later writes; Varnish does so for two minutes.
    fields
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    if is_stream {
        // nginx would hold it back until a buffer is full.
        fields.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    }
}

const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The byte stream of a connection.
struct NotedStream {
    stream: Coalesced<Box<dyn Transport>>,
    activity: Arc<Activity>,
    transfer: Transfer,
    /// The first byte of the next request, if it was read while checking whether the client still sends.
    ahead: Option<u8>,
    /// When HTTP/1 has last received something.
    last_byte: Instant,
    /// No read has emptied the socket yet.
    is_new: bool,
    filter: AuthorityFilter,
    silence: Option<Silence>,
}

/// The time-out of a ping at a full socket. hyper notices it too, but then waits until it has sent GOAWAY.
struct Silence {
    longest: Duration,
    since: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Silence {
    fn new(longest: Duration) -> Silence {
        Silence {
            longest,
            since: Instant::now(),
            timer: None,
        }
    }

    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let end = self.since + self.longest;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(end)));
        if timer.deadline() != end {
            timer.as_mut().reset(end);
        }
        timer.as_mut().poll(context)
    }
}

impl NotedStream {
    /// Passes on the result of a write. One that has to wait fails when the client has missed a ping.
    fn unless_silent<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match &mut self.silence {
            Some(silence) if written.is_pending() && self.filter.is_http2() => {
                ready!(silence.poll_end(context));
                let message = "the client neither reads nor answers a ping";
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
            }
            _ => written,
        }
    }

    /// Reads what has arrived, and notes the end of the input. Returns whether there was something, or that end.
    fn read_arrived(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> io::Result<bool> {
        let before = buffer.filled().len();
        match Pin::new(&mut self.stream).poll_read(context, buffer) {
            Poll::Pending => return Ok(false),
            // This is the end of TLS without its alert.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Poll::Ready(read) => read?,
        }
        if buffer.filled().len() == before {
            self.note_end();
        }
        Ok(true)
    }

    fn note_end(&self) {
        self.activity.silence_before_end.get_or_init(|| {
            let in_socket = self.stream.get_ref().tcp().and_then(system::since_last_data);
            self.last_byte.elapsed().max(in_socket.unwrap_or_default())
        });
    }

    /// Checks during a write or an endless answer whether the client has ended its input; hyper does not read then.
    fn look_ahead(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if !self.read_arrived(context, &mut buffer)? {
            return Ok(());
        }
        self.ahead = buffer.filled().first().copied();
        if self.ahead.is_none() {
            self.activity.client_ended();
        }
        // The request and the answer have already been polled in this turn.
        context.waker().wake_by_ref();
        Ok(())
    }

    /// Continues a read of HTTP/1, so that an end of the input which has arrived is known before the request runs. The runtime
    /// knows when a socket is empty or closed. Only a new socket has had no event yet, and needs a system call.
    fn read_on(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        self.last_byte = Instant::now();
        while buffer.remaining() > 0
            && self.activity.silence_before_end.get().is_none()
            && self.read_arrived(context, buffer)?
        {}
        if buffer.remaining() > 0
            && std::mem::take(&mut self.is_new)
            && let Some(tcp) = self.stream.get_ref().tcp()
        {
            match SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]) {
                Ok(0) => self.note_end(),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
}

impl AsyncRead for NotedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        loop {
            buffer.put_slice(&self.filter.take(buffer.remaining()));
            if buffer.filled().len() > before || buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            match self.ahead.take() {
                Some(byte) => buffer.put_slice(&[byte]),
                None => ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?,
            }
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            if !self.filter.is_http2() {
                self.read_on(context, buffer)
                    .inspect_err(|_| buffer.set_filled(before))?;
            }
            let received = buffer.filled().len() - before;
            let usable = self.filter.pass(&buffer.filled()[before..]);
            buffer.set_filled(before + usable);
            if self.filter.is_http2() {
                self.activity.multiplex();
                self.stream.turn_on();
                if let Some(silence) = &mut self.silence {
                    silence.since = Instant::now();
                }
            }
            self.activity.received();
            self.transfer.add(received);
        }
    }
}

impl AsyncWrite for NotedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.activity.breaking.before_write(&**self.stream.get_ref());
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        let count = ready!(self.unless_silent(written, context))?;
        self.transfer.add(count);
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        ready!(self.unless_silent(flushed, context))?;
        self.activity.breaking.after_flush()?;
        self.activity.sent();
        if self.activity.awaits_end() && self.ahead.is_none() {
            self.look_ahead(context)?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Breaking::before_shutdown(&**self.stream.get_ref());
        let ended = Pin::new(&mut self.stream).poll_shutdown(context);
        self.unless_silent(ended, context)
    }
}

/// The body of an answer. Dropping it ends the request.
struct NotedBody {
    body: Body,
    /// Ends a body that cannot notice the end of its client.
    ends_with: Option<ClientEnd>,
    pacing: Pacing,
    open: OpenRequest,
}

impl HttpBody for NotedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.ends_with.as_ref().is_some_and(ClientEnd::has_come) {
            return Poll::Ready(None);
        }
        ready!(self.pacing.poll_turn(context));
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => self.pacing.sent(frame.data_ref().map_or(0, Bytes::len)),
            Some(Err(_)) if !self.open.0.is_multiplexed() => {
                // hyper flushes next, and that ends the connection.
                self.open.0.breaking.break_off();
                self.body = Body::from_stream(futures_util::stream::pending::<io::Result<Bytes>>());
                self.ends_with = None;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Some(Err(_)) | None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A request under way, until it is answered or cancelled.
struct OpenRequest(Arc<Activity>);

impl OpenRequest {
    fn new(activity: &Arc<Activity>) -> OpenRequest {
        activity.asked();
        OpenRequest(Arc::clone(activity))
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.answered();
    }
}
