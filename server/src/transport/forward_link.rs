//! Forwards requests to the leader: one connection per receiver with many pending requests, answered in any
//! order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_protocol::{
    Address, ConnectionContext, NodeId, Request, RequestId, decode_response, encode_request,
};
use raftkv_raft::Time;
use raftkv_replica::{ForwardOutcome, Input, Token};
use raftkv_tls::{Flushed, Stream};
use tokio::sync::Notify;

use super::dial::{Dialer, Dialled};
use super::handshake::{self, Incoming};
use super::links::{self, Links};
use super::socket::{self, Read};
use crate::queues::{Clock, LocalEvents, Undelivered};

/// Maximum size of unsent requests. Beyond it the leader does not keep up, and clients receive an error.
const MAX_UNSENT_BYTES: usize = 16 << 20;

/// Size up to which a write can use twice that limit, so that large writes do not crowd out small ones.
const SMALL_WRITE_BYTES: usize = 4 << 10;

/// Maximum number of pending requests to one leader. It exceeds the limit of the inbox, which knows the clients.
const MAX_UNANSWERED: usize = 131_072;

/// Size up to which an answer does not count as undelivered.
const SMALL_ANSWER_BYTES: usize = 64 << 10;

/// A request to forward.
#[derive(Debug)]
pub(crate) struct Forward {
    pub(crate) token: Token,
    pub(crate) request: Request,
    pub(crate) deadline: Time,
}

/// An address, and the node that has to answer there if it is known.
type Receiver = (Address, Option<NodeId>);

/// All connections that forward requests.
#[derive(Debug)]
pub(crate) struct ForwardLinks {
    dialer: Rc<Dialer>,
    queue: Rc<LocalEvents>,
    clock: Clock,
    links: Links<Receiver, ForwardLink>,
    listed: RefCell<Vec<Rc<ForwardLink>>>,
}

impl ForwardLinks {
    pub(crate) fn new(dialer: Rc<Dialer>, queue: Rc<LocalEvents>, clock: Clock) -> ForwardLinks {
        ForwardLinks {
            dialer,
            queue,
            clock,
            links: Links::default(),
            listed: RefCell::default(),
        }
    }

    /// Forwards a request. The outcome arrives as [`Input::Forwarded`].
    pub(crate) fn forward(&self, to: Address, node: Option<NodeId>, forward: Forward) {
        let link = self.link((to, node));
        if link.push(forward, self.clock.now()) {
            self.listed.borrow_mut().push(link);
        }
    }

    /// Makes one attempt to connect to a node, unless there is a connection.
    pub(crate) fn prepare(&self, to: Address, node: NodeId) {
        let link = self.link((to, Some(node)));
        let state = &mut *link.state.borrow_mut();
        if state.stream.is_none() {
            state.is_wanted = true;
            link.wanted.notify_one();
        }
    }

    pub(crate) fn flush(&self) {
        for link in self.listed.borrow_mut().drain(..) {
            link.flush();
        }
    }

    /// Returns the requests that wait for a connection, because the leader has changed. An attempt to reach a
    /// silent machine lasts longer than the election of another leader.
    pub(crate) fn recall(&self) {
        for link in self.links.borrow().values() {
            link.return_waiting();
        }
    }

    /// Returns those of these requests that still wait for a connection.
    pub(crate) fn withdraw(&self, tokens: &BTreeSet<Token>) {
        for link in self.links.borrow().values() {
            let waiting = &mut link.state.borrow_mut().waiting;
            for forward in waiting.extract_if(.., |forward| tokens.contains(&forward.token)) {
                link.report(forward.token, ForwardOutcome::NotSent);
            }
        }
    }

    fn link(&self, to: Receiver) -> Rc<ForwardLink> {
        if let Some(link) = self.links.borrow().get(&to) {
            return link.clone();
        }
        let link = Rc::new(ForwardLink::new(to.clone(), self.queue.clone()));
        let task = link.clone().run(self.dialer.clone(), self.clock);
        links::start(&self.links, to, link.clone(), task);
        link
    }
}

#[derive(Debug)]
struct ForwardLink {
    address: Address,
    node: Option<NodeId>,
    queue: Rc<LocalEvents>,
    state: RefCell<State>,
    wanted: Notify,
    stalled: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Requests received while there was no connection.
    waiting: Vec<Forward>,
    /// Whether to connect although no request waits.
    is_wanted: bool,
    unsent: BytesMut,
    /// Requests handed to the connection and not answered yet.
    unanswered: BTreeMap<RequestId, Token>,
    last_id: u64,
    stream: Option<Rc<Stream>>,
    is_listed: bool,
    failed: Option<io::Error>,
}

