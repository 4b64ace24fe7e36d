//! Connection to a server: handshake, encoding and buffers. The connection does not
//! know who waits for which answer.
//!
//! The client's tasks and the load generator share it. [`Connection::enqueue`] encodes requests into a
//! buffer, [`Connection::drive`] transfers bytes in both directions, and [`Connection::next_response`]
//! returns answers in the order in which the server sent them. Only `open` and `drive` wait.

mod handshake;
mod secrets;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_protocol::{
    Address, ClusterId, ClusterVersion, ConnectionContext, ErrorCode, FRAME_HEADER_BYTES, Failure,
    FrameDecoder, FrameError, Limits, ProtocolError, Reason, Rejection, RejectionCode, Request, RequestId,
    Response, decode_response, encode_request,
};
use raftkv_tls::token::Token;
use raftkv_tls::{Addresses, ClientTls, HandshakeError, Stream};
use thiserror::Error;
use tokio::io::Interest;
use tokio::time;
use tokio_util::codec::Decoder;

pub(crate) use self::handshake::Opening;
use self::handshake::handshake;
#[cfg(feature = "cli")]
pub(crate) use self::secrets::TRUSTED_NETWORK_VARIABLE;
#[doc(hidden)]
pub use self::secrets::Trust;
use crate::names;

/// Buffer space for each read: enough for some two hundred answers with values of 256 bytes.
const READ_BYTES: usize = 64 << 10;

/// Maximum size of an empty buffer that is kept. A larger one, left by a large batch, is freed.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

/// Maximum duration of a request that prepares a connection. A login can wait for a leader, and for the password checks
/// of other clients.
const EXCHANGE_TIME: Duration = Duration::from_secs(10);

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

/// The client's own reason not to use an endpoint.
#[derive(Debug, Error)]
#[error("{}", .0.message)]
struct Refusal(Failure);

impl ConnectionError {
    /// The error for an endpoint that the client itself refuses to use.
    pub(crate) fn refused(address: Address, failure: Failure) -> ConnectionError {
        let source = io::Error::other(Refusal(failure));
        ConnectionError::Connect { address, source }
    }

