//! Task that owns a connection: it sends the requests of many callers in one
//! write, and distributes the answers.
//!
//! The task lives as long as callers may send requests, and reconnects when its connection is lost, or when
//! its node cannot serve (`departures.rs`). It enforces the deadlines itself, because only the task knows whether a request was sent before its deadline,
//! and a single timer is enough for all requests. If a caller drops its future, its channel is closed: an
//! unsent request is skipped, and the slot of a sent one is freed by the answer or the deadline.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{Address, Request, Response, WatchControl};
use raftkv_tls::Addresses;
use raftkv_tls::token::Token;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::backoff::Backoff;
use crate::call::{Call, Delivery, Undelivered, Waiter, WatchNumber};
use crate::connection::{Connection, ConnectionError, Opening};
use crate::departures::Departures;
use crate::endpoint::Dialling;
use crate::in_flight::InFlight;
use crate::login::{Credentials, NotOpened};
use crate::names;

/// Maximum number of requests in flight on a connection. Further requests wait in the task's queue, and then
/// with their callers.
pub(crate) const IN_FLIGHT_LIMIT: u32 = 8192;

/// Maximum number of calls in the queue of the task.
pub(crate) const QUEUE_LIMIT: usize = 8192;

/// Shortest and longest pause after a failed connection attempt.
const RECONNECT_FIRST: Duration = Duration::from_millis(10);
const RECONNECT_LONGEST: Duration = Duration::from_secs(1);

/// Signal that all callers are gone.
struct NobodyCalls;

/// The end of a connection's service.
enum End {
    Lost(ConnectionError),
    /// Its node cannot serve, or the client has moved to another cluster. The next connection is due at this time.
    Left(Instant),
}

/// Request that was sent.
struct Sent {
    at: Instant,
    deadline: Instant,
    answer: oneshot::Sender<Delivery>,
}

/// Watches of a connection. They are kept apart from requests with a single answer, so that those stay cheap.
type Watches = BTreeMap<WatchNumber, mpsc::UnboundedSender<Delivery>>;

/// Runs the task until all senders of `calls` are gone.
pub(crate) async fn run(address: Address, dialling: Dialling, calls: mpsc::Receiver<Call>) {
    Lane::new(address, dialling, calls).run().await;
}

struct Lane {
    address: Address,
    dialling: Dialling,
    calls: mpsc::Receiver<Call>,
    /// Calls that were taken from the queue and are not sent yet.
    waiting: Vec<Call>,
    in_flight: InFlight<Sent>,
    watches: Watches,
    /// Lower limit of the deadlines of all waiting and sent requests. Answers do not update it: most requests
    /// are answered long before their deadline, so searching all of them once per time-out is enough.
    next_deadline: Option<Instant>,
    /// Time since when the server owes an answer and has completed none; `None` if it owes no answer.
    silent_since: Option<Instant>,
    /// Time of the last bytes that did not complete an answer.
    part_received_at: Option<Instant>,
    /// Earliest time of the next connection attempt.
    not_before: Instant,
    backoff: Backoff,
    departures: Departures,
    /// The peer of the last connection. If the name has further addresses, the next connection tries those first.
    last_peer: Option<SocketAddr>,
}

impl Lane {
    fn new(address: Address, dialling: Dialling, calls: mpsc::Receiver<Call>) -> Lane {
        Lane {
            address,
            dialling,
            calls,
            waiting: Vec::new(),
            in_flight: InFlight::new(IN_FLIGHT_LIMIT),
            watches: Watches::new(),
            next_deadline: None,
            silent_since: None,
            part_received_at: None,
            not_before: Instant::now(),
            backoff: Backoff::new(RECONNECT_FIRST, RECONNECT_LONGEST),
            departures: Departures::new(),
            last_peer: None,
        }
    }

    async fn run(mut self) {
        loop {
            if self.waiting.is_empty() && self.gather().await.is_err() {
                return;
            }
            let error = match self.connect().await {
                Err(NobodyCalls) => return,
                Ok(Err(error)) => error,
                Ok(Ok(mut connection)) => {
                    self.backoff.reset();
                    (self.silent_since, self.last_peer) = (None, connection.socket_address());
                    match self.serve(&mut connection).await {
                        Err(NobodyCalls) => return,
                        Ok(End::Lost(error)) => error,
                        Ok(End::Left(next)) => {
                            self.not_before = next;
                            self.leave(connection);
                            continue;
                        }
                    }
                }
            };
            self.not_before = Instant::now() + self.backoff.next(fastrand::u32(..));
            self.fail_all(error);
        }
    }

