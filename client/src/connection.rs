//! Connection to a server: handshake, encoding and buffers. The connection does not
//! know who waits for which answer.
//!
//! The client's tasks and the load generator share it. [`Connection::enqueue`] encodes requests into a
//! buffer, [`Connection::drive`] transfers bytes in both directions, and [`Connection::next_response`]
//! returns answers in the order in which the server sent them. Only `open` and `drive` wait.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::internal::feature_of_extension;
use raftkv_protocol::internal::{OWNED_COSTS, STATEMENTS};
use raftkv_protocol::{
    Address, AuthRequest, CLUSTER_VERSIONS, ClusterId, ConnectionContext, ErrorCode, FOLDERS,
    FRAME_HEADER_BYTES, Failure, FrameDecoder, FrameError, HANDSHAKE_BYTES, HISTORY, HandshakeReply, Hello,
    HistorySubject, LIFETIMES, LOGIN_TOKEN_PREFIX, Limits, MAX_PAGE_BYTES, OWN_PASSWORD, ProtocolError,
    RATE_LIMITS, ROSTER, RangeRequest, Rejection, RejectionCode, Request, RequestId, Response, Speaker,
    USERS, decode_handshake_reply, decode_response, encode_hello_line, encode_request,
};
use raftkv_protocol::{BackupRequest, RosterRequest};
use raftkv_tls::token::{Token, is_loopback};
use raftkv_tls::{Addresses, ClientTls, HandshakeError, Stream};
use thiserror::Error;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time;
use tokio_util::codec::Decoder;

use crate::names;
use crate::url::{Url, host_and_port};

/// Buffer space for each read: enough for some two hundred answers with values of 256 bytes.
const READ_BYTES: usize = 64 << 10;

/// Maximum size of an empty buffer that is kept. A larger one, left by a large batch, is freed.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

/// Maximum size of an answer beyond its key and value, in bytes: headers, or a status with all members.
const ANSWER_OVERHEAD_BYTES: usize = 64 << 10;

/// Part of a request's time that is reserved for the way back of the answer; a tenth of short times.
const LONGEST_WAY_BACK: Duration = Duration::from_millis(100);

/// Reason why a connection could not be opened, or has ended.
#[derive(Debug, Error)]
pub enum ConnectionError {
    /// The address can not be resolved, or nothing listens there.
    #[error("cannot connect to {address}: {source}")]
    Connect {
        /// Address of the server.
        address: Address,
        /// Error of the operating system.
        source: io::Error,
    },
    /// TLS failed: one side does not accept the other's certificate, or only one side uses TLS.
    #[error("cannot connect to {address}: {source}")]
    Tls {
        /// Address of the server.
        address: Address,
        /// Error of the TLS handshake.
        source: HandshakeError,
    },
    /// The connection or the handshake was not complete in time.
    #[error("{address} did not accept a connection within {after:?}")]
    ConnectTimedOut {
        /// Address of the server.
        address: Address,
        /// Time-out that has passed.
        after: Duration,
    },
    /// The server rejected the connection.
    #[error("{address}: {rejection}")]
    Rejected {
        /// Address of the server.
        address: Address,
        /// Reason given by the server.
        rejection: Rejection,
    },
    /// The connection failed.
    #[error("the connection to {address} failed: {source}")]
    Lost {
        /// Address of the server.
        address: Address,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The server closed the connection.
    #[error("{address} closed the connection")]
    Closed {
        /// Address of the server.
        address: Address,
    },
    /// The server sent nothing at all for as long as a request may take.
    #[error("{address} sent nothing for {after:?}")]
    Silent {
        /// Address of the server.
        address: Address,
        /// Duration of the silence.
        after: Duration,
    },
    /// The received data are not valid frames, or an answer exceeds the server's own limits.
    #[error("{address} broke the protocol: {source}")]
    Frame {
        /// Address of the server.
        address: Address,
        /// Error in the frame.
        source: FrameError,
    },
    /// A frame contains an invalid or unexpected message.
    #[error("{address} broke the protocol: {source}")]
    Protocol {
        /// Address of the server.
        address: Address,
        /// Error in the message.
        source: ProtocolError,
    },
}

impl ConnectionError {
    /// Returns the failure of all requests if the token was refused, which no retry changes.
    pub(crate) fn token_refusal(&self) -> Option<Failure> {
        match self {
            ConnectionError::Rejected { address, rejection }
                if rejection.code == RejectionCode::Authentication =>
            {
                let message = format!("{address}: {}", rejection.message);
                Some(Failure::new(ErrorCode::PermissionDenied, message))
            }
            _ => None,
        }
    }

