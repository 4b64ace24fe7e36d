//! Connection of a client or of a forwarding node. Many requests can be pending at once; answers are sent in
//! any order.
//!
//! One task reads and writes. Its two halves wait independently, and share their state through locks that nobody else takes.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use raftkv_protocol::{ErrorCode, Failure, RequestId, Response, RuleSource};
use raftkv_tls::{Flushed, Stream, common_name};
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;

use super::ListenerContext;
use super::outbox::Outbox;
use super::requests::Reader;
use super::watches::Watches;
use crate::access::{Caller, Login};
use crate::runtime::{AnswerQueue, Transfer, Visit, departure, when_woken};
use crate::transport::handshake::Incoming;
use crate::transport::{Slot, liveness};

/// Time for which a connection that was sent away still reads and refuses requests. A write that is on its way would
/// otherwise have an unknown outcome.
const LAST_REQUESTS: Duration = Duration::from_millis(250);

type Answers = mpsc::UnboundedReceiver<(RequestId, Response)>;

/// The state that the reading and the writing half share.
pub(super) struct Connection<'a> {
    pub(super) stream: &'a Stream,
    pub(super) shared: &'a ListenerContext,
    /// Whether the node had a cluster before the handshake. Answers name no other cluster and epoch than that.
    pub(super) had_cluster: bool,
    /// A forwarding node has the rights of all clients for its own reads.
    login: Mutex<Login>,
    pub(super) is_forwarder: bool,
    outbox: Mutex<Outbox>,
    watches: Mutex<Watches>,
    pub(super) transfer: Transfer,
    /// Signals that another request can be read.
    room: Notify,
    /// Signals that one of the halves has noticed the end of the login.
    login_ended: Notify,
    /// `None`: it belongs to a forwarding node, which the gate does not send away.
    pub(super) visit: Option<Visit>,
    /// Signals that the client has been refused at a closed gate, and has all its answers.
    sent_away: Notify,
}

/// The reasons for which a connection reads no further request.
enum End {
    /// The client has to connect again, because its login has ended, its handshake had no cluster, or the node cannot serve.
    Outdated,
    NodeStopped,
    /// The client has closed its direction after this silence, or has violated the protocol.
    OfInput(io::Result<Duration>),
    /// The client is too slow or has vanished, or its certificate no longer counts.
    AtOnce(io::Error),
}

/// A connection after its handshake.
pub(super) struct Greeted {
    pub(super) stream: Stream,
    pub(super) incoming: Incoming,
    /// `None`: it is that of a forwarding node.
    pub(super) login: Option<Login>,
    /// Whether the node had a cluster before the handshake.
    pub(super) had_cluster: bool,
    /// Ends when the certificate of the other side no longer counts.
    pub(super) distrust: BoxFuture<'static, io::Error>,
    pub(super) slot: Slot,
}

/// Cancels the writes that a connection leaves behind, however it ends (R161).
struct CancelAtEnd<'a>(&'a Connection<'a>);

impl Drop for CancelAtEnd<'_> {
    fn drop(&mut self) {
        if !self.0.outbox().has_answered_all() {
            self.0.shared.node.cancel_abandoned();
        }
    }
}

