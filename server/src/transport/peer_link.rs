//! Outgoing connections to other nodes: one per address, opened when there is a message to send.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use raftkv_protocol::{Address, PeerMessage, encode_peer};
use raftkv_replica::Input;
use raftkv_tls::{Flushed, Stream};
use tokio::sync::Notify;

use super::arrival::{Arrival, Stray};
use super::backoff::Backoff;
use super::dial::{Dialer, Dialled};
use super::handshake::{self, HandshakeError};
use super::links::{self, Links};
use super::peer_queue::PeerQueue;
use super::socket::{self, Read, ReadBuffer};
use crate::metrics::PeerTraffic;
use crate::queues::LocalEvents;

/// Limit for encoded and unsent bytes. Beyond it messages stay in the queue, which can still drop them.
const ENCODED_BYTES: usize = 1 << 20;

/// Maximum number of addresses in use at one time. No cluster has that many nodes, so only invalid messages are dropped.
const MAX_LINKS: usize = 256;

/// Minimum duration of a successful connection. A shorter one counts as a failed attempt, so that a peer that
/// accepts and closes every time is not contacted in a tight loop.
const PROVEN_AFTER: Duration = Duration::from_secs(1);

/// Interval between the reviews of a connection by its [`Arrival`]. It is also the shortest life of a connection to
/// another node than the intended one, which therefore needs no further pause.
const REVIEW_INTERVAL: Duration = PROVEN_AFTER;

/// Longest pause after a closed port. A node that starts there listens only briefly before it founds a cluster.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// All outgoing connections to peers.
#[derive(Debug)]
pub(crate) struct PeerLinks {
    dialer: Rc<Dialer>,
    queue: Rc<LocalEvents>,
    max_unsent_bytes: usize,
    links: Links<Address, PeerLink>,
    /// Connections with messages of the current batch.
    listed: RefCell<Vec<Rc<PeerLink>>>,
}

impl PeerLinks {
    pub(crate) fn new(dialer: Rc<Dialer>, queue: Rc<LocalEvents>, max_unsent_bytes: usize) -> PeerLinks {
        PeerLinks {
            dialer,
            queue,
            max_unsent_bytes,
            links: Links::default(),
            listed: RefCell::default(),
        }
    }

    /// Queues a message. It is sent by [`PeerLinks::flush`] or once the connection is established, or
    /// dropped.
    pub(crate) fn send(&self, to: &Address, message: PeerMessage) {
        let Some(link) = self.link(to) else {
            tracing::debug!(%to, "message dropped: too many peer addresses");
            return;
        };
        if link.push(message) {
            self.listed.borrow_mut().push(link);
        }
    }

    /// Writes the messages of the batch, with one system call per peer.
    pub(crate) fn flush(&self) {
        for link in self.listed.borrow_mut().drain(..) {
            link.flush();
        }
    }

    /// Retries the connection to this address at once, because the node there has just connected to this one.
    pub(crate) fn nudge(&self, address: &Address) {
        if let Some(link) = self.links.borrow().get(address) {
            link.nudge.notify_one();
        }
    }

    /// Why the last attempt to connect failed, for each address where it did.
    pub(crate) fn failures(&self) -> BTreeMap<Address, String> {
        let links = self.links.borrow();
        let failure = |link: &Rc<PeerLink>| link.state.borrow().failure.clone();
        links
            .iter()
            .filter_map(|(address, link)| Some((address.clone(), failure(link)?)))
            .collect()
    }

    /// Counters of the messages to and from peers.
    pub(crate) fn traffic(&self) -> RefMut<'_, PeerTraffic> {
        self.dialer.traffic.borrow_mut()
    }

    fn link(&self, to: &Address) -> Option<Rc<PeerLink>> {
        if let Some(link) = self.links.borrow().get(to) {
            return Some(link.clone());
        }
        if self.links.borrow().len() >= MAX_LINKS {
            return None;
        }
        let link = Rc::new(PeerLink::new(
            to.clone(),
            self.max_unsent_bytes,
            self.dialer.traffic.clone(),
        ));
        let task = link.clone().run(self.dialer.clone(), self.queue.clone());
        links::start(&self.links, to.clone(), link.clone(), task);
        Some(link)
    }
}

