//! Handshake on both sides of a connection: the first frame in each direction.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_protocol::{
    Availability, EXPIRING_LOGINS, Foreign, FrameDecoder, FrameError, HandshakeReply, Hello, KNOWN_FEATURES,
    Listener, NEEDS_USERS, NodeId, PROTOCOL_VERSIONS, Proof, ProtocolError, Rejection, RejectionCode,
    RuleSource, Speaker, Welcome, decode_handshake_reply, decode_hello, encode_handshake_reply,
    encode_hello_line, negotiate, write_frame,
};
use raftkv_tls::Stream;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio_util::codec::Decoder;

use super::arrival::Stray;
use super::node_context::{NodeContext, Open};
use super::socket::{Read, ReadBuffer};
use super::{Tls, inquire};
use crate::access::{Caller, Login, NodeAccess, Standing};

/// Additional bytes allowed in a client's frame beside the command. So a command slightly over the limit is
/// still decoded, and refused with an answer instead of a closed connection.
const FRAME_SLACK_BYTES: usize = 4 << 10;

/// The refusal of [`refuse_while_importing`].
pub(super) const IMPORTING: RejectionCode = RejectionCode::Other(8);

/// Interval between log lines about refusals, which repeat every other second.
pub(super) const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The warning about a node whose release is too old or too new. The reason of the refusal has the advice.
pub(super) const OTHER_RELEASE: &str = "another node runs a release that does not work with this one";

/// Failures of a handshake.
#[derive(Debug, Error)]
pub(crate) enum HandshakeError {
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("failed to resolve the host name: {0}")]
    Name(io::Error),
    #[error(transparent)]
    Tls(#[from] raftkv_tls::HandshakeError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// Refusal by either side.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Stray(#[from] Stray),
    #[error("the connection was closed before the handshake was complete")]
    Closed,
    #[error("the handshake took too long")]
    TooSlow,
    #[error("the handshake of a peer contains no identity")]
    Anonymous,
    /// The listener has received the beginning of an HTTP request, and no hello.
    #[error("got an HTTP request")]
    Http(ReadBuffer),
}

/// Receiving side of a connection after its handshake: bytes that have arrived, and their decoder.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) buffer: ReadBuffer,
    pub(crate) decoder: FrameDecoder,
}

impl Incoming {
    fn new(max_frame_bytes: usize) -> Incoming {
        Incoming {
            buffer: ReadBuffer::new(),
            decoder: FrameDecoder::awaiting_handshake(max_frame_bytes),
        }
    }

    /// Returns the next frame that has arrived completely.
    pub(crate) fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        self.decoder.decode(&mut self.buffer.bytes).map_err(invalid)
    }

    async fn first_frame(&mut self, stream: &Stream) -> Result<Bytes, HandshakeError> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.buffer.bytes)? {
                return Ok(frame);
            }
            if self.buffer.fill(stream).await? == Read::End {
                return Err(HandshakeError::Closed);
            }
        }
    }
}

/// Kind of the other side of an accepted connection.
#[derive(Debug)]
pub(crate) enum Speaks {
    Client(Login),
    Forwarder,
    Peer(NodeId),
}

/// Port at which a connection has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Native,
    /// The HTTP port, which has checked the certificate by its own rules and serves only clients.
    Http,
}