    /// Waits for calls and takes all that are queued, up to the number of free slots.
    async fn gather(&mut self) -> Result<(), NobodyCalls> {
        let first = self.waiting.len();
        let room = self.in_flight.room() - first;
        if self.calls.recv_many(&mut self.waiting, room).await == 0 {
            return Err(NobodyCalls);
        }
        let earliest = self.waiting[first..].iter().map(|call| call.deadline).min();
        self.next_deadline = [self.next_deadline, earliest].into_iter().flatten().min();
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.in_flight.room() > self.waiting.len()
    }

    /// Connects, after the pause that follows a failure.
    async fn connect(&mut self) -> Result<Result<Connection, ConnectionError>, NobodyCalls> {
        let (address, not_before) = (self.address.clone(), self.not_before);
        let Dialling {
            tls,
            trust,
            credentials,
            silence,
            home,
            ..
        } = self.dialling.clone();
        let failed = |source| ConnectionError::Connect {
            address: address.clone(),
            source,
        };
        let unconnected = || ConnectionError::ConnectTimedOut {
            address: address.clone(),
            after: silence.connecting,
        };
        let expired = &Undelivered::ExpiredUnsent;
        self.meanwhile(sleep_until(not_before), unconnected, expired)
            .await?;
        let unresolved = || failed(names::late());
        let late = Undelivered::NotSent(Arc::new(unresolved()));
        let patience = match home.cluster() {
            None => names::FIRST_FRESH_TIMEOUT,
            Some(_) => names::FRESH_TIMEOUT,
        };
        let addresses = match self
            .meanwhile(names::resolve(&address, patience), unresolved, &late)
            .await?
        {
            Ok(addresses) => self.last_peer.into_iter().fold(addresses, Addresses::ending_with),
            Err(source) => return Ok(Err(failed(source))),
        };
        let mut opening = Opening {
            tls: tls.as_deref(),
            trust,
            token: None,
            has_secret: credentials.is_some(),
            cluster: home.expected(),
        };
        // The cluster is checked before it gets any credentials.
        if home.is_in_doubt() {
            let admitting = async {
                let anonymous = Connection::open_one(&address, &addresses, opening, silence.connecting);
                home.admit(anonymous.await?).await
            };
            match self.meanwhile(admitting, unconnected, expired).await? {
                Ok(anonymous) if credentials.is_some() => opening.cluster = anonymous.cluster(),
                outcome => return Ok(outcome),
            }
        }
        let open = |token: Option<Token>| {
            let (address, addresses) = (&address, &addresses);
            async move {
                let opening = Opening {
                    token: token.as_ref(),
                    ..opening
                };
                Connection::open_one(address, addresses, opening, silence.connecting).await
            }
        };
        let connecting = async {
            match &credentials {
                None => Ok(open(None).await?),
                Some(Credentials::Token(source)) => Ok(source.connect(open).await?),
                Some(Credentials::Password(login)) => login.connect(open).await,
            }
        };
        Ok(match self.meanwhile(connecting, unconnected, expired).await? {
            Ok(connection) => {
                home.note(connection.cluster());
                Ok(connection)
            }
            Err(NotOpened::Failed(error)) => Err(error),
            Err(NotOpened::Busy(response)) => {
                for call in self.waiting.drain(..) {
                    call.waiter.deliver(Ok(Response::clone(&response)));
                }
                Err(ConnectionError::Closed { address })
            }
        })
    }

    /// Waits for a step of connecting, while new calls are accepted and deadlines enforced. Calls that have
    /// waited for too long fail, so that another server can be tried; the step continues. A call whose
    /// deadline passes gets `expired`.
    async fn meanwhile<T>(
        &mut self,
        step: impl Future<Output = T>,
        overdue: impl Fn() -> ConnectionError,
        expired: &Undelivered,
    ) -> Result<T, NobodyCalls> {
        let patience = self.dialling.silence.connecting;
        let mut overdue_at = self.not_before.max(Instant::now()) + patience;
        tokio::pin!(step);
        loop {
            let (deadline, has_room) = (self.next_deadline, self.has_room());
            tokio::select! {
                biased;
                outcome = &mut step => return Ok(outcome),
                () = reached(deadline) => { let _nothing_is_in_flight = self.expire_with(expired); }
                () = sleep_until(overdue_at) => {
                    self.fail_waiting(&Arc::new(overdue()));
                    overdue_at += patience;
                }
                gathered = self.gather(), if has_room => gathered?,
            }
        }
    }

