//! Encoding of the two handshake frames: [`MAGIC`], then postcard, then any fields appended by later
//! versions.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::{append, take};
use crate::handshake::{HandshakeReply, Hello, MAGIC, Rejection, RejectionCode, Speaker, Welcome};
use crate::{ClusterId, Foreign, HistoryEpoch, Limits, NodeId, ProtocolError, write_frame};

#[derive(Serialize, Deserialize)]
struct HelloBody<'a> {
    first_version: u16,
    last_version: u16,
    features: u64,
    speaker: Speaker,
    cluster: Option<ClusterId>,
    node: Option<NodeId>,
    #[serde(borrow, with = "serde_bytes")]
    authentication: Option<&'a [u8]>,
}

#[derive(Serialize, Deserialize)]
enum ReplyBody<'a> {
    Welcome(WelcomeBody),
    Rejection { code: u16, message: &'a str },
}

#[derive(Serialize, Deserialize)]
struct WelcomeBody {
    version: u16,
    features: u64,
    cluster: Option<ClusterId>,
    node: NodeId,
    epoch: HistoryEpoch,
    key_bytes: u64,
    value_bytes: u64,
    request_bytes: u64,
}

/// Appends a hello as one frame.
pub fn encode_hello(out: &mut BytesMut, hello: &Hello) {
    write_handshake(out, &hello_body(hello));
}

/// Appends a hello that ends in a line feed, which listeners ignore. An HTTP server such as etcd's refuses that at once,
/// and would otherwise wait for the end of the line.
pub fn encode_hello_line(out: &mut BytesMut, hello: &Hello) {
    write_handshake(out, &(hello_body(hello), b'\n'));
}

fn hello_body(hello: &Hello) -> HelloBody<'_> {
    HelloBody {
        first_version: *hello.versions.start(),
        last_version: *hello.versions.end(),
        features: hello.features,
        speaker: hello.speaker,
        cluster: hello.cluster,
        node: hello.node,
        authentication: hello.authentication.as_deref(),
    }
}

/// Decodes the body of the dialling side's first frame. Bytes after the last field belong to later versions
/// and are ignored.
///
/// # Errors
/// If the body is not a hello.
pub fn decode_hello(body: &[u8]) -> Result<Hello, ProtocolError> {
    let (hello, _later) = take::<HelloBody<'_>>("a hello", after_magic(body)?)?;
    let (first, last) = (hello.first_version, hello.last_version);
    if first > last {
        return Err(ProtocolError::NoVersions { first, last });
    }
    Ok(Hello {
        versions: first..=last,
        features: hello.features,
        speaker: hello.speaker,
        cluster: hello.cluster,
        node: hello.node,
        authentication: hello.authentication.map(<[u8]>::to_vec),
    })
}

/// Appends a listener's reply as one frame.
pub fn encode_handshake_reply(out: &mut BytesMut, reply: &HandshakeReply) {
    let body = match reply {
        HandshakeReply::Welcome(welcome) => ReplyBody::Welcome(WelcomeBody {
            version: welcome.version,
            features: welcome.features,
            cluster: welcome.cluster,
            node: welcome.node,
            epoch: welcome.epoch,
            key_bytes: welcome.limits.key_bytes as u64,
            value_bytes: welcome.limits.value_bytes as u64,
            request_bytes: welcome.limits.request_bytes as u64,
        }),
        HandshakeReply::Rejection(rejection) => ReplyBody::Rejection {
            code: rejection.code.number(),
            message: &rejection.message,
        },
    };
    write_handshake(out, &body);
}

/// Decodes the body of the listener's first frame. Bytes after the last field belong to later versions and
/// are ignored.
///
/// # Errors
/// If the body is not a reply.
pub fn decode_handshake_reply(body: &[u8]) -> Result<HandshakeReply, ProtocolError> {
    let (reply, _later) = take::<ReplyBody<'_>>("a handshake reply", after_magic(body)?)?;
    Ok(match reply {
        ReplyBody::Welcome(welcome) => HandshakeReply::Welcome(Welcome {
            version: welcome.version,
            features: welcome.features,
            cluster: welcome.cluster,
            node: welcome.node,
            epoch: welcome.epoch,
            limits: Limits {
                key_bytes: length(welcome.key_bytes),
                value_bytes: length(welcome.value_bytes),
                request_bytes: length(welcome.request_bytes),
            },
        }),
        ReplyBody::Rejection { code, message } => HandshakeReply::Rejection(Rejection {
            code: RejectionCode::from_number(code),
            message: message.to_owned(),
        }),
    })
}

/// Converts a limit; one that exceeds the address space of this machine has no effect here.
fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn write_handshake(out: &mut BytesMut, body: &impl Serialize) {
    write_frame(out, |out| {
        out.extend_from_slice(&MAGIC);
        append(out, body);
    });
}

fn after_magic(body: &[u8]) -> Result<&[u8], ProtocolError> {
    body.strip_prefix(&MAGIC).ok_or_else(|| {
        ProtocolError::NotAHandshake(Foreign::recognise(body).unwrap_or(Foreign::Unrecognised))
    })
}