/// Handshake of the listener: reads the hello, then agrees or refuses. `admits` applies the connection limit to a
/// client that has passed all other checks.
///
/// # Errors
/// Anything that makes the connection unusable. The other side has received the reason if it understands the
/// protocol.
pub(crate) async fn receive(
    (stream, port): (&Stream, Port),
    context: &Arc<NodeContext>,
    admits: impl FnOnce(&Login) -> bool,
    caller: &Caller,
    node: &impl NodeAccess,
) -> Result<(Speaks, Incoming), HandshakeError> {
    let mut incoming = Incoming::new(context.limits.announced().request_bytes + FRAME_SLACK_BYTES);
    let mut hello = match incoming.first_frame(stream).await {
        Err(error) if is_http(&error) => {
            return Err(HandshakeError::Http(incoming.buffer));
        }
        frame => decode_hello(&frame?)?,
    };
    let login = log_in(caller, &mut hello, node).await;
    // A copy and its original must hear each other. `arrival.rs` limits what they send.
    let peer = hello.node.take_if(|_| hello.speaker == Speaker::Peer);
    let negotiated = |open| {
        let availability = context.availability(open, hello.speaker);
        negotiate(
            &hello,
            &listener(context, availability, proof(context, stream, hello.speaker)),
        )
    };
    let outcome = negotiated(Open::Few).inspect_err(|rejection| {
        warn_of_release(context, stream, hello.speaker, rejection);
    });
    let outcome = match &login {
        Err(undecided) if undecided.code == RejectionCode::ShuttingDown => Err(undecided.clone()),
        _ => outcome.and_then(|welcome| login.clone().map(|_| welcome)),
    };
    let outcome = outcome.and_then(|welcome| match (port, hello.speaker) {
        (Port::Native, speaker) => check_client(context, stream, speaker).map(|()| welcome),
        (Port::Http, Speaker::Client) => Ok(welcome),
        (Port::Http, Speaker::Peer | Speaker::Forwarder) => Err(Rejection {
            code: RejectionCode::Authentication,
            message: "the HTTP port serves only clients: nodes connect to the port of --listen".to_owned(),
        }),
    });
    let outcome = outcome.and_then(|welcome| match &login {
        Ok(login) if hello.speaker == Speaker::Client && !admits(login) => negotiated(Open::TooMany),
        _ => Ok(welcome),
    });
    let mut reply = BytesMut::new();
    encode_handshake_reply(&mut reply, &HandshakeReply::from(outcome.clone()));
    stream.write_all(&reply).await?;
    outcome?;
    let speaks = match hello.speaker {
        Speaker::Client => Speaks::Client(login?),
        Speaker::Forwarder => Speaks::Forwarder,
        Speaker::Peer => Speaks::Peer(peer.ok_or(HandshakeError::Anonymous)?),
    };
    Ok((speaks, incoming))
}

/// Logs that a node was refused for its release. Its operator is more likely to read the log of the upgraded node.
fn warn_of_release(context: &NodeContext, stream: &Stream, speaker: Speaker, rejection: &Rejection) {
    if speaker != Speaker::Client
        && rejection.code == RejectionCode::UnsupportedVersion
        && context.release_warning.is_due(REFUSAL_LOG_INTERVAL)
    {
        let from = stream.peer_address().map(tracing::field::display);
        tracing::warn!(from, reason = %rejection.message, "{OTHER_RELEASE}");
    }
}

/// Identifies a client. A token that is checked here leaves the hello; `negotiate` refuses the others.
async fn log_in(caller: &Caller, hello: &mut Hello, node: &impl NodeAccess) -> Result<Login, Rejection> {
    let is_client = hello.speaker == Speaker::Client;
    // A client keeps working with its token when authentication is disabled, or before it is enabled.
    let is_checked =
        |token: &[u8]| is_client && (caller.rules() != RuleSource::None || caller.is_token_of_cluster(token));
    let reject = |code, message| Rejection { code, message };
    if let Some(token) = hello.authentication.as_deref().filter(|_| is_client)
        && (!is_checked(token) || caller.log_in(Some(token)).is_err())
    {
        // After this code, clients try another node.
        let caught_up = caller.users.catch_up(node).await;
        caught_up.map_err(|failure| reject(RejectionCode::ShuttingDown, failure.message))?;
    }
    let token = hello.authentication.take_if(|token| is_checked(token));
    let login = caller
        .log_in(token.as_deref())
        .inspect_err(|_| caller.note_refused());
    let login = login.map_err(|error| caller.explain(error));
    let login = login.inspect_err(|reason| crate::access::audit::failed_login(caller, None, reason));
    login.map_err(|reason| reject(RejectionCode::Authentication, reason))
}

fn check_client(context: &NodeContext, stream: &Stream, speaker: Speaker) -> Result<(), Rejection> {
    if speaker != Speaker::Client || context.ports.admits_client(stream.peer_certificates().as_deref()) {
        return Ok(());
    }
    Err(Rejection {
        code: RejectionCode::Authentication,
        message:
            "clients need a certificate that the HTTP port accepts: present one if this port has TLS, or use \
                  the HTTP port"
                .to_owned(),
    })
}

/// Returns whether the other side would be admitted as a node.
pub(crate) fn may_act_as_node(context: &Arc<NodeContext>, stream: &Stream) -> bool {
    proof(context, stream, Speaker::Forwarder) != Proof::NoNode
}