    /// Reports whether the server violated the protocol. Another attempt would fail in the same way.
    pub(crate) fn is_protocol_violation(&self) -> bool {
        match self {
            ConnectionError::Frame { source, .. } => {
                !matches!(source, FrameError::Io(_) | FrameError::Truncated { .. })
            }
            ConnectionError::Protocol { .. } => true,
            ConnectionError::Tls { source, .. } => !matches!(source, HandshakeError::Io(_)),
            ConnectionError::Connect { .. }
            | ConnectionError::ConnectTimedOut { .. }
            | ConnectionError::Rejected { .. }
            | ConnectionError::Lost { .. }
            | ConnectionError::Closed { .. }
            | ConnectionError::Silent { .. } => false,
        }
    }
}

/// Connection after its handshake.
#[derive(Debug)]
pub struct Connection {
    address: Address,
    stream: Stream,
    decoder: FrameDecoder,
    incoming: BytesMut,
    outgoing: BytesMut,
    context: ConnectionContext,
    limits: Limits,
    /// Features that both sides know.
    features: u64,
}

impl Connection {
    /// Connects and performs the handshake within `timeout`, including name resolution. Without `tls` the
    /// connection is not encrypted.
    ///
    /// # Errors
    /// If nothing answers in time, or the other side is not a compatible server.
    pub async fn open(
        address: Address,
        tls: Option<&ClientTls>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        Connection::open_with_token(address, tls, None, timeout).await
    }

    /// Like [`Connection::open`], for a client that may have a token.
    ///
    /// # Errors
    /// Also if the server refuses the token, or the token would leave this machine without TLS.
    pub async fn open_with_token(
        address: Address,
        tls: Option<&ClientTls>,
        token: Option<&Token>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        let begun = time::Instant::now();
        let addresses = time::timeout(timeout, names::resolve(&address)).await;
        let addresses = addresses.unwrap_or_else(|_| Err(names::late()));
        let addresses = addresses.map_err(|source| ConnectionError::Connect {
            address: address.clone(),
            source,
        })?;
        let opening = Connection::open_one(&address, &addresses, tls, token, None, timeout);
        let opened = time::timeout(timeout.saturating_sub(begun.elapsed()), opening).await;
        opened.unwrap_or(Err(ConnectionError::ConnectTimedOut {
            address,
            after: timeout,
        }))
    }

    /// Connects to the first of the server's addresses that answers. `timeout` applies to each address. A node of
    /// another cluster than `cluster` refuses the connection.
    pub(crate) async fn open_one(
        address: &Address,
        addresses: &Addresses,
        tls: Option<&ClientTls>,
        token: Option<&Token>,
        cluster: Option<ClusterId>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        let attempt = |socket| async move {
            match time::timeout(timeout, handshake(address.clone(), socket, tls, token, cluster)).await {
                Ok(outcome) => outcome,
                Err(_) => Err(ConnectionError::ConnectTimedOut {
                    address: address.clone(),
                    after: timeout,
                }),
            }
        };
        addresses.race(attempt).await
    }

    /// Returns the address of the server.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The cluster of the server; `None`: it had none at the handshake.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.context.cluster
    }

    /// The one of the server's addresses that has answered.
    pub(crate) fn socket_address(&self) -> Option<SocketAddr> {
        self.stream.tcp().peer_addr().ok()
    }

    /// Reports whether the connection is encrypted or stays within this machine.
    pub(crate) fn is_private(&self) -> bool {
        let peer = self.stream.tcp().peer_addr();
        self.stream.peer_certificates().is_some() || peer.is_ok_and(|peer| is_loopback(peer.ip()))
    }

    fn too_old_to(&self, what: &str) -> Failure {
        let message = format!(
            "the server at {} is too old to {what}; upgrade all nodes",
            self.address
        );
        Failure::new(ErrorCode::BadRequest, message)
    }