    /// Serves calls on a connection until it ends, and returns the reason of the end.
    async fn serve(&mut self, connection: &mut Connection) -> Result<End, NobodyCalls> {
        let cluster = self.dialling.home.cluster();
        loop {
            if !self.waiting.is_empty() && self.dialling.home.cluster() != cluster {
                return Ok(End::Left(Instant::now()));
            }
            if let Err(error) = self.send_waiting(connection) {
                return Ok(End::Lost(error));
            }
            let (deadline, has_room) = (self.next_deadline, self.has_room());
            let buffered = connection.buffered_bytes();
            tokio::select! {
                moved = connection.drive() => {
                    let has_received = connection.buffered_bytes() > buffered;
                    match moved.and_then(|()| self.hand_out(connection)) {
                        Ok(None) => {}
                        Ok(Some(next)) => return Ok(End::Left(next)),
                        Err(error) => return Ok(End::Lost(error)),
                    }
                    if has_received && connection.buffered_bytes() > 0 {
                        self.part_received_at = Some(Instant::now());
                    }
                }
                gathered = self.gather(), if has_room => gathered?,
                () = reached(deadline) => if let ControlFlow::Break(error) = self.expire() {
                    return Ok(End::Lost(error));
                }
            }
        }
    }

    /// Encodes all waiting calls and sends them in one write.
    fn send_waiting(&mut self, connection: &mut Connection) -> Result<(), ConnectionError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        for call in self.waiting.drain(..) {
            if call.waiter.is_closed() {
                continue;
            }
            if call.deadline <= now {
                call.waiter.deliver(Err(Undelivered::ExpiredUnsent));
                continue;
            }
            let timeout = call.deadline.saturating_duration_since(now);
            let answer = match call.waiter {
                Waiter::One(answer) => answer,
                Waiter::Many(number, answers) => {
                    match connection.enqueue(number.id(), timeout, &call.request) {
                        Ok(()) => drop(self.watches.insert(number, answers)),
                        Err(failure) => drop(answers.send(Err(Undelivered::Refused(failure)))),
                    }
                    continue;
                }
                Waiter::Nobody(number) => {
                    // The server sends nothing more about a watch that was cancelled.
                    if matches!(call.request, Request::WatchControl(WatchControl::Cancel)) {
                        self.watches.remove(&number);
                    }
                    // A watch control is never larger than a server's limit.
                    let _ = connection.enqueue(number.id(), timeout, &call.request);
                    continue;
                }
            };
            let sent = Sent {
                at: now,
                deadline: call.deadline,
                answer,
            };
            let Ok(id) = self.in_flight.insert(sent) else {
                unreachable!("no more is gathered than there is room for in flight");
            };
            if let Err(failure) = connection.enqueue(id, timeout, &call.request) {
                let refused = self.in_flight.remove(id).expect("it was inserted just now");
                deliver(refused.answer, Err(Undelivered::Refused(failure)));
                continue;
            }
            self.silent_since.get_or_insert(now);
        }
        connection.send()
    }

    /// Passes on the received answers. Returns the time for a new connection if this one should be given up.
    fn hand_out(&mut self, connection: &mut Connection) -> Result<Option<Instant>, ConnectionError> {
        let (mut is_silent, mut next_connection) = (true, None);
        while let Some((id, response)) = connection.next_response()? {
            is_silent = false;
            if response.outcome.is_err() && next_connection.is_none() {
                next_connection = self.departures.after(&response, Instant::now());
            }
            if let Some(number) = WatchNumber::of(id) {
                self.hand_out_part(number, response, connection);
                continue;
            }
            // An answer is dropped if its request has passed its deadline.
            if let Some(sent) = self.in_flight.remove(id) {
                deliver(sent.answer, Ok(response));
            }
        }
        if !is_silent {
            self.silent_since = (self.in_flight.len() > 0).then(Instant::now);
        }
        Ok(next_connection)
    }

    /// Gives up a connection. Its watches continue elsewhere, and a task of its own waits for the answers that it still owes.
    fn leave(&mut self, connection: Connection) {
        let address = self.address.clone();
        self.fail_watches(&Arc::new(ConnectionError::Closed { address }));
        if self.in_flight.len() > 0 {
            let (_, no_calls) = mpsc::channel(1);
            let mut rest = Lane::new(self.address.clone(), self.dialling.clone(), no_calls);
            std::mem::swap(&mut rest.in_flight, &mut self.in_flight);
            rest.next_deadline = self.next_deadline;
            tokio::spawn(rest.await_answers(connection));
        }
    }

    async fn await_answers(mut self, mut connection: Connection) {
        while self.in_flight.len() > 0 {
            tokio::select! {
                moved = connection.drive() => {
                    if let Err(error) = moved.and_then(|()| self.hand_out(&mut connection)) {
                        return self.fail_all(error);
                    }
                }
                () = reached(self.next_deadline) => if let ControlFlow::Break(error) = self.expire() {
                    return self.fail_all(error);
                }
            }
        }
    }

    /// Passes on an event of a watch, or its end. A watch without a reader is cancelled here, because its own
    /// cancellation may have found the queue full.
    fn hand_out_part(&mut self, number: WatchNumber, response: Response, connection: &mut Connection) {
        let is_over = response.outcome.is_err();
        let Some(answers) = self.watches.get(&number) else {
            return;
        };
        let is_unread = answers.send(Ok(response)).is_err();
        if is_unread && !is_over {
            let cancel = Request::WatchControl(WatchControl::Cancel);
            let _ = connection.enqueue(number.id(), self.dialling.silence.connecting, &cancel);
        }
        if is_unread || is_over {
            self.watches.remove(&number);
        }
    }

    /// Fails the requests whose deadline has passed. Breaks if one of them was sent on a connection that has
    /// been silent for too long, counted from the first unanswered request: such a connection is dead, even
    /// if the operating system still reports it as open.
    fn expire(&mut self) -> ControlFlow<ConnectionError> {
        self.expire_with(&Undelivered::ExpiredUnsent)
    }

    fn expire_with(&mut self, unsent: &Undelivered) -> ControlFlow<ConnectionError> {
        let now = Instant::now();
        for call in self.waiting.extract_if(.., |call| call.deadline <= now) {
            call.waiter.deliver(Err(unsent.clone()));
        }
        let expired = self.in_flight.remove_where(|sent| sent.deadline <= now);
        let limit = self.dialling.silence.connection;
        // A large answer can take long on a slow link. It may do so while its request can still be waiting.
        let is_arriving = |since: Instant| {
            self.part_received_at.is_some_and(|at| now - at < limit)
                && self.in_flight.iter().any(|sent| sent.at <= since)
        };
        let is_silent = |since: Instant| now - since >= limit && !is_arriving(since);
        let is_over = !expired.is_empty() && self.silent_since.is_some_and(is_silent);
        for sent in expired {
            deliver(sent.answer, Err(Undelivered::ExpiredSent));
        }
        let deadlines = self.waiting.iter().map(|call| call.deadline);
        self.next_deadline = deadlines
            .chain(self.in_flight.iter().map(|sent| sent.deadline))
            .min();
        if is_over {
            let address = self.address.clone();
            return ControlFlow::Break(ConnectionError::Silent {
                address,
                after: limit,
            });
        }
        ControlFlow::Continue(())
    }

    /// Fails all calls and watches after the connection was lost or could not be opened.
    fn fail_all(&mut self, error: ConnectionError) {
        let error = Arc::new(error);
        for sent in self.in_flight.remove_where(|_| true) {
            deliver(sent.answer, Err(Undelivered::Unanswered(Arc::clone(&error))));
        }
        self.fail_watches(&error);
        while let Ok(call) = self.calls.try_recv() {
            self.waiting.push(call);
        }
        self.fail_waiting(&error);
        self.next_deadline = None;
    }

    fn fail_watches(&mut self, error: &Arc<ConnectionError>) {
        for (_, answers) in std::mem::take(&mut self.watches) {
            let _ = answers.send(Err(Undelivered::Unanswered(Arc::clone(error))));
        }
    }

    fn fail_waiting(&mut self, error: &Arc<ConnectionError>) {
        // A new client fails at once if it refuses an endpoint. One that has a cluster continues at the others.
        let own_refusal = error
            .own_refusal()
            .filter(|_| self.dialling.home.cluster().is_none());
        let reason = match error.token_refusal().or(own_refusal) {
            Some(failure) => Undelivered::Refused(failure),
            None => Undelivered::NotSent(Arc::clone(error)),
        };
        for call in self.waiting.drain(..) {
            call.waiter.deliver(Err(reason.clone()));
        }
    }
}