#[derive(Debug)]
struct PeerLink {
    address: Address,
    state: RefCell<State>,
    /// Signals that a message waits for a connection.
    wanted: Notify,
    /// Signals that the delay before the next attempt can end.
    nudge: Notify,
    /// Signals that the socket did not take everything, or failed.
    stalled: Notify,
}

#[derive(Debug)]
struct State {
    queue: PeerQueue,
    unsent: BytesMut,
    stream: Option<Rc<Stream>>,
    /// Set together with `stream`.
    arrival: Option<Arrival>,
    /// Protocol features that the other side supports.
    features: u64,
    is_listed: bool,
    failed: Option<io::Error>,
    /// Why the last attempt to connect failed.
    failure: Option<String>,
    traffic: Rc<RefCell<PeerTraffic>>,
}

impl PeerLink {
    fn new(address: Address, max_unsent_bytes: usize, traffic: Rc<RefCell<PeerTraffic>>) -> PeerLink {
        PeerLink {
            address,
            state: RefCell::new(State {
                queue: PeerQueue::new(max_unsent_bytes),
                unsent: BytesMut::new(),
                stream: None,
                arrival: None,
                features: 0,
                is_listed: false,
                failed: None,
                failure: None,
                traffic,
            }),
            wanted: Notify::new(),
            nudge: Notify::new(),
            stalled: Notify::new(),
        }
    }

    /// Queues a message. Returns whether it is the connection's first one of the batch.
    fn push(&self, message: PeerMessage) -> bool {
        let state = &mut *self.state.borrow_mut();
        if state.stream.is_none() {
            if state.failure.is_some() {
                state.traffic.borrow_mut().failed(&message);
            }
            state.queue.push(message);
            self.wanted.notify_one();
            return false;
        }
        if state.queue.is_empty() && state.unsent.len() < ENCODED_BYTES {
            state.encode(&message);
        } else {
            state.queue.push(message);
        }
        !std::mem::replace(&mut state.is_listed, true)
    }

    fn flush(&self) {
        let state = &mut *self.state.borrow_mut();
        state.is_listed = false;
        match state.write() {
            Ok(Flushed::All) => {}
            Ok(Flushed::Part) => self.stalled.notify_one(),
            Err(error) => {
                state.failed = Some(error);
                self.stalled.notify_one();
            }
        }
    }

    async fn run(self: Rc<PeerLink>, dialer: Rc<Dialer>, queue: Rc<LocalEvents>) {
        let _name = dialer.hold_name(&self.address);
        let mut backoff = Backoff::new();
        // Without randomness the delays are not spread, but connecting still works.
        let mut random = fastrand::Rng::with_seed(getrandom::u64().unwrap_or_default());
        loop {
            if self.state.borrow().queue.is_empty() {
                match links::is_wanted_again(&self.wanted).await {
                    true => continue,
                    false => return,
                }
            }
            match dialer.dial_peer(&self.address).await {
                Ok(dialled) => {
                    let since = Instant::now();
                    self.serve(dialled, &dialer, &queue).await;
                    if since.elapsed() >= PROVEN_AFTER {
                        backoff.reset();
                    } else {
                        self.pause(backoff.next(random.f64())).await;
                    }
                }
                Err(error) => {
                    dialer.log_failure(&self.address, &error);
                    {
                        let state = &mut *self.state.borrow_mut();
                        state.queue.clear();
                        state.failure = Some(error.to_string());
                    }
                    let wait = backoff.next(random.f64());
                    self.pause(if is_refused(&error) {
                        wait.min(REFUSED_PAUSE)
                    } else {
                        wait
                    })
                    .await;
                }
            }
        }
    }