impl ForwardLink {
    fn new((address, node): Receiver, queue: Rc<LocalEvents>) -> ForwardLink {
        ForwardLink {
            address,
            node,
            queue,
            state: RefCell::default(),
            wanted: Notify::new(),
            stalled: Notify::new(),
        }
    }

    /// Returns whether this is the link's first request of the batch.
    fn push(&self, forward: Forward, now: Time) -> bool {
        let state = &mut *self.state.borrow_mut();
        let is_large = || matches!(&forward.request, Request::Write(command) if command.encoded().len() > SMALL_WRITE_BYTES);
        let is_full = (state.unsent.len() > MAX_UNSENT_BYTES && is_large())
            || state.unsent.len() > 2 * MAX_UNSENT_BYTES
            || state.unanswered.len() + state.waiting.len() >= MAX_UNANSWERED;
        if is_full {
            self.report(forward.token, ForwardOutcome::NotSent);
            return false;
        }
        if state.stream.is_none() {
            state.waiting.push(forward);
            self.wanted.notify_one();
            return false;
        }
        state.encode(&forward, now);
        !std::mem::replace(&mut state.is_listed, true)
    }

    fn flush(&self) {
        let state = &mut *self.state.borrow_mut();
        state.is_listed = false;
        let Some(stream) = &state.stream else { return };
        match socket::flush(stream, &mut state.unsent) {
            Ok(Flushed::All) => {}
            Ok(Flushed::Part) => self.stalled.notify_one(),
            Err(error) => {
                state.failed = Some(error);
                self.stalled.notify_one();
            }
        }
    }

    async fn run(self: Rc<ForwardLink>, dialer: Rc<Dialer>, clock: Clock) {
        let _name = dialer.hold_name(&self.address);
        loop {
            let is_wanted = std::mem::take(&mut self.state.borrow_mut().is_wanted);
            let has_requests = !self.state.borrow().waiting.is_empty();
            if !is_wanted && !has_requests {
                match links::is_wanted_again(&self.wanted).await {
                    true => continue,
                    false => return,
                }
            }
            match dialer.dial_forwarder(&self.address, self.node).await {
                Ok(dialled) => self.serve(dialled, clock).await,
                // A request that has come meanwhile gets an attempt of its own.
                Err(_) if !has_requests => {}
                Err(error) => {
                    dialer.log_failure(&self.address, &error);
                    self.return_waiting();
                }
            }
        }
    }

    fn return_waiting(&self) {
        let waiting = std::mem::take(&mut self.state.borrow_mut().waiting);
        for forward in waiting {
            self.report(forward.token, ForwardOutcome::NotSent);
        }
    }

    async fn serve(&self, dialled: Dialled, clock: Clock) {
        let Dialled {
            stream,
            incoming,
            context,
            trust,
            ..
        } = dialled;
        let late = self.state.borrow_mut().connect(stream.clone(), clock.now());
        for token in late {
            self.report(token, ForwardOutcome::NotSent);
        }
        self.flush();
        let error = tokio::select! {
            Err(error) = self.write_rest(&stream) => error,
            error = self.read_answers(&stream, incoming, &context) => error,
            error = trust.lost(stream.peer_certificates()) => error,
        };
        tracing::debug!(leader = %self.address, %error, "a connection that forwards requests ended");
        let lost = self.state.borrow_mut().disconnect();
        for token in lost {
            self.report(token, ForwardOutcome::Lost);
        }
    }

    async fn write_rest(&self, stream: &Stream) -> io::Result<Infallible> {
        loop {
            self.stalled.notified().await;
            if let Some(error) = self.state.borrow_mut().failed.take() {
                return Err(error);
            }
            stream.writable().await?;
            self.flush();
        }
    }

    async fn read_answers(
        &self,
        stream: &Stream,
        mut incoming: Incoming,
        context: &ConnectionContext,
    ) -> io::Error {
        let undelivered = Undelivered::new();
        loop {
            match self.take_answers(&mut incoming, context, &undelivered) {
                // Answers count against the budget of memory only when they have reached their calls.
                Ok(true) => undelivered.room().await,
                Ok(false) => {}
                Err(error) => return error,
            }
            match incoming.buffer.fill(stream).await {
                Ok(Read::Some) => {}
                Ok(Read::End) => return handshake::closed(),
                Err(error) => return error,
            }
        }
    }