    /// Returns the failure of [`ConnectionError::refused`].
    pub(crate) fn own_refusal(&self) -> Option<Failure> {
        let ConnectionError::Connect { source, .. } = self else {
            return None;
        };
        let Refusal(failure) = source.get_ref()?.downcast_ref()?;
        Some(failure.clone())
    }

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
    /// The features that both sides support.
    features: u64,
    /// True if passwords may be sent.
    is_private: bool,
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
        let opening = Opening {
            tls,
            token,
            ..Opening::default()
        };
        Connection::open_as(address, opening, timeout).await
    }

    /// Like [`Connection::open`], with all options.
    pub(crate) async fn open_as(
        address: Address,
        opening: Opening<'_>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        let begun = time::Instant::now();
        let addresses = time::timeout(timeout, names::resolve(&address, names::FRESH_TIMEOUT)).await;
        let addresses = addresses.unwrap_or_else(|_| Err(names::late()));
        let addresses = addresses.map_err(|source| ConnectionError::Connect {
            address: address.clone(),
            source,
        })?;
        let opening = Connection::open_one(&address, &addresses, opening, timeout);
        let opened = time::timeout(timeout.saturating_sub(begun.elapsed()), opening).await;
        opened.unwrap_or(Err(ConnectionError::ConnectTimedOut {
            address,
            after: timeout,
        }))
    }

    /// Connects to the first of the server's addresses that answers. `timeout` applies to each address.
    pub(crate) async fn open_one(
        address: &Address,
        addresses: &Addresses,
        opening: Opening<'_>,
        timeout: Duration,
    ) -> Result<Connection, ConnectionError> {
        let attempt = |socket| async move {
            match time::timeout(timeout, handshake(address.clone(), socket, opening)).await {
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

    /// Sends a request while no other is in flight, and returns its answer, or the failure of [`Connection::enqueue`].
    pub(crate) async fn exchange(
        &mut self,
        request: &Request,
    ) -> Result<Result<Response, Failure>, ConnectionError> {
        if let Err(failure) = self.enqueue(RequestId(1), EXCHANGE_TIME, request) {
            return Ok(Err(failure));
        }
        let answer = async {
            loop {
                self.drive().await?;
                if let Some((_, response)) = self.next_response()? {
                    return Ok(Ok(response));
                }
            }
        };
        let outcome = time::timeout(EXCHANGE_TIME, answer).await;
        outcome.unwrap_or_else(|_| {
            Err(ConnectionError::Silent {
                address: self.address.clone(),
                after: EXCHANGE_TIME,
            })
        })
    }

    /// Encodes a request, which the next [`Connection::drive`] or [`Connection::send`]
    /// sends. Its answer has the same `id`.
    ///
    /// # Errors
    /// `too_large` if the request exceeds the server's limit, `permission_denied` if it has a password that
    /// would leave this machine without TLS; nothing is enqueued then.
    pub fn enqueue(&mut self, id: RequestId, timeout: Duration, request: &Request) -> Result<(), Failure> {
        if !self.is_private && secrets::has_password(request) {
            return Err(secrets::refusal());
        }
        // Only release 0.8 lacks a feature, and it would take the request for a violation of the protocol.
        if matches!(request, Request::Auth(auth) if auth.features() & !self.features != 0) {
            let message = Reason::version_too_low(ClusterVersion::V8, ClusterVersion::V7);
            return Err(Failure::new(ErrorCode::BadRequest, message));
        }
        let start = self.outgoing.len();
        // Otherwise the refusals that the server sends at the end of this time would arrive too late.
        let timeout = timeout - (timeout / 10).min(LONGEST_WAY_BACK);
        // 0 would select the server's default.
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        encode_request(&mut self.outgoing, id, timeout_ms, request);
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

#[cfg(test)]
mod tests {
    use raftkv_protocol::{AuthRequest, BASE_FEATURES, Secret};
    use tokio::net::TcpListener;

    use super::*;
    use crate::fake_server::{FakeServer, PATIENCE, client_of};

    #[tokio::test]
    async fn no_request_takes_a_password_to_an_untrusted_network() {
        let server = FakeServer::start(|_| Vec::new()).await;
        let opened = Connection::open(server.address().clone(), None, PATIENCE).await;
        let mut connection = opened.unwrap();
        connection.is_private = false;
        let (name, secret) = (|| "ann".to_owned(), || Secret("secret".to_owned()));
        for request in [
            AuthRequest::Login {
                name: name(),
                password: secret(),
            },
            AuthRequest::AddUser {
                name: name(),
                password: Some(secret()),
            },
            AuthRequest::SetPassword {
                name: name(),
                password: Some(secret()),
            },
            AuthRequest::ChangePassword {
                current: secret(),
                new: secret(),
            },
        ] {
            let outcome = connection.enqueue(RequestId(1), PATIENCE, &Request::Auth(Box::new(request)));
            assert_eq!(outcome, Err(secrets::refusal()));
            assert!(connection.outgoing.is_empty());
        }
        let harmless = Request::Auth(Box::new(AuthRequest::AddUser {
            name: name(),
            password: None,
        }));
        assert_eq!(connection.enqueue(RequestId(1), PATIENCE, &harmless), Ok(()));
    }

    #[tokio::test]
    async fn a_server_before_0_8_is_passed_over_and_named() {
        let server = FakeServer::start(|_| Vec::new()).await;
        // It lacks one of the features of 0.8.0.
        server.set_features(BASE_FEATURES & (BASE_FEATURES - 1));
        let opened = Connection::open(server.address().clone(), None, PATIENCE).await;
        let error = opened.unwrap_err();
        assert!(error.to_string().contains("0.7 or older"), "{error}");

        let newer = FakeServer::start(|_| Vec::new()).await;
        newer.set_features(BASE_FEATURES);
        client_of(&[&server, &newer]).status().await.unwrap();
        assert_eq!(server.seen().requests, 0);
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
        let opened = Connection::open_one(&address, &addresses, Opening::default(), PATIENCE).await;
        assert_eq!(*opened.unwrap().address(), address);
        assert!(begun.elapsed() < PATIENCE);
    }
}