    /// Encodes a request, which the next [`Connection::drive`] or [`Connection::send`]
    /// sends. Its answer has the same `id`.
    ///
    /// # Errors
    /// `too_large` if the request exceeds the server's limit, `bad_request` if the server is too old for it;
    /// nothing is enqueued then.
    pub fn enqueue(&mut self, id: RequestId, timeout: Duration, request: &Request) -> Result<(), Failure> {
        let start = self.outgoing.len();
        // Otherwise the refusals that the server sends at the end of this time would arrive too late.
        let timeout = timeout - (timeout / 10).min(LONGEST_WAY_BACK);
        // 0 would select the server's default.
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        if let Request::Auth(auth) = request
            && let Some((feature, purpose)) = feature_of_extension(auth)
            && self.features & feature == 0
        {
            return Err(self.too_old_to(purpose));
        }
        match request {
            Request::Range(range) if range.usage_below.is_some() && self.features & FOLDERS == 0 => {
                return Err(self.too_old_to("report the sizes of folders"));
            }
            Request::Range(range) if range.with_lifetimes && self.features & LIFETIMES == 0 => {
                let range = RangeRequest {
                    with_lifetimes: false,
                    ..range.clone()
                };
                encode_request(&mut self.outgoing, id, timeout_ms, &Request::Range(range));
            }
            Request::History(_) if self.features & HISTORY == 0 => {
                return Err(self.too_old_to("list changes"));
            }
            Request::History(history)
                if matches!(history.subject, HistorySubject::Changes(_)) && self.features & FOLDERS == 0 =>
            {
                return Err(self.too_old_to("list the changes of a prefix"));
            }
            Request::Auth(auth) if auth.is_about_limits() && self.features & RATE_LIMITS == 0 => {
                return Err(self.too_old_to("have rate limits"));
            }
            Request::Auth(auth)
                if matches!(**auth, AuthRequest::ChangePassword { .. })
                    && self.features & OWN_PASSWORD == 0 =>
            {
                return Err(self.too_old_to("let users change their own password"));
            }
            Request::Backup(BackupRequest::Archive(
                ArchiveRequest::OwnedChanges(_) | ArchiveRequest::LeasesAfter(_),
            )) if self.features & OWNED_COSTS == 0 => {
                return Err(self.too_old_to("list leases in pages"));
            }
            Request::Auth(_) if self.features & USERS == 0 => return Err(self.too_old_to("have users")),
            Request::Roster(roster)
                if matches!(**roster, RosterRequest::Place(_)) && self.features & STATEMENTS == 0 =>
            {
                return Err(self.too_old_to("prefer a leader or exchange the voters"));
            }
            Request::Roster(_) if self.features & ROSTER == 0 => {
                return Err(self.too_old_to("have reservations"));
            }
            Request::NodeInfo | Request::RaiseClusterVersion | Request::LeaseKeys { .. }
                if self.features & CLUSTER_VERSIONS == 0 =>
            {
                let message = format!(
                    "the server at {} can apply only cluster version 1; upgrade all nodes",
                    self.address
                );
                return Err(Failure::new(ErrorCode::MembershipRefused, message));
            }
            _ => encode_request(&mut self.outgoing, id, timeout_ms, request),
        }
        let body = &self.outgoing[start + FRAME_HEADER_BYTES..];
        // The server would close the connection because of a frame above its limit, and
        // other requests would fail too.
        self.limits
            .check_request(body)
            .inspect_err(|_| self.outgoing.truncate(start))
    }

    /// Writes the bytes that the system accepts without blocking; [`Connection::drive`] writes the rest.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn send(&mut self) -> Result<(), ConnectionError> {
        while !self.outgoing.is_empty() {
            match self.stream.try_write(&self.outgoing) {
                Ok(written) => drop(self.outgoing.split_to(written)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(self.lost(error)),
            }
        }
        if self.outgoing.capacity() > KEPT_BUFFER_BYTES {
            self.outgoing = BytesMut::new();
        }
        self.stream
            .try_flush()
            .map(drop)
            .map_err(|error| self.lost(error))
    }

    /// Waits until bytes can be sent or received, and transfers them. Cancelling this call loses no data.
    ///
    /// # Errors
    /// If the connection ends.
    pub async fn drive(&mut self) -> Result<(), ConnectionError> {
        let interest = match self.outgoing.is_empty() && !self.stream.has_unsent() {
            true => Interest::READABLE,
            false => Interest::READABLE | Interest::WRITABLE,
        };
        let ready = self
            .stream
            .tcp()
            .ready(interest)
            .await
            .map_err(|error| self.lost(error))?;
        if ready.is_writable() {
            self.send()?;
        }
        if ready.is_readable() {
            self.receive()?;
        }
        Ok(())
    }

    /// Reads the available bytes once.
    fn receive(&mut self) -> Result<(), ConnectionError> {
        self.incoming.reserve(READ_BYTES);
        match self.stream.try_read(&mut self.incoming) {
            Ok(0) => Err(self.ended()),
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(self.lost(error)),
        }
    }

    /// Returns the number of received bytes that [`Connection::next_response`] has not taken.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.incoming.len()
    }

    /// Returns the next complete answer. Its value is a slice of the read buffer, so copy it if you keep it.
    ///
    /// # Errors
    /// If the received data are not a valid answer; the connection is unusable then.
    pub fn next_response(&mut self) -> Result<Option<(RequestId, Response)>, ConnectionError> {
        match self.decoder.decode(&mut self.incoming) {
            Ok(None) => Ok(None),
            Ok(Some(body)) => match decode_response(body, &self.context) {
                Ok(answer) => Ok(Some(answer)),
                Err(source) => Err(ConnectionError::Protocol {
                    address: self.address.clone(),
                    source,
                }),
            },
            Err(source) => Err(ConnectionError::Frame {
                address: self.address.clone(),
                source,
            }),
        }
    }

    fn lost(&self, source: io::Error) -> ConnectionError {
        ConnectionError::Lost {
            address: self.address.clone(),
            source,
        }
    }

    fn ended(&mut self) -> ConnectionError {
        let address = self.address.clone();
        match self.decoder.decode_eof(&mut self.incoming) {
            Err(source) => ConnectionError::Frame { address, source },
            Ok(_) => ConnectionError::Closed { address },
        }
    }
}