    /// Returns whether one of the answers is large.
    fn take_answers(
        &self,
        incoming: &mut Incoming,
        context: &ConnectionContext,
        undelivered: &Arc<Undelivered>,
    ) -> io::Result<bool> {
        let mut has_large = false;
        while let Some(frame) = incoming.next_frame()? {
            let bytes = frame.len();
            let (id, response) = decode_response(frame, context).map_err(handshake::invalid)?;
            let Some(token) = self.state.borrow_mut().unanswered.remove(&id) else {
                continue;
            };
            let outcome = ForwardOutcome::Answered(response);
            if bytes > SMALL_ANSWER_BYTES {
                has_large = true;
                self.queue
                    .push_large(Input::Forwarded { token, outcome }, undelivered.add(bytes));
            } else {
                self.report(token, outcome);
            }
        }
        Ok(has_large)
    }

    fn report(&self, token: Token, outcome: ForwardOutcome) {
        self.queue.push(Input::Forwarded { token, outcome });
    }
}

impl State {
    fn encode(&mut self, forward: &Forward, now: Time) {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        let left = forward.deadline.since(now).as_millis();
        let timeout_ms = u32::try_from(left.max(1)).unwrap_or(u32::MAX);
        encode_request(&mut self.unsent, id, timeout_ms, &forward.request);
        self.unanswered.insert(id, forward.token);
    }

    /// Sends the waiting requests on the new connection, except those that have timed out, which it returns.
    fn connect(&mut self, stream: Rc<Stream>, now: Time) -> Vec<Token> {
        (self.stream, self.is_wanted) = (Some(stream), false);
        let mut late = Vec::new();
        for forward in std::mem::take(&mut self.waiting) {
            if forward.deadline <= now {
                late.push(forward.token);
            } else {
                self.encode(&forward, now);
            }
        }
        late
    }

    /// Removes the connection and returns its pending requests.
    fn disconnect(&mut self) -> impl Iterator<Item = Token> + use<> {
        self.stream = None;
        self.failed = None;
        self.unsent = BytesMut::new();
        std::mem::take(&mut self.unanswered).into_values()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;
    use crate::queues::EventQueue;
    use crate::transport::NodeContext;
    use crate::transport::peer_link::tests::closed_port;

    fn links(events: &Rc<LocalEvents>) -> ForwardLinks {
        let dialer = Dialer::new(Arc::new(NodeContext::for_tests()));
        ForwardLinks::new(Rc::new(dialer), events.clone(), Clock::start())
    }

    #[tokio::test]
    async fn the_link_to_a_node_that_is_gone_ends() {
        let test = async {
            let links = links(&Rc::new(LocalEvents::beside(&EventQueue::default())));
            let (_socket, address) = closed_port();
            links.prepare(address, NodeId(2));
            assert_eq!(links.links.borrow().len(), 1);
            let mut looks = tokio::time::interval(Duration::from_millis(50));
            while !links.links.borrow().is_empty() {
                looks.tick().await;
            }
        };
        let test = tokio::time::timeout(Duration::from_secs(30), test);
        let ended = tokio::task::LocalSet::new().run_until(test).await;
        ended.expect("the link ends");
    }

    #[tokio::test]
    async fn a_request_that_waits_for_the_handshake_of_a_silent_leader_is_recalled_as_not_sent() {
        let test = async {
            let leader = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = Address::from(leader.local_addr().unwrap().to_string().as_str());
            let events = Rc::new(LocalEvents::beside(&EventQueue::default()));
            let links = links(&events);
            links.prepare(address.clone(), NodeId(2));
            let _silent = leader.accept().await.unwrap();
            let (token, request, deadline) = (Token(7), Request::Status, Time::NEVER);
            links.forward(
                address,
                Some(NodeId(2)),
                Forward {
                    token,
                    request,
                    deadline,
                },
            );
            links.recall();
            let mut inputs = Vec::new();
            events.swap(&mut inputs);
            assert!(
                matches!(
                    inputs[..],
                    [Input::Forwarded {
                        token: Token(7),
                        outcome: ForwardOutcome::NotSent
                    }]
                ),
                "{inputs:?}"
            );
        };
        tokio::task::LocalSet::new().run_until(test).await;
    }
}