/// Serves a connection until the client closes it or violates the protocol.
pub(super) async fn serve(greeted: Greeted, shared: &ListenerContext) -> io::Result<()> {
    let (_slot, stream, login) = (greeted.slot, &greeted.stream, greeted.login);
    let (bounds, transfer) = (&shared.context.bounds, Transfer::default());
    let owner = login.as_ref().map(|login| login.client().share());
    let memory = shared.memory.for_client(owner.unwrap_or_default());
    let connection = Connection {
        stream,
        shared,
        had_cluster: greeted.had_cluster,
        is_forwarder: login.is_none(),
        visit: login.is_some().then(|| shared.node.state().gate.visit()),
        sent_away: Notify::new(),
        login: Mutex::new(login.unwrap_or_else(|| anonymous(shared))),
        outbox: Mutex::new(Outbox::new(bounds, &memory, &transfer)),
        watches: Mutex::default(),
        transfer,
        room: Notify::new(),
        login_ended: Notify::new(),
    };
    // It is dropped after the queue of answers, by whose end the node finds these writes.
    let _cancel = CancelAtEnd(&connection);
    let ((answers, received), client) = (mpsc::unbounded_channel(), describe(stream));
    let reader = Reader::new(&connection, Arc::new(AnswerQueue { answers, client }), memory);
    let mut writing = pin!(connection.write(received));
    let end = {
        let mut end = Box::pin(connection.end(greeted.distrust));
        tokio::select! {
            // The writing half comes last, because it waits for the watches that the other one has begun.
            biased;
            end = when_woken(end.as_mut()) => end,
            ended = reader.read(greeted.incoming) => End::OfInput(ended),
            ended = &mut writing => return ended,
        }
    };
    match end {
        End::AtOnce(error) => return Err(error),
        End::OfInput(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => return Err(error),
        End::Outdated | End::OfInput(_) => *connection.watches() = Watches::default(),
        End::NodeStopped => connection.watches().close(),
    }
    // Pending requests get their answers, because one of them may have changed the rights.
    let written = tokio::time::timeout(bounds.request_timeout, writing);
    let End::OfInput(ended) = end else {
        return written.await?;
    };
    let silence = ended.as_ref().copied().unwrap_or_default();
    tokio::select! {
        biased;
        _ = written => {}
        () = departure(&shared.node, silence) => {}
    }
    ended.map(drop)
}

fn anonymous(shared: &ListenerContext) -> Login {
    let caller = Caller {
        users: shared.context.users.clone(),
        ..Caller::default()
    };
    caller.log_in(None).expect("only a token can be refused")
}

/// Address of the client, with the name in its certificate if it has one.
fn describe(stream: &Stream) -> String {
    let address = stream.peer_address();
    let address = address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
    match stream
        .peer_certificates()
        .and_then(|chain| common_name(chain.first()?))
    {
        Some(name) => format!("{name} at {address}"),
        None => address,
    }
}

/// Returns whether a failure tells the client to use another node. Only such an answer ends a connection at a closed gate,
/// so `kvctl status` and stale reads keep theirs.
fn is_unserved(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::NoLeader | ErrorCode::NotServing)
}