    async fn pause(&self, wait: Duration) {
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = self.nudge.notified() => {}
        }
    }

    /// Uses an established connection until it ends. If the intended node's process ended it, the node
    /// receives an event.
    async fn serve(&self, dialled: Dialled, dialer: &Dialer, queue: &LocalEvents) {
        tracing::debug!(peer = %self.address, "connected");
        let stream = dialled.stream;
        {
            let state = &mut *self.state.borrow_mut();
            (state.stream, state.features) = (Some(stream.clone()), dialled.features);
            state.arrival = Some(Arrival::at(dialled.node, dialer.identity()));
            state.failure = None;
        }
        self.flush();
        let error = tokio::select! {
            Err(error) = self.write_rest(&stream) => error,
            error = read_nothing(&stream, dialled.incoming.buffer) => error,
            error = dialled.trust.lost(stream.peer_certificates()) => error,
            stray = self.review() => {
                dialer.strayed(&self.address, dialled.resolved, stray);
                io::Error::other(stray)
            }
        };
        let is_proven = self
            .state
            .borrow()
            .arrival
            .as_ref()
            .is_some_and(Arrival::is_proven);
        self.state.borrow_mut().disconnect();
        tracing::debug!(peer = %self.address, %error, "a connection to a peer ended");
        if is_proven && socket::is_reset(&error) {
            queue.push(Input::PeerReset(self.address.clone()));
        }
    }

    /// Waits until the connection turns out not to reach the intended node.
    async fn review(&self) -> Stray {
        loop {
            tokio::time::sleep(REVIEW_INTERVAL).await;
            if let Some(Err(stray)) = self.state.borrow_mut().arrival.as_mut().map(Arrival::review) {
                return stray;
            }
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
}

impl State {
    fn write(&mut self) -> io::Result<Flushed> {
        let Some(stream) = self.stream.clone() else {
            return Ok(Flushed::All);
        };
        loop {
            while self.unsent.len() < ENCODED_BYTES
                && let Some(message) = self.queue.pop()
            {
                self.encode(&message);
            }
            let flushed = socket::flush(&stream, &mut self.unsent)?;
            if flushed == Flushed::Part || self.queue.is_empty() {
                return Ok(flushed);
            }
        }
    }

    fn disconnect(&mut self) {
        self.stream = None;
        self.arrival = None;
        self.failed = None;
        self.unsent = BytesMut::new();
        self.queue.clear();
    }

    /// Appends a message, unless it is for another node, or needs a feature that the other side lacks.
    fn encode(&mut self, message: &PeerMessage) {
        let is_admitted = self
            .arrival
            .as_mut()
            .is_some_and(|arrival| arrival.admits(message));
        if is_admitted && message.features() & !self.features == 0 {
            let before = self.unsent.len();
            encode_peer(&mut self.unsent, message);
            self.traffic
                .borrow_mut()
                .sent(message, self.unsent.len() - before, Instant::now);
        }
    }
}

fn is_refused(error: &HandshakeError) -> bool {
    matches!(error, HandshakeError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Waits for the end of a connection that carries nothing in this direction: the peer answers on its own
/// connection.
async fn read_nothing(stream: &Stream, mut buffer: ReadBuffer) -> io::Error {
    loop {
        match buffer.fill(stream).await {
            Ok(Read::Some) => buffer.bytes.clear(),
            Ok(Read::End) => return handshake::closed(),
            Err(error) => return error,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use raftkv_protocol::NodeMessage;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::queues::EventQueue;
    use crate::transport::NodeContext;

    /// An address that refuses connections while the socket exists.
    pub(in crate::transport) fn closed_port() -> (TcpSocket, Address) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = Address::from(socket.local_addr().unwrap().to_string().as_str());
        (socket, address)
    }

    #[tokio::test]
    async fn a_new_address_is_called_after_hundreds_of_former_ones() {
        let test = async {
            let dialer = Rc::new(Dialer::new(Arc::new(NodeContext::for_tests())));
            let events = Rc::new(LocalEvents::beside(&EventQueue::default()));
            let links = PeerLinks::new(dialer, events, 1 << 20);
            let send = |to: &Address| {
                let (incarnation, address) = (1, to.clone());
                links.send(
                    to,
                    PeerMessage::Node(NodeMessage::Outdated { incarnation, address }),
                );
            };
            let former = Vec::from_iter((0..MAX_LINKS).map(|_| closed_port()));
            former.iter().for_each(|(_, address)| send(address));

            let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = Address::from(member.local_addr().unwrap().to_string().as_str());
            let mut heartbeats = tokio::time::interval(Duration::from_millis(50));
            loop {
                tokio::select! {
                    _ = heartbeats.tick() => send(&address),
                    accepted = member.accept() => return accepted.unwrap(),
                }
            }
        };
        let test = tokio::time::timeout(Duration::from_secs(30), test);
        let called = tokio::task::LocalSet::new().run_until(test).await;
        called.expect("the new member is called");
    }
}