fn proof(context: &Arc<NodeContext>, stream: &Stream, speaker: Speaker) -> Proof {
    let Some(tls) = context.tls.as_ref().filter(|tls| tls.checks_nodes()) else {
        return Proof::NotAsked;
    };
    let needed = match speaker {
        Speaker::Client => return Proof::NoNode,
        // `native/peer.rs` checks each message of a candidate.
        Speaker::Peer => Standing::Candidate,
        Speaker::Forwarder => Standing::Node,
    };
    match tls.subject(stream) {
        Some(subject) if tls.standing(&subject) >= needed => Proof::Node,
        Some(subject) => {
            inquire(context, &subject);
            Proof::NoNode
        }
        None => Proof::NoNode,
    }
}

fn listener(context: &NodeContext, availability: Availability, proof: Proof) -> Listener {
    let bit = |feature, is_set| if is_set { feature } else { 0 };
    Listener {
        versions: PROTOCOL_VERSIONS,
        features: KNOWN_FEATURES
            | bit(EXPIRING_LOGINS, context.users.login_expiry.is_set())
            | bit(NEEDS_USERS, context.users.are_required()),
        cluster: context.cluster(),
        node: context.identity,
        epoch: context.epoch(),
        limits: context.limits.announced(),
        availability,
        proof,
    }
}

/// Handshake of the connecting side: sends the hello and reads the reply.
///
/// # Errors
/// When the listener refuses, is not a node of this cluster, or runs a release that is too old.
pub(super) async fn greet(
    stream: &Stream,
    context: &NodeContext,
    speaker: Speaker,
) -> Result<(Welcome, Incoming), HandshakeError> {
    let hello = Hello::new(speaker, context.cluster(), Some(context.identity));
    send_hello(stream, &hello, context.bounds.max_peer_frame_bytes).await
}

/// Like [`greet`], for threads without the context of the node.
pub(super) async fn send_hello(
    stream: &Stream,
    hello: &Hello,
    max_frame_bytes: usize,
) -> Result<(Welcome, Incoming), HandshakeError> {
    match exchange(stream, hello, max_frame_bytes).await? {
        (HandshakeReply::Welcome(welcome), incoming) => {
            welcome.check_release()?;
            Ok((welcome, incoming))
        }
        (HandshakeReply::Rejection(rejection), _) => Err(rejection.into()),
    }
}

/// Sends the hello, and returns the reply.
pub(super) async fn exchange(
    stream: &Stream,
    hello: &Hello,
    max_frame_bytes: usize,
) -> Result<(HandshakeReply, Incoming), HandshakeError> {
    let mut frame = BytesMut::new();
    encode_hello_line(&mut frame, hello);
    stream.write_all(&frame).await?;
    let mut incoming = Incoming::new(max_frame_bytes);
    Ok((
        decode_handshake_reply(&incoming.first_frame(stream).await?)?,
        incoming,
    ))
}

/// Handshake of a node that waits for the import of etcd's data: refuses the hello, and sends `report` in a
/// further frame.
pub(crate) async fn refuse_while_importing(
    tcp: TcpStream,
    tls: Option<Arc<Tls>>,
    report: Bytes,
) -> Result<(), HandshakeError> {
    let stream = match tls {
        None => Stream::from(tcp),
        Some(tls) => tls.node().accept(tcp).await?,
    };
    decode_hello(&Incoming::new(0).first_frame(&stream).await?)?;
    let rejection = Rejection {
        code: IMPORTING,
        message: "this node waits for the other members of its etcd cluster; its log names them".to_owned(),
    };
    let mut reply = BytesMut::new();
    encode_handshake_reply(&mut reply, &HandshakeReply::Rejection(rejection));
    write_frame(&mut reply, |body| body.extend_from_slice(&report));
    Ok(stream.write_all(&reply).await?)
}

/// Does the other side speak HTTP?
pub(crate) fn is_http(error: &HandshakeError) -> bool {
    matches!(error, HandshakeError::Frame(FrameError::Foreign(Foreign::Http)))
}

/// Converts a violation of the protocol into the error that ends the connection.
pub(crate) fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The error of a connection closed by the other side.
pub(crate) fn closed() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the other side closed the connection",
    )
}