/// Waits until a deadline, or forever if there is none.
async fn reached(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Sends the outcome to the caller, unless it has stopped waiting.
fn deliver(answer: oneshot::Sender<Delivery>, delivery: Delivery) {
    drop(answer.send(delivery));
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use raftkv_protocol::{ErrorCode, Failure};
    use tokio::time::timeout;

    use super::*;
    use crate::builder::Writes;
    use crate::client::Client;
    use crate::fake_server::forwarder::Forwarder;
    use crate::fake_server::{Act, FakeServer, PATIENCE, put_at};
    use crate::silence::Silence;

    fn dialling(silence: Silence) -> Dialling {
        Dialling {
            connections: NonZeroUsize::MIN,
            tls: None,
            trust: crate::connection::Trust::default(),
            credentials: None,
            silence,
            home: crate::home::Home::default(),
        }
    }

    fn client_at(address: &Address, silence: Silence, time_out: Duration) -> Client {
        Client::new(
            std::slice::from_ref(address),
            dialling(silence),
            crate::client::Attempts::default(),
            time_out,
            Writes::AtMostOnce,
        )
    }

    #[tokio::test]
    async fn calls_do_not_wait_for_a_slow_resolver_so_that_another_server_is_tried() {
        let silence = Silence {
            connecting: Duration::from_millis(10),
            ..Silence::default()
        };
        let (sender, calls) = mpsc::channel(1);
        let mut lane = Lane::new(Address::from("db.example:7001"), dialling(silence), calls);
        let (answer, delivery) = oneshot::channel();
        let call = Call {
            request: Request::Status,
            deadline: Instant::now() + PATIENCE,
            waiter: Waiter::One(answer),
        };
        assert!(sender.try_send(call).is_ok());
        let overdue = || ConnectionError::Closed {
            address: Address::from("db.example:7001"),
        };
        // The resolver answers only after the call has failed.
        let resolved = timeout(
            PATIENCE,
            lane.meanwhile(delivery, overdue, &Undelivered::ExpiredUnsent),
        )
        .await;
        assert!(matches!(resolved, Ok(Ok(Ok(Err(Undelivered::NotSent(_)))))));
    }

    /// Returns the number of connections after the first request has received a part of its answer for some time.
    async fn connections_after_a_slow_answer(time_out: Duration) -> usize {
        // The frame header announces a body of 1 MiB. Each further request brings one byte of it.
        let mut header = Some(&[0, 0, 0x10, 0, 0, 0, 0, 0][..]);
        let server = FakeServer::start(move |_| vec![Act::Raw(header.take().unwrap_or(&[0]).into())]).await;
        let silence = Silence::default();
        let client = client_at(server.address(), silence, Duration::from_millis(100));
        let first = client.with_timeout(time_out);
        tokio::spawn(async move { first.set("key", "value").await });
        let end = Instant::now() + silence.connection * 2;
        while Instant::now() < end {
            client.set("key", "value").await.unwrap_err();
        }
        server.seen().connections
    }

    #[tokio::test]
    async fn a_slow_answer_keeps_its_connection_only_while_its_request_waits() {
        let (awaited, expired) = tokio::join!(
            connections_after_a_slow_answer(PATIENCE),
            connections_after_a_slow_answer(Duration::from_secs(1))
        );
        assert_eq!(awaited, 1);
        assert!(expired > 1);
    }

    #[tokio::test]
    async fn a_refusal_moves_later_calls_to_a_new_connection_and_loses_no_earlier_answer() {
        let (received, mut unanswered) = mpsc::unbounded_channel();
        let mut count = 0;
        let server = FakeServer::start(move |request| {
            count += 1;
            match count {
                1 => received.send(request.id).map(|()| Vec::new()).unwrap(),
                2 => vec![Act::Answer(
                    request.id,
                    Err(Failure::new(ErrorCode::NotServing, "sick")),
                )],
                _ => vec![Act::Answer(request.id, put_at(3))],
            }
        })
        .await;
        let client = client_at(server.address(), Silence::default(), PATIENCE);
        let earlier = tokio::spawn(client.set("earlier", "value").into_future());
        let id = unanswered.recv().await.unwrap();
        client.set("later", "value").await.unwrap();
        assert_eq!(server.seen().connections, 2);
        server.say(id, put_at(2));
        earlier.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_silent_connection_is_made_anew_however_short_the_time_outs_are() {
        let server = FakeServer::start(|request| vec![Act::Answer(request.id, put_at(2))]).await;
        let forwarder = Forwarder::start(server.address()).await;
        let silence = Silence {
            connection: Duration::from_millis(300),
            status: Duration::from_millis(50),
            ..Silence::default()
        };
        let client = client_at(forwarder.address(), silence, Duration::from_millis(200));
        for _ in 0..2 {
            let answered = async { while client.set("key", "value").await.is_err() {} };
            timeout(PATIENCE, answered).await.unwrap();
            forwarder.forget_connections();
        }
    }
}