fn locked<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connection<'_> {
    pub(super) fn login(&self) -> MutexGuard<'_, Login> {
        locked(&self.login)
    }

    pub(super) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        locked(&self.outbox)
    }

    pub(super) fn watches(&self) -> MutexGuard<'_, Watches> {
        locked(&self.watches)
    }

    /// Waits until the connection may have another pending request.
    pub(super) async fn wait_for_room(&self) {
        while !self.outbox().has_room() {
            self.room.notified().await;
        }
    }

    async fn end(&self, distrust: BoxFuture<'static, io::Error>) -> End {
        let (first, mut stop) = (self.login().clone(), self.shared.node.state().end.guard());
        tokio::select! {
            biased;
            error = distrust => End::AtOnce(error),
            // Clients send their token only when they connect, so the connection ends with it.
            () = first.clone().expired() => End::Outdated,
            () = first.lasts_while(|present| self.goes_on_as(present)) => End::Outdated,
            () = self.login_ended.notified() => End::Outdated,
            () = self.sent_away.notified().then(|()| sleep(LAST_REQUESTS)) => End::Outdated,
            // A client is told in the answer to its next request, because one may be on its way.
            () = self.shared.context.joined(), if !self.had_cluster && self.is_forwarder => End::Outdated,
            () = stop.begun() => End::NodeStopped,
            error = self.transfer.too_slow(self.stream.peer_address()), if !self.is_forwarder => End::AtOnce(error),
            error = liveness::client_gone(self.stream.tcp()) => End::AtOnce(error),
        }
    }

    /// Takes the login under changed rules, unless a watch loses its right or gets the rate 0. The frames of watches cannot be
    /// taken back one by one, so the connection ends then, and its client resumes the other watches.
    fn goes_on_as(&self, present: Login) -> bool {
        let is_permitted = self.watches().are_permitted(|need| present.continues(need));
        let mut login = self.login();
        // A client that has a password logs in only when it connects.
        let can_log_in = !self.is_forwarder && present.rules() == RuleSource::Users && !present.is_by_token();
        let goes_on = is_permitted && !(can_log_in && login.rules() != RuleSource::Users);
        if goes_on {
            *login = present;
        }
        goes_on
    }

    /// Returns whether the connection goes on under the users that the node has published. Those are at least as new as any
    /// answer or event that exists now, even if the signal of their change has not reached this task yet.
    pub(super) fn follows_the_users(&self) -> bool {
        let renewed = Some(self.login())
            .filter(|login| login.is_of_former_users())
            .map(|login| login.renewed());
        let goes_on = renewed.is_none_or(|renewed| renewed.is_ok_and(|present| self.goes_on_as(present)));
        if !goes_on {
            self.login_ended.notify_one();
        }
        goes_on
    }

    /// Sends answers and the parts of watches, until no more can come.
    async fn write(&self, answers: Answers) -> io::Result<()> {
        let (mut answers, mut flushed, mut has_refused) = (Some(answers), Flushed::All, false);
        while answers.is_some() || flushed == Flushed::Part || !self.watches().have_ended() {
            let is_stalled = flushed == Flushed::Part;
            let writable = async {
                match is_stalled {
                    true => self.stream.writable().await,
                    false => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = poll_fn(|context| self.collect(context, &mut answers, &mut has_refused)) => {}
                writable = writable => writable?,
            }
            if self.outbox().take_large_news() {
                // The connections that this answer displaces end before it is copied.
                tokio::task::yield_now().await;
            }
            let mut outbox = self.outbox();
            flushed = outbox.flush(self.stream)?;
            if outbox.has_room() {
                self.room.notify_one();
            }
            // The client may go on sending until its last answer, so the connection must go on reading.
            if has_refused && outbox.has_answered_all() {
                has_refused = false;
                if self.visit.as_ref().is_some_and(Visit::must_end) {
                    self.sent_away.notify_one();
                }
            }
        }
        Ok(())
    }

    /// Moves what has arrived into the outbox. `answers` becomes `None` after the last one, and `has_refused`
    /// is set if the node could not serve a call or a watch.
    fn collect(
        &self,
        context: &mut Context<'_>,
        answers: &mut Option<Answers>,
        has_refused: &mut bool,
    ) -> Poll<()> {
        let (mut outbox, mut has_news) = (self.outbox(), false);
        while let Some(queue) = answers
            && let Poll::Ready(first) = queue.poll_recv(context)
        {
            has_news = true;
            let Some(first) = first else {
                *answers = None;
                break;
            };
            // Unlike `poll_recv`, this does not stop at the budget of the task, so one write sends the whole batch.
            for (request, response) in
                std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()))
            {
                *has_refused |= response.outcome.as_ref().is_err_and(is_unserved);
                outbox.answer(request, response);
            }
        }
        let mut parts = Vec::new();
        has_news |= outbox.takes_parts() && self.watches().take_parts(context, &mut parts);
        if !parts.is_empty() {
            let mut failures = parts.iter().filter_map(|part| part.outcome.as_ref().err());
            *has_refused |= failures.any(|failure| is_unserved(failure));
            match self.follows_the_users() {
                true => parts.into_iter().for_each(|part| outbox.add_part(part)),
                // No later part may follow the gap.
                false => *self.watches() = Watches::default(),
            }
        }
        if has_news { Poll::Ready(()) } else { Poll::Pending }
    }
}