/// Returns the first frame for the server at `socket`, unless it would expose the token to the network.
fn hello(socket: SocketAddr, tls: Option<&ClientTls>, token: Option<&Token>) -> Result<Hello, Rejection> {
    // The token of a login is no more secret than the password that was sent for it.
    let is_long_lived = |token: &Token| !token.secret().starts_with(LOGIN_TOKEN_PREFIX);
    if token.is_some_and(is_long_lived) && tls.is_none() && !is_loopback(socket.ip()) {
        return Err(Rejection {
            code: RejectionCode::Authentication,
            message:
                "the token was not sent, because it would leave this machine without encryption: connect \
                      with TLS (--tls-ca), or to a loopback address"
                    .to_owned(),
        });
    }
    Ok(Hello {
        authentication: token.map(|token| token.secret().into()),
        ..Hello::new(Speaker::Client, None, None)
    })
}

async fn handshake(
    address: Address,
    socket: SocketAddr,
    tls: Option<&ClientTls>,
    token: Option<&Token>,
    cluster: Option<ClusterId>,
) -> Result<Connection, ConnectionError> {
    let hello = hello(socket, tls, token).map_err(|rejection| ConnectionError::Rejected {
        address: address.clone(),
        rejection,
    })?;
    let hello = Hello { cluster, ..hello };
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
            // A page of a range may be larger than any request.
            let largest = welcome.limits.request_bytes.max(MAX_PAGE_BYTES as usize);
            decoder.set_max_frame_bytes(largest.saturating_add(ANSWER_OVERHEAD_BYTES));
            let context = ConnectionContext::from(&welcome);
            let (limits, features) = (welcome.limits, welcome.features);
            Ok(Connection {
                address,
                stream,
                decoder,
                incoming,
                outgoing,
                context,
                limits,
                features,
            })
        }
        Ok(HandshakeReply::Rejection(rejection)) => Err(ConnectionError::Rejected { address, rejection }),
        Err(source) => Err(ConnectionError::Protocol { address, source }),
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{HistoryRequest, KeySpan};
    use tokio::net::TcpListener;

    use super::*;
    use crate::fake_server::{FakeServer, PATIENCE};

    #[test]
    fn a_token_does_not_leave_the_machine_without_tls() {
        let token: Token = "secret".parse().unwrap();
        let sent =
            |to: &str, token| hello(to.parse().unwrap(), None, token).map(|hello| hello.authentication);
        assert_eq!(sent("127.0.0.1:1", Some(&token)), Ok(Some(b"secret".to_vec())));
        assert_eq!(sent("192.0.2.1:1", None), Ok(None));
        assert!(sent("192.0.2.1:1", Some(&token)).is_err());
        let of_login: Token = "rkl_secret".parse().unwrap();
        assert!(sent("192.0.2.1:1", Some(&of_login)).is_ok());
    }

    #[tokio::test]
    async fn an_older_server_is_not_asked_about_folders() {
        let server = FakeServer::start(|_| Vec::new()).await;
        let mut connection = Connection::open(server.address().clone(), None, PATIENCE)
            .await
            .unwrap();
        connection.features &= !FOLDERS;
        let changes = HistoryRequest::new(HistorySubject::Changes(KeySpan::all()));
        for request in [
            Request::Range(RangeRequest::usage(b"")),
            Request::History(Box::new(changes)),
        ] {
            let refusal = connection.enqueue(RequestId(1), PATIENCE, &request).unwrap_err();
            assert!(refusal.message.contains("too old"), "{refusal}");
            assert!(connection.outgoing.is_empty());
        }
    }

    #[tokio::test]
    async fn a_server_is_reached_although_the_first_of_its_addresses_is_silent() {
        // The system accepts connections to this address, but nothing answers.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = FakeServer::start(|_| Vec::new()).await;
        let sockets = vec![silent.local_addr().unwrap(), server.address().0.parse().unwrap()];
        let addresses = Addresses::new(sockets).unwrap();
        let address = Address::from("db.example:7001");
        let begun = std::time::Instant::now();
        let opened = Connection::open_one(&address, &addresses, None, None, None, PATIENCE).await;
        assert_eq!(*opened.unwrap().address(), address);
        assert!(begun.elapsed() < PATIENCE);
    }
}
